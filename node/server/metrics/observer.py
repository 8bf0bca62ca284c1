"""Records slow requests, and samples keys and callers, cheaply: few requests reach it. See docs/operate/monitor.md."""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from google.protobuf.message import Message

from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import RequestStages, SlowRequest

from ...cluster.peers.exchange import RequestServer
from ...cluster.peers.unauthenticated_callers import host_of
from ...node import RunningNode
from ..access.caller import Caller
from ..methods import BACKUPS, TURNS, USAGE, Method

KEY_BYTES_MAX = 256
INDEX_CHARACTERS_MAX = 256
"""A request that was refused as invalid may have an index name of any length."""

LOOKUPS = (engine_pb2.GetByIndexRequest, kv_pb2.GetByIndexRequest)

SAMPLES_PER_S = 100
GAP_MAX = 256
"""A quiet node samples every request. A busy one aims at SAMPLES_PER_S, but samples at least one in GAP_MAX."""

OPERATIONS_PER_SAMPLE_MAX = 4
"""How many operations of a sampled batch or transaction are counted."""

GOLDEN_RATIO = (5**0.5 - 1) / 2
"""Varies the gaps between samples: its multiples are spread evenly without a period. With equal gaps, a client that
cycles through its keys would seem to use only some of them."""

NOTED_SHARE = 0.1
"""A read or command is divided into stages if it takes this fraction of the threshold for slow requests."""

SLOW_ON_PURPOSE = frozenset({f"{BACKUPS}/ReadInstant", f"{TURNS}/TakeTurn", f"{USAGE}/CountUsage"})
"""The pages of one backup, long counts, or the waits for one contended key, would displace all other slow requests."""


class EndedRequest(NamedTuple):
    """A finished request. `message` is None if it was refused before parsing. `reason` is "OK" for success.

    `response` is the handler's message, or None if the handler has not returned.
    """

    method: Method
    message: Message | None
    caller: Caller
    deadline: float
    reason: str
    began_at: float
    queue_s: float
    duration_s: float
    response: Message | None = None


class RequestObserver:
    """Fills the `ActivityLog` of a node."""

    def __init__(self, node: RunningNode) -> None:
        slow_s = node.settings.slow_request_s
        self._log = node.administration.activity_log
        self._timings = node.requests.router.timings
        self._clock = node.requests.router.clock
        self._store = node.topology_store
        self._name_of = node.topology_store.node_name
        self._slow_s = slow_s or inf
        self.ended_from_s = self._slow_s
        """The dispatcher calls `end` for requests that took at least this long."""
        self._mean_gap = self._gap = 1
        self._sampled_at = -inf
        self._phase = 0.0
        self.peer_server: RequestServer = node.peer_service
        """Serves the requests of other nodes. With tracing, it wraps the peer service."""
        if slow_s:
            self._timings.start(NOTED_SHARE * slow_s)

    def begin(self, method: Method, message: Message, caller: Caller, _deadline: float, _began_at: float) -> int:
        """Sample a request. Returns the number of requests until the next sample; 1 means the next request."""
        now = self._clock.now()
        since_s, self._sampled_at = now - self._sampled_at, now
        wanted = int(self._gap / (since_s * SAMPLES_PER_S)) if since_s > 0 else GAP_MAX  # for SAMPLES_PER_S
        self._phase = (self._phase + GOLDEN_RATIO) % 1
        if not method.is_for_operators:
            weight = self._mean_gap if since_s < 1 else 1  # after a pause, the requests in the gap were others
            self._count(method, message, caller, weight, now)
        self._mean_gap = max(1, min(wanted, 2 * self._mean_gap, GAP_MAX))
        self._gap = (self._mean_gap + 1) // 2 + int(self._phase * (self._mean_gap | 1))  # 0.5 to 1.5 times the mean
        return self._gap

    def _count(self, method: Method, message: Message, caller: Caller, weight: int, now: float) -> None:
        operations = operations_in(message)
        self._log.callers.add(shown_name(caller), len(operations) or 1, weight, now)
        if key := getattr(message, "key", None):
            self._count_key(key, method.mutates, weight, now)
        step = -(-len(operations) // OPERATIONS_PER_SAMPLE_MAX) or 1
        for at in range(int(self._phase * step), len(operations), step):
            if kind := operations[at].WhichOneof("kind"):
                self._count_key(getattr(operations[at], kind).key, kind != "get", weight * step, now)

    def _count_key(self, key: bytes, is_write: bool, weight: int, now: float) -> None:
        self._log.keys.add((key[:KEY_BYTES_MAX], is_write), 1, weight, now)
        if (topology := self._store.current) is not None:
            self._log.key_load.add(key, topology.partitions, weight, now)

    def end(self, ended: EndedRequest) -> None:
        self._record_if_slow(ended, *self._stages_of(ended))

    def _stages_of(self, ended: EndedRequest) -> tuple[RequestStages, str]:
        """The durations of a request's stages, and the name of the leader if it is known."""
        stages, leader = RequestStages(queue_s=ended.queue_s), ""
        rest_s = ended.duration_s - ended.queue_s
        if (timing := self._timings.take(ended.deadline)) is not None:
            stages.forward_s, leader = timing.forward_s, self._name_of(timing.leader)
            stages.append_s, stages.sync_s, stages.apply_s = timing.stages
            rest_s -= timing.forward_s + sum(timing.stages)
        stages.other_s = max(0.0, rest_s)
        return stages, leader

    def _record_if_slow(self, ended: EndedRequest, stages: RequestStages, leader: str) -> None:
        """Log a slow request. Operators' requests are left out: they wait for dead nodes, and would hide the others."""
        is_expected = ended.method.is_for_operators or ended.method.name in SLOW_ON_PURPOSE
        if ended.duration_s >= self._slow_s and not is_expected:
            slow = SlowRequest(
                method=ended.method.name.partition("/")[2],
                caller=shown_name(ended.caller),
                key=first_key(ended.message),
                reason=ended.reason,
                duration_s=ended.duration_s,
                stages=stages,
                leader=leader,
            )
            if isinstance(ended.message, LOOKUPS):
                slow.index = ended.message.index[:INDEX_CHARACTERS_MAX]
                if isinstance(ended.response, engine_pb2.GetByIndexResponse | kv_pb2.GetByIndexResponse):
                    slow.matches = count_matches(ended.response)
            self._log.add_slow(slow, ended.began_at + ended.duration_s)


def operations_in(message: Message | None) -> Sequence[kv_pb2.Operation]:
    if isinstance(message, kv_pb2.BatchRequest):
        return message.operations
    return message.then if isinstance(message, kv_pb2.TransactRequest) else ()


def first_key(message: Message | None) -> bytes:
    """The truncated key of a request or of its first operation. Empty if it has none."""
    if (operations := operations_in(message)) and (kind := operations[0].WhichOneof("kind")):
        message = getattr(operations[0], kind)
    return bytes(getattr(message, "key", b"")[:KEY_BYTES_MAX])


def count_matches(response: engine_pb2.GetByIndexResponse | kv_pb2.GetByIndexResponse) -> int:
    """The number of matches that a response lists or counts. It has them in only one of its forms."""
    if isinstance(response, engine_pb2.GetByIndexResponse):
        return len(response.keys)
    listed = len(response.matches) + len(response.stored.pairs) + len(response.walked.keys)
    counted = response.count or sum(response.share.counts) or sum(each.count for each in response.value_counts)
    return listed or counted


def shown_name(caller: Caller) -> str:
    return host_of(caller.address()) if caller.permissions is None else caller.permissions.user
