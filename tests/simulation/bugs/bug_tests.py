"""Assigns planted bugs to the tests that detect them.

Every bug must appear in `FOUND_BY_FEW_SEEDS`, `FOUND_BY_MORE_SEEDS`, `COPY_VIOLATIONS`, `RAFT_SCENARIOS`, `BUILD_BUGS`
or a table in shortcut_bugs.py or script_tables.py. An error such as `TypeError` is not a detection: the patch no longer
fits the code.
"""

from ..world.workers import WorkerPool
from .backup_bugs import BACKUP_BUGS
from .bug_search import first_detection, is_broken_patch
from .index_bugs import INDEX_BUGS

TEST_SEEDS_MAX = 24
"""A bug that one seed in four detects escapes this many once in a thousand changes of the schedule."""

RAFT_SCENARIOS = {
    "old_term_committed": ("log_commit_of_earlier_term", "n1 commits up to 2"),
    "own_unsynced_copy_counted": ("log_own_copy_before_sync", "APPEND_RESPONSE term=1 index=2\nn1 commits up to 2"),
    "epoch_not_renewed": ("lease_new_epoch", "n1 answers r1 with its lease: index 1"),
    "commit_beyond_last_new_entry": ("log_commit_index_of_long_log", "log 1-70/1 71-73/2, commit 71"),
    "read_joins_earlier_round": ("read_joins_later_round", "n1 answers r1: index 1\nn1 answers r2: index 1"),
    "late_answer_ends_support": ("lease_late_response", "n2 is follower in term 5"),
    "following_of_old_epoch_counted": ("lease_new_epoch", "n1 answers r1 with its lease: index 1"),
    "lease_not_checked": ("lease_expired", "n1 answers r2 with its lease: index 1"),
    "lease_without_drift_margin": ("lease_expired", "n1 answers r2 with its lease: index 1"),
    "lease_kept_after_transfer": ("lease_given_up_for_transfer", "n1 answers r1 with its lease: index 1"),
    "restarted_replica_votes_at_once": ("election_restarted_voter", "n3 is leader in term 2"),
    "vote_granted_while_supporting": ("election_supported_leader", "n3 is leader in term 2"),
    "election_restriction_ignored": ("election_restriction_length", "n1 is leader in term 2"),
    "conflicting_entries_kept": ("log_conflict_f", "log 1-3/1 4-6/2 7-11/3, commit 11"),
    "read_without_confirmation": ("read_at_deposed_leader", "n1 answers r1: index 1"),
    "read_before_first_commit": ("read_before_first_commit", "n1 answers r1: index 0"),
}
"""By planted bug: a Raft scenario that detects it, and what is printed there only with the bug."""

COPY_VIOLATIONS = {
    "writers_resumed_late": "failed in a healthy cluster",
}
"""By planted bug: a pattern of the first violation in a seed with a slow copy."""

FOUND_BY_FEW_SEEDS = frozenset(
    [
        "dedupe_table_ignored",
        "frozen_home_commits",
        "lost_job_taken_for_none",
        "old_replica_id_accepted",
        "quorum_too_small",
        "replica_destroyed_before_commit",
        "retry_chooses_again",
        "snapshot_without_dedupe_table",
        "staleness_counted_from_receipt",
        "standby_step_ignored",
        "sync_skipped",
        "touch_not_journaled",
        "voter_added_without_learner_phase",
        "write_retried_without_id",
    ]
)
"""Bugs that one of the first seeds detects."""

FOUND_BY_MORE_SEEDS = frozenset(
    [
        *(bug.__name__ for bug in (*INDEX_BUGS, *BACKUP_BUGS)),
        "conflicting_entries_kept",
        "staleness_bound_before_first_commit",
        "node_removed_while_holding_replicas",
        "page_merged_past_cut",
        "election_restriction_ignored",
        "index_written_later",
        "lease_without_drift_margin",
        "lease_not_checked",
        "lost_request_retried_with_new_id",
        "mark_written_before_sync",
        "page_repeats_last_entry",
        "read_before_first_commit",
        "rebuilt_node_bootstraps_again",
        "query_refusals_ignored",
        "replica_id_reused",
        "resolve_answers_without_logging",
        "shares_merged_without_a_partition",
        "snapshot_without_index_entries",
        "stale_epoch_accepted",
        "reads_served_from_stale_cache",
        "term_not_persisted",
        "lost_batches_not_noticed",
        "tombstones_ignored",
        "rebalancers_of_any_epoch",
        "visible_before_commit",
        "vote_granted_while_supporting",
        "vote_not_persisted",
    ]
)
"""Bugs that take about a dozen seeds or a long run to detect."""


LIKELY_SEEDS = {
    "conflicting_entries_kept": 2,
    "fingerprint_covers_derived_entries": 1,
    "lease_not_checked": 1,
    "lease_without_drift_margin": 2,
    "mark_written_before_sync": 7,
    "node_removed_while_holding_replicas": 4,
    "rebalancers_of_any_epoch": 1,
    "replica_destroyed_before_commit": 1,
    "replica_id_reused": 1,
    "stale_epoch_accepted": 4,
    "visible_before_commit": 4,
    "vote_granted_while_supporting": 1,
    "voter_added_without_learner_phase": 1,
    "write_retried_without_id": 5,
}
"""The seed to try first, if it is not 0. An outdated one costs only time: `make sim-bugs` prints the right one."""


def assert_found(bug: str) -> None:
    """Some seed finds the bug. They run one after the other, in this process: other tests use the other processors."""
    seeds = dict.fromkeys([LIKELY_SEEDS.get(bug, 0), *range(TEST_SEEDS_MAX)])
    with WorkerPool(processes=1) as pool:
        found = first_detection(pool, bug, seeds)
    assert found is not None, (
        f"{TEST_SEEDS_MAX} seeds do not detect {bug}. From tests/, `python -m simulation bugs {bug}` looks for a seed "
        "for LIKELY_SEEDS. If it needs many, write a script (tests/README.md)."
    )
    print(f"{bug}: seed {found.seed}, {found.violations[0]}")
    assert not is_broken_patch(found), f"the patch of {bug} no longer fits the product: {found.violations[0]}"
