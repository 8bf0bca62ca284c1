"""The gRPC service of a node for other nodes.

Each method is a stream of bytes in both directions. Generated code would parse the first message before the caller is
authenticated.
"""

from collections.abc import Awaitable, Callable, Mapping
from enum import StrEnum
from typing import Any, TypeAlias

import grpc

from .streams import AcceptedStream

SERVICE = "ringhold.internal.v1.Peer"

ByteCall: TypeAlias = "grpc.aio.StreamStreamCall[bytes, bytes]"
AcceptStream: TypeAlias = Callable[[AcceptedStream], Awaitable[None]]
"""Serves a stream that a peer has opened, until it ends."""


class PeerMethod(StrEnum):
    EXCHANGE = "Exchange"
    HEARTBEATS = "Heartbeats"
    SNAPSHOT = "Snapshot"


def is_peer_method(path: str) -> bool:
    return path.startswith(f"/{SERVICE}/")


def peer_service(methods: Mapping[PeerMethod, AcceptStream]) -> grpc.GenericRpcHandler:

    def handler(accept: AcceptStream) -> "grpc.RpcMethodHandler[Any, Any]":
        async def handle(_: object, context: Any) -> None:
            await accept(context)

        return grpc.stream_stream_rpc_method_handler(handle)

    return grpc.method_handlers_generic_handler(SERVICE, {name: handler(accept) for name, accept in methods.items()})


def call_peer(channel: grpc.aio.Channel, method: PeerMethod) -> ByteCall:
    return channel.stream_stream(f"/{SERVICE}/{method}")()
