"""Finds the *rivals* of a plan: other ranges of entries in which each match has one (reading/shortcuts.py).

The gateway only names the indexes that the user may query. The leader derives their ranges from its own catalog, and
only when the plan has turned out to be costly. So a good plan pays nothing for them.
"""

from collections.abc import Sequence
from itertools import takewhile

from msgspec import Struct

from ringhold.core.language.filters.conditions import Condition, ElementMatch, Or, Words, all_of, paths_of
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.slicing import Sliced
from ringhold.node.state.statemachine.query_spec import Rivals
from ringhold.node.state.storage.keyspace import Bounds

from ..planning.field_bounds import WHOLE_RECORD
from ..planning.index_choice import NO_ORDER, access_to, has_all_records
from ..planning.index_unions import narrowed_access, parts_of
from .narrowing import places_without_arrays
from .readable_groups import ViewedGroups

TRIES_MAX = 64
"""The most pairs of an index and a part of the filter that are examined for one read (P12)."""

WORDS_MAX = 24
"""This many words of a search are compared, the longest ones, so that tries remain for the other conditions."""


class RivalIndex(Struct, frozen=True):
    """An index that may serve, and the places of its fields that have had no arrays in the groups that are read."""

    id: int
    definition: IndexDefinition
    single_places: Sequence[int]


class Ranges(Struct, frozen=True):
    """Ranges of a stored index."""

    index: str
    ranges: tuple[Bounds, ...]


type Rival = Ranges | list[list[Rival]]
"""Ranges that have all matches, or for an `$or` the rivals of each branch, of which it takes one per branch."""


def usable_indexes(rivals: Rivals, viewed: ViewedGroups) -> list[RivalIndex]:
    """Those of the named indexes that are ready in all groups, and have all records with the query's prefix.

    A group with postponed index rows is not among the `viewed`, because the plan reads an index too.
    """
    return [
        RivalIndex(index_id, definition, places_without_arrays(definition, index_id, viewed.array_fields))
        for index_id in rivals.indexes
        if (definition := viewed.ready_index(index_id)) and has_all_records(definition, rivals.key_prefix)
    ]


class RivalSearch:
    """Derives the rivals of one query."""

    def __init__(self, indexes: Sequence[RivalIndex]) -> None:
        self._indexes = indexes
        self._tries_left = TRIES_MAX

    def of_filter(self, root: Condition, planned: IndexDefinition | None) -> Sliced[list[Rival]]:
        """The rivals of a plan that reads the index `planned`, or if that is None several."""
        return self._of_parts([], parts_of(root), planned)

    def _of_parts(
        self, outer: Sequence[Condition], parts: Sequence[Condition], planned: IndexDefinition | None = None
    ) -> Sliced[list[Rival]]:
        """The rivals for the records that meet all conditions, in indexes that read a field of the `parts`."""
        parts = [each for part in parts for each in _word_by_word(part)]
        names = [{path[0] for path in paths_of(part)} for part in parts]
        own_names = set[str]().union(*names)
        all_names = own_names.union([path[0] for each in outer for path in paths_of(each)])
        tried = [] if planned is None else [selecting_part(planned, all_names)]
        found: list[Rival] = []
        for index in self._indexes:
            _, _, fields = selecting = selecting_part(index.definition, all_names)
            if all(own_names.isdisjoint(each.steps[0].member_names) for each in fields):
                continue
            if selecting not in tried:
                tried.append(selecting)
                found += yield from self._in_index(index, [*outer, *parts])
            # Conditions on an array, as in `$all`, may be met by different elements. Each has its own entries.
            place = index.definition.words_place or 0
            members = index.definition.fields[place].steps[0].member_names
            of_field = [at for at, each in enumerate(names) if not each.isdisjoint(members)]
            if index.definition.has_words:  # so has each word. The other conditions may select the fields before it
                of_field = [at for at in of_field if isinstance(parts[at], Words | ElementMatch)]
            if len(of_field) > 1 and (index.definition.has_words or place not in index.single_places):
                for chosen in of_field:
                    kept = [part for at, part in enumerate(parts) if at == chosen or at not in of_field]
                    found += yield from self._in_index(index, [*outer, *kept])
        for place, part in enumerate(parts):
            if isinstance(part, Or) and part.parts:
                found += yield from self._of_branches([*outer, *parts[:place], *parts[place + 1 :]], part)
        return found

    def _of_branches(self, beside: Sequence[Condition], either: Or) -> Sliced[list[Rival]]:
        branches = []
        for branch in either.parts:
            if self._tries_left <= 0 or not (rivals := (yield from self._of_parts(beside, parts_of(branch)))):
                return []
            branches.append(rivals)
        return [branches]

    def _in_index(self, index: RivalIndex, conditions: list[Condition]) -> Sliced[list[Ranges]]:
        self._tries_left -= 1
        if self._tries_left < 0:
            return []
        scope = WHOLE_RECORD.within(all_of(conditions))
        access = yield from access_to(index.definition, scope, NO_ORDER)
        if access is None or not access.is_bounded:  # a whole index may lack matches of `$ne: null`
            return []
        if len(access.selected) - 1 in index.single_places:
            access = (yield from narrowed_access(access, scope)) or access
        ranges = [pairs] if (pairs := access.pairs_of_value) else (yield from access.ranges_in_slices())
        return [Ranges(index.definition.stored_name, tuple(ranges))]


def _word_by_word(part: Condition) -> list[Condition]:
    """Conditions that follow from one, with a single word of a search in each."""
    if isinstance(part, Words):
        return [Words(part.path, (word,)) for word in part.words[:WORDS_MAX]]
    if isinstance(part, ElementMatch):
        others = [each for each in parts_of(part.condition) if not isinstance(each, Words)]
        words = [word for each in parts_of(part.condition) if isinstance(each, Words) for word in _word_by_word(each)]
        return [ElementMatch(part.path, all_of([*others, it]), part.of_objects) for it in words[:WORDS_MAX]] or [part]
    return [part]


def selecting_part(definition: IndexDefinition, names: set[str]) -> tuple[bytes, object, list[IndexField]]:
    """What decides which records an index selects for a filter on these names. Its later fields only add an order."""
    leading = takewhile(lambda field: not names.isdisjoint(field.steps[0].member_names), definition.fields)
    return definition.prefix, definition.filter, list(leading)
