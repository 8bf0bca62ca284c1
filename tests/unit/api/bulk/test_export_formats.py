"""The files of `export` and `import`: what is written is read back exactly, and other input is reported."""

import csv
import json
from datetime import UTC, date, datetime
from decimal import Decimal
from io import BytesIO, StringIO
from pathlib import Path
from uuid import UUID

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.exports import assert_read_back, exported, imported, read_table

from ringhold import Record
from ringhold.api.bulk import parquet, parquet_cells, parquet_sizes
from ringhold.api.bulk.formats import EXPORT_FORMATS, Format
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.record_fields import ExportPage, json_lines_for_terminal
from ringhold.api.bulk.rows import BadRow, ImportWarnings, NewRecord, RowError
from ringhold.api.client import encode_index_value

TEXTS = st.text(' a=+1,;"\n\r\t\0\\\ufeff\u2028\x85é', max_size=4)
CONTENTS = st.binary(max_size=4) | TEXTS.map(str.encode)
TYPED = st.one_of(
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False),
    st.dates(),
    st.datetimes(timezones=st.just(UTC)),
    st.uuids(),
).map(encode_index_value)
RECORDS = st.builds(
    Record,
    key=CONTENTS.filter(bool),
    value=CONTENTS,
    indexes=st.dictionaries(TEXTS.filter(bool), st.lists(CONTENTS | TYPED, min_size=1, max_size=2), max_size=2),
    ttl_s=st.none() | st.integers(1, 10**12).map(lambda ms: ms / 1000),
)


@pytest.mark.long
@given(st.lists(RECORDS, min_size=1, max_size=3))
def test_records_are_read_back_exactly(records: list[Record]) -> None:
    """Any bytes, index values of any type, and TTLs, in each format."""
    for form in EXPORT_FORMATS:
        assert_read_back(records, form)


@pytest.mark.parametrize("form", [Format.JSONL, Format.CSV])
def test_examples_of_the_guide(form: Format) -> None:
    """They are what an export writes."""
    records = [
        Record(b"user:1", b"Ada", 1, 1, {"city": [b"London"], "age": [encode_index_value(36)]}, ttl_s=59.5),
        Record(b"photo", b"\xff\xd8\xff", 1, 1),
    ]
    content = exported(records, form, 1_769_860_800_000).decode().replace("\r\n", "\n")
    assert f"\n{content}```" in (Path(__file__).parents[4] / "docs/guide/import-and-export.md").read_text()


def test_a_terminal_gets_no_control_characters() -> None:
    """The JSON has the same meaning."""
    line = json_lines_for_terminal(ExportPage([Record("\x1b\x9b\u202eé".encode(), b"", 1, 1)], 0))
    assert line.decode() == '{"key":"\\u001b\\u009b\\u202eé","value":""}\n'


def test_csv_has_no_control_characters() -> None:
    """Except for tabs and line feeds."""
    content = exported([Record(b"\x1b", b"a\tb\nc", 1, 1, {"n": ["\x9b".encode()]})], Format.CSV)
    assert content.partition(b"\r\n")[2] == b'Gw==,"a\tb\nc","{""n"":[""\\u009b""]}",,key,\r\n'


@pytest.mark.parametrize(
    "text", ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\t=1", '"=1', "\uff1d1", "a;=1", "a\n-b", "a,=1", "\udcf8\0"]
)
def test_no_cell_is_a_formula(text: str) -> None:
    """Whichever delimiter a spreadsheet expects, and also if Base64 would begin with a plus sign."""
    content = text.encode(errors="surrogateescape")
    records = [Record(content, content, 1, 1, {"n" + text.strip("\udcf8"): [content]})]
    written = exported(records, Format.CSV).decode()
    for delimiter in ",;\t":
        for row in csv.reader(StringIO(written, newline=""), delimiter=delimiter):
            assert not any(cell.lstrip(' "').startswith(("=", "+", "-", "@", "\uff1d")) for cell in row), row
    assert_read_back(records, Format.CSV)


def test_other_cells_and_earlier_exports_are_unchanged() -> None:
    """A number with a sign is no formula. Earlier releases wrote formulas and Base64 as they are."""
    records = [Record(b"-5", b'{"a": [1,-2], "b": "c=d"}', 1, 1)]
    assert exported(records, Format.CSV).endswith(b'\n-5,"{""a"": [1,-2], ""b"": ""c=d""}",,,,\r\n')
    earlier = b"key,value,indexes,ttl_s,base64\r\n=1+1,'=2,,,\r\n'k,+AA=,,,value\r\n"
    assert imported(earlier, FileLayout(Format.CSV)) == [
        NewRecord(2, b"=1+1", b"'=2", {}),
        NewRecord(3, b"'k", b"\xf8\0", {}),
    ]


def test_the_output_of_get_can_be_imported() -> None:
    """Versions are ignored, and an index may have a single value instead of a list."""
    line = b'{"key": "k", "value": "v", "version": 3, "create_version": 1, "indexes": {"n": "a"}}'
    assert imported(line, FileLayout(Format.JSONL)) == [NewRecord(1, b"k", b"v", {"n": [b"a"]})]


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"value": None}, "'value' is neither text nor"),
        ({"value": {"name": "Ada"}}, "'value' is neither text nor"),
        ({"key": {"base64": "é"}}, "'key' is not valid Base64"),
        ({"key": "\ud800"}, "lone surrogate"),
        ({"ttl": 5}, "unknown field 'ttl'"),
        ({"ttl_s": 0}, "'ttl_s' is not a number of seconds"),
        ({"ttl_s": 10**400}, "'ttl_s' is not a number of seconds"),
        ({"ttl_s": True}, "'ttl_s' is not a number of seconds"),
        ({"expires_at": "2026-01-31T12:00:00"}, "'expires_at' is not a time with a zone"),
        ({"expires_at": 5}, "'expires_at' is not a time with a zone"),
        ({"projected": True}, "leave out --field"),
        ({"indexes": ["a"]}, "'indexes' is not an object"),
        ({"indexes": {"n": [5]}}, "neither text nor an object like"),
        ({"indexes": {"n": [{"date": "soon"}]}}, "'soon' is not a date"),
        ({"indexes": {"n": [{"number": "NaN"}]}}, "not a number"),
    ],
)
def test_invalid_fields_are_bad_lines(fields: dict[str, object], problem: str) -> None:
    """Nothing is guessed."""
    (bad,) = imported(json.dumps({"key": "k", "value": "v", **fields}).encode(), FileLayout(Format.JSONL))
    assert isinstance(bad, BadRow)
    assert problem in bad.problem


def test_invalid_cells_are_bad_lines() -> None:
    """The columns after the key and the value are optional."""
    found = imported(b"key,value,ttl_s,base64\na,b,soon,\na,b,,all\na,b,,value\na,Yg==,5,value", FileLayout(Format.CSV))
    assert [each.problem if isinstance(each, BadRow) else each for each in found] == [
        "the cell 'ttl_s' is not a number like 1200.5: 'soon'",
        "the cell 'base64' can name 'key' and 'value', not 'all'",
        "'value' is not valid Base64",
        NewRecord(5, b"a", b"b", {}, 5),
    ]


def parquet_of(table: object, **options: object) -> bytes:
    pq.write_table(table, file := BytesIO(), **options)
    return file.getvalue()


def test_an_export_without_expiry_times_keeps_its_ttls() -> None:
    """Earlier releases wrote only the remaining time, in each format."""
    for form, content in (
        (Format.JSONL, b'{"key":"k","value":"v","ttl_s":5.0}\n'),
        (Format.CSV, b"key,value,indexes,ttl_s,base64\r\nk,v,,5.0,\r\n"),
        (Format.PARQUET, parquet_of(pa.table({"key": [b"k"], "value": [b"v"], "indexes": [[]], "ttl_s": [5.0]}))),
    ):
        (record,) = imported(content, FileLayout(form))
        assert (record.key, record.value, record.ttl_at(2e9)) == (b"k", b"v", 5)


def test_a_record_gets_the_time_that_it_has_left() -> None:
    """But no more than it had, whatever the clocks say."""
    (record,) = imported(
        exported([Record(b"k", b"v", 1, 1, ttl_s=60)], Format.JSONL, 100_000), FileLayout(Format.JSONL)
    )
    assert [record.ttl_at(now_s) for now_s in (0, 100, 150, 159.9999, 160, 500)] == [60, 60, 10, 0, 0, 0]


@pytest.mark.parametrize("keys", [["at"], ["in.at"], ["at", "in.at"]], ids=str)
def test_a_parquet_time_keeps_its_zone_only_in_a_key(keys: list[str]) -> None:
    """So an import meets the records that earlier releases have stored for the same rows."""
    times = pa.array([1_780_000_000_000_000_001], pa.timestamp("ns", "Europe/Berlin"))
    content = parquet_of(pa.table({"at": times, "in": pa.StructArray.from_arrays([times], ["at"])}))
    (record,) = imported(content, FileLayout(Format.PARQUET, keys))
    assert record.key.split(b"/") == [b"2026-05-28T22:26:40.000000001+02:00"] * len(keys)
    assert json.loads(record.value)["at"] == "2026-05-28T20:26:40.000000001+00:00"


def test_any_parquet_table_is_imported_as_json() -> None:
    """Types that JSON does not have become text."""
    table = pa.table(
        {
            "id": [7, None],
            "tags": [["a", "b"], []],
            "price": [Decimal("19.99"), None],
            "day": [date(2026, 1, 31), None],
            "at": [datetime(2026, 1, 31, 12, tzinfo=UTC), None],
            "exactly": pa.array([1, None], pa.timestamp("ns")),
            "uuid": pa.array([UUID(int=1).bytes, None], pa.uuid()),
            "nested": [{"photo": b"\xff", "size": float("nan")}, None],
        }
    )
    record, bad = imported(parquet_of(table), FileLayout(Format.PARQUET, ["id"], ["tags", "day"]))
    assert isinstance(record, NewRecord)
    assert (record.key, record.indexes) == (b"7", {"tags": [b"a", b"b"], "day": [b"2026-01-31"]})
    assert json.loads(record.value) == {
        "id": 7,
        "tags": ["a", "b"],
        "price": 19.99,
        "day": "2026-01-31",
        "at": "2026-01-31T12:00:00+00:00",
        "exactly": "1970-01-01T00:00:00.000000001",
        "uuid": "00000000-0000-0000-0000-000000000001",
        "nested": {"photo": {"base64": "/w=="}, "size": None},
    }
    assert isinstance(bad, BadRow)
    assert (bad.line, bad.problem) == (2, "the key field 'id' is missing")


@pytest.mark.parametrize(
    "text", ["19.90", "-0.05", "12345678901234567890123456789012345678", "0.1234567890123456789012"]
)
def test_a_parquet_decimal_keeps_its_digits_as_a_number_a_key_and_an_entry(text: str) -> None:
    content = parquet_of(pa.table({"id": [Decimal(text)]}))
    (record,) = imported(content, FileLayout(Format.PARQUET, ["id"], ["id:number"], decimal_comma=True))
    assert (record.key.decode(), record.value.decode()) == (text, f'{{"id":{text}}}')
    assert record.indexes == {"id": [encode_index_value(Decimal(text))]}
    (untyped,) = imported(content, FileLayout(Format.PARQUET, ["id"], ["id"]))
    assert "write --index id:number" in untyped.problem


def assert_at_any_depth(column: pa.Array, cell: object, **options: object) -> None:
    """The first cell of the column, and a null, are converted alike at the top and in lists, structs and maps."""
    pair = column.take([0, None])
    columns = {
        "id": [1, 2],
        "top": pair,
        "list": pa.LargeListArray.from_arrays([0, 2, 2], pair, mask=pa.array([False, True])),
        "fixed": pa.FixedSizeListArray.from_arrays(pair, 1),
        "deep": pa.MapArray.from_arrays([0, 2, 2], ["a", "b"], pa.StructArray.from_arrays([pair], ["s"])),
    }
    assert read_table(parquet_of(pa.table(columns), **options), FileLayout(Format.PARQUET, ["id"]))[0] == [
        {"id": 1, "top": cell, "list": [cell, None], "fixed": [cell], "deep": {"a": {"s": cell}, "b": {"s": None}}},
        {"id": 2, "top": None, "list": None, "fixed": [None], "deep": {}},
    ]


@pytest.mark.parametrize(
    ("value", "kind", "cell"),
    [
        (1_769_860_800_000_000_000, pa.timestamp("ns", "UTC"), "2026-01-31T12:00:00+00:00"),
        (1_769_860_800_000_000_001, pa.timestamp("ns", "Europe/Paris"), "2026-01-31T12:00:00.000000001+00:00"),
        (1_769_860_800_500, pa.timestamp("ms", "-03:30"), "2026-01-31T12:00:00.500000+00:00"),
        (0, pa.timestamp("us", "Nowhere/Town"), "1970-01-01T00:00:00+00:00"),
        (2**63 - 1, pa.timestamp("us", "Asia/Tokyo"), "+294247-01-10T04:00:54.775807+00:00"),
        (-719_163, pa.date32(), "0000-12-31"),
        (86_400_000, pa.date64(), "1970-01-02"),
        (45_000_000, pa.time32("ms"), "12:30:00"),
        (1, pa.time64("ns"), "00:00:00.000000001"),
        (90 * 10**9, pa.duration("ns"), "PT90S"),
        (-1_500, pa.duration("ms"), "-PT1.5S"),
        (19.99, pa.float32(), 19.99),
        (0.1, pa.float16(), 0.1),
        (float("nan"), pa.float32(), None),
        (float("nan"), pa.float16(), None),
        (2**64 - 1, pa.uint64(), 2**64 - 1),
        (Decimal(0), pa.decimal128(38, 18), 0),
        (Decimal("1E-8"), pa.decimal256(50, 8), 1e-8),
        ([(Decimal("1E-8"), 1)], pa.map_(pa.decimal128(9, 8), pa.int8()), {"0.00000001": 1}),
        (UUID(int=5).bytes, pa.uuid(), str(UUID(int=5))),
        (b"\xff", pa.binary(1), {"base64": "/w=="}),
        ("{}", pa.json_(), "{}"),
        ("a", pa.dictionary(pa.int8(), pa.string()), "a"),
        ([(1, "a")], pa.map_(pa.int8(), pa.string()), {"1": "a"}),
        (None, pa.null(), None),
    ],
    ids=str,
)
def test_each_parquet_type_at_any_depth(value: object, kind: pa.DataType, cell: object) -> None:
    """Times are in ISO 8601, numbers have the digits that were written, and a map is an object."""
    assert_at_any_depth(pa.array([value], kind), cell)


@pytest.mark.parametrize(
    ("number", "unit", "cell"),
    [
        (253_402_214_400, "s", "9999-12-31T00:00:00"),
        (-62_135_596_800, "s", "0001-01-01T00:00:00"),
        (1_769_860_800_123_456_789, "ns", "2026-01-31T12:00:00.123456789"),
    ],
)
def test_the_int96_times_of_spark(number: int, unit: str, cell: str) -> None:
    """They have both nanoseconds and years that 64 bits of nanoseconds can't hold."""
    column = pa.array([number], pa.timestamp(unit))
    assert_at_any_depth(column, cell, use_deprecated_int96_timestamps=True, store_schema=False)


@pytest.mark.parametrize("kind", [pa.float16(), pa.float32(), pa.float64()], ids=str)
def test_an_infinity_in_parquet_is_a_bad_line(kind: pa.DataType) -> None:
    """At any depth. Null would say that the number is missing."""
    numbers = pa.array([float("inf"), float("-inf"), None], kind)
    nested = pa.ListArray.from_arrays([0, 1, 2, 3], pa.StructArray.from_arrays([numbers], ["s"]))
    for column in (numbers, nested):
        rows, _ = read_table(parquet_of(pa.table({"id": [1, 2, 3], "x": column})), FileLayout(Format.PARQUET, ["id"]))
        assert ["column 'x' has an infinity" in row for row in rows] == [True, True, False]


def test_paths_and_repeated_names_in_parquet() -> None:
    """A path leads into a column, and no column is lost."""
    content = parquet_of(pa.table([[{"id": 1}], [2], [3]], names=["a", "n", "n"]))
    (record,) = imported(content, FileLayout(Format.PARQUET, ["a.id"], ["n_2:number"]))
    assert record == NewRecord(1, b"1", b'{"a":{"id":1},"n":2,"n_2":3}', {"n_2": [encode_index_value(3)]})


@pytest.mark.parametrize("kind", [pa.string(), pa.json_()], ids=str)
def test_one_parquet_row_that_repeats_a_large_value_is_not_expanded(kind: pa.DataType, monkeypatch) -> None:
    """The mean of its row group is small. Lists that repeat the value a few times are imported."""
    monkeypatch.setattr(parquet_sizes, "EXPANDED_BYTES_MAX", 1_000_000)

    def lists(offsets: list[int]) -> bytes:
        items = pa.array(["1" * 10_000] * 500, kind)
        return parquet_of(pa.table({"id": range(1, 501), "list": pa.ListArray.from_arrays(offsets, items)}))

    assert len(imported(lists([*range(501)]), FileLayout(Format.PARQUET, ["id"]))) == 500
    with pytest.raises(RowError, match=r"column 'list.*' unpacks to too much memory"):
        imported(lists([0] * 400 + [500] * 101), FileLayout(Format.PARQUET, ["id"]))


@pytest.mark.parametrize(("module", "limit"), [(parquet_sizes, "LIST_BYTES_MAX"), (parquet_cells, "ITEMS_MAX")])
def test_one_parquet_row_with_a_huge_list_is_refused(module: object, limit: str, monkeypatch) -> None:
    """A run of equal items takes a few bytes in the file."""
    monkeypatch.setattr(module, limit, 10_000)
    content = parquet_of(pa.table({"id": [[0] * 100_000, *[[]] * 1_000]}))
    with pytest.raises(RowError, match=r"too much memory|too many items"):
        imported(content, FileLayout(Format.PARQUET, ["id"]))


@pytest.mark.parametrize(
    ("kind", "column", "plain", "annotated"),
    [
        # In Thrift's compact form, the name of a column is followed by its annotation, and by 0 at the end.
        ("INTERVAL", pa.array([bytes(12)], pa.binary(12)), b"\x04span\0", b"\x04span\x25\x2a\0"),
        ("VARIANT", [{"metadata": b"", "value": b""}], b"\x04span\x15\x04\0", b"\x04span\x15\x04\x5c\x0c\x20\0\0\0"),
    ],
    ids=["INTERVAL", "VARIANT"],
)
def test_parquet_types_that_arrive_as_their_encoding_are_refused(kind, column, plain, annotated) -> None:
    """pyarrow can't write them, so the schema is changed here. The same bytes without such a type are imported."""
    content, layout = (
        parquet_of(pa.table({"id": [1], "span": column}), store_schema=False),
        FileLayout(Format.PARQUET, ["id"]),
    )
    assert len(imported(content, layout)) == 1
    footer_size = int.from_bytes(content[-8:-4], "little") + len(annotated) - len(plain)
    changed = content[:-8].replace(plain, annotated, 1) + footer_size.to_bytes(4, "little") + b"PAR1"
    with pytest.raises(RowError, match=f"the column 'span' has the type {kind}"):
        imported(changed, layout)


def test_parquet_columns_are_checked_first() -> None:
    """A missing or ambiguous column is reported before any row."""
    with pytest.raises(RowError, match=r"no field 'key'; its fields are 'id'; .* add --key"):
        imported(parquet_of(pa.table({"id": [1]})), FileLayout(Format.PARQUET))
    with pytest.raises(RowError, match="two fields named 'id'"):
        imported(parquet_of(pa.table([[1], [2]], names=["id", "id"])), FileLayout(Format.PARQUET, ["id"]))


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"use_dictionary": False, "column_encoding": {"text": "DELTA_BYTE_ARRAY"}}])
def test_a_repeated_parquet_value_is_not_expanded_for_many_rows_at_once(options, monkeypatch) -> None:
    """The file stores it once, so its size says nothing about the memory that its rows need."""
    monkeypatch.setattr(parquet_sizes, "EXPANDED_BYTES_MAX", 1_000_000)
    content = BytesIO()
    pq.write_table(pa.table({"text": ["x" * 100_000] * 256}), content, compression="zstd", **options)
    before = pa.total_allocated_bytes()
    held = [
        pa.total_allocated_bytes() - before
        for _ in parquet.parquet_rows(content, FileLayout(Format.PARQUET, ["text"]), ImportWarnings(print))
    ]
    assert len(held) == 256
    assert max(held) < 8_000_000


@pytest.mark.parametrize("cells", [["x" * 2_000_000, *"abc"], [[0] * 200_000]], ids=["compressed", "many items"])
def test_a_parquet_row_group_that_unpacks_to_too_much_is_refused(cells, monkeypatch) -> None:
    """Its sizes are checked before it is read."""
    monkeypatch.setattr(parquet_sizes, "EXPANDED_BYTES_MAX", 1_000_000)
    content = BytesIO()
    pq.write_table(pa.table({"id": cells}), content, compression="zstd")
    with pytest.raises(RowError, match=r"from row 1 on, column 'id.*' unpacks to too much memory"):
        imported(content.getvalue(), FileLayout(Format.PARQUET, ["id"]))


def test_damaged_parquet_is_reported() -> None:
    """A file that is cut is refused. A changed byte in a page is detected by its checksum."""
    content = exported([Record(b"k%d" % number, b"%d" % number**9, 1, 1) for number in range(200)], Format.PARQUET)
    middle = pq.ParquetFile(BytesIO(content)).metadata.row_group(0).column(1).data_page_offset + 500
    changed = content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]
    for damaged in (b"", b"key,value\n", content[:-1], content[: len(content) // 2], changed):
        with pytest.raises(RowError, match="can't be read as Parquet"):
            imported(damaged, FileLayout(Format.PARQUET))
