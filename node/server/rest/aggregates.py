"""The route that computes an aggregate. It merges the pages, so that its caller needs no exact arithmetic."""

import asyncio
from typing import Annotated, Any, Final, cast

from msgspec import UNSET, Meta, Raw, UnsetType, field, json

from ringhold.api.errors import Reason, error_for
from ringhold.api.limits import too_large
from ringhold.api.proto.ringhold.v1.queries_pb2 import AggregateRequest
from ringhold.core.language.aggregates.aggregations import GROUP_FIELDS_MAX, MEASURES_MAX
from ringhold.core.language.aggregates.merging import GROUPS_MAX
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.aggregates.results import AggregateGroup, Report
from ringhold.core.language.filters.parsing import FILTER_BYTES_MAX

from ...base.runtime.slices import with_pauses
from ..methods import QUERIES
from . import models
from .call import RestCall, Route
from .criteria import CriteriaJson, criteria_of_body
from .parameters import Parameters
from .values import decode_json

BODY_BYTES_MAX = 2 * FILTER_BYTES_MAX

MeasureJson = dict[str, str | int | Annotated[float, Meta(multiple_of=1)] | dict[str, Any]]


class AggregationJson(CriteriaJson, kw_only=True):
    """Computes `measures` of the records under `prefix` that match `filter`, in total and by the fields of `group_by`.

    A measure is `{"$sum": FIELD}`, the same with `$avg`, `$min`, `$max` or `$count`, or `{"$count": {}}` for the
    records. A field is written as in an index, or with a period: `created:month`. `subtotals` also gives the groups by
    each single field. `skip_invalid` leaves out a value that a measure can't use, instead of failing.
    """

    measures: Annotated[dict[str, MeasureJson], Meta(max_length=MEASURES_MAX)] = field(default_factory=dict)
    group_by: Annotated[list[str], Meta(max_length=GROUP_FIELDS_MAX)] = field(default_factory=list)
    filter: Annotated[Raw, Meta(extra_json_schema={"type": "object"})] = field(default_factory=lambda: Raw(b"{}"))
    skip_invalid: bool = False
    subtotals: bool = False


class AggregateGroupJson(models.AnswerModel, kw_only=True):
    """The `count` records that have the values in `key`. `counts` says how many values each measure has used.

    Numbers have all their digits. Results for a field with `:number` are strings.
    """

    key: list[Any]
    count: int
    values: dict[str, Any]
    counts: dict[str, int]


class AggregateJson(models.AnswerModel, kw_only=True):
    """A whole aggregate. Groups are ordered by key. `skipped` counts the records in which a value was skipped."""

    total: AggregateGroupJson
    groups: list[AggregateGroupJson]
    subtotals: dict[str, list[AggregateGroupJson]] | UnsetType = UNSET
    skipped: int
    examined: int


async def aggregate(call: RestCall, _given: Parameters) -> AggregateJson:
    """Compute counts, sums, averages, minimums and maximums, optionally by group."""
    if len(call.body) > BODY_BYTES_MAX:
        raise too_large(Reason.MESSAGE_TOO_LARGE, "the body", len(call.body), BODY_BYTES_MAX)
    body = decode_json(call.body, AggregationJson, "the body")
    criteria = criteria_of_body(body)
    named = NamedAggregation.parse(body.measures, body.group_by, skip_invalid=body.skip_invalid)
    report = Report(named, GROUPS_MAX)
    await merge_pages(
        call, AggregateRequest(criteria=criteria, aggregation=named.aggregation.message(), merges_rivals=True), report
    )

    async def groups_by(*fields: str) -> list[AggregateGroupJson]:
        def convert(group: AggregateGroup) -> AggregateGroupJson:
            # As its JSON, a group takes a fraction of the memory, and the whole answer is only copied together.
            return cast("AggregateGroupJson", Raw(json.encode(AggregateGroupJson(**report.group_json(group, *fields)))))

        return await with_pauses(report.converted_groups(fields, convert))

    with call.holding(report.merged.held_bytes()):
        (total,) = await groups_by()
        return AggregateJson(
            total=total,
            groups=await groups_by(*body.group_by) if body.group_by else [],
            subtotals={each: await groups_by(each) for each in body.group_by} if body.subtotals else UNSET,
            skipped=report.merged.skipped,
            examined=report.examined,
        )


async def merge_pages(call: RestCall, request: AggregateRequest, report: Report) -> None:
    """Merge all pages into `report` within the call's time limit, because a partial aggregate is no answer (P5)."""
    now = asyncio.get_running_loop().time
    timeout_s = call.timeout_s
    deadline = now() + timeout_s
    while True:
        with call.holding(report.merged.held_bytes()):
            page = await call.run(request)
        with call.holding(report.merged.held_bytes(page.parts)):
            await with_pauses(report.merged.add(page.parts))
        report.examined += page.examined
        if report.merged.size > (limit := call.limits.page_bytes_max):
            message = f"the groups of the aggregate have more than {limit} bytes"
            raise error_for(Reason.ANSWER_TOO_LARGE, message, {"limit": str(limit)})
        request.page_token = page.next_page_token
        if not request.page_token:
            return
        call.timeout_s = deadline - now()
        if call.timeout_s < timeout_s / 20:
            message = f"the aggregate is not complete after {timeout_s:g} s: raise `timeout`, or narrow the filter"
            raise error_for(Reason.TIMED_OUT, message)


ROUTES: Final = (Route("POST", "/v1/aggregate", "Aggregate", aggregate, service=QUERIES, body=AggregationJson),)
