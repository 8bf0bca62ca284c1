"""Finds the options and parameters that many commands or routes share, so that a page describes each of them once."""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

USES_MIN = 2


class Row(NamedTuple):
    name: str
    description: str


def shared_rows(rows: Iterable[Row]) -> list[Row]:
    """The frequent rows, sorted by name. A name with several meanings is shared only in its most frequent one."""
    shared: dict[str, Row] = {}
    for row, uses in Counter(rows).most_common():
        if uses >= USES_MIN:
            shared.setdefault(row.name, row)
    return sorted(shared.values())
