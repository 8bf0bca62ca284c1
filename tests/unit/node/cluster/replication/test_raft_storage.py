"""Loading the log and the vote of a replica, with damaged or missing records."""

from collections.abc import Iterable

import pytest
from support.memory_engine import MemoryEngine
from support.raft_replica import FIVE, THREE, entry

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, LogSummary, ReplicaRecord
from ringhold.node.cluster.replication.log_summary import put_summary
from ringhold.node.cluster.replication.raft_storage import (
    RaftStateLost,
    delete_compacted,
    load_entries,
    load_hard_state,
    load_log,
    load_replica,
    scan_entries,
)
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.log import EntryUnavailable, Log
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import DAMAGED, HEALTHY

GROUP = 7


def engine_with(terms: dict[int, int], damaged: Iterable[int] = (), fives: Iterable[int] = ()) -> MemoryEngine:
    """An engine with entries by index and term. `damaged` ones have a wrong checksum, `fives` are configurations."""
    engine, batch = MemoryEngine(), WriteBatch()
    for index, term in terms.items():
        made = entry(index, term, b"command", configuration=FIVE if index in set(fives) else None)
        checksummed = add_checksum(made.encoded)
        batch.put(keyspace.log_key(GROUP, index), checksummed[:-1] + b"!" if index in set(damaged) else checksummed)
    batch.put(keyspace.vote_key(GROUP), add_checksum(HardState(term=3, voted_for="n2").SerializeToString()))
    engine.write(batch)
    return engine


def found(terms: dict[int, int], applied: int, applied_term: int, damaged: Iterable[int] = ()) -> Log:
    state = GroupState(applied_index=applied, applied_term=applied_term)
    return load_log(engine_with(terms, damaged), GROUP, state)


def summary(log: Log) -> tuple[int, int, list[int | None]]:
    """First and last index, and the term of each known entry."""
    known = [log.term(index) for index in range(log.first_index, log.last_index + 1)]
    return log.first_index, log.last_index, known


WHOLE = {1: 1, 2: 1, 3: 2, 4: 2, 5: 3}


LOADED_LOGS: list[tuple[dict[int, int], int, int, tuple[int, ...], tuple[int, int, list[int]]]] = [
    ({}, 0, 0, (), (0, 0, [0])),
    ({}, 9, 2, (), (9, 9, [2])),
    (WHOLE, 0, 0, (), (0, 5, [0, 1, 1, 2, 2, 3])),
    (WHOLE, 3, 2, (), (0, 5, [0, 1, 1, 2, 2, 3])),
    (WHOLE, 3, 2, (1,), (2, 5, [1, 2, 2, 3])),
    (WHOLE, 3, 2, (2,), (3, 5, [2, 2, 3])),
    (WHOLE, 3, 2, (3,), (3, 5, [2, 2, 3])),
    (WHOLE, 5, 3, (5,), (5, 5, [3])),
    (WHOLE, 5, 3, (1, 2, 3, 4, 5), (5, 5, [3])),
    ({3: 2, 4: 2, 5: 3}, 4, 2, (), (3, 5, [2, 2, 3])),
    ({4: 2, 5: 3}, 3, 2, (), (3, 5, [2, 2, 3])),
    ({1: 1, 3: 2, 4: 2, 5: 3}, 3, 2, (), (3, 5, [2, 2, 3])),
    ({1: 1, 2: 1}, 7, 4, (), (7, 7, [4])),
    ({1: 1, 2: 1, 8: 4}, 7, 4, (), (7, 8, [4, 4])),
    ({1: 1, 2: 1, 8: 4}, 7, 4, (2,), (7, 8, [4, 4])),
]


def test_only_the_last_run_of_consecutive_entries_is_loaded() -> None:
    """Applied entries before a gap or a damaged entry count as compacted, because the rows contain their effects."""
    for terms, applied, applied_term, damaged, expected in LOADED_LOGS:
        assert summary(found(terms, applied, applied_term, damaged)) == expected


LOST_LOGS: list[tuple[dict[int, int], int, tuple[int, ...], str]] = [
    (WHOLE, 3, (4,), "entry 4 of its log is damaged"),
    (WHOLE, 3, (5,), "entry 5 of its log is damaged"),
    (WHOLE, 0, (1,), "entry 1 of its log is damaged"),
    ({5: 3}, 3, (), "its log has a gap before 5"),
    ({1: 1, 2: 1, 3: 2, 5: 3}, 3, (), "its log has a gap before 5"),
    ({1: 1, 2: 1, 3: 2, 4: 2, 6: 3}, 3, (), "its log has a gap before 6"),
    ({2: 1}, 0, (), "its log has a gap before 2"),
]


def test_a_damaged_entry_that_is_not_applied_loses_the_replica() -> None:
    """The replica may have acknowledged the entry, so it must not continue without it."""
    for terms, applied, damaged, reason in LOST_LOGS:
        with pytest.raises(RaftStateLost, match=reason):
            found(terms, applied, 2, damaged)


def test_a_damaged_vote_loses_the_replica() -> None:
    """Without its vote the replica could vote twice in one term."""
    for vote in (None, b"no checksum"):
        engine = engine_with(WHOLE)
        batch = WriteBatch()
        if vote is None:
            batch.delete(keyspace.vote_key(GROUP))
        else:
            batch.put(keyspace.vote_key(GROUP), vote)
        engine.write(batch)
        with pytest.raises(RaftStateLost, match="its vote"):
            load_hard_state(engine, GROUP)


def test_entries_that_are_not_applied_are_loaded_into_memory() -> None:
    """Their configurations and their log time are valid as long as they are in the log."""
    engine = engine_with(WHOLE, fives=(4,))
    state = GroupState(applied_index=3, applied_term=2, log_time_ms=2, configuration=THREE.encode())
    replica = load_replica(engine, GROUP, ReplicaRecord(status=HEALTHY, replica_id=0), state)
    assert replica.configurations == [(0, THREE), (4, FIVE)]
    assert (replica.log_time_ms, replica.hard_state.voted_for, replica.is_healthy) == (5, "n2", True)
    engine.write(deleting(4, 5))
    assert [each.index for each in replica.log.entries(4, 5, 1 << 20)] == [4, 5]


def deleting(*indexes: int) -> WriteBatch:
    batch = WriteBatch()
    for index in indexes:
        batch.delete(keyspace.log_key(GROUP, index))
    return batch


def test_a_log_without_usable_rows_is_loaded_from_their_last_position() -> None:
    """Log and vote stay valid. Without that position, only a log from the first entry on can be used."""
    engine = engine_with({3: 2, 4: 2, 5: 3})
    record = ReplicaRecord(status=DAMAGED, replica_id=4)
    replica = load_replica(engine, GROUP, record, GroupState(applied_index=3, applied_term=2))
    assert (replica.is_healthy, replica.replica_id, replica.log.last_index) == (False, 4, 5)
    assert replica.configurations == [(0, Configuration(()))]
    with pytest.raises(RaftStateLost, match="a gap before 3"):
        load_replica(engine, GROUP, record, GroupState())


def test_leftover_entries_are_deleted_later() -> None:
    """A crash can leave compacted entries in the engine, and a snapshot can leave a whole log."""
    for terms, damaged, remains in (
        ({1: 1, 2: 1, 8: 4}, (), [1, 2]),
        ({1: 1, 2: 1}, (), [1, 2]),
        ({1: 1, 2: 1, 4: 2, 5: 2, 6: 2, 7: 4, 8: 4}, (5,), [1, 2, 4, 5]),
        ({6: 2, 7: 4, 8: 4}, (), []),
        (dict.fromkeys(range(1, 9), 4), (), []),
    ):
        engine = engine_with(terms, damaged)
        log = load_log(engine, GROUP, GroupState(applied_index=7, applied_term=4))
        assert sum(count for count, _ in delete_in_slices(engine, log, 1, 100)) == len(remains)
        assert [index for index, _ in scan_entries(engine, GROUP)] == sorted(set(terms) - set(remains))


def delete_in_slices(engine: MemoryEngine, log: Log, entries_max: int, bytes_max: int) -> list[tuple[int, int]]:
    slices = []
    while log.compacted:
        batch = WriteBatch()
        slices.append(delete_compacted(engine, batch, GROUP, log, entries_max, bytes_max))
        engine.write(batch)
    return slices


LONG = {index: 1 + index // 1_000 for index in range(1, 3_001)}
LONG_STATE = GroupState(applied_index=2_990, applied_term=3)


def summarized(terms: dict[int, int] = LONG, index: int = 2_950) -> MemoryEngine:
    engine, batch = engine_with(terms), WriteBatch()
    put_summary(engine, batch, GROUP, load_log(engine, GROUP, LONG_STATE), index)
    engine.write(batch)
    return engine


def test_a_start_does_not_read_the_entries_in_the_summary() -> None:
    """It knows their terms and their size all the same. Damage among them is found when they are needed."""
    engine, whole = summarized(), load_log(engine_with(LONG), GROUP, LONG_STATE)
    engine.write(WriteBatch({keyspace.log_key(GROUP, 500): b"damaged", keyspace.log_key(GROUP, 700): None}))
    log = load_log(engine, GROUP, LONG_STATE)
    assert (summary(log), log.size_bytes) == (summary(whole), whole.size_bytes)
    assert log.entries(990, 1_010, 1 << 20) == whole.entries(990, 1_010, 1 << 20)
    for first, last in ((490, 510), (690, 710), (700, 700), (700, 710)):
        with pytest.raises(EntryUnavailable):
            log.entries(first, last, 1 << 20)


@pytest.mark.long
def test_an_old_summary_gives_the_log_that_the_entries_give() -> None:
    """After compactions and snapshots, also those of a release that does not know summaries."""
    for deleted in (range(1_500), range(2_950), range(2_960), [2_950], [2_970], [2_990], range(2_980, 3_001)):
        logs = []
        for engine in (summarized(), engine_with(LONG)):
            engine.write(deleting(*deleted))
            log = load_log(engine, GROUP, LONG_STATE)
            logs.append((summary(log), log.compacted))
        assert logs[0] == logs[1]


def test_a_summary_does_not_bring_back_a_log_that_a_snapshot_has_replaced() -> None:
    """Only one missing entry separates the two, and the old entries may never have been committed."""
    engine = summarized({index: term for index, term in LONG.items() if index != 1_500})
    log = load_log(engine, GROUP, LONG_STATE)
    assert (log.first_index, log.compacted) == (1_501, range(1, 1_501))


def test_a_summary_is_not_used_for_another_log() -> None:
    engine = summarized()
    engine.write(WriteBatch({keyspace.log_key(GROUP, 2_950): add_checksum(entry(2_950, 3, b"other").encoded)}))
    assert load_log(engine, GROUP, LONG_STATE).first_index == 2_950


def test_the_entries_are_read_if_the_summary_is_damaged() -> None:
    for stored in (b"damaged", add_checksum(LogSummary(last_index=2_950).SerializeToString())):
        engine = engine_with(LONG)
        engine.write(WriteBatch({keyspace.log_summary_key(GROUP): stored}))
        assert summary(load_log(engine, GROUP, LONG_STATE)) == (0, 3_000, [0, *LONG.values()])


def test_a_start_without_a_recent_summary_gives_up_the_oldest_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    old, recent = summarized(index=500), summarized()
    monkeypatch.setattr("ringhold.node.cluster.replication.raft_storage.APPLIED_ENTRIES_READ_MAX", 100)
    first = LONG_STATE.applied_index - 100
    for engine in (engine_with(LONG), old):
        log = load_log(engine, GROUP, LONG_STATE)
        assert (log.first_index, log.last_index, log.compacted) == (first, 3_000, range(1, first))
    assert load_log(recent, GROUP, LONG_STATE).first_index == 0


@pytest.mark.parametrize("limit", ["APPLIED_ENTRIES_READ_MAX", "APPLIED_BYTES_HELD_MAX"])
def test_a_lost_state_does_not_bring_a_long_log_into_memory(monkeypatch, limit) -> None:
    engine = summarized()
    assert load_log(engine, GROUP, GroupState()).last_index == 3_000
    monkeypatch.setattr(f"ringhold.node.cluster.replication.raft_storage.{limit}", 100)
    with pytest.raises(RaftStateLost, match="too long"):
        load_log(engine, GROUP, GroupState())
    assert load_log(engine, GROUP, LONG_STATE).last_index == 3_000
    assert load_log(engine_with(LONG), GROUP, GroupState()).last_index == 3_000, "these were never applied"


def test_a_summary_hides_no_loss_of_an_entry_that_is_not_applied() -> None:
    """Also if the position of the rows is before the end of the summary, because their state is lost."""
    for missing, state in ((2_995, LONG_STATE), (500, GroupState())):
        engine = summarized()
        engine.write(deleting(missing))
        with pytest.raises(RaftStateLost, match="a gap"):
            load_log(engine, GROUP, state)


def test_large_entries_among_many_small_ones_are_read_and_deleted_in_slices() -> None:
    """P8: the log does not remember where they are."""
    engine = engine_with(LONG)
    large = add_checksum(entry(1, 1, bytes(10_000)).encoded)
    engine.write(WriteBatch({keyspace.log_key(GROUP, index): large for index in range(500, 600)}))
    assert [len(load_entries(engine, GROUP, 500, 563, size)) for size in (0, 25_000, 1 << 20)] == [1, 3, 64]
    log = load_log(engine, GROUP, LONG_STATE)
    log.compact(2_990)
    counts, sizes = zip(*delete_in_slices(engine, log, 400, 25_000), strict=True)
    assert (sum(counts), max(counts)) == (2_989, 400)
    assert max(sizes) <= 25_000
