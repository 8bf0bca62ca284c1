"""A leader that loses its leadership: the results of running requests, and the entries that it had appended (P3)."""

import asyncio

import pytest
from support.groups_cluster import groups_cluster
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, run_ready_tasks, virtual_time

from ringhold.node.cluster.replication.pending import LeadershipLost, NotLeader
from ringhold.node.state.statemachine.encoding import decode_outcome


@virtual_time
async def test_outcome_of_appended_commands_is_unknown() -> None:
    """A command that was not appended is rejected. The outcome of an appended one depends on the next leader."""
    async with groups_cluster(1) as nodes:
        replication = nodes["n1"].replication
        nodes["n1"].gate.close()
        nodes.network.hold("n1", "n2")
        nodes.network.hold("n1", "n3")
        appended = propose(replication, 1, set_of(b"appended"), request_id=b"1")
        await eventually(lambda: nodes["n1"].gate.waiting)
        still_open = propose(replication, 1, set_of(b"open"), request_id=b"2")
        nodes.network.cut("n1", ["n2", "n3"])
        with pytest.raises(LeadershipLost):
            await appended
        with pytest.raises(NotLeader) as caught:
            await still_open
        assert caught.value.leader_hint is None
        assert (replication.admission.pending_commands, replication.admission.pending_bytes) == (0, 0)
        with pytest.raises(NotLeader):
            propose(replication, 1, set_of(b"late"), request_id=b"3")
        nodes["n1"].gate.open()
        nodes.network.heal()
        await eventually(nodes.is_settled)
        kept = [set(rows_of(node.engine, 1)) for node in nodes.nodes.values()]
        assert kept in ([set()] * 3, [{b"appended"}] * 3)


@virtual_time
async def test_waiting_read_fails_when_the_leader_steps_down() -> None:
    """A read without a lease waits for a majority. If none answers, another node may be the leader."""
    async with groups_cluster(1) as nodes:
        replication = nodes["n1"].replication
        nodes.network.cut("n1", ["n2", "n3"])
        await eventually(lambda: not replication.groups.has_read_lease(1))
        assert replication.groups.is_leader(1)
        with pytest.raises(NotLeader):
            replication.groups.read(1, [b"k"])
        confirming = asyncio.ensure_future(replication.groups.confirm_leadership(1))
        await run_ready_tasks()
        assert not confirming.done()
        with pytest.raises(NotLeader):
            await confirming
        assert not replication.groups.is_leader(1)
        with pytest.raises(NotLeader):
            await replication.groups.confirm_leadership(1)


@virtual_time
async def test_leases_of_two_leaders_never_overlap() -> None:
    """P2: the lease of the old leader ends before that of the next one starts, whichever messages arrive."""
    async with groups_cluster(1) as nodes:
        nodes.network.cut("n1", ["n2", "n3"])
        terms: dict[int, str] = {}

        def elected() -> bool:
            reading = [name for name, node in nodes.nodes.items() if node.groups.has_read_lease(1)]
            assert len(reading) <= 1
            terms.update({nodes[name].groups.term(1): name for name in reading})
            return reading not in ([], ["n1"])

        await eventually(elected)
        assert next(iter(terms.values())) == "n1"
        nodes.network.heal()
        await eventually(lambda: elected() and nodes.is_settled())


@virtual_time
async def test_entries_of_a_minority_leader_are_replaced() -> None:
    """Entries that only a minority has are replaced by those of the majority. Log and rows are then identical again."""
    async with groups_cluster(1) as nodes:
        old = nodes["n1"].replication
        await propose(old, 1, set_of(b"k", b"before"), request_id=b"0")
        nodes.network.cut("n1", ["n2", "n3"])
        lost = [propose(old, 1, set_of(b"k", b"lost"), request_id=b"lost:%d" % number) for number in range(3)]
        results = await asyncio.gather(*lost, return_exceptions=True)
        assert all(isinstance(result, LeadershipLost) for result in results)
        await eventually(lambda: nodes.leader_of(1))
        await propose(nodes[nodes.leader_of(1) or ""].replication, 1, set_of(b"k", b"after"), request_id=b"1")
        nodes.network.heal()
        await eventually(nodes.is_settled)
        for node in nodes.nodes.values():
            assert rows_of(node.engine, 1)[b"k"].value == b"after"
            assert rows_of(node.engine, 1)[b"k"].version == 2


@virtual_time
async def test_retry_at_the_next_leader_determines_the_outcome() -> None:
    """P3: the command is applied once, whether or not the first attempt was committed."""
    async with groups_cluster(1) as nodes:
        old = nodes["n1"].replication
        anchor = old.groups.log_time_ms(1)
        nodes["n1"].gate.close()
        nodes.network.hold("n2", "n1")
        nodes.network.hold("n3", "n1")
        pending = propose(old, 1, set_of(b"k", b"v"), request_id=b"1", anchor_ms=anchor)
        await eventually(lambda: nodes["n3"].gate.syncs)
        nodes.crash("n1")
        await eventually(lambda: nodes.leader_of(1))
        again = propose(
            nodes[nodes.leader_of(1) or ""].replication, 1, set_of(b"k", b"v"), request_id=b"1", anchor_ms=anchor
        )
        assert decode_outcome((await again).outcome).results[0].version == 1
        assert not pending.done()


@virtual_time
async def test_listeners_receive_each_change_of_the_leader() -> None:
    """Each change is reported once with its term, also if no leader is known."""
    async with groups_cluster(1) as nodes:
        nodes.leader_changes.clear()
        first_term = nodes["n2"].groups.term(1)
        nodes.crash("n1")
        await eventually(lambda: nodes.leader_of(1))
        await eventually(nodes.is_settled)
        changes = [each for node_id, each in nodes.leader_changes if node_id == "n2"]
        group, leader, term = changes[-1].group, changes[-1].leader, changes[-1].term
        assert (group, leader) == (1, nodes.leader_of(1))
        assert term > first_term
        assert len(set(changes)) == len(changes)
        assert [each.term for each in changes] == sorted(each.term for each in changes)
        assert nodes["n2"].groups.leader_hint(1) == (leader, term)
