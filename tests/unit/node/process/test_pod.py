"""What a node does as a pod: it finds its zone, starts the pods of missing members, and deletes an old engine."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.fake_kubernetes import FakeKubernetes, body, fake_kubernetes, status
from support.ring_nodes import node_record

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.shutdown.kubernetes import ApiRefused
from ringhold.node.base.shutdown.policy import StatefulSet
from ringhold.node.config import NodeConfig
from ringhold.node.process.pod import (
    MISSING_CHECKS_MIN,
    MissingPods,
    delete_old_engine,
    reason_to_keep,
    replicas_needed,
    stateful_set_api,
    with_zone,
)
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.own_records.topology_store import TOPOLOGY_KEY
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.ring.changes import decommission, with_replication_factor
from ringhold.ring.placement import initial_topology

FIVE = initial_topology("c", "id", 32, 3, [node_record(str(number), zone="stored") for number in range(5)])
"""The nodes are called name-0 to name-4, and run on the machines 0 to 4."""


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeKubernetes]:
    with fake_kubernetes(tmp_path / "account") as server:
        server.scale(3, "name")
        server.endpoints["peers"] = [{"nodeName": "m", "zone": "east"}, {"nodeName": "plain"}]
        yield server


def config_of(fake: FakeKubernetes, **settings: str) -> NodeConfig:
    pod = {"name": "name-0", "host": "m", "on_sigterm": "kubernetes", "peers_service": "peers", **settings}
    return NodeConfig(data_dir="/data", kubernetes_api=fake.url, kubernetes_account=fake.account, **pod)


async def zone_of(config: NodeConfig, *, is_new: bool = False) -> str:
    engine = {} if is_new else {TOPOLOGY_KEY: add_checksum(FIVE.to_json())}
    return (await with_zone(config, SimpleNamespace(engine=engine, identity=SimpleNamespace(node_id="0")))).zone


async def test_a_pod_has_the_zone_of_its_machine(fake: FakeKubernetes) -> None:
    """It asks until the Service has it, and not at all if it has a zone or is on the same machine as before."""
    assert await zone_of(config_of(fake, zone="given")) == "given"
    assert await zone_of(config_of(fake, host="0")) == "stored"
    assert fake.paths == []
    fake.failures = [body(b'{"items": []}')]
    assert await zone_of(config_of(fake), is_new=True) == "east"
    assert await zone_of(config_of(fake)) == "east"
    assert await zone_of(config_of(fake, host="plain"), is_new=True) == ""


async def test_a_pod_without_an_answer_keeps_its_zone(fake: FakeKubernetes) -> None:
    """Another zone would move replicas."""
    for failure in (status(403), body(b'{"items": [1]}'), body(b"[]")):
        fake.permanent_failure = failure
        assert await zone_of(config_of(fake)) == "stored"
    assert await zone_of(config_of(fake), is_new=True) == ""


def test_a_stateful_set_needs_pods_for_members_that_are_down() -> None:
    """Not if it stops, and not for a node whose decommission the others can complete."""
    one_leaves = decommission(FIVE, "4")
    both_leave = decommission(one_leaves, "3")
    for topology, down, found, needed in [
        (FIVE, {"3", "4"}, StatefulSet(3), 5),
        (FIVE, {"3"}, StatefulSet(3), 4),
        (FIVE, {"1"}, StatefulSet(3), 3),
        (FIVE, {"0", "4"}, StatefulSet(3, start=1), 4),
        (FIVE, {"3", "4"}, StatefulSet(0), 0),
        (FIVE, {"3", "4"}, StatefulSet(3, is_deleted=True), 3),
        (one_leaves, {"4"}, StatefulSet(4), 4),
        (both_leave, {"3", "4"}, StatefulSet(3), 5),
    ]:
        assert replicas_needed(topology, down, "name-2", found) == needed
    assert replicas_needed(FIVE, {"3", "4"}, "other-0", StatefulSet(3)) == 3


def test_a_stateful_set_needs_no_pods_for_members_in_another_namespace() -> None:
    """Such a pod would replace the member of its name, which may only be restarting."""
    nodes = [
        replace(node, grpc_address=f"{node.name}.peers.{'new' if node.id == '4' else 'old'}:1") for node in FIVE.nodes
    ]
    assert replicas_needed(replace(FIVE, nodes=tuple(nodes)), {"3", "4"}, "name-2", StatefulSet(3)) == 4


async def test_a_pod_scales_its_stateful_set_to_the_cluster(fake: FakeKubernetes) -> None:
    """Only after several checks, and not if somebody has scaled it in the meantime."""
    events, api = [], stateful_set_api(config_of(fake), BootClock())
    pods = MissingPods(api=api, pod="name-0", warn=lambda event, **_: events.append(event))
    for _ in range(MISSING_CHECKS_MIN):
        assert fake.paths == []
        await pods.check(FIVE, {"1", "2"}.__contains__)
    found = await api.fetch()
    assert (found.replicas, events) == (5, ["stateful_set_scaled"])
    fake.scale(0, "name")
    with pytest.raises(ApiRefused, match="409"):
        await api.scale(found, 6)
    fake.permitted.clear()
    for _ in range(2):
        await pods.check(FIVE, {"1", "2"}.__contains__)
    assert events == ["stateful_set_scaled", "stateful_set_not_checked"]


@pytest.mark.parametrize(("factor", "replicas", "after"), [(3, 1, 5), (1, 1, 5), (3, 2, 5), (3, 3, 3), (1, 2, 2)])
async def test_a_lone_pod_scales_up_unless_it_may_have_missed_a_scale_down(fake, factor, replicas, after) -> None:
    fake.scale(replicas, "name")
    api = stateful_set_api(config_of(fake), BootClock())
    pods = MissingPods(api=api, pod="name-0", warn=lambda *_, **__: None)
    for _ in range(MISSING_CHECKS_MIN):
        await pods.check(with_replication_factor(FIVE, factor), lambda _: False, is_alone=True)
    assert (await api.fetch()).replicas == after


async def test_an_old_engine_is_deleted_once_the_new_node_has_caught_up(tmp_path: Path) -> None:
    """Until then an operator may need it."""
    folder, old = DataDirectory(tmp_path / "data"), tmp_path / "data" / "engine.left-3"
    old.mkdir()
    reasons = ["", "starting"]

    async def sleep(_: float) -> None:
        assert old.exists()

    try:
        await delete_old_engine(folder, reasons.pop, SimpleNamespace(sleep=sleep), pytest.fail)
    finally:
        folder.close()
    assert (reasons, old.exists()) == ([], False)


def test_an_old_engine_is_kept_until_its_replicas_are_rebuilt() -> None:
    """If a group has lost its majority before that, the new node counts as caught up, and the group stays moving."""
    for topology, is_kept in [(decommission(FIVE, "4"), True), (FIVE, False)]:
        node = SimpleNamespace(reason_not_caught_up=str, topology_store=SimpleNamespace(topology=topology))
        assert bool(reason_to_keep(node)) == is_kept
