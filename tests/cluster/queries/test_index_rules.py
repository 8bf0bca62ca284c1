"""What the rules of declared indexes mean for queries, watches, patches and comparisons. On a real node."""

import json
from datetime import date
from math import inf, nan
from random import Random

import pytest

from ringhold import AnyOf, Between, ChangeRefused, Client, CompareField, DuplicateValue, InvalidRequest, Set

pytestmark = pytest.mark.long

PREFIX = "ruled/"


@pytest.fixture
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        yield connected
        connected.delete_range(prefix=PREFIX)
        connected.drop_index("ruled", wait=True)


def found(client, *selection, index="ruled", **options):
    return [each.key.decode().removeprefix(PREFIX) for each in client.find(index, *selection, **options)]


def test_what_python_writes_is_a_json_record_everywhere(client):
    """It is unique, projected, compared and patched. Broken JSON is refused."""
    client.create_index("ruled", prefix=PREFIX, fields=[r"e\.mail"], unique=True)
    key = PREFIX + "1"
    value = json.dumps({"e.mail": "a", "n": nan, "i": inf, "s": "\ud83d"}).encode("utf-8-sig")
    client.set(key, value)
    with pytest.raises(DuplicateValue):
        client.set(PREFIX + "2", value)
    with pytest.raises(InvalidRequest, match=r"index 'ruled': .* trailing comma .* line 1, column 9"):
        client.set(key, '{"a": 1,}')
    (match,) = client.find("ruled", "a", fields=[r"e\.mail", "n"])
    assert match.record.value == b'{"e.mail":"a","n":NaN}'
    relations = [("i", ">", 1), ("n", "!=", 1), ("s", ">", "a"), ("n", "<=", 1), ("i", ">", "a")]
    held = [client.transact().when(CompareField(key, *each)).commit().succeeded for each in relations]
    assert held == [True, True, True, False, False]
    client.patch(key, {"e.mail": "b"}, literal_names=True)
    assert client.get(key).value == rb'{"e.mail":"b","n":NaN,"i":Infinity,"s":"\ud83d"}'
    assert found(client, "b") == ["1"]


@pytest.mark.parametrize("rules", [1, 2])
def test_a_float_finds_its_own_record(client, rules):
    """In derived and in explicit entries. An int that a float could hold still stands only for itself."""
    client.create_index("ruled", prefix=PREFIX, fields=["x"], rules=rules)
    random = Random(1)
    floats = sorted(random.uniform(-1, 1) * 10.0 ** random.randint(20, 300) for _ in range(10))
    keys = list(map(repr, floats))
    client.batch([Set(PREFIX + repr(each), json.dumps({"x": each}), {"ruled.x": each}) for each in floats])
    for index in ("ruled", "ruled.x"):
        assert found(client, index=index, where={index: AnyOf(*floats)}) == keys
        for place, each in enumerate(floats):
            assert found(client, each, index=index) == [keys[place]]
            assert found(client, index=index, start=each) == keys[place:]
            assert found(client, index=index, end=each) == keys[:place]
            assert found(client, Between(each, each, include_end=True), index=index) == [keys[place]]
    assert found(client, AnyOf(*map(int, floats))) == []
    with client.watch(index=("ruled", floats[0]), with_present=True) as watch:
        assert watch.poll(30).key.decode() == PREFIX + keys[0]
        client.set(PREFIX + "new", json.dumps({"x": floats[0]}))
        assert watch.poll(30).key.decode() == PREFIX + "new"


def test_a_date_is_a_bound_of_a_datetime_field(client):
    """Its day is that of the field's zone, and an included end includes all of it."""
    client.create_index("ruled", prefix=PREFIX, fields=["at:datetime:zone=+02:00"])
    times = {"a": "2026-01-26 23:59", "b": "2026-01-26T22:00+00", "c": "2026-01-27 23:59", "d": "2026-01-28 00:00"}
    client.batch([Set(PREFIX + key, json.dumps({"at": each})) for key, each in times.items()])
    for day in (date(2026, 1, 27), "2026-01-27"):  # the encoding of this date ends with a zero, like an included end
        assert found(client, start=day) == ["b", "c", "d"]
        assert found(client, end=day) == ["a"]
        assert found(client, Between(day, day, include_end=True)) == ["b", "c"]
        with pytest.raises(InvalidRequest, match="datetime"):
            found(client, day)
    assert found(client, Between(date.min, date.max, include_end=True)) == list(times)
    assert found(client, "2026-01-27 00:00") == ["b"]


def test_an_existing_index_keeps_its_rules_and_its_path(client):
    """A program repeats its definition at each start."""
    definition = {"prefix": PREFIX, "fields": ["items[0]"]}
    with pytest.raises(InvalidRequest, match="would find nothing"):
        client.create_index("ruled", **definition)
    client.create_index("ruled", **definition, rules=1)
    assert client.create_index("ruled", **definition).rules == 1
    with pytest.raises(ChangeRefused):
        client.create_index("ruled", **definition, rules=2)
