"""The cookies, queries and forms that a browser sends to the console."""

from functools import cache
from urllib.parse import quote

from aiohttp import web
from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS, dispatcher_for
from fuzz.targets.rest_requests import DiscardingTransport
from support.console import SECRETS, console_context
from support.rest import request_bytes
from support.small_cluster import small_cluster
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.proto.ringhold.v1.kv_pb2 import GetResponse
from ringhold.core.language.slicing import finished
from ringhold.core.text.escaping import UNSAFE
from ringhold.node.base.memory_budget import MemoryBudget
from ringhold.node.server.admission.unchecked_bytes import UncheckedBytes
from ringhold.node.server.console.record_table import record_table
from ringhold.node.server.console.rendering import Templates
from ringhold.node.server.console.sessions import form_proof, session_cookie
from ringhold.node.server.console.site import ROUTES, ConsoleSite
from ringhold.node.server.console.value_display import (
    editable_value,
    edited_value,
    key_in_form,
    key_text,
    shown_value,
    typed_value,
)
from ringhold.node.server.http_connections import HttpConnection

SERVED = [route for route in ROUTES if route[1] not in ("", "ring", "activity")]
"""The others need the reports of other nodes, and take no input but a number."""
NAMES = (
    *("key", "value", "notation", "version", "ttl", "prefix", "page", "after", "index", "equals", "from", "to", "type"),
    *("where", "leading", "hash_tag", "explain", "name", "fields", "action", "node", "effects", "token", "then"),
    *("roles", "rights", "expires_in", "purpose", "requests_per_s_max"),
    *("filter", "order", "allow_scan", "count", "columns", "stored", "tree", "age", "field1", "field2", "ended"),
    *("form_id", "replace", "created", "smaller", "turn"),
)
TEXTS = (
    *("k", "", "1", "9" * 19, "lf", "crlf", "base64", "1ms", "never", "99999999d", "number", "NaN", "datetime", "a"),
    *('"\\xff"', '"\\q"', '"\\ud800"', "i>=1\ni<2", '["v", null]', "%", "%ff", "root", "/console/", "read:k", "cordon"),
    *("decommission", "put_user", "put_role", "put_token", "revoke_token", "delete_role"),
    *("compact", "spaced", '{"a":[1,NaN]}', '{"a":{"$gt":1}}', "-a,b", "k/a:"),
)
COOKIES = [session_cookie(token, SECRETS, 2**62) for token in ("root", "u", "other")]

templates = cache(Templates)


def any_text(choices: Choices) -> str:
    return quote(choices.pick(TEXTS) if choices.byte() % 4 < 3 else choices.octets()[:5_000], safe="%")


def any_request(choices: Choices, cluster_id: str) -> bytes:
    method, path = choices.pick(SERVED)
    cookie = choices.pick(COOKIES) if choices.byte() < 240 else any_text(choices)
    fields = {"proof": form_proof(cookie, SECRETS.first), "key": "k", "index": "i", "notation": "lf", "node": "a"}
    while choices.byte() % 8:
        fields[choices.pick(NAMES)] = any_text(choices)
    form = "&".join(f"{name}={text}" for name, text in fields.items())
    headers = [f"Cookie: ringhold-{cluster_id[:8]}={cookie}"]
    if method == "GET":
        return request_bytes(f"GET /console/{path}?{form}", None, headers)
    return request_bytes(f"POST /console/{path}", form.encode(), headers)


@virtual_time
async def check(data: bytes) -> None:
    """Any bytes return from a form as they were. Each request gets a page, and gives back its part of the limits."""
    notation, text = finished(editable_value(data))
    assert key_in_form(key_text(data)) == finished(edited_value(notation, typed_value(notation, text))) == data
    assert all("\0" not in text for _, text in finished(shown_value(data)).parts)
    table = finished(record_table([(b"k", GetResponse(value=data))], ()))
    assert not any(UNSAFE.search(cell.text) for cell in (*table.columns, *(table.rows[0].cells or ())))
    choices, errors = Choices(data), []
    async with small_cluster("a", is_checked=False) as cluster:
        dispatcher = dispatcher_for(cluster, choices.pick((NO_USERS, USERS)), errors)
        site = ConsoleSite(console_context(dispatcher, cluster.topology.cluster_id), templates())

        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            with cluster.supervisor.report_unexpected("request"):
                return await site.handle(request)

        server, unchecked = web.Server(handle), UncheckedBytes(MemoryBudget().unfinished_http_bytes)
        while choices.has_more:
            connection = HttpConnection(server, unchecked)
            connection.connection_made(DiscardingTransport())
            connection.data_received(any_request(choices, cluster.topology.cluster_id))
            await pass_time(0.02)
            connection.connection_lost(None)
        await eventually(lambda: dispatcher.counters.in_flight == dispatcher.counters.unread_answers.bytes == 0)
        await server.shutdown()
        for error in (*errors, *cluster.failures):
            raise error
