"""`/v1/query`: pages in both directions, counts, explanations and refusals."""

import json
from urllib.parse import urlencode

import pytest
from support.client_core import set_request
from support.rest import rest_node


async def fill(node):
    await node.cluster.store(*(set_request(f"a/{n}", json.dumps({"n": n}), {"i": str(n)}) for n in range(8)))


def query(path="/v1/query", **parameters):
    given = {"prefix": "a/", "filter": '{"n": {"$gt": 1}}', "allow_scan": "true", **parameters}
    return f"GET {path}?{urlencode(given)}"


async def test_tokens_lead_forward_and_back_in_the_order_of_the_query():
    async with rest_node() as node:
        await fill(node)

        async def page(token=""):
            found = (await node.ask(query(limit=2, page_token=token))).json
            return [each["key"] for each in found["records"]], found["previous_page_token"], found["next_page_token"]

        first, none, token = await page()
        second, _, token = await page(token)
        third, token, _ = await page(token)
        assert (first, none, second, third) == (["a/2", "a/3"], None, ["a/4", "a/5"], ["a/6", "a/7"])
        keys, token, forward = await page(token)
        assert (keys, (await page(token))[0], (await page(forward))[0]) == (second, first, third)
        assert (await node.ask(query("/v1/query-count"))).json["count"] == 6
        explained = (await node.ask(query(explain="true", fields="none"))).json
        assert (explained["examined"], explained["explanation"]["index"]) == (8, None)
        assert explained["records"][0]["value"] == "{}"
        assert (await node.ask(query(filter="{}", page_token=forward))).problem == (422, "BAD_PAGE_TOKEN")


async def test_a_token_continues_with_the_conditions_in_another_order():
    first, second = '{"$or": [{"n": {"$in": [5, 1]}}, {"n": 3}]}', '{"$or": [{"n": 3}, {"n": {"$in": [1, 5]}}]}'
    async with rest_node() as node:
        await fill(node)
        token = (await node.ask(query(filter=first, limit=1))).json["next_page_token"]
        rest = (await node.ask(query(filter=second, page_token=token))).json
        assert [each["key"] for each in rest["records"]] == ["a/3", "a/5"]


async def test_a_sorted_page_has_its_offset_once():
    async with rest_node() as node:
        await fill(node)
        given = {"order_by": "m,-n", "offset": 1, "limit": 2, "explain": "true"}
        first = (await node.ask(query(**given))).json
        assert (first["explanation"]["sorted_by"], first["explanation"]["skipped"]) == (["m", "-n"], 1)
        pages = [
            (await node.ask(query(**given, page_token=first[f"{it}_page_token"]))).json for it in ("previous", "next")
        ]
        keys = [[each["key"] for each in page["records"]] for page in (pages[0], first, pages[1])]
        assert keys == [["a/7"], ["a/6", "a/5"], ["a/4", "a/3"]]


async def test_an_order_or_a_projection_that_cannot_be_meant_is_refused():
    claim = {"filter": {}, "prefix": "a/", "allow_scan": True, "order_by": ["n desc"], "merge": {"seen": 1}}
    async with rest_node() as node:
        await fill(node)
        assert "warnings" not in (await node.ask(query(order_by="n"))).json
        for response in (await node.ask(query(order_by="n desc")), await node.ask("POST /v1/patch-first", claim)):
            assert "sort field 'n desc'" in response.json["detail"]
        assert (await node.ask(query(order_by="due"))).status == 200
        assert "cannot exclude" in (await node.ask(query(fields="-n"))).json["detail"]
        for key, time in ("1", "2026-01-01T13:00:00+02:00"), ("2", "2026-01-01T12:00:00Z"):
            await node.ask(f"PUT /v1/kv/a/{key}", {"n": 2, "at": time})
        assert "sort by at:datetime" in (await node.ask(query(order_by="at"))).json["detail"]
        assert (await node.ask(query(order_by="at:datetime"))).status == 200


async def test_a_filter_that_is_too_long_for_a_url_is_posted():
    body = {"filter": {"n": {"$in": [2, 5, "ü%41", *(f"{each:036}" for each in range(2_000))]}}}
    async with rest_node() as node:
        await fill(node)
        await node.cluster.store(set_request("a/text", json.dumps({"n": "ü%41"}), {}))
        found = (await node.ask("POST /v1/query?allow_scan=true&limit=2", body)).json
        assert [each["key"] for each in found["records"]] == ["a/2", "a/5"]
        assert (await node.ask("POST /v1/query-count?allow_scan=true", body)).json["count"] == 3
        assert (await node.ask("POST /v1/query?filter=%7B%22n%22:1%7D", body)).problem[1] == "MESSAGE_MALFORMED"


@pytest.mark.parametrize(
    ("parameters", "reason"),
    [
        ({"allow_scan": "false"}, "INDEX_NEEDED"),
        ({"order_by": "-n,-m", "allow_scan": "false"}, "INDEX_NEEDED"),
        ({"offset": 10_001}, "MESSAGE_MALFORMED"),
        ({"order_by": "a,b,c,d,e"}, "QUERY_INVALID"),
        ({"order_by": ""}, "QUERY_INVALID"),
        ({"fields": "a..b"}, "QUERY_INVALID"),
        ({"hash_tag": "{a}"}, "QUERY_INVALID"),
        ({"filter": "{n: 1}"}, "FILTER_INVALID"),
        ({"filter": b'{"\xff": 1}'}, "MESSAGE_MALFORMED"),
        ({"limit": 5_000}, "PAGE_LIMIT_TOO_LARGE"),
        ({"page_token": "AAAA"}, "BAD_PAGE_TOKEN"),
    ],
)
async def test_what_is_wrong_is_refused(parameters, reason):
    async with rest_node() as node:
        assert (await node.ask(query(**parameters))).problem[1] == reason


async def test_a_delete_goes_by_pages_that_can_be_repeated():
    async with rest_node() as node:
        await fill(node)
        body = {"filter": {"n": {"$gt": 1}}, "prefix": "a/", "allow_scan": True}
        body["page_token"] = (await node.ask("POST /v1/query-delete", body)).json["next_page_token"]
        for wrong, reason in (({"hash_tag": ""}, "QUERY_INVALID"), ({"filter": {}}, "BAD_PAGE_TOKEN")):
            assert (await node.ask("POST /v1/query-delete", body | wrong)).problem[1] == reason
        for _ in range(2):
            assert (await node.ask("POST /v1/query-delete", body)).json == {"count": 6}
        everything = await node.ask("POST /v1/query-delete", {"filter": {}, "prefix": "", "allow_scan": True})
        assert "all=true" in everything.json["detail"]
        assert (await node.ask(query("/v1/query-count", filter="{}"))).json["count"] == 2


async def test_after_leaves_out_a_key_or_an_index_value():
    async with rest_node() as node:
        await fill(node)
        assert [each["key"] for each in (await node.ask("GET /v1/scan?after=a/6")).json["records"]] == ["a/7"]
        assert [each["key"] for each in (await node.ask("GET /v1/index/i?after=2&to=4")).json["matches"]] == ["a/3"]
        for wrong in ("GET /v1/scan?after=a&from=a", "GET /v1/index/i?after=1&eq=2", "DELETE /v1/matches/i?after="):
            assert (await node.ask(wrong)).problem == (422, "QUERY_INVALID")


async def test_an_order_in_the_notation_of_sql_is_refused_unless_a_record_has_that_name():
    async with rest_node() as node:
        await fill(node)
        assert "did you mean '-n'?" in (await node.ask(query(order_by="n desc"))).json["detail"]
        await node.cluster.store(set_request("a/0", '{"n": 9, "n desc": 1}', {}))
        page = (await node.ask(query(order_by="n desc"))).json
        assert (page["records"][-1]["key"], "warnings" in page) == ("a/0", False)
