"""Calls that succeed, but probably not as the program means them, get one warning. On a real node."""

from dataclasses import dataclass
from decimal import Decimal
from random import Random

import pytest
from support.nodes import run_ringhold

from ringhold import (
    AnyOf,
    Between,
    Client,
    ClientConfig,
    Conflict,
    Index,
    InvalidRequest,
    RingholdWarning,
    Set,
)
from ringhold.api.client._core.retry_state import draw_request_id

pytestmark = pytest.mark.long

PREFIX = "warned/"


@dataclass
class User:
    __indexes__ = (Index("warned.email", "email", unique=True), Index("warned.age", "age"))

    email: str
    age: int = 0


@pytest.fixture
def client(shared_one):
    with Client(shared_one.grpc, timeout=60, config=ClientConfig(diagnostics=True)) as connected:
        connected.set(PREFIX + "1", '{"email": "a", "age": 0, "home": {"place": {}, "a.b": 1, "a": {}}}', {"warned": 1})
        yield connected
        connected.delete_range(prefix=PREFIX)
        for index in User.__indexes__:
            connected.drop_index(index.name, wait=True)


@pytest.fixture(autouse=True)
def patient_probes(monkeypatch):
    """On a busy machine a probe could run out of time, and then there is no warning."""
    for module in ("_async", "_blocking"):
        monkeypatch.setattr(f"ringhold.api.client.{module}.diagnostics.SAMPLE_TIMEOUT_S", 60)


@pytest.mark.parametrize("method", ["find", "count_matches", "count_by_value", "delete_matches"])
def test_a_condition_on_a_name_that_is_no_index(client, method):
    """An index with other entries is accepted, and so is a declared one without entries."""

    def ask(**where):
        result = getattr(client, method)("warned", where=where, **{"whole_index": True} if "delete" in method else {})
        return list(result) if method == "find" else result

    with pytest.raises(InvalidRequest, match=r"'email' is not declared .* A condition names an index"):
        ask(email="a")
    with pytest.warns(RingholdWarning, match="got no entries"):
        client.create_index("warned.age", prefix=PREFIX, fields=["missing"])
    assert not any([ask(warned=2), ask(**{"warned.age": 1})])


def test_a_collection_raises_an_error_for_such_a_condition(client):
    """It knows that the name should be declared."""
    client.create_index("warned.age", prefix=PREFIX, fields=["age"])
    with pytest.raises(Conflict, match="call ensure_indexes"):
        list(client.collection(User, prefix=PREFIX).find("warned.age", where={"warned.email": "a"}))


@pytest.mark.usefixtures("client")
def test_a_command_fails_for_a_missing_index_unless_that_is_expected(shared_one):
    command = ("find", "warned", "--where", "email=a", "--endpoints", shared_one.grpc)
    done = run_ringhold(*command)
    assert done.returncode != 0
    assert "pass --missing-ok" in done.stderr
    assert run_ringhold(*command, "--missing-ok").returncode == 0


@pytest.mark.parametrize(
    "count",
    [
        lambda client, **criteria: len(list(client.query(**criteria))),
        lambda client, **criteria: client.query(**criteria).count(),
        lambda client, **criteria: client.aggregate({}, **criteria).total.count,
    ],
)
def test_a_number_against_money_as_text(client, count):
    """A decimal operand, and a field with real numbers, get no warning."""
    client.set(PREFIX + "2", '{"price": "1.09"}')
    scope = {"prefix": PREFIX, "allow_scan": True}
    assert count(client, filter={"price": {"$gt": Decimal(2)}, "age": 5}, **scope) == 0
    assert count(client, filter={"$or": [{"price": 2}, {"price": "2"}]}, **scope) == 0
    with pytest.warns(RingholdWarning, match="as text in 'price'.*Decimal") as caught:
        assert count(client, filter={"price": {"$gt": 1}}, **scope) == 0
    assert [each.filename for each in caught] == [__file__]
    count(client, filter={"price": 1}, **scope)


def test_the_maximum_of_money_as_text(client):
    """A conversion says which order is meant, and postcodes have only one."""
    client.set(PREFIX + "2", '{"price": "9.50", "zip": "89073", "stock": "9"}')
    client.set(PREFIX + "3", '{"zip": "10115", "stock": "10"}')
    meant = {field: {"$max": field} for field in ("price:number", "price:caseless", "email", "age", "zip")}
    client.aggregate(meant, prefix=PREFIX, allow_scan=True)
    for field in ("price", "stock"):
        with pytest.warns(RingholdWarning, match=f"write {field}:number"):
            client.aggregate({"top": {"$max": field}}, prefix=PREFIX, allow_scan=True)


@pytest.mark.parametrize(
    "write",
    [
        lambda client, own: client.increment(PREFIX + "n", request_id=own),
        lambda client, own: client.set(PREFIX + "n", "1", request_id=own),
        lambda client, own: client.patch(PREFIX + "1", {"age": 1}, return_record=True, request_id=own),
        lambda client, own: client.transact().then(Set(PREFIX + "n", "1")).commit(request_id=own),
        lambda client, own: client.batch([Set(PREFIX + "n", "1")], request_id=own),
        lambda client, own: client.batch([Set(PREFIX + "n", "1", request_id=own)]),
    ],
)
def test_a_request_id_without_an_anchor(client, write):
    """An id of the program's own counts once. One that a client has drawn, as InDoubt has it, needs its anchor."""
    own = b"%d" % id(write)
    assert write(client, own) == write(client, own)
    with pytest.raises(InvalidRequest, match="without an anchor"):
        write(client, draw_request_id(Random()))


@pytest.mark.parametrize("method", ["find", "count_matches"])
def test_a_value_of_the_wrong_type_and_a_mistyped_name(client, method):
    """A mere miss gets no warning, nor does a text that the index converts."""
    ask = getattr(client, method)
    client.set(PREFIX + "2", "{}", {"warned_year": "1927"})
    client.create_index("warned.age", prefix=PREFIX, fields=["age:number"])
    assert not any([ask("warned", 2), ask("warned_year", "1928"), ask("warned.age", "5")])
    mistakes = [("warned", "1", "by a string"), ("warned_year", 1927, "by a number")]
    for name, value, said in mistakes:
        with pytest.warns(RingholdWarning, match=said):
            assert not ask(name, value)
        assert not ask(name, value)
    with pytest.raises(InvalidRequest, match=r"did you mean 'warned\.age'"):
        bool(ask("warned.aeg", 0))


@pytest.mark.parametrize("selection", [{"start": "1"}, {"value": Between("1", "5")}, {"value": AnyOf("1", "2")}])
def test_a_range_or_several_values_of_the_wrong_type(client, selection):
    with pytest.warns(RingholdWarning, match="by a string"):
        assert not client.find("warned", **selection)


def test_the_wrong_type_in_a_compound_index(client):
    client.set(PREFIX + "2", '{"zip": "89073", "size": 3, "year": "1927", "price": "1.50"}')
    client.create_index("warned.age", prefix=PREFIX, fields=["zip", "size", "year", "price:number"])
    assert not client.find("warned.age", ("10115", 4, "1928", "2.50"))
    for value, start, said in [(89073, None, "number"), (("1", "3"), None, "string"), (("89073", 3), 1900, "number")]:
        with pytest.warns(RingholdWarning, match=f"by a {said}"):
            assert not client.find("warned.age", value, start=start)


def test_a_local_client_has_diagnostics_unless_they_are_turned_off(tmp_path):
    with Client.local(tmp_path, timeout=60, config=ClientConfig(direct=False)) as local:
        local.set("a", '{"team": "red"}')
        with pytest.warns(RingholdWarning, match="did you mean 'team'"):
            local.count(filter={"taem": "red"})
        with Client.local(tmp_path, timeout=60, config=ClientConfig(diagnostics=False)) as quiet:
            assert quiet.count(filter={"taem": "red"}) == 0
