"""The positions in page tokens that are more than one pair: a struct, as a MessagePack array (page_token.py).

A reader ignores further items, and fills in the defaults of missing ones. So a struct may grow only at its end.
"""

from collections.abc import Sequence
from typing import Annotated, TypeAlias

import msgspec

from ...api.proto.ringhold.v1.kv_pb2 import PageShare
from ...api.proto.ringhold.v1.queries_pb2 import QueryRequest
from . import page_token
from .merge import Page
from .token_envelopes import decoded

Natural: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
Choice: TypeAlias = Natural | Annotated[tuple[Natural, ...], msgspec.Meta(min_length=1, max_length=128)]
"""Identifies the index of a Query, or that of each branch of an `$or`. It is 0 for a scan."""


OFFSET_MAX = 10_000
"""The matches before an offset are read each time. Page tokens go further, at no cost."""

SORTED_PAGE_ITEMS_MAX = 10_000
"""Each page repeats an in-memory sort, so an iterator that continues gets this many records at once."""

POSITION_BYTES_MAX = 1024 * 1024
"""Room for an aggregate's longest key from each of 250 nodes. A larger position is not decoded (P8)."""


class QueryCursor(msgspec.Struct, array_like=True, frozen=True):
    """The position of a Query.

    `edge` is the index position at which the next page begins, and empty at the beginning of the query. For a count,
    it holds the count's page token. `skip` is what is left of an offset. Only a sorted query has `read_by`: for each
    field of its order, the index that it is read like.
    """

    choice: Choice | None = None
    edge: bytes = b""
    is_backward: bool = False
    skip: Natural = 0
    read_by: tuple[Natural, ...] = ()


def choice_in(header: PageShare) -> Choice:
    return tuple(header.branch_choices[:]) or header.choice


def set_choice(header: PageShare, choice: Choice) -> None:
    if isinstance(choice, tuple):
        header.branch_choices.extend(choice)
    else:
        header.choice = choice


def criteria_checksum(
    request: QueryRequest, canonical_filter: str, order: Sequence[bytes], *, descending: bool
) -> bytes:
    """The checksum that binds page tokens to their Query."""
    selection = [request.criteria.prefix, request.criteria.hash_tag, canonical_filter.encode()]
    kind = "count of criteria" if request.count_only else "criteria"
    return page_token.query_checksum("", kind, selection, order, descending=descending)


def is_descending(request: QueryRequest) -> bool:
    """Whether a Query reads in descending order, which its first sort field and `reversed` decide."""
    order = request.order_by
    return bool(order and order[0].startswith("-")) != request.reversed


def edge_after(page: Page, *, descending: bool) -> bytes:
    """The `edge` of the next page; empty if this is the last one."""
    if not page.more or page.resume is None:
        return b""
    return page.resume if descending else page.resume + b"\x00"


def position_in[Position](token: bytes, checksum: bytes, kind: type[Position]) -> Position:
    """Decodes the position in a page token. Raises InvalidRequest."""
    position = page_token.decode_position(token, checksum)
    if len(position) > POSITION_BYTES_MAX:
        raise page_token.damaged_token()
    return decoded(position, kind)


def token_of(position: msgspec.Struct | None, checksum: bytes) -> bytes:
    """Encodes a position as a page token. None is the end, whose token is empty."""
    return b"" if position is None else page_token.encode(msgspec.msgpack.encode(position), checksum)
