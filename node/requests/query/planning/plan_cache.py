"""Chooses among indexes once for each *shape* of a filter: its conditions, with the kinds of their operands.

The ranges are always made from the operands of the call, so what is remembered can't make an answer incomplete (P19).
"""

from collections.abc import Hashable, Sequence
from datetime import date
from decimal import Decimal
from typing import NamedTuple

from ringhold.api.limits import KIB
from ringhold.core.language.filters.conditions import (
    And,
    Compare,
    Condition,
    ElementMatch,
    Not,
    OneOf,
    Or,
    Prefix,
    Regex,
    Words,
    paths_of,
)
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import VALUE_BYTES_MAX
from ringhold.core.language.indexes.index_fields import own_path
from ringhold.core.language.indexes.index_values import EXPONENT_MAX
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.comparisons import Operand, kind_of

from .field_bounds import WHOLE_RECORD, values_of_comparison
from .index_choice import VALUE_WORK_BYTES, Access, Order, Ranking, access_to, best_first, ranked_within
from .index_unions import ServedBranch, UnionSearch, parts_of

FILTER_SHAPES_MAX = 512
SHAPED_FILTER_BYTES_MAX = 2 * KIB
"""Limits on the cached shapes, of which the oldest is dropped. Larger filters are planned each time."""


class ShapePlan(NamedTuple):
    """The `best` index for a shape, with its position and `rank`, and the `rivals` that some values could make better.

    `sources` has for each selected field the part of the filter that alone gives its values, or is empty.
    """

    position: int
    best: Access
    rank: Hashable
    sources: Sequence[int]
    rivals: Sequence[int]


class FilterShapes:
    """The plans that one gateway remembers for one catalog."""

    def __init__(self) -> None:
        self._plans: dict[Hashable, ShapePlan] = {}
        self._without_union: set[Hashable] = set()  # the shapes for which one index beats every union

    def union(
        self, candidates: Sequence[IndexDefinition], wanted: Filter, order: Order, rival: Access | None
    ) -> Sliced[list[ServedBranch]]:
        """Run `UnionSearch.best`, and cache the shapes for which `rival` wins: a model has an `$or` per default."""
        search = UnionSearch(candidates=candidates, wanted=wanted, order=order)
        if rival is None or len(wanted.text) > SHAPED_FILTER_BYTES_MAX or any(each.filter for each in candidates):
            return (yield from search.best(rival))
        key = tuple([each.stored_name for each in candidates]), shape_of(wanted.root), order, rival.strength
        if key in self._without_union:
            return []
        if not (union := (yield from search.best(rival))):
            if len(self._without_union) >= FILTER_SHAPES_MAX:
                self._without_union.clear()
            self._without_union.add(key)
        return union

    def ranking(
        self,
        ids: Hashable,
        candidates: Sequence[IndexDefinition],
        wanted: Filter,
        order: Order,
    ) -> Sliced[Ranking]:
        """Rank indexes like `ranked`, but omit some that can't be the best. `ids` identifies the candidates."""
        if len(wanted.text) > SHAPED_FILTER_BYTES_MAX:
            return (yield from ranked(candidates, wanted, order))
        key = ids, shape_of(wanted.root), order
        if (plan := self._plans.get(key)) is not None and (access := (yield from _bound(plan, wanted, order))):
            if not plan.rivals:
                return [(plan.position, access)]
            root = WHOLE_RECORD.within(wanted.root)
            rivals = yield from ranked_within(candidates, plan.rivals, root, order)
            return (yield from best_first([(plan.position, access), *rivals], root))
        found = yield from ranked(candidates, wanted, order)
        if len({access.fields_of(order) for _, access in found}) == 1:  # else the call scans or fails
            if len(self._plans) >= FILTER_SHAPES_MAX:
                del self._plans[next(iter(self._plans))]
            self._plans[key] = _plan_of(*found[0], candidates, wanted)
        return found


def ranked(candidates: Sequence[IndexDefinition], wanted: Filter, order: Order) -> Sliced[Ranking]:
    return ranked_within(candidates, range(len(candidates)), WHOLE_RECORD.within(wanted.root), order)


def shape_of(condition: Condition) -> Hashable:
    match condition:
        case Compare():
            return condition.path, condition.operator, _kind(condition.operand)
        case And() | Or():
            kind: type = type(condition)
            return kind, *map(shape_of, condition.parts)
        case OneOf():
            return OneOf, condition.path, len(condition.operands), frozenset(map(_kind, condition.operands))
        case Prefix():
            return Prefix, condition.path, _kind(condition.operand)
        case Regex():
            return Regex, condition.path
        case Words():
            return Words, condition.path
        case Not():
            return Not, shape_of(condition.part)
        case ElementMatch():
            return ElementMatch, condition.path, condition.of_objects, shape_of(condition.condition)
    return condition


def is_usual_text(value: str) -> bool:
    return 0 < len(value) <= VALUE_BYTES_MAX // 4


def _kind(operand: Operand) -> Hashable:
    """The part of an operand that belongs to the shape. One at the edge of its type bounds less, so is kept whole."""
    match value := operand.value:
        case str():
            is_usual = is_usual_text(value)
        case Decimal():
            is_usual = value.is_finite() and abs(value.adjusted()) < EXPONENT_MAX - 1
        case date():
            is_usual = date.min.year < value.year < date.max.year
        case _:
            is_usual = True
    return kind_of(operand) if is_usual else operand


def _plan_of(position: int, best: Access, candidates: Sequence[IndexDefinition], wanted: Filter) -> ShapePlan:
    names = {path[0] for path in paths_of(wanted.root)}
    rivals = [at for at, each in enumerate(candidates) if at != position and _depends_on_values(each, names)]
    return ShapePlan(position, best, best.rank(), _sources_of(best, wanted), rivals)


def serves_any_value(access: Access, indexes: Sequence[IndexDefinition], wanted: Filter) -> bool:
    """Whether an equality selects just its encoded value in this index, as it would with any value of its type."""
    definition = access.definition
    assert isinstance(wanted.root, Compare), "the filter is an equality"
    if len(definition.fields) > 1 or definition.descending or definition.filter is not None:
        return False
    if wanted.root.operand.conversion is not definition.fields[0].conversion or not access.has_whole_values:
        return False
    return not any(_depends_on_values(each, {wanted.root.path[0]}) for each in indexes if each is not definition)


def _depends_on_values(definition: IndexDefinition, names: set[str]) -> bool:
    """Whether an index serves only some operands, because it is partial or converts a filtered field."""
    named = [field for field in definition.fields if not names.isdisjoint(field.steps[0].member_names)]
    return definition.fields[0] in named and (definition.filter is not None or any(each.is_typed for each in named))


def _sources_of(access: Access, wanted: Filter) -> list[int]:
    """The filter part that bounds each selected field. Empty unless all are plain, with one comparison each."""
    definition = access.definition
    if definition.filter is not None or definition.has_positions or any(it.has_substitutes for it in definition.fields):
        return []
    parts = parts_of(wanted.root)
    # Of a negation the planner reads only which paths are absent, and that belongs to the shape.
    names = [set() if isinstance(part, Not) else {path[0] for path in paths_of(part)} for part in parts]
    sources = []
    for place, field in enumerate(definition.fields[: access.equalities + 1]):
        path = own_path(field)
        found = [number for number, each in enumerate(names) if path[0] in each]
        if len(found) != (1 if place < len(access.selected) else 0):
            return []
        for number in found:
            if not isinstance(part := parts[number], Compare | OneOf | Prefix) or part.path != path:
                return []
            if values_of_comparison(field, part) != access.selected[place]:
                return []
            sources.append(number)
    return sources


def _bound(plan: ShapePlan, wanted: Filter, order: Order) -> Sliced[Access | None]:
    """The best index of a plan with the operands of another filter. None unless it serves these as well."""
    best = plan.best
    if not plan.sources:
        access = yield from access_to(best.definition, WHOLE_RECORD.within(wanted.root), order)
        return access if access is not None and access.rank() == plan.rank else None
    parts = parts_of(wanted.root)
    selected = []
    for field, number, before in zip(best.definition.fields, plan.sources, best.selected, strict=False):
        part = parts[number]
        assert isinstance(part, Compare | OneOf | Prefix), "the filters have one shape"
        values = values_of_comparison(field, part)
        if values is None or not values.is_like(before):
            return None
        selected.append(values)
        yield VALUE_WORK_BYTES * len(values.spans)
    return Access(best.definition, tuple(selected), best.order_place)
