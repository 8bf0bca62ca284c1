"""A node that serves the gRPC methods for clients without a network. Only the system group is replaced by fakes."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from hashlib import sha256
from types import SimpleNamespace
from typing import Any, cast

import grpc
from support.call_server import dispatcher_of
from support.events import ignore_level
from support.rest import Unused, indexes_without_catalog, refuse_without_system_group
from support.small_cluster import SmallCluster, small_cluster

from ringhold.api.limits import Limits
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.cluster.membership.feature_levels import FeatureLevels
from ringhold.node.control.admin.access_commands import AccessCommands
from ringhold.node.control.admin.activity import ActivityCollector, ActivityLog
from ringhold.node.control.admin.explanation import KeyExplainer
from ringhold.node.control.rebalance.admin_commands import AdminCommands
from ringhold.node.control.rebalance.cluster_upgrade import ClusterUpgrade
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements
from ringhold.node.control.rebalance.topology_changes import run_inline
from ringhold.node.requests.router.peer_service import at_once, in_task
from ringhold.node.requests.watch.streams import Watches
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.methods import Backends, handlers_of
from ringhold.ring.access import AccessRules, Grant, Right, Role, Token, User
from ringhold.ring.topology import FEATURE_LEVEL, Topology

NO_USERS = AccessRules()
ROLE = Role("some", (Grant(Right.READ, b"k"), Grant(Right.WRITE, b"k"), Grant(Right.QUERY, b"")))
USERS = AccessRules(
    (User("root", ("admin",)), User("u", ("some",))),
    (ROLE,),
    tuple(sorted((Token(sha256(each).digest(), each.decode()) for each in (b"root", b"u")), key=lambda t: t.sha256)),
)


class CallAborted(Exception):
    """The call has ended with a status."""


@dataclass
class CallContext:
    """The context of a call with a token. The client reads each answer at once."""

    token: str
    written: list[bytes] = field(default_factory=list)
    done_callbacks: list[Callable[[Any], object]] = field(default_factory=list)

    def invocation_metadata(self) -> Iterable[tuple[str, str]]:
        return (("authorization", f"Bearer {self.token}"),)

    def time_remaining(self) -> float:
        return 0.2

    def peer(self) -> str:
        return "ipv4:127.0.0.1:1"

    def unix_user(self) -> None:
        return None

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return {}

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        self.done_callbacks.append(callback)

    def done(self) -> bool:
        return False

    async def send_initial_metadata(self, _metadata: object) -> None:
        pass

    async def write(self, message: bytes) -> None:
        self.written.append(message)

    async def abort_with_status(self, status: grpc.Status) -> None:
        raise CallAborted(status.details)


@dataclass
class LocalChanges:
    """Replaces `TopologyChanges`: each change applies to the same topology."""

    topology: Topology

    async def commit(self, change: Callable[[Topology], Topology]) -> tuple[Topology, Topology]:
        return self.topology, change(self.topology)

    dry_run = commit

    async def collect_with_sizes(self, topology: Topology) -> CollectedPlacements:
        return CollectedPlacements(topology)


@dataclass
class ServedNode:
    """`errors` are those that no handler expects."""

    services: tuple[Any, ...]
    watches: Watches
    errors: list[BaseException] = field(default_factory=list)
    dispatcher: Any = None

    async def call(self, method: str, encoded: bytes, token: str) -> bytes | None:
        """Call a method as a client with this token does. Returns the response, or None after an error."""
        context, response = CallContext(token), None
        with suppress(CallAborted):
            async with asyncio.timeout(5):
                response = await self._handler(method).unary_unary(encoded, context)
        for callback in context.done_callbacks:
            callback(context)
        return response

    async def stream(self, method: str, requests: AsyncIterator[bytes], token: str, responses: list[bytes]) -> None:
        """Call a method with a stream in each direction, and leave after three seconds."""
        with suppress(CallAborted, TimeoutError):
            async with asyncio.timeout(3):
                await self._handler(method).stream_stream(requests, CallContext(token, responses))

    def _handler(self, method: str) -> Any:
        details = SimpleNamespace(method=f"/{method}", invocation_metadata=())
        return next(handler for service in self.services if (handler := service.service(details)) is not None)


@asynccontextmanager
async def served_node(rules: AccessRules) -> AsyncIterator[ServedNode]:
    """Node "a" of a cluster, which leads all partitions."""
    async with small_cluster("a", is_checked=False) as cluster:
        node = ServedNode((), cluster.nodes["a"].gateway.watches)
        node.dispatcher = dispatcher_for(cluster, rules, node.errors)
        node.services = tuple(client_services(node.dispatcher))
        yield node


def dispatcher_for(cluster: SmallCluster, rules: AccessRules, errors: list[BaseException]) -> Any:
    node, clock, limits = cluster.nodes["a"], cluster.clock, Limits()
    changes: Any = LocalChanges(replace(cluster.topology, access=rules))
    confirming: Any = [SimpleNamespace(node=each, topology_epoch=2**63) for each in cluster.topology.nodes]
    indexes = indexes_without_catalog(node.gateway.router, cluster.topology)
    admin = AdminCommands(
        topology_changes=changes,
        placement_collector=changes,
        cluster_upgrade=ClusterUpgrade(
            topology_store=changes,
            topology_changes=changes,
            feature_levels=FeatureLevels(node_id="a", level_max=FEATURE_LEVEL, pin_level=ignore_level, transport=None),
            members=lambda: (),
            clock=clock,
            log=lambda event, **figures: None,
        ),
        router=node.router,
        member=lambda _: None,
        run_in_thread=run_inline,
        snapshot_bytes_per_s=1,
    )
    access = AccessCommands(
        topology_changes=changes,
        topology=lambda: changes.topology,
        router=node.router,
        members=lambda: confirming,
        clock=clock,
        tls_client_auth=False,
    )
    activity = ActivityLog(
        node_name=cluster.topology.nodes[0].name, clock=clock, log=lambda _event, /, **_figures: None
    )
    node.service.handlers |= {
        "change_topology": in_task(admin.serve),
        "change_access": in_task(access.serve),
        "activity_limit": at_once(activity.serve),
    }
    backends = Backends(
        indexes=indexes,
        backups=cast("Any", Unused()),  # targets/backup_calls.py calls those of a whole node
        # targets/usage_calls.py calls those of a whole node
        quotas=cast(
            "Any", SimpleNamespace(change=refuse_without_system_group, list_quotas=refuse_without_system_group)
        ),
        purges=cast("Any", Unused()),  # targets/purges.py calls those of a whole node
        gateway=node.gateway,
        status=cast("Any", None),
        activity=ActivityCollector(router=node.router, topology=lambda: cluster.topology, wait_s=1.0),
        explainer=KeyExplainer(
            topology_store=changes, router=node.router, leader_cache=node.leader_cache, limits=limits
        ),
        admin=admin,
        access=access,
        scrubs=cast("Any", SimpleNamespace(scrub=None)),
        secrets=ClusterSecrets([b"secret"]),
    )
    return dispatcher_of(
        handlers_of(backends),
        cluster_id=lambda: cluster.topology.cluster_id,
        clock=clock,
        supervisor=Supervisor(lambda _, error: errors.append(error), lambda _, error: errors.append(error)),
        rules=lambda: rules,
    )
