"""Ctrl-C ends a command normally, even if it arrives within the lock handling of `threading`."""

from threading import Condition, Lock, RLock

import pytest

from ringhold.api.cli.commands.backups import until_stopped
from ringhold.api.cli.errors import ExitCode
from ringhold.api.cli.process import run_reporting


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
