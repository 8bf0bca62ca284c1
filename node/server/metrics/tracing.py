"""The spans of a node, as a gateway and as a leader. It is imported only if traces are wanted.

Spans have no values, no messages of errors, and keys only with `trace_keys`. See docs/operate/monitor.md.
"""

from collections.abc import Iterable
from time import time_ns

from google.protobuf.message import Message
from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, Tracer, set_span_in_context

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.core.host.tracing import HEADERS, PROPAGATOR, end_span, headers_of
from ringhold.core.text.escaping import escaped

from ...cluster.peers.exchange import RequestServer, Respond
from ...cluster.replication.commit_stages import CommitStages
from ...node import RunningNode
from ...requests.router.request_timing import stages_in
from ..access.caller import Caller
from ..methods import Method
from .observer import EndedRequest, RequestObserver, first_key

NANOS_PER_S = 1_000_000_000
HEADER_LENGTH_MAX = 512
"""What W3C Trace Context requires for `tracestate`."""


class TracingObserver(RequestObserver):
    """An observer that also makes a span of each request. It asks for every request, and picks the samples itself."""

    def __init__(self, *, node: RunningNode, tracer: Tracer, with_keys: bool) -> None:
        super().__init__(node)
        self._tracer = tracer
        self._node_name = node.settings.node.name
        self._with_keys = with_keys
        self._until_sample = 1
        self._spans: dict[int, Span] = {}
        """By the id of the request's message."""
        self.ended_from_s = 0.0
        self.peer_server = TracedPeerService(tracer, node.peer_service)
        self._timings.start(0.0)

    def begin(self, method: Method, message: Message, caller: Caller, deadline: float, began_at: float) -> int:
        self._until_sample -= 1
        if not self._until_sample:
            self._until_sample = super().begin(method, message, caller, deadline, began_at)
        if (span := self._start_span(method, caller, began_at)) is not None:
            self._spans[id(message)] = span
            self._timings.traceparents[deadline] = headers_of(span)["traceparent"]
        return 1

    def end(self, ended: EndedRequest) -> None:
        stages, leader = self._stages_of(ended)
        self._record_if_slow(ended, stages, leader)
        self._timings.traceparents.pop(ended.deadline, None)
        if ended.message is None:  # it was refused before `begin`
            span = self._start_span(ended.method, ended.caller, ended.began_at)
        else:
            span = self._spans.pop(id(ended.message), None)
        if span is None:
            return
        span.set_attributes({f"ringhold.{field.name}": seconds for field, seconds in stages.ListFields()})
        if leader:
            span.set_attribute("ringhold.leader", leader)
        if self._with_keys and (key := first_key(ended.message)):
            span.set_attribute("ringhold.key", escaped(key))
        commit = CommitStages(stages.append_s, stages.sync_s, stages.apply_s)
        if leader == self._node_name:
            later_stages = [("forward", stages.forward_s), *named(commit)]
        else:  # the leader adds its own spans, within this one
            later_stages = [("forward", stages.forward_s + sum(commit))]
        add_stages(self._tracer, span, self._wall_ns(ended.began_at), [("queue", stages.queue_s), *later_stages])
        end_span(span, ended.reason)

    def _start_span(self, method: Method, caller: Caller, began_at: float) -> Span | None:
        """Start a request's span; None if it is not sampled. Polling by operators and clients begins no trace."""
        headers = {
            name: value
            for name, value in caller.headers
            if name in HEADERS and isinstance(value, str) and len(value) <= HEADER_LENGTH_MAX and value.isascii()
        }
        if method.is_for_operators and not headers:
            return None
        span = self._tracer.start_span(
            method.name,
            PROPAGATOR.extract(headers, Context()),
            SpanKind.SERVER,
            {"db.system.name": "ringhold", "db.operation.name": method.name.partition("/")[2]},
            start_time=self._wall_ns(began_at),
        )
        return span if span.is_recording() else None

    def _wall_ns(self, at: float) -> int:
        return time_ns() - int((self._clock.now() - at) * NANOS_PER_S)


class TracedPeerService:
    """Wraps the peer service to make a span of each request that carries a gateway's `traceparent`."""

    def __init__(self, tracer: Tracer, service: RequestServer) -> None:
        self._tracer = tracer
        self._service = service

    def serve(self, request: Request, respond: Respond) -> None:
        if not 0 < len(request.traceparent) <= HEADER_LENGTH_MAX:
            self._service.serve(request, respond)
            return
        parent, began_ns = PROPAGATOR.extract({"traceparent": request.traceparent}, Context()), time_ns()
        name = f"leader/{request.WhichOneof('body')}"
        span = self._tracer.start_span(name, parent, SpanKind.SERVER, start_time=began_ns)

        def respond_and_end(reply: Reply) -> None:
            respond(reply)
            add_stages(self._tracer, span, began_ns, named(stages_in(reply)))
            failures = (reply.failure, *reply.propose.failures.values())
            end_span(span, next((each.reason for each in failures if each.reason), "OK"))

        self._service.serve(request, respond_and_end)


def named(commit: CommitStages) -> Iterable[tuple[str, float]]:
    return zip(("append", "sync", "apply"), commit, strict=True)


def add_stages(tracer: Tracer, span: Span, began_ns: int, stages: Iterable[tuple[str, float]]) -> None:
    """A child for each stage that took any time, one after the other."""
    parent = set_span_in_context(span, Context())
    for name, seconds in stages:
        if seconds > 0:
            child = tracer.start_span(name, parent, start_time=began_ns)
            began_ns += int(seconds * NANOS_PER_S)
            child.end(began_ns)
