"""Logs the snapshot transfers that a node receives, with the names of both nodes."""

from collections.abc import Callable

from ..runtime.events import EventLog
from .installation import Installation
from .progress import OUTRUN_REMEDY


class TransferLog:
    """`target` is the name of this node, and `name_of` returns the name for a node id."""

    def __init__(self, *, log: EventLog, warn: EventLog, target: str, name_of: Callable[[str], str]) -> None:
        self._log = log
        self._warn = warn
        self._target = target
        self._name_of = name_of

    def started(self, transfer: Installation, index: int) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"replica": transfer.replica_id, "source": transfer.source, "index": index}
        self._log("snapshot_started", group=transfer.group, **names, **figures)

    def completed(self, transfer: Installation, duration_s: float) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"source": transfer.source, "rows": transfer.rows, "bytes": transfer.bytes, "tables": transfer.tables}
        self._log("snapshot_completed", group=transfer.group, **names, **figures, duration_s=round(duration_s, 3))

    def aborted(self, transfer: Installation, reason: str) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        figures = {"source": transfer.source, "rows": transfer.rows}
        self._warn("snapshot_aborted", group=transfer.group, **names, **figures, reason=reason)

    def outrun(self, transfer: Installation) -> None:
        names = {"source_name": self._name_of(transfer.source), "target_name": self._target}
        self._warn("snapshot_outrun", group=transfer.group, **names, remedy=OUTRUN_REMEDY)
