"""The routes that select records by a filter, for which the cluster chooses the index."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, UnsetType

from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1 import queries_pb2
from ringhold.core.language.documents.json_forms import parse_token, token_text
from ringhold.core.language.indexes.sort_orders import split_order
from ringhold.core.wire.positions import OFFSET_MAX
from ringhold.core.wire.whole_cluster import selects_all_records, whole_cluster_refusal

from ..methods import QUERIES
from . import models
from .batches import json_body
from .call import RestCall, Route
from .criteria import CriteriaJson, CriteriaParameters, FilterText, criteria_of_body, criteria_of_parameters
from .parameters import Parameters
from .problems import malformed
from .queries import CountJson, ExplanationJson, Limit, count_pages, explanation_json
from .records import JsonObject
from .values import consistency_of, literal_prefix, raw_bytes


class PlannedParameters(CriteriaParameters, kw_only=True):
    order_by: (
        Annotated[str, Meta(description="Comma-separated sort fields. Prefix a field with - for descending order.")]
        | None
    ) = None
    limit: Limit = 0
    offset: Annotated[
        int, Meta(ge=0, le=OFFSET_MAX, description="Skip this many records. A `page_token` continues after them.")
    ] = 0
    fields: (
        Annotated[str, Meta(description="Include only these dotted paths of each record, separated by commas.")] | None
    ) = None
    explain: Annotated[bool, Meta(description="Include how the page was found.")] = False
    read_token: Annotated[
        bool, Meta(description="Include a read token for a transaction. The query must fit in one page.")
    ] = False


class QueryWithFilter(PlannedParameters, kw_only=True):
    filter: FilterText = "{}"


class CountWithFilter(CriteriaParameters, kw_only=True):
    filter: FilterText = "{}"


class PlanJson(ExplanationJson, kw_only=True):
    """How a page was found. `index` is null for a scan. `advice` may say how the query could read less.

    `sorted_by` is the order if the nodes have sorted, and `skipped` the number of records before the offset.
    """

    index: str | None
    indexes: Annotated[
        list[str], Meta(description="All indexes that were read. Each node or branch of an $or may use its own.")
    ]
    advice: str
    sorted_by: list[str]
    skipped: int


class QueryPageJson(models.ReadModel, kw_only=True):
    """A page of records, and the number of records examined for it. Either token continues the query.

    `warnings` say that the sort scans, or is approaching its limit.
    """

    records: list[models.RecordJson]
    examined: int
    next_page_token: models.Token | None
    previous_page_token: models.Token | None
    explanation: PlanJson | UnsetType = UNSET
    read_token: str | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET


class DeleteByCriteriaJson(CriteriaJson, kw_only=True):
    """The records under `prefix` that match `filter`."""

    page_token: str | None = None


class LongFilterJson(models.RequestModel, kw_only=True):
    """A filter that may be too long for a URL."""

    filter: JsonObject


class DeletedPageJson(models.AnswerModel, kw_only=True):
    """`count` is the number of records that this page deleted. Continue until there is no `next_page_token`."""

    count: int
    next_page_token: str | UnsetType = UNSET


def utf8(parameter: str, name: str) -> str:
    try:
        return raw_bytes(parameter).decode()
    except UnicodeDecodeError as error:
        raise malformed(f"{name} is not UTF-8") from error


def request_of(given: CriteriaParameters, filter_json: bytes) -> queries_pb2.QueryRequest:
    criteria = criteria_of_parameters(given, filter_json)
    token = parse_token(given.page_token, Reason.BAD_PAGE_TOKEN)
    return queries_pb2.QueryRequest(criteria=criteria, consistency=consistency_of(stale=given.stale), page_token=token)


async def read_page(call: RestCall, given: PlannedParameters, filter_json: bytes) -> QueryPageJson:
    request = request_of(given, filter_json)
    request.limit = given.limit
    request.offset = given.offset
    request.explain = given.explain
    request.with_read_token = given.read_token
    if given.order_by is not None:
        request.order_by.extend(split_order(utf8(given.order_by, "order_by")))
    if given.fields is not None:
        request.fields.extend(utf8(given.fields, "fields").split(","))
    page = await call.run(request)
    return QueryPageJson(
        records=await models.in_slices(models.record_json, page.records),
        examined=page.examined,
        next_page_token=token_text(page.next_page_token) or None,
        previous_page_token=token_text(page.previous_page_token) or None,
        explanation=plan_json(page) if given.explain else UNSET,
        read_token=token_text(page.read_token) or UNSET,
        warnings=page.warnings[:] or UNSET,
        **models.age_fields(page),
    )


def plan_json(page: queries_pb2.QueryResponse) -> PlanJson:
    common = explanation_json(page.explanation)
    fields = {name: getattr(common, name) for name in ExplanationJson.__struct_fields__}
    fields["indexes"] = page.explanation.indexes[:]
    how = page.explanation
    return PlanJson(
        index=how.index or None, advice=how.advice, sorted_by=how.sorted_by[:], skipped=how.skipped, **fields
    )


async def count_matches(call: RestCall, given: CriteriaParameters, filter_json: bytes) -> CountJson:
    request = request_of(given, filter_json)
    request.count_only = True
    return await count_pages(call, request)


async def query(call: RestCall, given: QueryWithFilter) -> QueryPageJson:
    """Read a page of the records that match a filter.

    The cluster chooses the index.
    """
    return await read_page(call, given, raw_bytes(given.filter))


async def count_records(call: RestCall, given: CountWithFilter) -> CountJson:
    """Count the records that match a filter."""
    return await count_matches(call, given, raw_bytes(given.filter))


async def query_by_body(call: RestCall, given: PlannedParameters) -> QueryPageJson:
    """Read a page of the records that match a filter too long for a URL."""
    body = await json_body(call, LongFilterJson)
    return await read_page(call, given, bytes(body.filter))


async def count_by_body(call: RestCall, given: CriteriaParameters) -> CountJson:
    """Count the records that match a long filter."""
    body = await json_body(call, LongFilterJson)
    return await count_matches(call, given, bytes(body.filter))


async def delete_by_criteria(call: RestCall, _given: Parameters) -> DeletedPageJson:
    """Delete one page of the records that match a filter.

    The first call changes nothing. Repeat it with each `next_page_token` as the `page_token` of the body.
    """
    body = await json_body(call, DeleteByCriteriaJson)
    request = queries_pb2.DeleteByCriteriaRequest(criteria=criteria_of_body(body))
    request.criteria.prefix = literal_prefix(body.prefix)
    if selects_all_records(request.criteria):
        raise whole_cluster_refusal("send DELETE /v1/range?all=true")
    if body.page_token is not None:
        request.page_token = parse_token(body.page_token, Reason.BAD_PAGE_TOKEN)
    page = await call.run(request)
    return DeletedPageJson(count=page.count, next_page_token=token_text(page.next_page_token) or UNSET)


ROUTES: Final = (
    Route("GET", "/v1/query", "Query", query, service=QUERIES),
    Route("GET", "/v1/query-count", "Query", count_records, service=QUERIES),
    Route("POST", "/v1/query", "Query", query_by_body, service=QUERIES, body=LongFilterJson),
    Route("POST", "/v1/query-count", "Query", count_by_body, service=QUERIES, body=LongFilterJson),
    Route(
        "POST", "/v1/query-delete", "DeleteByCriteria", delete_by_criteria, service=QUERIES, body=DeleteByCriteriaJson
    ),
)
