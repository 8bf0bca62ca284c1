"""What an import says about a file of mongoexport. The values have the forms that mongoexport 100.13 writes."""

import json
from io import BytesIO
from typing import Any

import pytest

from ringhold.api.bulk import FileLayout, Format
from ringhold.api.bulk.field_spellings import ROWS_EXAMINED_MAX
from ringhold.api.bulk.importing import records_of
from ringhold.api.bulk.rows import ImportWarnings
from ringhold.core.language.filters.parsing import parse_filter

DATE = {"$date": "2026-03-01T10:00:00Z"}
EARLY_DATE = {"$date": {"$numberLong": "-305164800000"}}
ABOVE_FIVE = {"$gt": {"$numberDecimal": "5"}}


def messages_for(values: list[Any]) -> tuple[list[str], list[str]]:
    """The notes and the warnings for rows that have these values in the field `a`."""
    notes, warnings = [], []
    text = "".join(json.dumps({"_id": number, "a": value}) + "\n" for number, value in enumerate(values))
    layout = FileLayout(Format.JSON, ["_id"])
    list(records_of(BytesIO(text.encode()), layout, ImportWarnings(warnings.append, notes.append)))
    return notes, warnings


@pytest.mark.parametrize(
    ("value", "path", "condition"),
    [
        ({"$oid": "65a100000000000000000001"}, "a.$oid", "65a100000000000000000001"),
        (DATE, "a.$date", {"$gt": {"$date": "2026-01-31T12:00:00Z"}}),
        (EARLY_DATE, "a.$date.$numberLong", {"$lt": {"$numberDecimal": "0"}}),
        ({"$numberDecimal": "19.90"}, "a.$numberDecimal", ABOVE_FIVE),
        ({"$numberLong": "9007199254740993"}, "a.$numberLong", ABOVE_FIVE),
        ({"$numberInt": "10"}, "a.$numberInt", ABOVE_FIVE),
        ({"$numberDouble": "10.5"}, "a.$numberDouble", ABOVE_FIVE),
        ({"$binary": {"base64": "ABEi", "subType": "00"}}, "a.$binary.base64", "ABEi"),
        ({"$timestamp": {"t": 1, "i": 2}}, "a.$timestamp.t", 1),
        ([{"b": 1}, {"net.price": {"$numberDecimal": "9.95"}}], r"a.net\.price.$numberDecimal", ABOVE_FIVE),
    ],
)
def test_the_note_names_a_path_that_matches(value: Any, path: str, condition: Any) -> None:
    """A filter on that path finds the stored row, with the kind of operand that the note shows."""
    notes, warnings = messages_for([value, None])
    assert notes[-1].startswith(f"  {path}: ")
    assert warnings == []
    assert parse_filter(json.dumps({path: condition})).matches(json.dumps({"a": value}).encode())


@pytest.mark.parametrize("others", [1, ROWS_EXAMINED_MAX + 1])
@pytest.mark.parametrize(("usual", "rare"), [(DATE, EARLY_DATE), (5, {"$numberLong": "7"})])
def test_a_field_with_several_forms_has_a_warning(usual: Any, rare: Any, others: int) -> None:
    """Also if the second form first occurs late in the file."""
    _, (warning,) = messages_for([usual] * others + [rare])
    assert warning.startswith("the values of a have several forms")


def test_other_objects_have_no_note() -> None:
    """Neither an unknown name with a dollar sign nor a string that looks like a wrapper is Extended JSON."""
    assert messages_for([{"$ref": "users"}, {**DATE, "by": "Ann"}, json.dumps(DATE), 5, "$5"]) == ([], [])
