"""Formats records and lists of them. See docs/reference/cli.md."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from ...core.language.documents.json_forms import expiry_text, found_value_json, index_value_json, record_json
from ...core.language.documents.json_layout import indented, readable_json
from ...core.language.indexes.index_values import TYPED_START, encode_index_value, without_directions
from ...core.language.slicing import finished
from ...core.text.listing import count_text
from ..limits import KIB
from .errors import runnable
from .index_values import index_value_text
from .output import (
    Json,
    OutputView,
    Unwrapped,
    borderless_table,
    console,
    field_table,
    is_cut,
    printable,
    raw_value,
    size_text,
    stacked,
    styled,
    tab_separated,
)

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table
    from rich.text import Text

    from ..client import IndexSize, Match, QueryExplanation, Record, Resolution, Results, ValueCount


WHOLE_CHARACTERS_MIN = 16 * KIB
"""A value of this length is shown whole also on a small screen, which can be scrolled."""

TAB_COLUMNS = 4


class ListView[Item](NamedTuple):
    """The three forms of a list of results. `json` and `plain` format one result as a line, `table` formats several."""

    json: Callable[[Item], Json]
    plain: Callable[[Item], bytes]
    table: Callable[[Sequence[Item]], "RenderableType"]


def previous_view(mutation: OutputView, previous: "Record | None") -> OutputView:
    """The result of a mutation with the record before it. Plain output is only its value, as that of `get`."""
    before = "none" if previous is None else f"{printable(previous.value)} (version {previous.version})"
    return OutputView(
        table=lambda: stacked(mutation.table(), styled(f"previous: {before}")),
        json=lambda: {**mutation.json(), "previous": previous and record_fields(previous)},
        plain=lambda: b"" if previous is None else raw_value(previous.value),
    )


def ttl_text(ttl_s: float) -> str:
    """A time in the form that `--ttl` takes.

    >>> ttl_text(0.25), ttl_text(59.5), ttl_text(299.99), ttl_text(90_061)
    ('0.25s', '59.5s', '5m', '1d1h1m1s')
    """
    if ttl_s < 60:
        return f"{ttl_s:.3g}s"
    minutes, seconds = divmod(round(ttl_s), 60)
    parts = (minutes // 1_440, "d"), (minutes // 60 % 24, "h"), (minutes % 60, "m"), (seconds, "s")
    return "".join(f"{number}{unit}" for number, unit in parts if number)


def resolution_view(key: bytes, resolution: "Resolution") -> OutputView:
    outcome, changes = resolution.outcome.value, resolution.results
    effects = [f"version {each.version}" if each.error is None else f"had no effect: {each.error}" for each in changes]
    fields = [
        {"error": each.error.reason, "message": each.error.message}
        if each.error is not None
        else {"version": each.version, "existed": each.existed}
        for each in changes
    ]
    applied = f"applied: the write to {printable(key)} has {', '.join(effects)}"
    verdict = {} if resolution.succeeded is None else {"succeeded": resolution.succeeded}
    if resolution.succeeded:
        applied = "succeeded: the transaction's changes were made"
    elif verdict and changes and changes[-1].error is not None:
        applied = f"failed: the transaction has changed nothing: {changes[-1].error}"
    elif verdict:
        applied = "failed: a comparison of the transaction did not hold"
    first_word = "failed" if resolution.succeeded is False else outcome
    what = {
        "applied": applied,
        "aborted": f"not applied: the write to {printable(key)} was not applied and never will be",
        "unknown": f"unknown: it is too late to determine whether the write to {printable(key)} was applied",
    }
    return OutputView(
        table=lambda: styled(what[outcome]),
        json=lambda: {"key": key, "outcome": outcome, "changes": fields, **verdict},
        plain=lambda: b" ".join([first_word.encode(), *(b"%d" % each.version for each in changes)]) + b"\n",
    )


def record_view(record: "Record") -> OutputView:
    return OutputView(
        table=lambda: record_on_screen(record) if sys.stdout.isatty() else record_table(record),
        json=lambda: {**record_fields(record), **age_json(record)},
        plain=lambda: raw_value(record.value),
    )


def record_plain(found: "Record | bytes") -> bytes:
    """The key. If there is a record, a tab and its value follow."""
    return tab_separated([[found] if isinstance(found, bytes) else [found.key, found.value]])


def record_fields(record: "Record", age_s: float = 0) -> Json:
    """A record as it was `age_s` ago. It says when it expires, so that a later import does not revive it."""
    versions = record.version, record.create_version
    fields = record_json(record.key, record.value, record.indexes, record.ttl_s, versions)
    return {**fields, **expiry_json(record.ttl_s - age_s)} if record.ttl_s else fields


def expiry_json(left_s: float) -> Json:
    return {"expires_at": expiry_text(left_s, time.time_ns() // 1_000_000)}


def projection_json(is_projected: bool) -> Json:
    """Marks a record that has only the fields of `--field`, so that an import does not store it over the whole one."""
    return {"projected": True} if is_projected else {}


def age_json(found: "Record | Match[Record | None] | Results[Record | bytes]") -> Json:
    """Fields that only a stale read has. `behind_ms` is null if the staleness is unknown."""
    return {"stale": True, "behind_ms": found.behind_ms} if found.stale else {}


def age_text(behind_ms: int | None) -> str:
    """How far behind a stale read may be.

    >>> age_text(1_234), age_text(None)
    ('at most 1234 ms behind', 'unknown time behind')
    """
    return "unknown time behind" if behind_ms is None else f"at most {behind_ms} ms behind"


def record_table(record: "Record") -> "RenderableType":
    """A record for a pipe or a file, with one line for each field."""
    fields = [("key", printable(record.key)), ("value", printable(record.value)), *record_facts(record, printable)]
    return with_hint_if_cut(field_table(fields), [record.key, record.value])


def record_on_screen(record: "Record") -> "RenderableType":
    """A record for a terminal, where people read it: JSON is indented, and only a very long value is cut."""
    value, is_whole = value_on_screen(record.value, *console().size)
    table = field_table([("key", whole_text(record.key))])
    table.add_row(styled("value", "dim"), value)
    for name, text in record_facts(record, whole_text):
        table.add_row(styled(name, "dim"), styled(text))
    return with_hint_if_cut(table, [] if is_whole else [record.value])


def whole_text(content: bytes) -> str:
    r"""What `printable` would be without its limit.

    >>> whole_text(b"a b"), whole_text(b"\xff")
    ('a b', "b'\\xff'")
    """
    text = content.decode(errors="replace")
    return text if text.isprintable() and "\ufffd" not in text else repr(content)


def is_json(value: bytes) -> bool:
    return finished(readable_json(value)) is not None


def value_on_screen(value: bytes, columns: int, rows: int) -> "tuple[Text, bool]":
    """The lines of a value, and whether they are all. Of a very long one there is about half a screen."""
    from rich.text import Text

    if is_json(value):
        length = len(value.decode())
        parts = indented(value.decode())
    else:
        text = value.decode(errors="replace")
        text = whole_text(value) if "\ufffd" in text or "\0" in text else text
        length = len(text)
        parts = iter([text])
    is_whole = length <= max(WHOLE_CHARACTERS_MIN, columns * rows)
    shown = "".join(parts) if is_whole else beginning_of(parts, columns * rows // 2, rows // 2) + "…"
    return Text("\n").join(styled(line.expandtabs(TAB_COLUMNS)) for line in shown.split("\n")), is_whole


def beginning_of(parts: Iterator[str], characters_max: int, lines_max: int) -> str:
    text = ""
    for part in parts:
        text += part
        if len(text) > characters_max:
            break
    return "\n".join(text[:characters_max].split("\n")[: max(1, lines_max)])


def record_facts(record: "Record", show: Callable[[bytes], str]) -> list[tuple[str, str]]:
    """The rows that follow the key and the value."""
    return [
        ("version", str(record.version)),
        *([] if record.ttl_s is None else [("expires in", ttl_text(record.ttl_s))]),
        *(
            (f"index {printable(name.encode())}", ", ".join(index_value_text(each, show) for each in values))
            for name, values in record.indexes.items()
        ),
        *([("stale", age_text(record.behind_ms))] if record.stale else []),
    ]


def records_table(records: Sequence["Record"]) -> "RenderableType":
    """The result of `get` with several keys. On a terminal, a row for each is only for short values."""
    if not sys.stdout.isatty() or not any(is_cut(r.key) or is_cut(r.value) or is_json(r.value) for r in records):
        return scan_table(records)
    blocks = [part for record in records for part in (record_on_screen(record), "")]
    return stacked(*blocks[:-1])


def with_hint_if_cut(table: "Table", cells: Iterable[bytes]) -> "RenderableType":
    """A table of users' data that loses nothing at the edge of the terminal, and says how to see what it has cut."""
    for column in table.columns:
        column.overflow = "fold"
    if not any(map(is_cut, cells)):
        return table
    return stacked(table, styled("Long values are cut here. `-o plain` and `-o json` print them whole.", "dim"))


def match_json(match: "Match[Record | None]", *, is_compound: bool, is_projected: bool = False) -> Json:
    encoded = without_directions(match.index_value)
    value = found_value_json(encoded) if is_compound else index_value_json(encoded)
    found = {"key": match.key, "index_value": value, **age_json(match)}
    return (
        found
        if match.record is None
        else {**found, "record": {**record_fields(match.record), **projection_json(is_projected)}}
    )


def match_table(matches: Sequence["Match[Record | None]"]) -> "RenderableType":
    with_values = any(match.record is not None for match in matches)
    table = borderless_table("index value", "key", *(["value"] if with_values else []))
    table.caption_justify = "left"
    rows = [[match.key, *([match.record.value] if match.record else [])] for match in matches]
    for match, cells in zip(matches, rows, strict=True):
        table.add_row(styled(index_value_text(match.index_value)), *(styled(printable(cell)) for cell in cells))
    table.caption = count_text(len(matches), "match")
    return with_hint_if_cut(table, chain.from_iterable(rows))


def scan_view(results: "Results[Record | bytes]", *, is_projected: bool = False) -> "ListView[Record | bytes]":
    """Keys, or records. A key does not say how old it may be, but the results do."""

    def line(found: "Record | bytes") -> Json:
        if isinstance(found, bytes):
            return {"key": found, **age_json(results)}
        return {**record_view(found).json(), **projection_json(is_projected)}

    return ListView(line, record_plain, scan_table)


def guarded_view(records: Sequence["Record"], read_token: str, *, is_projected: bool) -> OutputView:
    """Records with their read token. In plain output it is the first line, because there may be no record."""

    def table() -> "RenderableType":
        from rich.console import Group

        return Group(scan_table(records), Unwrapped(styled(f'unchanged("{read_token}")')))

    return OutputView(
        table=table,
        json=lambda: {
            "records": [{**record_view(each).json(), **projection_json(is_projected)} for each in records],
            "read_token": read_token,
        },
        plain=lambda: b"".join([f"{read_token}\n".encode(), *map(record_plain, records)]),
    )


def scan_table(found: Sequence["Record | bytes"]) -> "RenderableType":
    cells = [[each] if isinstance(each, bytes) else [each.key, each.value] for each in found]
    ttls = [[] if isinstance(each, bytes) or each.ttl_s is None else [ttl_text(each.ttl_s)] for each in found]
    rows = [[*map(printable, row), *ttl] for row, ttl in zip(cells, ttls, strict=True)]
    table = borderless_table(*("key", "value", "expires in")[: max(map(len, rows), default=1)])
    table.caption_justify = "left"
    for row in rows:
        table.add_row(*map(styled, row))
    table.caption = count_text(len(found), "record")
    table.min_width = len(table.caption)  # the caption of a narrower table would be wrapped
    return with_hint_if_cut(table, chain.from_iterable(cells))


def indexes_view(indexes: "Mapping[str, IndexSize]") -> OutputView:
    def table() -> "RenderableType":
        shown = borderless_table("index", figures=["entries", "size"])
        for name, size in indexes.items():
            shown.add_row(styled(name), f"{size.entries:,}", size_text(size.size_bytes))
        return shown if indexes else styled("There are no index entries.")

    return OutputView(
        table=table,
        json=lambda: {"indexes": [{"name": name, **asdict(size)} for name, size in indexes.items()]},
        plain=lambda: tab_separated([name, size.entries, size.size_bytes] for name, size in indexes.items()),
    )


def value_counts_view(counts: Sequence["ValueCount"]) -> OutputView:
    encoded = [(None if value is None else encode_index_value(value), count) for value, count in counts]
    rows = [("null" if value is None else index_value_text(value), count) for value, count in encoded]

    def table() -> "RenderableType":
        shown = borderless_table("value", figures=["matches"])
        for text, count in rows:
            shown.add_row(styled(text), f"{count:,}")
        return shown

    return OutputView(
        table=table,
        json=lambda: {
            "counts": [
                {"value": None if value is None else found_value_json(value), "count": count}
                for value, count in encoded
            ]
        },
        plain=lambda: tab_separated(
            [text if value is None or value >= TYPED_START else value, count]
            for (value, count), (text, _) in zip(encoded, rows, strict=True)
        ),
    )


def query_explanation_view(explained: "QueryExplanation", *, is_chosen: bool = False) -> OutputView:
    """The plan and the work of a query. `is_chosen` says that the cluster has chosen the index, or a scan."""
    names = ", ".join(printable(each.encode()) for each in explained.indexes or [explained.index])
    rows = [("index", names or "none, a scan")] if is_chosen else []
    if (explained.index or not is_chosen) and len(explained.indexes) < 2:
        rows.append(("fields", ", ".join(explained.fields) or "not declared"))
    rows += [
        ("route", explained.route.lower().replace("_", " ")),
        ("asked", f"{count_text(explained.partitions, 'partition')}, {count_text(explained.ranges, 'range')} in each"),
        ("matches", f"{explained.matches:,}"),
    ]
    if explained.sorted_by:
        rows.append(("sorted by", printable(", ".join(explained.sorted_by).encode())))
    if explained.skipped:
        rows.append(("skipped", f"{explained.skipped:,}"))
    if explained.nodes or explained.examined:
        rows.append(("examined", f"{explained.examined:,}"))
    if explained.nodes:
        rows.append(("time", f"{explained.gather_ms:.1f} ms for the nodes, {explained.merge_ms:.1f} ms to merge"))
    if explained.advice:
        rows.append(("advice", runnable(explained.advice)))
    for each in explained.nodes:
        work = f"{each.examined:,} examined, {each.matches:,} sent, {each.elapsed_ms:.1f} ms"
        rows.append((f"node {each.node}", f"{count_text(each.partitions, 'partition')}, {work}"))
    return OutputView(
        table=lambda: field_table(rows), json=lambda: asdict(explained), plain=lambda: tab_separated(rows)
    )


def age_line(behind_ms: int | None) -> "Text":
    return styled(f"stale: {age_text(behind_ms)}")
