"""The query of a shard uses an index that begins with the shard key, as if its filter had that key."""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from enum import StrEnum
from typing import Annotated
from uuid import UUID

import pydantic
import pytest
from model.cluster import ModelCluster, client_of
from model.worlds import World
from support.virtual_time import virtual_time

from ringhold import Conflict, Incomplete, Index
from ringhold.api.client._async.sender import AsyncSender
from ringhold.api.proto.ringhold.v1.queries_pb2 import DeleteByCriteriaRequest, QueryRequest
from ringhold.node.requests.gateway.bulk import key_pages
from ringhold.node.requests.query.execution import key_walk
from ringhold.node.requests.query.planning.criteria_planning import SCAN, CriteriaPlanning

pytestmark = pytest.mark.long

START = datetime(2026, 1, 31, tzinfo=UTC)
TIMES = [START + timedelta(minutes=each) for each in range(40)]
BY_DEVICE = (Index("by_device", "device", "at"),)


class Site(StrEnum):
    ROOF = "roof"


def reading_of(kind):
    class Reading(pydantic.BaseModel):
        __indexes__ = BY_DEVICE
        device: kind
        at: datetime

    return Reading


@dataclass
class Lowered:
    __indexes__ = BY_DEVICE
    device: str
    at: int

    def __post_init__(self):
        self.device, self.at = self.device.lower(), abs(self.at)


async def keys_of(query):
    return [int(each.key) async for each in query]


@pytest.mark.parametrize(
    "device", ["d1", 7, UUID(int=7), date(2026, 1, 1), Site.ROOF], ids=lambda it: type(it).__name__
)
@virtual_time
async def test_a_shard_reads_only_the_entries_that_it_needs(device):
    """A page token from before the index stays valid, and counts, transactions and deletes agree with the query."""
    async with client_of() as client:
        model = reading_of(type(device))
        readings = client.collection(model, prefix="r/", shard_key="device")
        shard = readings.shard(device)
        await shard.set_many((f"{number:02}", model(device=device, at=at)) for number, at in enumerate(TIMES))
        early = {"at": {"$lt": TIMES[4]}}
        before = shard.query(early, limit=2)
        assert await keys_of(before) == [0, 1]
        await readings.ensure_indexes()
        assert await keys_of(shard.query(early, page_token=before.next_page_token)) == [2, 3]

        latest = shard.query(order_by="-at", limit=3)
        assert await keys_of(latest) == [39, 38, 37]
        assert await keys_of(shard.query(order_by="-at", limit=2, page_token=latest.next_page_token)) == [36, 35]
        for query in (shard.query(order_by="-at", limit=3), shard.query(early)):
            assert (await query.explain()).examined < 10
        assert await shard.transaction(lambda txn: keys_of(txn.query(order_by="-at", limit=1))) == [39]
        assert await shard.query(early).count() == (await shard.aggregate({}, filter=early)).total.count == 4
        assert await shard.query(early).delete() == 4


@pytest.mark.parametrize("stored", ['{"device": "D1", "at": 1}', '{"device": "d1", "at": -1}'])
@virtual_time
async def test_a_value_that_only_the_models_code_produces_is_missed_only_if_check_lists_it(stored):
    """As in a whole collection (P21). The collection's own writes store what the model shows."""
    async with client_of() as client:
        readings = client.collection(Lowered, prefix="r/", shard_key="device")
        shard = readings.shard("d1")
        changed = Lowered("d1", 0)
        changed.device, changed.at = "D1", -2
        await shard.set("2", changed)
        await client.set(shard.key("1"), stored)
        assert await keys_of(shard.query({"at": {"$gt": 0}})) == [1, 2]
        with pytest.raises(Conflict, match="would miss records"):
            await readings.ensure_indexes()
        await readings.ensure_indexes(check_records=False)
        assert await keys_of(shard.query({"at": {"$gt": 0}})) == [2]
        assert [each.key for each in await shard.check()] == [b"1"]
        await readings.migrate()
        assert await keys_of(shard.query({"at": {"$gt": 0}})) == [1, 2]


@virtual_time
async def test_check_lists_a_value_that_the_model_turns_into_none():
    class Task(pydantic.BaseModel):
        __indexes__ = (Index("inbox", "team", "owner"),)
        team: str
        owner: Annotated[str | None, pydantic.AfterValidator(lambda name: name or None)] = None

    async with client_of() as client:
        tasks = client.collection(Task, prefix="t/", shard_key="team")
        shard = tasks.shard("a")
        for key, owner in enumerate([{"owner": ""}, {"owner": None}, {}, {"owner": "ann"}]):
            await client.set(shard.key(str(key)), json.dumps({"team": "a", **owner}))
        with pytest.raises(Conflict, match="would miss records"):
            await tasks.ensure_indexes()
        assert [(each.key, each.field) for each in await shard.check()] == [(b"0", "owner")]
        await tasks.migrate()
        await tasks.ensure_indexes()
        assert await keys_of(shard.query({"owner": None})) == [0, 1, 2]


class Ticket(pydantic.BaseModel):
    __indexes__ = (
        Index("by_email", "tenant", "email:caseless", unique=True),
        Index("by_word", "tenant", "words"),
        Index("inbox", "tenant", "assignee", "-created"),
        Index("by_rank", "tenant", "rank", filter={"is_open": True}),
    )
    tenant: str
    email: Annotated[str, pydantic.StringConstraints(strip_whitespace=True)]
    title: str
    created: pydantic.AwareDatetime
    rank: int
    is_open: bool = True
    assignee: str | None = None
    seen: int = 0

    @pydantic.computed_field
    @property
    def words(self) -> list[str]:
        return self.title.split()


class ValidatedTicket(Ticket):
    @pydantic.model_validator(mode="before")
    @classmethod
    def _as_given(cls, given):
        return given


@pytest.mark.parametrize("model", [Ticket, ValidatedTicket])
@pytest.mark.parametrize(
    ("wanted", "order_by"),
    [
        ({"email": {"$caseless": "U7@example.com"}}, None),
        ({"words": "word7"}, "seen"),
        ({"assignee": None}, "-created"),
        ({"assignee": {"$in": [None, "bob"]}}, None),
        ({"rank": {"$in": [7, 99]}, "is_open": True}, "rank"),
        ({"$or": [{"words": "word7"}, {"assignee": None}]}, None),
    ],
    ids=["validator", "computed", "None", "None in a list", "partial index", "union"],
)
@virtual_time
async def test_no_call_scans_the_shard_for_a_field_that_the_nodes_may_misread(model, wanted, order_by, monkeypatch):
    """A scan of the shard would be planned as `SCAN`."""
    plan, choices = CriteriaPlanning.plan, []

    async def noted_plan(planning, catalog):
        planned = await plan(planning, catalog)
        choices.append(planned.choice)
        return planned

    async with client_of() as client:
        tickets = client.collection(model, prefix="t/", shard_key="tenant")
        await tickets.ensure_indexes()
        shard = tickets.shard("acme")
        fields = {n: {"email": f"u{n}@example.com", "title": f"word{n}", "created": TIMES[n]} for n in range(12)}
        await shard.set_many(
            (str(n), model(tenant="acme", rank=n, assignee=None if n == 7 else "ann", **fields[n])) for n in fields
        )
        assert (await shard.query(wanted, order_by=order_by).explain()).examined <= 2
        monkeypatch.setattr(CriteriaPlanning, "plan", noted_plan)
        assert await keys_of(shard.query(wanted, order_by=order_by)) == [7]
        assert await shard.transaction(lambda txn: keys_of(txn.query(wanted, order_by=order_by))) == [7]
        assert await shard.query(wanted).count() == await total_of(shard.aggregate({}, filter=wanted)) == 1
        assert await shard.patch_matches(wanted, {"seen": 1}) == 1
        assert (await shard.query(wanted).patch_first({"seen": 2})).key == b"7"
        assert await shard.query(wanted).delete() == 1
        assert choices
        assert SCAN not in choices


@pytest.mark.parametrize(
    "stored", [{"device": True, "at": START.isoformat()}, {"device": 1, "at": int(START.timestamp())}]
)
@virtual_time
async def test_a_value_that_only_the_model_can_read_is_found_while_no_index_has_refused_it(stored):
    async with client_of() as client:
        readings = client.collection(reading_of(int), prefix="r/", shard_key="device")
        shard = readings.shard(1)
        await client.set(shard.key("0"), json.dumps(stored))
        assert await keys_of(shard.query({"at": {"$gte": START}})) == [0]
        with pytest.raises(Conflict):
            await readings.ensure_indexes(check_records=False)
        assert await keys_of(shard.query({"at": {"$gte": START}})) == [0]


class Counted(pydantic.BaseModel):
    device: int
    at: int
    seen: int = 0


class IndexedCounted(Counted):
    __indexes__ = BY_DEVICE


async def counted(query):
    return len(await keys_of(query))


EARLY = {"at": {"$lt": 3}}
CALLS = {
    "query": lambda shard: counted(shard.query(EARLY)),
    "sorted": lambda shard: counted(shard.query(EARLY, order_by="seen")),
    "count": lambda shard: shard.query(EARLY).count(),
    "aggregate": lambda shard: total_of(shard.aggregate({}, filter=EARLY)),
    "delete": lambda shard: shard.query(EARLY).delete(),
    "patch": lambda shard: shard.patch_matches(EARLY, {"seen": 1}),
    "transaction": lambda shard: shard.transaction(lambda txn: counted(txn.query(EARLY))),
}


async def total_of(aggregate):
    return (await aggregate).total.count


@asynccontextmanager
async def two_clients():
    cluster = ModelCluster(World(0, 2, has_slow_disks=False, limits={}, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        async with cluster.client() as client, cluster.client() as other:
            yield client, other, cluster.served
    assert not cluster.failures, cluster.failures


@pytest.mark.parametrize(
    ("model", "fields", "unusual"),
    [
        (IndexedCounted, None, {"device": True, "at": 1}),
        (IndexedCounted, None, {"device": 1, "at": True}),
        (Counted, ["at:number"], {"device": 1, "at": True}),
    ],
    ids=["shard key", "bound", "undeclared index"],
)
@virtual_time
async def test_an_index_that_another_client_drops_loses_no_record(model, fields, unusual):
    """The client has just listed the index, which until then has refused the unusual value."""
    latest = {"latest": lambda shard: counted(shard.query(order_by="-at", limit=3))}  # no sort accepts `"at": true`
    async with two_clients() as (client, other, _):
        for name, call in (CALLS if unusual["at"] is True else CALLS | latest).items():
            readings = client.collection(model, prefix=f"{name}/", shard_key="device")
            await readings.ensure_indexes()
            if fields:
                await client.create_index("by_device", prefix=f"{name}/", fields=fields)
            shard = readings.shard(1)
            await shard.set("0", model(device=1, at=0))
            assert (await shard.query(EARLY).explain()).index == "by_device"
            await other.drop_index("by_device")
            await other.set(shard.key("1"), json.dumps(unusual))
            assert (name, await call(shard)) == (name, 2)


@virtual_time
async def test_an_assumed_index_costs_no_listing_and_may_be_rebuilt_between_pages():
    async with two_clients() as (client, other, served):
        readings = client.collection(IndexedCounted, prefix="r/", shard_key="device")
        await readings.ensure_indexes()
        shard = readings.shard(1)
        await shard.set_many((f"{at:02}", IndexedCounted(device=1, at=at)) for at in range(20))
        query = shard.query(order_by="-at", page_size=1)
        assert (await anext(query)).key == b"19"
        listings = served["ringhold.v1.Indexes/ListDefinitions"]
        assert (await shard.query(order_by="-at", limit=3).explain()).examined < 10
        assert served["ringhold.v1.Indexes/ListDefinitions"] == listings > 0
        for at in (18, 17, 16):
            await other.rebuild_index("by_device")
            assert int((await anext(query)).key) == at


def before_request(monkeypatch, is_meant, action):
    """Runs `action` once, just before a client sends the first request that `is_meant`."""
    run, pending = AsyncSender.run, [action]

    async def run_after_action(sender, call):
        if pending and is_meant(getattr(call, "_request", None)):
            await pending.pop()()
        return await run(sender, call)

    monkeypatch.setattr(AsyncSender, "run", run_after_action)
    return pending


@virtual_time
async def test_a_record_that_is_rewritten_after_a_drop_during_the_call_is_found(monkeypatch):
    async with two_clients() as (client, other, _):
        for name, call in CALLS.items():
            readings = client.collection(IndexedCounted, prefix=f"{name}/", shard_key="device")
            await readings.ensure_indexes()
            shard = readings.shard(1)
            await shard.set_many((str(at), IndexedCounted(device=1, at=at)) for at in range(2))
            assert (await shard.query(EARLY).explain()).index == "by_device"

            async def drop_and_rewrite(key=shard.key("1")):  # noqa: B008
                await other.drop_index("by_device")
                await other.set(key, '{"device": true, "at": 1}')

            pending = before_request(monkeypatch, lambda request: hasattr(request, "criteria"), drop_and_rewrite)
            assert (name, await call(shard), pending) == (name, 2, [])


@virtual_time
async def test_a_delete_that_loses_its_index_reports_no_smaller_count(monkeypatch):
    monkeypatch.setattr(key_pages, "KEYS_PER_PAGE_MAX", 2)
    monkeypatch.setattr(key_walk, "SORTED_KEYS_MAX", 2)
    async with two_clients() as (client, other, _):
        readings = client.collection(IndexedCounted, prefix="r/", shard_key="device")
        await readings.ensure_indexes()
        shard = readings.shard(1)
        await shard.set_many((str(at), IndexedCounted(device=1, at=at)) for at in range(6))

        def is_later_page(request):
            return isinstance(request, DeleteByCriteriaRequest | QueryRequest) and request.page_token

        before_request(monkeypatch, is_later_page, lambda: other.drop_index("by_device"))
        with pytest.raises(Incomplete):
            await shard.query({"at": {"$lt": 9}}).delete()


@virtual_time
async def test_a_commit_notices_an_unusual_form_after_an_assumed_index_is_dropped():
    """The query reads `any_form`, which accepts `"at": true`. Until it is dropped, `by_device` refuses that."""

    class Labeled(pydantic.BaseModel):
        __indexes__ = BY_DEVICE

        device: str
        label: str
        at: int

    wanted = {"label": "a", **EARLY}
    async with two_clients() as (client, other, _):
        readings = client.collection(Labeled, prefix="r/", shard_key="device")
        await readings.ensure_indexes()
        await client.create_index("any_form", prefix="r/", fields=["device", "label", "at"])
        shard = readings.shard("d1")
        await shard.set("0", Labeled(device="d1", label="a", at=0))
        assert (await shard.query(wanted).explain()).index == "any_form"
        counts = []

        async def count_and_write(txn):
            counts.append(await counted(txn.query(wanted)))
            if len(counts) == 1:
                await other.drop_index("by_device")
                await other.set(shard.key("1"), '{"device": "d1", "label": "a", "at": true}')
            txn.set("total", Labeled(device="d1", label="total", at=counts[-1]))

        await shard.transaction(count_and_write)
        assert counts == [1, 2]
