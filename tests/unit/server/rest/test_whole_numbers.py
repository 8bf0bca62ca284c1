"""In JSON Schema 1.0 is an integer, so a body may have it wherever the OpenAPI document asks for one."""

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
    """It gets the answer of the integer, and a fraction is refused."""
    async with rest_node() as node:
        expected = await node.ask(line, body_with(1))
        assert expected.status != 400  # this node has no indexes or quotas, but says so after it has read the body
        assert (await node.ask(line, body_with(1.0))).json == expected.json
        assert (await node.ask(line, body_with(1.5))).problem == (400, "MESSAGE_MALFORMED")
