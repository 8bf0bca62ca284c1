"""The leader's side of the two rounds that validate a transaction's queries across shards (P16).

The first round reads the ranges again and leaves an observer. The second confirms that they have not changed since.
Nothing is logged or locked. See "Queries across shards" in docs/internals/transactions.md.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice, pairwise
from typing import NamedTuple

from msgspec.structs import replace

from ringhold.api.errors import RingholdError
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    CONFIRMATION_CHANGED,
    CONFIRMATION_LOCKED,
    CONFIRMATION_LOST,
    CONFIRMATION_UNCHANGED,
    Confirmation,
    ConfirmRequest,
    ObserveReply,
    ObserveRequest,
    Reply,
    Request,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.merge import Match, merge_page, response_bytes
from ringhold.core.wire.read_tokens import decode_read_token, is_in_scope
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX
from ringhold.ring.topology import Topology, group_of_partition

from ...base.runtime.slices import ITEM_WORK, Slice, with_pauses
from ...cluster.peers.exchange import RequestLost
from ...cluster.replication.groups import Groups
from ...cluster.replication.pending import NotLeader
from ...state.reading.assumed_indexes import CatalogDiffers
from ...state.statemachine.encoding import EXPIRING_ROW, split_expiry
from ...state.statemachine.expiry import NEVER, expiry_time_ms
from ...state.statemachine.operations import CONTENT_KEEPING_KINDS
from ...state.statemachine.parts import Part
from ...state.statemachine.query_spec import Output, PageLimits, QuerySpec, RecordTest, Source
from ...state.statemachine.range_checks import (
    LOCK_WORK,
    LOOKUP_WORK,
    PASSED_BYTES_MAX,
    PASSED_MAX,
    PartitionDigests,
    can_be_read,
    is_in_ranges,
    prepared_entries,
    ranges_in,
    writes_by_key,
)
from ...state.statemachine.records import RecordStateMachine, version_of
from ...state.statemachine.staged import StagedBatch
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import Engine, Reader, WriteBatch
from ...state.storage.keyspace import (
    END,
    PREFIX_BYTES,
    Bounds,
    Kind,
    bounds_after,
    escape,
    group_of,
    prefix,
    row_key,
    split_expiry_key,
)
from ..query.leader.local_query import LocalQueries
from .plans import group_of_key

OBSERVER_S_MAX = 3.0
SLOW_OBSERVER_S_MAX = 30.0
"""How long an observer waits for the second round. A transaction that misses the first limit retries with the second.

The first is short because a transaction that fails in the first round leaves its observers behind."""

OBSERVERS_BYTES_MAX = 32 * MIB
"""Beyond this size the oldest observers are dropped. They usually belong to transactions that have already failed."""

OBSERVER_ID_BYTES = 16

PAGE_MATCHES_MAX = 1_000
PAGE_BYTES_MAX = MIB
CHANGES_BYTES_MAX = 16 * MIB
"""Beyond this size the oldest changes are dropped, and the transactions that needed them validate again."""

KEY_OVERHEAD_BYTES = 96

OBSERVED_KINDS = frozenset((Kind.ROW, Kind.INDEX, Kind.POSTPONED))


class RecordedWrite(NamedTuple):
    """The stored keys that one engine write has changed, apart from the rows of which it changed only the expiry."""

    keys: list[bytes]
    expiries: dict[bytes, int]
    """The new expiry of each such row, by its stored key."""

    @property
    def size(self) -> int:
        return sum(len(key) + KEY_OVERHEAD_BYTES for key in (*self.keys, *self.expiries))


class RecentChanges:
    """The stored keys that each engine write has changed. A position is the number of writes recorded before it.

    All observers share this list and search it themselves, so the cost of a write does not depend on their number.
    """

    def __init__(self, before_write: list[Callable[[WriteBatch], None]], engine: Reader) -> None:
        self._before_write = before_write
        self._engine = engine
        self._writes: deque[RecordedWrite] = deque()
        self._first = 0
        self._bytes = 0

    def start(self) -> int:
        """Records all further writes until `stop`, and returns the current position."""
        if self._record not in self._before_write:
            self._before_write.append(self._record)
        return self._first + len(self._writes)

    def stop(self) -> None:
        self._before_write.remove(self._record)
        self.drop_before(self._first + len(self._writes))

    def since(self, position: int) -> list[RecordedWrite] | None:
        """Returns the writes after a position, the oldest first, or None if some were dropped."""
        if position < self._first:
            return None
        return list(islice(reversed(self._writes), self._first + len(self._writes) - position))[::-1]

    def drop_before(self, position: int) -> None:
        while self._first < position:
            self._bytes -= self._writes.popleft().size
            self._first += 1

    def _record(self, batch: WriteBatch) -> None:
        expiries = self._touched_rows(batch)
        keys = [key for key in batch.changes if key[0] in OBSERVED_KINDS and key not in expiries]
        if keys or expiries:
            self._writes.append(write := RecordedWrite(keys, expiries))
            self._bytes += write.size
            while self._bytes > CHANGES_BYTES_MAX:
                self.drop_before(self._first + 1)

    def _touched_rows(self, batch: WriteBatch) -> dict[bytes, int]:
        """Returns the new expiry of each row that keeps its version and content."""
        entries = [each for each in batch.changes if each[0] == Kind.EXPIRY]
        expiries = {}
        for key in {row_key(group_of(each), split_expiry_key(each)[1]) for each in entries}:
            if not (new := batch.changes.get(key)) or not (old := self._engine.get(key)):
                continue
            try:
                row, expiry_ms = split_expiry(verify_checksum(new))
                old_row, _ = split_expiry(verify_checksum(old))
            except Damaged:  # a write that replaces a damaged row counts as a change
                continue
            if row == old_row:
                expiries[key] = expiry_ms
        return expiries


class NotComparable(Exception):
    """The index of a query is no longer ready, or its ranges are invalid or have outgrown the limits."""


class ObservedQuery:
    """The ranges of one read token."""

    def __init__(self, read: ReadRanges) -> None:
        self.read = read
        self.ranges = [each for each in ranges_in(read) if not each.end or each.start < each.end]
        self._index_name = escape(read.index.encode()) if read.index else b""

    def source(self) -> Source:
        """The ranges (at least one) as a query's source. Raises NotComparable for ranges that no query returns."""
        read, ranges = self.read, self.ranges
        if not all(read.index and b"" < lower.end <= higher.start for lower, higher in pairwise(ranges)):
            raise NotComparable
        bounds = Bounds(ranges[0].start, ranges[-1].end)
        declared = {read.index: read.index_id} if read.index else {}
        return Source(read.index, bounds, ranges=ranges if len(ranges) > 1 else (), declared=declared)

    def includes(self, key: bytes) -> bool:
        return is_in_scope(key, self.read.prefix, self.read.hash_tag)

    def covers(self, stored_key: bytes) -> bool:
        """Whether a stored key is in the ranges. A POSTPONED key stands for all possible entries of its record."""
        kind, suffix = stored_key[0], stored_key[PREFIX_BYTES:]
        if not self._index_name:
            return kind == Kind.ROW and is_in_ranges(suffix, self.ranges) and self.includes(suffix)
        if kind == Kind.INDEX and suffix.startswith(self._index_name):
            pair = suffix[len(self._index_name) :]
            return is_in_ranges(pair, self.ranges) and self.includes(pair.partition(END)[2])
        return kind == Kind.POSTPONED and self.includes(suffix)


@dataclass(slots=True, kw_only=True)
class Observer:
    """What one transaction has read in some groups of this node, from a `position` of the recent changes on."""

    position: int
    machines: dict[int, RecordStateMachine]
    """By group. A snapshot transfer replaces the state machine, and its rows do not appear among the recent changes."""
    catalog_stamps: dict[int, int]
    queries: list[ObservedQuery] = field(default_factory=list)
    keys: set[bytes] = field(default_factory=set)
    """The compared keys, and the examined records, which can change without a change to their index entries."""
    expiries: dict[bytes, int] = field(default_factory=dict)
    """The expiry of each such record with a TTL, by its stored key."""
    examined: int = 0
    examined_bytes: int = 0
    size: int = 0
    timer: asyncio.TimerHandle | None = None

    def is_affected_by(self, stored_keys: Iterable[bytes]) -> Sliced[bool]:
        for each in stored_keys:
            yield LOCK_WORK * (1 + len(self.queries))
            if group_of(each) not in self.machines:
                continue
            if each[0] == Kind.ROW and each[PREFIX_BYTES:] in self.keys:
                return True
            if any(query.covers(each) for query in self.queries):
                return True
        return False

    def has_expired_record(self, writes: Iterable[RecordedWrite]) -> bool:
        """Whether an observed, unlocked record has expired, which takes no write. Only its last expiry counts."""
        expiries = dict(self.expiries)
        for write in writes:
            expiries.update(write.expiries)
        for stored_key, expiry_ms in expiries.items():
            key = stored_key[PREFIX_BYTES:]
            if key not in self.keys:
                continue
            machine = self.machines[group_of(stored_key)]
            is_due = NEVER < expiry_ms <= expiry_time_ms(machine.state, machine.state.log_time_ms)
            if is_due and key not in machine.parts.locks.holders:
                return True
        return False


class Observers:
    """Serves both rounds for the groups that this node leads."""

    def __init__(
        self,
        *,
        groups: Groups,
        queries: LocalQueries,
        engine: Engine,
        topology: Callable[[], Topology],
        rng: random.Random,
        timeout_factor: float,
    ) -> None:
        self._groups = groups
        self._queries = queries
        self._engine = engine
        self._topology = topology
        self._rng = rng
        self._timeout_factor = timeout_factor
        self._changes = RecentChanges(groups.before_write, engine)
        self._observers: dict[bytes, Observer] = {}
        """The observers by id, the oldest first."""
        self._bytes = 0

    async def serve_observe(self, request: Request) -> Reply:
        try:
            async with asyncio.timeout(request.timeout_ms / 1000 or OBSERVER_S_MAX):
                return Reply(observe=await self.observe(request.observe))
        except TimeoutError as error:
            raise RequestLost("the ranges were not read in time") from error

    async def serve_confirm(self, request: Request) -> Reply:
        return Reply(confirm=await self.confirm(request.confirm))

    # First round

    async def observe(self, request: ObserveRequest) -> ObserveReply:
        """Read the ranges and leave an observer. Raises RingholdError, and NotLeader if a group is lost halfway."""
        asked = request.groups[:]
        if len(request.read_tokens) + len(request.keys) > TRANSACTION_READS_MAX:
            raise RingholdError("UNKNOWN_REQUEST", "the request has more reads than a transaction")
        machines = self._machines(await self._queries.readable(asked))
        reply = ObserveReply(refused={it: self._groups.leader_hint(it)[0] or "" for it in asked if it not in machines})
        if not machines:
            return reply
        # Observing starts before reading, so the read may pause and use several views.
        stamps = {group: machine.state.catalog_stamp for group, machine in machines.items()}
        observer = Observer(position=self._changes.start(), machines=machines, catalog_stamps=stamps)
        reply.observer = self._rng.randbytes(OBSERVER_ID_BYTES)
        self._observers[reply.observer] = observer
        try:
            await self._read(observer, request, reply)
            self._keep(reply.observer, request)
        except NotComparable, CatalogDiffers, Damaged:  # the transaction's next query reports any damage
            reply.is_not_comparable = True
        finally:
            if observer.timer is None:
                self._drop(reply.observer)
        return reply

    def _machines(self, groups: Iterable[int]) -> dict[int, RecordStateMachine]:
        machine_of = self._groups.state_machine
        return {group: machine for group in groups if isinstance(machine := machine_of(group), RecordStateMachine)}

    async def _read(self, observer: Observer, request: ObserveRequest, reply: ObserveReply) -> None:
        slice_ = Slice()
        for token in request.read_tokens[:]:
            if slice_.spend(LOOKUP_WORK + len(token)):
                await slice_.pause()
            query = ObservedQuery(decode_read_token(token))
            observer.queries.append(query)
            reply.digests.append(await self._digest(observer, query))
        for key in request.keys[:]:
            if slice_.spend(LOOKUP_WORK):
                await slice_.pause()
            reply.versions.append(self._version(observer, key))

    async def _digest(self, observer: Observer, query: ObservedQuery) -> bytes:
        read, partitions = query.read, self._topology().partitions
        groups = [group for group in groups_of_read(read, partitions) if group in observer.machines]
        digests = PartitionDigests(partitions)
        if not groups or not query.ranges:
            return digests.value()
        # The query below checks in every group that the index with this id is ready.
        if not can_be_read(read, observer.machines[groups[0]].indexes, self._engine):
            raise NotComparable
        source = query.source()
        test = RecordTest((read.prefix,), read.hash_tag) if read.index and read.hash_tag else RecordTest()
        count = min(read.examined + 1, PAGE_MATCHES_MAX)
        while True:
            spec = QuerySpec(source, PageLimits(count, PAGE_BYTES_MAX, PASSED_MAX), test, Output(with_records=True))
            found = await self._queries.query(groups, spec)
            if found.refused:
                raise NotLeader(found.refused[0], *self._groups.leader_hint(found.refused[0]))
            page = merge_page([found.answer], limit=count, bytes_max=PAGE_BYTES_MAX, descending=False)
            observer.examined += len(query.ranges) + (found.answer.examined if test.hash_tag else len(page.matches))
            observer.examined_bytes += response_bytes(page.matches)
            if observer.examined > PASSED_MAX or observer.examined_bytes > PASSED_BYTES_MAX:
                raise NotComparable
            if page.matches:
                await with_pauses(self._examine(observer, query, page.matches, digests))
            if not page.more or page.resume is None:
                return digests.value()
            source = replace(source, bounds=bounds_after(source.bounds, page.resume, descending=False))
            count = PAGE_MATCHES_MAX

    def _examine(
        self, observer: Observer, query: ObservedQuery, matches: Sequence[Match], digests: PartitionDigests
    ) -> Sliced[None]:
        for pair, row in matches:
            yield ITEM_WORK
            key = pair.partition(END)[2] if query.read.index else pair
            if query.includes(key):
                digests.add(key, pair, row)
                self._add_key(observer, key, row)

    def _version(self, observer: Observer, key: bytes) -> int:
        """Observe a key and return its version: 0 without a record, and for a key of another group."""
        group = group_of_key(key, self._topology().partitions)
        if group not in observer.machines:
            return 0
        (row,) = self._groups.read_stale(group, [key]).rows  # the second round checks the lease and the locks
        self._add_key(observer, key, row or b"")
        return version_of(row) if row else 0

    def _add_key(self, observer: Observer, key: bytes, row: bytes) -> None:
        observer.keys.add(key)
        if row.startswith(EXPIRING_ROW):  # a read returns only the remaining time, and rounds it up
            stored_key = row_key(group_of_key(key, self._topology().partitions), key)
            if stored := self._engine.get(stored_key):
                observer.expiries[stored_key] = split_expiry(verify_checksum(stored))[1]

    def _keep(self, observer_id: bytes, request: ObserveRequest) -> None:
        if (observer := self._observers.get(observer_id)) is None:
            return
        lifetime_s = (SLOW_OBSERVER_S_MAX if request.is_slow else OBSERVER_S_MAX) * self._timeout_factor
        observer.timer = asyncio.get_running_loop().call_later(lifetime_s, self._drop, observer_id)
        items = observer.examined + len(observer.keys) + len(observer.machines)
        observer.size = 2 * request.ByteSize() + sum(map(len, observer.keys)) + items * KEY_OVERHEAD_BYTES
        self._bytes += observer.size
        while self._bytes > OBSERVERS_BYTES_MAX:
            self._drop(next(iter(self._observers)))

    def _drop(self, observer_id: bytes) -> None:
        if (observer := self._observers.pop(observer_id, None)) is None:
            return
        if observer.timer is not None:
            observer.timer.cancel()
        self._bytes -= observer.size
        if self._observers:
            self._changes.drop_before(next(iter(self._observers.values())).position)
        else:
            self._changes.stop()

    # Second round

    async def confirm(self, request: ConfirmRequest) -> "Confirmation":
        """Returns whether an observer's reads have stayed valid until this call, and drops the observer."""
        if (observer := self._observers.get(request.observer)) is None:
            return CONFIRMATION_LOST
        try:
            if not await self._is_current(observer):
                return CONFIRMATION_LOST
            return await with_pauses(self._check(observer, request))
        except Damaged:  # finishing the damaged part reports it
            return CONFIRMATION_LOST
        finally:
            self._drop(request.observer)

    async def _is_current(self, observer: Observer) -> bool:
        """Whether the observed state machines have applied every acknowledged write."""
        return self._machines(await self._queries.readable(list(observer.machines))) == observer.machines

    def _check(self, observer: Observer, request: ConfirmRequest) -> "Sliced[Confirmation]":
        # Parts come first: one that is finished during a pause then shows among the changes.
        if (yield from self._has_prepared_write(observer, request.attempt)):
            return CONFIRMATION_LOCKED
        writes = self._changes.since(observer.position)
        if writes is None or request.observer not in self._observers:
            return CONFIRMATION_LOST
        if any(it.state.catalog_stamp != observer.catalog_stamps[group] for group, it in observer.machines.items()):
            return CONFIRMATION_LOST
        changed_keys = chain.from_iterable(each.keys for each in writes)
        if observer.has_expired_record(writes) or (yield from observer.is_affected_by(changed_keys)):
            return CONFIRMATION_CHANGED
        return CONFIRMATION_UNCHANGED

    def _has_prepared_write(self, observer: Observer, attempt: bytes) -> Sliced[bool]:
        for group, machine in observer.machines.items():
            for part in list(machine.parts.prepared.values()):
                yield ITEM_WORK + part.size
                is_rival = part.attempt != attempt and part.id in machine.parts.prepared and part.may_precede(group)
                if is_rival and (yield from observer.is_affected_by(self._prepared_keys(group, machine, part))):
                    return True
        return False

    def _prepared_keys(self, group: int, machine: RecordStateMachine, part: Part) -> Iterator[bytes]:
        """Yields the stored keys that a part may write in either branch."""
        command = machine.parts.command_of(part, StagedBatch(self._engine, WriteBatch()))
        for key, writes in writes_by_key(command.operations).items():
            if all(kind in CONTENT_KEEPING_KINDS for kind, _, _ in writes):  # a new TTL starts only at the finish
                continue
            yield row_key(group, key)
            entries = prepared_entries(writes) if part.catalog_stamp == machine.state.catalog_stamp else None
            if entries is None:
                yield prefix(Kind.POSTPONED, group) + key
            else:
                yield from (prefix(Kind.INDEX, group) + entry + key for entry in entries)


def groups_of_read(read: ReadRanges, partitions: int) -> Sequence[int]:
    if read.hash_tag:
        return [group_of_key(b"{%b}" % read.hash_tag, partitions)]
    return range(group_of_partition(0), group_of_partition(partitions))
