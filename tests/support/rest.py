"""The REST API of a node in this process, in front of a small cluster, and a client that sends bytes as they are."""

import asyncio
import json
import socket
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, cast

from aiohttp import web
from multidict import CIMultiDict

from ringhold.api.errors import error_for
from ringhold.api.limits import Limits
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.base.runtime.supervisor import Supervisor
from ringhold.node.control.indexes.service import IndexService
from ringhold.node.server.grpc.services import client_services
from ringhold.node.server.http_connections import serving_http
from ringhold.node.server.methods import Backends, handlers_of
from ringhold.node.server.rest.api import RestApi
from ringhold.node.server.rest.browsers import BrowserPolicy
from ringhold.ring.access import AccessRules

from .call_server import dispatcher_of
from .certificates import Certificates
from .small_cluster import SmallCluster, small_cluster

ALLOWED_ORIGIN = "https://app.example.com"
ALLOWED_HOST = "db.example.com"


class Unused:
    """Stands for the parts of a node that serve other services than KV."""

    def __getattr__(self, _name: str) -> None:
        return None


async def refuse_without_system_group(*_):
    raise error_for("FEATURE_NOT_ENABLED", "this node has no system group")


def indexes_without_catalog(router: Any, topology: Any) -> IndexService:
    """Its requests are checked, and then refused when they need a catalog, so it needs no system group."""
    context: Any = SimpleNamespace(topology_store=SimpleNamespace(current=None, topology=topology))
    replication: Any = SimpleNamespace(groups=None, replica_set=None, pacer=None, client_activity=None)
    unused: Any = Unused()
    made = IndexService(context=context, replication=replication, router=router, claiming_writes=unused, quotas=unused)
    context.clock, made.catalogs._ask = router.clock, refuse_without_system_group
    return made


class RestNode:
    """Node "a" of a cluster. Tests may replace `rules`, and set `refusal` to make it not ready."""

    listener: socket.socket
    client_context: ssl.SSLContext | None = None

    def __init__(self, cluster: SmallCluster, rules: AccessRules, limits: Limits) -> None:
        self.cluster = cluster
        self.rules = rules
        self.refusal: Exception | None = None
        self.audit: list[tuple[str, Mapping[str, object]]] = []
        self.port = 0
        others = dict.fromkeys(
            ("status", "activity", "explainer", "admin", "access", "backups", "scrubs", "purges"), cast("Any", Unused())
        )
        others["quotas"] = SimpleNamespace(change=refuse_without_system_group, list_quotas=refuse_without_system_group)
        others["indexes"] = indexes_without_catalog(cluster.nodes["a"].gateway.router, cluster.topology)
        backends = Backends(gateway=cluster.nodes["a"].gateway, secrets=ClusterSecrets([b"secret"]), **others)
        self.calls = dispatcher_of(
            handlers_of(backends),
            check_ready=self._check_ready,
            cluster_id=lambda: cluster.topology.cluster_id,
            limits=limits,
            clock=cluster.clock,
            supervisor=Supervisor(lambda _, error: cluster.failures.append(error)),
            rules=lambda: self.rules,
            audit=lambda event, /, **figures: self.audit.append((event, figures)),
        )
        self.services = client_services(self.calls)
        self.api = RestApi(
            dispatcher=self.calls,
            cluster_id=lambda: cluster.topology.cluster_id,
            limits=limits,
            browsers=BrowserPolicy(
                origins=[ALLOWED_ORIGIN], host_names=[ALLOWED_HOST], is_open=lambda: not self.rules.users
            ),
            needs_certificate=False,
        )

    def _check_ready(self) -> None:
        if self.refusal is not None:
            raise self.refusal

    @property
    def is_idle(self) -> bool:
        """Whether no request has a part of the limits."""
        return self.calls.counters.in_flight == self.calls.counters.unread_answers.bytes == 0

    @asynccontextmanager
    async def connect(self) -> AsyncIterator["HttpClient"]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, limit=2**20, ssl=self.client_context)
        try:
            yield HttpClient(reader, writer)
        finally:
            writer.transport.abort()

    async def ask(self, line: str, body: object = None, headers: Sequence[str] = ()) -> "HttpAnswer":
        """Send one request on a connection of its own. `line` is its method and its URL."""
        async with self.connect() as client:
            client.send(line, body, headers)
            return await client.answer(has_body=not line.startswith("HEAD"))


@dataclass
class HttpAnswer:
    status: int
    headers: CIMultiDict[str] = field(default_factory=CIMultiDict)
    body: bytes = b""

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def problem(self) -> tuple[int, str]:
        """The status and the reason of an error."""
        assert self.headers["Content-Type"] == "application/problem+json", self
        assert self.json["status"] == self.status
        return self.status, self.json["reason"]


def request_bytes(line: str, body: object = None, headers: Sequence[str] = ()) -> bytes:
    """A request. A body that is not bytes is sent as JSON. Surrogates stand for bytes that are not UTF-8."""
    encoded = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
    lines = [f"{line} HTTP/1.1", *headers, *([f"Content-Length: {len(encoded)}"] if encoded else [])]
    if not any(header.startswith("Host:") for header in headers):
        lines.append("Host: 127.0.0.1")
    return "\r\n".join([*lines, "", ""]).encode(errors="surrogateescape") + encoded


@dataclass
class HttpClient:
    """One connection."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    def send(self, line: str, body: object = None, headers: Sequence[str] = ()) -> None:
        self.writer.write(request_bytes(line, body, headers))

    async def answer(self, *, has_body: bool = True) -> HttpAnswer:
        """The next answer. The chunks of a stream are left for `event`."""
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:-2]
        answer = HttpAnswer(int(first.split()[1]), CIMultiDict(line.partition(": ")[::2] for line in lines))
        if has_body:
            answer.body = await self.reader.readexactly(int(answer.headers.get("Content-Length", 0)))
        return answer

    async def event(self) -> dict[str, str] | None:
        """The fields of the next server-sent event. None at the proper end of the stream."""
        size = int(await self.reader.readline(), 16)
        lines = (await self.reader.readexactly(size + 2)).decode().split("\n")[:-3]
        return dict(line.partition(": ")[::2] for line in lines) if size else None


@asynccontextmanager
async def rest_node(
    *node_ids: str, rules: AccessRules | None = None, limits: Limits | None = None, tls: Certificates | None = None
) -> AsyncIterator[RestNode]:
    """Serve on a free port. By default node "a" is the only one."""
    async with small_cluster(*node_ids or ("a",), limits=limits) as cluster:
        node = RestNode(cluster, rules or AccessRules(), limits or Limits())
        listener = node.listener = socket.create_server(("127.0.0.1", 0))
        node.port = listener.getsockname()[1]
        context = None
        if tls is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tls.server, tls.server_key)
            node.client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            node.client_context.load_verify_locations(tls.authority)
        async with serving_http(web.Application(), node.api.handle, [listener], context):
            yield node
