"""Compares the ranges that the queries of a transaction have examined with their digests, at its commit point (P16).

A replica reads only keys and versions, and locks nothing. See docs/internals/transactions.md.

Postponed index rows are written first, including those of expired records that the command has removed. The comparison
may pause, but nothing else is applied to the partition meanwhile. It changes nothing, so it can start again after a
restart. A leader cannot predict it, and computes the patches of both branches. If claims were taken for the wrong
branch, the next attempt treats the comparison as failed.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges
from ringhold.core.wire.read_tokens import decode_read_token, is_in_scope
from ringhold.ring.hashing import partition_of

from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import END, Bounds, escape, keys_with_prefix, row_key
from .cost import ENTRY_WORK
from .declared_indexes import DeclaredIndexes
from .encoding import split_valid_indexes
from .evaluation import written_content
from .expiry import ReadTime, expiry_time_ms
from .locks import WRITING_KINDS
from .operations import CHECK_RANGES, PATCH_KINDS, Operation, ParsedCommand, split_transaction
from .parts import Parts
from .query_spec import Source
from .staged import StagedBatch

PASSED_MAX = 10_000
PASSED_BYTES_MAX = 16 * MIB
"""Beyond these the comparisons of a command fail, so they must never change. They are twice what its queries may have
examined, because a replica also passes expired records, and the entries that other shards have gained meanwhile."""

PREPARED_ENTRIES_MAX = 100_000
"""The comparisons of a command also fail if they have to test more entries of prepared writes. It must never change."""

ROWS_PER_SCAN = 128
BYTES_PER_SCAN = MIB // 4

PASSED_WORK = 512
LOOKUP_WORK = 1024
LOCK_WORK = 32

DIGEST_BYTES = 16


class RangeDigest:
    """A digest of a shard's pairs in some ranges, in ascending order, and of the versions of their records."""

    def __init__(self) -> None:
        self._hash = blake2b(digest_size=DIGEST_BYTES)

    def add(self, pair: bytes, row: bytes) -> None:
        self._hash.update(len(pair).to_bytes(4, "big") + pair + row[1:9])  # the row's version

    def value(self) -> bytes:
        return self._hash.digest()


EMPTY_DIGEST = int.from_bytes(RangeDigest().value())


class PartitionDigests:
    """The combined digest of ranges in several partitions. For a single partition it equals the RangeDigest."""

    def __init__(self, partitions: int) -> None:
        self._partitions = partitions
        self._digests: defaultdict[int, RangeDigest] = defaultdict(RangeDigest)

    def add(self, key: bytes, pair: bytes, row: bytes) -> None:
        self._digests[partition_of(key, self._partitions)].add(pair, row)

    def value(self) -> bytes:
        return combine_digests(each.value() for each in self._digests.values())


def combine_digests(digests: Iterable[bytes]) -> bytes:
    """Combines the digests of disjoint sets of partitions. Neither their grouping nor empty ones affect the result."""
    combined = EMPTY_DIGEST
    for each in digests:
        combined ^= int.from_bytes(each) ^ EMPTY_DIGEST
    return combined.to_bytes(DIGEST_BYTES)


def ranges_in(read: ReadRanges) -> list[Bounds]:
    edges = read.edges[:]
    return list(map(Bounds, edges[::2], edges[1::2]))


def is_in_ranges(pair: bytes, ranges: Sequence[Bounds]) -> bool:
    """Whether a pair is in one of the ranges, which are disjoint and in ascending order.

    >>> [is_in_ranges(pair, [Bounds(b"b", b"c"), Bounds(b"d", b"")]) for pair in (b"a", b"b", b"c", b"e")]
    [False, True, False, True]
    """
    started = bisect_right(ranges, pair, key=lambda each: each.start)
    if not started:
        return False
    end = ranges[started - 1].end
    return not end or pair < end


def can_be_read(read: ReadRanges, indexes: DeclaredIndexes, reader: Reader | StagedBatch) -> bool:
    """Whether the index is ready, and the prefixes are still those for which the user's permissions were checked."""
    if not read.index:
        return all(map(keys_with_prefix(read.prefix).includes, ranges_in(read)))
    outline = indexes.outline(reader)
    if outline.ready_ids.get(read.index) != read.index_id:
        return False
    return outline.definitions[outline.declared[read.index]].prefix == read.index_prefix


def writes_by_key(operations: Iterable[Operation]) -> dict[bytes, list[Operation]]:
    writes: dict[bytes, list[Operation]] = {}
    for kind, key, rest in operations:
        if kind in WRITING_KINDS:
            writes.setdefault(key, []).append((kind, key, rest))
    return writes


def prepared_entries(writes: Sequence[Operation]) -> list[bytes] | None:
    """All index entries that a part's writes of one key may add, in either branch. None if they are unknown."""
    entries: list[bytes] = []
    for kind, _, rest in writes:
        if content := written_content(kind, rest):
            entries += split_valid_indexes(content)
        elif kind in PATCH_KINDS:
            return None
    return entries if writes else None


@dataclass(slots=True)
class RangeComparison:
    """The progress of one command's comparison. It changes nothing, so a replica that loses it starts again."""

    command: ParsedCommand
    staged: StagedBatch
    """The batch of the current slice."""
    steps: Iterator[bool] = field(init=False)
    passed: int = 0
    passed_bytes: int = 0
    tested_entries: int = 0
    prepared_writes: dict[bytes, dict[bytes, list[Operation]]] = field(default_factory=dict)
    """The prepared writes by part and key, so that several queries parse a part only once."""

    @property
    def is_within_limits(self) -> bool:
        return self.passed <= PASSED_MAX and self.passed_bytes <= PASSED_BYTES_MAX


class RangeChecks:
    """Evaluates the CHECK_RANGES operations of one partition."""

    def __init__(self, *, group: int, state: GroupState, parts: Parts, indexes: DeclaredIndexes) -> None:
        self._group = group
        self._state = state
        self._parts = parts
        self._indexes = indexes
        self._paused: RangeComparison | None = None

    def hold(self, command: ParsedCommand, staged: StagedBatch) -> bool | None:
        """Whether all ranges are as the queries have seen them. None after a pause. Raises Damaged."""
        tokens = [rest for kind, _, rest in split_transaction(command.operations)[0] if kind == CHECK_RANGES]
        if not tokens:
            return True
        if self._state.postponed_records:  # the command has removed an expired record, whose entries are still there
            return None
        progress, self._paused = self._paused, None
        if progress is None or progress.command is not command:
            progress = RangeComparison(command, staged)
            progress.steps = self._steps(tokens, progress)
        progress.staged = staged
        # The steps continue where the last call has paused.
        for may_hold in progress.steps:
            if not may_hold:
                return False
            if staged.must_pause:
                self._paused = progress
                return None
        return True

    def _steps(self, tokens: Sequence[bytes], progress: RangeComparison) -> Iterator[bool]:
        """Yields wherever it may pause: False if the comparison fails, after which it must not be continued."""
        for token in tokens:
            try:
                read = decode_read_token(token)
            except InvalidRequest:  # only a faulty node sends that (P11)
                yield False
                return
            yield bool(read.hash_tag) and can_be_read(read, self._indexes, progress.staged)
            yield from self._check_prepared_writes(read, progress)
            digest = RangeDigest()
            for bounds in ranges_in(read):
                yield from self._add_range(read, bounds, digest, progress)
            yield digest.value() == read.digest

    def _unfinished_writers(self, key: bytes) -> list[bytes]:
        """The parts that write a key, and that may come before this command in the serial order."""
        parts = self._parts
        return [each for each in parts.locks.writers([key]) if parts.prepared[each].may_precede(self._group)]

    def _may_change(self, examined_key: bytes) -> bool:
        return examined_key in self._parts.locks.holders and bool(self._unfinished_writers(examined_key))

    def _check_prepared_writes(self, read: ReadRanges, progress: RangeComparison) -> Iterator[bool]:
        """Fails if a prepared write may put a record into the ranges.

        The order of the locks differs between replicas, so the result must not depend on it.
        """
        holders, ranges = self._parts.locks.holders, ranges_in(read)
        progress.staged.cost.work += len(holders) * LOCK_WORK
        prefix, tag = read.prefix, read.hash_tag
        keys = [name for name in holders if isinstance(name, bytes) and is_in_scope(name, prefix, tag)]
        if keys and not read.index:
            lowest, highest = (ranges[0].start, ranges[-1].end) if ranges else (b"", b"")
            keys = [key for key in keys if lowest <= key and (not highest or key < highest)]
        for key in keys:
            for part_id in self._unfinished_writers(key):
                if read.index and progress.command.has_precise_conflicts:
                    yield not self._may_enter(read.index, ranges, key, part_id, progress)
                else:
                    yield False

    def _may_enter(
        self, index: str, ranges: Sequence[Bounds], key: bytes, part_id: bytes, progress: RangeComparison
    ) -> bool:
        """Whether a part may give a record an entry in these ranges of an index."""
        if self._parts.prepared[part_id].catalog_stamp != self._state.catalog_stamp:
            return True  # its entries were derived for other indexes
        entries = prepared_entries(self._writes_of(part_id, progress).get(key, ()))
        if entries is None:
            return True
        progress.tested_entries += 1 + len(entries)
        progress.staged.cost.work += LOOKUP_WORK + len(entries) * (2 * ENTRY_WORK + len(key))
        if progress.tested_entries > PREPARED_ENTRIES_MAX:
            return True
        name = escape(index.encode())
        return any(is_in_ranges(each[len(name) :] + key, ranges) for each in entries if each.startswith(name))

    def _writes_of(self, part_id: bytes, progress: RangeComparison) -> dict[bytes, list[Operation]]:
        if part_id not in progress.prepared_writes:
            operations = self._parts.command_of(self._parts.prepared[part_id], progress.staged).operations
            progress.staged.cost.work += len(operations) * LOOKUP_WORK
            progress.prepared_writes[part_id] = writes_by_key(operations)
        return progress.prepared_writes[part_id]

    def _add_range(
        self, read: ReadRanges, bounds: Bounds, digest: RangeDigest, progress: RangeComparison
    ) -> Iterator[bool]:
        source, prefix, tag = Source(read.index, bounds), read.prefix, read.hash_tag
        ((start, end),) = source.stored_ranges([self._group])
        skip, now_ms = source.pair_offset(), self._state.log_time_ms
        time = ReadTime(expiry_time_ms(self._state, now_ms), now_ms, locked=self._parts.locks.holders)
        progress.passed += 1
        progress.staged.cost.work += LOOKUP_WORK
        yield progress.is_within_limits
        while start < end and (rows := progress.staged.scan(start, end, limit=ROWS_PER_SCAN, bytes_max=BYTES_PER_SCAN)):
            for stored_key, stored in rows:
                pair = stored_key[skip:]
                key = pair.partition(END)[2] if source.index else pair
                progress.passed += 1
                progress.passed_bytes += len(stored)
                progress.staged.cost.work += PASSED_WORK + len(stored)
                if is_in_scope(key, prefix, tag):
                    if progress.command.has_precise_conflicts and self._may_change(key):
                        yield False
                    row = verify_checksum(self._stored_row(key, progress) if source.index else stored)
                    if time.as_read(key, row) is not None:
                        digest.add(pair, row)
                yield progress.is_within_limits
            start = rows[-1][0] + b"\x00"

    def _stored_row(self, key: bytes, progress: RangeComparison) -> bytes:
        if (stored := progress.staged.get(row_key(self._group, key))) is None:
            raise Damaged("an index entry has no row")
        progress.passed_bytes += len(stored)
        progress.staged.cost.work += LOOKUP_WORK
        return stored
