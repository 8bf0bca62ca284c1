"""What each script is for: the planted bug that it exposes, or the rare path that it takes."""

from collections.abc import Mapping

from ..workloads import (
    booking_scripts,
    raft_scripts,
    read_only_scripts,
    rebalance_scripts,
    squad_scripts,
    storage_scripts,
    transaction_scripts,
)
from ..world.scripted import Script

BUG_SCRIPTS: Mapping[str, tuple[Script, str]] = {
    "acknowledged_before_sync": (raft_scripts.power_fails_before_a_follower_syncs, r"entry \d+ of group \d+ is"),
    "deposed_leader_reports_not_applied": (
        raft_scripts.leader_gives_up_with_an_entry_in_flight,
        "the stored record is not the last acknowledged one",
    ),
    "expired_request_applied_again": (raft_scripts.request_is_retried_after_its_window, "was applied .* and again"),
    "lease_counted_from_receipt": (raft_scripts.leader_gets_only_heartbeats, "has a lease .* has committed in term"),
    "restarted_replica_votes_at_once": (raft_scripts.last_supporter_restarts, "has a lease .* has committed in term"),
    "query_skips_lease_check": (raft_scripts.deposed_leader_is_queried, "is missing"),
    "bad_checksum_served": (storage_scripts.damaged_row_is_read, "was read, but no Set wrote it"),
    "copied_disk_accepted": (storage_scripts.node_starts_on_an_outdated_copy, "which runs on a copy of a disk"),
    "damage_spread_by_snapshots": (storage_scripts.followers_are_rebuilt_from_a_damaged_leader, "got DataLoss"),
    "damaged_log_cut_off": (storage_scripts.node_starts_with_a_damaged_entry, "restarts .* with a log up to"),
    "damaged_vote_reset": (storage_scripts.node_starts_with_a_damaged_vote, "restarts .* without its vote"),
    "generation_of_rebuild_trusted": (storage_scripts.engine_is_removed_from_an_outdated_copy, "it was destroyed"),
    "log_dropped_before_install_ended": (
        storage_scripts.node_crashes_during_an_installation,
        "restarts .* with a log up to",
    ),
    "rows_served_while_installing": (
        storage_scripts.stale_read_during_an_installation,
        "a stale read returned what was not stored",
    ),
    "changes_forgotten_at_resumption": (
        storage_scripts.snapshot_is_resumed_after_a_write,
        "differs from its source in .*ROW",
    ),
    "dead_nodes_removed_automatically": (rebalance_scripts.node_is_dead_for_a_while, "is removed without a command"),
    "former_replicas_not_asked": (rebalance_scripts.new_node_serves_before_it_has_replicas, "fails: NO_QUORUM"),
    "learner_promoted_before_catching_up": (rebalance_scripts.node_crashes_while_a_join_is_stuck, "is promoted"),
    "topology_changed_by_any_node": (rebalance_scripts.change_is_sent_to_a_deposed_leader, "without a majority"),
    "two_voter_changes_at_once": (rebalance_scripts.two_voters_leave_while_disks_are_slow, "which is not committed"),
    "voter_removed_before_replacement_votes": (
        rebalance_scripts.node_crashes_while_a_join_is_stuck,
        "would lose its majority",
    ),
}
"""By planted bug: a script, and a pattern of the first violation that it has with the bug."""

TRANSACTION_SCRIPTS: Mapping[str, tuple[transaction_scripts.TransactionScript, str]] = {
    "decision_forgotten_too_early": (transaction_scripts.gateway_stops_before_the_finish, "cycle|IN_DOUBT"),
    "abort_after_commit": (transaction_scripts.gateway_stops_before_the_finish, "cycle|IN_DOUBT"),
    "read_passes_a_lock": (transaction_scripts.gateway_stops_before_the_finish, "cycle with real time"),
    "inquiry_without_a_tombstone": (transaction_scripts.gateway_stops_before_the_decision, "cycle|IN_DOUBT"),
    "write_passes_a_lock": (transaction_scripts.write_meets_a_lock, "cycle"),
    "read_lock_not_taken": (transaction_scripts.each_writes_what_the_other_has_read, "anti-dependency cycle"),
    "lock_lost_in_a_restart": (transaction_scripts.all_nodes_restart_with_a_lock, "cycle|the state of group"),
    "lock_lost_in_a_snapshot": (transaction_scripts.leader_is_rebuilt_with_a_lock, "cycle with real time"),
    "part_applied_twice": (transaction_scripts.prepare_arrives_again_after_the_finish, "was applied .* and again"),
    "answer_before_the_finishes": (transaction_scripts.query_follows_a_slow_finish, "a query finds the receipts"),
    "locked_record_expires": (transaction_scripts.lease_ends_under_a_lock, "the lease has expired"),
    "marker_ignores_committed_parts": (
        transaction_scripts.backup_begins_before_the_finish,
        "a backup has the balances",
    ),
    "claim_not_read_again": (transaction_scripts.address_moves_during_a_lookup, "a lookup finds"),
    "lookup_passes_a_locked_claim": (transaction_scripts.lookup_comes_before_the_finish, "a lookup finds"),
    "shared_claims_unlocked_too_early": (transaction_scripts.batch_is_slow_to_lock, "both have the email"),
    "shared_claims_without_record_locks": (transaction_scripts.batch_stops_after_its_claims, "both have the email"),
    "claim_not_locked": (transaction_scripts.two_users_want_one_address, "both have the email"),
    "void_claim_taken_without_a_check": (transaction_scripts.two_users_want_one_address, "both have the email"),
    "build_ignores_older_parts": (transaction_scripts.index_is_created_before_the_finish, "has no entry in the index"),
    "refused_branch_commits_without_claims": (transaction_scripts.home_changes_its_mind, "both have the email"),
    "batch_goes_on_behind_a_failed_command": (transaction_scripts.batch_waits_for_a_lock, "has the versions"),
    "patch_computed_from_a_duplicate": (transaction_scripts.patch_follows_a_duplicate, "with a duplicate ends with"),
    "cancelled_caller_leaves_locks": (transaction_scripts.reader_goes_before_the_decision, "keeps its locks"),
    "ranges_not_compared": (booking_scripts.two_guests_find_a_room_free, "overlapping bookings"),
    "ranges_compared_without_parts": (booking_scripts.room_is_queried_before_the_finish, "cycle with real time"),
    "prepared_entries_ignored": (booking_scripts.index_is_queried_before_the_finish, "cycle with real time"),
    "current_entries_ignored": (booking_scripts.booking_is_cancelled_before_the_finish, "a cancelled booking"),
    "digests_only_compared_twice": (squad_scripts.member_moves_away_and_back, "no serial order"),
    "lost_observer_accepted": (squad_scripts.member_moves_while_observers_are_lost, "no serial order"),
    "prepared_writes_not_observed": (squad_scripts.squad_is_queried_before_the_finish, "no serial order"),
    "home_not_prepared": (squad_scripts.rival_joins_before_the_decision, "no serial order"),
    "confirmed_before_the_locks": (squad_scripts.rival_joins_before_the_prepare, "no serial order"),
    "undecided_part_always_comes_later": (
        squad_scripts.rival_in_the_home_shard_joins_before_the_decision,
        "no serial order",
    ),
    "records_not_read_again": (read_only_scripts.reader_straddles_an_unfinished_transaction, "cycle"),
    "missing_keys_only_read_again": (read_only_scripts.token_moves_ahead_of_each_read, "both boxes empty"),
    "missing_key_validated_last": (read_only_scripts.token_returns_before_the_last_read, "both boxes empty"),
}
"""The same for the bugs of transactions, whose scripts have a cluster of their own kind."""

PATH_SCRIPTS: Mapping[str, Script] = {
    "damage repaired from memory": storage_scripts.vote_is_damaged_while_the_node_runs,
    "damaged row found by a query": storage_scripts.damaged_row_is_queried,
    "damaged row found by a read": storage_scripts.damaged_row_is_read,
    "damaged row found by a snapshot": storage_scripts.followers_are_rebuilt_from_a_damaged_leader,
    "fault: lost disk": storage_scripts.disk_is_lost_permanently,
    "outdated rebalancer refused": rebalance_scripts.topology_changes_during_a_round,
    "replica destroyed: damaged log": storage_scripts.node_starts_with_a_damaged_entry,
    "replica destroyed: damaged record": storage_scripts.node_starts_with_a_damaged_replica_record,
    "replica destroyed: damaged vote": storage_scripts.node_starts_with_a_damaged_vote,
    "resolved: unknown": raft_scripts.request_is_resolved_after_its_window,
}
"""The rare paths that fewer than one seed in ten takes, so that `SEEDS_TO_MEET_ALL` seeds could miss them by chance."""
