"""A page token continues with its conditions in another order, and with other indexes in the model or the cluster."""

import json
import random
from contextlib import asynccontextmanager
from copy import copy
from datetime import UTC, datetime
from functools import partial
from itertools import cycle, permutations
from typing import Annotated

import msgspec
import pydantic
import pytest
from model.cluster import ModelCluster, client_of, replaced
from model.worlds import World
from support.virtual_time import virtual_time

from ringhold import Codec, Index, InvalidRequest, Set
from ringhold.api.client._async.sender import sender_of
from ringhold.api.client._collections.queries.continued_filters import ContinuedFilter
from ringhold.api.client._collections.queries.selections import IndexUse, PlannedSelection
from ringhold.api.client._core.pages import decode_token, encode_token, envelope_of
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.filters.arrangements import Conditions
from ringhold.core.wire.token_envelopes import MARK, Envelope, envelope_in
from ringhold.ring.feature_levels import TOKEN_ENVELOPES_LEVEL

pytestmark = pytest.mark.long

RECORDS = {
    f"r/{n:02}": {"n": n % 7, "odd": n % 2, "tags": ["a", "b"][: 1 + (n % 5 > 0)], "sizes": [n, 40 - n]}
    for n in range(24)
}
FILTERS = [
    {"n": {"$in": [5, 1, 3, 10]}},
    {"tags": {"$all": ["b", "a"]}},  # the first value bounds the index, so another order has other positions
    {"$and": [{"sizes": {"$lt": 30}}, {"sizes": {"$gt": 20}}]},
    {"$or": [{"n": 1}, {"tags": "b", "odd": {"$nin": [1, 7]}}]},
    {"$and": [{"$or": [{"n": 2}, {"n": 1}, {"sizes": 3}]}, {"$or": [{"tags": "b"}, {"sizes": {"$gt": 35}}]}]},
    {"n": {"$gte": 1}, "$nor": [{"odd": 1}, {"$and": [{"tags": "b"}, {"n": 2}]}]},
]


def shuffled(wanted, dice, name=""):
    if isinstance(wanted, dict):
        return {each: shuffled(wanted[each], dice, each) for each in dice.sample(list(wanted), len(wanted))}
    if name.startswith("$") and isinstance(wanted, list):
        return [shuffled(each, dice) for each in dice.sample(wanted, len(wanted))]
    return wanted


async def store(client):
    for field in ("n", "tags", "sizes"):
        await client.create_index(field, prefix="r/", fields=[field])
    await client.batch([Set(key, json.dumps(value)) for key, value in RECORDS.items()])


async def keys_of(results):
    return [each.key async for each in results]


async def paged(begin):
    """The keys of all pages. Each page is read forward, and the one before it backward."""
    pages, token = [], None
    while token or not pages:
        results = begin(token)
        pages.append(await keys_of(results))
        if len(pages) > 1 and pages[-1]:
            assert await keys_of(begin(results.previous_page_token)) == pages[-2]
        token = results.next_page_token
    assert len(pages) > 1
    return [key for page in pages for key in page]


class Row(pydantic.BaseModel):
    n: int
    odd: int = 0
    tags: list[str]
    sizes: list[int]


@pytest.mark.parametrize("wanted", FILTERS, ids=str)
@virtual_time
async def test_each_page_may_list_the_conditions_in_another_order(wanted):
    dice = random.Random(1)
    async with client_of() as client:
        await store(client)
        view = client.namespace("r/").with_codec(Codec.json(Row))
        for call in (
            lambda **it: client.query(prefix="r/", **it),
            lambda **it: client.query(prefix="r/", order_by="-odd", **it),
            lambda **it: client.scan(prefix="r/", **it),
            lambda **it: client.find("n", **it),
            view.query,
            lambda **it: view.scan(prefix="", **it),
            lambda **it: view.find("n", **it),
        ):

            def begin(token, call=call):
                return call(filter=shuffled(wanted, dice) if token else wanted, limit=3, page_token=token)

            assert await paged(begin) == await keys_of(call(filter=wanted))


def stock_requests(text):
    criteria = {"filter": text, "prefix": b"r/"}
    return [
        queries_pb2.QueryRequest(criteria=criteria),
        queries_pb2.QueryRequest(criteria=criteria, count_only=True),
        queries_pb2.AggregateRequest(criteria=criteria),
        kv_pb2.ScanRequest(prefix=b"r/", filter=text),
        kv_pb2.GetByIndexRequest(index="n", select={}, filter=text),
        kv_pb2.DeleteMatchesRequest(query={"index": "n", "select": {}, "filter": text}, whole_index=True, dry_run=True),
        queries_pb2.PatchMatchesRequest(criteria=criteria, edits={"merge": b'{"seen": 1}'}),
        queries_pb2.DeleteByCriteriaRequest(criteria=criteria),
    ]


async def stock_result(client, requests):
    """The keys and the sum of all pages, each of which is asked for with the next request."""
    pages = []
    for request in map(copy, requests):
        request.page_token = pages[-1].next_page_token if pages else b""
        pages.append(await sender_of(client).bulk_read(request, None))
        if not pages[-1].next_page_token:
            break
    keys = [each.key for page in pages for name in ("records", "matches") for each in getattr(page, name, ())]
    groups = [group for page in pages for part in getattr(page, "parts", ()) for group in part.groups]
    return keys, sum(getattr(each, "count", 0) for each in (*pages, *groups))


@pytest.mark.parametrize("wanted", FILTERS, ids=str)
@virtual_time
async def test_a_stock_client_may_list_the_conditions_in_another_order(wanted):
    dice = random.Random(2)
    texts = [json.dumps(wanted), *(json.dumps(shuffled(wanted, dice)) for _ in range(6))]
    async with client_of(page_items_max=3, page_examined_max=3, page_counted_max=3) as client:
        await store(client)
        matches = len(await keys_of(client.query(wanted, prefix="r/", page_size=3)))
        for requests in zip(*map(stock_requests, texts), strict=True):
            keys, count = await stock_result(client, cycle(requests))
            assert len(set(keys)) + count == len(keys) + count == matches, requests[0]
            if keys:
                assert (keys, count) == await stock_result(client, cycle(requests[:1]))


@pytest.mark.parametrize(
    ("first", "other"),
    [
        ({"n": {"$in": [1, 2]}}, {"n": {"$in": [1, 3]}}),
        ({"n": {"$in": [1, 2]}}, {"n": {"$gt": 0}}),
        ({"$and": [{"tags": "a"}, {"tags": "b"}]}, {"$or": [{"tags": "a"}, {"tags": "b"}]}),
        ({"n": {"$gt": 0}, "tags": ["a", "b"]}, {"n": {"$gt": 0}, "tags": ["b", "a"]}),
        ({"n": {"$gt": 0}, "tags": {"$in": [["a", "b"]]}}, {"n": {"$gt": 0}, "tags": {"$in": [["b", "a"]]}}),
    ],
    ids=str,
)
@virtual_time
async def test_the_token_of_another_filter_is_refused(first, other):
    async with client_of() as client:
        await store(client)
        page = client.query(first, prefix="r/", limit=2)
        await keys_of(page)
        with pytest.raises(InvalidRequest, match="another query"):
            client.query(other, prefix="r/", page_token=page.next_page_token)
        request = queries_pb2.QueryRequest(criteria={"filter": json.dumps(first), "prefix": b"r/"}, limit=2)
        request.page_token = (await sender_of(client).bulk_read(request, None)).next_page_token
        request.criteria.filter = json.dumps(other)
        with pytest.raises(InvalidRequest, match="another query"):
            await sender_of(client).bulk_read(request, None)


@virtual_time
async def test_a_gateway_arranges_no_filter_that_is_beyond_the_limits(monkeypatch):
    """That takes quadratic time."""
    monkeypatch.delattr(Conditions, "arranged")
    request = queries_pb2.QueryRequest(criteria={"filter": json.dumps({"$or": [{"n": 1}] * 5_000})})
    request.page_token = Envelope(b"", b"\x01").encode()
    async with client_of() as client:
        with pytest.raises(InvalidRequest, match="at most 200 conditions"):
            await sender_of(client).bulk_read(request, None)


@asynccontextmanager
async def before_envelopes(**limits):
    cluster = ModelCluster(World(0, 2, has_slow_disks=False, limits=limits, constants={}, client={}))
    with cluster.installed(), replaced("FEATURE_LEVEL", TOKEN_ENVELOPES_LEVEL - 1, "simulation.world.machines"):
        await cluster.start()
        async with cluster.client() as client:
            yield client
    assert not cluster.failures, cluster.failures


@virtual_time
async def test_every_call_continues_with_unsorted_values_before_the_level_is_raised():
    async with before_envelopes(page_items_max=3, page_examined_max=3, page_counted_max=3) as client:
        await store(client)
        for request in stock_requests(json.dumps(FILTERS[0])):
            keys, count = await stock_result(client, cycle([request]))
            assert len(keys) + count == 10, request


class Ticket(pydantic.BaseModel):
    tenant: str
    created: pydantic.AwareDatetime
    status: str = "open"
    priority: int = 1
    assignee: str | None = None
    votes: list[int] = []


INDEXES = {
    "by_status": Index("by_status", "tenant", "status", "-created"),
    "by_priority": Index("by_priority", "tenant", "priority", "assignee", "-created"),
    "by_created": Index("by_created", "created"),
    "by_votes": Index("by_votes", "votes"),
    "inbox": Index("inbox", "tenant", "assignee", "-created"),
    "urgent": Index("urgent", "priority", filter={"status": "open"}),
}
WANTED = {"status": "open", "priority": {"$in": [2, 1]}, "assignee": None, "votes": {"$all": [2, 1]}}


def tickets_of(client, *indexes, prefix="t/"):
    model = type("Ticket", (Ticket,), {"__indexes__": [INDEXES[each] for each in indexes]})
    return client.collection(model, prefix=prefix, index_prefix=prefix[:-1], shard_key="tenant")


async def store_tickets(tickets):
    await tickets.ensure_indexes()
    times = [datetime(2026, 1, 1 + 5 * n % 9, tzinfo=UTC) for n in range(9)]
    await tickets.shard("acme").set_many(
        (str(n), tickets.model(tenant="acme", created=at, priority=1 + n % 3, votes=[1, 2]))
        for n, at in enumerate(times)
    )


@pytest.mark.parametrize("added", list(INDEXES)[1:])
@virtual_time
async def test_two_versions_of_a_model_continue_each_others_pages(added):
    """The new version's index is built after the second page. Each version has its own order of the conditions."""
    dice = random.Random(3)
    calls = [
        lambda tickets, **it: tickets.shard("acme").query(order_by="-created", **it),
        lambda tickets, **it: tickets.shard("acme").query(**it),
        lambda tickets, **it: tickets.query(allow_scan=True, order_by="created", **it),
        lambda tickets, **it: tickets.query(allow_scan=True, **it),
        lambda tickets, **it: tickets.scan(**it),
        lambda tickets, **it: tickets.find("by_status", ("acme",), **it),
    ]
    async with client_of() as client:
        for prefix, order in zip(("a/", "b/"), permutations(range(2)), strict=True):
            versions = [tickets_of(client, "by_status", *more, prefix=prefix) for more in ([], [added])]
            await store_tickets(versions[0])
            first, second = (versions[each] for each in order)
            expected = [await keys_of(call(first, filter=WANTED)) for call in calls]
            found, tokens = [[] for _ in calls], [None] * len(calls)
            for number, tickets in enumerate([first, second] * 3):
                if number == 2:
                    await versions[1].ensure_indexes()
                for place, call in enumerate(calls):
                    wanted = shuffled(WANTED, dice) if number else WANTED
                    page = call(tickets, filter=wanted, limit=1, page_token=tokens[place])
                    found[place] += await keys_of(page)
                    tokens[place] = page.next_page_token
            assert found == expected
            assert {len(each) for each in found} == {6}

            # A query that begins in the new index continues in the version that lacks it.
            page = calls[0](versions[1], filter=WANTED, limit=2)
            keys = await keys_of(page)
            keys += await keys_of(calls[0](versions[0], filter=WANTED, page_token=page.next_page_token))
            assert keys == await keys_of(calls[0](versions[1], filter=WANTED))
            with pytest.raises(InvalidRequest, match="another query"):
                calls[0](versions[1], filter=WANTED | {"status": "done"}, page_token=page.next_page_token)


@virtual_time
async def test_tokens_have_no_envelope_while_a_gateway_may_refuse_it():
    """The shard's token is bound to the filter of 0.12.0, which widens the comparison with None."""
    async with before_envelopes() as client:
        await store(client)
        request = queries_pb2.QueryRequest(criteria={"filter": json.dumps(FILTERS[0]), "prefix": b"r/"}, limit=2)
        assert not (await sender_of(client).bulk_read(request, None)).next_page_token.startswith(MARK)
        tickets = tickets_of(client, "by_priority")
        await store_tickets(tickets)
        shard, wanted = tickets.shard("acme"), {"priority": {"$in": [2, 1]}, "assignee": None}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(PlannedSelection, "served_by", PlannedSelection.narrowed_only_where_certain)
            page = shard.query(wanted, limit=2)
            keys = await keys_of(page)
        assert envelope_of(page.next_page_token) is None
        own = shard.query(wanted, limit=2)
        assert (await keys_of(own), own.next_page_token) == (keys, page.next_page_token)
        keys += await keys_of(shard.query(wanted, page_token=page.next_page_token))
        assert keys == [b"3", b"6", b"0", b"7", b"1", b"4"]


@virtual_time
async def test_a_sort_that_0_12_refuses_uses_the_index_before_the_level_is_raised():
    async with before_envelopes(sort_examined_max=4) as client:
        tickets = tickets_of(client, "inbox")
        await store_tickets(tickets)

        def begin(token):
            return tickets.shard("acme").query({"assignee": None}, order_by="-created", limit=4, page_token=token)

        assert await paged(begin) == [b"7", b"5", b"3", b"1", b"8", b"6", b"4", b"2", b"0"]


def with_use(token, use):
    checksum, _, first = decode_token(token)
    envelope = msgspec.structs.replace(envelope_of(token), translation=msgspec.msgpack.encode([b"", use]))
    return encode_token(checksum, envelope.encode(), first)


@virtual_time
async def test_a_forged_translation_adds_no_condition():
    async with client_of() as client:
        tickets = tickets_of(client)
        await store_tickets(tickets)
        page = tickets.query({"status": "open"}, allow_scan=True, limit=2)
        await keys_of(page)
        token = with_use(page.next_page_token, IndexUse(not_none="assignee"))
        assert len(await keys_of(tickets.query({"status": "open"}, allow_scan=True, page_token=token))) == 7
        probing = IndexUse([(["status"], ['{"$or": [{"status": "open"}, {"assignee": {"$regex": "(a+)+b"}}]}'])])
        assert ContinuedFilter(model=tickets.model, given={}, token=with_use(token, probing)).first_use is None
        with pytest.raises(InvalidRequest, match="damaged"):
            tickets.query({"status": "open"}, page_token=with_use(token, IndexUse([([], [])])))


@virtual_time
async def test_a_forged_index_filter_reveals_nothing_about_another_field():
    class Note(pydantic.BaseModel):
        status: Annotated[str, pydantic.AfterValidator(str.lower)]
        secret: int

    async with client_of() as client:
        notes = client.collection(Note, prefix="n/")
        await client.batch([Set(f"n/{n}", json.dumps({"status": "OPEN", "secret": n})) for n in range(5)])
        query = partial(notes.query, {"status": "open"}, allow_scan=True)
        page = query(limit=1)
        await keys_of(page)
        probing = IndexUse([(["secret"], ['{"$or": [{"status": "open"}, {"secret": {"$gt": 2}}]}'])])
        checksum, node_token, _ = decode_token(with_use(page.next_page_token, probing))
        from_start = msgspec.structs.replace(envelope_in(node_token), token=b"")
        assert len(await keys_of(query(page_token=encode_token(checksum, from_start.encode(), None)))) == 5
