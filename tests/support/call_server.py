"""A dispatcher behind one of its interfaces, built as the product builds its servers."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any, Literal, cast

import grpc

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.status import from_rpc_error
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.base.tls.subject import Subject
from ringhold.node.process.servers import make_grpc_server
from ringhold.node.server.access.access_control import AccessControl
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.access.caller import Caller
from ringhold.node.server.access.trust import Trust
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.grpc.standard_services import add_standard_services
from ringhold.node.server.methods import KV, METHODS, Method
from ringhold.ring.topology import NO_ACCESS_RULES

from .direct import RawDirect, direct_server

Interface = Literal["nghttp2", "direct"]
INTERFACES = ("nghttp2", "direct")

SERVICE = "test.KV"
CLUSTER_ID = "0123456789abcdef"

Answer = Callable[[kv_pb2.GetRequest, float], Awaitable[kv_pb2.GetResponse]]


def always_ready() -> None:
    """Accepts every call."""


def plain_caller(token: str = "", address: str = "ipv4:10.0.0.1:5000", certificate: str = "") -> Caller:
    """`certificate` is the URI in it."""
    headers = [("user-agent", "x"), *([("authorization", f"Bearer {token}")] if token else [])]
    return Caller(headers, lambda: address, lambda: Subject.find([certificate]), has_gone=lambda: False)


def dispatcher_of(handlers: Mapping[Method, Any], **given: Any) -> Dispatcher:
    """Unless other arguments are `given`, it is ready, has no users, and raises unexpected errors."""

    def fail(_name: str, error: BaseException) -> None:
        raise error

    clock = given.get("clock") or BootClock()
    access = AccessControl(
        rules=given.pop("rules", lambda: NO_ACCESS_RULES),
        are_rules_current=given.pop("are_rules_current", lambda: True),
        authentication=Authentication(cluster="c"),
        trust=Trust(level="everyone"),
        audit=given.pop("audit", lambda *_, **__: None),
        clock=clock,
    )
    usual = {"check_ready": always_ready, "cluster_id": lambda: CLUSTER_ID, "limits": Limits(), "clock": clock}
    usual |= {"supervisor": Supervisor(fail, fail), "warn": lambda *_, **__: None}
    return Dispatcher(handlers=handlers, access=access, **{**usual, **given})


@dataclass
class CallServer:
    """A running server and a client's channel or direct connection to it."""

    calls: Dispatcher
    failures: list[tuple[str, BaseException]]
    request_errors: list[tuple[str, BaseException]]
    channel: Any
    address: str

    async def call(self, encoded: bytes, timeout_s: float | None = 5.0, method=f"{SERVICE}/Get", headers=()) -> bytes:
        """Call a method. Raises RingholdError as a client does."""
        if isinstance(self.channel, RawDirect):
            return await self.channel.call(method, encoded, timeout_s, headers)
        try:
            return await self.channel.unary_unary(f"/{method}")(encoded, timeout=timeout_s, metadata=headers)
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
    implementation: Interface = "nghttp2",
    watches: Any = None,
) -> AsyncIterator[CallServer]:
    """Run `answer` behind everything that the server does for each call."""
    failures: list[tuple[str, BaseException]] = []
    request_errors: list[tuple[str, BaseException]] = []
    supervisor = Supervisor(
        lambda name, error: failures.append((name, error)), lambda name, error: request_errors.append((name, error))
    )
    limits = limits or Limits()
    get, watch = (replace(METHODS[f"{KV}/{name}"], name=f"{SERVICE}/{name}") for name in ("Get", "Watch"))
    calls = dispatcher_of({get: answer, watch: watches}, check_ready=check_ready, limits=limits, supervisor=supervisor)
    async with serving(calls, limits, implementation) as (channel, address):
        yield CallServer(calls, failures, request_errors, channel, address)


@asynccontextmanager
async def serving(calls: Dispatcher, limits: Limits, interface: Interface) -> AsyncIterator[tuple[Any, str]]:
    """A client's connection to an interface of the dispatcher, and its address."""
    if interface == "direct":
        async with direct_server(calls, limits) as served, RawDirect.connected(served.port) as connection:
            yield connection, f"127.0.0.1:{served.port}"
        return
    server = make_grpc_server(limits)
    server.add_generic_rpc_handlers(client_services(calls))
    await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    address = f"127.0.0.1:{port}"
    try:
        async with grpc.aio.insecure_channel(address) as channel:
            yield channel, address
    finally:
        await server.stop(0)
