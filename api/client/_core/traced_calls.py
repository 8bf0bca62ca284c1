"""Creates an OpenTelemetry span for each call of a client. It is imported only if traces are wanted."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar, cast

from opentelemetry import trace

from ringhold.core.host.system import asks_for_traces
from ringhold.core.host.tracing import end_span, headers_of, provider_from_environment
from ringhold.core.text.addresses import is_ip, parse_address, split_ip

from ...errors import RingholdError
from ...proto.ringhold.v1.cluster_pb2 import TopologyRequest
from .calls import Call, Effect, Event, SendAll, SendRequest, StartedCall
from .watch_stream import WatchStreamCall

Result = TypeVar("Result")


class TracedCall(Generic[Result]):
    """Wraps a call, and adds the headers of its span to its requests and to those of its parts."""

    def __init__(self, call: Call[Result], span: trace.Span) -> None:
        self._call = call
        self._span = span
        self.may_be_coalesced = getattr(call, "may_be_coalesced", False) and not span.is_recording()

    def __getattr__(self, name: str) -> Any:
        """Delegates to the call, so that its wait in the window is a part of the span."""
        return getattr(self._call, name)

    def start(self, now: float) -> Effect[Result]:
        return self._traced(self._call.start(now))

    def handle(self, event: Event, now: float) -> Effect[Result]:
        return self._traced(self._call.handle(event, now))

    def _traced(self, effect: Effect[Result]) -> Effect[Result]:
        if isinstance(effect, SendAll):
            return SendAll([self._traced_request(send) for send in effect.sends])
        return self._traced_request(effect) if isinstance(effect, SendRequest) else effect

    def _traced_request(self, effect: SendRequest) -> SendRequest:
        span = self._span
        if span.is_recording():
            method = type(effect.request).__name__.removesuffix("Request")
            span.add_event("attempt", {"db.operation.name": method, **peer_attributes(effect.address)})
            if not isinstance(effect.request, TopologyRequest):  # any call may have to ask for that
                span.update_name(method)
                span.set_attribute("db.operation.name", method)
        # A shared call has the headers of only one of its operations.
        may_coalesce = effect.may_coalesce and not span.get_span_context().trace_flags.sampled
        metadata = (*effect.metadata, *headers_of(span).items())
        return SendRequest(effect.address, effect.request, effect.timeout_s, metadata, may_coalesce, effect.silence_s)


def peer_attributes(address: str) -> dict[str, str | int]:
    """OpenTelemetry's conventions keep the port apart, and allow only an IP address as that of a peer.

    >>> peer_attributes("[::1]:81"), peer_attributes("node-1:81")
    ({'network.peer.address': '::1', 'network.peer.port': 81}, {'server.address': 'node-1', 'server.port': 81})
    >>> peer_attributes("node-1:81@10.0.0.1")
    {'network.peer.address': '10.0.0.1', 'network.peer.port': 81}
    """
    named, ip = split_ip(address)
    host, port = parse_address(named)
    kind = "network.peer" if is_ip(ip or host) else "server"
    return {f"{kind}.address": ip or host, f"{kind}.port": port}


class CallTracer:
    def __init__(self, provider: trace.TracerProvider) -> None:
        self._tracer = provider.get_tracer("ringhold")

    @staticmethod
    def needs_span(call: object) -> bool:
        """Whether a call gets a span. Parts of other calls don't, nor does the watch stream, which may last days."""
        return not isinstance(call, TracedCall | StartedCall | WatchStreamCall)

    @contextmanager
    def span_of(self, call: Call[Result]) -> Iterator[Call[Result]]:
        """Traces a call in a child of the application's current span."""
        span = self._tracer.start_span(
            "Topology", kind=trace.SpanKind.CLIENT, attributes={"db.system.name": "ringhold"}
        )
        reason = "CANCELLED"
        try:
            yield cast("Call[Result]", TracedCall(call, span))
            reason = "OK"
        except RingholdError as error:
            reason = error.reason
            raise
        finally:
            end_span(span, reason)


def call_tracer() -> CallTracer | None:
    """A tracer with the application's provider, or else with the environment's. Raises ImportError and ValueError."""
    provider = trace.get_tracer_provider()
    if not isinstance(provider, trace.ProxyTracerProvider | trace.NoOpTracerProvider):
        return CallTracer(provider)
    return CallTracer(provider_from_environment("ringhold-client")) if asks_for_traces() else None
