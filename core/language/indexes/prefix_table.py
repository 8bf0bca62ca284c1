"""Finds the indexes whose prefix a key has, so that a write pays nothing for the cluster's other indexes."""

from bisect import bisect_right
from collections.abc import Iterable


class PrefixTable[Item]:
    """A table of items by key prefix. An item is *on* every key that begins with its prefix.

    >>> table = PrefixTable([(b"a/", 1), (b"", 2), (b"a/b", 3), (b"c", 4)])
    >>> table.on_key(b"a/c"), table.longest(b"a/c"), table.longest(b"d")
    ([1, 2], b'a/', b'')
    """

    def __init__(self, items: Iterable[tuple[bytes, Item]]) -> None:
        self._numbered: dict[bytes, list[tuple[int, Item]]] = {b"": []}
        for number, (prefix, item) in enumerate(items):
            self._numbered.setdefault(prefix, []).append((number, item))
        self.prefixes = sorted(self._numbered)
        self._parents: dict[bytes, bytes] = {}
        """For each prefix but the empty one, the longest other with which it begins."""
        parent = b""
        for prefix in self.prefixes[1:]:
            while not prefix.startswith(parent):
                parent = self._parents[parent]
            self._parents[prefix] = parent
            parent = prefix

    def longest(self, key: bytes) -> bytes:
        """The longest prefix of the key in the table, which has the same items as the key. It may be empty."""
        # Whatever sorts between a prefix of the key and the key begins with that prefix, too.
        prefix = self.prefixes[bisect_right(self.prefixes, key) - 1]
        while not key.startswith(prefix):
            prefix = self._parents[prefix]
        return prefix

    def is_uniform(self, first: bytes, last: bytes) -> bool:
        """Whether no prefix begins or ends between two keys, so that all keys between them have the same items.

        >>> table = PrefixTable([(b"b", 1)])
        >>> table.is_uniform(b"b1", b"b2"), table.is_uniform(b"b1", b"c"), table.is_uniform(b"a", b"c")
        (True, False, False)
        """
        begins_between = bisect_right(self.prefixes, first) != bisect_right(self.prefixes, last)
        return not begins_between and last.startswith(self.longest(first))

    def on_key(self, key: bytes) -> list[Item]:
        """The items whose prefix the key has, in the order in which they were given."""
        prefix = self.longest(key)
        found = [*self._numbered[prefix]]
        while prefix:
            prefix = self._parents[prefix]
            found += self._numbered[prefix]
        return [item for _, item in sorted(found)]
