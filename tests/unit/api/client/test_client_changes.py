"""Cluster changes through Client and AsyncClient: operations, results, and unknown outcomes."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.client_core import core_with_topology, error, fail_attempts, next_attempt, next_send, topology
from support.fake_server import ChangeProgress, FakeCluster, Fault, fake_cluster

from ringhold import (
    AddNodes,
    AsyncClient,
    ChangeRefused,
    Client,
    ClusterChange,
    CordonNode,
    DecommissionNode,
    InDoubt,
    InvalidRequest,
    Move,
    NodeLoad,
    PlannedMove,
    RaiseFeatureLevel,
    RecommissionNode,
    RemoveNode,
    SetReplicationFactor,
    TimedOut,
    Unavailable,
    UncordonNode,
)
from ringhold.api.client._core.calls import AttemptFailed, Fail, Finish, ResponseReceived, Sleep, SleepEnded
from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.core.wire.changes import OPERATIONS_MAX, check_change
from ringhold.ring.topology import NODES_MAX, REPLICATION_FACTOR_MAX

TOPOLOGY = cluster_pb2.TopologyRequest
PLANNED = cluster_pb2.ChangeResponse(
    moves=[
        cluster_pb2.PlannedMove(adding=["node-2"], removing=["node-1"], bytes=10),
        cluster_pb2.PlannedMove(partition=0, adding=["node-2", "node-3"], bytes=20),
    ],
    loads=[
        cluster_pb2.NodeLoad(
            name="node-1",
            host="h",
            zone="z",
            replicas_before=9,
            replicas_after=8,
            leaders_before=7,
            leaders_after=6,
            bytes_before=5,
            bytes_after=4,
        )
    ],
    bytes=30,
    seconds=1.5,
    warnings=["two replicas share a host"],
)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        running.planned = PLANNED
        yield running


@pytest.fixture
def client(cluster: FakeCluster) -> Iterator[Client]:
    with Client(cluster.endpoints, timeout=5) as opened:
        yield opened


def sent(cluster: FakeCluster) -> list[tuple[list[tuple[str, object]], bool]]:
    """Returns the operations of each change that reached a node, and whether it was a dry run."""
    return [
        ([(kind := str(each.WhichOneof("kind")), getattr(each, kind)) for each in call.request.operations], dry_run)
        for call in cluster.calls_of("Change")
        for dry_run in [call.request.dry_run]
    ]


def test_a_change_returns_the_moves(client: Client, cluster: FakeCluster) -> None:
    """The partition None is the system group."""
    assert client.admin.change(DecommissionNode("node-1")) == ClusterChange(
        epoch=2,
        moves=(
            PlannedMove(None, ("node-2",), ("node-1",), 10),
            PlannedMove(0, ("node-2", "node-3"), (), 20),
        ),
        loads=(NodeLoad("node-1", "h", "z", 9, 8, 7, 6, 5, 4),),
        bytes=30,
        seconds=1.5,
        warnings=("two replicas share a host",),
    )


def test_the_operations_of_a_change_are_sent_together(client: Client, cluster: FakeCluster) -> None:
    """All of them take effect, or none."""
    client.admin.change(DecommissionNode("node-1"), CordonNode("node-1"), SetReplicationFactor(2))
    operations: list[tuple[str, object]] = [("decommission", "node-1"), ("cordon", "node-1"), ("replication_factor", 2)]
    assert sent(cluster) == [(operations, False)]
    assert (cluster.cordoned, cluster.replication_factor) == ({"node-1"}, 2)
    with pytest.raises(InvalidRequest, match="node-9"):
        client.admin.change(SetReplicationFactor(3), UncordonNode("node-9"))
    assert cluster.replication_factor == 2


def test_each_operation_has_a_method(client: Client, cluster: FakeCluster) -> None:
    """It sends a change with this operation, which is not a dry run."""
    cluster.dead.add("node-3")
    client.admin.decommission("node-1")
    client.admin.recommission("node-1")
    client.admin.cordon("node-1")
    client.admin.uncordon("node-1")
    client.admin.set_replication_factor(5)
    client.admin.remove_node("node-3")
    assert sent(cluster) == [
        ([("decommission", "node-1")], False),
        ([("recommission", "node-1")], False),
        ([("cordon", "node-1")], False),
        ([("uncordon", "node-1")], False),
        ([("replication_factor", 5)], False),
        ([("remove", "node-3")], False),
    ]


async def test_async_client_has_the_same_methods(cluster: FakeCluster) -> None:
    """They send the same requests."""
    cluster.dead.add("node-3")
    async with AsyncClient(cluster.endpoints, timeout=5) as client:
        changed = await client.admin.change(DecommissionNode("node-1"), dry_run=True)
        assert (changed.epoch, changed.bytes) == (1, 30)
        await client.admin.plan(add=1)
        await client.admin.decommission("node-1")
        await client.admin.recommission("node-1")
        await client.admin.cordon("node-1")
        await client.admin.uncordon("node-1")
        await client.admin.set_replication_factor(5)
        await client.admin.remove_node("node-3")
    assert [(operations[0][0], dry_run) for operations, dry_run in sent(cluster)] == [
        ("decommission", True),
        ("add_nodes", True),
        ("decommission", False),
        ("recommission", False),
        ("cordon", False),
        ("uncordon", False),
        ("replication_factor", False),
        ("remove", False),
    ]


def test_a_plan_is_a_dry_run(client: Client, cluster: FakeCluster) -> None:
    """It accepts one name or several."""
    planned = client.admin.plan(add=2, remove=["node-3"], decommission="node-1", replication_factor=5)
    assert planned.epoch == 1
    operations = [("add_nodes", 2), ("remove", "node-3"), ("decommission", "node-1"), ("replication_factor", 5)]
    assert sent(cluster) == [(operations, True)]
    assert (cluster.states, cluster.replication_factor) == ({}, 1)


def test_status_returns_the_moves(client: Client, cluster: FakeCluster) -> None:
    """It also returns whether the topology is settled, the replication factor, and which nodes are cordoned."""
    quiet = client.admin.status()
    assert (quiet.is_settled, quiet.moves, quiet.replication_factor) == (True, (), 1)
    client.admin.cordon("node-2")
    copying = cluster_pb2.Move(
        partition=0, adding=["a"], removing=["b"], step=cluster_pb2.MOVE_STEP_COPYING, bytes_done=1, bytes_total=2
    )
    cluster.progress.append(ChangeProgress([copying, cluster_pb2.Move(step=cluster_pb2.MOVE_STEP_WAITING)]))
    client.admin.status()
    busy = client.admin.status()
    assert busy.moves == (Move(0, ("a",), ("b",), "COPYING", 1, 2), Move(None, (), (), "WAITING"))
    assert not busy.is_settled
    assert [each.node.cordoned for each in busy.nodes] == [False, True, False]


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda client: client.admin.change(), "no operations"),
        (lambda client: client.admin.plan(), "no operations"),
        (lambda client: client.admin.decommission(""), "the name of a node is missing"),
        (lambda client: client.admin.plan(remove=["a", ""]), "the name of a node is missing"),
        (lambda client: client.admin.recommission("x" * 257), "xxx' is not a valid node name"),
        (lambda client: client.admin.cordon("\udcff"), "is not a valid node name"),
        (lambda client: client.admin.uncordon("a\nb"), "is not a valid node name"),
        (lambda client: client.admin.set_replication_factor(0), "from 1 to 9, not 0"),
        (lambda client: client.admin.set_replication_factor(REPLICATION_FACTOR_MAX + 1), "from 1 to 9, not 10"),
        (lambda client: client.admin.plan(replication_factor=2**40), "from 1 to 9"),
        (lambda client: client.admin.plan(add=-1), "from 1 to 4096 nodes"),
        (lambda client: client.admin.plan(add=NODES_MAX + 1), "from 1 to 4096 nodes"),
        (lambda client: client.admin.change(AddNodes(1)), "only in a dry run"),
        (
            lambda client: client.admin.change(AddNodes(1), AddNodes(1), dry_run=True),
            "at most one operation that adds nodes",
        ),
        (
            lambda client: client.admin.plan(remove="a", decommission="a"),
            "conflicting operations for a: decommission and remove",
        ),
        (
            lambda client: client.admin.change(DecommissionNode("a"), RecommissionNode("a")),
            "a: decommission and recommission",
        ),
        (lambda client: client.admin.change(CordonNode("a"), UncordonNode("a")), "a: cordon and uncordon"),
        (lambda client: client.admin.change(RemoveNode("a"), CordonNode("a")), "a: cordon and remove"),
        (lambda client: client.admin.change(SetReplicationFactor(3), SetReplicationFactor(5)), "factors: 3 and 5"),
        (lambda client: client.admin.change(CordonNode("a"), RaiseFeatureLevel()), "has no other operations"),
        (
            lambda client: client.admin.change(*[RecommissionNode("a")] * (OPERATIONS_MAX + 1)),
            "at most 1000 operations",
        ),
    ],
)
def test_an_invalid_change_is_refused_before_it_is_sent(
    client: Client, cluster: FakeCluster, call: Callable[[Client], object], words: str
) -> None:
    """The reason is CHANGE_INVALID."""
    with pytest.raises(InvalidRequest, match=words) as caught:
        call(client)
    assert caught.value.reason == "CHANGE_INVALID"
    assert cluster.calls == []


def test_compatible_operations_are_accepted(client: Client, cluster: FakeCluster) -> None:
    """The same operation twice, and operations for different nodes, do not conflict."""
    client.admin.change(CordonNode("node-1"), CordonNode("node-1"), RecommissionNode("node-1"), UncordonNode("node-2"))
    client.admin.change(SetReplicationFactor(3), SetReplicationFactor(3))
    assert (cluster.cordoned, cluster.replication_factor) == ({"node-1"}, 3)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.admin.decommission(7),
        lambda client: client.admin.decommission(None),
        lambda client: client.admin.recommission(b"node-1"),
        lambda client: client.admin.set_replication_factor("5"),
        lambda client: client.admin.set_replication_factor(True),
        lambda client: client.admin.plan(add=1.5),
        lambda client: client.admin.change("decommission"),
    ],
)
def test_arguments_of_the_wrong_type_are_refused(
    client: Any, cluster: FakeCluster, call: Callable[[Any], object]
) -> None:
    """Nothing is converted silently."""
    with pytest.raises(TypeError):
        call(client)
    assert cluster.calls == []


def test_an_unknown_operation_is_invalid() -> None:
    """A newer client may send one. The whole change is refused."""
    newer = cluster_pb2.ClusterOperation.FromString(b"\xc2\x0c\x01x")
    with pytest.raises(InvalidRequest, match="does not know"):
        check_change(cluster_pb2.ChangeRequest(operations=[cluster_pb2.ClusterOperation(recommission="a"), newer]))


def test_refusals_of_a_node_are_raised(client: Client, cluster: FakeCluster) -> None:
    """An unknown node is an InvalidRequest. A change that the cluster does not allow is ChangeRefused."""
    with pytest.raises(InvalidRequest, match="no node is named node-9") as unknown:
        client.admin.decommission("node-9")
    assert (unknown.value.reason, unknown.value.details) == ("NODE_UNKNOWN", {"node": "node-9"})
    with pytest.raises(ChangeRefused, match="alive") as refused:
        client.admin.remove_node("node-1")
    assert refused.value.reason == "CHANGE_REFUSED"
    with pytest.raises(ChangeRefused, match="no node would be left"):
        client.admin.change(*(DecommissionNode(f"node-{number}") for number in (1, 2, 3)))
    assert len(cluster.calls_of("Change")) == 3


@pytest.mark.parametrize("applied", [False, True])
def test_a_change_without_an_answer_is_retried(client: Client, cluster: FakeCluster, *, applied: bool) -> None:
    """Operations are idempotent, so the retry succeeds whether the first attempt was applied or not."""
    cluster.faults.append(Fault("Change", applied=applied))
    assert client.admin.decommission("node-1").epoch == 2
    assert len(cluster.calls_of("Change")) == 2


def test_a_change_is_retried_while_there_is_no_leader(client: Client, cluster: FakeCluster) -> None:
    """After the deadline the error is Unavailable, because nothing was changed."""
    refusal = error_for("NO_QUORUM", "the system group has no leader", {"needed": "2", "alive": "1"})
    cluster.faults.append(Fault("Change", times=2, error=refusal))
    assert client.admin.decommission("node-1").epoch == 2
    cluster.faults.append(Fault("Change", times=1_000, error=refusal))
    with pytest.raises(Unavailable, match="no leader") as caught:
        client.admin.decommission("node-2", timeout=0.3)
    assert caught.value.reason == "NO_QUORUM"


def test_a_change_without_any_answer_has_an_unknown_outcome() -> None:
    """The error says that the change can be repeated safely. A dry run has only timed out."""
    core = core_with_topology()
    for operations, dry_run, kind in (
        ([DecommissionNode("a")], False, InDoubt),
        ([DecommissionNode("a")], True, TimedOut),
    ):
        call = core.change(operations, dry_run, None)
        asked, end = fail_attempts(call, call.start(0.0), error("NO_ANSWER"))
        assert isinstance(end, Fail)
        assert type(end.error) is kind
        assert len(asked) > 1
        assert ("can be repeated safely" in str(end.error)) is not dry_run


def test_a_refusal_after_an_unanswered_attempt_is_not_final() -> None:
    """The first attempt may have been applied, and may be the reason for the refusal."""
    core = core_with_topology()
    call = core.change([RemoveNode("a")], False, None)
    next_send(call, call.start(0.0), 0.0)
    assert isinstance(next_send(call, call.handle(AttemptFailed(error("CONNECTION_LOST")), 0.0), 0.0).request, TOPOLOGY)
    next_send(call, call.handle(ResponseReceived(topology()), 0.0), 0.0)
    end = call.handle(AttemptFailed(error("NODE_UNKNOWN")), 0.0)
    assert isinstance(end, Fail)
    assert isinstance(end.error, InDoubt)
    assert "why NODE_UNKNOWN" in str(end.error)
    assert end.error.request_id == b""


def test_a_refusal_after_refused_attempts_is_final() -> None:
    """None of the attempts was applied."""
    core = core_with_topology()
    call = core.change([RemoveNode("a")], False, None)
    effect = call.handle(AttemptFailed(error("NO_QUORUM")), 0.0) if call.start(0.0) else None
    assert isinstance(effect, Sleep)
    next_attempt(call, call.handle(SleepEnded(), 0.1), 0.1)
    end = call.handle(AttemptFailed(error("CHANGE_REFUSED")), 0.1)
    assert isinstance(end, Fail)
    assert isinstance(end.error, ChangeRefused)


@pytest.mark.parametrize(("timeout_s", "attempt_s"), [(3.0, 3.0), (9.0, 3.0), (60.0, 20.0)])
@pytest.mark.parametrize("dry_run", [False, True])
def test_an_attempt_has_a_third_of_a_long_deadline(timeout_s: float, attempt_s: float, *, dry_run: bool) -> None:
    """Computing the placement of thousands of partitions takes time."""
    call = core_with_topology().change([SetReplicationFactor(5)], dry_run, timeout_s)
    send = next_send(call, call.start(0.0), 0.0)
    assert min(send.timeout_s, send.silence_s) == pytest.approx(attempt_s)


def test_the_topology_is_requested_after_a_change() -> None:
    """The epoch in the response is newer than the known one."""
    core = core_with_topology()
    call = core.change([DecommissionNode("a")], False, None)
    next_send(call, call.start(0.0), 0.0)
    assert isinstance(call.handle(ResponseReceived(cluster_pb2.ChangeResponse(epoch=2)), 0.0), Finish)
    later = core.get(b"k", None)
    assert isinstance(next_send(later, later.start(5.0), 5.0).request, TOPOLOGY)
