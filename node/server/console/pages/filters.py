"""The page that queries by a filter, for which the cluster chooses the index."""

import json
import re
from typing import Final

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1 import queries_pb2
from ringhold.core.language.documents.json_forms import parse_token, token_text
from ringhold.core.language.indexes.sort_orders import split_order

from ..value_display import key_text
from ..visit import PageRoute, RenderedPage, Visit, page
from .tables import ROWS_MAX, query_fields_of, table_of

COUNTED_PAGES_MAX = 40
"""A page of a count covers tens of thousands of records. After this many pages, the count is a lower bound."""

EMPTY_PAGES_MAX = 20
"""A page ends when the nodes have examined enough, also without a match. Up to this many are skipped."""


def criteria_in_form(visit: Visit) -> queries_pb2.Criteria:
    """The criteria in the form. The filter is passed on as it was entered, so its numbers keep their digits."""
    return queries_pb2.Criteria(
        filter=visit.text("filter").strip(), prefix=visit.key("prefix"), allow_scan=bool(visit.text("allow_scan"))
    )


async def counted(visit: Visit) -> tuple[int, str]:
    """The number of matches, and the words before it if it is not exact."""
    request = queries_pb2.QueryRequest(criteria=criteria_in_form(visit), count_only=True)
    count = 0
    caveat = ""
    for _ in range(COUNTED_PAGES_MAX):
        answer = await visit.run(request)
        count += answer.count
        caveat = "about " if answer.inexact else caveat
        request.page_token = answer.next_page_token
        if not answer.next_page_token or visit.call.caller.has_gone():
            break
    return count, "at least " if request.page_token else caveat


async def page_with_matches(visit: Visit, request: queries_pb2.QueryRequest) -> queries_pb2.QueryResponse:
    """Run a query, skipping empty pages in the direction of the followed link. The plan's figures include them."""
    answer: queries_pb2.QueryResponse = await visit.run(request)
    for _ in range(EMPTY_PAGES_MAX):
        request.page_token = answer.previous_page_token if visit.text("back") else answer.next_page_token
        if answer.records or not request.page_token or visit.call.caller.has_gone():
            break
        empty = answer
        answer = await visit.run(request)
        answer.examined += empty.examined
        answer.explanation.gather_ms += empty.explanation.gather_ms
    return answer


async def matches(visit: Visit) -> RenderedPage:
    request = queries_pb2.QueryRequest(
        criteria=criteria_in_form(visit),
        order_by=[each for each in split_order(visit.text("order")) if each],
        limit=ROWS_MAX,
        page_token=parse_token(visit.text("page"), Reason.BAD_PAGE_TOKEN),
        explain=True,
    )
    count = await counted(visit) if visit.text("count") else None
    answer = await page_with_matches(visit, request)
    return page(
        "filter",
        answer=answer,
        count=count,
        table=await table_of(visit, ((record.key, record) for record in answer.records)),
        asked=query_fields_of(visit),
        previous_page=token_text(answer.previous_page_token),
        next_page=token_text(answer.next_page_token),
    )


async def find(visit: Visit) -> RenderedPage:
    """Show the filter's matches. A first visit gets only the form, with a prefix that the user may read."""
    if not visit.fields:
        visit.fields = {"prefix": key_text(min(visit.prefixes("read"), default=b""))}
        return page("filter", answer=None, asked={}, needed_fields="")
    with visit.showing_errors():
        return await matches(visit)
    assert visit.error is not None  # reached only if the block has swallowed an error
    needed_fields = []
    if visit.error.reason == Reason.INDEX_NEEDED:
        needed_fields = json.loads(visit.error.details.get("fields", "[]"))
        message = re.sub("(give|pass) allow_scan", "allow a scan", visit.error.message)
        visit.error = error_for(Reason.INDEX_NEEDED, message)
    return page("filter", answer=None, asked=query_fields_of(visit), needed_fields=", ".join(needed_fields))


ROUTES: Final = (PageRoute("GET", "filter", find),)
