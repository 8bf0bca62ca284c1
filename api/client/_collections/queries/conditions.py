"""Tests a filter on loaded objects. This defines what a collection's filter means (P21); the nodes only save work.

The nodes' parser reads the filter with placeholders for its operands, and `ObjectTests` compiles the resulting tree
with the real ones. *Doubts* are filters for the records that the nodes may misread: [] for none, None for any.
Functions raise ModelMismatch and InvalidRequest. A test raises ModelMismatch where Python can't compare two values.
"""

import operator
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any, TypeAlias
from uuid import UUID

from ringhold.core.language.arguments import python_scalars, wrong_type
from ringhold.core.language.filters.conditions import (
    And,
    Compare,
    Condition,
    ElementMatch,
    Exists,
    Not,
    OfType,
    OneOf,
    Or,
    Prefix,
    Regex,
    Size,
    Words,
    type_name,
)
from ringhold.core.language.filters.evaluation import compiled
from ringhold.core.language.filters.parsing import (
    COMPILED,
    ConditionParser,
    invalid_filter,
    parse_filter,
    parse_json,
)
from ringhold.core.language.filters.parsing import CONVERSIONS as EXTENDED_JSON
from ringhold.core.language.filters.pattern_syntax import BadPattern, parse_program
from ringhold.core.language.filters.patterns import Pattern, parse_pattern
from ringhold.core.language.filters.python_patterns import (
    MISJUDGED_TEXT,
    DialectDifference,
    difference_from_pcre,
    is_compiled,
    pattern_with_dialect,
    written_pattern,
)
from ringhold.core.language.slicing import finished
from ringhold.core.language.values.comparisons import Operator, equality_test, order_test, prefix_test
from ringhold.core.language.values.paths import MISSING, Path, position_of

from ...operations import Filter
from ..schema.clock_gaps import has_nanoseconds
from ..schema.descriptors import FieldDescriptor, Written, descriptor_at, is_naive
from ..schema.models import SCALARS, is_mapping, is_model, is_root_model, is_unset, model_fields
from ..schema.objects import SEQUENCES, has_computed, is_same, key_text, members
from ..schema.paths import as_declared
from ..schema.plain_models import json_form
from .operands import (
    Notation,
    Serialized,
    doubts_about,
    is_text,
    meant_by,
    meant_in_filter,
    meant_prefix,
    on_the_clock,
    time_operand,
)

Test: TypeAlias = Callable[[Any], bool]

LOGICAL = ("$and", "$or", "$nor")
LISTS = frozenset({"$in", "$nin", "$all"})
ORDERS = {"$lt": operator.lt, "$lte": operator.le, "$gt": operator.gt, "$gte": operator.ge}
PLAIN = frozenset({"$exists", "$size", "$type", "$regex", "$options", "$words", COMPILED})
"""The operators whose argument is no value of the field."""
ARRAYS = (*SEQUENCES, set, frozenset)
_HASHED = (str, int, float, Decimal, UUID)


@contextmanager
def limited_depth() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise invalid_filter("the filter is nested too deeply") from None


def decoded_filter(given: Filter) -> Mapping[str, Any]:
    if isinstance(given, str):
        decoded: Written = parse_json(parse_filter(given).text)
        return decoded
    if not isinstance(given, Mapping):
        raise wrong_type("filter", "a dict or its JSON text", given)
    with limited_depth():
        written: Mapping[str, Any] = with_written_patterns(python_scalars(given))
    return written


def has_operators(condition: object) -> bool:
    if not isinstance(condition, Mapping) or not condition.keys().isdisjoint(EXTENDED_JSON):
        return False
    return any(str(name).startswith("$") for name in condition)


def tests_the_element(given: Mapping[str, Any]) -> bool:
    """Whether a condition on the elements of a list has operators, and not the names of their fields."""
    return any(str(each).startswith("$") and each not in LOGICAL for each in given)


class OperandPlaceholders:
    """Replaces each operand of a filter by its position in `operands`, so that the JSON parser accepts any objects."""

    def __init__(self) -> None:
        self.operands: list[Any] = []

    def of_filter(self, given: Any) -> Any:
        if not isinstance(given, Mapping):
            return None  # here and below, None replaces a malformed part, so that the parser refuses it
        outline: Written = {}
        for name, condition in given.items():
            if not isinstance(name, str):
                raise wrong_type("a name in a filter", "a str", name)
            if not name.startswith("$"):
                outline[name] = self.of_field(condition)
            else:
                outline[name] = list(map(self.of_filter, condition)) if isinstance(condition, list | tuple) else None
        return outline

    def of_field(self, given: Any) -> Any:
        if has_operators(given):
            outline = {str(name): self._argument(name, each) for name, each in given.items()}
            if "$regex" in given:
                pattern = {name: given[name] for name in ("$regex", "$options") if name in given}
                outline |= {"$regex": self._place(pattern), "$options": ""}
            return outline
        return self._place(given)

    def _place(self, given: Any) -> str:
        self.operands.append(given)
        return str(len(self.operands) - 1)

    def _argument(self, name: str, given: Any) -> Any:
        if name in LISTS:
            listed = sorted(given, key=repr) if isinstance(given, AbstractSet) else given
            return list(map(self.of_field, listed)) if isinstance(listed, list | tuple) else None
        if name == "$elemMatch" and isinstance(given, Mapping) and not tests_the_element(given):
            return self.of_filter(given)
        if name == "$elemMatch" and not has_operators(given):
            return None
        if name in ORDERS and (given is None or isinstance(given, (bool, *ARRAYS))):
            return None
        if name == COMPILED:
            return {"pattern": self._place({COMPILED: given}), "options": ""}
        return plain_argument(given) if name in PLAIN else self.of_field(given)


def plain_argument(given: Any) -> Any:
    """The argument of an operator in PLAIN as JSON, which has lists instead of tuples."""
    return list(given) if isinstance(given, tuple) else given


class ObjectTests:
    """Compiles filters into tests of a model's objects. `uses` has each field that they read, with each operand."""

    def __init__(self, model: type) -> None:
        self._model = model
        self._placeholders = OperandPlaceholders()
        self.uses: list[tuple[FieldDescriptor, Any]] = []
        self._further_doubts: list[list[Written] | None] = []
        self.has_python_pattern = False
        """Whether the nodes and the tests may disagree even on a record that the model wrote."""
        self._takes_stored_forms = True
        self.tested_for_none: list[FieldDescriptor] = []
        """The fields for which `$exists` is false although the model writes a null."""

    def doubts(self) -> list[list[Written] | None]:
        """The doubts about each field and each operand of the tests so far. See `FieldDescriptor.doubts`."""
        fields = dict.fromkeys(field for field, _ in self.uses)
        of_operands = [doubts_about(*each) for each in self.uses]
        return [*(each.doubts() for each in fields), *of_operands, *self._further_doubts]

    def of_filter(self, given: Any, base: Path = ()) -> Test:
        with limited_depth():
            return self._compiled(ConditionParser().of_filter(self._placeholders.of_filter(given)), base)

    def of_elements(self, names: Path, given: Filter) -> Test:
        """The test of `remove_where`, for an element of the list with these names."""
        self._takes_stored_forms = False
        with limited_depth():
            written = parse_json(given) if isinstance(given, str) else decoded_filter(given)
            if isinstance(written, Mapping) and tests_the_element(written):
                condition = ConditionParser().of_field((), self._placeholders.of_field(written))
                return self._compiled(condition, names)
            return partial(_holds_in_object, self.of_filter(written, names))

    def _compiled(self, condition: Condition, base: Path, *, with_elements: bool = True) -> Test:
        if isinstance(condition, And | Or):
            parts = [self._compiled(each, base, with_elements=with_elements) for each in condition.parts]
            return partial(all_hold if isinstance(condition, And) else any_holds, parts)
        if isinstance(condition, Not):
            negated = self._compiled(condition.part, base, with_elements=with_elements)
            return lambda value: not negated(value)
        path = condition.path
        field = descriptor_at(self._model, base + path)
        self.uses.append((field, None))
        if isinstance(condition, Exists):
            self._further_doubts.append(field.with_null() if field.omits_none else [])
            absent = None if path and field.is_missing_if_none else MISSING  # None may also count as missing
            if absent is None and not field.omits_none:
                self.tested_for_none.append(field)
            return lambda value: any(it is not MISSING and it is not absent for it in shown_at(value, path))
        if isinstance(condition, Words):
            return _words_test(field, condition.words, path_reader(self._model, path), with_elements=with_elements)
        if isinstance(condition, ElementMatch):
            test = self._of_array(field, condition)
        elif isinstance(condition, Size):
            test = self._of_size(field, condition.elements)
        else:
            test = self._of_value(field, condition)
            test = partial(_holds_for_it_or_an_element, test) if with_elements else test
        read = path_reader(self._model, path)
        return lambda value: any(map(test, read(value)))

    def _of_array(self, field: FieldDescriptor, condition: ElementMatch) -> Test:
        if not field.may_be_array:
            raise field.error("is not a list, so it has no elements")
        inner = self._compiled(condition.condition, field.names, with_elements=condition.of_objects)
        test = partial(_holds_in_object, inner) if condition.of_objects else inner
        return lambda value: isinstance(value, ARRAYS) and any(map(test, value))

    def _of_size(self, field: FieldDescriptor, elements: int) -> Test:
        if not field.may_be_array:
            raise field.error("is not a list, so it has no size")
        if field.is_set:  # another application may have stored an element twice
            self._further_doubts.append(None)
        return lambda shown: isinstance(value := comparable(shown), ARRAYS) and len(value) == elements

    def _of_value(self, field: FieldDescriptor, condition: Compare | OneOf | Prefix | Regex | OfType) -> Test:
        if isinstance(condition, OfType):
            return lambda value: _type_of(field, value) in condition.names
        if not isinstance(condition, Regex):
            return self._comparison(field, condition)
        pattern = FieldPattern(field, self._placeholders.operands[int(condition.pattern.text)])
        self._further_doubts.append(doubts := pattern.doubts())
        self.has_python_pattern |= doubts != []
        return lambda value: not isinstance(value, ARRAYS) and pattern.is_found_in(as_json(value, field.within))

    def _comparison(self, field: FieldDescriptor, condition: Compare | OneOf | Prefix) -> Test:
        places = condition.operands if isinstance(condition, OneOf) else (condition.operand,)
        given = [self._placeholders.operands[int(each.value)] for each in places]
        relation = "$prefix" if isinstance(condition, Prefix) else getattr(condition, "operator", Operator.EQUAL)
        if self._takes_stored_forms:
            meant = [meant_in_filter(field, relation, each) for each in given]
        else:
            meant = [(meant_prefix if relation == "$prefix" else meant_by)(field, each) for each in given]
        self.uses += [(field, each) for each in meant]
        if isinstance(condition, Prefix):
            return _notation_test(field, "$prefix", meant[0])
        if isinstance(condition, Compare) and condition.operator is not Operator.EQUAL:
            return _relation_test(field, condition.operator, meant[0])
        hashed = frozenset(comparable(each) for each in meant if type(each) in _HASHED)
        others = [_relation_test(field, Operator.EQUAL, each) for each in meant if type(each) not in _HASHED]
        return partial(any_holds, [partial(_is_among, field, hashed), *others])


def all_hold(tests: Sequence[Test], value: Any) -> bool:
    for test in tests:  # noqa: SIM110 - it runs for each record, and a generator is slower
        if not test(value):
            return False
    return True


def any_holds(tests: Sequence[Test], value: Any) -> bool:
    return any(test(value) for test in tests)


def _words_test(
    field: FieldDescriptor, words: tuple[str, ...], read: Callable[[Any], Iterator[Any]], *, with_elements: bool
) -> Test:
    """Gives all strings of a field to the test of the nodes at once, because each may have some of the words."""
    if not (field.is_untyped or is_text(field)):
        raise field.error("is not a string, so it has no words")
    if not (field.is_untyped or field.has_serializer) and all(is_model(it) or is_mapping(it) for it in field.kinds):
        raise field.error("is an object, so it has no words: name one of its fields")
    test = compiled(Words(("strings",), words))

    def holds(value: Any) -> bool:
        found = [as_json(each, field.within) for each in read(value)]
        elements = [element for each in found if with_elements and isinstance(each, list) for element in each]
        return finished(test({"strings": found + elements}))

    return holds


def _holds_in_object(test: Test, element: Any) -> bool:
    return members(element) is not None and test(element)


def _holds_for_it_or_an_element(test: Test, value: Any) -> bool:
    return test(value) or (isinstance(value, ARRAYS) and any(map(test, value)))


def shown_at(value: Any, path: Path) -> Iterator[Any]:
    """What an object has at a path, or MISSING. On the way, an array stands for each of its objects.

    >>> list(shown_at({"a": [{"b": 1}, 2, {"b": [3]}]}, ("a", "b"))), list(shown_at([4, 5], ("1",)))
    ([1, [3]], [5])
    """
    if not path:
        yield MISSING if is_unset(value) else value
    elif isinstance(value, SEQUENCES) and (position := position_of(path[0])) is not None:
        yield from shown_at(value[position] if position < len(value) else MISSING, path[1:])
    elif isinstance(value, ARRAYS):
        for each in value:
            if is_model(type(each)) or isinstance(each, Mapping):
                yield from shown_at(each, path)
    elif is_model(type(value)) and path[0] in model_fields(type(value)):
        yield from shown_at(getattr(value, path[0], MISSING), path[1:])
    elif has_computed(value, path[0]):
        yield from shown_at(getattr(value, path[0]), path[1:])
    else:
        named = (members(value) or {}).items()
        yield from shown_at(next((each for name, each in named if key_text(name) == path[0]), MISSING), path[1:])


def path_reader(model: type, path: Path) -> Callable[[Any], Iterator[Any]]:
    """Returns `shown_at` for one path. It reads a top-level field of the model directly."""
    if len(path) != 1 or path[0] not in model_fields(model):
        return partial(shown_at, path=path)
    (name,) = path

    def read(value: Any) -> Iterator[Any]:
        if type(value) is model and not is_unset(shown := getattr(value, name, MISSING)):
            return iter((shown,))
        return shown_at(value, path)

    return read


def comparable(value: Any) -> Any:
    """The value to compare: an enum's value, a root model's root, or the Decimal with a float's digits."""
    while type(value) not in SCALARS and is_root_model(type(value)):
        value = value.root
    if isinstance(value, Enum):
        value = None if value is MISSING else value.value
    return Decimal(float.__repr__(value)) if isinstance(value, float) else value


def is_nan(value: Any) -> bool:
    return isinstance(value, Decimal) and value.is_nan()


def as_json(value: Any, within: Any) -> Any:
    """The decoded JSON of a loaded value, with the names of Python and without serializers."""
    value = comparable(value)
    if value is None or type(value) in (str, int, bool, Decimal):
        return value
    if isinstance(value, ARRAYS):
        return [as_json(each, within) for each in value]
    if (named := members(value)) is not None:
        return {key_text(name): as_json(each, within) for name, each in named.items() if not is_unset(each)}
    return value.isoformat() if isinstance(value, date) else comparable(json_form(value, within))


def _type_of(field: FieldDescriptor, shown: Any) -> str | None:
    """The `$type` of a loaded value. A float is a double even if its record has a whole number."""
    value = comparable(shown)
    if shown is MISSING:
        return None
    if isinstance(value, ARRAYS):
        return "array"
    if members(value) is not None:
        return "object"
    if isinstance(shown, Decimal) or (name := type_name(value)) is None:
        raise field.error(f"is a {type(shown).__name__}, for which $type has no name: compare it with None")
    return name


def _is_among(field: FieldDescriptor, wanted: frozenset[Any], shown: Any) -> bool:
    value = comparable(as_declared(shown, field.kinds) if type(shown) is bool else shown)
    return isinstance(value, _HASHED) and not isinstance(value, bool) and not is_nan(value) and value in wanted


def _relation_test(field: FieldDescriptor, relation: str, meant: Any) -> Test:
    """Builds a comparison. Two naive times are compared as they are, because in a zone a skipped one equals a later."""
    test = _value_test(field, relation, meant)
    _, shown = on_the_clock(field, meant)

    def holds(value: Any) -> bool:
        if not is_naive(value):
            return test(value)
        return _is_related(field, relation, shown, value if isinstance(shown, datetime) else value.date())

    return test if shown is None else holds


def _value_test(field: FieldDescriptor, relation: str, meant: Any) -> Test:
    if has_nanoseconds(meant):
        return lambda value: _is_related(field, relation, field.localized(meant), field.localized(value))
    if isinstance(meant, Notation | Serialized):
        return _notation_test(field, relation, meant)
    if isinstance(meant, list):
        return partial(_is_same_array, [_relation_test(field, relation, each) for each in meant])
    if isinstance(meant, date) and (field.zone or not isinstance(meant, datetime)):
        test = _notation_test(field, relation, Notation(time_operand(field, meant)))
        return lambda value: isinstance(comparable(value), date) and test(value)
    return partial(_is_related, field, relation, comparable(meant))


def _is_same_array(tests: Sequence[Test], value: Any) -> bool:
    if isinstance(value, AbstractSet):
        return all(any(map(test, value)) for test in tests) and all(any_holds(tests, each) for each in value)
    return isinstance(value, SEQUENCES) and len(value) == len(tests) and all(map(operator.call, tests, value))


def _is_related(field: FieldDescriptor, relation: str, meant: Any, shown: Any) -> bool:
    """Compares as the nodes do: another type is neither equal nor ordered. But a bool field may have the default 1."""
    if type(shown) is type(meant) is int and relation in ORDERS:
        return bool(ORDERS[relation](shown, meant))
    value = comparable(as_declared(shown, field.kinds) if type(shown) is bool else shown)
    if (isinstance(value, bool) != isinstance(meant, bool) and field.kinds != [bool]) or is_nan(value):
        return False
    if isinstance(value, datetime) and isinstance(meant, datetime):
        if (value.utcoffset() is None) != (meant.utcoffset() is None):
            return _compare_naive_with_aware(field, relation, value)
        value, meant = value - meant, timedelta()  # `==` is false in the hour that a change of the clocks repeats
    if relation == Operator.EQUAL:
        return is_same(meant, value)
    try:
        return bool(ORDERS[relation](value, meant))
    except TypeError:
        if isinstance(value, type(meant)):
            raise field.error(f"has a value that is neither below nor above {meant!r}") from None
        return False


def _compare_naive_with_aware(field: FieldDescriptor, relation: str, value: datetime) -> bool:
    """Handles a naive time against an aware one. A naive operand raises, since `$ne` would select all records."""
    if value.utcoffset() is not None:
        raise field.error("has a time with a zone, and is compared with one without a zone: give that one")
    if relation != Operator.EQUAL:
        remedy = 'compare it with such a time, or name its zone as in {"$date": "2026-01-31T12:00", "$zone": "UTC"}'
        raise field.error(f"has a time without a zone: {remedy}")
    return False


def _notation_test(field: FieldDescriptor, relation: str, meant: Notation | Serialized) -> Test:
    """Builds a test that compares JSON values exactly as the nodes do."""
    condition = ConditionParser().of_field((), {relation: meant.written})
    assert isinstance(condition, Compare | Prefix)
    operand = condition.operand
    if isinstance(condition, Prefix):
        test = prefix_test(operand)
    else:
        test = equality_test([operand]) if relation == Operator.EQUAL else order_test(condition.operator, operand)
    if isinstance(meant, Serialized):
        return partial(_holds_as_written, field, test)
    needs_zone = isinstance(operand.value, datetime) and operand.zone is None
    is_elsewhere = field.has_other_zone_than(operand.zone)

    def holds(value: Any) -> bool:
        if needs_zone and isinstance(value, datetime) and value.utcoffset() is None:
            return _compare_naive_with_aware(field, relation, value)
        return test(as_json(field.localized(value) if is_elsewhere else value, field.within))

    return holds


def _holds_as_written(field: FieldDescriptor, test: Test, value: Any) -> bool:
    if value is None or value is MISSING or isinstance(value, ARRAYS):
        return False
    if (written := field.written(value)) is MISSING:
        raise field.error("has a serializer that can't be run alone: compare it with a value of its type")
    return test(comparable(written))


class PythonPattern(dict[str, str]):
    """The Extended JSON of a compiled `re` pattern, together with that pattern."""

    def __init__(self, original: re.Pattern[Any]) -> None:
        super().__init__(written_pattern(original))
        self._original = original
        self._linear: Pattern | None = None
        self.difference = difference_from_pcre(self["pattern"], self["options"])
        marked = pattern_with_dialect(original)
        try:
            self._linear = parse_pattern(marked["pattern"], marked["options"])
        except BadPattern:  # it may still be valid as PCRE, and then only `re` can test it
            self.difference = DialectDifference.ANY_TEXT
        if self.difference is DialectDifference.UNUSUAL_TEXTS:
            self.update(marked)

    def is_found_in(self, text: str) -> bool:
        """Searches in linear time where possible, because the backtracking of `re` can take exponential time."""
        return finished(self._linear.search(text)) if self._linear else bool(self._original.search(text))


def with_written_patterns(given: Any) -> Any:
    """Replaces each compiled pattern by its Extended JSON, so that nothing takes it for a value."""
    if is_compiled(given):
        if isinstance(given.pattern, bytes):
            raise invalid_filter("the fields of a model hold strings, which a bytes pattern never matches")
        return {COMPILED: PythonPattern(given) if isinstance(given, re.Pattern) else written_pattern(given)}
    if not _has_pattern(given):
        return given
    if isinstance(given, Mapping):
        return {name: with_written_patterns(each) for name, each in given.items()}
    return list(map(with_written_patterns, sorted(given, key=repr) if isinstance(given, AbstractSet) else given))


def _has_pattern(given: Any) -> bool:
    if isinstance(given, Mapping):
        return any(map(_has_pattern, given.values()))
    return any(map(_has_pattern, given)) if isinstance(given, list | tuple | AbstractSet) else is_compiled(given)


class FieldPattern:
    """A regular expression that a filter applies to a field (P21). Raises ModelMismatch and InvalidRequest.

    `operators` has `$regex` with its `$options`, which means what it means to the nodes, or a compiled pattern, which
    means what Python finds with it.
    """

    def __init__(self, field: FieldDescriptor, operators: Written) -> None:
        if not (field.is_untyped or is_text(field)):
            raise field.error("is not a string, so no pattern matches it: compare it with values or select a range")
        self._field = field
        parser = ConditionParser()
        self._test = compiled(parser.of_field((), operators))
        (self._pattern,) = parser.patterns
        holder = operators.get("$regex", operators)
        written = holder[COMPILED] if isinstance(holder, Mapping) else None
        self._python = written if isinstance(written, PythonPattern) else None
        if self._python and operators.get("$options"):
            raise invalid_filter("give the flags to re.compile, or the pattern as a string beside $options")
        if self._python and "[:" in parse_program(self._pattern.text, self._pattern.options).escapes:
            raise invalid_filter("Python has no classes such as [:alpha:]: give the pattern as a string to $regex")

    def is_found_in(self, value: Any) -> bool:
        if not isinstance(value, str):
            return False
        return self._python.is_found_in(value) if self._python else finished(self._test(value))

    def doubts(self) -> list[Written] | None:
        """Like `FieldDescriptor.doubts`, for the records in which the nodes may find something else than Python."""
        if self._python is None or self._python.difference is DialectDifference.NONE:
            return []
        if self._python.difference is DialectDifference.ANY_TEXT:
            return None
        return self._field.with_value({"$regex": MISJUDGED_TEXT})
