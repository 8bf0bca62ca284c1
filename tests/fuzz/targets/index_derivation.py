"""The definitions of indexes, and the values from which their entries are derived."""

import json
from codecs import BOM_UTF8
from contextlib import suppress
from dataclasses import replace

from fuzz.choices import Choices

from ringhold import decode_index_value
from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.json_texts import BrokenJson, is_too_deep, masked, unmasked
from ringhold.core.language.indexes.field_values import ENTRIES_MAX
from ringhold.core.language.indexes.index_definitions import (
    FIELDS_MAX,
    FIRST_RULES,
    POSITION_RULES,
    SIGNED_RULES,
    IndexDefinition,
)
from ringhold.core.language.indexes.index_derivation import VALUE_BYTES_MAX, Deriver, NotIndexable, check_defaults
from ringhold.core.language.indexes.index_fields import split_field_list
from ringhold.core.language.indexes.index_values import without_directions
from ringhold.core.language.slicing import finished
from ringhold.node.state.statemachine.encoding import encode_derived, is_valid_derived

FIELDS = (
    "a",
    "b",
    "b.c",
    "n:number",
    "t:datetime",
    "d:date",
    "u:uuid",
    "a:number",
    "b.d:was=c:default=[1,2]",
    'x.c:x.was=y:x.default={"c":1}',
    r"a\.b",
    "t:datetime:zone=CET-1CEST,M3.5.0,M10.5.0/3",
    "b.0.c.1",
    "b.1.c:default=0",
)
PARTIAL = IndexDefinition.parse("i", b"", ["a:caseless", "b.c"], filter_text='{"u": {"$ne": {"$caseless": "É"}}}')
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
    value = choices.json_text(SAMPLE)
    check_masking(value)
    check_partial(value)
    check_directions(fields, value, len(data))
    decode_index_value(b"\xfe" + data)
    with suppress(InvalidRequest, NotIndexable):
        definition = IndexDefinition.parse("i", b"", fields, rules=POSITION_RULES)
        assert IndexDefinition.parse("i", b"", map(str, definition.fields), rules=POSITION_RULES) == definition
        split_field_list(",".join(fields), FIELDS_MAX)
        check_defaults(definition)
        entries = entries_of(definition, value)
        assert is_valid_derived(encode_derived(entries))
        assert len(set(entries)) == len(entries) <= ENTRIES_MAX
        assert all(len(each) <= VALUE_BYTES_MAX for _, each in entries)
        assert not entries or isinstance(json.loads(value, parse_int=str), dict)
        entries_of(replace(definition, rules=FIRST_RULES), value)


def entries_of(definition: IndexDefinition, value: bytes) -> list[tuple[str, bytes]]:
    """The direct path agrees with the general one. Raises NotIndexable."""
    deriver = Deriver([definition])
    direct = deriver.on_key(b"k").direct.entries(value)
    try:
        entries = deriver.entries(b"k", value)
    except NotIndexable:
        assert direct is None
        raise
    assert direct in (None, entries)
    return entries


def check_directions(fields: list[str], value: bytes, bits: int) -> None:
    """Signs survive the catalog, and change only how the entries are encoded."""
    signed = ["+-"[bits >> place & 1] + each for place, each in enumerate(fields)]
    with suppress(InvalidRequest, NotIndexable):
        definition = IndexDefinition.parse("i", b"", signed, rules=SIGNED_RULES)
        assert IndexDefinition.parse("i", b"", definition.field_texts, rules=SIGNED_RULES) == definition
        entries = entries_of(definition, value)
        assert is_valid_derived(encode_derived(entries))
        ascending = Deriver([replace(definition, descending=frozenset())]).entries(b"k", value)
        assert [(name, without_directions(each)) for name, each in entries] == ascending


def check_partial(value: bytes) -> None:
    """A partial index treats a record that matches as one without a filter does, and ignores all others."""

    def outcome(definition: IndexDefinition) -> object:
        try:
            return entries_of(definition, value)
        except NotIndexable as error:
            return str(error)

    assert PARTIAL.filter is not None
    assert outcome(PARTIAL) == (outcome(replace(PARTIAL, filter=None)) if PARTIAL.filter.matches(value) else [])


def check_masking(value: bytes) -> None:
    """Nodes read exactly the UTF-8 that Python reads, and masking loses nothing."""
    if is_too_deep(value):
        return
    try:
        json.loads(value.decode("utf-8-sig"), parse_int=str)
        expected = value.removeprefix(BOM_UTF8)
    except ValueError:
        expected = None
    try:
        found = unmasked(finished(masked(value)))
    except BrokenJson:
        found = None
    assert found == expected
