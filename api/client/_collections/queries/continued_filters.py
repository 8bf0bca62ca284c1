"""Lets the page token of a collection continue in another version of the application.

The nodes bind a token to the translated filter, which depends on the order of the conditions and on the indexes of the
model and of the cluster. The token's envelope (token_envelopes.py) describes both, so each page is read with the
translation of the first, and so with the same plan.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

import msgspec

from ringhold.core.language.filters.arrangements import Conditions
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.wire.page_token import damaged_token
from ringhold.core.wire.token_envelopes import Arrangement, decoded

from ..._core.pages import envelope_of
from ...operations import Filter
from ..indexes.indexed_parts import IndexedPaths, tested_paths
from ..indexes.partial_indexes import PartialFilters
from .conditions import limited_depth
from .filters import stored_filter
from .selections import IndexUse, checked_filter


class _Translation(msgspec.Struct, array_like=True):
    arrangement: Arrangement
    index_use: IndexUse | None


class ContinuedFilter:
    """The filter of one call as the `FilterOrigin` of its pages. Raises InvalidRequest for a damaged `token`.

    `given` is the filter in the order of the first page, and `first_use` is how that page has used indexes, if known.
    """

    def __init__(self, *, model: type, given: Filter | None, token: str | None) -> None:
        with limited_depth():
            self.given: Filter | None = snapshot_of(given)
        self.first_use: IndexUse | None = None
        self.current_use: Callable[[], IndexUse | None] = lambda: None
        if (envelope := envelope_of(token)) is not None and envelope.translation:
            translation = decoded(envelope.translation, _Translation)
            if given is not None:
                self.given = Conditions(checked_filter(given)).arranged(translation.arrangement)
            if translation.index_use is not None:
                self.first_use = _checked(model, translation.index_use, self._written)

    @cached_property
    def _written(self) -> Mapping[str, Any]:
        return checked_filter(self.given)

    @cached_property
    def _conditions(self) -> Conditions:
        return Conditions(self._written)

    @property
    def key(self) -> str:
        return self._conditions.key

    def translation(self) -> bytes:
        if (use := self.current_use()) is not None:
            use = _shortened(use, set(tested_paths(self._written)))
        return msgspec.msgpack.encode(_Translation(self._conditions.arrangement, use))


def _shortened(use: IndexUse, tested: set[str]) -> IndexUse:
    """Leaves out the later fields that the filter does not test, and the indexes that then repeat another."""
    indexes: list[IndexedPaths] = []
    for (first, *later), filters in use.indexes:
        kept = [each for each in later if any(f"{each}.".startswith(f"{path}.") for path in tested)]
        if (index := IndexedPaths([first, *kept], filters)) not in indexes:
            indexes.append(index)
    return msgspec.structs.replace(use, indexes=indexes)


def _checked(model: type, use: IndexUse, given: Mapping[str, Any]) -> IndexUse | None:
    """Anybody can forge a token, and a partial index's filter could reveal stored values: a pattern by failing on some,
    and a branch of `$or` by selecting records that the query leaves in doubt. Such a filter must be the model's own.
    """
    if not all(each.fields for each in use.indexes) or not all(0 <= each < 2**64 for each in use.assumed_ids):
        raise damaged_token()
    if not (texts := {text for each in use.indexes for text in each.filters}):
        return use
    texts -= {stored_filter(model, each.filter) for each in getattr(model, "__indexes__", ()) if each.filter}
    has_pattern = any(parse_filter(each).has_pattern for each in texts)
    return use if not has_pattern and PartialFilters(model, [*texts]).add_no_condition_to(given) else None


def snapshot_of(filter: Any) -> Any:
    """Copies the dicts and lists of a filter, which the application may change before this query has acted."""
    if isinstance(filter, dict):
        return {name: snapshot_of(each) for name, each in filter.items()}
    return list(map(snapshot_of, filter)) if type(filter) is list else filter
