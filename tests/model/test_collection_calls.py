"""A filter, order, measure or edit through a collection or a typed view agrees with Python on the objects (P21)."""

from collections import Counter
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from itertools import product
from typing import Annotated, ClassVar

import msgspec
import pytest
from model.cluster import client_of
from model.collection_calls import MOMENTS, NAIVE, NOON, PRICES, SHAPES, ByName, Cents, Trial, coded
from model.view_calls import ViewTrial
from pydantic import (
    AfterValidator,
    Base64Str,
    BaseModel,
    NaiveDatetime,
    PlainSerializer,
    field_serializer,
    field_validator,
    model_serializer,
    model_validator,
)
from support.generated_models import Colour, Joined
from support.virtual_time import virtual_time

from ringhold import ChangeRefused, DuplicateValue, Index, InvalidRequest, ModelMismatch, Set


@pytest.mark.long
@pytest.mark.parametrize(
    ("seeds", "rounds"),
    [
        (range(2, len(SHAPES), 5), 2),
        pytest.param(range(len(SHAPES)), 3, marks=pytest.mark.exhaustive),
        pytest.param(range(len(SHAPES), 6 * len(SHAPES)), 4, marks=pytest.mark.exhaustive),
    ],
    ids=["some", "each type", "many"],
)
@pytest.mark.parametrize("kind", [Trial, ViewTrial], ids=["collection", "view"])
@virtual_time
async def test_drawn_calls_are_right_and_few_are_refused(kind, seeds, rounds):
    outcomes = Counter()
    async with client_of() as client:
        for seed in seeds:
            trial = kind(client, seed)
            await trial.run(rounds)
            assert not trial.wrong, trial.wrong[0]
            outcomes += trial.outcomes
    assert outcomes["right"] > 10 * outcomes["raised"], outcomes


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(0, len(SHAPES), 3), marks=pytest.mark.long),
        pytest.param(range(len(SHAPES), 4 * len(SHAPES)), marks=pytest.mark.exhaustive),
    ],
    ids=["some", "many"],
)
@virtual_time
async def test_drawn_calls_on_computed_fields_are_right(seeds):
    outcomes = Counter()
    async with client_of() as client:
        for trial in (Trial(client, seed, is_computed=True) for seed in seeds):
            if trial.computed:
                await trial.run(3)
                assert not trial.wrong, trial.wrong[0]
                outcomes += trial.outcomes
    assert outcomes["right"] > 5 * outcomes["raised"], outcomes


async def keys_of(results):
    return b"".join([each.key async for each in results])


class Photo(BaseModel):
    __indexes__: ClassVar = (Index("by_title", "title"),)

    title: Annotated[str, AfterValidator(str.lower)]
    keep: bool = True
    place: str = ""

    @model_validator(mode="before")
    @classmethod
    def unchanged(cls, given):
        return given


@pytest.mark.long
@virtual_time
async def test_a_delete_spares_each_record_whose_object_does_not_match():
    """By its default, by a validator, or by a write that comes between the test and the delete."""
    async with client_of() as client:
        photos = client.collection(Photo, prefix="p/")
        await photos.ensure_indexes()
        await client.set("p/1", '{"title": "OLD"}')
        await photos.batch([Set(key, Photo(title="new", keep=False)) for key in "234"])
        assert await photos.delete_matches("by_title", "OLD") == 0
        with pytest.raises(InvalidRequest, match="whole_index"):
            await photos.delete_matches("by_title")
        with pytest.raises(InvalidRequest):
            await photos.delete_range(filter={"keep": False})

        async def after_other_writes(operations, **options):
            del client.batch
            await client.patch("p/2", {"keep": True})
            await client.patch("p/3", {"place": "Ulm"})
            return await client.batch(operations, **options)

        client.batch = after_other_writes
        assert await photos.delete_range(prefix="", filter={"keep": {"$ne": True}}) == 2
        assert await keys_of(photos.scan()) == b"12"
        await client.set("p/5", "{}")
        assert await keys_of(photos.scan(filter={"keep": True})) == b"12"
        with pytest.raises(ModelMismatch, match="'p/5' does not fit"):
            await photos.delete_range(prefix="", filter={"keep": {"$ne": True}})


@pytest.mark.long
@virtual_time
async def test_indexes_and_pages_serve_a_filter_that_the_client_tests():
    """Also an index that the model does not declare."""
    async with client_of() as client:
        photos = client.collection(Photo, prefix="p/")
        await photos.ensure_indexes()
        await client.create_index("by_place", prefix="p/", fields=["place"])
        await photos.batch([Set(str(n), Photo(title="a", keep=n % 2, place="Ulm")) for n in range(10)])
        for wanted, index in (({"title": "a", "keep": True}, "by_title"), ({"place": "Ulm", "keep": True}, "by_place")):
            first = photos.query(wanted, limit=2, page_size=2)
            assert ((await first.explain()).index, await first.count(), await keys_of(first)) == (index, 5, b"13")
            second = photos.query(wanted, limit=2, page_size=1, page_token=first.next_page_token)
            assert await keys_of(second) == b"57"
            assert await keys_of(photos.query(wanted, limit=2, page_token=second.previous_page_token)) == b"13"
            assert (await photos.aggregate({}, filter=wanted)).total.count == 5
            assert await photos.patch_matches(wanted, {"title": "A"}) == 5


class Job(BaseModel):
    __indexes__: ClassVar = tuple(Index(each, each) for each in ("colour", "price", "fee"))

    colour: ByName
    price: Cents
    fee: Annotated[Decimal, PlainSerializer(float)]


@pytest.mark.long
@virtual_time
async def test_an_index_serves_a_field_with_a_serializer_as_far_as_that_keeps_the_values():
    async with client_of() as client:
        jobs = client.collection(Job, prefix="j/")
        await jobs.ensure_indexes()
        await jobs.set("1", Job(colour=Colour.RED, price=PRICES[0], fee=PRICES[0]))
        await jobs.set("2", Job(colour=Colour.BLUE, price=PRICES[1], fee=PRICES[1]))
        for wanted in ({"colour": Colour.RED}, {"colour": "RED"}, {"fee": {"$lt": 10}}):
            assert await keys_of(jobs.query(wanted)) == b"1"
        assert await keys_of(jobs.query({"price": {"$lt": Decimal(10)}}, allow_scan=True)) == b"1"
        with pytest.raises(InvalidRequest, match="only the client can test"):
            await keys_of(jobs.query({"price": {"$lt": Decimal(10)}}))
        assert await keys_of(jobs.find("fee", PRICES[0])) == b"1"
        for call in (jobs.count_matches, jobs.delete_matches):
            for selection in (("price", PRICES[0]), ("price", 950), ("colour", Colour.RED)):
                with pytest.raises(ModelMismatch, match="indexed as its serializer writes it"):
                    await call(*selection)
        assert await jobs.check() == []
        await jobs.ensure_indexes()


@dataclass
class Bill:
    state: str
    total: Decimal
    due: datetime
    took: timedelta = timedelta()


@pytest.mark.long
@virtual_time
async def test_money_has_its_order_and_times_without_a_zone_match_their_like():
    async with client_of() as client:
        bills = client.collection(Bill, prefix="b/")
        await bills.batch([Set(str(n), Bill("open", PRICES[n], NAIVE[n])) for n in range(3)])
        await client.create_index("as_text", prefix="b/", fields=["state", "total"])
        assert await keys_of(bills.query({"state": "open"}, order_by="-total")) == b"210"
        await client.create_index("as_number", prefix="b/", fields=["state", "total:number"])
        assert await keys_of(bills.query({"state": "open"}, order_by="-total")) == b"210"
        with pytest.raises(ModelMismatch, match="order of its values"):
            bills.query(order_by="took")
        assert await bills.count(filter={"due": {"$gt": NAIVE[0]}}) == 2
        with pytest.raises(ModelMismatch, match="without a zone"):
            await bills.delete_range(prefix="", filter={"due": {"$not": {"$gte": NOON}}})
        too_many_to_widen = {"$or": [{"total": each} for each in range(90)]}
        assert await bills.count(filter=too_many_to_widen) == 1


@dataclass
class Member:
    __indexes__: ClassVar = (Index("open", "login:caseless", unique=True, filter={"closed": {"$exists": False}}),)

    login: str
    closed: str | None = None


@pytest.mark.long
@virtual_time
async def test_a_partial_index_takes_none_for_missing_and_a_plain_text_is_refused():
    is_open = {"closed": {"$exists": False}}
    async with client_of() as client:
        members = client.collection(Member, prefix="m/")
        await client.create_index("open", prefix="m/", fields=["login:caseless"], unique=True, filter=is_open)
        with pytest.raises(ChangeRefused, match="rebuild_indexes"):
            await members.ensure_indexes()
        await members.rebuild_indexes()
        await members.set("1", Member("Ann"))
        with pytest.raises(DuplicateValue):
            await members.set("2", Member("ann"))
        with pytest.raises(ModelMismatch, match="only this spelling"):
            members.query({"login": "ann", "closed": None})
        for login in ({"$caseless": "ann"}, {"$eq": "Ann"}):
            assert await keys_of(members.query({"login": login, "closed": None})) == b"1"


@pytest.mark.long
@virtual_time
async def test_an_undeclared_index_serves_and_leaves_the_other_conditions_to_the_client():
    """It is preferred to a scan, and `check` lists what it misses."""
    async with client_of() as client:
        photos = client.collection(Photo, prefix="p/")
        await client.set("p/1", '{"title": "a", "place": "Ulm"}')
        await client.set("p/2", '{"title": "a", "place": "Ulm"}')
        wanted = {"place": "Ulm", "keep": True}
        begun = photos.query(wanted, allow_scan=True, limit=1)
        assert await keys_of(begun) == b"1"
        await client.create_index("by_place", prefix="p/", fields=["place"])
        assert await keys_of(photos.query(wanted)) == b"12"
        assert (await photos.query(wanted, allow_scan=True).explain()).index == "by_place"
        assert await keys_of(photos.query(wanted, allow_scan=True, page_token=begun.next_page_token)) == b"2"
        assert await photos.patch_matches(wanted, {"title": "b"}) == 2
        await client.set("p/3", '{"title": "a"}')
        assert [(each.key, each.index) for each in await photos.check()] == [(b"3", "by_place")]
        await photos.migrate()
        assert (await photos.check(), await keys_of(photos.query({"place": ""}))) == ([], b"3")


MINUTE = timedelta(minutes=1)


class Ride(BaseModel):
    __indexes__: ClassVar = (Index("price", "price"), Index("rider", "rider"), Index("host", "host"))

    price: Cents
    took: coded(timedelta, lambda it: it * MINUTE if isinstance(it, int) else it, lambda it: it // MINUTE)
    rider: coded(str, lambda it: it.removeprefix("user:"), lambda it: f"user:{it}")
    stops: Joined
    at: Annotated[datetime, PlainSerializer(datetime.isoformat)]
    host: str
    code: Base64Str = "none"

    @field_serializer("host")
    def from_the_top(self, host):
        return ".".join(host.split(".")[::-1])

    @field_validator("host")
    @classmethod
    def from_the_bottom(cls, host, info):
        return cls.from_the_top(None, host) if info.mode == "json" else host


RIDES = {
    "1": Ride(price=Decimal(5), took=3 * MINUTE, rider="ann", stops=["a", "b"], at=NOON, host="z.com", code="YW5u"),
    "2": Ride(price=Decimal(20), took=9 * MINUTE, rider="zoe", stops=["c"], at=MOMENTS[2], host="a.org"),
}
AMBIGUOUS = (
    {"price": {"$lt": 1_000}},
    {"price": 500},
    {"rider": "user:ann"},
    {"rider": {"$in": ["user:ann", "user:bob"]}},
    {"rider": {"$prefix": "user:a"}},
    {"rider": {"$lt": "user:m"}},
    {"rider": {"$gte": "user:m", "$lt": "user;"}},
    {"host": "com.z"},
    {"host": {"$prefix": "org."}},
    {"rider": {"$ne": "user:ann"}},
    {"$nor": [{"rider": {"$caseless": "USER:ANN"}}]},
    {"stops": "a,b"},
    {"at": {"$lte": "2026-02-10"}},
    {"code": {"$ne": "YW5u"}},
    {"host": {"$ne": "z.com"}},
    {"price": {"$gt": 9.5, "$lt": 5_000}},
    {"price": {"$gt": {"$numberDecimal": "9.5"}}},
    {"$nor": [{"price": {"$lt": 9.5}}]},
    {"rider": {"$gt": "m"}},
    {"rider": {"$not": {"$prefix": "an"}}},
)


@pytest.mark.long
@virtual_time
async def test_an_operand_that_could_be_the_value_or_its_stored_form_is_refused():
    async with client_of() as client:
        rides = client.collection(Ride, prefix="r/")
        await rides.ensure_indexes()
        await rides.set_many(RIDES)
        patch = partial(rides.patch_matches, changes={"stops": ["x"]}, allow_scan=True)
        calls = rides.count, patch, partial(rides.delete_range, prefix=""), lambda filter: rides.query(filter).first()
        for wanted, call in product(AMBIGUOUS, calls):
            with pytest.raises(ModelMismatch, match="could mean the value or what is stored"):
                await call(filter=wanted)
        with pytest.raises(ModelMismatch, match="give a Decimal"):
            await rides.count(filter={"price": 5})
        for wanted in ({"took": {"$lt": 5}}, {"price": Decimal(5)}, {"stops": "a"}):
            assert await keys_of(rides.scan(filter=wanted)) == b"1", wanted
        assert await keys_of(rides.query({"rider": "ann"})) == b"1"
        assert await keys_of(client.scan(prefix="r/", filter={"price": 500})) == b"r/1"


class Login(BaseModel):
    tenant: str
    name: str

    @model_serializer
    def with_tenant(self):
        return {"tenant": self.tenant, "name": f"{self.tenant}:{self.name}"}

    @model_validator(mode="before")
    @classmethod
    def without_tenant(cls, given):
        return given | {"name": given["name"].rpartition(":")[2]}


@virtual_time
async def test_a_stored_form_that_needs_the_whole_object():
    async with client_of() as client:
        logins = client.collection(Login, prefix="l/")
        await client.create_index("by_tenant", prefix="l/", fields=["tenant"])
        await client.create_index("by_name", prefix="l/", fields=["name"])
        await logins.set("1", Login(tenant="t", name="ann"))
        await logins.set("0", Login(tenant="t", name="bob"))
        for name in ("t:ann", "ann"):
            with pytest.raises(ModelMismatch, match="could mean the value or what is stored"):
                await logins.delete_range(prefix="", filter={"name": {"$ne": name}})
        with pytest.raises(InvalidRequest, match="only the client can test"):
            await keys_of(logins.query({"name": "ann"}))
        assert await keys_of(logins.query({"tenant": "t"}, allow_scan=True)) in (b"01", b"10")
        with pytest.raises(ModelMismatch, match="may change the order"):
            logins.query(order_by="name")


class Fare(BaseModel):
    line: str = "a"
    price: Annotated[Decimal, PlainSerializer(lambda it: f"{it:.2f}")]


@pytest.mark.long
@pytest.mark.parametrize("field", ["price", "price:number"])
@virtual_time
async def test_a_decimal_that_a_serializer_writes_as_text_has_the_order_of_numbers(field):
    async with client_of() as client:
        fares = client.collection(Fare, prefix="f/")
        await client.create_index("by_price", prefix="f/", fields=[field])
        await client.create_index("by_line", prefix="f/", fields=['line:default="a"', "price"])
        await fares.batch([Set(each, Fare(price=each)) for each in "123"])
        await fares.set("4", Fare(price=10))
        assert await keys_of(fares.query({"line": "a"}, order_by="-price")) == b"4321"


@pytest.mark.long
@virtual_time
async def test_an_index_of_texts_does_not_order_times():
    async with client_of(sort_examined_max=1) as client:
        bills = client.collection(Bill, prefix="b/")
        await bills.batch([Set(str(n), Bill("open", PRICES[0], NOON + n * MINUTE)) for n in range(4)])
        latest = partial(bills.query, {"state": "open"}, order_by="-due", limit=2, page_size=1)
        await client.create_index("as_text", prefix="b/", fields=["state", "due"])
        with pytest.raises(InvalidRequest, match="due:datetime"):
            await keys_of(latest())
        await client.rebuild_index("as_text", fields=["state", "due:datetime"])
        assert await keys_of(latest()) == b"32"


@pytest.mark.long
@virtual_time
async def test_exists_takes_none_for_missing_and_selects_no_change():
    async with client_of() as client:
        guests = client.collection(Guest, prefix="g/")
        await guests.set("1", Guest())
        assert await guests.count(filter={"email": {"$exists": True, "$ne": None}}) == 0
        missing = {"email": {"$exists": False}}
        assert await guests.count(filter=missing) == 1
        query = guests.query(missing, allow_scan=True)
        for change in (
            partial(guests.delete_range, prefix="", filter=missing),
            query.delete,
            partial(query.patch, {"email": "a"}),
            partial(query.patch_first, {"email": "a"}),
        ):
            with pytest.raises(ModelMismatch, match="compare it with None"):
                await change()
        assert await guests.delete_range(prefix="", filter={"email": None}) == 1


class Ticket(msgspec.Struct, omit_defaults=True):
    __indexes__: ClassVar = (Index("open", "login", filter={"closed": {"$exists": False}}),)

    login: str
    closed: str | None = None


@dataclass
class Guest:
    __indexes__: ClassVar = (Index("by_email", "email", filter={"email": {"$exists": True}}),)

    email: str | None = None


@pytest.mark.long
@virtual_time
async def test_a_partial_index_of_stored_fields_serves_if_it_has_all_objects_that_match():
    async with client_of() as client:
        await client.create_index("open", prefix="t/", fields=["login"], filter={"closed": {"$exists": False}})
        await client.create_index("by_email", prefix="g/", fields=["email"], filter={"email": {"$exists": True}})
        tickets = client.collection(Ticket, prefix="t/")
        guests = client.collection(Guest, prefix="g/")
        await guests.set("1", Guest("a@b"))
        assert await keys_of(guests.query({"email": {"$eq": "a@b", "$exists": True}})) == b"1"
        await tickets.ensure_indexes()
        await tickets.set("1", Ticket("ann"))
        assert await keys_of(tickets.query({"login": "ann", "closed": {"$exists": False}})) == b"1"
        await client.set("t/2", '{"login": "bob", "closed": null}')
        assert await tickets.delete_range(prefix="", filter={"closed": {"$exists": True}}) == 0
        assert await tickets.count(filter={"closed": {"$exists": False}}) == 2


@pytest.mark.long
@virtual_time
async def test_a_delete_removes_a_record_that_does_not_fit_if_its_tested_fields_are_as_usual():
    async with client_of() as client:
        bills = client.collection(Bill, prefix="b/")
        await client.set("b/1", '{"due": "2020-01-01T00:00:00Z"}')
        await client.set("b/2", '{"due": "2030-01-01T00:00:00Z"}')
        assert await bills.delete_range(prefix="", filter={"due": {"$lt": NOON}}) == 1
        assert await client.exists("b/2")


class Lowered:
    def __get__(self, instance, owner):
        return "" if instance is None else instance.lowered

    def __set__(self, instance, value):
        instance.lowered = value.lower()


@dataclass
class Note:
    topic: str = Lowered()
    keep: bool = 1


@pytest.mark.long
@virtual_time
async def test_a_delete_knows_a_descriptor_and_a_number_as_the_default_of_a_bool():
    async with client_of() as client:
        notes = client.collection(Note, prefix="n/")
        await client.set("n/1", '{"topic": "TAX"}')
        for name, value in (("topic", "tax"), ("keep", True)):
            assert await notes.delete_range(prefix="", filter={name: {"$ne": value}}) == 0
            assert await notes.count(filter={name: value}) == 1


class Shift(BaseModel):
    __indexes__: ClassVar = (Index("start", "start", zone="UTC"), Index("end", "end", zone="Europe/Berlin"))

    start: datetime | None = None
    end: datetime | None = None
    plain: datetime | None = None
    naive: NaiveDatetime | None = None
    hits: Counter[str] = Counter()
    breaks: tuple[int, ...] = ()


@pytest.mark.long
@virtual_time
async def test_the_zone_of_a_call_does_not_replace_that_of_the_stored_times():
    async with client_of() as client:
        shifts = client.collection(Shift, prefix="s/")
        await shifts.ensure_indexes()
        await shifts.set("1", Shift(**dict.fromkeys(("start", "plain", "naive"), "2025-12-31T23:30")))
        for text in ("2026-01-01T00:30", "2026-01-01"):
            same = {"$date": text, "$zone": "Europe/Berlin"}
            assert await keys_of(shifts.query({"start": {"$gte": same, "$lte": same}})) == b"1"
            assert await shifts.count(filter={"start": same}) == 1
            for relation in ("$lt", "$gt", "$ne"):
                assert await shifts.delete_range(prefix="", filter={"start": {relation: same}}) == 0
        for group in ("start:day:zone=Europe/Berlin", "start:day", "plain:day", "naive:day"):
            (found,) = (await shifts.aggregate({}, group_by=group, allow_scan=True)).groups
            assert found.key == (date(2026, 1, 1) if "Berlin" in group else date(2025, 12, 31))


@virtual_time
async def test_a_counter_has_numbers_and_a_wrong_path_gets_its_remedy():
    path = r"hits.example\.org"
    async with client_of() as client:
        shifts = client.collection(Shift, prefix="s/")
        await shifts.set("1", Shift(hits={"example.org": 1}))
        await shifts.patch("1", add={path: 1, "hits.new": 3})
        assert (await shifts.get("1")).value.hits == {"example.org": 2, "new": 3}
        assert (await shifts.aggregate({"all": {"$sum": path}}, filter={path: 2}, allow_scan=True))["all"] == 2
        for wrong, remedy in (("hits.example.org", "backslash"), ("breaks.0", "use update")):
            with pytest.raises(ModelMismatch, match=remedy):
                await shifts.patch("1", add={wrong: 1})
        with pytest.raises(TypeError, match="delete_range"):
            await shifts.delete_matches({path: 2})
