"""The tables that `ringhold import --key` reads: JSON in any layout, CSV with any options, workbooks, Parquet types."""

import json
from contextlib import suppress
from datetime import date
from io import BytesIO

import pyarrow as pa
import pyarrow.parquet as pq
from fuzz.choices import Choices
from fuzz.targets.import_files import damaged
from support.exports import imported, repacked, workbook

from ringhold.api.bulk.formats import Format, Quotes
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.rows import BadRow, RowError

INDEXES = ("b", "b:number", "b:date", "b:datetime", "b:bool", "b:uuid", "b.c", "b.0.c:number")
TYPES = ("b:number", "b:bool", "b:date", "b:datetime", "b:date:%Y-%m-%d", "a:number")
TYPE_OPTIONS = ({}, {}, {"infer_types": True}, {"nulls": ["", "1"]}, *({"types": [each]} for each in TYPES))
SPLIT_OPTIONS = (
    {"keys": [], "indexes": [], "number_rows": True},
    {"keys": [], "indexes": [], "number_rows": True, "delimiter": " "},
    {"columns": ["a", "b"]},
    {"columns": ["x", "a", "b", "c", "d"], "delimiter": ","},
)
ROWS = [{"a": 1, "b": 1.5}, {"a": "x", "b": [{"c": "1.234,5"}]}, {"a": 2.0, "b": "2026-01-31 00:00"}]
TABLE = b'title\n\n,a,b,c,c\n0,1,"1.234,5","x\ny\\"",\n,a,b,c,c\n1,Total,2026-01-31,,\n'
WORKBOOK = workbook({"S": [["a", "b"], [1, date(2026, 1, 31)], ["x", "=1"], [2.5, True, "#N/A"]]}, {"A2": "000"})
PARTS = ("xl/worksheets/sheet1.xml", "xl/worksheets/sheet1.xml", "xl/styles.xml", "xl/workbook.xml", "")

CELL = pa.struct([("c", pa.timestamp("us", "Europe/Paris")), ("d", pa.map_(pa.string(), pa.float32()))])
COLUMNS = {"a": [1, 2], "b": pa.array([[{"c": 1, "d": [("k", 0.1)]}], None], pa.list_(CELL))}
pq.write_table(pa.table(COLUMNS), PARQUET := BytesIO(), compression="none", use_deprecated_int96_timestamps=True)


def check(data: bytes) -> None:
    """A row is a record with a JSON object or a bad line, numbered in order, or the file is refused with RowError."""
    choices = Choices(data)
    options = {
        "keys": choices.pick((["a"], ["a", "b"])),
        "indexes": [choices.pick(INDEXES)],
        "trim": choices.pick((False, True)),
        "decimal_comma": choices.pick((False, True)),
        "time_zone": choices.pick((None, "Europe/Paris")),
        "quotes": choices.pick((None, *Quotes)),
    }
    match choices.byte() % 8:
        case 0:
            form, content = Format.JSON, choices.json_text(ROWS)
        case 1:
            form, content = Format.JSON, damaged(json.dumps(ROWS, indent=1).encode(), choices)
        case 2:
            form, content = choices.pick((Format.JSON, Format.CSV)), choices.rest()
        case 3 | 4:
            form, content = Format.CSV, damaged(TABLE, choices)
        case 5:
            form, content = Format.PARQUET, damaged(PARQUET.getvalue(), choices)
        case _:
            form, part = Format.XLSX, choices.pick(PARTS)
            content = repacked(WORKBOOK, lambda name, text: damaged(text, choices) if name == part else text)
            content = damaged(content, choices)
    if form is Format.JSON:
        check_rows(content, FileLayout(form, **options, extended_json="convert"))
    if form is Format.CSV:
        for split_options in SPLIT_OPTIONS:  # before the types, since a column that an option names shows the delimiter
            check_rows(content, FileLayout(form, **options | split_options))
        options |= TYPE_OPTIONS[len(data) % len(TYPE_OPTIONS)]
    check_rows(content, FileLayout(form, **options))
    if not options["decimal_comma"]:
        check_rows(content, FileLayout(form, **options, decimal_point=True))


def check_rows(content: bytes, layout: FileLayout) -> None:
    with suppress(RowError):
        found = imported(content, layout)
        lines = [each.line for each in found]
        assert lines == sorted(set(lines))
        for each in found:
            assert each.problem if isinstance(each, BadRow) else each.key and isinstance(json.loads(each.value), dict)
