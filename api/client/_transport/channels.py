"""The gRPC methods, channel options and clock that both clients use."""

import os
import time
from collections.abc import Callable, Mapping, Sequence
from types import BuiltinFunctionType
from typing import Any, Final, NamedTuple, TypeAlias

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ringhold.core.host import system
from ringhold.core.host.real_time import real_time_s
from ringhold.core.wire.channels import keepalive, reconnection

from ...proto.ringhold.v1 import (
    auth_pb2,
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from .._core.config import ClientConfig

Stubs: TypeAlias = Mapping[type[Message], Callable[..., Any]]

RECONNECT_S_MAX = 2.0

CLOCK_ERROR_S_MAX = 0.001
"""Two readings of the real clock rarely differ by more. If they do, the correction is merely unnecessary."""


class RemoteMethod(NamedTuple):
    path: str
    response: type[Message]
    is_stream: bool


METHODS: Final[Mapping[type[Message], RemoteMethod]] = {
    GetMessageClass(method.input_type): RemoteMethod(
        f"/{service.full_name}/{method.name}", GetMessageClass(method.output_type), method.client_streaming
    )
    for contract in (kv_pb2, cluster_pb2, auth_pb2, indexes_pb2, backups_pb2, turns_pb2, usage_pb2, queries_pb2)
    for service in contract.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if method.client_streaming == method.server_streaming
}
"""The methods by the type of their request."""

PING_METHOD = RemoteMethod("/grpc.health.v1.Health/Check", Empty, is_stream=False)
"""The health check, which every release answers without a token. Only the arrival of the answer matters."""

now_s = system.now_s


def channel_options(config: ClientConfig, connection_id: str = "") -> Sequence[tuple[str, Any]]:
    """The channels of a process share a connection if their options are equal, so a new one needs another ID."""
    return (
        ("grpc.max_send_message_length", config.message_bytes_max),
        ("grpc.max_receive_message_length", config.message_bytes_max),
        ("grpc.max_metadata_size", config.metadata_bytes_max),
        ("grpc.absolute_max_metadata_size", config.metadata_bytes_max),
        *keepalive(config.keepalive_s, config.keepalive_timeout_s),
        *reconnection(connect_timeout_s=config.connect_timeout_s, pause_s_max=RECONNECT_S_MAX),
        ("ringhold.process", os.getpid()),  # a fork must not share its parent's connections
        ("ringhold.connection", connection_id),
        ("grpc.enable_retries", 0),  # the client retries itself: only it knows whether a mutation may be applied
    )


def grpc_timeout(seconds: float) -> float:
    """The `timeout` for a gRPC call, which also holds while a test of the application has moved the clock."""
    is_real = type(time.time) is BuiltinFunctionType and abs(time.time() - real_time_s()) < CLOCK_ERROR_S_MAX
    return seconds if is_real else FromRealTime(seconds)


class FromRealTime(float):
    """Corrects the deadline of a call. gRPC computes `time.time() + timeout`, and compares that with the real time.

    A fixed correction could be wrong, because freezegun can show each module another time, or advance at each reading.
    """

    def __radd__(self, _shown_time_s: float) -> float:
        return real_time_s() + float(self)


def stubs_on(channel: grpc.Channel | grpc.aio.Channel) -> Stubs:
    methods: Mapping[type[Message], RemoteMethod] = {**METHODS, Empty: PING_METHOD}
    return {
        request: (channel.stream_stream if method.is_stream else channel.unary_unary)(
            method.path, request.SerializeToString, method.response.FromString
        )
        for request, method in methods.items()
    }
