"""The groups of a node without other replicas: when a write is acknowledged, what is refused, how the node stops."""

import asyncio

import pytest
from simulation.world.loop import simulate
from support.crash_loss import CrashLoss
from support.gate import Gate
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, open_groups, propose, rows_of, unapplied_entries
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import DataLoss, Overloaded, Unavailable
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.pending import AnchorOutOfRange, NotLeader
from ringhold.node.cluster.replication.proposals import ANCHOR_AHEAD_MS_MAX
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.node.state.statemachine.encoding import Verdict, decode_outcome, decode_row
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.engine import EngineFailed, WriteBatch


@virtual_time
async def test_a_write_is_acknowledged_and_visible_only_after_its_sync() -> None:
    """P1: before the log entry is durable there is neither an answer nor a visible row."""
    gate = Gate()
    engine = MemoryEngine(before_sync=gate.wait)
    async with leading_groups(engine) as replicas:
        gate.close()
        future = propose(replicas, 1, set_of(b"k", b"v"), request_id=b"1")
        await run_ready_tasks()
        assert gate.waiting
        assert not future.done()
        assert replicas.groups.read(1, [b"k"]).rows == [None]
        gate.open()
        applied = await future
        row = replicas.groups.read(1, [b"k"]).rows[0]
    assert row is not None
    assert decode_row(row).value == b"v"
    assert decode_outcome(applied.outcome).results[0].version == 1


@virtual_time
async def test_acknowledged_writes_survive_a_crash() -> None:
    """P1: a crash right after the acknowledgement, which drops all unsynced batches, loses no acknowledged write."""
    engine = MemoryEngine()
    async with leading_groups(engine) as replicas:
        await propose(replicas, 1, set_of(b"k", b"v"), request_id=b"1")
        recovered = engine.crash(CrashLoss(1))
    async with leading_groups(recovered) as replicas:
        assert list(rows_of(recovered, 1)) == [b"k"]


@virtual_time
async def test_each_group_appends_one_entry_per_write_cycle() -> None:
    """Commands that arrive during a sync share one entry per group in the next cycle, in the order of the proposals."""
    gate = Gate()
    engine = MemoryEngine(before_sync=gate.wait)
    async with leading_groups(engine) as replicas:
        gate.close()
        first = propose(replicas, 1, set_of(b"first"), request_id=b"0")
        await eventually(lambda: gate.waiting)
        more = [
            propose(replicas, 1 + number % 2, set_of(b"%d" % number), request_id=b"id:%d" % number)
            for number in range(6)
        ]
        gate.release_waiting()
        await first
        await eventually(lambda: gate.waiting)
        assert [len(entry.commands) for entry in unapplied_entries(engine, 1)] == [3]
        assert [len(entry.commands) for entry in unapplied_entries(engine, 2)] == [3]
        gate.open()
        versions = [decode_outcome((await future).outcome).results[0].version for future in more]
        assert versions == [2, 1, 3, 2, 4, 3]


@virtual_time
async def test_a_new_leader_rejects_reads_until_its_first_entry_is_applied() -> None:
    """Ongaro 6.4: it does not know yet what was acknowledged before. It accepts commands, which follow that entry."""
    gate = Gate()
    gate.close()
    replicas = open_groups(MemoryEngine(before_sync=gate.wait), [1])
    running = asyncio.ensure_future(replicas.write_loop.run())
    await run_ready_tasks()
    assert replicas.groups.leader_hint(1) == (None, 1)
    with pytest.raises(NotLeader):
        propose(replicas, 1, set_of(b"k"), request_id=b"1")
    gate.release_waiting()  # the vote is durable
    await eventually(lambda: replicas.groups.is_leader(1))
    assert replicas.groups.leader_hint(1) == ("n1", 1)
    assert not replicas.groups.has_read_lease(1)
    with pytest.raises(NotLeader) as caught:
        replicas.groups.read(1, [b"k"])
    assert (caught.value.leader_hint, caught.value.term) == (None, 1)
    written = propose(replicas, 1, set_of(b"k"), request_id=b"1")
    gate.open()
    await written
    assert len(replicas.groups.read(1, [b"k"]).rows) == 1
    running.cancel()


@virtual_time
async def test_requests_to_a_group_without_a_local_replica_are_refused() -> None:
    """Each method raises NotLeader without a leader hint."""
    async with leading_groups(MemoryEngine(), [1]) as replicas:
        for refused in (
            lambda: replicas.groups.read(9, [b"k"]),
            lambda: replicas.groups.read_stale(9, [b"k"]),
            lambda: replicas.groups.behind_ms(9),
            lambda: replicas.proposals.propose(9, b"", 1),
        ):
            with pytest.raises(NotLeader) as caught:
                refused()
            assert (caught.value.group, caught.value.leader_hint) == (9, None)
        with pytest.raises(NotLeader):
            await replicas.groups.confirm_leadership(9)
        assert not replicas.groups.has_read_lease(9)
        assert not replicas.groups.has_replica(9)
        assert replicas.groups.leader_hint(9) == (None, 0)


async def propose_with_anchor(offset_ms: int, *, accepted: bool) -> None:
    engine = MemoryEngine()
    async with leading_groups(engine, [1]) as replicas:
        await pass_time(1_000)
        log_time_ms = replicas.groups.log_time_ms(1)
        if accepted:
            await propose(replicas, 1, set_of(b"k"), request_id=b"1", anchor_ms=log_time_ms + offset_ms)
        else:
            with pytest.raises(AnchorOutOfRange) as caught:
                propose(replicas, 1, set_of(b"k"), request_id=b"1", anchor_ms=log_time_ms + offset_ms)
            assert caught.value.log_time_ms == log_time_ms
        assert bool(rows_of(engine, 1)) is accepted
        assert replicas.admission.pending_commands == 0


@pytest.mark.exhaustive
def test_an_anchor_outside_the_dedupe_window_is_refused() -> None:
    """Nothing is appended, and the error contains the log time. Both ends of the window are exact."""
    for offset_ms, accepted in (
        (-DEDUPE_WINDOW_MS, False),
        (-DEDUPE_WINDOW_MS + 1, True),
        (ANCHOR_AHEAD_MS_MAX, True),
        (ANCHOR_AHEAD_MS_MAX + 1, False),
    ):
        simulate(propose_with_anchor(offset_ms, accepted=accepted))


async def exceed_limit(config: GroupsConfig) -> None:
    async with leading_groups(MemoryEngine(), [1], config) as replicas:
        futures = [propose(replicas, 1, set_of(b"k", bytes(1_000)), request_id=b"%d" % number) for number in range(3)]
        with pytest.raises(Overloaded) as caught:
            propose(replicas, 1, set_of(b"k"), request_id=b"x")
        assert int(caught.value.details["retry_after_ms"]) > 0
        await asyncio.gather(*futures)
        assert (replicas.admission.pending_commands, replicas.admission.pending_bytes) == (0, 0)
        await propose(replicas, 1, set_of(b"k"), request_id=b"y")


def test_too_many_pending_commands_are_refused() -> None:
    """P8: their number and their size are limited. Commands are accepted again after others have completed."""
    for config in (GroupsConfig(pending_commands_max=3), GroupsConfig(pending_bytes_max=3 * 1_000)):
        simulate(exceed_limit(config))


@virtual_time
async def test_commands_are_refused_while_the_engine_has_many_files_to_compact() -> None:
    """They get OVERLOADED before the engine delays writes, which would block the event loop. Reads are answered."""
    engine = MemoryEngine()
    async with leading_groups(engine) as replicas:
        await propose(replicas, 1, set_of(b"k"), request_id=b"1")
        engine.backlog = 0.6
        await pass_time(0.1)
        with pytest.raises(Overloaded, match="compact") as caught:
            propose(replicas, 1, set_of(b"k"), request_id=b"2")
        assert int(caught.value.details["retry_after_ms"]) > 0
        assert replicas.groups.read(1, [b"k"]).rows != [None]
        engine.backlog = 0.4
        await pass_time(0.1)
        await propose(replicas, 1, set_of(b"k"), request_id=b"2")


@virtual_time
async def test_a_pending_command_is_not_appended_again() -> None:
    """Its repetitions get the outcome, even if the first caller has given up. Other commands are appended."""
    gate = Gate()
    engine = MemoryEngine(before_sync=gate.wait)
    async with leading_groups(engine) as replicas:
        gate.close()
        first, *repeated = [propose(replicas, 1, set_of(b"k"), request_id=b"1", anchor_ms=1) for _ in range(3)]
        others = [
            propose(replicas, 2, set_of(b"k"), request_id=b"1", anchor_ms=1),
            propose(replicas, 1, set_of(b"k", b"other"), request_id=b"1", anchor_ms=1),
        ]
        assert replicas.admission.pending_commands == 3
        first.cancel()
        gate.open()
        outcomes = [decode_outcome((await future).outcome) for future in (*repeated, *others)]
        assert [outcome.verdict for outcome in outcomes] == [Verdict.APPLIED] * 3 + [Verdict.REUSED]
        assert outcomes[0] == outcomes[1]
        assert replicas.admission.pending_commands == 0
        later = await propose(replicas, 1, set_of(b"k"), request_id=b"1", anchor_ms=1)
        assert decode_outcome(later.outcome) == outcomes[0]


@virtual_time
async def test_a_drain_answers_pending_commands_and_refuses_new_ones() -> None:
    """Every accepted command gets its outcome. A new one fails with DRAINING."""
    gate = Gate()
    async with leading_groups(
        MemoryEngine(before_sync=gate.wait), [1], GroupsConfig(applier=ApplierConfig(reads_max=4))
    ) as replicas:
        gate.close()
        futures = [propose(replicas, 1, set_of(b"%d" % number), request_id=b"%d" % number) for number in range(7)]
        draining = asyncio.ensure_future(replicas.admission.drain())
        await run_ready_tasks()
        assert not draining.done()
        with pytest.raises(Unavailable) as caught:
            propose(replicas, 1, set_of(b"late"), request_id=b"late")
        assert caught.value.reason == "DRAINING"
        gate.open()
        await draining
        assert all(future.done() for future in futures)
        assert len({decode_outcome(future.result().outcome).results[0].version for future in futures}) == 7


async def fail_engine(fault: str) -> None:
    engine = MemoryEngine()
    replicas = open_groups(engine, [1])
    running = asyncio.ensure_future(replicas.write_loop.run())
    await eventually(lambda: replicas.groups.has_read_lease(1))
    setattr(engine, fault, EngineFailed("EIO"))
    future = propose(replicas, 1, set_of(b"k"), request_id=b"1")
    with pytest.raises(EngineFailed, match="EIO"):
        await running
    assert not future.done()
    with pytest.raises(Unavailable):
        propose(replicas, 1, set_of(b"k"), request_id=b"2")
    await replicas.admission.drain()


def test_an_engine_failure_ends_the_write_loop() -> None:
    """After a failed write or sync nothing is retried or acknowledged, and new commands are refused."""
    for fault in ("fail_next_write", "fail_next_sync"):
        simulate(fail_engine(fault))


@virtual_time
async def test_a_repeated_command_returns_the_stored_outcome() -> None:
    """P3: a command with the same request id and anchor takes effect once, even if the node restarts in between."""
    engine = MemoryEngine()
    async with leading_groups(engine, [1]) as replicas:
        anchor = replicas.groups.log_time_ms(1)
        first = await propose(replicas, 1, set_of(b"k", b"v"), request_id=b"1", anchor_ms=anchor)
        await propose(replicas, 1, set_of(b"k", b"w"), request_id=b"2")
        again = await propose(replicas, 1, set_of(b"k", b"v"), request_id=b"1", anchor_ms=anchor)
        assert again.outcome == first.outcome
    async with leading_groups(engine, [1]) as replicas:
        again = await propose(replicas, 1, set_of(b"k", b"v"), request_id=b"1", anchor_ms=anchor)
        assert again.outcome == first.outcome
    assert rows_of(engine, 1)[b"k"].value == b"w"


@virtual_time
async def test_a_damaged_row_without_another_copy_is_data_loss() -> None:
    """The damaged row is never served, not even as absent. The error names the partition."""
    engine = MemoryEngine()
    async with leading_groups(engine, [3]) as replicas:
        await propose(replicas, 3, set_of(b"k", b"v"), request_id=b"1")
        batch = WriteBatch()
        batch.put(keyspace.row_key(3, b"k"), b"\x01garbage-garbage")
        engine.write(batch)
        with pytest.raises(DataLoss) as caught:
            replicas.groups.read(3, [b"k"])
        assert caught.value.details["partition"] == "2"
