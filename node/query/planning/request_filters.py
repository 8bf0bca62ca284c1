"""Parses and checks a request's filter on the gateway. Leaders evaluate it (reading/filtered_queries.py).

Version 0.2.0 would ignore the field `filter`. A filtered request therefore uses a new case of its `oneof`, which that
version rejects, and gateways pass filters to leaders only from feature level 3.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from ....api._internal.filters.parsing import Filter, parse_filter
from ....api._internal.slicing import Result, Sliced
from ....api._internal.wire.filtered import Filterable
from ....api.errors import Reason, error_for
from ....ring.feature_levels import FILTERS_LEVEL
from ....ring.topology import Topology
from ...runtime.event_loop import next_slice
from ...runtime.slices import with_pauses
from ...statemachine.levels import check_length_enabled, check_notation_enabled, not_enabled


def filter_of(request: Filterable, topology: Topology) -> Filter | None:
    """The parsed filter; None if all records match. Raises InvalidRequest, and Unsupported below its level."""
    if not request.filter:
        return None
    parsed = parse_filter(request.filter)
    if parsed.is_empty:
        return None
    if topology.feature_level < FILTERS_LEVEL:
        raise not_enabled(FILTERS_LEVEL, topology.feature_level)
    check_notation_enabled(parsed, topology.feature_level)
    check_length_enabled(parsed, topology.feature_level)
    return parsed


def filter_identity(wanted: Filter | None) -> list[Sequence[bytes]]:
    """What binds a page token to a filter. Without one it adds nothing, so the tokens of earlier releases fit."""
    return [] if wanted is None else [(b"filter", wanted.identity.encode())]


async def filter_in_time(
    steps: Sliced[Result], timeout_s: float, pause: Callable[[], Awaitable[object]] = next_slice
) -> Result:
    """Tests records that the gateway has read, with pauses (P8). Raises TIMED_OUT: a pattern can take minutes."""
    try:
        return await with_pauses(steps, pause=pause, until=asyncio.get_running_loop().time() + timeout_s)
    except TimeoutError as error:
        raise error_for(Reason.TIMED_OUT, "the filter was not evaluated in time") from error
