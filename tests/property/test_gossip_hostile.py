"""Strangers that send any valid gossip requests to a running cluster, but can't answer at the address of a node."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.gossip import CoreNetwork, member

from ringhold.gossip.core.member import (
    COUNT_MAX,
    GENERATION_MAX,
    INCARNATION_STEP_MAX,
    Member,
    MemberState,
    MemberUpdate,
)
from ringhold.gossip.core.messages import Digest, Ping, PingReq, Push, PushPull, Request

pytestmark = pytest.mark.long

NODES = [f"n{number:02}" for number in range(3)]
ADDRESSES = [member(node_id).node.http_address for node_id in NODES]
REPORTED = (MemberState.SUSPECT, MemberState.DEAD)

node_ids = st.sampled_from([*NODES, *NODES, "phantom"])
generations = st.sampled_from([0, 1, 2, 3, 2**20, GENERATION_MAX])
incarnations = st.sampled_from([0, 1, 2, 3, 9, INCARNATION_STEP_MAX, 2**40, COUNT_MAX])
states = st.sampled_from(MemberState)


@st.composite
def records(draw: st.DrawFn) -> Member:
    """A forged record. The nonce of a node is not secret."""
    node_id = draw(node_ids)
    changes = draw(
        st.fixed_dictionaries(
            {"generation": generations, "incarnation": incarnations, "state": states},
            optional={
                "nonce": st.sampled_from([0, 5, COUNT_MAX]),
                "http_address": st.sampled_from([*ADDRESSES, "nowhere:1"]),
                "zone": st.just("forged"),
                "topology_epoch": st.sampled_from([7, COUNT_MAX]),
            },
        )
    )
    return member(node_id, **changes)


@st.composite
def requests(draw: st.DrawFn) -> Request:
    """A request that the decoder accepts."""
    sender = draw(records().filter(lambda record: record.state not in REPORTED and record.incarnation > 0))
    updates = tuple(
        MemberUpdate(record, draw(node_ids) if record.state in REPORTED else "")
        for record in draw(st.lists(records(), max_size=5))
    )
    digests = tuple(
        Digest(record.node.id, record.generation, record.nonce, record.incarnation, record.state)
        for record in draw(st.lists(records(), max_size=3))
    )
    choices: list[Request] = [
        Ping(sender, "x", updates),
        PingReq(sender, draw(node_ids), updates),
        Push(sender, updates),
        PushPull(sender, "", "", digests),
    ]
    return draw(st.sampled_from(choices))


def is_whole(cluster: CoreNetwork) -> bool:
    """Whether each node knows the present record of each other one."""
    cores = [node.core for node in cluster.nodes.values()]
    return all(core.member(other.local.node.id) == other.local for core in cores for other in cores)


@settings(max_examples=settings().max_examples // 3)
@given(st.lists(st.tuples(st.sampled_from(ADDRESSES), requests(), st.sampled_from([0.0, 0.3, 2.0])), max_size=12))
def test_no_request_of_a_stranger_stops_or_evicts_a_node(attacks: list[tuple[str, Request, float]]) -> None:
    """No node reports a conflict, or stores another process, address or description of a running one."""
    cluster = CoreNetwork(1)
    running = {node_id: member(node_id, generation=2) for node_id in NODES}
    for local in running.values():
        cluster.start(local, seeds=ADDRESSES)
    cluster.run_until(cluster.agree, seconds_max=2)
    for address, request, pause_s in attacks:
        cluster.inject(address, request)
        cluster.run(pause_s)
    cluster.run_until(lambda: is_whole(cluster), seconds_max=60)
    for node in cluster.nodes.values():
        assert node.conflicts == []
        for _, _, after in node.changes:
            if after is not None and after.node.id in running:
                assert (after.node, after.generation) == (running[after.node.id].node, 2)
                assert after.state in {MemberState.ALIVE, MemberState.SUSPECT}
