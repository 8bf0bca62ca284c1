"""Index queries with further conditions, their counts, and the list of indexes."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from support.client_core import set_request
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold import Between, InvalidRequest, StartsWith
from ringhold.api.client.operations import Where, index_request
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.reading import pair_counts

pytestmark = pytest.mark.long

NUMBERS = range(300)


async def fill(cluster: SmallCluster) -> None:
    await cluster.store(*(set_request(str(n), "", {"n": n, "text": str(n), "digit": set(str(n))}) for n in NUMBERS))


async def all_pages(cluster: SmallCluster, method: Any, request: Any) -> list[Any]:
    pages = [await method(request, cluster.deadline)]
    while pages[-1].next_page_token:
        request.page_token = pages[-1].next_page_token
        pages.append(await method(request, cluster.deadline))
    request.page_token = b""
    return pages


@pytest.mark.parametrize(
    ("where", "selects"),
    [
        ({}, lambda n: True),
        ({"digit": "7"}, lambda n: "7" in str(n)),
        ({"text": "2"}, lambda n: n == 2),
        ({"text": StartsWith("2"), "n": Between(25, 210)}, lambda n: 25 <= n < 30 or 200 <= n < 210),
        ({"tex": Between()}, lambda n: False),
    ],
)
@virtual_time
async def test_all_conditions_must_hold(where: Where, selects: Callable[[int], bool]) -> None:
    """Pages are complete and in order, and the count agrees."""
    async with small_cluster(limits=Limits(page_counted_max=25)) as cluster:
        await fill(cluster)
        method, request = cluster.nodes["a"].gateway.get_by_index, index_request("n", None, None, None, None, where)
        request.limit, expected = 7, list(filter(selects, NUMBERS))
        pages = await all_pages(cluster, method, request)
        assert [int(match.key) for page in pages for match in page.matches] == expected
        assert sum(page.examined for page in pages) >= len(NUMBERS)
        request.count_only = True
        assert sum(page.count for page in await all_pages(cluster, method, request)) == len(expected)


@virtual_time
async def test_the_work_for_a_page_is_limited() -> None:
    """Queries and counts take more pages instead. A token is not valid with other conditions."""
    async with small_cluster(limits=Limits(page_examined_max=30)) as cluster:
        await fill(cluster)
        method, request = (
            cluster.nodes["a"].gateway.get_by_index,
            index_request("n", None, None, None, None, {"text": "299"}),
        )
        pages = await all_pages(cluster, method, request)
        assert len(pages) > 1
        assert [match.key for page in pages for match in page.matches] == [b"299"]
        request.count_only = True
        pages = await all_pages(cluster, method, request)
        assert sum(page.count for page in pages) == 1
        request.page_token, request.where[0].equals = pages[0].next_page_token, b"298"
        with pytest.raises(InvalidRequest, match="another query"):
            await method(request, cluster.deadline)
        with pytest.raises(InvalidRequest, match="at most 8 further conditions"):
            await method(index_request("n", 1, None, None, None, dict.fromkeys("abcdefghi", 1)), cluster.deadline)


@pytest.mark.parametrize(("counted_max", "names_max"), [(50_000, 1_000), (70, 1_000), (50_000, 2)])
@virtual_time
async def test_indexes_are_listed(counted_max: int, names_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each entry counts once, wherever the pages end."""
    monkeypatch.setattr(pair_counts, "INDEX_NAMES_PER_PAGE_MAX", names_max)
    async with small_cluster(limits=Limits(page_counted_max=counted_max)) as cluster:
        await fill(cluster)
        entries: Counter[str] = Counter()
        for page in await all_pages(cluster, cluster.nodes["a"].gateway.list_indexes, kv_pb2.ListIndexesRequest()):
            entries.update({each.name: each.entries for each in page.indexes})
            assert all(each.bytes > 10 * each.entries for each in page.indexes)
        assert entries == {"n": 300, "text": 300, "digit": sum(len(set(str(n))) for n in NUMBERS)}
