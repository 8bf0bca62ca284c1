"""The bytes that a client sends to the gRPC server, with its own pace of reading."""

import asyncio
import gzip

from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS, served_node
from fuzz.targets.client_requests import METHODS, REQUESTS
from support import http2
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.limits import KIB
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.http2.call import LOG
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.connection import Http2Connection
from ringhold.node.server.http2.server import Http2Server

CONFIG = Http2Config(
    message_bytes_max=100 * KIB,
    header_bytes_max=4 * KIB,
    streams_max=8,
    call_bytes_max=128 * KIB,
    anonymous_call_bytes_max=32 * KIB,
    message_s_max=0.05,
    unread_s_max=0.05,
    ping_after_s=0.2,
    ping_timeout_s=0.1,
)
OTHER_METHODS = (
    "ringhold.v1.KV/Watch",
    "grpc.health.v1.Health/Check",
    "grpc.health.v1.Health/Watch",
    "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "absent/Method",
)
HEADERS = (
    ("authorization", "Bearer root"),
    ("authorization", "Bearer u"),
    ("grpc-timeout", "20m"),
    ("grpc-timeout", "0n"),
    ("grpc-encoding", "gzip"),
    ("x-bin", "YQ"),
    ("x-large", "x" * 3 * KIB),
)


class Socket(asyncio.Transport):
    """Discards what the server writes."""

    def __init__(self):
        super().__init__({"peername": ("127.0.0.1", 1)})
        self.is_aborted = False

    def is_closing(self):
        return self.is_aborted

    def abort(self):
        self.is_aborted = True

    def can_write_eof(self):
        return False

    def get_write_buffer_size(self):
        return 0

    def ignore(self, *_, **__):
        pass

    write = set_write_buffer_limits = pause_reading = resume_reading = ignore


class Client(http2.HttpConnection):
    def __init__(self):
        super().__init__(None, self)
        self.unsent = b""
        self.methods = {}

    def write(self, data):
        self.unsent += data

    def act(self, choices: Choices) -> None:  # noqa: C901 - one branch for each kind of frame
        kind = choices.byte() % 16
        stream = choices.pick([*reversed(self.methods), 0])
        if kind < 4:
            stream = 2 * len(self.methods) + 1
            self.methods[stream] = choices.pick(choices.pick((METHODS, OTHER_METHODS)))
            headers = [choices.pick(HEADERS) for _ in range(choices.byte() % 4)]
            if kind == 3:
                headers.append((choices.pick(HEADERS)[0], choices.octets().decode("latin1")))
            self.call(stream, f"/{self.methods[stream]}", headers)
        if kind < 2 or 4 <= kind < 8:
            request_type = REQUESTS.get(self.methods.get(stream))
            message = choices.message(request_type).SerializeToString() if request_type else choices.octets()
            is_compressed = kind == 7
            message = gzip.compress(message, mtime=0) if is_compressed else message
            self.message(stream, message, is_compressed=is_compressed, is_last=kind != 6)
        elif kind == 8:
            self.data(stream, http2.prefix(choices.number(32)))
        elif kind == 9:
            self.send(http2.DATA, choices.octets()[:16_384], flags=choices.byte() & 1, stream=stream)
        elif kind == 10:
            self.send(http2.RST_STREAM, http2.CANCEL, stream=stream)
        elif kind == 11:
            self.send(http2.WINDOW_UPDATE, (1 + choices.byte()).to_bytes(4, "big"), stream=stream)
        elif kind == 12:
            self.send(http2.SETTINGS, http2.CLOSED_WINDOWS)
        elif kind == 13:
            self.send(choices.byte() % 17, choices.octets()[:16_384], flags=choices.byte(), stream=stream)
        elif kind == 14:
            self.send_bytes(choices.take(24))


@virtual_time
async def check(data: bytes) -> None:
    """No callback or handler raises an error, and when the client has gone, nothing of it stays counted."""
    choices, loop = Choices(data), asyncio.get_running_loop()
    async with served_node(choices.pick((NO_USERS, USERS))) as node:

        def note_error(record):
            # Generated code parses the requests of health and reflection.
            if record.exc_info and type(record.exc_info[1]).__name__ != "DecodeError":
                node.errors.append(record.exc_info[1])

        loop.set_exception_handler(lambda _, context: node.errors.append(context["exception"]))
        server, client = Http2Server(CONFIG), Client()
        server.add_generic_rpc_handlers(node.services)
        await add_standard_services(server)
        connection = Http2Connection(server.state)
        connection.connection_made(Socket())
        client.send_bytes(http2.PREFACE)
        client.send(http2.SETTINGS)
        events = (*[connection.resume_writing] * 5, connection.pause_writing, connection.pause_writing, connection.end)
        LOG.addFilter(note_error)
        try:
            while choices.has_more:
                client.act(choices)
                cut = len(client.unsent) - choices.byte() % (len(client.unsent) + 1)
                loop.call_soon(connection.data_received, client.unsent[:cut])
                client.unsent = client.unsent[cut:]
                loop.call_soon(choices.pick(events))
                await pass_time(choices.pick((0.0, 0.0, 0.02, 0.06)))
            await asyncio.sleep(0)
            connection.connection_lost(None)
            pool, counters = server.state.pool, node.dispatcher.counters
            await eventually(lambda: not pool.running)
        finally:
            LOG.removeFilter(note_error)
        if node.errors:
            raise node.errors[0]
        assert counters.in_flight == counters.unread_answers.bytes == 0
        assert pool.client_memory.used_bytes == pool.anonymous_memory.used_bytes == 0
        assert not connection._large_messages
