"""Reading xlsx files for an import."""

import re
import struct
import zlib
from datetime import date, datetime, time, timedelta

import pytest
from support.exports import imported, read_table, repacked, workbook

from ringhold.api.bulk.formats import Format
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.rows import RowError

XLSX = FileLayout(Format.XLSX, ["id"])
SMALL = workbook({"S": [["id", "n"], [1, "=1+1"]]})


def with_sheet(pattern: bytes, replacement: bytes) -> bytes:
    return repacked(SMALL, lambda name, text: re.sub(pattern, replacement, text) if "sheet1" in name else text)


def test_cells() -> None:
    """Numbers and booleans keep their types. Times become ISO 8601."""
    cells = {
        "id": (7, 7),
        "zip": (1234, "01234"),
        "price": (19.99, 19.99),
        "new": (True, True),
        "empty": (None, None),
        "text": ("a_x000D_\nb", "a\r\nb"),
        "day": (date(2026, 1, 31), "2026-01-31"),
        "at": (datetime(2026, 1, 31), "2026-01-31T00:00:00"),  # noqa: DTZ001 (a workbook has no time zones)
        "time": (time(12, 30), "12:30:00"),
        "spent": (timedelta(hours=25), "PT90000S"),
        "error": ("#N/A", "#N/A"),
    }
    content = workbook({"S": [list(cells), [cell for cell, _ in cells.values()]]}, {"B2": "00000"})
    assert read_table(content, XLSX) == (
        [{name: value for name, (_, value) in cells.items()}],
        "the cell K2 has the error #N/A, which is imported as text",
    )


@pytest.mark.parametrize(
    ("code", "serial", "value"),
    [
        *((code, 45322, "2024-01-31") for code in (27, 31, 36, 50, 58, 71, 81)),
        (32, 0.5, "12:00:00"),
        (77, 45322.5, "2024-01-31T12:00:00"),
        (79, 1.5, "PT129600S"),
        (37, 45322, 45322),
        (59, 45322, 45322),
    ],
)
def test_the_built_in_formats_of_east_asia_and_thailand(code: int, serial: float, value: object) -> None:
    """Their dates and times become ISO 8601, and the formats next to them stay numbers."""
    content = workbook({"S": [["id", "n"], [1, serial]]}, {"B2": "0.00"})
    content = repacked(content, lambda _, text: text.replace(b'numFmtId="2"', b'numFmtId="%d"' % code))
    assert read_table(content, XLSX) == ([{"id": 1, "n": value}], "")


def test_an_infinity_is_a_bad_line() -> None:
    """Null would say that the number is missing."""
    content = repacked(workbook({"S": [["id", "n"], [1, 77]]}), lambda _, text: text.replace(b">77<", b">1E999<"))
    assert read_table(content, XLSX)[0][0].startswith("the cell B2 has an infinity")


def test_a_number_that_is_too_large_for_its_date_format_is_a_bad_line() -> None:
    """It is not replaced by the text of an error."""
    content = workbook({"S": [["id", "n"], [1, 20260131]]}, {"B2": "yyyy-mm-dd"})
    assert read_table(content, XLSX)[0][0].startswith("the cell B2 has the format of a date, but no valid date")


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("a_x005F_x000D_b", "a_x000D_b"),
        ("box005F_lid", "box005F_lid"),
        ("_xD83D__xde00_ _x00e9_", "\U0001f600 é"),
        ("_xD83D_ _X0041_ _x41_", "_xD83D_ _X0041_ _x41_"),
    ],
)
def test_escapes_are_decoded_once(written: str, shown: str) -> None:
    """In the table of shared strings, and in a cell that has its own."""
    content = workbook({"S": [["id", "n"], [1, "TEXT"]]})
    inline = b'<c r="B2" t="inlineStr"><is><t>TEXT</t></is></c>'
    for book in (content, repacked(content, lambda _, text: re.sub(rb'<c r="B2".*?</c>', inline, text))):
        escaped = repacked(book, lambda _, text: text.replace(b"TEXT", written.encode()))
        assert read_table(escaped, XLSX)[0] == [{"id": 1, "n": shown}]


def test_a_table_anywhere_in_a_sheet() -> None:
    """Titles, empty rows and columns and repeated headers are treated as in CSV. Lines are the numbers of the rows."""
    rows = [["Staff"], [], [None, "id", 2026], [None, 1], [], [None, "id", 2026], [None, 2, "b", "note"]]
    content = workbook({"S": rows})
    assert read_table(content, XLSX)[0] == [{"id": 1, "2026": None}, {"id": 2, "2026": "b", "column_4": "note"}]
    assert [record.line for record in imported(content, XLSX)] == [4, 7]


def test_the_sheet_is_chosen_by_its_header_or_its_name() -> None:
    """No sheet with rows to import is left out silently."""
    content = workbook({"Notes": [["Read me"]], "Empty": [], "A": [["id"], [1]], "B": [["id"], [2]]})
    with pytest.raises(RowError, match="the sheets 'A', 'B' have rows to import: name one with --sheet"):
        imported(content, XLSX)
    assert read_table(workbook({"Notes": [["Read me"]], "A": [["id"], [1]]}), XLSX) == ([{"id": 1}], "")
    assert read_table(content, FileLayout(Format.XLSX, ["id"], sheet="B")) == ([{"id": 2}], "")
    with pytest.raises(RowError, match="no sheet 'C'; its sheets are 'Notes', 'Empty', 'A', 'B'"):
        imported(content, FileLayout(Format.XLSX, ["id"], sheet="C"))
    with pytest.raises(RowError, match=r"no field 'sku'.*in the sheet 'Notes'"):
        imported(content, FileLayout(Format.XLSX, ["sku"]))


def test_a_formula_gives_its_result() -> None:
    """Programs that write formulas without computing them leave none, which is not taken for an empty cell."""
    assert read_table(with_sheet(rb"<v ?/>|<v></v>", b"<v>2</v>"), XLSX)[0] == [{"id": 1, "n": 2}]
    assert read_table(with_sheet(b'r="B2"', b'r="B2" t="str"'), XLSX)[0] == [{"id": 1, "n": None}]
    assert read_table(SMALL, XLSX)[0][0].startswith("the formula in B2 has no stored result")


def test_a_wrong_dimension_loses_no_row() -> None:
    """Some programs always write A1."""
    assert len(imported(with_sheet(b'ref="A1:B2"', b'ref="A1"'), XLSX)) == 1


def with_understated_size() -> bytes:
    """The archive states the size and the checksum of only the first byte of a large part."""
    content = bytearray(repacked(SMALL, lambda name, text: b" " * 20_000_000 if "theme" in name else text))
    entry = content.rindex(b"xl/theme/theme1.xml") - 46
    struct.pack_into("<I", content, entry + 16, zlib.crc32(b" "))
    struct.pack_into("<I", content, entry + 24, 1)
    return bytes(content)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (lambda: with_sheet(b"</sheetData>", b" " * 20_000_000 + b"</sheetData>"), "unpacks to too much memory"),
        (lambda: with_sheet(b"</sheetData>", b"<a/>" * 600_000 + b"</sheetData>"), "unpacks to too much memory"),
        (lambda: with_sheet(b"<worksheet", b'<!DOCTYPE a [<!ENTITY b "c">]><worksheet'), "unpacks to too much memory"),
        (with_understated_size, "unpacks to too much memory"),
        (lambda: with_sheet(b'<row r="2"', b'<row r="4000000000"'), "more than 1,000 rows"),
        (lambda: with_sheet(b"</row>", b""), "can't be read as xlsx"),
        (lambda: SMALL[:-30], "can't be read as xlsx"),
        (lambda: b"\xd0\xcf\x11\xe0\xa1\xb1", "has a password or the old format"),
    ],
    ids=["bytes", "tags", "entities", "understated", "rows", "XML", "cut", "password"],
)
def test_a_workbook_that_is_damaged_or_expands_is_refused(content, problem: str, monkeypatch) -> None:
    """What a small file may take is bounded before openpyxl reads it."""
    monkeypatch.setattr("ringhold.api.bulk.xlsx.SHEET_ROWS_MAX", 1_000)
    with pytest.raises(RowError, match=problem):
        imported(content(), XLSX)
