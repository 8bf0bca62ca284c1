"""Builds the page of an index query for a user who may not read all keys.

All users share the indexes. So that the entries of other keys neither fail a query nor show through it, nodes skip them
before they test or count anything, and the gateway asks again until the page is what it would be without them. Only if
that takes too long, the page ends early. See docs/operate/security.md.
"""

from collections.abc import Awaitable, Callable

from ringhold.core.language.keys import prefix_end
from ringhold.core.wire.merge import Match, Page, response_bytes, truncate_to_bytes
from ringhold.node.base.runtime.clock import Clock
from ringhold.node.state.reading.queries import has_key_prefix
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.node.state.storage.keyspace import END, bounds_after, make_pair, split_pair

SKIPPING_S_MAX = 1.0
"""After this time a page ends, full or not (P12). Lower: short pages reveal smaller numbers of hidden entries."""


def skipping_until(clock: Clock, deadline: float) -> float:
    """The time after which a call begins no further read for its page."""
    return clock.now() + min(SKIPPING_S_MAX, (deadline - clock.now()) / 2)


async def visible_page(
    spec: QuerySpec, read: Callable[[QuerySpec], Awaitable[Page]], clock: Clock, deadline: float
) -> Page:
    """The first matches with one of `spec.test.key_prefixes`. `read` queries all partitions once.

    One match more than the page has room for shows that there is a next page.
    """
    stop_at = skipping_until(clock, deadline)
    query = spec.with_limits(matches_max=spec.limits.matches_max + 1)
    matches: list[Match] = []
    passed = b""
    while True:
        page = await read(query)
        # Leaders have skipped the hidden keys. Permissions are too important to depend on that alone.
        matches += [match for match in page.matches if has_key_prefix(match[0], spec.test.key_prefixes)]
        shown = truncate_to_bytes(matches[: spec.limits.matches_max], spec.limits.bytes_max)
        if len(shown) == len(matches) and not page.more:
            return Page(shown, False, None)
        is_late = clock.now() >= stop_at
        if len(shown) < len(matches) or (is_late and shown):
            return Page(shown, True, shown[-1][0])
        assert page.resume is not None, "a page that is not the last one has an end"
        if is_late and passed:
            return Page([], True, shortest_between(passed, page.resume))
        passed, room = page.resume, max(1, spec.limits.bytes_max - response_bytes(matches))
        query = query.with_source(
            bounds=bounds_after(query.source.bounds, passed, descending=spec.source.descending)
        ).with_limits(bytes_max=room)


def shortest_between(passed: bytes, reached: bytes) -> bytes:
    r"""A short pair that is beyond `passed`, and not beyond `reached`. Both may be of hidden records.

    Encrypting a position does not hide it: its user can store records around it, and see which are in the next page.
    This one has only what all entries between the two have in common, and one more byte.

    >>> shortest_between(make_pair(b"ann@x", b"k1"), make_pair(b"arthur@x", b"k2"))
    b'ar\x00\x01'
    >>> shortest_between(make_pair(b"Paris", b"u/900"), make_pair(b"Paris", b"u/123"))
    b'Paris\x00\x01u/2'
    """
    value, key = split_pair(reached) if END in reached else (b"", b"")  # the token of a damaged pair is refused
    is_ascending = passed < reached
    rounded = bytes if is_ascending else prefix_end
    values = (make_pair(rounded(value[:size]), b"") for size in range(1, len(value) + 1))
    keys = (make_pair(value, rounded(key[:size])) for size in range(len(key) + 1))
    for candidates in (values, keys):
        for pair in candidates:
            if passed < pair <= reached or reached <= pair < passed:
                return pair
    return reached
