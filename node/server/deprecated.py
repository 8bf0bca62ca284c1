"""The old names of gRPC fields and of metrics, which a node serves next to the present ones.

See docs/reference/deprecated.md.

A renamed field keeps its number, which is all that compiled stubs send. Its old name is a second field, for callers
that go by names: grpcurl, and applications whose stubs are generated again.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing
from typing import TypeAlias, TypeVar

from ...api._internal.wire.changes import change_invalid
from ...api.proto.ringhold.internal.v1.peer_pb2 import Author
from ...api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ...ring.access import Permissions
from .metrics.metric_families import Family

RequestT = TypeVar("RequestT")
ResponseT = TypeVar("ResponseT")
Unary: TypeAlias = Callable[[RequestT, float], Awaitable[ResponseT]]
Change: TypeAlias = Callable[[cluster_pb2.ChangeRequest, float, Author | None], Awaitable[cluster_pb2.ChangeResponse]]
Resolve: TypeAlias = Callable[[kv_pb2.ResolveRequest, float, Permissions | None], Awaitable[kv_pb2.ResolveResponse]]
Scrub: TypeAlias = Callable[[cluster_pb2.ScrubRequest], AsyncGenerator[cluster_pb2.ScrubProgress, None]]

OLD_METRICS = {
    "ringhold_command_latency_baseline_p99_seconds": "ringhold_command_seconds_p99_at_rest",
    "ringhold_command_latency_p99_seconds": "ringhold_command_seconds_p99",
    "ringhold_commands_pending": "ringhold_commands_waiting",
    "ringhold_commands_pending_bytes": "ringhold_command_bytes_waiting",
    "ringhold_engine_bytes": "ringhold_disk_bytes",
    "ringhold_gossip_health_score": "ringhold_health_score",
    "ringhold_gossip_requests": "ringhold_gossip_exchanges",
    "ringhold_gossip_requests_dropped": "ringhold_gossip_exchanges_refused",
    "ringhold_gossip_requests_failed": "ringhold_gossip_exchanges_lost",
    "ringhold_gossip_requests_malformed": "ringhold_gossip_malformed",
    "ringhold_gossip_updates_refused": "ringhold_gossip_facts_refused",
    "ringhold_leadership_blocked": "ringhold_reluctant",
    "ringhold_log_entries_max": "ringhold_log_entries",
    "ringhold_peer_frames_sent": "ringhold_frames_sent",
    "ringhold_peer_requests_pending": "ringhold_peer_requests_waiting",
    "ringhold_peer_sessions_aborted": "ringhold_sessions_given_up",
    "ringhold_raft_send_queue_bytes": "ringhold_raft_bytes_waiting",
    "ringhold_replicas_leaderless": "ringhold_leaderless",
    "ringhold_scrub_read_bytes": "ringhold_scrub_bytes",
    "ringhold_snapshot_rate_ratio": "ringhold_snapshot_pace",
    "ringhold_snapshot_received_bytes": "ringhold_snapshot_bytes_received",
    "ringhold_snapshot_sent_bytes": "ringhold_snapshot_bytes_sent",
    "ringhold_snapshots_aborted": "ringhold_snapshots_given_up",
    "ringhold_snapshots_queued": "ringhold_snapshots_waiting",
    "ringhold_sync_max_seconds": "ringhold_sync_seconds_max",
}
"""The old name of a metric by its present one. Counters are without `_total`."""

OLD_LABELS = {"stream": "of"}


def with_old_metrics(metrics: Iterable[Family]) -> Iterator[Family]:
    """The metrics, each renamed one followed by a copy under its old name."""
    for metric in metrics:
        yield metric
        if name := OLD_METRICS.get(metric.name):
            labels = [OLD_LABELS.get(label, label) for label in metric.labels]
            yield metric._replace(name=name, meaning=f"Deprecated: use {metric.served_name}.", labels=labels)


def resolve(handler: Resolve) -> Resolve:
    async def handle(
        request: kv_pb2.ResolveRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.ResolveResponse:
        response = await handler(request, deadline, user)
        response.fate = response.outcome  # type: ignore[assignment] # both enumerations have the same numbers
        for result in response.results:
            response.outcomes.add(version=result.version, existed=result.existed)
        return response

    return handle


def status(handler: Unary[RequestT, cluster_pb2.StatusResponse]) -> Unary[RequestT, cluster_pb2.StatusResponse]:
    async def handle(request: RequestT, deadline: float) -> cluster_pb2.StatusResponse:
        response = await handler(request, deadline)
        for node in response.nodes:
            node.reluctant_for[:] = node.leadership_blockers
        return response

    return handle


def change(handler: Change) -> Change:
    """Wrap the handler of Change to translate old fields here, because the leader's release may lack them."""

    async def handle(
        request: cluster_pb2.ChangeRequest, deadline: float, author: Author | None
    ) -> cluster_pb2.ChangeResponse:
        if request.changes and request.operations:
            raise change_invalid("`changes` is the old name of `operations`: give only one of them")
        request.operations.extend(request.changes)
        request.ClearField("changes")
        for operation in request.operations:
            match operation.WhichOneof("kind"):
                case "keep":
                    operation.recommission = operation.keep
                case "add":
                    operation.add_nodes = operation.add
        return await handler(request, deadline, author)

    return handle


def scrub(handler: Scrub) -> Scrub:
    async def handle(request: cluster_pb2.ScrubRequest) -> AsyncGenerator[cluster_pb2.ScrubProgress, None]:
        async with aclosing(handler(request)) as messages:
            async for progress in messages:
                progress.groups, progress.groups_in_all = progress.groups_done, progress.groups_total
                progress.uncounted = progress.groups_uncounted
                for damage in progress.damage:
                    damage.is_of_node, damage.what = damage.is_node_record, damage.description
                    damage.done = damage.action
                yield progress

    return handle
