"""A filter and an aggregate read numbers and zones as the indexes declare them, and never guess a zone."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import msgspec
import pydantic
import pytest
from model.cluster import ModelCluster, client_of, replaced
from model.worlds import World
from support.virtual_time import virtual_time

from ringhold import Codec, Conflict, InvalidRequest, ModelMismatch, Set
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog
from ringhold.api.proto.ringhold.v1 import queries_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import DeleteByCriteriaRequest, PatchFirstRequest, QueryRequest
from ringhold.node.requests.query.borrowed_readings import Lenders
from ringhold.node.requests.query.planning.plans import KnownCatalog

pytestmark = pytest.mark.long

OLD_CLIENT = (("ringhold-client-release", "0.12.0"),)
NOON = datetime(2026, 6, 1, 12, tzinfo=UTC)
RECORDS = {
    "cheap": {"price": "9.50", "at": "2026-06-01T13:30:00", "shop": 1, "code": "c"},
    "dear": {"price": "19.90", "at": "2026-06-01T14:30:00", "shop": 1, "code": "d"},
    "plain": {"price": 11, "at": "2026-06-01T12:30:00Z", "shop": 1, "code": "p"},
}
DEAR, LATE = {"price": {"$gt": 10}}, {"at": {"$gt": NOON}}
"""Both select "dear" and "plain", if times are in Berlin."""
SELECTED = [b"dear", b"plain"]


async def keys_of(results):
    return sorted([each.key async for each in results])


@asynccontextmanager
async def one_node(**limits):
    cluster = ModelCluster(World(0, 1, has_slow_disks=False, limits=limits, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        async with cluster.client() as client:
            yield cluster, client
    assert not cluster.failures, cluster.failures


async def send(cluster, request, metadata=()):
    """Calls the service Queries as a plain gRPC client does."""
    name = type(request).__name__.removesuffix("Request")
    channel = cluster._open_channel(next(iter(cluster._machines)))
    call = channel.unary_unary(
        f"/ringhold.v1.Queries/{name}", bytes, getattr(queries_pb2, f"{name}Response").FromString
    )
    return await call(request.SerializeToString(), 10, metadata)


async def filled(client, prefix="r/", *fields, records=RECORDS):
    view = client.namespace(prefix).with_codec("json")
    await view.set_many(records)
    for number, field in enumerate(fields):
        await view.create_index(f"{prefix[:-1]}_{number}", fields=[field])
    return view


@pytest.fixture
def new_gateways(monkeypatch):
    """Each call finds a gateway that has seen no index yet."""
    run = Lenders.run

    def without_catalog(lenders, *arguments):
        lenders._planner.catalog = KnownCatalog(GroupCatalog())
        return run(lenders, *arguments)

    monkeypatch.setattr(Lenders, "run", without_catalog)


@pytest.mark.usefixtures("new_gateways")
@pytest.mark.parametrize(("nodes", "wanted"), [(1, DEAR), (3, LATE)], ids=["number", "zone"])
@virtual_time
async def test_every_call_with_a_filter_borrows(nodes, wanted):
    """Also with a page for each record, and a negation, which the client would otherwise take for a mistake."""
    async with client_of(nodes, diagnostics=True, page_examined_max=1, page_counted_max=1) as client:
        view = await filled(client, "r/", "price:number", "at:datetime:zone=Europe/Berlin", "shop")
        await view.create_index("by_code", fields=["code"], unique=True)
        others = {"$nor": [wanted], "shop": 1}

        assert await keys_of(view.query(wanted, page_size=1)) == SELECTED
        assert await keys_of(view.query(wanted, order_by="-code", page_size=1)) == SELECTED
        assert await keys_of(view.query(others)) == [b"cheap"]
        assert await keys_of(view.scan(filter=wanted, page_size=1)) == SELECTED
        assert await keys_of(view.find("r_2", 1, filter=wanted, page_size=1)) == SELECTED
        for _ in range(2):  # the second lookup trusts the claim
            assert await keys_of(view.query({"code": "d", **wanted})) == [b"dear"]
        assert await view.transaction(lambda transaction: keys_of(transaction.query(wanted))) == SELECTED
        counts = view.query(wanted).count(), view.count(filter=wanted), view.count_matches("r_2", 1, filter=wanted)
        assert await asyncio.gather(*counts) == [2, 2, 2]
        assert (await view.query(wanted).aggregate({"sum": {"$sum": "price"}}))["sum"] == Decimal("30.90")
        assert await view.query(wanted).patch({"seen": 1}) == 2
        assert (await view.query(wanted, order_by="code").patch_first({"first": 1})).key == b"dear"
        for delete in (
            lambda: view.query(others).delete(),
            lambda: view.delete_range(prefix="", filter=others),
            lambda: view.delete_matches("r_2", 1, filter=others),
        ):
            await view.set_many(RECORDS)
            assert (await delete(), await keys_of(view.scan())) == (1, SELECTED)


@virtual_time
async def test_only_ready_indexes_of_all_records_lend_and_only_if_they_agree():
    async with client_of() as client:

        async def dear(prefix="r/", **options):
            return await client.query(DEAR, prefix=prefix, allow_scan=True, **options).count()

        view = await filled(client)
        await client.create_index("partial", prefix="r/", fields=["price:number"], filter={"shop": 1})
        await client.create_index("narrow", prefix="r/d", fields=["price:number"])
        assert (await dear(), await dear("r/d"), await dear("r/de")) == (1, 1, 1)
        assert await client.count(start="r/d", end="r/e", filter=DEAR) == 1
        assert await client.count(start="r/d", end="r/ea", filter=DEAR) == 0
        await view.set("free", {"price": "free"})
        with pytest.raises(Conflict):
            await view.create_index("failing", fields=["price:number"])
        assert await dear() == 1
        await view.delete("free")
        await view.create_index("second", fields=["shop", "price:number"])
        assert await dear() == 2
        await view.create_index("as_stored", fields=["price"])
        assert await dear() == 1
        await view.drop_index("as_stored")
        assert await dear() == 2
        await view.drop_index("second")
        assert await dear() == 1


@virtual_time
async def test_an_index_lends_nothing_while_it_is_built():
    with replaced("STEP_RECORDS_MAX", 1):
        async with client_of() as client:
            await client.batch([Set(f"r/{n}", json.dumps({"price": "20"})) for n in range(200)])
            await client.create_index("by_price", prefix="r/", fields=["price:number"], wait=False)
            assert await client.count(prefix="r/", filter=DEAR) == 0
            assert (await client.list_indexes())[0].state.name == "BUILDING"
            await client.create_index("by_price", prefix="r/", fields=["price:number"])
            assert await client.count(prefix="r/", filter=DEAR) == 200


@virtual_time
async def test_nothing_else_is_borrowed():
    """Neither a default, a former name or `:caseless`, nor the limits of a day or a period, nor the type of a group."""
    records = {"a": {"n": "1", "name": "Ann", "at": "2026-05-31T23:00:00Z"}, "b": {"old": 1}, "c": {}, "d": {"n": 1}}
    async with client_of() as client:
        fields = "n:number:was=old:default=1", "name:caseless", "at:datetime:zone=+02:00"
        view = await filled(client, "r/", *fields, records=records)
        for wanted, keys in [
            ({"n": 1}, [b"a", b"d"]),
            ({"n": "1.0"}, []),
            ({"n": {"$eq": 1, "$type": "number"}}, [b"d"]),
            ({"name": "ann"}, []),
            ({"at": date(2026, 5, 31)}, [b"a"]),
        ]:
            assert await keys_of(view.query(wanted, allow_scan=True)) == keys
        total = await view.query(allow_scan=True).aggregate({"sum": {"$sum": "n"}}, group_by=["n", "at:month"])
        assert (total["sum"], [each.key for each in total.by("n")]) == (2, [None, 1, "1"])
        assert [each.key for each in total.by("at:month")] == [None, date(2026, 5, 1)]


@virtual_time
async def test_measures_borrow():
    async with client_of() as client:
        view = await filled(client, "r/", "price:number", "at:datetime:zone=+02:00")
        measures = {"most": {"$max": "price"}, "least": {"$min": "price"}, "first": {"$min": "at:datetime"}}
        total = (await view.query(allow_scan=True).aggregate(measures)).total
        assert total.values == {
            "most": Decimal("19.90"),
            "least": Decimal("9.50"),
            "first": NOON.replace(hour=11, minute=30),
        }


@pytest.mark.parametrize("nodes", [1, 3])
@virtual_time
async def test_a_token_keeps_the_reading_of_the_first_page(nodes):
    records = {f"{n}": {"price": "20" if n % 2 else 20, "weight": "1" if n == 5 else 1} for n in range(8)}
    wanted = DEAR | {"weight": 1}
    async with client_of(nodes) as client:
        view = await filled(client, records=records)

        async def begun():
            pages = (
                view.scan(filter=wanted, limit=1),
                view.query(wanted, allow_scan=True, order_by="x:default=0", limit=1),
            )
            assert [await keys_of(each) for each in pages] == [[b"0"]] * 2
            return [each.next_page_token for each in pages]

        async def rest(tokens):
            scanned = await keys_of(view.scan(filter=wanted, page_token=tokens[0]))
            query = view.query(wanted, allow_scan=True, order_by="x:default=0", page_token=tokens[1])
            assert await keys_of(query) == scanned
            return b"".join(scanned)

        as_written = await begun()
        await view.create_index("by_price", fields=["price:number"])
        by_price = await begun()
        await view.create_index("by_weight", fields=["kind:default=0", "weight:number"])
        by_both = await begun()
        for dropped in ("by_weight", None):
            assert [await rest(each) for each in (as_written, by_price, by_both)] == [b"246", b"123467", b"1234567"]
            if dropped:
                await view.drop_index(dropped)
        await view.drop_index("by_price")
        with pytest.raises(InvalidRequest, match="dropped or changed"):  # it has also served the query
            await rest(by_price)
        with pytest.raises(InvalidRequest, match="another query"):
            await keys_of(view.scan(filter={"price": 5}, page_token=by_both[0]))


@virtual_time
async def test_a_repeated_patch_first_keeps_its_outcome_when_an_index_is_created():
    async with one_node() as (cluster, client):
        view = await filled(client)
        criteria = {"filter": json.dumps(DEAR), "prefix": b"r/", "allow_scan": True}
        request = PatchFirstRequest(criteria=criteria, edits={"merge": b'{"seen":1}'}, request_id=b"0123456789abcdef")
        first = await send(cluster, request)
        await view.create_index("by_price", fields=["price:number"])
        assert (await send(cluster, request)).record == first.record
        assert await keys_of(view.scan(filter={"seen": 1})) == [b"plain"]


@virtual_time
async def test_nothing_is_borrowed_while_a_gateway_may_be_of_an_earlier_release():
    with replaced("FEATURE_LEVEL", 9, "simulation.world.machines"):
        async with client_of() as client:
            view = await filled(client, "r/", "price:number", "at:datetime:zone=UTC")
            assert await keys_of(view.query(DEAR)) == [b"plain"]
            with pytest.raises(InvalidRequest, match="without an offset"):
                await keys_of(view.query(LATE))
            with pytest.raises(InvalidRequest, match="stored as text"):
                await view.query({"$nor": [DEAR]}, allow_scan=True).delete()


@virtual_time
async def test_no_call_takes_a_time_without_an_offset_for_a_miss():
    """Each fails without a change, and works with the operand that the error suggests."""
    async with client_of(3) as client:
        view = await filled(client, "r/", "shop")

        def calls(wanted):
            query = view.query({"shop": 1, **wanted})
            return [
                lambda: keys_of(query),
                lambda: keys_of(view.scan(filter=wanted)),
                lambda: view.count_matches("r_0", 1, filter=wanted),
                lambda: view.transaction(lambda transaction: keys_of(transaction.query({"shop": 1, **wanted}))),
                lambda: query.aggregate({"n": {"$count": {}}}),
                lambda: query.patch({"seen": 1}),
                lambda: query.patch_first({"seen": 1}),
                lambda: view.delete_range(prefix="", filter=wanted),
                lambda: view.delete_matches("r_0", 1, filter=wanted),
                query.count,
                query.delete,
            ]

        for call in calls({"$nor": [LATE]}):
            with pytest.raises(InvalidRequest, match=r"record 'r/(cheap|dear)' has a time without an offset") as raised:
                await call()
        assert {each.key.decode(): each.value async for each in view.scan()} == RECORDS
        advised = json.loads(re.search(r"\{.*\}", raised.value.message)[0])
        assert await keys_of(view.scan(filter={"at": {"$gt": advised}})) == [b"cheap", b"dear", b"plain"]
        for call in calls({"at": {"$lt": advised}}):
            await call()


@virtual_time
async def test_a_time_without_an_offset_disturbs_no_call_that_does_not_depend_on_it():
    async with client_of() as client:
        view = await filled(client)
        for wanted, keys in [
            ({"code": "p", **LATE}, [b"plain"]),
            ({"$or": [LATE, {"code": {"$in": ["c", "d"]}}]}, [b"cheap", *SELECTED]),
            ({"at": date(2026, 6, 1)}, [b"cheap", *SELECTED]),
            ({"code": {"$gt": NOON}}, []),
        ]:
            assert await keys_of(view.scan(filter=wanted)) == keys
        await view.create_index("late", fields=["code"], filter=LATE)
        await view.set("another", RECORDS["dear"])
        assert await keys_of(view.find("late", prefix="")) == [b"plain"]


@virtual_time
async def test_a_partial_index_hides_no_time_without_an_offset():
    """Neither as the plan, nor as a narrower index, nor by its ends. It serves once both filters name a zone."""
    async with client_of() as client:
        view, wanted = await filled(client), {"shop": 1, **LATE}
        await view.create_index("late", fields=["shop"], filter=LATE)
        with pytest.raises(InvalidRequest, match=r"'late' lacks the times without an offset: .* a \$zone"):
            await keys_of(view.query(wanted))
        query = view.query(wanted, allow_scan=True)
        for _ in range(2):
            for call in (lambda: keys_of(query), query.count, lambda: query.aggregate({"n": {"$max": "shop"}})):
                with pytest.raises(InvalidRequest, match="has a time without an offset"):
                    await call()
            await view.create_index("all", fields=["shop", "code"])
        zoned = {"at": {"$gt": {"$date": NOON.isoformat(), "$zone": "+02:00"}}}
        await view.drop_index("all")
        await view.rebuild_index("late", filter=zoned)
        assert await keys_of(view.query({"shop": 1, **zoned})) == SELECTED


@virtual_time
async def test_a_record_that_loses_its_offset_during_a_delete_stays():
    async with one_node() as (cluster, client):
        view = await filled(client, records={"a": {"at": "2020-01-01T00:00:00Z"}})
        early = '{"at": {"$not": {"$gt": {"$date": "2026-01-01T00:00:00Z"}}}}'
        request = DeleteByCriteriaRequest(criteria={"filter": early, "prefix": b"r/", "allow_scan": True})
        request.page_token = (await send(cluster, request)).next_page_token
        await view.set("a", RECORDS["dear"])
        assert request.page_token
        assert ((await send(cluster, request)).count, await view.exists("a")) == (0, True)


@virtual_time
async def test_remove_where_refuses_an_element_without_an_offset():
    async with client_of() as client:
        view = await filled(client, records={"a": {"seen": ["2026-06-01T13:00:00", "2020-01-01T00:00:00Z"]}})
        with pytest.raises(Conflict, match="without an offset") as raised:
            await view.patch("a", remove_where={"seen": {"$not": {"$gt": NOON}}})
        advised = json.loads(re.search(r"\{.*\}", raised.value.message)[0])
        await view.patch("a", remove_where={"seen": {"$not": {"$gt": advised}}})
        assert (await view.get("a")).value == {"seen": ["2026-06-01T13:00:00"]}


@virtual_time
async def test_more_times_than_have_room_for_a_zone_are_still_compared():
    async with client_of() as client:
        view = await filled(client, "r/", "at:datetime:zone=Europe/Berlin", records={"plain": RECORDS["plain"]})
        times = [NOON.replace(year=year, minute=30) for year in range(1500, 2500)]
        assert await keys_of(view.scan(filter={"at": {"$in": times}})) == [b"plain"]


class Visit(pydantic.BaseModel):
    at: datetime


@virtual_time
async def test_a_collection_still_finds_the_times_that_it_must_judge_itself():
    """Whether or not another program has declared a zone."""
    async with client_of() as client:
        view, visits = await filled(client), client.collection(Visit, prefix="r/")
        for _ in range(2):
            with pytest.raises(ModelMismatch, match="cheap"):
                await keys_of(visits.query(LATE, allow_scan=True))
            await view.create_index("by_time", fields=["shop", "at:datetime:zone=UTC"])


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
@virtual_time
async def test_the_advice_of_a_view_for_a_time_without_a_zone_works(zone):
    async with client_of() as client:
        visits = (await filled(client)).with_codec(Codec.json(Visit))

        async def advice(operand, pattern):
            with pytest.raises(InvalidRequest) as raised:
                await keys_of(visits.query({"at": {"$gt": operand}}))
            return json.loads(re.search(pattern, raised.value.message)[1])

        assert (await advice(NOON.replace(hour=14, tzinfo=None), r"(\{.*\})")).keys() == {"$date", "$zone"}
        operand = {"$date": "2026-06-01T14:00", "$zone": zone}
        await visits.create_index("by_at", fields=await advice(operand, r"fields=(\[.*\])"))
        assert await keys_of(visits.query({"at": {"$gt": operand}})) == ([b"dear"] if zone == "UTC" else SELECTED)


class Offer(pydantic.BaseModel):
    price: Any
    code: str = ""


@virtual_time
async def test_the_index_of_another_program_changes_no_result_of_a_model():
    """An untyped field or a `str` holds text, even if that looks like a number."""
    records = {"a": {"price": "5", "code": "9.50"}, "b": {"price": 5, "code": "19.90"}, "c": {"price": 7, "code": "1"}}
    async with client_of() as client:
        plain = await filled(client, "r/", "price:number", "code:number", records=records)
        for offers in (client.collection(Offer, prefix="r/"), plain.with_codec(Codec.json(Offer))):
            for wanted, keys in [(5, [b"b"]), ({"$ne": 5}, [b"a", b"c"]), ({"$lt": 1e22}, [b"b", b"c"])]:
                query = offers.query({"price": wanted}, allow_scan=True)
                assert (await keys_of(query), await query.count()) == (keys, len(keys))
            assert (await offers.query(allow_scan=True).aggregate({"last": {"$max": "code"}}))["last"] == "9.50"
            assert await offers.query({"price": 5}, allow_scan=True).delete() == 1
            await plain.set_many(records)
        assert await keys_of(plain.query({"price": {"$gt": 4, "$lt": 6, "$ne": 5.5}})) == [b"a", b"b"]


class Stock(msgspec.Struct):
    n: int
    shop: int


@virtual_time
async def test_no_call_of_a_model_borrows():
    """A struct can't load "5", so a call that selected it would raise, or count or change one record too many."""
    records = {"a": {"n": "5", "shop": 1}, "b": {"n": 5, "shop": 1}}
    async with client_of(3, page_examined_max=1) as client:
        plain = await filled(client, "r/", "n:number", "shop", records=records)
        view, wanted = plain.with_codec(Codec.json(Stock)), {"n": 5}
        assert await plain.query(wanted).count() == 2
        assert await keys_of(view.find("r_1", 1, filter=wanted)) == [b"b"]
        assert await view.count_matches("r_1", 1, filter=wanted) == 1
        assert await view.delete_matches("r_1", 1, filter=wanted, dry_run=True) == 1
        for stocks in (view, client.collection(Stock, prefix="r/")):
            query = stocks.query(wanted, allow_scan=True)
            assert await keys_of(query) == await keys_of(stocks.scan(filter=wanted)) == [b"b"]
            assert await stocks.transaction(lambda it: keys_of(it.query(wanted, allow_scan=True))) == [b"b"]
            assert (await query.count(), await stocks.count(filter=wanted)) == (1, 1)
            assert (await query.aggregate({"sum": {"$sum": "n"}}))["sum"] == 5
            total = await stocks.query(allow_scan=True).aggregate({"sum": {"$sum": "n"}}, skip_invalid=True)
            assert total["sum"] == 5
            assert await query.patch({"shop": 2}) == 1
            assert await stocks.delete_range(prefix="", filter=wanted, dry_run=True) == 1
            assert await query.delete() == 1
            await plain.set_many(records)


@virtual_time
async def test_the_operands_of_collections_mean_nothing_special_to_other_callers():
    async with client_of() as client:
        view = await filled(client, "r/", "price:number")
        assert await view.query({"price": {"$gte": Decimal("-1e400"), "$gt": 10}}).count() == 2
        assert await view.query('{"price": {"$gte": -1e400}}').count() == 3
        with pytest.raises(InvalidRequest, match="without an offset"):
            await view.count(filter={"at": {"$not": {"$gte": {"$date": "0001-01-03T00:00:00Z"}}}})


@virtual_time
async def test_a_python_client_that_cannot_name_its_collections_borrows_nothing():
    without_offset = {"at": {"$not": {"$gte": {"$date": "0001-01-03T00:00:00Z"}}}}
    async with one_node() as (cluster, client):
        await filled(client, "r/", "price:number", "at:datetime:zone=UTC")

        async def count(wanted, metadata, **criteria):
            criteria |= {"filter": json.dumps(wanted), "prefix": b"r/", "allow_scan": True}
            return (await send(cluster, QueryRequest(criteria=criteria, count_only=True), metadata)).count

        in_go = (*OLD_CLIENT, ("user-agent", "grpc-go/1.64.0"))
        assert [await count(DEAR, each) for each in (OLD_CLIENT, in_go, ())] == [1, 2, 2]
        assert await count(DEAR, OLD_CLIENT, as_written=False) == 2
        assert [await count(without_offset, each) for each in (OLD_CLIENT, ())] == [2, 0]
