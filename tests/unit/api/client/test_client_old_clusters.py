"""When a client refuses a feature level. tests/releases/test_client_refusal.py runs the real releases."""

import pytest
from support.client_core import ENDPOINTS, core_with_topology, error, new_core, next_send, topology

from ringhold import Set, Unsupported
from ringhold.api.client._core.calls import AttemptFailed, Fail, ResponseReceived
from ringhold.api.proto.ringhold.v1.cluster_pb2 import TopologyRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import SetRequest
from ringhold.core.wire.old_clusters import CLUSTER_LEVEL_MIN
from ringhold.ring.topology import FEATURE_LEVEL_MIN

OLD = FEATURE_LEVEL_MIN - 1


def at_level(level):
    answer = topology()
    answer.feature_level = level
    return answer


def core_at(level):
    core = new_core()
    core.routing.update_topology(at_level(level), ENDPOINTS[0], 0.0)
    return core


def after_topologies(core, levels):
    """The first effect of a Set that is no request for the topology. An endpoint without a level is down."""
    call = core.mutate(Set("k", "v"))
    effect = call.start(0.0)
    while isinstance(getattr(effect, "request", None), TopologyRequest):
        level = levels[effect.address]
        event = AttemptFailed(error("NO_ENDPOINT")) if level is None else ResponseReceived(at_level(level))
        effect = call.handle(event, 0.0)
    return effect


def test_clients_and_nodes_have_the_same_minimum():
    assert CLUSTER_LEVEL_MIN == FEATURE_LEVEL_MIN


@pytest.mark.parametrize("other", [OLD, None])
def test_each_call_is_refused_until_the_level_is_raised(other):
    core = core_at(OLD)
    for _ in range(2):
        effect = after_topologies(core, dict(zip(ENDPOINTS, (OLD, other), strict=True)))
        assert isinstance(effect, Fail)
        assert isinstance(effect.error, Unsupported)
    assert isinstance(after_topologies(core, dict.fromkeys(ENDPOINTS, FEATURE_LEVEL_MIN)).request, SetRequest)


@pytest.mark.parametrize("levels", [(OLD, FEATURE_LEVEL_MIN), (FEATURE_LEVEL_MIN, OLD)])
def test_a_node_that_has_missed_the_upgrade_stops_no_new_client(levels):
    assert isinstance(after_topologies(new_core(), dict(zip(ENDPOINTS, levels, strict=True))).request, SetRequest)


def test_a_node_that_has_missed_the_upgrade_stops_no_running_client():
    """Its Set needs no request before it."""
    core = core_with_topology()
    core.routing.update_topology(at_level(OLD), ENDPOINTS[0], 0.0)
    assert isinstance(core.mutate(Set("k", "v")).start(0.0).request, SetRequest)


def test_a_node_without_a_topology_is_not_taken_for_an_old_one():
    call = new_core().mutate(Set("k", "v"))
    effect = call.start(0.0)
    for now in (1.0, 2.0, 3.0):
        effect = next_send(call, call.handle(AttemptFailed(error("NOT_READY")), now), now)
        assert isinstance(effect.request, TopologyRequest)
    while isinstance(effect.request, TopologyRequest):
        effect = call.handle(ResponseReceived(topology()), 3.0)
    assert isinstance(effect.request, SetRequest)
