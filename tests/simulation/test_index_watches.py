"""Watches of declared indexes."""

import asyncio
from contextlib import closing, suppress

import pytest
from simulation.test_index_builds import settled
from simulation.test_queries_like_sqlite import create
from support.simulated_cluster import cluster, put
from support.virtual_time import virtual_time

from ringhold import Conflict
from ringhold.api.client._core.wire import watch_request
from ringhold.api.client.operations import index_request
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.indexes.index_values import UntypedText
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long


async def build(node, name, fields):
    await create(node, name, fields)
    await settled(node)  # creating it again would repeat a failed build


def add(stream, watch_id, entry, token=b""):
    request = watch_request(None, None, entry, False)
    request.watch_id, request.token = watch_id, token
    stream.add(request)


async def responses(stream):
    """Those of the next three seconds."""
    read = []
    with suppress(TimeoutError):
        async with asyncio.timeout(3):
            while True:
                read.append(await stream.next_response())
    return read


def errors_of(read):
    return {each.watch_id: each.error.reason for each in read if each.HasField("error")}


@virtual_time
async def test_a_watch_selects_by_the_definition():
    """It takes leading fields, converts text, and has a record that leaves the selection."""
    wanted = {
        1: (("pair", 7), "aba"),
        2: (("pair", (7, "2026-01-02")), "b"),
        3: (("pair", (7, None)), ""),
        4: (("pair", UntypedText(b"7")), "abac"),
        5: (("day", "2026-01-01"), "aa"),
        6: (("pair", "7"), "c"),
    }
    async with cluster() as made:
        node = made.node(0)
        await build(node, "pair", ["n", "day:date"])
        await build(node, "day", ["day:date"])
        with closing(made.node(1).gateway.watches.open("")) as stream:
            for watch_id, (entry, _) in wanted.items():
                add(stream, watch_id, entry)
            add(stream, 7, ("day", "soon"))
            add(stream, 8, ("pair", (1, None, 3)))
            assert errors_of(await responses(stream)) == {7: "QUERY_INVALID", 8: "QUERY_INVALID"}
            await put(node, b"{k}a", b'{"n": 7, "day": "2026-01-01"}')
            await put(node, b"{k}b", b'{"n": [7, 8], "day": "2026-01-02"}')
            await put(node, b"{k}a", b'{"n": 70, "day": "2026-01-01"}')
            await put(node, b"{k}c", b'{"n": "7"}')
            seen = dict.fromkeys(wanted, "")
            for each in await responses(stream):
                for change in each.changes:
                    seen[each.watch_id] += change.key[3:].decode()
            assert seen == {watch_id: keys for watch_id, (_, keys) in wanted.items()}


@virtual_time
async def test_a_watch_ends_when_its_index_is_declared_or_dropped():
    """Its token continues it only while the index is the same. Other watches of the stream go on."""
    async with cluster() as made:
        node = made.node(0)
        with closing(node.gateway.watches.open("")) as stream:
            add(stream, 1, ("i", 1))
            add(stream, 2, ("explicit", 1))
            undeclared = [each.progress.token for each in await responses(stream) if each.HasField("progress")][-1]
            await build(node, "i", ["n"])
            assert errors_of(await responses(stream)) == {1: "INDEX_NOT_READY"}
            add(stream, 1, ("i", 1))
            add(stream, 3, ("i", 1), undeclared)
            read = await responses(stream)
            assert errors_of(read) == {3: "BAD_WATCH_TOKEN"}
            assert all(1 in each.progress.excluded_watch_ids for each in read[-3:] if each.HasField("progress"))
            token = [each.token for each in read if each.watch_id == 1][-1]
            await put(node, b"k", b'{"n": 1}')
            with closing(made.node(2).gateway.watches.open("")) as other:
                add(other, 1, ("i", 1), token)
                assert [change.key for each in await responses(other) for change in each.changes] == [b"k"]
            await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), node._clock.now() + 30)
            assert errors_of(await responses(stream)) == {1: "INDEX_NOT_READY"}
            add(stream, 1, ("i", 1), token)
            assert errors_of(await responses(stream)) == {1: "BAD_WATCH_TOKEN"}
            await build(node, "i", ["n"])
            add(stream, 1, ("i", 1), token)
            assert errors_of(await responses(stream)) == {1: "BAD_WATCH_TOKEN"}
            assert list(stream.watchers) == [2]


@virtual_time
async def test_an_index_that_is_not_ready_has_no_watch_and_shows_no_hidden_progress():
    """The progress would tell how many records others have."""
    async with cluster() as made:
        node = made.node(0)
        await put(node, b"k", b'{"day": "soon"}')
        await build(node, "i", ["day:date"])
        with closing(node.gateway.watches.open("")) as stream:
            add(stream, 1, ("i", "2026-01-01"))
            assert errors_of(await responses(stream)) == {1: "INDEX_NOT_READY"}
        for user in (None, Permissions("u", {Right.READ: (b"u/",)})):
            with pytest.raises(Conflict, match="is FAILED") as raised:
                await node.gateway.get_by_index(index_request("i", None, None, None, None), node._clock.now() + 9, user)
            assert ("percent" in raised.value.details) == (user is None)
            assert "%" not in raised.value.message, "a failed build is not under way"
