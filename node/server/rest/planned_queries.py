"""The routes that select records by a filter, for which the cluster chooses the index."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, UnsetType

from ....api._internal.documents.json_forms import parse_token, token_text
from ....api._internal.filters.parsing import invalid_filter
from ....api._internal.indexes.index_definitions import FIELDS_MAX
from ....api._internal.indexes.index_fields import split_field_list
from ....api.errors import Reason
from ....api.proto.ringhold.v1 import queries_pb2
from ..methods import QUERIES
from . import models
from .call import RestCall, Route
from .parameters import Stale
from .problems import malformed
from .queries import CountJson, ExplanationJson, Limit, PageParameters, count_pages, explanation_json
from .values import consistency_of, raw_bytes


class CriteriaParameters(PageParameters, kw_only=True):
    filter: Annotated[str, Meta(description='Select the records that match JSON such as {"city":"Paris"}.')] = "{}"
    prefix: Annotated[str, Meta(description="Select only the keys that begin with this.")] = ""
    hash_tag: (
        Annotated[str, Meta(min_length=1, description="Select only keys with this hash tag, in one partition.")] | None
    ) = None
    allow_scan: Annotated[bool, Meta(description="Read all records under the prefix if no index serves.")] = False
    stale: Stale = False


class PlannedParameters(CriteriaParameters, kw_only=True):
    order_by: (
        Annotated[str, Meta(description="Fields separated by commas, each with - before it for a descending order.")]
        | None
    ) = None
    limit: Limit = 0
    fields: (
        Annotated[str, Meta(description="Include only these dotted paths of each record, separated by commas.")] | None
    ) = None
    explain: Annotated[bool, Meta(description="Include how the page was found.")] = False


class PlanJson(ExplanationJson, kw_only=True):
    """How a page was found. `index` is null for a scan. `advice` may say how the query could read less."""

    index: str | None
    advice: str


class QueryPageJson(models.ReadModel, kw_only=True):
    """A page of records, and the number of those that were tested for it. Either token continues the query."""

    records: list[models.RecordJson]
    examined: int
    next_page_token: models.Token | None
    previous_page_token: models.Token | None
    explanation: PlanJson | UnsetType = UNSET


def utf8(parameter: str, name: str) -> str:
    try:
        return raw_bytes(parameter).decode()
    except UnicodeDecodeError as error:
        raise malformed(f"{name} is not UTF-8") from error


def request_of(given: CriteriaParameters) -> queries_pb2.QueryRequest:
    if not given.filter:  # often a variable that was not set
        raise invalid_filter("the filter is empty; {} matches all records")
    criteria = queries_pb2.Criteria(
        filter=utf8(given.filter, "filter"),
        prefix=raw_bytes(given.prefix),
        hash_tag=raw_bytes(given.hash_tag or ""),
        allow_scan=given.allow_scan,
    )
    token = parse_token(given.page_token, Reason.BAD_PAGE_TOKEN)
    return queries_pb2.QueryRequest(criteria=criteria, consistency=consistency_of(stale=given.stale), page_token=token)


async def query(call: RestCall, given: PlannedParameters) -> QueryPageJson:
    """Read a page of the records that match a filter.

    The cluster chooses the index.
    """
    request = request_of(given)
    request.limit = given.limit
    request.explain = given.explain
    if given.order_by is not None:
        request.order_by.extend(split_field_list(utf8(given.order_by, "order_by"), FIELDS_MAX))
    if given.fields is not None:
        request.fields.extend(utf8(given.fields, "fields").split(","))
    page = await call.run(request)
    return QueryPageJson(
        records=await models.in_slices(models.record_json, page.records),
        examined=page.examined,
        next_page_token=token_text(page.next_page_token) or None,
        previous_page_token=token_text(page.previous_page_token) or None,
        explanation=plan_json(page) if given.explain else UNSET,
        **models.age_fields(page),
    )


def plan_json(page: queries_pb2.QueryResponse) -> PlanJson:
    common = explanation_json(page.explanation)
    fields = {name: getattr(common, name) for name in ExplanationJson.__struct_fields__}
    return PlanJson(index=page.explanation.index or None, advice=page.explanation.advice, **fields)


async def count_records(call: RestCall, given: CriteriaParameters) -> CountJson:
    """Count the records that match a filter."""
    request = request_of(given)
    request.count_only = True
    return await count_pages(call, request)


ROUTES: Final = (
    Route("GET", "/v1/query", "Query", query, service=QUERIES),
    Route("GET", "/v1/query-count", "Query", count_records, service=QUERIES),
)
