"""The bytes that a client sends on a connection to the REST API."""

import asyncio
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from aiohttp import web
from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS
from support.rest import RestNode, request_bytes
from support.small_cluster import small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.limits import Limits
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.server.admission.unchecked_bytes import UncheckedBytes
from ringhold.node.server.http_connections import HttpConnection
from ringhold.node.server.rest.parsing import ParameterParser
from ringhold.node.server.rest.routes import ROUTES

PARAMETERS = {route: ParameterParser(route).parameters for route in ROUTES}
TEXTS = (
    *(
        "k",
        "",
        "true",
        "1",
        "-1",
        "9" * 19,
        "1ms",
        "0s",
        "never",
        "*",
        '"1"',
        "json",
        "number",
        "datetime",
        "00ff",
        "%",
    ),
    *("i=v", "i=number:1e4000", "i=number:NaN", "i=datetime:0001-01-01T00:00+23:00", "i=uuid:0,i=bool:true", "\udcff"),
)
HEADERS = ("Expect", "Origin", "Host", "Authorization", "Transfer-Encoding", "Content-Length", "Upgrade", "Connection")
OPERATIONS = [
    {"op": "set", "key": "k", "value": {"base64": "MQ=="}, "indexes": {"i": [{"number": "1"}, "v"]}, "ttl_s": 1.5},
    {"op": "increment", "key": "k", "by": 1, "if_present": True},
    {"op": "touch", "key": "k", "ttl_s": None, "if_version": 1, "anchor": None},
    {"op": "get", "key": "k", "stale": False},
    {"op": "delete", "key": "k"},
    {"op": "patch", "key": "k", "merge": {"a": None}, "add": {"b.c": 0.5}, "upsert": True},
]
BODIES: Mapping[str, Any] = {
    "Set": 1,
    "RebuildIndex": {"prefix": "1", "fields": ["a.b"], "unique": True},
    "CreateIndex": {"prefix": {"base64": "MQ=="}, "fields": ["a.b", "c:date"]},
    "Batch": {"operations": OPERATIONS},
    "Transact": {"when": [{"key": "k", "exists": False}], "then": OPERATIONS[:2], "otherwise": OPERATIONS[3:]},
}
FILTERS = [{"index": "i", "from": {"date": "2026-01-31"}, "to": None}, {"index": "i", "prefix": "v"}]
LEADING = [["v", {"number": "1"}], None]


class DiscardingTransport(asyncio.Transport):
    """A client that reads everything at once."""

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Discard the data."""

    def is_closing(self) -> bool:
        return False

    def close(self) -> None:
        """The test ends the connection."""

    abort = pause_reading = resume_reading = close


def any_text(choices: Choices) -> str:
    return choices.pick(TEXTS) if choices.byte() % 4 < 3 else choices.octets().decode(errors="surrogateescape")


def any_request(choices: Choices) -> bytes:
    """Mostly a request of a route, with any values for some of its parameters."""
    route = choices.pick(ROUTES)
    headers, query = [f"Authorization: Bearer {choices.pick(('root', 'u', 'other'))}"], []
    path = route.path.partition("{")[0] + quote(any_text(choices), errors="surrogateescape") * ("{" in route.path)
    while (kind := choices.byte() % 8) and PARAMETERS[route]:
        parameter = choices.pick(PARAMETERS[route])
        if kind == 7:
            headers.append(f"{choices.pick(HEADERS)}: {any_text(choices)}")
        elif parameter.place == "header":
            headers.append(f"{parameter.name}: {any_text(choices)}")
        elif parameter.name == "where":
            query.append(f"where={quote(Choices(choices.take(8)).json_text(FILTERS)[:4_000])}")
        elif parameter.name == "leading":
            query.append(f"leading={quote(Choices(choices.take(8)).json_text(LEADING)[:4_000])}")
        else:
            query.append(f"{parameter.name}={quote(any_text(choices), safe='%', errors='surrogateescape')}")
    body = Choices(choices.take(choices.byte() % 16)).json_text(BODIES[route.rpc]) if route.rpc in BODIES else None
    return request_bytes(f"{route.method} {path}?{'&'.join(query)}", body, headers)


@virtual_time
async def check(data: bytes) -> None:
    """Each request has an answer or an error of api/errors.py, and gives back its part of the limits."""
    choices = Choices(data)
    async with small_cluster("a", is_checked=False) as cluster:
        node = RestNode(cluster, choices.pick((NO_USERS, USERS)), Limits())

        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            with cluster.supervisor.report_unexpected("request"):
                return await node.api.handle(request)

        server, unchecked = web.Server(handle), UncheckedBytes(MemoryBudget().unfinished_http_bytes)
        while choices.has_more:
            connection = HttpConnection(server, unchecked)
            connection.connection_made(DiscardingTransport())
            connection.data_received(any_request(choices) + choices.take(32 * (choices.byte() == 255)))
            await pass_time(0.02)
            connection.connection_lost(None)
        await eventually(lambda: node.is_idle)
        await server.shutdown()
        if cluster.failures:
            raise cluster.failures[0]
