"""Parsing of JSON and CSV files for an import."""

import io
import json
import tracemalloc
from collections.abc import Iterator, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.exports import imported, read_table

from ringhold.api.bulk import csv_rows as csv_module
from ringhold.api.bulk import json_rows as json_module
from ringhold.api.bulk import text_lines
from ringhold.api.bulk.csv_rows import CsvTable
from ringhold.api.bulk.formats import Format, Quotes
from ringhold.api.bulk.json_rows import json_rows
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.rows import BadRow, ImportWarnings, Row, RowError
from ringhold.api.bulk.text_lines import TextLines

CSV, JSON = FileLayout(Format.CSV, ["id"]), FileLayout(Format.JSON, ["id"])
ADA, BOB = {"id": "1", "name": "Ada"}, {"id": "2", "name": "Bob"}


def csv_rows(lines: TextLines, required: Sequence[str] = ("id",)) -> Iterator[Row | BadRow]:
    return CsvTable(lines=lines, layout=FileLayout(Format.CSV, required), warnings=ImportWarnings(print)).rows()


def lines(text: bytes, encoding: str | None = None) -> TextLines:
    return TextLines(io.BytesIO(text), encoding)


def test_json_lines() -> None:
    """The value is the line without its end. Empty lines are skipped, but counted in line numbers."""
    text = b'\xef\xbb\xbf{"id": 1.0, "n": "Z\xc3\xbcrich"}\r\n\n  \n {"id":2} '
    first, second = json_rows(lines(text))
    assert first == Row(1, {"id": 1.0, "n": "Zürich"}, b'{"id": 1.0, "n": "Z\xc3\xbcrich"}')
    assert second == Row(4, {"id": 2}, b'{"id":2}')


def test_bad_json_line() -> None:
    """A line that is not a JSON object is a bad line. The lines after it are read."""
    for line, problem in (
        (b"{", "not valid JSON: "),
        (b"[1]", "not a JSON object"),
        (b"null", "not a JSON object"),
        (b'{"a": "\xff"}', "not UTF-8"),
        (b'{"a": NaN}', "not valid JSON: NaN is not allowed"),
        (b'{"a":' * 100_000, "not valid JSON: "),
        (b'{"a":' + b"9" * 5000 + b"}", "not valid JSON: "),
    ):
        bad, good = json_rows(lines(line + b'\n{"id": 1}\n'))
        assert isinstance(bad, BadRow), line
        assert bad.line == 1
        assert bad.problem.startswith(problem)
        assert isinstance(good, Row)
        assert good.line == 2


def test_overlong_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """A line over the limit is one bad line, and is never in memory as a whole."""
    for module in (text_lines, json_module, csv_module):
        monkeypatch.setattr(module, "LINE_CHARACTERS_MAX", 10)
    found = list(json_rows(lines(b'{"a": "' + b"x" * 95 + b'"}\n{"b": 1}\n' + b"y" * 50)))
    assert [type(row) for row in found] == [BadRow, Row, BadRow]
    assert [row.line for row in found] == [1, 2, 3]
    found = list(csv_rows(lines(b"id\n" + b"x" * 50 + b"\ngood\n")))
    assert [(type(row), row.line) for row in found] == [(BadRow, 2), (Row, 3)]
    with pytest.raises(RowError, match="the header is longer"):
        list(csv_rows(lines(b"x" * 50)))


def test_csv() -> None:
    """A CSV row becomes an object with text fields. Quoted cells may contain commas and line ends."""
    text = b'\xef\xbb\xbfid,name\r\n1,"a, b"\r\n\r\n2,"c\nd"\r\n'
    assert list(csv_rows(lines(text))) == [
        Row(2, {"id": "1", "name": "a, b"}, b'{"id": "1", "name": "a, b"}'),
        Row(4, {"id": "2", "name": "c\nd"}, b'{"id": "2", "name": "c\\nd"}'),
    ]
    assert list(csv_rows(lines(b""))) == []


def test_bad_csv_rows() -> None:
    """A wrong number of cells, wrong quotes and undecodable bytes make bad lines. The other lines are read."""
    text = b'id,name\n1\n2,a,b\n3,"x"y\n4,\xff\n5,good\n'
    *bad, good = csv_rows(lines(text))
    assert [row.problem for row in bad if isinstance(row, BadRow)] == [
        "1 cell, but the header has 2",
        "3 cells, but the header has 2",
        "not valid CSV: ',' expected after '\"'; if quotes are part of the text, add --quotes none",
        "not UTF-8; set --encoding, for example windows-1252",
    ]
    assert [row.line for row in bad] == [2, 3, 4, 5]
    assert good == Row(6, {"id": "5", "name": "good"}, b'{"id": "5", "name": "good"}')


def test_bad_csv_header() -> None:
    """A file without a valid header is rejected."""
    with pytest.raises(RowError, match="the header is not valid CSV"):
        list(csv_rows(lines(b'"x"y\n1\n')))


NAMES = "id,name\n" + "".join(f"{number},Ada {number}\n" for number in range(2, 5_001))


@pytest.mark.parametrize(
    ("good", "bad"),
    [
        ("10,Ada 10\n", '10,"Ada 10\n'),  # no other quote up to the end
        ("10,Ada 10\n11,Ada 11\n12,Ada 12\n", '10,"Ada 10\n11,Ada 11\n12,"Ada 12"\n'),  # the next opens a cell
        ("10,Ada 10\n11,Ada 11\n12,Ada 12\n", '10,"Ada 10\n11,Ada 11\n"12",Ada 12\n'),
        ("10,Ada 10\n11,Ada 11\n12,Ada 12\n", '10,"Ada 10\n11,Ada 11\n12,5" Ada 12\n'),  # the next is a stray one
    ],
)
def test_an_unclosed_quote_affects_only_its_own_line(good: str, bad: str) -> None:
    """The 4,990 rows below an unclosed quote are parsed as rows, not as text of one cell."""
    found = list(csv_rows(lines(NAMES.replace(good, bad).encode())))
    assert [row.line for row in found] == list(range(2, 5_001))
    assert [row for row in found if isinstance(row, BadRow)] == [
        BadRow(10, f"unclosed quote; {csv_module.QUOTES_ARE_TEXT}")
    ]


def test_a_cell_of_several_lines_with_a_wrong_quote_is_one_bad_row() -> None:
    """The lines of such a cell are not parsed as rows."""
    found = list(csv_rows(lines(b'id,text\n1,"Dear Ada\n\nyours, Bob" x\n2,good\n')))
    assert [type(row) for row in found] == [BadRow, Row]
    assert [row.line for row in found] == [2, 5]


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("id,name\n1,Zoë\n", "utf-8-sig"),
        ("id,name\r\n1,Zoë\r\n", "utf-16"),
        ("id,name\n1,Zoë\n", "utf-16-le"),
        ("id\tname\r\n1\tZoë\r\n", "utf-16"),
        ("id;name\r1;Zoë\r", "utf-8"),
        ("sep=;\r\nid;name\r\n1;Zoë\r\n", "utf-8"),
        ('sep="\r\nid;name\r\n1;Zoë\r\n', "utf-8"),
        ("\n\n id , name ,,\n1,Zoë,,\n,,,\n", "utf-8"),
        ("id|name\n1|Zoë\n", "utf-8"),
        ('id, name\n1, "Zoë"\n   \n', "utf-8"),
    ],
)
def test_csv_as_spreadsheets_write_it(text: str, encoding: str) -> None:
    """Delimiters, encodings and line ends are detected. Empty rows and columns are ignored."""
    (row,) = csv_rows(lines(text.encode(encoding)), ("id", "name"))
    assert isinstance(row, Row)
    assert row.fields == {"id": "1", "name": "Zoë"}


def test_text_in_a_code_page_needs_its_name() -> None:
    """An encoding such as windows-1252 is not detected. Without --encoding the line is bad."""
    text = "id,name\n1,Zoë\n".encode("windows-1252")
    (row,) = csv_rows(lines(text, "windows-1252"))
    assert isinstance(row, Row)
    assert row.value == '{"id": "1", "name": "Zoë"}'.encode()
    (bad,) = csv_rows(lines(text))
    assert isinstance(bad, BadRow)
    assert "--encoding" in bad.problem


@pytest.mark.parametrize(
    ("header", "words"),
    [("id,city", "no field 'name'; its fields are 'id', 'city'"), ("id,name,id", "two fields named 'id'")],
)
def test_a_header_without_the_required_fields(header: str, words: str) -> None:
    """A missing or ambiguous field is reported before any row is read."""
    with pytest.raises(RowError, match=words):
        list(csv_rows(lines(header.encode() + b"\n1,2,3\n"), ("id", "name")))


@pytest.mark.parametrize(
    ("text", "rows", "warning"),
    [
        ('id,"first\nname","a ""b"", c"\n1,x,y\n', [{"id": "1", "first\nname": "x", 'a "b", c': "y"}], ""),
        ('"a\r\nb";id\r\nx;1\r\n', [{"a\r\nb": "x", "id": "1"}], ""),
        ('"id", "name"\n"1", "Ada"\n', [ADA], ""),
        (",,id,,name\n,,1,,Ada\n", [ADA], ""),
        (",id,name,\n0,1,Ada,x\n", [{"column_1": "0", **ADA, "column_4": "x"}], "line 2: a column without a name is"),
        ("id,name,\n1,Lovelace, Ada,\n", ["4 cells, but the header has 3"], ""),
        ("id,name,name\n1,Ada,A\n", [{**ADA, "name_2": "A"}], "columns that repeat the name of an earlier one"),
        ("id,name\n1,Ada\n\ufeffid,name\n2,Bob\n", [ADA, BOB], "line 3 repeats the header"),
        ("id\nid\n", [{"id": "id"}], ""),
        ("Staff;\n;\nid;name\n1;Ada\n", [ADA], "the header is line 3"),
        ("# exported today\nid,name\n1,Ada\n", [ADA], "the header is line 2"),
        ("id,n\nTotal,5 kg\n", [{"id": "Total", "n": "5 kg"}], "line 2 looks like a row of totals"),
    ],
)
def test_any_header(text: str, rows: list[object], warning: str) -> None:
    """No cell is lost or put into the wrong field, and a warning tells what was assumed."""
    found, warnings = read_table(text.encode(), CSV)
    assert found == rows
    assert warnings.startswith(warning)
    assert bool(warnings) == bool(warning)


def test_a_table_has_at_most_the_columns_of_a_sheet() -> None:
    """The empty ones at the end of its header count."""
    assert read_table(b"id,name" + b"," * 16_382 + b"\n1,Ada\n", CSV)[0] == [ADA]
    with pytest.raises(RowError, match="16,385 columns, also counting empty ones; the limit is 16,384"):
        imported(b"id,name" + b"," * 16_383 + b"\n1,Ada\n", CSV)


def test_an_object_around_rows_on_lines_is_valid_json() -> None:
    """It gets the advice about its array. A line of JSON Lines that is cut after a comma is still one bad line."""
    (problem,), _ = read_table(b'{"type":"FeatureCollection","features":[{"id":1},\n{"id":2},\n{"id":3}]}', JSON)
    assert problem.endswith("import the output of `jq .features`")
    assert read_table(b'{"id":1,\n{"id":2}\n', JSON)[0][1] == {"id": 2}


def test_the_index_of_pandas_can_be_the_key() -> None:
    """By its empty name, or by the name that it gets."""
    for name in ("", "column_1"):
        assert read_table(b",n\n0,a\n", FileLayout(Format.CSV, [name]))[0] == [{name: "0", "n": "a"}]


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"ID,name\n1,a\n", r"no field 'id' \(did you mean 'ID'\?\)"),
        (b',a,b\n0,1,2\n1,"x"y,3\n', "its fields are 'column_1', 'a', 'b';"),
        (b"attribute,value\nid,7\n", "its fields are 'attribute', 'value';"),
        (b"id,Stra\xdfe\n1,Ring\n", "the header is not UTF-8; set --encoding"),
        (b"PK\x03\x04\x14\0", "the file is a workbook or a ZIP archive: add --format xlsx"),
        (b"\x1f\x8b\x08\0", "the file is compressed"),
    ],
)
def test_the_cause_of_a_wrong_header_is_named(content: bytes, problem: str) -> None:
    """A row of values is not taken for the header."""
    with pytest.raises(RowError, match=problem):
        imported(content, CSV)


def names_in(text: str, quotes: Quotes | None) -> tuple[list[str], str]:
    rows, warnings = read_table(text.encode(), FileLayout(Format.CSV, ["id"], quotes=quotes))
    return [row if isinstance(row, str) else row["name"] for row in rows], warnings


def test_quotes_that_are_text() -> None:
    """They are never lost without a message that names the option."""
    swallowing = 'id\tname\n1\t"Heroes\n2\tLow\n3\tLodger"\n'
    assert names_in(swallowing, Quotes.NONE) == (['"Heroes', "Low", 'Lodger"'], "")
    assert names_in(swallowing, Quotes.DOUBLE) == (["Heroes\n2\tLow\n3\tLodger"], "")
    assert "up to 4, which look like rows; if quotes are part of" in names_in(swallowing, None)[0][0]
    assert "--quotes none" in names_in(swallowing.replace("\t", ","), None)[0][0]
    plain = 'id\tname\n1\t27" wide\n2\t"Best" lamp\n3\t"quoted"\n'
    assert names_in(plain, Quotes.NONE) == (['27" wide', '"Best" lamp', '"quoted"'], "")
    assert ["--quotes none" in name for name in names_in(plain, None)[0]] == [False, True, True]
    assert names_in('id\tname\n1\t"say ""a\nb"""\n', None) == (['say "a\nb"'], "")


@pytest.mark.parametrize(
    "text",
    [
        'id,name\n1,"ab\n2,cd"\n',
        'id,name\n1,"ab\n\n2,c,d\n3,ef"\n',
        'id,a,name\n1,"x, y","ab\n2,z,cd"\n',
        'id, name\n1, "ab\n2, cd"\n',
    ],
)
def test_rows_that_stray_quotes_may_have_joined_are_a_bad_line(text: str) -> None:
    """With `--quotes double` they are one row."""
    (problem,), _ = read_table(text.encode(), CSV)
    assert "which look like rows" in problem
    (row,), _ = read_table(text.encode(), FileLayout(Format.CSV, ["id"], quotes=Quotes.DOUBLE))
    assert isinstance(row, dict)


def test_an_address_of_two_lines_is_one_cell() -> None:
    """Its last line has as many commas as a row."""
    assert names_in('id,name\n1,"5 Elm St\nAustin, TX"\n', None) == (["5 Elm St\nAustin, TX"], "")


def test_a_stray_quote_does_not_join_a_row_to_the_header() -> None:
    """The row would become part of a name."""
    with pytest.raises(RowError, match="the header is line 1, and quotes join it with the lines up to 2"):
        imported(b'id,"name\n1,Ada"\n2,Bob\n', CSV)


def test_quotes_as_spark_writes_them() -> None:
    """A backslash escapes only in a quoted cell."""
    text = 'id,name\n1,"say \\"hi\\", \\\\"\n2,C:\\\\dir\\\n3,"a\n\\"b\\""\n'
    assert names_in(text, Quotes.BACKSLASH) == (['say "hi", \\', "C:\\\\dir\\", 'a\n"b"'], "")
    assert "add --quotes backslash" in names_in(text, None)[0][0]


VALUES = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()
OBJECTS = st.dictionaries(st.text('a"]}\\\né', max_size=3), VALUES | st.lists(VALUES, max_size=2), min_size=1)


@pytest.mark.long
@given(st.lists(OBJECTS, max_size=3), st.sampled_from([None, 0, 2]), st.sampled_from([None, "", "\r\n", ",\n"]))
def test_json_in_any_layout(objects: list[object], indent: int | None, between: str | None) -> None:
    """An array, or objects one after another, give the rows of JSON Lines, wherever the pieces that are read end."""
    texts = [json.dumps(each, indent=indent) for each in (objects if between is not None else [objects])]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_module, "READ_CHARACTERS", 1)
        found = list(json_rows(lines((between or "").join(texts).encode())))
    assert [row.fields for row in found] == [json.loads(row.value) for row in found] == objects
    assert [row.line for row in found] == sorted({row.line for row in found})


def test_indented_json_is_stored_compactly() -> None:
    """Numbers keep their digits. A row has the number of its first line, and a bad one does not end the import."""
    text = b'\n[\n {\n  "id": 1.10,\n  "a": "b c"\n },\n 5,\n {"id": NaN},\n {"id": "\xff"},\n {"id": 2}\n]\n'
    assert [(row.line, getattr(row, "value", None)) for row in json_rows(lines(text))] == [
        (3, b'{"id":1.10,"a":"b c"}'),
        (7, None),
        (8, None),
        (9, None),
        (10, b'{"id": 2}'),
    ]


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b'[{"id": 1},\n{"id": 2}', "ends before the `]` of its array"),
        (b'[{"id": 1},\n{"id": 2', "line 2 is not valid JSON: Expecting ',' delimiter at the end"),
        (b'{\n"id": 1,\n"a": x\n}', "line 3 is not valid JSON: Expecting value at 'x"),
        (b'[{"id":' + b"[" * 100_000, "nested too deeply"),
        (b'{\n"rows": [' + b"1234567," * 1_100_000, "the value at line 1 is longer than 8 MiB; if the rows are in"),
    ],
    ids=["cut array", "cut item", "syntax", "deep", "long"],
)
def test_a_damaged_array_or_indented_object_ends_the_import(content: bytes, problem: str) -> None:
    """The message has the line."""
    with pytest.raises(RowError, match=problem):
        imported(content, JSON)


def test_a_long_array_is_not_held_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if it is one line that is longer than a row may be."""
    for module in (text_lines, json_module):
        monkeypatch.setattr(module, "LINE_CHARACTERS_MAX", 100_000)
    text = lines(json.dumps([{"id": "x" * 2_000}] * 2_000).encode())
    tracemalloc.start()
    try:
        assert sum(isinstance(row, Row) for row in json_rows(text)) == 2_000
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()
