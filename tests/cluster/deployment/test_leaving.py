"""Real nodes that get SIGTERM from Kubernetes: the StatefulSet decides whether they restart or leave the cluster."""

import json
import signal
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest
from support.fake_kubernetes import FakeKubernetes, fake_kubernetes, status
from support.nodes import FEW_PARTITIONS, NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.ports import free_ports
from support.stopped_nodes import write_to

from ringhold import ChangeRefused, Client, RemoveNode, Set
from ringhold.node.state.datadir.directory import IDENTITY_FILE, DataDirectory, Identity
from ringhold.node.state.own_records.topology_store import TOPOLOGY_KEY, stored_topology
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.opening import open_engine
from ringhold.ring.changes import remove

pytestmark = pytest.mark.long

KEYS = [b"%d" % number for number in range(100)]
LEAVE_S = 90.0
SET = "node"
"""The names of node-1, node-2 and node-3 without their ordinals."""


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeKubernetes]:
    with fake_kubernetes(tmp_path / "account") as server:
        server.scale(3, SET, start=1)
        yield server


@pytest.fixture
def pods(tmp_path: Path, fake: FakeKubernetes) -> Iterator[Sequence[NodeProcess]]:
    """Three nodes that use the API server."""
    with running_nodes(kubernetes_nodes(fake, tmp_path / "pods", 3)) as nodes:
        yield nodes


def kubernetes_nodes(fake: FakeKubernetes, folder: Path, count: int, **variables: str) -> Sequence[NodeProcess]:
    """Nodes that use the API server. The StatefulSet has as many replicas."""
    fake.scale(count, SET, start=1)
    partitions = FEW_PARTITIONS if count <= 4 else ()  # each node must get several replicas
    nodes = node_processes(folder, count, [*fake.arguments, *partitions])
    for node in nodes:
        node.environment = {**fake.variables, **variables}
    return nodes


def identity_of(node: NodeProcess) -> Identity:
    folder = DataDirectory(node.data_dir)
    try:
        identity = folder.identity()
        assert identity is not None
        return identity
    finally:
        folder.close()


def test_a_pod_within_the_replicas_restarts(fake: FakeKubernetes, pods: Sequence[NodeProcess]) -> None:
    """The node drains, exits with 0, and restarts with the same id."""
    node = pods[2]
    assert node.terminate() == 0
    before = identity_of(node)
    assert not before.left
    assert len(fake.paths) == 2  # the StatefulSet and the namespace
    assert "node_stopping node=node-3 action=restart" in node.output
    node.start()
    node.wait_until_ready()
    assert node.terminate() == 0
    assert identity_of(node).node_id == before.node_id


@pytest.mark.exhaustive
def test_a_pod_without_permission_restarts(fake: FakeKubernetes, pods: Sequence[NodeProcess]) -> None:
    """Without permission to read the StatefulSet the node only restarts, and it logs the reason."""
    fake.permanent_failure = status(403)
    node = pods[2]
    assert node.terminate() == 0
    assert not identity_of(node).left
    assert "warning node stop_action_unknown" in node.output
    assert "403" in node.output


@pytest.mark.exhaustive
def test_a_pod_without_permission_waits_until_its_account_is_gone(
    fake: FakeKubernetes, pods: Sequence[NodeProcess]
) -> None:
    """Beside a dead pod it keeps serving, unless the refusals turn out to be an uninstall."""
    staying, stopping, dead = pods
    fake.permanent_failure = status(403)
    dead.kill()
    stopping.signal(signal.SIGTERM)
    wait_until(lambda: "stop_waits_for_quorum" in stopping.output, "the pod waits")
    with Client(staying.grpc) as client:
        for key in KEYS:
            client.set(key, b"v")
    fake.permanent_failure = status(401)
    assert stopping.wait(LEAVE_S) == 0
    assert "stop_costs_quorum" in stopping.output


@pytest.mark.exhaustive
def test_scaled_down_pods_leave_and_return_as_new_nodes(fake: FakeKubernetes, tmp_path: Path) -> None:
    """Scaling from seven to three nodes in one step loses no record. Scaling up again creates new nodes."""
    with running_nodes(kubernetes_nodes(fake, tmp_path / "pods", 7)) as pods:
        stay, leave = pods[:3], pods[3:]
        with Client([node.grpc for node in stay]) as client:
            for key in KEYS:
                client.set(key, b"v")
            former = [identity["node_id"] for identity in map(read_identity, leave)]
            fake.scale(3, SET)
            for node in leave:
                node.signal(signal.SIGTERM)
            wait_until(lambda: not any(node.is_running for node in leave), "four nodes have left", LEAVE_S)
            assert [node.wait() for node in leave] == [0] * 4
            assert all(identity_of(node).left for node in leave)
            assert {client.get(key).value for key in KEYS} == {b"v"}
            wait_until(lambda: states_of(client) == dict.fromkeys(names(stay), "NORMAL"), "three nodes are left")
            fake.scale(7, SET)
            for node in leave:
                node.start()
            for node in leave:
                node.wait_until_ready()
            all_normal = dict.fromkeys(names(pods), "NORMAL")
            wait_until(lambda: states_of(client) == all_normal, "all nodes have replicas", LEAVE_S)
            assert not {node["node_id"] for node in map(read_identity, leave)}.intersection(former)


@pytest.mark.exhaustive
def test_pods_serve_until_the_replication_factor_lets_them_go(
    fake: FakeKubernetes, pods: Sequence[NodeProcess]
) -> None:
    """The last pod then restarts without an answer from its seeds, but only while its StatefulSet has no other."""
    last, *surplus = pods
    with Client(last.grpc, timeout=60) as client:
        fake.scale(1, SET)
        for node in surplus:
            node.signal(signal.SIGTERM)
            wait_until(lambda: "decommission_refused" in node.output, "the pod is refused")  # noqa: B023
        client.set("key", "value")
        status = client.admin.status()
        assert status.health == "DEGRADED"
        assert {each.reason: each.message for each in status.problems}["DECOMMISSION_REFUSED"].endswith("2, node-3")
        assert ["\nringhold_decommission_refused 1" in metrics_of(node) for node in pods] == [False, True, True]
        client.admin.set_replication_factor(1)
        assert [node.wait(LEAVE_S) for node in surplus] == [0, 0]
        assert last.terminate() == 0
        fake.scale(3, SET)
        last.start()
        wait_until(lambda: "no seed has answered" in last.output, "the pod waits")
        assert not last.is_ready()
        fake.scale(1, SET)
        assert client.get("key").value == b"value"


@pytest.mark.exhaustive
def test_a_lone_survivor_scales_up_again(fake: FakeKubernetes, pods: Sequence[NodeProcess]) -> None:
    """As after the grace period of a refused scale-down, and again if it restarts as the only pod."""
    last, *killed = pods
    fake.scale(1, SET)
    for node in killed:
        node.kill()
    wait_until(lambda: "stateful_set_scaled before=1 replicas=3" in last.output, "it has scaled up", LEAVE_S)
    last.kill()
    fake.scale(1, SET)
    last.start()
    wait_until(lambda: fake.sets[SET]["spec"]["replicas"] == 3, "it has scaled up again", LEAVE_S)


def names(nodes: Sequence[NodeProcess]) -> list[str]:
    return [node.name for node in nodes]


def states_of(client: Client) -> dict[str, str]:
    """The states of all members, by name."""
    return {node.name: node.state for node in client.admin.topology().nodes if node.state != "REMOVED"}


def read_identity(node: NodeProcess) -> dict[str, str]:
    """The identity of a node, which may be running."""
    identity: dict[str, str] = json.loads((node.data_dir / IDENTITY_FILE).read_bytes())["identity"]
    return identity


@pytest.fixture(params=[1_000])
def slow(fake: FakeKubernetes, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Sequence[NodeProcess]]:
    """Four nodes with half a megabyte of records. By default, moving these takes minutes."""
    throttled = {"RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": str(request.param)}
    with running_nodes(kubernetes_nodes(fake, tmp_path / "pods", 4, **throttled)) as nodes:
        with Client([node.grpc for node in nodes]) as client:
            for key in KEYS:
                client.set(key, b"v" * 5_000)
        yield nodes


@pytest.mark.exhaustive
def test_scaling_up_recommissions_a_leaving_pod(fake: FakeKubernetes, slow: Sequence[NodeProcess]) -> None:
    """The node stays ready while it leaves. When the StatefulSet grows again, it is recommissioned and restarts."""
    node = slow[3]
    fake.scale(3, SET)
    node.signal(signal.SIGTERM)
    with Client([slow[0].grpc]) as client:
        wait_until(lambda: states_of(client)["node-4"] == "LEAVING", "it leaves")
        assert node.is_ready()
        with Client([node.grpc]) as through_it:
            through_it.set(b"k", b"v")
            assert through_it.get(b"k").value == b"v"
        fake.scale(4, SET)
        assert node.wait() == 0
        assert states_of(client)["node-4"] in {"JOINING", "NORMAL"}
    assert "decommission_cancelled node=node-4" in node.output
    assert not identity_of(node).left
    node.start()
    node.wait_until_ready()


@pytest.mark.exhaustive
def test_a_node_stops_as_a_member_if_a_removal_cancels_its_leaving(tmp_path: Path) -> None:
    """It first serves until the replicas of the removed node are rebuilt, so no partition loses its quorum."""
    first, second, dead, leaving = nodes = node_processes(tmp_path, 4, [*FEW_PARTITIONS, "--on-sigterm", "leave"])
    with running_nodes(nodes), Client([first.grpc, second.grpc], timeout=60) as client:
        for key in KEYS:
            client.set(key, key)
        dead.kill()
        wait_until(lambda: "DEAD" in {each.liveness for each in client.admin.topology().nodes}, "the node is dead")
        leaving.signal(signal.SIGTERM)
        wait_until(lambda: states_of(client)[leaving.name] == "LEAVING", "it leaves")

        def is_removed() -> bool:
            with suppress(ChangeRefused):  # while a moving partition changes its leader
                client.admin.change(RemoveNode(dead.name))
            return dead.name not in states_of(client)

        wait_until(is_removed, "the dead node is removed")
        assert leaving.wait(LEAVE_S) == 0
        assert f"decommission_cancelled node={leaving.name}" in leaving.output
        assert not identity_of(leaving).left
        assert [client.get(key).value for key in KEYS] == KEYS
        first.kill()  # a SIGTERM would ask for a decommission
        second.kill()


@pytest.mark.exhaustive
def test_a_second_sigterm_stops_a_leaving_pod(fake: FakeKubernetes, slow: Sequence[NodeProcess]) -> None:
    """The second SIGTERM stops the node at once. Its decommission continues without it."""
    node = slow[3]
    fake.scale(3, SET)
    node.signal(signal.SIGTERM)
    with Client([slow[0].grpc]) as client:
        wait_until(lambda: states_of(client)["node-4"] == "LEAVING", "it leaves")
        assert node.terminate() == 0
        assert not identity_of(node).left
        assert states_of(client)["node-4"] == "LEAVING"


@pytest.mark.exhaustive
def test_a_leaving_pod_stops_with_its_deleted_set(fake: FakeKubernetes, slow: Sequence[NodeProcess]) -> None:
    """It goes on while the other pods run, as they do after `--cascade=orphan`."""
    *kept, node = slow
    fake.scale(3, SET)
    node.signal(signal.SIGTERM)
    with Client([kept[0].grpc]) as client:
        wait_until(lambda: states_of(client)["node-4"] == "LEAVING", "it leaves")
    fake.sets.clear()
    asked = len(fake.paths)
    wait_until(lambda: len(fake.paths) >= asked + 2, "it has asked again after the first 404")
    assert "node_stopping" not in node.output
    assert [each.terminate() for each in kept] == [0, 0, 0]
    assert node.wait() == 0
    assert not identity_of(node).left


@pytest.fixture
def four(tmp_path: Path) -> Iterator[Sequence[NodeProcess]]:
    """Four nodes without an API server."""
    with running_nodes(node_processes(tmp_path / "four", 4, FEW_PARTITIONS)) as nodes:
        yield nodes


@pytest.mark.exhaustive
@pytest.mark.parametrize("slow", [100_000], indirect=True)
def test_the_decommission_of_a_killed_pod_completes(fake: FakeKubernetes, slow: Sequence[NodeProcess]) -> None:
    """The other nodes complete the decommission. When the node starts again, it exits; the next start is a new node."""
    node, rest = slow[3], slow[:3]
    fake.scale(3, SET)
    node.signal(signal.SIGTERM)
    with Client([each.grpc for each in rest]) as client:
        wait_until(lambda: states_of(client)["node-4"] == "LEAVING", "it leaves")
        node.kill()
        wait_until(lambda: states_of(client) == dict.fromkeys(names(rest), "NORMAL"), "it is removed", LEAVE_S)
        assert {client.get(key).value for key in KEYS} == {b"v" * 5_000}
        check_node_exits(node)
        fake.scale(4, SET)
        node.start()
        node.wait_until_ready()
        wait_until(lambda: states_of(client).keys() == set(names(slow)), "it has joined again")


def check_node_exits(node: NodeProcess) -> None:
    """Check that a removed node exits with 0 when it is started."""
    assert not identity_of(node).left
    node.start()
    assert node.wait() == 0
    assert "node_removed" in node.output
    assert "the cluster has removed this node" in node.output.splitlines()[-1]
    assert identity_of(node).left


def test_a_node_that_was_removed_while_down_exits(four: Sequence[NodeProcess]) -> None:
    """The node exits as soon as it has received the current topology."""
    node, rest = four[3], four[:3]
    node.kill()
    with Client([each.grpc for each in rest]) as client:
        wait_until(lambda: is_removed(client, "node-4"), "the leader sees the node as dead")
        client.admin.remove_node("node-4")
        wait_until(lambda: states_of(client).keys() == set(names(rest)), "it is removed")
    check_node_exits(node)


@pytest.mark.exhaustive
def test_a_node_that_a_partition_needs_is_not_replaced(tmp_path: Path) -> None:
    """Not by a plan, and not by a new node with its name. It returns with its data."""
    with running_nodes(node_processes(tmp_path, 3, ["--replication-factor", "1", "--partitions", "8"])) as nodes:
        with Client([each.grpc for each in nodes], timeout=60) as client:
            keys = [b"%d" % number for number in range(30)]
            client.batch([Set(key, "v") for key in keys])
            holders = Counter(name for partition in client.admin.topology().partitions for name in partition.replicas)
        # It has no replica of the system group.
        lost = next(node for node in nodes if f"\nringhold_replicas {holders[node.name]}" in metrics_of(node))
        others = [node for node in nodes if node is not lost]
        lost.kill()
        grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
        namesake = NodeProcess(lost.name, grpc, http, tmp_path / "new", ["--seeds", others[0].http])
        namesake.start()
        try:
            wait_until(
                lambda: any("node_replacement_postponed" in each.output for each in others), "the new node waits"
            )
        finally:
            namesake.kill()
        with Client([each.grpc for each in others], timeout=60) as client:
            with pytest.raises(ChangeRefused, match="would never have a majority again"):
                client.admin.change(RemoveNode(lost.name), dry_run=True)
            lost.start()
            lost.wait_until_ready()
            assert all(client.get(key).value == b"v" for key in keys)


@pytest.mark.exhaustive
def test_a_decommissioned_node_exits(four: Sequence[NodeProcess]) -> None:
    """When its last replica has moved, the node exits with 0 without a signal."""
    node = four[3]
    with Client([four[0].grpc]) as client:
        client.admin.decommission("node-4")
    assert node.wait(LEAVE_S) == 0
    assert identity_of(node).left


def is_removed(client: Client, name: str) -> bool:
    """Whether the node could be removed. This is refused while it may be alive."""
    try:
        client.admin.remove_node(name)
    except ChangeRefused:
        return False
    return True


@pytest.mark.exhaustive
def test_scaling_to_zero_keeps_all_records(fake: FakeKubernetes, pods: Sequence[NodeProcess]) -> None:
    """Scaling to zero only stops the nodes. They return with all records."""
    with Client([node.grpc for node in pods]) as client:
        client.set(b"k", b"v")
    fake.scale(0, SET)
    for node in pods:
        node.signal(signal.SIGTERM)
    assert [node.wait() for node in pods] == [0, 0, 0]
    assert not any(identity_of(node).left for node in pods)
    fake.scale(3, SET)
    for node in pods:
        node.start()
    for node in pods:
        node.wait_until_ready()
    with Client([pods[0].grpc]) as client:
        assert client.get(b"k").value == b"v"


def remove_on_disk(node: NodeProcess) -> None:
    """Change the stored topology, as if the node had been killed right after its removal."""
    identity = identity_of(node)
    engine = open_engine(identity.engine, node.data_dir / "engine")
    topology = stored_topology(engine, TOPOLOGY_KEY)
    engine.close()
    assert topology is not None
    with write_to(node.data_dir / "engine", identity.engine) as (_, batch):
        batch.put(TOPOLOGY_KEY, add_checksum(remove(topology, identity.node_id).to_json()))


@pytest.mark.exhaustive
def test_a_removed_node_restarts_as_a_new_node(three: Sequence[NodeProcess]) -> None:
    """The node exits with 0 without a signal. Its next start has a new id and no data."""
    node = three[2]
    with Client([each.grpc for each in three]) as client:
        client.set(b"k", b"v")
    node.kill()
    former = identity_of(node)
    remove_on_disk(node)
    node.start()
    assert node.wait() == 0
    assert "node_removed node=node-3" in node.output
    assert identity_of(node).left
    node.start()
    wait_until(lambda: "data_folder_reused removed_node=" in node.output, "it is a new node")
    wait_until(lambda: node.http_status("/health/live") == 200, "it lives")
    node.kill()
    fresh = identity_of(node)
    assert fresh.node_id != former.node_id
    assert (fresh.former, fresh.cluster_id, fresh.generation) == (former.node_id, "", 1)
    assert (node.data_dir / f"engine.left-{former.generation + 1}").is_dir()
