"""Which records of a backup a restore writes, and under which keys, with which versions and with which TTLs."""

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from ...core.wire.restore_positions import TtlMode, position_in
from ..bulk.existing_records import existing_records
from ..client import Client
from ..limits import MIB
from ..proto.ringhold.v1.backups_pb2 import BackupRecord
from .contents import ArchivedRecord, BackupInventory
from .saved_positions import Span

BATCH_RECORDS = 1_000
BATCH_BYTES = 1 * MIB
"""A batch ends with the record that reaches this size."""

COPY_VERSION = 1
"""The version that a record restored under another key asks for. As it is the lowest, the partition gives a new one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Selects and converts records for both the check and the writes of a restore, so that they see the same."""

    inventory: BackupInventory
    prefix: bytes
    to_prefix: bytes
    ttl: TtlMode
    is_key: bool = False
    """Whether `prefix` is the only key."""

    @property
    def target(self) -> bytes:
        """The prefix of all keys that the restore writes."""
        return self.to_prefix or self.prefix

    @property
    def written(self) -> Span:
        return Span(self.target, self.is_key)

    @property
    def revisions(self) -> list[int]:
        """The revisions up to which PrepareRestore makes the partitions skip."""
        return [COPY_VERSION] if self.to_prefix else [each.revision for each in self.inventory.segments]

    def age_ms(self) -> int:
        """The age of the backup by the wall clock. It is negative if the clock of its writer was ahead."""
        return time.time_ns() // 1_000_000 - self.inventory.manifest.created_ms

    def batches(self, records: Iterable[ArchivedRecord]) -> Iterator[list[ArchivedRecord]]:
        """The selected records, without the progress records of other restores, which would look unfinished here."""
        covers = Span(self.prefix, self.is_key).covers
        return in_batches(each for each in records if covers(each.key) and not position_in(each.key, each.value))

    def target_key(self, key: bytes) -> bytes:
        return self.to_prefix + key.removeprefix(self.prefix) if self.to_prefix else key

    @property
    def entry_prefix(self) -> str:
        """Precedes the names of explicit entries. Under their own names, queries would find copies beside originals."""
        return self.to_prefix.decode(errors="backslashreplace")

    def to_write(self, segment: int, batch: Sequence[ArchivedRecord]) -> list[BackupRecord]:
        """The records as they must be sent now, without those that have expired."""
        clock_ms = self.inventory.segments[segment].clock_ms
        elapsed_ms = max(0, self.age_ms()) if self.ttl == "elapsed" else 0
        entry_prefix = self.entry_prefix
        records = []
        for each in batch:
            record = BackupRecord(
                key=self.target_key(each.key),
                value=each.value,
                version=COPY_VERSION if self.to_prefix else each.version,
                create_version=COPY_VERSION if self.to_prefix else each.create_version,
            )
            if each.expires_ms:
                left_ms = max(1, each.expires_ms - clock_ms) - elapsed_ms
                if left_ms <= 0:
                    continue
                record.ttl_ms = left_ms
            for name, value in each.entries:
                record.indexes.add(name=entry_prefix + name, value=value)
            records.append(record)
        return records


def in_batches(records: Iterable[ArchivedRecord]) -> Iterator[list[ArchivedRecord]]:
    batch: list[ArchivedRecord] = []
    size = 0
    for record in records:
        batch.append(record)
        size += size_of(record)
        if len(batch) == BATCH_RECORDS or size >= BATCH_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def size_of(record: ArchivedRecord) -> int:
    size = len(record.key) + len(record.value)
    for name, value in record.entries:
        size += len(name) + len(value)
    return size


def missing_among(client: Client, records: Sequence[BackupRecord]) -> list[BackupRecord]:
    """The records whose keys the cluster lacks. Raises RingholdError."""
    found = existing_records(client, [each.key for each in records])
    return [record for record, present in zip(records, found, strict=True) if present is None]
