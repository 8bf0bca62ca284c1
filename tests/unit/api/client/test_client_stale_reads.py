"""Stale reads in the core of the client: endpoints, anchors, and the staleness of a query."""

import random
from collections import Counter

import pytest

from ringhold import Get, Set
from ringhold.api.client._core.calls import AttemptFailed, Finish, ResponseReceived, SendRequest, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.pages import Pages
from ringhold.api.client.operations import index_request
from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.ring.topology import FEATURE_LEVEL


def core_with_one_partition() -> ClientCore:
    """A core that knows one partition, with the replicas b and a, led by a. Its log time is unknown."""
    core = ClientCore(endpoints=("a:1", "b:1"), timeout=10.0, config=ClientConfig(), rng=random.Random(7))
    normal = cluster_pb2.NODE_STATE_NORMAL
    topology = cluster_pb2.TopologyResponse(
        cluster_id="c",
        feature_level=FEATURE_LEVEL,
        epoch=1,
        nodes=[cluster_pb2.Node(id=name, name=name, grpc_address=f"{name}:1", state=normal) for name in ("a", "b")],
        partitions=[cluster_pb2.Partition(replicas=[1, 0], leader=0, leader_age_ms=0)],
    )
    call = core.bulk_read(cluster_pb2.TopologyRequest(), None)
    call.start(0.0)
    assert isinstance(call.handle(ResponseReceived(topology), 0.0), Finish)
    return core


def test_the_first_stale_read_goes_to_the_first_healthy_replica() -> None:
    """If that one does not serve, the next one is tried at once."""
    call = core_with_one_partition().get("k", None, "stale")
    effect = call.start(0.5)
    assert isinstance(effect, SendRequest)
    assert effect.address == "b:1"
    assert effect.request == kv_pb2.GetRequest(key=b"k", consistency=kv_pb2.CONSISTENCY_STALE)
    effect = call.handle(AttemptFailed(error_for("NO_ENDPOINT", "gone")), 0.5)
    assert isinstance(effect, SendRequest), "no pause"
    assert effect.address == "a:1"


def stale_page(core: ClientCore):
    return core.page(Pages(query=index_request("i", "x", None, None, None), page_size=1, consistency="stale"), None)


READS = {
    "get": (lambda core: core.get("k", None, "stale"), ResponseReceived(kv_pb2.GetResponse())),
    "missing key": (lambda core: core.get("k", None, "stale"), AttemptFailed(error_for("KEY_NOT_FOUND", "none"))),
    "page": (stale_page, ResponseReceived(kv_pb2.GetByIndexResponse())),
    "batch": (
        lambda core: core.batch([Get("k", consistency="stale")], None, None).calls[0],
        ResponseReceived(kv_pb2.BatchResponse(results=[{"get": {}}])),
    ),
}


@pytest.mark.parametrize("kind", READS)
def test_stale_reads_follow_the_latency_and_spread_over_equally_near_replicas(kind: str) -> None:
    core, (new_call, answer) = core_with_one_partition(), READS[kind]

    def reads(count: int, **latencies_s: float) -> Counter[str]:
        served: Counter[str] = Counter()
        for _ in range(count):
            call = new_call(core)
            node = call.start(0.5).address[0]
            call.handle(answer, 0.5 + latencies_s[node])
            served[node] += 1
        return served

    assert reads(40, a=0.001, b=0.06)["b"] <= 4
    reads(70, a=0.05, b=0.06)
    assert 10 <= reads(40, a=0.05, b=0.06)["b"] <= 30
    assert reads(40, a=0.05, b=0.001)["a"] <= 8


def test_a_stale_answer_has_no_anchor() -> None:
    """The log time of a lagging replica could already be expired."""
    core = core_with_one_partition()
    call = core.get("k", None, "stale")
    call.start(0.5)
    header = kv_pb2.Header(topology_epoch=1, stale=True, behind_ms=9)
    assert isinstance(call.handle(ResponseReceived(kv_pb2.GetResponse(header=header)), 0.5), Finish)
    effect = core.mutate(Set("k", "v", {})).start(0.5)
    assert isinstance(effect, SendRequest)
    assert effect.request == kv_pb2.GetRequest(key=b"k"), "it asks for an anchor, linearizably"


def test_the_staleness_of_a_query_is_that_of_its_oldest_page() -> None:
    """It is unknown if it is unknown for one page."""
    core = core_with_one_partition()
    pages = Pages(query=index_request("i", "x", None, None, None), page_size=10, consistency="stale", with_records=True)
    ages = []
    for behind_ms in (3, 12, 5, None, 7):
        call = core.page(pages, None)
        assert call is not None
        effect = call.start(0.5)
        assert isinstance(effect, SendRequest)
        page = kv_pb2.GetByIndexResponse(next_page_token=b"t", stale=True, behind_ms=behind_ms)
        assert isinstance(call.handle(ResponseReceived(page), 0.5), Finish)
        ages.append(pages.behind_ms)
    assert ages == [3, 12, 12, None, None]
    assert pages.stale


def core_near_b() -> ClientCore:
    core = core_with_one_partition()
    for _ in range(10):
        call = core.get("k", None, "stale")
        latency_s = 0.001 if call.start(0.5).address == "b:1" else 0.06
        call.handle(ResponseReceived(kv_pb2.GetResponse()), 0.5 + latency_s)
    return core


def test_a_stale_read_leaves_an_overloaded_replica() -> None:
    call = core_near_b().get("k", None, "stale")
    assert call.start(1.0).address == "b:1"
    call.handle(AttemptFailed(error_for("OVERLOADED", "busy")), 1.0)
    assert call.handle(SleepEnded(), 1.1).address == "a:1"


def test_a_stale_read_asks_the_leader_for_the_topology() -> None:
    """A nearest replica that is cut off would never report itself as dead."""
    effect = core_near_b().get("k", None, "stale").start(ClientConfig().topology_age_s_max + 1)
    assert (effect.request, effect.address) == (cluster_pb2.TopologyRequest(), "a:1")
