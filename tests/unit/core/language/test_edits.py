"""The edits of a patch, from the arguments of a client to the new value.

tests/external/mongodb compares them with MongoDB.
"""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import pytest

from ringhold import Conflict, InvalidRequest, Patch
from ringhold.api.client._core.record_changes import patched_value
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edits import Edit, EditKind, edits_in
from ringhold.core.language.documents.merge_patch import NotPatchable, Patcher
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.time_zones import TimeZone

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


def field_after(stored: str | None, name: str, operand: object) -> str | None:
    """The JSON of the field `f` before and after an edit. None if it is missing."""
    value = b"{}" if stored is None else b'{"f":%b}' % stored.encode()
    result = patched_value(value, Patch("k", **{name: {"f": operand}})).decode()
    return None if result == "{}" else result.removeprefix('{"f":').removesuffix("}")


@pytest.mark.parametrize(
    ("stored", "name", "operand", "expected"),
    [
        ("[1.10, 2]", "append", [2, [3]], "[1.10, 2,2,[3]]"),
        ("[ ]", "append", ["a"], '["a"]'),
        (None, "append", [], "[]"),
        ("[1,1]", "add_missing", [1.0, True, "1", None, None], '[1,1,true,"1",null]'),
        ('[{"a":1,"b":[1e2]}]', "add_missing", [{"b": [100], "a": 1}], '[{"a":1,"b":[1e2]}]'),
        (r'["\u00fc"]', "add_missing", {"ü", "b", "a"}, r'["\u00fc","a","b"]'),
        ("[9007199254740993]", "add_missing", [9007199254740992], "[9007199254740993,9007199254740992]"),
        ("[1, 2.50, 1.0, [1], true, -0.0]", "remove", [1, 0], "[2.50,[1],true]"),
        (None, "remove", [1], None),
        ('[1, 7, "9", [8], {"a": 9}]', "remove_where", {"$gt": 5}, '[1,"9",{"a": 9}]'),
        ('[{"n":0,"m":1}, {"n":1}, {}, 0]', "remove_where", {"$or": [{"n": 0}, {"n": None}]}, '[{"n":1},0]'),
        ('["1.50", "2", 1.5]', "remove_where", {"$eq": Decimal("1.5")}, '["2"]'),
        (None, "remove_where", {}, None),
        ('"0.10"', "add", Decimal("0.20"), '"0.30"'),
        ('"19.99"', "add", -20, '"-0.01"'),
        (None, "add", "1.50", '"1.50"'),
        ("1", "add", "1.50", "2.50"),
        ("1.0", "minimum", 1, "1.0"),
        ("10", "minimum", 9.5, "9.5"),
        ('"10.00"', "minimum", Decimal("9.50"), '"9.50"'),
        ('"9.50"', "maximum", 10, '"10"'),
        ("9.5", "maximum", Decimal("10.0"), "10.0"),
        (None, "maximum", Decimal("10.0"), '"10.0"'),
        ('"10"', "maximum", "9", '"10"'),
        ('"20.90"', "minimum", "100.00", '"20.90"'),
        ("120", "minimum", "100.00", "100.00"),
        ('"1999"', "maximum", "1e02", '"1e02"'),
        ('"1E20"', "maximum", "2000", '"2000"'),
        ('"1999"', "maximum", "1E+2", '"1999"'),
        ("1999", "maximum", "1e02", "1999"),
        ('["0001-01-01T00:00:00+01:00"]', "remove", [datetime.fromisoformat("0001-01-01T00:00+01:00")], "[]"),
        ('"10a"', "maximum", "9", '"9"'),
        ("[]", "add_missing", [NOON, NOON], '["2026-01-31T12:00:00Z"]'),
        ('[{"p":1.5},{"p":["2"]},2]', "remove", [{"p": Decimal("1.50")}, {"p": [Decimal(2)]}], "[2]"),
        ('["2026-01-31T12:00:00","NaN",1]', "remove", [NOON.replace(tzinfo=None), Decimal("NaN")], "[1]"),
        ('[{"$date":"2026-01-31"}]', "remove", [{"$date": "2026-01-31"}], "[]"),
        (None, "remove", [Decimal(1)], None),
        ('"2026-01-31T13:30:00+02:00"', "maximum", NOON, '"2026-01-31T12:00:00+00:00"'),
        ('"2026-01-31T13:30:00+02:00"', "minimum", NOON, '"2026-01-31T13:30:00+02:00"'),
        ('"2026-01-31 11:00"', "maximum", {"$date": "2026-01-31T12:00", "$zone": "UTC"}, '"2026-01-31T12:00"'),
        ('"2026-02-01"', "minimum", date(2026, 1, 31), '"2026-01-31"'),
        (r'[NaN, "\ud83d", "\u0000"]', "add_missing", ["\0", "\0nan"], r'[NaN,"\ud83d","\u0000","\u0000nan"]'),
        ('[NaN, Infinity, 1, "a"]', "remove_where", {"$gt": 5}, '[NaN,1,"a"]'),
        (r'"\ud83d"', "maximum", "a\0", r'"\ud83d"'),
        (r'"\ud83d"', "minimum", "a\0", r'"a\u0000"'),
    ],
)
def test_an_edit_has_its_result(stored, name, operand, expected) -> None:
    """Values are compared exactly and by their meaning, and what stays keeps its bytes."""
    assert field_after(stored, name, operand) == expected


@pytest.mark.parametrize(
    ("stored", "name", "operand"),
    [
        *((stored, name, [1]) for stored in ("null", '"a"', "{}") for name in ("append", "add_missing", "remove")),
        ("1", "remove_where", {}),
        *((stored, "add", "1") for stored in ('"01"', '"1 "', '""', '"NaN"', "null", "true")),
        *((stored, "maximum", 1) for stored in ('"a"', "null", "true", "[0]", "{}", "NaN")),
        *((stored, "minimum", "a") for stored in ("1", "NaN", "null")),
        *((stored, "minimum", NOON) for stored in ('"2026-01-31T12:00:00"', '"2026-01-31"', "5", '"soon"')),
    ],
)
def test_a_field_of_another_type_is_an_error(stored, name, operand) -> None:
    """The message names the edit and the field."""
    with pytest.raises(Conflict, match=f"{name} of .?f.? is impossible: it is not"):
        field_after(stored, name, operand)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"append": {"f": "text"}}, TypeError),
        ({"append": ["f"]}, TypeError),
        ({"remove": {1: [1]}}, TypeError),
        ({"minimum": {"f": None}}, TypeError),
        ({"minimum": {"f": True}}, TypeError),
        ({"minimum": {"f": datetime(2026, 1, 1)}}, InvalidRequest),  # noqa: DTZ001
        ({"minimum": {"f": Decimal("NaN")}}, InvalidRequest),
        ({"minimum": {"f": {"$date": "2026-01-31", "$zone": 5}}}, InvalidRequest),
        ({"maximum": {"f": "x" * 5_000}}, InvalidRequest),
        ({"add": {"f": "five"}}, InvalidRequest),
        ({"append": {"a..b": [1]}}, InvalidRequest),
        ({"append": {"a." * 60 + "b": [[[[1]]]]}}, InvalidRequest),
        ({"append": {str(number): [1] for number in range(65)}}, InvalidRequest),
        ({"remove_where": {"f": {"$regex": "a"}}}, InvalidRequest),
        ({"remove_where": {"f": {"$gt": 1, "a": 1}}}, InvalidRequest),
        ({"remove_where": {"f": '{"a": 1}, "b": {}'}}, InvalidRequest),
        ({"remove_where": {"f": {"$in": [1] * 2_100}}}, InvalidRequest),
    ],
)
def test_a_wrong_edit_is_refused_whatever_is_stored(arguments, error) -> None:
    """Nothing is guessed, and no edit makes a record too deep for the next one."""
    with pytest.raises(error):
        patched_value(b"{}", Patch("k", **arguments))


def test_edits_follow_the_merge_in_a_fixed_order() -> None:
    """So a value can move to the end of a list, and a sum can have a floor."""
    edits = {"append": {"a.t": [1]}, "remove": {"a.t": [1], "b.t": [1]}, "maximum": {"n": 0}, "add": {"n": -9}}
    patched = patched_value(b'{"a":{"t":[1,2]}}', Patch("k", {"n": 5}, **edits))
    assert json.loads(patched) == {"a": {"t": [2, 1]}, "n": 0}


@pytest.mark.parametrize(
    ("value", "kind", "operand"),
    [
        (b"{}", EditKind.REMOVE, b"[1]"),
        (b'{"f":[1,"2"]}', EditKind.REMOVE, b"[2]"),
        (b'{"f":1.5}', EditKind.ADD, b'"1"'),
        (b'{"f":"1"}', EditKind.MAXIMUM, b"2"),
    ],
)
def test_a_strict_edit_takes_only_a_field_of_its_own_type(value, kind, operand) -> None:
    """A model may read the others in a way of its own."""
    Patcher().patched(value, b"", {}, [Edit(kind, "f", operand)])
    with pytest.raises(NotPatchable):
        Patcher().patched(value, b"", {}, [Edit(kind, "f", operand, is_strict=True)])


def test_the_search_of_a_list_is_limited_and_can_pause() -> None:
    """Appending needs no search."""
    edit = Edit(EditKind.ADD_MISSING, "f", b"[0]")
    assert len(list(Patcher().patched_sliced(b'{"f":[[%b1]]}' % (b"1," * 5_000), b"", {}, [edit]))) > 10
    value = b'{"f":[%b1]}' % (b"1," * 400_000)
    assert patched_value(value, Patch("k", append={"f": [2]})).endswith(b"1,2]}")
    for search in ({"remove": {"f": [2]}}, {"remove_where": {"f": {"$gt": 1}}}):
        with pytest.raises(InvalidRequest, match="too large"):
            patched_value(value, Patch("k", **search))


@pytest.mark.long
def test_a_list_edit_finds_what_a_filter_finds() -> None:
    """For each pair of an element and an operand, also within an object."""
    elements = r"""
        1 1.0 15e-1 "1.50" "+1.5" "1" true null NaN Infinity "inf" -0.0 "Straße" "\ud83d" "\u0000" {} "2026-01-31"
        "2026-01-31T13:00:00+01:00" "2026-01-31T12:00" "2026-02-01T00:30+01:00" "0000000000000000000000000000000A"
    """.split()  # noqa: SIM905
    operands = [1, 1.5, "1", True, None, "\0", {}, NOON, NOON.date(), UUID(int=10), *map(Decimal, ("1.5", "0", "inf"))]
    operands += [{"$date": "2026-01-31T12:00", "$zone": "UTC"}]
    pairs = [(element, operand) for element in elements for operand in operands]
    pairs += [(f'{{"a":[{element}],"b":1}}', {"b": 1, "a": [operand]}) for element, operand in pairs]
    for element, operand in [*pairs, *((each, {"$caseless": "STRASSE"}) for each in elements)]:
        stored = f"[{element}]"
        is_equal = parse_filter(filter_text({"f": operand})).matches(b'{"f":%b}' % stored.encode())
        assert field_after(stored, "remove", [operand]) == ("[]" if is_equal else stored), operand
        if "Decimal" not in repr(operand):  # which a patch does not store
            assert (field_after(stored, "add_missing", [operand]) == stored) == is_equal, (element, operand)


@pytest.mark.long
def test_converting_values_are_limited() -> None:
    """Many of one kind read the list once, but each further kind counts as work."""
    stored = json.dumps(list(range(2_100)))
    assert field_after(stored, "remove", list(map(Decimal, range(2_100)))) == "[]"
    with pytest.raises(InvalidRequest, match="too large"):
        field_after(stored, "remove", [{str(number): NOON} for number in range(100)])


def test_what_earlier_clients_send_keeps_its_meaning() -> None:
    """Names with any character, a plain kind with an object, and the strict bound for a model's `str`."""
    names = ("feed:rss", "DOMAIN\\ann", 'a"b', "row[0]", "*", r"CORP\$svc", r"logs\*", r"C:\$Bin", r"\d\:")
    assert json.loads(patched_value(b"{}", Patch("k", add=dict.fromkeys(names, 1)))) == dict.fromkeys(names, 1)
    edits = [Edit(EditKind.MAXIMUM, "f", b'"9"', is_strict=True), Edit(EditKind.ADD_MISSING, "g", b'[{"$date":""}]')]
    assert Patcher().patched(b'{"f":"10"}', b"", {}, edits) == b'{"f":"9","g":[{"$date":""}]}'


@pytest.mark.parametrize("path", [r"a\:b", r"\$id", r"\*", r"a\$b"])
def test_a_backslash_reaches_the_member_that_the_record_has(path) -> None:
    for name in (path, path.replace("\\", "")):
        stored = json.dumps({name: {name: 1}}).encode()
        inner = f"{path}.{path}"
        assert Patcher().field(stored, inner) == b"1"
        for patch in (Patch("k", add={inner: 1}), Patch("k", maximum={inner: 2})):
            assert json.loads(patched_value(stored, patch)) == {name: {name: 2}}


def test_add_missing_stores_what_append_would() -> None:
    """Also an object that is, or only looks like, the operand of a filter."""
    values = [{"$date": "2026-01-30"}, {"$date": "soon"}, {"at": {"$numberDecimal": "1"}, "n": NOON}, NOON]
    stored = field_after("[]", "append", values)
    assert field_after("[]", "add_missing", 2 * values) == field_after(stored, "add_missing", values) == stored
    assert field_after(stored, "remove", values) == "[]"
    assert field_after("[1.5]", "add_missing", {1.5, "x"}) == '[1.5,"x"]'


def test_no_leader_gets_the_bare_name_of_a_zone() -> None:
    """The Python client resolves it, and for other clients the gateway."""
    noon = {"$date": "2026-01-31T12:00", "$zone": "Europe/Berlin"}
    resolved = TimeZone.parse("Europe/Berlin").text.encode()
    request = kv_pb2.PatchRequest()
    Patch("k", minimum={"a": noon}, remove={"b": [noon]}, remove_where={"c": {"$lt": noon}})._fill(request)
    assert request.SerializeToString().count(resolved) == 3
    request.edits.fields.add(kind="EDIT_KIND_MAXIMUM", path="d", operand=json.dumps(noon).replace("/", "\\/").encode())
    assert [each.operand.count(resolved) for each in edits_in(request.edits)] == [1] * 4


@pytest.mark.parametrize(
    ("before", "path", "after"),
    [
        ({"a\\": {}}, r"a\.b", {"a\\": {"b": 1}}),
        ({"a\\": {}, "a.b": 0}, r"a\.b", {"a\\": {}, "a.b": 1}),
        ({"a\\": {}}, r"a\.", {"a\\": {}, "a.": 1}),
        ({}, r"a\.b", {"a.b": 1}),
        ({}, r"C:\logs\.size", {"C:\\logs\\": {"size": 1}}),
    ],
)
def test_a_name_can_end_in_a_backslash(before, path, after) -> None:
    for patch in (Patch("k", add={path: 1}), Patch("k", maximum={path: 1})):
        stored = patched_value(json.dumps(before).encode(), patch)
        assert (json.loads(stored), Patcher().field(stored, path)) == (after, b"1")


def test_among_objects_in_its_notation_an_operand_is_such_an_object() -> None:
    day, other = {"$date": "2026-01-30"}, {"$date": "2026-01-31"}
    left = field_after(json.dumps([day, "2026-01-30", other]), "remove", [day])
    assert json.loads(left) == ["2026-01-30", other]
    assert json.loads(field_after(left, "add_missing", [day])) == ["2026-01-30", other, day]
    assert json.loads(field_after(left, "remove", [date(2026, 1, 30)])) == [other]
