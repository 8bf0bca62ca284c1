"""Formats an aggregate. See docs/reference/cli.md."""

import json
from typing import TYPE_CHECKING

import msgspec

from ...core.language.aggregates.results import Aggregate, AggregateGroup, report_of
from ...core.language.documents.json_layout import on_one_line
from ...core.text.escaping import escaped_json
from .output import borderless_table, styled, tab_separated

if TYPE_CHECKING:
    from rich.console import RenderableType

TABLE_ROWS_MAX = 1_000


def aggregate_json(result: Aggregate) -> bytes:
    """The aggregate as one line of the JSON that REST returns. `json_line` would round the numbers."""
    report = report_of(result)
    groups = [report.group_json(each, *report.group_by) for each in result.groups]
    answer = {"total": report.group_json(result.total), "groups": groups}
    line = msgspec.json.encode({**answer, "skipped": result.skipped, "examined": result.examined})
    spaced = "".join(on_one_line(line.decode(), " "))  # `msgspec.json.format` refuses a lone surrogate
    return escaped_json(spaced).encode() + b"\n"


def aggregate_plain(result: Aggregate) -> bytes:
    """The groups, or without `--by` the total."""
    fields = report_of(result).group_by
    return tab_separated(cells_of(result, each, *fields) for each in (result.groups if fields else [result.total]))


def write_aggregate_csv(result: Aggregate, *, has_bom: bool) -> None:
    """The rows of `aggregate_plain`, below their names."""
    from .csv_tables import CsvOutput, decode_json, write_table

    fields = report_of(result).group_by
    groups = result.groups if fields else [result.total]
    rows = (map(decode_json, json_cells(result, each, *fields)) for each in groups)
    write_table([*fields, "records", *result.total.values], rows, CsvOutput(has_bom=has_bom))


def aggregate_table(result: Aggregate) -> "RenderableType":
    fields = report_of(result).group_by
    table = borderless_table()
    for name in fields:
        table.add_column(styled(name))
    for name in ("records", *result.total.values):
        table.add_column(styled(name), justify="right", overflow="fold")
    for group in result.groups[:TABLE_ROWS_MAX]:
        table.add_row(*map(styled, cells_of(result, group, *fields)))
    margin = ["total", *[""] * (len(fields) - 1)] if fields else []
    table.add_row(*(styled(each, "bold" if fields else "") for each in (*margin, *cells_of(result, result.total))))
    return table


def cells_of(result: Aggregate, group: AggregateGroup, *fields: str) -> list[str]:
    """The `json_cells`, in which a string has no quotes."""
    texts = json_cells(result, group, *fields)
    return [json.loads(text).encode(errors="backslashreplace").decode() if text[0] == '"' else text for text in texts]


def json_cells(result: Aggregate, group: AggregateGroup, *fields: str) -> list[str]:
    """The key, the number of records, and the measures."""
    written = report_of(result).group_json(group, *fields)
    return [bytes(each).decode() for each in (*written["key"], b"%d" % group.count, *written["values"].values())]
