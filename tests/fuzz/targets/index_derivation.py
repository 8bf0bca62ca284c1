"""The definitions of indexes, and the values from which their entries are derived."""

import json
from contextlib import suppress

from fuzz.choices import Choices

from ringhold.api._internal.indexes.index_definitions import IndexDefinition
from ringhold.api._internal.indexes.index_derivation import ENTRIES_MAX, VALUE_BYTES_MAX, Deriver, NotIndexable
from ringhold.api.errors import InvalidRequest
from ringhold.node.statemachine.encoding import encode_derived, is_valid_derived

FIELDS = ("a", "b", "b.c", "n:number", "t:datetime", "d:date", "u:uuid", "a:number")
SAMPLE = {
    "a": "text",
    "b": [{"c": [1, True]}, {"c": -2.5}],
    "n": "19.90",
    "t": "2026-01-31T12:00:00+01:00",
    "d": "2026-01-31",
    "u": "12345678-1234-1234-1234-123456789abc",
}


def check(data: bytes) -> None:
    """A value is refused, or has entries that replicas accept. Only one that Python reads as an object has any."""
    choices = Choices(data)
    fields = [
        choices.text() if choices.byte() % 8 == 7 else choices.pick(FIELDS) for _ in range(1 + choices.byte() % 3)
    ]
    with suppress(InvalidRequest, NotIndexable):
        deriver = Deriver([IndexDefinition.parse("i", b"", fields)])
        entries = deriver.entries(b"k", value := choices.json_text(SAMPLE))
        assert is_valid_derived(encode_derived(entries))
        assert len(set(entries)) == len(entries) <= ENTRIES_MAX
        assert all(len(each) <= VALUE_BYTES_MAX for _, each in entries)
        assert not entries or isinstance(json.loads(value, parse_int=str), dict)
