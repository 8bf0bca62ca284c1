"""Rights, browsers, and clients that are slow or send too much."""

import asyncio
import json
import socket
from contextlib import AsyncExitStack
from hashlib import sha256

import pytest
from support.certificates import has_openssl, make_certificates
from support.rest import ALLOWED_HOST, ALLOWED_ORIGIN, request_bytes, rest_node
from support.retained_memory import retained_bytes
from support.virtual_time import eventually

from ringhold.api.errors import CLASS_BY_REASON, error_for
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.base.runtime import slices
from ringhold.node.requests.query.leader import local_query
from ringhold.node.server import http_connections
from ringhold.node.server.methods import METHODS, QUERIES, USAGE
from ringhold.node.server.rest import call as rest_call
from ringhold.node.server.rest.problems import STATUS_BY_REASON, problem_json
from ringhold.node.server.rest.routes import ROUTES
from ringhold.ring.access import AccessRules, Grant, Right, Role, Token, User

GRANTS = (*(Grant(right, b"a/") for right in (Right.READ, Right.WRITE, Right.WATCH)), Grant(Right.QUERY, b"city"))
RULES = AccessRules().changed(
    [
        *(User("root", ("admin",)), Role("a", GRANTS), User("ann", ("a",)), User("nobody", ())),
        *(Token(sha256(user.encode()).digest(), user) for user in ("root", "ann", "nobody")),
    ]
)
ROOT, ANN, NOBODY = ([f"Authorization: Bearer {user}"] for user in ("root", "ann", "nobody"))


def test_the_routes_cover_the_data_api() -> None:
    """Each method has a route, each route the rule of its method, and each reason a status."""
    services = kv_pb2.DESCRIPTOR.services_by_name["KV"], indexes_pb2.DESCRIPTOR.services_by_name["Indexes"]
    methods = {f"{service.full_name}/{method.name}" for service in services for method in service.methods}
    methods |= {name for name in METHODS if name.startswith((QUERIES, USAGE))}
    assert {f"{route.service}/{route.rpc}" for route in ROUTES if route.rpc} == methods
    assert methods <= METHODS.keys()
    assert [route.path for route in ROUTES if not route.rpc] == ["/v1/openapi.json", "/"]
    assert STATUS_BY_REASON.keys() <= CLASS_BY_REASON.keys()
    assert all(problem_json(error_for(reason, "")).status >= 400 for reason in CLASS_BY_REASON)
    assert problem_json(error_for("IN_DOUBT", "", {"cut_off": "true"})).status == 504  # 503 would mean not applied


@pytest.mark.long
async def test_each_route_needs_a_token_and_a_right() -> None:
    """Refusals are in the audit log and the metrics, under the method of the route."""
    operation = [{"op": "delete", "key": "k"}]
    bodies = {"Batch": {"operations": operation}, "Transact": {"then": operation}, "CreateIndex": {"fields": ["a"]}}
    bodies |= {"Patch": {"merge": {}}, "PatchMatches": {"filter": {}}, "DeleteByCriteria": {"filter": {"a": 1}}}
    bodies |= {"PatchFirst": {"filter": {}}, "Aggregate": {"allow_scan": True}, "ChangeQuota": {"bytes_max": 1}}
    bodies |= {"Query": {"filter": {}}}
    needed = {"Touch": ["Ringhold-TTL: 1s"], "Resolve": ["Ringhold-Request-Id: 01", "Ringhold-Anchor: 1"]}
    async with rest_node(rules=RULES) as node:
        for route in ROUTES:
            line = f"{route.method} {route.path.format(key='k', name='i')}"
            line += "?all=true" * (route.rpc in ("DeleteRange", "DeleteMatches"))
            line += "?prefix=p" * (route.rpc == "ChangeQuota")
            body = bodies.get(route.rpc) if route.body else None
            headers = needed.get(route.rpc, [])
            stranger = await node.ask(line, body, headers)
            if not route.rpc:
                assert stranger.status == 200
                continue
            assert (stranger.status, stranger.headers["WWW-Authenticate"]) == (401, "Bearer"), line
            if route.rpc in ("ListDefinitions", "ListQuotas"):  # each user may ask, and sees only what it may
                continue
            known = await node.ask(line, body, [*headers, *NOBODY])
            assert (known.json["results"][0]["error"]["status"] if route.rpc == "Batch" else known.status) == 403, line
            method = f"{route.service}/{route.rpc}"
            asked = sum(each.rpc == route.rpc for each in ROUTES[: ROUTES.index(route) + 1])
            assert node.calls.counters.finished[method, "UNAUTHENTICATED"] == asked
            assert any(event == "request_refused" and figures["method"] == method for event, figures in node.audit)
        assert node.calls.counters.finished["ringhold.v1.KV/Set", "PERMISSION_DENIED"] == 1
        refused = await node.ask("GET /v1/kv/k?access_token=root", None, ROOT)
        assert (refused.status, b"must not be in a URL" in refused.body, b"root" in refused.body) == (400, True, False)


@pytest.mark.long
async def test_answers_have_only_what_the_user_may_read() -> None:
    """A watch ends when its right is revoked."""
    async with rest_node(rules=RULES) as node, node.connect() as watcher:
        watcher.send("GET /v1/watch?index=city&eq=Paris", None, ANN)
        await watcher.answer()
        for key in ("b/1", "a/1"):
            await node.ask(f"PUT /v1/kv/{key}", b"v", [*ROOT, "Ringhold-Index: city=Paris"])
        assert [each["key"] for each in (await node.ask("GET /v1/index/city", None, ANN)).json["matches"]] == ["a/1"]
        while "data" not in (event := await watcher.event() or {}):
            assert event
        assert [change["key"] for change in json.loads(event["data"])] == ["a/1"]
        node.rules = RULES.changed([User("ann", ())])
        while "data" not in (event := await watcher.event() or {}):
            assert event
        assert (event["event"], json.loads(event["data"])["status"]) == ("problem", 403)


async def test_pages_of_other_sites_are_refused() -> None:
    """Their requests are not executed. Those of an allowed origin get the headers of CORS."""
    form = {"operations": [{"op": "set", "key": "k", "value": "<script>"}]}
    async with rest_node() as node:
        for origin in ("https://evil.example.com", "null"):
            refused = await node.ask("POST /v1/batch", form, [f"Origin: {origin}", "Content-Type: text/plain"])
            assert refused.problem == (403, "PERMISSION_DENIED")
            assert "Access-Control-Allow-Origin" not in refused.headers
        missing = await node.ask("GET /v1/kv/k", None, [f"Origin: {ALLOWED_ORIGIN}"])
        assert (missing.status, missing.headers["Access-Control-Allow-Origin"]) == (404, ALLOWED_ORIGIN)
        preflight = await node.ask("OPTIONS /v1/kv/k", None, [f"Origin: {ALLOWED_ORIGIN}"])
        assert (preflight.status, "PUT" in preflight.headers["Access-Control-Allow-Methods"]) == (204, True)
        await node.ask("PUT /v1/kv/k", b"<script>", ["Content-Type: text/html"])
        headers = (await node.ask("GET /v1/kv/k", None, ["Accept: text/html"])).headers
        assert (headers["Content-Type"], headers["X-Content-Type-Options"]) == ("application/octet-stream", "nosniff")


async def test_an_open_node_answers_only_to_its_names() -> None:
    """Otherwise a page could point its own name at the node. With users, such a page has no token."""
    async with rest_node() as node:
        for host, status in (("evil.example.com:80", 403), (ALLOWED_HOST, 200), ("localhost:1", 200), ("[::1]", 200)):
            assert (await node.ask("GET /v1/scan", None, [f"Host: {host}"])).status == status
        node.rules = RULES
        assert (await node.ask("GET /v1/scan", None, ["Host: evil.example.com", *ROOT])).status == 200


async def test_a_body_is_requested_only_if_it_is_wanted() -> None:
    """A stranger, or a value that is too large, gets its error instead of 100 Continue."""
    async with rest_node(rules=RULES) as node:
        for user, size, status in (([], 1, 401), (ROOT, MIB + 1, 413)):
            answer = await node.ask("PUT /v1/kv/k", None, [*user, "Expect: 100-continue", f"Content-Length: {size}"])
            assert (answer.status, answer.headers["Connection"]) == (status, "close")
        async with node.connect() as client:
            client.send("PUT /v1/kv/k", None, [*ROOT, "Expect: 100-continue", f"Content-Length: {MIB}"])
            assert (await client.answer()).status == 100
            client.writer.write(bytes(MIB))
            assert (await client.answer()).status == 200


async def test_bodies_are_limited_in_time_and_size() -> None:
    """One that is cut off, too slow or too long is not stored."""
    async with rest_node(limits=Limits(value_bytes_max=10)) as node:
        slow = await node.ask("PUT /v1/kv/k", None, ["Content-Length: 5", "Ringhold-Timeout: 50ms"])
        assert slow.problem == (408, "BODY_TIMED_OUT")
        async with node.connect() as client:
            client.writer.write(
                request_bytes("PUT /v1/kv/k", None, ["Transfer-Encoding: chunked"]) + b"1\r\nv\r\n" * 11
            )
            assert (await client.answer()).problem == (413, "VALUE_TOO_LARGE")
        async with node.connect() as client:
            client.writer.write(request_bytes("PUT /v1/kv/k", b"value")[:-1])
            await eventually(lambda: not node.is_idle)
        await eventually(lambda: node.is_idle)
        assert (await node.ask("GET /v1/kv/k")).status == 404


async def test_slow_senders_use_only_their_own_share() -> None:
    """Bodies that are still arriving count against the memory of their user (P12)."""
    async with rest_node(rules=RULES, limits=Limits(unread_answer_bytes_max=2 * MIB)) as node, node.connect() as slow:
        slow.send("PUT /v1/kv/a/1", None, [*ANN, f"Content-Length: {MIB}", "Ringhold-Timeout: 1m"])
        await eventually(lambda: not node.is_idle)
        refused = await node.ask("PUT /v1/kv/a/2", b"v", ANN)
        assert (refused.problem, refused.headers["Retry-After"]) == ((429, "OVERLOADED"), "1")
        assert (await node.ask("PUT /v1/kv/a/2", b"v", ROOT)).status == 200


@pytest.mark.long
async def test_an_answer_that_is_not_read_ends_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Until then it is counted in the size of its JSON, and the requests after it wait."""
    async with rest_node() as node, node.connect() as client:
        await node.ask("PUT /v1/kv/k", bytes(MIB))
        monkeypatch.setattr(http_connections, "UNREAD_S_MAX", 0.3)
        client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
        client.writer.transport.pause_reading()  # type: ignore[attr-defined]
        for _ in range(100):
            client.send("GET /v1/kv/k?output=json")
        await eventually(lambda: node.calls.counters.unread_answers.bytes > 6 * MIB)
        await eventually(lambda: node.is_idle)
        assert node.calls.counters.finished["ringhold.v1.KV/Get", "OK"] < 10


async def test_the_body_of_a_client_that_has_gone_is_freed_at_once() -> None:
    """It no longer counts, so it must not wait for the garbage collector (P12)."""
    async with rest_node() as node:
        with retained_bytes() as retained:
            async with node.connect() as client:
                client.send("PUT /v1/kv/k", None, [f"Content-Length: {MIB}"])
                client.writer.write(bytes(MIB - 1))
                await eventually(lambda: not client.writer.transport.get_write_buffer_size() and retained() > MIB)
            await eventually(lambda: node.is_idle and retained() < MIB // 2)


async def test_the_answer_to_a_client_that_has_gone_is_freed_at_once() -> None:
    async with rest_node() as node:
        await node.ask("PUT /v1/kv/k", bytes(MIB))
        with retained_bytes() as retained:
            async with node.connect() as client:
                client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
                client.writer.transport.pause_reading()  # type: ignore[attr-defined]
                for _ in range(10):
                    client.send("GET /v1/kv/k?output=json")
                await eventually(lambda: node.calls.counters.unread_answers.bytes > 6 * MIB)
            await eventually(lambda: node.is_idle and retained() < 2 * MIB)


async def test_a_query_ends_when_its_client_has_gone_and_not_before(monkeypatch) -> None:
    """The read never gets past its first pause, unless the test lets it."""
    monkeypatch.setattr(rest_call, "PRESENCE_INTERVAL_S", 0.001)
    monkeypatch.setattr(slices, "WORK_PER_SLICE", 1)
    paused, may_continue = [], asyncio.Event()

    async def pause():
        paused.append(asyncio.get_running_loop().time())
        await may_continue.wait()

    monkeypatch.setattr(local_query, "next_idle_slice", pause)
    query = "POST /v1/query?allow_scan=true", {"filter": {"a": 1}}
    async with rest_node() as node:
        await node.ask("PUT /v1/kv/k", json.dumps({"a": 1, "b": "x" * 20 * KIB}).encode())
        async with node.connect() as client:
            client.send(*query)
            await eventually(lambda: paused)
        await eventually(lambda: node.is_idle)

        paused.clear()
        answer = asyncio.ensure_future(node.ask(*query))
        await eventually(lambda: paused and asyncio.get_running_loop().time() > paused[0] + 0.02)
        may_continue.set()
        assert [each["key"] for each in (await answer).json["records"]] == ["k"]


async def begin_watch(client, query=""):
    """Returns the position at which the watch has begun."""
    client.send(f"GET /v1/watch{query}")
    assert (await client.answer()).status == 200
    return (await client.event())["id"]


async def first_event(node, query=""):
    """The first event of a watch that then ends."""
    async with node.connect() as client:
        client.send(f"GET /v1/watch?duration=1ms{query}")
        assert (await client.answer()).status == 200
        first = await client.event()
        while await client.event():
            pass
    return first


async def position_before(node, keys, value):
    """Stores the records. Returns the position before them, as soon as the first event from there has them all."""
    position = (await first_event(node))["id"]
    for key in keys:
        await node.ask(f"PUT /v1/kv/{key}", value)
    while len(json.loads((await first_event(node, f"&after={position}")).get("data", "[]"))) < len(keys):
        pass
    return position


async def position_before_large_change(node):
    """The change has 1 MiB as protobuf, and 6 MiB as JSON."""
    return await position_before(node, ["k"], bytes(MIB))


async def next_changes(client):
    while "data" not in (event := await client.event()):
        pass
    assert "event" not in event, event
    return json.loads(event["data"])


@pytest.mark.long
async def test_an_event_that_is_not_read_counts_in_the_size_of_its_json() -> None:
    """When its client has gone, the memory is free at once (P12)."""
    async with rest_node() as node:
        position = await position_before_large_change(node)
        with retained_bytes() as retained:
            async with node.connect() as client:
                client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
                client.writer.transport.pause_reading()
                client.send(f"GET /v1/watch?after={position}")
                await eventually(lambda: node.calls.counters.unread_answers.bytes > 6 * MIB)
            await eventually(lambda: node.is_idle and retained() < 5 * MIB)


@pytest.mark.long
async def test_the_duration_of_a_watch_waits_for_an_unread_event() -> None:
    """The event counts until it is read. Then the stream ends properly."""
    async with rest_node() as node, node.connect() as client, node.connect() as clock:
        position = await position_before_large_change(node)
        client.writer.transport.pause_reading()
        client.send(f"GET /v1/watch?after={position}&duration=1ms")
        await eventually(lambda: node.calls.counters.unread_answers.bytes > 6 * MIB)
        await begin_watch(clock, "?duration=10ms&key=other")
        while await clock.event():
            pass
        assert node.calls.counters.unread_answers.bytes > 6 * MIB
        client.writer.transport.resume_reading()
        assert (await client.answer()).status == 200
        assert [change["key"] for change in await next_changes(client)] == ["k"]
        while event := await client.event():
            assert "data" not in event
        await eventually(lambda: node.is_idle)


@pytest.mark.long
async def test_watchers_that_read_get_more_json_than_their_client_may_leave_unread() -> None:
    """Each event stops counting when it has left, not only when the next one has."""
    async with rest_node(limits=Limits(unread_answer_bytes_max=48 * MIB)) as node, AsyncExitStack() as connections:
        watchers = [await connections.enter_async_context(node.connect()) for _ in range(3)]
        for watcher in watchers:
            await begin_watch(watcher)
        for key in ("a", "b", "c"):
            assert (await node.ask(f"PUT /v1/kv/{key}", bytes(MIB))).status == 200
            for watcher in watchers:
                assert [change["key"] for change in await next_changes(watcher)] == [key]


@pytest.mark.long
async def test_a_lone_watcher_gets_an_event_that_exceeds_the_limit() -> None:
    """Otherwise it would resume before that event for ever."""
    async with rest_node(limits=Limits(unread_answer_bytes_max=2 * MIB)) as node, node.connect() as client:
        client.send(f"GET /v1/watch?after={await position_before_large_change(node)}")
        assert (await client.answer()).status == 200
        assert [change["key"] for change in await next_changes(client)] == ["k"]


@pytest.mark.long
async def test_watchers_that_build_their_events_together_leave_room_for_other_users() -> None:
    """The JSON of many changes is built in slices, so each watch passes its first check before any JSON counts."""
    limits = Limits(unread_answer_bytes_max=16 * MIB)
    async with rest_node(limits=limits) as node, AsyncExitStack() as connections:
        position = await position_before(node, [f"a/{number}" for number in range(200)], bytes(2 * KIB))
        node.rules = RULES
        node.listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * KIB)  # or the system takes the whole event
        watchers = [await connections.enter_async_context(node.connect()) for _ in range(12)]
        for watcher in watchers:
            watcher.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
            watcher.send(f"GET /v1/watch?after={position}", None, ROOT)
        statuses = {(await watcher.answer()).status for watcher in watchers}
        assert statuses == {200, 429}
        assert (await node.ask("GET /v1/kv/a/1", None, ANN)).status == 200


@pytest.mark.long
@pytest.mark.skipif(not has_openssl(), reason="needs the command openssl")
@pytest.mark.parametrize("path", ["/v1/kv/k?output=json", "/v1/watch?duration=1ms&after={position}"])
async def test_with_tls_an_answer_counts_until_it_is_read(tmp_path, path) -> None:
    """asyncio's TLS passes all of a write on to the socket's buffer, and would report it as sent (P12)."""
    async with rest_node(tls=make_certificates(tmp_path / "tls")) as node:
        position = await position_before_large_change(node)
        await eventually(lambda: node.is_idle)
        node.listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * KIB)
        async with node.connect() as slow:
            slow.writer.transport.pause_reading()
            slow.send(f"GET {path.format(position=position)}")
            await eventually(lambda: node.calls.counters.unread_answers.bytes > 6 * MIB)
            assert (await node.ask("GET /v1/kv/other")).status == 404
            assert node.calls.counters.unread_answers.bytes > 6 * MIB

            slow.writer.transport.resume_reading()
            answer = await slow.answer()
            assert answer.status == 200
            assert len(answer.body or (await slow.event())["data"]) > 6 * MIB
            await eventually(lambda: node.is_idle)


@pytest.mark.long
@pytest.mark.skipif(not has_openssl(), reason="needs the command openssl")
async def test_a_stop_closes_a_connection_in_its_tls_handshake(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(http_connections, "HANDSHAKE_S_MAX", 3_600)
    async with rest_node(tls=make_certificates(tmp_path / "tls")) as node:
        reader, writer = await asyncio.open_connection("127.0.0.1", node.port)
        assert (await node.ask("GET /v1/kv/k")).status == 404  # so the earlier connection has been accepted
    assert await asyncio.wait_for(reader.read(), 60) == b""
    writer.transport.abort()


@pytest.mark.long
async def test_pipelined_requests_run_in_order() -> None:
    """Also if there are more than the node reads ahead."""
    async with rest_node() as node, node.connect() as client:
        for _ in range(100):
            client.send("POST /v1/increment/n")
        assert [(await client.answer()).json["number"] for _ in range(100)] == list(range(1, 101))


async def test_a_watcher_that_leaves_is_no_error() -> None:
    """The node notices it at the next event."""
    async with rest_node() as node:
        async with node.connect() as client:
            client.send("GET /v1/watch")
            await client.answer()
        await node.ask("PUT /v1/kv/k", b"v")
        await eventually(lambda: node.is_idle)
        assert list(node.calls.counters.finished) == [("ringhold.v1.KV/Set", "OK")]


async def test_a_damaged_token_is_not_repeated(caplog: pytest.LogCaptureFixture) -> None:
    """A token from a file with CRLF makes its header invalid. Neither the log nor the answer quotes it."""
    async with rest_node() as node:
        answer = await node.ask("GET /v1/scan", None, ["Authorization: Bearer s3cret\r"])
        assert (answer.status, "BadHttpMessage" in caplog.text) == (400, True)
        assert "s3cret" not in caplog.text + answer.body.decode()
        assert "Percent-encode" in (await node.ask("GET /v1/scan?prefix=Köln")).json["detail"]


async def test_what_is_not_http_is_a_problem_too() -> None:
    """So are headers above their limits, and requests to a node that is not ready."""
    async with rest_node() as node:
        for line, headers, status in (
            ("GET /v1/kv/a b", [], 400),
            (f"GET /v1/kv/{'k' * 65 * KIB}", [], 400),
            ("GET /v1/kv/k", ["X: 1"] * 65, 400),
            ("GET /v1/kv/k", [f"X: {'x' * 16 * KIB}"] * 4, 413),
        ):
            assert (await node.ask(line, None, headers)).problem[0] == status
        assert "At most 64" in (await node.ask("GET /v1/kv/k", None, ["X: 1"] * 65)).json["detail"]
        node.refusal = error_for("DRAINING", "this node is stopping")
        draining = await node.ask("GET /v1/kv/k")
        assert (draining.problem, draining.headers["Ringhold-Cluster-Id"]) == ((503, "DRAINING"), "c1")
        assert draining.headers["Connection"] == "close"
