"""The sums of a sweep stay exact under writes and restarts, and every kind of damage is found and named."""

import asyncio
from random import Random

import pytest
from support.damage import flip_bit, replace
from support.groups_cluster import groups_cluster
from support.memory_engine import MemoryEngine
from support.rows import command_of
from support.scrubbing import damage_in, steps_of
from support.single_node_groups import leading_groups, open_groups
from support.virtual_time import end_tasks, eventually, pass_time, virtual_time
from unit.node.cluster.scrub.test_scrubber import GROUP, keys_of, row, scrubber

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry, IndexCommand, IndexStep
from ringhold.node.cluster.scrub import group_checks, steps
from ringhold.node.cluster.scrub import sweep as sweeps
from ringhold.node.cluster.scrub.group_checks import check_group
from ringhold.node.cluster.scrub.progress import SCRUB_KEY, ScrubPass, ScrubPosition, ScrubRecord, Stage
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.state.statemachine.catalog import encode_index_command
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES
from ringhold.node.state.statemachine.operations import encode_delete, encode_set, parse_command
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum
from ringhold.node.state.storage.keyspace import SWEEP_KEY, Bounds, Kind

LONG_TTL_MS = 10**9


async def write(replication, *operations, request_id):
    encoded = command_of(*operations, request_id=request_id, anchor_ms=replication.groups.log_time_ms(GROUP))
    await replication.proposals.propose_request(GROUP, parse_command(encoded), encoded)


async def load(replication, count):
    """Each record has an entry in the declared index `d`, one in the explicit index `e`, and an expiry."""
    catalog = Catalog(version=1, entries=[CatalogEntry(id=1, name="d", fields=["a"])])
    for command in IndexCommand(catalog=catalog), IndexCommand(step=IndexStep(stamp=1, id=1)):
        await replication.proposals.propose(GROUP, encode_index_command(command), replication.groups.log_time_ms(GROUP))
    sets = [encode_set(b"k%d" % each, b'{"a":"x"}', [("e", b"y")], ttl_ms=LONG_TTL_MS) for each in range(count)]
    await write(replication, *sets, request_id=b"load")
    assert replication.groups.state_machine(GROUP).state.keys == count


async def write_randomly(replication, rng):
    operations = []
    for _ in range(3):
        key = b"%c%d" % (rng.choice(b"akkz"), rng.randrange(8))
        explicit = [("e", rng.choice([b"", b"y", bytes(200)])) for _ in range(rng.randrange(3))]
        ttl_ms = rng.choice([0, 1, LONG_TTL_MS // 2, LONG_TTL_MS])
        written = encode_set(key, b'{"a":%d}' % rng.randrange(200), explicit, ttl_ms=ttl_ms)
        operations.append(encode_delete(key) if rng.random() < 0.3 else written)
    await write(replication, *operations, request_id=rng.randbytes(8))


def damages(engine):
    """Yields a stored key, its wrong value, and the beginning of the first finding."""
    key, record = row(b"k1"), "the record of b'k1'"
    payload = verify_checksum(engine.get(key))
    yield key, engine.get(key)[:-1], f"{record}: checksum mismatch"
    yield key, b"", f"{record}: 0 stored bytes"
    yield key, None, "an entry of index d for b'k1': the record does not exist"
    for wrong, problem in [
        (b"", ": its content can't be read"),
        (b"\x07" + payload[1:], ": its content can't be read"),
        (payload[:30], ": its content can't be read"),
        (payload.replace(b"y\x00\x01", b"yyy"), ": its content can't be read"),
        (payload.replace(b"e\x00\x01", b"\xff\x00\x01"), ": its content can't be read"),
        (payload.replace(b'"x"', b'"z"'), " does not have the entries that the definition of index d gives"),
        (payload[:ROW_HEAD_BYTES] + bytes(4) + payload[-17:], " does not have the entries"),
        (payload.replace(b'"x"', b"{ }"), " can't be indexed"),
        (payload.replace(b"d\x00\x01", b"u\x00\x01"), " has a derived entry in index u, which is not declared"),
        (payload[:-8] + (5).to_bytes(8), " has no expiry entry"),
    ]:
        yield key, add_checksum(wrong), record + problem
    for name, value in ("d", b"x"), ("e", b"y"):
        yield keyspace.index_key(GROUP, name, value, b"k1"), None, f"{record} has no entry in index {name}"
        stray = keyspace.index_key(GROUP, name, b"", b"k1")
        yield stray, b"", f"an entry of index {name} for b'k1': the record does not have this value"
    yield keyspace.index_prefix(GROUP, "e"), b"", "an index entry can't be read"
    yield keys_of(engine, Kind.EXPIRY)[1], None, f"{record} has no expiry entry"
    yield keyspace.expiry_key(GROUP, 5, b"k1"), b"", "an expiry entry for b'k1' does not match"
    for kind, name in [
        (Kind.STATE, "the state"),
        (Kind.DEDUPE, "the outcome of a request"),
        (Kind.HISTORY, "a change in the history"),
        (Kind.CATALOG, "the catalog of indexes"),
        (Kind.PRESERVED, "a row of a backup snapshot"),
        (Kind.PREPARED, "a prepared part"),
        (Kind.DECISION, "a decision"),
        (Kind.CLAIM, "a claim"),
        (Kind.POSTPONED, "a postponed record"),
    ]:
        for wrong in b"\x01wrong checksum", add_checksum(b"\xff"):
            yield keyspace.prefix(kind, GROUP), wrong, f"{name}: "
    for counter in "keys", "bytes", "prepared_parts", "decisions", "claims", "postponed_records":
        state = load_state(engine, GROUP)
        setattr(state, counter, 1)
        yield keyspace.state_key(GROUP), add_checksum(state.SerializeToString()), "the group should have"


@virtual_time
async def test_each_kind_of_damage_is_named():
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 3)
    assert damage_in(engine, GROUP) == []
    for key, wrong, expected in damages(engine):
        right = engine.get(key)
        replace(engine, key, wrong)
        assert [each[: len(expected)] for each in damage_in(engine, GROUP)[:1]] == [expected]
        replace(engine, key, right)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 30))])
@pytest.mark.parametrize("is_damaged", [False, True])
@virtual_time
async def test_writes_between_all_slices_neither_cause_nor_hide_a_mismatch(seed, is_damaged):
    engine, rng, sweep, found = MemoryEngine(), Random(seed), Sweep(GROUP), []
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 9)
        lost = [keyspace.index_key(GROUP, "d", b"x", b"k8")] if is_damaged else []
        for entry in lost:
            replace(engine, entry, None)
        replication.write_loop.before_write.append(lambda batch: sweep.follow(engine, batch.changes))
        for step in steps_of(check_group, engine, sweep, 3):
            found += [finding.stored_key for finding in step.findings]
            assert is_damaged or not sweep.miscounts
            await write_randomly(replication, rng)
    assert (found, len(sweep.searched_buckets)) == (lost, len(lost))


@virtual_time
async def test_every_entry_is_looked_up_after_a_write_that_is_too_large_to_follow(monkeypatch):
    monkeypatch.setattr(sweeps, "FOLLOWED_ENTRIES_MAX", 0)
    engine, rng, sweep, found = MemoryEngine(), Random(1), Sweep(GROUP), []
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 9)
        replace(engine, lost := keyspace.index_key(GROUP, "e", b"y", b"k8"), None)
        replication.write_loop.before_write.append(lambda batch: sweep.follow(engine, batch.changes))
        for step in steps_of(check_group, engine, sweep, 8):
            found += [finding.stored_key for finding in step.findings]
            await write_randomly(replication, rng)
    assert (found, len(sweep.searched_buckets)) == ([lost], sweeps.BUCKETS)


@virtual_time
async def test_the_search_in_a_large_partition_covers_one_bucket(monkeypatch):
    engine = MemoryEngine()
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 90)
    for entry in keys_of(engine, Kind.INDEX):
        replace(engine, entry, None)
    assert len(damage_in(engine, GROUP)) == 180
    monkeypatch.setattr(sweeps, "SEARCHED_ENTRIES_MAX", 1)
    assert 0 < len(damage_in(engine, GROUP)) < 10


@virtual_time
async def test_an_interruption_within_a_portion_skips_no_record_and_sums_none_twice(monkeypatch):
    monkeypatch.setattr(steps, "SLICE_WORK_MAX", 1)
    engine, sweep = MemoryEngine(), Sweep(GROUP)
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 3)
    replace(engine, row(b"k2"), engine.get(row(b"k2")).replace(b'"x"', b'"z"'))
    assert not next(step for step in steps_of(check_group, engine, sweep) if sweep.count).findings
    found = [each.stored_key for step in steps_of(check_group, engine, sweep, 2) for each in step.findings]
    assert (found, sweep.searched_buckets) == ([row(b"k2")], set())


@pytest.fixture
def small_portions_at_once(monkeypatch):
    monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.FIRST_PASS_DELAY_S", 0)
    monkeypatch.setattr(group_checks, "PORTION_ROWS_MAX", 3)


def started(engine, replication):
    scrubs = scrubber(engine, replication, bytes_per_s=100_000)
    scrubs.start()
    return scrubs


def store_position(engine, rest=None):
    position = ScrubPosition(GROUP, Stage.ROWS, rest)
    replace(engine, SCRUB_KEY, ScrubRecord(saved_at_ms=0, background=ScrubPass(position)).encode())


@pytest.mark.long
@pytest.mark.usefixtures("small_portions_at_once")
@virtual_time
async def test_the_sums_survive_crashes_under_writes():
    engine, rng, kinds = MemoryEngine(), Random(1), []
    async with leading_groups(engine, [GROUP]) as replication:
        await load(replication, 20)
    store_position(engine)
    while Kind.DEDUPE not in kinds:
        assert len(kinds) < 40, "the sweep begins again and again"
        replication = open_groups(engine, [GROUP])
        loops = started(engine, replication).run(), replication.write_loop.run(), replication.run_ticks()
        running = [asyncio.ensure_future(each) for each in loops]
        await pass_time(0.1)
        await end_tasks(running[:1])
        await eventually(lambda groups=replication.groups: groups.led_groups)
        for _ in range(2):
            await write_randomly(replication, rng)
        await end_tasks(running[1:])
        engine = engine.crash(rng)
        sweep = Sweep.decode(engine.get(SWEEP_KEY))
        kinds.append(sweep.kinds[0])
    assert set(kinds) == {Kind.ROW, Kind.INDEX, Kind.EXPIRY, Kind.DEDUPE}
    assert (any(sweep.sums), sweep.miscounts, sweep.are_sums_void) == (False, {}, False)


@pytest.mark.parametrize(
    "stored",
    [None, Sweep(GROUP, b"old state", (Kind.CLAIM,)).encode(), b"damaged"],
    ids=["none", "outdated", "damaged"],
)
@pytest.mark.usefixtures("small_portions_at_once")
@virtual_time
async def test_a_position_without_usable_sums_continues_at_the_start_of_its_partition(stored):
    """0.4.0 stores no sums, and does not correct those that it finds."""
    engine = MemoryEngine()
    async with leading_groups(engine, [1, GROUP]) as replication:
        await load(replication, 3)
        flip_bit(engine, keyspace.vote_key(1))  # the pass has left this group behind
        replace(engine, keyspace.index_key(GROUP, "d", b"x", b"k0"), None)
        store_position(engine, Bounds(row(b"k1"), row(b"k3")))
        replace(engine, SWEEP_KEY, stored)
        scrubs = started(engine, replication)
        running = asyncio.ensure_future(scrubs.run())
        await eventually(lambda: scrubs.last_pass_age_s)
        await end_tasks([running])
        assert scrubs.damage_found == 1 + (stored == b"damaged")
        assert (engine.get(SWEEP_KEY), replication.write_loop.before_write) == (None, [])


@pytest.mark.usefixtures("small_portions_at_once")
@virtual_time
async def test_a_rebuilt_replica_is_not_blamed_for_its_old_rows_after_a_crash(monkeypatch):
    """The snapshot of an idle partition has the same state as before, and the scrub pauses during its transfer."""
    monkeypatch.setattr("ringhold.node.cluster.scrub.scrubber.SAVE_INTERVAL_S", 0)

    def is_recounting(sweep):
        return sweep.is_search and sweep.count

    async with groups_cluster(GROUP) as nodes:
        await load(nodes["n1"].replication, 3)
        await eventually(nodes.is_settled)
        engine, replication = nodes["n2"].engine, nodes["n2"].replication
        state, record = load_state(engine, GROUP), engine.get(row(b"k1"))
        replace(engine, row(b"k1"), None)
        running = asyncio.ensure_future(started(engine, replication).run())
        await eventually(lambda: (stored := engine.get(SWEEP_KEY)) and is_recounting(Sweep.decode(stored)))
        await end_tasks([running])

        replication.replica_set.begin_install(GROUP)
        replace(engine, row(b"k1"), record)
        replication.replica_set.finish_install(GROUP, state)
        await engine.sync()
        nodes.crash("n2")
        nodes.restart("n2")
        scrubs = started(nodes["n2"].engine, nodes["n2"].replication)
        running = asyncio.ensure_future(scrubs.run())
        await eventually(lambda: scrubs.last_pass_age_s)
        await end_tasks([running])
        assert scrubs.damage_found == 0
