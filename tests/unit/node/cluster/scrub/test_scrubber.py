"""A scrub finds damaged data during normal writes, and has it repaired."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest
from simulation.world.loop import simulate
from support.damage import flip_bit, replace
from support.events import ignore
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.ring_nodes import node_record
from support.rows import delete_of, set_of
from support.scrubbing import steps_of
from support.single_node_groups import leading_groups, propose
from support.virtual_time import eventually, pass_time, run_ready_tasks, virtual_time

from ringhold.api.errors import Conflict, InvalidRequest, Unavailable
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ScrubProgress, ScrubRequest
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.peers.exchange import RequestNotSent
from ringhold.node.cluster.replication.log_summary import load_summary
from ringhold.node.cluster.replication.replication import Replication
from ringhold.node.cluster.scrub import group_checks, node_checks
from ringhold.node.cluster.scrub.comparison import ReplicaComparison
from ringhold.node.cluster.scrub.node_checks import is_damaged
from ringhold.node.cluster.scrub.progress import Damage, ScrubPass
from ringhold.node.cluster.scrub.scrubber import FIRST_PASS_DELAY_S, Scrubber
from ringhold.node.cluster.scrub.steps import DamagedPart
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.control.admin.scrub_reports import ScrubReports
from ringhold.node.state.own_records.topology_store import FIRST_TOPOLOGY_KEY, FORMED_KEY, TOPOLOGY_KEY, TopologyStore
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.operations import encode_set
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.cache import CachedEngine
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.replica_records import DAMAGED, HEALTHY, load_replica_record
from ringhold.ring.placement import initial_topology

GROUP = 3


class NoUniqueIndexes:
    """These replicas have no gateway. simulation/test_claim_audit.py covers the checks that span partitions."""

    indexes_with_duplicates = duplicates = ()

    def recall(self, duplicates):
        assert not duplicates

    async def compare(self, group, rest):
        for step in ():
            yield step


class UnreachablePeers:
    """An exchange with which no replica is compared, so that a scrub finds only local damage."""

    async def request(self, *_: object) -> None:
        raise RequestNotSent("the link is down")


def scrubber(
    engine: Engine, replication: Replication, *, bytes_per_s: int = 0, store: TopologyStore | None = None
) -> Scrubber:
    logged: list[str] = []
    store = store or TopologyStore(node_id="n1", engine=MemoryEngine(), publish=ignore)
    context = SimpleNamespace(
        engine=engine,
        topology_store=store,
        clock=LoopClock(),
        log=lambda event, /, **_: logged.append(event),
        warn=ignore,
        settings=SimpleNamespace(timeout_factor=1.0),
    )
    scrubs = Scrubber(
        context=context,
        replication=replication,
        claims=NoUniqueIndexes(),
        comparison=ReplicaComparison(context=context, replication=replication, exchange=UnreachablePeers()),
        bytes_per_s=bytes_per_s,
        wall_clock_ms=lambda: int(1000 * LoopClock().now()),
    )
    scrubs.logged = logged  # type: ignore[attr-defined]
    return scrubs


async def scrubbed(
    engine: Engine, replication: Replication, *, bytes_per_s: int = 0, store: TopologyStore | None = None
) -> ScrubPass:
    """Run one scrub and return its result with all damage."""
    last: ScrubPass | None = None
    async with aclosing(scrubber(engine, replication, store=store).scrub(bytes_per_s)) as reports:
        async for scrub_pass in reports:
            last = scrub_pass
    assert last is not None
    assert last.is_done
    assert last.damage_found == len(last.unreported_damage)
    return last


async def fill(replication: Replication, count: int = 100, group: int = GROUP, value: bytes = b"v") -> None:
    for number in range(count):
        entries = [("i", b"%d" % (number % 10)), ("j", b"\x00%d" % number)]
        change = set_of(b"key:%03d" % number, value, entries)
        await propose(replication, group, change, request_id=b"r%d" % number)


def row(key: bytes) -> bytes:
    return keyspace.row_key(GROUP, key)


def keys_of(engine: MemoryEngine, kind: keyspace.Kind) -> list[bytes]:
    return [key for key, _ in engine.scan(*keyspace.kind_range(kind, GROUP), limit=10_000)]


def entry(value: bytes, key: bytes) -> bytes:
    return keyspace.index_key(GROUP, "i", value, key)


@virtual_time
async def test_a_scrub_of_undamaged_data_finds_nothing() -> None:
    """It reads records, index entries, outcomes, logs and votes, and counts the records of every group."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP, 5]) as replication:
        await fill(replication)
        await propose(replication, GROUP, delete_of(b"key:007"), request_id=b"delete")
        await propose(replication, GROUP, set_of(b"key:008", b"w"), request_id=b"replace")
        scrub_pass = await scrubbed(engine, replication)
        assert (scrub_pass.damage_found, scrub_pass.groups_uncounted) == (0, 0)
        assert (scrub_pass.groups_done, scrub_pass.groups_total) == (2, 2)
        assert scrub_pass.records > 100 * 4
        assert scrub_pass.bytes > 5_000


ROW_DAMAGES: dict[str, Callable[[MemoryEngine], None]] = {
    "a flipped bit in a record": lambda engine: flip_bit(engine, row(b"key:042")),
    "a missing record": lambda engine: replace(engine, row(b"key:042"), None),
    "a record of another group's key": lambda engine: replace(engine, row(b"key:9999"), engine.get(row(b"key:042"))),
    "an older record": lambda engine: replace(engine, row(b"key:042"), engine.get(row(b"key:043"))),
    "a missing index entry": lambda engine: replace(engine, entry(b"2", b"key:042"), None),
    "an extra index entry": lambda engine: replace(engine, entry(b"x", b"key:042"), b""),
    "an index entry without a record": lambda engine: replace(engine, entry(b"2", b"absent"), b""),
    "an unreadable index entry": lambda engine: replace(engine, keyspace.index_prefix(GROUP, "i") + b"no end", b""),
    "the state": lambda engine: flip_bit(engine, keyspace.state_key(GROUP)),
    "no state": lambda engine: replace(engine, keyspace.state_key(GROUP), None),
    "an outcome": lambda engine: flip_bit(engine, keys_of(engine, keyspace.Kind.DEDUPE)[0]),
}


async def scrub_sole_voter(damage: str) -> None:
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP, 5]) as replication:
        await fill(replication)
        ROW_DAMAGES[damage](engine)
        for _ in range(2):
            scrub_pass = await scrubbed(engine, replication)
            assert scrub_pass.unreported_damage
            assert all(
                (each.group, each.action) == (GROUP, "kept: there is no other copy")
                for each in scrub_pass.unreported_damage
            )
        assert not replication.replica_set.is_replica_lost(GROUP)


@pytest.mark.long
def test_damaged_rows_of_a_sole_voter_are_reported_and_kept() -> None:
    """There is no other replica to rebuild them from. Each scrub reports them again."""
    for damage in ROW_DAMAGES:
        simulate(scrub_sole_voter(damage))


async def scrub_replica(damage: str, node: str) -> None:
    async with groups_cluster(GROUP, 5) as nodes:
        await fill(nodes["n1"].replication, 50)
        await eventually(nodes.is_settled)
        engine, replication = nodes[node].engine, nodes[node].replication
        ROW_DAMAGES[damage](engine)
        (found,) = (await scrubbed(engine, replication)).unreported_damage
        assert (found.group, found.action) == (GROUP, "rebuilding from another replica")
        record = load_replica_record(engine, GROUP)
        assert record is not None
        assert (record.status, replication.replica_set.is_replica_lost(5)) == (DAMAGED, False)
        assert found.description in record.reason
        assert (await scrubbed(engine, replication)).unreported_damage == []


@pytest.mark.long
def test_damaged_rows_are_rebuilt_from_another_replica() -> None:
    """One finding is enough. The rest of the group is skipped, and other groups are not affected."""
    for damage in ROW_DAMAGES:
        for node in ("n1", "n2"):
            simulate(scrub_replica(damage, node))


def was_repaired(found: list[Damage], what: str, done: str) -> bool:
    return [(what in each.description, each.action) for each in found] == [(True, done)]


@virtual_time
async def test_a_damaged_vote_is_rewritten() -> None:
    """It is still in memory. The engine's cache does not hide the damage."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        vote = keyspace.vote_key(GROUP)
        before = HardState.FromString(verify_checksum(engine.get(vote) or b""))
        for damaged in (b"\x01garbage-garbage", None):
            cached = CachedEngine(engine)
            cached.get(vote)
            replace(engine, vote, damaged)
            assert was_repaired(
                (await scrubbed(cached, replication)).unreported_damage, "the vote", "rewritten from memory"
            )
            assert HardState.FromString(verify_checksum(engine.get(vote) or b"")) == before
        assert (await scrubbed(engine, replication)).unreported_damage == []


@virtual_time
async def test_a_damaged_replica_record_is_rewritten() -> None:
    """Otherwise the next start would destroy the replica."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        flip_bit(engine, keyspace.replica_key(GROUP))
        assert was_repaired(
            (await scrubbed(engine, replication)).unreported_damage, "record of the replica", "rewritten from memory"
        )
        record = load_replica_record(engine, GROUP)
        assert record is not None
        assert record.status == HEALTHY


@virtual_time
async def test_a_damaged_summary_of_the_log_is_rewritten() -> None:
    """Otherwise the next start would read the whole log."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        replace(engine, keyspace.log_summary_key(GROUP), b"\x01garbage-garbage")
        assert was_repaired(
            (await scrubbed(engine, replication)).unreported_damage, "summary of the log", "rewritten from memory"
        )
        assert load_summary(engine, GROUP, replication._replicas[GROUP].applied_index) is not None


@virtual_time
async def test_a_damaged_log_entry_in_memory_is_rewritten() -> None:
    """Entries that are not applied are always in memory."""
    async with groups_cluster(GROUP) as nodes:
        await fill(nodes["n1"].replication, 10)
        for other in nodes.other_ids("n1"):
            nodes.crash(other)
        replication, engine = nodes["n1"].replication, nodes["n1"].engine
        waiting = propose(replication, GROUP, set_of(b"k", b"v"), request_id=b"new")
        last = replication._replicas[GROUP].log.last_index + 1
        await eventually(lambda: engine.get(keyspace.log_key(GROUP, last)))
        before = engine.get(keyspace.log_key(GROUP, last))
        flip_bit(engine, keyspace.log_key(GROUP, last))
        assert was_repaired(
            (await scrubbed(engine, replication)).unreported_damage, f"entry {last} of the log", "rewritten from memory"
        )
        assert engine.get(keyspace.log_key(GROUP, last)) == before
        for other in nodes.other_ids("n1"):
            nodes.restart(other)
        await waiting
        await eventually(nodes.is_settled)


@pytest.mark.long
@virtual_time
async def test_a_damaged_log_entry_that_is_applied_is_deleted() -> None:
    """The log is compacted up to this entry, and the later ones stay."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 150)
        log = replication._replicas[GROUP].log
        index = log.first_index + 5
        assert log.cached(index) is None
        flip_bit(engine, keyspace.log_key(GROUP, index))
        assert was_repaired(
            (await scrubbed(engine, replication)).unreported_damage,
            f"entry {index} of the log",
            "deleted: the entry is applied",
        )
        assert (await scrubbed(engine, replication)).unreported_damage == []
        await propose(replication, GROUP, set_of(b"more", b"v"), request_id=b"more")
        assert log.first_index >= index
        crashed = engine.crash(Random(1))
    async with leading_groups(crashed, [GROUP]) as replication:
        assert replication.groups.read(GROUP, [b"key:149"]).rows[0]
        assert load_state(crashed, GROUP).keys == 150 or load_state(crashed, GROUP).keys == 151


@virtual_time
async def test_damaged_node_records_are_reported_and_the_topology_is_rewritten() -> None:
    """Records that are not in memory, such as known members, stay damaged. An empty record is valid."""
    engine = MemoryEngine()
    store = TopologyStore(node_id="n1", engine=engine, publish=ignore)
    await store.adopt(initial_topology("c", "c1", 8, 1, [node_record("n1")]))
    await store.mark_formed()
    member = keyspace.node_key("member/x")
    replace(engine, member, b"\x01garbage-garbage")
    for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY):
        flip_bit(engine, key)
    async with leading_groups(engine, [GROUP]) as replication:
        found_damage = (await scrubbed(engine, replication, store=store)).unreported_damage
    assert {(each.description.split(":")[0], each.action) for each in found_damage} == {
        ("the node's record founding", "rewritten from memory"),
        ("the node's record member/x", "not repaired"),
        ("the node's record topology", "rewritten from memory"),
    }
    assert not any(is_damaged(engine, key) for key in (TOPOLOGY_KEY, FIRST_TOPOLOGY_KEY))
    assert engine.get(FORMED_KEY) == b""


async def scrub_during_writes(seed: int) -> None:
    engine, rng = MemoryEngine(), Random(seed)
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 60)
        scrubbing = asyncio.ensure_future(scrubbed(engine, replication, bytes_per_s=50_000))
        number = 0
        while not scrubbing.done():
            number += 1
            key = b"key:%03d" % rng.randrange(90)
            change = delete_of(key) if rng.random() < 0.3 else set_of(key, b"w", [("i", b"%d" % rng.randrange(10))])
            await propose(replication, GROUP, change, request_id=b"%d" % number)
            await pass_time(rng.random() / 50)
        assert (await scrubbing).unreported_damage == []
        assert number > 20
        assert (await scrubbed(engine, replication)).damage_found == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 5), marks=pytest.mark.exhaustive)])
def test_concurrent_writes_are_not_reported_as_damage(seeds: range) -> None:
    """Records are written, deleted and get other index entries during a slow scrub."""
    for seed in seeds:
        simulate(scrub_during_writes(seed))


@virtual_time
async def test_a_slow_scrub_verifies_counters_without_keeping_a_view() -> None:
    """The engine would have to keep all replaced data for an open view."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await propose(replication, GROUP, *(set_of(b"%d" % number, b"v") for number in range(70)), request_id=b"r")
        replace(engine, row(b"42"), None)
        async for scrub_pass in scrubber(engine, replication).scrub(10_000):
            assert (engine._rows.open_views, scrub_pass.groups_uncounted) == (0, 0)
        (found,) = scrub_pass.unreported_damage
        assert found.description == "the group should have 70 records of 200 bytes but has 69 of 197"


@virtual_time
async def test_a_slice_is_small_for_records_of_any_size() -> None:
    """P8: large records are read one by one, and the number of small ones is limited."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 100)
        await fill(replication, 20, value=bytes(300_000))
        steps = list(steps_of(group_checks.check_group, engine, Sweep(GROUP), 32))
    assert max(step.records for step in steps) <= 32
    assert sorted(step.bytes for step in steps)[-10] < 1_000_000


@virtual_time
async def test_large_rows_are_decoded_one_by_one_and_none_is_skipped():
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 5, value=bytes(node_checks.DECODED_BYTES_MAX))
        check = node_checks.content_check(len, DamagedPart.ROWS, repr)
        steps = steps_of(node_checks.check_range, engine, keyspace.kind_range(keyspace.Kind.ROW, GROUP), check)
        assert [step.records for step in steps] == [1] * 5


@virtual_time
async def test_the_read_rate_is_limited() -> None:
    """Each record counts as 1 KiB in addition to its size."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 50)
        began = LoopClock().now()
        scrub_pass = await scrubbed(engine, replication, bytes_per_s=100_000)
        expected = (scrub_pass.bytes + 1_024 * scrub_pass.records) / 100_000
        assert LoopClock().now() - began == pytest.approx(expected, rel=0.01)


@virtual_time
async def test_a_background_scrub_of_three_weeks_ends_within_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """A requested one keeps to its rate."""
    monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.FIRST_PASS_DELAY_S", 0)
    monkeypatch.setattr(node_checks, "CHECKED_ROW_WORK", 16_384)
    monkeypatch.setattr(group_checks, "PORTION_ROWS_MAX", 2)
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 50)
        day_s = (await scrubbed(engine, replication, bytes_per_s=100_000)).seconds / 21
        monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.DAY_S", day_s)
        assert (await scrubbed(engine, replication, bytes_per_s=100_000)).seconds > 20 * day_s
        scrubs = scrubber(engine, replication, bytes_per_s=100_000)
        running = asyncio.ensure_future(scrubs.run())
        await pass_time(6 * day_s)
        assert scrubs.logged == []  # type: ignore[attr-defined]
        await pass_time(day_s)
        assert scrubs.logged == ["scrub_completed"]  # type: ignore[attr-defined]
        running.cancel()


def slow_reads(monkeypatch, seconds):
    """Returns a list that receives the duration of each read."""
    loop, reads_s = asyncio.get_running_loop(), []

    def check_slowly(*arguments):
        for step in group_checks.check_group(*arguments):
            reads_s.append(seconds)
            loop.spend(seconds)
            yield step

    monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.check_group", check_slowly)
    return reads_s


@pytest.mark.parametrize(("idle_s", "share"), [(0, 1 / 3), (2, 1)])
@virtual_time
async def test_a_requested_scrub_yields_only_while_clients_write(idle_s, share, monkeypatch) -> None:
    engine, reads_s = MemoryEngine(), slow_reads(monkeypatch, 0.001)
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 20)
        replication.command_latency.observe(0.001, LoopClock().now())
        await pass_time(idle_s)
        scrub_pass = await scrubbed(engine, replication)
        assert sum(reads_s) / scrub_pass.seconds == pytest.approx(share, rel=0.2)


@virtual_time
async def test_a_background_scrub_with_slow_reads_leaves_the_loop_to_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its rate of bytes alone would let it read without a pause."""
    monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.FIRST_PASS_DELAY_S", 0)
    loop, engine, reads_s = asyncio.get_running_loop(), MemoryEngine(), slow_reads(monkeypatch, 0.05)
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 50)
        scrubs, began = scrubber(engine, replication, bytes_per_s=2**20), loop.time()
        running = asyncio.ensure_future(scrubs.run())
        while not scrubs.logged:
            await pass_time(0.05)
        running.cancel()
        assert 1 / 20 < sum(reads_s) / (loop.time() - began) <= 1 / 16


@pytest.mark.long
@virtual_time
async def test_the_background_scrub_repeats(monkeypatch: pytest.MonkeyPatch) -> None:
    """It starts some time after the node and pauses between two scrubs."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 10)
        monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.PASS_INTERVAL_S", 30.0)
        scrubs = scrubber(engine, replication, bytes_per_s=1_000_000)
        running = asyncio.ensure_future(scrubs.run())
        await pass_time(FIRST_PASS_DELAY_S - 1)
        assert (scrubs.last_pass_age_s, scrubs.bytes_read) == (None, 0)
        assert scrubs.unscrubbed_s >= FIRST_PASS_DELAY_S - 1
        await eventually(lambda: scrubs.last_pass_age_s is not None, 5)
        once = scrubs.bytes_read
        await pass_time(20)
        assert (scrubs.bytes_read, scrubs.last_pass_age_s == scrubs.unscrubbed_s) == (once, True)
        flip_bit(engine, row(b"key:001"))
        await eventually(lambda: scrubs.damage_found, 30)
        assert scrubs.logged == ["scrub_completed", "damage_found"]  # type: ignore[attr-defined]
        running.cancel()


@pytest.mark.exhaustive
@virtual_time
async def test_the_background_scrub_waits_for_snapshots() -> None:
    """It reads nothing during snapshot transfers, and then continues."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 1_000)
        scrubs = scrubber(engine, replication, bytes_per_s=100_000)
        running = asyncio.ensure_future(scrubs.run())
        await pass_time(FIRST_PASS_DELAY_S + 2)
        replication.command_latency.observe_background_work(LoopClock().now())
        await pass_time(1)
        before = scrubs.bytes_read
        assert before > 0
        for _ in range(10):
            replication.command_latency.observe_background_work(LoopClock().now())
            await pass_time(3)
        assert (scrubs.bytes_read, scrubs.last_pass_age_s) == (before, None)
        await eventually(lambda: scrubs.last_pass_age_s is not None, 60)
        running.cancel()


@pytest.mark.exhaustive
@virtual_time
async def test_a_requested_scrub_interrupts_the_background_scrub() -> None:
    """A second request is refused. The background scrub continues when the request has ended or was cancelled."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 100)
        scrubs = scrubber(engine, replication, bytes_per_s=20_000)
        running = asyncio.ensure_future(scrubs.run())
        await eventually(lambda: scrubs.bytes_read, FIRST_PASS_DELAY_S + 5)
        request = scrubs.scrub(20_000)
        await anext(request)
        assert scrubs.is_request_running
        with pytest.raises(Conflict) as caught:
            await anext(scrubs.scrub(0))
        assert caught.value.reason == "SCRUB_RUNNING"
        await request.aclose()
        before = scrubs.bytes_read
        await run_ready_tasks()
        await eventually(lambda: scrubs.last_pass_age_s is not None, 60)
        assert scrubs.bytes_read > before
        running.cancel()


@virtual_time
async def test_a_cancelled_scrub_reads_no_more() -> None:
    """All views are closed, and another scrub can be requested."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 100)
        scrubs = scrubber(engine, replication)

        async def consume() -> None:
            async with aclosing(scrubs.scrub(1_000)) as reports:
                async for _ in reports:
                    pass

        consuming = asyncio.ensure_future(consume())
        await eventually(lambda: scrubs.bytes_read)
        consuming.cancel()
        await run_ready_tasks()
        read = scrubs.bytes_read
        await pass_time(10)
        assert (scrubs.bytes_read, scrubs.is_request_running, engine._rows.open_views) == (read, False, 0)


@virtual_time
async def test_a_stopping_node_ends_a_requested_scrub() -> None:
    """The caller gets an error."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await fill(replication, 100)
        scrubs = scrubber(engine, replication)
        request = scrubs.scrub(20_000)
        await anext(request)
        scrubs.close()
        with pytest.raises(Unavailable):
            await anext(request)


@pytest.mark.long
@virtual_time
async def test_rows_that_a_snapshot_replaces_are_not_reported() -> None:
    """While a snapshot is being installed, rows are missing."""
    async with groups_cluster(GROUP) as nodes:
        await fill(nodes["n1"].replication, 60)
        await eventually(nodes.is_settled)
        engine, replication = nodes["n2"].engine, nodes["n2"].replication
        request = scrubber(engine, replication).scrub(20_000)
        await anext(request)
        replication.replica_set.begin_install(GROUP)
        for key in keys_of(engine, keyspace.Kind.ROW)[::2]:
            replace(engine, key, None)
        async for scrub_pass in request:
            last = scrub_pass
        assert (last.is_done, last.unreported_damage) == (True, [])


@pytest.mark.long
@virtual_time
async def test_no_record_is_checked_after_its_replica_has_given_up_its_rows(monkeypatch) -> None:
    """A snapshot may already have replaced some of them, and the catalog."""
    async with groups_cluster(GROUP) as nodes:
        await fill(nodes["n1"].replication, 60)
        await eventually(nodes.is_settled)
        engine, replication = nodes["n2"].engine, nodes["n2"].replication
        was_healthy, check_records = [], group_checks.check_records

        def check_and_give_up(*arguments):
            was_healthy.append(replication.replica_set.is_healthy(GROUP))
            asyncio.get_running_loop().call_soon(replication.replica_set.begin_install, GROUP)
            return check_records(*arguments)

        monkeypatch.setattr(group_checks, "check_records", check_and_give_up)
        async for _ in scrubber(engine, replication).scrub(20_000):
            pass
        assert was_healthy == [True]


async def reports_of(scrubs: AsyncGenerator[ScrubProgress]) -> list[ScrubProgress]:
    return [report async for report in scrubs]


@pytest.mark.long
@virtual_time
async def test_a_requested_scrub_reports_its_progress() -> None:
    """Each damaged record is reported once. The last report lists the replicas that are being rebuilt."""
    async with groups_cluster(GROUP) as nodes:
        await fill(nodes["n1"].replication, 100)
        await eventually(nodes.is_settled)
        engine, replication = nodes["n2"].engine, nodes["n2"].replication
        flip_bit(engine, row(b"key:042"))
        scrubs = ScrubReports(node_name="node-2", scrubber=scrubber(engine, replication), unhealthy=list)
        reports = await reports_of(scrubs.scrub(ScrubRequest(node="node-2", bytes_per_s=50_000)))
        assert len(reports) > 2
        assert [each.partition for report in reports for each in report.damage] == [GROUP - 1]
        assert [report.is_done for report in reports] == [False] * (len(reports) - 1) + [True]
        assert all(before.bytes <= after.bytes for before, after in pairwise(reports))
        assert reports[-1].seconds > 1
        with pytest.raises(InvalidRequest) as caught:
            await reports_of(scrubs.scrub(ScrubRequest(node="node-3")))
        assert caught.value.reason == "OTHER_NODE"


@pytest.mark.parametrize("is_missing", [True, False])
@virtual_time
async def test_expiry_entries_must_match_their_records(is_missing: bool) -> None:
    """Otherwise a record would never be removed, or its key would always be due."""
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await propose(replication, GROUP, encode_set(b"k", b"v", ttl_ms=10**9), request_id=b"r")
        assert (await scrubbed(engine, replication)).damage_found == 0
        ((entry, _),) = engine.scan(*keyspace.kind_range(keyspace.Kind.EXPIRY, GROUP), limit=9)
        engine.write(WriteBatch({entry: None} if is_missing else {entry + b"2": b""}))
        assert (await scrubbed(engine, replication)).damage_found == 1
