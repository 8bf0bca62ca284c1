"""Reads the records of a backup *chain*: a full backup, and the incremental backups up to the chosen one.

A *segment* has the records of one partition, sorted by key and cut into files called *chunks*. So the backups of a
chain are merged with one chunk of each in memory.
"""

import secrets
import weakref
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import chain, groupby
from operator import attrgetter
from typing import NamedTuple

from ...ring.hashing import partition_of
from .contents import ArchivedRecord, BackupInventory, chunk_name, decode_chunk
from .destination import BackupDestination, BackupFiles
from .errors import BackupDamaged
from .pins import Pin, check_not_pruned
from .workers import BackupEvents

KEY_OF = attrgetter("key")


class ChainLink(NamedTuple):
    files: BackupFiles
    inventory: BackupInventory

    def chunks(self, segment: int) -> Iterator[list[ArchivedRecord]]:
        after = b""
        for number in range(self.inventory.segments[segment].chunks):
            name = chunk_name(segment, number)
            content = self.files.read(name)
            if content is None:
                raise BackupDamaged(f"{self.files.id}/{name} is missing")
            records = decode_chunk(f"{self.files.id}/{name}", content, after)
            after = records[-1].key
            yield records


class BackupChain:
    """A finished backup with its ancestors. `links` begin with the newest backup, and `inventory` describes it."""

    point_name = ""
    """The restore point up to which changes are added; empty for none."""

    _pin: Pin | None = None

    def __init__(self, destination: BackupDestination, backup: BackupFiles) -> None:
        """Raises BackupError."""
        self.inventory = backup.inventory()
        self.links = [ChainLink(backup, self.inventory)]
        while (parent_id := self.links[-1].inventory.manifest.parent) is not None:
            parent, child_id = destination.backup(parent_id), self.links[-1].files.id
            if parent.manifest() is None:
                raise BackupDamaged(f"backup {child_id} is based on {parent_id}, which is missing")
            self.links.append(ChainLink(parent, parent.inventory()))
            if len(self.links[-1].inventory.segments) != len(self.inventory.segments):
                raise BackupDamaged(f"backup {child_id} has other segments than its parent {parent_id}")

    def pin(self) -> str:
        """Keep `prune` away while this object lives. Returns why that has failed, or "". Raises BackupError."""
        if self._pin is None:
            self._pin = Pin([each.files for each in self.links], secrets.token_hex(8))
            weakref.finalize(self, self._pin.release)  # a plan has a chain, and no method that would end it
        self._pin.keep()
        check_not_pruned([each.files for each in self.links], "nothing was changed")
        return self._pin.failure

    def unpin(self) -> None:
        if self._pin is not None:
            self._pin.release()
            self._pin = None

    def records(self, segment: int) -> Iterator[ArchivedRecord]:
        """The records of a segment in the snapshot, in the order of their keys. Raises BackupError."""
        if self._pin is not None:  # a plan, or the filling of a standby, may take longer than a pin lasts
            self._pin.keep()
        layers = [chain.from_iterable(link.chunks(segment)) for link in self.links]
        return (each for each in newest_of_each_key(layers) if each.version)  # the version 0 is a deletion

    def verify(self, prefix: bytes, events: BackupEvents) -> int:
        """Read every chunk, and return the number of records under `prefix`. Raises BackupError."""
        return sum(each.key.startswith(prefix) for _, records in self.verified_segments(events) for each in records)

    def verified_segments(self, events: BackupEvents) -> Iterator[tuple[int, Iterator[ArchivedRecord]]]:
        """Each segment with its records. The backup is verified when all were read. Raises BackupError."""
        manifest = self.inventory.manifest
        done = 0
        for number, segment in enumerate(self.inventory.segments):
            events.progress("verifying", done, manifest.records)
            yield number, self._verified_records(number)
            done += segment.records
        if done != manifest.records:
            raise BackupDamaged(f"backup {manifest.id} is damaged: it has {done} records instead of {manifest.records}")

    def _verified_records(self, number: int) -> Iterator[ArchivedRecord]:
        segments = self.inventory.segments
        segment = segments[number]
        damaged = f"backup {self.inventory.manifest.id} is damaged"
        count = 0
        for record in self.records(number):
            count += 1
            if partition_of(record.key, len(segments)) != number:
                raise BackupDamaged(f"{damaged}: segment {number} has a key of another one")
            if not 0 < record.create_version <= record.version <= segment.revision:
                raise BackupDamaged(f"{damaged}: segment {number} has a record with impossible versions")
            yield record
        if count != segment.records:
            raise BackupDamaged(f"{damaged}: segment {number} has {count} records instead of {segment.records}")


def newest_of_each_key(layers: Sequence[Iterable[ArchivedRecord]]) -> Iterable[ArchivedRecord]:
    """Merges sorted `layers`, newest first, keeping each key's newest record: `merge` yields that one first."""
    if len(layers) == 1:
        return layers[0]
    return (next(same) for _, same in groupby(merge(*layers, key=KEY_OF), KEY_OF))


def differences(before: Iterator[ArchivedRecord], now: Iterable[ArchivedRecord]) -> Iterator[ArchivedRecord]:
    """What an increment stores: new and changed records, and deletions. All three are in the order of their keys.

    Whole records are compared, because a new TTL changes no version, and the parent may be of another cluster.

    >>> a, b, c = (ArchivedRecord(key, b"v", 1, 1) for key in (b"a", b"b", b"c"))
    >>> [(each.key, each.version) for each in differences(iter([a, b]), [b, c])]
    [(b'a', 0), (b'c', 1)]
    """
    old = next(before, None)
    for record in now:
        while old is not None and old.key < record.key:
            yield ArchivedRecord(old.key)
            old = next(before, None)
        if record != old:
            yield record
        if old is not None and old.key == record.key:
            old = next(before, None)
    while old is not None:
        yield ArchivedRecord(old.key)
        old = next(before, None)


def verify_backup(
    destination: BackupDestination, backup_id: str | None = None, events: BackupEvents | None = None
) -> list[BackupInventory]:
    """Read and check every file needed to restore a backup, by default the newest. No cluster is required.

    Returns the inventories of the backup and its parents. Raises BackupError.
    """
    found = BackupChain(destination, destination.finished(backup_id))
    found.verify(b"", events or BackupEvents())
    return [link.inventory for link in found.links]
