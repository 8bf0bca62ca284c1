"""A gateway joins the equalities of plain callers, and each keeps its own rights, limits and deadline."""

import asyncio
from dataclasses import replace

import pytest
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InvalidRequest, Overloaded, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.selections import require_select
from ringhold.core.wire.filtered import with_plain_match
from ringhold.node.server.distributed_storage_engine import SimpleService
from ringhold.ring.access import Permissions, Right

READER = Permissions("u", {Right.READ: (b"",)})
VALUES = [b"%d" % number for number in range(8)]


async def asker(cluster):
    await cluster.store(*(set_request(b"k%d" % at, b"v", {"n": VALUES[at % 7]}) for at in range(21)))
    gateway = cluster.nodes["a"].gateway

    def ask(value, user=READER, **options):
        request = kv_pb2.GetByIndexRequest(index="n", equals=value, with_records=True, **options)
        return gateway.get_by_index(request, cluster.deadline, user)

    return gateway, ask, [await ask(value) for value in VALUES]


@virtual_time
async def test_plain_callers_get_the_same_responses():
    """The first is not delayed."""
    async with small_cluster() as cluster:
        gateway, ask, alone = await asker(cluster)
        assert (await asyncio.gather(*map(ask, VALUES)), gateway.coalescer.coalesced) == (alone, 7)


@virtual_time
async def test_the_original_service_is_coalesced():
    """Each call gets the keys of its own value."""
    async with small_cluster() as cluster:
        gateway, _, alone = await asker(cluster)

        async def keys_of(value):
            request = engine_pb2.GetByIndexRequest(index="n", value=value)
            return (await SimpleService(gateway).get_by_index(request, cluster.deadline)).keys

        await keys_of(b"0")
        assert await asyncio.gather(*map(keys_of, VALUES)) == [[it.key for it in each.matches] for each in alone]
        assert gateway.coalescer.coalesced == 7


@virtual_time
async def test_users_who_may_read_some_keys_are_coalesced_with_their_own_permissions():
    """The responses are those of asking alone, which reveal neither other keys nor their number."""
    async with small_cluster() as cluster:
        gateway, ask, _ = await asker(cluster)
        users = [Permissions("u", {Right.READ: prefixes}) for prefixes in ((b"k1",), (b"k2", b"k7"))]
        calls = [(value, user) for value in VALUES for user in users]
        alone = [await ask(*each) for each in calls]
        assert [[it.key for it in each.matches] for each in alone[:2]] == [[b"k14"], [b"k7"]]
        assert await asyncio.gather(*(ask(*each) for each in calls)) == alone
        assert gateway.coalescer.coalesced == 14


@pytest.mark.parametrize("key", [b"k", b"k\x00"])
@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_a_key_that_equals_the_readable_prefix_is_found_after_a_pause(key, descending):
    """A leader that has examined enough stops at the start of the next value's range, which must be no match."""
    async with small_cluster("a", limits=Limits(page_counted_max=1)) as cluster:
        await cluster.store(set_request(key + b"1", b"v", {"n": b"a"}), set_request(key, b"v", {"n": b"b"}))
        select = {"fields": [{"any_of": {"values": [{"value": b"a"}, {"value": b"b"}]}}]}
        request = kv_pb2.GetByIndexRequest(index="n", select=select, descending=descending)
        user = Permissions("u", {Right.READ: (key,)})
        page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline, user)
        assert ({it.key for it in page.matches}, page.next_page_token) == ({key, key + b"1"}, b"")


@virtual_time
async def test_a_user_that_has_just_lost_a_right_joins_nobody():
    """Its earlier requests still run."""
    async with small_cluster() as cluster:
        _, ask, _ = await asker(cluster)
        *_, last = await asyncio.gather(*map(ask, VALUES), ask(b"0", Permissions("u", {Right.READ: (b"k1",)})))
        assert [each.key for each in last.matches] == [b"k14"]


@virtual_time
async def test_a_client_with_a_rate_limit_is_not_asked_to_join():
    """Its requests would count as one."""
    async with small_cluster() as cluster:
        _, ask, _ = await asker(cluster)
        assert (await ask(b"0", stored_format=1)).join_offer
        assert not (await ask(b"0", replace(READER, requests_per_s_max=9), stored_format=1)).join_offer


@virtual_time
async def test_an_invalid_value_fails_only_its_own_request():
    """It fails the joined one."""
    async with small_cluster(limits=Limits(index_value_bytes_max=8)) as cluster:
        _, ask, alone = await asker(cluster)
        *others, last = await asyncio.gather(*map(ask, [*VALUES, b"x" * 9]), return_exceptions=True)
        assert (others, type(last)) == (alone, InvalidRequest)


@pytest.mark.long
@virtual_time
async def test_a_member_that_has_lost_its_patience_still_gets_the_answer_of_its_party():
    """The rest of its time is too short to ask again."""
    async with small_cluster() as cluster:
        gateway, ask, alone = await asker(cluster)
        answer, latency_s = gateway._index_pages.page, 0.7 * (cluster.deadline - cluster.clock.now())

        async def slowly(request, deadline, user, weight):
            await cluster.clock.sleep(min(latency_s, deadline - cluster.clock.now()))
            if cluster.clock.now() > deadline - 0.001:
                raise error_for("INCOMPLETE", "no answer in time")
            return await answer(request, deadline, user, weight)

        gateway._index_pages.page = slowly
        assert await asyncio.gather(*map(ask, VALUES), return_exceptions=True) == alone


@virtual_time
async def test_members_dont_ask_alone_after_a_refusal():
    """That would multiply the load (P13)."""
    async with small_cluster() as cluster:
        _, ask, _ = await asker(cluster)
        asked = []

        async def refuse(*arguments):
            asked.append(arguments)
            raise error_for("OVERLOADED", "busy")

        cluster.nodes["a"].local_queries.query = refuse
        outcomes = await asyncio.gather(*map(ask, VALUES), return_exceptions=True)
        assert (set(map(type, outcomes)), len(asked)) == ({Overloaded}, 2)


@pytest.mark.parametrize(
    "options",
    [{"fields": ["a"]}, {"hash_tag": b"t"}, {"count_by_value": True}, {"explain": True}, {"filter": '{"a": 1}'}],
)
@virtual_time
async def test_options_need_no_select(options):
    """A plain match gives what the same one in `select` does, alone and beside lookups of its shape."""
    async with small_cluster() as cluster:
        keys = [b"%s%d" % (tag, at) for tag in (b"{t}", b"{u}") for at in range(4)]
        values = [b'{"a":%d,"b":0}' % (at % 4 // 2) for at in range(8)]
        await cluster.store(*(set_request(keys[at], values[at], {"n": VALUES[at % 2]}) for at in range(8)))

        async def ask(value, prepare):
            request = kv_pb2.GetByIndexRequest(index="n", equals=value, with_records=True, **options)
            prepare(request)
            page = await cluster.nodes["a"].gateway.get_by_index(with_plain_match(request), cluster.deadline, READER)
            return list(page.matches), list(page.value_counts), page.HasField("explanation")

        selected = [await ask(value, require_select) for value in VALUES[:2]]
        assert all(matches or counts for matches, counts, _ in selected)
        for _ in range(2):
            assert await asyncio.gather(*(ask(value, lambda _: None) for value in VALUES[:2] * 2)) == selected * 2
