"""Outcomes belong to their users, who share the table (P3, P12)."""

from itertools import product

import pytest
from simulation.checkers.stored_state import check_outcomes
from support.memory_engine import MemoryEngine
from support.record_group import GROUP, START_MS, Group
from support.scrubbing import steps_of

from ringhold.api.limits import KIB
from ringhold.node.cluster.scrub.group_checks import check_group
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.dedupe import (
    DEDUPE_BYTES_MAX,
    DEDUPE_RECORDS_MAX,
    DEDUPE_WINDOW_MS,
    EVICTIONS_PER_ENTRY,
    LARGE_RECORDS_FACTOR,
    MINUTE_MS,
    NEARLY_FULL_RATIO,
)
from ringhold.node.state.statemachine.encoding import Outcome, Verdict, decode_row
from ringhold.node.state.statemachine.operations import (
    KEEP_HISTORY,
    OUTCOME_SWEEP,
    READ,
    Command,
    encode_delete,
    encode_increment,
    encode_operation,
    encode_set,
    encode_transaction,
    parse_command,
)
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.state.storage.engine import WriteBatch

ANN, BOB = b"ann", b"bob"
BELOW_LEVEL, NO_USERS = None, b""
ADD = encode_increment(b"n", 1)
GET = encode_operation(READ, b"k")
READ_ONLY = encode_transaction(b"k", (), [GET, encode_operation(READ, b"absent")], ())
READ_AND_WRITE = encode_transaction(b"k", (), [GET, encode_delete(b"absent")], ())


def run(group: Group, owner: bytes | None, operations: bytes, request_id: bytes = b"id") -> Outcome:
    """Without operations, the request is resolved."""
    return group.apply(Command(request_id, START_MS, operations, is_resolve=not operations, owner=owner).encode())[0]


def fill(group: Group, owner: bytes | None, operations: bytes) -> int:
    """Repeat the operations until they are refused. Returns how often they were applied."""
    count = 0
    while run(group, owner, operations, b"%d %d" % (len(operations), count)).verdict is Verdict.APPLIED:
        count += 1
    return count


def evict_all(group: Group) -> None:
    group.log_time_ms += DEDUPE_WINDOW_MS + MINUTE_MS
    for _ in range(10):
        group.apply()


def test_users_with_the_same_request_id_do_not_meet() -> None:
    """Each has its own outcome, whether it has sent the same operations, others, or a Resolve."""
    group = Group()
    for _ in range(2):
        assert run(group, ANN, ADD).results[0].number == 1
        assert run(group, BOB, ADD).results[0].number == 2
        assert run(group, b"eve", b"").verdict is Verdict.ABORTED
        assert run(group, b"dan", encode_increment(b"m", 7)).results[0].number == 7
    assert [run(group, user, b"").results[0].number for user in (ANN, BOB)] == [1, 2]
    assert run(group, b"eve", ADD).verdict is Verdict.ABORTED
    assert run(group, BOB, encode_delete(b"n")).verdict is Verdict.REUSED
    assert check_outcomes(group.rows, GROUP) == []


@pytest.mark.long
def test_a_request_is_applied_once_whichever_attempts_name_its_user() -> None:
    """In every order with its Resolves and another user's requests. A final answer is true, and stays so."""
    own = list(product((ANN, BELOW_LEVEL, NO_USERS), (ADD, b"")))
    for attempts in product([*own, (BOB, encode_set(b"other", b"")), (BOB, b"")], repeat=4):
        group = Group()
        answers = [(owner, run(group, owner, operations).verdict) for owner, operations in attempts]
        row = group.row(b"n")
        assert row is None or row.value == b"1", attempts
        truth = Verdict.APPLIED if row else Verdict.ABORTED
        assert all(verdict is truth for owner, verdict in answers if owner == ANN), attempts
        assert all(verdict in (truth, Verdict.OWNED) for owner, verdict in answers if owner != BOB), attempts


@pytest.mark.parametrize(("first", "second"), list(product((ANN, BELOW_LEVEL, NO_USERS), repeat=2)))
def test_a_retry_gets_its_outcome_across_a_change_of_level_or_users(first, second) -> None:
    """Also if the retry is the attempt that does not name the user."""
    group = Group()
    assert run(group, first, ADD) == run(group, second, ADD)


def test_a_user_can_not_hold_up_the_commands_of_a_node() -> None:
    """Their ids are easy to guess."""
    group = Group()
    run(group, ANN, b"", b"history/1")
    run(group, None, encode_operation(KEEP_HISTORY, b""), b"history/1")
    assert group.state_machine.state.history_until_ms > 0


def test_a_user_leaves_room_for_others() -> None:
    """Each gets three quarters of what was free, and all of it comes back. Without users, one client gets all."""
    group = Group(records_max=64)
    assert [fill(group, user, ADD) for user in (ANN, BOB, b"eve")] == [48, 12, 3]
    assert run(group, ANN, b"").verdict is Verdict.DEDUPE_FULL
    assert run(group, b"dan", ADD, b"%d 0" % len(ADD)).verdict is Verdict.APPLIED
    assert check_outcomes(group.rows, GROUP) == []
    assert (group.state_machine.dedupe.used_ratio, group.state_machine.dedupe.largest_user(group.rows)) == (1, "ann")
    evict_all(group)
    assert (group.dedupe_keys(), check_outcomes(group.rows, GROUP)) == ([], [])
    assert fill(Group(records_max=64), NO_USERS, ADD) == 64


@pytest.mark.parametrize("owner", [ANN, NO_USERS])
def test_kept_rows_take_half_of_the_bytes(owner: bytes) -> None:
    """Then the user's other writes go on, and so does everything of other users."""
    group = Group(bytes_max=100 * KIB)
    group.run(encode_set(b"k", bytes(10 * KIB)))
    assert fill(group, owner, READ_AND_WRITE) == 5
    assert run(group, owner, READ_ONLY, b"read").verdict is Verdict.APPLIED
    assert 300 < fill(group, owner, ADD) < 450
    assert run(group, BOB, READ_AND_WRITE).verdict is Verdict.APPLIED


@pytest.mark.parametrize("retrier", [ANN, BELOW_LEVEL])
def test_a_large_read_is_repeated_instead_of_kept(retrier) -> None:
    """Only if the transaction has no mutation, and only from level 2 on. Resolve reports the first attempt."""
    group = Group()
    group.run(encode_set(b"k", bytes(2 * KIB)))
    first = [run(group, ANN, READ_ONLY), run(group, ANN, READ_AND_WRITE, b"w"), run(group, None, READ_ONLY, b"old")]
    assert decode_row(first[0].results[0].row).value == bytes(2 * KIB)
    assert 2 * KIB < group.state_machine.state.dedupe_bytes < 3 * KIB
    group.run(encode_set(b"k", b"new"))
    assert decode_row(run(group, retrier, READ_ONLY).results[0].row).value == b"new"
    assert [run(group, retrier, READ_AND_WRITE, b"w"), run(group, retrier, READ_ONLY, b"old")] == first[1:]
    resolved = run(group, ANN, b"")
    assert (resolved.succeeded, [each.existed for each in resolved.results]) == (True, [True, False])
    assert check_outcomes(group.rows, GROUP) == []


def test_large_outcomes_are_evicted_a_few_at_a_time() -> None:
    """An entry must not read a user's whole share."""
    group = Group()
    group.run(encode_set(b"k", bytes(1024 * KIB)))
    for number in range(9):
        run(group, ANN, READ_AND_WRITE, b"large %d" % number)
    group.log_time_ms += DEDUPE_WINDOW_MS + MINUTE_MS
    left = []
    for _ in range(3):
        group.apply()
        left.append(group.state_machine.state.dedupe_records)
    assert left == [5, 1, 0]


@pytest.mark.parametrize("damaged", [0, 1], ids=["outcome", "share"])
@pytest.mark.parametrize("voters", [1, 3])
def test_damage_to_what_is_evicted_stops_only_a_replica_that_can_be_rebuilt(damaged: int, voters: int) -> None:
    """Otherwise it would count differently from the others."""
    group = Group()
    for number in range(voters):
        group.state_machine.state.configuration.voters.add(node_id=str(number))
    run(group, ANN, ADD)
    group.rows.rows[group.dedupe_keys()[damaged]] += b"x"
    if voters == 1:
        evict_all(group)
        assert group.state_machine.state.dedupe_records == 0
    else:
        with pytest.raises(Damaged):
            evict_all(group)


@pytest.mark.parametrize(("damaged", "what"), [(0, "the outcome"), (1, "the outcome"), (2, "a user's share")])
def test_a_scrub_reads_owned_outcomes_and_shares(damaged: int, what: str) -> None:
    """It finds the one row whose checksum is right and whose content is not."""
    group, engine, batch = Group(), MemoryEngine(), WriteBatch()
    run(group, ANN, ADD)
    run(group, BOB, ADD)
    batch.changes.update({**group.rows.rows, group.dedupe_keys()[damaged]: add_checksum(b"\x83ann")})
    engine.write(batch)
    steps = steps_of(check_group, engine, Sweep(GROUP))
    (finding,) = [finding for step in steps for finding in step.findings]
    assert finding.description.startswith(what)


def test_a_sweep_enlarges_a_full_table_and_keeps_its_outcomes() -> None:
    group = Group(records_max=8)
    assert fill(group, ANN, ADD) == 6
    assert group.apply(OUTCOME_SWEEP)[0].verdict is Verdict.APPLIED
    assert fill(group, ANN, ADD) == 6 * LARGE_RECORDS_FACTOR
    assert group.row(b"n").value == b"%d" % (6 * LARGE_RECORDS_FACTOR), "the first six were not applied again"
    assert run(group, BOB, ADD).verdict is Verdict.APPLIED


def test_a_sweep_deletes_only_expired_outcomes_and_stores_none() -> None:
    """Bob's outcomes have private keys."""
    group = Group()
    for number, user in product(range(2 * EVICTIONS_PER_ENTRY), (ANN, BOB)):
        run(group, user, ADD, b"%d" % number)
    table, stored = group.state_machine.dedupe, group.dedupe_keys()

    group.log_time_ms += DEDUPE_WINDOW_MS + MINUTE_MS - 1
    assert not table.has_backlog(group.rows, group.log_time_ms)
    group.apply(OUTCOME_SWEEP)
    assert group.dedupe_keys() == stored

    group.log_time_ms += 1
    assert table.has_backlog(group.rows, group.log_time_ms)
    group.apply(OUTCOME_SWEEP)
    assert (group.dedupe_keys(), table.used_ratio) == ([], 0)


def test_a_sweep_with_more_bytes_is_of_a_later_release() -> None:
    with pytest.raises(UnknownCommand):
        parse_command(OUTCOME_SWEEP + b"\x00")


@pytest.mark.parametrize(
    ("user", "request_id", "ratio_max"), [(ANN, bytes(16), NEARLY_FULL_RATIO), (b"u" * 64, bytes(64), 0.75)]
)
def test_one_user_has_room_for_5000_writes_per_second(user: bytes, request_id: bytes, ratio_max: float) -> None:
    """An outcome stays for 6 minutes and its note for 11. Usual ids cause no warning, and the longest no refusal."""
    group = Group(DEDUPE_RECORDS_MAX, DEDUPE_BYTES_MAX)
    group.apply(OUTCOME_SWEEP, Command(request_id, START_MS, ADD, owner=user, finds_anchor=True).encode())
    outcome, note, _share = (len(key) + len(group.rows.rows[key]) for key in group.dedupe_keys())
    state = group.state_machine.state
    state.dedupe_records, state.dedupe_bytes = 5_000 * 60 * (6 + 11), 5_000 * 60 * (6 * outcome + 11 * note)
    assert group.state_machine.dedupe.used_ratio < ratio_max


def test_the_format_of_owners_never_changes() -> None:
    """Commands, outcomes under both kinds of keys, and shares are stored as node/state/storage/keyspace.py says."""
    command = Command(b"i", 1, is_resolve=True, owner=ANN).encode()
    assert command.hex(" ") == "04 00 00 00 00 00 00 00 01 00 00 00 01 69 83 61 6e 6e"
    for cut in range(1, 5):
        with pytest.raises(UnknownCommand):
            parse_command(command[:-cut])
    group = Group()
    run(group, ANN, b"", b"i")
    run(group, BOB, b"", b"i")
    aborted = b"\x05" + START_MS.to_bytes(8) + bytes(16)
    assert {key[5:]: verify_checksum(group.rows.rows[key]) for key in group.dedupe_keys()} == {
        b"\0\0\0\0\0\0\0\x14i": b"\x83ann" + aborted,
        b"\x80\0\0\0\0\0\0\x14\x83bobi": b"\x83bob" + aborted,
        b"\xff" * 8 + ANN: (1).to_bytes(8) + (52).to_bytes(8),
        b"\xff" * 8 + BOB: (1).to_bytes(8) + (56).to_bytes(8),
    }
