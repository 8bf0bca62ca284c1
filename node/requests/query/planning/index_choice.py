"""Decides whether an index can serve a filter and an order, and which of several does it best.

The rule is stated in docs/reference/query-planning.md. It uses no statistics, so each gateway makes the same choice.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice, product, takewhile
from math import prod
from typing import NamedTuple, TypeAlias

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.conditions import Compare, Condition, ElementMatch, Not, follows_from, operands_in
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, FIRST_RULES, POSITION_RULES, IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.indexes.index_values import join_fields
from ringhold.core.language.indexes.time_zones import are_alike
from ringhold.core.language.slicing import Sliced, per_slice
from ringhold.core.language.values.comparisons import Operand, Operator
from ringhold.core.language.values.paths import Path
from ringhold.node.state.reading.queries import RANGES_MAX
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.keyspace import Bounds

from .field_bounds import ANY_VALUE, Scope, Values, sole_values_of, values_of
from .selection_ranges import compound_bounds, invalid

ELEMENT_SCOPES_MAX = 4
"""The most `$elemMatch` conditions that are tried for fields that lead through one array."""

IMPLIED_CONVERSIONS = (None, Conversion.DATETIME, Conversion.DATE, Conversion.UUID, Conversion.NUMBER)
"""The conversions that an order need not name: whoever sorts by a date means the order of dates."""

CONDITION_WORK_BYTES = 256
VALUE_WORK_BYTES = 512
"""The work of examining a condition and of encoding a value, in the unit of parsed bytes."""

Strength: TypeAlias = tuple[int, int, int]
"""How closely an index selects: by a unique value, by equalities, and by the ends of a range. Lower is better."""


class Order(NamedTuple):
    """The fields by which records are sorted. Without any, the order is that of whatever serves the query."""

    fields: tuple[IndexField, ...] = ()
    descending: bool = False
    inverted: frozenset[int] = frozenset()
    """The places of the fields that run against the first."""

    def place_in(self, definition: IndexDefinition) -> int | None:
        """The number of fields that an index has before those of the order. None if it lacks them.

        An index can be read backwards, so the directions must either all match or all be opposite.
        """
        count = len(self.fields)
        for place in range(len(definition.fields) - count + 1):
            if all(map(is_sorted_by, self.fields, definition.fields[place:])):
                directions = [place + each in definition.descending for each in range(count)]
                if {each for each in range(count) if directions[each] != directions[0]} == self.inverted:
                    return place
        return None

    def is_mirrored_in(self, definition: IndexDefinition) -> bool:
        """Whether the first sort field is descending in an index, so that a descending order reads it forwards."""
        return bool(definition.descending and self.fields) and self.place_in(definition) in definition.descending

    def descending_places(self, first: int = 0) -> frozenset[int]:
        """The fields that must be descending in an index whose sort fields begin at `first`."""
        places = range(len(self.fields) if self.inverted else 0)
        return frozenset(first + place for place in places if self.descending != (place in self.inverted))


NO_ORDER = Order()


def parse_order(texts: Sequence[str]) -> Order:
    """Parse the sort fields of a request. Raises InvalidRequest.

    >>> parse_order(["-customer", "-created:datetime"]).descending
    True
    """
    if len(texts) > FIELDS_MAX:
        raise invalid(f"an order has at most {FIELDS_MAX} fields, as an index has")
    directions = [text.startswith("-") for text in texts]
    try:
        fields = tuple(IndexField.parse(text[1:] if text.startswith(("-", "+")) else text) for text in texts)
        for field in fields:
            field.check_notation()
            field.check_has_value()
    except InvalidRequest as error:
        raise invalid(f"in the order, {error.message}") from None
    if len(set(fields)) < len(fields):
        raise invalid("the order has a field twice")
    inverted = frozenset(place for place, each in enumerate(directions) if each != directions[0])
    return Order(fields, descending=any(directions[:1]), inverted=inverted)


def is_sorted_by(wanted: IndexField, field: IndexField) -> bool:
    """Whether an index field sorts as the `wanted` field of an order asks."""
    conversions = (wanted.conversion,) if wanted.conversion else IMPLIED_CONVERSIONS
    has_steps = wanted.steps == field.steps if wanted.has_substitutes else own_path(wanted) == own_path(field)
    has_zone = wanted.zone is None or are_alike(wanted.zone, field.zone)
    return has_steps and field.conversion in conversions and has_zone


class Access(NamedTuple):
    """The part of an index in which each record that matches has an entry.

    `selected` has the values of its leading fields, of which only the last may be a range. The order begins after
    `order_place` fields.
    """

    definition: IndexDefinition
    selected: tuple[Values, ...]
    order_place: int = 0

    @property
    def stored(self) -> Sequence[Values]:
        """`selected` as the index stores it."""
        if not self.definition.descending:
            return self.selected
        return [values.stored_in(self.definition, place) for place, values in enumerate(self.selected)]

    @property
    def equalities(self) -> int:
        return sum(each.are_points for each in self.selected)

    @property
    def is_bounded(self) -> bool:
        """Whether it is less than the whole index."""
        return self.selected[0] != ANY_VALUE

    @property
    def is_complete(self) -> bool:
        """Whether it selects words, if the index has them. A record without any has no entry in such an index."""
        place = self.definition.words_place
        return place is None or place < len(self.selected)

    @property
    def has_whole_values(self) -> bool:
        """Whether single values are selected in all fields."""
        return self.equalities == len(self.definition.fields)

    @property
    def whole_value(self) -> list[bytes | None] | None:
        """The stored value of each field, if all matches have the same entry."""
        if len(self.selected) < len(self.definition.fields):
            return None
        whole = []
        for values in self.stored:
            if values.count != 1 or not values.are_points:
                return None
            whole.append(None if values.has_null else values.spans[0][0])
        return whole

    @property
    def pairs_of_value(self) -> Bounds | None:
        """The pairs of the `whole_value`, which are in the order of their keys."""
        if (fields := self.whole_value) is None:
            return None
        return keyspace.equals_bounds(join_fields(fields) if len(fields) > 1 else fields[0] or b"")

    @property
    def merged_fields(self) -> int:
        """The number of leading fields whose several values must be merged to give the order. 0 if none must."""
        return self.order_place if prod(each.count for each in self.selected[: self.order_place]) > 1 else 0

    def fields_of(self, order: Order) -> tuple[IndexField, ...]:
        """How the index reads the fields of the order."""
        return self.definition.fields[self.order_place :][: len(order.fields)]

    @property
    def range_count(self) -> int:
        return prod(each.count for each in self.selected)

    @property
    def strength(self) -> Strength:
        definition = self.definition
        is_unique = definition.unique and self.has_whole_values
        last = self.selected[-1]
        ends = 0 if last.are_points else last.has_start + last.has_end + (last != ANY_VALUE)  # 0 to 3
        return -is_unique, -self.equalities, -ends

    def rank(self) -> tuple[Strength, int, int, int, str]:
        """A key by which the best access sorts first."""
        definition = self.definition
        is_partial = definition.filter is not None
        return self.strength, -is_partial, self.range_count, len(definition.fields), definition.name

    def ranges(self) -> Iterator[Bounds]:
        """The selected pairs, in ascending order."""
        stored = self.stored
        *leading, last = stored
        if len(self.definition.fields) == 1 or not (leading or last.are_points):
            return iter(bounds_of_field(last, is_compound=len(self.definition.fields) > 1))
        if last.are_points:
            return (compound_bounds(values, None, None) for values in product(*(e.points for e in stored)))
        combinations = product(*(each.points for each in leading))
        return (compound_bounds(values, *span) for values in combinations for span in last.spans)

    def ranges_in_slices(self) -> Sliced[list[Bounds]]:
        remaining, count = self.ranges(), per_slice(VALUE_WORK_BYTES)
        ranges = list(islice(remaining, count))
        while chunk := list(islice(remaining, count)):
            ranges += chunk
            yield VALUE_WORK_BYTES * len(chunk)
        return ranges


def bounds_of_field(values: Values, *, is_compound: bool) -> list[Bounds]:
    """The pairs that have these values in their first field, in ascending order."""
    if not is_compound and values.are_points:
        return [keyspace.equals_bounds(value) for value, _ in values.spans]
    if not is_compound:
        return [keyspace.range_bounds(*span) for span in values.spans]
    if values.are_points:
        return [compound_bounds([value], None, None) for value in values.points]
    null = [compound_bounds([None], None, None)] if values.has_null else []
    return null + [compound_bounds((), *span) for span in values.spans]


def sole_values_at(definition: IndexDefinition, place: int, root: Scope) -> Sliced[Values | None]:
    """What the filter allows in a field if that is no array field. None if it allows anything."""
    field = definition.fields[place]
    root = _as_read_by(definition, root)
    # In an array that two fields share, an element can meet a condition and have no entry, for lack of the other field.
    others = [each for each in range(len(definition.fields)) if each != place]
    if place and not all(_are_combined(definition, field, each, root) for each in others):
        return None
    values = sole_values_of(field, root, is_first=not place)
    yield _work_of(root, values)
    return values


def _as_read_by(definition: IndexDefinition, root: Scope) -> Scope:
    return replace(root, reads_positions=definition.rules >= POSITION_RULES) if definition.has_positions else root


def _work_of(scope: Scope, values: Values | None) -> int:
    return CONDITION_WORK_BYTES * len(scope.parts) + VALUE_WORK_BYTES * (values.count if values else 0)


def access_to(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[Access | None]:
    """How an index can serve the filter that `root` is the scope of. None if it would miss records, or lacks the order.

    The caller checks that the index covers the records: by its prefix, its rules and its state.
    """
    place = order.place_in(definition)
    if place is None or not has_own_filter(definition, root):
        return None
    root = _as_read_by(definition, root)
    scopes = [root]
    if any(shared_path(definition, field) for field in definition.fields):
        elements = [root.within(each.condition, each.path) for each in root.parts if isinstance(each, ElementMatch)]
        scopes += elements[:ELEMENT_SCOPES_MAX]
    may_read_all = order.fields or excludes_null(definition.fields[0], root)
    found = []
    for scope in scopes:
        access = Access(definition, (yield from _selected(definition, root, scope, order)), place)
        if (
            access.selected
            and access.equalities >= place
            and access.is_complete
            and (may_read_all or access.is_bounded)
        ):
            found.append(access)
    return found[0] if len(found) == 1 else min(found, key=Access.rank, default=None)


Ranking = list[tuple[int, Access]]
"""Indexes that serve, the best first, each with its position among the candidates."""


def ranked_within(
    candidates: Sequence[IndexDefinition], positions: Sequence[int], root: Scope, order: Order
) -> Sliced[Ranking]:
    """Rank the candidates at `positions` that can serve the query, the best first."""
    found = []
    for position in positions:
        access = yield from access_to(candidates[position], root, order)
        if access is not None:
            found.append((position, access))
    return (yield from best_first(found, root))


def best_first(found: Ranking, root: Scope) -> Sliced[Ranking]:
    """Sort indexes by rank. A range counts with the bounds that leaders use if the field has no arrays."""
    if len(found) < 2:
        return found
    ranks = {}
    for position, access in found:
        *leading, last = access.selected
        sole = None if last.are_points else (yield from sole_values_at(access.definition, len(leading), root))
        counted = last if sole is None or sole.are_points else sole
        ranks[position] = access._replace(selected=(*leading, counted)).rank()
    return sorted(found, key=lambda each: ranks[each[0]])


def excludes_null(field: IndexField, root: Scope) -> bool:
    """Whether the filter has `$ne: null` for a field. That proves no entry, because [] and NaN match it too."""
    return Not(Compare(own_path(field), Operator.EQUAL, Operand(None))) in root.parts


def serves_not_null(definition: IndexDefinition, root: Scope) -> bool:
    """Whether all matches are in an index unless it has gaps, which only its leaders know (index_gaps.py)."""
    first = definition.fields[0]
    if definition.has_positions or definition.has_words:
        return False
    return excludes_null(first, root) and has_own_filter(definition, root)


def has_all_records(definition: IndexDefinition, prefix: bytes) -> bool:
    """Whether an index covers the records under a key prefix. Those of 0.2.0 (FIRST_RULES) skip NaN."""
    return prefix.startswith(definition.prefix) and definition.rules > FIRST_RULES


def hides_times(definition: IndexDefinition, wanted: Condition) -> bool:
    """Whether a partial index may lack a time without an offset for which the filter of a call must fail."""
    if definition.filter is None or not (names := definition.filter.of_call.names_needing_offset):
        return False
    return any(each.is_time_without_zone and path[0] in names for path, each in operands_in(wanted))


def has_own_filter(definition: IndexDefinition, root: Scope) -> bool:
    """Whether the filter of a query has each condition of a partial index, so that it matches no record outside."""
    return definition.filter is None or follows_from(set(root.parts), definition.filter.root)


def _selected(definition: IndexDefinition, root: Scope, element: Scope, order: Order) -> Sliced[tuple[Values, ...]]:
    """The values of as many leading fields as possible. Those that may be in one array are all taken from `element`."""
    selected: list[Values] = []
    for place, field in enumerate(definition.fields):
        scope = element if shared_path(definition, field) else root
        values = values_of(field, scope, descending=order.descending)
        yield _work_of(scope, values)
        if values is None or not all(_are_combined(definition, field, each, scope) for each in range(place)):
            break
        if values.has_null and not (place and values.are_points):  # without a first value a record has no entry
            break
        # Many combinations of two lists cost more seeks than they save entries, so only an order gets them.
        before = prod(each.count for each in selected)
        may_be_many = 1 in (before, values.count) or place < (order.place_in(definition) or 0)
        if before * values.count > (root.ranges_max if may_be_many else RANGES_MAX):
            break
        selected.append(values)
        if not values.are_points:
            break
    return tuple(selected)


def _shared_depth(one: IndexField, other: IndexField) -> int:
    """The number of leading names by which two paths may lead into the same members."""
    pairs = zip(one.steps, other.steps, strict=False)
    return len(list(takewhile(lambda pair: set(pair[0].member_names) & set(pair[1].member_names), pairs)))


def shared_path(definition: IndexDefinition, field: IndexField) -> Path:
    """The longest beginning of a field's path that another field of the index has, too."""
    if len(definition.fields) == 1:
        return ()
    depth = max((_shared_depth(field, other) for other in definition.fields if other is not field), default=0)
    return own_path(field)[:depth]


def _are_combined(definition: IndexDefinition, field: IndexField, earlier_place: int, scope: Scope) -> bool:
    """Whether the index has an entry with the values that meet the conditions on two fields.

    An entry takes both from one element of an array that the paths share. A filter may find them in different ones.
    """
    earlier = definition.fields[earlier_place]
    depth = _shared_depth(field, earlier)
    steps = (*field.steps[:depth], *earlier.steps[:depth])
    if any(step.earlier or "[" in (step.default or "") for step in steps):
        return False
    return scope.is_single(own_path(field)[:depth])
