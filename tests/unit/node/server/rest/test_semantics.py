"""What RFC 9110 and the standard of server-sent events demand of the routes."""

import json

import pytest
from support.rest import rest_node

from ringhold.api.errors import error_for
from ringhold.node.server.rest.routes import ROUTES


@pytest.fixture
async def node():
    async with rest_node() as served:
        yield served


async def test_a_body_that_is_not_the_whole_value_is_not_stored(node):
    """A fragment and a compressed body are refused."""
    assert (await node.ask("PUT /v1/kv/k", b"0123456789", ["Content-Encoding: identity"])).status == 200
    part = await node.ask("PUT /v1/kv/k", b"6789", ["Content-Range: bytes 6-9/10"])
    assert (part.status, "Content-Range" in part.json["detail"]) == (400, True)
    async with node.connect() as client:
        client.send("PUT /v1/kv/k", None, ["Transfer-Encoding: gzip, chunked"])
        client.writer.write(b"2\r\n\x1f\x8b\r\n0\r\n\r\n")
        packed = await client.answer()
    assert (packed.status, packed.headers["Accept-Encoding"]) == (415, "identity")
    assert (await node.ask("GET /v1/kv/k", None, ["Range: bytes=6-"])).body == b"0123456789"


@pytest.mark.parametrize(
    ("form", "matches"),
    [(form, True) for form in ('"{}"', "{}", 'W/"{}"', '"{}-gzip"', 'W/"{}-zstd"')]
    + [(form, False) for form in ('"a{}"', '"5e-{}"', '"{}.0"', '"0{}"', '"9,{},9"', '""')],
)
async def test_only_the_tag_of_the_version_matches(node, form, matches):
    """It may have passed a proxy. Other tags with the same digits do not match."""
    tag = form.format((await node.ask("PUT /v1/kv/k", b"v")).json["version"])
    assert (await node.ask("GET /v1/kv/k", None, [f'If-None-Match: "x", {tag}'])).status == (304 if matches else 200)
    for line in ("GET /v1/kv/k", "DELETE /v1/kv/k"):
        assert (await node.ask(line, None, [f"If-Match: {tag}"])).status == (200 if matches else 412)


async def test_a_write_says_which_conditions_it_takes(node):
    """One that it can't check is refused, never ignored."""
    for header, text in (('If-Match: "1", "2"', "this one ETag"), ('If-None-Match: "1"', "takes only *")):
        refused = await node.ask("PUT /v1/kv/k", b"v", [header])
        assert (refused.status, text in refused.json["detail"]) == (400, True)


async def test_head_is_get_without_a_body(node):
    """Also for a watch, which then ends. The connection stays usable."""
    await node.ask("PUT /v1/kv/k", b"v")
    async with node.connect() as client:
        for route in ROUTES:
            if route.method == "GET":
                client.send(f"HEAD {route.path.format(key='k', name='i')}")
                is_refused = route.rpc in ("ListDefinitions", "ListQuotas", "Query", "GetByIndex")  # level 1, no index
                expected = (await node.ask(f"GET {route.path}")).status if is_refused else 200
                assert (await client.answer(has_body=False)).status == expected, route.path
        client.send("GET /v1/kv/k")
        assert (await client.answer()).body == b"v"


@pytest.mark.long
async def test_index_entries_are_omitted_only_where_they_would_not_arrive(node):
    """A copy of the headers without them is refused."""
    entries = [f"i={number:02}{'x' * 1000}" for number in range(32)]
    await node.ask("PUT /v1/kv/k", b"v", [f"Ringhold-Index: {entry}" for entry in entries])
    for query, headers, expected in (
        ("", [], entries),
        ("?index_headers=true", ["Via: 1.1 proxy"], entries),
        ("?index_headers=false", [], ["omitted"]),
        ("", ["X-Forwarded-For: 10.0.0.1"], ["omitted"]),
        ("?output=json", ["Sec-Fetch-Mode: cors"], ["omitted"]),
    ):
        assert (await node.ask(f"GET /v1/kv/k{query}", None, headers)).headers.getall("Ringhold-Index") == expected
    assert (await node.ask("PUT /v1/kv/copy", b"v", ["Ringhold-Index: omitted"])).status == 400


async def test_an_event_source_is_told_to_come_back(node):
    """It keeps its position. Errors that do not pass have their status, which closes it."""
    accept = "Accept: text/event-stream"
    assert (await node.ask("GET /v1/watch", None, [accept, "Last-Event-ID: abc"])).problem == (422, "BAD_WATCH_TOKEN")
    node.refusal = error_for("DRAINING", "this node is stopping")
    assert (await node.ask("GET /v1/watch")).problem == (503, "DRAINING")
    answer = await node.ask("GET /v1/watch", None, [accept, "Last-Event-ID: abc"])
    assert (answer.status, answer.headers["Content-Type"]) == (200, "text/event-stream")
    event = dict(line.split(": ", 1) for line in answer.body.decode().removesuffix("\n\n").split("\n"))
    assert json.loads(event.pop("data"))["reason"] == "DRAINING"
    assert event == {"retry": "1000", "id": "abc", "event": "problem"}
