"""After a recovery, all groups have the last mode that any survivor knows."""

from dataclasses import replace

import pytest
from support.memory_engine import MemoryEngine
from support.rows import command_of, set_of
from support.stopped_nodes import NEW, OLD, known_topology

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode, LogEntry
from ringhold.node.control.quorum_recovery.application import stage_plan
from ringhold.node.control.quorum_recovery.inspection import groups_with_replicas, inspect_replica
from ringhold.node.control.quorum_recovery.modes import set_mode
from ringhold.node.control.quorum_recovery.planning import RecoveryRefused, plan_recovery
from ringhold.node.control.quorum_recovery.reports import NodeReport
from ringhold.node.control.quorum_recovery.verdicts import summarize
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import Verdict, decode_outcome
from ringhold.node.state.statemachine.initial_replicas import stage_initial_replicas
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch

NORMAL, FROZEN, STANDBY = GroupMode.KIND_NORMAL, GroupMode.KIND_FROZEN, GroupMode.KIND_STANDBY


def log_of(group, kinds):
    """Changes of the mode, and in a partition a write after them. None of it is applied."""
    modes = [
        GroupMode(kind=kind, step=step, cluster_id=OLD if group else "", position=b"%d in %d" % (step, bool(group)))
        for step, kind in enumerate(kinds, 1)
    ]
    entries = [LogEntry(term=1, commands=[encode_backup_command(BackupCommand(mode=mode))]) for mode in modes]
    return [*entries, write_in(1)] if group else entries


def write_in(term):
    return LogEntry(term=term, commands=[command_of(set_of(b"k", b"v", []), request_id=b"%d" % term, anchor_ms=0)])


def recovered(kinds, seen, *, level=4, has_modes=True):
    """Each group of the only survivor has `seen` so many of the changes, or is lost."""
    engine, batch, topology = MemoryEngine(), WriteBatch(), replace(known_topology(), feature_level=level)
    stage_initial_replicas(topology, "a", batch)
    for group, count in enumerate(seen):
        for index, entry in enumerate(log_of(group, kinds[:count]), 1):
            batch.put(keyspace.log_key(group, index), add_checksum(entry.SerializeToString()))
    engine.write(batch)
    replicas = tuple(inspect_replica(engine, each) for each in groups_with_replicas(engine) if seen[each] is not None)
    report = NodeReport("a", "a", OLD, "memory", 1, topology, replicas, has_modes=has_modes)
    plan = plan_recovery([report], NEW, restart_empty=True)
    engine.write(stage_plan(engine, "a", plan))
    return engine, plan


@pytest.mark.parametrize("kinds", [(NORMAL, STANDBY), (NORMAL, FROZEN), (STANDBY, NORMAL), (FROZEN, NORMAL)])
@pytest.mark.parametrize("seen", [(2, 1, None), (1, 2, 1), (None, 2, 1), (None, None, 2)], ids=str)
def test_one_witness_decides_for_all_groups(kinds, seen):
    """The writes in a surviving log keep their outcomes, which another replica may have applied already."""
    engine, _ = recovered(kinds, seen)
    system = load_state(engine, 0).mode
    assert (system.kind, system.point_ms) == (kinds[-1], 0)
    for group in (1, 2):
        machine = RecordStateMachine(group=group, state=load_state(engine, group))
        staged = StagedBatch(engine, WriteBatch())
        old = [] if seen[group] is None else log_of(group, kinds[: seen[group]])
        outcomes = [machine.apply(index, entry, staged)[0] for index, entry in enumerate([*old, write_in(2)], 1)]
        taken = [decode_outcome(each).verdict is Verdict.APPLIED for each in outcomes]
        assert taken[-1] == (kinds[-1] == NORMAL)
        assert not old or taken[-2] == (kinds[seen[group] - 1] == NORMAL)
        assert machine.state.mode.step == system.step


@pytest.mark.parametrize(
    ("of_system", "positions"), [(2, (b"2 in 0", b"")), (1, (b"1 in 0", b"2 in 1")), (None, (b"2 in 1", b"2 in 1"))]
)
def test_partitions_bring_back_the_position_of_a_standby(of_system, positions):
    engine, _ = recovered((STANDBY, STANDBY), (of_system, 2, 1))
    mode = load_state(engine, 0).mode
    assert (mode.position, mode.brief_position) == positions


def test_the_mode_is_recovered_at_any_stored_level():
    engine, plan = recovered((NORMAL, FROZEN), (2, 2, 1), level=3)
    assert [each.mode.kind for each in load_state(engine, 2).recovered_modes] == [FROZEN]
    assert "stays frozen" in " ".join(summarize(plan))


def test_a_report_without_modes_is_refused():
    with pytest.raises(RecoveryRefused, match="inspect all nodes with this one"):
        recovered((NORMAL, FROZEN), (2, 2, 1), has_modes=False)


def test_a_replica_that_has_not_run_between_two_recoveries_adopts_both_modes():
    """The replicas that did run have taken the write of term 2."""
    engine, plan = recovered((FROZEN, NORMAL), (2, 1, 1))
    state = load_state(engine, 1)
    second = replace(plan, mode=replace(plan.mode, kind=FROZEN, step=2 * plan.mode.step))
    set_mode(state, replace(plan.groups[1], best_position=(2, 3)), second)
    machine, staged = RecordStateMachine(group=1, state=state), StagedBatch(engine, WriteBatch())
    entries = enumerate([*log_of(1, [FROZEN]), write_in(2), write_in(3)], 1)
    verdicts = [decode_outcome(machine.apply(index, entry, staged)[0]).verdict for index, entry in entries]
    assert [each is Verdict.APPLIED for each in verdicts[1:]] == [False, True, False]
