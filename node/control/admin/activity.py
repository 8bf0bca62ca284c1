"""What this node is busy with, and the same for the whole cluster. See docs/operate/monitor.md.

A node records only the requests for which it is the gateway, so that sums over the nodes count each once. Nothing is
sent or computed until an operator asks.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from heapq import nlargest

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import KeyLoad, Reply, Request
from ringhold.api.proto.ringhold.v1.cluster_pb2 import (
    ActivityRequest,
    ActivityResponse,
    HotKey,
    NodeActivity,
    SilentNode,
    SlowRequest,
)
from ringhold.ring.access import Permissions, Right
from ringhold.ring.hashing import hashed_part, partition_of
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ...base.runtime.log_limit import LogRateLimit
from ...requests.router.failures import PEER_ERRORS
from ...requests.router.router import Router
from .heavy_hitters import WINDOW_S, HeavyHitters

LOADS_REPORTED_MAX = 16
TAG_BYTES_MAX = 256


LIMIT_DEFAULT = 20
LIMIT_MAX = 100
"""The length of each list in a response. A node keeps this many slow requests."""

ANSWER_S_MAX = 1.0
"""How long the other nodes have to answer."""


class KeyLoadSamples:
    """Estimates how this gateway's operations are spread over partitions and hash tags, for hot_spots.py."""

    def __init__(self, now: float) -> None:
        self._reported_from = now + WINDOW_S
        self._all = HeavyHitters[None](now)  # one item, for the total rate
        self._partitions = HeavyHitters[int](now)
        self._tags = HeavyHitters[bytes](now)

    def add(self, key: bytes, partitions: int, weight: int, now: float) -> None:
        """Count a sample that stands for `weight` operations."""
        self._all.add(None, 1, weight, now)
        self._partitions.add(partition_of(key, partitions), 1, weight, now)
        if b"{" in key and (tag := hashed_part(key)) != key and len(tag) <= TAG_BYTES_MAX:
            self._tags.add(tag, 1, weight, now)

    def report(self, now: float) -> KeyLoad:
        """Empty in the first seconds of a node, in which a short burst would seem to be a high rate."""
        if now < self._reported_from:
            return KeyLoad()
        load = KeyLoad(
            operations_per_s=sum(rate for _, rate in self._all.rates(now)),
            partitions_per_s=dict(self._partitions.rates(now)[:LOADS_REPORTED_MAX]),
        )
        for tag, rate in self._tags.rates(now)[:LOADS_REPORTED_MAX]:
            load.hash_tags.add(tag=tag, operations_per_s=rate)
        return load


class ActivityLog:
    """The slow requests, hot keys and heavy callers of this node. server/metrics/observer.py fills it."""

    def __init__(self, *, node_name: str, clock: Clock, log: EventLog) -> None:
        self.keys = HeavyHitters[tuple[bytes, bool]](clock.now())
        """Sampled (key, is_write) pairs."""
        self.callers = HeavyHitters[str](clock.now())
        self.key_load = KeyLoadSamples(clock.now())
        self._node_name = node_name
        self._clock = clock
        self._log = log
        self._log_limit = LogRateLimit()
        self._slow: deque[tuple[float, SlowRequest]] = deque(maxlen=LIMIT_MAX)
        self._slow_count = 0
        self._totals: Callable[[], NodeActivity] = NodeActivity

    def start(self, totals: Callable[[], NodeActivity]) -> None:
        """Set the source of the node's totals. It belongs to the server, which is built after this log."""
        self._totals = totals

    def add_slow(self, slow: SlowRequest, now: float) -> None:
        slow.node = self._node_name
        self._slow.append((now, slow))
        self._slow_count += 1
        if (skipped := self._log_limit.admit(slow.method, now)) is not None:
            stages = slow.stages
            # Without the key or the index value, which may be a secret: a session id, for example.
            self._log(
                "slow_request",
                method=slow.method,
                caller=slow.caller,
                reason=slow.reason,
                leader=slow.leader,
                index=slow.index,
                matches=slow.matches if slow.HasField("matches") else None,
                duration_s=round(slow.duration_s, 4),
                queue_s=round(stages.queue_s, 4),
                forward_s=round(stages.forward_s, 4),
                append_s=round(stages.append_s, 4),
                sync_s=round(stages.sync_s, 4),
                apply_s=round(stages.apply_s, 4),
                other_s=round(stages.other_s, 4),
                skipped=skipped,
            )

    def forget_keys(self) -> None:
        """For a purge. Otherwise a slow request names its key until later ones displace it."""
        for _, slow in self._slow:
            slow.ClearField("key")
        self.keys, self.key_load = HeavyHitters(self._clock.now()), KeyLoadSamples(self._clock.now())

    def serve(self, request: Request) -> Reply:
        """Answer the node that collects the reports."""
        return Reply(activity=self.report(request.activity_limit).SerializeToString())

    def report(self, limit: int) -> ActivityResponse:
        """The activity of this node alone, with all keys."""
        now, limit, totals = self._clock.now(), min(limit, LIMIT_MAX), self._totals()
        totals.name, totals.slow_requests = self._node_name, self._slow_count
        report = ActivityResponse(nodes=[totals])
        for (key, is_write), rate in self.keys.rates(now)[: 2 * limit]:  # a key may have a read and a write item
            report.hot_keys.add(key=key, reads_per_s=0 if is_write else rate, writes_per_s=rate if is_write else 0)
        for caller, rate in self.callers.rates(now)[:limit]:
            report.heavy_callers.add(caller=caller, operations_per_s=rate)
        for ended_at, slow in list(reversed(self._slow))[:limit]:
            slow.age_s = now - ended_at
            report.slow_requests.append(slow)
        return report


class ActivityCollector:
    """Implements `Cluster.Activity`."""

    def __init__(self, *, router: Router, topology: Callable[[], Topology], wait_s: float) -> None:
        self._router = router
        self._topology = topology
        self._wait_s = wait_s

    async def collect(
        self, request: ActivityRequest, deadline: float, user: Permissions | None = None
    ) -> ActivityResponse:
        limit = min(request.limit or LIMIT_DEFAULT, LIMIT_MAX)
        asked = limit if user is None or user.allows(Right.READ) else LIMIT_MAX  # some keys will be left out
        timeout_s = max(0.001, min(self._wait_s, deadline - self._router.clock.now()))
        nodes = [node for node in self._topology().nodes if node.state is not NodeState.REMOVED]
        nodes.sort(key=lambda node: node.name)
        answers = await asyncio.gather(*(self._ask(node, asked, timeout_s) for node in nodes))
        response = merged([each for each in answers if isinstance(each, ActivityResponse)], limit, user)
        response.silent_nodes.extend(each for each in answers if isinstance(each, SilentNode))
        return response

    async def _ask(self, node: NodeRecord, limit: int, timeout_s: float) -> ActivityResponse | SilentNode:
        if not self._router.is_reachable(node.id):
            return SilentNode(name=node.name)
        try:
            reply = await self._router.request(node.id, SYSTEM_GROUP, Request(activity_limit=limit), timeout_s)
            report = ActivityResponse.FromString(reply.activity)
        except (*PEER_ERRORS, DecodeError):
            return SilentNode(name=node.name)
        longest = max(len(report.slow_requests), len(report.hot_keys), len(report.heavy_callers))
        if [each.name for each in report.nodes] != [node.name] or longest > 2 * limit:  # a malformed report
            return SilentNode(name=node.name)
        return report


def merged(reports: Sequence[ActivityResponse], limit: int, user: Permissions | None) -> ActivityResponse:
    """The reports of single nodes as one, without the keys that the user may not read."""

    def may_read(key: bytes) -> bool:
        return user is None or user.allows(Right.READ, key)

    response = ActivityResponse(nodes=[report.nodes[0] for report in reports])
    slow_requests = (slow for report in reports for slow in report.slow_requests[:limit])
    response.slow_requests.extend(sorted(slow_requests, key=lambda slow: slow.age_s)[:limit])
    for slow in response.slow_requests:
        if slow.key and not may_read(slow.key):
            slow.key, slow.is_key_hidden = b"", True
    keys: defaultdict[bytes, HotKey] = defaultdict(HotKey)
    for hot in (hot for report in reports for hot in report.hot_keys if may_read(hot.key)):
        total = keys[hot.key]
        total.key = hot.key
        total.reads_per_s += hot.reads_per_s
        total.writes_per_s += hot.writes_per_s
    response.hot_keys.extend(nlargest(limit, keys.values(), key=lambda hot: hot.reads_per_s + hot.writes_per_s))
    callers: defaultdict[str, float] = defaultdict(float)
    for heavy in (heavy for report in reports for heavy in report.heavy_callers):
        callers[heavy.caller] += heavy.operations_per_s
    for caller in nlargest(limit, callers, key=callers.__getitem__):
        response.heavy_callers.add(caller=caller, operations_per_s=callers[caller])
    return response
