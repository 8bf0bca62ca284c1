"""Connections are renewed when the cluster has gained a node, and only then."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.gossip import member
from support.virtual_time import end_tasks, pass_time, virtual_time

from ringhold.gossip.core.member import MemberState
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.control.admin.catching_up import PATIENCE_S
from ringhold.node.process.connection_renewal import SPREAD_S, arrivals_in, renew_after_arrivals
from ringhold.ring.topology import NodeRecord, NodeState

CACHE_S = 30
"""How long a DNS server keeps an answer, and how long a client does."""

A, B, C = (member(name, generation=1) for name in "abc")


def cluster(*members, joining="", outside=""):
    """The arrivals that node `a` sees. `joining` and `outside` are ids of nodes; the topology lacks the latter."""
    nodes = [
        NodeRecord.of(each.node, NodeState.JOINING if each.node.id in joining else NodeState.NORMAL)
        for each in members
        if each.node.id not in outside
    ]
    return arrivals_in(SimpleNamespace(nodes=nodes), members, "a")


@pytest.mark.parametrize(
    ("before", "after", "is_gain"),
    [
        pytest.param(cluster(A, B), cluster(A, B, C, joining="c"), True, id="added"),
        pytest.param(cluster(A, B, joining="b"), cluster(A, B), True, id="joined"),
        pytest.param(cluster(A, B), cluster(A, replace(B, generation=2)), True, id="restarted"),
        pytest.param(cluster(A, replace(B, state=MemberState.DEAD)), cluster(A, B), True, id="returned"),
        pytest.param(cluster(A, B, C), cluster(A, B), False, id="removed"),
        pytest.param(cluster(A, B), cluster(A, replace(B, state=MemberState.LEFT)), False, id="stopped"),
        pytest.param(
            cluster(A, replace(B, state=MemberState.SUSPECT)), cluster(A, replace(B, incarnation=9)), False, id="slow"
        ),
        pytest.param(cluster(A, B), cluster(A, B, C, outside="c"), False, id="not admitted"),
        pytest.param(cluster(A, B, joining="a"), cluster(A, B), False, id="itself"),
    ],
)
def test_what_counts_as_a_gain(before, after, is_gain):
    assert bool(after - before) == is_gain


@virtual_time
async def test_each_arrival_is_followed_by_a_renewal_that_finds_it():
    """It comes after the node is ready and the caches have expired, and leaves a client time within five minutes."""
    clock, arrivals, renewed_at, arrived_at = LoopClock(), cluster(A), [], []
    renewing = asyncio.create_task(
        renew_after_arrivals(lambda: arrivals, lambda: renewed_at.append(clock.now()), clock)
    )
    await pass_time(3_601)
    assert renewed_at == []
    for arrivals in (cluster(A, B), cluster(A, B, C)):  # noqa: B007 - the task reads it
        arrived_at.append(clock.now())
        await pass_time(62)
    await pass_time(3_600)
    await end_tasks([renewing])
    for arrived, renewed in zip(arrived_at, renewed_at, strict=True):
        assert PATIENCE_S + 2 * CACHE_S <= renewed - arrived <= 300 - SPREAD_S - CACHE_S
