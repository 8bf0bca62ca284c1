"""The protocol between the supervisor of `serve --processes` and its processes, and the process's side of it.

The link is a socket on the stdin of the process, with one JSON document on each line. The supervisor sends an
`Assignment`, and then, at each change, why the other processes have not caught up. The process sends `ProcessReport`s.
"""

import json
import os
import signal
import socket
import threading
from contextlib import suppress
from dataclasses import dataclass
from typing import BinaryIO, NoReturn

import msgspec

from ..base.runtime.clock import Clock
from ..config import NodeConfig
from ..logs import get_logger
from ..node import RunningNode
from .division import process_config

STDIN = 0
REASON_CHARACTERS_MAX = 1_000
"""Keeps a report so short that the socket takes all of it or nothing."""
REPORT_INTERVAL_S = 0.5
"""The health check of the first process learns this much later that another one has fallen behind."""
LAST_LINE_S_MAX = 0.5
"""How long a process without a supervisor tries to log why it ends. Nobody may be reading its log any more."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """The settings of a process. `machine` is a NodeConfig as JSON, so a restart does not read an edited file."""

    machine: str
    given: tuple[str, ...]
    number: int


@dataclass(frozen=True, slots=True)
class ProcessReport:
    """The heartbeat of a process's event loop. `waiting_for` is why its node has not caught up, or empty.

    A report with a `failure` is no heartbeat, but the last message of a process that exits for this reason.
    """

    waiting_for: str
    zone: str
    failure: str = ""


def encode_line(message: Assignment | ProcessReport | str) -> bytes:
    return msgspec.json.encode(message) + b"\n"


class SupervisorLink:
    """Reads the assignment of this process. From then on, the process is killed when its supervisor is."""

    def __init__(self) -> None:
        lines = open(STDIN, "rb", buffering=0, closefd=False)  # noqa: SIM115 - read until the process ends
        assignment = msgspec.json.decode(lines.readline() or die(), type=Assignment)
        self._socket = socket.socket(fileno=os.dup(STDIN))  # open until the process ends
        self.number = assignment.number
        self.config = process_config(NodeConfig.model_validate_json(assignment.machine), self.number, assignment.given)
        self.others_waiting_for = "the other processes are starting" if self.number == 1 else ""
        """Why another process of the machine has not caught up. Only the first process is told."""
        threading.Thread(target=self._follow, args=(lines,), daemon=True, name="supervisor link").start()

    def _follow(self, lines: BinaryIO) -> None:
        with suppress(ConnectionError):  # the supervisor was killed before it had read a report
            for line in lines:
                self.others_waiting_for = json.loads(line)
        last_line = threading.Thread(target=log_lost_supervisor, daemon=True, name="last line")
        try:
            last_line.start()
            last_line.join(LAST_LINE_S_MAX)
        finally:
            die()

    async def report(self, node: RunningNode, clock: Clock) -> None:
        """Send reports to the supervisor until cancelled."""
        while True:
            self._send(ProcessReport(node.reason_not_caught_up()[:REASON_CHARACTERS_MAX], node.settings.node.zone))
            await clock.sleep(REPORT_INTERVAL_S)

    def report_failure(self, reason: str) -> None:
        """Tell the supervisor why this process is about to exit, because the supervisor writes the last line."""
        failure = reason[:REASON_CHARACTERS_MAX].encode(errors="backslashreplace").decode()  # paths need not be UTF-8
        self._send(ProcessReport("its process has failed", self.config.zone, failure))

    def _send(self, report: ProcessReport) -> None:
        with suppress(BlockingIOError, ConnectionError):  # a supervisor that is paused must not stall the node
            self._socket.send(encode_line(report), socket.MSG_DONTWAIT)


def log_lost_supervisor() -> None:
    get_logger("node").error("node_stopped", reason="its supervisor has ended")


def die() -> NoReturn:
    """Kill this process without a drain, which would keep the ports and the directory from the next supervisor."""
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("SIGKILL can't be caught")
