"""Column types of CSV files: a cell is stored as what it means, or its row is invalid."""

import csv
import io

import pytest

from ringhold.api.bulk import FileLayout
from ringhold.api.bulk.errors import InvalidOptions
from ringhold.api.bulk.importing import records_of
from ringhold.api.bulk.rows import ImportWarnings
from ringhold.api.bulk.typed_columns import SAMPLE_ROWS_MAX


def read(text, encoding="utf-8", **options):
    warnings = []
    layout = FileLayout(keys=["id"], **options).checked("table.csv")
    return list(records_of(io.BytesIO(text.encode(encoding)), layout, ImportWarnings(warnings.append))), warnings


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("kind", "cell", "stored"),
    [
        ("number", "0.10000000000000000001", "0.10000000000000000001"),
        ("number", " 9.90 ", "9.90"),
        ("number", "1,234.50", "1234.50"),
        ("number", "-1,234,567", "-1234567"),
        ("number", "1'234.5", "1234.5"),
        ("number", "12,34,567", "1234567"),
        ("number", "1e5", "1e5"),
        ("number", "", "null"),
        ("text", "NULL", "null"),
        ("bool", "TRUE", "true"),
        ("date:%d/%m/%Y", "01/02/2026", '"2026-02-01"'),
        ("datetime", "2026-02-01 09:30", '"2026-02-01T08:30:00+00:00"'),
        ("datetime", "2026-02-01T23:30-05:00", '"2026-02-02T04:30:00+00:00"'),
    ],
)
def test_a_cell_is_stored_with_its_type(kind, cell, stored, encoding):
    options = {"types": [f"x:{kind}"], "nulls": ["NULL"], "time_zone": "Europe/Paris"}
    [record], _ = read(f"id;x\r\na;{cell}\r\n", encoding, **options)
    assert record.value.decode() == f'{{"id":"a","x":{stored}}}'


@pytest.mark.parametrize(
    ("kind", "cell"),
    [
        *(("number", cell) for cell in ("1,5", "1,000", "NaN", "1_000", "\u0661", "007", "1e99999999999999999999")),
        *(("number", cell) for cell in ("1,23.5", "0,123", "1234,567.5", "1 234,567", "1,234,")),
        ("bool", "maybe"),
        ("date", "01/02/2026"),
        ("date", "2026-02-01 09:30"),
        ("date:%Y%m%d", "2026111"),
        ("datetime", "2026-10-25 02:30"),
        ("datetime", "2026-03-29 02:30"),
        ("datetime", "2026-02-01T09:30:00.1234567Z"),
    ],
)
def test_an_unfit_cell_is_reported_with_line_and_column(kind, cell):
    [row], _ = read(f"id;x\na;{cell}\n", types=[f"x:{kind}"], time_zone="Europe/Paris")
    assert row.line == 2
    assert row.problem.startswith(f"column 'x': {cell!r} ")


@pytest.mark.parametrize("types", [["x"], ["x:date:%d/%m/%y"], ["x:number:%d"], ["x:text", "x:bool"]])
def test_invalid_types_are_rejected(types):
    with pytest.raises(InvalidOptions):
        read("id,x\n", types=types)


def test_inference_keeps_codes_and_long_ids_as_text():
    [record], _ = read("id,a,b,c,d,e\n1,007,1234567890123456,1.000,0.99,False\n", infer_types=True)
    assert record.value == b'{"id":1,"a":"007","b":"1234567890123456","c":"1.000","d":0.99,"e":false}'


@pytest.mark.parametrize("options", [{}, {"decimal_comma": True}])
@pytest.mark.parametrize("cell", [repr(-100 / 3), repr(1 / 3_000), repr(1 / 3e7), "1e-05", "0." + "1" * 40])
def test_inference_takes_floats_with_all_their_digits(cell, options):
    written = cell.replace(".", ",") if options else cell
    [record], _ = read(f"id;x\na;{written}\n", infer_types=True, **options)
    assert record.value.decode() == f'{{"id":"a","x":{cell}}}'


@pytest.mark.parametrize(
    ("later", "options", "stored"),
    [
        ("0.5", {}, "66.740"),
        ("0.125", {}, "66.740"),
        ("1,234.5", {}, "66.740"),
        ("812", {"decimal_point": True}, "66.740"),
        ("812", {"decimal_comma": True}, "66740"),
    ],
)
def test_an_option_or_another_cell_shows_what_a_point_is(later, options, stored):
    [record, _], warnings = read(f"id;x\na;66.740\nb;{later}\n", types=["x:number"], **options)
    assert (record.value.decode(), warnings) == (f'{{"id":"a","x":{stored}}}', [])


@pytest.mark.parametrize("option", ["types", "indexes"])
@pytest.mark.parametrize("prices", [("1.500", "66.740"), ("1.459",), ("1.125", "2"), ("1.500", "0")])
def test_prices_with_three_decimals_are_fractions(option, prices):
    text, as_number = "id,x\n" + "".join(f"k{price},{price}\n" for price in prices), {option: ["x:number"]}
    assert read(text, **as_number) == read(text, **as_number, decimal_point=True)


@pytest.mark.parametrize("option", ["types", "indexes"])
@pytest.mark.parametrize("text", ["id;x\na;66.740\nb;52.500\n", "id,x\na,66.740\nb,812\n"])
def test_a_point_that_may_separate_thousands_is_a_bad_line(option, text):
    [row, _], _ = read(text, **{option: ["x:number"]})
    assert row.problem.endswith("for 66.740 add --decimal-point, and for 66740 add --decimal-comma")


@pytest.mark.parametrize(
    ("cells", "said", "option"),
    [
        (["1", "2.5"], "number", ""),
        (["ann", "2026-01-31"], "text", ""),
        (["", ""], "text, because its first rows have no value", ""),
        (["1", "NA", "NA"], "text, because 'NA' in line 3 is no number", "--null"),
        (["-", "true"], "text, because '-' in line 2 is no bool", "--null"),
        (["1,5", "2,5"], "text, because '1,5' in line 2 is not a number such as -1234.5", "--decimal-comma"),
        (
            ["1.200.300"],
            "text, because '1.200.300' in line 2 is not a number such as -1234.5",
            "thousands, add --decimal-comma",
        ),
        (["$5"], "text, because '$5' in line 2 is not a number such as -1234.5", ""),
        (["5", "1.000"], "text, because '1.000' in line 3 may have thousands", "--type x:number"),
        (["1234567890123456.0"], "text, because '1234567890123456.0' in line 2 may be a code", "--type x:number"),
        (["5", "1e5"], "text, because '1e5' in line 3 may be a code", "--type x:number"),
    ],
)
def test_inference_tells_each_type_and_the_cell_that_prevented_one(cells, said, option):
    notes = []
    table = "id;x\n" + "".join(f"a;{cell}\n" for cell in cells)
    layout = FileLayout(keys=["id"], infer_types=True).checked("table.csv")
    list(records_of(io.BytesIO(table.encode()), layout, ImportWarnings(print, notes.append)))
    assert [note.partition(";")[0] for note in notes] == ["column 'id': text", f"column 'x': {said}"]
    assert notes[1].endswith(option)


def test_a_code_after_the_sample_is_invalid():
    rows, _ = read("id,x\n" + "a,1\n" * SAMPLE_ROWS_MAX + "b,007\nc,2\n", infer_types=True)
    assert len(rows) == SAMPLE_ROWS_MAX + 2
    assert "--type x:text" in rows[-2].problem
    assert rows[-1].value == b'{"id":"c","x":2}'


def test_typed_columns_can_be_keys_and_indexes():
    options = {"indexes": ["id:date", "x:number"], "types": ["id:date:%d.%m.%Y", "x:number"], "decimal_comma": True}
    [record], _ = read("id;x\n01.02.2026;1.234,50\n", **options)
    [plain], _ = read("id;x\n2026-02-01;1234.5\n", indexes=options["indexes"])
    assert (record.key, record.value) == (b"01.02.2026", b'{"id":"2026-02-01","x":1234.50}')
    assert record.indexes == plain.indexes


def test_numeric_columns_without_a_type_get_a_warning():
    _, [warning] = read("id,x,y,zip\n1,2,3,007\n", types=["y:text"])
    assert warning.startswith("the numbers in 'x' are stored as text")


@pytest.mark.parametrize("option", ["types", "indexes"])
@pytest.mark.parametrize(
    "cell", ["2026-02-01 09.30", "2026-02-01T09:30.5Z", "2026-02-01-05:00", "1701011200000", "20260201101500123"]
)
def test_a_time_that_python_would_misread_is_invalid(option, cell):
    [row], _ = read(f"id;x\na;{cell}\n", time_zone="UTC", **{option: ["x:datetime"]})
    assert f"{cell!r} is not" in row.problem


@pytest.mark.parametrize("cell", ["20260201T093015.5", "2026-02-01 09:30:15,5", "2026-02-01-09:30:15.5+00"])
def test_a_fraction_of_a_second_is_read(cell):
    [record], _ = read(f"id;x\na;{cell}\n", time_zone="UTC", types=["x:datetime"], indexes=["x:datetime"])
    assert record.value == b'{"id":"a","x":"2026-02-01T09:30:15.500000+00:00"}'


def test_types_for_standard_input_name_the_missing_format():
    with pytest.raises(InvalidOptions, match="read as jsonl; if it is CSV, add --format csv"):
        FileLayout(keys=["id"], infer_types=True).checked("-")


def test_inference_tells_that_it_takes_no_separator_of_thousands():
    notes = []
    layout = FileLayout(keys=["id"], infer_types=True, decimal_comma=True).checked("table.csv")
    list(records_of(io.BytesIO(b"id;x\na;1.234,50\n"), layout, ImportWarnings(print, notes.append)))
    assert notes[1].endswith("separator of thousands only with --type x:number")


@pytest.mark.parametrize("option", ["types", "indexes"])
@pytest.mark.parametrize(
    ("later", "options", "meant"),
    [
        ("b;1,234.50", {}, "66740"),
        ("", {"decimal_point": True}, "66740"),
        ("", {"decimal_comma": True}, "66.740"),
        ("b;5", {}, None),
        ("b;1,234.50\nc;1,5", {}, None),
    ],
)
def test_an_ambiguous_comma_needs_an_option_or_proof_from_its_column(option, later, options, meant):
    as_number = {option: ["x:number"]}
    rows, _ = read(f"id;x\nz;1\na;66,740\n{later}", **as_number, **options)
    assert [row.line for row in rows] == list(range(2, 4 + len(later.split())))
    if meant is None:
        assert rows[1].problem.endswith("for 66740 add --decimal-point, and for 66.740 add --decimal-comma")
    else:
        [plain], _ = read(f"id;x\na;{meant}\n", **as_number, decimal_point=True)
        assert rows[1].indexes == plain.indexes
        assert option == "indexes" or rows[1].value == plain.value


def test_there_is_only_one_decimal_mark():
    with pytest.raises(InvalidOptions, match="either"):
        read("id\n", decimal_comma=True, decimal_point=True)


def test_the_field_limit_of_the_application_is_never_lowered():
    original = csv.field_size_limit(2**31 - 1)
    try:
        read("id\na\n")
        assert csv.field_size_limit() == 2**31 - 1
    finally:
        csv.field_size_limit(original)
