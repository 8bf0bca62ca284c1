"""Chooses an index for each branch of an `$or`, and makes the one query that reads them all (P19).

A record that matches the filter matches a branch together with the conditions beside the `$or`. So it has an entry in
the part of the index that serves those. Leaders test the whole filter. See reading/united_indexes.py.
"""

from collections.abc import Sequence
from itertools import chain
from typing import NamedTuple

from ringhold.api.limits import MIB
from ringhold.core.language.filters.conditions import And, Condition, Or, all_of, paths_of
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.slicing import Sliced
from ringhold.node.state.reading.queries import LISTED_RANGES_MAX
from ringhold.node.state.reading.united_indexes import UNITED_INDEX, united_ranges
from ringhold.node.state.statemachine.query_spec import IndexBranch, QuerySpec
from ringhold.node.state.storage.keyspace import Bounds

from .field_bounds import Scope, intersection
from .index_choice import VALUE_WORK_BYTES, Access, Order, Strength, ranked_within, sole_values_at

PLANNED_BYTES_MAX = 4 * MIB
"""The budget of the search (P12). Each index that is tried for a branch costs the length of the whole filter."""


class ServedBranch(NamedTuple):
    """One branch of an `$or`, given as a `scope`, and the candidate index at `position` that serves it."""

    position: int
    access: Access
    scope: Scope


def strength_of(union: Sequence[ServedBranch]) -> Strength:
    """The strength of a union, which is that of its worst branch. Lower is better."""
    return max(each.access.strength for each in union)


def parts_of(condition: Condition) -> Sequence[Condition]:
    return condition.parts if isinstance(condition, And) else (condition,)


def has_branches(wanted: Filter) -> bool:
    return any(isinstance(each, Or) for each in parts_of(wanted.root))


class UnionSearch:
    """Looks among the `candidates` for a union that serves a filter in an order."""

    def __init__(self, *, candidates: Sequence[IndexDefinition], wanted: Filter, order: Order) -> None:
        self._candidates = candidates
        self._wanted = wanted
        self._order = order
        self._is_mirrored = False
        """Leaders read all branches in one direction, so their indexes must store the sort fields alike."""
        self._tries_left = PLANNED_BYTES_MAX // len(wanted.text)
        self.unserved: Condition | None = None
        """The first branch that no index has served, with the conditions beside it."""
        self.has_served = False
        """Whether an index has served some branch."""
        self.obstacle = ""
        """Why indexes that may serve all branches are not united."""

    def best(self, rival: Access | None) -> Sliced[list[ServedBranch]]:
        """The best union. Empty if there is none, or if the `rival`, one index for the whole filter, is as good."""
        if rival is not None and rival.definition.unique and rival.has_whole_values:
            return []  # only the claims find a unique value that moves (P19)
        union = yield from self._divided([], parts_of(self._wanted.root), rival)
        if not union and any(map(self._order.is_mirrored_in, self._candidates)):
            self._is_mirrored = True
            union = yield from self._divided([], parts_of(self._wanted.root), rival)
        accesses = [each.access for each in union]
        if len({each.fields_of(self._order) for each in chain(accesses, [rival] if rival else [])}) > 1:
            self.obstacle = "The indexes of the branches of $or read the fields of the order in different ways"
            return []
        if (ranges := sum(each.range_count for each in accesses)) > LISTED_RANGES_MAX:
            self.obstacle = f"The branches of $or have {ranges} combinations of values, more than {LISTED_RANGES_MAX}"
            return []
        return union

    def _divided(
        self, outer: Sequence[Condition], parts: Sequence[Condition], rival: Access | None
    ) -> Sliced[list[ServedBranch]]:
        """The best union for one `$or` among the `parts`. The `outer` conditions hold too, and stay whole."""
        best: list[ServedBranch] = []
        to_beat = rival and rival.strength
        for place, part in enumerate(parts):
            if not isinstance(part, Or) or not part.parts:
                continue
            beside = [*outer, *parts[:place], *parts[place + 1 :]]
            union: list[ServedBranch] = []
            for branch in part.parts:
                served = yield from self._served(beside, branch)
                if not served or (to_beat is not None and strength_of(served) >= to_beat):
                    break
                union += served
            else:
                best, to_beat = union, strength_of(union)
        return best

    def _served(self, beside: Sequence[Condition], branch: Condition) -> Sliced[list[ServedBranch]]:
        whole = all_of([*beside, branch])
        names = {path[0] for path in paths_of(whole)}
        firsts = [each.fields[0].steps[0].member_names for each in self._candidates]
        positions = [position for position, first in enumerate(firsts) if not names.isdisjoint(first)]
        positions = [it for it in positions if self._order.is_mirrored_in(self._candidates[it]) == self._is_mirrored]
        self._tries_left -= len(positions)
        if self._tries_left < 0:
            self.obstacle = "The filter is too large to look for an index for each branch of $or"
            return []
        scope = Scope().within(whole)
        yield len(self._wanted.text)
        ranking = yield from ranked_within(self._candidates, positions, scope, self._order)
        if len({access.fields_of(self._order) for _, access in ranking}) > 1:
            self.obstacle = "The indexes of a branch of $or read the fields of the order in different ways"
            return []
        if union := (yield from self._divided(beside, parts_of(branch), ranking[0][1] if ranking else None)):
            return union
        self.has_served |= bool(ranking)
        if not ranking and self.unserved is None:
            self.unserved = whole
        return [ServedBranch(position, access, scope) for position, access in ranking[:1]]


def branches_of(union: Sequence[ServedBranch]) -> Sliced[list[IndexBranch]]:
    branches = []
    for _, access, scope in union:
        narrow = yield from narrowed_access(access, scope)
        branches.append(
            IndexBranch(
                index=access.definition.stored_name,
                ranges=(yield from access.ranges_in_slices()),
                is_compound=len(access.definition.fields) > 1,
                merged_fields=access.order_place,
                narrow_ranges=None if narrow is None else (yield from narrow.ranges_in_slices()),
                narrowed_place=0 if narrow is None else len(access.selected) - 1,
            )
        )
        yield VALUE_WORK_BYTES
    return branches


def united_part(spec: QuerySpec, branches: Sequence[IndexBranch], order: Order) -> QuerySpec:
    """The query for the selected parts of the indexes."""
    ranges = united_ranges(each.ranges for each in branches)
    spec = spec.with_source(
        index=UNITED_INDEX, bounds=Bounds(b"", b""), ranges=ranges, united=branches, order_fields=len(order.fields)
    )
    return spec.with_test(once=True, once_last=spec.source.descending)


def narrowed_access(access: Access, scope: Scope) -> Sliced[Access | None]:
    """The part that has the records with one value in the last selected field. None if it is not smaller."""
    *leading, last = access.selected
    sole = None if last.are_points else (yield from sole_values_at(access.definition, len(leading), scope))
    if sole is None or (values := intersection(last, sole)) == last or values.count > last.count:
        return None
    return access._replace(selected=(*leading, values))
