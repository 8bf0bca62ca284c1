"""The Prometheus metrics of a node. Values are read from its components when /metrics is scraped.

Names end with their unit (`_seconds`, `_bytes`, `_ratio`). The client library appends `_total` to counters.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Any

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from ..memory_budget import resident_bytes
from ..node import RunningNode
from ..peers.unauthenticated_callers import UnauthenticatedCallers
from ..runtime.clock import Clock
from ..runtime.event_loop import idle_s
from ..storage.engine import Engine
from ..storage.replica_records import DAMAGED, GONE, INSTALLING
from .admission import Admission
from .call_counters import CallCounters
from .deprecated import with_old_metrics

STATUS_NAMES: Mapping[int, str] = {DAMAGED: "damaged", INSTALLING: "installing", GONE: "gone"}


class NodeCollector(Collector):
    """Collects the metrics of one node."""

    def __init__(
        self,
        *,
        node: RunningNode,
        engine: Engine,
        calls: CallCounters,
        admission: Admission,
        refused_callers: UnauthenticatedCallers,
        rate_limited: Mapping[tuple[str, str], int],
        clock: Clock,
    ) -> None:
        self._node = node
        self._clock = clock
        self._engine = engine
        self._calls = calls
        self._rate_limited = rate_limited
        self._admission = admission
        self._refused_callers = refused_callers

    def collect(self) -> Iterable[Metric]:
        return with_old_metrics(chain(self._requests(), self._load(), self._groups(), self._gossip(), self._storage()))

    def _requests(self) -> Iterable[Metric]:
        finished = "Finished client requests by method and reason."
        yield counter("ringhold_requests", finished, self._calls.finished, labels=["method", "reason"])
        limited = "Requests refused by a limit of the user's roles."
        yield counter("ringhold_requests_rate_limited", limited, self._rate_limited, labels=["user", "rate"])
        yield gauge("ringhold_requests_in_flight", "Client requests being processed.", self._calls.in_flight)
        yield gauge("ringhold_direct_connections", "Direct connections of clients.", self._calls.direct_connections)
        watches = self._node.gateway.watches
        yield gauge("ringhold_watchers", "Watches of all streams.", watches.count)
        yield gauge("ringhold_watch_streams", "Streams that carry watches.", len(watches.streams))
        invalid = "Replies of other nodes with changes that could not be read."
        yield counter("ringhold_watch_replies_invalid", invalid, watches.feed.invalid_replies)
        unread = "Answers that clients have not read yet."
        yield gauge("ringhold_unread_answer_bytes", unread, self._calls.unread_answers.bytes)
        budget = self._node.settings.memory.total_bytes
        yield gauge("ringhold_memory_budget_bytes", "Memory that the node may use.", budget)
        if (resident := resident_bytes()) is not None:
            yield gauge("ringhold_memory_resident_bytes", "Memory that the node uses (RSS).", resident)
        pending = self._node.peering.requests.pending_requests
        yield gauge("ringhold_peer_requests_pending", "Requests to other nodes that have no reply yet.", pending)

    def _load(self) -> Iterable[Metric]:
        lanes = self._admission.lanes.items()
        waiting = {name: len(lane.waiting) for name, lane in lanes}
        yield gauge("ringhold_admission_waiting", "Requests that wait for their turn.", waiting, labels=["lane"])
        limits = {name: lane.concurrency.limit for name, lane in lanes}
        yield gauge("ringhold_admission_limit", "Cost of the requests that may run.", limits, labels=["lane"])
        waited = {name: lane.waited_s for name, lane in lanes}
        yield counter("ringhold_admission_waited_seconds", "Time that requests waited.", waited, labels=["lane"])
        refused = {(name, cause): count for name, lane in lanes for cause, count in lane.refused.items()}
        commands = self._node.replication.admission
        refused["commands", "leader"] = commands.refused
        refused["queries", "leader"] = self._node.gateway.local_queries.refused
        overloaded = "Requests refused because of load."
        yield counter("ringhold_admission_refused", overloaded, refused, labels=["lane", "cause"])
        yield gauge("ringhold_admission_bytes", "Size of the requests that run or wait.", self._admission.bytes.used)
        yield counter("ringhold_commands_dropped", "Commands whose callers left before the append.", commands.dropped)
        yield counter("ringhold_loop_idle_seconds", "Time for which the event loop had nothing to do.", idle_s())

    def _groups(self) -> Iterable[Metric]:
        described, replication = self._node.describe(), self._node.replication
        pending = replication.admission
        led = sum(1 for group in described.led_groups if group.group)
        passed = "Records that builds and drops of declared indexes have passed on this node."
        yield counter("ringhold_index_build_records", passed, self._node.indexes.builder.records)
        yield gauge("ringhold_ready", "1 if the node serves requests, else 0.", int(self._node.is_ready))
        if described.HasField("certificate_expires_in_s"):
            expiry = "Time until the certificate of this node expires."
            yield gauge("ringhold_certificate_expires_in_seconds", expiry, described.certificate_expires_in_s)
        yield gauge("ringhold_topology_epoch", "Epoch of the topology that the node uses.", described.topology_epoch)
        yield gauge("ringhold_partitions_led", "Partitions whose leader is on this node.", led)
        yield gauge("ringhold_keys", "Records in the partitions led.", described.keys)
        yield gauge("ringhold_record_bytes", "Keys, values and index entries in the partitions led.", described.bytes)
        yield gauge("ringhold_outcomes", "Outcomes of recent requests in the partitions led.", described.outcomes)
        size = "Size of the outcomes in the partitions led, from feature level 2 on."
        yield gauge("ringhold_outcome_bytes", size, described.outcome_bytes)
        fullest = "Use of the fullest table of outcomes. From 0.5 on, requests may fail with DEDUPE_FULL."
        yield gauge("ringhold_outcomes_fullest_ratio", fullest, described.fullest_outcomes_ratio)
        yield gauge("ringhold_commands_pending", "Commands without an outcome.", pending.pending_commands)
        yield gauge("ringhold_commands_pending_bytes", "Size of commands without an outcome.", pending.pending_bytes)
        yield gauge("ringhold_replicas", "Replicas on this node.", described.replicas)
        yield gauge("ringhold_replicas_leaderless", "Replicas that know no leader.", replication.leaderless_replicas)
        yield gauge("ringhold_log_entries_max", "Entries in the longest Raft log.", replication.longest_log_entries)
        yield gauge("ringhold_log_bytes", "Size of all Raft logs.", replication.log_bytes)
        yield from self._snapshots()
        yield from self._sessions()
        unsent = self._node.peering.raft.unsent_bytes
        yield gauge("ringhold_raft_send_queue_bytes", "Raft messages that wait to be sent.", unsent)

    def _sessions(self) -> Iterable[Metric]:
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
        invalid = "Messages of other nodes that broke the protocol."
        yield counter("ringhold_peer_messages_invalid", invalid, self._node.faulty_peers.counts(), labels=["peer"])

    def _snapshots(self) -> Iterable[Metric]:
        source, installer = self._node.snapshots.source, self._node.snapshots.installer
        counts = installer.counts
        yield gauge("ringhold_snapshots_sending", "Snapshots being sent.", source.open_views)
        yield counter("ringhold_snapshot_sent_bytes", "Snapshot data sent.", source.bytes_sent)
        yield gauge("ringhold_snapshots_installing", "Snapshots being installed.", len(counts.running))
        yield gauge("ringhold_snapshots_queued", "Replicas that wait to install a snapshot.", installer.queued)
        yield counter("ringhold_snapshots_installed", "Snapshots installed.", counts.completed)
        yield counter("ringhold_snapshots_aborted", "Snapshots whose installation was aborted.", counts.aborted)
        yield counter("ringhold_snapshot_received_bytes", "Snapshot data received.", counts.bytes_received)
        now, latency = self._clock.now(), self._node.replication.command_latency
        ratio = self._node.snapshots.pace.rate_factor(now)
        yield gauge("ringhold_snapshot_rate_ratio", "Share of the rate limit that snapshots may use now.", ratio)
        recent = "99th percentile of the latency of recent commands; 0 if there are too few."
        yield gauge("ringhold_command_latency_p99_seconds", recent, latency.p99_s(now) or 0)
        baseline = "99th percentile of the latency of commands while no snapshots were copied; 0 if there are too few."
        yield gauge("ringhold_command_latency_baseline_p99_seconds", baseline, latency.baseline_p99_s or 0)

    def _gossip(self) -> Iterable[Metric]:
        gossip = self._node.membership.gossip
        states = Counter(sorted(member.state.name for member in gossip.members()))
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

    def _storage(self) -> Iterable[Metric]:
        stats = self._engine.stats()
        reserve = self._node.disk_space.reserve
        yield gauge(
            "ringhold_disk_free_bytes", "Free space on the device of the data folder.", reserve.space.free_bytes
        )
        yield gauge("ringhold_disk_reusable_bytes", "Free space inside the engine's files.", reserve.reusable_bytes)
        yield gauge("ringhold_disk_reserve_bytes", "With less space than this, Sets are rejected.", reserve.bytes)
        yield gauge("ringhold_disk_full", "1 while Sets are rejected for lack of space.", int(reserve.is_short))
        write_loop = self._node.replication.write_loop
        blocked = "1 for each reason not to accept leadership."
        blockers = dict.fromkeys(self._node.replication.transfers.leadership_blockers, 1)
        yield gauge("ringhold_leadership_blocked", blocked, blockers, labels=["reason"])
        yield gauge("ringhold_sync_running_seconds", "Duration of the current sync so far.", write_loop.sync_running_s)
        yield gauge("ringhold_sync_max_seconds", "Duration of the longest sync since the start.", write_loop.sync_s_max)
        yield from self._replica_health()
        backlog = "1 if writes have to wait for compactions. Above 0.5 commands are refused."
        yield gauge("ringhold_engine_compaction_backlog", backlog, write_loop.compaction_backlog)
        yield gauge("ringhold_engine_bytes", "Size of the engine's files.", stats.disk_bytes)
        yield counter("ringhold_batches_written", "Engine batches written.", stats.batches_written)
        yield counter("ringhold_batches_synced", "Engine batches synced to disk.", stats.batches_synced)

    def _replica_health(self) -> Iterable[Metric]:
        statuses = Counter(replica.status for replica in self._node.describe().unhealthy_replicas)
        counts = {name: statuses[status] for status, name in STATUS_NAMES.items()}
        unhealthy = "Replicas that are being rebuilt and serve no requests."
        yield gauge("ringhold_replicas_unhealthy", unhealthy, counts, labels=["status"])
        scrubber = self._node.scrubber
        yield counter("ringhold_scrub_read_bytes", "Data read by scrubs.", scrubber.bytes_read)
        yield counter("ringhold_scrub_damage", "Damaged records found by scrubs.", scrubber.damage_found)
        age = "Time since the last complete scrub, or since the start."
        yield gauge("ringhold_scrub_age_seconds", age, scrubber.unscrubbed_s)


def family(
    kind: type[GaugeMetricFamily | CounterMetricFamily],
    name: str,
    documentation: str,
    values: float | Mapping[Any, float],
    labels: Sequence[str] = (),
) -> Metric:
    """With `labels`, `values` has a number for each value of the label, or for each tuple of values of several."""
    metric = kind(name, documentation, labels=labels)
    for key, value in values.items() if isinstance(values, Mapping) else [((), values)]:
        metric.add_metric(key if isinstance(key, tuple) else [key], value)
    return metric


gauge = partial(family, GaugeMetricFamily)
counter = partial(family, CounterMetricFamily)


def registry(collector: NodeCollector) -> CollectorRegistry:
    """Return a registry for one node, so that several nodes in one process do not share metrics."""
    own = CollectorRegistry()
    own.register(collector)
    return own
