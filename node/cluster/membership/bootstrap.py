"""Makes this node a member of a cluster: it creates one, joins one, or waits. `formation.py` decides which.

Each try asks the seeds and the members of gossip for their state; if there are many, first only a sample. The nodes of
the first topology are the *founders*, and the cluster is *formed* once a majority of them has adopted it. A node with a
`rebuilt_engine`, an empty one that replaces a lost one, only returns to its former cluster. A node that
restarts without peers first asks its seeds whether the cluster has grown (standalone.py). See
docs/internals/cluster.md.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping, Sequence

from ringhold.core.wire.backoff import growing_pauses_s
from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.core.wire import WireError, decode
from ringhold.gossip.ports import GossipRequestFailed, GossipTransport
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import TOPOLOGY_BYTES_MAX, InvalidTopology, NodeRecord, NodeState, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit
from ...context import NodeSettings
from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from ...state.own_records.starts import ProcessIncarnation
from ...state.own_records.topology_store import TopologyStore
from .contact_failures import UNREACHABLE_ADVICE, ContactFailures, unreachable_text
from .formation import (
    FORMATION_ROUTE,
    REQUEST_FIRST,
    REQUEST_NEWEST,
    TOPOLOGY_ROUTE,
    CreateCluster,
    Decision,
    FormationState,
    JoinCluster,
    WaitForCluster,
    decide,
    decide_after_engine_loss,
    hash_of_seeds,
)
from .old_levels import lowest_release_for, old_cluster_text
from .standalone import is_same_machine, member_refusal, nodes_elsewhere, outgrown_text, sole_member_text

REQUEST_TIMEOUT_S = 0.5
RETRY_S_MIN = 0.03
RETRY_S_MAX = 1.0
SEED_CHECK_S_MAX = 30.0
ADDRESSES_MAX = 1_000

SAMPLE_SIZE = 8
"""How many nodes besides the first seed a node asks for a cluster in one try. Any member can name the cluster, and if
all nodes asked all others, a large cluster would be too busy to answer the one that creates it in time."""

CENSUS_INTERVAL_S = 10.0
"""How often a node that can't create the cluster still asks all nodes, to report which ones are missing or differ."""


class Bootstrap:
    """Creates or joins a cluster, unless this node is in a formed one. `members` returns those that gossip knows."""

    def __init__(
        self,
        *,
        settings: NodeSettings,
        topology_store: TopologyStore,
        members: Callable[[], Sequence[Member]],
        transport: GossipTransport,
        failures: ContactFailures,
        clock: Clock,
        rng: random.Random,
        log: EventLog,
    ) -> None:
        self._settings = settings
        self._seeds = settings.seeds
        self._store = topology_store
        self._members = members
        self._transport = transport
        self._failures = failures
        self._timeout_s = REQUEST_TIMEOUT_S * settings.timeout_factor
        self._clock = clock
        self._rng = rng
        self._log = log
        self._log_limit = LogRateLimit()
        self._reason = ""
        self._is_unreachable = False
        self.is_removed = False
        """Whether the cluster has removed this node before the node could adopt the topology."""
        self._census_at = clock.now() + CENSUS_INTERVAL_S
        self._adopters = {settings.node.id}
        """The founders that have reported this node's cluster."""
        self._is_unconfirmed = (
            bool(settings.seeds) and not settings.is_standalone and topology_store.current is not None
        )
        """Whether this node has restarted with seeds, and has not heard from another machine since."""

    @property
    def is_waiting_alone(self) -> bool:
        """Whether this node holds back its replicas, because they need no peer and may be from before it had any."""
        if not self._is_unconfirmed or self._is_removed_from(self._store.topology):
            return False
        return all(node.state is NodeState.JOINING for node in self._nodes_elsewhere(self._store.topology))

    def confirm_alone(self) -> None:
        """End the wait for a seed, because no other node is meant to run."""
        if self.is_waiting_alone and not self._nodes_elsewhere(self._store.topology):
            self._is_unconfirmed = False

    def _nodes_elsewhere(self, topology: Topology) -> list[NodeRecord]:
        return nodes_elsewhere(topology, self._settings.node.id, self._settings.node.name)

    @property
    def waiting_for(self) -> str:
        """Why this node does not serve yet, with the likely cause; empty if it is a member of a formed cluster."""
        if not self._reason or self.is_removed:
            return self._reason
        if self._is_unreachable:
            return f"{self._reason}; {unreachable_text(self._settings.node.http_address)}. {UNREACHABLE_ADVICE}"
        error = self._failures.last_error(self._seeds)
        return f"{self._reason}; {error}" if error else self._reason

    def own_state(self) -> FormationState:
        """What this node reports to nodes that are looking for a cluster."""
        return formation_state(self._settings, self._store)

    async def check_seeds(self) -> None:
        """Ask each seed again and again until it answers, to log those that fail or belong to another cluster.

        A seed of another cluster is a wrong setting, or its address was given to another machine.
        """
        pending = list(self._seeds)
        pauses = growing_pauses_s(RETRY_S_MIN, SEED_CHECK_S_MAX)
        while pending:
            answers = await self._request_states(pending)
            pending = [seed for seed in pending if seed not in answers and not self._failures.is_other_cluster(seed)]
            await self._clock.sleep(next(pauses))

    async def run(self) -> None:
        """Return when this node is in the topology and a majority of the founding nodes has adopted the cluster."""
        retry_s = RETRY_S_MIN
        while not self._is_member():
            await self._try_to_become_member()
            if not self._is_member():
                await self._clock.sleep(retry_s)
                retry_s = min(RETRY_S_MAX, retry_s * 1.3)
        retry_s = RETRY_S_MIN
        while not self._store.is_formed:
            # A later epoch proves it, because a majority of the system group has committed that epoch.
            if self._store.topology.epoch > 1 or await self._majority_has_adopted():
                await self._store.mark_formed()
            else:
                await self._clock.sleep(retry_s)
                retry_s = min(RETRY_S_MAX, retry_s * 1.3)
        await self._wait_while_alone()
        self._wait_for("")

    async def _wait_while_alone(self) -> None:
        retry_s = RETRY_S_MIN
        while self.is_waiting_alone and (reason := await self._reason_not_to_serve_alone()):
            self._wait_for(reason)
            await self._clock.sleep(retry_s)
            retry_s = min(RETRY_S_MAX, retry_s * 1.3)
        self._is_unconfirmed = False

    async def _reason_not_to_serve_alone(self) -> str:
        """Empty if a seed or a joining node answers, and no node shows that the directory is outdated.

        If every seed turns out to be this machine, there is none to wait for, and any other node will do.
        """
        topology, own = self._store.topology, self._settings.node
        joining = self._nodes_elsewhere(topology)
        awaited = [*self._seeds, *(node.http_address for node in joining)]
        answers = await self._request_states([*awaited, *self._reachable_addresses()])
        others = {at: state for at, state in answers.items() if not is_same_machine(state.node.name, own.name)}
        members = [state for state in others.values() if state.cluster_id == topology.cluster_id]
        # Joining nodes may have moved on without this one. If its disk is old, they notice when it connects.
        if not joining and (ahead := [state for state in members if state.epoch > topology.epoch]):
            return outgrown_text(ahead[0].node.name)
        has_answered = any(at in others for at in awaited) or (others and all(at in answers for at in awaited))
        return "" if has_answered else sole_member_text(joining)

    def _reachable_addresses(self) -> list[str]:
        return [member.node.http_address for member in self._members() if member.is_reachable]

    def _is_member(self) -> bool:
        topology = self._store.current
        node = topology.node(self.own_state().node.id) if topology else None
        return node is not None and node.state is not NodeState.REMOVED

    async def _try_to_become_member(self) -> None:
        own = self.own_state()
        if self._store.current is not None and self._is_removed_from(self._store.current):
            self._wait_for(reason_not_to_join(own, self._store.current))
            self.is_removed = True
            return
        if not self._seeds and own.bootstrap_expect == 1 and self._store.rebuilt_engine is None:
            await self._create_cluster([own])
            return
        addresses = list(dict.fromkeys([*self._seeds, *self._reachable_addresses()]))
        if len(addresses) > 1 + SAMPLE_SIZE and not await self._try_sample(addresses):
            return
        answers = await self._request_states(addresses)
        decision = self._decide(answers)
        if isinstance(decision, CreateCluster) and self._settings.possible_members:
            # Seeds that have all lost their disks look like those of a first start. So ask further addresses, too.
            others = await self._ask(self._settings.possible_members)  # most of them usually don't exist
            states = {address: answer for address, answer in others.items() if isinstance(answer, FormationState)}
            members = {address: state for address, state in states.items() if state.cluster_id}
            answers |= members
            decision = self._decide(answers)
        match decision:
            case CreateCluster(nodes):
                await self._create_cluster(nodes)
            case JoinCluster(address):
                await self._join_cluster(address, answers[address])
            case WaitForCluster(reason):
                self._wait_for(reason)

    async def _try_sample(self, addresses: Sequence[str]) -> bool:
        """Ask the first of these nodes and a few others, and join if one has a cluster.

        Returns True if the caller must now ask all nodes, and False if this try is over, whether it has joined or must
        wait. A sample never decides to create a cluster, because a node outside of it may have one.
        """
        own, first = self.own_state(), addresses[0]
        answers = await self._request_states([first, *self._rng.sample(addresses[1:], SAMPLE_SIZE)])
        if isinstance(decision := self._decide(answers), JoinCluster):
            await self._join_cluster(decision.address, answers[decision.address])
            return False
        may_create = first in answers and answers[first].node.id == own.node.id  # this node is the first seed
        if may_create or self._clock.now() >= self._census_at:
            self._census_at = self._clock.now() + CENSUS_INTERVAL_S
            return True
        self._wait_for(self._reason or "no node has reported a cluster yet")
        return False

    def _decide(self, answers: Mapping[str, FormationState]) -> Decision:
        if self._store.rebuilt_engine is not None:
            return decide_after_engine_loss(self._store.rebuilt_engine.cluster_id, answers)
        return decide(self.own_state(), self._seeds, answers)

    async def _create_cluster(self, nodes: Sequence[FormationState]) -> None:
        own = self.own_state()
        cluster_id = self._rng.randbytes(8).hex()
        founders = [state.node for state in nodes]
        level = min(state.feature_level_max for state in nodes)
        topology = initial_topology(
            own.cluster,
            cluster_id,
            own.partitions,
            own.replication_factor,
            founders,
            level,
            self._settings.heal_after_s,
        )
        await self._store.adopt(topology)
        self._log("cluster_created", cluster=own.cluster, cluster_id=cluster_id, nodes=len(topology.nodes))

    async def _join_cluster(self, address: str, member: FormationState) -> None:
        """Adopt the topology of the `member` at `address`, and epoch 1, if the topology contains this node."""
        first = await self.fetch_topology(address, REQUEST_FIRST)
        topology = await self.fetch_topology(address)
        if first is None or topology is None or (first.epoch, first.cluster_id) != (1, topology.cluster_id):
            return
        if member.feature_level_max < lowest_release_for(topology):
            self._wait_for(old_cluster_text([member.node.name]))
        elif reason := self._reason_not_to_join(topology):
            self._wait_for(reason)
            self.is_removed |= self._is_removed_from(topology)
        else:
            await self._store.join(first, topology)
            groups = len(self._store.groups_created_here)
            self._log("cluster_joined", cluster_id=topology.cluster_id, epoch=topology.epoch, initial_replicas=groups)

    def _reason_not_to_join(self, topology: Topology) -> str:
        rebuilt = self._store.rebuilt_engine
        if rebuilt is not None and topology.cluster_id != rebuilt.cluster_id:
            return f"this node belongs to the cluster with id {rebuilt.cluster_id}, not to {topology.cluster_id}"
        if reason := reason_not_to_join(self.own_state(), topology):
            return reason
        others = self._nodes_elsewhere(topology)
        return member_refusal(others) if others and self._settings.is_standalone else ""

    def _is_removed_from(self, topology: Topology) -> bool:
        own, rebuilt = self.own_state(), self._store.rebuilt_engine
        node = topology.node(own.node.id)
        is_own = topology.cluster_name == own.cluster and (not rebuilt or topology.cluster_id == rebuilt.cluster_id)
        return is_own and node is not None and node.state is NodeState.REMOVED

    async def fetch_topology(self, address: str, body: bytes = REQUEST_NEWEST) -> Topology | None:
        """The topology that the node at `address` has; None if it has none or does not answer."""
        try:
            answer = await self._transport.request(
                address, TOPOLOGY_ROUTE, body, self._timeout_s, answer_bytes_max=TOPOLOGY_BYTES_MAX
            )
            return Topology.from_json(answer)
        except GossipRequestFailed, InvalidTopology:
            return None

    async def adopt_newer_topology(self, address: str) -> bool:
        """Adopt the topology of the member at `address`, if it is newer and can follow this node's. False if not."""
        if self.is_waiting_alone and not self._is_own_process(address):
            return False  # with a topology that has peers, the next start would open outdated replicas
        topology = await self.fetch_topology(address)
        current = self._store.topology
        if topology is None or topology.epoch <= current.epoch:
            return False
        try:
            current.check_successor(topology)
        except InvalidTopology as error:
            now = self._clock.now()
            self._log_limit.log(self._log, "topology_refused", address, now, address=address, reason=str(error))
            return False
        await self._store.adopt(topology)
        return True

    def _is_own_process(self, address: str) -> bool:
        names = (member.node.name for member in self._members() if member.node.http_address == address)
        return any(is_same_machine(name, self._settings.node.name) for name in names)

    def handle_topology_request(self, body: bytes) -> bytes:
        """The answer to a request on TOPOLOGY_ROUTE: a topology as JSON, or `{}` if this node has none."""
        topology = self._store.first_topology if body == REQUEST_FIRST else self._store.current
        return topology.to_json() if topology else b"{}"

    async def _majority_has_adopted(self) -> bool:
        """Whether most founders have adopted the cluster. That is durable, so none that has is asked again."""
        topology, adopted = self._store.topology, self._adopters
        others = [node for node in topology.nodes if node.id not in adopted]
        answers = await self._request_states([node.http_address for node in others])
        adopted.update(state.node.id for state in answers.values() if state.cluster_id == topology.cluster_id)
        if len(adopted) * 2 > len(topology.nodes):
            return True
        missing = ", ".join(sorted(node.name for node in others if node.id not in adopted))
        self._wait_for(f"a majority of the nodes has not adopted the cluster yet; missing: {missing}")
        return False

    async def _request_states(self, addresses: Iterable[str]) -> dict[str, FormationState]:
        """The formation state of each node that answers, by address. Records the errors of the others."""
        states = {}
        for address, answer in (await self._ask(addresses)).items():
            if isinstance(answer, FormationState):
                self._failures.record_answer(address)
                states[address] = answer
            else:
                self._failures.record_failure(address, answer)
        return states

    async def _ask(self, addresses: Iterable[str]) -> dict[str, FormationState | Exception]:
        requested = list(dict.fromkeys(addresses))[:ADDRESSES_MAX]
        answers = await asyncio.gather(*(self._request_state(address) for address in requested))
        return dict(zip(requested, answers, strict=True))

    async def _request_state(self, address: str) -> FormationState | Exception:
        own = self.own_state()
        if address == own.node.http_address:
            return own
        try:
            body = await self._transport.request(address, FORMATION_ROUTE, b"", self._timeout_s)
            return decode(body, FormationState)
        except (GossipRequestFailed, WireError) as error:
            return error

    def _wait_for(self, reason: str) -> None:
        if reason and reason != self._reason:
            self._log("bootstrap_waiting", reason=reason)
        self._reason = reason
        # The others ignore a node that they have removed.
        is_unreachable = bool(reason) and not self.is_removed and self._failures.is_unreachable(self._members())
        if is_unreachable and not self._is_unreachable:
            address = self._settings.node.http_address
            self._log("node_not_reached", address=address, reason=f"{unreachable_text(address)}. {UNREACHABLE_ADVICE}")
        self._is_unreachable = is_unreachable


def reason_not_to_join(own: FormationState, topology: Topology) -> str:
    """Why a node can't adopt the topology of a cluster, as a sentence; empty if it can."""
    name = topology.cluster_name
    if name != own.cluster:
        return f"the seeds belong to cluster {name}, this node to {own.cluster}"
    node = topology.node(own.node.id)
    if node is None:
        if topology.feature_level > own.feature_level_max:
            return f"the cluster {name} has feature level {topology.feature_level}: this node needs a newer release"
        namesake = topology.node_by_name(own.node.name)
        if namesake is None:
            return f"the cluster {name} has not admitted this node yet"
        return (
            f"another node, {namesake.id}, has the name {own.node.name}. This node replaces it when that one has been "
            f"DEAD or LEFT for a while, or after `ringhold node remove {own.node.name} --force`. If most nodes have "
            f"lost their data, neither works: see {LOST_DISKS_PAGE}"
        )
    return f"the cluster {name} has removed this node" if node.state is NodeState.REMOVED else ""


def formation_state(settings: NodeSettings, store: TopologyStore) -> FormationState:
    """What this node answers to nodes that are looking for a cluster."""
    return FormationState(
        node=settings.node,
        cluster=settings.cluster,
        cluster_id=store.cluster_id,
        epoch=store.current.epoch if store.current else 0,
        bootstrap_expect=0 if store.rebuilt_engine else settings.bootstrap_expect,
        partitions=settings.partitions,
        replication_factor=settings.replication_factor,
        seeds=hash_of_seeds(settings.seeds),
        feature_level_max=settings.feature_level_max,
        processes=settings.processes,
        is_standalone=settings.is_standalone,
        has_lost_engine=store.rebuilt_engine is not None,
    )


def own_member(settings: NodeSettings, process: ProcessIncarnation, store: TopologyStore) -> Member:
    return Member(
        node=settings.node,
        generation=process.generation,
        nonce=process.nonce,
        incarnation=1,
        state=MemberState.ALIVE,
        topology_epoch=store.current.epoch if store.current else 0,
    )
