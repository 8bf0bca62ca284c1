"""The OpenAPI document and the reference page say what the routes do."""

import json

import pytest

from ringhold.node.server.rest.parsing import ParameterParser
from ringhold.node.server.rest.problems import STATUS_BY_CODE, STATUS_BY_REASON
from ringhold.node.server.rest.routes import ROUTES
from scripts import openapi

REFERENCE = openapi.DOCUMENT.parents[1] / "docs" / "reference" / "rest.md"


@pytest.mark.long
def test_the_document_is_fresh() -> None:
    """It is what the routes and models give."""
    assert openapi.DOCUMENT.read_text() == openapi.document(), "run `make openapi`"


def test_the_document_avoids_what_generators_misread() -> None:
    """`make openapi-check` runs the generators themselves."""
    parts = []
    json.loads(openapi.DOCUMENT.read_text(), object_hook=lambda part: parts.append(part) or part)
    assert [each for each in parts if each.get("type") == "array" and "items" not in each] == []
    assert [each for each in parts if "discriminator" in each and "oneOf" not in each] == []
    assert [each for each in parts if "in" in each and "schema" not in each] == []


def test_the_reference_is_complete() -> None:
    """It has each route with its query parameters, each header, and each status with its own reasons."""
    page = REFERENCE.read_text()
    rows = [line for line in page.splitlines() if line.startswith("|")]
    for route in ROUTES:
        _, after_heading = page.split(f"### `{route.method.replace('HEAD', 'GET')} {route.path}`\n")
        section = after_heading.partition("\n#")[0]
        for parameter in ParameterParser(route).parameters:
            text = section if parameter.place == "query" else page
            assert parameter.place == "path" or f"`{parameter.name}`" in text
    for reason, status in (*STATUS_BY_REASON.items(), *(("", status) for status in STATUS_BY_CODE.values())):
        assert any(row.startswith(f"| {status} |") and reason in row for row in rows)
