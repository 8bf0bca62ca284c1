"""Reverses the order of pairs for a query whose first sort field is descending in its index.

Clients merge partial results and resume within pages without knowing the plan. They expect pairs in the direction of
the first sort field, but such an index is read in the opposite one. So clients and page tokens get *mirrored* pairs,
whose value is the whole stored pair in descending encoding. Clients of any release can therefore merge them.

The planner derives ranges of ordinary values, and maps them to that encoding last. The encoding is specified in
docs/internals/formats.md#descending-values.
"""

from ringhold.core.language.indexes.index_values import ascending_value, descending_value
from ringhold.core.wire.page_token import damaged_token
from ringhold.node.state.storage.keyspace import END, make_pair, split_pair

GROWTH_MAX = 4
"""A mirrored pair is at most about this many times as large: escaping can triple it, and the key is repeated."""


def mirrored_pair(pair: bytes) -> bytes:
    """A pair with the same key that sorts the other way round."""
    return make_pair(descending_value(pair), pair.partition(END)[2])


def stored_pair(mirrored: bytes) -> bytes:
    """The inverse of `mirrored_pair`. Raises InvalidRequest."""
    try:
        value, _ = split_pair(mirrored)
    except ValueError as error:
        raise damaged_token() from error
    pair = ascending_value(value)
    if not pair or pair == value:
        raise damaged_token()
    return pair


def mirrored_edge(edge: bytes) -> bytes:
    """Mirror a position between pairs. It lies just below the pair with its bytes, so just above the mirrored one."""
    return edge and mirrored_pair(edge) + b"\x00"


def stored_edge(mirrored: bytes) -> bytes:
    """The inverse of `mirrored_edge`. It also accepts the edges that clients make of pairs. Raises InvalidRequest."""
    if not mirrored:
        return b""
    pair = stored_pair(mirrored)
    return pair + b"\x00" if mirrored == mirrored_pair(pair) else pair
