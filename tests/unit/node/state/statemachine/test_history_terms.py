"""The terms of a history: its time and its size, and that no entry pays for a large one."""

from itertools import islice

import pytest
from support.record_group import GROUP, START_MS, Group
from support.rows import set_of

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupState
from ringhold.node.cluster.replication.replica_sizes import temporary_disk_bytes
from ringhold.node.state.statemachine import history
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.history import History, Terms, decode_change
from ringhold.node.state.statemachine.operations import (
    HISTORY_TERMS,
    KEEP_ELASTIC_HISTORY,
    LIMIT_HISTORY,
    encode_operation,
    is_valid_operation,
)
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.keyspace import Kind, history_key

HOUR_MS = 3_600_000
DAY = Terms(epoch=5, kept_ms=24 * HOUR_MS, bytes_max=100 * KIB)
"""A hundred small changes. The default is twenty here, and a step is ten."""


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 20 * KIB)
    monkeypatch.setattr(history, "STEP_BYTES", 10 * KIB)
    monkeypatch.setattr(history, "UNWANTED_EVICTIONS_PER_ENTRY", 8)


class Recording(Group):
    """A group that has been watched once under DAY."""

    def __init__(self, changes: int = 0) -> None:
        super().__init__()
        self.state, self.history = self.state_machine.state, self.state_machine.history
        self.run(DAY.operation(is_watched=True))
        self.write(changes)

    def write(self, count: int) -> None:
        self.run(*[set_of(b"k", b"v")] * count)

    @property
    def stored(self) -> int:
        return sum(key[0] == Kind.HISTORY for key in self.rows.rows)

    def sweep(self, terms: Terms) -> list[int]:
        """Take steps as a leader does. Returns the number of stored changes after each."""
        left = []
        while self.history.needs_sweep(terms, self.log_time_ms):
            self.run(terms.operation(is_watched=False))
            left.append(self.stored)
            assert len(left) < 100
        return left

    def restore(self, floor: int) -> None:
        self.apply(encode_backup_command(BackupCommand(revision_floor=floor, restore_id=bytes(16))))


def test_a_history_keeps_the_logged_size_for_the_logged_time() -> None:
    """It counts as disk use, and its state names the size as the reason for its end."""
    group = Recording(70)
    group.log_time_ms += 24 * HOUR_MS - 1
    group.write(70)
    assert (group.stored, group.state.history_end) == (100, GroupState.HISTORY_END_SIZE)
    assert temporary_disk_bytes(group.state) >= 100 * KIB
    changes = map(decode_change, group.history.changes_after(40, group.rows))
    assert [(each.key, each.record.version) for each in changes] == [(b"k", version) for version in range(41, 141)]


def test_the_changes_before_a_missing_one_are_read() -> None:
    """No later change takes its place."""
    group = Recording(70)
    del group.rows.rows[history_key(GROUP, 5)]
    changes = group.history.changes_after(0, group.rows)
    assert [decode_change(each).record.version for each in islice(changes, 4)] == [1, 2, 3, 4]
    with pytest.raises(Damaged, match="missing"):
        next(changes)


@pytest.mark.parametrize(("revision", "count"), [(2, 1), (3, 0), (2**64 - 1, 0)])
def test_no_change_follows_the_latest_revision(revision: int, count: int) -> None:
    """A request can name any revision, even one whose successor has no key."""
    group = Recording(3)
    assert len(list(group.history.changes_after(revision, group.rows))) == count


def test_a_lower_size_is_reached_in_steps() -> None:
    """A write in between evicts only what it adds."""
    group, lower = Recording(100), DAY._replace(epoch=6, bytes_max=55 * KIB)
    group.run(lower.operation(is_watched=True))
    group.write(3)
    assert group.stored == 90
    assert group.sweep(lower) == [80, 70, 60, 55]


def test_an_unwanted_history_takes_steps_to_the_default_size_and_then_fades() -> None:
    """Nothing of it is left in the state."""
    group = Recording(50)
    group.log_time_ms += 24 * HOUR_MS
    group.write(1)
    assert group.stored == 51
    assert group.sweep(DAY) == [41, 31, 21, 13]
    assert group.state.history_end == GroupState.HISTORY_END_TIME
    for _ in range(2):
        group.write(1)
    assert group.stored == 0
    assert not [field.name for field, _ in group.state.ListFields() if "history" in field.name]
    group.run(DAY.operation(is_watched=False))
    assert not group.state.history_until_ms


@pytest.mark.parametrize("hours", [2, 48])
def test_a_new_time_counts_from_the_last_watcher(hours: int) -> None:
    """A step does not renew it."""
    group = Recording(5)
    group.log_time_ms += HOUR_MS
    assert group.sweep(DAY._replace(epoch=6, kept_ms=hours * HOUR_MS)) == [5]
    assert group.state.history_until_ms == START_MS + hours * HOUR_MS


@pytest.mark.parametrize(
    "operation", [Terms(4, HOUR_MS, KIB).operation(is_watched=True), encode_operation(KEEP_ELASTIC_HISTORY, b"")]
)
def test_a_leader_with_an_outdated_topology_only_renews_the_history(operation: bytes) -> None:
    group = Recording(100)
    group.log_time_ms += HOUR_MS
    group.run(operation)
    assert (group.stored, group.state.history_until_ms) == (100, START_MS + 25 * HOUR_MS)
    assert not group.history.needs_sweep(Terms(4, HOUR_MS, KIB), group.log_time_ms)


def test_a_history_from_before_the_upgrade_goes_on() -> None:
    """Until it gets terms, its state has no field that the earlier release lacks."""
    group = Group()
    machine = group.state_machine
    group.run(encode_operation(KEEP_ELASTIC_HISTORY, b""))
    group.run(*[set_of(b"old", b"v")] * 21)
    assert max(field.number for field, _ in machine.state.ListFields()) < 120
    assert machine.history.since_ms(group.rows) is None
    group.run(DAY.operation(is_watched=False))
    group.run(set_of(b"new", b"v"))
    assert [decode_change(each).key for each in machine.history.changes_after(1, group.rows)] == [b"old"] * 20 + [
        b"new"
    ]
    assert machine.history.since_ms(group.rows) == START_MS


def test_a_history_reaches_back_to_its_start_or_to_its_last_eviction() -> None:
    """After a restart, it reports the time of its oldest change."""
    group = Recording()
    for hour in (1, 2):
        group.log_time_ms = START_MS + hour * HOUR_MS
        group.write(50)
    assert group.history.since_ms(group.rows) == START_MS
    group.log_time_ms += HOUR_MS
    group.write(50)
    assert group.history.since_ms(group.rows) == START_MS + HOUR_MS
    assert History(GROUP, group.state).since_ms(group.rows) == START_MS + 2 * HOUR_MS


def test_a_dropped_history_is_deleted_in_steps() -> None:
    """Its rows count as disk use until then, and later changes stay."""
    group = Recording(35)
    group.restore(1_000)
    assert (group.history.compacted, group.stored, group.state.history_end) == (1_000, 35, GroupState.HISTORY_END_DROP)
    assert temporary_disk_bytes(group.state) >= 35 * KIB
    group.write(2)
    assert group.sweep(DAY) == [27, 17, 7, 2]
    assert len(list(group.history.changes_after(1_000, group.rows))) == 2


def test_a_second_drop_leaves_no_row_behind() -> None:
    group = Recording(15)
    for floor in (1_000, 2_000):
        group.restore(floor)
        group.write(2)
    assert group.sweep(DAY) == [7, 2]


@pytest.mark.parametrize("terms", [(0, 1, 1), (1, 0, 1), (1, 1, 0), (1, 2**64 - 1, 1)])
def test_terms_that_the_state_cannot_hold_are_not_logged(terms: tuple[int, int, int]) -> None:
    assert not is_valid_operation(LIMIT_HISTORY, HISTORY_TERMS.pack(True, *terms))


LARGE_WRITES = {"one value": [set_of(b"k", bytes(300 * KIB))], "many records": [set_of(b"k", b"v")] * 300}


@pytest.mark.parametrize("writes", LARGE_WRITES.values(), ids=LARGE_WRITES)
def test_a_large_entry_evicts_nothing_at_first(writes: list[bytes]) -> None:
    """The room for such entries does not add up, and is given back. Below level 10 there is none."""
    group, terms = Recording(), DAY._replace(epoch=6, fits_entries=True)
    group.run(*writes)
    assert group.history.compacted
    group.log_time_ms += HOUR_MS
    assert len(group.sweep(terms)) == 1
    group.write(1)
    group.log_time_ms += HOUR_MS
    group.write(90)
    compacted = group.history.compacted
    group.run(*writes)
    assert group.history.compacted == compacted
    for _ in range(3):
        group.run(*writes)
    assert DAY.bytes_max < group.state.history_bytes < DAY.bytes_max + 602 * KIB
    group.log_time_ms += 2_000
    assert len(group.sweep(terms)) == 1
    assert group.state.history_bytes <= DAY.bytes_max
