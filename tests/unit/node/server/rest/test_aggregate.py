"""Aggregates through REST and the gateway: exact, complete, and only of what the user may read."""

import json
from hashlib import sha256

import pytest
from support.client_core import set_request
from support.rest import rest_node
from support.small_cluster import REPLY_LOST, small_cluster
from support.virtual_time import virtual_time

from ringhold import Grant, Incomplete, InvalidRequest, Right, Role, Token, User
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest
from ringhold.node.server.admission.unread_answers import UnreadAnswers
from ringhold.ring.access import AccessRules

SALES = {f"a/{each}": {"city": "xy"[each % 2], "n": each % 3, "total": "0.10"} for each in range(60)}
BODY = {"prefix": "a/", "allow_scan": True, "measures": {"sum": {"$sum": "total:number"}, "mean": {"$avg": "n"}}}
SMALL_PAGES = Limits(page_counted_max=4)


async def fill(cluster):
    await cluster.store(
        *(set_request(key, json.dumps(sale), None) for key, sale in SALES.items()), set_request("b/1", "{", None)
    )


def counting(**criteria):
    return AggregateRequest(criteria={"prefix": b"a/", "allow_scan": True, **criteria})


async def count(cluster, request):
    """Each page goes to another gateway."""
    total = 0
    for page_number in range(1_000):
        page = await cluster.nodes["abc"[page_number % 3]].gateway.aggregate(request, cluster.deadline)
        total += sum(group.count for part in page.parts for group in part.groups)
        request.page_token = page.next_page_token
        if not request.page_token:
            break
    return total


async def test_rest_merges_all_pages_and_keeps_all_digits():
    async with rest_node(limits=SMALL_PAGES) as node:
        await fill(node.cluster)
        options = {"group_by": ["city", "n"], "subtotals": True, "filter": {"n": {"$ne": 2}}}
        answer = (await node.ask("POST /v1/aggregate", BODY | options)).json
        counts = {"sum": 40, "mean": 40}
        assert answer["total"] == {"key": [], "count": 40, "values": {"sum": "4.00", "mean": 0.5}, "counts": counts}
        assert [each["key"] for each in answer["groups"]] == [["x", 0], ["x", 1], ["y", 0], ["y", 1]]
        assert [(each["key"], each["values"]["sum"]) for each in answer["subtotals"]["n"]] == [
            ([0], "2.00"),
            ([1], "2.00"),
        ]
        assert (answer["examined"], answer["skipped"]) == (60, 0)
        assert node.is_idle


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"allow_scan": False}, "INDEX_NEEDED"),
        ({"measures": {"m": {"$sum": "total"}}}, "RECORD_NOT_AGGREGATABLE"),
        ({"prefix": ""}, "RECORD_NOT_AGGREGATABLE"),
        ({"measures": {"m": {"$total": "n"}}}, "QUERY_INVALID"),
        ({"filter": {"n": {"$regex": "("}}}, "FILTER_INVALID"),
        ({"hash_tag": ""}, "QUERY_INVALID"),
        ({"filter": [1]}, "FILTER_INVALID"),
        ({"groupby": ["city"]}, "MESSAGE_MALFORMED"),
        ({"group_by": ["city", "n"], "measures": {"m" * 900: {"$count": {}}}}, "ANSWER_TOO_LARGE"),
    ],
)
async def test_rest_answers_completely_or_with_an_error(changes, problem):
    async with rest_node(limits=Limits(page_bytes_max=8_000)) as node:
        await fill(node.cluster)
        assert (await node.ask("POST /v1/aggregate", BODY | changes)).problem[1] == problem
        assert node.is_idle


async def test_a_user_gets_no_aggregate_of_keys_that_it_may_not_read():
    users = [User("root", ("admin",)), Role("a", (Grant(Right.READ, b"a/1"),)), User("ann", ("a",))]
    async with rest_node(rules=AccessRules().changed([*users, Token(sha256(b"t").digest(), "ann")])) as node:
        await fill(node.cluster)
        token = ["Authorization: Bearer t"]
        assert (await node.ask("POST /v1/aggregate", BODY, token)).problem == (403, "PERMISSION_DENIED")
        own = (await node.ask("POST /v1/aggregate", BODY | {"prefix": "a/1"}, token)).json
        assert (own["total"]["count"], own["examined"]) == (11, 11)


@pytest.mark.long
@virtual_time
async def test_a_part_whose_reply_was_lost_counts_once_and_a_missing_one_is_an_error():
    async with small_cluster("a", "b", "c", limits=SMALL_PAGES) as cluster:
        await fill(cluster)
        cluster.request_faults = lambda *_: REPLY_LOST if len(cluster.requests) % 5 == 0 else None
        assert await count(cluster, counting()) == len(SALES)
        cluster.hang("b", REPLY_LOST)
        with pytest.raises(Incomplete):
            await count(cluster, counting())


@virtual_time
async def test_a_token_belongs_to_its_aggregate():
    async with small_cluster("a", "b", "c", limits=SMALL_PAGES) as cluster:
        await fill(cluster)
        aggregate = cluster.nodes["a"].gateway.aggregate
        other = counting(filter='{"n": 1}')
        other.page_token = (await aggregate(counting(), cluster.deadline)).next_page_token
        with pytest.raises(InvalidRequest, match="belongs to another query"):
            await aggregate(other, cluster.deadline)


async def test_groups_count_against_the_memory_of_their_caller_but_one_aggregate_always_fits():
    """The JSON of these groups alone would be too small to count."""
    async with rest_node(limits=SMALL_PAGES) as node:
        await fill(node.cluster)
        unread = node.calls.counters.unread_answers = UnreadAnswers(9_000)
        body = BODY | {"group_by": ["city", "n"]}
        assert len((await node.ask("POST /v1/aggregate", body)).json["groups"]) == 6
        release = unread.add("another caller", 4_000)
        assert (await node.ask("POST /v1/aggregate", body)).problem[1] == "OVERLOADED"
        release()
        assert node.is_idle
