"""Commands that this version can't read, because a newer one wrote them, stop a replica and not the node."""

import asyncio

import pytest
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose, rows_of
from support.virtual_time import eventually, virtual_time

from ringhold.node.cluster.replication.pending import Applied, LeadershipLost
from ringhold.node.cluster.replication.replication import Replication
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.storage.replica_records import HEALTHY, load_replica_record

OF_A_NEWER_VERSION = b"\x63 and what follows"


def propose_unreadable(replication: Replication, group: int) -> "asyncio.Future[Applied]":
    """As a newer version would do. The gateway and `PeerService` let no such command pass."""
    return replication.proposals.propose(group, OF_A_NEWER_VERSION, replication.groups.log_time_ms(group))


@virtual_time
async def test_followers_do_not_acknowledge_what_they_cannot_read() -> None:
    """So it is not committed by nodes that can't apply it. Other groups of the same nodes are not affected."""
    async with groups_cluster(1, 2) as nodes:
        leader = nodes["n1"].replication
        unreadable = propose_unreadable(leader, 1)
        await eventually(
            lambda: {node for node, event, _ in nodes.events if event == "entries_unreadable"} == {"n2", "n3"}
        )
        await propose(leader, 2, set_of(b"k"), request_id=b"1")
        assert not unreadable.done()
        assert not any(node.has_failed for node in nodes.nodes.values())


@virtual_time
async def test_entries_that_arrive_again_are_not_parsed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The state machine would keep the commands of entries that it has applied forever."""
    async with groups_cluster(1) as nodes:
        await propose(nodes["n1"].replication, 1, set_of(b"k"), request_id=b"1")
        await eventually(nodes.is_settled)
        appended = [each for _, target, each in nodes.network.sent if target == "n2" and each.entries]
        parsed: list[int] = []
        monkeypatch.setattr(RecordStateMachine, "parse", lambda _, index, entry: parsed.append(index))
        nodes["n2"].replication.inbox.receive("n1", appended, 0)
        assert parsed == []


@virtual_time
async def test_a_committed_command_of_a_newer_version_stops_its_replica() -> None:
    """The rows stay as they are, so that the newer version can continue from there."""
    engine = MemoryEngine()
    async with leading_groups(engine) as replication:
        await propose(replication, 1, set_of(b"k"), request_id=b"1")
        applied = load_state(engine, 1).applied_index
        with pytest.raises(LeadershipLost):
            await propose_unreadable(replication, 1)
        assert not replication.groups.has_read_lease(1)
        assert "this version can't read entry" in replication.replica_set.records[1].reason
        await propose(replication, 2, set_of(b"k"), request_id=b"2")
    record = load_replica_record(engine, 1)
    assert record is not None
    assert record.status == HEALTHY
    assert load_state(engine, 1).applied_index == applied
    assert set(rows_of(engine, 1)) == {b"k"}
