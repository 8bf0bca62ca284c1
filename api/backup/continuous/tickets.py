"""The ticket by which `freeze` tells `promote` which point has all writes, however late the destination gets it."""

import re
from hashlib import sha256
from typing import NamedTuple

from ..errors import InvalidBackupOptions
from .points import BackupPoint

TICKET = re.compile(r"(([0-9a-f]{16})-([0-9]{1,19})-([0-9]{1,19})-([0-9]{1,13}))-([0-9a-f]{4})")


class Ticket(NamedTuple):
    """The fields are those of its point. `source` stands for the id of the cluster."""

    source: str
    frozen_step: int
    marker: int
    created_ms: int

    @classmethod
    def of(cls, point: BackupPoint) -> "Ticket":
        return cls(short_hash(point.cluster_id), point.frozen_step, point.marker, point.created_ms)

    @classmethod
    def parse(cls, text: str) -> "Ticket":
        """Raises InvalidBackupOptions, also for the empty output of a `freeze` that has failed."""
        found = TICKET.fullmatch(text.strip())
        if found is None or not short_hash(found[1]).startswith(found[6]) or not int(found[3]):
            raise InvalidBackupOptions(f"--ticket takes what `ringhold backup freeze` has printed, not {text[:80]!r}")
        return cls(found[2], int(found[3]), int(found[4]), int(found[5]))

    def __str__(self) -> str:
        fields = "-".join(map(str, self))
        return f"{fields}-{short_hash(fields)[:4]}"

    def is_from(self, cluster_id: str) -> bool:
        return self.source == short_hash(cluster_id)


def short_hash(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]
