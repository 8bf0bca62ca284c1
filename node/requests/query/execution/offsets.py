"""Skips the first matches of a query. No leader knows which of its own are among them, so the gateway counts them.

If they exceed a page, it fetches only their pairs. After a second it returns an empty page whose token holds the rest
of the offset. A collection that rechecks objects skips them in the client instead.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from ringhold.api.limits import Limits
from ringhold.core.wire.merge import Page
from ringhold.core.wire.positions import OFFSET_MAX, edge_after
from ringhold.node.state.statemachine.query_spec import Output, QuerySpec
from ringhold.node.state.storage.keyspace import bounds_after

from ..planning.selection_ranges import invalid
from .pipeline_types import QueryResult


class Skipped(NamedTuple):
    """The page after the skipped matches, and the position between them. It is empty if some are `left` to skip."""

    found: QueryResult
    edge: bytes
    left: int


def check_offset(offset: int) -> None:
    """Raises InvalidRequest if the offset is too large."""
    if offset > OFFSET_MAX:
        raise invalid(f"the offset is {offset:,}, at most {OFFSET_MAX:,} are allowed: continue with page tokens")


async def page_after(
    skip: int,
    spec: QuerySpec,
    read: Callable[[QuerySpec], Awaitable[QueryResult]],
    is_late: Callable[[], bool],
    limits: Limits,
) -> Skipped:
    """Skip matches, and return the next page, which comes from a single read (P4). Large offsets fetch only pairs."""
    descending = spec.source.descending
    wanted = spec.limits.matches_max
    edge = b""
    earlier: QueryResult | None = None
    while True:
        if skip + wanted <= limits.page_items_max:
            found = await read(spec.with_limits(matches_max=skip + wanted))
        else:  # each read of a sort examines all records, so it skips all at once
            count = skip if spec.result.sorting else min(skip, limits.page_items_max)
            pairs_only = QuerySpec(spec.source, spec.limits, spec.test, Output(sorting=spec.result.sorting))
            found = await read(pairs_only.with_limits(matches_max=count))
        found.add_work(earlier)
        earlier, page = found, found.page
        if passed := page.matches[:skip]:
            edge = edge_after(Page(passed, True, passed[-1][0]), descending=descending)
            skip -= len(passed)
            found.page = Page(page.matches[len(passed) :], page.more, page.resume)
        if found.page.matches or not page.more or is_late():
            return Skipped(found, edge, skip)
        assert page.resume is not None, "a page that is not the last one has an end"
        spec = spec.with_page_bounds(bounds_after(spec.page_bounds, page.resume, descending=descending))
