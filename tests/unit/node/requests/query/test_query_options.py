"""Chosen fields, explanations and deletion by a query."""

import asyncio
from contextlib import suppress
from random import Random

import msgspec
import pytest
from google.protobuf.message import DecodeError
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold import AnyOf, Between, InvalidRequest, KeyNotFound, RingholdError, StartsWith
from ringhold.api.client._core.wire import options_request, with_fields
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import page_token
from ringhold.node.requests.gateway.bulk.key_pages import PendingKeys
from ringhold.node.requests.query.execution.scatter_gather import ScatterGather
from ringhold.node.state.reading.queries import FILTERS_MAX
from ringhold.ring.access import Permissions, Right


@pytest.mark.parametrize(
    ("value", "cut"),
    [
        (b'{"a": 1.50, "b": {"c": [ 1 ], "d": 2}, "e": 3}', b'{"a":1.50,"b":{"c":[ 1 ]}}'),
        (b'{"b": 5}', b"{}"),
        (b'{"a": 1', b"{}"),
        (b'{"a":' + b"[" * 5_000 + b"]" * 5_000 + b"}", b"{}"),
    ],
    ids=["nested", "scalar", "invalid", "deep"],
)
@virtual_time
async def test_records_are_cut_to_the_chosen_fields(value, cut):
    """Through every gateway, and they keep their entries."""
    async with small_cluster() as cluster:
        await cluster.store(set_request("k", value, {"i": 1}))
        request = with_fields(options_request("i", 1, {}), ["a", "b.c"])
        request.with_records = True
        for node in cluster.nodes.values():
            (match,) = (await node.gateway.get_by_index(request, cluster.deadline)).matches
            assert (match.record.value, len(match.record.indexes)) == (cut, 1)


@virtual_time
async def test_an_explanation_shows_no_hidden_entries():
    """Others see the work of each node. A hash tag asks one partition."""
    async with small_cluster() as cluster:
        await cluster.store(*(set_request(f"{{t}}{n}", "", {"i": n}) for n in range(9)))
        request, ask = options_request("i", AnyOf(1, 5), {"hash_tag": "t"}), cluster.nodes["a"].gateway.get_by_index
        request.explain = True
        explained = (await ask(request, cluster.deadline)).explanation
        assert (explained.partitions, explained.ranges, [each.examined for each in explained.nodes]) == (1, 2, [2])
        page = await ask(request, cluster.deadline, Permissions("u", {Right.READ: (b"{t}1",)}))
        assert page.explanation == kv_pb2.QueryExplanation(partitions=1, ranges=2, route="ROUTE_ONE_PARTITION")


@pytest.mark.long
@virtual_time
async def test_only_records_that_still_match_are_deleted():
    """A repeated page reports the same number, and a record with two entries counts once."""
    async with small_cluster() as cluster:
        await cluster.store(
            set_request("other", "", {"i": 1}), *(set_request(f"k{n}", "", {"i": [n, n + 0.5]}) for n in range(310))
        )
        request = kv_pb2.DeleteMatchesRequest(
            query=options_request("i", Between(0, 300), {}), key_prefix=b"k", dry_run=True
        )
        gateway = cluster.nodes["a"].gateway
        assert (await gateway.delete_matches(request, cluster.deadline)).count == 300
        request.dry_run, count = False, 0
        request.page_token = (await gateway.delete_matches(request, cluster.deadline)).next_page_token
        await cluster.store(set_request("k1", "", {"i": -1}), set_request("k2", "changed", {"i": 2}))
        while request.page_token:
            page = await gateway.delete_matches(request, cluster.deadline)
            assert (await cluster.nodes["b"].gateway.delete_matches(request, cluster.deadline)).count == page.count
            request.page_token, count = page.next_page_token, count + page.count
        left = await gateway.scan(kv_pb2.ScanRequest(prefix=b"", keys_only=True), cluster.deadline)
        assert count == 299
        assert {each.key for each in left.records} == {b"other", b"k1", *(b"k%d" % n for n in range(300, 310))}


def numbered_matches(count, first=0):
    return [set_request(f"k{number}", "", {"i": "m"}) for number in range(first, first + count)]


async def delete_all(cluster, between_pages, where=(), **more):
    """Delete the whole index i, and call a function before each page but the first. Returns the number of pages."""
    request = kv_pb2.DeleteMatchesRequest(query={"index": "i", "range": {}, "where": where}, whole_index=True, **more)
    pages = 1
    while token := (await cluster.nodes["a"].gateway.delete_matches(request, cluster.deadline)).next_page_token:
        request.page_token = token
        await between_pages(pages)
        pages += 1
    return pages


async def stored_keys(cluster):
    page = await cluster.nodes["a"].gateway.scan(kv_pb2.ScanRequest(prefix=b"", keys_only=True), cluster.deadline)
    return [each.key for each in page.records]


@pytest.mark.parametrize("entries", [["a", "z"], ["a"]])
@virtual_time
async def test_a_record_that_matches_throughout_is_deleted(entries):
    """It gains an entry behind the position, or its only entry moves there."""
    async with small_cluster("a", limits=Limits(page_items_max=4)) as cluster:
        await cluster.store(*numbered_matches(10), set_request("x", "", {"i": "z"}))

        async def move(page):
            if page == 1:
                await cluster.store(set_request("x", "", {"i": entries}))

        await delete_all(cluster, move)
        assert await stored_keys(cluster) == []


@virtual_time
async def test_a_deletion_ends_although_writers_refill_its_selection():
    async with small_cluster("a", limits=Limits(page_items_max=4)) as cluster:
        await cluster.store(*numbered_matches(6))

        async def refill(page):
            await cluster.store(*(set_request(f"n{page}/{each}", "", {"i": f"a{999 - page}"}) for each in range(4)))
            assert page < 999

        await delete_all(cluster, refill)
        assert not any(key.startswith(b"k") for key in await stored_keys(cluster))


@pytest.mark.long
@pytest.mark.parametrize("kept", [0, 40, 200], ids=["one read", "some partitions at a time", "scans"])
@pytest.mark.parametrize("conditions", [0, 1, FILTERS_MAX])
@virtual_time
async def test_a_record_is_deleted_that_evades_every_read_of_a_part_of_the_index(monkeypatch, kept, conditions):
    """It is at the end of the index for a read from the start, and at the start for any other.

    The records that must be kept are under another prefix, or do not meet the last condition.
    """
    async with small_cluster("a", "b", limits=Limits(page_items_max=4, page_examined_max=8)) as cluster:
        others = [f"{'x/kept' if conditions else 'y/'}{number}" for number in range(kept)]
        await cluster.store(*(set_request(key, "", {"i": "m", "j": "1", "last": "0"}) for key in others))
        entries = {"j": "1", "last": "1"}
        await cluster.store(*(set_request(f"x/{n}", "", {"i": "m", **entries}) for n in [*range(10), "moves"]))
        gather = ScatterGather.gather

        async def move_and_gather(scatter_gather, groups, spec, *arguments):
            moved = set_request("x/moves", "", {"i": "a" if spec.source.bounds.start else "z", **entries})
            if await is_stored(b"x/moves"):
                await cluster.store(moved)
            return await gather(scatter_gather, groups, spec, *arguments)

        async def is_stored(key):
            with suppress(KeyNotFound):
                return await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)

        where = [{"index": name, "equals": b"1"} for name in ["j"] * (conditions - 1) + ["last"] if conditions]
        with monkeypatch.context() as patch:
            patch.setattr(ScatterGather, "gather", move_and_gather)
            await delete_all(cluster, lambda _: asyncio.sleep(0), where=where, key_prefix=b"x/")
        assert not await is_stored(b"x/moves")
        assert [key for key in map(str.encode, others) if not await is_stored(key)] == []
        assert [number for number in range(10) if await is_stored(b"x/%d" % number)] == []


@pytest.mark.parametrize("prefixes", [(b"a/",), (b"a/", b"c/")])
@virtual_time
async def test_deleting_one_value_scans_no_records(monkeypatch, prefixes):
    """Each partition has more of its entries than a walk can sort, and most of them are of another user."""
    async with small_cluster("a", limits=Limits(page_items_max=4, page_examined_max=4)) as cluster:
        keys = [b"%b/%d" % (owner, n) for owner, count in {b"a": 6, b"b": 40, b"c": 6}.items() for n in range(count)]
        await cluster.store(*(set_request(key, "", {"i": "m"}) for key in keys))
        sources, gather = set(), ScatterGather.gather

        def note_and_gather(scatter_gather, groups, spec, *arguments):
            sources.add(spec.source.index)
            return gather(scatter_gather, groups, spec, *arguments)

        request, count = kv_pb2.DeleteMatchesRequest(query={"index": "i", "equals": b"m"}), 0
        user = Permissions("u", {Right.READ: prefixes, Right.WRITE: prefixes})
        with monkeypatch.context() as patch:
            patch.setattr(ScatterGather, "gather", note_and_gather)
            while True:
                page = await cluster.nodes["a"].gateway.delete_matches(request, cluster.deadline, user)
                request.page_token, count = page.next_page_token, count + page.count
                if not page.next_page_token:
                    break
        assert (count, sources) == (6 * len(prefixes), {"i"})
        rows = [
            await cluster.nodes["a"].gateway.scan(kv_pb2.ScanRequest(prefix=it), cluster.deadline) for it in prefixes
        ]
        assert not any(each.records for each in rows)


@virtual_time
async def test_a_token_with_added_keys_can_not_multiply_the_conditions():
    """Each key's operation has all conditions, so a small token could make a command that fits into no frame (P11)."""
    values = [b"%03d" % number + b"x" * 1_000 for number in range(100)]
    async with small_cluster("a") as cluster:
        await cluster.store(*(set_request(f"k{n}", "", {"i": values[n]}) for n in range(9)))
        request = kv_pb2.DeleteMatchesRequest(query=options_request("i", AnyOf(*values), {}))
        delete = cluster.nodes["a"].gateway.delete_matches
        token = (await delete(request, cluster.deadline)).next_page_token
        checksum = token[1 : page_token.HEADER_BYTES]
        pending = msgspec.msgpack.decode(page_token.decode_position(token, checksum), type=PendingKeys)
        pending.keys.append(pending.keys[0])
        request.page_token = page_token.encode(msgspec.msgpack.encode(pending), checksum)
        with pytest.raises(InvalidRequest, match="more keys than a page"):
            await delete(request, cluster.deadline)
        request.page_token = token
        assert (await delete(request, cluster.deadline)).count == 5


@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_the_ranges_of_a_query_share_the_limit_of_a_page(descending):
    """Also if each range alone stays below it. No match is lost or repeated where a page ends."""
    async with small_cluster(limits=Limits(page_examined_max=5)) as cluster:
        await cluster.store(*(set_request(f"k{n:02}", "", {"i": n, "j": n % 3}) for n in range(60)))
        request, found = options_request("i", AnyOf(*range(60)), {"where": {"j": 0}}), []
        request.descending = descending
        while True:
            page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
            assert page.examined <= 5 * len(cluster.nodes)
            found += [each.key for each in page.matches]
            request.page_token = page.next_page_token
            if not request.page_token:
                break
        assert found == [b"k%02d" % n for n in range(0, 60, 3)][:: -1 if descending else 1]


@pytest.mark.parametrize("wanted", [Between(), Between(""), Between(b""), StartsWith(""), None])
@virtual_time
async def test_a_missing_bound_deletes_nothing(wanted):
    """The whole index must be asked for."""
    async with small_cluster("a") as cluster:
        await cluster.store(set_request("k", "", {"i": "v"}))
        query = options_request("i", wanted, {}) if wanted else kv_pb2.GetByIndexRequest(index="i", select={})
        request, delete = kv_pb2.DeleteMatchesRequest(query=query), cluster.nodes["a"].gateway.delete_matches
        with pytest.raises(InvalidRequest, match="or whole_index"):
            await delete(request, cluster.deadline)
        request.whole_index = True
        request.page_token = (await delete(request, cluster.deadline)).next_page_token
        assert (await delete(request, cluster.deadline)).count == 1


@virtual_time
async def test_a_selection_that_can_not_be_answered_is_refused():
    """An explicit index has one field, and the values of a query have a limit in all."""
    large = AnyOf(*(bytes([number]) + bytes(1_023) for number in range(256)))
    async with small_cluster("a") as cluster:
        for request, message in [
            (options_request("i", "a", {"prefix": "b"}), "one field, because it is not declared"),
            (options_request("i", "a", {"end": "b"}), "one field, because it is not declared"),
            (options_request("i", "a", {"where": {"j": large}}), "too large"),
        ]:
            with pytest.raises(InvalidRequest, match=message):
                await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)


@pytest.mark.long
@virtual_time
async def test_a_damaged_query_gets_an_answer_or_an_error():
    """No other exception leaves the gateway, and no node fails (P11)."""
    rng = Random(1)
    async with small_cluster() as cluster:
        await cluster.store(*(set_request(f"{{t}}{n}", '{"a": 1}', {"i": n, "j": "x"}) for n in range(5)))
        query = with_fields(
            options_request("i", AnyOf(1, 2), {"hash_tag": "t", "where": {"j": AnyOf("x", "y")}}), ["a"]
        )
        gateway = cluster.nodes["a"].gateway
        for _ in range(400):
            query.with_records, query.count_by_value, query.explain = (rng.random() < 0.5 for _ in range(3))
            encoded = bytearray(query.SerializeToString())
            encoded[rng.randrange(len(encoded))] = rng.choice([0, 1, 0xFD, rng.randrange(256)])
            with suppress(DecodeError, RingholdError):
                damaged = kv_pb2.GetByIndexRequest.FromString(bytes(encoded))
                await gateway.get_by_index(damaged, cluster.deadline)
                await gateway.delete_matches(kv_pb2.DeleteMatchesRequest(query=damaged), cluster.deadline)
