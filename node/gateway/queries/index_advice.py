"""Tells the caller of a query that no index serves what to create, or what to add to the filter."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ....api._internal.filters.conditions import And, Compare, Condition, ElementMatch, OneOf, Or, Prefix
from ....api._internal.indexes.conversions import Conversion
from ....api._internal.indexes.index_definitions import FIELDS_MAX, FIRST_RULES, POSITION_RULES, IndexDefinition
from ....api._internal.indexes.index_fields import IndexField, PathStep
from ....api._internal.indexes.time_zones import abbreviated
from ....api._internal.slicing import Sliced
from ....api._internal.values.paths import VALUES_LEVEL, Path, escaped_name, path_text
from ....api.errors import InvalidRequest, Reason, format_key
from .field_bounds import ANY_VALUE, Scope, Values, values_of
from .index_choice import Access, Order, access_to, has_own_filter, own_path

SUGGESTED_FROM_MAX = 16
"""So many fields of a filter are considered for an index."""

ALL_VALUES = {
    None: '{"$gte": ""} for texts, or {"$gte": 0} for numbers',
    Conversion.DATETIME: '{"$gte": {"$date": "1970-01-01T00:00:00Z"}}',
    Conversion.DATE: '{"$gte": {"$date": "1970-01-01"}}',
    Conversion.NUMBER: '{"$gte": {"$numberDecimal": "-Infinity"}}',
}

OPERANDS = {
    Conversion.DATETIME: "$date",
    Conversion.DATE: "$date",
    Conversion.UUID: "$uuid",
    Conversion.NUMBER: "$numberDecimal",
    Conversion.CASELESS: "$caseless",
}


def needs_index(
    root: Scope, order: Order, prefix: bytes, definitions: Sequence[IndexDefinition]
) -> Sliced[InvalidRequest]:
    """The error for a query that none of the `definitions` serves. They are those that its user may know."""
    if order.fields:
        problem = f"no index gives the order by {', '.join(map(str, order.fields))} for this filter"
    else:
        problem = f"no index serves the filter, so the query would read all records under {format_key(prefix)}"
    root = replace(root, reads_positions=True)  # as a new index does
    remedies = []
    for definition in definitions:
        if remedy := (yield from _remedy(definition, root, order, prefix)):
            remedies.append(remedy)
            break
    details = {}
    fields = yield from _suggested_fields(root, order)
    paths = list(map(own_path, fields))
    is_declared = any(list(map(own_path, each.fields))[: len(paths)] == paths for each in definitions)
    is_suggested = fields and not (remedies and is_declared)
    if is_suggested and not remedies and not _has_entry(fields[0], root):
        remedies.append(_without_value(fields[0]))
    if not remedies and (remedy := _missing_conversion(fields, root, order, prefix, definitions)):
        remedies.append(remedy)
    if not order.fields:
        remedies.append("To read them all, give allow_scan")
    if is_suggested:  # it comes last, so that no full stop is copied with it
        details["fields"] = abbreviated(json.dumps(list(map(str, fields)), ensure_ascii=False))
        remedies.append(f"To create an index: {_command(fields, prefix)}")
    return InvalidRequest(Reason.INDEX_NEEDED, abbreviated(". ".join([problem, *remedies])), details)


def _remedy(definition: IndexDefinition, root: Scope, order: Order, prefix: bytes) -> Sliced[str]:
    """What stands between a query and an index that nearly serves it. Empty for any other index."""
    name = format_key(definition.name.encode())
    is_covering = prefix.startswith(definition.prefix)
    if not is_covering and not definition.prefix.startswith(prefix):
        return ""
    rules = POSITION_RULES if definition.has_positions else definition.rules
    if (yield from access_to(replace(definition, filter=None, rules=rules), root, order)) is None:
        is_in_order = order.fields and order.place_in(definition) == 0 and has_own_filter(definition, root)
        return f"Index {name} is in that order. {_without_value(definition.fields[0])}" if is_in_order else ""
    if not is_covering:
        return f"Index {name} has only the keys under {format_key(definition.prefix)}: give that prefix"
    if definition.rules == FIRST_RULES:
        return f"Index {name} has the rules of version 0.2.0, which skip some records: run `ringhold index rebuild`"
    if definition.rules < rules and has_own_filter(definition, root):
        return f"Index {name} reads no position in an array: at feature level {VALUES_LEVEL}, rebuild it"
    if definition.filter is not None:
        return f"Index {name} is partial: it serves if the filter contains {definition.filter.text}"
    return ""


def _missing_conversion(
    needed: Sequence[IndexField], root: Scope, order: Order, prefix: bytes, definitions: Sequence[IndexDefinition]
) -> str:
    """How to use an index that has the `needed` fields, but converts one that the query does not. Or empty."""
    paths = list(map(own_path, needed))
    for definition in definitions:
        if not prefix.startswith(definition.prefix) or list(map(own_path, definition.fields[: len(paths)])) != paths:
            continue
        for wanted, field in zip(needed, definition.fields, strict=False):
            if wanted.conversion or not field.conversion:
                continue
            has = f"Index {format_key(definition.name.encode())} has {field.path}:{field.conversion}"
            if own_path(field) in map(own_path, order.fields):
                if field.conversion is Conversion.CASELESS:
                    return f"{has}: write that in the order"
            elif (values := values_of(field, root)) is None or not values.are_points:
                return f'{has}: write its operands as {{"{OPERANDS[field.conversion]}": "…"}}'
    return ""


def _without_value(field: IndexField) -> str:
    example = ALL_VALUES.get(field.conversion, '{"$gte": ""}')
    return (
        f"An index has no entry for a record whose {field.path} is missing, null, NaN or an empty array, so the filter "
        f"must leave these out: give {field.path} a value or a range, such as {example}"
    )


def _has_entry(field: IndexField, root: Scope) -> bool:
    values = values_of(field, root)
    return values is not None and not values.has_null


def _suggested_fields(root: Scope, order: Order) -> Sliced[list[IndexField]]:
    """The fields of equalities, then those of the order or one with a range."""
    compared = dict.fromkeys(field for part in root.parts for field in _compared_fields(part, ()))
    found: dict[Path, tuple[IndexField, Values]] = {}
    for field in list(compared)[:SUGGESTED_FROM_MAX]:
        values = values_of(field, root)
        yield 4_096 * len(root.parts)
        if values is not None and not values.has_null and values != ANY_VALUE:
            found.setdefault(own_path(field), (field, values))
    last = [each if each.conversion else found.get(own_path(each), (each,))[0] for each in order.fields]
    last = last or [field for field, values in found.values() if not values.are_points][:1]
    taken = {own_path(each)[0] for each in last}
    equalities: list[IndexField] = []
    for path, (field, values) in sorted(found.items(), key=lambda each: each[1][1].count):
        # Fields within one member bound an index together only under further conditions, and so do many combinations.
        if values.are_points and path[0] not in taken and (values.count == 1 or not equalities):
            equalities.append(field)
            taken.add(path[0])
    return [*equalities[: FIELDS_MAX - len(last)], *last]


def _compared_fields(condition: Condition, base: Path) -> Iterator[IndexField]:
    if isinstance(condition, And | Or):
        for part in condition.parts:
            yield from _compared_fields(part, base)
    elif isinstance(condition, ElementMatch):
        yield from _compared_fields(condition.condition, base + condition.path)
    elif isinstance(condition, Compare | OneOf | Prefix):
        steps = tuple(PathStep(escaped_name(name)) for name in base + condition.path)
        for operand in condition.operands[:1] if isinstance(condition, OneOf) else [condition.operand]:
            yield IndexField(steps, operand.conversion, operand.zone if operand.conversion == "datetime" else None)


def _command(fields: Sequence[IndexField], prefix: bytes) -> str:
    name = re.sub(r"\W+", "_", "_".join(["by", *(each.path for each in fields)]), flags=re.ASCII)[:64]
    text = prefix.partition(b"{")[0].decode(errors="replace")
    words = ["--prefix", text] if text and text.isprintable() else []
    words += [word for field in fields for word in ("--field", str(field))]
    return shlex.join(["ringhold", "index", "create", name, *words])


def advice_on(access: Access, root: Scope) -> str:
    """How a query that an index serves could read less. Empty if nothing is known."""
    place = len(access.selected) - 1
    field = access.definition.fields[place]
    if field.has_positions:  # the advice would exclude the arrays that the path is meant for
        return ""
    path = own_path(field)
    arrays = [path_text((*path[:depth], "0")) for depth in range(1, len(path) + 1)]
    narrower = values_of(field, replace(root, absent=root.absent | {(*path[:d], "0") for d in range(1, len(path) + 1)}))
    if narrower is None or (narrower.has_start, narrower.has_end) != (True, True):
        return ""
    if access.selected[place].has_start and access.selected[place].has_end:
        return ""
    added = json.dumps({each: {"$exists": False} for each in arrays}, ensure_ascii=False)
    return f"if a record has ever had several values in {field.path}, only one bound is used. For both, add {added}"
