"""Which records a partial index has. That is stored (P15), so the outcomes here must never change."""

import pytest

from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable

FIELDS = {
    "missing": "",
    "null": "null",
    "false": "false",
    "0": "0",
    "1.0": "1.0",
    "NaN": "NaN",
    "text 1": '"1"',
    "A": '"A"',
    "day": '"2026-01-31"',
    "time": '"2026-02-01T00:30+01:00"',
    "[]": "[]",
    "list": '[0, 2, null, "a"]',
    "objects": '[{"x": 1}, {"y": 2}]',
}
"""The field `f` of each record, by a name for the table below."""


def has_entry(filter_text, value):
    return bool(Deriver([IndexDefinition.parse("i", b"", ["a"], filter_text=filter_text)]).entries(b"k", value))


@pytest.mark.parametrize(
    ("filter_text", "members"),
    [
        ('{"f": null}', "missing, null, list"),
        ('{"f": false}', "false"),
        ('{"f": 1}', "1.0"),
        ('{"f": []}', "[]"),
        ('{"f": {"$exists": false}}', "missing"),
        ('{"f": {"$nin": [null, 0, "A", "1", []]}}', "false, 1.0, NaN, day, time, objects"),
        ('{"f": {"$gt": 0, "$lt": 1}}', "list"),
        ('{"f": {"$elemMatch": {"$gt": 0, "$lt": 1}}}', ""),
        ('{"f": {"$gte": {"$numberDecimal": "1"}}}', "1.0, text 1, list"),
        ('{"f": {"$date": "2026-01-31"}}', "day, time"),
        ('{"f": {"$gt": {"$date": "2026-01-31T00:00Z"}}}', "time"),
        ('{"f": {"$caseless": "a"}}', "A, list"),
        ('{"f": {"$prefix": "2026-02"}}', "time"),
        ('{"f": {"$all": [0, "a"]}}', "list"),
        ('{"f.x": 1, "f.y": 2}', "objects"),
        ('{"$or": [{"f.1": 2}, {"f": {"$lte": "1"}}]}', "text 1, list"),
    ],
)
def test_the_records_of_a_filter_never_change(filter_text, members):
    values = {name: f'{{"a": 1, "f": {text}}}' if text else '{"a": 1}' for name, text in FIELDS.items()}
    assert ", ".join(name for name, value in values.items() if has_entry(filter_text, value.encode())) == members


@pytest.mark.parametrize("value", [b'{"a": {}}', b'{"f": 1,', b'{"f": 1, "a": %b%b}' % (b"[" * 70, b"]" * 70)])
def test_a_record_outside_of_the_filter_is_never_refused(value):
    """What is no JSON object matches no filter. An index without a filter on the same key still refuses it."""
    assert not has_entry('{"f": 1}', value)
    both = [
        IndexDefinition.parse("partial", b"", ["a"], filter_text='{"f": 1}'),
        IndexDefinition.parse("all", b"", ["a"]),
    ]
    with pytest.raises(NotIndexable, match="index 'all'"):
        Deriver(both).entries(b"k", value)
