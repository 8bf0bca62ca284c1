"""A view with `Codec.json(Model)` follows the rules of a collection, and other codecs use no fields."""

import asyncio
import json
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Annotated, TypedDict

import pytest
from model.cluster import client_of
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, create_model
from support.virtual_time import virtual_time

from ringhold import (
    AsyncTransaction,
    Codec,
    Compare,
    CompareField,
    CompareNumber,
    ConditionNotMet,
    Delete,
    Get,
    Increment,
    Index,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    ModelMismatch,
    Patch,
    RingholdError,
    Set,
)
from ringhold.api.client._collections._async.view_spaces import AsyncModelViewSpace
from ringhold.api.client._core.calls import MutationCall
from ringhold.api.errors import error_for

if TYPE_CHECKING:
    from collections.abc import Sequence

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
PRICES = [Decimal("9.50"), Decimal("19.90"), Decimal(100)]
TIMES = [(NOON - timedelta(hours=1)).astimezone(timezone(timedelta(hours=2))), NOON, NOON + timedelta(milliseconds=5)]


@dataclass
class Sale:
    price: Decimal
    at: datetime
    took: timedelta = timedelta()
    name: str = ""


class Address(BaseModel):
    city: str = Field(alias="cityName")
    zip: str = ""


class User(BaseModel):
    name: str
    age: int = 0
    plan: str | None = "trial"
    is_active: bool = Field(True, alias="isActive")
    homes: list[Address] = []
    address: Address | None = None
    hits: dict[str, int] = {}


@dataclass
class Wallet:
    balance: Decimal
    state: str = "open"
    since: date | None = None
    tags: list[str] = field(default_factory=list)


def view_of(client, model):
    return client.namespace("v/").with_codec(Codec.json(model))


async def keys_of(results):
    return b"".join([each.key async for each in results])


async def keys_in_transaction(wanted, txn, **options):
    return await keys_of(txn.query(wanted, allow_scan=True, **options))


@pytest.mark.long
@pytest.mark.parametrize(
    "model", [Sale, create_model("Sale", price=Decimal, at=datetime, name=(str, ""))], ids=["plain", "pydantic"]
)
@virtual_time
async def test_orders_filters_and_extremes_follow_the_values(model):
    async with client_of() as client:
        sales = client.namespace("sale/").with_codec(Codec.json(model))
        await sales.set_many({str(n): model(price=PRICES[n], at=TIMES[n]) for n in range(3)})
        for name in ("price", "at"):
            assert await keys_of(sales.query(order_by=name)) == b"012"
            assert await keys_of(sales.query(order_by={name: -1})) == b"210"
        assert await sales.transaction(lambda txn: keys_of(txn.query(order_by="price", allow_scan=True))) == b"012"
        for wanted in ({"price": {"$gt": 10}}, '{"price": {"$gte": "19.9"}}', {"at": {"$gte": "2026-01-01T12:00:00Z"}}):
            assert await keys_of(sales.scan(filter=wanted)) == b"12"
            assert await sales.query(wanted, allow_scan=True).count() == 2
            assert await sales.patch_matches(wanted, {"name": "a"}, allow_scan=True) == 2
            assert (await sales.aggregate({}, filter=wanted, allow_scan=True)).total.count == 2
        assert (await sales.aggregate({"it": {"$max": "price"}}, allow_scan=True))["it"] == 100
        assert [
            each.key for each in (await sales.query(allow_scan=True).aggregate({}, group_by="price")).groups
        ] == PRICES
        assert (await sales.create_index("by_price", fields=["price"])).fields == ("price:number",)
        by_day = await sales.aggregate({"it": {"$max": "price:number"}}, group_by="at:day", allow_scan=True)
        assert by_day["it"] == 100
        await sales.create_index("by_price", fields=["price:number"])
        assert await sales.query({"price": {"$not": {"$gt": 10}, "$gt": 0}}).delete() == 1


@virtual_time
async def test_a_time_without_a_zone_and_a_duration_are_compared_rightly_or_refused():
    async with client_of(1) as client:
        sales = view_of(client, Sale)
        await sales.set_many({str(n): Sale(PRICES[0], NOON.replace(hour=11 + n, tzinfo=None)) for n in range(3)})
        assert (
            await keys_of(sales.scan(filter={"at": {"$gte": {"$date": "2026-01-01T12:00", "$zone": "UTC"}}})) == b"12"
        )
        assert await keys_of(sales.query(order_by="-at:datetime:zone=UTC")) == b"210"
        assert await sales.count(filter={"took": {"$lt": "PT9S"}}) == 3
        with pytest.raises(ModelMismatch, match="without a zone"):
            await sales.delete_range(prefix="", filter={"at": {"$not": {"$gte": "2026-01-01T12:00:00Z"}}})
        with pytest.raises(ModelMismatch, match="order of its values"):
            sales.query(order_by="took")


@pytest.mark.long
@virtual_time
async def test_a_filter_sees_defaults_under_either_name_and_within_a_prefix_or_a_tag():
    async with client_of(1) as client:
        users = view_of(client, User)
        await users.set("{b}/1", User(name="bob", isActive=False, homes=[Address(cityName="Ulm")]), {"team": "x"})
        for key in ("v/{a}/1", "v/{b}/2", "w/1"):
            await client.set(key, '{"name": "ann"}', {"team": "x"})
        for wanted in (
            {"isActive": True},
            {"is_active": True},
            '{"homes": {"$not": {"$elemMatch": {"cityName": "Ulm"}}}}',
        ):
            assert await keys_of(users.scan(filter=wanted)) == b"{a}/1{b}/2"
            assert await keys_of(users.find("team", "x", filter=wanted)) == b"{a}/1{b}/2"
            assert await users.count_matches("team", "x", filter=wanted) == 2
            assert await users.count_by_value("team", filter=wanted) == [("x", 2)]
            assert await users.delete_matches("team", "x", filter=wanted, dry_run=True) == 2
            for part in ({"prefix": "{b}"}, {"hash_tag": "b"}):
                query = users.query(wanted, allow_scan=True, **part)
                assert (await keys_of(query), await query.count()) == (b"{b}/2", 1)
                assert (await query.aggregate({"n": {"$count": "plan"}}))["n"] == 1
                assert await query.patch({"age": 1}, dry_run=True) == 1
                assert await users.patch_matches(wanted, {"age": 1}, allow_scan=True, **part) == 1
                assert await users.transaction(partial(keys_in_transaction, wanted, **part)) == b"{b}/2"
        assert await users.query({"isActive": True}, hash_tag="a", allow_scan=True).delete() == 1
        assert await users.delete_matches("team", "x", filter={"isActive": True}) == 1
        assert await keys_of(client.scan()) == b"v/{b}/1w/1"
        with pytest.raises(ModelMismatch, match="did you mean 'plan'"):
            await users.delete_range(prefix="", filter={"plam": {"$ne": "gold"}})
        with pytest.raises(InvalidRequest, match="whole_cluster"):
            await client.with_codec(users.codec).delete_range(prefix="", filter={"isActive": True})
        for project in (partial(users.query, {}), partial(users.find, "team", "x")):
            with pytest.raises(InvalidRequest, match="defaults in place"):
                project(fields=["name"])


@pytest.mark.long
@virtual_time
async def test_exists_is_refused_where_a_default_would_change_what_it_selects():
    async with client_of(1) as client:
        users = view_of(client, User)
        await users.set("1", User(name="ann", hits={"a": 1}, address=Address(cityName="Ulm")))
        await client.set("v/2", '{"name": "bob"}')
        for condition in ({"$exists": True}, {"$not": {"$exists": False}}):
            for wanted in (
                {"plan": condition},
                {"$or": [{"address": condition}]},
                {"homes": {"$elemMatch": {"zip": condition}}},
            ):
                for call in (users.count, partial(users.delete_range, prefix="")):
                    with pytest.raises(ModelMismatch, match="the stored field or its value"):
                        await call(filter=wanted)
            for name in ("hits.a", "address.cityName"):
                assert await keys_of(users.scan(filter={name: condition})) == b"1"
        assert await keys_of(users.scan(filter={"address": {"$exists": True, "$ne": None}})) == b"1"
        assert await users.with_codec("json").count(filter={"plan": {"$exists": True}}) == 1
        await users.create_index("by_name", fields=["name"], filter={"address": {"$exists": True}})


@pytest.mark.long
@virtual_time
async def test_a_plain_index_serves_a_number_in_a_later_field_and_under_a_filter():
    async with client_of(1) as client:
        users = view_of(client, User)
        await users.set_many({"{a}1": User(name="ann", age=7, plan="gold"), "{b}2": User(name="bob", age=7)})
        await client.set("v/{c}3", '{"name": "cat", "age": "7"}')
        await client.create_index("gold", prefix="v/", fields=["age"], filter={"plan": "gold"})
        assert await keys_of(users.query({"age": 7, "plan": "gold"})) == b"{a}1"
        await client.create_index("by_name", prefix="v/", fields=["name", "age"])
        for name, key in (("bob", b"{b}2"), ("cat", b"{c}3")):
            assert await keys_of(users.query({"name": name, "age": {"$gte": 7}})) == key
        await client.create_index("by_age", prefix="v/", fields=["age"])
        assert await keys_of(users.query({"age": 7}, hash_tag="b", consistency="stale")) == b"{b}2"


@pytest.mark.long
@virtual_time
async def test_a_patch_merges_as_json_and_loads_as_asked():
    async with client_of(1) as client:
        users = view_of(client, User)
        stored = {"name": "ann", "address": {"cityName": "Ulm", "zip": "1", "floor": 2}, "hits": {"a": 1, "b.c": 2}}
        await client.set("v/1", json.dumps(stored))
        await users.patch("1", {"plan": None, "is_active": False, "address": {"cityName": "Oslo"}, "hits": {"a": None}})
        await users.patch("1", '{"hits": {"d": 3}, "address": {}}', add={"age": 2}, if_present=True)
        address = Address(cityName="Oslo", zip="1")
        expected = User(name="ann", age=2, plan=None, isActive=False, address=address, hits={"b.c": 2, "d": 3})
        assert (await users.get("1")).value == expected
        assert json.loads((before := await client.get("v/1")).value)["address"]["floor"] == 2
        everything = users.query({}, allow_scan=True)
        for wrong in ({"name": ["ann"]}, {"name": None}, {"nmae": "a"}, {"hits": {"a": "x"}}):
            for patch in (
                partial(users.patch, "1"),
                everything.patch_first,
                partial(users.patch, "1", request_id=b"once" * 4),
                lambda merge: users.transaction(lambda txn: txn.patch("1", merge)),
            ):
                with pytest.raises(ModelMismatch):
                    await patch(wrong)
        failed, read = await users.batch([Patch("1", {"name": None}), Get("1")], raise_on_error=False)
        assert (failed.reason, read.value) == ("PATCH_INVALID", expected)
        with pytest.raises(ModelMismatch, match="only the client can check"):
            users.transact().then(Patch("1", {"isActive": True}))
        with pytest.raises(InvalidRequest, match="nested field"):
            await users.patch("1", {"address.zip": "2"})
        for key, condition in (("1", "if_absent"), ("2", "if_present")):
            with pytest.raises(ConditionNotMet):
                await users.patch(key, {"name": "a", "plan": None}, upsert=True, **{condition: True})
        with pytest.raises(KeyNotFound):
            await users.patch("2", {"plan": None})
        assert (await client.get("v/1")).version == before.version
        created = await users.patch("2", {"name": "bob", "hits": {"a": 1, "b": None}}, upsert=True, return_record=True)
        assert created.value == User(name="bob", hits={"a": 1})
        await users.batch([Set("3", User(name="a")), Patch("3", {"plan": None}), Patch("3", add={"age": 1})])
        assert (await users.get("3")).value == User(name="a", plan=None, age=1)


@pytest.mark.long
@virtual_time
async def test_operations_that_the_cluster_executes_alone_are_right_or_refused():
    async with client_of(1) as client:
        wallets = view_of(client, Wallet)
        await wallets.set("1", Wallet(Decimal(50)))
        await client.set("v/old", '{"balance": "50"}')
        await client.set("v/stock", '{"left": 1}')
        for _ in range(2):
            await wallets.patch("1", add={"balance": "0.5"}, request_id=b"once" * 4)
        await wallets.batch([Patch("1", {"since": "2026-01-31"}, append={"tags": ["a"]})])
        await wallets.batch([Patch("2", {"balance": 3}, upsert=True, ttl=60)])
        assert ((created := await wallets.get("2")).value, created.ttl_s > 0) == (Wallet(Decimal(3)), True)
        with pytest.raises(ModelMismatch, match="balance"):
            await wallets.batch([Patch("3", {"state": "new"}, upsert=True)])
        enough, in_stock = CompareField("1", "balance", ">=", 20), CompareField("stock", "left", ">", 0)
        purchase = wallets.transact().when(enough, in_stock, CompareField("1", "state", "==", "open"))
        done = await purchase.then(
            Patch("1", add={"balance": -20}), Patch("stock", add={"left": -1}), Get("1")
        ).commit()
        assert done.results[-1].value == Wallet(Decimal("30.5"), since=date(2026, 1, 31), tags=["a"])
        assert (await client.get("v/stock")).value == b'{"left":0}'
        for misspelled in (
            wallets.transact().when(CompareField("1", "balanse", ">=", 20)),
            wallets.transact().otherwise(Patch("1", add={"balanse": -20})),
        ):
            with pytest.raises(ModelMismatch, match="did you mean 'balance'"):
                await misspelled.commit()
        groups = (await wallets.aggregate({}, filter={"tags": "a"}, group_by="since", allow_scan=True)).groups
        assert [each.key for each in groups] == ["2026-01-31"]


class Door(BaseModel):
    state: str = "open"
    width: int = 1
    owner: Annotated[str, AfterValidator(str.lower)] = ""


@pytest.mark.parametrize(
    ("stored", "name", "value"),
    [("{}", "state", "open"), ('{"width": false}', "width", 0), ('{"owner": "Ann"}', "owner", "ann")],
)
@pytest.mark.parametrize("has_judgments", [True, False], ids=["judgments", "versions"])
@virtual_time
async def test_a_comparison_judges_the_object_in_the_step_that_writes(stored, name, value, has_judgments, monkeypatch):
    monkeypatch.setattr(AsyncModelViewSpace, "_has_judgments", has_judgments)
    async with client_of(1) as client:
        doors = view_of(client, Door)

        def entering(sign="==", *others):
            return doors.transact().when(CompareField("1", name, sign, value), *others).then(Set("2", Door()))

        await client.set("v/1", stored)
        for failing in (entering("!="), entering("==", Compare("1", exists=False))):
            done = await failing.otherwise(Get("1")).commit()
            assert (done.succeeded, [each.key for each in done.results]) == (False, [b"1"])
        assert (await keys_of(doors.scan()), (await entering().commit()).succeeded) == (b"1", True)
        await doors.delete("2")
        commit = AsyncTransaction.commit

        async def then_replace(self, **options):
            done = await commit(self, **options)
            await doors.set("1", Door(state="shut", width=3, owner="bob"))
            return done

        monkeypatch.setattr(AsyncTransaction, "commit", then_replace)
        assert ((await entering().commit()).succeeded, await keys_of(doors.scan())) == (False, b"1")


@pytest.mark.parametrize("request_id", [None, b"once" * 4], ids=["no ID", "ID"])
@pytest.mark.parametrize("written", ["{1}/", "elsewhere/"], ids=["one partition", "several"])
@pytest.mark.parametrize(
    ("name", "value", "before", "between", "succeeded"),
    [
        pytest.param("state", "open", '{"state": "shut"}', "{}", True, id="default"),
        pytest.param("state", "open", None, "{}", True, id="created"),
        pytest.param("state", "open", "{}", None, False, id="deleted"),
        pytest.param("owner", "ann", '{"owner": "bob"}', '{"owner": "Ann"}', True, id="validator"),
        pytest.param("owner", "", '{"owner": ""}', '{"owner": "Ann"}', False, id="validator fails"),
    ],
)
@pytest.mark.ci_variants("default-several-ID", "deleted-one partition-no ID", "validator-one partition-ID")
@virtual_time
async def test_a_write_between_the_read_and_the_commit_cannot_change_the_branch(
    name, value, before, between, succeeded, written, request_id, monkeypatch
):
    """A program without the model replaces the compared record. The right branch runs, and only once for an ID."""
    async with client_of(1) as client:
        doors, commit, pending = view_of(client, Door), AsyncTransaction.commit, [between]

        async def store(stored):
            await (client.delete("v/{1}") if stored is None else client.set("v/{1}", stored))

        async def after_a_write(self, **options):
            if pending:
                await store(pending.pop())
            return await commit(self, **options)

        await store(before)
        monkeypatch.setattr(AsyncTransaction, "commit", after_a_write)
        # The wrong branch would be refused, and that must not become the outcome either.
        right, wrong = Set(written + "right", Door(), if_absent=True), Delete(written + "wrong", if_version=1)
        entering = doors.transact().when(CompareField("{1}", name, "==", value))
        entering.then(right if succeeded else wrong).otherwise(wrong if succeeded else right)
        done = await entering.commit(request_id=request_id)
        assert (done.succeeded, done.results) == (succeeded, ((await doors.get(written + "right")).version,))
        if request_id:
            await store(before)
            assert await entering.commit(request_id=request_id) == done


@virtual_time
async def test_an_id_survives_a_record_that_the_nodes_misread():
    async with client_of(1) as client:
        doors = view_of(client, Door)
        await client.set("v/1", "{}")
        widening = doors.transact().when(CompareField("1", "width", "<", 2)).then(Set("1", Door(width=2)))
        done = await widening.commit(request_id=b"once")
        assert (done.succeeded, await widening.commit(request_id=b"once")) == (True, done)


@pytest.mark.parametrize("request_id", [None, b"once"], ids=["no ID", "ID"])
@pytest.mark.parametrize(("name", "value"), [("state", "open"), ("owner", "")])
@pytest.mark.ci_variants("state-open-no ID")
@virtual_time
async def test_a_judged_attempt_can_be_repeated_with_the_id_of_its_error(name, value, request_id, monkeypatch):
    async with client_of(1) as client:
        doors, handle = view_of(client, Door), MutationCall._handle_response

        def lose_success(call, response, now):
            if not response.succeeded:
                return handle(call, response, now)
            return call._handle_error(error_for("IN_DOUBT", "the answer was lost"), now)

        await client.set("v/1", "{}")
        entering = doors.transact().when(CompareField("1", name, "==", value)).then(Set("2", Door()))
        monkeypatch.setattr(MutationCall, "_handle_response", lose_success)
        with pytest.raises(InDoubt) as lost:
            await entering.commit(request_id=request_id, timeout=0.1)
        monkeypatch.setattr(MutationCall, "_handle_response", handle)
        version = (await doors.get("2")).version
        identity = {"request_id": lost.value.request_id, "anchor": lost.value.anchor}
        await doors.set("1", Door(state="shut", owner="bob"))
        done = await entering.commit(**identity)
        assert (done.succeeded, done.results) == (True, (version,))
        with pytest.raises(RingholdError) as refused:
            await entering.then(Delete("3")).commit(**identity)
        assert refused.value.reason == "REQUEST_ID_REUSED"


class Reading(BaseModel):
    level: float
    price: Decimal
    day: date


@pytest.mark.parametrize("otherwise", [Get("1"), Delete("2")], ids=["reads", "writes"])
@pytest.mark.parametrize(
    ("name", "operand", "lower", "higher", "equal"),
    [
        pytest.param("level", 0.1, "0.09999999999999999", "0.10000000000000002", "0.10000000000000001", id="float"),
        pytest.param("level", 0, "-5e-324", "5e-324", "-1e-330", id="zero"),
        pytest.param("price", Decimal("0.1"), '"0.099999999999999999"', '"0.100000000000000001"', "0.10", id="decimal"),
        pytest.param("day", date(2026, 1, 2), '"2026-01-01"', '"2026-01-03"', '"2026-01-02T00:00:00+02:00"', id="date"),
    ],
)
@pytest.mark.ci_variants("float-writes")
@virtual_time
async def test_a_value_that_loads_as_the_operand_is_neither_lower_nor_higher(
    name, operand, lower, higher, equal, otherwise, monkeypatch
):
    """C programs write 0.1 with 17 digits. Such a form is stored just before the commit."""
    async with client_of(1) as client:
        readings, commit, pending = view_of(client, Reading), AsyncTransaction.commit, []

        async def store(text):
            members = {"level": "1", "price": "1", "day": '"2026-01-01"', name: text}
            await client.set("v/1", "{" + ",".join(f'"{it}":{each}' for it, each in members.items()) + "}")

        async def after_a_write(self, **options):
            if pending:
                await store(pending.pop())
            return await commit(self, **options)

        async def holds(sign):
            comparing = readings.transact().when(CompareField("1", name, sign, operand)).otherwise(otherwise)
            return (await comparing.commit()).succeeded

        monkeypatch.setattr(AsyncTransaction, "commit", after_a_write)
        for before, sign, opposite in ((lower, "<", ">="), (higher, ">", "<="), (higher, "!=", "==")):
            await store(before)
            assert await holds(sign)
            for asked in (sign, opposite):
                await store(before)
                pending.append(equal)
                assert await holds(asked) == (asked == opposite)


@pytest.mark.long
@pytest.mark.parametrize(("name", "value", "attempts_max"), [("state", "shut", 20), ("owner", "ann", 200)])
@virtual_time
async def test_rivals_for_a_compared_record_all_commit(name, value, attempts_max, monkeypatch):
    """Only a validator makes them try again, because the nodes can't tell which writes keep its result."""
    async with client_of(1) as client:
        doors, commit, attempts = view_of(client, Door), AsyncTransaction.commit, []
        await doors.set("1", Door())
        monkeypatch.setattr(AsyncTransaction, "commit", lambda it: attempts.append(it) or commit(it))
        counting = doors.transact().when(CompareField("1", name, "==", value)).otherwise(Set("1", Door()))
        outcomes = await asyncio.gather(*(counting.commit() for _ in range(20)))
        assert len({each.results for each in outcomes if not each.succeeded}) == 20
        assert len(attempts) <= attempts_max


@virtual_time
async def test_a_comparison_of_a_record_that_the_model_wrote_takes_one_request_with_its_id():
    async with client_of(1) as client:
        doors = view_of(client, Door)
        await doors.set("1", Door())
        for request_id, succeeded in ((b"once" * 4, True), (b"once" * 4, True), (b"next" * 4, False)):
            widening = doors.transact().when(CompareField("1", "width", "<", 2)).then(Set("1", Door(width=2)))
            assert (await widening.commit(request_id=request_id)).succeeded == succeeded
        assert (await doors.get("1")).value.width == 2


@pytest.mark.parametrize("request_id", [None, b"once" * 4])
@pytest.mark.parametrize(("name", "value"), [("state", "open"), ("width", 1), ("owner", "")])
@virtual_time
async def test_both_branches_may_write_if_the_model_wrote_the_compared_record(name, value, request_id):
    async with client_of(1) as client:
        doors, shut = view_of(client, Door), Door(state="shut", width=3, owner="bob")
        await doors.set("1", Door())
        for key, succeeded, written in (("1", True, b"1"), ("1", False, b"12"), ("missing", False, b"12")):
            shutting = doors.transact().when(CompareField(key, name, "==", value))
            shutting.then(Set("1", shut), Get("1")).otherwise(Set("2", shut), Get("2"))
            own_id = request_id and request_id + key.encode() + written
            done = await shutting.commit(request_id=own_id)
            version, record = done.results
            assert (done.succeeded, record.version, record.value) == (succeeded, version, shut)
            if own_id:
                again = await shutting.commit(request_id=own_id)
                assert (again.succeeded, again.results[0]) == (succeeded, version)
            assert await keys_of(doors.scan()) == written


@virtual_time
async def test_an_update_returns_and_indexes_the_object_that_it_has_stored():
    async with client_of(1) as client:
        doors = view_of(client, Door)

        def sell(door):
            door.owner = "Ann"
            return door

        assert await doors.update("1", sell, default=Door(), indexes=lambda it: {"by": it.owner}) == Door(owner="ann")
        assert await keys_of(doors.find("by", "ann")) == b"1"


@pytest.mark.filterwarnings("ignore:.*which is slow")
@pytest.mark.parametrize(
    ("kind", "default", "selected", "other"),
    [
        (datetime, NOON.replace(tzinfo=None), "2026-01-01T12:00:00", "2027-01-01T12:00:00"),
        (str, "x" * 1_020, "x" * 1_020, "y"),
        (Annotated[int, PlainSerializer(int)], 7, 7, 8),
    ],
    ids=["time without a zone", "too long", "serializer"],
)
@virtual_time
async def test_a_default_that_no_index_can_have_is_not_missed(kind, default, selected, other):
    """A lookup that can't select the default needs no check."""
    async with client_of(1) as client:
        things = view_of(client, create_model("Thing", it=(kind, default)))
        await client.create_index("plain", prefix="v/", fields=["it"])
        await client.set_many({"v/1": json.dumps({"it": selected}), "v/2": json.dumps({"it": other})})
        assert await keys_of(things.find("plain", selected)) == b"1"
        await client.set("v/3", "{}")
        with pytest.raises(InvalidRequest, match=r"lacks the default of Thing\.it"):
            await keys_of(things.find("plain", selected))
        assert sorted(await keys_of(things.query({"it": default}))) == sorted(b"13")
        assert await keys_of(things.find("plain", other)) == b"2"


@pytest.mark.filterwarnings("ignore:.*which is slow")
@virtual_time
async def test_a_generated_default_stops_only_the_lookup_that_selects_it():
    async with client_of(1) as client:
        things = view_of(client, create_model("Thing", it=(str, Field(default_factory="new".upper))))
        await things.create_index("own", fields=["it"])
        await client.set_many({"v/1": '{"it": "old"}', "v/2": "{}"})
        assert await keys_of(things.find("own", "old")) == b"1"
        with pytest.raises(InvalidRequest, match="misses the record 'v/2'"):
            await keys_of(things.find("own", "NEW"))
        assert await keys_of(things.query({"it": "NEW"})) == b"2"


@dataclass
class Ticket:
    __indexes__ = (Index("by_seat", "seat"),)

    seat: int


@virtual_time
async def test_a_view_is_not_told_to_call_a_method_of_collections():
    """It has no `ensure_indexes`, even if its model declares the index."""
    async with client_of(1) as client:
        for wanted, advice in (({"seat": 1}, "call create_index"), ({"seat": {"$ne": 1}}, "an indexed field")):
            with pytest.raises(InvalidRequest, match=advice):
                await view_of(client, Ticket).query(wanted).count()


@virtual_time
async def test_a_text_operator_on_a_date_names_the_way_out():
    async with client_of(1) as client:
        for condition in ({"$prefix": "2026-02"}, {"$regex": "^2026-02"}):
            with pytest.raises(ModelMismatch, match="select a range"):
                await view_of(client, Wallet).count(filter={"since": condition})


class Note(TypedDict):
    stars: int


@virtual_time
async def test_another_type_has_fields_only_if_it_loads_as_it_is_stored():
    async with client_of(1) as client:
        await client.set("v/1", '{"stars": 5, "balance": "1"}')
        for kind in (Note, dict):
            assert await view_of(client, kind).count(filter={"stars": 5}) == 1
        assert await view_of(client, Wallet | None).count(filter={"state": "open"}) == 1
        assert await view_of(client, dict).patch("1", {"stars": 4})
        with pytest.raises(ModelMismatch, match="use update"):
            await view_of(client, Note).patch("1", {"stars": "many"})
        with pytest.raises(ModelMismatch, match="one model"):
            await view_of(client, dict[str, Decimal]).count(filter={"balance": 1})


@pytest.mark.parametrize("codec", ["msgpack", Codec(lambda it: repr(it).encode(), lambda it: it.decode())])
@virtual_time
async def test_a_codec_that_the_nodes_cannot_read_refuses_every_use_of_fields(codec):
    async with client_of(1) as client:
        view = client.namespace("v/").with_codec(codec)
        await view.batch([Set("1", {"n": 1}, {"team": "x"})])
        assert await keys_of(view.find("team", "x")) == await keys_of(view.query({})) == b"1"
        assert (await view.aggregate({"n": {"$count": {}}}, allow_scan=True))["n"] == 1
        everything = view.query({}, allow_scan=True)
        for call in (
            lambda: view.create_index("by_n", fields=["n"], unique=True),
            lambda: view.query(order_by="n"),
            lambda: view.query(fields=["n"]),
            lambda: view.count(filter={"n": 1}),
            lambda: view.delete_matches("team", "x", filter={"n": {"$ne": 1}}),
            lambda: view.aggregate({"n": {"$sum": "n"}}, allow_scan=True, skip_invalid=True),
            lambda: everything.aggregate({}, group_by="n"),
            lambda: everything.patch({"n": 2}),
            lambda: everything.patch_first({"n": 2}),
            lambda: view.patch("2", {"n": 2}, upsert=True),
            lambda: view.increment("2"),
            lambda: view.batch([Increment("2")]),
            lambda: view.transact().when(CompareField("1", "n", "==", 1)),
            lambda: view.transact().when(CompareNumber("1", "==", 1)),
            lambda: view.transaction(lambda txn: txn.increment("2")),
            lambda: view.transaction(lambda txn: keys_of(txn.query(order_by="n"))),
        ):
            with pytest.raises(InvalidRequest, match="the codec of this view"):
                await call()


@dataclass
class Basket:
    articles: Sequence[int]


@pytest.mark.parametrize(("kind", "value"), [(Basket, Basket([1])), (list[Basket], [])], ids=["model", "list"])
def test_an_undefined_annotation_is_named(kind, value):
    with pytest.raises(NameError, match=r"Basket\.articles"):
        Codec.json(kind).encode(value)
