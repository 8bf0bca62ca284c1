"""A bank, a counter, locks, ranges and watchers keep their invariants through all faults, and notice planted bugs."""

from collections.abc import Mapping
from typing import Any

import pytest
from simulation import seams
from simulation.applications import run_applications
from simulation.patches import Replace, patched

from ringhold.node.statemachine.encoding import decode_outcome
from ringhold.node.statemachine.history import NO_EXPIRIES
from ringhold.node.storage.keyspace import Kind

SEEDS_FOR_A_BUG = range(6)


def keep_index_entries(original: Any) -> Any:
    def remove_expired(self: Any, operations: Any, staged: Any) -> None:
        before = set(staged.changes)
        original(self, operations, staged)
        for key in staged.changes.keys() - before:
            if key[0] == Kind.INDEX:
                del staged.changes[key]

    return remove_expired


def expire_early(original: Any) -> Any:
    return lambda self, key, row, expiry_ms, staged: original(self, key, row, max(1, expiry_ms - 400), staged)


def skip_after_failover(original: Any) -> Any:
    async def accept(self: Any, group: int, tail: Any, answer: Any) -> None:
        if self._clock.now() - tail.answered_at > 1:
            answer = answer._replace(changes=answer.changes[1:])
        await original(self, group, tail, answer)

    return accept


def forget_refusals(original: Any) -> Any:
    def record(self: Any, key: bytes, outcome: bytes, staged: Any) -> None:
        if not any(result.refusal for result in decode_outcome(outcome).results):
            original(self, key, outcome, staged)

    return record


def renew_request_id(original: Any) -> Any:
    def decode(self: Any, *arguments: Any) -> Any:
        position = original(self, *arguments)
        position.request_id = self._rng.randbytes(16)
        return position

    return decode


def forget_expiries(original: Any) -> Any:
    return lambda self, revision, key, old, new, _, staged: original(self, revision, key, old, new, NO_EXPIRIES, staged)


BUGS: Mapping[str, tuple[seams.Seam, Replace]] = {
    "conditions_ignored": (seams.CONDITION_IS_MET, lambda _: lambda self, version: True),
    "transaction_not_undone": (seams.RECORDS_REFUSED, lambda _: ()),
    "expired_early": (seams.EXPIRY_INDEX_ATTACH, expire_early),
    "queries_see_expired_records": (seams.RECORD_EXPIRY_READ_TIMES, lambda _: lambda self, groups: {}),
    "expired_records_kept": (seams.RECORD_EXPIRY_TICK, lambda _: lambda *_: None),
    "expiry_keeps_index_entries": (seams.RECORD_STATE_MACHINE_REMOVE_EXPIRED, keep_index_entries),
    "watch_skips_at_failover": (seams.CHANGE_FEED_ACCEPT, skip_after_failover),
    "expiry_reported_as_delete": (seams.HISTORY_RECORD, forget_expiries),
    "snapshot_without_history": (seams.CHUNKS_SNAPSHOT_KINDS, lambda kinds: kinds[:-1]),
    "token_of_another_range_accepted": (seams.PAGE_TOKEN_QUERY_CHECKSUM, lambda _: lambda *_, **__: bytes(8)),
    "dedupe_forgets_failed_condition": (seams.DEDUPE_TABLE_RECORD, forget_refusals),
    "range_deleted_again_by_retry": (seams.RANGE_DELETES_DECODE, renew_request_id),
    "further_conditions_ignored": (seams.QUERIES_MEETS, lambda _: lambda *_: True),
}


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_the_invariants_hold(seed: int) -> None:
    """So do those of the ordinary workload, which runs at the same time."""
    result = run_applications(seed)
    assert not result.violations, "\n".join([result.tail, *result.violations])


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str) -> None:
    """By one of the first seeds."""
    with patched(*BUGS[bug]):
        runs = (run_applications(seed, stops_at_violation=True) for seed in SEEDS_FOR_A_BUG)
        found = next((each for each in runs if each.violations), None)
    assert found is not None
    print(f"{bug}: seed {found.seed}, {found.violations[0]}")
