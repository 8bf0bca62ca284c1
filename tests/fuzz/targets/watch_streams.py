"""The requests of a client on one stream of watches, between writes."""

import asyncio
from collections.abc import AsyncIterator

from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS, served_node
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1 import kv_pb2


@virtual_time
async def check(data: bytes) -> None:
    """The stream ends only with an error of api/errors.py, and leaves nothing on the node."""
    choices, responses = Choices(data), list[bytes]()

    async def requests() -> AsyncIterator[bytes]:
        for _ in range(choices.byte() % 16):
            request = choices.message(kv_pb2.WatchRequest)
            match choices.byte() % 8:
                case 0:
                    yield choices.take(32)
                case 1:
                    await node.call("ringhold.v1.KV/Set", kv_pb2.SetRequest(key=b"k").SerializeToString(), "root")
                    await asyncio.sleep(choices.byte() / 256)
                case 2 if responses:
                    earlier = kv_pb2.WatchResponse.FromString(choices.pick(responses))
                    request.token = earlier.token or earlier.progress.token
                case 3:
                    request = kv_pb2.WatchRequest(prefix=choices.pick((b"", b"k")), watch_id=choices.byte() % 4)
            yield request.SerializeToString()

    async with served_node(choices.pick((NO_USERS, USERS))) as node:
        await node.stream("ringhold.v1.KV/Watch", requests(), choices.pick(("root", "u", "other")), responses)
        if node.errors:
            raise node.errors[0]
        assert not node.watches.count
        assert not node.watches.streams
        assert not any(tail.watchers for tail in node.watches.feed.positions.tails.values())
