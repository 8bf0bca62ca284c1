"""Connections that never complete a handshake or a request are closed on every port (P12)."""

import asyncio
import socket
from contextlib import closing
from typing import cast

import pytest
from aiohttp import web
from support.call_server import call_server

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.process import servers
from ringhold.node.server import http_connections
from ringhold.node.server.http import live
from ringhold.node.server.http_connections import HttpHandler, serving_http

REQUEST = b"GET /health/live HTTP/1.1\r\nHost: test\r\n\r\n"


async def wait_until_closed(address: str, beginning: bytes) -> None:
    """Connect, send only the beginning of a request, and read until the connection is closed."""
    host, _, port = address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    with closing(writer):
        writer.write(beginning)
        try:
            await reader.read()
        except ConnectionResetError:
            return


@pytest.mark.parametrize("beginning", [b"", REQUEST[:-2]])
async def test_http_connections_without_a_request(monkeypatch: pytest.MonkeyPatch, beginning: bytes) -> None:
    """They are closed. A connection that has sent a request stays open."""
    monkeypatch.setattr(http_connections, "FIRST_REQUEST_S_MAX", 0.2)
    application = web.Application()
    application.router.add_get("/health/live", live)
    listener = socket.create_server(("127.0.0.1", 0))
    address = f"127.0.0.1:{listener.getsockname()[1]}"
    async with serving_http(application, cast("HttpHandler", live), [listener], None):
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        with closing(writer):
            writer.write(REQUEST)
            assert await reader.readuntil(b"live\n")
            await wait_until_closed(address, beginning)
            writer.write(REQUEST)
            assert await reader.readuntil(b"live\n")


@pytest.mark.parametrize("beginning", [b"", b"PRI * HTTP/2.0"])
async def test_grpc_connections_without_a_handshake(monkeypatch: pytest.MonkeyPatch, beginning: bytes) -> None:
    """They are closed."""
    monkeypatch.setattr(servers, "HANDSHAKE_S_MAX", 0.2)

    async def answer(request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        return kv_pb2.GetResponse()

    async with call_server(answer, Limits()) as served:
        await wait_until_closed(served.address, beginning)
