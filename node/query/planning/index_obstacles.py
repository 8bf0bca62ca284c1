"""Finds out why one index does not serve a query, by asking the planner what would change that."""

import json
from dataclasses import replace

from ....api._internal.indexes.index_definitions import FIRST_RULES, POSITION_RULES, IndexDefinition
from ....api._internal.slicing import Sliced
from ....api._internal.values.paths import Path, path_text
from ....api.errors import format_key
from ....ring.feature_levels import UNIONS_LEVEL, VALUES_LEVEL
from ...reading.queries import LISTED_RANGES_MAX
from .field_bounds import Scope
from .index_choice import Order, access_to, has_own_filter, own_path, shared_path

ANY_NUMBER = 2**63


def named(definition: IndexDefinition) -> str:
    return f"Index {format_key(definition.name.encode())}"


def obstacle_of(definition: IndexDefinition, root: Scope, order: Order, prefix: bytes) -> Sliced[str]:
    """What stands between a query and an index that has its fields in their places. Empty for any other index."""
    name = named(definition)
    rules = max(POSITION_RULES, definition.rules) if definition.has_positions else definition.rules
    whole = replace(definition, filter=None, rules=rules)
    if (yield from access_to(whole, root, order)) is None:
        return (yield from _too_many_values(whole, root, order)) or (yield from _shared_array(whole, root, order))
    obstacles = []
    if not prefix.startswith(definition.prefix):
        obstacles.append(f"has only the keys under {format_key(definition.prefix)}: give that prefix")
    if not has_own_filter(definition, root):
        obstacles.append(f"is partial: it serves if the filter contains {definition.filter_text}")
    if definition.rules == FIRST_RULES:
        obstacles.append("has the rules of version 0.2.0, which skip some records: run `ringhold index rebuild`")
    elif definition.rules < rules:
        obstacles.append(f"reads no position in an array: at feature level {VALUES_LEVEL}, rebuild it")
    return ". ".join(f"{name} {each}" for each in obstacles)


def _too_many_values(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[str]:
    access = yield from access_to(definition, replace(root, ranges_max=ANY_NUMBER), order)
    if access is None:
        return ""
    needed = access._replace(selected=access.selected[: access.order_place or 1])
    paths = " and ".join(each.path for each in definition.fields[: len(needed.selected)])
    kind = "values" if len(needed.selected) == 1 else "combinations of values"
    problem = (
        f"{named(definition)} serves at most {root.ranges_max} {kind} of {paths}, "
        f"and the filter has {needed.range_count}"
    )
    if needed.range_count <= LISTED_RANGES_MAX:
        return f"{problem}. From feature level {UNIONS_LEVEL} on it serves {LISTED_RANGES_MAX}"
    return f"{problem}: divide them among several queries"


def _shared_array(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[str]:
    shared = [shared_path(definition, each) for each in definition.fields]
    firsts: set[Path] = {(*path[:depth], "0") for path in shared for depth in range(1, len(path) + 1)}
    if not firsts or (yield from access_to(definition, replace(root, absent=root.absent | firsts), order)) is None:
        return ""
    added = json.dumps({path_text(each): {"$exists": False} for each in sorted(firsts)}, ensure_ascii=False)
    return (
        f"{named(definition)} has fields that may lie in one array, whose elements could each meet one condition: "
        f"put the conditions into one $elemMatch, or add {added}"
    )


def other_directions(definition: IndexDefinition, order: Order) -> str:
    """Explains that an index has the sort fields, but not their directions. Empty for any other index."""
    if order.place_in(definition) is not None:
        return ""
    if Order(order.fields).place_in(replace(definition, descending=frozenset())) is None:
        return ""
    fields = ", ".join(definition.field_texts)
    return f"{named(definition)} is sorted by {fields}, and provides only that order or its exact reverse"


def gap_before_order(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[str]:
    """For an index that has the fields of the order: the field before them that lacks a value. Or empty."""
    if not (place := order.place_in(definition)):
        return ""
    for count in range(1, place + 1):
        leading = replace(definition, fields=definition.fields[:count], filter=None)
        access = yield from access_to(leading, root, Order())
        if access is None or access.equalities < count:
            path = path_text(own_path(leading.fields[-1]))
            return f"{named(definition)} has that order only within each {path}: give {path} a value, or several by $in"
    return ""
