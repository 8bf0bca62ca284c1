"""The routes. Each handler translates its parameters, calls one gRPC method, and translates the response.

The docstring of a handler is its description in api/openapi.json. Handlers raise RingholdError.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import cache, partial
from importlib.resources import files
from typing import Any, Final, TypeVar

from aiohttp import web
from google.protobuf.message import Message

from ....api.durations import parse_duration
from ....api.errors import TRANSIENT_ERRORS, InvalidRequest, Reason, error_for
from ....api.json_forms import parse_token, token_text
from ....api.limits import KIB
from ....api.proto.ringhold.v1 import kv_pb2
from ...runtime.event_loop import next_slice
from . import answers, models, parameters, requests
from .call import RestCall
from .etags import has_tag, tag_of
from .events import stream_events
from .header_room import index_bytes_max
from .parameters import ANCHOR, Parameters
from .requests import raw_bytes

JSON_TYPE: Final = "application/json"
RAW_TYPE: Final = "application/octet-stream"
OPENAPI_PATH: Final = "/v1/openapi.json"
SMALL_BODY_BYTES_MAX = 16 * KIB

Page = TypeVar(
    "Page", kv_pb2.ScanResponse, kv_pb2.GetByIndexResponse, kv_pb2.DeleteRangeResponse, kv_pb2.ListIndexesResponse
)


async def get(call: RestCall, given: parameters.GetParameters) -> web.Response | models.RecordJson:
    """Read a record.

    The body is its value, and the headers have the rest. With `output=json` the body is the whole record.
    """
    key = raw_bytes(given.key)
    request = kv_pb2.GetRequest(key=key, consistency=requests.consistency_of(stale=given.stale))
    record = await call.run(request)
    if given.if_match and not has_tag(given.if_match, record.version):
        message = f"the condition is not met: the key has version {record.version}"
        raise error_for(Reason.CONDITION_NOT_MET, message, {"current_version": str(record.version)})
    call.headers += answers.record_headers(record, index_bytes_max(call.request, given.index_headers))
    if given.if_none_match and has_tag(given.if_none_match, record.version):
        return web.Response(status=304, headers=call.headers)
    if given.output != "raw":
        return answers.keyed_record_json(key, record)
    call.headers.append(("Content-Type", RAW_TYPE))
    return web.Response(body=record.value, headers=call.headers)


async def put(call: RestCall, given: parameters.SetParameters) -> models.ResultJson:
    """Store the body as the value of a record.

    This replaces its index entries, too, and its TTL unless `keep_ttl` is true.
    """
    request = kv_pb2.SetRequest(
        value=call.body,
        indexes=requests.header_entries(given, call.limits),
        ttl_ms=requests.ttl_ms(given.ttl),
        return_previous=given.return_previous,
        **requests.with_keep_ttl(requests.mutation_fields(given), given.keep_ttl),
    )
    return mutation_answer(call, given, await call.run(request))


async def delete(call: RestCall, given: parameters.DeleteParameters) -> models.ResultJson:
    """Delete a record.

    Succeeds if there is none.
    """
    request = kv_pb2.DeleteRequest(return_previous=given.return_previous, **requests.mutation_fields(given))
    return mutation_answer(call, given, await call.run(request))


async def increment(call: RestCall, given: parameters.IncrementParameters) -> models.ResultJson:
    """Add to the number in a record.

    A missing record counts as 0, and gets the TTL. One that exists keeps its own.
    """
    fields = requests.with_ttl_if_new(requests.mutation_fields(given), requests.ttl_ms(given.ttl))
    request = kv_pb2.IncrementRequest(delta=given.by, return_previous=given.return_previous, **fields)
    return mutation_answer(call, given, await call.run(request))


async def touch(call: RestCall, given: parameters.TouchParameters) -> models.ResultJson:
    """Replace or remove the TTL of a record."""
    request = kv_pb2.TouchRequest(ttl_ms=requests.ttl_ms(given.ttl), **requests.mutation_fields(given))
    return mutation_answer(call, given, await call.run(request))


def mutation_answer(
    call: RestCall, given: parameters.MutationParameters, response: answers.MutationResponse
) -> models.ResultJson:
    answer = answers.mutation_json(raw_bytes(given.key), response)
    call.headers.append((ANCHOR, str(response.header.log_time_ms)))
    if not isinstance(response, kv_pb2.DeleteResponse):
        call.headers.append(("ETag", tag_of(response.version)))
    if not isinstance(response, kv_pb2.TouchResponse) and getattr(given, "return_previous", False):
        answer.previous = answers.record_json(response.previous) if response.HasField("previous") else None
    return answer


async def resolve(call: RestCall, given: parameters.ResolveParameters) -> models.ResolutionJson:
    """Find out whether a request with an unknown outcome was applied.

    If it was not, it never will be.
    """
    key, request_id = raw_bytes(given.key), requests.request_id_of(given.request_id)
    request = kv_pb2.ResolveRequest(key=key, request_id=request_id, anchor=given.anchor)
    return answers.resolution_json(key, await call.run(request))


async def json_body(call: RestCall, model: type[requests.Model]) -> requests.Model:
    """Decoding can't be sliced, so large bodies take turns (P8)."""
    if len(call.body) > SMALL_BODY_BYTES_MAX:
        await next_slice()
    return requests.decode_json(call.body, model, "the body")


async def batch(call: RestCall, given: parameters.BatchParameters) -> models.ResultsJson:
    """Execute operations that succeed or fail one by one.

    With a request id, each mutation needs an `anchor`.
    """
    body = await json_body(call, models.BatchJson)
    call.limits.check_batch_length(len(body.operations))
    if given.request_id and any(isinstance(each, models.MutationModel) and not each.anchor for each in body.operations):
        raise requests.anchor_missing("the field anchor of each mutation")
    operations = await answers.in_slices(partial(requests.operation_of, limits=call.limits), body.operations)
    request = kv_pb2.BatchRequest(operations=operations, request_id=requests.request_id_of(given.request_id))
    response = await call.run(request)
    executed = zip(operations, response.results, strict=True)
    return models.ResultsJson(results=await answers.in_slices(answers.result_json, executed))


async def transact(call: RestCall, given: parameters.TransactionParameters) -> models.TransactionResultsJson:
    """Compare records of one partition and change them, in one atomic step."""
    body = await json_body(call, models.TransactionJson)
    convert = partial(requests.operation_of, limits=call.limits)
    request = kv_pb2.TransactRequest(
        when=map(requests.comparison_of, body.when),
        then=await answers.in_slices(convert, body.then),
        otherwise=await answers.in_slices(convert, body.otherwise),
        **requests.identity_fields(given),
    )
    response = await call.run(request)
    call.headers.append((ANCHOR, str(response.header.log_time_ms)))
    executed = zip(request.then if response.succeeded else request.otherwise, response.results, strict=True)
    results = await answers.in_slices(answers.result_json, executed)
    return models.TransactionResultsJson(succeeded=response.succeeded, results=results)


async def scan(call: RestCall, given: parameters.ScanParameters) -> models.RecordsJson:
    """Read a page of records, in the order of their keys."""
    request = kv_pb2.ScanRequest(
        descending=given.desc,
        limit=given.limit,
        keys_only=given.keys_only,
        allow_partial=given.allow_partial,
        consistency=requests.consistency_of(stale=given.stale),
        **requests.key_selection(given),
    )
    page = await call.run(request)
    answer = models.RecordsJson(
        records=await answers.in_slices(answers.key_json if given.keys_only else answers.record_json, page.records),
        missing_partitions=list(page.missing_partitions),
        next_page_token=token_text(page.next_page_token) or None,
    )
    answers.describe_age(answer, page)
    return answer


async def find(call: RestCall, given: parameters.QueryParameters) -> models.MatchesJson:
    """Find a page of records by an index, in the order of its values."""
    request = requests.query_of(given)
    request.descending, request.limit = given.desc, given.limit
    request.with_records, request.allow_partial = given.values, given.allow_partial
    page = await call.run(request)
    answer = models.MatchesJson(
        matches=await answers.in_slices(answers.match_json, page.matches),
        examined=page.examined,
        missing_partitions=list(page.missing_partitions),
        next_page_token=token_text(page.next_page_token) or None,
    )
    answers.describe_age(answer, page)
    return answer


async def pages(call: RestCall, request: Any, page_type: type[Page]) -> AsyncIterator[Page]:
    """Call a method for one page after the other, until the last one or until half of the time limit has passed.

    After each page, `request` has the token of the next one.
    """
    now, timeout_s = asyncio.get_running_loop().time, call.timeout_s
    deadline = now() + timeout_s
    while True:
        page = await call.run(request)
        request.page_token = page.next_page_token
        yield page
        call.timeout_s = deadline - now()
        if not request.page_token or call.timeout_s < timeout_s / 2:
            return


async def count_pages(
    call: RestCall, request: Message, page_type: type[kv_pb2.ScanResponse] | type[kv_pb2.GetByIndexResponse]
) -> models.CountJson:
    counted: list[answers.PageResponse] = [page async for page in pages(call, request, page_type)]  # type: ignore[type-var]
    token = token_text(counted[-1].next_page_token) or None
    answer = models.CountJson(count=sum(page.count for page in counted), next_page_token=token)
    answers.describe_age(answer, max(counted, key=lambda page: (not page.HasField("behind_ms"), page.behind_ms)))
    return answer


async def count(call: RestCall, given: parameters.CountParameters) -> models.CountJson:
    """Count records by their keys."""
    consistency = requests.consistency_of(stale=given.stale)
    request = kv_pb2.ScanRequest(count_only=True, consistency=consistency, **requests.key_selection(given))
    return await count_pages(call, request, kv_pb2.ScanResponse)


async def count_matches(call: RestCall, given: parameters.MatchParameters) -> models.CountJson:
    """Count the matches in an index."""
    request = requests.query_of(given)
    request.count_only = True
    return await count_pages(call, request, kv_pb2.GetByIndexResponse)


async def delete_range(call: RestCall, given: parameters.DeleteRangeParameters) -> models.CountJson:
    """Delete the records with a prefix or in a range.

    This is not atomic.
    """
    selects_all = not (given.prefix or given.start or given.end is not None)
    if selects_all != given.all:  # an empty prefix is often a variable of a shell that was not set
        raise InvalidRequest(Reason.QUERY_INVALID, "give either a prefix or a range that is not empty, or all=true")
    request, deleted = kv_pb2.DeleteRangeRequest(dry_run=given.dry_run, **requests.key_selection(given)), 0
    try:
        async for page in pages(call, request, kv_pb2.DeleteRangeResponse):
            deleted += page.count
    except TRANSIENT_ERRORS as error:
        if given.dry_run or not request.page_token:
            raise
        message = f"{deleted} records were deleted before {error.reason}; continue with the page_token in the metadata"
        progress = {"count": str(deleted), "page_token": token_text(request.page_token)}
        raise error_for(Reason.INCOMPLETE, message, {**error.details, **progress}) from error
    return models.CountJson(count=deleted, next_page_token=token_text(request.page_token) or None)


async def list_indexes(call: RestCall, given: parameters.PageParameters) -> models.IndexesJson:
    """List the indexes with their sizes."""
    request = kv_pb2.ListIndexesRequest(page_token=parse_token(given.page_token, Reason.BAD_PAGE_TOKEN))
    sizes: dict[str, models.IndexSizeJson] = {}
    async for page in pages(call, request, kv_pb2.ListIndexesResponse):
        for index in page.indexes:
            size = sizes.setdefault(index.name, models.IndexSizeJson(name=index.name, entries=0, bytes=0))
            size.entries += index.entries
            size.bytes += index.bytes
        if len(sizes) >= call.limits.page_items_max:
            break
    token = token_text(request.page_token) or None
    return models.IndexesJson(indexes=[sizes[name] for name in sorted(sizes)], next_page_token=token)


async def watch(call: RestCall, given: parameters.WatchParameters) -> web.StreamResponse:
    """Follow changes as server-sent events.

    The data of an event is an array of changes, and its id the position after them. An error ends the stream with an
    event of the type `problem`.
    """
    duration_s = parse_duration(given.duration).total_seconds() if given.duration else None
    return await stream_events(call, requests.watch_request(given), duration_s)


async def about(_call: RestCall, _given: Parameters) -> models.AboutJson:
    """Say what this server is."""
    return models.AboutJson(
        name="Ringhold",
        description="A sharded, replicated key-value store with secondary indexes",
        openapi=OPENAPI_PATH,
        routes={
            **{f"{route.method} {route.path}": route.summary for route in ROUTES},
            "GET /health/live": "Check that the process responds",
            "GET /health/ready": "Check that the node serves requests",
            "GET /metrics": "Read the metrics for Prometheus",
        },
    )


async def openapi(call: RestCall, _given: Parameters) -> web.Response:
    """Describe these routes in OpenAPI 3.1."""
    return web.Response(body=openapi_document(), headers=call.headers, content_type=JSON_TYPE)


@cache
def openapi_document() -> bytes:
    return files("ringhold.api").joinpath("openapi.json").read_bytes()


@dataclass(frozen=True, slots=True)
class Route:
    """`rpc` is the method of ringhold.v1.KV whose rights and limits apply. A route without one has no data of users.

    `body` is the model of the request's body, or `bytes`.
    """

    method: str
    path: str
    rpc: str
    handler: Callable[[RestCall, Any], Awaitable[web.StreamResponse | models.AnswerModel]]
    body: type | None = None

    @property
    def summary(self) -> str:
        return (self.handler.__doc__ or "").partition("\n")[0].rstrip(".")


ROUTES: Final = (
    Route("GET", "/v1/kv/{key}", "Get", get),
    Route("HEAD", "/v1/kv/{key}", "Get", get),
    Route("PUT", "/v1/kv/{key}", "Set", put, bytes),
    Route("DELETE", "/v1/kv/{key}", "Delete", delete),
    Route("POST", "/v1/increment/{key}", "Increment", increment),
    Route("POST", "/v1/touch/{key}", "Touch", touch),
    Route("POST", "/v1/resolve/{key}", "Resolve", resolve),
    Route("POST", "/v1/batch", "Batch", batch, models.BatchJson),
    Route("POST", "/v1/txn", "Transact", transact, models.TransactionJson),
    Route("GET", "/v1/scan", "Scan", scan),
    Route("GET", "/v1/count", "Scan", count),
    Route("DELETE", "/v1/range", "DeleteRange", delete_range),
    Route("GET", "/v1/index/{name}", "GetByIndex", find),
    Route("GET", "/v1/count/{name}", "GetByIndex", count_matches),
    Route("GET", "/v1/indexes", "ListIndexes", list_indexes),
    Route("GET", "/v1/watch", "Watch", watch),
    Route("GET", OPENAPI_PATH, "", openapi),
    Route("GET", "/", "", about),
)
