"""What the console makes of JSON: its table, its indented view, and the way through its form."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetResponse
from ringhold.core.language.documents.json_layout import readable_json
from ringhold.core.language.slicing import finished
from ringhold.node.server.console.record_table import COLUMNS_MAX, record_table
from ringhold.node.server.console.value_display import Notation, editable_value, edited_value, shown_value, typed_value

DELICATE = r'{"z":12345678901234567890123,"a":1.50,"a":-0.0E+0,"n":[NaN,-Infinity],"s":"\u00e9\ud83d\/, :","e":{}}'
DOCUMENTS = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(',:"\\ {[\nä\0'),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(',:"\\ '), inner, max_size=3),
    max_leaves=8,
).map(lambda document: {"": document})


def table_of(*values: bytes, chosen=()):
    table = finished(record_table([(b"k", GetResponse(value=value)) for value in values], chosen))
    rows = [row.cells and [cell and cell.text for cell in row.cells] for row in table.rows]
    return [column.text for column in table.columns], rows


def saved(notation: Notation, text: str) -> bytes:
    return finished(edited_value(notation, typed_value(notation, text.replace("\n", "\r\n"))))


@pytest.mark.long
@given(DOCUMENTS, st.sampled_from([(",", ":"), (", ", ": ")]))
def test_json_is_indented_as_python_does_it(document, separators) -> None:
    """In the view and in the form, which stores the same bytes again."""
    value, expected = json.dumps(document, separators=separators).encode(), json.dumps(document, indent=2)
    assert "".join(text for _, text in finished(shown_value(value)).parts) == expected
    notation, text = finished(editable_value(value))
    assert (text, saved(notation, text)) == (expected, value)


def test_an_edit_of_indented_json_changes_only_what_was_typed() -> None:
    """Large numbers, digits, repeated names, NaN, escapes and the order stay."""
    notation, text = finished(editable_value(DELICATE.encode()))
    assert text.count("\n") == 10
    assert saved(notation, text.replace('"z"', '"y"')) == DELICATE.replace('"z"', '"y"').encode()


def test_text_that_is_not_json_keeps_its_white_space() -> None:
    """Without it, two numbers would become one."""
    assert saved(Notation.COMPACT, "[1 2]") == b"[1 2]"


def test_cells_have_the_stored_digits_and_tell_types_apart() -> None:
    """A missing field is not null, and a value that is no object has no cells."""
    values = DELICATE.encode(), b'\xef\xbb\xbf{"a": "1", "z": null, "s": "", "\\u0000\\n": "\\u0000"}', b"[1]", b'{"a":'
    assert table_of(*values) == (
        ["z", "a", "n", "s", "e", r"\u0000\n"],
        [
            ["12345678901234567890123", "-0.0E+0", "[NaN,-Infinity]", r"é\ud83d/, :", "{}", None],
            ["null", '"1"', None, '""', None, r"\x00"],
            None,
            None,
        ],
    )


def test_the_most_frequent_fields_get_the_columns() -> None:
    """Also where they come late in a wide object. Others can be chosen."""
    wide = json.dumps({f"f{number}": number for number in range(100)}).encode()
    columns, rows = table_of(wide, b'{"f99": 1}', b'{"f99": 2}')
    assert (len(columns), columns[-1], [row[-1] for row in rows]) == (COLUMNS_MAX, "f99", ["99", "1", "2"])
    assert table_of(wide, chosen=["f80", "x"]) == (["f80", "x"], [["80", None]])


def test_a_column_is_a_path() -> None:
    """It leads through objects and arrays, and a dot within a name is written as the heading shows it."""
    value = b'{"a": {"b": 1.50}, "a.b": 2, "items": [ {"n": NaN}, 3, {}, {"n": "x"} ], "laps": [[7], 8], "none": [ ]}'
    chosen = ["a.b", r"a\.b", "items.n", "items.3.n", "laps.0.0", "laps.2", "a.b.c", "none.n"]
    assert table_of(value, chosen=chosen) == (chosen, [["1.50", "2", '[NaN, "x"]', "x", "7", None, None, None]])
    assert table_of(value)[0][:2] == ["a", r"a\.b"]


@pytest.mark.long
def test_a_column_reaches_the_end_of_a_long_array() -> None:
    """That is read in pieces."""
    value = json.dumps({"a": [*range(30_000), {"b": 1}]}).encode()
    assert table_of(value, chosen=["a.29999", "a.b"])[1] == [["29999", "[1]"]]


@pytest.mark.parametrize("shift", range(12))
def test_a_long_string_is_cut_between_its_escapes(shift: int) -> None:
    """Wherever the limit falls."""
    _, [[cell]] = table_of(json.dumps({"s": "x" * shift + "😀" * 200}).encode())
    assert cell == "x" * shift + "😀" * (80 - shift) + "…"


@pytest.mark.long
@pytest.mark.parametrize("element", ["1", "[]", "NaN", '"\\u202e"'])
def test_a_large_value_is_shown_in_part(element: str) -> None:
    """Its beginning is still indented."""
    value = b'{"a":[%b]}' % b",".join([element.encode()] * (MIB // (len(element) + 1) - 8))
    shown = finished(shown_value(value))
    assert (shown.kind, shown.is_whole, sum(len(text) for _, text in shown.parts)) == ("JSON", False, 64 * KIB)


@pytest.mark.parametrize("shift", range(4))
def test_a_long_string_is_masked_in_parts(shift: int) -> None:
    """No cut divides a pair of surrogates."""
    unit, masked_unit = rb"\ud83d\ude00\ude00\ud83d", rb"\ud83d\ude00\u0000de00\u0000d83d"
    start = b'["' + b"x" * 6 * shift
    assert finished(readable_json(start + unit * 9_000 + b'"]')) == start + masked_unit * 9_000 + b'"]'
    assert len(list(readable_json(start + unit * 9_000 + b'"]'))) > 5
