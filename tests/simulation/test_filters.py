"""Filters on simulated nodes: where they meet deletes, rights, tokens, routes and feature levels."""

import asyncio
import json
from copy import copy

import msgspec
import pytest
from simulation.test_index_builds import soon
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster, put, value_of
from support.virtual_time import pass_time, virtual_time

from ringhold import InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire import page_token
from ringhold.core.wire.filtered import set_filter, with_plain_match
from ringhold.node.requests.gateway.bulk.key_pages import PendingKeys
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long

OPEN = '{"state":"open"}'
WHOLE = {"index": "i", "select": {}}


def deletion(node, kind, wanted=OPEN):
    """A request that deletes all matches, and what sends it."""
    if kind == "range":
        return kv_pb2.DeleteRangeRequest(prefix=b"", filter=wanted), node.gateway.delete_range
    request = kv_pb2.DeleteMatchesRequest(query={**WHOLE, "filter": wanted}, whole_index=True)
    return request, node.gateway.delete_matches


async def finish(node, request, send):
    count = 0
    while True:
        page = await send(request, soon(node))
        count += page.count
        request.page_token = page.next_page_token
        if not request.page_token:
            return count


async def keys_on(node):
    page = await node.gateway.scan(kv_pb2.ScanRequest(prefix=b"", keys_only=True), soon(node))
    return [record.key for record in page.records]


@pytest.mark.parametrize("kind", ["range", "matches"])
@virtual_time
async def test_a_deletion_tests_each_record_again_and_a_repeated_page_deletes_nothing_more(kind):
    async with cluster() as made:
        await built(node := made.node(0), unique=False)
        await store(node, dict.fromkeys([b"changed", b"closed", b"same"], "x"), state="open")
        await store(node, {b"other": "x"}, state="paid")
        request, send = deletion(node, kind)
        request.page_token = (await send(request, soon(node))).next_page_token
        await store(node, {b"changed": "y"}, state="open")
        await store(node, {b"closed": "x"}, state="paid")
        repeated = copy(request)
        assert await finish(node, request, send) == 2
        await store(node, {b"closed": "x", b"same": "x"}, state="open")
        assert (await deletion(made.node(1), kind)[1](repeated, soon(made.node(1)))).count == 2
        assert await keys_on(node) == [b"closed", b"other", b"same"]


@virtual_time
async def test_a_record_that_has_lost_its_explicit_entry_is_kept_although_its_value_matches():
    async with cluster(1) as made:
        node = made.node(0)
        entry = kv_pb2.SetRequest(key=b"k", value=OPEN.encode(), indexes=[{"name": "i", "value": b"v"}])
        await node.gateway.mutate(entry, soon(node))
        request, send = deletion(node, "matches")
        request.page_token = (await send(request, soon(node))).next_page_token
        await put(node, b"k", OPEN.encode())
        assert await finish(node, request, send) == 0
        assert await keys_on(node) == [b"k"]


@virtual_time
async def test_a_record_that_changes_all_the_time_is_deleted():
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"hot": 0}, state="open")

        async def count_up(gateway_node):
            while True:
                patch = kv_pb2.PatchRequest(key=b"hot", add={"a": "1"})
                await gateway_node.gateway.mutate(patch, soon(gateway_node))

        writers = asyncio.gather(*(count_up(made.node(number)) for number in range(3)), return_exceptions=True)
        await pass_time(0.05)
        assert json.loads(await value_of(node, b"hot"))["a"] > 3
        assert await finish(node, *deletion(node, "range")) == 1
        assert {error.reason for error in await writers} == {"KEY_NOT_FOUND"}


@pytest.mark.parametrize("is_disk_full", [False, True])
@virtual_time
async def test_records_that_are_too_large_for_one_command_are_deleted_one_by_one(is_disk_full):
    async with cluster(1) as made:
        node = made.node(0)
        for number in range(10):
            await store(node, {b"{one}%d" % number: "x" * 1_000_000}, state="paid" if number == 9 else "open")
        node.replication.set_disk_full(is_disk_full)
        request, send = deletion(node, "range")
        request.page_token = (await send(request, soon(node))).next_page_token
        repeated = copy(request)
        assert await finish(node, request, send) == 9
        assert (await send(repeated, soon(node))).count == 9
        assert await keys_on(node) == [b"{one}9"]


@virtual_time
async def test_a_full_disk_takes_a_delete_whose_filter_was_tested_on_a_pending_patch():
    async with cluster(1) as made:
        node = made.node(0)
        await store(node, {b"k": 0}, state="open")
        request, send = deletion(node, "range")
        request.page_token = (await send(request, soon(node))).next_page_token

        async def delete_on_full_disk():
            node.replication.set_disk_full(True)
            return await finish(node, request, send)

        patching = node.gateway.mutate(kv_pb2.PatchRequest(key=b"k", add={"a": "1"}), soon(node))
        patched, count = await asyncio.gather(patching, delete_on_full_disk())
        assert (patched.version, count) == (2, 1)


@virtual_time
async def test_a_token_fits_only_its_filter_and_deletes_only_in_its_range():
    async with cluster(1) as made:
        await built(node := made.node(0), unique=False)
        await store(node, dict.fromkeys([b"a/1", b"a/2", b"b/1"], "x"), state="open")
        for request, send in (
            (kv_pb2.ScanRequest(prefix=b"a/", limit=1, filter=OPEN), node.gateway.scan),
            (kv_pb2.GetByIndexRequest(**WHOLE, limit=1, filter=OPEN), node.gateway.get_by_index),
            (kv_pb2.DeleteRangeRequest(prefix=b"a/", filter=OPEN), node.gateway.delete_range),
        ):
            request.page_token = token = (await send(request, soon(node))).next_page_token
            for request.filter in ("", '{"state":"paid"}'):
                with pytest.raises(InvalidRequest, match="another query"):
                    await send(request, soon(node))
        request.filter = '{ "state": "open" }'
        checksum = token[1 : page_token.HEADER_BYTES]
        pending = msgspec.msgpack.decode(page_token.decode_position(token, checksum), type=PendingKeys)
        pending.keys[0] = pending.keys[0][0], b"b/1"
        request.page_token = page_token.encode(msgspec.msgpack.encode(pending), checksum)
        with pytest.raises(InvalidRequest, match="may not delete"):
            await send(request, soon(node))
        request.page_token = token
        assert await finish(node, request, send) == 2


@virtual_time
async def test_a_lookup_through_a_claim_and_a_stale_page_have_the_filter():
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"1": "ann"}, state="open")
        await store(node, {b"2": "bob"}, state="paid")
        await pass_time(1)
        for name, keys in ((b"ann", [b"1"]), (b"bob", [])):
            select = {"fields": [{"any_of": {"values": [{"value": name}]}}]}
            for consistency, route in (("LINEARIZABLE", "CLAIM"), ("STALE", "ALL_PARTITIONS")):
                request = kv_pb2.GetByIndexRequest(
                    index="i", select=select, filter=OPEN, explain=True, consistency=f"CONSISTENCY_{consistency}"
                )
                page = await node.gateway.get_by_index(request, soon(node))
                assert [match.key for match in page.matches] == keys
                assert page.explanation.Route.Name(page.explanation.route) == f"ROUTE_{route}"
                request.count_only = True
                assert (await node.gateway.get_by_index(request, soon(node))).count == len(keys)


@virtual_time
async def test_a_scanning_count_respects_expiry_segments_rights_and_allow_partial(monkeypatch):
    async with cluster() as made:
        node = made.node(0)
        monkeypatch.setattr(node.gateway._scatter_gather, "limits", Limits(page_counted_max=2))
        await store(node, {b"%b/%d" % (owner, n): "x" for owner in (b"ann", b"bob") for n in range(9)}, state="open")

        async def count(**options):
            request = kv_pb2.ScanRequest(prefix=b"", filter=OPEN, count_only=True, **options)
            return await finish(node, request, node.gateway.scan)

        await node.gateway.mutate(kv_pb2.SetRequest(key=b"brief", value=OPEN.encode(), ttl_ms=1_000), soon(node))
        assert await count() == 19
        await pass_time(1.1)
        assert await count() == sum([await count(segment={"number": n, "total": 2}) for n in range(2)]) == 18

        criteria = {"prefix": b"ann/", "filter": OPEN, "allow_scan": True}
        request = queries_pb2.QueryRequest(criteria=criteria, count_only=True)
        ann = Permissions("ann", {Right.READ: (b"ann/",)})
        assert await finish(node, request, lambda *call: node.gateway.query(*call, ann)) == 9

        for machine in made.machines[1:]:
            machine.crash(0.0, silently=False)
        request = kv_pb2.ScanRequest(prefix=b"", filter=OPEN, count_only=True, allow_partial=True)
        page = await node.gateway.scan(request, soon(node))
        assert page.missing_partitions
        assert await count(allow_partial=True) < 18


@virtual_time
async def test_no_answer_tells_a_user_whether_hidden_records_match():
    user = Permissions("ann", {Right.READ: (b"ann/",), Right.WRITE: (b"ann/",)})
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"ann/%d" % number: f"{number}0" for number in range(4)}, state="open")

        async def answers(hidden_state):
            await store(node, {b"bob/%d" % number: f"{number}1" for number in range(30)}, state=hidden_state)
            dry_run = kv_pb2.DeleteMatchesRequest(query={**WHOLE, "filter": OPEN}, whole_index=True, dry_run=True)
            pages = [await node.gateway.delete_matches(dry_run, soon(node), user)]
            for match in ({"select": {}, "explain": True}, {"equals": b"11"}):
                request = kv_pb2.GetByIndexRequest(index="i", filter=OPEN, limit=3, **match)
                while len(pages) < 9:
                    pages.append(await node.gateway.get_by_index(request, soon(node), user))
                    request.page_token = pages[-1].next_page_token
                    if not request.page_token:
                        break
            return pages

        pages = await answers("open")
        assert pages == await answers("paid")
        assert (pages[0].count, [len(page.matches) for page in pages[1:]]) == (4, [3, 1, 0])


@pytest.mark.parametrize(
    "plain",
    [
        kv_pb2.ScanRequest(prefix=b""),
        kv_pb2.ScanRequest(range={}),
        kv_pb2.DeleteRangeRequest(range={"start": b"a"}),
        kv_pb2.GetByIndexRequest(**WHOLE),
    ],
    ids=range(4),
)
def test_a_filter_is_accepted_with_its_match_in_either_place(plain):
    set_filter(sent := copy(plain), OPEN)
    assert sent.WhichOneof("match") == "filtered"
    received = with_plain_match(sent)
    assert with_plain_match(received) == received
    sent.ClearField("filter")
    with pytest.raises(InvalidRequest, match="has its match in `filtered`"):
        with_plain_match(sent)
    received.ClearField("filter")
    assert received == plain
