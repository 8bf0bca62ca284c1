"""OpenTelemetry for nodes and clients. It is imported only if traces are wanted. See docs/operate/monitor.md."""

import atexit
import logging
import os
import threading
from functools import cache

from opentelemetry.context import Context
from opentelemetry.trace import Span, StatusCode, TracerProvider, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ...api.errors import Reason

FLUSH_S_MAX = 1.0
"""How long the end of a process waits for a collector. The SDK would wait for 30 s."""

HEADERS = ("traceparent", "tracestate")
PROPAGATOR = TraceContextTextMapPropagator()
SUCCESSES = ("OK", Reason.KEY_NOT_FOUND, Reason.CONDITION_NOT_MET, Reason.DUPLICATE_VALUE)


@cache
def provider_from_environment(service: str, instance: str = "") -> TracerProvider:
    """A provider that exports in a thread, and drops spans if its queue is full. It is not made the global one.

    Raises ImportError without the extra `otel`, and ValueError for a variable that can't be used.
    """
    from opentelemetry.sdk import trace
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource
    from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter

    exporter: SpanExporter
    if chosen_protocol() == "grpc":
        from .grpc_exporter import ForkSafeExporter

        exporter = ForkSafeExporter()
    else:
        from opentelemetry.exporter.otlp.proto.http import trace_exporter as over_http

        exporter = over_http.OTLPSpanExporter()
    defaults = {"service.name": service}
    if instance:
        defaults["service.instance.id"] = instance
    resource = Resource.create(defaults).merge(OTELResourceDetector().detect())
    provider = trace.TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(exporter))

    # Started now, because Python starts no thread while it shuts down.
    is_ending, pid = threading.Event(), os.getpid()

    def shut_down() -> None:
        is_ending.wait()
        provider.shutdown()

    flushing = threading.Thread(target=shut_down, daemon=True)
    flushing.start()

    @atexit.register
    def flush() -> None:
        if pid == os.getpid():
            is_ending.set()
            flushing.join(FLUSH_S_MAX)

    return provider


def chosen_protocol() -> str:
    """OpenTelemetry's specification reads such a value in any case, and ignores an unknown one with a warning."""
    for variable in ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"):
        protocol = os.environ.get(variable, "").strip().lower()
        if protocol in ("http/protobuf", "grpc"):
            return protocol
        if protocol:
            logging.getLogger("ringhold").warning("%s=%s is ignored: use http/protobuf or grpc", variable, protocol)
    return "http/protobuf"


def headers_of(span: Span) -> dict[str, str]:
    headers: dict[str, str] = {}
    PROPAGATOR.inject(headers, set_span_in_context(span, Context()))
    return headers


def end_span(span: Span, reason: str, end_ns: int | None = None) -> None:
    """Ends a span. Only the reason of an error is recorded, because its message may contain a key."""
    span.set_attribute("db.response.status_code", str(reason))
    if reason not in SUCCESSES:
        span.set_attribute("error.type", str(reason))
        span.set_status(StatusCode.ERROR)
    span.end(end_ns)
