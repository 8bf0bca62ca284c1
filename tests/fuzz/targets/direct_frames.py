"""The bytes of a direct connection: those that a client sends to a node, and those that a node sends to a client."""

import asyncio
import socket
from contextlib import closing, suppress
from types import SimpleNamespace

from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS, served_node
from fuzz.targets.client_requests import METHODS, REQUESTS
from fuzz.targets.rest_requests import DiscardingTransport
from support.direct import request_frame
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.client._async.direct_calls import DirectLink
from ringhold.api.client._blocking.direct_calls import call_directly
from ringhold.api.client._core.calls import AttemptFailed, ResponseReceived, SendRequest
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._transport.direct_socket import DirectSocket
from ringhold.api.errors import error_for
from ringhold.api.limits import KIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import frames
from ringhold.core.wire.status import to_status
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.server.admission.unchecked_bytes import UncheckedBytes
from ringhold.node.server.direct.server import DirectServer

HELLO = frames.NodeHello("c", "a", ["ringhold.v1.KV/Get"], KIB, 2)


def check(data: bytes) -> None:
    choices = Choices(data)
    choices.pick((check_node, check_clients))(choices)


def any_frame(choices: Choices) -> bytes:
    if choices.byte() % 8 == 7:
        return choices.take(24)
    return frames.encode_frame(choices.byte() % 11, choices.byte() % 5, choices.octets())


class PlainTransport(DiscardingTransport):
    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Nothing is buffered."""


@virtual_time
async def check_node(choices: Choices) -> None:
    """No callback raises an error, and when the client has gone, nothing of it stays counted."""
    loop = asyncio.get_running_loop()
    async with served_node(choices.pick((NO_USERS, USERS))) as node:
        loop.set_exception_handler(lambda _, context: node.errors.append(context["exception"]))
        memory, counters = MemoryBudget(), node.dispatcher.counters
        interface = DirectServer(
            dispatcher=node.dispatcher, identity=lambda: ("c", "a"), limits=Limits(), memory=memory
        )
        connection, number = interface.connection(UncheckedBytes(memory.unfinished_http_bytes)), 0
        connection.connection_made(PlainTransport())
        positions = {method.name: at for at, method in enumerate(interface._service.methods)}
        while choices.has_more:
            kind, number = choices.byte() % 8, number + 1
            if kind < 5:
                method = choices.pick(METHODS)
                body = choices.message(REQUESTS[method]).SerializeToString()
                sent = request_frame(number, positions[method], body, choices.pick((0.2, 0.001)))
            elif kind == 5:
                sent = frames.encode_headers([("authorization", f"Bearer {choices.pick(('root', 'u', 'other'))}")])
            else:
                sent = any_frame(choices)
            cut = choices.byte() % (len(sent) + 1)
            loop.call_soon(connection.data_received, sent[:cut])
            loop.call_soon(connection.data_received, sent[cut:])
            loop.call_soon(choices.pick((connection.resume_writing, connection.pause_writing)))
            await pass_time(choices.pick((0.0, 0.02)))
        await asyncio.sleep(0)
        connection.connection_lost(None)
        await eventually(lambda: counters.in_flight == counters.unread_answers.bytes == 0)
        if node.errors:
            raise node.errors[0]


def check_clients(choices: Choices) -> None:
    """A hello is decoded or refused. Whatever follows it, each call ends with a response or an error."""
    with suppress(frames.InvalidFrame):
        sample = {"cluster_id": "c", "node_id": "a", "methods": ["m"], "body_bytes_max": 1, "calls_max": 1}
        frames.decode_hello((0, frames.HELLO, 0, 0, Choices(choices.take(8)).json_text(sample)))
    received = b""
    while choices.has_more and len(received) < 16 * KIB:
        error = to_status(error_for("NO_QUORUM", "text")).SerializeToString()
        kind, body = choices.pick(((frames.RESPONSE, b""), (frames.ERROR, error), (0, b"")))
        received += frames.encode_frame(kind, choices.byte() % 4, body) if kind else any_frame(choices)
    for call in (call_blocking, lambda *given: asyncio.run(call_in_tasks(*given))):
        own, other = socket.socketpair()
        with (
            other,
            closing(DirectSocket(connected=own, reader=frames.FrameReader(KIB), message_bytes_max=KIB)) as taken,
        ):
            taken.accept_hello(HELLO)
            pool = SimpleNamespace(take=lambda *_, taken=taken: taken, give_back=ignore, record_failure=ignore)
            other.sendall(received[: 32 * KIB])
            other.shutdown(socket.SHUT_WR)
            events = call(pool, SendRequest("a:1", kv_pb2.GetRequest(key=b"k"), 60.0))
            assert all(isinstance(event, ResponseReceived | AttemptFailed) for event in events)


def ignore(*_: object) -> None:
    pass


NO_WATCHDOG = SimpleNamespace(is_cut_off=ignore)


def call_blocking(pool, send: SendRequest) -> list[object]:
    return [call_directly(pool, send, ClientConfig(), NO_WATCHDOG)]


async def call_in_tasks(pool, send: SendRequest) -> list[object]:
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    link = DirectLink(pool=pool, address=send.address, taken=pool.take(), config=ClientConfig(), watchdog=NO_WATCHDOG)
    events = await asyncio.gather(*filter(None, [link.send(send) for _ in range(3)]))
    link.close()
    if errors:
        raise errors[0]
    return events
