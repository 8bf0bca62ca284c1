"""Stubs and clients that reach a running node through one of its interfaces, so that a test can run over each."""

import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Literal

import grpc
from google.rpc.status_pb2 import Status
from grpc_status import rpc_status

from ringhold import AsyncClient, Client, ClientConfig
from ringhold.api.client._transport.channels import now_s
from ringhold.api.limits import MIB
from ringhold.core.text.addresses import parse_address
from ringhold.core.wire import frames

from .direct import request_frame
from .nodes import NodeProcess, wait_until
from .polling import poll_until

NodeInterface = Literal["grpc", "direct"]


class DirectError(grpc.RpcError):
    """An ERROR frame, as gRPC would have reported its status."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.message)
        self._status = rpc_status.to_status(status)

    def code(self) -> grpc.StatusCode:
        return self._status.code

    def details(self) -> str:
        return self._status.details

    def trailing_metadata(self) -> Sequence[tuple[str, bytes]]:
        return self._status.trailing_metadata


class DirectChannel:
    """Stands for a `grpc.Channel`. As in the clients, only streams and requests above the node's limit use gRPC."""

    def __init__(self, connected: socket.socket, fallback: grpc.Channel) -> None:
        self.unary_stream, self.stream_stream = fallback.unary_stream, fallback.stream_stream
        self._socket = connected
        self._fallback = fallback
        self._reader = frames.FrameReader(64 * MIB)
        self._last_number = 0
        connected.sendall(frames.PREAMBLE)
        self._hello = frames.decode_hello(self._next_frame())

    def unary_unary(
        self, path: str, request_serializer: Any = bytes, response_deserializer: Any = bytes, **_: object
    ) -> Callable[..., Any]:
        return lambda request, **named: response_deserializer(self._call(path, request_serializer(request), **named))

    def _call(self, path: str, body: bytes, timeout: float | None = None, metadata=()) -> bytes:
        if len(body) > self._hello.body_bytes_max:
            return self._fallback.unary_unary(path)(body, timeout=timeout, metadata=metadata)
        self._last_number += 1
        request = request_frame(self._last_number, self._hello.methods.index(path[1:]), body, timeout)
        self._socket.sendall(frames.encode_headers(metadata) + request)
        number, kind, _, _, response = self._next_frame()
        assert number == self._last_number
        if kind == frames.ERROR:
            raise DirectError(Status.FromString(response))
        return response

    def _next_frame(self) -> frames.Frame:
        while (frame := self._reader.take()) is None:
            received = self._socket.recv(MIB)
            assert received, "the node has closed the connection"
            self._reader.feed(received)
        return frame


@contextmanager
def channel_over(interface: NodeInterface, node: NodeProcess) -> Iterator[Any]:
    """A channel for generated stubs, without limits of its own."""
    options = (("grpc.max_send_message_length", -1), ("grpc.max_receive_message_length", -1))
    with grpc.insecure_channel(node.grpc, options=options) as channel:
        if interface == "grpc":
            yield channel
            return
        with socket.create_connection(parse_address(node.http), timeout=60) as connected:
            yield DirectChannel(connected, channel)


async def meet_leaders(client: AsyncClient) -> None:
    """Waits until a new client has probed the nodes. Before that, its calls go through a gateway."""

    async def has_probed() -> bool:
        return not client._sender.core.routing.awaits_first_probes()

    await client.admin.topology()
    await poll_until(has_probed)


def client_over(interface: NodeInterface, node: NodeProcess, **given: Any) -> Client:
    """A client that uses only gRPC, or has its direct connections already. Otherwise its first calls would use gRPC."""
    client = Client([node.grpc], config=ClientConfig(direct=interface == "direct"), **given)
    if interface == "direct":
        pool = client._sender.connections._direct

        def is_connected(address: str) -> bool:
            if (taken := pool.take(address, now_s())) is not None:
                pool.give_back(address, taken)
            return taken is not None

        client.admin.topology()
        for address in pool._routing.nodes:
            wait_until(partial(is_connected, address), f"the client has a direct connection to {address}")
    return client
