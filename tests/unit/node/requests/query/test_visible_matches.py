"""The index entries of keys that a user may not read neither fail its queries nor show in their answers."""

import asyncio
from contextlib import suppress
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.client_core import set_request
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import page_token
from ringhold.node.requests import leader_service
from ringhold.node.requests.query.execution import visible_matches
from ringhold.node.server.access.permission_checks import keep_allowed
from ringhold.node.state.storage.keyspace import make_pair, split_pair
from ringhold.ring.access import Grant, Right, permissions_of

pytestmark = pytest.mark.long

USER = permissions_of("u", [Grant(right, prefix) for right in (Right.READ, Right.WATCH) for prefix in (b"a/", b"c/")])
LIMITS = Limits(page_examined_max=40, page_counted_max=40, page_bytes_max=600)
OWN = [
    set_request(f"{'ac'[n % 2]}/{n}", "v" * 100, {"city": ("Oslo", "Paris", "Rome")[n % 3], "odd": str(n % 2)})
    for n in range(12)
]
HIDDEN = [
    set_request(f"b/{n}", "", {"city": ("Bern", "Paris", f"Q{n:03}-secret", "Wien")[n % 4], "odd": str(n % 3)})
    for n in range(600)
]
QUERIES = [
    kv_pb2.GetByIndexRequest(index="city", **match, where=where, limit=limit, descending=down, with_records=limit > 4)
    for match, where, limit, down in product(
        ({"equals": b"Paris"}, {"prefix": b"Q"}, {"range": {}}),
        ((), [{"index": "odd", "equals": b"1"}], [{"index": "odd", "equals": b"2"}]),
        (2, 100),
        (False, True),
    )
]


async def all_pages(cluster: SmallCluster, query: kv_pb2.GetByIndexRequest, user=USER) -> list:
    request, pages = kv_pb2.GetByIndexRequest.FromString(query.SerializeToString()), []
    while not pages or request.page_token:
        pages.append(await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline, user))
        request.page_token = pages[-1].next_page_token
    return pages


def matches_in(pages: list) -> list[kv_pb2.Match]:
    return [match for page in pages for match in page.matches]


@pytest.mark.ci_variants("one release")
@pytest.mark.parametrize("is_mixed", [False, True], ids=["one release", "peers ignore the prefixes"])
@virtual_time
async def test_hidden_entries_change_no_page(is_mixed: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Not its matches, not its token, and not whether there is one. There are more of them than a node examines."""
    if is_mixed:
        decode_query = leader_service.decode_query

        def as_old_node(request):
            return decode_query(request).with_test(key_prefixes=()).with_limits(examined_max=10_000)

        monkeypatch.setattr(leader_service, "decode_query", as_old_node)
    queries = [each for each in QUERIES if each.with_records or not is_mixed]
    async with small_cluster(limits=LIMITS) as cluster:
        await cluster.store(*OWN)
        before = [await all_pages(cluster, query) for query in queries]
        for query, pages in zip(queries, before, strict=True):
            assert matches_in(pages) == matches_in(await all_pages(cluster, query, None))
        await cluster.store(*HIDDEN)
        assert [await all_pages(cluster, query) for query in queries] == before
        assert matches_in(await all_pages(cluster, QUERIES[0], permissions_of("blind", ()))) == []


@virtual_time
async def test_a_page_that_takes_too_long_ends_at_no_hidden_value(monkeypatch: pytest.MonkeyPatch) -> None:
    """All pages together are complete."""
    monkeypatch.setattr(visible_matches, "SKIPPING_S_MAX", 0)
    async with small_cluster("a", limits=LIMITS) as cluster:
        await cluster.store(*OWN)
        before = [matches_in(await all_pages(cluster, query, None)) for query in QUERIES]
        await cluster.store(*HIDDEN)
        after = [await all_pages(cluster, query) for query in QUERIES]
        assert list(map(matches_in, after)) == before
        empty = [page.next_page_token for pages in after for page in pages[:-1] if not page.matches]
        assert empty
        assert not any(b"secret" in token[page_token.HEADER_BYTES :] for token in empty)


PARTS = st.lists(st.sampled_from([b"\x00", b"\x01", b"a", b"\xff"]), max_size=3).map(b"".join)


@given(st.lists(st.builds(make_pair, PARTS, PARTS), min_size=2, max_size=2, unique=True))
def test_a_shortened_position_advances_and_skips_nothing(pairs: list[bytes]) -> None:
    """In both directions, and with the bytes that are escaped."""
    passed, reached = pairs
    position = visible_matches.shortest_between(passed, reached)
    assert make_pair(*split_pair(position)) == position
    assert passed < position <= reached or reached <= position < passed


@virtual_time
async def test_a_watch_does_not_show_that_a_hidden_record_has_its_entry() -> None:
    """Not by an empty response, and not by the watches that a slow reader is told to be behind."""

    async def responses_in(seconds: float) -> list[tuple]:
        responses = []
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    each = await stream.next_response(lambda shown: keep_allowed(USER, Right.WATCH, shown.changes))
                    responses.append((each.watch_id, len(each.changes), *each.progress.excluded_watch_ids))
        return responses

    async with small_cluster() as cluster:
        stream = cluster.nodes["a"].gateway.watches.open("u")
        for watch_id, city in ((1, b"Bern"), (2, b"Paris")):
            stream.add(kv_pb2.WatchRequest(watch_id=watch_id, index={"name": "city", "value": city}))
        assert await responses_in(0.2) == [(1, 0), (2, 0)]
        await cluster.store(HIDDEN[1])
        assert await responses_in(0.2) == []
        await cluster.store(HIDDEN[1])
        await pass_time(1)
        assert await responses_in(0.2) == [(0, 0, 1, 2), (1, 0), (2, 0)]
        await cluster.store(OWN[1])
        assert await responses_in(0.2) == [(2, 1)]
        stream.close()
