"""Patches over HTTP."""

import json

import pytest
from support.rest import rest_node

MERGE_PATCH = "Content-Type: application/merge-patch+json"


async def test_a_record_is_patched() -> None:
    """With conditions as headers, numbers in the query, and a status for each refusal."""
    async with rest_node() as node:
        assert (await node.ask("PATCH /v1/kv/k", b"{}", [MERGE_PATCH])).status == 404
        created = await node.ask("PATCH /v1/kv/k?upsert=true&add=n=0.1,a.b=-1", b"", ["Ringhold-TTL: 1h"])
        headers = [MERGE_PATCH, f"If-Match: {created.headers['ETag']}"]
        record = (await node.ask("PATCH /v1/kv/k?add=n=0.2&return_record=true", b'{"a": null}', headers)).json["record"]
        assert (record["value"], record["ttl_s"] > 0) == ('{"n":0.3}', True)
        assert (await node.ask("PATCH /v1/kv/k", b"{}", headers)).status == 412
        for query, body, status in (
            ("", b"[]", 422),
            ("add=n", b"", 400),
            ("add=n=1,n=2", b"", 422),
            ("add=%FF=1", b"", 400),
            ("add=n=x", b"", 422),
            ("add=n.x=1", b"", 409),
        ):
            assert (await node.ask(f"PATCH /v1/kv/k?{query}", body)).status == status, query


async def test_patches_in_batches_and_transactions_keep_their_digits() -> None:
    """No number passes a float."""
    async with rest_node() as node:
        patch = (
            b'{"op": "patch", "key": "k", "upsert": true, "merge": {"m": 1.10}, "add": {"n": 0.10000000000000000001}}'
        )
        assert "version" in (await node.ask("POST /v1/batch", b'{"operations": [%b]}' % patch)).json["results"][0]
        done = await node.ask("POST /v1/txn", b'{"then": [%b, {"op": "get", "key": "k"}]}' % patch)
        assert done.json["results"][1]["record"]["value"] == '{"m":1.10,"n":0.20000000000000000002}'
        for wrong in (b'"add": {"n": "one"}', b'"add": {"n": "\xff"}', b'"merge": null'):
            answer = await node.ask("POST /v1/txn", b'{"then": [{"op": "patch", "key": "k", %b}]}' % wrong)
            assert answer.json["reason"] == "PATCH_INVALID"


async def test_a_comparison_needs_a_key() -> None:
    """The document allows a comparison without one, so that is no malformed request."""
    async with rest_node() as node:
        assert (await node.ask("POST /v1/txn", b'{"when": [{"exists": true}]}')).problem == (422, "CONDITION_INVALID")


async def test_lists_money_and_the_ttl_are_edited() -> None:
    """Alone and in a batch, with the same JSON."""
    async with rest_node() as node:
        edits = b'"append": {"t": [1.10]}, "add": {"m": "0.10"}, "maximum": {"n": 2}, "ttl_s": 60, "keep_ttl": false'
        assert (await node.ask("POST /v1/patch/k", b"{%b}" % edits)).status == 404
        await node.ask("POST /v1/batch", b'{"operations": [{"op": "patch", "key": "k", "upsert": true, %b}]}' % edits)
        record = (await node.ask("POST /v1/patch/k?return_record=true", b"{%b}" % edits)).json["record"]
        assert (record["value"], record["ttl_s"] > 0) == ('{"m":"0.20","t":[1.10,1.10],"n":2}', True)
        for body, status in ((b"{}", 422), (b'{"push": {}}', 400), (b'{"remove": {"n": [2]}}', 409)):
            assert (await node.ask("POST /v1/patch/k", body)).status == status, body


async def test_matches_are_patched_page_by_page() -> None:
    """The first request changes nothing, and a repeated one nothing more."""
    async with rest_node() as node:
        await node.ask("PUT /v1/kv/a%2F1", b'{"n": 1}')
        await node.ask("PUT /v1/kv/a%2F2", b'{"n": "many"}')
        body = {"filter": {}, "prefix": "a/", "allow_scan": True, "add": {"n": 1}}

        async def ask(**more):
            return await node.ask("POST /v1/patch-matches", json.dumps(body | more).encode())

        first = (await ask()).json
        assert (first["count"], (await ask(dry_run=True)).json) == (0, {"count": 2, "refused": []})
        for _ in range(2):
            page = (await ask(page_token=first["next_page_token"])).json
            assert (page["count"], [each["key"] for each in page["refused"]], len(page)) == (1, ["a/2"], 2)
        for wrong in ({"page_token": ""}, {"hash_tag": ""}, {"ttl_s": 5}, {"filter": None}, {"allow_scan": False}):
            assert (await ask(**wrong)).status in (400, 422), wrong
        assert (await node.ask("GET /v1/kv/a%2F1")).body == b'{"n":2}'


@pytest.mark.parametrize("merge", [{"a.b": None}, {"$set": {"n": 1}}, {"a": {"n": {"$inc": 1}}}])
async def test_each_route_refuses_mongodbs_notation_unless_names_are_literal(merge) -> None:
    async with rest_node() as node:
        assert (await node.ask("PATCH /v1/kv/k?upsert=true", {"a": {"$ref": 1.5, "c.d": [{"$set": 1}]}})).status == 200
        for is_literal, status in (False, 422), (True, 200):
            changes = {"merge": merge, "literal_names": is_literal}
            operation, by_filter = {"op": "patch", "key": "k", **changes}, {"filter": {}, "allow_scan": True, **changes}
            for route, body in (
                (f"PATCH /v1/kv/k?literal_names={json.dumps(is_literal)}", merge),
                ("POST /v1/patch/k", changes),
                ("POST /v1/patch/k", changes | {"append": {"list": [1]}}),
                ("POST /v1/txn", {"then": [operation]}),
                ("POST /v1/patch-first", by_filter),
                ("POST /v1/patch-matches", by_filter),
            ):
                answer = await node.ask(route, body)
                assert answer.status == status, route
                assert is_literal or "pass literal_names" in answer.json["detail"]
            batch = await node.ask("POST /v1/batch", {"operations": [operation, {"op": "increment", "key": "n"}]})
            assert ["error" in each for each in batch.json["results"]] == [not is_literal, False]
