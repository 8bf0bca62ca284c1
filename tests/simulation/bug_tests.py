"""Which planted bugs a test has time to find, and how it looks for them."""

from .bug_search import first_detection
from .workers import WorkerPool

TEST_SEEDS_MAX = 12

TOO_RARE_FOR_TESTS = frozenset(
    [
        "acknowledged_before_sync",
        "bad_checksum_served",
        "damaged_log_cut_off",
        "deposed_leader_reports_not_applied",
        "expired_request_applied_again",
        "following_of_old_epoch_counted",
        "lease_counted_from_receipt",
        "lease_kept_after_transfer",
        "log_dropped_before_install_ended",
        "read_without_confirmation",
        "voter_removed_before_replacement_votes",
        "dead_nodes_removed_automatically",
        "restarted_replica_votes_at_once",
        "snapshot_from_two_views",
        "two_voter_changes_at_once",
    ]
)
"""Found by more seeds than a test has time for: `make sim-bugs` hunts them."""

LONG_TESTS_ONLY = frozenset(
    [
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
"""Found by a dozen seeds, but not by the first few, or in a long run: `make test-long` has time for them."""


def assert_found(bug: str) -> None:
    """Some seed finds the bug. They run one after the other, in this process: other tests use the other processors."""
    with WorkerPool(processes=1) as pool:
        found = first_detection(pool, bug, range(TEST_SEEDS_MAX))
    assert found is not None, f"{bug} was not found within {TEST_SEEDS_MAX} seeds"
    print(f"{bug}: seed {found.seed}, {found.violations[0]}")
