"""Inspects real data folders and applies plans to them, with both engines."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from support.gossip import member
from support.stopped_nodes import (
    ENGINE_ID,
    ENTRIES,
    GROUP,
    NEW,
    OLD,
    change,
    entry_at,
    known_topology,
    make_node,
    write_to,
)

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.gossip.core.wire import encode
from ringhold.node.control.quorum_recovery.application import apply_plan, delete_plan, find_unfinished_plan, store_plan
from ringhold.node.control.quorum_recovery.inspection import (
    StoppedNode,
    UnusableDirectory,
    inspect_node,
    open_stopped_node,
)
from ringhold.node.control.quorum_recovery.planning import plan_recovery
from ringhold.node.control.quorum_recovery.plans import GroupVerdict, RecoveryPlan
from ringhold.node.control.quorum_recovery.reports import ReplicaHealth
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.own_records.known_members import load_known_members, member_key
from ringhold.node.state.own_records.reported_positions import (
    ReportedPosition,
    load_reported_positions,
    reported_position_key,
)
from ringhold.node.state.own_records.topology_store import FIRST_TOPOLOGY_KEY, TOPOLOGY_KEY, stored_topology
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.topology import load_topology
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum
from ringhold.node.state.storage.engine import Engine
from ringhold.node.state.storage.synced_position import POSITION_FILE, EnginePosition
from ringhold.ring.topology import SYSTEM_GROUP

pytestmark = pytest.mark.long


@pytest.fixture(params=["sqlite", "rocksdb"])
def engine_kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def make_plan(paths: Sequence[Path], cluster_id: str = NEW, *, restart_empty: bool = False) -> RecoveryPlan:
    with ExitStack() as stack:
        nodes = [stack.enter_context(open_stopped_node(path)) for path in paths]
        return plan_recovery([inspect_node(node) for node in nodes], cluster_id, restart_empty=restart_empty)


def apply_to(path: Path, plan: RecoveryPlan) -> None:
    with open_stopped_node(path) as node:
        asyncio.run(apply_plan(node, plan))


def test_the_surviving_node_becomes_a_new_cluster(tmp_path: Path, engine_kind: str) -> None:
    """All records that contain the cluster id or the voters are changed. Logs and votes are kept."""
    path = make_node(tmp_path / "a", engine_kind)
    plan = make_plan([path])
    assert plan.groups[GROUP].verdict is GroupVerdict.UNCERTAIN
    apply_to(path, plan)
    with open_stopped_node(path) as node:
        assert node.identity.cluster_id == node.topology.cluster_id == NEW
        assert stored_topology(node.engine, TOPOLOGY_KEY) == load_topology(node.engine) == plan.topology
        assert stored_topology(node.engine, FIRST_TOPOLOGY_KEY) == replace(known_topology(), cluster_id=NEW)
        for group in (SYSTEM_GROUP, 1, 2):
            state = load_state(node.engine, group)
            assert Configuration.decode(state.configuration).voting_nodes == ("a",)
        assert load_state(node.engine, SYSTEM_GROUP).revision == 2
        replica = next(each for each in inspect_node(node).replicas if each.group == GROUP)
        assert (replica.last_index, replica.applied_index) == (ENTRIES, 0)


def test_survivors_forget_the_past_only_of_a_node_that_has_lost_data(tmp_path: Path) -> None:
    """The plan allows for what the restored node `b` lacks. It relies on `c`, which must still prove its disk."""
    paths = [make_node(tmp_path / name, "sqlite", name) for name in "abc"]
    with write_to(paths[0] / "engine", "sqlite") as (_, batch):
        for peer in "bc":
            reported = ReportedPosition.of_own_engine(peer, 9, 1, EnginePosition(ENGINE_ID, 500))
            batch.put(reported_position_key(peer), reported.encode())
            batch.put(member_key(peer), add_checksum(encode(member(peer, generation=9))))
    change(paths[2], "sqlite", keyspace.vote_key(GROUP), b"damaged")
    (paths[1] / POSITION_FILE).unlink()
    apply_to(paths[0], make_plan(paths))
    with open_stopped_node(paths[0]) as node:
        assert load_reported_positions(node.engine).keys() == {"c"}
        known = [(each.node, each.generation) for each in load_known_members(node.engine)]
        assert known == [(member("b").node, 0), (member("c").node, 9)]


def test_a_plan_can_be_applied_again(tmp_path: Path, engine_kind: str) -> None:
    """The second time changes nothing, even if a crash happened between engine and identity."""
    path = make_node(tmp_path / "a", engine_kind)
    plan = make_plan([path])
    before = (path / "identity.json").read_bytes()
    apply_to(path, plan)
    after = (path / "identity.json").read_bytes()
    (path / "identity.json").write_bytes(before)
    with open_stopped_node(path) as node, pytest.raises(UnusableDirectory, match="apply its plan again"):
        inspect_node(node)
    for _ in range(2):
        apply_to(path, plan)
        assert (path / "identity.json").read_bytes() == after


def test_an_outdated_plan_is_refused(tmp_path: Path, engine_kind: str) -> None:
    """A node is not changed if it has run, or its engine has changed, since it was inspected."""
    started, written = (make_node(tmp_path / name, engine_kind) for name in ("started", "written"))
    plans = [make_plan([started]), make_plan([written])]
    folder = DataDirectory(started)
    folder.start_generation()
    folder.close()
    change(written, engine_kind, keyspace.log_key(GROUP, ENTRIES + 1), add_checksum(entry_at(ENTRIES + 1)))
    for path, plan in zip((started, written), plans, strict=True):
        with pytest.raises(UnusableDirectory, match="has changed since the plan was made"):
            apply_to(path, plan)
        with open_stopped_node(path) as node:
            assert node.topology.cluster_id == OLD


def test_a_plan_for_another_node_or_cluster_is_refused(tmp_path: Path) -> None:
    """The folder is not changed."""
    one, other = make_node(tmp_path / "a", "sqlite"), make_node(tmp_path / "b", "sqlite", "b")
    with pytest.raises(UnusableDirectory, match="the plan does not include name-b"):
        apply_to(other, make_plan([one]))
    other_cluster = make_plan([one], "first-id")
    apply_to(one, make_plan([one]))
    with pytest.raises(UnusableDirectory, match="the plan is for another cluster"):
        apply_to(one, other_cluster)


def test_unusable_folders_are_refused(tmp_path: Path) -> None:
    """A missing folder, one that is in use, one without an engine, and one of a node without a cluster."""
    with (
        pytest.raises(UnusableDirectory, match="is not the data directory of a node"),
        open_stopped_node(tmp_path / "absent"),
    ):
        pass
    assert not (tmp_path / "absent").exists()
    used = make_node(tmp_path / "used", "sqlite")
    holder = DataDirectory(used)
    with (
        pytest.raises(UnusableDirectory, match=r"is in use by process .* stop all nodes of the cluster first"),
        open_stopped_node(used),
    ):
        pass
    holder.close()
    for file in (used / "engine").iterdir():
        file.unlink()
    with pytest.raises(UnusableDirectory, match="the node has no data left"), open_stopped_node(used):
        pass
    new = DataDirectory(tmp_path / "new")
    new.open_identity(name="n", cluster="c", engine="sqlite")
    new.close()
    with pytest.raises(UnusableDirectory, match="has never joined a cluster"), open_stopped_node(tmp_path / "new"):
        pass


def test_a_decommissioned_node_is_refused(tmp_path: Path, engine_kind: str) -> None:
    """Its data was moved to other nodes and has changed there."""
    path = make_node(tmp_path / "left", engine_kind)
    folder = DataDirectory(path)
    folder.mark_left()
    folder.close()
    with (
        pytest.raises(UnusableDirectory, match=r"was removed from its cluster, so its data is outdated"),
        open_stopped_node(path),
    ):
        pass


def test_damaged_records_are_found(tmp_path: Path) -> None:
    """A damaged vote, log or record makes a replica GONE, a damaged state DAMAGED. The reason is reported."""
    for number, (key, health, reason) in enumerate(
        (
            (keyspace.vote_key(GROUP), ReplicaHealth.GONE, "checksum mismatch"),
            (keyspace.log_key(GROUP, 2), ReplicaHealth.GONE, "entry 2 of its log is damaged"),
            (keyspace.log_key(GROUP, ENTRIES + 3), ReplicaHealth.GONE, "its log has a gap before 8"),
            (keyspace.state_key(GROUP), ReplicaHealth.DAMAGED, "its state is damaged"),
            (keyspace.replica_key(GROUP), ReplicaHealth.GONE, "its record is damaged"),
        )
    ):
        path = make_node(tmp_path / f"{number}", "sqlite")
        is_gap = reason.startswith("its log has a gap")
        change(path, "sqlite", key, add_checksum(entry_at(9)) if is_gap else b"\x01damaged bytes")
        with open_stopped_node(path) as node:
            replica = next(each for each in inspect_node(node).replicas if each.group == GROUP)
        assert replica.health is health
        assert reason in replica.reason


def test_a_replica_without_a_vote_is_gone(tmp_path: Path) -> None:
    """Its replica record exists, so it had a vote."""
    path = make_node(tmp_path / "a", "sqlite")
    with write_to(path / "engine", "sqlite") as (_, batch):
        batch.delete(keyspace.vote_key(GROUP))
    with open_stopped_node(path) as node:
        replica = next(each for each in inspect_node(node).replicas if each.group == GROUP)
    assert (replica.health, replica.replica_id, replica.reason) == (ReplicaHealth.GONE, 0, "its vote is missing")


@pytest.mark.ci_variants("sqlite-4", "rocksdb-3")
@pytest.mark.parametrize("status", [stored.REPLICA_STATUS_INSTALLING, stored.REPLICA_STATUS_GONE])
def test_a_lost_partition_gets_a_tombstone(tmp_path: Path, engine_kind: str, status: int) -> None:
    """The tombstone has the id of the old replica. The data is kept on the disk."""
    path = make_node(tmp_path / "a", engine_kind)
    record = stored.ReplicaRecord(status=status, replica_id=4)  # type: ignore[arg-type]
    change(path, engine_kind, keyspace.replica_key(GROUP), add_checksum(record.SerializeToString()))
    plan = make_plan([path])
    assert plan.groups[GROUP].verdict is GroupVerdict.LOST
    apply_to(path, plan)
    with open_stopped_node(path) as node:
        tombstone = record_of(node)
        assert (tombstone.status, tombstone.replica_id) == (stored.REPLICA_STATUS_GONE, 4)
        assert node.engine.get(keyspace.log_key(GROUP, 1)) is not None
        assert node.topology.targets[0] == ("a",)


def test_a_lost_partition_restarts_empty(tmp_path: Path, engine_kind: str) -> None:
    """With --restart-empty the old data is deleted, and the log begins after all known entries."""
    path = make_node(tmp_path / "a", engine_kind)
    record = stored.ReplicaRecord(status=stored.REPLICA_STATUS_INSTALLING, replica_id=4)
    change(path, engine_kind, keyspace.replica_key(GROUP), add_checksum(record.SerializeToString()))
    change(path, engine_kind, keyspace.vote_key(GROUP), add_checksum(stored.HardState(term=1).SerializeToString()))
    change(path, engine_kind, keyspace.row_key(GROUP, b"half"), add_checksum(b"installed"))
    apply_to(path, make_plan([path], restart_empty=True))
    with open_stopped_node(path) as node:
        created = record_of(node)
        assert (created.status, created.replica_id) == (stored.REPLICA_STATUS_HEALTHY, ENTRIES + 1)
        assert dict(stored_records(node.engine)).keys() == {
            keyspace.state_key(GROUP),
            keyspace.vote_key(GROUP),
            keyspace.replica_key(GROUP),
        }
        state = load_state(node.engine, GROUP)
        assert (state.applied_index, state.configuration_index) == (ENTRIES + 1, ENTRIES + 1)
        assert Configuration.decode(state.configuration).replica_ids == {"a": ENTRIES + 1}


def record_of(node: StoppedNode) -> stored.ReplicaRecord:
    encoded = node.engine.get(keyspace.replica_key(GROUP))
    assert encoded is not None
    return stored.ReplicaRecord.FromString(verify_checksum(encoded))


def stored_records(engine: Engine) -> Iterator[tuple[bytes, bytes]]:
    for kind in keyspace.GROUP_KINDS:
        yield from engine.scan(*keyspace.kind_range(kind, GROUP), limit=1_000)


@pytest.mark.ci_variants("sqlite")
def test_an_interrupted_recovery_is_completed(tmp_path: Path, engine_kind: str) -> None:
    """The plan was applied to one of two folders. It is found again, and applied to the other one."""
    paths = [make_node(tmp_path / name, engine_kind, name, entries=n) for name, n in (("a", 5), ("b", 7))]
    for path in paths:
        change(path, engine_kind, keyspace.vote_key(2), b"damaged")
    plan = make_plan(paths)
    with ExitStack() as stack:
        nodes = [stack.enter_context(open_stopped_node(path)) for path in paths]
        assert find_unfinished_plan(nodes) is None
        store_plan(nodes, plan)
        assert find_unfinished_plan(nodes) is None
        asyncio.run(apply_plan(nodes[1], plan))
    with ExitStack() as stack:
        nodes = [stack.enter_context(open_stopped_node(path)) for path in paths]
        assert find_unfinished_plan(nodes) == plan
        for node in nodes:
            asyncio.run(apply_plan(node, plan))
    with ExitStack() as stack:
        nodes = [stack.enter_context(open_stopped_node(path)) for path in paths]
        assert find_unfinished_plan(nodes) is None
        delete_plan(nodes)
        assert {node.topology.cluster_id for node in nodes} == {NEW}
