"""A collector of OpenTelemetry on the loopback address, for OTLP over HTTP."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span


class ReceivedSpan(NamedTuple):
    process: str
    """The name of a node, or else of the service."""
    span: Span


class SpanReceiver(ThreadingHTTPServer):
    """While `is_answering` is not set, it accepts connections and hangs."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ExportHandler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.bodies: list[bytes] = []
        self.spans: list[ReceivedSpan] = []
        self.is_answering = threading.Event()
        self.is_answering.set()

    def handle_error(self, *_: object) -> None:
        """Nodes are killed in the middle of exports."""

    def paths(self, trace_id: str) -> set[str]:
        """For each span of a trace, its ancestors and itself, as `process:name > process:name`."""
        spans = {each.span.span_id: each for each in list(self.spans) if each.span.trace_id.hex() == trace_id}

        def path(each: ReceivedSpan) -> str:
            parent, own = spans.get(each.span.parent_span_id), f"{each.process}:{each.span.name}"
            return own if parent is None else f"{path(parent)} > {own}"

        return set(map(path, spans.values()))


class ExportHandler(BaseHTTPRequestHandler):
    server: SpanReceiver

    def do_POST(self) -> None:
        self.server.bodies.append(body := self.rfile.read(int(self.headers["Content-Length"])))
        for exported in ExportTraceServiceRequest.FromString(body).resource_spans:
            resource = {each.key: each.value.string_value for each in exported.resource.attributes}
            process = resource["service.instance.id" if resource["service.name"] == "ringhold" else "service.name"]
            self.server.spans += [ReceivedSpan(process, span) for scope in exported.scope_spans for span in scope.spans]
        self.server.is_answering.wait()
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Nothing is printed."""


@contextmanager
def span_receiver() -> Iterator[SpanReceiver]:
    with SpanReceiver() as receiver:
        thread = threading.Thread(target=receiver.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield receiver
        finally:
            receiver.is_answering.set()
            receiver.shutdown()
            thread.join()
