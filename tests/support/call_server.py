"""A gRPC server with a single method, built as the product builds its servers."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, cast

import grpc

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.status import from_rpc_error
from ringhold.node.config import GrpcImplementation
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.runtime.clock import BootClock
from ringhold.node.runtime.supervisor import Supervisor
from ringhold.node.server.calls import GrpcCalls

SERVICE = "test.KV"
CLUSTER_ID = "0123456789abcdef"

Answer = Callable[[kv_pb2.GetRequest, float], Awaitable[kv_pb2.GetResponse]]


def always_ready() -> None:
    """Accepts every call."""


@dataclass
class CallServer:
    """A running server and a client's channel to it."""

    calls: GrpcCalls
    failures: list[tuple[str, BaseException]]
    request_errors: list[tuple[str, BaseException]]
    channel: grpc.aio.Channel
    address: str

    async def call(self, encoded: bytes, timeout_s: float | None = 5.0) -> bytes:
        """Call the method. Raises RingholdError as a client does."""
        try:
            return await self.raw(encoded, timeout_s)
        except grpc.aio.AioRpcError as error:
            raise from_rpc_error(error) from error

    async def raw(self, encoded: bytes, timeout_s: float | None = 5.0) -> bytes:
        method: Any = self.channel.unary_unary(f"/{SERVICE}/Get")
        return cast("bytes", await method(encoded, timeout=timeout_s))


@asynccontextmanager
async def call_server(
    answer: Answer,
    limits: Limits | None = None,
    check_ready: Callable[[], None] = always_ready,
    implementation: GrpcImplementation = "completion-queue",
    watches: Any = None,
) -> AsyncIterator[CallServer]:
    """Run `answer` behind everything that the server does for each call."""
    failures: list[tuple[str, BaseException]] = []
    request_errors: list[tuple[str, BaseException]] = []
    supervisor = Supervisor(
        lambda name, error: failures.append((name, error)), lambda name, error: request_errors.append((name, error))
    )
    limits = limits or Limits()
    calls = GrpcCalls(
        check_ready=check_ready,
        cluster_id=lambda: CLUSTER_ID,
        limits=limits,
        clock=BootClock(),
        supervisor=supervisor,
        access=None,
    )
    server = make_grpc_server(limits, implementation)
    server.add_generic_rpc_handlers((calls.service(SERVICE, {"Get": (kv_pb2.GetRequest, answer)}, watches=watches),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    address = f"127.0.0.1:{port}"
    async with grpc.aio.insecure_channel(address) as channel:
        yield CallServer(calls, failures, request_errors, channel, address)
    await server.stop(0)
