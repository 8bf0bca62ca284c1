"""The routes that select records by their keys or by an index, in pages."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, TypeAlias

from google.protobuf.message import Message
from msgspec import UNSET, Meta, UnsetType, field

from ringhold.api.errors import TRANSIENT_ERRORS, InvalidRequest, Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.core.language.documents.json_forms import (
    found_value_json,
    index_value_json,
    json_bytes,
    parse_bytes,
    parse_token,
    token_text,
)
from ringhold.core.language.filters.parsing import invalid_filter
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_values import IndexValue, encode_index_range, encode_index_value
from ringhold.core.language.indexes.selections import exclude_start, require_select, selects_whole_index
from ringhold.core.language.keys import check_no_wildcard, key_after
from ringhold.core.wire.declared_indexes import missing_index
from ringhold.core.wire.filtered import Request, set_filter

from ...state.reading.queries import FILTERS_MAX, RANGES_MAX
from . import models
from .call import RestCall, Route
from .parameters import Parameters, Stale, ValueType
from .values import Fields, consistency_of, decode_json, index_name, json_value, only_one, parameter_value, raw_bytes

NAME_CHECK_S = 2.0
"""The timeout of a request that checks an index name. It waits for partitions that the lookup may not need."""

IndexName: TypeAlias = Annotated[str, Meta(min_length=1, description="The name of the index, percent-encoded.")]
PageToken: TypeAlias = Annotated[models.Token, Meta(description="`next_page_token` of the previous response.")]
Descending: TypeAlias = Annotated[bool, Meta(description="Reverse the order.")]
Limit: TypeAlias = Annotated[
    int, Meta(ge=0, le=2**32 - 1, description="The size of a page. If omitted or 0, it is 100.")
]
AllowPartial: TypeAlias = Annotated[bool, Meta(description="List partitions that don't answer, instead of failing.")]


class PageParameters(Parameters, kw_only=True):
    page_token: PageToken = ""


class RangeParameters(PageParameters, kw_only=True):
    prefix: Annotated[str, Meta(description="Select keys or index values with this prefix.")] | None = None
    start: Annotated[str, Meta(description="The start of a range, inclusive.")] | None = field(
        default=None, name="from"
    )
    end: Annotated[str, Meta(description="The end of a range, exclusive.")] | None = field(default=None, name="to")
    filter: (
        Annotated[str, Meta(description='JSON such as {"age": {"$gte": 18}}: select only records that match it.')]
        | None
    ) = None
    after: Annotated[str, Meta(description="The start of a range, exclusive. Replaces `from`.")] | None = None

    def lower_bound(self) -> str | None:
        if self.start is not None and self.after is not None:
            raise InvalidRequest(Reason.QUERY_INVALID, "give only one of from and after")
        return self.start if self.after is None else self.after


def with_filter(request: Request, given: RangeParameters) -> Request:
    """Adds the filter, if there is one, to a request whose match is complete."""
    if given.filter is None:
        return request
    if not given.filter:  # often a variable that was not set
        raise invalid_filter("the filter is empty; {} matches all records")
    try:
        set_filter(request, raw_bytes(given.filter).decode())
    except UnicodeDecodeError as error:
        raise invalid_filter("the filter is not UTF-8") from error
    return request


class PageModel(models.ReadModel, kw_only=True):
    missing_partitions: list[int] = field(default_factory=list)
    next_page_token: models.Token | None


def page_fields(page: kv_pb2.ScanResponse | kv_pb2.GetByIndexResponse) -> Fields:
    token = token_text(page.next_page_token) or None
    return {"missing_partitions": list(page.missing_partitions), "next_page_token": token, **models.age_fields(page)}


Inexact: TypeAlias = Annotated[
    bool,
    Meta(description="If true, a record that has moved in the index may count twice, or not at all."),
]


def is_inexact(page: Message) -> bool:
    """Whether a page's count may be inexact. Counts in key order have no such field."""
    return getattr(page, "inexact", False)


class CountJson(models.ReadModel, kw_only=True):
    """A number of records. Unless `next_page_token` is null, continue with it and add the numbers."""

    count: int
    next_page_token: models.Token | None
    inexact: Inexact = False


def range_of(start: bytes | None, end: bytes | None) -> kv_pb2.Range | None:
    return None if start is None and end is None else kv_pb2.Range(start=start, end=end)


async def pages(call: RestCall, request: Any) -> AsyncIterator[Any]:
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


async def count_pages(call: RestCall, request: Message) -> CountJson:
    return count_json([page async for page in pages(call, request)])


def count_json(counted: Sequence[Any]) -> CountJson:
    token = token_text(counted[-1].next_page_token) or None
    oldest = max(counted, key=lambda page: (not page.HasField("behind_ms"), page.behind_ms))
    count, inexact = sum(page.count for page in counted), any(map(is_inexact, counted))
    return CountJson(count=count, next_page_token=token, inexact=inexact, **models.age_fields(oldest))


# By keys


def key_selection(given: RangeParameters) -> Fields:
    """The `match` and the page token of a request for keys. Without parameters it selects all."""
    texts = (given.prefix, given.lower_bound(), given.end)
    prefix, start, end = (None if text is None else raw_bytes(text) for text in texts)
    if given.after is not None:
        start = key_after(start or b"")
    match = only_one({"prefix": prefix, "range": range_of(start, end)}, Reason.QUERY_INVALID, "prefix and from/to")
    return {**(match or {"prefix": b""}), "page_token": parse_token(given.page_token, Reason.BAD_PAGE_TOKEN)}


class CountParameters(RangeParameters, kw_only=True):
    stale: Stale = False


async def count(call: RestCall, given: CountParameters) -> CountJson:
    """Count records by their keys."""
    consistency = consistency_of(stale=given.stale)
    request = kv_pb2.ScanRequest(count_only=True, consistency=consistency, **key_selection(given))
    return await count_pages(call, with_filter(request, given))


class ScanParameters(CountParameters, kw_only=True):
    desc: Descending = False
    limit: Limit = 0
    allow_partial: AllowPartial = False
    keys_only: Annotated[bool, Meta(description="Leave out everything but the keys.")] = False


class RecordsJson(PageModel, kw_only=True):
    """A page of records. It is the last one if `next_page_token` is null. A filter has tested `examined` records."""

    records: list[models.RecordJson]
    examined: int | UnsetType = UNSET


async def scan(call: RestCall, given: ScanParameters) -> RecordsJson:
    """Read a page of records, in the order of their keys."""
    request = kv_pb2.ScanRequest(
        descending=given.desc,
        limit=given.limit,
        keys_only=given.keys_only,
        allow_partial=given.allow_partial,
        consistency=consistency_of(stale=given.stale),
        **key_selection(given),
    )
    page = await call.run(with_filter(request, given))
    examined = UNSET if given.filter is None else page.examined
    convert = (lambda record: models.RecordJson(key=json_bytes(record.key))) if given.keys_only else models.record_json
    return RecordsJson(records=await models.in_slices(convert, page.records), examined=examined, **page_fields(page))


class DeleteRangeParameters(RangeParameters, kw_only=True):
    all: Annotated[bool, Meta(description="Required to select all keys.")] = False
    dry_run: Annotated[bool, Meta(description="Only count the records.")] = False


async def delete_range(call: RestCall, given: DeleteRangeParameters) -> CountJson:
    """Delete the records with a prefix or in a range.

    This is not atomic.
    """
    selects_all = not (given.prefix or given.start or given.after or given.end is not None)
    if selects_all != given.all:  # an empty prefix is often a variable of a shell that was not set
        raise InvalidRequest(Reason.QUERY_INVALID, "give either a prefix or a range that is not empty, or all=true")
    check_no_wildcard(given.prefix, "select its keys with from and to")
    request = kv_pb2.DeleteRangeRequest(dry_run=given.dry_run, **key_selection(given))
    return await delete_pages(call, with_filter(request, given))


async def delete_pages(call: RestCall, request: kv_pb2.DeleteRangeRequest | kv_pb2.DeleteMatchesRequest) -> CountJson:
    deleted = 0
    inexact = False
    try:
        async for page in pages(call, request):
            deleted += page.count
            inexact |= is_inexact(page)
    except TRANSIENT_ERRORS as error:
        if request.dry_run or not request.page_token:
            raise
        message = f"{deleted} records were deleted before {error.reason}; continue with the page_token in the metadata"
        progress = {"count": str(deleted), "page_token": token_text(request.page_token)}
        raise error_for(Reason.INCOMPLETE, message, {**error.details, **progress}) from error
    return CountJson(count=deleted, next_page_token=token_text(request.page_token) or None, inexact=inexact)


# By an index


Choices: TypeAlias = Annotated[list[models.WrittenIndexValue | None], Meta(max_length=RANGES_MAX)]
Leading: TypeAlias = Annotated[list[models.WrittenIndexValue | Choices | None], Meta(max_length=FIELDS_MAX)]
"""For each leading field a value, null, or an array of alternatives."""


class FilterJson(models.RequestModel, kw_only=True):
    """A record must have one of the selected values in `index`: `eq`, those with `prefix`, or `from` up to `to`."""

    index: str
    leading: Leading = field(default_factory=list)
    eq: models.WrittenIndexValue | None = None
    prefix: models.Bytes | None = None
    start: models.WrittenIndexValue | None = field(default=None, name="from")
    end: models.WrittenIndexValue | None = field(default=None, name="to")


Filters: TypeAlias = Annotated[list[FilterJson], Meta(max_length=FILTERS_MAX)]


class SelectionParameters(RangeParameters, kw_only=True):
    name: IndexName
    eq: Annotated[str, Meta(description="Select this index value.")] | None = None
    type: ValueType | None = None
    where: Annotated[str, Meta(description="Conditions on other indexes, as a JSON array.")] | None = None
    leading: (
        Annotated[
            str,
            Meta(description="A JSON array with a value, or an array of alternatives, for each leading field."),
        ]
        | None
    ) = None
    hash_tag: (
        Annotated[str, Meta(min_length=1, description="Select only keys with this hash tag, in one partition.")] | None
    ) = None
    missing_ok: Annotated[bool, Meta(description="Accept an index that is not declared and has no entries.")] = False


class MatchParameters(SelectionParameters, kw_only=True):
    stale: Stale = False


def value_selection(
    equals: IndexValue | None, prefix: bytes | None, start: IndexValue | None, end: IndexValue | None
) -> Fields:
    """The `match` of a query or a filter. Without arguments it selects the whole index."""
    choices = {
        "equals": None if equals is None else encode_index_value(equals),
        "prefix": prefix,
        "range": range_of(*encode_index_range(start, end)),
    }
    return only_one(choices, Reason.QUERY_INVALID, "eq, prefix and from/to") or {"range": kv_pb2.Range()}


def with_leading(leading: Leading, match: Fields) -> Fields:
    """The match of the next field, after the values of leading ones."""
    if not leading:
        return match
    query = kv_pb2.GetByIndexRequest(**match)
    require_select(query)
    fields = []
    for each in leading:
        encoded = [
            None if one is None else encode_index_value(json_value(one))
            for one in (each if isinstance(each, list) else [each])
        ]
        fields.append(kv_pb2.FieldSelection(any_of={"values": [{"value": value} for value in encoded]}))
    selects_all = match == {"range": kv_pb2.Range()}
    return {"select": kv_pb2.Selection(fields=fields if selects_all else [*fields, *query.select.fields])}


def filter_of(where: FilterJson) -> kv_pb2.IndexFilter:
    equals, start, end = (None if each is None else json_value(each) for each in (where.eq, where.start, where.end))
    prefix = None if where.prefix is None else parse_bytes(where.prefix)
    return kv_pb2.IndexFilter(
        index=where.index, infer_types=True, **with_leading(where.leading, value_selection(equals, prefix, start, end))
    )


def query_of(given: SelectionParameters) -> kv_pb2.GetByIndexRequest:
    """The index query in the parameters, for finding, counting or deleting its matches."""
    filters = [] if given.where is None else decode_json(raw_bytes(given.where), Filters, "where")
    if given.type is not None and given.prefix is not None:
        raise InvalidRequest(Reason.QUERY_INVALID, "a prefix has no type")
    equals, start, end = (
        None if text is None else parameter_value(text, given.type)
        for text in (given.eq, given.lower_bound(), given.end)
    )
    prefix = None if given.prefix is None else raw_bytes(given.prefix)
    leading = [] if given.leading is None else decode_json(raw_bytes(given.leading), Leading, "leading")
    request = kv_pb2.GetByIndexRequest(
        infer_types=True,
        index=index_name(given.name),
        where=map(filter_of, filters),
        consistency=consistency_of(stale=isinstance(given, MatchParameters) and given.stale),
        page_token=parse_token(given.page_token, Reason.BAD_PAGE_TOKEN),
        **with_leading(leading, value_selection(equals, prefix, start, end)),
    )
    if given.after is not None:
        exclude_start(request)
    if given.hash_tag is not None:
        request.hash_tag = raw_bytes(given.hash_tag)
        require_select(request)
    return with_filter(request, given)


async def check_index_names(
    call: RestCall, query: kv_pb2.GetByIndexRequest, *, is_declared: bool = False, advice: str = ""
) -> None:
    """Raise InvalidRequest if an empty result is due to an index that is not declared and has no entries.

    `is_declared` is what the result says of its own index. The result stands if the check gets no answer.
    """
    call.timeout_s = min(NAME_CHECK_S, call.timeout_s / 4)
    names = [*(() if is_declared else (query.index,)), *(each.index for each in query.where)]
    with suppress(*TRANSIENT_ERRORS):
        for name in dict.fromkeys(names):
            any_entry = kv_pb2.GetByIndexRequest(index=name, range={}, limit=1, consistency=query.consistency)
            page = await call.run_other(any_entry)
            if not (page.is_declared or page.matches or page.next_page_token):
                remedy = f"A lookup or a condition names an index, not a field{advice}"
                raise missing_index(name, await declared_names(call) - {name}, remedy)


async def declared_names(call: RestCall) -> set[str]:
    """The names that an error may suggest. It has none to suggest if the listing fails."""
    with suppress(RingholdError):
        listing = await call.run_other(indexes_pb2.ListDefinitionsRequest())
        return {each.definition.name for each in listing.indexes}
    return set()


async def check_empty_result(
    call: RestCall, given: SelectionParameters, query: kv_pb2.GetByIndexRequest, *, is_declared: bool = False
) -> None:
    if not (given.missing_ok or given.page_token):
        advice = ". For explicit entries that may not exist yet, pass missing_ok=true"
        await check_index_names(call, query, is_declared=is_declared, advice=advice)


class ValueCountJson(models.AnswerModel, kw_only=True):
    """The number of matches with a value."""

    value: models.FoundValue | None
    count: int


class ValueCountsJson(PageModel, kw_only=True):
    """Counts by value. Unless `next_page_token` is null, continue with it and add the numbers."""

    counts: list[ValueCountJson]
    inexact: Inexact = False


async def count_by_value(call: RestCall, given: MatchParameters) -> ValueCountsJson:
    """Count the matches in an index by the values of the next field."""
    request = query_of(given)
    request.count_by_value = True
    require_select(request)
    sums: dict[tuple[bool, bytes], int] = {}
    inexact = False
    async for page in pages(call, request):
        inexact |= page.inexact
        for each in page.value_counts:
            found = each.HasField("value"), each.value
            sums[found] = sums.get(found, 0) + each.count
        if len(sums) >= call.limits.page_items_max:
            break
    if not (sums or page.next_page_token):
        await check_empty_result(call, given, request, is_declared=page.is_declared)
    counts = [
        ValueCountJson(value=found_value_json(value) if is_set else None, count=count)
        for (is_set, value), count in sorted(sums.items())
    ]
    return ValueCountsJson(counts=counts, inexact=inexact, **page_fields(page))


async def count_matches(call: RestCall, given: MatchParameters) -> CountJson:
    """Count the matches in an index."""
    request = query_of(given)
    request.count_only = True
    counted = [page async for page in pages(call, request)]
    if not ((result := count_json(counted)).count or result.next_page_token):
        await check_empty_result(call, given, request, is_declared=counted[-1].is_declared)
    return result


class DeleteMatchesParameters(SelectionParameters, kw_only=True):
    all: Annotated[bool, Meta(description="Required to select the whole index.")] = False
    dry_run: Annotated[bool, Meta(description="Only count the records.")] = False


async def delete_matches(call: RestCall, given: DeleteMatchesParameters) -> CountJson:
    """Delete the records that an index finds.

    This is not atomic. Each record is deleted only if it still matches.
    """
    query = query_of(given)
    if selects_whole_index(query) != given.all:
        raise InvalidRequest(Reason.QUERY_INVALID, "give either a selection that is not empty, or all=true")
    request = kv_pb2.DeleteMatchesRequest(
        query=query, page_token=query.page_token, whole_index=given.all, dry_run=given.dry_run
    )
    request.query.ClearField("page_token")
    if not ((result := await delete_pages(call, request)).count or result.next_page_token):
        await check_empty_result(call, given, query)
    return result


class QueryParameters(MatchParameters, kw_only=True):
    desc: Descending = False
    limit: Limit = 0
    allow_partial: AllowPartial = False
    values: Annotated[bool, Meta(description="Include the record of each match.")] = False
    fields: (
        Annotated[str, Meta(description="Include only these dotted paths of each record, separated by commas.")] | None
    ) = None
    explain: Annotated[bool, Meta(description="Include how the page was found.")] = False


class NodeWorkJson(models.AnswerModel, kw_only=True):
    """The work that one node did for a page."""

    node: str
    partitions: int
    examined: int
    matches: int
    elapsed_ms: float


class ExplanationJson(models.AnswerModel, kw_only=True):
    """How a page was found. A user who may not read all keys gets no nodes and no times.

    `route` is CLAIM for a lookup of a unique value, ONE_PARTITION for a hash tag, or ALL_PARTITIONS.
    """

    route: str
    fields: list[str]
    ranges: int
    partitions: int
    nodes: list[NodeWorkJson]
    gather_ms: float
    merge_ms: float


def explanation_json(explained: kv_pb2.QueryExplanation) -> ExplanationJson:
    nodes = [
        NodeWorkJson(**{name: getattr(each, name) for name in NodeWorkJson.__struct_fields__})
        for each in explained.nodes
    ]
    return ExplanationJson(
        route=explained.Route.Name(explained.route).removeprefix("ROUTE_"),
        fields=list(explained.fields),
        ranges=explained.ranges,
        partitions=explained.partitions,
        nodes=nodes,
        gather_ms=explained.gather_ms,
        merge_ms=explained.merge_ms,
    )


class MatchJson(models.AnswerModel, kw_only=True):
    """A key that was found in an index."""

    key: models.Written
    index_value: models.FoundValue
    record: models.RecordJson | UnsetType = UNSET


class MatchesJson(PageModel, kw_only=True):
    """A page of matches, and the number of index entries that were read for it."""

    matches: list[MatchJson]
    examined: int
    explanation: ExplanationJson | UnsetType = UNSET


async def find(call: RestCall, given: QueryParameters) -> MatchesJson:
    """Find a page of records by an index, in the order of its values."""
    request = query_of(given)
    request.descending, request.limit = given.desc, given.limit
    request.with_records, request.allow_partial = given.values, given.allow_partial
    if given.fields is not None:
        request.with_records = True
        request.fields.extend(raw_bytes(given.fields).decode(errors="replace").split(","))
    if given.fields is not None or given.explain:
        request.explain = given.explain
        require_select(request)
    page = await call.run(request)
    if not (page.matches or page.next_page_token or page.missing_partitions):
        await check_empty_result(call, given, request, is_declared=page.is_declared)
    explanation = explanation_json(page.explanation) if given.explain else UNSET
    matches = await models.in_slices(partial(match_json, is_compound=page.is_compound), page.matches)
    return MatchesJson(matches=matches, examined=page.examined, explanation=explanation, **page_fields(page))


def match_json(match: kv_pb2.Match, *, is_compound: bool) -> MatchJson:
    record = models.record_json(match.record) if match.HasField("record") else UNSET
    value = found_value_json(match.index_value) if is_compound else index_value_json(match.index_value)
    return MatchJson(key=json_bytes(match.key), index_value=value, record=record)


class IndexSizeJson(models.AnswerModel, kw_only=True):
    """The entries of an index, and their size in one replica."""

    name: str
    entries: int
    bytes: int


class IndexesJson(models.AnswerModel, kw_only=True):
    """Indexes by name. Unless `next_page_token` is null, continue with it and add the numbers."""

    indexes: list[IndexSizeJson]
    next_page_token: models.Token | None
    inexact: Inexact = False


async def list_indexes(call: RestCall, given: PageParameters) -> IndexesJson:
    """List the indexes with their sizes."""
    request = kv_pb2.ListIndexesRequest(page_token=parse_token(given.page_token, Reason.BAD_PAGE_TOKEN))
    sizes: dict[str, IndexSizeJson] = {}
    inexact = False
    async for page in pages(call, request):
        inexact |= page.inexact
        for index in page.indexes:
            size = sizes.setdefault(index.name, IndexSizeJson(name=index.name, entries=0, bytes=0))
            size.entries += index.entries
            size.bytes += index.bytes
        if len(sizes) >= call.limits.page_items_max:
            break
    token = token_text(request.page_token) or None
    return IndexesJson(indexes=[sizes[name] for name in sorted(sizes)], next_page_token=token, inexact=inexact)


ROUTES: Final = (
    Route("GET", "/v1/scan", "Scan", scan),
    Route("GET", "/v1/count", "Scan", count),
    Route("DELETE", "/v1/range", "DeleteRange", delete_range),
    Route("GET", "/v1/index/{name}", "GetByIndex", find),
    Route("DELETE", "/v1/matches/{name}", "DeleteMatches", delete_matches),
    Route("GET", "/v1/count/{name}", "GetByIndex", count_matches),
    Route("GET", "/v1/values/{name}", "GetByIndex", count_by_value),
    Route("GET", "/v1/indexes", "ListIndexes", list_indexes),
)
