"""Connects plain grpcio stubs to all nodes of a cluster. See docs/guide/other-languages.md."""

import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc

REQUEST_ID = "ringhold-request-id"


def open_channel(target: str) -> grpc.Channel:
    """Open a channel that gives each call a request ID, and retries writes as well as reads."""
    return grpc.intercept_channel(grpc.insecure_channel(target, _options()), RequestIds())


def _options() -> list[tuple[str, Any]]:
    return [
        ("grpc.service_config", (Path(__file__).parents[1] / "service-config-with-ids.json").read_text()),
        ("grpc.service_config_disable_resolution", 1),  # a config from DNS must not replace this one
        # gRPC retries only what fits in this buffer. The largest request has 4 MiB, plus its headers.
        ("grpc.per_rpc_retry_buffer_size", 5 << 20),
        ("grpc.use_local_subchannel_pool", 1),  # otherwise, a burst on another channel would fill its connections
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 3_000),
        ("grpc.http2.ping_timeout_ms", 3_000),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.enable_http_proxy", 0),
    ]


class RequestIds(grpc.UnaryUnaryClientInterceptor):
    def intercept_unary_unary(self, continuation: Callable[..., Any], details: Any, request: Any) -> Any:
        return continuation(with_request_id(details), request)


def with_request_id(details: Any) -> Any:
    metadata = tuple(details.metadata or ())
    if REQUEST_ID in dict(metadata):
        return details
    return details._replace(metadata=(*metadata, (REQUEST_ID, str(uuid.uuid4()))))


def open_aio_channel(target: str) -> grpc.aio.Channel:
    """Like `open_channel`, for asyncio."""
    return grpc.aio.insecure_channel(target, _options(), interceptors=[AsyncRequestIds()])


class AsyncRequestIds(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, continuation: Callable[..., Any], details: Any, request: Any) -> Any:
        return await continuation(with_request_id(details), request)
