"""An order that no index gives is that of an index, within a limit, and an offset is skipped once (P19, P21)."""

import json
import random
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial

import pytest
from client.queries.test_planned_queries import by_pages, keys_of, store
from model.cluster import client_of
from pydantic import BaseModel, Field, field_validator
from support.virtual_time import pass_time, virtual_time

from ringhold import Conflict, Index, InvalidRequest, ModelMismatch
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog
from ringhold.api.proto.ringhold.v1.queries_pb2 import Criteria, QueryRequest
from ringhold.node.requests.query.execution import query_pages
from ringhold.node.requests.query.leader import sorting
from ringhold.node.requests.query.planning.planner import Planner
from ringhold.node.requests.query.planning.plans import KnownCatalog

pytestmark = pytest.mark.long

VALUES = (None, "", "a", "a\x00", "ab", False, True, -1, 0, 2.5, 10, [], [1, 7], ["a", None], [[3], 11])
SMALL_PAGES = {"page_examined_max": 2, "page_bytes_max": 300, "page_items_max": 200}


def numbered(count):
    return {f"r/{number:03}": {"g": number % 2, "a": number % 3, "n": -number} for number in range(count)}


def keys(*numbers):
    return [b"r/%03d" % each for each in numbers]


@pytest.mark.ci_variants("3-limits0")
@pytest.mark.parametrize(("nodes", "limits"), [(3, {}), (1, SMALL_PAGES)])
@virtual_time
async def test_a_sort_has_the_order_of_an_index(nodes, limits, monkeypatch):
    """With null, missing values, several types and arrays, and also where the filter bounds the field."""
    monkeypatch.setattr(sorting, "CHUNK_MATCHES_MAX", 3)
    dice = random.Random(nodes)
    documents = [{"g": 1, "a": a, "b": dice.choice(VALUES)} for a in VALUES] + [{"g": 1}, {"g": 1, "b": 1}]
    async with client_of(nodes, **limits) as client:
        for prefix in ("indexed/", "sorted/"):
            await store(client, {f"{prefix}{number}": each for number, each in enumerate(documents)})
        await client.create_index("ordered", prefix="indexed/", fields=["g", "a", "b"])
        await client.create_index("source", prefix="sorted/", fields=["g"])
        for more in ({}, {"a": {"$gt": 5}}, {"a": {"$gte": 0, "$lt": 8}}, {"a": {"$in": [7, None]}, "b": {"$ne": 1}}):
            for order in (["a", "b"], ["-a", "-b"]):
                indexed, sort = (
                    partial(client.namespace(prefix).query, {"g": 1, **more}, order_by=order)
                    for prefix in ("indexed/", "sorted/")
                )
                expected = await keys_of(indexed())
                assert await keys_of(sort()) == expected, (more, order)
                assert ((await indexed().explain()).sorted_by, (await sort().explain()).sorted_by) == ((), (*order,))
                assert more or await by_pages(sort, 6) == (expected, expected)


@virtual_time
async def test_mixed_directions_page_both_ways_with_any_option():
    async with client_of(3) as client:
        documents = numbered(14)
        await store(client, documents)
        expected = [key.encode() for key in sorted(documents, key=lambda it: (-documents[it]["a"], documents[it]["n"]))]
        query = partial(client.query, prefix="r/", order_by=["-a", "n"])
        assert await by_pages(query, 4) == (expected, expected)
        assert await query().count() == 14
        await pass_time(1)  # for the followers
        assert await keys_of(query(consistency="stale", page_size=3)) == expected
        assert [json.loads(each.value) async for each in query(fields=["g"], limit=2)] == [{"g": 1}, {"g": 0}]
        first = query(limit=4)
        await anext(first)
        await client.create_index("by_a", prefix="r/", fields=["a", "n"])
        assert await keys_of(query(page_token=first.next_page_token)) == expected[1:]


@pytest.mark.ci_variants("limits0")
@pytest.mark.parametrize("limits", [{}, SMALL_PAGES])
@virtual_time
async def test_any_source_can_be_sorted(limits, monkeypatch):
    """United indexes, several ranges, and one partition."""
    monkeypatch.setattr(sorting, "CHUNK_MATCHES_MAX", 2)
    async with client_of(3, **limits) as client:
        await store(client, numbered(12) | {f"s/{{t}}{number}": {"n": -number} for number in range(3)})
        for name in "ga":
            await client.create_index(name, prefix="r/", fields=[name])
        united = partial(client.query, {"$or": [{"g": 0}, {"a": {"$gt": 1}}]}, prefix="r/", order_by="n")
        assert await by_pages(united, 3) == (keys(11, 10, 8, 6, 5, 4, 2, 0),) * 2
        assert await keys_of(united(order_by="-n", offset=6)) == keys(10, 11)
        assert set((await united().explain()).indexes) == {"g", "a"}
        assert await keys_of(client.query({"a": {"$in": [0, 1]}}, prefix="r/", order_by="n", limit=3)) == keys(10, 9, 7)
        assert await keys_of(client.query(hash_tag="t", order_by="n")) == [b"s/{t}2", b"s/{t}1", b"s/{t}0"]


@virtual_time
async def test_a_field_is_read_as_an_index_reads_it():
    async with client_of(diagnostics=True) as client:
        await store(client, {"r/1": {"g": 1, "p": "10"}, "r/2": {"g": 1, "p": "9"}, "r/3": {"g": 1, "p": "11"}})
        query = partial(client.query, prefix="r/", order_by="p")
        begun = query(limit=1)
        with pytest.warns(UserWarning, match="numbers are stored as text"):
            assert await keys_of(begun) == [b"r/1"]
        await client.create_index("by_p", prefix="r/", fields=["g", "p:number"])
        assert await keys_of(query()) == await keys_of(query({"g": 1})) == [b"r/2", b"r/1", b"r/3"]
        assert await keys_of(query(page_token=begun.next_page_token)) == [b"r/3", b"r/2"]


@virtual_time
async def test_a_gateway_learns_the_index_by_which_a_token_sorts(monkeypatch):
    """The token is refused only if that index is gone."""
    async with client_of() as client:
        await store(client, {"r/1": {"g": 1, "p": "10"}, "r/2": {"g": 1, "p": "9"}, "r/3": {"g": 1, "p": "11"}})
        await client.create_index("by_p", prefix="r/", fields=["g", "p:number"])
        query = partial(client.query, prefix="r/", order_by="p")
        begun = query(limit=1)
        assert await keys_of(begun) == [b"r/2"]
        for_criteria = Planner.for_criteria

        def without_catalog(planner, *arguments, **options):
            planner.catalog = KnownCatalog(GroupCatalog())
            return for_criteria(planner, *arguments, **options)

        monkeypatch.setattr(Planner, "for_criteria", without_catalog)
        assert await keys_of(query(page_token=begun.next_page_token)) == [b"r/1", b"r/3"]
        await client.drop_index("by_p")
        with pytest.raises(InvalidRequest, match="dropped or changed"):
            await keys_of(query(page_token=begun.next_page_token))


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.filterwarnings("ignore:this query is sorted in memory")
@virtual_time
async def test_the_limit_is_the_same_for_any_number_of_nodes_and_names_the_index(nodes):
    async with client_of(nodes, sort_examined_max=10) as client:
        await store(client, numbered(20))
        await client.create_index("by_g", prefix="r/", fields=["g"])
        query = partial(client.query, {"g": 0}, prefix="r/", order_by="n", limit=2)
        assert await keys_of(query()) == keys(18, 16)
        await store(client, numbered(21))
        with pytest.raises(InvalidRequest, match=r"at most 10 records.*--field g --field n$") as refused:
            await keys_of(query())
        assert (refused.value.reason, refused.value.details["fields"]) == ("INDEX_NEEDED", '["g", "n"]')
        with pytest.raises(InvalidRequest, match="--field g --field a --field -n"):
            await keys_of(query(order_by=["a", "-n"]))


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.filterwarnings("ignore:this query is sorted in memory")
@virtual_time
async def test_the_limit_of_work_is_the_same_for_any_number_of_nodes(nodes, monkeypatch):
    """Else the loss of a node would fail a query."""
    async with client_of(nodes) as client:
        await store(client, {key: each | {"text": "x" * 10_000} for key, each in numbered(30).items()})
        query = partial(client.query, prefix="r/", order_by="n", limit=1)
        monkeypatch.setattr(sorting, "SORT_WORK_MAX", 1_000_000)
        assert await keys_of(query()) == keys(29)
        monkeypatch.setattr(sorting, "SORT_WORK_MAX", 300_000)
        with pytest.raises(InvalidRequest, match="MiB of work"):
            await keys_of(query())


@virtual_time
async def test_what_cannot_be_sorted_is_refused(monkeypatch):
    async with client_of(3) as client:
        await store(client, {"r/1": {"a": {"b": 1}, "t": "x" * 1025, "n": 1}})
        await client.set("r/2", "no JSON")
        for order in ("a", "t", "n:date"):
            with pytest.raises(Conflict, match="r/1") as refused:
                await keys_of(client.query(prefix="r/", order_by=order))
            assert refused.value.reason == "RECORD_NOT_SORTABLE"
        assert await keys_of(client.query(prefix="r/", order_by="a.b")) == [b"r/2", b"r/1"]
        with pytest.raises(InvalidRequest, match="allow_scan"):
            await keys_of(client.query({"n": 1}, prefix="r/", order_by="a.b"))
        assert await keys_of(client.query({"n": 1}, prefix="r/", order_by="a.b", allow_scan=True)) == [b"r/1"]
        monkeypatch.setattr(sorting, "SORT_WORK_MAX", 1_000)
        with pytest.raises(InvalidRequest, match="MiB of work"):
            await keys_of(client.query(prefix="r/", order_by="n"))


@virtual_time
async def test_a_unique_value_is_found_by_its_claim_in_any_order(monkeypatch):
    monkeypatch.setattr(sorting, "CHUNK_MATCHES_MAX", 2)
    async with client_of(3) as client:
        await store(client, numbered(4))
        await client.create_index("by_n", prefix="r/", fields=["n"], unique=True)
        query = partial(client.query, {"n": -2}, prefix="r/", order_by=["-a", "g"])
        assert await by_pages(query, 1) == (keys(2), keys(2))
        assert (await query().explain()).route == "CLAIM"
        assert await keys_of(query(offset=1)) == []
        several = partial(client.query, {"n": {"$in": [0, -1, -2, -3, -9]}}, prefix="r/", order_by=["-a", "g"])
        assert await by_pages(several, 3) == (keys(2, 1, 0, 3),) * 2
        assert await keys_of(several(offset=3, fields=["g"])) == keys(3)
        assert (await several().explain()).sorted_by == ("-a", "g")


@pytest.mark.ci_variants("limits0-1")
@pytest.mark.parametrize(
    ("limits", "skipping_s"), [({}, 1), (SMALL_PAGES | {"page_items_max": 5}, 1), (SMALL_PAGES, 0)]
)
@virtual_time
async def test_an_offset_is_skipped_once(limits, skipping_s, monkeypatch):
    monkeypatch.setattr(query_pages, "skipping_until", lambda clock, _: clock.now() + skipping_s)
    async with client_of(3, **limits) as client:
        await store(client, numbered(24))
        await client.create_index("by_n", prefix="r/", fields=["g", "n"])
        for given in ({"order_by": "-n"}, {"order_by": ["g", "-n"]}, {"filter": {"a": {"$gte": 0}, "n": {"$lt": 1}}}):
            options = {"filter": {"g": 0}, "prefix": "r/", "allow_scan": True, "page_size": 3} | given
            expected = await keys_of(client.query(**options))
            query = partial(client.query, **options, offset=7)
            assert await keys_of(query()) == expected[7:]
            unread = client.query(**options, page_token=query().next_page_token)
            assert await keys_of(unread) == expected[7:]
            page = query(limit=3)
            assert await keys_of(page) == expected[7:10]
            assert await keys_of(query(page_token=page.next_page_token)) == expected[10:]
            assert await keys_of(query(page_token=page.previous_page_token, limit=3)) == expected[4:7]
            assert (await query().first()).key == expected[7]
            how = await query(limit=2).explain()
            assert (how.skipped, how.matches, await query().count()) == (7, 2, len(expected))
            assert await keys_of(query(offset=10_000)) == []


@virtual_time
async def test_bad_offsets_are_refused():
    async with client_of() as client:
        for offset in (-1, 10_001):
            with pytest.raises(InvalidRequest, match="offset"):
                client.query(offset=offset)
        with pytest.raises(InvalidRequest, match="offset"):
            await client.query({}, offset=1, allow_scan=True).delete()
        for fields in ({"offset": 10_001}, {"offset": 1, "count_only": True}):
            with pytest.raises(InvalidRequest, match="offset"):
                await client._sender.run(
                    client._sender.core.bulk_read(QueryRequest(criteria=Criteria(allow_scan=True), **fields), None)
                )


class Level(Enum):
    HIGH = 10
    LOW = 9


class Item(BaseModel):
    price: Decimal = Decimal("9.75")
    at: datetime
    level: Level = Level.HIGH
    count: int = Field(5, validation_alias="amount", serialization_alias="amount")
    note: str | None = None
    name: str = ""

    @field_validator("name")
    @classmethod
    def lower(cls, name):
        return name.lower()


@dataclass
class Post:
    __indexes__ = (Index("by_author", "author", "created"), Index("by_time", "created"))
    author: int
    created: datetime = field(default_factory=lambda: datetime.now(UTC))


@dataclass
class Draft:
    author: int
    created: datetime = field(default_factory=datetime.now)


@virtual_time
async def test_a_collection_sorts_as_python_does():
    async with client_of(3) as client:
        stored = [
            {"price": "10.0", "at": "2026-01-01T12:00:00+05:00", "level": 9, "amount": "10", "note": "b", "name": "A"},
            {"price": "9.5", "at": "2026-01-01T08:00:00Z", "amount": 2, "name": "b"},
            {"at": "2026-01-01T07:30:00Z", "note": "a", "name": "a"},
            {"price": 100, "at": "2026-01-01T01:00:00-09:00", "level": 9, "amount": 9, "note": "c", "name": "A"},
        ]
        await store(client, {f"item/{number}": each for number, each in enumerate(stored)})
        items = client.collection(Item, prefix="item/")
        loaded = [Item.model_validate(each) for each in stored]
        for order, key in [
            ("price", lambda it: it.price),
            ("-at", lambda it: -it.at.timestamp()),
            ("count", lambda it: it.count),
            ("note", lambda it: it.note or ""),
            (["-level", "price"], lambda it: (-it.level.value, it.price)),
        ]:
            assert [each.value async for each in items.query(order_by=order)] == sorted(loaded, key=key), order

        tested = partial(items.query, {"name": "a"}, order_by="price", allow_scan=True, page_size=1, offset=1)
        assert await by_pages(tested, 1) == ([b"0", b"3"], [b"2", b"0", b"3"])
        how = await tested(limit=5).explain()
        assert (how.skipped, how.matches, (await tested().first()).key) == (1, 2, b"0")
        assert "ringhold index" not in how.advice


@virtual_time
async def test_a_collection_skips_no_record_that_it_cannot_judge():
    """It would count as a match, and shift the page. Python can't compare times with and without a zone."""
    async with client_of() as client:
        await store(client, {f"item/{n}": {"at": "2026-01-01T08:00:00Z", "amount": n} for n in (1, 2, 3)})
        wanted = {"at": {"$gt": datetime(2020, 1, 1, tzinfo=UTC)}, "name": ""}
        query = partial(client.collection(Item, prefix="item/").query, wanted, order_by="count", allow_scan=True)
        assert await keys_of(query(page_token=query(offset=1).next_page_token)) == [b"2", b"3"]
        await store(client, {"item/0": {"at": "2026-01-01T08:00:00", "amount": 0}})
        for offset in (0, 1):
            with pytest.raises(ModelMismatch, match="item/0"):
                await keys_of(query(offset=offset))


@virtual_time
async def test_times_with_and_without_a_zone_are_warned_of():
    async with client_of() as client:
        await store(client, {"item/1": {"at": "2026-01-01T08:00:00"}, "item/2": {"at": "2026-01-01T09:00:00Z"}})
        with pytest.raises(ModelMismatch, match=r"Item.at has times with and without a zone"):
            assert await keys_of(client.collection(Item, prefix="item/").query(order_by="at")) == [b"1", b"2"]


@pytest.mark.filterwarnings("ignore:this query is sorted in memory")
@virtual_time
async def test_newest_first_with_a_default_factory():
    async with client_of(sort_examined_max=3) as client:
        posts, drafts = client.collection(Post, prefix="post/"), client.collection(Draft, prefix="draft/")
        await posts.ensure_indexes()
        for number in range(5):
            await posts.set(str(number), Post(1, datetime(2026, 1, 1, tzinfo=UTC) + timedelta(days=number)))
        newest = posts.query({}, order_by="-created", limit=2)
        assert (await keys_of(newest), (await newest.explain()).index) == ([b"4", b"3"], "by_time")

        for key in "ab":
            await drafts.set(key, Draft(1, datetime.fromisoformat(f"2026-01-0{ord(key) - 96}T00:00")))
        assert await keys_of(drafts.query(order_by="-created")) == [b"b", b"a"]
        assert await drafts.query(order_by="-created").count() == 2
        await store(client, {"draft/old": {"author": 1}})
        with pytest.raises(ModelMismatch, match=r"draft/old.*migrate"):
            await keys_of(drafts.query(order_by="-created", limit=1))
        await drafts.set("c", Draft(1))
        with pytest.raises(InvalidRequest, match=r'Index\("by_author", "author"\)') as refused:
            await keys_of(drafts.query(order_by="author"))
        assert "ringhold index" not in str(refused.value)
