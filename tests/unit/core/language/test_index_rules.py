"""The two versions of the rules of declared indexes, the texts of fields, and JSON as Python writes it."""

import json
from codecs import BOM_UTF8
from datetime import UTC, datetime, timedelta
from math import inf, nan
from zoneinfo import ZoneInfo

import pytest
from fuzz.targets.index_derivation import check_masking
from hypothesis import given
from hypothesis import strategies as st
from simulation.checkers.index_model import rows_of

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.documents import json_texts
from ringhold.core.language.documents.merge_patch import Patcher
from ringhold.core.language.indexes.field_values import ENTRIES_MAX
from ringhold.core.language.indexes.index_definitions import IndexDefinition, why_outdated
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.index_fields import IndexField, split_field_list
from ringhold.core.language.indexes.index_values import decode_index_value
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.core.language.values.paths import escaped_name
from ringhold.node.control.indexes.requested import new_definition

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
REFUSED = None
BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
TEXTS = st.lists(st.sampled_from(["NaN", "nan", "\0", "\\", '"', "u0000", "\ud83d", "x\ude00", "😀"])).map("".join)


def values(fields, value, rules=2):
    text = value if isinstance(value, bytes) else json.dumps(value).encode()
    try:
        entries = Deriver([IndexDefinition.parse("i", b"", fields, rules=rules)]).entries(b"k", text)
    except NotIndexable:
        return REFUSED
    return [decode_index_value(each) for _, each in entries]


@pytest.mark.parametrize(
    ("fields", "value", "first", "latest"),
    [
        ("a", {"a": "NaN", "b": nan}, [], ["NaN"]),
        ("a", {"a": [nan, inf, -inf, "\0inf"]}, [], [inf, -inf, "\0inf"]),
        ("a", {"a": "\ud83d", "\ude00": 1}, [], [b"\xed\xa0\xbd"]),
        ("a", BOM_UTF8 + b' {"a": 1}', [], [1]),
        ("a", BOM_UTF8 + b'{"a":' * 99, [], REFUSED),
        ("a", b'{"a": 1,}', [], REFUSED),
        ("a", b'{"a": 1, NaN: 1}', [], REFUSED),
        ("a", b'{"a": 1, "b": "\xe4"}', [], REFUSED),
        ("a", '{"a": 1}'.encode("utf-16"), [], REFUSED),
        ("a", b"[1,", [], []),
        ("a.x a.y", {"a": [{"x": 1, "y": 2}, {"x": 3}]}, [(1, 2), (1, None), (3, 2), (3, None)], [(1, 2), (3, None)]),
        ("a.x a.y", {"a": [{"x": n, "y": n} for n in range(12)]}, REFUSED, [(n, n) for n in range(12)]),
        ("a.x a.y", {"a": {"x": [*range(12)], "y": [*range(84)]}}, REFUSED, REFUSED),
        ("b a.x a.y", {"a": {"x": [*range(12)], "y": [*range(84)]}}, [], []),
        ("b a.x", {"b": 1, "a": [{"x": 2}, {"x": []}]}, [(1, 2)], [(1, 2), (1, None)]),
        ("a:datetime", {"a": ["2026-01-31T13:30:00.0+0130", "2026-01-31 12:00:00+00"]}, REFUSED, [NOON]),
        ("a:datetime", {"a": "2026-01-31T12:00:00"}, REFUSED, REFUSED),
        ("a:number", {"a": [" 1", ".5", "NaN", "-Infinity"]}, REFUSED, [1, 0.5, -inf]),
    ],
)
def test_each_version_of_the_rules_keeps_its_entries(fields, value, first, latest):
    """Those of the first are what 0.2.0 has stored."""
    assert [values(fields.split(), value, rules) for rules in (1, 2)] == [first, latest]


@pytest.mark.parametrize("value", [{}, {"a": {}}, {"a": {"x": [1, 2]}}, {"a": [{"x": [1, 2], "y": [1, 2]}]}])
def test_equal_defaults_of_two_fields_are_two_arrays(value):
    """A record that lacks them has the entries of one that has them."""
    assert values(["a.x:default=[1,2]", "a.y:default=[1,2]"], value) == [(1, 1), (1, 2), (2, 1), (2, 2)]


def test_indexes_of_both_versions_cover_one_record():
    """Only the older one is outdated."""
    both = [IndexDefinition.parse(str(rules), b"", ["a.x", "a.y"], rules=rules) for rules in (1, 2)]
    assert [name for name, _ in Deriver(both).entries(b"k", b'{"a": {"x": 1, "y": NaN}}')] == ["2"]
    assert [len(why_outdated(each)) for each in both] == [2, 0]


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ("a:default=1", {}, [1]),
        ("a:default=1", {"a": None}, []),
        ('a:default=["x:was=y",","]', {"y": 1}, ["x:was=y", ","]),
        ("a:number:was=b:was=c:default=1", {"c": 3, "b": "2"}, [2]),
        ("a.b:default=1", {}, [1]),
        ("a.b:a.default=null:default=1", {}, []),
        ('a.b:a.default={"b":2}:default=1', {}, [2]),
        ("a.b.c:a.was=x:a.b.was=y:was=z", {"x": [{"b": {"z": 1}}, {"y": {"c": 2}}]}, [1, 2]),
        (r"a\.b.c\:d", {"a.b": {"c:d": 1}, "a": {"b": {"c:d": 2}}}, [1]),
        ("a:datetime:zone=-03:30:was=b", {"b": ["2026-01-31 08:30", "2026-01-31T12:00Z"]}, [NOON]),
        (f"a:datetime:zone={BERLIN}", {"a": "2026-01-31T13:00:00"}, [NOON]),
    ],
)
def test_the_options_of_a_field(field, value, expected):
    """Its text stays the same in the catalog, and in a list of the console."""
    assert values([field], value) == expected
    assert str(IndexField.parse(field)) == field
    assert split_field_list(f"{field}, {field}", 4) == [field, field]


@pytest.mark.parametrize(
    ("field", "message"),
    [
        *((path, "would find nothing") for path in ("$.a", "items[0]", "items[*].a", "a.*", "a[].b", "$['a']")),
        ("a:default=new", "with its quotes"),
        ("a:default=" + "[" * 1_000, "a default is JSON"),
        ("a:default=1:default=2", "two defaults"),
        ("a.b:date:a.default=null:default=1", "a default does not fit"),
        ("a:default={}", "a default does not fit"),
        ("a:number:defualt=1", "no option"),
        ("a:was=b.c", "one name"),
        ("a.b:c.was=d", "no object on the path"),
        ("a:zone=UTC", "after :datetime"),
        ("a:datetime:zone=Berlin", "a name such as Europe/Berlin"),
        ("a\\", "is invalid"),
    ],
)
def test_a_wrong_field_is_refused_for_a_new_index(field, message):
    """The message says what to write."""
    with pytest.raises(InvalidRequest, match=message):
        new_definition(indexes_pb2.IndexDefinition(name="i", fields=[field]))


@pytest.mark.long
@given(st.text("a.:[]0$*", min_size=1, max_size=6))
def test_an_escaped_name_finds_its_member(name):
    """Also one that looks like JSONPath."""
    IndexField.parse(escaped_name(name)).check_notation()
    assert values([escaped_name(name)], {name: 1}) == [1]


LEAVES = st.sampled_from([None, 1, 2, "x", nan, inf, [], [1, 2], [[3], []]])


def holding(**members):
    one = st.fixed_dictionaries({}, optional=members)
    return one | st.lists(one | LEAVES, max_size=3)


@pytest.mark.long
@given(
    st.fixed_dictionaries({"a": holding(x=LEAVES, y=LEAVES, b=holding(x=LEAVES, y=LEAVES)), "c": LEAVES}),
    st.lists(
        st.sampled_from(["a.x", "a.y", "a.b", "a.b.x", "a.b.y", "c", "a.z:was=w:default=7"]),
        min_size=1,
        max_size=4,
        unique=True,
    ),
)
def test_the_entries_are_those_of_the_unwound_document(document, fields):
    """The fields may be in any order, and share arrays at any depth."""
    rows = rows_of(document, tuple(fields))
    found = values(fields, document)
    if rows is None or len(set(rows)) > ENTRIES_MAX:
        assert found is REFUSED
    else:
        assert len(found) == len(set(rows))
        assert set(found) == {row if len(row) > 1 else row[0] for row in rows}


@pytest.mark.long
@given(
    st.dictionaries(TEXTS, TEXTS | st.floats(), max_size=3), st.integers(0, 40), st.sampled_from([b"", b"NaN", b"\\"])
)
def test_what_python_writes_is_read_and_patched_without_loss(document, at, typo):
    """After a typo, nodes and Python agree on whether it is still JSON."""
    text = json.dumps(document, separators=(",", ":")).encode()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_texts, "PIECE_BYTES", 1 + at % 7)
        check_masking(text)
        check_masking(text[:at] + typo + text[at + 1 :])
    patched = Patcher().patched(BOM_UTF8 + text, rb'{"m": "\u0000nan"}', {"s\0": "1"})
    assert json.dumps(json.loads(patched)) == json.dumps(document | {"m": "\0nan", "s\0": 1})


@pytest.mark.long
@pytest.mark.ci_variants(
    "Europe/Berlin-CET-1CEST,M3.5.0,M10.5.0/3", "Australia/Lord_Howe-<+1030>-10:30<+11>-11,M10.1.0,M4.1.0"
)
@pytest.mark.parametrize(
    ("name", "rule"),
    [
        ("Europe/Berlin", BERLIN),
        ("America/St_Johns", "NST3:30NDT,M3.2.0,M11.1.0"),
        ("Australia/Lord_Howe", "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0"),
        ("Europe/Dublin", "IST-1GMT0,M10.5.0,M3.5.0/1"),
        ("America/Nuuk", "<-02>2<-01>,M3.5.0/-1,M10.5.0/0"),
    ],
)
def test_the_rule_of_a_zone_agrees_with_the_database(name, rule):
    """For each half hour of a year, also those that occur twice or never."""
    zone = TimeZone.parse(rule)
    first = datetime(2024, 1, 1, tzinfo=ZoneInfo(name))
    for moment in (first + timedelta(minutes=30 * count) for count in range(366 * 48)):
        assert zone.localized(moment.replace(tzinfo=None)).utcoffset() == moment.utcoffset()


@pytest.mark.parametrize(
    ("fields", "a", "second", "third"),
    [
        ("a.0", [5, 6], [], [5]),
        ("a.0", {"0": 5}, [5], [5]),
        ("a.0", [{"x": 1}], [], REFUSED),
        ("a.00", [5], [], []),
        ("a.0:was=x", [5, {"x": 6}], [6], [6]),
        ("a.2:default=9", [5], [], [9]),
        ("b a.1", [{"x": 1}, 6], [(1, None)], [(1, 6)]),
        ("b a.1", [], [(1, None)], [(1, None)]),
        ("a.0.1 a.0.0", [[5, 6], [7, 8]], [], [(6, 5)]),
        ("a.0.x a.x", [{"x": 5}, {"x": 6}], [], [(5, 5), (5, 6)]),
        ("a.0.x", [{"x": 5}, {"0": {"x": 6}}], [6], [6, 5]),
        ("a.x a.0", [{"0": 5, "x": 1}, {"0": 6, "x": 2}], [(1, 5), (2, 6)], [(1, 5), (2, 6)]),
    ],
)
def test_only_the_third_rules_read_positions(fields, a, second, third):
    """A member whose name is a number keeps its entries."""
    assert [values(fields.split(), {"a": a, "b": 1}, rules) for rules in (2, 3)] == [second, third]
