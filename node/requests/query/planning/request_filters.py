"""Parses and checks a request's filter on the gateway. Leaders evaluate it (reading/filtered_queries.py)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from ringhold.api.errors import Reason, error_for
from ringhold.core.language.filters.parsing import Filter, parse_call_filter
from ringhold.core.language.slicing import Result, Sliced
from ringhold.core.wire.filtered import Filterable
from ringhold.node.base.runtime.event_loop import next_slice
from ringhold.node.base.runtime.slices import with_pauses
from ringhold.node.state.statemachine.levels import check_filter_enabled
from ringhold.ring.topology import Topology


def filter_of(request: Filterable, topology: Topology) -> Filter | None:
    """The parsed filter; None if all records match. Raises InvalidRequest and Unsupported."""
    if not request.filter:
        return None
    parsed = parse_call_filter(request.filter)
    check_filter_enabled(parsed, topology)
    if parsed.is_empty:
        return None
    return parsed


def filter_identity(wanted: Filter | None) -> list[Sequence[bytes]]:
    """What binds a page token to a filter. Without one it adds nothing."""
    return [] if wanted is None else [(b"filter", wanted.identity.encode())]


async def filter_in_time(
    steps: Sliced[Result], timeout_s: float, pause: Callable[[], Awaitable[object]] = next_slice
) -> Result:
    """Tests records that the gateway has read, with pauses (P8). Raises TIMED_OUT: a pattern can take minutes."""
    try:
        return await with_pauses(steps, pause=pause, until=asyncio.get_running_loop().time() + timeout_s)
    except TimeoutError as error:
        raise error_for(Reason.TIMED_OUT, "the filter was not evaluated in time") from error
