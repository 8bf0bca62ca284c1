"""Compares this node's replicas with their peers, finds the records that differ, and tracks them until they agree.

`GroupComparison` accompanies one scrub of one replica, and asks a peer for the digest of each range (digests.py). If it
differs, `ReplicaComparison` bisects the range on all voters for the first and last differing key, and finds the
minority. Nothing is repaired without an operator, because the majority can be wrong.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DigestReply, DigestRequest, Reply, Request
from ringhold.ring.topology import SYSTEM_GROUP

from ...context import NodeContext
from ...state.storage.engine import Row
from ...state.storage.keyspace import PREFIX_BYTES, Bounds, Kind, kind_range, row_key
from ..peers.exchange import Exchange, RequestLost, RequestNotSent
from ..replication.replication import Replication
from .differences import Difference
from .digests import LocalDigests, NotCompared, ReplicaDigest, is_single_key

REQUEST_S_MAX = 15.0
"""Covers a peer's lag, and reading a range at the pacer's lowest rate."""

FAILURES_MAX = 3
"""After this many consecutive ranges without an answer, a scrub stops comparing the partition."""

GROUP_DIFFERENCES_MAX = 4
"""A scrub also stops after this many differences: locating one takes dozens of requests, and the remedy is the same."""

DIFFERENCES_MAX = 64
"""How many differences a node tracks. Further ones appear only in the scrub's output and in the log, except for the
first that names a replica as wrong, which a rebuild must not copy."""

RECHECK_S = 5.0

REBUILD_REASON = "an operator rebuilds it, because it differs from others"


class RangeVerdict(NamedTuple):
    """The result of comparing one range. A range that is too large for one request counts as differing."""

    answered: frozenset[str]
    differing: frozenset[str]
    middle_key: bytes
    votes_against: int = 0
    """The size of the largest set of `differing` peers that agree with each other."""
    known_minorities: frozenset[str] = frozenset()
    """The nodes that the peers have found in a minority, anywhere in the partition."""


class ReplicaComparison:
    """The comparisons of one node. Methods that ask peers raise NotCompared."""

    def __init__(self, *, context: NodeContext, replication: Replication, exchange: Exchange) -> None:
        self._node_id = replication.groups.node_id
        self._replica_set = replication.replica_set
        self._clock = context.clock
        self._exchange = exchange
        factor = context.settings.timeout_factor
        self._request_s_max = REQUEST_S_MAX * factor
        self.digests = LocalDigests(replication=replication, clock=context.clock, timeout_factor=factor)
        self.differences: list[Difference] = []
        self._has_differences = asyncio.Event()

    def peers(self, group: int) -> list[str]:
        """The partition's other voters, beginning with the next one, so that the scrubs of all voters form a ring."""
        replica = self._replica_set.replicas.get(group)
        if replica is None or group == SYSTEM_GROUP:
            return []
        others = set(replica.configuration.voting_nodes) - {self._node_id}
        return sorted(others, key=lambda peer: (peer < self._node_id, peer))

    def _known_minorities(self, group: int) -> set[str]:
        return {node for each in self.differences if each.group == group for node in each.minority}

    async def serve(self, request: Request) -> Reply:
        reply = await self.digests.serve(request)
        if reply.HasField("digest"):
            reply.digest.known_minorities.extend(sorted(self._known_minorities(request.digest.group)))
        return reply

    async def ask(self, peer: str, own: ReplicaDigest, *, is_requested: bool) -> tuple[bool, DigestReply]:
        """Whether a peer has the same records as a sealed digest, and its reply."""
        index = await self.digests.wait_for(own, 0)
        start, end = own.bounds
        request = DigestRequest(group=own.group, start=start, end=end, index_min=index, is_requested=is_requested)
        try:
            reply = await self._exchange.request(peer, Request(digest=request), self._request_s_max)
        except (RequestNotSent, RequestLost) as error:
            raise NotCompared(str(error)) from error
        if not reply.HasField("digest") or reply.digest.index < index:
            raise NotCompared(reply.failure.message)
        theirs = reply.digest
        if not theirs.HasField("digest"):
            return False, theirs
        if theirs.digest == own.by_index[index]:  # the usual case, in which this replica need not catch up
            return True, theirs
        await self.digests.wait_for(own, theirs.index)
        return theirs.digest == own.by_index[theirs.index], theirs

    async def _compare(self, group: int, bounds: Bounds, peers: frozenset[str]) -> RangeVerdict:
        with self.digests.following(group) as own:
            await self.digests.read(own, bounds, is_requested=False)
            if own.bounds != bounds:
                return RangeVerdict(peers, peers, own.middle_key)
            answered: set[str] = set()
            differing: dict[str, int] = {}
            minorities: set[str] = set()
            largest = own.rows, own.middle_key
            for peer in sorted(peers):
                with suppress(NotCompared):  # the caller decides whether it needs every peer
                    is_equal, theirs = await self.ask(peer, own, is_requested=False)
                    answered.add(peer)
                    largest = max(largest, (theirs.rows, theirs.middle_key))
                    minorities.update(theirs.known_minorities)
                    if not is_equal:
                        differing[peer] = theirs.digest
        votes_against = max(Counter(differing.values()).values(), default=0)
        if len(set(own.by_index.values())) > 1:  # a write between two replies makes equal peers look different
            votes_against = len(differing)
        return RangeVerdict(frozenset(answered), frozenset(differing), largest[1], votes_against, frozenset(minorities))

    async def _compare_with_all(self, group: int, bounds: Bounds, peers: frozenset[str]) -> RangeVerdict:
        compared = await self._compare(group, bounds, peers)
        if compared.answered != peers:
            raise NotCompared("another replica is unavailable")
        return compared

    async def find_difference(self, group: int, bounds: Bounds, peer: str) -> Difference | None:
        """Read a range again on all available voters, to find where `peer` differs."""
        peers = (await self._compare(group, bounds, frozenset(self.peers(group)))).answered
        if peer not in peers:
            raise NotCompared("another replica is unavailable")
        return await self._search(group, bounds, peers, frozenset([peer]))

    async def _search(
        self, group: int, bounds: Bounds, peers: frozenset[str], wanted: frozenset[str]
    ) -> Difference | None:
        first = await self._bisect(group, bounds, peers, wanted, reverse=False)
        if first is None:
            return None
        first_key, compared = first
        differing = compared.differing
        last = await self._bisect(group, Bounds(first_key, bounds.end), differing, differing, reverse=True)
        if last is None:
            return None  # the record has been deleted meanwhile
        nodes, is_minority = self._suspects(group, compared)
        return Difference(group, first_key[PREFIX_BYTES:], last[0][PREFIX_BYTES:], nodes, is_minority)

    async def _bisect(
        self, group: int, bounds: Bounds, peers: frozenset[str], wanted: frozenset[str], *, reverse: bool
    ) -> tuple[bytes, RangeVerdict] | None:
        """The first stored key at which any of `peers` and all of `wanted` differ, with its comparison."""
        ranges = [bounds]
        while ranges:
            bounds = ranges.pop()
            compared = await self._compare_with_all(group, bounds, peers)
            if not compared.differing or not wanted <= compared.differing:
                continue
            if is_single_key(bounds):
                return bounds.start, compared
            middle = compared.middle_key
            if not bounds.start <= middle < bounds.end:
                raise NotCompared("the range has no record to divide it at")
            after = middle + b"\x00"
            parts = [Bounds(bounds.start, middle), Bounds(middle, after), Bounds(after, bounds.end)]
            ranges += sorted((part for part in parts if part.start < part.end), reverse=not reverse)
        return None

    def _suspects(self, group: int, compared: RangeVerdict) -> tuple[tuple[str, ...], bool]:
        """The `nodes` and `is_minority` of a difference in one record."""
        voters = len(self.peers(group)) + 1
        agreeing = (compared.answered - compared.differing) | {self._node_id}
        if 2 * len(agreeing) > voters:
            return tuple(sorted(compared.differing)), True
        if 2 * compared.votes_against > voters:
            return tuple(sorted(agreeing)), True
        return tuple(sorted(agreeing | compared.differing)), False

    async def rebuild(self, difference: Difference) -> str:
        """Rebuild the local replica if it is a suspect, and if a peer is safe to copy. Returns what was done."""
        group = difference.group
        first = single_record(group, difference.first_key)
        # Of two nodes that do this at once, at least one gets no answer. So the last copy is never given up.
        self.digests.withheld.add(group)
        try:
            compared = await self._compare_with_all(group, first, frozenset(self.peers(group)))
        except NotCompared as reason:
            return f"kept: {reason}"
        finally:
            self.digests.withheld.remove(group)
        nodes, _ = self._suspects(group, compared)  # `difference` may lack the vote of an unavailable peer
        if self._node_id not in nodes:
            return "kept: this node is in the majority"
        safe = compared.differing - compared.known_minorities - self._known_minorities(group)
        if not safe:
            return "kept: every other replica has wrong records too"
        # Any peer may lead by the time that a snapshot begins, so the installer chooses the source.
        self._replica_set.set_unsafe_sources(group, set(compared.answered - safe))
        self._has_differences.set()
        if not self._replica_set.rebuild_from_peers(group, REBUILD_REASON):
            return "kept: there is no other copy"
        return "rebuilding from another replica"

    def track(self, difference: Difference) -> None:
        """Report a difference until `run` finds it gone. It absorbs earlier findings of the same records."""
        others = [each for each in self.differences if not difference.replaces(each)]
        merged = [difference, *filter(difference.replaces, self.differences)]
        # A recheck takes the minority from the first key.
        first_key = min(each.first_key for each in merged if each.minority == difference.minority)
        last_key = max(each.last_key for each in merged)
        in_group = [each for each in others if each.group == difference.group]
        has_room = len(others) < DIFFERENCES_MAX and len(in_group) < GROUP_DIFFERENCES_MAX
        named = {node for each in in_group for node in each.minority}
        if has_room or len(merged) > 1 or difference.minority - named:
            self.differences = sorted([*others, difference._replace(first_key=first_key, last_key=last_key)])
            self._has_differences.set()

    async def run(self) -> None:
        """Check the tracked differences and the unsafe sources periodically, until cancelled."""
        while True:
            if not self.differences and not self._groups_with_unsafe_sources():
                self._has_differences.clear()
                await self._has_differences.wait()
            await self._clock.sleep(RECHECK_S)
            for difference in self.differences:
                with suppress(NotCompared):  # it stays until all voters have answered
                    current = await self._recheck(difference)
                    if current is difference:  # tracking it again could drop it for lack of room
                        continue
                    self.differences = [each for each in self.differences if each is not difference]
                    if current is not None:
                        self.track(current)
            for group in self._groups_with_unsafe_sources():
                with suppress(NotCompared):  # they stay until all voters have answered
                    await self._recheck_unsafe_sources(group)

    def _groups_with_unsafe_sources(self) -> list[int]:
        return [group for group, record in self._replica_set.records.items() if record.unsafe_sources]

    async def _recheck_unsafe_sources(self, group: int) -> None:
        """Keep the unsafe sources that a voter still reports. Any reply lists the partition's minorities."""
        compared = await self._compare_with_all(group, single_record(group, b""), frozenset(self.peers(group)))
        suspects = {node for each in self.differences if each.group == group for node in each.nodes}
        unsafe = set(self._replica_set.records[group].unsafe_sources)
        self._replica_set.set_unsafe_sources(group, unsafe & (suspects | compared.known_minorities))

    async def _recheck(self, difference: Difference) -> Difference | None:
        group = difference.group
        peers = frozenset(self.peers(group))
        if not peers:
            return None
        first = single_record(group, difference.first_key)
        compared = await self._compare_with_all(group, first, peers)
        if self._suspects(group, compared) == (difference.nodes, difference.is_minority):
            return difference
        end = row_key(group, difference.last_key) + b"\x00"
        bounds = Bounds(first.start, end)
        # The same minority comes first, because another node's wrong record must not hide its remaining ones.
        minority = difference.minority
        opponents = peers - minority if self._node_id in minority else peers & minority
        if opponents and (remaining := await self._search(group, bounds, peers, opponents)):
            return remaining
        return await self._search(group, bounds, peers, frozenset())


def single_record(group: int, key: bytes) -> Bounds:
    stored_key = row_key(group, key)
    return Bounds(stored_key, stored_key + b"\x00")


class GroupComparison:
    """Compares the records that one scrub reads from one replica, so that this node does not read them twice."""

    def __init__(
        self, *, comparison: ReplicaComparison, digest: ReplicaDigest, is_requested: bool, asks_all: bool
    ) -> None:
        self.group = digest.group
        self._comparison = comparison
        self._digest = digest
        self._is_requested = is_requested
        self._asks_all = asks_all
        """A rebuild must find the difference even if the next voter has the same wrong records."""
        self._peers = deque(comparison.peers(digest.group))
        self._has_read_all = False
        self._is_done = False
        self._failures = 0
        self._differences = 0
        self.has_gaps = False
        """Whether a range could not be compared."""
        self.failure: str | None = None
        """Why the latest range could not be compared."""

    def add(self, start: bytes, rows: Sequence[Row], size: int) -> None:
        """Take the rows that the scrub has just read from `start` on. There are none at the end."""
        if self._is_done:
            return
        if start != self._digest.bounds.end:
            self._digest.restart(start)
        if rows:
            self._digest.extend(rows, size)
        else:
            self._has_read_all = True

    @property
    def is_due(self) -> bool:
        return not self._is_done and (self._has_read_all or self._digest.fullness >= 1)

    @property
    def is_complete(self) -> bool:
        return self._is_done and not self.has_gaps

    async def compare(self) -> Difference | None:
        """Compare the records that were added since the last call."""
        digest = self._digest
        if self._has_read_all:  # a peer may have records after this replica's last one
            digest.read_slice(kind_range(Kind.ROW, digest.group).end)
        digest.seal()
        try:
            difference = await self._ask_peers()
            self._failures = 0
            self.failure = None
        except NotCompared as reason:
            difference = None
            self.failure = str(reason)
            self._failures += 1
            self.has_gaps = True
        digest.restart(digest.bounds.end)
        self._differences += difference is not None
        is_futile = self._failures >= FAILURES_MAX or self._differences >= GROUP_DIFFERENCES_MAX
        self._is_done = self._has_read_all or is_futile
        return difference

    async def _ask_peers(self) -> Difference | None:
        """Ask the peers about the range. Usually the others read it only if the first available one disagrees."""
        digest = self._digest
        failures = []
        for peer in list(self._peers):
            try:
                is_equal, _ = await self._comparison.ask(peer, digest, is_requested=self._is_requested)
            except NotCompared as reason:
                if self._asks_all:
                    raise
                failures.append(str(reason))
                self._peers.rotate(-1)
                continue
            if not is_equal:
                return await self._comparison.find_difference(digest.group, digest.bounds, peer)
            if not self._asks_all or peer == self._peers[-1]:
                return None
        raise NotCompared("; ".join(failures))
