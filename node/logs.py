"""Writes the log events of a node to stderr, one line for each, as text or JSON.

An event is a name with fields, such as `node_ready grpc=127.0.0.1:50051`, so that it can be searched and counted. Log
records of libraries are written in the same form (runtime/library_logs.py). See docs/reference/log-events.md.
"""

import json
import logging
import sys
from collections.abc import Callable, MutableMapping
from typing import Any, TextIO

import structlog
from structlog.typing import Processor

from .base.runtime.clock import BootClock
from .base.runtime.events import EventLog
from .base.runtime.library_logs import LibraryLogFilter

LEVEL_WIDTH = 7  # of "warning"

FIELD_CHARACTERS_MAX = 16_384
WHOLE_FIELDS = ("operation", "exception")
"""Fields that are never cut: the audit log limits `operation` itself, and a traceback is useless without its end."""


def configure_logs(level: str, log_format: str, stream: TextIO | None = None, *, process: int | None = None) -> None:
    """Write all log events of this process at or above `level` to `stream` (default stderr), as `text` or `json`.

    Processes that share a stream give their number, which each event then has as the field `process`.
    """
    handler = logging.StreamHandler(stream or sys.stderr)
    handler.setFormatter(make_formatter(log_format, process))
    handler.addFilter(LibraryLogFilter(BootClock()))
    logging.basicConfig(level=level.upper(), handlers=[handler], force=True)
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            *EVERY_EVENT,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )


def get_logger(component: str) -> structlog.stdlib.BoundLogger:
    """The logger of a component such as `gossip`. Example: `logger.info("node_ready", grpc=address)`."""
    logger: structlog.stdlib.BoundLogger = structlog.stdlib.get_logger(component)
    return logger


def event_log(write: Callable[..., object]) -> EventLog:
    """The `EventLog` that writes with a method of a logger. Example: `event_log(logger.warning)`."""

    def log(event: str, /, **figures: object) -> None:
        write(event, **figures)

    return log


def make_formatter(log_format: str, process: int | None = None) -> logging.Formatter:
    def add_process(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        return event if process is None else {"process": process, **event}

    render = render_json if log_format == "json" else render_text
    return structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=[*EVERY_EVENT, add_library_fields],
        processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, add_process, cut_long_fields, render],
    )


def cut_long_fields(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Truncate long fields. An error may quote a client's input, which must not decide how much is logged (P8)."""
    for name, value in event.items():
        if isinstance(value, str) and len(value) > FIELD_CHARACTERS_MAX and name not in WHOLE_FIELDS:
            event[name] = f"{value[:FIELD_CHARACTERS_MAX]}... ({len(value)} characters)"
    return event


def render_text(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
    """Format an event as `time level component event field=… field=…`."""
    time, level = event.pop("time"), event.pop("level")
    component, name = event.pop("component"), event.pop("event")
    words = [time, f"{level:<{LEVEL_WIDTH}}", component, one_line(name)]
    return " ".join([*words, *(f"{key}={quoted(value)}" for key, value in event.items())])


def render_json(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
    first = {key: event.pop(key) for key in ("time", "level", "component", "event")}
    return escape_controls(json.dumps({**first, **event}, default=str, ensure_ascii=False))


def one_line(text: Any) -> str:
    return escape_controls(" ".join(str(text).splitlines()))


def quoted(value: Any) -> str:
    text = str(value)
    plain = text.isprintable() and not any(sign in text for sign in ' "=')
    return text if plain and text else escape_controls(json.dumps(text, ensure_ascii=False))


def escape_controls(text: str) -> str:
    r"""Escape, as JSON does, what could end a line, steer a terminal or reorder the text. Letters stay as they are.

    >>> escape_controls("a\x9b\u202e")
    'a\\u009b\\u202e'
    """
    if text.isprintable():
        return text
    return "".join(sign if sign.isprintable() else json.dumps(sign)[1:-1] for sign in text)


def rename_component(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    event["component"] = event.pop("logger")
    return event


def add_library_fields(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Add the fields that `LibraryLogFilter` has attached to the record of a library."""
    event.update(getattr(event["_record"], "figures", {}))
    return event


EVERY_EVENT: list[Processor] = [
    structlog.stdlib.add_log_level,
    structlog.stdlib.add_logger_name,
    rename_component,
    structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
    structlog.stdlib.PositionalArgumentsFormatter(),
    structlog.processors.format_exc_info,
]
"""Adds time, level, component and the traceback to an event."""
