"""The parts of the product that the simulator replaces in order to plant a bug, count a path or crash at a step.

Each seam refers to the part itself, not to its name as text. If the part is renamed or removed, importing this module
fails, and with it every simulation.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from sys import modules
from types import ModuleType
from typing import Any

from support.memory_engine import MemoryEngine

from ringhold.api.client._core import page_calls, watch_stream
from ringhold.api.client._core.read_sets import ReadSet
from ringhold.api.client._core.routing import Routing
from ringhold.core.wire import merge, page_token
from ringhold.core.wire.merge import merge_page
from ringhold.node.base.runtime.slices import Slice
from ringhold.node.cluster.peers import links
from ringhold.node.cluster.peers.incarnations import Incarnations
from ringhold.node.cluster.replication import groups, raft_storage, replicas, write_loop
from ringhold.node.cluster.replication.expiry import RecordExpiry
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.holds import Holds
from ringhold.node.cluster.replication.leader_transfer import LeaderTransfers
from ringhold.node.cluster.replication.membership_change import MembershipChanges
from ringhold.node.cluster.replication.proposals import Proposals
from ringhold.node.cluster.replication.raft_storage import load_replica, put_writes
from ringhold.node.cluster.replication.replica_sizes import SizeSample
from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.cluster.replication.replication import Replication
from ringhold.node.cluster.replication.spread import Spread
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.cluster.scrub import record_checks, scrubber
from ringhold.node.cluster.snapshots import chunks
from ringhold.node.cluster.snapshots.brake import Brake
from ringhold.node.cluster.snapshots.changed_keys import ChangedKeys
from ringhold.node.cluster.snapshots.chunks import SnapshotRows
from ringhold.node.cluster.snapshots.installer import SnapshotInstaller
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.cluster.snapshots.source import SnapshotSource
from ringhold.node.control.admin.stop_cost import Peer
from ringhold.node.control.admin.stop_guard import StopGuard
from ringhold.node.control.backups import pages
from ringhold.node.control.backups.leader import BackupLeader
from ringhold.node.control.indexes import build_pace, builder
from ringhold.node.control.indexes.claim_collector import ClaimCollector
from ringhold.node.control.rebalance import rebalancer, steps
from ringhold.node.control.rebalance.node_admission import NodeAdmission
from ringhold.node.control.rebalance.placements import PlacementService
from ringhold.node.control.rebalance.rebalancer import CollectedPlacements, Rebalancer
from ringhold.node.control.rebalance.replica_gc import ReplicaGarbageCollector
from ringhold.node.control.rebalance.topology_changes import TopologyChanges
from ringhold.node.requests.gateway.bulk import key_pages
from ringhold.node.requests.gateway.bulk.delete_range import RangeDeletes
from ringhold.node.requests.gateway.bulk.first_notes import Notes
from ringhold.node.requests.gateway.bulk.patch_first import FirstPatches
from ringhold.node.requests.query.execution import index_pages, scatter_gather
from ringhold.node.requests.query.execution.scatter_gather import PageQuestion
from ringhold.node.requests.query.leader import local_query
from ringhold.node.requests.query.leader.local_query import LocalQueries
from ringhold.node.requests.query.leader.way_choice import WayChoice
from ringhold.node.requests.router import ordered_commands
from ringhold.node.requests.router.leader_cache import LeaderCache
from ringhold.node.requests.router.retries import Attempts, RetryPolicy
from ringhold.node.requests.router.router import Router
from ringhold.node.requests.transactions import attempts, local_claims
from ringhold.node.requests.transactions.claims import AttemptClaims
from ringhold.node.requests.transactions.coordinator import Coordinator
from ringhold.node.requests.transactions.local_claims import LocalClaims
from ringhold.node.requests.transactions.observers import Observers
from ringhold.node.requests.transactions.shared_claims import SharedClaims
from ringhold.node.requests.transactions.validation import Validation
from ringhold.node.requests.watch import positions
from ringhold.node.requests.watch.positions import Positions
from ringhold.node.requests.watch.watcher_turns import WatcherTurns
from ringhold.node.state.datadir import verification
from ringhold.node.state.own_records.topology_store import TopologyStore
from ringhold.node.state.raft import log
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.log import Log
from ringhold.node.state.raft.read_index import ReadIndexRounds
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.support import Support, SupportFor
from ringhold.node.state.reading import queries
from ringhold.node.state.reading.assumed_indexes import check_assumed
from ringhold.node.state.statemachine import (
    branches,
    consistent_snapshots,
    history,
    journals,
    operations,
    patches,
    records,
)
from ringhold.node.state.statemachine.branches import Branches
from ringhold.node.state.statemachine.declared_indexes import DeclaredIndexes
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.node.state.statemachine.evaluation import to_plain_operation
from ringhold.node.state.statemachine.expiry import ExpiryIndex, ReadTime
from ringhold.node.state.statemachine.history import History
from ringhold.node.state.statemachine.locks import Locks
from ringhold.node.state.statemachine.operations import Condition
from ringhold.node.state.statemachine.parts import Part, Parts
from ringhold.node.state.statemachine.range_checks import RangeChecks
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.rehearsal import UniqueCheck
from ringhold.node.state.statemachine.transactions import Transactions
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.range_deletion import delete_ranges
from ringhold.node.state.storage.sequenced import SequencedEngine
from ringhold.ring.changes import complete_moves


@dataclass(frozen=True, slots=True)
class Seam:
    """The attribute `name` of `owner`, a class or a module."""

    owner: Any
    name: str

    def __post_init__(self) -> None:
        if self.name not in vars(self.owner):
            raise AttributeError(f"{self.owner.__name__} has no {self.name}")


def method(part: Callable[..., Any] | property | cached_property[Any]) -> Seam:
    """A method or property of the class that defines it."""
    function: Any = part.fget if isinstance(part, property) else getattr(part, "func", part)
    owner: Any = modules[function.__module__]
    *classes, name = function.__qualname__.split(".")
    for each in classes:
        owner = getattr(owner, each)
    return Seam(owner, name)


def used_by(module: ModuleType, part: Callable[..., Any]) -> Seam:
    """A function as `module` refers to it, even if another module defines it."""
    return Seam(module, next(name for name, value in vars(module).items() if value is part))


def constant(module: ModuleType, name: str) -> Seam:
    """A constant of a module."""
    return Seam(module, name)


ATTEMPTS_ADD_GAINED = used_by(attempts, attempts.add_gained)
ATTEMPTS_BIND_HOME = used_by(attempts, attempts.bind_home)
ATTEMPTS_HANDLE_FAILURE = method(Attempts.handle_failure)
ATTEMPTS_PREPARE_AND_CONFIRM = used_by(attempts, attempts.prepare_and_confirm)
ATTEMPTS_RECORD_PREPARATIONS = used_by(attempts, attempts.record_preparations)
ATTEMPTS_UNIQUE_CHANGES = used_by(attempts, attempts.unique_changes)
BACKUP_LEADER_HOLD = method(BackupLeader.hold)
BACKUP_LEADER_RELEASE = method(BackupLeader.release)
BRAKE_TIME_OUT = method(Brake._time_out)
BRANCHES_READ = method(Branches._read)
BRANCHES_REFUSED = constant(branches, "REFUSED")
BRANCHES_TRANSACT = method(Branches.transact)
BUILDER_NEXT_STEP = used_by(builder, builder.next_step)
BUILDER_STEP_RECORDS_MAX = constant(build_pace, "STEP_RECORDS_MAX")
CHANGED_KEYS_TAKE = method(ChangedKeys.take)
CHECKS_DERIVATION_PROBLEM = used_by(record_checks, record_checks.derivation_problem)
CHUNKS_CHUNK_BYTES_MAX = constant(chunks, "CHUNK_BYTES_MAX")
CHUNKS_CHUNK_ROWS_MAX = constant(chunks, "CHUNK_ROWS_MAX")
CHUNKS_SNAPSHOT_KINDS = constant(chunks, "SNAPSHOT_KINDS")
CHUNKS_VERIFY_ROWS = used_by(chunks, chunks.verify_rows)
CLAIMING_PROBE = method(AttemptClaims._probe)
CLAIM_COLLECTOR_WAKE = method(ClaimCollector.wake)
COLLECTED_PLACEMENTS_ADD_REPLY = method(CollectedPlacements.add_reply)
CONDITION_IS_MET = method(Condition.is_met)
CONFIGURATION_QUORUM = method(Configuration.quorum)
CONFIGURATION_WITH_LEARNER = method(Configuration.with_learner)
COORDINATOR_FINISH = method(Coordinator.finish)
COORDINATOR_TAKE_OVER = method(Coordinator._take_over)
COVERAGE_MERGE_PAGE = used_by(scatter_gather, merge_page)
DECLARED_INDEXES_INDEX_RECORD = method(DeclaredIndexes._index_record)
DEDUPE_TABLE_EVICT = method(DedupeTable.evict)
DEDUPE_TABLE_FIND_OUTCOME = method(DedupeTable.find_outcome)
DEDUPE_TABLE_RECORD = method(DedupeTable.record)
DEDUPE_TABLE_RECORD_UNLESS_STORED = method(DedupeTable.record_unless_stored)
DEDUPE_TABLE_REFUSAL = method(DedupeTable._refusal)
DEDUPE_TABLE_REPEATED = method(DedupeTable._repeated)
DELETE_MATCHES_ENCODE_OPERATION = used_by(key_pages, operations.encode_operation)
EXPIRY_INDEX_ATTACH = method(ExpiryIndex.attach)
FIRST_PATCHES_FREE_CANDIDATE = method(FirstPatches._free_candidate)
GROUPS_CHECK_UNLOCKED = method(Groups._check_unlocked)
GROUPS_READ = method(Groups.read)
GROUPS_READ_STALE = method(Groups.read_stale)
GROUPS_READ_TIMES = method(Groups.read_times)
GROUPS_VERIFY_CHECKSUM = used_by(groups, verify_checksum)
GROUPS_WITH_READ_LEASE = method(Groups.groups_with_read_lease)
HISTORY_BYTES_MAX = constant(history, "HISTORY_BYTES_MAX")
HISTORY_LIMIT = method(History.bytes_max)
HISTORY_RECORD = method(History.record)
HOLDS_RELEASE = method(Holds.release)
INCARNATIONS_JUDGE = method(Incarnations.judge)
INCARNATIONS_REASON_TO_REFUSE = method(Incarnations.reason_to_refuse)
INSTANTS_PRESERVE = method(consistent_snapshots.ConsistentSnapshots.preserve)
INSTANTS_STEP_ROWS_MAX = constant(consistent_snapshots, "STEP_ROWS_MAX")
INSTANTS_SWEPT_ROWS_MAX = constant(consistent_snapshots, "SWEPT_ROWS_MAX")
JOURNALS_NOTE = method(journals.Journals.note)
INDEX_QUERY_BOUNDS_AFTER = used_by(index_pages, keyspace.bounds_after)
LEADER_CACHE_UPDATE_TOPOLOGY = method(LeaderCache.update_topology)
LEADER_TRANSFERS_START_DUE_TRANSFERS = method(LeaderTransfers.start_due_transfers)
LINKS_HOLD_DOWN_S_MAX = constant(links, "HOLD_DOWN_S_MAX")
LIVE_COPY_REWIND = method(LiveTransfer.rewind)
LOCAL_CLAIMS_CLAIM_NAME = used_by(local_claims, local_claims.ClaimName)
LOCAL_CLAIMS_READ_CLAIM = method(LocalClaims._read_claim)
LOCAL_CLAIMS_READ_RECORDS = method(LocalClaims._read_records)
LOCAL_QUERIES_QUERY = method(LocalQueries.query)
LOCAL_QUERY_CHECK_ASSUMED = used_by(local_query, check_assumed)
LOCAL_QUERY_REFINED = used_by(local_query, local_query.refined)
OBSERVERS_CONFIRM = method(Observers.confirm)
OBSERVERS_OBSERVE = method(Observers.observe)
OBSERVERS_PREPARED_KEYS = method(Observers._prepared_keys)
PART_MAY_PRECEDE = method(Part.may_precede)
READ_SET_SPLIT_FOR_VALIDATION = method(ReadSet.split_for_validation)
RANGE_CHECKS_HOLD = method(RangeChecks.hold)
RANGE_CHECKS_UNFINISHED_WRITERS = method(RangeChecks._unfinished_writers)
RANGE_CHECKS_MAY_ENTER = method(RangeChecks._may_enter)
RANGE_CHECKS_MAY_CHANGE = method(RangeChecks._may_change)
LOCKS_ACQUIRE = method(Locks.acquire)
LOCKS_CONFLICTS = method(Locks.conflicts)
LOG_BETWEEN = method(Log._between)
LOG_COMPACT = method(Log.compact)
LOG_ENTRIES_IN_MEMORY_MAX = constant(log, "ENTRIES_IN_MEMORY_MAX")
MEMBERSHIP_CHANGES_LED_GROUPS = method(MembershipChanges.led_groups)
MEMBERSHIP_CHANGES_REMOVE_MEMBER = method(MembershipChanges.remove_member)
MEMORY_ENGINE_CORRUPT = method(MemoryEngine.corrupt)
MEMORY_ENGINE_SYNC = method(MemoryEngine.sync)
MEMORY_ENGINE_TRY_SYNC = method(MemoryEngine.try_sync)
MEMORY_ENGINE_WRITE = method(MemoryEngine.write)
MERGE_UP_TO_FIRST_CUT = used_by(merge, merge._up_to_first_cut)
NODE_ADMISSION_COMMIT_DIFFERENCES = method(NodeAdmission._commit_differences)
NOTES_AGREE = method(Notes.agree)
PAGES_PAGE_BYTES_MAX = constant(pages, "PAGE_BYTES_MAX")
PAGE_TOKEN_QUERY_CHECKSUM = used_by(page_token, page_token.query_checksum)
PAGE_CALLS_HAS_EACH_PARTITION_ONCE = used_by(page_calls, page_calls.has_each_partition_once)
PAGE_CALLS_MERGE_PARTIAL_RESULTS = used_by(page_calls, page_calls.merge_partial_results)
PAGE_QUESTION_ASSIGN = method(PageQuestion.assign)
ORDERED_COMMANDS_HOLDS_BACK = used_by(ordered_commands, ordered_commands.holds_back)
PARTS_PREDATE = method(Parts.predate)
PATCHES_GUARD_OF = used_by(patches, patches.guard_of)
PLACEMENT_SERVICE_CHANGE_REPLICAS = method(PlacementService.change_replicas)
POSITIONS_ACCEPT = method(Positions.accept)
POSITIONS_CACHED_BYTES_MAX = constant(positions, "CACHED_BYTES_MAX")
PROPOSALS_PROPOSE = method(Proposals.propose)
PROPOSALS_PROPOSE_REQUEST = method(Proposals.propose_request)
QUERIES_MEETS = used_by(queries, queries.meets)
RAFT_STORAGE_LOAD_HARD_STATE = used_by(raft_storage, raft_storage.load_hard_state)
RAFT_STORAGE_SCAN_ENTRIES = used_by(raft_storage, raft_storage.scan_entries)
RANGE_DELETES_DECODE = method(RangeDeletes._decode)
READ_INDEX_ROUNDS_ADD = method(ReadIndexRounds.add)
READ_INDEX_ROUNDS_TAKE_CONFIRMED = method(ReadIndexRounds.take_confirmed)
READ_TIME_AS_READ = method(ReadTime.as_read)
REBALANCER_COMPLETE_MOVES = used_by(rebalancer, complete_moves)
REBALANCER_RUN_ROUND = method(Rebalancer._run_round)
RECORDS_DEPENDS_ON_CATALOG = used_by(records, records.depends_on_catalog)
RECORDS_IS_REFUSED = used_by(records, records.is_refused)
RECORDS_MAY_KEEP_VERSION = used_by(records, records.may_keep_version)
RECORDS_NOTE_DELETED = used_by(records, records.note_deleted)
RECORDS_PARSE_COMMAND = used_by(records, operations.parse_command)
RECORDS_RANGE_KEYS_MAX = constant(records, "RANGE_KEYS_MAX")
RECORDS_TO_PLAIN_OPERATION = used_by(records, to_plain_operation)
RECORD_EXPIRY_HAS_WORK = method(RecordExpiry.has_work)
RECORD_STATE_MACHINE_CHANGE_RECORDS = method(RecordStateMachine._change_records)
RECORD_STATE_MACHINE_REMOVE_EXPIRED = method(RecordStateMachine._remove_expired)
RECORD_SAMPLE_DISK_BYTES = method(SizeSample.disk_bytes)
RECORD_STATE_MACHINE_APPLY = method(RecordStateMachine.apply)
RECORD_STATE_MACHINE_DELETE_RANGE = method(RecordStateMachine._delete_range)
RECORD_STATE_MACHINE_EVALUATE = method(RecordStateMachine._evaluate)
RECORD_STATE_MACHINE_RUN = method(RecordStateMachine._apply_once)
REPLICAS_DELETE_RANGES = used_by(replicas, delete_ranges)
REPLICAS_LOAD_REPLICA = used_by(replicas, load_replica)
REPLICATION_INIT = method(Replication.__init__)
REPLICATION_MAKE_REPLICA = method(Replication._make_replica)
REPLICA_ACCEPT_ENTRY = method(Replica._accept_entry)
REPLICA_ADOPT_TERM = method(Replica._adopt_term)
REPLICA_ADVANCE_COMMIT = method(Replica._advance_commit)
REPLICA_ADVANCE_READS = method(Replica._advance_reads)
REPLICA_ADVANCE_TRANSFER = method(Replica._advance_transfer)
REPLICA_APPEND_CONFIGURATION = method(Replica._append_configuration)
REPLICA_APPLIED = method(Replica.applied)
REPLICA_BECOME_FOLLOWER = method(Replica._become_follower)
REPLICA_BECOME_LEADER = method(Replica._become_leader)
REPLICA_GARBAGE_COLLECTOR_QUERY_MEMBERSHIP = method(ReplicaGarbageCollector._query_membership)
REPLICA_HANDLE_APPEND = method(Replica._handle_append)
REPLICA_HANDLE_TIMEOUT_NOW = method(Replica._handle_timeout_now)
REPLICA_HAS_APPLIED_CURRENT_TERM = method(Replica.has_applied_current_term)
REPLICA_HAS_CURRENT_COMMIT_INDEX = method(Replica.has_current_commit_index)
REPLICA_HAS_LEASE = method(Replica.has_lease)
REPLICA_HAS_READ_LEASE = method(Replica.has_read_lease)
REPLICA_INIT = method(Replica.__init__)
REPLICA_IS_REMOVABLE_VOTER = method(Replica.is_removable_voter)
REPLICA_IS_UP_TO_DATE = method(Replica._is_up_to_date)
REPLICA_MATCH_INDEX = method(Replica.match_index)
REPLICA_OFFER_SNAPSHOT = method(Replica._offer_snapshot)
REPLICA_PERSISTED = method(Replica.persisted)
REPLICA_PROBE_MEMBER = method(Replica.probe_member)
REPLICA_PROMOTABLE_LEARNERS = method(Replica.promotable_learners)
REPLICA_READ_INDEX = method(Replica.read_index)
REPLICA_REJECTS_CANDIDATE = method(Replica._rejects_candidate)
REPLICA_REPLY = method(Replica._reply)
REPLICA_SET_BEGIN_INSTALL = method(ReplicaSet.begin_install)
REHEARSAL_IS_DUPLICATE = method(UniqueCheck.is_duplicate)
REPLICA_SET_OPEN = method(ReplicaSet.open)
REPLICA_SET_REMOVE_IF_NOT_MEMBER = method(ReplicaSet.remove_if_not_member)
REPLICA_SET_CREATE_REPLICA = method(ReplicaSet._create_replica)
REPLICA_SET_DESTROY_REPLICA = method(ReplicaSet.destroy_replica)
REPLICA_SET_FINISH_INSTALL = method(ReplicaSet.finish_install)
REPLICA_SET_HANDLE_UNKNOWN_REPLICA = method(ReplicaSet.handle_unknown_replica)
REPLICA_SET_SEND_GONE = method(ReplicaSet._send_gone)
REPLICA_STEP = method(Replica.step)
REPLICA_TAKE_COMMITTED = method(Replica.take_committed)
REPLICA_TICK = method(Replica.tick)
REPLICA_TICK_LEADER = method(Replica._tick_leader)
REPLICA_TRANSFER_LEADERSHIP = method(Replica.transfer_leadership)
REPLICA_TRUNCATE = method(Replica._truncate)
RETRY_POLICY_PAUSE = method(RetryPolicy.pause)
ROUTER_OUTCOME = method(Router._outcome)
ROUTER_PROPOSE = method(Router.propose)
ROUTER_PROPOSE_MANY = method(Router.propose_many)
ROUTER_READ = method(Router.read)
ROUTING_SETTLED_PARTITION = method(Routing.settled_partition)
SCRUBBER_FIRST_PASS_DELAY_S = constant(scrubber, "FIRST_PASS_DELAY_S")
SCRUBBER_PASS_INTERVAL_S = constant(scrubber, "PASS_INTERVAL_S")
SEQUENCED_ENGINE_SYNC = method(SequencedEngine.sync)
SHARED_CLAIMS_LOCK_RECORDS = method(SharedClaims._lock_records)
SLICE_INIT = method(Slice.__init__)
SNAPSHOT_INSTALLER_FINISH = method(SnapshotInstaller._finish)
SNAPSHOT_INSTALLER_RECEIVE_STREAM = method(SnapshotInstaller._receive_stream)
SNAPSHOT_INSTALLER_WRITE = method(SnapshotInstaller._write)
SNAPSHOT_ROWS_INIT = method(SnapshotRows.__init__)
SNAPSHOT_ROWS_NEXT_ROWS = method(SnapshotRows.next_rows)
SNAPSHOT_SOURCE_NEXT_CHUNK = method(SnapshotSource._next_chunk)
SNAPSHOT_SOURCE_RESUME = method(SnapshotSource._resume)
SPREAD_MAY_CHANGE_ALONE = method(Spread._may_change_alone)
STEPS_NEXT_STEP = used_by(steps, steps.next_step)
STOP_GUARD_PHASE = method(StopGuard.phase)
STOP_PEER_IS_WORKING = method(Peer.is_working)
SUPPORT_FOR_WITHDRAW = method(SupportFor.withdraw)
SUPPORT_RECEIVE_HEARTBEAT = method(Support.receive_heartbeat)
SUPPORT_SUPPORT_FROM_UNTIL = method(Support.support_from_until)
TOPOLOGY_CHANGES_IS_LEADER = method(TopologyChanges.is_leader)
TOPOLOGY_CHANGES_PROPOSE = method(TopologyChanges._propose)
TOPOLOGY_STORE_ADVANCE = method(TopologyStore._adopt_newer)
TOPOLOGY_STORE_INIT = method(TopologyStore.__init__)
TRANSACTIONS_COMMIT = method(Transactions._commit)
TRANSACTIONS_COMMIT = method(Transactions._commit)
TRANSACTIONS_FINISH_COMMITTED = method(Transactions.finish_committed)
TRANSACTIONS_INQUIRE = method(Transactions._inquire)
TURNS_PROGRESS = method(WatcherTurns.progress)
VALIDATION_CONFIRM = method(Validation.confirm)
VERIFICATION_LOSS_AGAINST = used_by(verification, verification._find_missing_batches)
WATCH_STREAM_UNREAD_BYTES_MAX = constant(watch_stream, "UNREAD_BYTES_MAX")
WAY_CHOICE_REPORTED = method(WayChoice.reported)
WRITE_LOOP_ANSWER_READS = method(WriteLoop._answer_reads)
WRITE_LOOP_APPLY_BACKLOG = method(WriteLoop._apply_backlog)
WRITE_LOOP_CARRY_OUT = method(WriteLoop.carry_out)
WRITE_LOOP_FAIL_COMMANDS = method(WriteLoop._fail_commands)
WRITE_LOOP_PUT_WRITES = used_by(write_loop, put_writes)
