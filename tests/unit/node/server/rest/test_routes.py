"""Each verb of the data API over HTTP."""

import json
from collections.abc import AsyncIterator
from typing import Any
from urllib.parse import quote

import pytest
from support.rest import HttpClient, RestNode, rest_node
from support.small_cluster import REPLY_LOST, REQUEST_LOST, no_faults
from support.virtual_time import eventually

from ringhold.api.errors import error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.json_forms import token_text


@pytest.fixture
async def node() -> AsyncIterator[RestNode]:
    async with rest_node() as served:
        yield served
        await eventually(lambda: served.is_idle)


async def store_people(node: RestNode) -> None:
    people = {"ada": (36, "London"), "bob": (9, "Paris"), "eve": (100, "Paris")}
    operations = [
        {"op": "set", "key": f"user/{name}", "value": name, "indexes": {"age": {"number": str(age)}, "city": [city]}}
        for name, (age, city) in people.items()
    ]
    assert (await node.ask("POST /v1/batch", {"operations": operations})).status == 200


async def keys_of(node: RestNode, url: str) -> list[str]:
    page = (await node.ask(f"GET {url}")).json
    return [each["key"] for each in page["records" if "records" in page else "matches"]]


async def test_a_record_is_stored_read_and_deleted(node: RestNode) -> None:
    """The body is the value. The headers of the answer store the same record again."""
    headers = ["Ringhold-TTL: 1h", "Ringhold-Index: city=K%C3%B6ln, a%3Db=%2C%FF", "Ringhold-Index: tag="]
    stored = await node.ask("PUT /v1/kv/k", b"\xff\x00", [*headers, "Ringhold-Typed-Index: age=number:1.5"])
    version = stored.json["version"]
    assert (stored.json, stored.headers["ETag"]) == ({"key": "k", "version": version}, f'"{version}"')
    read = await node.ask("GET /v1/kv/k")
    assert (read.body, read.headers["ETag"]) == (b"\xff\x00", f'"{version}"')
    assert (await node.ask("HEAD /v1/kv/k")).headers["Content-Length"] == "2"
    copied = [f"{name}: {value}" for name, value in read.headers.items() if name.endswith(("Index", "TTL"))]
    await node.ask("PUT /v1/kv/copy", read.body, copied)
    record = (await node.ask("GET /v1/kv/copy?output=json")).json
    assert 0 < record["ttl_s"] <= 3_600
    assert record["value"] == {"base64": "/wA="}
    assert record["indexes"] == {"city": ["Köln"], "a=b": [{"base64": "LP8="}], "tag": [""], "age": [{"number": "1.5"}]}
    assert [(await node.ask("DELETE /v1/kv/k")).json["existed"] for _ in range(2)] == [True, False]
    assert (await node.ask("GET /v1/kv/k")).problem == (404, "KEY_NOT_FOUND")


async def test_a_missing_index_is_an_error_and_an_empty_result_is_not(node: RestNode) -> None:
    await store_people(node)
    for route in "GET /v1/index", "GET /v1/count", "GET /v1/values", "DELETE /v1/matches":
        for missing in "town?prefix=x", 'city?prefix=P&where=[{"index":"town","eq":"x"}]':
            assert (await node.ask(f"{route}/{missing}")).problem == (422, "INDEX_NOT_FOUND")
            assert (await node.ask(f"{route}/{missing}&missing_ok=true")).status == 200
        assert (await node.ask(f'{route}/city?prefix=x&where=[{{"index":"age","eq":"x"}}]')).status == 200


async def test_the_prefix_of_an_index_or_a_deletion_is_no_pattern(node: RestNode) -> None:
    """The advice of each refusal works."""
    deletion = {"filter": {}, "allow_scan": True}
    for line, body in (
        ("PUT /v1/definitions/i", {"fields": ["a"]}),
        ("POST /v1/rebuilds/i", {}),
        ("POST /v1/query-delete", deletion),
    ):
        assert (await node.ask(line, {**body, "prefix": "a/*"})).problem == (422, "ARGUMENT_INVALID")
    assert (await node.ask("POST /v1/query-delete", {**deletion, "prefix": {"base64": "YS8q"}})).status == 200
    await node.ask("PUT /v1/kv/a/*", b"")
    assert (await node.ask("DELETE /v1/range?prefix=a/*")).problem == (422, "ARGUMENT_INVALID")
    assert (await node.ask("DELETE /v1/range?from=a/*&to=a/%2B")).json["count"] == 1


async def test_a_key_is_the_bytes_of_its_path(node: RestNode) -> None:
    """Nothing in a path is normalised, and the longest key fits when all of its bytes are escaped."""
    paths = {"a//b/": b"a//b/", "..": b"..", "a/../b": b"a/../b", "a+b%20%25": b"a+b %", "%2541": b"%41", "/": b"/"}
    paths |= {quote(key, safe=""): key for key in (bytes(range(256)), b"\xff" * 4_096)}
    for path, key in paths.items():
        assert (await node.ask(f"PUT /v1/kv/{path}", key)).status == 200
        found = await node.cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), node.cluster.deadline)
        assert found.value == (await node.ask(f"GET /v1/kv/{path}")).body == key
    assert await keys_of(node, "/v1/scan?prefix=a%2Bb+") == ["a+b %"]


async def test_conditions_are_etags(node: RestNode) -> None:
    """A failed one changes nothing, and names the present version."""
    assert (await node.ask("PUT /v1/kv/k", b"0", ["If-Match: *"])).problem == (412, "CONDITION_NOT_MET")
    etag = (await node.ask("PUT /v1/kv/k", b"1", ["If-None-Match: *"])).headers["ETag"]
    for line, header in (
        ("PUT /v1/kv/k", "If-None-Match: *"),
        ("DELETE /v1/kv/k", 'If-Match: "999"'),
        ("POST /v1/increment/k", "If-Match: 999"),
        ("GET /v1/kv/k", 'If-Match: "999"'),
    ):
        refused = await node.ask(line, None, [header])
        assert (refused.status, refused.json["metadata"]["current_version"]) == (412, etag.strip('"'))
    assert (await node.ask("GET /v1/kv/k", None, [f'If-None-Match: "999", {etag}'])).status == 304
    replaced = await node.ask("PUT /v1/kv/k?return_previous=true", b"2", [f"If-Match: {etag}"])
    assert replaced.json["previous"]["value"] == "1"
    assert (await node.ask("GET /v1/kv/k", None, [f"If-None-Match: {etag}"])).body == b"2"


async def test_counters_ttls_and_stale_reads(node: RestNode) -> None:
    """Increment and Touch have routes of their own."""
    first = (await node.ask("POST /v1/increment/n?return_previous=true")).json
    assert (first["number"], first["previous"]) == (1, None)
    assert (await node.ask("POST /v1/increment/n?by=-5")).json["number"] == -4
    assert (await node.ask(f"POST /v1/increment/n?by={-(2**63)}")).problem == (409, "NUMBER_OUT_OF_RANGE")
    for ttl, expires in (("5m", True), ("never", False)):
        await node.ask("POST /v1/touch/n", None, [f"Ringhold-TTL: {ttl}"])
        assert ("Ringhold-TTL" in (await node.ask("GET /v1/kv/n")).headers) == expires
    assert "Ringhold-Behind" in (await node.ask("GET /v1/kv/n?stale=true")).headers
    for url in ("kv/n?output=json&", "scan?", "count?", "index/i?missing_ok=true&", "count/i?missing_ok=true&"):
        assert {"stale", "behind_ms"} <= (await node.ask(f"GET /v1/{url}stale=true")).json.keys()


async def test_a_request_with_an_id_takes_effect_once(node: RestNode) -> None:
    """The answer that a key is missing has an anchor, too. Without one, the id would promise nothing."""
    anchor = (await node.ask("HEAD /v1/kv/n")).headers["Ringhold-Anchor"]
    headers = ["Ringhold-Request-Id: 00112233-4455-6677-8899-aabbccddeeff", f"Ringhold-Anchor: {anchor}"]
    assert [(await node.ask("POST /v1/increment/n", None, headers)).json["number"] for _ in range(2)] == [1, 1]
    assert (await node.ask("DELETE /v1/kv/n", None, headers)).problem == (409, "REQUEST_ID_REUSED")
    assert (await node.ask("POST /v1/increment/n", None, headers[:1])).problem == (422, "ANCHOR_INVALID")
    add: dict[str, Any] = {"op": "increment", "key": "n"}
    batch = ["Ringhold-Request-Id: 01"]
    assert (await node.ask("POST /v1/batch", {"operations": [add]}, batch)).problem == (422, "ANCHOR_INVALID")
    for _ in range(2):
        await node.ask("POST /v1/batch", {"operations": [{**add, "anchor": int(anchor)}]}, batch)
        await node.ask("POST /v1/txn", {"then": [add]}, ["Ringhold-Request-Id: 02", headers[1]])
    assert (await node.ask("GET /v1/kv/n")).body == b"3"


@pytest.mark.long
async def test_an_unknown_outcome_can_be_resolved() -> None:
    """The problem has what Resolve needs."""
    async with rest_node("a", "b") as node:
        for number, (fault, fate) in enumerate(((REPLY_LOST, "applied"), (REQUEST_LOST, "aborted"))):
            key = quote(node.cluster.key_at("b", number))
            node.cluster.request_faults = lambda *_, fault=fault: fault
            unknown = await node.ask(f"PUT /v1/kv/{key}", b"v", ["Ringhold-Timeout: 300ms"])
            assert unknown.problem == (504, "IN_DOUBT")
            node.cluster.request_faults, metadata = no_faults, unknown.json["metadata"]
            headers = [f"Ringhold-Request-Id: {metadata['request_id']}", f"Ringhold-Anchor: {metadata['anchor']}"]
            resolved = (await node.ask(f"POST /v1/resolve/{key}", None, headers)).json
            assert resolved["outcome"] == fate


async def test_missing_partitions_are_an_error_or_marked() -> None:
    """An answer is never incomplete in silence (P5). A deletion says where to continue."""
    async with rest_node("a", "b") as node:
        everything = kv_pb2.DeleteRangeRequest(prefix=b"")
        first = await node.cluster.nodes["a"].gateway.delete_range(everything, node.cluster.deadline)
        token = token_text(first.next_page_token)
        node.cluster.cut_off.add("b")
        short = ["Ringhold-Timeout: 200ms"]
        assert (await node.ask("GET /v1/scan", None, short)).problem == (503, "INCOMPLETE")
        partial = await node.ask("GET /v1/index/i?allow_partial=true", None, short)
        assert set(node.cluster.partitions_of("b")) <= set(partial.json["missing_partitions"])
        deleted = await node.ask(f"DELETE /v1/range?all=true&page_token={token}", None, short)
        assert (deleted.problem, deleted.json["metadata"]["page_token"]) == ((503, "INCOMPLETE"), token)


async def test_scans_and_their_pages(node: RestNode) -> None:
    """A token continues its own scan only."""
    await store_people(node)
    assert await keys_of(node, "/v1/scan?from=user/b&desc=true") == ["user/eve", "user/bob"]
    first = (await node.ask("GET /v1/scan?prefix=user/&limit=2&keys_only=true")).json
    assert first["records"] == [{"key": "user/ada"}, {"key": "user/bob"}]
    last = (await node.ask(f"GET /v1/scan?prefix=user/&page_token={first['next_page_token']}")).json
    assert ([each["value"] for each in last["records"]], last["next_page_token"]) == (["eve"], None)
    assert (await node.ask(f"GET /v1/scan?page_token={first['next_page_token']}")).problem == (422, "BAD_PAGE_TOKEN")


async def test_index_queries(node: RestNode) -> None:
    """Typed values are in the order of their type."""
    await store_people(node)
    adults = quote(json.dumps([{"index": "age", "from": {"number": "18"}}]))
    assert await keys_of(node, "/v1/index/city?eq=Paris") == ["user/bob", "user/eve"]
    assert await keys_of(node, "/v1/index/city?prefix=Lo") == ["user/ada"]
    assert await keys_of(node, f"/v1/index/city?eq=Paris&where={adults}") == ["user/eve"]
    assert await keys_of(node, "/v1/index/age?desc=true") == ["user/eve", "user/ada", "user/bob"]
    page = (await node.ask("GET /v1/index/age?type=number&from=9&to=100&limit=1&values=true")).json
    assert (page["matches"][0]["index_value"], page["matches"][0]["record"]["value"]) == ({"number": "9"}, "bob")
    following = f"/v1/index/age?type=number&from=9&to=100&page_token={page['next_page_token']}"
    assert await keys_of(node, following) == ["user/ada"]


async def test_counts_and_deletions_cover_many_pages() -> None:
    """One request goes on as long as it has time."""
    async with rest_node(limits=Limits(page_counted_max=16)) as node:
        entry = kv_pb2.IndexEntry(name="i", value=b"v")
        await node.cluster.store(*(kv_pb2.SetRequest(key=b"k%d" % number, indexes=[entry]) for number in range(111)))
        patient = ["Ringhold-Timeout: 1m"]
        for line in ("GET /v1/count", "GET /v1/count/i?eq=v", "DELETE /v1/range?all=true&dry_run=true"):
            assert (await node.ask(line, None, patient)).json == {"count": 111, "next_page_token": None}
        (index,) = (await node.ask("GET /v1/indexes", None, patient)).json["indexes"]
        assert (index["name"], index["entries"]) == ("i", 111)
        for query in ("", "?prefix=", "?from=", "?prefix=k&all=true"):
            assert (await node.ask(f"DELETE /v1/range{query}")).problem == (422, "QUERY_INVALID")
        assert (await node.ask("DELETE /v1/range?prefix=k1", None, patient)).json["count"] == 22
        assert (await node.ask("GET /v1/count", None, patient)).json["count"] == 89


async def test_no_count_is_inexact() -> None:
    """Not even if a page ends within the range of a partition."""
    async with rest_node(limits=Limits(page_counted_max=16, page_examined_max=16, page_items_max=16)) as node:
        entry = kv_pb2.IndexEntry(name="i", value=b"v")
        await node.cluster.store(*(kv_pb2.SetRequest(key=b"{k}%d" % number, indexes=[entry]) for number in range(40)))
        ranges = "GET /v1/count/i?from=a", "GET /v1/values/i?from=a", "DELETE /v1/matches/i?from=a&dry_run=true"
        for line in (*ranges, "GET /v1/indexes"):
            answer = (await node.ask(line, None, ["Ringhold-Timeout: 1m"])).json
            assert (answer["next_page_token"], answer.get("inexact", False)) == (None, False), line
        for line in ("GET /v1/count/i?eq=v", "GET /v1/count/i?from=w", "GET /v1/count"):
            assert "inexact" not in (await node.ask(line, None, ["Ringhold-Timeout: 1m"])).json


async def test_a_ttl_can_be_only_for_a_new_record(node: RestNode) -> None:
    """In the routes of Set and Increment, with conditions, and in a batch."""
    await node.ask("POST /v1/increment/kept1", None, ["Ringhold-TTL: 1h", "If-None-Match: *"])
    await node.ask("PUT /v1/kv/kept2?keep_ttl=true", b"1", ["Ringhold-TTL: 1h"])
    assert (await node.ask("PUT /v1/kv/kept1?keep_ttl=true", b"0", ["If-None-Match: *"])).status == 412
    operations = [
        {"op": "set", "key": "kept1", "value": "5", "keep_ttl": True, "if_present": True},
        {"op": "increment", "key": "kept2", "ttl_s": 1},
        {"op": "increment", "key": "kept3", "ttl_s": 3_600},
    ]
    await node.ask("POST /v1/batch", {"operations": operations})
    records = (await node.ask("GET /v1/scan?prefix=kept")).json["records"]
    assert [(each["value"], round(each["ttl_s"] / 3_600)) for each in records] == [("5", 1), ("2", 1), ("1", 1)]


async def test_operations_of_a_batch_fail_one_by_one(node: RestNode) -> None:
    """The error of an operation is a problem, too."""
    key = {"base64": "/w=="}
    operations = [
        {"op": "set", "key": key, "value": "5", "if_absent": True, "ttl_s": 60},
        {"op": "increment", "key": key, "by": 2.0, "if_present": True},
        {"op": "touch", "key": key, "ttl_s": None},
        {"op": "delete", "key": key, "if_version": 999},
        {"op": "get", "key": "missing"},
    ]
    stored, added, touched, *failed = (await node.ask("POST /v1/batch", {"operations": operations})).json["results"]
    assert (stored["key"], added["number"], touched["version"]) == (key, 7, added["version"])
    assert [each["error"]["status"] for each in failed] == [412, 404]
    (read,) = (await node.ask("POST /v1/batch", {"operations": [{"op": "get", "key": key}]})).json["results"]
    assert read["record"] == (await node.ask("GET /v1/kv/%FF?output=json")).json


async def test_a_transaction_takes_one_branch(node: RestNode) -> None:
    """Comparisons are those of gRPC."""
    version = (await node.ask("PUT /v1/kv/%7Bt%7Da", b"1")).json["version"]
    when = [{"key": "{t}a", "value": "1"}, {"key": "{t}a", "version": version}, {"key": "{t}b", "exists": False}]
    body = {
        "when": when,
        "then": [{"op": "set", "key": "{t}b", "value": "2"}],
        "otherwise": [{"op": "get", "key": "{t}b"}],
    }
    first, second = [(await node.ask("POST /v1/txn", body)).json for _ in range(2)]
    assert (first["succeeded"], second["succeeded"], second["results"][0]["record"]["value"]) == (True, False, "2")


async def test_a_transaction_compares_numbers_and_fields_of_any_keys(node: RestNode) -> None:
    """No operand passes a float, and null is an operand."""
    sets = [{"op": "set", "key": key, "value": '{"x": 0.1, "z": null}' if key == "a" else "7"} for key in "abcd"]
    assert (await node.ask("POST /v1/txn", {"then": sets})).json["succeeded"]
    for comparison, holds in (
        (b'"key": "a", "field": "x", "operator": "<", "operand": 0.10000000000000000001', True),
        (b'"key": "a", "field": "z", "operator": "==", "operand": null', True),
        (b'"key": "a", "field": "x", "operator": "==", "operand": "0.1"', False),
        (b'"key": "b", "operator": ">", "operand": 7', False),
    ):
        assert (await node.ask("POST /v1/txn", b'{"when": [{%b}]}' % comparison)).json["succeeded"] is holds
    not_text = b'{"when": [{"key": "a", "field": "x", "operator": "<", "operand": "\xff"}]}'
    assert (await node.ask("POST /v1/txn", not_text)).status == 400


async def next_changes(client: HttpClient) -> tuple[str, list[Any]]:
    """The id and the data of the next event that has data."""
    while "data" not in (event := await client.event() or {"data": "the stream has ended"}):
        pass
    return event["id"], json.loads(event["data"])


async def test_a_watch_resumes_after_its_last_event(node: RestNode) -> None:
    """It ends with a problem when the node stops, and gives its room back when the client leaves."""
    async with node.connect() as client:
        client.send("GET /v1/watch?prefix=w/")
        assert (await client.answer()).headers["Content-Type"] == "text/event-stream"
        await node.ask("PUT /v1/kv/other", b"0")
        await node.ask("PUT /v1/kv/w/1", b"1")
        last_id, (change,) = await next_changes(client)
        assert (change["kind"], change["key"], change["record"]["value"]) == ("set", "w/1", "1")
    await node.ask("DELETE /v1/kv/w/1")
    async with node.connect() as client:
        client.send("GET /v1/watch?prefix=w/&with_previous=true", None, [f"Last-Event-ID: {last_id}"])
        await client.answer()
        _, (change,) = await next_changes(client)
        assert (change["kind"], change["previous"]["value"]) == ("delete", "1")
        node.refusal = error_for("DRAINING", "this node is stopping")
        node.cluster.nodes["a"].gateway.watches.close()
        while (event := await client.event() or {}).get("event") != "problem":
            assert event
        assert (json.loads(event["data"])["reason"], await client.event()) == ("DRAINING", None)


async def test_events_have_only_ascii(node: RestNode) -> None:
    """So a client gets the written text, whichever encoding it assumes and wherever it ends a line."""
    text = "Zürich \u0085 \u2028 \U0001f600"
    async with node.connect() as client:
        client.send("GET /v1/watch")
        await client.answer()
        await node.ask("PUT /v1/kv/%C3%85re", text.encode(), ["Ringhold-TTL: 1h"])
        while "data" not in (event := await client.event()):
            pass
    (change,) = json.loads(event["data"].encode("ascii"))
    assert (change["key"], change["record"]["value"], "previous" in change) == ("Åre", text, False)


async def test_a_wrong_value_is_told_what_it_must_be(node: RestNode) -> None:
    """JSON in place of a key, a value or an index value gets advice, and other mistakes keep their message."""
    must_be_bytes = '` must be a string, or {"base64": "…"} for other bytes'
    must_be_typed = 'a string with its type, such as {"number": "36"}'
    cases = [
        *(
            ({"value": each}, f"`$.operations[0].value{must_be_bytes}; to store JSON")
            for each in ({"name": "Ada"}, {}, {"base64": 1}, {"base64": "", "b": ""}, [1], 1, None)
        ),
        ({"key": 17}, f"`$.operations[0].key{must_be_bytes}"),
        *(({"indexes": {"age": each}}, must_be_typed) for each in (36, [36], {"number": 36}, [{"int": "36"}])),
        ({"indexes": ["age"]}, "Expected `object`, got `array`"),
        ({"ttl_s": "1"}, "got `str` - at `$.operations[0].ttl_s`"),
    ]
    for fields, text in cases:
        answer = await node.ask("POST /v1/batch", {"operations": [{"op": "set", "key": "k", "value": "v", **fields}]})
        assert (answer.problem[0], text in answer.json["detail"]) == (400, True), answer.json
    assert must_be_bytes in (await node.ask("POST /v1/txn", {"when": [{"key": "k", "value": {"a": 1}}]})).json["detail"]
    assert must_be_typed in (await node.ask('GET /v1/index/i?where=[{"index":"j","eq":1}]')).json["detail"]


@pytest.mark.long
async def test_a_watch_of_an_index_entry(node: RestNode) -> None:
    """An id belongs to its selection. A watch that can't begin has a status."""
    async with node.connect() as client:
        client.send("GET /v1/watch?index=age&type=number&eq=9")
        await client.answer()
        await store_people(node)
        last_id, changes = await next_changes(client)
    assert [change["key"] for change in changes] == ["user/bob"]
    assert (await node.ask(f"GET /v1/watch?key=k&after={last_id}")).problem == (422, "BAD_WATCH_TOKEN")


@pytest.mark.long
async def test_wrong_input_changes_nothing(node: RestNode) -> None:
    """400 is for what contradicts the OpenAPI document, 422 for the rest. The message names what is wrong."""
    many = ", ".join(f"i={number}" for number in range(33))
    cases: list[tuple[str, object, list[str], int, str]] = [
        ("GET /v1/nothing", None, [], 404, "GET / lists all"),
        ("POST /v1/kv/k", None, [], 405, "GET, HEAD, PUT, PATCH, DELETE"),
        ("PUT /v1/kv/", b"v", [], 400, "key is empty"),
        ("GET /v1/index/i?eq=x&hash_tag=", None, [], 400, "hash_tag is empty"),
        ("PUT /v1/kv/100%", b"v", [], 400, "write %25"),
        (f"PUT /v1/kv/{'k' * 4_097}", b"v", [], 422, "the key has 4097 bytes"),
        ("PUT /v1/kv/k?ttl=5s", b"v", [], 400, "no query parameter 'ttl'"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-TTL: 5"], 400, "500ms, 2s"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-TTL: 99999999d"], 422, "100 years"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-Indexes: a=b"], 400, "does not take the header"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-Index: %FF=b"], 422, "must be UTF-8"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-Index: a=\udcff"], 400, "percent-encoded"),
        ("PUT /v1/kv/k", b"v", [f"Ringhold-Index: {many}"], 422, "at most 32"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-Typed-Index: a=number:x"], 422, "is not a number"),
        ("PUT /v1/kv/k", b"v", ["If-Match: *", "If-None-Match: *"], 422, "only one of"),
        ("PUT /v1/kv/k", b"v", ["Content-Encoding: gzip"], 415, "Content-Encoding"),
        ("PUT /v1/kv/k", b"v", ["Ringhold-Cluster-Id: other"], 421, "the client to other"),
        ("POST /v1/increment/k", b"5", [], 400, "takes no body"),
        ("POST /v1/increment/k?by=1.5", None, [], 400, "whole number"),
        ("POST /v1/touch/k", None, [], 400, "Ringhold-TTL is missing"),
        ("GET /v1/scan?desc", None, [], 400, "true or false"),
        ("GET /v1/scan?prefix=a&prefix=b", None, [], 400, "twice"),
        ("GET /v1/scan?prefix=a&to=b", None, [], 422, "only one of"),
        ("GET /v1/scan?page_token=a", None, [], 422, "damaged"),
        ("GET /v1/index/i?where=x", None, [], 400, "where is not valid"),
        ("GET /v1/watch?index=i", None, [], 422, "both index and eq"),
        ("POST /v1/batch", b'{"operations":[{"x":' + b"[" * 100_000, [], 400, "the body is not valid"),
        ("POST /v1/batch", {"operations": [{"op": "delete", "key": "k", "if": 1}]}, [], 400, "unknown field `if`"),
        ("POST /v1/batch", {"operations": [{"op": "get", "key": {"base64": "?"}}]}, [], 422, "not base64"),
        ("POST /v1/batch", {"operations": [{"op": "set", "key": "k", "value": ""}] * 1_001}, [], 413, "has 1001"),
        ("POST /v1/txn", {"when": [{"key": "k"}]}, [], 422, "needs one of"),
        ("POST /v1/txn", {"when": [{"key": "k", "operator": "<"}]}, [], 422, "both operator and operand"),
        ("POST /v1/txn", {"when": [{"key": "k", "field": "a", "value": "1"}]}, [], 422, "both operator and operand"),
        ("POST /v1/txn", {"when": [{"key": "k", "operator": "<", "operand": 1, "exists": True}]}, [], 422, "only one"),
        ("POST /v1/txn", {"when": [{"key": "k", "operator": "<", "operand": "1"}]}, [], 422, "name a field"),
        ("POST /v1/txn", {"when": [{"key": "k", "operator": "=", "operand": 1}]}, [], 400, "operator"),
    ]
    for line, body, headers, status, text in cases:
        answer = await node.ask(line, body, headers)
        assert (answer.problem[0], text in answer.json["detail"]) == (status, True), (line[:50], answer.json)
    assert await keys_of(node, "/v1/scan") == []
