"""Collections of models on a real node."""

import asyncio
import json
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_camel

from ringhold import (
    AnyOf,
    AsyncClient,
    Between,
    ChangeRefused,
    Client,
    ConditionNotMet,
    Conflict,
    Index,
    KeyNotFound,
    ModelMismatch,
)

pytestmark = pytest.mark.long

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
INDEXES = (Index("newest", "user_id", "created"), Index("rest", "state", "price", "home.zip_code", "days"))


class State(Enum):
    NEW = "new"
    PAID = "paid"


@dataclass
class PlainHome:
    zip_code: str
    floor: int | None


@dataclass
class Plain:
    __indexes__ = INDEXES
    user_id: UUID
    created: datetime
    price: Decimal
    home: PlainHome
    note: str | None
    visits: int = 0
    stock: Annotated[int, msgspec.Meta(ge=0)] = 1
    limit: int | None = 5
    coupon: str | None = None
    state: State = State.NEW
    days: list[date] = field(default_factory=list)
    other: PlainHome | None = None
    labels: dict[str, int] = field(default_factory=dict)


class StructHome(msgspec.Struct, rename="camel"):
    zip_code: str
    floor: int | None


class Struct(msgspec.Struct, rename="camel"):
    __indexes__ = INDEXES
    user_id: UUID
    created: datetime
    price: Decimal
    home: StructHome
    note: str | None
    visits: int = 0
    stock: Annotated[int, msgspec.Meta(ge=0)] = 1
    limit: int | None = 5
    coupon: str | None = None
    state: State = State.NEW
    days: list[date] = []
    other: StructHome | None = None
    labels: dict[str, int] = {}


class CheckedHome(pydantic.BaseModel, alias_generator=to_camel, validate_by_name=True):
    zip_code: str
    floor: int | None


class Checked(pydantic.BaseModel, alias_generator=to_camel, validate_by_name=True):
    __indexes__ = INDEXES
    user_id: UUID
    created: pydantic.AwareDatetime
    price: Decimal
    home: CheckedHome
    note: str | None
    visits: int = 0
    stock: int = pydantic.Field(1, ge=0)
    limit: int | None = 5
    coupon: str | None = None
    state: State = State.NEW
    days: list[date] = []
    other: CheckedHome | None = None
    labels: dict[str, int] = {}


HOMES = {Plain: PlainHome, Struct: StructHome, Checked: CheckedHome}


def sample(model, **changes):
    home = HOMES[model](zip_code="0150", floor=2)
    return model(
        **{"user_id": UUID(int=1), "created": NOON, "price": Decimal("9.90"), "home": home, "note": "n"} | changes
    )


@pytest.fixture(scope="module")
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        yield connected


@pytest.fixture(params=HOMES)
def orders(request, client):
    name = request.param.__name__
    collection = client.namespace(f"{name}/").collection(request.param, index_prefix=name)
    collection.ensure_indexes()
    client.delete_range(prefix=collection.prefix)
    collection.set("1", sample(request.param))
    return collection


def test_definitions_follow_from_annotations(orders):
    """They have the stored names, and queries take the names and the values of Python."""
    user, code = {
        Plain: ("user_id:uuid", "zip_code"),
        Struct: ("userId:uuid", "zipCode"),
        Checked: ("userId:uuid:was=user_id", "zipCode:was=zip_code"),
    }[orders.model]
    assert [each.fields for each in orders.ensure_indexes()] == [
        (user, "created:datetime"),
        ('state:default="new"', "price:number", f"home.{code}", "days:date"),
    ]
    paid = sample(
        orders.model, created=NOON.replace(year=2027), state=State.PAID, price=Decimal(10), days=[NOON.date()]
    )
    orders.set("2", paid, if_absent=True)
    first = orders.find("newest", UUID(int=1), descending=True, limit=1)
    assert [each.value for each in first] == [paid]
    rest = orders.find("newest", str(UUID(int=1)), descending=True, page_token=first.next_page_token)
    assert ([each.value for each in rest], rest.next_page_token) == ([sample(orders.model)], None)
    for selection in ((State.PAID, 10, "0150", NOON.date()), {"price": Between(9.95), "state": AnyOf(*State)}):
        assert [each.key for each in orders.find("rest", selection)] == [b"2"]
    assert [each.key for each in orders.find("newest", where={"rest": State.NEW})] == [b"1"]
    assert orders.delete("2")
    assert orders.get_many(["2"]) == [orders.get("2", default=None)] == [None]


def test_a_patched_record_loads_with_its_changes(orders, client):
    """None is None whatever the default, objects are replaced, and unknown fields and the TTL stay."""
    model, home = orders.model, HOMES[orders.model](zip_code="1", floor=None)
    stored = orders.codec.encode(sample(model, coupon="c", labels={"a": 1}))
    client.set(orders.key("1"), stored[:-1] + b',"unknown":0.10000000000000000001}', ttl=3_600)
    changes = {"coupon": None, "note": None, "limit": None, "labels": {"b": 2}, "other": home, "state": State.PAID}
    for name, value in changes.items():
        orders.patch("1", {name: value})
    orders.patch("1", {"home.zip_code": "1"}, add={"visits": 2})
    version = orders.patch("1", {"home.floor": None}, add={"price": Decimal("0.20"), "stock": -1})
    record = orders.get("1")
    assert record.value == sample(model, **changes, home=home, visits=2, price=Decimal("10.10"), stock=0)
    assert (record.version, record.ttl_s is None) == (version, False)
    assert b"0.10000000000000000001" in client.get(orders.key("1")).value
    for change in ({"visits": 1}, {"note": None}):
        with pytest.raises(ConditionNotMet):
            orders.patch("1", change, if_version=version + 1)
        with pytest.raises(KeyNotFound):
            orders.patch("missing", change)


def test_a_mistyped_field_is_named(orders, client):
    """Nothing is changed then."""
    before, wrong, strange = orders.get("1"), sample(orders.model), sample(orders.model)
    wrong.home.floor, strange.visits = "high", object()
    for call, text in [
        (lambda: orders.patch("1", {"home.zipcode": "1"}), "home has no field 'zipcode'; did you mean 'zip_code'"),
        (lambda: orders.patch("1", {"$set": {"visits": 1}}), "a path has no operators"),
        (lambda: orders.patch("1", {"visits": "many"}), "field 'visits'"),
        (lambda: orders.patch("1", {"note": NOON}), "field 'note'"),
        (lambda: orders.patch("1", {"created": None}), "field 'created'"),
        (lambda: orders.patch("1", {"other.zip_code": "1"}), "field 'other.floor'"),
        (lambda: orders.patch("1", {"days.x": 1}), "days has no field 'x'"),
        (lambda: orders.patch("1", {"visits": 1}, add={"visits": 1}), "visits twice"),
        (lambda: orders.patch("1", add={"visits": 0.5}), r"added to \w+.visits"),
        (lambda: orders.patch("1", add={"note": 1}), r"added to \w+.note"),
        (lambda: orders.patch("1", add={"stock": -2}), "field 'stock'"),
        (lambda: orders.set("1", wrong), "field 'home.floor'"),
        (lambda: orders.set("1", strange), "field 'visits'"),
        (lambda: orders.find("newst"), "did you mean 'newest'"),
        (lambda: orders.find("newest", {"userid": 1}), "did you mean 'user_id'"),
        (lambda: orders.find("newest", {"created": NOON}), "needs a value for 'user_id'"),
        (lambda: orders.find("newest", None), "needs a value for 'user_id'"),
        (lambda: orders.find("newest", 7), "user_id has the type UUID"),
        (lambda: orders.find("rest", "payed"), "state has the type State"),
    ]:
        with pytest.raises(ModelMismatch, match=text):
            call()
    assert orders.get("1") == before
    client.set(orders.key("1"), json.dumps(json.loads(orders.codec.encode(before.value)) | {"visits": "many"}))
    for read in (
        lambda: orders.get("1"),
        lambda: next(orders.find("newest")),
        lambda: orders.patch("1", {"note": None}),
    ):
        with pytest.raises(ModelMismatch, match=r"record '\w+/1' .* field 'visits'") as caught:
            read()
        assert (caught.value.key, caught.value.field) == (orders.key("1"), "visits")


@pytest.mark.parametrize(("path", "text"), [("craeted", "did you mean 'created'"), ("home", "is an object")])
def test_a_wrong_index_fails_before_any_call(client, path, text):
    """The message names the index, too."""
    with pytest.raises(ModelMismatch, match=f"index 'i': .*{text}"):
        client.collection(type("Wrong", (Plain,), {"__indexes__": (Index("i", path),)}), prefix="wrong/")


@pydantic.dataclasses.dataclass
class AliasedHome:
    zip_code: str = pydantic.Field(alias="zipCode")


@pytest.mark.parametrize(
    ("kind", "given", "path", "stored"),
    [
        (PlainHome, {"zipCode": "0150", "floor": 1}, "home.zip_code", "home.zipCode:was=zip_code"),
        (AliasedHome, {"zipCode": "0150"}, "home.zip_code", "home.zipCode:was=zip_code"),
        (pydantic.RootModel[str], "0150", "home.root", "home"),
    ],
)
def test_an_index_with_a_path_that_the_model_does_not_write_is_refused(client, kind, given, path, stored):
    """The remedy makes the index find its records."""

    class Person(pydantic.BaseModel, alias_generator=to_camel):
        __indexes__ = (Index("outdated", path),)
        home: kind

    people = client.collection(Person, prefix=f"outdated/{kind.__name__}/")
    client.create_index("outdated", prefix=people.prefix, fields=[path])
    people.set("1", Person(home=given))
    with pytest.raises(ChangeRefused, match="rebuild_indexes"):
        people.ensure_indexes(check_records=False)
    assert ["migrate" in each.message for each in people.check()] == [False]
    people.rebuild_indexes()
    assert [each.fields for each in people.ensure_indexes()] == [(stored,)]
    assert [each.key for each in people.find("outdated", "0150")] == [b"1"]
    client.drop_index("outdated", wait=True)


def test_a_write_that_would_lose_a_field_stores_nothing(client):
    """Also if the field is in a nested model."""
    secret = pydantic.create_model("Login", password=pydantic.SecretStr)
    renamed = pydantic.create_model("Renamed", name=(str, pydantic.Field("", serialization_alias="n")))
    for inner, text in ((secret(password="p"), "password': a secret"), (renamed(name="a"), "name': .* another value")):
        outer = pydantic.create_model("Outer", inner=list[type(inner)])
        with pytest.raises(ModelMismatch, match=f"inner.0.{text}"):
            client.collection(outer, prefix="lost/").set("1", outer(inner=[inner]))
    assert not client.exists("lost/1")


def test_a_number_that_is_stored_as_text_is_added_to(client):
    """It stays a text, which the model loads."""
    client.set("text/1", '{"plays": "500"}')
    songs = client.collection(pydantic.create_model("Song", plays=int), prefix="text/")
    songs.patch("1", add={"plays": 1})
    assert client.get("text/1").value == b'{"plays":"501"}'
    assert songs.get("1").value.plays == 501


def test_validators_see_the_patched_record(client):
    """What they reject is not stored, and what they change is."""

    class Span(pydantic.BaseModel):
        name: str
        start: int
        end: int

        @pydantic.model_validator(mode="after")
        def check(self):
            assert self.start <= self.end, "it ends before it starts"
            self.name = self.name.lower()
            return self

    spans = client.collection(Span, prefix="span/")
    spans.set("1", Span(name="a", start=1, end=2))
    with pytest.raises(ModelMismatch, match="ends before"):
        spans.patch("1", {"start": 3})
    spans.patch("1", {"name": "B"})
    assert json.loads(client.get("span/1").value) == {"name": "b", "start": 1, "end": 2}


async def test_concurrent_callers(shared_one):
    """All get the indexes and lose no patch. A missing or another definition is an error, never an empty result."""
    async with AsyncClient(shared_one.grpc, timeout=60) as client:
        same = [client.collection(Plain, prefix="many/", index_prefix="many") for _ in range(4)]
        with pytest.raises(Conflict, match="ensure_indexes"):
            await anext(same[0].find("newest"))
        ensured = await asyncio.gather(*(each.ensure_indexes() for each in same))
        assert {index.state for each in ensured for index in each} == {"READY"}
        await same[0].set("1", sample(Plain))
        await asyncio.gather(*(each.patch("1", add={name: 1}) for each in same for name in ("visits", "stock")))
        assert [each.value async for each in same[0].find("newest")] == [replace(sample(Plain), visits=4, stock=5)]
        other = client.collection(Plain, prefix="other/", index_prefix="many")
        for call in (other.ensure_indexes, lambda: anext(other.find("newest"))):
            with pytest.raises(ChangeRefused, match=r"another definition: .* under 'many/', but .* under 'other/'"):
                await call()
