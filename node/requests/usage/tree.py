"""Sums what partitions have counted into a tree of the largest prefixes, exactly and in bounded memory. Pure.

Partitions are read in the order of their keys. When all have passed a prefix, its totals are final: it is *closed*, and
either is among the largest children of its parent or is forgotten. So a million children take no more memory than those
that lie between the slowest partition and the fastest.
"""

import re
from dataclasses import dataclass, field
from heapq import heappop, heappush, heappushpop

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1.usage_pb2 import PrefixUsage
from ringhold.core.language.keys import prefix_end

SEPARATORS_DEFAULT = b"/:"
SEPARATORS_MAX = 16
DEPTH_DEFAULT = 2
DEPTH_MAX = 8
LIMIT_DEFAULT = 20

PREFIXES_MAX = 5_000
PREFIX_BYTES_MAX = 512
"""The prefixes in a tree, and the size of each below the root. They keep a response within the size of a message."""

PREFIX_OVERHEAD_BYTES = 256
"""The memory of a prefix besides its bytes."""

AFTER_ALL = b"\xff" * (PREFIX_BYTES_MAX + 1)
"""Sorts after the end of every prefix below the root."""


class Levels:
    """Cuts keys into the prefixes of a tree. Raises InvalidRequest.

    >>> levels = Levels(root=b"shop/", separators=b"/:", depth=2)
    >>> [levels.deepest(key) for key in (b"shop/cart:7:items:1", b"shop/cart:7", b"shop/name")]
    [b'shop/cart:7:', b'shop/cart:', b'shop/']
    >>> levels.parent(b"shop/cart:7:"), levels.parent(b"shop/cart:")
    (b'shop/cart:', b'shop/')
    """

    def __init__(self, *, root: bytes, separators: bytes, depth: int) -> None:
        check_shape(separators, depth)
        self.root = root
        self._separators = separators
        listed = b"".join(b"\\x%02x" % each for each in separators)
        self._match = re.compile(b"(?:[^%b]*[%b]){0,%d}" % (listed, listed, depth)).match

    def deepest(self, key: bytes) -> bytes:
        """The longest prefix of the tree that a key under the root has."""
        found = self._match(key, len(self.root), PREFIX_BYTES_MAX)
        return key[: found.end()] if found else self.root  # it finds nothing under a root that is too long

    def parent(self, prefix: bytes) -> bytes:
        last = max([prefix.rfind(each, 0, -1) for each in self._separators])
        return prefix[: max(last + 1, len(self.root))]


def check_shape(separators: bytes, depth: int) -> None:
    """Check the separators and the depth of a tree. Raises InvalidRequest."""
    if not 0 < len(separators) <= SEPARATORS_MAX:
        raise invalid(f"a tree has 1 to {SEPARATORS_MAX} separators, not {len(separators)}", SEPARATORS_MAX)
    if depth > DEPTH_MAX:
        raise invalid(f"the depth of a tree is at most {DEPTH_MAX}, not {depth}", DEPTH_MAX)


def checked_limit(limit: int, depth: int) -> int:
    """The most children of a prefix; `limit` is 0 for the default. Raises InvalidRequest.

    >>> checked_limit(0, 2), checked_limit(0, 3), checked_limit(5_000, 1)
    (20, 16, 5000)
    """
    for each in [limit] if limit else range(LIMIT_DEFAULT, 0, -1):
        if sum(each**level for level in range(1, depth + 1)) <= PREFIXES_MAX:
            return each
    message = f"{depth} levels of {limit} children could be more than {PREFIXES_MAX} prefixes: lower the limit or depth"
    raise invalid(message, PREFIXES_MAX)


def invalid(message: str, limit: int) -> InvalidRequest:
    return InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(limit)})


@dataclass(slots=True)
class Totals:
    """The sums of one prefix. `largest` is a heap of its closed children: (size, negated place in key order, child)."""

    prefix: bytes
    records: int = 0
    record_bytes: int = 0
    index_bytes: int = 0
    children: int = 0
    largest: list[tuple[int, int, "Totals"]] = field(default_factory=list)

    def add(self, records: int, record_bytes: int, index_bytes: int) -> None:
        self.records += records
        self.record_bytes += record_bytes
        self.index_bytes += index_bytes

    def fill(self, message: PrefixUsage) -> None:
        message.prefix = self.prefix
        message.records = self.records
        message.bytes = self.record_bytes
        message.index_bytes = self.index_bytes
        message.children_omitted = self.children - len(self.largest)
        for _, _, child in sorted(self.largest, reverse=True):
            child.fill(message.children.add())


class PrefixTree:
    """The tree being summed. `open_bytes` is the memory of its open prefixes; without any, `root` is complete."""

    def __init__(self, levels: Levels, limit: int) -> None:
        self.root = Totals(levels.root)
        self.open_bytes = 0
        self._levels = levels
        self._limit = limit
        self._open = {levels.root: self.root}
        self._ends: list[tuple[bytes, int, bytes]] = []
        """A heap. Of two prefixes with the same end the longer comes first, because it is a child of the other."""

    def totals_of(self, prefix: bytes) -> Totals:
        """The totals to which the records are added whose deepest prefix this is. It must not be closed."""
        totals = self._open.get(prefix)
        if totals is None:
            totals = self._open[prefix] = Totals(prefix)
            heappush(self._ends, (prefix_end(prefix) or AFTER_ALL, -len(prefix), prefix))
            self.open_bytes += len(prefix) + PREFIX_OVERHEAD_BYTES
        return totals

    def close(self, before: bytes | None, count_max: int) -> bool:
        """Close prefixes whose keys all come before a key, or with None all. Returns whether more may be left."""
        for _ in range(count_max):
            if not self._ends:
                return False
            end, _, prefix = self._ends[0]
            if before is not None and (end > before or end is AFTER_ALL):
                return False
            heappop(self._ends)
            self.open_bytes -= len(prefix) + PREFIX_OVERHEAD_BYTES
            self._add_to_parent(self._open.pop(prefix))
        return True

    def _add_to_parent(self, child: Totals) -> None:
        parent = self.totals_of(self._levels.parent(child.prefix))
        parent.add(child.records, child.record_bytes, child.index_bytes)
        parent.children += 1
        ranked = child.record_bytes + child.index_bytes, -parent.children, child
        if len(parent.largest) < self._limit:
            heappush(parent.largest, ranked)
        else:
            heappushpop(parent.largest, ranked)
