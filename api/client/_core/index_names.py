"""What a client remembers of the cluster's indexes, so that it need not list them for each call.

To the nodes, a mistyped or dropped index looks like one without matches. A name is *missing* if it is not declared and
has no entries at all. For a view, so is an index that covers none of its keys. See docs/reference/query-language.md.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from math import inf

from ringhold.core.language.keys import common_prefixes
from ringhold.core.wire.declared_indexes import DeclaredIndex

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


COVERED_MAX = 4_096
"""How many results of `QueryPages.read_by` a client remembers. One that it has forgotten costs another listing."""


@dataclass(slots=True)
class RecentIndexes:
    """The indexes that a client has last seen, and when it is to look again."""

    indexes: tuple[DeclaredIndex, ...] = ()
    due_at_s: float = float("-inf")
    _covered: set[Hashable] = field(default_factory=set)

    def covers(self, read_by: Hashable) -> bool:
        """Whether the listing is known to be newer than the index of a page (`QueryPages.read_by`). A scan has none."""
        return read_by == 0 or read_by in self._covered or any(each.id == read_by for each in self.indexes)

    def note_covered(self, read_by: Hashable) -> None:
        """Call this once the indexes have been listed after the page."""
        if len(self._covered) >= COVERED_MAX:
            self._covered.clear()
        self._covered.add(read_by)

    def forget(self) -> None:
        """Makes the next query look again, after this client has changed an index."""
        self.indexes, self.due_at_s = (), float("-inf")
        self._covered.clear()
