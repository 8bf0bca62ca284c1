"""The node's gRPC server, grpcio's as its oracle, and a service whose methods are given by the test."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, TypeAlias

import grpc

from ringhold.core.wire.channels import Options
from ringhold.node.server.http2.config import Http2Config
from ringhold.node.server.http2.server import Http2Server

SERVICE = "test.Conformance"

MakeServer: TypeAlias = Callable[[Options], grpc.aio.Server]
Context: TypeAlias = "grpc.aio.ServicerContext[Any, Any]"
Handler: TypeAlias = Callable[[Any, Context], Any]


def make_aio_server(options: Options) -> grpc.aio.Server:
    return grpc.aio.server(options=options)


def make_http2_server(options: Options = ()) -> Http2Server:
    """The node's server, with the settings that correspond to these options of grpcio."""
    fields = {
        "grpc.max_receive_message_length": ("anonymous_message_bytes_max", 1),
        "grpc.max_connection_age_ms": ("age_s", 0.001),
        "grpc.keepalive_time_ms": ("ping_after_s", 0.001),
        "grpc.keepalive_timeout_ms": ("ping_timeout_s", 0.001),
    }
    settings = {fields[name][0]: value * fields[name][1] for name, value in options if name in fields}
    return Http2Server(Http2Config(**settings))


SERVERS: Mapping[str, MakeServer] = {"aio": make_aio_server, "nghttp2": make_http2_server}


def grpcio_credentials(tls: Any) -> grpc.ServerCredentials:
    """What a server of grpcio needs to present the certificate of a `NodeTls`."""
    own = tls.credentials
    return grpc.ssl_server_credentials([(own.key, own.certificate)], own.authority, tls.client_auth)


def add_tls_port(server: grpc.aio.Server, address: str, tls: Any) -> int:
    """Listen with the credentials of a `NodeTls`."""
    return server.add_secure_port(
        address, tls.grpc_context if isinstance(server, Http2Server) else grpcio_credentials(tls)
    )


@dataclass
class Served:
    """A running server and a channel to it. Messages are bytes."""

    server: grpc.aio.Server
    port: int
    channel: grpc.aio.Channel

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def unary(self, name: str) -> Any:
        return self.channel.unary_unary(f"/{SERVICE}/{name}")

    def unary_stream(self, name: str) -> Any:
        return self.channel.unary_stream(f"/{SERVICE}/{name}")

    def stream_unary(self, name: str) -> Any:
        return self.channel.stream_unary(f"/{SERVICE}/{name}")

    def stream(self, name: str) -> Any:
        return self.channel.stream_stream(f"/{SERVICE}/{name}")


def add_service(
    server: grpc.aio.Server,
    *,
    unary: Mapping[str, Handler] | None = None,
    unary_stream: Mapping[str, Handler] | None = None,
    stream_unary: Mapping[str, Handler] | None = None,
    stream: Mapping[str, Handler] | None = None,
) -> None:
    """Add methods of all four kinds, as generated code does."""
    kinds: tuple[tuple[Callable[[Any], Any], Mapping[str, Handler] | None], ...] = (
        (grpc.unary_unary_rpc_method_handler, unary),
        (grpc.unary_stream_rpc_method_handler, unary_stream),
        (grpc.stream_unary_rpc_method_handler, stream_unary),
        (grpc.stream_stream_rpc_method_handler, stream),
    )
    methods = {name: make(handler) for make, handlers in kinds for name, handler in (handlers or {}).items()}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, methods),))


@asynccontextmanager
async def serving(
    make_server: MakeServer, options: Options = (), **methods: Mapping[str, Handler]
) -> AsyncIterator[Served]:
    """Serve these methods, by kind and name, until the block ends."""
    server = make_server((("grpc.so_reuseport", 0), *options))
    add_service(server, **methods)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", (("grpc.use_local_subchannel_pool", 1),)) as channel:
            yield Served(server, port, channel)
    finally:
        await server.stop(0)


async def echo(request: bytes, _: Context) -> bytes:
    return request


async def echo_all(requests: AsyncIterator[bytes], _: Context) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request
