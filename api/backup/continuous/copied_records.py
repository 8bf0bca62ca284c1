"""Gives a standby the records of a point: writes changes, and finds them by comparison where no points lead there."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby

from msgspec.structs import replace

from ....ring.hashing import partition_of
from ...client import Client
from ...errors import format_key
from ...proto.ringhold.v1.backups_pb2 import BackupRecord, BeginInstantResponse, ReadInstantResponse, RestoreFailure
from ..batch_writer import PartWriter
from ..chains import KEY_OF, BackupChain, differences
from ..contents import ArchivedRecord
from ..errors import BackupError
from ..instants import records_in_page
from ..patience import Patience
from ..selection import RestoreSelection, in_batches, size_of
from ..workers import SegmentWorkers
from .copied_indexes import CopiedIndexes
from .spool import Spool
from .states import is_live


class RecordCopier:
    """Writes the changes that lead to one point. `tick` gets their number so far, in the caller's thread."""

    def __init__(
        self,
        *,
        client: Client,
        selection: RestoreSelection,
        patience: Patience,
        indexes: CopiedIndexes,
        bytes_per_s_max: int | None,
        tick: Callable[[int], None],
    ) -> None:
        self._calls = client.admin.backups
        self._selection = selection
        self._parts = PartWriter(patience)
        self._bytes_per_s_max = bytes_per_s_max
        self._tick = tick
        self._indexes = indexes
        self._written = 0

    def copy(self, changes: Iterable[ArchivedRecord], step: int, next_step: Callable[[], int]) -> None:
        """Raises BackupError and RingholdError.

        A unique index refuses a record while another one still has its value. That ends when the other one is written,
        unless they have swapped their values. So what is refused twice is deleted: all other records are those of the
        point by then, among which it has no rival. Each phase has a step, so that no late batch undoes the next phase.
        """
        refused = self._write(changes, step)
        if refused.count:
            refused = self._write(refused, step)
        if not refused.count:
            return
        self._write((ArchivedRecord(each.key) for each in refused), next_step())
        last_step = next_step()

        def write_alone(part: Sequence[ArchivedRecord]) -> None:
            if not self._send(part, last_step):
                return
            self._indexes.drop_unique_on(part[0].key)
            for failure in self._send(part, last_step):
                raise BackupError(f"the standby rejects {format_key(failure.key)}: {failure.reason}")

        for record in self._write(refused, last_step):  # those before it in a batch may have had too many entries
            self._parts.write([record], write_alone)

    def _write(self, records: Iterable[ArchivedRecord], step: int) -> Spool:
        """Returns the records that an index has refused."""
        refused = Spool(1)
        workers = SegmentWorkers(self._bytes_per_s_max)

        def write_part(part: Sequence[ArchivedRecord]) -> None:
            if failed := {each.key for each in self._send(part, step)}:
                refused.add_missing(each for each in part if each.key in failed)

        def write_batch(batch: list[ArchivedRecord]) -> None:
            workers.pace(sum(map(size_of, batch)))
            self._parts.write(batch, write_part)
            self._written += len(batch)

        workers.run(write_batch, in_batches(records), lambda: self._tick(self._written))
        return refused

    def _send(self, part: Sequence[ArchivedRecord], step: int) -> Sequence[RestoreFailure]:
        live = live_among(part, self._selection)
        live_keys = {each.key for each in live}
        deleted = [BackupRecord(key=each.key) for each in part if each.key not in live_keys]
        return self._calls.restore([*deleted, *live], overwrite=True, standby_step=step).failures


def live_among(changes: Iterable[ArchivedRecord], selection: RestoreSelection) -> list[BackupRecord]:
    """The records to send for changes in any segments. The other changes are deletions."""
    segments = selection.inventory.segments
    live: list[BackupRecord] = []
    for segment, records in groupby(changes, lambda each: partition_of(each.key, len(segments))):
        clock_ms = segments[segment].clock_ms
        live += selection.to_write(segment, [each for each in records if is_live(each, clock_ms)])
    return live


def changes_from_instant(
    own: BeginInstantResponse, wanted: BackupChain, read: Callable[[int, bytes], ReadInstantResponse]
) -> Iterator[ArchivedRecord]:
    """What makes the records of a standby's `own` instant those of a chain. `read` returns the page after a key.

    Both divide the hashes of keys into equal ranges, so each of the larger ranges is some of the smaller ones.
    """

    def present_in(partition: int) -> Iterator[ArchivedRecord]:
        after = b""
        while own.partitions[partition].keys:
            page = read(partition, after)
            for record in records_in_page(page):
                # Expiries on the clocks of two clusters can't be compared, so such a record is always written.
                yield replace(record, expires_ms=-1) if record.expires_ms else record
            if not (after := page.next_after):
                return

    ranges = min(len(own.partitions), len(wanted.inventory.segments))
    partitions = len(own.partitions) // ranges
    segments = len(wanted.inventory.segments) // ranges
    for number in range(ranges):
        present = map(present_in, range(number * partitions, (number + 1) * partitions))
        records = map(wanted.records, range(number * segments, (number + 1) * segments))
        yield from differences(iter(merge(*present, key=KEY_OF)), merge(*records, key=KEY_OF))
