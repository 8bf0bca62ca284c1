"""Commits topology changes on the leader of the system group, one at a time.

A change is a pure function of the current topology (ring/changes.py). If another change is committed first, the
function is called again with the newer topology. So admin commands, node admission and the rebalancer need no
coordination with each other.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar

from ringhold.api.errors import Reason, Unavailable, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import EpochReply, Reply, Request
from ringhold.ring.access import InvalidAccessRules
from ringhold.ring.changes import TopologyChange, TopologyChangeRefused
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology, Topology

from ...cluster.peers.exchange import Respond
from ...cluster.replication.groups import Groups
from ...cluster.replication.pending import AnchorOutOfRange, LeadershipLost, NotLeader
from ...cluster.replication.proposals import Proposals
from ...requests.router.peer_service import in_task
from ...state.own_records.topology_store import TopologyStore
from ...state.statemachine.topology import TopologyOutcome, TopologyStateMachine, TopologyVerdict, encode_change

PROPOSAL_S_MAX = 5.0
"""If a proposal has no outcome after this time, its outcome is unknown: the leader was probably partitioned."""

Result = TypeVar("Result")


class RunInThread(Protocol):
    """Runs a computation that may take seconds without blocking the event loop."""

    def __call__(self, work: Callable[[], Result], /) -> Awaitable[Result]: ...


async def run_inline(work: Callable[[], Result]) -> Result:
    """A `RunInThread` that blocks the event loop. For small clusters in tests and simulations."""
    return work()


async def run_in_thread(work: Callable[[], Result]) -> Result:
    """The `RunInThread` of a real node."""
    return await asyncio.to_thread(work)


@contextmanager
def errors_for_clients() -> Iterator[None]:
    """Raise ChangeRefused and Unavailable for the errors of a change that clients can't know."""
    try:
        yield
    except (TopologyChangeRefused, InvalidAccessRules, InvalidTopology) as refusal:
        raise error_for(Reason.CHANGE_REFUSED, str(refusal)) from refusal
    except (LeadershipLost, AnchorOutOfRange, TimeoutError) as error:
        raise Unavailable(Reason.NO_QUORUM, "it is unknown whether the change was committed; repeat it") from error


class TopologyChanges:
    """Reads the topology from this node's replica of the system group, and commits changes to it."""

    def __init__(
        self, *, groups: Groups, proposals: Proposals, store: TopologyStore, run_in_thread: RunInThread
    ) -> None:
        self._groups = groups
        self._proposals = proposals
        self._store = store
        self._run_in_thread = run_in_thread
        self._commit_lock = asyncio.Lock()

    @property
    def topology(self) -> Topology | None:
        """The topology after the last applied command; None if this node has no healthy replica of the system group."""
        if not self._groups.is_healthy(SYSTEM_GROUP):
            return None
        state_machine = self._groups.state_machine(SYSTEM_GROUP)
        assert isinstance(state_machine, TopologyStateMachine)
        return state_machine.topology

    @property
    def is_leader(self) -> bool:
        """Whether this node can commit changes now. It does not prove that `topology` is the newest."""
        return self._groups.is_supported_leader(SYSTEM_GROUP)

    async def adopt_applied(self) -> Topology | None:
        """Make `topology` the one that this node uses, and return it."""
        topology = self.topology
        if topology is not None:
            await self._store.adopt(topology)
        return topology

    async def committed_epoch(self) -> int:
        """The epoch that has every change that was acknowledged before the call. Raises NotLeader."""
        return (await self._newest_topology()).epoch

    def serve_epoch(self, request: Request, respond: Respond) -> Coroutine[Any, Any, None] | None:
        """The `PeerHandler` for `committed_epoch`. With a lease it needs no task."""

        async def confirmed(_: Request) -> Reply:
            return Reply(epoch=EpochReply(epoch=await self.committed_epoch()))

        if self._must_confirm:
            return in_task(confirmed)(request, respond)
        respond(Reply(epoch=EpochReply(epoch=self._topology_as_leader().epoch)))
        return None

    async def commit(self, change: Callable[[Topology], Topology]) -> tuple[Topology, Topology]:
        """Commit `change(topology)`, adopt it on this node, and return the topologies before and after.

        If `change` returns its argument, nothing is committed. `change` may be called more than once, each time with a
        newer topology. Raises what `change` raises, InvalidTopology, NotLeader, and what `Proposals.propose` raises.
        After LeadershipLost and TimeoutError the outcome is unknown; the caller can repeat the call safely.
        """
        async with self._commit_lock:
            while True:  # again whenever another change was committed first
                before = await self._newest_topology()
                after = await self._run_in_thread(lambda: change(before))  # noqa: B023 - awaited in the same iteration
                if after is before:
                    return before, before
                outcome = await self._propose(TopologyChange.between(before, after))
                if outcome.verdict is TopologyVerdict.REFUSED:
                    raise InvalidTopology(outcome.message)
                if outcome.verdict is TopologyVerdict.APPLIED:
                    committed = self._topology_as_leader()
                    await self._store.adopt(committed)
                    return before, committed

    async def dry_run(self, change: Callable[[Topology], Topology]) -> tuple[Topology, Topology]:
        """Return the topology and `change(topology)`, and commit nothing. Raises NotLeader and what `change` raises."""
        before = await self._newest_topology()
        return before, await self._run_in_thread(lambda: change(before))

    @property
    def _must_confirm(self) -> bool:
        """Whether this node leads without a lease, because of `reads = quorum`."""
        return not self._groups.has_read_lease(SYSTEM_GROUP) and self._groups.is_supported_leader(SYSTEM_GROUP)

    async def _newest_topology(self) -> Topology:
        """A linearizable read. A change that is refused, or changes nothing, has no other proof. Raises NotLeader."""
        if self._must_confirm:
            try:
                async with asyncio.timeout(PROPOSAL_S_MAX):
                    await self._groups.confirm_leadership(SYSTEM_GROUP)
            except TimeoutError:
                raise NotLeader(SYSTEM_GROUP, None, 0) from None
        return self._topology_as_leader()

    def _topology_as_leader(self) -> Topology:
        """The applied topology, if this node leads the system group. Raises NotLeader."""
        topology = self.topology
        if topology is None or not self.is_leader:
            raise NotLeader(SYSTEM_GROUP, *self._groups.leader_hint(SYSTEM_GROUP))
        return topology

    async def _propose(self, change: TopologyChange) -> TopologyOutcome:
        anchor_ms = self._groups.log_time_ms(SYSTEM_GROUP)
        async with asyncio.timeout(PROPOSAL_S_MAX):
            applied = await self._proposals.propose(SYSTEM_GROUP, encode_change(change), anchor_ms)
        return TopologyOutcome.decode(applied.outcome)
