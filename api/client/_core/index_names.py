"""Tells a mistyped or dropped index from one without matches. To the nodes, both are an index without such entries.

A name is *missing* if it is not declared and has no entries at all. For a view, so is an index that covers none of its
keys. See docs/reference/query-language.md.
"""

from collections.abc import Iterable
from math import inf

from ringhold.core.language.keys import common_prefixes

from ...errors import InvalidRequest, Reason, format_key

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
        self._until: dict[str, tuple[float, bytes]] = {}
        """For each name, the end of the while and the prefix of its index."""

    def has(self, name: str, now: float, view_prefix: bytes) -> bool:
        until, prefix = self._until.get(name, (-inf, b""))
        return now < until and bool(common_prefixes([prefix], view_prefix))

    def has_seen(self, name: str) -> bool:
        return name in self._until

    def add(self, name: str, until: float, prefix: bytes = b"") -> None:
        if len(self._until) >= NAMES_MAX:
            self._until.clear()
        self._until[name] = until, prefix

    def forget(self, name: str) -> None:
        self._until.pop(name, None)


def check_index_covers(name: str, index_prefix: bytes, view_prefix: bytes) -> None:
    """Refuses an index that can't have any key of a view. One that covers only a part of the view is fine."""
    if not common_prefixes([index_prefix], view_prefix):
        message = (
            f"index {name!r} is on {format_key(index_prefix)}, so it has no record of {format_key(view_prefix)}. All "
            "views share the names of indexes: declare one with another name here, or one on a prefix that covers both"
        )
        raise InvalidRequest(Reason.INDEX_NOT_FOUND, message, {"index": name})


def missing_index(name: str, declared: Iterable[str], remedy: str) -> InvalidRequest:
    """The error for a missing name.

    >>> missing_index("by_mial", ["by_mail"], "Pass missing_ok=True").message
    "index 'by_mial' is not declared and has no entries; did you mean 'by_mail'? Pass missing_ok=True"
    """
    from difflib import get_close_matches  # imported late, for a faster start

    hint = "".join(f"; did you mean {each!r}?" for each in get_close_matches(name, list(declared), n=1)) or "."
    message = f"index {name!r} is not declared and has no entries{hint} {remedy}"
    return InvalidRequest(Reason.INDEX_NOT_FOUND, message, {"index": name})
