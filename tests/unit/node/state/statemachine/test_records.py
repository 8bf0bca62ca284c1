"""The effect of Sets and Deletes on rows, index entries, versions and counters, and of retries (P3, P4)."""

from collections.abc import Callable, Sequence

import pytest
from support.record_group import GROUP, START_MS, Group
from support.rows import DictEngine, apply, command_of, delete_of, resolve_of, set_of

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.node.state.statemachine.contract import UnknownCommand, load_state
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS
from ringhold.node.state.statemachine.encoding import Outcome, Verdict, encode_content
from ringhold.node.state.statemachine.operations import needs_space, parse_command
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.state.storage.engine import Row, WriteBatch
from ringhold.node.state.storage.keyspace import Kind


def entries_bytes(entries: Sequence[tuple[str, bytes]]) -> int:
    """The size of index entries as they are stored."""
    return len(encode_content(b"", entries)) - len(encode_content(b""))


def result(outcome: Outcome) -> tuple[int, bool]:
    assert outcome.verdict == Verdict.APPLIED
    return outcome.results[0].version, outcome.results[0].existed


def test_set_writes_row_and_index_entries() -> None:
    """The result has the new revision."""
    group = Group()
    assert result(group.run(set_of(b"k", b"v", [("city", b"Paris"), ("age", b"9")]))) == (1, False)
    row = group.row(b"k")
    assert row is not None
    assert row == (b"v", 1, 1, [("city", b"Paris"), ("age", b"9")], 0)
    assert group.entries() == [("age", b"9", b"k"), ("city", b"Paris", b"k")]


def test_set_replaces_row_and_all_index_entries() -> None:
    """The create version remains."""
    group = Group()
    group.run(set_of(b"k", b"v", [("city", b"Paris"), ("age", b"9")]))
    group.run(set_of(b"other"))
    assert result(group.run(set_of(b"k", b"w", [("age", b"9"), ("age", b"10")]))) == (3, True)
    row = group.row(b"k")
    assert row is not None
    assert (row.value, row.version, row.create_version) == (b"w", 3, 1)
    assert group.entries() == [("age", b"10", b"k"), ("age", b"9", b"k")]
    assert (group.state_machine.state.keys, group.state_machine.state.bytes) == (
        2,
        len(b"other" + b"kw") + entries_bytes([("age", b"9"), ("age", b"10")]),
    )
    group.run(set_of(b"k", b"w"))
    assert group.entries() == []


def test_delete_removes_row_and_index_entries() -> None:
    """If the key is created again, it is a new record."""
    group = Group()
    group.run(set_of(b"k", b"v", [("city", b"Paris")]))
    assert result(group.run(delete_of(b"k"))) == (2, True)
    assert group.row(b"k") is None
    assert group.entries() == []
    assert (group.state_machine.state.keys, group.state_machine.state.bytes) == (0, 0)
    assert result(group.run(set_of(b"k"))) == (3, False)
    row = group.row(b"k")
    assert row is not None
    assert row.create_version == 3


def test_delete_of_a_missing_key() -> None:
    """It succeeds without a new revision."""
    group = Group()
    assert result(group.run(delete_of(b"k"))) == (0, False)
    assert group.state_machine.state.revision == 0


def test_mutations_of_one_command_see_each_other() -> None:
    """They are applied in order, including several mutations of one key."""
    group = Group()
    outcome = group.run(set_of(b"k", b"1", [("a", b"x")]), delete_of(b"k"), set_of(b"k", b"2"), set_of(b"k", b"3"))
    assert [(each.version, each.existed) for each in outcome.results] == [(1, False), (2, True), (3, False), (4, True)]
    row = group.row(b"k")
    assert row is not None
    assert (row.value, row.version, row.create_version) == (b"3", 4, 3)
    assert group.entries() == []


def test_state_is_stored_with_its_rows() -> None:
    """The stored state has the applied index and the counters."""
    group = Group()
    group.run(set_of(b"key", b"value", [("city", b"Paris")]), set_of(b"k"))
    state = load_state(group.rows, GROUP)
    assert state == group.state_machine.state
    assert (state.applied_index, state.applied_term, state.log_time_ms) == (1, 3, START_MS)
    assert (state.revision, state.keys, state.dedupe_records) == (2, 2, 1)
    assert state.bytes == len(b"key" + b"value" + b"k") + entries_bytes([("city", b"Paris")])
    assert load_state(DictEngine(), GROUP) == records.GroupState()


def test_entry_without_commands() -> None:
    """It advances the applied index. The log time never decreases."""
    group = Group()
    group.apply()
    group.log_time_ms -= 1
    group.apply()
    assert (group.state_machine.state.applied_index, group.state_machine.state.log_time_ms) == (2, START_MS)


def test_an_entry_changes_the_configuration() -> None:
    """A snapshot of the rows contains the members of the group as of its last entry."""
    group = Group()
    group.apply()
    configuration = records.Configuration(voters=[records.Member(node_id="n1", replica_id=4)])
    apply(group.rows, group.state_machine, records.LogEntry(term=3, configuration=configuration))
    group.apply()
    state = load_state(group.rows, GROUP)
    assert (state.configuration, state.configuration_index, state.applied_index) == (configuration, 2, 3)


def test_gap_in_the_log_is_a_bug() -> None:
    """An entry that is not the next one stops the node."""
    group = Group()
    group.state_machine.state.applied_index += 1
    with pytest.raises(AssertionError):
        group.state_machine.apply(1, records.LogEntry(), StagedBatch(group.rows, WriteBatch()))


def test_retry_returns_the_stored_outcome() -> None:
    """It changes nothing, whether it is in the same entry or in a later one."""
    group = Group()
    command = command_of(set_of(b"k", b"v"), request_id=b"id", anchor_ms=START_MS)
    first, second = group.apply(command, command)
    group.run(set_of(b"k", b"newer"))
    group.log_time_ms += DEDUPE_WINDOW_MS
    assert first == second == group.apply(command)[0]
    row = group.row(b"k")
    assert row is not None
    assert row.value == b"newer"
    assert group.state_machine.state.revision == 2


def test_every_outcome_is_stored() -> None:
    """The retry of a Delete that found no record returns the same result, even if the key exists by then."""
    group = Group()
    assert result(group.run(delete_of(b"k"), request_id=b"id")) == (0, False)
    group.run(set_of(b"k"))
    assert result(group.run(delete_of(b"k"), request_id=b"id")) == (0, False)
    assert group.row(b"k") is not None


def test_reused_request_id_is_rejected() -> None:
    """Other mutations with the same request_id are not applied and do not return the stored outcome."""
    for other in (
        [set_of(b"k", b"w")],
        [set_of(b"kv", b"")],
        [set_of(b"k", b"v", [("a", b"")])],
        [set_of(b"k", b"v"), set_of(b"k", b"v")],
        [delete_of(b"k")],
        [],
    ):
        group = Group()
        group.run(set_of(b"k", b"v"), request_id=b"id")
        assert group.run(*other, request_id=b"id").verdict == Verdict.REUSED
        assert group.state_machine.state.revision == 1


def test_old_anchor_is_rejected() -> None:
    """A new command is not applied if its anchor is more than five minutes old."""
    group = Group()
    outcome = group.run(set_of(b"k"), request_id=b"old", anchor_ms=START_MS - DEDUPE_WINDOW_MS - 1)
    assert outcome.verdict == Verdict.EXPIRED
    assert outcome.log_time_ms == START_MS
    assert (group.row(b"k"), group.dedupe_keys()) == (None, [])
    assert result(group.run(set_of(b"k"), anchor_ms=START_MS - DEDUPE_WINDOW_MS)) == (1, False)


def test_full_dedupe_table() -> None:
    """New commands are rejected, and retries are answered. There is room again after the window."""
    group = Group(records_max=2)
    group.run(set_of(b"a"), request_id=b"1")
    group.run(set_of(b"b"), request_id=b"2")
    assert group.run(set_of(b"c"), request_id=b"3").verdict == Verdict.DEDUPE_FULL
    assert group.row(b"c") is None
    assert result(group.run(set_of(b"a"), request_id=b"1")) == (1, False)
    group.log_time_ms += DEDUPE_WINDOW_MS + MINUTE_MS
    assert result(group.run(set_of(b"c"), request_id=b"3")) == (3, False)
    assert len(group.dedupe_keys()) == group.state_machine.state.dedupe_records == 1


def test_a_stored_outcome_has_the_log_time_of_its_entry() -> None:
    """Clients use it as the anchor of later requests."""
    group = Group()
    command = command_of(set_of(b"k"), request_id=b"1", anchor_ms=START_MS)
    outcomes = group.apply(command, resolve_of(b"2", START_MS))
    assert [each.verdict for each in outcomes] == [Verdict.APPLIED, Verdict.ABORTED]
    assert [each.log_time_ms for each in outcomes] == [START_MS, START_MS]


def test_the_format_of_a_deduplication_record_never_changes() -> None:
    """A retry may reach a newer version: it must find the record, and compute the same fingerprint."""
    for minute in range(3):
        group = Group()
        group.log_time_ms = (minute + 1) * MINUTE_MS
        outcome = group.run(set_of(b"k", b"v"), delete_of(b"k"), request_id=b"id", anchor_ms=minute * MINUTE_MS + 1)
        assert group.dedupe_keys() == [keyspace.dedupe_key(GROUP, minute, b"id")]
        assert outcome.fingerprint.hex() == "8e61d49a28e55bbd"


def test_resolve_of_an_applied_request() -> None:
    """It returns the outcome while the record exists, also after the window."""
    group = Group()
    group.run(set_of(b"k", b"v"), request_id=b"id", anchor_ms=START_MS)
    group.log_time_ms += DEDUPE_WINDOW_MS + 1
    outcomes = group.apply(*[resolve_of(b"id", START_MS)] * 2)
    assert [(outcome.verdict, result(outcome)) for outcome in outcomes] == [(Verdict.APPLIED, (1, False))] * 2
    assert len(group.dedupe_keys()) == 1


@pytest.mark.parametrize("late", [[set_of(b"k", b"v")], [delete_of(b"k")], []])
def test_resolve_aborts_a_request_without_an_outcome(late: Sequence[bytes]) -> None:
    """The request is never applied, and every later resolve returns ABORTED."""
    group = Group()
    (first,) = group.apply(resolve_of(b"id", START_MS))
    assert (first.verdict, list(first.results)) == (Verdict.ABORTED, [])
    assert group.run(*late, request_id=b"id", anchor_ms=START_MS) == first
    assert group.apply(resolve_of(b"id", START_MS)) == [first]
    assert (group.row(b"k"), group.state_machine.state.revision) == (None, 0)
    assert len(group.dedupe_keys()) == group.state_machine.state.dedupe_records == 1
    group.log_time_ms += DEDUPE_WINDOW_MS + MINUTE_MS
    assert group.run(*late, request_id=b"id", anchor_ms=START_MS).verdict == Verdict.EXPIRED


def test_resolve_after_the_window() -> None:
    """Nothing is stored. The log time of the entry prevents the request from being applied later."""
    group = Group()
    old = START_MS - DEDUPE_WINDOW_MS - 1
    assert group.apply(resolve_of(b"id", old))[0].verdict == Verdict.EXPIRED
    group.log_time_ms = 1  # a new leader's log time can be lower; that of the group does not decrease
    assert group.run(set_of(b"k"), request_id=b"id", anchor_ms=old).verdict == Verdict.EXPIRED
    assert group.dedupe_keys() == []


def test_resolve_with_a_full_dedupe_table() -> None:
    """ABORTED can't be stored, so the outcome stays unknown. Stored outcomes are returned."""
    group = Group(records_max=1)
    group.run(set_of(b"a"), request_id=b"1")
    full, known = group.apply(resolve_of(b"2", START_MS), resolve_of(b"1", START_MS))
    assert (full.verdict, known.verdict) == (Verdict.DEDUPE_FULL, Verdict.APPLIED)


def test_records_to_resolve_are_prefetched() -> None:
    """`keys_to_prefetch` includes the record of the request."""
    group = Group()
    group.run(set_of(b"k"), request_id=b"id", anchor_ms=START_MS)
    entry = records.LogEntry(term=3, log_time_ms=START_MS, commands=[resolve_of(b"id", START_MS)])
    assert group.state_machine.keys_to_prefetch(2, entry) == group.dedupe_keys()


def test_keys_of_an_entry_are_prefetched(monkeypatch: pytest.MonkeyPatch) -> None:
    """Applying the entry then reads nothing from the engine, and does not parse its commands again."""
    group = Group()
    group.run(set_of(b"a", b"1"), set_of(b"b", b"2"))
    commands = [command_of(set_of(b"a"), delete_of(b"b"), set_of(b"c"), request_id=b"id", anchor_ms=START_MS)]
    entry = records.LogEntry(term=3, log_time_ms=START_MS, commands=commands)
    staged = StagedBatch(group.rows, WriteBatch())
    group.apply()
    staged.prefetch(group.state_machine.keys_to_prefetch(3, entry))
    reads = group.rows.reads
    monkeypatch.setattr("ringhold.node.state.statemachine.records.parse_commands", pytest.fail)
    group.state_machine.apply(3, entry, staged)
    assert group.rows.reads == reads


def test_large_rows_are_not_prefetched() -> None:
    """A prefetch would read many MiB in one call, of which a slice uses the first."""
    group = Group()
    group.run(set_of(b"a", bytes(200_000)), set_of(b"b", bytes(200_000)))
    commands = [command_of(delete_of(b"a"), delete_of(b"b"), request_id=b"id", anchor_ms=START_MS)]
    entry = records.LogEntry(term=3, log_time_ms=START_MS, commands=commands)
    (only,) = group.state_machine.keys_to_prefetch(3, entry)
    assert group.rows.get(only) is None


def test_disk_space_of_commands() -> None:
    """On a full disk, records can be deleted and unknown outcomes resolved."""
    for operations, expected in (([], False), ([delete_of(b"k")], False), ([delete_of(b"k"), set_of(b"k")], True)):
        assert needs_space(parse_command(command_of(*operations, request_id=b"id")).operations) == expected
    assert not needs_space(parse_command(resolve_of(b"id", START_MS)).operations)


def test_records_in_the_window_are_not_evicted() -> None:
    """A record is deleted after the last anchor of its minute has left the window."""
    group = Group()
    group.run(set_of(b"k"), request_id=b"\0", anchor_ms=START_MS)
    group.log_time_ms = START_MS + DEDUPE_WINDOW_MS + MINUTE_MS - 1
    group.apply()
    assert len(group.dedupe_keys()) == 1
    group.log_time_ms += 1
    group.apply()
    assert group.dedupe_keys() == []
    assert group.run(set_of(b"k"), request_id=b"\0", anchor_ms=START_MS).verdict == Verdict.EXPIRED


def test_eviction_is_sliced() -> None:
    """Each entry deletes a limited number of old records. There is no scan when none are left."""
    group = Group()
    group.apply(*(command_of(set_of(b"k"), request_id=b"%d" % n, anchor_ms=START_MS) for n in range(40)))
    group.log_time_ms += 2 * DEDUPE_WINDOW_MS
    left = []
    for _ in range(4):
        group.apply()
        left.append(len(group.dedupe_keys()))
    assert left == [24, 8, 0, 0]
    reads = group.rows.reads
    group.apply()
    assert group.rows.reads == reads


def test_eviction_skips_deleted_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each slice starts after the previous one, because RocksDB is slow on deleted records until it compacts them."""
    group = Group()
    group.apply(*(command_of(set_of(b"k"), request_id=b"%02d" % n, anchor_ms=START_MS) for n in range(40)))
    stored = group.dedupe_keys()
    group.log_time_ms += 2 * DEDUPE_WINDOW_MS
    begun: list[bytes] = []
    scan = group.rows.scan

    def recorded(start: bytes, end: bytes, **options: int) -> list[Row]:
        begun.append(start)
        return scan(start, end, **options)

    monkeypatch.setattr(group.rows, "scan", recorded)
    for _ in range(3):
        group.apply()
    assert group.dedupe_keys() == []
    assert begun[1:] == [stored[15] + b"\0", stored[31] + b"\0"]


def test_unknown_command_stops_the_replica() -> None:
    """A command with unknown parts is not applied."""
    known = command_of(set_of(b"k", b"v", [("a", b"x")]), request_id=b"id")
    for encoded in (
        b"",
        b"\xff" + known[1:],
        known[:-20],
        known + b"\x01",
        resolve_of(b"id", 1) + delete_of(b"k"),
        command_of(b"\x03" + delete_of(b"k")[1:], request_id=b"id"),  # an operation of an unknown kind
        command_of(delete_of(b"k")[:-2] + b"\x01k", request_id=b"id"),  # a Delete with content
        known.replace(b"a\x00\x01", b"a\x00\x02"),  # the name of an index entry has no end
        known.replace(b"a\x00\x01", b"\xff\x00\x01"),  # the name of an index entry is not UTF-8
    ):
        with pytest.raises(UnknownCommand):
            parse_command(encoded)
        with pytest.raises(UnknownCommand):
            Group().apply(encoded)


@pytest.mark.parametrize("damage", [lambda stored: stored[:-1] + b"?", lambda _: add_checksum(b"\xff")])
@pytest.mark.parametrize("kind", [Kind.ROW, Kind.DEDUPE, Kind.STATE])
def test_damaged_values_raise_an_error(kind: Kind, damage: Callable[[bytes], bytes]) -> None:
    """This applies to rows, deduplication records and the state, also if only their checksum is right."""
    group = Group()
    group.run(set_of(b"k", b"v"), request_id=b"id")
    key = next(key for key in group.rows.rows if key[0] == kind)
    group.rows.rows[key] = damage(group.rows.rows[key])
    reads: dict[Kind, Callable[[], object]] = {
        Kind.ROW: lambda: group.run(delete_of(b"k")),
        Kind.DEDUPE: lambda: group.run(request_id=b"id"),
        Kind.STATE: lambda: load_state(group.rows, GROUP),
    }
    with pytest.raises(Damaged):
        reads[kind]()


def test_stored_values_have_an_envelope() -> None:
    """Only index entries have none."""
    group = Group()
    group.run(set_of(b"k", b"v", [("city", b"Paris")]))
    for key, stored in group.rows.rows.items():
        assert stored == b"" if key[0] == Kind.INDEX else verify_checksum(stored)


@pytest.mark.parametrize("count", ["keys", "bytes", "dedupe_records"])
def test_a_state_that_does_not_match_the_rows_is_damaged(count: str) -> None:
    """The state and the rows of a snapshot may come from a node with a bug."""
    group = Group()
    group.run(set_of(b"k", b"v"), request_id=b"id")
    setattr(group.state_machine.state, count, 0)
    group.log_time_ms += 2 * DEDUPE_WINDOW_MS
    with pytest.raises(Damaged):
        group.run(delete_of(b"k"))
