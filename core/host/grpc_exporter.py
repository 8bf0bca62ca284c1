"""Makes OpenTelemetry's gRPC exporter safe across forks, by the rules that host/forks.py has for clients.

The SDK starts its thread again in a child, but keeps the parent's channel, and lets a fork happen during an export.
"""

import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export import SpanExporter, SpanExportResult

from .forks import ATTEMPT_PATIENCE_S, FORKS


class ForkSafeExporter(SpanExporter):
    """Keeps one exporter per process. A fork waits for an export, and cancels a slow one, which drops its spans."""

    def __init__(self) -> None:
        self._by_pid: dict[int, OTLPSpanExporter] = {}
        with self._inside_grpc():
            self._own_exporter()  # raises ValueError for a wrong variable now, and not at each export

    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        with self._inside_grpc():
            FORKS.check(is_blocking=True)
            return self._own_exporter().export(spans)

    def shutdown(self) -> None:
        with self._inside_grpc():
            self._disconnect()

    @contextmanager
    def _inside_grpc(self) -> Iterator[None]:
        FORKS.notice_fork()
        attempt = (threading.get_ident(), ATTEMPT_PATIENCE_S, self._disconnect)
        try:
            FORKS.enter(attempt)
            yield
        finally:
            FORKS.leave(attempt)

    def _own_exporter(self) -> OTLPSpanExporter:
        if (exporter := self._by_pid.get(os.getpid())) is None:
            exporter = OTLPSpanExporter()
            FORKS.add_channel(exporter, is_blocking=True)  # so that no child frees it, and with it its channel
            self._by_pid = {os.getpid(): exporter}
        return exporter

    def _disconnect(self) -> None:
        if (exporter := self._by_pid.pop(os.getpid(), None)) is not None:
            exporter.shutdown()
