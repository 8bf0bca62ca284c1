"""Merges the answers of several nodes into one page of an index query or a scan, in a gateway or in a client.

A *pair* is an escaped index value followed by a key, or in a scan only the key (node/state/storage/keyspace.py).
Each node returns its matches in the order of their pairs, and may have more. Those come after its last match, so the
page must not go beyond the earliest last match of such a node.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from operator import eq, gt, itemgetter, lt
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from ...api.proto.ringhold.v1.kv_pb2 import StoredMatches

Match: TypeAlias = tuple[bytes, bytes]
"""(pair, stored row without its envelope; empty if no records were requested)."""

VALUE_END = b"\x00\x01"
"""Ends the escaped index value in a pair. The key follows."""

MATCH_OVERHEAD_BYTES = 24
"""Maximum size of a match on the wire in addition to its contents: the tags and lengths of its fields."""

_pair_of = itemgetter(0)


class InvalidAnswer(ValueError):
    """A node's answer can't be merged: it is out of order, or claims more matches after an empty list."""


class NodeMatches(NamedTuple):
    """The matches of one node, in order. If `has_more`, there may be more after the last one.

    `examined` is the number of pairs that the node has read. `read_until` is set if the node has stopped early: it has
    no other matches up to this pair, and may have more after it.
    """

    matches: Sequence[Match]
    has_more: bool
    examined: int = 0
    read_until: bytes = b""
    is_narrowed: bool = False
    """The leader has cut the ranges of the query, because it knows that their field has no arrays."""
    sort_work: int = 0
    sort_ties: int = 0
    """The most records that a sort had to compare because its index did not order them."""
    absent_sort_fields: int = 0
    """A bit for each field of a sort that none of its records has."""
    index_has_all_matches: bool = False
    """A sort by the index of an optional field did not have to scan for matches without an entry."""
    next_in_time: Sequence[bytes] = ()
    """Of the pairs after the matches of a sort, those that may be first in time (text_times.py)."""
    shortcuts: Mapping[str, int] = MappingProxyType({})
    """The indexes that the leader has read instead of the planned ones: the number of ranges by stored name."""
    examined_besides: int = 0
    """The part of `examined` that shortcuts have read, and that does not count toward the limit of a sort."""


class Page(NamedTuple):
    """The first matches of all nodes. If `more`, the next page starts after `resume`, up to which this one reads."""

    matches: list[Match]
    more: bool
    resume: bytes | None


def matches_in(stored: StoredMatches) -> list[Match]:
    """Unpacks the matches of a message. A match whose row is missing gets an empty one, which can't be decoded."""
    pairs, rows = stored.pairs[:], stored.rows[:]
    return list(zip(pairs, rows if len(rows) == len(pairs) else [b""] * len(pairs), strict=True))


def response_bytes(matches: Iterable[Match]) -> int:
    """The size of matches in a page. The key of a match with a record is sent twice."""
    return sum([len(pair) * (2 if row else 1) + len(row) + MATCH_OVERHEAD_BYTES for pair, row in matches])


def truncate_to_bytes(matches: list[Match], bytes_max: int) -> list[Match]:
    """The first matches that fit into `bytes_max`, but at least one."""
    if response_bytes(matches) <= bytes_max:
        return matches
    size = 0
    for place, match in enumerate(matches):
        size += response_bytes((match,))
        if place and size > bytes_max:
            return matches[:place]
    return matches


def merge_page(answers: Sequence[NodeMatches], *, limit: int, bytes_max: int, descending: bool) -> Page:
    """Merge into a page of at most `limit` matches and `bytes_max` bytes, but at least one. Raises InvalidAnswer."""
    assert limit > 0, "a page without room"
    for answer in answers:
        if answer.has_more or len(answer.matches) > 1:
            _check(answer, descending=descending)
    ends = [answer.read_until or answer.matches[-1][0] for answer in answers if answer.has_more or answer.read_until]
    cut = (max if descending else min)(ends) if ends else None  # the last pair up to which all answers are complete
    matches = list(_up_to_first_cut(answers, cut, descending=descending))
    pairs = list(map(_pair_of, matches))
    # Two nodes return the same pair if its group's leader moved in between. The earlier answer is used.
    if any(map(eq, pairs, pairs[1:])):
        matches = [next(same) for _, same in groupby(matches, _pair_of)]
    within = truncate_to_bytes(matches[:limit], bytes_max)
    if len(within) < len(matches):
        return Page(within, True, within[-1][0])
    if cut is not None:
        return Page(within, True, cut)
    return Page(within, False, pairs[-1] if pairs else None)


def _up_to_first_cut(answers: Sequence[NodeMatches], cut: bytes | None, *, descending: bool) -> Iterable[Match]:
    """Merge the matches in order; of equal pairs, that of the earlier answer comes first."""
    matches: list[Match] = []
    for answer in answers:
        matches += answer.matches
    matches.sort(key=_pair_of, reverse=descending)
    if cut is None:
        return matches
    return matches[: bisect_left(matches, True, key=lambda match: match[0] < cut if descending else match[0] > cut)]


def _check(answer: NodeMatches, *, descending: bool) -> None:
    if answer.has_more and not answer.matches:
        raise InvalidAnswer("an answer without matches that claims to have more")
    pairs = [pair for pair, _ in answer.matches]
    if not all(map(gt if descending else lt, pairs, pairs[1:])):
        raise InvalidAnswer("the matches of an answer are out of order")
