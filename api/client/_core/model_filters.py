"""Translates a filter on the objects of a model into one on its stored records. See docs/guide/filters.md.

The result matches a record if the given filter matches the object that the record loads as: it follows aliases, earlier
names and defaults. It also says which fields are no arrays, because only then can an index use two bounds of a range.
Functions raise ModelMismatch, and InvalidRequest for a filter that is none.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeAlias

import msgspec

from ..._internal.arguments import wrong_type
from ..._internal.filters.parsing import CONVERSIONS as EXTENDED_JSON
from ..._internal.filters.parsing import invalid_filter, parse_filter, parse_json
from ..._internal.indexes.index_definitions import FIELDS_MAX
from ..operations import AnyOf, Filter, OrderBy
from .model_operands import Default, ModelPath, Step, model_path
from .model_shards import CollectionKeys, ShardedKeys, tagged
from .query_pages import order_fields

Written: TypeAlias = dict[str, Any]
"""A filter, or the operators of one field, as decoded JSON."""

BOUNDS = frozenset({"$lt", "$lte", "$gt", "$gte"})
LISTS = frozenset({"$in", "$nin", "$all"})
OPPOSITES = {"$ne": "$eq", "$nin": "$in"}
ABSENT = {"$exists": False}
PRESENT = {"$exists": True}

_ORDER_FIELD = re.compile(r"([-+]?)((?:[^:\\]|\\.)*)(.*)", re.DOTALL)
_encode = msgspec.json.Encoder(decimal_format="number").encode


def stored_filter(model: type, given: Filter | None) -> str | None:
    """The filter that the client takes for one in the terms of a model."""
    return None if given is None else _text_of(_translated(model, given))


def model_criteria(keys: CollectionKeys, given: Filter | None, order_by: OrderBy | None = None) -> dict[str, Any]:
    """The `filter` and the `prefix` for a planned query of a collection, and its `order_by` if it has one.

    With one value for the shard key, the prefix is that of its shard.
    """
    model = keys.model
    parts = [] if given is None else [_translated(model, given)]
    order = []
    for place, text in enumerate(order_fields(order_by)):
        found = _ORDER_FIELD.fullmatch(text)
        assert found is not None, "the pattern matches any text"
        sign, path, options = found.groups()
        field = model_path(model, path)
        order.append(f"{sign or '+'}{field.stored}{options}")
        is_first_of_index = any(each.fields[0].partition(":")[0] == path for each in getattr(model, "__indexes__", ()))
        # Such an index lacks the records without a value, and the model has none of those.
        if not place and is_first_of_index and (operators := field.all_values()):
            parts.append(Translation(model).of_steps((), field.steps, operators))
    prefix = keys.indexed_prefix
    if isinstance(keys, ShardedKeys) and isinstance(tag := keys.hash_tag(None, selected_values(given)), bytes):
        prefix = keys.root + tagged(tag, b"")
    return {"filter": _text_of(_all_of(parts)), "prefix": prefix} | ({"order_by": order} if order else {})


def selected_values(given: Filter | None) -> Iterator[tuple[str, object]]:
    """The paths that a filter requires to have some values, with these. `CollectionKeys.hash_tag` takes them."""
    for name, condition in _decoded(given or {}).items():
        if name == "$and":
            for part in condition:
                yield from selected_values(part)
        elif not _has_operators(condition):
            yield name, condition
        elif "$eq" in condition or "$in" in condition:
            yield name, condition["$eq"] if "$eq" in condition else AnyOf(*condition["$in"])


def index_advice(model: type, given: Filter | None, order_by: OrderBy | None) -> str:
    """What to do in the terms of a model if no index serves a query."""
    last = [text.lstrip("+-") for text in order_fields(order_by)]
    ranges = [name for name, each in _decoded(given or {}).items() if _has_operators(each) and BOUNDS & set(each)]
    equal = [path for path, value in selected_values(given) if value is not None and not path.startswith("$")]
    last = last or ranges[:1]
    fields = (*[path for path in dict.fromkeys(equal) if path not in last][: FIELDS_MAX - len(last)], *last)
    if not fields or any(each.fields == fields for each in getattr(model, "__indexes__", ())):
        return f"If {model.__name__} declares an index for this query, call ensure_indexes() first."
    name = "_".join(["by", *(re.sub(r"\W+", "_", each) for each in fields)])
    declared = f"Index({', '.join(map(json.dumps, (name, *fields)))})"
    return f"For a collection, add {declared} to {model.__name__}.__indexes__, and call ensure_indexes()."


def _translated(model: type, given: Filter) -> Written:
    try:
        translated: Written = Translation(model).of_filter(_decoded(given))
    except RecursionError:
        raise invalid_filter("the filter is nested too deeply") from None
    return translated


def _decoded(given: Filter) -> Mapping[str, Any]:
    if isinstance(given, str):
        decoded: Written = parse_json(parse_filter(given).text)
        return decoded
    if not isinstance(given, Mapping):
        raise wrong_type("filter", "a dict or its JSON text", given)
    return given


def _text_of(written: Written) -> str:
    try:
        return parse_filter(_encode(written).decode()).text
    except UnicodeEncodeError:
        raise invalid_filter("the filter has a lone surrogate") from None


def _has_operators(condition: object) -> bool:
    if not isinstance(condition, Mapping) or not condition.keys().isdisjoint(EXTENDED_JSON):
        return False
    return any(str(name).startswith("$") for name in condition)


def _all_of(parts: Sequence[Written]) -> Written:
    """Without a level of `$and` where it is not needed, because the depth and the size of a filter are limited."""
    joined: Written = {}
    others = []
    for part in parts:
        for name, condition in part.items():
            if name == "$and" and isinstance(condition, list) and condition:
                others += condition
            elif joined.setdefault(name, condition) is not condition:
                others.append({name: condition})
    if others and "$and" in joined:
        others.append({"$and": joined["$and"]})
    return {**joined, "$and": others} if others else joined


def _holds(steps: Sequence[Step], operators: Written, document: Written) -> bool:
    path = ".".join(step.names[0] for step in steps)
    return parse_filter(_encode({path: operators}).decode()).matches(_encode(document))


def _holds_without(steps: Sequence[Step], operators: Written) -> bool:
    """Whether the operators hold for an object that lacks the first step, and so shows its default."""
    first, *rest = steps
    if first.default is Default.OF_FIELDS and rest:
        return _holds_without(rest, operators)
    if isinstance(first.default, Default):
        return _holds(steps, operators, {} if first.default is Default.NONE else {_member(first): {}})
    return _holds(steps, operators, {_member(first): first.default})


def _member(step: Step) -> str:
    return step.names[0].replace("\\", "")


def _has_other_sources(steps: Sequence[Step], operators: Written) -> bool:
    """Whether an earlier name or a default can change what the operators find."""
    for depth, step in enumerate(steps):
        if len(step.names) > 1:
            return True
        rest = steps[depth:]
        if step.default is not Default.NONE and _holds_without(rest, operators) != _holds(rest, operators, {}):
            return True
    return False


@dataclass(frozen=True, slots=True)
class Translation:
    """Of the filters on a model, or on the elements of the array at its path `array`.

    What it does not understand it passes on, and the parser of filters refuses it with its usual message.
    """

    model: type
    array: ModelPath | None = None
    is_negated: bool = False

    def of_filter(self, given: Any) -> Any:
        if not isinstance(given, Mapping):
            return given
        parts = []
        for name, condition in given.items():
            if not isinstance(name, str):
                raise wrong_type("a name in a filter", "a str", name)
            if not name.startswith("$"):
                parts.append(self._of_field(name, condition))
            elif isinstance(condition, list | tuple):
                inner = replace(self, is_negated=True) if name == "$nor" else self
                parts.append({name: list(map(inner.of_filter, condition))})
            else:
                parts.append({name: None})
        return _all_of(parts)

    def _of_field(self, path: str, condition: Any) -> Written:
        field = model_path(self.model, f"{self.array.path}.{path}" if self.array else path)
        steps = field.steps[len(self.array.steps) if self.array else 0 :]
        operators = self._operators(field, condition if _has_operators(condition) else {"$eq": condition})
        parents = self._no_arrays([each.names[0] for each in steps[:-1]], steps[:-1])
        return _all_of([self.of_steps((), steps, operators), parents])

    def _operators(self, field: ModelPath, given: Mapping[str, Any]) -> Written:
        return {name: self._argument(field, name, argument) for name, argument in given.items()}

    def _argument(self, field: ModelPath, name: str, given: Any) -> Any:
        if name in BOUNDS or name in ("$eq", "$ne"):
            return field.operand(given, is_bound=name in BOUNDS)
        if name in LISTS and isinstance(given, list | tuple | set | frozenset):
            listed = sorted(given, key=repr) if isinstance(given, set | frozenset) else given
            return [self._operators(field, each) if _has_operators(each) else field.operand(each) for each in listed]
        if name == "$prefix":
            return field.prefix(given)
        if name == "$not" and _has_operators(given):
            return replace(self, is_negated=True)._operators(field, given)
        if name == "$elemMatch" and isinstance(given, Mapping):
            if not field.may_be_array:
                raise field.error("is no list, so it has no elements")
            if any(str(each).startswith("$") and each not in ("$and", "$or", "$nor") for each in given):
                return self._operators(field, given)
            return replace(self, array=field).of_filter(given)
        return given if isinstance(given, int | str) else None

    def _no_arrays(self, names: Sequence[str], steps: Sequence[Step]) -> Written:
        """Conditions that each record of the model meets. Negated, they would select records that don't fit it."""
        if self.is_negated or not all(step.is_single for step in steps):
            return {}
        return {".".join([*names[:depth], "0"]): ABSENT for depth in range(1, len(names) + 1)}

    def of_steps(self, taken: Sequence[tuple[str, Step]], steps: Sequence[Step], operators: Written) -> Written:
        """The operators on the rest of a path, after the names that were `taken` for its first steps."""
        if not _has_other_sources(steps, operators):
            names = [*(name for name, _ in taken), *(step.names[0] for step in steps)]
            all_steps = [*(step for _, step in taken), *steps]
            no_arrays = {} if BOUNDS.isdisjoint(operators) else self._no_arrays(names, all_steps)
            return {".".join(names): operators, **no_arrays}
        parent = ".".join(name for name, _ in taken)
        if taken and taken[-1][1].is_array and not steps[0].is_position:
            return _all_of([self._in_elements(parent, steps, name, each) for name, each in operators.items()])
        step = steps[0]
        holds_if_missing = _holds(steps, operators, {})
        branches = []
        absent: Written = {}
        for name in step.names:
            path = f"{parent}.{name}" if parent else name
            found = self.of_steps([*taken, (name, step)], steps[1:], operators)
            branches.append(_all_of([absent, {path: PRESENT} if holds_if_missing else {}, found]))
            absent = {**absent, path: ABSENT}
        holds_by_default = _holds_without(steps, operators)
        if holds_by_default and (holds_if_missing or not taken):
            branches.append(absent)
        elif holds_by_default:
            branches.append(_all_of([absent, self._is_object(taken, step)]))
        elif holds_if_missing and taken:
            branches.append({parent: ABSENT if taken[-1][1].is_position else None})
        return {"$or": branches}

    def _is_object(self, taken: Sequence[tuple[str, Step]], inner: Step) -> Written:
        """None has no defaults. A required field tells an object from it in a way that lets an index serve."""
        names = [name for name, _ in taken]
        if not inner.sibling:
            return {".".join(names): PRESENT if taken[-1][1].is_position else {"$ne": None}}
        return {".".join([*names, inner.sibling]): PRESENT, **self._no_arrays(names, [step for _, step in taken])}

    def _in_elements(self, array: str, steps: Sequence[Step], name: str, argument: Any) -> Written:
        """One operator on a field of the objects in an array. Each of them has its own names, and lacks its own."""
        negated = replace(self, is_negated=True)
        if name in OPPOSITES:
            return {"$nor": [negated._in_elements(array, steps, OPPOSITES[name], argument)]}
        if name == "$exists" and not argument:
            return {"$nor": [negated._in_elements(array, steps, name, True)]}
        if name == "$not":
            return {"$nor": [_all_of([negated._in_elements(array, steps, *each) for each in argument.items()])]}
        if name == "$all" and argument:
            each_one = [each if _has_operators(each) else {"$eq": each} for each in argument]
            return _all_of([self._in_elements(array, steps, *item) for each in each_one for item in each.items()])
        return {array: {"$elemMatch": self.of_steps((), steps, {name: argument})}}
