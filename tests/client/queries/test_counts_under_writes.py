"""A count has each record that matches throughout exactly once, however it moves between the pages."""

import json
from contextlib import ExitStack, asynccontextmanager
from itertools import count

import pytest
from client.models.test_collections_under_writes import between_requests
from model.cluster import client_of, replaced
from support.virtual_time import pass_time, virtual_time

from ringhold import Set
from ringhold.node.requests.query.leader.kept_views import KEPT_S_MAX, KeptViews
from ringhold.node.state.reading.continued_counts import CountByKey

pytestmark = pytest.mark.long

JOBS = 36
WAYS = {
    "kept view": {},
    "sorting": {"KEPT_VIEWS_MAX": 0},
    "scanning": {"KEPT_VIEWS_MAX": 0, "SORTED_ENTRIES_MAX": 5},
    "old view": {"VIEW_AGE_S_MAX": 0},
    "many values": {"WITHHELD_BYTES_MAX": 0},
    "large records": {"KEPT_VIEWS_MAX": 0, "TESTED_BYTES_PER_PAGE_MAX": 1},
}


def job(number, rank):
    """It has two entries. Two partitions have all jobs."""
    return Set(f"job/{{{number % 2}}}/{number}", json.dumps({"state": "open", "ranks": [rank, rank + 0.5]}))


@asynccontextmanager
async def jobs(nodes, **limits):
    async with client_of(nodes=nodes, page_counted_max=5, page_examined_max=5, **limits) as client:
        await client.create_index("by_state", prefix="job/", fields=["state", "ranks"])
        await client.batch([job(number, number) for number in range(JOBS)])
        await client.set("job/{0}/done", '{"state": "done", "ranks": [1]}')
        yield client


def keep_moving(client):
    """In each partition, one job goes from one end of the index to the other after each request."""
    signs = count()

    async def move():
        rank = 1000 * (-1) ** next(signs)
        await client.batch([job(0, rank), job(1, rank)])

    between_requests(client, move)


async def check_counts(client):
    for _ in range(2):  # the second time, the client asks for shares
        assert await client.query({"state": "open"}, prefix="job/").count() == JOBS
        assert await client.count_matches("by_state", "open") == 2 * JOBS
    assert await client.query({"state": "open"}, prefix="job/{1}").count() == JOBS // 2
    assert await client.count_by_value("by_state") == [("done", 1), ("open", 2 * JOBS)]
    assert await client.delete_matches("by_state", "open", dry_run=True) == JOBS
    assert await client.delete_matches("by_state", "open", key_prefix="job/{0}", dry_run=True) == JOBS // 2
    assert (await client.index_sizes())["by_state"].entries == 2 * JOBS + 1
    view = client.namespace("job/{1}")
    assert await view.count_matches("by_state", "open") == JOBS
    assert await view.count_by_value("by_state") == [("open", JOBS)]


@pytest.fixture
def pages_by_key(monkeypatch):
    noted, page = [], CountByKey.page
    monkeypatch.setattr(CountByKey, "page", lambda self, progress: noted.append(progress) or page(self, progress))
    return noted


@pytest.mark.ci_variants("sorting", "old view")
@pytest.mark.parametrize("way", WAYS)
@virtual_time
async def test_a_record_that_moves_counts_once(way, pages_by_key):
    """As long as the leader keeps its view, writes don't cost a count the quick way."""
    async with jobs(nodes=3 if way == "kept view" else 1) as client:
        keep_moving(client)
        with ExitStack() as stack:
            for name, value in WAYS[way].items():
                stack.enter_context(replaced(name, value))
            await check_counts(client)
    assert bool(pages_by_key) == (way != "kept view")


@virtual_time
async def test_a_slow_caller_loses_its_views_and_without_writes_keeps_the_quick_way(pages_by_key, monkeypatch):
    dropped, drop = [], KeptViews._drop
    monkeypatch.setattr(KeptViews, "_drop", lambda self, view: dropped.append(view) or drop(self, view))
    async with jobs(nodes=1) as client:
        between_requests(client, lambda: pass_time(KEPT_S_MAX + 1))
        assert await client.count_matches("by_state", "open", hash_tag="0") == JOBS
    assert dropped
    assert not pages_by_key


@virtual_time
async def test_an_empty_range_has_no_matches_under_a_prefix():
    async with client_of() as client:
        view = client.namespace("job/")
        await view.set("1", "{}", indexes={"rank": 5})
        assert await view.count_matches("rank", start=5, end=5) == 0
        assert await view.count_by_value("rank", start=5, end=5) == []
        assert await view.delete_matches("rank", start=5, end=5) == 0
