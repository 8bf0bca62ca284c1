"""Chooses the endpoint for each attempt, from what the calls of the client have observed of the cluster.

Every node answers for every key, so outdated information costs an extra hop and never gives a wrong answer.
"""

import logging
import random
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import TypeAlias

from .... import __version__
from ....ring.hashing import partition_of, partition_of_whole_key
from ..._internal.backoff import longest_pause_s
from ..._internal.wire.addresses import is_dns_name, is_ip, with_ip
from ...errors import (
    CLIENT_RELEASE_KEY,
    CLUSTER_ID_KEY,
    ClusterMismatch,
    InDoubt,
    Reason,
    RingholdError,
    Unavailable,
    cluster_mismatch,
)
from ...limits import Limits
from ...proto.ringhold.v1 import cluster_pb2
from ...proto.ringhold.v1.kv_pb2 import Header
from .config import ClientConfig, has_fixed_attempts
from .earlier_nodes import is_of_first_release

LOGGER = logging.getLogger("ringhold.client")
"""Log only addresses, names and numbers. Requests, headers and error messages can contain values or tokens."""

GONE = (cluster_pb2.LIVENESS_DEAD, cluster_pb2.LIVENESS_LEFT)
UNRESPONSIVE = (*GONE, cluster_pb2.LIVENESS_SUSPECT)

NO_QUORUM_ERRORS = frozenset({Reason.NO_QUORUM, Reason.IN_DOUBT, Reason.INCOMPLETE})
"""Reasons of the errors that an endpoint returns if it has lost its connections to the other nodes."""

OUT_OF_REACH_NODES_MIN = 2
"""A client that has failed at this many nodes, and has never reached one, is probably behind a load balancer."""

FIRST_CONTACT_S = 0.1
"""How long an endpoint has to name the cluster at the first contact, before another call asks one too."""


@dataclass(slots=True)
class EndpointBackoff:
    """An endpoint that failed `failures` times in a row. It is not preferred before `until`."""

    failures: int = 0
    until: float = -inf


@dataclass(slots=True)
class PartitionState:
    """What the client knows of a partition."""

    leader: str | None = None
    term: int = 0  # in which the leader was elected
    replicas: Sequence[str] = ()
    log_time_ms: int = 0  # the newest known log time
    observed_at: float = -inf  # when the client observed that log time
    is_failing: bool = False  # whether the last answer for the partition was a failure


@dataclass(frozen=True, slots=True)
class KnownNode:
    """What a direct connection needs to find a node, and to recognise it."""

    cluster_id: str
    node_id: str
    http_address: str


Metadata: TypeAlias = Sequence[tuple[str, str]]
"""The metadata of a gRPC call: names and values."""

UNKNOWN_PARTITION = PartitionState()
"""The state of a partition that is not in the topology. It never changes."""


class Routing:
    """The client's view of the cluster: the endpoints and their health, and the state of each partition.

    `cluster_id` comes from the first topology that the client receives. It is empty until then, and never changes.
    `metadata` goes with every request. It has the `credentials`, the cluster id, so that nodes of another cluster
    refuse the request, and the client's release, so that later nodes can answer in its terms.
    """

    def __init__(
        self, *, endpoints: Sequence[str], config: ClientConfig, rng: random.Random, credentials: Metadata = ()
    ) -> None:
        self._endpoints = tuple(dict.fromkeys(endpoints))
        self._config = config
        self._rng = rng
        # The addresses to choose from (the given endpoints and the serving nodes), and their health.
        self._addresses: Sequence[str] = self._endpoints
        self._backoffs: dict[str, EndpointBackoff] = {}  # the endpoints at which this client has failed
        self._answered_at: dict[str, float] = {}  # those that have answered, and not failed since
        self._without_quorum_until: dict[str, float] = {}  # those that answer, but have reached no quorum
        self._unresponsive: set[str] = set()  # those that gossip reports as suspect or gone
        # The partitions and the nodes, as topologies and responses have described them.
        self._partitions: list[PartitionState] = []
        self._leaders: Sequence[str] = ()
        """The distinct leaders in `_partitions`, with "" for an unknown one. Only a topology changes them."""
        self._first_ips: dict[str, str] = {}
        """The first IP address that a topology has named for each node, by the node's address."""
        self._alternatives: dict[str, str] = {}
        """The second address of each node that is reachable both by its name and by its IP address."""
        self._reaches_nodes = False
        """Whether a node has answered at its own address. A client behind a load balancer must not try their IPs."""
        self.nodes: Mapping[str, KnownNode] = {}
        """The serving nodes by their gRPC addresses."""
        self.watched_nodes: Collection[str] = ()
        """The endpoints that attempts wait for while they work. Behind a load balancer, pings may reach other nodes."""
        self.is_local = False
        """Whether the only node is that of a local directory, which sleeps whenever this machine does."""
        # The cluster as a whole.
        self.cluster_id = ""
        self.feature_level = 0
        """The highest feature level that a topology has named."""
        self.batch_limits: Limits | None = None
        """The batch limits that a node has last reported. Nodes up to 0.4.0 report none."""
        self.reads_during_restores = 0
        """The number of responses with `version_may_return`."""
        self.is_first_release = False
        """Whether the cluster runs the first release (earlier_nodes.py). Its upgrade gives it another id."""
        self.metadata: Metadata = (*credentials, (CLIENT_RELEASE_KEY, __version__))
        # The check that all given endpoints belong to one cluster.
        self.mixed_endpoints_error: ClusterMismatch | None = None
        """Set if the client was created with endpoints of different clusters. Then no call succeeds."""
        self.endpoints_to_check = list(self._endpoints)
        """The given endpoints that may belong to another cluster. A call takes one, and requests its topology."""
        self._unchecked = set(self._endpoints)
        """The given endpoints that have neither named their cluster nor failed."""
        # The age of the topology, which decides when to request it again.
        self._epoch = 0
        self._is_outdated = True
        self._updated_at = 0.0
        self._requested_at = -inf

    @property
    def partition_count(self) -> int:
        """The number of partitions. 0 while it is unknown."""
        return len(self._partitions)

    def partition_of(self, key: bytes) -> int | None:
        """The partition of a key. None while the number of partitions is unknown."""
        place = partition_of_whole_key if self.is_first_release else partition_of
        return place(key, len(self._partitions)) if self._partitions else None

    def leader_of(self, partition: int) -> str | None:
        return self._state_of(partition).leader

    def settled_partition(self, key: bytes, now: float) -> PartitionState | None:
        """The state of a key's partition, if a request can go straight to its leader and nothing must precede it."""
        if self._is_outdated or self.endpoints_to_check or now - self._updated_at > self._config.topology_age_s_max:
            return None
        partitions = self._partitions
        state = partitions[partition_of(key, len(partitions))] if partitions else UNKNOWN_PARTITION
        if state.leader is None or state.is_failing or self.is_first_release:
            return None
        has_trouble = self._backoffs or self._unresponsive or self._without_quorum_until
        return None if has_trouble and self._is_avoided(state.leader, now) else state

    def leader_of_most_steps(self, home: PartitionState, other_keys: Iterable[bytes], now: float) -> str:
        """The best gateway for a transaction whose first key is in the settled partition `home`.

        The home runs one step, and each other partition two. A node gets a step for all its partitions in one request,
        so their number does not matter (docs/internals/transactions.md).
        """
        chosen = home
        for key in other_keys:
            state = self.settled_partition(key, now)
            if state is home:
                continue
            if state is None or state.leader == home.leader:
                return home.leader or ""
            chosen = state
        return chosen.leader or ""

    def settled_leaders(self, now: float) -> Sequence[str]:
        """The nodes that lead partitions. Empty unless all are known, and none has failed since its last answer."""
        if self._is_outdated or self.endpoints_to_check or now - self._updated_at > self._config.topology_age_s_max:
            return ()
        leaders = self._leaders
        if "" in leaders or self.mixed_endpoints_error:
            return ()
        has_trouble = self._backoffs or self._unresponsive or self._without_quorum_until
        if has_trouble and any(each in self._backoffs or self._is_avoided(each, now) for each in leaders):
            return ()
        return leaders

    def choose_endpoint(
        self, partition: int | None, tried: Collection[str], now: float, *, prefers_proven: bool = True
    ) -> str:
        """Returns the leader of the partition if it is known, healthy and untried.

        Otherwise returns a random healthy endpoint. If there is none, prefers one that answers but had no quorum, then
        the one that becomes available first. Endpoints in `tried` are chosen only if there are no others.

        With `prefers_proven`, a `proven_endpoint` comes before a random one.
        """
        leader = self._state_of(partition).leader
        if leader is not None and leader not in tried and not self._is_avoided(leader, now):
            return leader
        if prefers_proven and (proven := self.proven_endpoint(tried, now)):
            return proven
        untried = self._untried(tried)
        if healthy := self._healthy(untried, now):
            return self._rng.choice(healthy)
        reachable = [address for address in untried if not self._is_unreachable(address, now)]
        if leader in reachable:
            return leader
        return self._rng.choice(reachable) if reachable else min(untried, key=self._avoided_until)

    def proven_endpoint(self, tried: Collection[str], now: float, preferred: Iterable[str] = ()) -> str | None:
        """After an endpoint that does not serve: the healthy one that has answered last, if any.

        During a rollout most known addresses can be outdated, and a few attempts that nobody answers use up a call's
        time. If one of the `preferred` has answered, the choice is among those.
        """
        if not any(address in self._backoffs for address in tried):
            return None
        return self._last_to_answer(preferred) or self._last_to_answer(self._healthy(self._untried(tried), now))

    def healthy_replicas(self, partition: int | None, tried: Collection[str], now: float) -> list[str]:
        """The healthy and untried replicas of a partition. Without one, any node qualifies, in random order."""
        replicas = self._state_of(partition).replicas
        if partition is None:
            replicas = list(self.nodes)
            self._rng.shuffle(replicas)
        return [each for each in replicas if each not in tried and not self._is_avoided(each, now)]

    def is_healthy_leader(self, partition: int | None, address: str) -> bool:
        """Whether the endpoint is the known leader of the partition and the partition's last answer was no failure."""
        state = self._state_of(partition)
        return state.leader == address and not state.is_failing

    def has_replica(self, partition: int | None, address: str) -> bool:
        return address in self._state_of(partition).replicas

    def nodes_out_of_reach(self) -> Collection[str]:
        """The addresses of all nodes if it seems that only the given endpoints lead to them, and otherwise none.

        A firewall may drop what is sent to those addresses, so that retries there would use up a call's time.
        """
        nodes = self.nodes
        if self._reaches_nodes or any(each in nodes for each in self._endpoints):
            return ()
        return nodes.keys() if sum(each in self._backoffs for each in nodes) >= OUT_OF_REACH_NODES_MIN else ()

    def has_untried(self, tried: Collection[str]) -> bool:
        return any(address not in tried for address in self._addresses)

    def claim_topology_refresh(self, now: float) -> bool:
        """Whether the caller should request the topology now. If true, other calls get false for some time."""
        is_needed = self._is_outdated or now - self._updated_at > self._config.topology_age_s_max
        interval_s = self._config.refresh_interval_s_min
        if not self.cluster_id:
            interval_s = min(interval_s, FIRST_CONTACT_S)
        if not is_needed or now - self._requested_at < interval_s:
            return False
        self._requested_at = now
        return True

    def update_topology(self, topology: cluster_pb2.TopologyResponse, source: str, now: float) -> None:
        """Replaces the topology by that of the endpoint `source`, unless it is older. Raises ClusterMismatch.

        A node that has lost its connections reports leaders of old terms, and all other nodes as dead. So the leader of
        the newest term is kept, and so is what is known of the nodes if any term is old.
        """
        self._check_cluster(topology, source)
        if operations_max := topology.batch_operations_max:
            self.batch_limits = Limits(batch_operations_max=operations_max, batch_bytes_max=topology.batch_bytes_max)
        if topology.epoch < self._epoch:
            return
        if len(topology.partitions) != len(self._partitions):
            self._partitions = [PartitionState() for _ in topology.partitions]
        partitions = list(zip(self._partitions, topology.partitions, strict=True))
        # A partition refers to its leader and replicas by their positions in `topology.nodes`.
        node_addresses = {
            position: self._addresses_of(node) for position, node in enumerate(topology.nodes) if _is_serving(node)
        }
        serving = {position: best for position, (best, *_) in node_addresses.items()}
        has_newer_epoch = topology.epoch > self._epoch
        is_up_to_date = has_newer_epoch or all(partition.term >= state.term for state, partition in partitions)
        # The dictionaries are copied before a loop, because a call in a signal handler may change them.
        if is_up_to_date:
            self._set_addresses(tuple(dict.fromkeys((*self._endpoints, *serving.values()))))
            self.nodes = {
                address: KnownNode(self.cluster_id, topology.nodes[position].id, topology.nodes[position].http_address)
                for position, address in serving.items()
            }
            self.watched_nodes = () if has_fixed_attempts(self._config) else self.nodes
            self._alternatives = {each[0]: each[1] for each in node_addresses.values() if len(each) > 1}
            kept = {*self._addresses, *self._alternatives.values()}
            self._backoffs = {each: backoff for each, backoff in self._backoffs.copy().items() if each in kept}
            self._answered_at = {each: at for each, at in self._answered_at.copy().items() if each in kept}
            self._unresponsive = {
                serving.get(position, node.grpc_address)
                for position, node in enumerate(topology.nodes)
                if node.liveness in UNRESPONSIVE
            }
        # A log time shows that `source` has just reached that leader, which is then no longer avoided for lack of a
        # quorum. That is no evidence about `source` itself.
        reached_leaders = {serving.get(partition.leader) for partition in topology.partitions if partition.log_time_ms}
        self._without_quorum_until = {
            address: until
            for address, until in self._without_quorum_until.copy().items()
            if now < until and (address == source or address not in reached_leaders)
        }
        self._epoch = topology.epoch
        self._updated_at, self._is_outdated = now, False
        for state, partition in partitions:
            is_gone = state.leader not in self._addresses
            if partition.HasField("leader") and (partition.term >= state.term or is_gone):
                state.leader, state.term = serving.get(partition.leader), partition.term
            elif partition.term > state.term or is_gone:  # the old leader is not even a good guess
                state.leader, state.term = None, partition.term
            if is_up_to_date:
                state.replicas = [serving[position] for position in partition.replicas if position in serving]
            # A node that is not the leader may report the same old log time again and again. Only a newer one is fresh.
            if partition.log_time_ms > state.log_time_ms:
                state.log_time_ms, state.observed_at = partition.log_time_ms, now
        self._leaders = tuple(dict.fromkeys([state.leader or "" for state in self._partitions]))

    def _set_addresses(self, addresses: Sequence[str]) -> None:
        if addresses != self._addresses:
            LOGGER.debug("the endpoints are now %s", ", ".join(addresses))
        self._addresses = addresses

    def _addresses_of(self, node: cluster_pb2.Node) -> Sequence[str]:
        """The addresses of a node, the best first: the one with fewer failures, or its IP address if that is new.

        DNS may give the old one for a while, during which all other nodes may get new ones, too.
        """
        named = node.grpc_address
        if not node.ip or self._config.use_proxy or not is_ip(node.ip) or not is_dns_name(named.rpartition(":")[0]):
            return (named,)
        has_moved = self._first_ips.setdefault(named, node.ip) != node.ip
        if not self._reaches_nodes:
            return (named,)
        node_addresses = (with_ip(named, node.ip), named) if has_moved else (named, with_ip(named, node.ip))
        return sorted(node_addresses, key=lambda address: self._backoffs.get(address, EndpointBackoff()).failures)

    def _check_cluster(self, topology: cluster_pb2.TopologyResponse, source: str) -> None:
        if not self.cluster_id:
            self.is_first_release = is_of_first_release(topology)
            self.cluster_id = topology.cluster_id
            self.metadata = (*self.metadata, (CLUSTER_ID_KEY, topology.cluster_id))
        elif topology.cluster_id != self.cluster_id:
            raise cluster_mismatch(topology.cluster_id, self.cluster_id)
        self.feature_level = max(self.feature_level, topology.feature_level)
        if self._unchecked:
            self._unchecked -= {source, *(node.grpc_address for node in topology.nodes)}
            self.endpoints_to_check = [address for address in self.endpoints_to_check if address in self._unchecked]

    def move_to(self, endpoint: str) -> None:
        """Forgets all other addresses, because the only node has restarted at this one."""
        self._addresses = self._endpoints = (endpoint,)
        self._partitions = [PartitionState() for _ in self._partitions]
        self.endpoints_to_check = []
        self._is_outdated = True
        self._requested_at = -inf

    def observe_header(self, header: Header, address: str, now: float) -> None:
        """Records the header of a successful answer from an endpoint."""
        if header.topology_epoch > self._epoch:
            self._is_outdated = True
        if (partition := header.partition) >= len(self._partitions):
            return
        self.observe_log_time(partition, header.log_time_ms, now)
        state = self._partitions[partition]
        if (state.is_failing or self._without_quorum_until) and not header.stale:
            state.is_failing = False
            self._without_quorum_until.pop(address, None)

    def observe_epoch(self, epoch: int) -> None:
        if epoch > self._epoch:
            self._is_outdated = True

    def observe_moved_leader(self) -> None:
        """Records that some partition is not led by the known node. The topology will be requested."""
        self._is_outdated = True

    def observe_served(self, partition: int | None, address: str) -> None:
        """Records that a partition has a leader. If another node than the known one answered, requests the topology."""
        if partition is None or partition >= len(self._partitions):
            return
        state = self._partitions[partition]
        state.is_failing = False
        if address != state.leader and address in self.nodes:  # behind a load balancer, a topology would not help
            self._is_outdated = True

    def observe_leaderless(self, partitions: Collection[int]) -> None:
        """Records that a node knows no leader of these partitions, so that their calls share no request with others."""
        for number, state in enumerate(self._partitions):
            if number in partitions:
                state.is_failing = True

    def observe_log_time(self, partition: int, value_ms: int, now: float) -> None:
        """Records a log time that came from the leader of the partition."""
        if not value_ms or partition >= len(self._partitions):
            return
        state = self._partitions[partition]
        if value_ms >= state.log_time_ms or now - state.observed_at > self._config.anchor_age_s_max:
            state.log_time_ms, state.observed_at = value_ms, now

    def observe_error(self, partition: int | None, address: str, error: RingholdError, now: float) -> None:
        """Records an error that a reachable endpoint returned, and the partition that it concerns, if any."""
        if partition is not None and partition < len(self._partitions):
            self._partitions[partition].is_failing = isinstance(error, Unavailable | InDoubt)
        if error.reason == Reason.OVERLOADED and self._reaches_nodes:  # or it would get every further retry
            self._answered_at.pop(address, None)
        if error.reason in NO_QUORUM_ERRORS:  # another endpoint may know new leaders
            self._without_quorum_until[address] = now + self._config.no_quorum_backoff_s
            LOGGER.debug("avoiding %s for %.1f s: it has no quorum", address, self._config.no_quorum_backoff_s)
            self._is_outdated = True

    def log_time_ms(self, partition: int | None, now: float) -> int | None:
        """The newest log time of a partition, for use as an anchor. None if it is unknown or too old for that."""
        state = self._state_of(partition)
        return None if now - state.observed_at > self._config.anchor_age_s_max else state.log_time_ms

    def mark_reachable(self, address: str, now: float) -> None:
        """Records that the endpoint answered. This overrides the liveness in the topology."""
        self._answered_at[address] = now
        if not self._reaches_nodes:
            self._reaches_nodes = address in self.nodes
        if self._backoffs or self._unresponsive:
            if self._backoffs.pop(address, None) is not None:
                LOGGER.debug("%s answers again", address)
            self._unresponsive.discard(address)

    def mark_unreachable(self, address: str, now: float) -> None:
        """Avoids an endpoint that did not serve, twice as long for each failure in a row. Requests the topology."""
        self._answered_at.pop(address, None)
        backoff = self._backoffs.setdefault(address, EndpointBackoff())
        if now >= backoff.until:  # calls that fail together count as one failure
            backoff.failures += 1
        shortest_s, longest_s = self._config.endpoint_backoff_s_min, self._config.endpoint_backoff_s_max
        backoff_s = longest_pause_s(backoff.failures - 1, shortest_s, longest_s)
        backoff.until = now + backoff_s * self._rng.uniform(0.5, 1.0)
        LOGGER.debug("avoiding %s for %.1f s: it does not serve", address, backoff.until - now)
        self._is_outdated = True
        self._unchecked.discard(address)
        other = self._alternatives.get(address)
        if other is not None and other not in self._addresses:  # no node may be left to send a topology
            self._set_addresses((*self._addresses, other))

    def mark_foreign(self, address: str, error: ClusterMismatch, now: float) -> None:
        """Records that the endpoint belongs to another cluster.

        If that is known from the start, the client was created with endpoints of two clusters. It must not choose one
        of them by chance. Later a node of another cluster may get the address of one that has left this cluster.
        """
        if address in self._unchecked:
            self.mixed_endpoints_error = error
        self.mark_unreachable(address, now)

    def _state_of(self, partition: int | None) -> PartitionState:
        if partition is None or partition >= len(self._partitions):
            return UNKNOWN_PARTITION
        return self._partitions[partition]

    def _untried(self, tried: Collection[str]) -> Sequence[str]:
        """The untried endpoints, or all of them if none is left."""
        return [address for address in self._addresses if address not in tried] or self._addresses

    def _healthy(self, addresses: Iterable[str], now: float) -> list[str]:
        return [address for address in addresses if not self._is_avoided(address, now)]

    def _last_to_answer(self, addresses: Iterable[str]) -> str | None:
        answered_at = self._answered_at.copy()
        answered = [address for address in addresses if address in answered_at]
        return max(answered, key=answered_at.__getitem__, default=None)

    def _is_avoided(self, address: str, now: float) -> bool:
        if not (self._backoffs or self._unresponsive or self._without_quorum_until):
            return False
        return self._is_unreachable(address, now) or now < self._without_quorum_until.get(address, -inf)

    def _is_unreachable(self, address: str, now: float) -> bool:
        return address in self._unresponsive or (address in self._backoffs and now < self._backoffs[address].until)

    def _avoided_until(self, address: str) -> float:
        backoff = self._backoffs.get(address)
        return -inf if backoff is None else backoff.until


def _is_serving(node: cluster_pb2.Node) -> bool:
    return bool(node.grpc_address) and node.state != cluster_pb2.NODE_STATE_REMOVED and node.liveness not in GONE
