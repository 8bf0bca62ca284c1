"""Creates gRPC channels, and the keepalive options with which both ends detect a dead connection."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import grpc

Options: TypeAlias = Sequence[tuple[str, Any]]


@dataclass(frozen=True, slots=True)
class ChannelTls:
    """The TLS of a channel. The certificate of the server must be for `server_name`, by default the address."""

    credentials: grpc.ChannelCredentials
    server_name: str = ""

    @property
    def options(self) -> Options:
        return (("grpc.ssl_target_name_override", self.server_name),) if self.server_name else ()


def open_channel(
    address: str, options: Options = (), *, tls: ChannelTls | None = None, use_proxy: bool = False
) -> grpc.Channel:
    """Opens a blocking channel. Ignores `http_proxy` and similar environment variables unless `use_proxy` is true."""
    options = (*options, proxy_option(use_proxy))
    if tls is None:
        return grpc.insecure_channel(address, options)
    return grpc.secure_channel(address, tls.credentials, (*options, *tls.options))


def open_async_channel(
    address: str, options: Options = (), *, tls: ChannelTls | None = None, use_proxy: bool = False
) -> grpc.aio.Channel:
    options = (*options, proxy_option(use_proxy))
    if tls is None:
        return grpc.aio.insecure_channel(address, options)
    return grpc.aio.secure_channel(address, tls.credentials, (*options, *tls.options))


def proxy_option(use_proxy: bool) -> tuple[str, int]:
    return ("grpc.enable_http_proxy", int(use_proxy))


def reconnection(*, connect_timeout_s: float, pause_s_max: float) -> Options:
    """Options for a channel that connects again soon after a failure, but gives each attempt enough time.

    Despite its name, `grpc.min_reconnect_backoff_ms` is the timeout of an attempt, with the handshakes of TCP, TLS and
    HTTP/2: three round trips. It does not delay the next attempt after one that was refused.
    """
    return (
        ("grpc.min_reconnect_backoff_ms", int(connect_timeout_s * 1000)),
        ("grpc.dns_min_time_between_resolutions_ms", 1000),  # by default a name keeps its old address for 30 s
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", int(pause_s_max * 1000)),
    )


def keepalive(silence_s: float, timeout_s: float) -> Options:
    """Options for a channel or server. It pings after `silence_s`, and closes the connection `timeout_s` later.

    `grpc.keepalive_timeout_ms` alone is not enough: a ping has a timeout of its own, `grpc.http2.ping_timeout_ms`,
    which is a minute by default. By default gRPC also pauses for minutes after two pings without data.
    """
    timeout_ms = int(timeout_s * 1000)
    return (
        ("grpc.keepalive_time_ms", int(silence_s * 1000)),
        ("grpc.keepalive_timeout_ms", timeout_ms),
        ("grpc.http2.ping_timeout_ms", timeout_ms),
        ("grpc.http2.max_pings_without_data", 0),
    )


def raise_if_cancelled() -> None:
    """Raises the CancelledError that grpc.aio drops if a stream fails at the same moment. Call it before a retry."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError
