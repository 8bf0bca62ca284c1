"""Tokens of watches and range deletes with a right checksum, and the changes that another node sends."""

import asyncio
from contextlib import suppress
from struct import pack

import msgspec
from fuzz.choices import Choices
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import page_token
from ringhold.core.wire.watch_token import WatchToken, decode_watch_token
from ringhold.node.cluster.peers.exchange import Respond
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.storage.keyspace import keys_with_prefix

DELETE_CHECKSUM = page_token.query_checksum("", "delete", keys_with_prefix(b"x"), descending=False)


class FaultyLeader:
    """Replaces the `PeerService` of a node. It answers for the right groups."""

    def __init__(self, choices: Choices) -> None:
        self._choices = choices

    def serve(self, request: Request, respond: Respond) -> None:
        choices, reply = self._choices, Reply()
        for group in request.history.groups:
            read = reply.history.groups.add(group=group, revision=choices.number(64), compacted=choices.number(64))
            for _ in range(choices.byte() % 3):
                row = choices.pick((StoredRecord(b"v", 1, 1).encode(), choices.octets()))
                change = pack(">BII", (choices.byte() + 1) % 5, 1, len(row)) + b"k" + row + choices.octets()
                read.changes.append(choices.pick((change, choices.octets())))
        respond(reply)


def delete_token(choices: Choices) -> bytes:
    cursors = [[choices.number(64), choices.number(64), choices.octets()] for _ in range(choices.byte() % 3)]
    position = msgspec.msgpack.encode([choices.octets(), cursors, choices.number(64)])
    return page_token.encode(choices.pick((position, choices.octets())), DELETE_CHECKSUM)


@virtual_time
async def check(data: bytes) -> None:
    """Each request has a response or an error of api/errors.py, and no token deletes a key outside of its range."""
    choices = Choices(data)
    async with small_cluster("a", "b", is_checked=False) as cluster:
        gateway, key, watch = cluster.nodes["a"].gateway, cluster.key_at("a"), kv_pb2.WatchRequest(prefix=b"")
        stream = gateway.watches.open("caller")
        stream.add(watch)
        selection, start = decode_watch_token((await stream.next_response()).token)
        await gateway.mutate(kv_pb2.SetRequest(key=key), cluster.deadline)
        for _ in range(choices.byte() % 8):
            deadline = cluster.clock.now() + 0.2
            with suppress(RingholdError, TimeoutError):
                match choices.byte() % 4:
                    case 0:
                        async with asyncio.timeout(0.2):
                            await stream.next_response()
                    case 1:
                        watch.token = WatchToken(selection, {**start, choices.byte() % 9: choices.number(64)}).encode()
                        stream.add(watch)
                    case 2:
                        cluster.nodes["b"].service = FaultyLeader(choices)  # type: ignore[assignment]
                    case _:
                        await gateway.delete_range(
                            kv_pb2.DeleteRangeRequest(prefix=b"x", page_token=delete_token(choices)), deadline
                        )
        await gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)
