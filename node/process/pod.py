"""A node as a pod of a StatefulSet: its zone, its seeds, and its background loops. See docs/operate/kubernetes.md."""

import asyncio
from collections.abc import Callable, Collection
from functools import partial

from ...ring.node import first_process_name
from ...ring.topology import NodeRecord, NodeState, Topology
from ..base.runtime.clock import BootClock, Clock
from ..base.runtime.events import EventLog
from ..base.shutdown.kubernetes import ServiceAccount, StatefulSetApi
from ..base.shutdown.policy import StatefulSet, StopActionUnknown, parse_pod_name
from ..cluster.membership.bootstrap import Bootstrap
from ..config import NodeConfig, check_name
from ..logs import event_log, get_logger
from ..node import RunningNode
from ..state.datadir.directory import DataDirectory
from ..state.datadir.directory_reuse import LEFT_PREFIX, delete_matching
from ..state.own_records.topology_store import TOPOLOGY_KEY, stored_topology
from .startup import OpenedDirectory

LATER_PODS = 10
"""How many pods after the seeds are asked for their cluster before a new one is created."""


ZONE_WAIT_S_MAX = 20.0
"""How long a pod waits to appear in its Service, which it does once the kubelet has reported its IP address."""
ZONE_RETRY_S = 0.25

CHECK_INTERVAL_S = 5.0
MISSING_CHECKS_MIN = 3
"""How many checks in a row must miss a member. One that starts together with this node is found earlier."""


def stateful_set_api(config: NodeConfig, clock: Clock) -> StatefulSetApi:
    """Requires `on_sigterm = "kubernetes"`."""
    name = parse_pod_name(config.name)
    assert name is not None, "NodeConfig checks this"
    assert config.kubernetes_api is not None, "NodeConfig checks this"
    account = ServiceAccount(config.kubernetes_account)
    return StatefulSetApi(api=config.kubernetes_api, account=account, name=config.stateful_set or name[0], clock=clock)


def asks_for_zone(config: NodeConfig) -> bool:
    return not config.zone and bool(config.peers_service) and config.on_sigterm == "kubernetes"


async def with_zone(config: NodeConfig, opened: OpenedDirectory) -> NodeConfig:
    """The settings with the zone of the pod's machine, unless they have a zone, or do not ask for it."""
    if not asks_for_zone(config):
        return config
    topology, clock = stored_topology(opened.engine, TOPOLOGY_KEY), BootClock()
    own = topology and topology.node(opened.identity.node_id)
    zone = own.zone if own else ""
    if not (own and own.zone and own.host == config.host):  # the stored zone holds only for the same machine
        try:
            zone = await find_zone(stateful_set_api(config, clock), config.peers_service, config.host, clock)
        except StopActionUnknown as unknown:  # a volume rarely changes its zone, and a change would move replicas
            get_logger("node").warning("zone_unknown", reason=str(unknown), zone=zone)
    return config.model_copy(update={"zone": zone})


async def find_zone(api: StatefulSetApi, service: str, machine: str, clock: Clock) -> str:
    """The zone of a machine that runs a pod of the Service; empty if it has none. Raises StopActionUnknown."""
    give_up_at = clock.now() + ZONE_WAIT_S_MAX
    while (zone := (await api.fetch_zones(service)).get(machine)) is None:
        if clock.now() >= give_up_at:
            raise StopActionUnknown(f"the Service {service} has no pod on the machine {machine}")
        await clock.sleep(ZONE_RETRY_S)
    try:
        return zone and check_name(zone[:128])
    except ValueError as error:
        raise StopActionUnknown(str(error)) from error


def start_pod_upkeep(
    node: RunningNode, directory: DataDirectory, config: NodeConfig, is_stopping: asyncio.Event
) -> None:
    """Start the loops of a pod under the node's supervisor, which ends them."""
    if config.on_sigterm != "kubernetes":
        return
    clock, warn = BootClock(), event_log(get_logger("node").warning)
    api = stateful_set_api(config, clock)
    keeper = MissingPods(api=api, pod=config.name, warn=warn)

    async def look_for_missing_pods() -> None:
        while True:
            await clock.sleep(CHECK_INTERVAL_S)
            if node.is_ready and not is_stopping.is_set():
                liveness = node.replication.liveness
                await keeper.check(node.topology_store.topology, liveness.is_peer_alive, is_alone=liveness.is_isolated)

    node.supervisor.spawn("missing pods", look_for_missing_pods())
    node.supervisor.spawn("only pod", confirm_only_pod(node.membership.bootstrap, api, clock, warn))
    if any(directory.path.glob(f"{LEFT_PREFIX}*")):
        node.supervisor.spawn("old engine", delete_old_engine(directory, partial(reason_to_keep, node), clock, warn))


async def confirm_only_pod(bootstrap: Bootstrap, api: StatefulSetApi, clock: Clock, warn: EventLog) -> None:
    """Let a sole member serve if its StatefulSet has one pod. Its seeds never answer, and can't be removed."""
    problem = ""
    while bootstrap.is_waiting_alone:
        try:
            if (await api.fetch()).replicas == 1:
                bootstrap.confirm_alone()
        except StopActionUnknown as error:
            if str(error) != problem:
                warn("stateful_set_not_checked", reason=str(error))
            problem = str(error)
        await clock.sleep(CHECK_INTERVAL_S)


def reason_to_keep(node: RunningNode) -> str:
    """Why the old engine may still hold a group's last copy. Catching up alone ignores groups without a majority."""
    return node.reason_not_caught_up() or ("replicas are moving" if node.topology_store.topology.moving else "")


async def delete_old_engine(
    directory: DataDirectory, waiting_for: Callable[[], str], clock: Clock, warn: EventLog
) -> None:
    """Delete the data of a node that has left, once `waiting_for` is empty. Nobody else cleans up a pod's volume."""
    while waiting_for():
        await clock.sleep(CHECK_INTERVAL_S)
    try:
        await asyncio.to_thread(delete_matching, directory, LEFT_PREFIX)
    except OSError as error:
        warn("old_engine_not_deleted", reason=str(error))


class MissingPods:
    """Scales the StatefulSet up if members of the cluster are down because it has no pods for them.

    A StatefulSet that is created again has the size in its manifest, not that of the cluster on its volumes.
    """

    def __init__(self, *, api: StatefulSetApi, pod: str, warn: EventLog) -> None:
        self._api = api
        self._pod = pod
        self._warn = warn
        self._misses: dict[str, int] = {}
        self._problem = ""

    async def check(self, topology: Topology, is_alive: Callable[[str], bool], *, is_alone: bool = False) -> None:
        """Scale up if members lack pods. The API server is asked only while members are down."""
        others = [node for node in topology.nodes if node.state is not NodeState.REMOVED and node.name != self._pod]
        self._misses = {node.id: self._misses.get(node.id, 0) + 1 for node in others if not is_alive(node.id)}
        down = {node_id for node_id, misses in self._misses.items() if misses >= MISSING_CHECKS_MIN}
        if not down:
            return
        try:
            found = await self._api.fetch()
            # A node that is cut off may have missed that others were removed. But they can't have left it as the only
            # pod without its help, and they don't leave fewer pods than the replication factor.
            if is_alone and found.replicas >= max(2, topology.replication_factor):
                return
            if (needed := replicas_needed(topology, down, self._pod, found)) > found.replicas:
                await self._api.scale(found, needed)
                self._warn("stateful_set_scaled", before=found.replicas, replicas=needed)
        except StopActionUnknown as error:
            if str(error) != self._problem:
                self._warn("stateful_set_not_checked", reason=str(error))
            self._problem = str(error)


def replicas_needed(topology: Topology, down: Collection[str], pod: str, found: StatefulSet) -> int:
    """The size at which the StatefulSet of `pod` has a pod for each member that is down, and is still needed.

    Nodes that are LEAVING are not needed if the others can complete their decommission.
    """
    own = parse_pod_name(pod)
    if own is None or not found.replicas or found.is_deleted:
        return found.replicas
    # While a cluster migrates, a StatefulSet of the same name in another namespace has some of its ordinals.
    domains = {domain_of(node) for node in topology.nodes if node.name == pod and node.state is not NodeState.REMOVED}
    sizes = {  # by node id: the number of pods at which the StatefulSet includes its ordinal
        node.id: name[1] - found.start + 1
        for node in topology.nodes
        if domain_of(node) in domains
        if node.id in down and (name := parse_pod_name(node.name)) and name[0] == own[0]
    }
    outside = {node_id for node_id, size in sizes.items() if size > found.replicas}
    leaving = {node.id for node in topology.nodes if node.state is NodeState.LEAVING}
    voters = [holders for _, holders in topology.moving]
    # If every moving group has a majority without the nodes `outside`, the leaving ones need no pods.
    if all(2 * len(outside.intersection(each)) < len(each) for each in voters if each):
        outside -= leaving
    return max((sizes[node_id] for node_id in outside), default=found.replicas)


def domain_of(node: NodeRecord) -> str:
    """What follows the name of a pod in its address; empty if it advertises something else."""
    name, _, domain = node.grpc_address.partition(".")
    return domain if name == first_process_name(node.name) else ""


def later_pods(config: NodeConfig) -> tuple[str, ...]:
    """The addresses that the pods after the seeds have, if they exist. Empty unless all seeds are pods of this set."""
    name, _, domain = config.http_address.partition(".")
    own = parse_pod_name(name)
    if config.on_sigterm != "kubernetes" or name != config.name or own is None or not config.seeds:
        return ()
    ordinals = []
    for seed in config.seeds:
        seed_name, _, seed_domain = seed.partition(".")
        pod = parse_pod_name(seed_name)
        if pod is None or (pod[0], seed_domain) != (own[0], domain):
            return ()
        ordinals.append(pod[1])
    return tuple(f"{own[0]}-{max(ordinals) + step}.{domain}" for step in range(1, LATER_PODS + 1))
