"""Processes handle signals correctly at any time: during the start, as process 1, and under nohup."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest
from support.nodes import node_processes, running_nodes, wait_until
from support.skips import skip_without

from ringhold.node.base.shutdown.shutdown import StopSignals
from ringhold.node.process.stopping import install_signal_handlers

IN_A_CONTAINER = ("unshare", "--pid", "--fork", "--kill-child")
"""Run a command as process 1, to which the kernel passes only signals that it has handlers for."""


@contextmanager
def held(fifo: Path, *command: str) -> "Iterator[subprocess.Popen[bytes]]":
    """A process that waits for the content of this file."""
    os.mkfifo(fifo)
    writers: list[int] = []

    def is_read() -> bool:
        with suppress(OSError):  # no process reads it yet
            writers.append(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK))
        return bool(writers)

    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            wait_until(is_read, "the process reads")
            yield process
        finally:
            process.kill()
            for writer in writers:
                os.close(writer)


def signal_until_ended(
    process: "subprocess.Popen[bytes] | psutil.Process", number: int, ended: "subprocess.Popen[bytes]"
) -> None:
    """Send a signal until the process `ended` ends.

    Python runs signal handlers between two instructions. A signal that arrives right before a blocking read is handled
    only after the read, which here never ends.
    """

    def is_ended() -> bool:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)
        return ended.poll() is not None

    wait_until(is_ended, "the process ends")


def ringhold(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "ringhold", *arguments]


def test_signal_handlers_are_installed_first() -> None:
    """This happens before any slow import."""
    script = "import ringhold.__main__, sys; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True, text=True).stdout.split()
    assert "ringhold.node.base.runtime.signals" in loaded
    assert {"asyncio", "dataclasses", "typer", "grpc", "ringhold.node.cli.app"}.isdisjoint(loaded)


@pytest.mark.long
@pytest.mark.ci_variants("15")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_during_the_start(number: signal.Signals, tmp_path: Path) -> None:
    """A node that is reading its settings exits immediately with code 0."""
    settings = tmp_path / "settings.toml"
    with held(settings, *ringhold("serve", "--config", str(settings))) as node:
        signal_until_ended(node, number, node)
        assert (node.returncode, node.communicate()[1]) == (0, b"")


@pytest.mark.long
def test_hangup_without_a_terminal_is_ignored(tmp_path: Path) -> None:
    """A service manager sends it to reload the settings, and would leave the node down."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1"])
    node.command_prefix = [sys.executable, "-c", "import os, sys; os.setsid(); os.execv(sys.argv[1], sys.argv[1:])"]
    with running_nodes([node]):
        node.signal(signal.SIGHUP)
        assert node.is_ready()
        assert node.terminate() == 0
    assert re.findall(r"signal_received.* signal=(\w+)", node.output) == ["SIGTERM"]


@pytest.mark.long
def test_a_closed_terminal_stops_a_node(tmp_path: Path) -> None:
    """The node drains, although its terminal is already gone when the signal arrives."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1"])
    ours, theirs = os.openpty()
    attach = "import os, sys; os.setsid(); os.open(sys.argv[1], os.O_RDWR); os.execv(sys.argv[2], sys.argv[2:])"
    node.command_prefix = [sys.executable, "-c", attach, os.ttyname(theirs)]
    with open(theirs, "rb"), open(ours, "rb") as terminal, running_nodes([node]):
        terminal.close()
        assert node.wait() == 0
    assert "signal=SIGHUP" in node.output


@pytest.mark.long
def test_node_stops_when_its_parent_ends(tmp_path: Path) -> None:
    """With `--stop-with-stdin`, which `ringhold dev` uses, a node stops when its stdin closes."""
    settings = tmp_path / "settings.toml"
    with held(settings, *ringhold("serve", "--stop-with-stdin", "--config", str(settings))) as node:
        assert node.stdin is not None
        # The node signals itself only once, so it must be in its read already: see `signal_until_ended`.
        wait_until(lambda: psutil.Process(node.pid).status() == psutil.STATUS_SLEEPING, "the read blocks")
        node.stdin.close()
        assert node.wait(10) == 0


@pytest.mark.long
@pytest.mark.ci_variants("serve --config-0")
@pytest.mark.parametrize(("command", "code"), [("serve --config", 0), ("import --key id --format csv", 128 + 15)])
def test_process_1(command: str, code: int, tmp_path: Path) -> None:
    """In a container, SIGTERM ends a starting node and every other command."""
    skip_without("unshare")
    tried = subprocess.run([*IN_A_CONTAINER, "true"], capture_output=True, check=False)
    if tried.returncode != 0:
        pytest.skip(f"this user may not make process namespaces: {tried.stderr.decode().strip()}")
    file = tmp_path / "file"
    with held(file, *IN_A_CONTAINER, *ringhold(*command.split(), str(file))) as container:
        (process,) = psutil.Process(container.pid).children()
        signal_until_ended(process, signal.SIGTERM, container)
        assert container.returncode == code


def test_signal_before_python_starts() -> None:
    """The image blocks SIGTERM until the command has installed its handler. A pending signal then ends the node."""
    script = 'kill -TERM $$; exec "$@"'
    blocked = ["env", "--block-signal=TERM", "sh", "-c", script, "sh", *ringhold("serve", "--help")]
    ended = subprocess.run(blocked, capture_output=True, check=False, timeout=30)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"", b"")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
async def test_interrupt_and_hangup_stop_a_node(number: signal.Signals) -> None:
    """Ctrl-C and a closed terminal drain the node. It stays a member of its cluster."""
    signals = StopSignals()
    install_signal_handlers(signals)
    os.kill(os.getpid(), number)
    await signals.immediate.wait()
    assert not signals.graceful.is_set()


async def test_nohup() -> None:
    """A node that was started with nohup ignores SIGHUP."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        install_signal_handlers(StopSignals())
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)
