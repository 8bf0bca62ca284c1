"""Parsing of JSON Lines and CSV files for an import."""

import io
import json
from typing import Any

import pytest

from ringhold.node.cli.bulk import rows
from ringhold.node.cli.bulk.rows import BadRow, NewRecord, Row, RowError, TextLines, csv_rows, json_rows, record_of


def record(fields: dict[str, Any], *indexes: str, empty_is_missing: bool = False) -> NewRecord | BadRow:
    row = Row(1, fields, json.dumps(fields).encode())
    return record_of(row, "id", indexes, empty_is_missing=empty_is_missing)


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
    monkeypatch.setattr(rows, "LINE_CHARACTERS_MAX", 10)
    found = list(json_rows(lines(b'{"a": "' + b"x" * 95 + b'"}\n{"b": 1}\n' + b"y" * 50)))
    assert [type(row) for row in found] == [BadRow, Row, BadRow]
    assert [row.line for row in found] == [1, 2, 3]
    found = list(csv_rows(lines(b"a\n" + b"x" * 50 + b"\ngood\n")))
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
        "1 cells, but the header has 2",
        "3 cells, but the header has 2",
        "not valid CSV: ',' expected after '\"'",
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
    assert [row for row in found if isinstance(row, BadRow)] == [BadRow(10, "unclosed quote")]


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


def test_key() -> None:
    """A key is text, or a number as JSON writes it."""
    keys: list[tuple[object, bytes]] = [("k", b"k"), ("ü", "ü".encode()), (7, b"7"), (1.5, b"1.5")]
    for key, stored in keys:
        found = record({"id": key})
        assert isinstance(found, NewRecord)
        assert found.key == stored


def test_bad_key() -> None:
    """A row without a valid key is a bad line."""
    keys: list[object] = [None, "", True, [1], {}, "\ud800"]
    for key in keys:
        assert isinstance(record({"id": key}), BadRow), key
    assert isinstance(record({}), BadRow)


def test_indexes() -> None:
    """A scalar gives one index value, a list its distinct items. Null and missing fields give none."""
    fields = {"id": 1, "a": "x", "b": ["x", 2, "x", None, True], "c": None, "e": [], "f": ""}
    found = record(fields, "a", "b", "c", "d", "e", "f")
    assert isinstance(found, NewRecord)
    assert found.indexes == {"a": [b"x"], "b": [b"x", b"2", b"true"], "f": [b""]}
    assert found.size == 1 + len(found.value) + (1 + 1) + (1 + 1 + 1 + 1 + 1 + 4) + 1


def test_empty_cells() -> None:
    """An empty cell of a CSV file gives no index value."""
    found = record({"id": "1", "a": "", "b": "x"}, "a", "b", empty_is_missing=True)
    assert isinstance(found, NewRecord)
    assert found.indexes == {"b": [b"x"]}


def test_bad_index() -> None:
    """Objects and nested lists can't be index values."""
    for content in ({"x": 1}, [["x"]], [{"x": 1}]):
        found = record({"id": 1, "a": content}, "a")
        assert isinstance(found, BadRow), content
        assert found.problem.startswith("can't index 'a'")
