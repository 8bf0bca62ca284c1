"""A query's result depends neither on the number of nodes or partitions, nor on a hash tag or the route (P19).

Each case is a *selection* with some *options*. It runs in every layout of the same records, and all outcomes must be
equal. A new field of a request must appear in a selection or an option, or be listed in `SET_ELSEWHERE`.
"""

import asyncio
import json
from collections import Counter, defaultdict
from copy import copy
from itertools import combinations, product
from typing import NamedTuple

import pytest
from model.cluster import client_of, replaced
from support.virtual_time import pass_time, virtual_time

from ringhold import InvalidRequest, Set
from ringhold.api.client._async.sender import sender_of
from ringhold.api.client._core import page_calls
from ringhold.api.client._core.pages import DEFAULT_PAGE_SIZE
from ringhold.api.proto.ringhold.v1.kv_pb2 import CONSISTENCY_STALE, GetByIndexRequest, ScanRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria, QueryRequest
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.core.language.indexes.selections import require_select
from ringhold.core.wire.coalesced_pages import coalesced_request
from ringhold.core.wire.filtered import set_filter
from ringhold.core.wire.merge import VALUE_END, matches_in
from ringhold.core.wire.stored_rows import STORED_FORMAT
from ringhold.node.requests.query.execution.pipeline import RouteCounts
from ringhold.node.state.statemachine.encoding import decode_row

RECORDS = 9
LARGE_NUMBER = 1e23
FROM_FIRST_PAGE = b"stands for a position in the first page"


class Scope(NamedTuple):
    """One of the ways to select a copy of the records, whose keys begin with `keys`."""

    keys: bytes
    prefix: bytes
    hash_tag: bytes = b""

    def index(self, name: str) -> str:
        return f"{name}_{'tagged' if self.keys.startswith(b'{') else 'spread'}"


SPREAD = Scope(b"(a)", b"(")
SCOPES = {
    GetByIndexRequest: [SPREAD, Scope(b"{a}", b"{", hash_tag=b"a")],
    ScanRequest: [SPREAD, Scope(b"{a}", b"{a}")],
    QueryRequest: [SPREAD, Scope(b"{a}", b"{a}"), Scope(b"{a}", b"{", hash_tag=b"a")],
}


def any_of(*values):
    return {"fields": [{"any_of": {"values": [{"value": encode_index_value(each)} for each in values]}}]}


def criteria(filter):
    return {"criteria": {"filter": json.dumps(filter) if filter else "", "allow_scan": True}}


SELECTIONS = {
    GetByIndexRequest: [
        {"index": "town", "equals": b"t0"},
        {"index": "town", "equals": b"t1"},
        {"index": "town", "equals": b"t2"},
        {"index": "town", "prefix": b"t"},
        {"index": "town", "range": {"start": b"t1"}},
        {"index": "mail", "select": any_of("m1")},
        {"index": "mail", "select": any_of("m1", "m4", "nobody's")},
        {"index": "size", "equals": b"1", "infer_types": True},
        {"index": "size", "select": any_of(LARGE_NUMBER), "floats": [LARGE_NUMBER]},
    ],
    ScanRequest: [{"prefix": b""}, {"range": {"start": b"2", "end": b"7"}}],
    QueryRequest: [
        criteria(None),
        criteria({"town": "t0"}),
        criteria({"town": "t1"}),
        criteria({"town": "t2"}),
        criteria({"age": {"$gt": 2}}),
        criteria({"mail": "m1"}),
        criteria({"mail": {"$in": ["m1", "m4", "nobody's"]}}),
    ],
}

OPTIONS_OF_ALL = [{"limit": 2}, {"count_only": True}, {"consistency": CONSISTENCY_STALE}, {"start_at": FROM_FIRST_PAGE}]
OPTIONS = {
    GetByIndexRequest: [
        *OPTIONS_OF_ALL,
        {"descending": True},
        {"with_records": True},
        {"with_records": True, "fields": ["age"]},
        {"allow_partial": True},
        {"where": [{"index": "size", "select": any_of(1)}]},
        {"count_by_value": True},
        {"explain": True},
        {"filter": '{"age": {"$gt": 2}}'},
        {"count_only": True, "walk": True},
        {"count_only": True, "counted_prefix": b"1"},
    ],
    ScanRequest: [
        *OPTIONS_OF_ALL,
        {"descending": True},
        {"keys_only": True},
        {"allow_partial": True},
        {"segment": {"number": 0, "total": 1}},
        {"filter": '{"age": {"$gt": 2}}'},
    ],
    QueryRequest: [
        *OPTIONS_OF_ALL,
        {"fields": ["age"]},
        {"order_by": ["-town"]},
        {"order_by": ["-town"], "never_sort": True},
        {"order_by": ["age"], "sort_fields": ["age"], "limit": 2, "sorted_limit": 4},
        {"count_only": True, "counted_order": "town"},
        {"explain": True},
        {"offset": 1},
        {"reversed": True},
        {"walk": True},
        {"with_read_token": True, "own_writes": [{"key": b"1", "value": b'{"town": "t1", "age": 3}'}, {"key": b"4"}]},
    ],
}

BY_THE_CLIENT = {
    "page_token": "`all_pages` follows it",
    "stored_format": "the route through the client sets it",
    "shares": "the route through the client sets it",
}
WITH_A_FILTER = {"filtered": "`filter` moves the match there", "as_written": "a collection sets it"}
SET_ELSEWHERE = {
    GetByIndexRequest: {**BY_THE_CLIENT, **WITH_A_FILTER, "hash_tag": "a scope has it"},
    ScanRequest: {**BY_THE_CLIENT, **WITH_A_FILTER},
    QueryRequest: {**BY_THE_CLIENT, "sort_id": "the route through the client sets it"},
    Criteria: {
        **dict.fromkeys(["prefix", "hash_tag"], "a scope has it"),
        **dict.fromkeys(["assumed_indexes", "as_written"], "a collection sets it"),
    },
    AggregateRequest: dict.fromkeys(
        ["criteria", "aggregation", "page_token", "merges_rivals"], "`client.aggregate` sets it"
    ),
}
"""The fields that no selection or option has, with the reason."""


@pytest.mark.parametrize("kind", SET_ELSEWHERE, ids=lambda kind: kind.__name__)
def test_each_field_of_a_request_is_varied(kind):
    given = [*SELECTIONS.get(kind, []), *OPTIONS.get(kind, [])]
    if kind is Criteria:
        given = [each["criteria"] for each in SELECTIONS[QueryRequest]]
    assert {name for each in given for name in each} | set(SET_ELSEWHERE[kind]) == set(kind.DESCRIPTOR.fields_by_name)


async def store_records(client):
    """Store a copy without a hash tag, a copy with one, and other records with another."""
    for scope in SCOPES[GetByIndexRequest]:
        for name in ("town", "size", "mail"):
            await client.create_index(scope.index(name), fields=[name], prefix=scope.prefix, unique=name == "mail")
    writes = []
    for number in range(RECORDS):
        size = number % 2 if number else 10**23
        record = {"town": f"t{number % 3}", "age": number * 4 % RECORDS, "size": size, "mail": f"m{number}"}
        writes += [Set(f"{keys}{number}", json.dumps(record)) for keys in ("(a)", "{a}")]
        writes.append(Set(f"{{b}}other{number}", json.dumps(record | {"mail": f"other{number}"})))
    await client.batch(writes)
    await pass_time(1)  # until the followers, which serve stale reads, have applied the writes


def request_of(kind, parts, scope):
    """Combine a selection and options into a request for the records of a scope."""
    request = kind(**{name: value for part in parts for name, value in part.items()})
    if kind is QueryRequest:
        request.criteria.prefix, request.criteria.hash_tag = scope.prefix, scope.hash_tag
        for write in request.own_writes:
            write.key = scope.keys + write.key
        return request
    if kind is GetByIndexRequest:
        for named in (request, *request.where):
            named.index = scope.index(named.index)
        request.hash_tag = scope.hash_tag
        request.counted_prefix = request.counted_prefix and scope.keys + request.counted_prefix
        if request.hash_tag or request.fields or request.explain or request.count_by_value:
            require_select(request)
    elif request.HasField("range"):
        request.range.start, request.range.end = scope.keys + request.range.start, scope.keys + request.range.end
    else:
        request.prefix = scope.prefix
    if request.filter:
        set_filter(request, request.filter)
    return request


async def through_a_gateway(client, request):
    """Ask as a stock gRPC client does. Returns the response, and its keys with their values."""
    page = await sender_of(client).bulk_read(request, None)
    if isinstance(request, GetByIndexRequest):
        return page, [(each.key, each.record.value) for each in page.matches]
    return page, [(each.key, each.value) for each in page.records]


async def through_the_client(client, request):
    """Ask as the Python client does: one leader, all leaders or a gateway, alone or with other lookups."""
    if any(getattr(request, name, None) for name in ("with_read_token", "walk", "counted_prefix")):
        return await through_a_gateway(client, request)  # it has no other route for these
    request.limit = request.limit or DEFAULT_PAGE_SIZE  # its iterators always give one
    sender = sender_of(client)
    page, merged = await sender.run(sender.core.query(request, 10.0, lambda page, merged=None: (page, merged)))
    matches = matches_in(page.stored) if merged is None else merged
    return page, [(pair.rpartition(VALUE_END)[2], row and decode_row(row).value) for pair, row in matches]


async def all_pages(client, route, request):
    """The outcome of a request, without the part of the keys that differs between scopes."""
    listed, counts = [], Counter()
    try:
        if request.start_at:
            request.start_at = await second_position(client, request)
        while True:
            page, records = await route(client, copy(request))
            listed += [(key[3:], value) for key, value in records]
            counts["all"] += page.count
            counts.update({each.value: each.count for each in getattr(page, "value_counts", ())})
            counts.update(key[3:] for key in (page.walked.keys if hasattr(page, "walked") else ()))
            if not page.next_page_token:
                return listed, +counts
            request.page_token = page.next_page_token
    except InvalidRequest as error:
        return error.reason


async def second_position(client, request):
    """The pair of the second result, or of the only one."""
    first = copy(request)
    first.start_at, first.stored_format = b"", STORED_FORMAT
    pairs = []
    while True:
        page = await sender_of(client).bulk_read(first, None)
        pairs += page.stored.pairs
        if len(pairs) > 1 or not page.next_page_token:
            return pairs[:2][-1] if pairs else b""
        first.page_token = page.next_page_token


async def outcomes_in(client, kind, options):
    """Yield the place and the outcomes of all selections. They run at once, so that lookups are coalesced."""
    places = list(product(SCOPES[kind], (through_a_gateway, through_the_client)))
    places.append((SPREAD, through_the_client))  # it coalesces only lookups of a shape that it has seen
    for scope, route in places:
        requests = [request_of(kind, [selection, *options], scope) for selection in SELECTIONS[kind]]
        yield (scope, route.__name__), await asyncio.gather(*(all_pages(client, route, each) for each in requests))


@pytest.fixture
def routes(monkeypatch):
    """Counts the pages of all nodes by their route."""
    pages = Counter()
    monkeypatch.setattr(RouteCounts, "__init__", lambda self: setattr(self, "pages", pages))

    def counted_request(*arguments):
        pages["coalesced"] += 1
        return coalesced_request(*arguments)

    monkeypatch.setattr(page_calls, "coalesced_request", counted_request)
    return pages


@pytest.mark.parametrize(
    ("options_max", "layouts"),
    [
        pytest.param(1, [(1, 1), (2, 4)], marks=pytest.mark.long, id="each option"),
        pytest.param(2, [(1, 1), (1, 8), (3, 8)], marks=pytest.mark.exhaustive, id="each pair of options"),
    ],
)
@pytest.mark.parametrize("kind", SELECTIONS, ids=lambda kind: kind.__name__)
@virtual_time
async def test_all_layouts_and_routes_give_the_same_result(routes, kind, options_max, layouts):
    """`layouts` has the numbers of nodes and partitions."""
    cases = [each for count in range(options_max + 1) for each in combinations(OPTIONS[kind], count)]
    expected = {}
    for nodes, partitions in layouts:
        with replaced("PARTITIONS", partitions, "simulation.world.machines"):
            async with client_of(nodes) as client:
                await store_records(client)
                for number, options in enumerate(cases):
                    async for place, outcomes in outcomes_in(client, kind, options):
                        for selection, outcome, first in zip(
                            SELECTIONS[kind], outcomes, expected.setdefault(number, outcomes), strict=True
                        ):
                            assert outcome == first, (selection, options, nodes, partitions, place)

    for number, options in enumerate(cases[: 1 + len(OPTIONS[kind])]):
        assert any(isinstance(each, tuple) and any(each) for each in expected[number]), f"{options} finds nothing"
    taken = {"one_partition", "all_partitions", "share"} | (set() if kind is ScanRequest else {"claim", "coalesced"})
    assert set(routes) >= taken


@pytest.mark.long
@virtual_time
async def test_all_layouts_give_the_same_aggregates():
    reports = defaultdict(list)
    for nodes, partitions in [(1, 1), (2, 4)]:
        with replaced("PARTITIONS", partitions, "simulation.world.machines"):
            async with client_of(nodes, page_examined_max=4) as client:
                await store_records(client)
                for scope, selection in product(SCOPES[QueryRequest], SELECTIONS[QueryRequest]):
                    text = selection["criteria"]["filter"] or "{}"
                    report = await client.aggregate(
                        {"years": {"$sum": "age"}},
                        filter=json.loads(text),
                        group_by="town",
                        prefix=scope.prefix,
                        hash_tag=scope.hash_tag or None,
                        allow_scan=True,
                    )
                    reports[text].append(report.groups)
    for first, *others in reports.values():
        assert first
        assert all(each == first for each in others)
