"""The log of a replica, and a leader's view of another member's log."""

from collections.abc import Sequence
from random import Random

import pytest
from support.raft_replica import entry, log_of

from ringhold.node.state.raft.entry_sizes import MERGED_SHARE, SPANS_MAX, EntrySizes
from ringhold.node.state.raft.log import BYTES_IN_MEMORY_MAX, ENTRIES_IN_MEMORY_MAX, Entry, Log
from ringhold.node.state.raft.progress import BYTES_IN_FLIGHT_MAX, MESSAGES_IN_FLIGHT_MAX, Progress


def log_in_storage(count: int) -> Log:
    """A log whose entries can be read again after they were evicted."""
    kept: dict[int, Entry] = {}

    def load(first: int, last: int, bytes_max: int) -> Sequence[Entry]:
        return [kept[index] for index in range(first, last + 1)]

    log = Log(terms=[(0, 0)], last_index=0, tail=[], read_entries=load)
    for index in range(1, count + 1):
        kept[index] = entry(index, 1 + index // 10)
        log.append(kept[index])
    return log


def cached_count(log: Log) -> int:
    return sum(log.cached(index) is not None for index in range(log.last_index + 1))


def sizes_of(log: Log) -> list[int]:
    """The size in storage of each entry from `first_index` on."""
    return [
        log.sizes.before(index + 1) - log.sizes.before(index) for index in range(log.first_index, log.last_index + 1)
    ]


def terms(log: Log) -> list[int | None]:
    return [log.term(index) for index in range(log.last_index + 2)]


def test_a_log_knows_the_term_of_each_entry() -> None:
    """The term at index 0 is 0 (figure 2). There is none after the last entry."""
    assert terms(log_of([1, 1, 3])) == [0, 1, 1, 3, None]
    assert terms(log_of([])) == [0, None]


def test_find_conflict_by_term() -> None:
    """Section 3.5: the logs can match up to there, if the other one has this term at the index."""
    for index, term, found in [(5, 9, 5), (9, 9, 6), (6, 4, 5), (6, 3, 3), (3, 1, 2), (6, 0, 0), (1, 1, 1)]:
        assert log_of([1, 1, 2, 4, 4, 5]).find_conflict_by_term(index, term) == found


def test_truncate_removes_the_later_entries() -> None:
    """Section 3.5: entries of other terms can follow."""
    for first, left in [(4, [0, 1, 1, 2, None]), (3, [0, 1, 1, None]), (2, [0, 1, None]), (1, [0, None])]:
        log = log_of([1, 1, 2, 2])
        log.truncate(first)
        assert terms(log) == left
        log.append(entry(first, 7))
        assert (log.last_index, log.last_term) == (first, 7)


def test_an_entry_that_replaces_another_is_not_durable_yet() -> None:
    """A leader counts its own log towards a majority only as far as it is synced (section 10.2.1)."""
    log = log_of([1, 1, 1, 1])
    assert log.durable_index == 4
    log.truncate(3)
    assert log.durable_index == 2
    log.append(entry(3, 2))
    log.append(entry(4, 2))
    log.take_unwritten()
    log.persisted(4, 1)
    assert log.durable_index == 2, "that was a sync of the earlier entries"
    log.persisted(4, 2)
    assert log.durable_index == 4


def test_terms_never_decrease_along_a_log() -> None:
    """Section 3.5: appending an entry with a lower term is a bug, and so is a gap."""
    with pytest.raises(AssertionError, match="term of an entry is lower"):
        log_of([2]).append(entry(2, 1))
    with pytest.raises(AssertionError, match="after 1"):
        log_of([2]).append(entry(3, 2))


def test_evicted_entries_are_read_from_storage() -> None:
    """The terms of all entries stay in memory."""
    log = log_in_storage(200)
    log.evict(190)
    assert [each.index for each in log.entries(150, 155, 1 << 20)] == list(range(150, 156))
    assert [each.index for each in log.entries(1, 500, 1 << 20)] == list(range(1, ENTRIES_IN_MEMORY_MAX + 1))
    assert terms(log) == terms(log_in_storage(200))


def test_unapplied_entries_are_never_evicted() -> None:
    """They may be truncated, and are applied without reading storage."""
    log = log_of([1] * 200)
    log.evict(20)
    assert [each.index for each in log.entries(21, 200, 1 << 20)] == list(range(21, 201))


def test_large_entries_are_evicted_sooner() -> None:
    """P8: memory is limited by bytes, too, because each of thousands of groups may have entries."""
    for size, count, least in [(BYTES_IN_MEMORY_MAX + 1, 1, 0), (20_000, 20, 3)]:
        for evicts_often in (True, False):
            log = Log(terms=[(0, 0)], last_index=0, tail=[], read_entries=lambda *_: [])
            for index in range(1, count + 1):
                log.append(entry(index, 1, bytes(size)))
                if evicts_often:
                    log.evict(index - 1)
            assert log.cached(count) is not None
            log.evict(count)
            assert least <= cached_count(log) <= BYTES_IN_MEMORY_MAX // size


def test_small_entries_stay_in_memory_after_large_ones() -> None:
    """Entries that were evicted or truncated do not count any longer."""
    log = log_of([1])
    large = entry(2, 1, bytes(2 * BYTES_IN_MEMORY_MAX))
    log.append(large)
    log.truncate(2)
    log.append(large)
    log.evict(2)
    assert cached_count(log) == 0
    for index in range(3, ENTRIES_IN_MEMORY_MAX + 3):
        log.append(entry(index, 1))
    log.append(entry(log.last_index + 1, 2, bytes(2 * BYTES_IN_MEMORY_MAX)))
    log.truncate(log.last_index)
    log.evict(log.last_index)
    assert cached_count(log) == ENTRIES_IN_MEMORY_MAX


def test_large_entries_do_not_stay_in_memory_after_a_truncation() -> None:
    """The size of the remaining entries counts, not that of the truncated ones."""
    log = log_of([])
    log.append(entry(1, 1, bytes(2 * BYTES_IN_MEMORY_MAX)))
    log.append(entry(2, 1))
    log.truncate(2)
    log.evict(1)
    assert cached_count(log) == 0


def test_entries_returns_at_least_one_entry() -> None:
    """An entry that is larger than a message must be sent, too."""
    log = log_of([1] * 5)
    size = len(entry(1, 1).encoded)
    assert [len(log.entries(1, 5, bytes_max)) for bytes_max in (0, size, 2 * size, 100 * size)] == [1, 1, 2, 5]
    assert log.entries(6, 9, 100) == []


def test_a_compacted_log_keeps_the_term_before_its_first_entry() -> None:
    """Chapter 5: a message with the next entry contains it."""
    log = log_of([1, 1, 2, 2, 3])
    log.compact(4)
    assert (log.first_index, terms(log)) == (4, [None, None, None, None, 2, 3, None])
    assert cached_count(log) == 1, "compacted entries leave the memory"
    assert log.find_conflict_by_term(5, 1) == 4
    log.append(entry(6, 3))
    assert [each.index for each in log.entries(5, 6, 100)] == [5, 6]


def test_a_probe_pauses_replication_until_the_response() -> None:
    """Sections 3.5 and 10.2.1: the leader must first know up to where the logs match."""
    progress = Progress(0, next=10)
    progress.sent_entries(12, 50, 0, 0.0)
    assert (progress.may_send(), progress.next) == (False, 10)
    progress.decrease_next(5)
    assert (progress.may_send(), progress.next) == (True, 5)
    assert progress.maybe_update(12)
    assert (progress.may_send(), progress.next, progress.match) == (True, 13, 12)


def test_a_probe_continues_at_an_earlier_index_after_each_rejection() -> None:
    """Section 3.5: otherwise the leader would send the same probe again and again."""
    progress = Progress(0, next=10)
    for hint, next_index in ((12, 9), (9, 8), (3, 3), (0, 1)):
        progress.decrease_next(hint)
        assert progress.next == next_index


def test_a_snapshot_is_pending_until_it_is_installed() -> None:
    """The leader keeps the later entries for the member meanwhile, but not after a time without progress."""
    for needs_snapshot, match, now, pending in [
        (False, 7, 1.0, None),
        (False, 8, 1.0, None),
        (False, 6, 1.0, 7),
        (True, 8, 1.0, 7),
        (True, 6, 31.0, None),
    ]:
        progress = Progress(0, next=1, match=match, support_epoch=1, needs_snapshot=needs_snapshot)
        progress.pending_snapshot_index, progress.pending_snapshot_until = 7, 30.0
        progress.clear_pending_snapshot(now)
        assert progress.pending_snapshot_index == pending


def test_messages_in_flight_are_limited() -> None:
    """Section 10.2.1 and P8: in number and in bytes."""
    for size, count in ((1, MESSAGES_IN_FLIGHT_MAX), (BYTES_IN_FLIGHT_MAX // 4, 4)):
        progress = Progress(0, next=1)
        progress.maybe_update(0)
        sent = 0
        while progress.may_send():
            sent += 1
            progress.sent_entries(progress.next, size, 0, 0.0)
        assert sent == count
        progress.maybe_update(1)
        assert progress.may_send()
        progress.sent_entries(progress.next, size, 0, 0.0)
        assert not progress.may_send(), "the response to one message makes room for one"


def test_match_never_decreases() -> None:
    """Figure 2: late rejections and responses have no effect on it."""
    progress = Progress(0, next=10)
    progress.maybe_update(9)
    progress.decrease_next(3)
    assert progress.next == 10
    assert not progress.maybe_update(5)
    assert not progress.maybe_update(9)
    assert (progress.match, progress.next) == (9, 10)


def test_compaction_frees_an_eighth_of_the_limit() -> None:
    """Chapter 5: so that it happens rarely."""
    log, size = log_of([1] * 10), len(entry(1, 1).encoded)
    assert [log.first_index_within(count * size) for count in (10, 8, 5, 0)] == [0, 4, 7, 10]


def test_size_bytes_is_the_size_of_the_entries() -> None:
    """After append, compact, truncate and reset."""
    log = log_of([1, 1, 2, 2, 3])
    size = len(entry(1, 1).encoded)
    assert log.size_bytes == 5 * size
    log.compact(2)
    log.truncate(5)
    assert log.size_bytes == 3 * size, "the one before them stays for its term"
    log.restore(9, 4)
    assert log.size_bytes == 0


def test_each_entry_keeps_its_size() -> None:
    """Compaction, truncation and snapshots leave the sizes of the other entries."""
    entries = [entry(index, 1, bytes(100 * index)) for index in range(1, 10)]
    sizes = [0, *(len(each.encoded) for each in entries)]
    log = log_of([])
    for each in (*entries[:5], entry(6, 1), entry(7, 1)):
        log.append(each)
    log.truncate(6)
    log.append(entries[5])
    log.append(entries[6])
    log.compact(2)
    assert sizes_of(log) == sizes[2:8]
    assert log.size_bytes == sum(sizes[2:8])
    assert log.first_index_within(sum(sizes[6:8]) * 8 // 7 + 1) == 6
    log.restore(8, 1)
    log.append(entries[8])
    assert sizes_of(log) == [0, sizes[9]], "storage does not have the last entry of the snapshot"


def test_the_sizes_of_a_long_log_take_bounded_memory() -> None:
    """Their sum stays exact, and that of a part is close, also if a few entries have most of the bytes."""
    rng, sizes, sums = Random(0), EntrySizes(0), [0]
    for index in range(50_000):
        size = 1 << 20 if index % 9_000 < 40 else rng.randrange(1, 900)
        sizes.add(size)
        sums.append(sums[-1] + size)
    assert len(sizes.spans_before(50_000)) <= SPANS_MAX
    assert sizes.total == sums[-1]
    error_max = sums[-1] // MERGED_SHARE
    for index in range(0, 50_000, 97):
        assert abs(sizes.before(index) - sums[index]) <= error_max
        assert abs(sums[sizes.index_after(sums[index])] - sums[index]) <= error_max
    sizes.remove_before(12_345)
    assert not sizes.is_exact_before(12_400)
    sizes.remove_before(49_900)
    assert sizes.is_exact_before(50_000)
    assert sizes.total == sums[-1] - sums[49_900]


def test_a_reset_log_continues_after_the_snapshot() -> None:
    """Figure 5.3, step 7: the old entries are deleted from storage."""
    log = log_of([1, 1, 1])
    log.restore(7, 3)
    assert (log.first_index, log.last_index, log.last_term, log.term(3), log.term(7)) == (7, 7, 3, None, 3)
    log.append(entry(8, 3))
    assert [each.index for each in log.entries(8, 9, 100)] == [8]
    assert log.compacted == range(7)


def test_entries_after_a_snapshot_are_not_compacted_with_the_old_ones() -> None:
    """Storage would delete the new entries that have their indexes."""
    log = log_of([1] * 9)
    log.compact(2)
    log.restore(6, 3)
    log.append(entry(7, 3))
    assert log.compacted == range(6)
