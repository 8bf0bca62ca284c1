"""Tells the caller of a query that no index serves what to create, or what to add to the filter."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.core.language.filters.conditions import (
    And,
    Compare,
    Condition,
    ElementMatch,
    Not,
    OneOf,
    Or,
    Prefix,
    Words,
    paths_of,
)
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import (
    FIELDS_MAX,
    FIRST_RULES,
    POSITION_RULES,
    SIGNED_RULES,
    IndexDefinition,
    needs_sign,
    signed_texts,
    unused_name,
)
from ringhold.core.language.indexes.index_fields import IndexField, PathStep, own_path
from ringhold.core.language.indexes.sort_orders import MAY_QUERY_NO_INDEX
from ringhold.core.language.indexes.time_zones import abbreviated
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.paths import Path, escaped_name, path_text

from .field_bounds import ANY_VALUE, WHOLE_RECORD, Scope, Values, values_of
from .index_choice import (
    CONDITION_WORK_BYTES,
    IMPLIED_CONVERSIONS,
    Access,
    Order,
    access_to,
    excludes_null,
    has_own_filter,
    hides_times,
    serves_not_null,
    shared_path,
)
from .index_unions import UnionSearch, has_branches

ANY_NUMBER = 2**63


SUGGESTED_FROM_MAX = 16
"""The most fields of a filter that are considered for a suggested index."""

CHECKED_BRANCHES_MAX = 8
"""Advice for an `$or` is checked for this many new indexes. Each one repeats the search for a union."""

ALL_VALUES = {
    None: '{"$gte": ""} for strings, or {"$gte": 0} for numbers',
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

NOT_NULL_ONLY_WITHOUT_SCAN = "serves $ne: null only without allow_scan, and not within a shard"
MAY_QUERY_SOME_INDEXES = "You may query only some indexes: if another one fits, ask for the permission query on it"


class Unserved(NamedTuple):
    """A query that none of the `definitions` serves. They are those that its user may know."""

    filter: Filter
    order: Order
    prefix: bytes
    definitions: Sequence[IndexDefinition]
    has_indexed_sorts: bool = False
    taken_names: frozenset[str] = frozenset()
    reads_not_null: bool = False
    permitted_names: Sequence[bytes] = (b"",)
    """The prefixes of the names of the indexes that the user may query."""

    @property
    def usable(self) -> list[IndexDefinition]:
        """The indexes whose prefix and rules leave out no record of the query."""
        return [each for each in self.definitions if self.prefix.startswith(each.prefix) and each.rules > FIRST_RULES]

    @property
    def needs_values(self) -> bool:
        """Whether an index serves only if the filter excludes the records without an entry (sort_planning.py).

        With several sort fields, those records are sorted in memory, which may be what has exceeded the limit.
        """
        if not self.has_indexed_sorts or len(self.order.fields) != 1:
            return True
        if excludes_null(self.order.fields[0], WHOLE_RECORD.within(self.filter.root)):
            return not (self.order.descending or self.reads_not_null)
        return not (self.order.descending and self.filter.is_empty)


class Advice(NamedTuple):
    """Sentences that explain the problem, and the fields of an index that would help."""

    reasons: list[str]
    fields: Sequence[IndexField] = ()
    lacks_records: bool = False
    """The index would lack matches without a value, so it needs a further condition, or a scan for them."""

    def field_texts(self, order: Order) -> tuple[str, ...]:
        """The suggested fields as they are written in an index. They end with the sort fields."""
        return signed_texts(self.fields, order.descending_places(len(self.fields) - len(order.fields)))

    def creation(self, query: Unserved) -> list[str]:
        """Returns the command that creates the index. Put it last, so that users can copy it."""
        return [f"To create an index: {_command(self, query)}"] if self.fields else []


def needs_index(query: Unserved) -> Sliced[InvalidRequest]:
    order, prefix = query.order, query.prefix
    if order.fields:
        fields = ", ".join(signed_texts(order.fields, order.descending_places()))
        problem = f"no index gives the order by {fields} for this filter"
    else:
        problem = f"no index serves the filter, so the query would read all records under {format_key(prefix)}"
    advice = yield from _advice_for_user(query)
    scanning = [] if order.fields else ["To read them all, give allow_scan"]
    details = {}
    if advice.fields:
        details["fields"] = abbreviated(json.dumps(advice.field_texts(order), ensure_ascii=False))
    message = ". ".join([problem, *advice.reasons, *scanning, *advice.creation(query)])
    return InvalidRequest(Reason.INDEX_NEEDED, abbreviated(message), details)


def why_scanned(query: Unserved) -> Sliced[str]:
    advice = yield from _advice_for_user(query)
    return ". ".join(["no index serves the filter", *advice.reasons, *advice.creation(query)])


def _advice_for_user(query: Unserved) -> Sliced[Advice]:
    """The user's permissions may hide an index that fits. The advice says so, but not whether there is one."""
    if not query.permitted_names:
        return Advice([MAY_QUERY_NO_INDEX])
    advice = yield from _checked_advice(query)
    if b"" in query.permitted_names:
        return advice
    return advice._replace(reasons=[MAY_QUERY_SOME_INDEXES, *advice.reasons])


def _checked_advice(query: Unserved) -> Sliced[Advice]:
    """Suggests an index only if the planner would use it, once the other branches of an `$or` have theirs."""
    advice = step = yield from _advice_for(query)
    if not advice.fields and (field := _not_null_field(query)):
        return Advice([], [field])
    for _ in range(CHECKED_BRANCHES_MAX):
        suggested = _definition_of(step, query)
        if suggested is None or suggested in query.definitions:
            return Advice(advice.reasons)
        if step.lacks_records or (yield from access_to(suggested, WHOLE_RECORD.within(query.filter.root), query.order)):
            break
        query = query._replace(definitions=[*query.definitions, suggested])
        if (yield from _union_search(query).best(None)):
            break
        step = yield from _advice_for(query)
    return advice


def _not_null_field(query: Unserved) -> IndexField | None:
    """A field whose index would serve the query by its `$ne: null`."""
    if not query.reads_not_null or query.order.fields:
        return None
    root = WHOLE_RECORD.within(query.filter.root)
    negated = [each.part for each in root.parts if isinstance(each, Not) and isinstance(each.part, Compare)]
    for condition in negated[:SUGGESTED_FROM_MAX]:
        (field,) = _compared_fields(condition, ())
        suggested = _definition_of(Advice([], [field]), query)
        if suggested is not None and serves_not_null(suggested, root):
            return field
    return None


def _definition_of(advice: Advice, query: Unserved) -> IndexDefinition | None:
    """Returns None if the advice has no fields, or if they are not valid in an index."""
    texts = advice.field_texts(query.order)
    rules = SIGNED_RULES if any(map(needs_sign, texts)) else POSITION_RULES
    try:
        return IndexDefinition.parse("suggested", b"", texts, rules=rules)
    except InvalidRequest:
        return None


def _union_search(query: Unserved) -> UnionSearch:
    return UnionSearch(candidates=query.usable, wanted=query.filter, order=query.order)


def _advice_for(query: Unserved) -> Sliced[Advice]:
    """Advise one index for the whole filter if possible, and otherwise one for each branch of its `$or`."""
    whole = yield from _advice_within(WHOLE_RECORD.within(query.filter.root), query)
    if not has_branches(query.filter):
        return whole
    search = _union_search(query)
    yield from search.best(None)
    if search.obstacle:
        return Advice([search.obstacle], whole.fields)
    if search.unserved is None:
        return whole
    branch = yield from _advice_within(WHOLE_RECORD.within(search.unserved), query)
    if not search.has_served and (whole.fields or whole.reasons) and not _has_own_fields(branch, whole, query.order):
        return whole
    paths = ", ".join(sorted(map(path_text, paths_of(search.unserved)))[:SUGGESTED_FROM_MAX]) or "no field"
    reason = f"Each branch of $or needs an index, and the one on {paths} has none"
    return branch._replace(reasons=[reason, *branch.reasons])


def _has_own_fields(branch: Advice, whole: Advice, order: Order) -> bool:
    """Whether only the branches give values by which an index could find the records in their order."""
    return bool(order.fields) and len(branch.fields) > len(whole.fields) == len(order.fields)


def _advice_within(root: Scope, query: Unserved) -> Sliced[Advice]:
    order, prefix, definitions = query.order, query.prefix, query.definitions
    root = replace(root, reads_positions=True)  # as a new index does
    fields = yield from _suggested_fields(root, order)
    paths = list(map(own_path, fields))
    has_words = any(each.is_words for each in fields)
    alike = [each for each in definitions if list(map(own_path, each.fields))[: len(paths)] == paths]
    alike = [each for each in alike if each.has_words == has_words]
    is_declared = any(not other_directions(each, order) for each in alike)
    lacks_records = bool(fields) and not _has_entry(fields[0], root)
    conditions = [_without_value(fields[0])] if lacks_records and query.needs_values else []
    for definition in definitions:
        if obstacle := (yield from obstacle_of(definition, root, order, prefix)):
            return Advice([obstacle]) if is_declared else Advice([obstacle, *conditions], fields, lacks_records)
    usable = [each for each in query.usable if has_own_filter(each, root) and each.has_words == has_words]
    for definition in usable:
        if order.fields and order.place_in(definition) == 0 and not _has_entry(definition.fields[0], root):
            reason = f"{named(definition)} is in that order. {_without_value(definition.fields[0])}"
            suffices = any(each in usable and not other_directions(each, order) for each in alike)
            return Advice([reason], () if suffices else fields, lacks_records)
    reasons = conditions or [_missing_conversion(fields, root, order, prefix, definitions)]
    for definition in definitions:
        if prefix.startswith(definition.prefix) and (reason := (yield from _mismatch(definition, root, order))):
            reasons = [reason, *reasons] if order.fields and not is_declared else [reasons[0] or reason]
            break
    return Advice(list(filter(None, reasons)), fields, lacks_records)


def _mismatch(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[str]:
    """Why an index does not serve although it has a field of the query. Empty if it has none."""
    name, first = named(definition), definition.fields[0]
    compared = {own_path(field): field for part in root.parts for field in _compared_fields(part, ())}
    compared |= {own_path(field): field for field in order.fields if field.conversion}
    yield CONDITION_WORK_BYTES * len(compared)
    if definition.words_place is not None:
        searched = definition.fields[definition.words_place]
        if values_of(searched, root) is None and not compared.keys().isdisjoint(map(own_path, definition.fields)):
            return f"{name} serves only filters with $words on {searched.path}"
    for field in definition.fields:
        wanted = compared.get(own_path(field))
        is_needed = field is first or own_path(field) in map(own_path, order.fields)
        if is_needed and wanted and wanted.conversion not in (None, field.conversion):
            has = f"as {field.conversion}" if field.conversion else "as it is stored"
            return f"{name} has {field.path} {has}, and the query reads it as {wanted.conversion}"
    if order.fields:
        return other_directions(definition, order) or (yield from gap_before_order(definition, root, order))
    if own_path(first) in {root.base + path for part in root.parts for path in paths_of(part)}:
        if any(isinstance(part, Or) and own_path(first) in paths_of(part) for part in root.parts):
            return ""
        return (
            f"{name} begins with {first.path}, and needs a value, a list, a range or a prefix for it. It can't find "
            "null, arrays or objects, and serves no other operator, such as $ne or $exists"
        )
    if any(own_path(field) in compared for field in definition.fields[1:]):
        return f"{name} begins with {first.path}, on which the filter has no condition"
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
            if wanted.conversion or not field.conversion or field.is_words:
                continue
            has = f"{named(definition)} has {field.path}:{field.conversion}"
            if own_path(field) in map(own_path, order.fields):
                if field.conversion is Conversion.CASELESS:
                    return f"{has}: write that in the order"
            elif (values := values_of(field, root)) is None or not values.are_points:
                return f'{has}: write its operands as {{"{OPERANDS[field.conversion]}": "…"}}'
    return ""


def range_advice(field: IndexField) -> str:
    example = ALL_VALUES.get(field.conversion, '{"$gte": ""}')
    return f"give {field.path} a value or a range, such as {example}"


def _without_value(field: IndexField) -> str:
    return (
        f"An index has no entry for a record whose {field.path} is missing, null, NaN or an empty array, so the filter "
        f"must leave these out: {range_advice(field)}"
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
        yield 4_096 * len(root.parts)  # the estimated work (P8)
        if values is not None and not values.has_null and values != ANY_VALUE:
            found.setdefault(own_path(field), (field, values))
    last = [_sort_field(each, found.get(own_path(each), (each,))[0]) for each in order.fields]
    last = last or [field for field, values in found.values() if not values.are_points][:1]
    taken = {own_path(each)[0] for each in last}
    equalities: list[IndexField] = []
    for path, (field, values) in sorted(found.items(), key=lambda each: (each[1][1].count, each[1][0].is_words)):
        # Fields within one member bound an index together only under further conditions, and so do many combinations.
        if field.is_words and any(each.is_words for each in equalities):
            continue
        if values.are_points and path[0] not in taken and (values.count == 1 or not equalities):
            equalities.append(field)
            taken.add(path[0])
    return [*equalities[: FIELDS_MAX - len(last)], *last]


def _sort_field(written: IndexField, compared: IndexField) -> IndexField:
    """Adds the filter's conversion to a sort field, if an index with it still gives the order."""
    if written.conversion or compared.conversion not in IMPLIED_CONVERSIONS:
        return written
    return replace(compared, steps=written.steps)


def _compared_fields(condition: Condition, base: Path) -> Iterator[IndexField]:
    if isinstance(condition, And | Or):
        for part in condition.parts:
            yield from _compared_fields(part, base)
    elif isinstance(condition, ElementMatch):
        yield from _compared_fields(condition.condition, base + condition.path)
    elif isinstance(condition, Compare | OneOf | Prefix | Words):
        steps = tuple(PathStep(escaped_name(name)) for name in base + condition.path)
        if isinstance(condition, Words):
            yield IndexField(steps, Conversion.WORDS)
            return
        for operand in condition.operands[:1] if isinstance(condition, OneOf) else [condition.operand]:
            yield IndexField(steps, operand.conversion, operand.zone if operand.conversion == "datetime" else None)


def _command(advice: Advice, query: Unserved) -> str:
    name = re.sub(r"\W+", "_", "_".join(["by", *(each.path for each in advice.fields)]), flags=re.ASCII)[:64]
    if not name.encode().startswith(tuple(query.permitted_names)):
        name = min(query.permitted_names).decode(errors="replace") + name
    text = query.prefix.partition(b"{")[0].decode(errors="surrogateescape")  # invalid UTF-8 is then not printable
    words = ["--prefix", text] if text and text.isprintable() else []
    words += [word for field in advice.field_texts(query.order) for word in ("--field", field)]
    return shlex.join(["ringhold", "index", "create", unused_name(name, query.taken_names), *words])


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
    if hides_times(definition, And(tuple(root.parts))):
        obstacles.append("lacks the times without an offset: give the times in its filter and in this one a $zone")
    if definition.rules == FIRST_RULES:
        obstacles.append("has the rules of version 0.2.0, which skip some records: run `ringhold index rebuild`")
    elif definition.rules < rules:
        obstacles.append("reads no position in an array: rebuild it")
    return ". ".join(f"{name} {each}" for each in obstacles)


def _too_many_values(definition: IndexDefinition, root: Scope, order: Order) -> Sliced[str]:
    access = yield from access_to(definition, replace(root, ranges_max=ANY_NUMBER), order)
    if access is None:
        return ""
    needed = access._replace(selected=access.selected[: access.order_place or 1])
    paths = " and ".join(each.path for each in definition.fields[: len(needed.selected)])
    kind = "values" if len(needed.selected) == 1 else "combinations of values"
    return (
        f"{named(definition)} serves at most {root.ranges_max} {kind} of {paths}, "
        f"and the filter has {needed.range_count}: divide them among several queries"
    )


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
    """Explain that the filter lacks a value for a field before an index's sort fields. Empty if it does not."""
    if not (place := order.place_in(definition)):
        return ""
    for count in range(1, place + 1):
        leading = replace(definition, fields=definition.fields[:count], filter=None)
        access = yield from access_to(leading, root, Order())
        if access is None or access.equalities < count:
            path = path_text(own_path(leading.fields[-1]))
            return f"{named(definition)} has that order only within each {path}: give {path} a value, or several by $in"
    return ""
