"""A bank, a counter, locks, ranges and watchers notice planted bugs. test_seeds.py runs them without bugs."""

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest
from simulation.bugs.bug_search import is_broken_patch
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.world import seams
from simulation.world.patches import Replace, patched

from ringhold.node.state.statemachine.encoding import decode_outcome
from ringhold.node.state.statemachine.history import NO_EXPIRIES
from ringhold.node.state.statemachine.operations import (
    CONDITIONAL,
    Command,
    encode_operation,
    parse_command,
    split_operation,
)
from ringhold.node.state.statemachine.records import version_of
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind

pytestmark = pytest.mark.exhaustive

SEEDS_FOR_A_BUG = range(16)


def keep_index_entries(original: Any) -> Any:
    def remove_expired(self: Any, record_key: bytes, staged: Any) -> None:
        before = set(staged.changes)
        original(self, record_key, staged)
        for key in staged.changes.keys() - before:
            if key[0] == Kind.INDEX:
                del staged.changes[key]

    return remove_expired


def expire_early(original: Any) -> Any:
    return lambda self, key, row, expiry_ms, staged: original(self, key, row, max(1, expiry_ms - 400), staged)


def skip_after_failover(original: Any) -> Any:
    def accept(self: Any, group: int, answer: Any, now: float) -> Any:
        if now - self.tails[group].answered_at > 1:
            answer = answer._replace(changes=answer.changes[1:])
        return original(self, group, answer, now)

    return accept


def exclude_no_watch(original: Any) -> Any:
    def progress(*arguments: Any) -> Any:
        if response := original(*arguments):
            response.progress.ClearField("excluded_watch_ids")
        return response

    return progress


def forget_position(original: Any) -> Any:
    def accept(self: Any, group: int, answer: Any, now: float) -> Any:
        before = self.tails[group].revision
        selecting = [watcher for watcher, _ in self.watchers.selecting(before, answer.changes)]
        for watcher in self.watchers if answer.compacted > before else selecting:
            watcher.positions.pop(group, None)
        return original(self, group, answer, now)

    return accept


def forget_refusals(original: Any) -> Any:
    def record(self: Any, key: bytes, outcome: bytes, *arguments: Any) -> None:
        if not any(result.refusal for result in decode_outcome(outcome).results):
            original(self, key, outcome, *arguments)

    return record


def renew_request_id(original: Any) -> Any:
    def decode(self: Any, *arguments: Any) -> Any:
        position = original(self, *arguments)
        position.request_id = self._rng.randbytes(16)
        return position

    return decode


def forget_expiries(original: Any) -> Any:
    return lambda self, revision, key, old, new, _, staged: original(self, revision, key, old, new, NO_EXPIRIES, staged)


def check_when_proposed(original: Any) -> Any:
    def propose(self: Any, group: int, command: bytes, *arguments: Any, **named: Any) -> Any:
        replica = self._replicas.get(group)
        is_leader = replica is not None and replica.is_leader and replica.is_healthy
        if group and is_leader and (parsed := parse_command(command)).operations:
            groups = self._write_loop.publish.__self__.groups  # of the Replication that has built these proposals
            operations = b"".join(without_met_condition(groups, group, *each) for each in parsed.operations)
            command = Command(parsed.request_id, parsed.anchor_ms, operations).encode()
        return original(self, group, command, *arguments, **named)

    return propose


CONDITION_BYTES = 9


def without_met_condition(groups: Any, group: int, kind: int, key: bytes, content: bytes) -> bytes:
    if kind & CONDITIONAL:
        (row,), (condition, _, _) = groups.read_stale(group, [key]).rows, split_operation(kind, content)
        if condition.is_met(version_of(row) if row else 0):
            return encode_operation(kind ^ CONDITIONAL, key, content[CONDITION_BYTES:])
    return encode_operation(kind, key, content)


def expire_by_wall_clock(original: Any) -> Any:
    def attach(self: Any, key: bytes, row: bytes, expiry_ms: int, staged: Any) -> None:
        now_ms = int(asyncio.get_running_loop().time() * 1000)
        original(self, key, row, now_ms + expiry_ms - self._state.log_time_ms, staged)

    return attach


def write_in_two_batches(original: Any) -> Any:
    def transact(self: Any, operations: Any, staged: Any, **options: Any) -> Any:
        before, effects = set(staged.changes), original(self, operations, staged, **options)
        rows = [each for each in staged.changes.items() if each[0] not in before and each[0][0] == Kind.ROW]
        later = WriteBatch({key: staged.changes.pop(key) for key, _ in rows[1:]})
        asyncio.get_running_loop().call_later(0.05, staged._reader.write, later)
        return effects

    return transact


BUGS: Mapping[str, tuple[seams.Seam, Replace]] = {
    "conditions_ignored": (seams.CONDITION_IS_MET, lambda _: lambda self, version: True),
    "condition_read_before_log_order": (seams.PROPOSALS_PROPOSE, check_when_proposed),
    "ttl_by_wall_clock": (seams.EXPIRY_INDEX_ATTACH, expire_by_wall_clock),
    "transaction_in_two_batches": (seams.BRANCHES_TRANSACT, write_in_two_batches),
    "transaction_not_undone": (seams.BRANCHES_REFUSED, lambda _: ()),
    "expired_early": (seams.EXPIRY_INDEX_ATTACH, expire_early),
    "queries_see_expired_records": (seams.GROUPS_READ_TIMES, lambda _: lambda self, groups: {}),
    "expired_records_kept": (seams.RECORD_EXPIRY_HAS_WORK, lambda _: lambda *_: False),
    "expiry_keeps_index_entries": (seams.RECORD_STATE_MACHINE_REMOVE_EXPIRED, keep_index_entries),
    "watch_skips_at_failover": (seams.POSITIONS_ACCEPT, skip_after_failover),
    "progress_passes_unsent_changes": (seams.TURNS_PROGRESS, exclude_no_watch),
    "new_change_replaces_position": (seams.POSITIONS_ACCEPT, forget_position),
    "expiry_reported_as_delete": (seams.HISTORY_RECORD, forget_expiries),
    "history_too_short": (seams.HISTORY_LIMIT, lambda original: lambda *arguments: original(*arguments) // 2),
    "snapshot_without_history": (seams.CHUNKS_SNAPSHOT_KINDS, lambda kinds: [k for k in kinds if k != Kind.HISTORY]),
    "token_of_another_range_accepted": (seams.PAGE_TOKEN_QUERY_CHECKSUM, lambda _: lambda *_, **__: bytes(8)),
    "dedupe_forgets_failed_condition": (seams.DEDUPE_TABLE_RECORD, forget_refusals),
    "range_deleted_again_by_retry": (seams.RANGE_DELETES_DECODE, renew_request_id),
    "further_conditions_ignored": (seams.QUERIES_MEETS, lambda _: lambda *_: True),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str) -> None:
    """By one of the first seeds."""
    draws = (Draw.only(seed, "registers", "applications", "moves") for seed in SEEDS_FOR_A_BUG)
    with patched(*BUGS[bug]):
        runs = (run_mixed(draw, stops_at_violation=True) for draw in draws)
        found = next((each for each in runs if each.violations), None)
    assert found is not None
    print(f"{bug}: seed {found.seed}, {found.violations[0]}")
    assert not is_broken_patch(found)
