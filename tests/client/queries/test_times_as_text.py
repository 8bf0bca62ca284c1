"""Without an index, the first of some times that are stored as text is the right one, or the query fails."""

import json
import random
import re
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

import grpc
import pytest
from client.queries.test_borrowed_readings import OLD_CLIENT, one_node, send
from client.queries.test_planned_queries import keys_of, store
from model.cluster import client_of
from support.shortcuts import forced_ways
from support.virtual_time import virtual_time

from ringhold import Conflict, InvalidRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest

pytestmark = pytest.mark.long

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
MIXED = {"r/early": {"at": "2026-03-01T10:00:00+09:00"}, "r/late": {"at": "2026-03-01T05:00:00Z"}}
EXTREMES = {"first": {"$min": "at"}, "last": {"$max": "at"}}


def spelled(dice, moment, offsets):
    text = moment.astimezone(timezone(timedelta(hours=dice.choice(offsets)))).isoformat()
    return text.replace("+00:00", "Z")


@pytest.mark.parametrize("nodes", [1, 3])
@virtual_time
async def test_a_page_fails_exactly_if_text_would_give_another_one(nodes):
    """Whichever nodes have the records, and also for a later field that runs against the first."""
    dice, outcomes = random.Random(nodes), Counter()
    async with client_of(nodes) as client:
        for number in range(12):
            prefix, offsets = f"{number}/", dice.choice([[0], [0], [2], [0, 1], [-11, 0, 9]])
            step = timedelta(seconds=dice.choice([0.5, 1_800, 50_000]))
            times = {f"{prefix}{n}": NOON + n * step for n in dice.sample(range(200), dice.choice([3, 8, 90]))}
            texts = {key: spelled(dice, each, offsets) for key, each in times.items()}
            await store(client, {key: {"g": 1, "at": each} for key, each in texts.items()})
            for order in (["at"], ["-at"], ["g", "-at"], ["-g", "at"]):
                limit, offset = dice.choice([(1, 0), (1, 0), (2, 0), (1, 1)])
                by_time, by_text = (
                    sorted(times, key=each.get, reverse=order[-1] == "-at")[: offset + limit] for each in (times, texts)
                )
                query = client.query(prefix=prefix, order_by=order, limit=limit, offset=offset)
                outcomes[by_time == by_text] += 1
                if by_time == by_text:
                    assert [key.decode() for key in await keys_of(query)] == by_time[offset:]
                else:
                    with pytest.raises(InvalidRequest, match="sort by at:datetime"):
                        await keys_of(query)
            expected = {"first": texts[min(times, key=times.get)], "last": texts[max(times, key=times.get)]}
            everything = client.query(prefix=prefix, allow_scan=True)
            assert (await everything.aggregate(EXTREMES)).total.values == expected
            assert (await everything.aggregate(EXTREMES, group_by="g")).total.values == expected
    assert min(outcomes[True], outcomes[False]) > 5


@pytest.mark.parametrize("fields", [["at"], ["-at"], ["g", "at"], ["g", "-at", "x"]])
@virtual_time
async def test_an_index_on_the_text_changes_no_minimum_or_maximum(fields):
    """All records are in one partition, so that the extremes are between the ends of its entries."""
    times = ["01:00:00-03:00", "10:00:00+09:00", "11:00:00-03:00", "12:00:00+09:00"]
    async with client_of() as client:
        await client.create_index("at", prefix="r/", fields=fields)
        await store(client, {f"r/{{t}}{each}": {"g": 1, "at": f"2026-03-01T{each}"} for each in times})
        found = await client.query({"g": 1} if "g" in fields else {}, prefix="r/", allow_scan=True).aggregate(EXTREMES)
        assert (found["first"][11:], found["last"][11:]) == (times[1], times[2])
        assert found.examined > len(times)


@virtual_time
async def test_the_first_match_of_a_transaction_or_a_patch_is_checked_too():
    async with client_of() as client:
        await store(client, MIXED)
        records = client.namespace("r/").with_codec("json")

        async def latest(transaction):
            return await transaction.query(prefix="r/", order_by="-at", allow_scan=True).first()

        with pytest.raises(InvalidRequest, match="sort by at:datetime"):
            await client.transaction(latest)
        with pytest.raises(InvalidRequest, match="sort by at:datetime"):
            await records.query({}, order_by="-at", allow_scan=True).patch_first({"taken": True})
        assert (await records.query(order_by="-at:datetime").first()).key == b"late"


@virtual_time
async def test_the_way_of_a_leader_decides_no_refusal():
    """In the order of the index, a leader does not get to the latest time."""
    texts = [f"2026-03-01T20:{n:02}:00+09:00" for n in range(40)] + ["2026-03-01T15:00:00Z"]
    async with client_of() as client:
        for field in ("g", "at"):
            await client.create_index(field, prefix="r/", fields=[field])
        await store(client, {f"r/{n}": {"g": 1, "at": each} for n, each in enumerate(texts)})
        for chance, way in ((0, "planned"), (1, "in order")):
            with forced_ways(random.Random(1), chance) as answered:
                assert await keys_of(client.query({"g": 1}, prefix="r/", order_by="-at", limit=1)) == [b"r/39"]
            assert answered[way]


@pytest.mark.parametrize(
    ("texts", "is_refused"),
    [
        (["2026-03-01T10:00:00Z", "2026-03-01T11:00:00Z", "2026-03-01T23:59:00"], True),
        (["2026-03-01T10:00:00Z", "2026-03-01T11:00:00Z", "2026-03-02T00:00:00"], False),
        (["2026-03-01T10:00:00", "2026-03-01T11:00:00", "2026-03-01T12:00:00Z"], True),
        (["2026-03-01T10:00:00.123456789Z", "2026-03-01T10:00:00.123456Z"], True),
        (["2026-03-01T23:00:00-09:00", "2026-03-02", "2026-03-02T01:00:00Z"], True),
        (["é2026-03-01T05:00:00Z", "é2026-03-01T10:00:00+09:00"], False),
    ],
)
@virtual_time
async def test_the_first_text_is_refused_unless_it_is_certain_to_be_first(texts, is_refused):
    """A projection hides which field has the time, so nothing else may be taken for one, not even a key."""
    async with client_of() as client:
        await store(client, {f"2026-03-01T1{n}:00+0{3 * n}:00": {"g": 1, "at": it} for n, it in enumerate(texts)})
        first = [b"2026-03-01T10:00+00:00"]
        assert await keys_of(client.query(order_by="g", limit=1, fields=["at"])) == first
        query = client.query(order_by="at", limit=1, fields=["g"])
        if is_refused:
            with pytest.raises(InvalidRequest, match="sort by at:datetime"):
                await keys_of(query)
        else:
            assert await keys_of(query) == first


@pytest.mark.parametrize(
    "fields",
    [[], ["at"], ["at:datetime:zone=Europe/Berlin"], ["x:default=0", "at:datetime:zone=Europe/Berlin"]],
    ids=str,
)
@virtual_time
async def test_no_extreme_or_sort_takes_a_time_without_an_offset_for_utc(fields):
    """In Berlin, "early" is 11:00 in UTC. The other times hide it from the ends of an index, and from the merge."""
    times = {"early": "01T12:00:00", "late": "01T11:30:00Z", "a": "01T08:00:00Z", "b": "01T09:00:00"}
    has_zone = any("zone" in each for each in fields)
    async with client_of(3) as client:
        await store(client, {f"r/{key}": {"at": f"2026-01-{each}"} for key, each in times.items()})
        if fields:
            await client.create_index("at", prefix="r/", fields=fields)
        everything = client.query(prefix="r/", allow_scan=True)
        for function in ("$min", "$max"):
            with pytest.raises(Conflict, match="depends on a zone") as raised:
                await everything.aggregate({"it": {function: "at"}}, skip_invalid=True)
        advised = re.search(r"measure (\S+),", raised.value.message)[1] + ("" if has_zone else ":zone=+01:00")
        assert (await everything.aggregate({"it": {"$max": advised}}))["it"] == datetime(2026, 1, 1, 11, 30, tzinfo=UTC)
        assert (await client.query(prefix="r/", order_by=f"-{advised}").first()).key == b"r/late"
        if has_zone:
            assert (await client.query(prefix="r/", order_by="-at").first()).key == b"r/late"
        elif not fields:  # a string in an index sorts as text
            with pytest.raises(InvalidRequest, match="sort by at:datetime"):
                await client.query(prefix="r/", order_by="-at").first()
        await store(client, {"r/first": {"at": "2025-12-31T18:00:00"}, "r/last": {"at": "2026-01-02T02:00:00Z"}})
        found = await everything.aggregate(EXTREMES)
        assert found.total.values == {"first": "2025-12-31T18:00:00", "last": "2026-01-02T02:00:00Z"}


async def maxima_as_text(cluster, prefix, metadata=(), *, as_text=False):
    """Merges the parts as a program does that knows nothing of times."""
    measure = {"function": "FUNCTION_MAX", "field": "at", "as_text": as_text}
    request = AggregateRequest(
        criteria={"prefix": prefix, "allow_scan": True}, aggregation={"group_by": ["g"], "measures": [measure]}
    )
    found = {}
    while True:
        page = await send(cluster, request, metadata)
        for group in (each for part in page.parts for each in part.groups):
            key = int(group.key[0])
            found[key] = max(found.get(key, ""), json.loads(group.values[0]))
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token


@pytest.mark.parametrize("page", [2, 1_000])
@virtual_time
async def test_a_caller_that_merges_times_as_text_fails_exactly_if_that_is_wrong(page):
    """A client of 0.12.0 also merges the groups into a total."""
    dice, outcomes = random.Random(page), Counter()
    async with one_node(page_counted_max=page) as (cluster, client):
        for number in range(20):
            prefix, offsets = b"%d/" % number, dice.choice([[0], [2], [0, 1], [-11, 0, 9]])
            step = timedelta(seconds=dice.choice([0.5, 900]))
            texts = [spelled(dice, NOON + n * step, offsets) for n in dice.sample(range(12), 8)]
            await store(client, {f"{number}/{n}": {"g": n % 2, "at": each} for n, each in enumerate(texts)})
            as_text = {g: max(texts[g::2]) for g in (0, 1)}
            is_right = as_text == {g: max(texts[g::2], key=datetime.fromisoformat) for g in (0, 1)}
            has_total = max(texts) == max(texts, key=datetime.fromisoformat)
            assert await maxima_as_text(cluster, prefix, as_text=True) == as_text
            for metadata, passes in (((), is_right), (OLD_CLIENT, is_right and has_total)):
                outcomes[passes] += 1
                if passes:
                    assert await maxima_as_text(cluster, prefix, metadata) == as_text
                else:
                    with pytest.raises(grpc.RpcError, match="wrong order as text"):
                        await maxima_as_text(cluster, prefix, metadata)
    assert min(outcomes.values()) > 5


@virtual_time
async def test_more_groups_than_fit_into_a_token_are_merged_as_text_only_in_one_spelling():
    records = {f"r/{n}": {"g": n, "at": (NOON + timedelta(seconds=n / 2)).isoformat()} for n in range(100)}
    async with one_node(page_counted_max=10) as (cluster, client):
        await store(client, records)
        assert await maxima_as_text(cluster, b"r/") == {each["g"]: each["at"] for each in records.values()}
        await store(client, {"r/x": {"g": 0, "at": "2026-03-01T13:00:00+09:00"}})
        with pytest.raises(grpc.RpcError, match="spelled differently"):
            await maxima_as_text(cluster, b"r/")
        found = await client.query(prefix="r/", allow_scan=True).aggregate(EXTREMES, group_by="g")
        assert found.groups[0]["last"] == records["r/0"]["at"]


@dataclass
class Line:
    at: str


@virtual_time
async def test_a_string_of_a_model_is_text():
    async with client_of() as client:
        await store(client, MIXED)
        lines = client.collection(Line, prefix="r/")
        assert (await lines.query(order_by="-at").first()).key == b"early"
        assert (await lines.query(allow_scan=True).aggregate(EXTREMES))["last"] == MIXED["r/early"]["at"]
