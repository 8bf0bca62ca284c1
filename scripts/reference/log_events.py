"""The log events, from the calls that write them and the meanings in log_events.toml."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from . import Undescribed
from .calls import calls_in, last_name
from .markdown import code_list, table

MEANINGS = Path(__file__).with_name("log_events.toml")

EVENT_NAME = re.compile(r"[a-z]+(_[a-z]+)+")
LEVEL_BY_WRITER = {
    **{level: level for level in ("debug", "info", "warning", "error")},
    **dict.fromkeys(("log", "audit", "report", "replicastatuschanged"), "info"),
    **dict.fromkeys(("warn", "record"), "warning"),
}
"""What logs an event or passes it on, by its name in lower case and without underscores. Other calls are not found."""

EVENT_SECTIONS = {"attention": "Events that need attention", "normal": "Normal operation", "audit": "Audit"}


@dataclass
class LogEvent:
    levels: set[str] = field(default_factory=set)
    fields: list[str] = field(default_factory=list)


def log_events(sources: Iterable[str]) -> dict[str, LogEvent]:
    """The events that the sources log. A level is empty if the name of the writer does not tell it."""
    events: dict[str, LogEvent] = {}
    for call in calls_in(sources):
        writer, arguments = last_name(call.node.func), call.node.args
        if writer == "libraryevent":  # LibraryEvent(name, level, fields)
            writer = last_name(arguments[1])
        elif writer == "log" and len(arguments) > 1:  # LogRateLimit.log(writer, name, key, now)
            writer, arguments = last_name(arguments[0]), arguments[1:2]
        elif writer not in LEVEL_BY_WRITER:
            continue
        for name in filter(EVENT_NAME.fullmatch, call.texts(arguments[:1])):
            event = events.setdefault(name, LogEvent())
            event.levels.add(LEVEL_BY_WRITER.get(writer, ""))
            event.fields += call.texts(arguments[1:])
            for keyword in call.node.keywords:
                event.fields += [keyword.arg] if keyword.arg else call.texts([keyword.value])
    return events


def log_event_tables(sources: Iterable[str], described: Mapping[str, Mapping[str, str]]) -> str:
    """`described` is the content of log_events.toml."""
    events, levels = log_events(sources), described["levels"]
    names = {name for section in EVENT_SECTIONS for name, meaning in described[section].items() if meaning}
    if missing := sorted(events.keys() - names):
        raise Undescribed(f"{MEANINGS.name} needs the meaning of {', '.join(missing)}")
    if unused := sorted((names | levels.keys()) - events.keys()):
        raise Undescribed(f"{MEANINGS.name} has {', '.join(unused)}, which no call in LEVEL_BY_WRITER logs")
    if unknown := sorted(name for name, event in events.items() if "" in event.levels and name not in levels):
        raise Undescribed(f"{MEANINGS.name} needs the level of {', '.join(unknown)}")

    def row(name: str, meaning: str) -> tuple[str, str, str, str]:
        fields = [each for each in events[name].fields if each not in {"exc_info", "skipped"}]
        return f"`{name}`", levels.get(name) or ", ".join(sorted(events[name].levels)), code_list(fields), meaning

    head = ("event", "level", "fields", "meaning")
    return "".join(
        table(head, (row(*each) for each in sorted(described[section].items())), f"## {heading}")
        for section, heading in EVENT_SECTIONS.items()
    )
