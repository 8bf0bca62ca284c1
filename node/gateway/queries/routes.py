"""Counts the pages of queries, counts and scans by their routes. See docs/internals/pages.md."""

from ....api._internal.wire.hash_tags import tagged_key
from .coverage import PageRequest


class RouteCounts:
    """The pages that one gateway has answered. A page that a client merges is one `share` on each leader."""

    def __init__(self) -> None:
        self.pages = {"claim": 0, "one_partition": 0, "all_partitions": 0, "share": 0}

    def add_lookup(self) -> None:
        self.pages["claim"] += 1

    def add(self, request: PageRequest) -> None:
        """Count a page that was read from the partitions of its records."""
        if request.shares:
            self.pages["share"] += 1
        else:
            self.add_read(has_tag=tagged_key(request) is not None)

    def add_read(self, *, has_tag: bool) -> None:
        self.pages["one_partition" if has_tag else "all_partitions"] += 1
