"""The tree of prefixes beside the records, with their totals and quotas.

A count can take long, so the page of records does not wait for it unless it has the field `tree`. static/tree.js asks
for the tree by itself.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import usage_pb2
from ringhold.node.requests.usage.tree import SEPARATORS_DEFAULT

from ..visit import PageRoute, RenderedPage, Visit, page

CHILDREN_MAX = 40
LISTED_CHILDREN_MAX = 1_000
"""With the field `smaller`, the tree has only the children of the page's prefix, and this many of them."""
ANCESTORS_MAX = 8
AGE_S_DEFAULT = 120
"""While somebody looks around, a node counts each part of the tree at most once in this time."""
AGE_S_MAX = 86_400


@dataclass(frozen=True, slots=True)
class PrefixLine:
    """One line of the tree. `name` is what its prefix adds to its parent's."""

    depth: int
    name: bytes
    usage: usage_pb2.PrefixUsage
    is_open: bool = False


@dataclass(frozen=True, slots=True)
class RemainderLine:
    """The line for the records of a prefix that are in none of the lines above it."""

    depth: int
    parent: bytes
    records: int
    size: int
    prefixes: int


@dataclass(frozen=True, slots=True)
class PrefixTree:
    """The tree as the page shows it. `ancestors` are the prefixes above its root. It has `answer` or `error`."""

    ancestors: Sequence[bytes]
    age_s: int
    answer: usage_pb2.CountUsageResponse | None = None
    lines: Sequence[PrefixLine | RemainderLine] = ()
    quotas: Mapping[bytes, usage_pb2.QuotaUsage] | None = None
    error: RingholdError | None = None


def parent_of(prefix: bytes) -> bytes:
    """
    >>> parent_of(b"a/b:c/"), parent_of(b"a/b"), parent_of(b"a/")
    (b'a/b:', b'a/', b'')
    """
    return prefix[: max(prefix.rfind(separator, 0, -1) for separator in SEPARATORS_DEFAULT) + 1]


def ancestors_of(prefix: bytes) -> list[bytes]:
    """The empty prefix and the nearest ancestors of a prefix, from the top down."""
    found: list[bytes] = []
    while prefix:
        prefix = parent_of(prefix) if len(found) < ANCESTORS_MAX else b""
        found.insert(0, prefix)
    return found


def size_of(usage: usage_pb2.PrefixUsage) -> int:
    return usage.bytes + usage.index_bytes


def lines_below(usage: usage_pb2.PrefixUsage, opened: bytes, depth: int) -> Iterator[PrefixLine | RemainderLine]:
    """The lines for a prefix's children, in key order, so that a line keeps its place when sizes change."""
    for child in sorted(usage.children, key=lambda each: each.prefix):
        yield PrefixLine(depth, child.prefix.removeprefix(usage.prefix), child, is_open=child.prefix == opened)
        if child.prefix == opened:
            yield from lines_below(child, opened, depth + 1)
    records = usage.records - sum(each.records for each in usage.children)
    if usage.children and records:
        size = size_of(usage) - sum(map(size_of, usage.children))
        yield RemainderLine(depth, usage.prefix, records, size, usage.children_omitted)


async def listed_quotas(visit: Visit) -> Sequence[usage_pb2.QuotaUsage]:
    """The quotas that the user may see."""
    answer: usage_pb2.ListQuotasResponse = await visit.run(usage_pb2.ListQuotasRequest())
    return answer.quotas


def is_among_omitted(prefix: bytes, parent: usage_pb2.PrefixUsage) -> bool:
    is_child = prefix != parent.prefix and prefix[-1] in SEPARATORS_DEFAULT
    return is_child and parent.children_omitted > 0 and all(child.prefix != prefix for child in parent.children)


async def prefix_tree(visit: Visit) -> PrefixTree:
    """The prefix of the page among its siblings, with its children. An error of the count leaves the page usable."""
    prefix = visit.key("prefix")
    root = prefix if visit.text("smaller") else parent_of(prefix)
    depth, limit = (1, LISTED_CHILDREN_MAX) if visit.text("smaller") else (2, CHILDREN_MAX)
    age_s = min(visit.number("age"), AGE_S_MAX) if visit.text("age") else AGE_S_DEFAULT
    request = usage_pb2.CountUsageRequest(prefix=root, depth=depth, limit=limit, max_age_ms=1000 * age_s)
    try:
        answer = await visit.run(request)
        if is_among_omitted(prefix, answer.root):  # it takes the place of its parent, or it could not be opened
            root = request.prefix = prefix
            request.depth = 1
            answer = await visit.run(request)
        quotas = {each.prefix: each for each in await listed_quotas(visit)}
    except RingholdError as error:
        return PrefixTree(ancestors_of(root), age_s, error=error)
    lines = [PrefixLine(0, root, answer.root, is_open=True), *lines_below(answer.root, prefix, 1)]
    return PrefixTree(ancestors_of(root), age_s, answer, lines, quotas)


async def show_tree(visit: Visit) -> RenderedPage:
    tree = await prefix_tree(visit)
    visit.error = tree.error  # for the status
    return page("tree", tree=tree)


ROUTES: Final = (PageRoute("GET", "records/tree", show_tree, section="records"),)
