"""Reads from the logs of nodes which copies they have received."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from math import inf

from ringhold.ring.topology import SYSTEM_GROUP

from ..systems.servers import Server


@dataclass(slots=True)
class Copies:
    """The copies of partitions. Times count from the Unix epoch."""

    begun: int = 0
    completed: int = 0
    aborted: int = 0
    completed_bytes: int = 0
    first_begun_at: float | None = None
    last_completed_at: float | None = None
    abort_reasons: dict[str, int] = field(default_factory=dict)
    tables: int = 0
    failed_tables: int = 0

    def __str__(self) -> str:
        tables = f"{self.tables} tables, {self.failed_tables} failed"
        return f"copies: {self.begun} begun, {self.completed} completed, {self.aborted} aborted ({tables})"


def copies_of(servers: Iterable[Server], since: float = -inf) -> Copies:
    begun, completed, sizes, reasons = [], [], [], []
    tables = failed_tables = 0
    for server in servers:
        for event in server.events(containing="snapshot_"):
            at = datetime.fromisoformat(event["time"]).timestamp()
            if at < since or event.get("group") == SYSTEM_GROUP:
                continue
            match event["event"]:
                case "snapshot_started":
                    begun.append(at)
                case "snapshot_completed":
                    completed.append(at)
                    sizes.append(event["bytes"])
                    tables += event.get("tables", 0)
                case "snapshot_table_failed":
                    failed_tables += 1
                case "snapshot_aborted":
                    reasons.append(event["reason"])
    return Copies(
        begun=len(begun),
        completed=len(completed),
        aborted=len(reasons),
        completed_bytes=sum(sizes),
        first_begun_at=min(begun, default=None),
        last_completed_at=max(completed, default=None),
        abort_reasons=dict(Counter(reasons)),
        tables=tables,
        failed_tables=failed_tables,
    )
