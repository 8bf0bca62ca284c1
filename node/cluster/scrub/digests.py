"""Computes the digest of a replica's records in a key range, for this node's scrub and for those of its peers.

A digest is a sum of hashes, so applied entries can update it while the range is read in slices. No engine view stays
open, and nothing is written. See "Comparing replicas" in docs/internals/storage.md.

A node *reads* a range and *seals* its digest: the range is then fixed, and the digest is noted at each applied log
index. A peer does the same, and answers with its digest at an index at least as late. The two are compared at that one.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from xxhash import xxh3_64_intdigest

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DigestReply, DigestRequest, Failure, Reply, Request
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.clock import Clock
from ...state.statemachine.contract import StateMachine
from ...state.storage.checksums import HEADER_BYTES
from ...state.storage.engine import Engine, Row
from ...state.storage.keyspace import Bounds, Kind, kind_range
from ..replication.replication import Replication
from ..replication.throttle import MAINTENANCE_SHARE, Throttle, maintenance_throttle
from .group_checks import PORTION_BYTES_MAX, PORTION_ROWS_MAX
from .node_checks import checksum_problem

RANGE_ROWS = 8_192
RANGE_BYTES = 4 * MIB
"""A scrub compares once it has read this much, and a peer reads at most twice as much. Lower values cost more round
trips; higher ones make the peer work for longer at a time."""

REQUESTS_MAX = 16
"""Requests that a node serves at the same time. Further ones are refused, and go to another replica."""

LAG_S_MAX = 3.0
"""How long a comparison waits for a replica to apply an entry that the other one has applied."""

LAG_POLL_S = 0.01


class NotCompared(Exception):
    """A replica can't be compared now, for example because it lags, is being rebuilt or does not answer."""


def hash_sum(rows: Sequence[Row]) -> int:
    """The sum of the rows' hashes. The stored checksum stands for the value, versions, expiry and index entries."""
    return sum([xxh3_64_intdigest(key + stored[:HEADER_BYTES]) for key, stored in rows])


def is_single_key(bounds: Bounds) -> bool:
    return bounds.end == bounds.start + b"\x00"


class ReplicaDigest:
    """The digest of the stored records within `bounds`, which grow as the range is read."""

    def __init__(self, *, engine: Engine, group: int, state_machine: StateMachine) -> None:
        self._engine = engine
        self.group = group
        self.state_machine = state_machine
        self.restart(b"")

    def restart(self, start: bytes) -> None:
        """Begin an empty range."""
        self.bounds = Bounds(start, start)
        self.rows = 0
        self.size = 0
        self.by_index: dict[int, int] = {}
        """The digest at each log index since `seal`, in ascending order."""
        self._sum = 0
        self._is_sealed = False
        self._sampled_keys: list[bytes] = []
        self._batch: object = None
        self._staged: dict[bytes, bytes | None] = {}
        """The changes of `_batch` that the sum already includes."""

    @property
    def fullness(self) -> float:
        return max(self.rows / RANGE_ROWS, self.size / RANGE_BYTES)

    @property
    def middle_key(self) -> bytes:
        """A key that divides the rows roughly in half. Empty if none were read."""
        keys = self._sampled_keys
        return keys[len(keys) // 2] if keys else b""

    def extend(self, rows: Sequence[Row], size: int) -> None:
        """Add the rows that follow the range. No entry may have been applied since they were read."""
        self.bounds = Bounds(self.bounds.start, rows[-1][0] + b"\x00")
        self.rows += len(rows)
        self.size += size
        self._sum += hash_sum(rows)
        self._sampled_keys.append(rows[len(rows) // 2][0])

    def read_slice(self, end: bytes) -> None:
        """Extend the range towards `end`."""
        rows = self._engine.scan(self.bounds.end, end, limit=PORTION_ROWS_MAX, bytes_max=PORTION_BYTES_MAX)
        size = sum([len(stored) for _, stored in rows])
        if rows:
            self.extend(rows, size)
        if len(rows) < PORTION_ROWS_MAX and size < PORTION_BYTES_MAX:
            self.bounds = Bounds(self.bounds.start, end)

    def seal(self) -> None:
        """Stop growing, and fill `by_index` from now on."""
        self._is_sealed = True
        self._record()

    def follow(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Update the digest after an entry. `changes` is the unwritten batch, which includes earlier entries."""
        start, end = self.bounds
        if start == end and not self._is_sealed:  # as long as the scrub reads the replica's indexes
            return
        if changes is not self._batch:  # a new batch, so the engine has all of the last one
            self._batch = changes
            self._staged = {}
        for key in [key for key in changes if start <= key < end]:
            old = self._staged[key] if key in self._staged else self._engine.get(key)
            new = changes[key]
            if new is old:  # an earlier entry of this batch has made the change, or there is still no row
                continue
            self._staged[key] = new
            if old is not None:
                self._sum -= hash_sum([(key, old)])
            if new is not None:
                self._sum += hash_sum([(key, new)])
        if self._is_sealed:
            self._record()

    def _record(self) -> None:
        state = self.state_machine.state
        if not state.HasField("unfinished"):  # replicas pause at different places within an entry
            self.by_index[state.applied_index] = self._sum % 2**64


class LocalDigests:
    """Reads the replicas of this node for comparisons."""

    def __init__(self, *, replication: Replication, clock: Clock, timeout_factor: float) -> None:
        self._replica_set = replication.replica_set
        self._engine = replication.replica_set.engine
        self._write_loop = replication.write_loop
        self._observers = replication.entry_observers
        self._clock = clock
        self._lag_s_max = LAG_S_MAX * timeout_factor
        self._requested_throttle = maintenance_throttle(clock, replication.pacer, replication.client_activity)
        # The pacer compares the latency of commands with that while no job runs. Background scrubs run most of the
        # time, so they are not its jobs, and get a fixed quarter of the share instead.
        self._background_throttle = Throttle(clock=clock, loop_share=MAINTENANCE_SHARE / 4)
        self._requests = 0
        self.withheld: set[int] = set()
        """The groups whose replica may be about to be rebuilt, so that no peer must rely on it."""

    @contextmanager
    def following(self, group: int) -> Iterator[ReplicaDigest]:
        """An empty digest that applied entries update during the block. Raises NotCompared."""
        state_machine = self._replica_set.state_machines.get(group)
        if state_machine is None:
            raise NotCompared("there is no healthy replica")
        digest = ReplicaDigest(engine=self._engine, group=group, state_machine=state_machine)
        observers = self._observers.setdefault(group, [])
        observers.append(digest.follow)
        try:
            yield digest
        finally:
            observers.remove(digest.follow)
            if not observers:
                del self._observers[group]

    async def read(self, digest: ReplicaDigest, bounds: Bounds, *, is_requested: bool) -> None:
        """Read a range, or its beginning if it is too large, and seal the digest. Raises NotCompared."""
        if is_single_key(bounds) and any(checksum_problem(stored) for _, stored in self._engine.scan(*bounds, limit=1)):
            raise NotCompared("the record is corrupt")  # this node's scrub repairs that without an operator
        throttle = self._requested_throttle if is_requested else self._background_throttle
        digest.restart(bounds.start)
        while digest.bounds != bounds and digest.fullness < 2:  # up to twice the size of a scrub's range
            began_at = self._clock.now()
            digest.read_slice(bounds.end)
            await throttle.spend(0, self._clock.now() - began_at)
        digest.seal()

    async def wait_for(self, digest: ReplicaDigest, index_min: int) -> int:
        """Return the latest index of a sealed digest, once that is at least `index_min`. Raises NotCompared."""
        give_up_at = self._clock.now() + self._lag_s_max
        while self._replica_set.state_machines.get(digest.group) is digest.state_machine:
            index = next(reversed(digest.by_index), -1)
            if index >= index_min:
                return index
            if self._clock.now() >= give_up_at:
                raise NotCompared("the replica lags")
            self._write_loop.schedule_deferred()
            await self._clock.sleep(LAG_POLL_S)
        raise NotCompared("the replica is being rebuilt or removed")

    async def serve(self, request: Request) -> Reply:
        self._requests += 1
        try:
            return Reply(digest=await self._answer(request.digest))
        except NotCompared as reason:
            return Reply(failure=Failure(reason="NOT_COMPARED", message=str(reason)))
        finally:
            self._requests -= 1

    async def _answer(self, request: DigestRequest) -> DigestReply:
        records = kind_range(Kind.ROW, request.group)
        if request.group == SYSTEM_GROUP or not records.start <= request.start < request.end <= records.end:
            raise NotCompared("the range is not within a partition's records")
        if self._requests > REQUESTS_MAX or request.group in self.withheld:
            raise NotCompared("the node is busy")
        bounds = Bounds(request.start, request.end)
        with self.following(request.group) as digest:
            await self.read(digest, bounds, is_requested=request.is_requested)
            index = await self.wait_for(digest, request.index_min)
        return DigestReply(
            index=index,
            digest=digest.by_index[index] if digest.bounds == bounds else None,
            rows=digest.rows,
            middle_key=digest.middle_key,
        )
