"""Iterators request larger pages as they go on, unless that could fail or slow down the application."""

import pytest
from model.cluster import client_of
from support.virtual_time import pass_time, virtual_time

from ringhold import ClientConfig, Incomplete, InvalidRequest, Set, Unavailable
from ringhold.api.client._core import pages
from ringhold.api.client._core.pages import DefaultPageSize, Pages, page_budget_s
from ringhold.node.requests.query.leader.local_query import LocalQueries

pytestmark = pytest.mark.long

KEYS = [b"%02d" % number for number in range(40)]
DEFAULT = DefaultPageSize(4)


@pytest.fixture
def sizes(monkeypatch):
    """Records the requested page sizes. The maximum is scaled down like DEFAULT."""
    requested, next_request = [], Pages.next_request

    def recording(self):
        if (request := next_request(self)) is not None:
            requested.append(request.limit)
        return request

    monkeypatch.setattr(Pages, "next_request", recording)
    monkeypatch.setattr(pages, "GROWN_PAGE_SIZE_MAX", 20)
    return requested


async def fill(client, value=b"{}"):
    await client.batch([Set(key, value, {"all": 1}) for key in KEYS])


async def sizes_of(client, sizes, page_size=DEFAULT, **options):
    """Checks that all three iterators return every record, and request the same sizes."""
    options["page_size"] = page_size
    found = set()
    for results in (client.scan(**options), client.query(**options), client.find("all", **options)):
        sizes.clear()
        assert [each.key async for each in results] == KEYS
        found.add(tuple(sizes))
    (common,) = found
    return list(common)


@virtual_time
async def test_only_the_default_size_grows(sizes):
    """A limit shows how much the caller wants. Without one, the iterator at most doubles what it has read."""
    async with client_of() as client:
        await fill(client)
        assert await sizes_of(client, sizes) == [4, 4, 8, 16, 20]
        assert await sizes_of(client, sizes, limit=40) == [4, 20, 16]
        assert set(await sizes_of(client, sizes, page_size=4)) == {4}
        for results in (client.scan(), client.query(), client.find("all")):
            assert results._pages._page_size_max == pages.GROWN_PAGE_SIZE_MAX


@virtual_time
async def test_a_lowered_limit_of_the_nodes_costs_one_request(sizes):
    async with client_of(page_items_max=15) as client:
        await fill(client)
        assert await sizes_of(client, sizes, limit=40) == [4, 20, 4, 15, 15, 2]
        with pytest.raises(InvalidRequest, match="at most 15"):
            await anext(client.scan(page_size=16))


@virtual_time
async def test_pages_of_large_values_do_not_grow(sizes, monkeypatch):
    monkeypatch.setattr(pages, "GROWN_PAGE_BYTES", 4_000)
    async with client_of() as client:
        await fill(client, b'{"a": "%s"}' % (b"x" * 1_000))
        assert set(await sizes_of(client, sizes)) == {4}


@pytest.mark.parametrize(("delay_s", "timeout_s"), [(0.6, 60), (0.1, 1)])
@virtual_time
async def test_pages_of_slow_nodes_do_not_grow(sizes, monkeypatch, delay_s, timeout_s):
    query = LocalQueries.query

    async def slow_query(*arguments, **options):
        await pass_time(delay_s)
        return await query(*arguments, **options)

    async with client_of() as client:
        await fill(client)
        monkeypatch.setattr(LocalQueries, "query", slow_query)
        assert set(await sizes_of(client, sizes, timeout=timeout_s)) == {4}


def stall_pages(monkeypatch, is_stalled):
    query = LocalQueries.query

    async def stalling_query(*arguments, **options):
        if is_stalled():
            await pass_time(3)
        return await query(*arguments, **options)

    monkeypatch.setattr(LocalQueries, "query", stalling_query)


@virtual_time
async def test_a_grown_page_that_times_out_is_retried_at_the_default_size(sizes, monkeypatch):
    async with client_of() as client:
        await fill(client)
        stall_pages(monkeypatch, lambda: sizes[-1] > DEFAULT)
        assert await sizes_of(client, sizes, limit=40, timeout=2) == [4, 20] + [4] * 9
        assert [each.key async for each in client.scan(page_size=DEFAULT, allow_partial=True, timeout=2)] == KEYS
        assert set(sizes[2:]) == {4}


@pytest.mark.parametrize(("limit", "expected"), [(40, [4, 20, 4]), (8, [4, 4])])
@virtual_time
async def test_a_timeout_at_the_default_size_is_raised(sizes, monkeypatch, limit, expected):
    async with client_of() as client:
        await fill(client)
        stall_pages(monkeypatch, lambda: len(sizes) > 1)
        with pytest.raises((Unavailable, Incomplete)):
            await sizes_of(client, sizes, limit=limit, timeout=2)
        assert sizes == expected


def test_pages_do_not_grow_if_the_client_accepts_only_small_messages():
    assert page_budget_s(ClientConfig(message_bytes_max=100_000), 10) == 0
