"""The freeze ticket, by which `freeze` tells `promote` which restore point has all writes.

The destination may get that restore point late, and may also hide an `unfreeze`. So the ticket lets `promote` recognize
a restore point taken after its own start, without the archiver's clock. See docs/internals/backup.md.
"""

import re
from hashlib import sha256
from typing import NamedTuple

from ..errors import InvalidBackupOptions
from .restore_points import RestorePoint

TICKET = re.compile(r"([0-9a-f]{16}(?:-[0-9]{1,19}){2}(?:-[0-9]{1,13}){4})-([0-9a-f]{4})")
"""The fields of FreezeTicket in their order, joined by hyphens, and a checksum."""


class SourceTime(NamedTuple):
    """Relates two clocks: the source's `partition` had `log_time_ms` no earlier than `freeze` read `clock_ms`."""

    clock_ms: int
    partition: int
    log_time_ms: int


class FreezeTicket(NamedTuple):
    """The fields of a frozen cluster's restore point, and a SourceTime. `source` is a hash of the cluster id."""

    source: str
    frozen_step: int
    marker: int
    created_ms: int
    clock_ms: int
    partition: int
    log_time_ms: int

    @classmethod
    def of(cls, point: RestorePoint, source_time: SourceTime) -> "FreezeTicket":
        return cls(short_hash(point.cluster_id), point.frozen_step, point.marker, point.created_ms, *source_time)

    @classmethod
    def parse(cls, text: str) -> "FreezeTicket":
        """Parse a ticket. Raises InvalidBackupOptions, also for the empty output of a `freeze` that has failed."""
        found = TICKET.fullmatch(text.strip())
        if found is not None and short_hash(found[1]).startswith(found[2]):
            source, *numbers = found[1].split("-")
            if (ticket := cls(source, *map(int, numbers))).frozen_step:
                return ticket
        raise InvalidBackupOptions(f"--ticket takes what `ringhold backup freeze` has printed, not {text[:120]!r}")

    def __str__(self) -> str:
        fields = "-".join(map(str, self))
        return f"{fields}-{short_hash(fields)[:4]}"

    def is_from(self, cluster_id: str) -> bool:
        return self.source == short_hash(cluster_id)

    def earliest_ms_of(self, point: RestorePoint) -> int:
        """The earliest time at which a later restore point was taken. Log time never runs faster than real time."""
        if self.partition >= len(point.segments):
            raise InvalidBackupOptions("the ticket names a partition that the source lacks")
        return self.clock_ms + point.segments[self.partition].clock_ms - self.log_time_ms


def short_hash(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]
