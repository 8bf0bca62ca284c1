"""On whole nodes, a long `$in` and an `$or` over several indexes give what a scan gives, and read little (P19)."""

import asyncio
import re
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from uuid import UUID

import pytest
from client.queries.test_planned_queries import by_pages, keys_of, store
from model.cluster import client_of
from support.memory_engine import MemoryView
from support.virtual_time import virtual_time

from ringhold import Conflict, Index, InvalidRequest
from ringhold.node.state.reading import sparse_ranges

pytestmark = pytest.mark.long

FOLLOWED = list(range(0, 4_000, 2))
EITHER = {"$or": [{"a": 1}, {"b": {"$in": [2, 3]}}, {"mail": "7@x"}]}
DOCUMENTS = {b"r/%02d" % n: {"a": n % 3, "b": [n % 5, n % 4], "mail": f"{n}@x", "at": n * 7 % 40} for n in range(40)}
MATCHING = [key for key, each in DOCUMENTS.items() if each["a"] == 1 or {2, 3} & {*each["b"]} or key == b"r/07"]


@pytest.fixture
def reads(monkeypatch):
    """Counts the seeks in indexes, and the keys that they find."""
    counts = Counter()
    scan_keys = MemoryView.scan_keys

    def counting(view, ranges, **options):
        found = scan_keys(view, ranges, **options)
        counts.update(seeks=len(ranges), keys=sum(map(len, found)))
        return found

    monkeypatch.setattr(MemoryView, "scan_keys", counting)
    return counts


@pytest.mark.ci_variants("False")
@pytest.mark.parametrize("is_dense", [pytest.param(True, marks=pytest.mark.long), False])
@virtual_time
async def test_a_feed_examines_its_page_beyond_one_seek_for_each_value(reads, monkeypatch, is_dense):
    """A partition with fewer entries than values needs fewer seeks. A dense one behaves like one that never tries."""
    if is_dense:
        monkeypatch.setattr(sparse_ranges, "FAILURES_AHEAD_MAX", 0)
    posts = {b"p/%d" % n: {"author": n * 37 % 300, "created": n, "rare": n % 20 == 0} for n in range(600)}
    newest = [key for key, each in reversed(posts.items()) if each["author"] % 2 == 0]
    async with client_of() as client:
        await client.create_index("feed", prefix="p/", fields=["author", "created"])
        await store(client, posts)
        feed = partial(client.query, {"author": {"$in": FOLLOWED}}, prefix="p/", order_by="-created", limit=20)
        reads.clear()
        explained = await feed().explain()
        assert (explained.index, explained.ranges, explained.matches, explained.examined) == ("feed", 2_000, 20, 20)
        seeks = len(FOLLOWED) * explained.partitions
        seeks = seeks if is_dense else seeks // 10
        assert reads["seeks"] <= seeks + 21

        first = feed()
        assert await keys_of(first) == newest[:20]
        second = feed(page_token=first.next_page_token)
        assert await keys_of(second) == newest[20:40]
        assert len(second.next_page_token) < 100
        assert await keys_of(feed(page_token=second.previous_page_token)) == newest[:20]

        reads.clear()
        rare = client.query({"author": {"$in": FOLLOWED}, "rare": True}, prefix="p/", order_by="-created", limit=20)
        assert await keys_of(rare) == [key for key in newest if posts[key]["rare"]][:20]
        assert reads["seeks"] <= seeks + len(newest), "records that fail the filter make it seek in no range again"
        assert await client.query({"author": {"$in": FOLLOWED}}, prefix="p/").count() == len(newest)


@pytest.mark.exhaustive
@virtual_time
async def test_a_collection_has_a_feed_of_2000_uuids_and_deletes_it():
    @dataclass
    class Post:
        __indexes__ = (Index("feed", "author", "created"), Index("by_time", "created"))
        author: UUID
        created: datetime

    start = datetime(2026, 1, 1, tzinfo=UTC)
    async with client_of(3) as client:
        posts = client.collection(Post, prefix="p/")
        await posts.ensure_indexes()
        for n in range(12):
            await posts.set(str(n), Post(UUID(int=n), start + timedelta(days=n)))
        wanted = {"author": {"$in": [UUID(int=each) for each in FOLLOWED]}, "created": {"$gt": start}}
        feed = posts.query(wanted, order_by="-created", limit=3)
        assert await keys_of(feed) == [b"10", b"8", b"6"]
        assert (await feed.explain()).index == "feed"
        assert await posts.query(wanted).delete() == 5


async def with_indexes(client):
    await store(client, DOCUMENTS | {b"s/other": DOCUMENTS[b"r/01"]})
    await client.create_index("a", prefix="r/", fields=["a", "at"])
    await client.create_index("b", fields=["b", "at", "a"])
    await client.create_index("mail", prefix="r/", fields=["mail"], unique=True)


@pytest.mark.ci_variants("limits0")
@pytest.mark.parametrize(
    "limits", [{}, pytest.param({"page_examined_max": 3, "page_counted_max": 3}, marks=pytest.mark.long)]
)
@virtual_time
async def test_pages_counts_sums_and_changes_meet_each_record_of_a_union_once(limits):
    async with client_of(3, **limits) as client:
        await with_indexes(client)
        query = partial(client.query, EITHER, prefix="r/")
        forward, back = await by_pages(query, 4)
        assert (sorted(forward), back) == (MATCHING, forward)
        assert (await query().explain()).indexes == ("a", "b", "mail")
        assert await query().count() == len(MATCHING)
        assert (await query().aggregate({"n": {"$count": {}}})).total.values == {"n": len(MATCHING)}

        newest = sorted(MATCHING, key=lambda key: -DOCUMENTS[key]["at"])
        ordered = partial(client.query, {"$or": EITHER["$or"][:2]}, prefix="r/", order_by="-at")
        assert await by_pages(ordered, 4) == (newest, newest)
        assert (await ordered().explain()).indexes == ("a", "b")

        by_sorting = partial(query, order_by="-at")  # the index of the mail has no such order
        assert await by_pages(by_sorting, 9) == (newest, newest)
        how = await by_sorting().explain()
        assert (how.indexes, how.sorted_by) == (("a", "b", "mail"), ("-at",))
        assert "the one on mail has none" in how.advice
        assert await keys_of(ordered(offset=5)) == newest[5:]

        # Each patched record moves to a later place of the union.
        assert await query().patch({"a": 0, "b": 3}, add={"at": 100}) == len(MATCHING)
        assert await keys_of(client.scan(filter={"at": {"$gte": 100, "$lt": 200}})) == MATCHING
        assert await query().delete() == len(MATCHING)
        assert await keys_of(client.scan()) == [*sorted(DOCUMENTS.keys() - set(MATCHING)), b"s/other"]


@virtual_time
async def test_a_union_is_chosen_only_if_each_branch_is_better_than_one_index():
    async with client_of() as client:
        await with_indexes(client)
        await client.create_index("at", prefix="r/", fields=["at"])
        await client.create_index("pair", prefix="r/", fields=["mail", "a"], unique=True)
        for wanted, indexes in (
            ({"at": {"$gt": 5}, "$or": [{"a": 1}, {"b": 2}]}, ("a", "b")),
            ({"at": 5, "$or": [{"mail": {"$gt": "1"}}, {"b": 2}]}, ("at",)),
            ({"mail": "1@x", "$or": [{"a": 1}, {"a": 2}]}, ("pair",)),
            ({"mail": "1@x", "$or": [{"a": 1}, {"at": 7}]}, ("mail",)),
            ({"$or": [{"a": 1}, {"a": 2, "b": 2}]}, ("a",)),
            ({"$or": [{"a": 1}, {"c": 1, "$or": [{"b": 2}, {"mail": "1@x"}]}]}, ("a", "b", "mail")),
            ({"$or": [{"a": {"$in": []}}, {"b": {"$in": []}}]}, ("a", "b")),
        ):
            for _ in range(2):  # the second time, the shape is known
                query = client.query(wanted, prefix="r/")
                assert (await query.explain()).indexes == indexes
                assert sorted(await keys_of(query)) == await keys_of(client.scan(prefix="r/", filter=wanted))


@virtual_time
async def test_a_token_keeps_all_its_indexes_and_each_is_checked():
    async with client_of() as client:
        await with_indexes(client)
        query = partial(client.query, EITHER, prefix="r/")
        whole = await keys_of(query())
        first = query(limit=3)
        assert await keys_of(first) == whole[:3]
        await client.create_index("better", prefix="r/", fields=["b"])
        await client.rebuild_index("b")
        assert (await query().explain()).indexes == ("a", "better", "mail")
        assert await keys_of(query(page_token=first.next_page_token)) == whole[3:]
        await client.drop_index("mail")
        with pytest.raises(InvalidRequest, match="restart the query"):
            await keys_of(query(page_token=first.next_page_token))
        with pytest.raises(InvalidRequest, match=r"the one on mail has none.* --field mail$"):
            await keys_of(query())


@virtual_time
async def test_a_union_does_not_use_an_index_that_is_not_ready():
    wanted = {"$or": [{"a": 1}, {"c": 1}]}
    async with client_of() as client:
        await store(client, {"1": {"a": 1}, "2": {"c": 1}, "3": {"c": {"an": "object"}}})
        await client.create_index("a", fields=["a"])
        with pytest.raises(Conflict):
            await client.create_index("c", fields=["c"])
        with pytest.raises(Conflict, match="'c' is FAILED"):
            await keys_of(client.query(wanted))
        assert "'c' is FAILED" in (await client.query(wanted, allow_scan=True).explain()).advice
        await client.delete("3")
        build = asyncio.create_task(client.create_index("c", fields=["c"]))
        while not build.done():
            assert sorted(await keys_of(client.query(wanted, allow_scan=True))) == [b"1", b"2"]
        assert (await client.query(wanted).explain()).indexes == ("a", "c")


@virtual_time
async def test_a_refusal_and_a_scan_give_the_reason_why_an_index_is_not_used():
    async with client_of() as client:
        await client.create_index("three", prefix="u/", fields=["a", "b", "at"])
        await client.create_index("inner", prefix="u/", fields=["o.x", "o.y", "seen"])
        await client.create_index("total", prefix="u/", fields=["total"])
        await client.create_index("open", prefix="u/", fields=["due"], filter={"done": False})
        await client.create_index("deeper", prefix="u/1", fields=["deep"])
        sixty = {"$in": list(range(60))}
        for wanted, order, reason in (
            ({"a": sixty, "b": sixty}, "at", "at most 2500 combinations of values of a and b, and the filter has 3600"),
            ({"a": 1, "b": {"$gt": 1}}, "at", "'three' has that order only within each b"),
            ({"o.x": 1, "o.y": 1}, "seen", r'one \$elemMatch, or add {"o.0": {"\$exists": false}}'),
            ({"total": {"$numberDecimal": "1"}}, None, "total as it is stored, and the query reads it as number"),
            ({"total": {"$ne": 1}}, None, "'total' begins with total, and needs a value"),
            ({"b": 1}, None, "'three' begins with a, on which the filter has no condition"),
            ({"due": 1}, None, "'open' is partial"),
            ({"deep": 1}, None, "only the keys under 'u/1'"),
            ({"$or": [{"a": 1}, {"due": 1}]}, None, "the one on due has none. Index 'open' is partial"),
        ):
            if order is None:  # else the nodes sort
                with pytest.raises(InvalidRequest, match=reason):
                    await keys_of(client.query(wanted, prefix="u/"))
            how = await client.query(wanted, prefix="u/", order_by=order, allow_scan=True).explain()
            assert re.search(reason, how.advice)
