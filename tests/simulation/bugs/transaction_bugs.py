"""Planted bugs in transactions and unique indexes. A script of transaction_scripts.py exposes each.

Four of them need two features at once. test_where_features_meet.py and the model test also find those without a script.
Hundreds of simulator seeds can miss `batch_goes_on_behind_a_failed_command`; look for a new seed among those with
transactions, unique indexes and few other features.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from ringhold.api.errors import Reason
from ringhold.node.state.statemachine.encoding import Verdict, encode_outcome
from ringhold.node.state.statemachine.locks import ClaimName
from ringhold.node.state.statemachine.steps import PART_ID_BYTES

from ..world import seams
from ..world.patches import Replace, patched


@contextmanager
def decision_forgotten_too_early() -> Iterator[None]:
    """A gateway lets the home delete a decision whose parts have not answered."""

    def make(original: Any) -> Any:
        def finish(coordinator: Any, home: int, outcome: Any, decision: Any, deadline: float) -> Any:
            coordinator._forget(home, decision.attempt)
            return original(coordinator, home, outcome, decision, deadline)

        return finish

    with patched(seams.COORDINATOR_FINISH, make):
        yield


@contextmanager
def read_passes_a_lock() -> Iterator[None]:
    """A Get returns a record that a prepared part may change."""
    with patched(seams.GROUPS_CHECK_UNLOCKED, lambda _: lambda *_: None):
        yield


@contextmanager
def write_passes_a_lock() -> Iterator[None]:
    """Only the steps of transactions respect locks."""

    def make(original: Any) -> Any:
        return lambda locks, wanted, attempt, *rest: bool(attempt) and original(locks, wanted, attempt, *rest)

    with patched(seams.LOCKS_CONFLICTS, make):
        yield


def acquiring_only(is_taken: Any) -> Replace:
    def make(original: Any) -> Any:
        def acquire(locks: Any, part_id: bytes, wanted: Any) -> None:
            original(locks, part_id, {name: writes for name, writes in wanted.items() if is_taken(name, writes)})

        return acquire

    return make


@contextmanager
def read_lock_not_taken() -> Iterator[None]:
    """A part locks only the keys that it writes."""
    with patched(seams.LOCKS_ACQUIRE, acquiring_only(lambda _, writes: writes)):
        yield


@contextmanager
def claim_not_locked() -> Iterator[None]:
    """A part locks only records."""
    with patched(seams.LOCKS_ACQUIRE, acquiring_only(lambda name, _: not isinstance(name, ClaimName))):
        yield


def losing_locks(original: Any) -> Any:
    def load(replica_set: Any, group: int, *arguments: Any, **named: Any) -> None:
        original(replica_set, group, *arguments, **named)
        if (parts := getattr(replica_set.state_machines.get(group), "parts", None)) is not None:
            for part_id in parts.prepared:
                parts.locks.release(part_id)

    return load


@contextmanager
def lock_lost_in_a_restart() -> Iterator[None]:
    """A replica reads its parts, but does not compute their locks."""
    with patched(seams.REPLICA_SET_OPEN, losing_locks):
        yield


@contextmanager
def lock_lost_in_a_snapshot() -> Iterator[None]:
    """A replica installs the parts, but does not compute their locks."""
    with patched(seams.REPLICA_SET_FINISH_INSTALL, losing_locks):
        yield


@contextmanager
def abort_after_commit() -> Iterator[None]:
    """The home answers an inquiry without looking for a decision."""
    with patched(seams.TRANSACTIONS_INQUIRE, lambda inquire: lambda self, _, *rest: inquire(self, b"", *rest)):
        yield


@contextmanager
def inquiry_without_a_tombstone() -> Iterator[None]:
    """The home says that an attempt is aborted, and can still decide it."""

    def make(original: Any) -> Any:
        def inquire(transactions: Any, part_id: bytes, attempt: bytes, *rest: Any) -> bytes:
            if attempt in transactions._parts.decisions:
                return original(transactions, part_id, attempt, *rest)
            return encode_outcome(Verdict.ABORTED, transactions._state.log_time_ms)

        return inquire

    with patched(seams.TRANSACTIONS_INQUIRE, make):
        yield


@contextmanager
def part_applied_twice() -> Iterator[None]:
    """A finish stores no outcome, so a late copy of the prepare locks the keys again."""

    def make(original: Any) -> Any:
        return lambda table, name, *rest: len(name) == PART_ID_BYTES or original(table, name, *rest)

    with patched(seams.DEDUPE_TABLE_RECORD_UNLESS_STORED, make):
        yield


@contextmanager
def answer_before_the_finishes() -> Iterator[None]:
    """A gateway answers at the commit point if the home has an increment, and makes up the other results."""

    def make(original: Any) -> Any:
        async def finish(coordinator: Any, home: int, outcome: Any, decision: Any, deadline: float) -> Any:
            if not outcome.results or not outcome.results[0].number:
                return await original(coordinator, home, outcome, decision, deadline)
            coordinator._in_background(coordinator._send_finishes(home, decision, deadline))
            missing = sum(len(part.positions) for part in decision.parts)
            return msgspec.structs.replace(outcome, results=[*outcome.results, *outcome.results[:1] * missing])

        return finish

    with patched(seams.COORDINATOR_FINISH, make):
        yield


@contextmanager
def void_claim_taken_without_a_check() -> Iterator[None]:
    """A gateway takes every claim for void, and probes no record."""

    async def probe(*_: Any) -> dict[bytes, list[bytes]]:
        return {}

    with patched(seams.CLAIMING_PROBE, lambda _: probe):
        yield


@contextmanager
def locked_record_expires() -> Iterator[None]:
    """A record is gone after its TTL, although a part has compared it."""
    with patched(seams.READ_TIME_AS_READ, lambda read: lambda time, *rest: read(time._replace(locked=()), *rest)):
        yield


@contextmanager
def marker_ignores_committed_parts() -> Iterator[None]:
    """An instant has the home's share of a transaction, and lacks the parts that are not finished."""
    with patched(seams.TRANSACTIONS_FINISH_COMMITTED, lambda _: lambda *_: True):
        yield


@contextmanager
def build_ignores_older_parts() -> Iterator[None]:
    """A build passes a key that a part will write with the entries of an earlier catalog."""
    with patched(seams.PARTS_PREDATE, lambda _: lambda *_: False):
        yield


@contextmanager
def refused_branch_commits_without_claims() -> Iterator[None]:
    """A branch that the home refuses when it is prepared gets no claims, and the home may accept it when it decides."""

    def bind_comparisons(decide: Any, _plan: Any, report: Any) -> None:
        decide.comparisons_fail |= report.comparisons_fail

    def claim_nothing_if_refused(original: Any) -> Any:
        def unique_changes(operations: Any, reports: Any, *, is_otherwise: bool) -> Any:
            if any((each.otherwise if is_otherwise else each.then).refusal for each in reports.values()):
                return [], set()
            return original(operations, reports, is_otherwise=is_otherwise)

        return unique_changes

    with (
        patched(seams.ATTEMPTS_BIND_HOME, lambda _: bind_comparisons),
        patched(seams.ATTEMPTS_UNIQUE_CHANGES, claim_nothing_if_refused),
        patched(seams.ATTEMPTS_ADD_GAINED, lambda _: lambda *_: None),
    ):
        yield


@contextmanager
def batch_goes_on_behind_a_failed_command() -> Iterator[None]:
    """A gateway runs the later commands of a batch, although the client may repeat an earlier one."""
    with patched(seams.ORDERED_COMMANDS_HOLDS_BACK, lambda _: lambda error: error.reason == Reason.OVERLOADED):
        yield


@contextmanager
def patch_computed_from_a_duplicate() -> Iterator[None]:
    """A leader expects a write to be applied that a unique index refuses, so a later patch of the key never fits."""
    with patched(seams.REHEARSAL_IS_DUPLICATE, lambda _: lambda *_: False):
        yield


@contextmanager
def cancelled_caller_leaves_locks() -> Iterator[None]:
    """A gateway leaves the parts of a caller that has gone to their own leaders."""
    with patched(seams.COORDINATOR_TAKE_OVER, lambda _: lambda _coordinator, ending: ending.close()):
        yield


@contextmanager
def claim_not_read_again() -> Iterator[None]:
    """A lookup answers that no record has a value because those that the claim named at first lack it."""
    first: list[Any] = [None, None]

    def make(original: Any) -> Any:
        async def read_claim(claims: Any, group: int, lookup: Any, deadline: float) -> Any:
            if first[0] is not lookup:
                first[:] = lookup, await original(claims, group, lookup, deadline)
            return first[1]

        return read_claim

    with patched(seams.LOCAL_CLAIMS_READ_CLAIM, make):
        yield


@contextmanager
def lookup_passes_a_locked_claim() -> Iterator[None]:
    """A lookup believes a claim whose attempt may have given the value to another record already."""
    with patched(seams.LOCAL_CLAIMS_CLAIM_NAME, lambda _: lambda entry: None):
        yield


@contextmanager
def shared_claims_unlocked_too_early() -> Iterator[None]:
    """A batch commits its claims before its records are locked."""

    def make(original: Any) -> Any:
        async def lock_records(shared: Any, plan: Any, parts: Any) -> None:
            shared.stop_waiting_for(plan)
            await original(shared, plan, parts)

        return lock_records

    with patched(seams.SHARED_CLAIMS_LOCK_RECORDS, make):
        yield


@contextmanager
def shared_claims_without_record_locks() -> Iterator[None]:
    """The commands of a batch rely on claims that a rival can take for void."""

    async def lock_nothing(*_: Any) -> None:
        pass

    with patched(seams.SHARED_CLAIMS_LOCK_RECORDS, lambda _: lock_nothing):
        yield


@contextmanager
def ranges_not_compared() -> Iterator[None]:
    """A commit takes the queries of its transaction for unchanged."""
    with patched(seams.RANGE_CHECKS_HOLD, lambda _: lambda *_: True):
        yield


@contextmanager
def ranges_compared_without_parts() -> Iterator[None]:
    """A commit overlooks what another home has committed in the shard, until that part is finished."""
    with patched(seams.RANGE_CHECKS_UNFINISHED_WRITERS, lambda _: lambda *_: []):
        yield


@contextmanager
def prepared_entries_ignored() -> Iterator[None]:
    """An index query does not conflict with a prepared write that moves a record into its ranges."""
    with patched(seams.RANGE_CHECKS_MAY_ENTER, lambda _: lambda *_: False):
        yield


@contextmanager
def current_entries_ignored() -> Iterator[None]:
    """An index query does not conflict with a prepared write that removes a record from its ranges."""
    with patched(seams.RANGE_CHECKS_MAY_CHANGE, lambda _: lambda *_: False):
        yield


@contextmanager
def records_not_read_again() -> Iterator[None]:
    """A read-only transaction validates only its missing keys."""
    with patched(seams.READ_SET_SPLIT_FOR_VALIDATION, lambda split: lambda reads: (split(reads)[0], [])):
        yield


@contextmanager
def missing_keys_only_read_again() -> Iterator[None]:
    """A key that is missing in two reads is taken to have been missing in between."""
    with patched(seams.READ_SET_SPLIT_FOR_VALIDATION, lambda _: lambda reads: ([], list(reads.read))):
        yield


@contextmanager
def missing_key_validated_last() -> Iterator[None]:
    """The records are validated before the missing key."""
    with patched(seams.READ_SET_SPLIT_FOR_VALIDATION, lambda split: lambda reads: split(reads)[::-1]):
        yield


TRANSACTION_BUGS = (
    records_not_read_again,
    missing_keys_only_read_again,
    missing_key_validated_last,
    prepared_entries_ignored,
    current_entries_ignored,
    ranges_not_compared,
    ranges_compared_without_parts,
    shared_claims_unlocked_too_early,
    shared_claims_without_record_locks,
    claim_not_read_again,
    lookup_passes_a_locked_claim,
    decision_forgotten_too_early,
    read_passes_a_lock,
    write_passes_a_lock,
    read_lock_not_taken,
    claim_not_locked,
    lock_lost_in_a_restart,
    lock_lost_in_a_snapshot,
    abort_after_commit,
    inquiry_without_a_tombstone,
    part_applied_twice,
    answer_before_the_finishes,
    void_claim_taken_without_a_check,
    locked_record_expires,
    marker_ignores_committed_parts,
    build_ignores_older_parts,
    refused_branch_commits_without_claims,
    batch_goes_on_behind_a_failed_command,
    patch_computed_from_a_duplicate,
    cancelled_caller_leaves_locks,
)
