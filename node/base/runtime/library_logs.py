"""Shortens what libraries log about other machines: one line, at a suitable level, with a limited rate.

aiohttp, grpc and asyncio log every lost connection and every malformed request as an error with a traceback. Without
this filter, restarting nodes and malformed traffic would fill the log. Other records stay as they are, but
`LogRateLimit` limits the repetitions of every event of a library.
"""

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field

import grpc
from aiohttp import web
from aiohttp.http import HttpProcessingError
from google.protobuf.message import DecodeError

from .clock import Clock
from .log_limit import LogRateLimit

LIBRARIES = ("aiohttp", "asyncio", "grpc", "opentelemetry")
TEXT_MAX = 160
"""Characters that are logged of a string that came from another machine."""

KIND_LENGTH = 30
"""Characters at the start of a message that identify its kind. The rest may contain names or addresses."""

CONNECTION_ERRORS = (ConnectionError, grpc.RpcError, grpc.aio.InternalError, asyncio.CancelledError)
"""Raised when a connection is lost, or when the stopping server cancels a call."""

MALFORMED_REQUEST_ERRORS = (HttpProcessingError, web.RequestPayloadError, DecodeError)

CONNECTION_LOST_MESSAGES = ("socket.send() raised exception", "Aborting method")
"""Messages that are logged without an exception when a connection is lost.

asyncio logs the first when it sends to a disconnected peer. grpc logs the second when a method ends after its caller
has disconnected and the server has stopped.
"""


@dataclass(frozen=True, slots=True)
class LibraryEvent:
    """Replaces the message of a log record."""

    name: str
    level: int
    figures: Mapping[str, object] = field(default_factory=dict)


class LibraryLogFilter(logging.Filter):
    """A filter for log handlers. Only records of libraries are changed or dropped."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock
        self._limit = LogRateLimit()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.name.partition(".")[0] not in LIBRARIES:
            return True
        event = classify(record)
        if event is not None:
            rewrite(record, event)
        if record.levelno < logging.getLogger().getEffectiveLevel():
            return False
        skipped = self._limit.admit(kind_of(record), self._clock.now())
        if skipped:
            record.figures = {**getattr(record, "figures", {}), "not_logged": skipped}
        return skipped is not None


def classify(record: logging.LogRecord) -> LibraryEvent | None:
    """Return the event for a problem caused by another machine; None if the cause may be this node."""
    error = record.exc_info[1] if record.exc_info else None
    if isinstance(error, MALFORMED_REQUEST_ERRORS):
        return LibraryEvent("request_malformed", logging.INFO, {**source_of(record), "error": shorten(error)})
    if isinstance(error, CONNECTION_ERRORS):
        return LibraryEvent("connection_lost", logging.DEBUG, {"error": shorten(error)})
    if str(record.msg).startswith(CONNECTION_LOST_MESSAGES):
        return LibraryEvent("connection_lost", logging.DEBUG, {"error": record.getMessage()[:TEXT_MAX]})
    return None


def rewrite(record: logging.LogRecord, event: LibraryEvent) -> None:
    record.msg, record.args = event.name, ()
    record.levelno, record.levelname = event.level, logging.getLevelName(event.level)
    record.exc_info = record.exc_text = None
    record.figures = event.figures


def source_of(record: logging.LogRecord) -> Mapping[str, object]:
    """The address that a request came from, if known: aiohttp passes it as an argument of the message."""
    return {"source": record.args[0]} if isinstance(record.args, tuple) and record.args else {}


def shorten(error: BaseException) -> str:
    """The beginning of an error message, on one line."""
    return f"{type(error).__name__}: {' '.join(str(error)[: 4 * TEXT_MAX].split())}"[:TEXT_MAX]


def kind_of(record: logging.LogRecord) -> str:
    """A key that is the same for all repetitions of an event."""
    error = type(record.exc_info[1]).__name__ if record.exc_info else ""
    return f"{record.name} {error} {str(record.msg)[:KIND_LENGTH]}"
