"""The Prometheus metrics of a node. Values are read from its components when /metrics is scraped.

Names end with their unit (`_seconds`, `_bytes`, `_ratio`). Counters are served with `_total`.

Every series exists from the start. Prometheus computes a rate from two samples, so it misses the errors with which a
series begins, and these may be all of an outage. Values of labels come from the code, or are the names of nodes,
the prefixes of quotas and dates.
"""

import asyncio
import platform
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from itertools import product

from prometheus_client import ProcessCollector

from ringhold import __version__
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, TransactionCounts, TransferState
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ChangeHistory
from ringhold.gossip.core.member import MemberState
from ringhold.ring.topology import NO_HEALING, SYSTEM_GROUP, NodeState, Topology, partition_of_group

from ...base.memory_budget import resident_bytes
from ...base.runtime.clock import Clock, wall_clock_ms
from ...base.runtime.event_loop import idle_s
from ...cluster.peers.unauthenticated_callers import UnauthenticatedCallers
from ...cluster.replication.leader_transfer import BLOCKERS
from ...control.admin.expiring_tokens import expiring_users_by_day
from ...control.admin.replica_survey import ReplicaSurvey, survey_replicas
from ...control.backups.last_backup import last_backup, last_restore_points, needs_backup
from ...control.rebalance.healer import Healer
from ...control.rebalance.healing_forecast import HealingForecast
from ...control.rebalance.healing_rules import BLOCKING_REASONS
from ...node import RunningNode
from ...state.statemachine.contract import StateMachine
from ...state.storage.engine import Engine
from ...state.storage.replica_records import DAMAGED, GONE, INSTALLING
from ..admission.admission import Admission
from ..methods import METHODS
from .call_counters import NO_METHOD, OK, CallCounters
from .metric_families import Family, counter, family, gauge, histogram

STATUS_NAMES: Mapping[int, str] = {DAMAGED: "damaged", INSTALLING: "installing", GONE: "gone"}

CLIENT_REASONS = (
    Reason.NO_ENDPOINT,
    Reason.NO_ANSWER,
    Reason.CONNECTION_LOST,
    Reason.LOCK_LOST,
    Reason.TRANSACTION_CONFLICT,
)
"""No node returns these."""

ERROR_REASONS = tuple(reason.value for reason in Reason if reason not in CLIENT_REASONS)


class NodeCollector:
    """Collects the metrics of one node."""

    def __init__(
        self,
        *,
        node: RunningNode,
        engine: Engine,
        calls: CallCounters,
        admission: Admission,
        refused_callers: UnauthenticatedCallers,
        rate_limited: Mapping[str, int],
        clock: Clock,
    ) -> None:
        self._node = node
        self._clock = clock
        self._engine = engine
        self._calls = calls
        self._rate_limited = rate_limited
        self._admission = admission
        self._refused_callers = refused_callers
        self._no_requests = dict.fromkeys(product((*METHODS, NO_METHOD), (OK, *ERROR_REASONS)), 0)

    async def collect(self) -> AsyncIterator[Family]:
        """Yield all metrics, and let other tasks run between the sections (P8)."""
        node, survey = self._node, ReplicaSurvey()
        if (topology := node.topology_store.current) is not None:
            survey = await survey_replicas(
                topology,
                node.replication,
                node.settings.node.id,
                self._clock,
                is_standalone=node.settings.is_standalone,
            )
        described = node.describe()
        sections = (
            (self._requests(), self._load(), self._durations(), self._release(), self._backups(described)),
            (self._partitions(survey), self._groups(described), self._gossip(), self._storage(described)),
            (self._transactions(described.transactions), self._quotas(), self._credentials(described)),
            (history_metrics(described, node.replication.replica_set.state_machines.values()),),
            (healing_metrics(topology, node.rebalancing.healer, node.rebalancing.healing_forecast),),
        )
        for section in sections:
            await asyncio.sleep(0)
            for metrics in section:
                for metric in metrics:
                    yield metric

    def _release(self) -> Iterable[Family]:
        settings, topology = self._node.settings, self._node.topology_store.current
        build = {(__version__, platform.python_version(), settings.engine): 1}
        always = "Always 1. The labels say what the node runs."
        yield gauge("ringhold_build_info", always, build, labels=["version", "python", "engine"])
        level = topology.effective_level if topology else 0
        yield gauge("ringhold_feature_level", "Feature level of the cluster; 0 until the node has joined one.", level)

    def _durations(self) -> Iterable[Family]:
        replication = self._node.replication
        unary = [name for name, method in METHODS.items() if method.kind in {"unary", "change"}]
        latencies = {name: self._calls.methods[name].latency for name in unary}
        answered = "Time from the admission of a request to its response or error, on any interface."
        yield histogram("ringhold_request_duration_seconds", answered, latencies, labels=["method"])
        committed = "Time from the proposal of a command on this node until it is committed and applied."
        yield histogram("ringhold_commit_duration_seconds", committed, replication.admission.commit_times)
        synced = "Time that a sync of the Raft logs takes."
        yield histogram("ringhold_sync_duration_seconds", synced, replication.write_loop.sync_times)
        applied = "Time to apply a slice of committed entries and write it to the engine."
        yield histogram("ringhold_apply_duration_seconds", applied, replication.write_loop.apply_times)
        late = "Delay of the event loop's timers, measured 7 to 20 times a second."
        yield histogram("ringhold_loop_lag_seconds", late, replication.loop_lags)

    def _partitions(self, survey: ReplicaSurvey) -> Iterable[Family]:
        node, topology = self._node, self._node.topology_store.current
        partitions = topology.partitions if topology else 0
        yield gauge("ringhold_partitions", "Partitions of the cluster; 0 until the node has joined one.", partitions)
        leaderless = "Partitions of the cluster that have no leader, as far as this node can tell."
        yield gauge("ringhold_partitions_leaderless", leaderless, survey.leaderless)
        short = "Partitions of the cluster with too few working replicas, as far as this node can tell."
        yield gauge("ringhold_partitions_under_replicated", short, survey.under_replicated)
        lacks_voter = "1 if a voter of the system group is not working, as far as this node can tell."
        yield gauge("ringhold_system_group_under_replicated", lacks_voter, int(survey.is_system_group_under_replicated))
        changes = "Leaderships that this node has gained, by an election or a transfer."
        yield counter("ringhold_leader_changes", changes, node.replication.transfers.leaderships_gained)
        lacking = "Committed entries that the replicas on a peer lack, in all groups that this node leads."
        lags = {name: survey.lag_entries[peer] for peer, name in self._peer_names().items()}
        yield gauge("ringhold_follower_lag_entries", lacking, lags, labels=["peer"])

    def _peer_names(self) -> dict[str, str]:
        """The other nodes of the cluster, by id."""
        return {peer: self._node.topology_store.node_name(peer) for peer in self._node.membership.round_trips}

    def _requests(self) -> Iterable[Family]:
        finished = "Finished client requests by method and reason."
        counts = self._no_requests | self._calls.finished
        yield counter("ringhold_requests", finished, counts, labels=["method", "reason"])
        errors = dict.fromkeys(ERROR_REASONS, 0)
        for (_, reason), count in self._calls.failed.items():
            errors[reason] = errors.get(reason, 0) + count
        failed = "Failed client requests by reason alone, which is much cheaper to query."
        yield counter("ringhold_request_errors", failed, errors, labels=["reason"])
        limited = "Requests refused by a limit of the user's roles."
        yield counter("ringhold_requests_rate_limited", limited, self._rate_limited, labels=["rate"])
        repeated = "Writes that gRPC repeated although they have no request ID."
        yield counter("ringhold_writes_repeated_without_id", repeated, self._calls.repeated_without_id)
        yield gauge("ringhold_requests_in_flight", "Client requests being processed.", self._calls.in_flight)
        yield gauge("ringhold_direct_connections", "Open direct client connections.", self._calls.direct_connections)
        watches = self._node.gateway.watches
        yield gauge("ringhold_watchers", "Open watches.", watches.count)
        yield gauge("ringhold_watch_streams", "Streams that carry watches.", len(watches.streams))
        invalid = "Responses from other nodes with changes that could not be read."
        yield counter("ringhold_watch_replies_invalid", invalid, watches.feed.invalid_replies)
        unread = "Responses that clients have not read yet."
        yield gauge("ringhold_unread_answer_bytes", unread, self._calls.unread_answers.bytes)
        budget = self._node.settings.memory.total_bytes
        yield gauge("ringhold_memory_budget_bytes", "Memory that the node may use.", budget)
        if (resident := resident_bytes()) is not None:
            yield gauge("ringhold_memory_resident_bytes", "Memory that the node uses (RSS).", resident)
        pages = self._node.gateway.routes.pages
        yield counter("ringhold_queries", "Pages of queries, counts and scans, by route.", pages, labels=["route"])
        coalesced = self._node.gateway.coalescer.coalesced
        yield counter("ringhold_joined_queries", "Requests that this gateway served with coalesced lookups.", coalesced)
        pending = self._node.peering.requests.pending_requests
        yield gauge("ringhold_peer_requests_pending", "Requests to other nodes that have no response yet.", pending)

    def _load(self) -> Iterable[Family]:
        lanes = self._admission.lanes.items()
        waiting = {name: len(lane.waiting) for name, lane in lanes}
        yield gauge("ringhold_admission_waiting", "Requests in the admission queue.", waiting, labels=["lane"])
        limits = {name: lane.concurrency.limit for name, lane in lanes}
        yield gauge("ringhold_admission_limit", "Cost of the requests that may run.", limits, labels=["lane"])
        waited = {name: lane.waited_s for name, lane in lanes}
        yield counter("ringhold_admission_waited_seconds", "Time that requests waited.", waited, labels=["lane"])
        refused = {(name, cause): count for name, lane in lanes for cause, count in lane.refused.items()}
        commands = self._node.replication.admission
        refused["commands", "leader"] = commands.refused
        refused["queries", "leader"] = self._node.leader_side.queries.refused
        overloaded = "Requests refused because of load."
        yield counter("ringhold_admission_refused", overloaded, refused, labels=["lane", "cause"])
        yield gauge("ringhold_admission_bytes", "Size of the requests that run or wait.", self._admission.bytes.used)
        yield counter("ringhold_commands_dropped", "Commands cancelled before the log append.", commands.dropped)
        yield counter("ringhold_loop_idle_seconds", "Idle time of the event loop.", idle_s())

    def _groups(self, described: DescribeReply) -> Iterable[Family]:
        replication = self._node.replication
        pending = replication.admission
        led = sum(1 for group in described.led_groups if group.group)  # group 0 is the system group
        passed = "Records processed by index builds and drops on this node."
        yield counter("ringhold_index_build_records", passed, self._node.indexes.builder.records)
        building = "Partitions led by the node in which a declared index is being built, dropped or surveyed."
        yield gauge("ringhold_index_build_partitions", building, self._node.indexes.builder.unfinished_partitions)
        is_ready = not self._node.reason_not_ready()
        yield gauge("ringhold_ready", "1 if the node is ready, as `/health/ready` reports it.", int(is_ready))
        refused = "1 if the node was told to leave, but the replication factor needs it."
        yield gauge("ringhold_decommission_refused", refused, int(described.is_decommission_refused))
        skew = "How far the node's wall clock is ahead of the median of all machines. Credentials expire by it."
        yield gauge("ringhold_clock_skew_seconds", skew, described.clock_skew_s)
        yield gauge("ringhold_topology_epoch", "Epoch of the topology that the node uses.", described.topology_epoch)
        yield gauge("ringhold_partitions_led", "Partitions whose leader is on this node.", led)
        yield gauge("ringhold_keys", "Records in partitions that the node leads.", described.keys)
        yield gauge(
            "ringhold_record_bytes",
            "Keys, values and index entries in partitions that the node leads.",
            described.bytes,
        )
        yield gauge(
            "ringhold_outcomes", "Outcomes of recent requests in partitions that the node leads.", described.outcomes
        )
        size = "Size of the outcomes in partitions that the node leads."
        yield gauge("ringhold_outcome_bytes", size, described.outcome_bytes)
        fullest = "Usage of the fullest outcome table. From 0.5 on, requests may fail with DEDUPE_FULL."
        yield gauge("ringhold_outcomes_fullest_ratio", fullest, described.fullest_outcomes_ratio)
        yield gauge("ringhold_commands_pending", "Commands without an outcome.", pending.pending_commands)
        yield gauge("ringhold_commands_pending_bytes", "Size of commands without an outcome.", pending.pending_bytes)
        yield gauge("ringhold_replicas", "Replicas on this node.", described.replicas)
        yield gauge("ringhold_replicas_leaderless", "Replicas with no known leader.", replication.leaderless_replicas)
        yield gauge("ringhold_log_entries_max", "Entries in the longest Raft log.", replication.longest_log_entries)
        yield gauge("ringhold_log_bytes", "Size of all Raft logs.", replication.log_bytes)
        yield from self._snapshots()
        yield from self._sessions()
        unsent = self._node.peering.raft.unsent_bytes
        yield gauge("ringhold_raft_send_queue_bytes", "Raft messages that wait to be sent.", unsent)

    def _transactions(self, counts: TransactionCounts) -> Iterable[Family]:
        coordinator, resolver = self._node.requests.coordinator, self._node.requests.resolver
        prepared = "Parts of transactions that have locked keys in partitions that the node leads."
        yield gauge("ringhold_transaction_parts", prepared, counts.prepared_parts)
        overdue = "Parts that have held locks on this leader for 5 s, or longer with distant nodes."
        yield gauge("ringhold_transaction_parts_overdue", overdue, counts.overdue_parts)
        oldest = "Age of the oldest part in partitions that the node leads; 0 if there is none."
        yield gauge("ringhold_transaction_part_age_max_seconds", oldest, counts.oldest_age_ms / 1000)
        decided = "Decisions on this leader whose parts are not known to be finished."
        yield gauge("ringhold_transaction_decisions", decided, counts.decisions)
        attempts = {"decided": coordinator.decided, "repeated": coordinator.repeated}
        ran = "Attempts by this node at cross-partition transactions and writes with unique values."
        yield counter("ringhold_transaction_attempts", ran, attempts, labels=["result"])
        fates = {"committed": resolver.committed, "aborted": resolver.aborted}
        settled = "Parts that this node has finished because their gateway did not."
        yield counter("ringhold_transaction_parts_settled", settled, fates, labels=["fate"])
        waiting = {"command": counts.waiting_commands, "read": counts.waiting_reads}
        yield gauge("ringhold_lock_waiters", "Commands and reads that wait for locked keys.", waiting, labels=["kind"])
        waits = self._node.replication.proposals.lock_queues.waits
        yield counter("ringhold_lock_waits", "Commands that have had to wait for locked keys.", waits)
        yield gauge(
            "ringhold_unique_claims", "Claims of unique values in partitions that the node leads.", counts.claims
        )

    def _quotas(self) -> Iterable[Family]:
        uses = {prefix_label(each.quota.prefix): each for each in self._node.quota_sums.uses()}
        limits = {prefix: each.quota.bytes_max for prefix, each in uses.items()}
        yield gauge("ringhold_quota_bytes", "The quota of a prefix.", limits, labels=["prefix"])
        used = {prefix: each.used_bytes for prefix, each in uses.items()}
        meaning = "Bytes and index bytes under a prefix with a quota, in the whole cluster."
        yield gauge("ringhold_quota_used_bytes", meaning, used, labels=["prefix"])

    def _sessions(self) -> Iterable[Family]:
        """Sessions with other nodes, by the stream that they carry."""
        peering = self._node.peering
        unreachable = len(peering.transport.unreachable())
        yield gauge("ringhold_peers_unreachable", "Nodes that this node has no connection to.", unreachable)
        refused = "Requests and streams of callers that do not know the cluster secret."
        yield counter("ringhold_peers_not_authenticated", refused, self._refused_callers.total)
        streams = (("requests", peering.requests.queues), ("consensus", peering.raft.queues))
        frames = {stream: queues.frames_sent for stream, queues in streams}
        yield counter("ringhold_peer_frames_sent", "Frames sent to other nodes.", frames, labels=["stream"])
        too_slow = "Sessions ended because the other node was too slow."
        aborted = {stream: queues.slow_peers_disconnected for stream, queues in streams}
        yield counter("ringhold_peer_sessions_aborted", too_slow, aborted, labels=["stream"])
        invalid = "Peer messages that violated the protocol."
        names = self._peer_names()
        counts = dict.fromkeys(names.values(), 0) | self._node.faulty_peers.counts()
        yield counter("ringhold_peer_messages_invalid", invalid, counts, labels=["peer"])
        trips = {names[peer]: times for peer, times in self._node.membership.round_trips.items()}
        probed = "Time until a peer has answered a gossip probe."
        yield histogram("ringhold_peer_round_trip_seconds", probed, trips, labels=["peer"])

    def _snapshots(self) -> Iterable[Family]:
        source, installer = self._node.snapshots.source, self._node.snapshots.installer
        counts = installer.counts
        yield gauge("ringhold_snapshots_sending", "Snapshots being sent.", source.open_transfers)
        yield counter("ringhold_snapshot_sent_bytes", "Snapshot data sent.", source.bytes_sent)
        yield gauge("ringhold_snapshots_installing", "Snapshots being installed.", len(counts.running))
        yield gauge("ringhold_snapshots_queued", "Replicas that wait to install a snapshot.", installer.queued)
        yield counter("ringhold_snapshots_installed", "Snapshots installed.", counts.completed)
        yield counter("ringhold_snapshots_aborted", "Snapshots whose installation was aborted.", counts.aborted)
        yield counter("ringhold_snapshot_received_bytes", "Snapshot data received.", counts.bytes_received)
        outrun = "Snapshots being sent that writes outrun. A repair throttles the writers, and a move waits."
        yield gauge("ringhold_snapshots_outrun", outrun, source.outrun_transfers)
        yield from transfer_metrics(installer.transfers())
        now, latency = self._clock.now(), self._node.replication.command_latency
        ratio = self._node.replication.pacer.rate_factor(now)
        yield gauge("ringhold_snapshot_rate_ratio", "Fraction of their full rate that background jobs may use.", ratio)
        recent = "99th percentile of the latency of client commands in the last five seconds; 0 if there were none."
        yield gauge("ringhold_command_latency_p99_seconds", recent, latency.p99_s(now, samples_min=1) or 0)
        baseline = "99th percentile of the latency of client commands without background jobs; 0 if there are too few."
        yield gauge("ringhold_command_latency_baseline_p99_seconds", baseline, latency.baseline_p99_s or 0)

    def _gossip(self) -> Iterable[Family]:
        gossip = self._node.membership.gossip
        members = Counter(member.state for member in gossip.members())
        states = {state.name: members[state] for state in MemberState}
        yield gauge("ringhold_members", "Members by state, including this node.", states, labels=["state"])
        totals = gossip.counters
        yield counter("ringhold_gossip_requests", "Gossip requests sent.", totals.requests_sent)
        yield counter("ringhold_gossip_requests_failed", "Gossip requests without a response.", totals.requests_failed)
        dropped = "Gossip requests not sent because too many were running."
        yield counter("ringhold_gossip_requests_dropped", dropped, totals.requests_dropped)
        refused = "Gossip updates that were refused."
        yield counter("ringhold_gossip_updates_refused", refused, gossip.updates_refused)
        malformed = "Malformed gossip requests received."
        yield counter("ringhold_gossip_requests_malformed", malformed, totals.requests_malformed)
        failed = "Gossip messages that caused an internal error."
        yield counter("ringhold_gossip_messages_failed", failed, totals.messages_failed)
        score = "Lifeguard's local health score; 0 if the node is healthy."
        yield gauge("ringhold_gossip_health_score", score, gossip.health_score)

    def _storage(self, described: DescribeReply) -> Iterable[Family]:
        stats = self._engine.stats()
        reserve = self._node.disk_space.reserve
        yield gauge("ringhold_disk_free_bytes", "Free space on the data directory's device.", reserve.space.free_bytes)
        yield gauge("ringhold_disk_size_bytes", "Size of the data directory's device.", reserve.space.total_bytes)
        yield gauge("ringhold_disk_reusable_bytes", "Free space inside the engine's files.", reserve.reusable_bytes)
        kept_bytes = reserve.bytes + reserve.compaction_bytes
        yield gauge("ringhold_disk_reserve_bytes", "With less space than this, Sets are refused.", kept_bytes)
        yield gauge("ringhold_disk_full", "1 while Sets are refused for lack of space.", int(reserve.is_short))
        write_loop = self._node.replication.write_loop
        blocked = "1 for each reason not to accept leadership."
        blockers = {each: each in described.leadership_blockers for each in BLOCKERS}
        yield gauge("ringhold_leadership_blocked", blocked, blockers, labels=["reason"])
        yield gauge("ringhold_sync_running_seconds", "Duration of the current sync so far.", write_loop.sync_running_s)
        yield gauge("ringhold_sync_max_seconds", "Duration of the longest sync since the start.", write_loop.sync_s_max)
        yield from self._replica_health(described)
        backlog = "1 if writes have to wait for compactions. Above 0.5 commands are refused."
        yield gauge("ringhold_engine_compaction_backlog", backlog, write_loop.compaction_backlog)
        yield gauge("ringhold_engine_bytes", "Size of the engine's files.", stats.disk_bytes)
        yield counter("ringhold_batches_written", "Engine batches written.", stats.batches_written)
        yield counter("ringhold_batches_synced", "Engine batches synced to disk.", stats.batches_synced)

    def _replica_health(self, described: DescribeReply) -> Iterable[Family]:
        statuses = Counter(replica.status for replica in described.unhealthy_replicas)
        counts = {name: statuses[status] for status, name in STATUS_NAMES.items()}
        unhealthy = "Replicas that are being rebuilt and serve no requests."
        yield gauge("ringhold_replicas_unhealthy", unhealthy, counts, labels=["status"])
        scrubber = self._node.scrubber
        yield counter("ringhold_scrub_read_bytes", "Data read by scrubs.", scrubber.bytes_read)
        yield counter("ringhold_scrub_damage", "Damaged records found by scrubs.", scrubber.damage_found)
        age = "Time since the last complete scrub, or since the node's first start."
        yield gauge("ringhold_scrub_age_seconds", age, scrubber.unscrubbed_s)
        uncompared = "Replicas that their latest scrub could not fully compare with another."
        yield gauge("ringhold_replicas_uncompared", uncompared, len(scrubber.uncompared))
        failing = "Longest time for which the comparison of one replica has kept failing."
        yield gauge("ringhold_replica_comparison_failing_seconds", failing, scrubber.comparison_failing_s)
        differences = described.scrub.differences
        suspects = {(str(each.partition), node, each.keys): 1 for each in differences for node in each.nodes}
        differs = "1 while the node `replica` has other records than the partition's other replicas."
        yield gauge("ringhold_replica_differs", differs, suspects, labels=["partition", "replica", "keys"])

    def _credentials(self, described: DescribeReply) -> Iterable[Family]:
        if described.HasField("certificate_expires_in_s"):
            left_s = described.certificate_expires_in_s
            if described.HasField("authority_expires_in_s"):
                left_s = min(left_s, described.authority_expires_in_s)
            expiry = "Time until the certificate of this node expires, or a CA in its chain."
            yield gauge("ringhold_certificate_expires_in_seconds", expiry, left_s)
        if (topology := self._node.topology_store.current) is not None:
            users = expiring_users_by_day(topology.access, wall_clock_ms())
            last = "Users whose last token expires on this day in UTC, for today and about three more weeks."
            yield gauge("ringhold_expiring_users", last, users, labels=["day"])

    def _backups(self, described: DescribeReply) -> Iterable[Family]:
        """The backup metrics. They give times, not ages, because a node does not rely on its wall clock (P7)."""
        _, backup = last_backup(self._node.groups)
        completed = "Unix time of the last completed backup; 0 without one, or without a replica of the system group."
        yield gauge("ringhold_last_backup_timestamp_seconds", completed, backup.completed_at_ms / 1000)
        is_needed = needs_backup(self._node.groups, self._node.topology_store.current)
        needed = "1 if the node leads records of a cluster that has users or was restored, and is no standby."
        yield gauge("ringhold_backup_needed", needed, int(is_needed))
        points = last_restore_points(self._node.groups)
        oldest_ms = min((each.last_point_ms for each in points.slots), default=0)
        stored = "Unix time of the slowest slot's last restore point; 0 if none, or if not leading group 0."
        yield gauge("ringhold_last_point_timestamp_seconds", stored, oldest_ms / 1000)
        applied = "Unix time of this standby's last complete restore point; 0 if none, or if not leading group 0."
        yield gauge("ringhold_standby_point_timestamp_seconds", applied, points.standby_point_ms / 1000)
        refusing = "Partitions that the node leads, and that refuse writes because the cluster is frozen or a standby."
        yield gauge("ringhold_read_only_partitions", refusing, described.read_only_partitions)
        restores = "Restores that are running or interrupted, with their position in a partition that the node leads."
        yield gauge("ringhold_unfinished_restores", restores, len(described.unfinished_restores))
        abandoned = "Backup or export snapshots whose lease is not renewed, in the partitions that the node leads."
        yield gauge("ringhold_abandoned_instants", abandoned, len(described.abandoned_instants))


def prefix_label(prefix: bytes) -> str:
    r"""A key prefix as a label value, which is distinct for every prefix.

    >>> prefix_label("Köln/".encode()), prefix_label(b"\xff"), prefix_label(rb"\xff")
    ('Köln/', '\\xff', '\\\\xff')
    """
    return prefix.replace(b"\\", b"\\\\").decode(errors="backslashreplace")


async def collect_process(process: ProcessCollector) -> AsyncIterator[Family]:
    """The usual `process_*` metrics, on Linux. They are read in a thread, because that lists every open descriptor."""
    for each in await asyncio.to_thread(process.collect):
        yield family(each.type, each.name, each.documentation, each.samples[0].value)


def transfer_metrics(transfers: Sequence[TransferState]) -> Iterable[Family]:
    """The metrics of each snapshot transfer that this node receives. Their series end with the transfer."""
    running = {partition_label(transfer): transfer for transfer in transfers if transfer.is_running}
    done = {label: transfer.bytes_done for label, transfer in running.items()}
    yield gauge("ringhold_copy_done_bytes", "Bytes received in a snapshot transfer.", done, labels=["partition"])
    left = {label: transfer.bytes_total - transfer.bytes_done for label, transfer in running.items()}
    missing = "Estimated bytes remaining in a snapshot transfer."
    yield gauge("ringhold_copy_remaining_bytes", missing, left, labels=["partition"])
    rates = {label: transfer.bytes_per_s for label, transfer in running.items()}
    recent = "Rate of a snapshot transfer, over about ten seconds."
    yield gauge("ringhold_copy_bytes_per_second", recent, rates, labels=["partition"])
    times = {label: transfer.remaining_s for label, transfer in running.items() if transfer.HasField("remaining_s")}
    until = "Estimate of the time until a snapshot is complete; absent without progress."
    yield gauge("ringhold_copy_remaining_seconds", until, times, labels=["partition"])
    stalled = {(partition_label(transfer), transfer.reason): 1 for transfer in transfers if transfer.is_stalled}
    rule = "1 if a snapshot transfer has made no progress for a minute, or has started three times."
    yield gauge("ringhold_copy_stalled", rule, stalled, labels=["partition", "reason"])


def partition_label(transfer: TransferState) -> str:
    return "system" if transfer.group == SYSTEM_GROUP else str(partition_of_group(transfer.group))


def history_metrics(described: DescribeReply, machines: Iterable[StateMachine]) -> Iterable[Family]:
    """The metrics of the change history. `machines` are those of all replicas on the node."""
    size = sum(each.state.history_bytes + each.state.history_dropped_bytes for each in machines)
    yield gauge(
        "ringhold_history_bytes", "Changes that the node's replicas keep for watches, each at least 1 KiB.", size
    )
    led = ChangeHistory.FromString(described.history)
    reach = "How far back the shortest change history reaches in partitions that the node leads; absent without one."
    if led.HasField("reach_s"):
        yield gauge("ringhold_history_reach_seconds", reach, led.reach_s)


def healing_metrics(topology: Topology | None, healer: Healer, forecast: HealingForecast) -> Iterable[Family]:
    """The metrics of healing. `topology` is None until the node has joined a cluster."""
    rules = topology.healing if topology else NO_HEALING
    members = [node for node in (topology.nodes if topology else ()) if node.state is not NodeState.REMOVED]
    after = "Time after which a dead node is vacated; 0 if healing is off."
    yield gauge("ringhold_heal_after_seconds", after, rules.after_s)
    vacated = sum(node.state is NodeState.VACATED for node in members)
    yield gauge("ringhold_nodes_vacated", "Nodes whose replicas were given to others because they were dead.", vacated)
    marked = sum(node.id in rules.maintenance for node in members)
    yield gauge("ringhold_nodes_in_maintenance", "Nodes that are not vacated however long they are dead.", marked)
    report = healer.report()
    counts = Counter(wait.reason for wait in (report.waits if report else ()) if wait.is_blocked for _ in wait.nodes)
    blocked = {reason.value: counts[reason.value] for reason in BLOCKING_REASONS}
    overdue = "Dead nodes that can't be vacated although they are due. Only the leader of the system group counts them."
    yield gauge("ringhold_healing_blocked_nodes", overdue, blocked, labels=["reason"])
    short = "1 if the cluster lacks the disk space to heal the loss of a host. Only the system group's leader sets it."
    yield gauge("ringhold_no_room_to_heal", short, int(bool(forecast.shortage)))
    changes = {"vacated": healer.nodes_vacated, "reinstated": healer.nodes_reinstated}
    decided = "Nodes that this node has vacated, or reinstated, as the leader of the system group."
    yield counter("ringhold_healing_changes", decided, changes, labels=["change"])
