"""The routes accept the bodies that the OpenAPI document allows."""

import pytest
from support.rest import rest_node


@pytest.mark.parametrize(
    ("line", "body_with"),
    [
        ("PUT /v1/definitions/city", lambda number: {"fields": ["city"], "rules": number}),
        ("PUT /v1/quotas?prefix=a", lambda number: {"bytes_max": number}),
        ("POST /v1/aggregate", lambda number: {"allow_scan": True, "measures": {"records": {"$sum": number}}}),
    ],
    ids=["rules", "quota", "sum"],
)
async def test_a_whole_float_is_an_integer(line, body_with):
    """JSON Schema counts 1.0 as one. A fraction is refused."""
    async with rest_node() as node:
        expected = await node.ask(line, body_with(1))
        assert expected.status != 400  # this node has no indexes or quotas, but says so after it has read the body
        assert (await node.ask(line, body_with(1.0))).json == expected.json
        assert (await node.ask(line, body_with(1.5))).problem == (400, "MESSAGE_MALFORMED")


async def test_a_json_body_is_required_where_the_document_says_so():
    """A rebuild without changes needs none."""
    async with rest_node() as node:
        paths = (await node.ask("GET /v1/openapi.json")).json["paths"]
        for path, operations in paths.items():
            body = operations.get("post", {}).get("requestBody")
            if body and "application/json" in body["content"]:
                answer = await node.ask(f"POST {path.format(name='n', key='k')}")
                assert (answer.status == 400) == body["required"], path
