"""What one run of the function of a transaction has read and wants to write. No I/O.

As in etcd's STM, the writes are committed on condition that all that was read is unchanged. See
docs/guide/transactions.md.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, TypeAlias

from ..._internal.arguments import check_seconds
from ..._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ...errors import InvalidRequest, Reason
from ...limits import KIB
from ...proto.ringhold.v1.kv_pb2 import SetRequest
from ..operations import Compare, Delete, Set
from ..results import Record
from .wire import indexes_of

Records: TypeAlias = Mapping[bytes, Record | None]
"""By their keys. None stands for a key without a record."""

FETCHED_BYTES_MAX = 256 * KIB
"""Larger records are not fetched by a transaction, whose outcome would store them."""


class ReadSet:
    """The records that a run has `read`, and its `writes`. It reads from `snapshot`, which is of one instant, first."""

    def __init__(self, snapshot: Records) -> None:
        self.read: dict[bytes, Record | None] = {}
        self.writes: dict[bytes, Set[bytes] | Delete] = {}
        self.before_commit: dict[Callable[[], Any], None] = {}
        """The `before_write` of each view and collection through which the run has stored a value."""
        self._has_ended = False
        self._snapshot = snapshot

    def close(self) -> None:
        self._has_ended = True

    def check_open(self) -> None:
        if self._has_ended:
            raise ValueError("the transaction has ended: use it only inside of its function")

    def missing(self, keys: Iterable[bytes]) -> list[bytes]:
        """Those of the keys that must be fetched and added before `record` knows them. Raises InvalidRequest."""
        new = [key for key in dict.fromkeys(keys) if key not in self.writes and key not in self.read]
        self._check_room(len(new))
        self.read.update({key: self._snapshot[key] for key in new if key in self._snapshot})
        return [key for key in new if key not in self._snapshot]

    def add(self, key: bytes, record: Record | None) -> None:
        """Of two reads of a key that ran side by side, the first counts for both."""
        self._check_room(key not in self.read)
        self.read.setdefault(key, record)

    def record(self, key: bytes) -> Record | None:
        """The record as the run sees it. One that it has written has no versions yet."""
        if (write := self.writes.get(key)) is None:
            return self.read[key]
        if isinstance(write, Delete):
            return None
        write._fill(request := SetRequest())
        ttl_s = None if write.ttl is None else check_seconds("ttl", write.ttl)
        if write.keep_ttl and (before := self.read.get(key)):
            ttl_s = before.ttl_s
        return Record(key, write.value, 0, 0, indexes_of(request.indexes), ttl_s=ttl_s)

    def known_value(self, key: bytes) -> bytes | None:
        """The value as the run sees it. None without a record, and if the run has neither read nor written the key."""
        known = self.writes.get(key) or self.read.get(key)
        return None if known is None or isinstance(known, Delete) else known.value

    def write(self, key: bytes, write: Set[bytes] | Delete) -> None:
        """Replaces an earlier write of the key, with the effect that both would have. Raises InvalidRequest."""
        earlier = self.writes.get(key)
        self._check_room(earlier is None)
        if isinstance(write, Set):
            write._fill(request := SetRequest())  # so that a wrong argument fails in the line that has it
            write = replace(write, indexes=indexes_of(request.indexes))
            if write.keep_ttl and isinstance(earlier, Set):
                write = replace(write, ttl=earlier.ttl, keep_ttl=earlier.keep_ttl)
            elif earlier is not None:
                write = replace(write, keep_ttl=False)
        self.writes[key] = write

    @property
    def is_of_one_instant(self) -> bool:
        """Whether it is known without a check that all records that were read have existed together."""
        return len(self.read) < 2 or self.read.keys() <= self._snapshot.keys()

    @property
    def is_small(self) -> bool:
        """Whether a transaction should fetch the records that were read."""
        return sum(len(each.value) for each in self.read.values() if each) <= FETCHED_BYTES_MAX

    def comparisons(self) -> list[Compare]:
        """They hold if no record that was read has changed, and no key without a record has one."""
        return [
            Compare(key, version=each.version) if each else Compare(key, exists=False)
            for key, each in self.read.items()
        ]

    def agrees_with(self, records: Records) -> bool:
        """Whether `comparisons` hold for these records."""
        return all(version_of(each) == version_of(records[key]) for key, each in self.read.items())

    def _check_room(self, added: int) -> None:
        self.check_open()
        if (count := len(self.read) + len(self.writes) + added) > MUTATIONS_PER_COMMAND_MAX:
            raise InvalidRequest(
                Reason.TRANSACTION_INVALID,
                f"a transaction has at most {MUTATIONS_PER_COMMAND_MAX} reads and writes, this one would have {count}; "
                "a key that is read and written counts twice",
                {"limit": str(MUTATIONS_PER_COMMAND_MAX)},
            )


def version_of(record: Record | None) -> int:
    return record.version if record else 0
