"""The reports of another node about its activity, and the requests for them."""

from types import SimpleNamespace

from fuzz.choices import Choices
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ActivityRequest, ActivityResponse
from ringhold.node.control.admin.activity import LIMIT_MAX, ActivityCollector, ActivityLog
from ringhold.node.requests.router.peer_service import at_once
from ringhold.ring.access import Permissions, Right

READER = Permissions("u", {Right.READ: (b"a",)})


@virtual_time
async def check(data: bytes) -> None:
    """Each node is reported or named as silent, the lists keep their limit, and no key is shown without the right."""
    choices = Choices(data)
    async with small_cluster("a", "b", is_checked=False) as cluster:
        names = sorted(node.name for node in cluster.topology.nodes)

        def serve(_request, respond) -> None:
            report = choices.message(ActivityResponse)
            if choices.byte() % 4:
                del report.nodes[:]
                report.nodes.add(name=names[1])
            respond(Reply(activity=report.SerializeToString() if choices.byte() % 8 else choices.octets()))

        cluster.nodes["b"].service = SimpleNamespace(serve=serve)
        own = ActivityLog(node_name=names[0], clock=cluster.clock, log=lambda _event, /, **_figures: None)
        cluster.nodes["a"].service.handlers["activity_limit"] = at_once(own.serve)
        router = cluster.nodes["a"].router
        collector = ActivityCollector(router=router, topology=lambda: cluster.topology, wait_s=1.0)
        while choices.has_more:
            own.serve(Request(activity_limit=choices.number(32)))
            found = await collector.collect(choices.message(ActivityRequest), cluster.clock.now() + 1, READER)
            assert sorted(each.name for each in (*found.nodes, *found.silent_nodes)) == names
            assert max(len(found.slow_requests), len(found.hot_keys), len(found.heavy_callers)) <= LIMIT_MAX
            assert all(each.key[:1] in (b"", b"a") for each in (*found.slow_requests, *found.hot_keys))
