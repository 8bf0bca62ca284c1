"""An in-memory sort is not repeated needlessly, and its owner hears of trouble before it fails."""

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import pytest
from client.queries.test_planned_queries import keys_of, store
from client.queries.test_sorted_queries import keys, numbered
from model.cluster import client_of
from support.virtual_time import pass_time, virtual_time

from ringhold import Index, InvalidRequest, RingholdError, Set
from ringhold.node.requests.query.leader.local_query import LocalQueries

pytestmark = pytest.mark.long


def observe_sorts(monkeypatch, durations_s):
    """The sorts of the leaders take these times, and any further one fails. Returns a list of those that have ended."""
    query, left, ended = LocalQueries._read_view, list(durations_s), []

    async def slowly(queries, view, viewed, spec, until):
        answer = await query(queries, view, viewed, spec, until)
        if spec.result.sorting is not None:
            await pass_time(left.pop())
            ended.append(spec)
        return answer

    monkeypatch.setattr(LocalQueries, "_read_view", slowly)
    return ended


@virtual_time
async def test_reading_all_results_sorts_twice(monkeypatch):
    async with client_of() as client:
        await store(client, numbered(12))
        ended = observe_sorts(monkeypatch, [0, 0])
        assert await keys_of(client.query(prefix="r/", order_by="-n", page_size=2)) == keys(*range(12))
        assert len(ended) == 2


@virtual_time
async def test_retries_wait_for_the_running_sorts_but_a_new_call_does_not(monkeypatch):
    """The slowest sort outlasts attempts of both the gateway and the client."""
    async with client_of(3) as client:
        await store(client, numbered(12))
        query = partial(client.query, prefix="r/", order_by="n", limit=1, timeout=20)
        ended = observe_sorts(monkeypatch, [0, 0, 0, 1, 2, 5])
        assert (await keys_of(query()), len(ended)) == (keys(11), 3)
        await store(client, numbered(13))
        assert (await keys_of(query()), len(ended)) == (keys(12), 6)


@virtual_time
async def test_a_sort_whose_caller_has_gone_is_cancelled(monkeypatch):
    async with client_of() as client:
        ended = observe_sorts(monkeypatch, [4])
        with pytest.raises(RingholdError):
            await keys_of(client.query(order_by="n", timeout=1))
        await pass_time(4)
        assert not ended


@dataclass
class Row:
    n: int


@virtual_time
async def test_a_quarter_of_the_limit_warns_and_names_the_index():
    async with client_of(3, sort_examined_max=20) as client:
        query = partial(client.query, {}, prefix="r/", order_by="n", page_size=2)
        await store(client, numbered(4))
        assert await keys_of(query()) == keys(3, 2, 1, 0)
        await store(client, numbered(5))
        with pytest.warns(UserWarning, match="quarter of the sort limit.*--prefix r/ --field n$") as warned:
            await keys_of(query())
        assert [each.filename for each in warned] == [keys_of.__code__.co_filename]
        with pytest.warns(UserWarning, match="quarter of the sort limit"):
            await query().patch_first({"g": 2})
        with pytest.warns(UserWarning, match=r'add Index\("by_n", "n"\) to Row'):
            await client.collection(Row, prefix="r/").query(order_by="n").first()


@dataclass
class Post:
    title: str
    created_at: datetime | None = None


class IndexedPost(Post):
    __indexes__ = (Index("by_title", "title"), Index("by_created_at", "created_at"))


@virtual_time
async def test_the_advice_of_the_warning_is_necessary_and_sufficient():
    async def advice_for(query):
        with pytest.warns(UserWarning, match="quarter of the sort limit") as warned:
            await query.first()
        return str(warned[0].message).partition("for this filter. ")[2]

    not_none = 'the filter needs {"created_at": {"$ne": None}}.'
    async with client_of(sort_examined_max=8) as client:
        posts = client.collection(Post, prefix="p/")
        await posts.batch([Set(title, Post(title, datetime(2026, 1, 1, tzinfo=UTC))) for title in "abc"])
        for order in ("title", "-created_at"):
            assert (await advice_for(posts.query(order_by=order))).startswith("For a collection, add Index(")
        assert (await advice_for(client.query(prefix="p/", order_by="-title"))).startswith("To create an index")
        assert f"{not_none} For a collection, add Index(" in await advice_for(posts.query(order_by="created_at"))

        posts = client.collection(IndexedPost, prefix="p/")
        await posts.ensure_indexes()
        assert (await advice_for(posts.query(order_by="created_at"))).endswith(not_none)
        for wanted, order in (({}, "title"), ({}, "-created_at"), ({"created_at": {"$ne": None}}, "created_at")):
            assert len(await keys_of(posts.query(wanted, order_by=order))) == 3


@virtual_time
async def test_a_field_that_no_record_has_is_refused_only_in_the_notation_of_sql():
    async with client_of(3) as client:
        await store(client, numbered(5) | {"r/{t}1": {"rare": None, "text": "typo"}})
        query = partial(client.query, {}, prefix="r/")
        assert len(await keys_of(query(order_by=["rare", "n"]))) == 6
        assert await keys_of(query(prefix="empty/", order_by="n desc")) == []
        assert len(await keys_of(query(order_by="due"))) == 6
        await client.create_index("by_item", prefix="empty/", fields=["item desc"])
        calls = [
            query(order_by=["n", "typo desc"]).first,
            partial(query(order_by="typo,n").patch_first, {"g": 2}),
            partial(client.transaction, lambda txn: txn.query({}, prefix="r/{t}", order_by="typo asc").first()),
        ]
        for call in calls:
            with pytest.raises(InvalidRequest, match="has the sort field 'typo"):
                await call()


@virtual_time
async def test_a_new_plan_does_not_join_the_sort_that_found_the_catalog_outdated():
    async with client_of() as client:
        await store(client, {"r/{t}1": {"n": 2}, "r/{t}2": {"n": 1}})
        for name in ("a", "b"):
            await client.create_index(name, prefix="other/", fields=[name])
            assert await keys_of(client.query(prefix="r/{t}", order_by="n")) == [b"r/{t}2", b"r/{t}1"]
