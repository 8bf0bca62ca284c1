"""Translates a filter on a model's objects into one on its stored records. See docs/reference/query-planning.md.

The result is correct for what the model writes, and follows aliases, earlier names and known defaults. For other
records, queries/selections.py widens it. It also states which fields are not arrays, because only then can an index use
both bounds of a range. Functions raise ModelMismatch, NotStored, and InvalidRequest for an invalid filter.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from itertools import dropwhile
from typing import Any
from uuid import UUID

import msgspec

from ringhold.core.language.arguments import wrong_type
from ringhold.core.language.filters.parsing import invalid_filter, parse_filter
from ringhold.core.language.indexes.words import words_of
from ringhold.core.language.subclasses import Exact

from ..._core.wire import CheckedFilter
from ...operations import Filter
from ..schema.descriptors import ABSENT, PRESENT, Default, FieldDescriptor, Step, Written, descriptor_of
from ..schema.models import encoded_by_hook
from ..schema.paths import as_declared
from .conditions import (
    LISTS,
    PLAIN,
    decoded_filter,
    has_operators,
    limited_depth,
    plain_argument,
    tests_the_element,
)
from .operands import BOUNDS, in_declared_zone, meant_in_filter, stored_operand

OPPOSITES = {"$ne": "$eq", "$nin": "$in"}

_encode = msgspec.json.Encoder(decimal_format="number", enc_hook=encoded_by_hook).encode


def stored_filter(model: type, given: Filter) -> str:
    with limited_depth():
        written = Translation(model).of_filter(decoded_filter(given))
    return str(text_of(written))  # of an index, so no CheckedFilter


def text_of(written: Written) -> CheckedFilter:
    try:
        return CheckedFilter(parse_filter(_encode(written).decode()).text)
    except UnicodeEncodeError:
        raise invalid_filter("the filter has a lone surrogate") from None


def all_of(parts: Sequence[Written]) -> Written:
    """Combines filters, with `$and` only where needed, because the depth and the size of a filter are limited."""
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
    return parse_filter(text_of({path: operators})).matches(_encode(document))


def _holds_without(steps: Sequence[Step], operators: Written) -> bool:
    """Whether the operators hold for an object that lacks the first step, and so shows its default."""
    first, *rest = steps
    if first.default is Default.OF_FIELDS and rest:
        return _holds_without(rest, operators)
    if isinstance(first.default, Default):
        return _holds(steps, operators, {_member(first): {}} if first.has_default else {})
    return _holds(steps, operators, {_member(first): first.default})


def _member(step: Step) -> str:
    return step.names[0].replace("\\", "")


def _has_other_sources(steps: Sequence[Step], operators: Written) -> bool:
    """Whether an earlier name or a default can change what the operators find."""
    for depth, step in enumerate(steps):
        if len(step.names) > 1:
            return True
        rest = steps[depth:]
        if step.has_default and _holds_without(rest, operators) != _holds(rest, operators, {}):
            return True
    return False


def _one_by_one(operators: Written) -> Iterator[Written]:
    """Each operator alone, except that `$options` stays with its `$regex`."""
    for name, argument in operators.items():
        if name == "$regex":
            yield {each: operators[each] for each in (name, "$options") if each in operators}
        elif name != "$options" or "$regex" not in operators:
            yield {name: argument}


def _single_tests(operators: Written) -> Iterator[Written]:
    """The parts of a condition that different elements of an array may meet.

    >>> list(_single_tests({"$all": [1, 2], "$not": {"$gt": 3}}))
    [{'$eq': 1}, {'$eq': 2}, {'$gt': 3}]
    """
    for operator in _one_by_one(operators):
        match operator:
            case {"$not": dict(negated)}:
                yield from _single_tests(negated)
            case {"$all": list(values)}:
                yield from (each if has_operators(each) else {"$eq": each} for each in values)
            case {"$words": str(text)}:
                yield from ({"$words": word} for word in dict.fromkeys(words_of(text)))
            case _:
                yield operator


def _check_is_stored_alike(field: FieldDescriptor, name: str, given: Any) -> None:
    """Raises NotStored unless an operator in PLAIN finds in a record of the model what it finds in the object."""
    if name != "$exists" and field.is_written_by_code:
        raise field.not_stored(f"has a serializer, so {name} would test what that writes")
    if name != "$type":
        return
    if not (field.is_untyped or field.classes == {str}):
        raise field.not_stored("may load as another type than it is stored with")
    last = field.steps[-1]
    if field.is_missing_if_none and _holds([last], {name: given}, {_member(last): None}):
        raise field.not_stored("is None if it is null or missing, which $type tells apart: compare it with None")


@dataclass(frozen=True, slots=True)
class Translation:
    """Translates filters on a model, or on the elements of its field `array`.

    It passes on what it does not understand, so that the filter parser refuses that with its usual message.
    """

    model: type
    array: FieldDescriptor | None = None
    is_negated: bool = False
    is_as_written: bool = False
    """Whether operands are plain numbers and strings, as an index without conversions compares them."""
    is_by_stored_name: bool = False
    """Whether defaults and earlier names are left out, as in an index that lacks them."""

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
        return all_of(parts)

    def _of_field(self, path: str, condition: Any) -> Written:
        field = descriptor_of(self.model, f"{self.array.path}.{path}" if self.array else path)
        field.check_is_stored()
        steps = self._steps_to(field)[len(self.array.steps) if self.array else 0 :]
        operators = self._operators(field, condition if has_operators(condition) else {"$eq": condition})
        parents = self._no_arrays([each.names[0] for each in steps[:-1]], steps[:-1])
        return all_of([self.of_steps((), steps, operators), parents])

    def _steps_to(self, field: FieldDescriptor) -> list[Step]:
        """The steps of a field, with its default as an index has it. That may lie in the default of a parent."""
        if self.is_by_stored_name:
            return [replace(it, names=(it.written_name or it.names[0],), default=Default.NONE) for it in field.steps]
        return [
            replace(it, default=as_declared(it.default, field.kinds)) if it.has_default else it for it in field.steps
        ]

    def _operators(self, field: FieldDescriptor, given: Mapping[str, Any]) -> Written:
        operators = {name: self._argument(field, name, argument) for name, argument in given.items()}
        return self._of_existence(field, operators) if operators.get("$exists") in (True, False) else operators

    def _of_existence(self, field: FieldDescriptor, operators: Written) -> Written:
        """Turns `$exists` into a test for null where needed. A true `$exists` stays, so that partial indexes serve."""
        if not field.is_missing_if_none or field.omits_none:
            return operators
        name = "$ne" if operators.pop("$exists") else "$eq"
        parents = field.steps[len(self.array.steps) if self.array else 0 : -1]
        if operators.get(name) is not None or field.may_hold_none or any(each.is_array for each in parents):
            raise field.not_stored("is None if it is null or missing, which $exists tells apart: compare it with None")
        return {**operators, name: None, **(PRESENT if name == "$ne" else {})}

    def _operand(self, field: FieldDescriptor, name: str, given: Any) -> Any:
        meant = in_declared_zone(field, name, meant_in_filter(field, name, given))
        stored = stored_operand(field, meant, is_bound=name in BOUNDS)
        if not (self.is_as_written and isinstance(stored, dict)):
            return stored
        if isinstance(meant, int | float) and math.isfinite(meant) and Decimal not in field.classes:
            return meant
        if isinstance(given, str) and isinstance(meant, UUID | date | Decimal):
            return given
        return str(meant) if field.kinds in ([UUID], [Exact.date]) and type(meant) is field.kinds[0] else stored

    def _argument(self, field: FieldDescriptor, name: str, given: Any) -> Any:
        if name in BOUNDS or name in ("$eq", "$ne", "$prefix"):
            return self._operand(field, name, given)
        if name in LISTS and isinstance(given, list | tuple | set | frozenset):
            listed = sorted(given, key=repr) if isinstance(given, set | frozenset) else given
            return [
                self._operators(field, each) if has_operators(each) else self._operand(field, name, each)
                for each in listed
            ]
        if name == "$not" and has_operators(given):
            return replace(self, is_negated=True)._operators(field, given)
        if name == "$elemMatch" and isinstance(given, Mapping):
            if not field.may_be_array:
                raise field.error("is not a list, so it has no elements")
            if tests_the_element(given):
                return self._operators(field, given)
            return replace(self, array=field).of_filter(given)
        if name in PLAIN:
            _check_is_stored_alike(field, name, given)
            return plain_argument(given)
        return given if isinstance(given, int | str) else None

    def _no_arrays(self, names: Sequence[str], steps: Sequence[Step]) -> Written:
        """Conditions that the steps are not arrays. Omitted under negation, where they would select invalid records."""
        if self.is_negated or not all(step.is_single for step in steps):
            return {}
        return {".".join([*names[:depth], "0"]): ABSENT for depth in range(1, len(names) + 1)}

    def of_steps(self, taken: Sequence[tuple[str, Step]], steps: Sequence[Step], operators: Written) -> Written:
        """Translates the operators for the remaining `steps` of a path, after the names `taken` for the first ones."""
        all_steps = [*(step for _, step in taken), *steps]
        if not any(_has_other_sources(steps, each) for each in self._tests_in(all_steps, operators)):
            names = [*(name for name, _ in taken), *(step.names[0] for step in steps)]
            no_arrays = {} if BOUNDS.isdisjoint(operators) else self._no_arrays(names, all_steps)
            return {".".join(names): operators, **no_arrays}
        parent = ".".join(name for name, _ in taken)
        if taken and taken[-1][1].is_array and not steps[0].is_position:
            return self._all_in_elements(parent, steps, operators)
        step = steps[0]
        holds_if_missing = _holds(steps, operators, {})  # as the nodes see it, without the default
        # An `$or`, with a branch for each name that the model tries in turn, which requires the earlier ones to be
        # absent. A last branch is for records with none of the names.
        branches = []
        absent: Written = {}
        for name in step.names:
            path = f"{parent}.{name}" if parent else name
            found = self.of_steps([*taken, (name, step)], steps[1:], operators)
            branches.append(all_of([absent, {path: PRESENT} if holds_if_missing else {}, found]))
            absent = {**absent, path: ABSENT}
        holds_by_default = _holds_without(steps, operators)
        if holds_by_default and (holds_if_missing or not taken):
            branches.append(absent)
        elif holds_by_default:
            branches.append(all_of([absent, self._is_object(taken, step)]))
        elif holds_if_missing and taken:
            branches.append({parent: ABSENT if taken[-1][1].is_position else None})
        return {"$or": branches}

    def _tests_in(self, steps: Sequence[Step], operators: Written) -> list[Written]:
        """The tests that a default could affect. One element's default can meet a part, and another the rest."""
        in_elements = list(dropwhile(lambda step: not step.is_array, steps))[1:]
        if any(step.has_default for step in in_elements):
            return [operators, *_single_tests(operators)]
        return [operators]

    def _is_object(self, taken: Sequence[tuple[str, Step]], inner: Step) -> Written:
        """A condition that the parent is an object, since None has no defaults. An index can serve a required field."""
        names = [name for name, _ in taken]
        if not inner.sibling:
            return {".".join(names): PRESENT if taken[-1][1].is_position else {"$ne": None}}
        return {".".join([*names, inner.sibling]): PRESENT, **self._no_arrays(names, [step for _, step in taken])}

    def _all_in_elements(self, array: str, steps: Sequence[Step], operators: Written) -> Written:
        return all_of([self._in_elements(array, steps, each) for each in _one_by_one(operators)])

    def _in_elements(self, array: str, steps: Sequence[Step], operator: Written) -> Written:
        """Translates one operator on a field of an array's objects, which may each use another name or the default."""
        name, argument = next(iter(operator.items()))
        negated = replace(self, is_negated=True)
        if name in OPPOSITES:
            return {"$nor": [negated._in_elements(array, steps, {OPPOSITES[name]: argument})]}
        if name == "$exists" and not argument:
            return {"$nor": [negated._in_elements(array, steps, {name: True})]}
        if name == "$not":
            return {"$nor": [negated._all_in_elements(array, steps, argument)]}
        if (name == "$all" and argument) or (name == "$words" and len(set(words_of(argument))) > 1):
            return all_of([self._in_elements(array, steps, each) for each in _single_tests(operator)])
        return {array: {"$elemMatch": self.of_steps((), steps, operator)}}
