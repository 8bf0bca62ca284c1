"""Concurrent equalities share a request, and each gets what it would have got alone (P4)."""

import asyncio
import json
from contextlib import asynccontextmanager
from datetime import date
from uuid import UUID

import pytest
from model.cluster import ModelCluster, World
from pydantic import BaseModel
from support.virtual_time import pass_time, virtual_time

from ringhold import Index, RingholdError, Set
from ringhold.api.client._core import calls, page_calls
from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import coalescing
from ringhold.node.requests.query.execution.scatter_gather import ScatterGather

pytestmark = pytest.mark.long

TEXTS = ["a", "A", "ab", "", "5", "5.0", "é\u2028\x7f", "2026-01-01", "nobody"]
VALUES = [*TEXTS, "a\0", 'q"', 5, 0, -1, 1, 77]


@asynccontextmanager
async def shop(fields=("v",), nodes=3, **config):
    cluster = ModelCluster(World(1, nodes, has_slow_disks=False, limits={}, constants={}, client=config))
    with cluster.installed():
        await cluster.start()
        async with cluster.client() as client:
            await client.create_index("v", prefix="k", fields=list(fields))
            stored = enumerate([each for each in (*VALUES, True) if each not in ("nobody", 77)] * 3)
            await client.batch(Set(f"k{at}", json.dumps({"v": value, "n": -at})) for at, value in stored)
            yield cluster, client
    assert not cluster.failures


def find(client, value, **options):
    return client.find("v", value, **options)


def query(client, value, **options):
    return client.query({"v": value}, prefix="k", **options)


async def outcome(results):
    try:
        found = [await anext(results, None)]
        token = results.next_page_token
        return found + [each async for each in results], token, results.examined
    except RingholdError as error:
        return error.reason


def pages_read(cluster):
    pages = [each.node.gateway.routes.pages for each in cluster._machines.values()]
    return sum(each["all_partitions"] + each["share"] / 3 for each in pages)


async def pages_when_together(cluster, ask, values):
    """Checks that the outcomes are those of asking one after the other."""
    alone = [await outcome(ask(value)) for value in values]
    before = pages_read(cluster)
    assert await asyncio.gather(*(outcome(ask(value)) for value in values * 4)) == alone * 4
    return (pages_read(cluster) - before) / (4 * len(values))


@pytest.mark.parametrize("way", ["shares", "many leaders", "gateways"])
@virtual_time
async def test_each_member_gets_its_own_answer(way, monkeypatch):
    """Also its page token, and what was examined for it."""
    monkeypatch.setattr(page_calls, "LEADERS_MAX", 16 if way == "shares" else 2)
    async with shop(coalesce=way != "gateways") as (cluster, client):
        most = 0.7 if way == "gateways" else 0.3
        assert await pages_when_together(cluster, lambda value: find(client, value), VALUES) < most
        assert await pages_when_together(cluster, lambda value: query(client, value), VALUES) < most
        keys = {"with_records": False, "descending": True}
        assert await pages_when_together(cluster, lambda value: find(client, value, **keys), VALUES) < most


@pytest.mark.parametrize("fields", [("v",), ("v", "n")])
@virtual_time
async def test_strings_that_also_match_numbers_and_booleans_are_coalesced(fields):
    """Two spellings of one number both get its matches, as the original service needs."""
    async with shop(fields) as (cluster, _):
        gateway = next(iter(cluster._machines.values())).node.gateway

        async def ask(text):
            request = kv_pb2.GetByIndexRequest(index="v", equals=text, infer_types=True)
            return await gateway.get_by_index(request, gateway.router.clock.now() + 10)

        texts = [b"a", b"5", b"5.0", b"5e0", b"-1", b"true", b"77"]
        alone = [await ask(text) for text in texts]
        assert [len(each.matches) for each in alone] == [3, 6, 6, 3, 3, 3, 0]
        assert await asyncio.gather(*map(ask, texts)) == alone
        assert gateway.coalescer.coalesced == len(texts) - 1


class Order(BaseModel):
    __indexes__ = tuple(Index(name, name) for name in ("city", "number", "customer"))
    city: str
    number: int
    customer: UUID


@pytest.mark.ci_variants("True")
@pytest.mark.parametrize("coalesce", [True, False])
@virtual_time
async def test_a_collection_joins_strings_integers_and_uuids(coalesce):
    """Each also finds the other spellings of its value."""
    values = {
        "city": ["a", "A", "}", "5"],
        "number": [0, -1, 2**63 - 2, 2**63 - 1],
        "customer": [UUID(int=0xABC + each) for each in range(4)],
    }
    async with shop(coalesce=coalesce, ask_leaders=coalesce) as (cluster, client):
        orders = client.collection(Order, prefix="o", require_separator=False)
        await orders.ensure_indexes()
        for at, (city, number, customer) in enumerate(zip(*values.values(), strict=True)):
            await orders.set(f"{at}", Order(city=city, number=number, customer=customer))
            respelled = {"city": city, "number": str(number), "customer": str(customer).upper()}
            await client.set(f"o{at}-", json.dumps(respelled))
        for field, some in values.items():
            filters = [{field: each} for each in some]
            assert len([each async for each in orders.query(filters[-1])]) == 2
            assert await pages_when_together(cluster, orders.query, filters * 2) < (0.3 if coalesce else 0.7)


async def queries_per_request(cluster, client, latency_s):
    """Of 64 callers that have begun at different times, and ask again at once. All requests must be for shares."""
    send_all, requests, answers = client._sender.connections.send_all, [], []

    async def slowly(sends):
        requests.append(len(sends))
        await pass_time(latency_s)
        return await send_all(sends)

    async def call(number):
        await pass_time(number * latency_s / 64)
        while len(answers) < 640:
            answers.append([each async for each in find(client, f"nobody {number}")])

    def through_gateways():
        return sum(each.node.gateway.routes.pages["all_partitions"] for each in cluster._machines.values())

    before = through_gateways()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(client._sender.connections, "send_all", slowly)
        await asyncio.gather(*map(call, range(64)))
    assert through_gateways() == before
    assert min(requests) > 3
    return len(answers) / len(requests)


@pytest.mark.exhaustive
@virtual_time
async def test_many_callers_share_few_requests_however_slow_nine_nodes_are(monkeypatch):
    """Each request costs every leader, so only large ones gain from more nodes."""
    async with shop(nodes=9) as (cluster, client):
        await outcome(find(client, "a"))
        sizes = [await queries_per_request(cluster, client, latency_s) for latency_s in (0.01, 0.2)]
        monkeypatch.setattr(coalescing, "CROWDED_COLLECTING_S_MAX", 0.0)
        without = await queries_per_request(cluster, client, 0.2)
    assert min(sizes) > 20
    assert without < 10


@virtual_time
async def test_steady_lookups_are_not_refused_while_larger_requests_would_keep_up(monkeypatch):
    """The nodes answer about two requests a second, as small ones do during a restart."""
    async with shop() as (_, client):
        expected = await outcome(find(client, "a"))
        send_all = client._sender.connections.send_all
        processor = asyncio.Lock()

        async def slowly(sends):
            async with processor:
                await pass_time(0.45)
            return await send_all(sends)

        async def call(after_s):
            await pass_time(after_s)
            return await outcome(find(client, "a", timeout=10))

        monkeypatch.setattr(client._sender.connections, "send_all", slowly)
        assert await asyncio.gather(*(call(number / 25) for number in range(400))) == [expected] * 400


@virtual_time
async def test_a_gateway_spends_no_short_timeout_on_collecting_for_another_caller(monkeypatch):
    """An answer takes half of that timeout, and two requests are in flight. A client joins only equal timeouts."""
    async with shop(nodes=1) as (_, client):
        expected = await outcome(find(client, "a"))
        gather = ScatterGather.gather

        async def slowly(*arguments):
            await pass_time(0.2)
            return await gather(*arguments)

        async def call(after_s, timeout):
            await pass_time(after_s)
            return await outcome(find(client, "a", timeout=timeout))

        monkeypatch.setattr(ScatterGather, "gather", slowly)
        assert await asyncio.gather(call(0, 7), call(0.005, 8), call(0.04, 9), call(0.05, 0.39)) == [expected] * 4


@pytest.mark.parametrize("fields", [("v", "n"), ("v:caseless",)])
@virtual_time
async def test_an_index_may_have_further_fields_or_a_conversion(fields):
    """The client can't tell whose matches those of a converted value are."""
    async with shop(fields) as (cluster, client):
        pages = await pages_when_together(cluster, lambda value: find(client, value), TEXTS)
        assert (pages < 0.3) == (len(fields) > 1)
        await pages_when_together(cluster, lambda value: query(client, value), TEXTS)


@virtual_time
async def test_a_value_that_is_refused_alone_is_refused_among_others():
    """A request for any of these values would be valid."""
    async with shop() as (cluster, client):
        assert await outcome(find(client, date.min)) == "QUERY_INVALID"
        await pages_when_together(cluster, lambda value: find(client, value), [*TEXTS, date.min])


async def make_caseless(client):
    await client.drop_index("v")
    await client.create_index("v", prefix="k", fields=["v:caseless"])


SURPRISES = {
    "an array": lambda client: client.set("k-", '{"v": ["A", "ab", 0, 1]}'),
    "another spelling": lambda client: client.set("k-", '{"v": 1.0}'),
    "more than the page size": lambda client: client.batch(Set(f"k-{at}", '{"v": "ab"}') for at in range(20)),
    "more than all pages": lambda client: client.batch(Set(f"k-{at}", '{"v": "A"}') for at in range(300)),
    "another definition": make_caseless,
    "no index": lambda client: client.drop_index("v", wait=True),
}


@pytest.mark.ci_variants("an array", "another spelling")
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("surprise", SURPRISES)
@virtual_time
async def test_members_ask_alone_if_the_response_cant_be_divided(surprise):
    """The earlier answers have promised that it could."""
    async with shop() as (_, client):
        asks = [(ask, value) for ask in (find, query) for value in VALUES]
        for ask, value in asks:
            await outcome(ask(client, value, page_size=20))
        await SURPRISES[surprise](client)
        together = await asyncio.gather(*(outcome(ask(client, value, page_size=20)) for ask, value in asks))
        assert together == [await outcome(ask(client, value, page_size=20)) for ask, value in asks]


@virtual_time
async def test_the_others_go_on_if_the_first_member_is_cancelled():
    """Before it has sent the request, or after."""
    async with shop() as (_, client):
        alone, now = [await outcome(find(client, value)) for value in TEXTS], asyncio.get_running_loop().time
        for iterations in range(1, 6):
            began_at, tasks = now(), [asyncio.ensure_future(outcome(find(client, value))) for value in TEXTS]
            for _ in range(iterations):
                await asyncio.sleep(0)
            for task in tasks[:2]:
                task.cancel()
            assert await asyncio.gather(*tasks[2:]) == alone[2:]
            assert now() - began_at < 1


@virtual_time
async def test_a_member_that_has_lost_its_patience_still_gets_the_answer_of_its_party():
    """The rest of its time is too short to ask again."""
    async with shop(ask_leaders=False) as (_, client):
        alone, send = (
            [await outcome(find(client, value, timeout=1)) for value in TEXTS],
            client._sender.connections.send,
        )

        async def from_afar(request):
            await pass_time(min(0.7, request.timeout_s))
            return await send(request) if request.timeout_s > 0.7 else calls.AttemptFailed(error_for("NO_ANSWER", ""))

        client._sender.connections.send = from_afar
        assert await asyncio.gather(*(outcome(find(client, value, timeout=1)) for value in TEXTS)) == alone


@pytest.mark.ci_variants("True")
@pytest.mark.parametrize("coalesce", [True, False])
@virtual_time
async def test_values_are_looked_up_by_their_claims_once_their_index_is_unique(coalesce):
    """All partitions can miss a value that moves (P19), so a response for several values is not divided."""
    async with shop(["n"], coalesce=coalesce) as (cluster, client):
        asks = [lambda at: find(client, -at), lambda at: client.query({"n": -at}, prefix="k")]
        before = [await outcome(ask(at)) for ask in asks for at in range(12)]
        await client.drop_index("v")
        await client.create_index("v", prefix="k", fields=["n"], unique=True)
        after = await asyncio.gather(*(outcome(ask(at)) for ask in asks for at in range(12)))
        assert [found for found, *_ in after] == [found for found, *_ in before]
        assert sum(each.node.gateway.routes.pages["claim"] for each in cluster._machines.values()) == len(after)


async def check_that_writes_are_found():
    async with shop() as (_, client):
        await outcome(find(client, "a"))
        send_all = client._sender.connections.send_all

        async def with_late_responses(sends):
            events = await send_all(sends)
            await pass_time(0.5)
            return events

        client._sender.connections.send_all = with_late_responses
        earlier = asyncio.gather(*(outcome(find(client, "a")) for _ in range(4)))
        await pass_time(0.1)
        await client.set("k-", '{"v": "a"}')
        keys = [each.key async for each in find(client, "a")]
        await earlier
    assert b"k-" in keys


@virtual_time
async def test_a_member_sees_what_was_written_before_its_call():
    """A request for the same value is still in flight."""
    await check_that_writes_are_found()


@virtual_time
async def test_that_check_fails_if_a_member_joins_a_request_in_flight(monkeypatch):
    """The planted bug leaves a party open."""

    def close(group):
        group._included = group.lookups
        group._state.in_flight.add(group)
        if len(group.lookups) == 1:
            group._state.collecting = None
        return group.lookups

    monkeypatch.setattr(coalescing.LookupGroup, "close", close)
    with pytest.raises(AssertionError, match="k-"):
        await check_that_writes_are_found()
