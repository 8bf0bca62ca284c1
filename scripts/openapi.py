"""`python -m scripts.openapi`: writes api/openapi.json from the routes, parameters and models of the REST API."""

import inspect
import json
import re
from pathlib import Path
from typing import Any, get_args, get_type_hints

import msgspec

from ringhold.node.server.rest import models, parameters, routes
from ringhold.node.server.rest.call import JSON_TYPE, Route
from ringhold.node.server.rest.events import EVENTS_TYPE, ChangeJson, LeadingValues
from ringhold.node.server.rest.parsing import Parameter, ParameterParser
from ringhold.node.server.rest.problems import PROBLEM_TYPE, STATUS_BY_CODE, STATUS_BY_REASON
from ringhold.node.server.rest.queries import Filters, Leading
from ringhold.node.server.rest.records import MERGE_PATCH_TYPE, RAW_TYPE
from ringhold.node.server.rest.routes import ROUTES

DOCUMENT = Path(__file__).resolve().parent.parent / "api" / "openapi.json"
REFERENCE = "#/components/schemas/{name}"
BYTES = {"type": "string", "format": "binary"}
ANSWER_HEADERS = {
    "ETag": "The version of the record, in quotes.",
    parameters.ANCHOR: "The anchor for the next write to this key with a request ID. Also sent with 404 and 412.",
    parameters.CREATE_VERSION: "The version with which the record was created.",
    parameters.TTL: "The time until the record expires, such as 1500ms.",
    parameters.INDEX: "Index entries: NAME=VALUE, percent-encoded. Or `omitted`: see index_headers.",
    parameters.TYPED_INDEX: "Index entries with a type: NAME=TYPE:VALUE.",
    parameters.BEHIND: "Only after a stale read: how far it may be behind, such as 20ms, or `unknown`.",
    parameters.CLUSTER_ID: "The id of the node's cluster.",
}
EXAMPLES = {
    "ChangeQuota": {"bytes_max": 10_000_000_000},
    "Aggregate": {
        "prefix": "order/",
        "allow_scan": True,
        "group_by": ["country"],
        "measures": {"revenue": {"$sum": "total:number"}},
    },
    "RebuildIndex": {"fields": ["customer", "total:number"]},
    "CreateIndex": {"prefix": "order/", "fields": ["customer", "created:datetime"]},
    "Patch": {"add_missing": {"tags": ["gift"]}, "maximum": {"rating": 5}},
    "Query": {"filter": {"status": {"$in": ["open", "paid"]}}},
    "DeleteByCriteria": {"filter": {"status": "void"}, "prefix": "order/", "allow_scan": True},
    "PatchFirst": {"filter": {"state": "open"}, "prefix": "job/", "allow_scan": True, "merge": {"state": "taken"}},
    "PatchMatches": {"filter": {"status": "open"}, "prefix": "order/", "allow_scan": True, "add": {"reminders": 1}},
    "Batch": {
        "operations": [
            {"op": "set", "key": "user/1", "value": "Ada", "indexes": {"age": {"number": "36"}}, "ttl_s": 3600},
            {"op": "get", "key": "user/2"},
        ]
    },
    "Transact": {
        "when": [{"key": "cart/{ann}", "exists": True}],
        "then": [{"op": "delete", "key": "cart/{ann}"}, {"op": "increment", "key": "orders/{ann}"}],
        "otherwise": [{"op": "get", "key": "orders/{ann}"}],
    },
}

Json = dict[str, Any]


def without_whole_floats(schema: Json) -> Json:
    """The type `integer` includes them, unlike Python's int."""
    if "anyOf" not in schema:
        return schema
    first, *others = kept = [each for each in schema.pop("anyOf") if "multipleOf" not in each]
    return {"anyOf": kept, **schema} if others else {**first, **schema}


def for_generators(schema: Json) -> Json:
    """An equivalent schema, in the form that client generators need."""
    if schema.get("type") == "array" and "prefixItems" not in schema:
        schema.setdefault("items", {})
    if "discriminator" in schema:  # the tag excludes all alternatives but one
        return {"oneOf": schema.pop("anyOf"), **schema}
    return schema


class Components:
    """The schemas of all models that the routes have used so far."""

    def __init__(self) -> None:
        self.schemas: Json = {}

    def schema(self, model: Any) -> Json:
        (schema,), used = msgspec.json.schema_components([model], ref_template=REFERENCE)
        used = json.loads(json.dumps(used), object_hook=without_whole_floats)
        self.schemas |= used
        return schema


def json_string(schema: Json) -> Json:
    return {"type": "string", "contentMediaType": JSON_TYPE, "contentSchema": schema}


def parameter_object(parameter: Parameter, model: type, components: Components) -> Json:
    own = Components()
    own.schema(model)
    schema = own.schemas[model.__name__]["properties"][parameter.name]
    schema = schema.get("anyOf", [schema])[0]
    schema = {name: value for name, value in schema.items() if name not in ("description", "default")}
    described: Json = {"name": parameter.name, "in": parameter.place, "description": parameter.description}
    leading = LeadingValues if model.__module__ == ChangeJson.__module__ else Leading  # a watch has no alternatives
    if json_model := {"where": Filters, "leading": leading}.get(parameter.name):
        # Generated clients leave out a parameter that has `content`, or join its elements with commas.
        schema = json_string(components.schema(json_model))
    elif "$ref" in schema:
        schema = {"type": "string", "enum": own.schemas[schema["$ref"].rpartition("/")[2]]["enum"]}
    return {**described, "required": parameter.is_required, "schema": schema}


def event_schema(components: Components) -> Json:
    data = {"anyOf": [components.schema(list[ChangeJson]), components.schema(models.ProblemJson)]}
    fields = {
        "id": components.schema(models.Token),
        "event": {"const": "problem"},
        "retry": {"type": "integer"},
        "data": json_string(data),
    }
    return {"type": "object", "description": "One event.", "properties": fields}


def success(route: Route, components: Components) -> Json:
    returned = get_type_hints(route.handler)["return"]
    model = (get_args(returned) or (returned,))[-1]
    content: Json = {JSON_TYPE: {"schema": components.schema(model)}} if issubclass(model, models.AnswerModel) else {}
    if route.rpc == "Get":
        content = {RAW_TYPE: {"schema": BYTES}, **content}
    elif route.rpc == "Watch":
        content = {EVENTS_TYPE: {"schema": event_schema(components)}}
    elif route.handler is routes.openapi:
        content = {JSON_TYPE: {"schema": {"type": "object"}}}
    names = (*route.headers, parameters.CLUSTER_ID)
    headers = {name: {"$ref": f"#/components/headers/{name}"} for name in names}
    return {"description": "Success.", "headers": headers, **({} if route.method == "HEAD" else {"content": content})}


def operation(route: Route, components: Components) -> Json:
    parser, is_head = ParameterParser(route), route.method == "HEAD"
    responses: Json = {"200": success(route, components)}
    if route.rpc == "Get":
        responses["304"] = {"description": "The record has a version that If-None-Match lists."}
    problem = {"description": "An error."} if is_head else {"$ref": "#/components/responses/Problem"}
    responses |= dict.fromkeys(("4XX", "5XX"), problem)
    described: Json = {
        "operationId": "head" if is_head else route.handler.__name__,
        "summary": route.summary,
        "description": " ".join(inspect.cleandoc(route.handler.__doc__ or "").split()),
        "parameters": [parameter_object(each, parser.model, components) for each in parser.parameters],
        "responses": responses,
    }
    if route.method == "PATCH":
        body = {"schema": {"type": "object"}, "example": {"status": "paid"}}
        described["requestBody"] = {"content": {MERGE_PATCH_TYPE: body}}
    elif route.body is bytes:
        described["requestBody"] = {"content": {RAW_TYPE: {"schema": BYTES}}}
    elif route.body is not None:
        body = {"schema": components.schema(route.body), "example": EXAMPLES[route.rpc]}
        described["requestBody"] = {"required": not route.is_body_optional, "content": {JSON_TYPE: body}}
    if not route.rpc:
        described["security"] = []
    return described


def document() -> str:
    """The text of api/openapi.json."""
    components, paths = Components(), dict[str, Json]()
    for route in ROUTES:
        paths.setdefault(route.path, {})[route.method.lower()] = operation(route, components)
    statuses = ", ".join(map(str, sorted({*STATUS_BY_CODE.values(), *STATUS_BY_REASON.values()})))
    problem = {
        "description": f"An error, with one of the statuses {statuses}.",
        "content": {PROBLEM_TYPE: {"schema": components.schema(models.ProblemJson)}},
    }
    headers = {name: {"description": text, "schema": {"type": "string"}} for name, text in ANSWER_HEADERS.items()}
    whole = {
        "openapi": "3.1.0",
        "info": {
            "title": "Ringhold",
            "version": "1",
            "description": "The data API. Every node answers for every key. Without users, its owner needs no token.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "headers": headers,
            "responses": {"Problem": problem},
            "schemas": dict(sorted(components.schemas.items())),
        },
    }
    whole = json.loads(json.dumps(whole), object_hook=for_generators)
    return re.sub(r'(?<=[a-z])Json(?=")', "", json.dumps(whole, indent=1, ensure_ascii=False)) + "\n"


if __name__ == "__main__":
    DOCUMENT.write_text(document())
