"""The gRPC methods, channel options and clock that both clients use."""

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import count
from typing import Any, Final, NamedTuple, TypeAlias

import grpc
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ..channels import keepalive
from ..proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2
from .config import ClientConfig

Stubs: TypeAlias = Mapping[type[Message], Callable[..., Any]]

RECONNECT_MS_MIN = 100
RECONNECT_MS_MAX = 2_000

WATCHES_PER_CHANNEL_MAX = 200
"""Nodes accept 256 concurrent calls on a connection."""


class Method(NamedTuple):
    """The path of a gRPC method and the type of its response."""

    path: str
    response: type[Message]


METHODS: Final[Mapping[type[Message], Method]] = {
    GetMessageClass(method.input_type): Method(
        f"/{service.full_name}/{method.name}", GetMessageClass(method.output_type)
    )
    for service in (
        kv_pb2.DESCRIPTOR.services_by_name["KV"],
        cluster_pb2.DESCRIPTOR.services_by_name["Cluster"],
        auth_pb2.DESCRIPTOR.services_by_name["Auth"],
    )
    for method in service.methods
    if not method.server_streaming
}
"""The methods by the type of their request."""

CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""A clock that also counts while the machine is suspended, if the system has one."""


def now_s() -> float:
    return time.clock_gettime(CLOCK)


class WatchChannels:
    """Assigns calls that wait for changes to channels of their own, so that they never use up the streams of others."""

    def __init__(self) -> None:
        self._calls: Counter[int] = Counter()
        self._lock = threading.Lock()

    @contextmanager
    def assign(self) -> Iterator[int]:
        """Yields the number of the channel for one call. 0 is that of ordinary calls."""
        with self._lock:
            number = next(each for each in count(1) if self._calls[each] < WATCHES_PER_CHANNEL_MAX)
            self._calls[number] += 1
        try:
            yield number
        finally:
            with self._lock:
                self._calls[number] -= 1


def channel_options(config: ClientConfig, number: int = 0) -> Sequence[tuple[str, Any]]:
    """`number` is that of `WatchChannels`. gRPC lets channels to one address share a connection unless told not to."""
    return (
        ("grpc.use_local_subchannel_pool", int(number > 0)),
        ("grpc.max_send_message_length", config.message_bytes_max),
        ("grpc.max_receive_message_length", config.message_bytes_max),
        ("grpc.max_metadata_size", config.metadata_bytes_max),
        ("grpc.absolute_max_metadata_size", config.metadata_bytes_max),
        *keepalive(config.keepalive_s, config.keepalive_timeout_s),
        ("grpc.initial_reconnect_backoff_ms", RECONNECT_MS_MIN),
        ("grpc.min_reconnect_backoff_ms", RECONNECT_MS_MIN),
        ("grpc.max_reconnect_backoff_ms", RECONNECT_MS_MAX),
        ("grpc.enable_retries", 0),  # the client retries itself: only it knows whether a mutation may be applied
    )


def stubs_on(channel: grpc.Channel | grpc.aio.Channel) -> Stubs:
    """The stub of each method on a channel, by request type."""
    return {
        request: channel.unary_unary(method.path, request.SerializeToString, method.response.FromString)
        for request, method in METHODS.items()
    }
