"""Counts the pages of queries, counts and scans by their routes. See docs/internals/query-execution.md."""


class RouteCounts:
    """The pages that one gateway has answered. A page that a client merges is one `share` on each leader."""

    def __init__(self) -> None:
        self.pages = {"claim": 0, "one_partition": 0, "all_partitions": 0, "share": 0}

    def add_lookup(self) -> None:
        self.pages["claim"] += 1

    def add_share(self) -> None:
        self.pages["share"] += 1

    def add_read(self, *, has_tag: bool) -> None:
        self.pages["one_partition" if has_tag else "all_partitions"] += 1
