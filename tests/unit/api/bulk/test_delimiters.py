"""How an import finds the delimiter of a CSV file, and reads a file without a header."""

import csv
import json
from io import BytesIO, StringIO
from typing import Any

import pytest
from support.exports import read_table, workbook

from ringhold.api.bulk import FileLayout, Format, InvalidOptions
from ringhold.api.bulk.csv_rows import SAMPLE_LINES_MAX
from ringhold.api.bulk.importing import records_of
from ringhold.api.bulk.rows import BadRow, ImportWarnings, RowError


def read(name: str, text: str, **options: Any) -> tuple[list[Any], str]:
    """The value of each record or the problem of its row, and the warnings other than those about types."""
    file, warnings = BytesIO(text.encode()), []
    file.name = name
    layout = FileLayout(number_rows="keys" not in options, **options).checked(name)
    found = list(records_of(file, layout, ImportWarnings(warnings.append)))
    rows = [each.problem if isinstance(each, BadRow) else json.loads(each.value) for each in found]
    return rows, "\n".join(text for text in warnings if "--infer-types" not in text)


def rows_at(delimiter: str, text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(StringIO(text), delimiter=delimiter))


@pytest.mark.parametrize(
    ("name", "delimiter", "text"),
    [
        ("a.tsv", "\t", "freq,unit,geo\tyear\nA,PC,AT\tall\n"),
        ("a.TSV", "\t", "Name (last, first)\nLee, Ann\n"),
        ("a.tsv", "\t", "name\nLee, Ann\nBob\n"),
        ("a.csv", ";", "Town;Price, net, EUR\nBonn;4\nUlm;5\n"),
        ("a.csv", ";", "a;b\n1,5;2,5\n3,5;4,5\n"),
        ("a.csv", "|", "a,b|c\nx|y\n"),
        ("a.csv", ",", "id,tags\n1,a;b;c;d;e\n2,f;g;h;i;j\n"),
        ("a.csv", ",", "id,text\n1,a\tb\tc\td\te\n2,f\tg\th\ti\tj\n"),
        ("a.csv", ";", "id;vector\n1;0.1,0.2,0.3,0.4,0.5\n2;0.6,0.7,0.8,0.9,1\n"),
        ("a.csv", ",", "score\nNA\n1\n2\n"),
        ("a.csv", ",", '"(0,5]","[5,9)"\n1,2\n'),
        ("a.csv", ",", '"a;b","c, d"\n"x;y","z, w"\n'),
    ],
)
def test_the_extension_or_the_only_table_shows_the_delimiter(name: str, delimiter: str, text: str) -> None:
    """Another delimiter in the header or in the cells is text, and causes no warning."""
    assert read(name, text, header_line=1) == (rows_at(delimiter, text), "")


@pytest.mark.parametrize(
    "text",
    [
        "freq,unit,geo\tyear\nA,PC,AT\tall\n",
        "Town;Area, km2\nBonn;141,1\nUlm;118,7\n",
        "Name (last,first);Town\nLee,Ann;Ulm\n",
        "a,b,c;d\nw,x,y;z\n",
        "freq,unit;a;b\nA,PC;x;y\nA,PC;x\n",
        "id,\tname\n1,\tAda\n",
    ],
)
def test_two_tables_are_refused_however_likely_one_is(text: str) -> None:
    """Also if one of them has a bad line."""
    with pytest.raises(RowError, match="the delimiter is ambiguous: add --delimiter ',' for"):
        read("a.csv", text)


def test_an_option_a_line_or_a_name_decides() -> None:
    """The error names both readings."""
    text = "a,b;c\nx,y;z\n"
    with pytest.raises(RowError, match="add --delimiter ',' for 'a', 'b;c' or --delimiter ';' for 'a,b', 'c'"):
        read("a.csv", text)
    for delimiter, key in ((",", "a"), (";", "c")):
        expected = (rows_at(delimiter, text), "")
        assert read("a.csv", text, delimiter=delimiter, header_line=1) == expected
        assert read("a.csv", f"sep={delimiter}\n{text}", header_line=2) == expected
        assert read("a.csv", f"sep=|\n{text}", delimiter=delimiter, header_line=2) == expected
        assert read("a.csv", text, keys=[key]) == expected


def test_tabs_decide_in_a_tsv_file_that_has_some() -> None:
    """In one without, a required name shows another delimiter."""
    with pytest.raises(RowError, match="no field 'freq'"):
        read("a.tsv", "freq,geo\tyear\nA,AT\t1\n", keys=["freq"])
    assert read("a.tsv", "id,name\n1,Ada\n", keys=["id"]) == ([{"id": "1", "name": "Ada"}], "")


def test_delimiters_in_a_few_cells_of_one_column_are_text() -> None:
    """With quotes and without."""
    cells = ["Ann", "Lee, Bob", "Eve", "Max; Tom", "Kim", "a,\nb"]
    text = 'name\nAnn\nLee, Bob\nEve\nMax; Tom\nKim\n"a,\nb"\n'
    assert read("a.csv", text) == ([{"name": cell} for cell in cells], "")


def test_a_delimiter_that_gives_no_table_is_refused() -> None:
    """A single column is read with a delimiter that does not occur."""
    text = "tags\na;b\nc;d\n"
    with pytest.raises(RowError, match="if the file has one column, give a --delimiter that does not occur"):
        read("a.csv", text, header_line=1)
    assert read("a.csv", text, header_line=1, delimiter="|") == (rows_at("|", text), "")


@pytest.mark.parametrize("title", ["", "People by town, age, sex, year\n", "Report;;\n\n"])
def test_names_above_numbers_show_the_header(title: str) -> None:
    """Titles, missing values and decimal commas do not hide it."""
    table = "town;area;share\nUlm;118,7;0,5\nBonn;NA;0,25\n"
    assert read("a.csv", title + table, **({"delimiter": ";"} if "," in title else {}))[0] == rows_at(";", table)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("2026-01-01,3.5\n2026-01-02,4.5\n", {}),
        ("Ann,Ulm\nBob,Rom\nEve,Ulm\n", {}),
        ("Ann,ann@example.com\nBob,bob@example.org\n", {}),
        ("A-17,pen\nB-5,ink\n", {}),
        ("Ann,NA\nBob,5\n", {}),
        ("Ann,absent\nBob,5\n", {"nulls": ["absent"]}),
        ("Ann,5\n", {}),
        ("Towns, big\ntown,people\nUlm,5\n", {}),
        ("1,Lyon,522250\n2,Nice,348085\n", {"keys": ["1"]}),
    ],
)
def test_a_first_line_that_may_be_a_row_is_refused(text: str, options: dict[str, Any]) -> None:
    """In CSV and in a sheet. Both options that the error names work."""
    with pytest.raises(RowError, match=r"line 1 may be the header or a row .* --header-line .* --columns"):
        read("a.csv", text, **options)
    rows = list(csv.reader(StringIO(text)))
    assert len(read("a.csv", text, header_line=1, **options)[0]) == len(rows) - 1
    assert len(read("a.csv", text, columns=list("123")[: len(rows[0])], **options)[0]) == len(rows)
    book, options = workbook({"S": rows}), {"number_rows": "keys" not in options, **options}
    with pytest.raises(RowError, match="line 1 may be the header or a row"):
        read_table(book, FileLayout(Format.XLSX, **options))
    assert len(read_table(book, FileLayout(Format.XLSX, header_line=1, **options))[0]) == len(rows) - 1


@pytest.mark.parametrize(
    "text", ["name,town\nAnn,Ulm\nBob,Rom\n", "email\nann@example.com\n", "name,town\n", "line1,line2\n5 High St,Ely\n"]
)
def test_words_above_text_are_the_header(text: str) -> None:
    """In CSV and in a sheet, also without rows."""
    assert read("a.csv", text) == (rows_at(",", text), "")
    book = workbook({"S": list(csv.reader(StringIO(text)))})
    assert read_table(book, FileLayout(Format.XLSX, number_rows=True))[0] == rows_at(",", text)


def test_a_name_in_an_option_shows_the_header() -> None:
    """Also a number, unless it may be meant as the position of a column."""
    assert len(read("a.csv", "town,2020,2021\nLyon,5,6\n", keys=["2020"])[0]) == 1
    assert len(read("a.csv", "name,town\nAnn,Ulm\n", types=["town:text"])[0]) == 1


def test_the_lines_above_a_given_header_are_not_read() -> None:
    """They need not be valid CSV. The header must be in that very line."""
    text = '"Big" towns, 2024\n\ntown;land\nUlm;DE\n'
    assert read("a.csv", text, header_line=3) == ([{"town": "Ulm", "land": "DE"}], "")
    for line in (2, 9):
        with pytest.raises(RowError, match=f"--header-line is {line}, but that line has no names"):
            read("a.csv", text, header_line=line)


@pytest.mark.parametrize("count", [SAMPLE_LINES_MAX - 1, SAMPLE_LINES_MAX + 1])
def test_the_sampled_lines_are_imported_once(count: int) -> None:
    """With a header and without, also if the sample ends within a cell."""
    rows = "0;a\n" + "".join(f'{number};"b\nc"\n' for number in range(count // 2))
    expected = rows_at(";", f"n;text\n{rows}")
    assert read("a.csv", f"n;text\n{rows}")[0] == read("a.csv", rows, columns=["n", "text"])[0] == expected


@pytest.mark.parametrize(("given", "delimiter"), [("tab", "\t"), ("\\t", "\t"), ("\x01", "\x01"), (" ", "   ")])
def test_any_character_can_be_the_delimiter(given: str, delimiter: str) -> None:
    """A tab has two names, and several spaces count as one."""
    assert read("a.csv", f"a,b{delimiter}c\n1,2{delimiter}3\n", delimiter=given, header_line=1) == (
        [{"a,b": "1,2", "c": "3"}],
        "",
    )


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.csv", 'Bonn,"141,1"\nUlm,"118,7"\n'),
        ("a.csv", "\ufeffsep=;\r\n\r\nBonn;141,1\r\nUlm;118,7\r\n"),
        ("a.tsv", "Bonn\t141,1\nUlm\t118,7\n"),
    ],
)
def test_a_file_without_a_header_keeps_its_first_row(name: str, text: str) -> None:
    """With numbered rows, and with a key among the given columns."""
    expected = [{"town": "Bonn", "area": "141,1"}, {"town": "Ulm", "area": "118,7"}]
    assert read(name, text, columns=["town", "area"]) == (expected, "")
    assert read(name, text, columns=["town", "area"], keys=["town"]) == (expected, "")


def test_given_columns_must_fit_the_file() -> None:
    """Too few or too many names are refused or make bad lines, and a line with the same names is a header."""
    for columns in (["a"], ["a", "b"], ["a", "b", "c", "d"]):
        with pytest.raises(RowError, match=f"the {len(columns)} cells? of --columns: add --delimiter ';' for '1', '2'"):
            read("a.csv", "1;2;3\n", columns=columns)
    assert read("a.tsv", "Bonn\t141,1\tx\n", columns=["a", "b"])[0] == ["3 cells, but --columns has 2"]
    assert read("a.csv", "1,x;y;z\n", columns=iter("ab")) == ([{"a": "1", "b": "x;y;z"}], "")
    assert read("a.csv", "a,b\n1,2\n", columns=["a", "b"])[0] == [{"a": "1", "b": "2"}]
    assert read("a.csv", "", columns=["a", "b"]) == ([], "")
    with pytest.raises(RowError, match="ambiguous"):
        read("a.csv", "x,y;z\n", columns=["a", "b"])
    with pytest.raises(RowError, match="if the file has no header, add --columns"):
        read("a.csv", "1,Ada\n", keys=["id"])


def test_a_sheet_without_a_header_keeps_its_first_row() -> None:
    """The first sheet with rows is read, and a row with more cells than names is bad."""
    book = workbook({"Empty": [], "Staff": [[1, "Ada"], [2], [3, "Bob", "x"]]})
    rows, _ = read_table(book, FileLayout(Format.XLSX, ["id"], columns=["id", "name"]))
    assert rows == [{"id": 1, "name": "Ada"}, {"id": 2, "name": None}, "3 cells, but --columns has 2"]


@pytest.mark.parametrize(
    ("name", "options", "problem"),
    [
        ("a.csv", {"delimiter": ""}, "one character"),
        ("a.csv", {"delimiter": "||"}, "one character"),
        ("a.csv", {"delimiter": '"'}, "neither a quote"),
        ("-", {"delimiter": ";"}, "--delimiter is for CSV.*add --format csv"),
        ("a.json", {"columns": ["a"]}, "--columns is for CSV"),
        ("a.json", {"header_line": 1}, "--header-line is for CSV"),
        ("a.csv", {"header_line": 0}, "from 1"),
        ("a.csv", {"header_line": 1, "columns": ["a"]}, "without a header"),
        ("a.csv", {"columns": "a,b"}, "a list of names"),
        ("a.csv", {"columns": {"a", "b"}}, "a list of names"),
        ("a.csv", {"columns": ["a", ""]}, "an empty name"),
        ("a.csv", {"columns": ["a", "a"]}, "'a' more than once"),
    ],
)
def test_invalid_options_are_refused(name: str, options: dict[str, Any], problem: str) -> None:
    """Before the file is read."""
    with pytest.raises(InvalidOptions, match=problem):
        FileLayout(number_rows=True, **options).checked(name)
