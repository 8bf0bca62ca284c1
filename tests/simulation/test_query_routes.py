"""A query gives the same records through a claim, one partition, or all partitions (P19)."""

import asyncio
import json
from contextlib import closing
from itertools import count, product
from random import Random

import pytest
from simulation.test_claim_audit import store_without_claims
from simulation.test_index_builds import group_of, settled, soon
from simulation.test_unique_builds import built, create, hold_second_pass, numbered, store
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold import AnyOf, Between, RingholdError
from ringhold.api.client._core.calls import CallContext
from ringhold.api.client._core.directed_pages import directing_key, observe_claims
from ringhold.api.client._core.wire import options_request, with_fields
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.core.language.indexes.selections import require_select
from ringhold.node.control.indexes import service
from ringhold.node.control.indexes.catalogs import Catalogs
from ringhold.node.control.indexes.claim_collector import ClaimCollector
from ringhold.node.requests.query.execution.scatter_gather import ScatterGather
from ringhold.node.requests.query.execution.unique_lookup import UniqueLookups
from ringhold.node.requests.transactions.claims import group_of_claim
from ringhold.node.requests.transactions.local_claims import LocalClaims
from ringhold.node.state.statemachine.catalog import load_copy
from ringhold.node.state.storage.keyspace import escape
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import SYSTEM_GROUP

pytestmark = pytest.mark.long


def claim_group(text, name="i"):
    return group_of_claim(escape(name.encode()) + escape(text.encode()), PARTITIONS)


def key_outside(*groups):
    return next(key for key in (b"key%d" % number for number in count()) if group_of(key) not in groups)


async def look_up(node, value, name="i"):
    """The route and the keys."""
    request = options_request(name, value, {})
    require_select(request)
    request.explain = True
    page = await node.gateway.get_by_index(request, soon(node))
    route = page.explanation.Route.Name(page.explanation.route).removeprefix("ROUTE_")
    return route, [match.key for match in page.matches]


async def declare(node, name, fields, *, unique=True):
    definition = {"name": name, "fields": fields, "unique": unique}
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))


async def outcome_of(node, request, user):
    try:
        response = await node.gateway.get_by_index(request, soon(node), user)
    except RingholdError as error:
        return error.reason, error.message
    for match in response.matches:
        match.record.ttl_ms = (match.record.ttl_ms + 59_999) // 60_000  # the two calls take time
    return response


async def never(*_):
    return None


UUID = "123e4567-e89b-12d3-a456-426614174000"
LOOKUPS = [
    ("i", "v1", {}),
    ("i", "with\0zero", {}),
    ("i", "", {}),
    ("i", 7, {}),
    ("i", "nobody's", {}),
    ("i", "deleted", {}),
    ("i", "expired", {}),
    ("i", "second of two", {}),
    ("i", "v1", {"where": {"plain": Between(0, 2)}}),
    ("i", "v1", {"where": {"plain": 5}}),
    ("i", "v1", {"where": {"unknown": 1}}),
    ("pair", ("v1", 1), {}),
    ("pair", ("v1", 2), {}),
    ("pair", ("with\0zero", None), {}),
    ("id", UUID.upper(), {}),
]
OTHER_QUERIES = [("pair", "v1", {}), ("i", AnyOf("v1", "v2"), {}), ("plain", 1, {}), ("i", "v1", {"hash_tag": "t"})]
OPTIONS = [
    {},
    {"with_records": True, "limit": 1, "descending": True},
    {"with_records": True, "stored_format": 1},
    {"count_only": True, "limit": 1_001},
    {"limit": 1_001},
]


@virtual_time
async def test_a_claim_gives_the_response_of_all_partitions(monkeypatch):
    """For each kind of value, option and user. Only a whole value of a unique index takes that route."""
    monkeypatch.setattr(ClaimCollector, "wake", lambda _: None)  # void claims stay, and none is locked
    async with cluster() as made:
        node = made.node(0)
        await declare(node, "pair", ["a", "b"])
        await declare(node, "id", ["id:uuid"])
        await declare(node, "plain", ["b"], unique=False)
        await built(node)
        await store(node, numbered(4), b=1)
        await store(node, {b"zero": "with\0zero", b"empty": "", b"two": ["first", "second of two"], b"gone": "deleted"})
        await store(node, {b"k-number": 7}, id=UUID)
        await store(node, {b"gone": None})
        brief = kv_pb2.SetRequest(key=b"brief", value=b'{"a": "expired"}', ttl_ms=100)
        await node.gateway.mutate(brief, soon(node))
        await pass_time(1)
        users = [None, Permissions("u", {Right.READ: (b"k",)}), Permissions("u", {Right.READ: (b"z", b"t")})]
        rng, found = Random(1), 0
        for query, options, user in product(LOOKUPS + OTHER_QUERIES, [*OPTIONS, None], users):
            if user and options and options.get("count_only"):
                continue  # counts need the right to read all keys
            request = options_request(*query) if options is not None else with_fields(options_request(*query), ["b"])
            request.MergeFrom(kv_pb2.GetByIndexRequest(**({"with_records": True} if options is None else options)))
            gateway = made.node(rng.randrange(3))
            before = gateway.gateway.routes.pages["claim"]
            routed = await outcome_of(gateway, request, user)
            is_by_claim = gateway.gateway.routes.pages["claim"] > before
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(UniqueLookups, "look_up", never)
                assert routed == await outcome_of(gateway, request, user), (query, options, user)
            assert is_by_claim == (query in LOOKUPS and not isinstance(routed, tuple)), (query, options, user)
            found += is_by_claim and len(routed.matches)
        assert found > 30

        await node.gateway.mutate(kv_pb2.SetRequest(key=b"ttl", value=b'{"a": "t"}', ttl_ms=90_000), soon(node))
        request = kv_pb2.GetByIndexRequest(index="i", equals=b"t", with_records=True)
        assert (await outcome_of(node, request, None)).matches[0].record.ttl_ms == 2


@virtual_time
async def test_a_client_finds_the_partition_of_a_claim():
    """It learns of the index from any response, and forgets it when a rebuild has made it an ordinary one."""
    async with cluster(1) as made:
        await declare(node := made.node(0), "pair", ["a", "b"])
        await built(node)
        context = CallContext(None, None, None)

        async def directed_to(name, value):
            request = options_request(name, value, {})
            request.stored_format = 1
            observe_claims(context, request, await node.gateway.get_by_index(request, soon(node)))
            key = directing_key(context, request)
            return key and group_of(key)

        asked = []
        find = node.requests.local_claims.find
        node.requests.local_claims.find = lambda group, *others: asked.append(group) or find(group, *others)
        for rebuilt in ({"name": "i"}, {"name": "i", "unique": False}):
            for number in range(8):
                assert await directed_to("i", f"a\0{number}") == asked.pop()
                assert await directed_to("pair", (number, None)) == asked.pop()
            await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(**rebuilt), soon(node))
            await pass_time(5)
        assert [await directed_to("i", "a"), await directed_to("pair", 1)] == [None, None]


@virtual_time
async def test_no_route_takes_the_stored_name_of_a_rebuilt_index_in_a_condition():
    """The record has an entry under that name, which no query may see."""
    async with cluster(1) as made:
        await declare(node := made.node(0), "plain", ["a"], unique=False)
        await built(node)
        await store(node, {b"k": "x"})
        await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(name="plain"), soon(node))
        await pass_time(5)
        assert await look_up(node, "x") == ("CLAIM", [b"k"])
        with closing(node.groups.view()) as view:
            (stored,) = load_copy(view, claim_group("x")).outline.declared.keys() - {"i"}
        reason, _ = await outcome_of(node, options_request("i", "x", {"where": {stored: "x"}}), None)
        assert reason == "INDEX_NOT_READY"


async def hand_over(node, source, target, text):
    sets = [(source, None), (target, text)]
    then = [{"set": {"key": key, "value": json.dumps({"a": a}).encode()}} for key, a in sets]
    await node.gateway.transact(kv_pb2.TransactRequest(then=then), soon(node))


@virtual_time
async def test_a_value_that_moves_away_and_back_during_a_lookup_is_found(monkeypatch):
    """The claim names the same record before and after, and that record lacked the value when it was read."""
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"{p}1": "x"})
        read_records, moves = LocalClaims._read_records, [(b"{p}2", b"{p}1"), (b"{p}1", b"{p}2")]

        async def read_between_moves(*arguments):
            if not moves:
                return await read_records(*arguments)
            await hand_over(node, *moves.pop(), "x")
            holder = await read_records(*arguments)
            await hand_over(node, *moves.pop(), "x")
            await pass_time(0.1)
            return holder

        await pass_time(0.1)
        monkeypatch.setattr(LocalClaims, "_read_records", read_between_moves)
        assert await look_up(node, "x") == ("CLAIM", [b"{p}1"])


@virtual_time
async def test_a_value_that_moves_between_partitions_has_one_record_in_each_lookup():
    """A lookup waits for the lock of the claim. All partitions could show both records, or neither."""
    async with cluster() as made:
        await built(node := made.node(0))
        first = key_outside(claim_group("x"))
        second = key_outside(claim_group("x"), group_of(first))
        await store(node, {first: "x"})
        answers = []
        for source, target in [(first, second), (second, first)] * 3:
            moving = asyncio.ensure_future(hand_over(made.node(1), source, target, "x"))
            while not moving.done():
                answers.append(await look_up(node, "x"))
                await pass_time(0.001)
            await moving
        assert {(route, *keys) for route, keys in answers} == {("CLAIM", first), ("CLAIM", second)}


@virtual_time
async def test_a_lookup_fails_while_another_partition_builds_the_index(monkeypatch):
    """The partition of the claim is ready, and has no claim of the value yet."""
    async with cluster() as made:
        await store(node := made.node(0), {(key := key_outside(claim_group("x"))): "x"})
        held = hold_second_pass(monkeypatch, group_of(key))
        await create(node)
        await pass_time(3)
        assert not node.groups.state_machine(claim_group("x")).state.has_unfinished_index
        for _ in range(2):  # the first lookup has taught the gateway the definition
            with pytest.raises(RingholdError, match="is BUILDING"):
                await look_up(node, "x")
        held.clear()
        await settled(node)
        assert await look_up(node, "x") == ("CLAIM", [key])


@virtual_time
async def test_an_index_is_not_complete_if_its_partitions_were_ready_in_different_builds(monkeypatch):
    """One answers that it is ready. The build fails and begins again, and only then do the others answer."""
    async with cluster(1) as made:
        early = group_of(key := key_outside(claim_group("x")))
        late = group_of(twin := key_outside(claim_group("x"), early))
        await store(node := made.node(0), {twin: "twin", b"{%b}2" % twin: "twin"})
        held, gather = hold_second_pass(monkeypatch, late), ScatterGather.gather

        async def gather_across_builds(scatter_gather, groups, spec, request, _deadline):
            monkeypatch.setattr(ScatterGather, "gather", gather)
            await gather(scatter_gather, [early], spec, request, soon(node))
            held.clear()
            await settled(node)
            await store(node, {twin: None, key: "x"})  # a failed index claims nothing
            held.add(early)
            await create(node)
            await pass_time(3)
            return await gather(scatter_gather, [each for each in groups if each != early], spec, request, soon(node))

        await create(node)
        await pass_time(3)
        with pytest.raises(RingholdError, match="is BUILDING"):
            await look_up(node, "x")  # it teaches the gateway the definition
        monkeypatch.setattr(ScatterGather, "gather", gather_across_builds)
        for _ in range(2):
            with pytest.raises(RingholdError, match="is BUILDING"):
                await look_up(node, "x")
        held.clear()
        await settled(node)
        assert await look_up(node, "x") == ("CLAIM", [key])


@pytest.mark.exhaustive
@virtual_time
async def test_a_lookup_finds_a_record_whose_partition_has_switched_to_a_successor(monkeypatch):
    """The partition of the old claim has not heard of the switch, and gets no claim of the new value."""
    async with cluster() as made:
        await built(node := made.node(0))
        assert await look_up(node, "x") == ("CLAIM", [])
        offer, behind = Catalogs.offer, claim_group("x")

        async def offer_to_others(catalogs, groups, catalog, *others):
            if any(each.is_dropped for each in catalog.entries) and SYSTEM_GROUP not in groups:
                await offer(catalogs, [each for each in groups if each != behind], catalog, *others)
                raise RingholdError("NO_QUORUM", "one partition is not reached")
            return await offer(catalogs, groups, catalog, *others)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Catalogs, "offer", offer_to_others)
            await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(name="i"), soon(node))
            await pass_time(4)
            await store(node, {(key := key_outside(behind)): "x"})
            assert await look_up(node, "x") == ("CLAIM", [key])
        await pass_time(10)
        assert await look_up(node, "x") == ("CLAIM", [key])


@pytest.mark.exhaustive
@pytest.mark.parametrize("cause", ["level 2", "recovery"])
@virtual_time
async def test_an_index_that_may_lack_claims_is_asked_in_all_partitions_until_its_rebuild(cause):
    """One that was made before level 3, or in the cluster from which `ringhold recover` has made this one."""
    async with cluster() as made:
        node, vouch = made.node(0), service.IndexService._vouch_for_claims

        def vouch_in_earlier_cluster(indexes, entry):
            vouch(indexes, entry)
            entry.claims_cluster_id += " before its recovery"

        with pytest.MonkeyPatch.context() as patch:
            if cause == "level 2":
                patch.setattr(service.IndexService, "_vouch_for_claims", lambda *_: None)
            else:
                patch.setattr(service.IndexService, "_vouch_for_claims", vouch_in_earlier_cluster)
            await built(node)
        await store_without_claims(node, {b"one": "x", b"twin": "x"})
        assert await look_up(node, "x") == ("ALL_PARTITIONS", [b"one", b"twin"])
        await store(node, {b"twin": None})
        await node.indexes.rebuild(indexes_pb2.RebuildIndexRequest(name="i"), soon(node))
        await pass_time(10)
        assert await look_up(node, "x") == ("CLAIM", [b"one"])


@virtual_time
async def test_a_lookup_outlasts_the_leader_of_its_claim():
    """It waits for the next one."""
    async with cluster() as made:
        await built(made.node(0))
        await store(made.node(0), {b"k": "x"})
        leader = next(number for number in range(3) if claim_group("x") in made.led_by(number))
        node = made.node((leader + 1) % 3)
        await pass_time(0.1)
        assert await look_up(node, "x") == ("CLAIM", [b"k"])
        made.machines[leader].crash(0.0, silently=True)
        assert await look_up(node, "x") == ("CLAIM", [b"k"])


@virtual_time
async def test_a_scan_of_a_hash_tag_asks_one_partition():
    """Keys that only begin like the tag are elsewhere."""
    async with cluster() as made:
        keys = sorted([b"o/{a}", b"o/{a}1", b"o/{a}2{b}", b"o/{ab}1", b"o/{a", b"o/{b}1", b"o/{}{a}1", b"o/{}{a}2"])
        await store(node := made.node(0), dict.fromkeys(keys, 1))
        for selection, is_tagged in [
            ({"prefix": b"o/{a}"}, True),
            ({"prefix": b"o/{a}2{b}"}, True),
            ({"range": {"start": b"o/{a}", "end": b"o/{a~"}}, True),
            ({"range": {"start": b"o/{a}", "end": b"o/{b}2"}}, False),
            ({"range": {"start": b"o/{a}"}}, False),
            ({"prefix": b"o/{a"}, False),
            ({"prefix": b"o/{}{a}"}, False),
        ]:
            request = kv_pb2.ScanRequest(**selection)
            start, end = request.range.start, request.range.end or b"\xff"
            wanted = [key for key in keys if key.startswith(request.prefix) and start <= key < end]
            for node in map(made.node, range(3)):
                gateway = node.gateway
                before = gateway.routes.pages["one_partition"]
                assert [each.key for each in (await gateway.scan(request, soon(node))).records] == wanted
                counted = await gateway.scan(kv_pb2.ScanRequest(**selection, count_only=True), soon(node))
                assert (counted.count, gateway.routes.pages["one_partition"] - before) == (len(wanted), 2 * is_tagged)
