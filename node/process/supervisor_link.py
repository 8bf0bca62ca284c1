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

from ..config import NodeConfig
from ..node import RunningNode
from ..runtime.clock import Clock
from .division import process_config

STDIN = 0
REASON_CHARACTERS_MAX = 1_000
"""Keeps a report so short that the socket takes all of it or nothing."""
REPORT_INTERVAL_S = 0.5
"""The health check of the first process learns this much later that another one has fallen behind."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """The settings of a process. `machine` is a NodeConfig as JSON, so a restart does not read an edited file."""

    machine: str
    given: tuple[str, ...]
    number: int


@dataclass(frozen=True, slots=True)
class ProcessReport:
    """The heartbeat of a process's event loop. `waiting_for` is why its node has not caught up, or empty."""

    waiting_for: str
    zone: str


def encode_line(message: Assignment | ProcessReport | str) -> bytes:
    return msgspec.json.encode(message) + b"\n"


class SupervisorLink:
    """Reads the assignment of this process. From then on, the process is killed when its supervisor is."""

    def __init__(self) -> None:
        lines = open(STDIN, "rb", buffering=0, closefd=False)  # noqa: SIM115 - read until the process ends
        assignment = msgspec.json.decode(lines.readline() or die(), type=Assignment)
        self.number = assignment.number
        self.config = process_config(NodeConfig.model_validate_json(assignment.machine), self.number, assignment.given)
        self.others_waiting_for = "the other processes are starting" if self.number == 1 else ""
        """Why another process of the machine has not caught up. Only the first process is told."""
        threading.Thread(target=self._follow, args=(lines,), daemon=True, name="supervisor link").start()

    def _follow(self, lines: BinaryIO) -> None:
        with suppress(ConnectionError):  # the supervisor was killed before it had read a report
            for line in lines:
                self.others_waiting_for = json.loads(line)
        die()

    async def report(self, node: RunningNode, clock: Clock) -> None:
        """Send reports to the supervisor until cancelled."""
        with socket.socket(fileno=os.dup(STDIN)) as link:
            while True:
                line = encode_line(
                    ProcessReport(node.reason_not_caught_up()[:REASON_CHARACTERS_MAX], node.settings.node.zone)
                )
                with suppress(BlockingIOError, ConnectionError):  # a supervisor that is paused must not stall the node
                    link.send(line, socket.MSG_DONTWAIT)
                await clock.sleep(REPORT_INTERVAL_S)


def die() -> NoReturn:
    """Kill this process without a drain, which would keep the ports and the directory from the next supervisor."""
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("SIGKILL can't be caught")
