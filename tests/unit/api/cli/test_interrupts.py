"""How Ctrl-C ends a command and its process."""

import io
import os
import signal
import subprocess
import sys
from math import inf
from threading import Condition, Lock, RLock

import pytest

from ringhold.api.cli.commands.backups import until_stopped
from ringhold.api.cli.process import deferred_interrupt, run_reporting
from ringhold.api.cli.shell.session import ShellSession, run_script
from ringhold.api.views.errors import CommandFailed, ExitCode
from ringhold.node.cli import root


def interrupted_wait(lock) -> None:
    """As in `Event.wait` or `Future.result`, with a signal just before the lock is taken again."""

    def interrupt(_state) -> None:
        raise KeyboardInterrupt

    condition = Condition(lock)
    condition._acquire_restore = interrupt
    with condition:
        condition.wait(0)


@pytest.mark.parametrize("make_lock", [Lock, RLock])
def test_an_interrupted_wait_is_no_internal_error(make_lock) -> None:
    def follow() -> int:
        with until_stopped():
            interrupted_wait(make_lock())
        return ExitCode.OK

    assert run_reporting(follow) == ExitCode.OK
    assert run_reporting(lambda: interrupted_wait(make_lock())) == ExitCode.INTERRUPTED


def test_the_same_error_without_an_interrupt_is_not_hidden() -> None:
    with pytest.raises(RuntimeError, match="release unlocked lock"):
        run_reporting(Lock().release)


def test_a_failure_after_an_interrupt_is_shown_and_the_command_counts_as_interrupted(capsys) -> None:
    """Otherwise a script would continue if Ctrl-C meets a cluster that is down, which is when people press it."""

    def clean_up() -> int:
        try:
            raise KeyboardInterrupt
        finally:
            raise CommandFailed("can't save the position")

    def handle_signal(*, has_arrived: bool) -> int:
        with deferred_interrupt(lambda: has_arrived):
            raise CommandFailed("no answer", ExitCode.IN_DOUBT)

    assert run_reporting(clean_up) == ExitCode.INTERRUPTED
    assert run_reporting(lambda: handle_signal(has_arrived=True)) == ExitCode.INTERRUPTED
    assert run_reporting(lambda: handle_signal(has_arrived=False)) == ExitCode.IN_DOUBT
    assert capsys.readouterr().err == "ringhold: can't save the position\n" + 2 * "ringhold: no answer\n"


PROGRAM = """
import atexit, sys
from ringhold.api.views.errors import AbortCode
from ringhold.api.cli.process import run_process, run_reporting

def command():
    print("output")
    atexit.register(print, "exit function")
    if sys.argv[1] == "aborted":
        return AbortCode.ABORTED
    raise KeyboardInterrupt

if sys.argv[1] == "embedded":
    assert run_reporting(command) == 130
else:
    run_process(lambda _: run_reporting(command))
"""


@pytest.mark.long
@pytest.mark.parametrize(("how", "code"), [("interrupted", -signal.SIGINT), ("aborted", 130), ("embedded", 0)])
def test_only_the_commands_own_process_ends_by_sigint_and_only_after_its_output(how, code) -> None:
    buffered = {**os.environ, "PYTHONUNBUFFERED": ""}
    ended = subprocess.run([sys.executable, "-c", PROGRAM, how], capture_output=True, check=False, env=buffered)
    assert (ended.returncode, ended.stdout, ended.stderr) == (code, b"output\nexit function\n", b"")


def test_a_script_of_the_shell_stops_although_the_interrupted_command_has_failed(monkeypatch) -> None:
    started = []

    def clean_up(words) -> int:
        started.append(words)
        try:
            raise KeyboardInterrupt
        finally:
            raise CommandFailed("can't save the position")

    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"export all.csv\ndelete k\n")))
    assert run_script(ShellSession(root.PROGRAM.parser_for(None), clean_up), inf) == ExitCode.INTERRUPTED
    assert started == [["export", "all.csv"]]
