"""The REST reference, from api/openapi.json. The server supplies the gRPC method of each route and the status codes."""

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from ringhold.node.server.rest.call import Route
from ringhold.node.server.rest.problems import STATUS_BY_CODE, STATUS_BY_REASON
from ringhold.node.server.rest.routes import ROUTES

from . import ROOT
from .markdown import code_list, paragraphs, table
from .shared_rows import Row, shared_rows

Json: TypeAlias = Mapping[str, Any]

HEADER_MARK = " (header)"


def schema_names(part: Json) -> list[str]:
    """The schemas that a part of the document refers to."""
    return list(dict.fromkeys(re.findall(r"#/components/schemas/(\w+)", json.dumps(part))))


def parameter_row(parameter: Json) -> Row:
    name = f"`{parameter['name']}`" + (HEADER_MARK if parameter["in"] == "header" else "")
    sentences = [parameter["description"]]
    choices = parameter.get("schema", {}).get("enum", ())
    if len(choices) > 1 and any(f"`{choice}`" not in parameter["description"] for choice in choices):
        sentences.append(f"One of {code_list(choices)}.")
    if schemas := schema_names(parameter):
        sentences.append(f"See {code_list(schemas)} under [JSON objects](#json-objects).")
    if parameter.get("required"):
        sentences.append("Required.")
    return Row(name, " ".join(sentences))


def parameter_rows(operation: Json) -> list[Row]:
    return [parameter_row(each) for each in operation["parameters"] if each["in"] != "path"]


def route_section(route: Route, operation: Json, universal: Sequence[Row], shared: Sequence[Row]) -> str:
    rows = [row for row in parameter_rows(operation) if row not in universal]
    shared_names = [row.name.removesuffix(HEADER_MARK) for row in rows if row in shared]
    facts = {
        "[Body](#json-objects)": code_list(schema_names(operation.get("requestBody", {}))),
        "[Response](#json-objects)": code_list(schema_names(operation["responses"]["200"])),
        "gRPC method": route.rpc and f"`{route.rpc}`",
        "[Shared parameters](#shared-parameters)": ", ".join(shared_names),
    }
    summary = " ".join(f"{label}: {value}." for label, value in facts.items() if value)
    text = paragraphs(f"### `{route.method} {route.path}`", operation["description"], summary)
    if own := [row for row in rows if row not in shared]:
        text += table(("parameter", "description"), own)
    return text


def route_sections(paths: Json) -> str:
    operations = [(route, paths[route.path][route.method.lower()]) for route in ROUTES if route.method != "HEAD"]
    rows_by_route = [parameter_rows(operation) for route, operation in operations if route.rpc]
    shared = shared_rows(row for rows in rows_by_route for row in rows)
    universal = [row for row in shared if all(row in rows for rows in rows_by_route)]
    text = paragraphs("## Routes")
    text += "".join(route_section(route, operation, universal, shared) for route, operation in operations)
    names = " and ".join(row.name for row in universal)
    text += paragraphs("## Shared parameters", f"Every route accepts {names}, and lists which others it accepts.")
    return text + table(("parameter", "description"), shared)


def field_text(name: str, field: Json, is_required: bool) -> str:
    text = f"**`{name}`**" if is_required else f"`{name}`"
    choices = [choice for each in field.get("anyOf", [field]) for choice in each.get("enum", ())]
    values = ", ".join(schema_names(field)) or code_list(choices)
    return f"{text} ({values})" if values else text


def schema_row(name: str, schema: Json) -> tuple[str, str, str]:
    required = schema.get("required", ())
    fields = [field_text(key, field, key in required) for key, field in schema["properties"].items()]
    notes = [f"`{key}`: {each['description']}" for key, each in schema["properties"].items() if "description" in each]
    return f"`{name}`", ", ".join(fields), " ".join([*schema.get("description", "").split(), *notes])


def status_table() -> str:
    errors = defaultdict(list)
    for code, status in STATUS_BY_CODE.items():
        errors[status].append(f"code {code.name}")
    for reason, status in STATUS_BY_REASON.items():
        errors[status].append(f"`{reason}`")
    return table(("status", "error"), ((str(status), ", ".join(errors[status])) for status in sorted(errors)))


def rest_sections() -> str:
    document = json.loads((ROOT / "api" / "openapi.json").read_text())
    headers = [(f"`{name}`", header["description"]) for name, header in document["components"]["headers"].items()]
    schemas = [schema_row(name, schema) for name, schema in document["components"]["schemas"].items()]
    return (
        route_sections(document["paths"])
        + table(("header", "description"), headers, "## Response headers")
        + paragraphs("## JSON objects", "Required fields are bold. The OpenAPI document has their exact types.")
        + table(("object", "fields", "description"), schemas)
        + paragraphs("## HTTP status codes", "An unlisted [reason](errors.md#reasons) has the status of its gRPC code.")
        + status_table()
    )
