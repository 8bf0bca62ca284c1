"""Decommissions this node: requests it, serves until the last replica has moved, and learns that the node is REMOVED.

docs/operate/scale.md describes how an operator stops a node.
"""

from collections.abc import Callable, Collection

from ringhold.api.errors import Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.gossip.core.member import Member
from ringhold.ring.changes import check_machine_may_leave
from ringhold.ring.topology import NodeState

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...cluster.membership.bootstrap import Bootstrap
from ...state.own_records.topology_store import TopologyStore
from .admin_commands import AdminCommands
from .topology_changes import errors_for_clients

COMMAND_S_MAX = 5.0
"""The deadline of one attempt to change the state of this node."""

RETRY_S = 0.5
"""The pause between attempts, and between requests for the topology: no node sends it to a REMOVED one."""


class Decommission:
    """Changes the state of this node in the topology. Each method repeats its request until the topology shows it."""

    def __init__(
        self,
        *,
        node_id: str,
        admin_commands: AdminCommands,
        topology_store: TopologyStore,
        bootstrap: Bootstrap,
        members: Callable[[], tuple[Member, ...]],
        clock: Clock,
        log: EventLog,
    ) -> None:
        self._node_id = node_id
        self._admin_commands = admin_commands
        self._store = topology_store
        self._bootstrap = bootstrap
        self._members = members
        self._clock = clock
        self._log = log
        self.is_refused = False
        """Whether this node wants to leave, and the cluster has refused its last request."""

    @property
    def is_member(self) -> bool:
        return self._store.current is not None

    async def decommission_self(self) -> None:
        """Return when this node is LEAVING or REMOVED.

        Raises RingholdError (CHANGE_REFUSED) if the cluster refuses, for example because fewer nodes than the
        replication factor would be left.
        """

        def operation(name: str) -> cluster_pb2.ClusterOperation:
            with errors_for_clients():
                check_machine_may_leave(self._store.topology, name)
            return cluster_pb2.ClusterOperation(decommission=name)

        try:
            await self._change_state(operation, {NodeState.LEAVING, NodeState.REMOVED})
        except RingholdError:
            self.is_refused = True
            raise
        self.is_refused = False

    async def recommission_self(self) -> None:
        """Cancel the decommissioning. Return when this node is not LEAVING. It is REMOVED if it is too late."""
        self.is_refused = False
        await self._change_state(
            lambda name: cluster_pb2.ClusterOperation(recommission=name),
            set(NodeState) - {NodeState.LEAVING},
        )

    async def wait_until_cancelled(self) -> None:
        """Return when this node has received a topology in which it is neither LEAVING nor REMOVED."""
        while self._state in {NodeState.LEAVING, NodeState.REMOVED}:
            await self._clock.sleep(RETRY_S)

    async def wait_until_removed(self) -> None:
        """Return when this node has received a topology in which it is REMOVED."""
        while (state := self._state) is not NodeState.REMOVED and not self._bootstrap.is_removed:
            if state is NodeState.LEAVING:
                await self._fetch_topology()
            await self._clock.sleep(RETRY_S)

    @property
    def _state(self) -> NodeState | None:
        topology = self._store.current
        node = topology.node(self._node_id) if topology else None
        return node.state if node else None

    async def _change_state(
        self, operation: Callable[[str], cluster_pb2.ClusterOperation], wanted: Collection[NodeState]
    ) -> None:
        while self._state not in wanted:
            node = self._store.topology.node(self._node_id)
            assert node is not None, "only a member of the cluster can be decommissioned"
            request = cluster_pb2.ChangeRequest(operations=[operation(node.name)])
            try:
                await self._admin_commands.execute(request, self._clock.now() + COMMAND_S_MAX)
            except RingholdError as error:  # NODE_UNKNOWN, too: the node was removed or renamed in the meantime
                if error.reason == Reason.CHANGE_REFUSED:
                    raise
                self._log("node_state_change_failed", reason=error.message)
            await self._fetch_topology()
            if self._state not in wanted:
                await self._clock.sleep(RETRY_S)

    async def _fetch_topology(self) -> None:
        """Ask all reachable members for their topology, and adopt the newest."""
        for member in self._members():
            if member.is_reachable and member.node.id != self._node_id:
                await self._bootstrap.adopt_newer_topology(member.node.http_address)
                if self._state is NodeState.REMOVED:
                    return
