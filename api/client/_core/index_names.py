"""Tells a mistyped or dropped index from one without matches. To the nodes, both are an index without such entries.

A name is *missing* if it is not declared and has no entries at all. See docs/reference/query-language.md.
"""

from collections.abc import Iterable
from math import inf

from ...errors import InvalidRequest, Reason

DECLARED_FOR_S = 1.0
"""How long a listing counts. Most responses say themselves that their index is declared, and need none."""

UNKNOWN_FOR_S = 30.0
"""How long a name is accepted after its check got no answer, so that an outage does not slow every lookup."""

EXPLICIT_FOR_S = inf
"""A name that has had explicit entries is no typo, and can't be dropped."""

NAMES_MAX = 1_024


class AcceptedNames:
    """The index names that a client need not check for a while."""

    def __init__(self) -> None:
        self._until: dict[str, float] = {}

    def has(self, name: str, now: float) -> bool:
        return now < self._until.get(name, -inf)

    def has_seen(self, name: str) -> bool:
        return name in self._until

    def add(self, name: str, until: float) -> None:
        if len(self._until) >= NAMES_MAX:
            self._until.clear()
        self._until[name] = until

    def forget(self, name: str) -> None:
        self._until.pop(name, None)


def missing_index(name: str, declared: Iterable[str], remedy: str) -> InvalidRequest:
    """The error for a missing name.

    >>> missing_index("by_mial", ["by_mail"], "Pass missing_ok=True").message
    "index 'by_mial' is not declared and has no entries; did you mean 'by_mail'? Pass missing_ok=True"
    """
    from difflib import get_close_matches  # imported late, for a faster start

    hint = "".join(f"; did you mean {each!r}?" for each in get_close_matches(name, list(declared), n=1)) or "."
    message = f"index {name!r} is not declared and has no entries{hint} {remedy}"
    return InvalidRequest(Reason.INDEX_NOT_FOUND, message, {"index": name})
