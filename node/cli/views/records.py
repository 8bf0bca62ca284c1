"""Formats the results of `set`, `get`, `delete`, `find`, `scan` and `resolve`. See docs/cli.md."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Generic, NamedTuple, TypeVar

from ....api.json_forms import index_value_json
from ..index_values import index_value_text
from ..output import Json, OutputView, borderless_table, count_text, field_table, printable, styled

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text

    from ....api.client import Match, MutationResult, Record, Resolution, Results

Item = TypeVar("Item")


class ListView(NamedTuple, Generic[Item]):
    """The three forms of a list of results. `json` and `plain` format one result as a line, `table` formats several."""

    json: Callable[[Item], Json]
    plain: Callable[[Item], bytes]
    table: Callable[[Sequence[Item]], "RenderableType"]


def set_view(key: bytes, version: int) -> OutputView:
    return OutputView(
        table=lambda: styled(f"stored {printable(key)} as version {version}"),
        json=lambda: {"key": key, "version": version},
        plain=lambda: b"%d\n" % version,
    )


def delete_view(key: bytes, version: int) -> OutputView:
    existed = version > 0
    what = f"deleted {printable(key)}" if existed else f"{printable(key)} does not exist"
    return OutputView(
        table=lambda: styled(what),
        json=lambda: {"key": key, "existed": existed, "version": version},
        plain=lambda: b"%d\n" % version,
    )


def resolution_view(key: bytes, resolution: "Resolution") -> OutputView:
    fate, changes = resolution.outcome.value, resolution.results
    what = {
        "applied": f"applied: the write to {printable(key)} has {', '.join(map(change_text, changes))}",
        "aborted": f"not applied: the write to {printable(key)} was not applied and never will be",
        "unknown": f"unknown: it is too late to determine whether the write to {printable(key)} was applied",
    }
    return OutputView(
        table=lambda: styled(what[fate]),
        json=lambda: {
            "key": key,
            "fate": fate,
            "changes": [change_json(change) for change in changes],
        },
        plain=lambda: b" ".join([fate.encode(), *(b"%d" % change.version for change in changes)]) + b"\n",
    )


def change_text(change: "MutationResult") -> str:
    return f"version {change.version}" if change.error is None else f"had no effect: {change.error}"


def change_json(change: "MutationResult") -> Json:
    if change.error is not None:
        return {"error": change.error.reason, "message": change.error.message}
    return {"version": change.version, "existed": change.existed}


def record_view(record: "Record") -> OutputView:
    return OutputView(
        table=lambda: record_table(record),
        json=lambda: {**record_json(record), **age_json(record)},
        plain=lambda: bytes(record.value),
    )


def record_json(record: "Record") -> Json:
    return {
        "key": record.key,
        "value": record.value,
        "version": record.version,
        "create_version": record.create_version,
        "indexes": indexes_json(record.indexes),
        **({} if record.ttl_s is None else {"ttl_s": record.ttl_s}),
    }


def indexes_json(indexes: Mapping[str, Sequence[bytes]]) -> Json:
    return {name: [index_value_json(value) for value in values] for name, values in indexes.items()}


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
    fields = [
        ("key", printable(record.key)),
        ("value", printable(record.value)),
        ("version", str(record.version)),
        *([] if record.ttl_s is None else [("expires in", f"{record.ttl_s:,.1f} s")]),
        *(
            (f"index {printable(name.encode())}", ", ".join(map(index_value_text, values)))
            for name, values in record.indexes.items()
        ),
    ]
    return field_table([*fields, ("stale", age_text(record.behind_ms))] if record.stale else fields)


def matches_view() -> "ListView[Match[Record | None]]":
    return ListView(match_json, match_plain, match_table)


def match_json(match: "Match[Record | None]") -> Json:
    found = {"key": match.key, "index_value": index_value_json(match.index_value), **age_json(match)}
    return found if match.record is None else {**found, "record": record_json(match.record)}


def match_plain(match: "Match[Record | None]") -> bytes:
    """The key. If the query returned records, a tab and the value follow."""
    return match.key + b"\n" if match.record is None else match.key + b"\t" + match.record.value + b"\n"


def match_table(matches: Sequence["Match[Record | None]"]) -> "RenderableType":
    with_values = any(match.record is not None for match in matches)
    table = borderless_table("index value", "key", *(["value"] if with_values else []))
    table.caption_justify = "left"
    for match in matches:
        cells = [match.key, *([match.record.value] if match.record else [])]
        table.add_row(styled(index_value_text(match.index_value)), *(styled(printable(cell)) for cell in cells))
    table.caption = count_text(len(matches), "match")
    return table


def scan_view(results: "Results[Record | bytes]") -> "ListView[Record | bytes]":
    """Keys, or records. A key does not say how old it may be, but the results do."""
    return ListView(
        lambda found: (
            {"key": found, **age_json(results)}
            if isinstance(found, bytes)
            else {**record_json(found), **age_json(found)}
        ),
        lambda found: found + b"\n" if isinstance(found, bytes) else found.key + b"\t" + found.value + b"\n",
        scan_table,
    )


def scan_table(found: Sequence["Record | bytes"]) -> "RenderableType":
    rows = [(each,) if isinstance(each, bytes) else (each.key, each.value) for each in found]
    table = borderless_table("key", *(["value"] if any(len(row) > 1 for row in rows) else []))
    table.caption_justify = "left"
    for row in rows:
        table.add_row(*(styled(printable(cell)) for cell in row))
    table.caption = count_text(len(found), "record")
    table.min_width = len(table.caption)  # the caption of a narrower table would be wrapped
    return table


def count_view(count: int) -> OutputView:
    return OutputView(
        table=lambda: styled(count_text(count, "record")),
        json=lambda: {"count": count},
        plain=lambda: b"%d\n" % count,
    )


def age_line(behind_ms: int | None) -> "Text":
    return styled(f"stale: {age_text(behind_ms)}")
