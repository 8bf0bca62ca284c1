"""The list of all REST routes, and the two that describe the API. The others are defined in modules by subject."""

from functools import cache
from importlib.resources import files
from typing import Final

from aiohttp import web

from . import aggregates, batches, definitions, events, patches, planned_queries, queries, records, usage
from .call import JSON_TYPE, RestCall, Route
from .models import AnswerModel
from .parameters import Parameters

OPENAPI_PATH: Final = "/v1/openapi.json"


class AboutJson(AnswerModel, kw_only=True):
    """What this server is, and its routes with their summaries."""

    name: str
    description: str
    openapi: str
    routes: dict[str, str]


async def about(_call: RestCall, _given: Parameters) -> AboutJson:
    """Describe the server and list its routes.

    No token is required.
    """
    return AboutJson(
        name="Ringhold",
        description="A sharded, replicated key-value store with secondary indexes",
        openapi=OPENAPI_PATH,
        routes={
            **{f"{route.method} {route.path}": route.summary for route in ROUTES},
            "GET /health/live": "Check that the process responds",
            "GET /health/ready": "Check that the node serves requests",
            "GET /health/caught-up": "Check that the node serves requests and its replicas have caught up",
            "GET /metrics": "Read the metrics for Prometheus",
        },
    )


async def openapi(call: RestCall, _given: Parameters) -> web.Response:
    """Describe these routes in OpenAPI 3.1.

    No token is required.
    """
    return web.Response(body=openapi_document(), headers=call.headers, content_type=JSON_TYPE)


@cache
def openapi_document() -> bytes:
    return files("ringhold.api").joinpath("openapi.json").read_bytes()


ROUTES: Final = (
    *records.ROUTES,
    *batches.ROUTES,
    *queries.ROUTES,
    *planned_queries.ROUTES,
    *aggregates.ROUTES,
    *patches.ROUTES,
    *events.ROUTES,
    *definitions.ROUTES,
    *usage.ROUTES,
    Route("GET", OPENAPI_PATH, "", openapi),
    Route("GET", "/", "", about),
)
