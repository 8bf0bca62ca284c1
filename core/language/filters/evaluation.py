"""Turns conditions into functions that test a decoded record, and can pause after each element of an array (P8).

A partial index stores what these functions have decided (P15), so their results for a valid filter must never change.
The exception is `$regex`, which no index has.

There are three forms. A `Test` handles any filter, and yields its *work* so that a node can pause (slicing.py).
A `FlatTest` and a `ScalarTest` are faster forms for top-level fields. A *composite* operand is an array or an object.
"""

from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from functools import partial, reduce
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias, assert_never

from ..indexes.caseless import FOLDING_WORK_FACTOR
from ..indexes.conversions import CASELESS_CHARACTERS_MAX, Conversion
from ..indexes.words import words_in_pieces
from ..slicing import WORK_PER_STEP, Sliced, Surcharge
from ..values.comparisons import (
    Operand,
    Operator,
    ValueTest,
    direct_test,
    equality_test,
    kind_of,
    lacks_offset,
    order_test,
    prefix_test,
    reading_of,
)
from ..values.paths import DEAD_END, MISSING, SKIPPED, Path, values_at
from .conditions import (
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
from .documents import Document
from .patterns import Pattern

Test: TypeAlias = Callable[[Any], Sliced[bool]]
FlatTest: TypeAlias = Callable[[Document], tuple[bool | None, int]]
"""Returns the result of a `Test` and its total work. The result is None if only the `Test` can tell."""

COMPARISON_WORK = 64
CONVERSION_WORK = 512
"""The work, in parsed bytes, of a comparison and of converting a string."""
_CHARACTER_WORK = 3 * FOLDING_WORK_FACTOR
LONG_INTEGER_BITS = 256
_LONG_INTEGER_WORK = 1_024
"""The work per LONG_INTEGER_BITS. Comparing with a Decimal converts an integer: 4,000 digits take 0.3 ms."""
_FLAT_WORK_MAX = 4_096
"""A `FlatTest` can't pause, so it must be a small part of a slice."""
_IDLE_WORK = Surcharge(2 * COMPARISON_WORK)
"""The work of a step that compares nothing: it meets an empty array, or a condition without parts."""
_READING_WORK = 2 * COMPARISON_WORK
_READINGS_PER_STEP = WORK_PER_STEP // 2 // _READING_WORK
"""A *reading* reads and may convert a stored value. Each kind of operand, and each nested operand, needs one."""


def compiled(condition: Condition) -> Test:
    match condition:
        case And(parts):
            return partial(_all_hold, [_compiled_part(part) for part in parts])
        case Or(parts):
            return partial(_any_holds, [_compiled_part(part) for part in parts])
        case Not(part):
            return partial(_fails, _compiled_part(part))
        case OneOf(path, listed) if _needs_steps(listed):
            return _compiled_in_steps(path, listed)
        case Compare(path, Operator.EQUAL, operand) if _needs_steps([operand]):
            return _compiled_in_steps(path, [operand])
        case Compare() | OneOf() | Prefix():
            test, operands = _comparison(condition)
            return partial(_any_folded if _folds(operands) else _any_value, condition.path, test, _work_of(operands))
        case ElementMatch(path, inner, of_objects):
            return partial(_any_element, path, partial(_holds_in, compiled(inner)) if of_objects else compiled(inner))
        case _:
            return _compiled_without_operand(condition)


def _compiled_without_operand(condition: Exists | OfType | Size | Regex | Words) -> Test:
    match condition:
        case Exists(path):
            return partial(_any_value, path, lambda value: value is not MISSING, COMPARISON_WORK)
        case OfType(path, names):
            return partial(_any_value, path, lambda value: type_name(value) in names, COMPARISON_WORK)
        case Size(path, elements):
            return partial(_any_array_of, path, elements)
        case Regex(path, pattern):
            return partial(_any_text, path, pattern)
        case Words(path, words):
            return partial(_all_words, path, words)
        case _:
            assert_never(condition)


def _compiled_part(part: Condition) -> Test:
    if isinstance(part, And | Or) and not part.parts:
        return partial(_constant, isinstance(part, And))
    return compiled(part)


def _compiled_in_steps(path: Path, operands: Sequence[Operand]) -> Test:
    """A test for equality that can pause while it compares one value."""
    plain_tests = _tests_in_steps(_by_kind(operands))
    composite_tests = _tests_in_steps([each] for each in operands if each.is_composite)
    work = _work_of(operands)
    folds = _folds(operands)

    def any_value(document: Any) -> Sliced[bool]:
        for value in values_at(document, path):
            if value is DEAD_END:
                yield _IDLE_WORK
                continue
            folding = _folding_work(value) if folds else 0
            yield work + (_integer_work(value) if type(value) is int else folding)
            tests = composite_tests if type(value) in (list, dict) else plain_tests
            if tests and value is not SKIPPED and (yield from _any_holds(tests, value)):
                return True
        return False

    return any_value


def _tests_in_steps(alternatives: Iterable[list[Operand]]) -> list[Test]:
    """Packs alternatives (a composite operand, or all of one kind) into tests that need no pause, where they fit."""
    tests: list[Test] = []
    joined: list[Operand] = []
    total = 0
    for operands in alternatives:
        if (readings := _readings(operands[0])) > _READINGS_PER_STEP:
            tests.append(partial(_equals, operands[0]))
            continue
        if total + readings > _READINGS_PER_STEP:
            tests.append(partial(_in_one_step, equality_test(joined), total))
            joined = []
            total = 0
        joined += operands
        total += readings
    return [*tests, partial(_in_one_step, equality_test(joined), total)] if joined else tests


def _in_one_step(test: ValueTest, readings: int, value: Any) -> Sliced[bool]:
    yield Surcharge(readings * _READING_WORK)
    return test(value)


def _equals(operand: Operand, value: Any) -> Sliced[bool]:
    """Tests equality with a step for each member. Nothing is compiled ahead, because parsing can't pause."""
    yield _IDLE_WORK
    if not operand.is_composite:
        if operand.accepts_no_offset and lacks_offset(value):
            return True
        return bool(value is None if operand.value is None else reading_of(operand)(value) == operand.value)
    is_array = isinstance(operand.value, tuple)
    if type(value) is not (list if is_array else dict) or len(value) != len(operand.value):
        return False
    # The order of a set differs between processes, and the work must not.
    members: Iterable[Any] = enumerate(operand.value) if is_array else sorted(operand.value, key=itemgetter(0))
    for place, member in members:
        if not (is_array or place in value) or not (yield from _equals(member, value[place])):
            return False
    return True


def _flat_comparisons(condition: Condition) -> list[tuple[str, ValueTest, int]]:
    """The comparisons of top-level fields that must all hold and need no pause: (name, test of one value, its work)."""
    if isinstance(condition, Compare) and condition.operator is Operator.EQUAL and len(condition.path) == 1:
        operand = condition.operand
        if operand.has_order and operand.conversion is not Conversion.CASELESS:  # as below, but each lookup compiles it
            read, wanted = reading_of(operand), {operand.value}
            work = COMPARISON_WORK + (CONVERSION_WORK if operand.conversion else 0)
            return [(condition.path[0], lambda value: read(value) in wanted, work)]
    comparisons = []
    for part in condition.parts if isinstance(condition, And) else (condition,):
        if isinstance(part, Compare | OneOf | Prefix) and len(part.path) == 1:
            test, operands = _comparison(part)
            if not _folds(operands) and not _needs_steps(operands):
                comparisons.append((part.path[0], test, _work_of(operands)))
        elif isinstance(part, Not) and isinstance(part.part, Exists) and len(part.part.path) > 1:
            # A collection adds {"field.0": {"$exists": false}} to each range, to exclude arrays.
            comparisons.append((part.part.path[0], _is_no_object, COMPARISON_WORK))
    return comparisons if sum([work for _, _, work in comparisons]) <= _FLAT_WORK_MAX else []


def _is_no_object(value: Any) -> bool:
    """Whether a value is no object, so that no path leads into it. For an object, only the full `Test` can tell."""
    return type(value) is not dict


def compiled_flat(condition: Condition) -> FlatTest:
    """Compiles a filter without generators, if it has only `_flat_comparisons`. Arrays stay undecided."""
    comparisons = _flat_comparisons(condition)
    if len(comparisons) < (len(condition.parts) if isinstance(condition, And) else 1):  # a part is not flat
        return undecided

    def all_hold(document: Document) -> tuple[bool | None, int]:
        total = 0
        for name, test, work in comparisons:
            value = document.get(name, MISSING)
            if type(value) is list or (type(value) is int and value.bit_length() >= LONG_INTEGER_BITS):
                return None, 0
            total += work
            if not test(value):
                return (None, 0) if test is _is_no_object else (False, total)
        return True, total

    return all_hold


def undecided(_document: Document) -> tuple[None, int]:
    return None, 0


class ScalarTest(NamedTuple):
    """Tests the value of a top-level field. `work` is an upper bound, except for long integers."""

    test: ValueTest
    work: int


_ALWAYS = ScalarTest(lambda _: True, 0)  # `_both`, `_either` and `_negated` simplify these two by identity
_NEVER = ScalarTest(lambda _: False, 0)


def compiled_for_type(condition: Condition, value_type: type) -> ScalarTest | None:
    """Compiles a condition on one top-level field for its values of one type. None if they need the full `Test`."""
    # The type alone decides most of the conditions that a collection adds to a filter, so these cost nothing.
    if value_type in (list, dict):
        return None
    match condition:
        case And(parts) | Or(parts):
            tests = [test for part in parts if (test := compiled_for_type(part, value_type)) is not None]
            if len(tests) < len(parts):
                return None
            return reduce(_both, tests, _ALWAYS) if isinstance(condition, And) else reduce(_either, tests, _NEVER)
        case Not(part):
            test = compiled_for_type(part, value_type)
            return None if test is None else _negated(test)
        case Exists(path):
            return _ALWAYS if len(path) == 1 and value_type is not type(MISSING) else _NEVER
        case Compare() | OneOf() | Prefix() if len(condition.path) == 1:
            return _comparison_for_type(condition, value_type)
        case _:
            return None


def _comparison_for_type(condition: Compare | OneOf | Prefix, value_type: type) -> ScalarTest | None:
    match condition:
        case Compare(_, Operator.EQUAL, Operand(None)):
            return _ALWAYS if value_type in (type(None), type(MISSING)) else _NEVER
        case Compare(_, Operator.GREATER_OR_EQUAL, Operand(bound)) if value_type is int and bound == Decimal("-Inf"):
            return _ALWAYS
        case Compare(_, relation, operand) if direct := direct_test(relation, operand, value_type):
            return ScalarTest(direct, COMPARISON_WORK)
    test, operands = _comparison(condition)
    if _folds(operands) or _needs_steps(operands):
        return None
    is_cheap = value_type is not str and len(operands) == 1  # only strings are converted
    return ScalarTest(test, COMPARISON_WORK if is_cheap else _work_of(operands))


def _both(first: ScalarTest, second: ScalarTest) -> ScalarTest:
    if first is _ALWAYS or second is _NEVER:
        return second
    if second is _ALWAYS or first is _NEVER:
        return first
    return ScalarTest(lambda value: first.test(value) and second.test(value), first.work + second.work)


def _either(first: ScalarTest, second: ScalarTest) -> ScalarTest:
    if first is _NEVER or second is _ALWAYS:
        return second
    if second is _NEVER or first is _ALWAYS:
        return first
    return ScalarTest(lambda value: first.test(value) or second.test(value), first.work + second.work)


def _negated(inner: ScalarTest) -> ScalarTest:
    if inner in (_ALWAYS, _NEVER):
        return _NEVER if inner is _ALWAYS else _ALWAYS
    return ScalarTest(lambda value: not inner.test(value), inner.work)


def _comparison(condition: Compare | OneOf | Prefix) -> tuple[ValueTest, Sequence[Operand]]:
    match condition:
        case Compare(_, Operator.EQUAL, operand):
            return equality_test([operand]), [operand]
        case Compare(_, relation, operand):
            return order_test(relation, operand), [operand]
        case OneOf(_, operands):
            return equality_test(operands), operands
        case Prefix(_, operand):
            return prefix_test(operand), [operand]
        case _:
            assert_never(condition)


def _folds(operands: Sequence[Operand]) -> bool:
    return any(each.conversion is Conversion.CASELESS for each in operands)


def _needs_steps(operands: Sequence[Operand]) -> bool:
    if len(operands) == 1:
        return _readings(operands[0]) > _READINGS_PER_STEP
    within = sum(_readings(each) for each in operands if each.is_composite)
    return within + len(_by_kind(operands)) > _READINGS_PER_STEP


def _by_kind(operands: Sequence[Operand]) -> list[list[Operand]]:
    """Groups the operands that are not composite by their kind."""
    kinds: dict[object, list[Operand]] = {}
    for operand in operands:
        if not operand.is_composite:
            kinds.setdefault(kind_of(operand), []).append(operand)
    return list(kinds.values())


def _readings(operand: Operand) -> int:
    if isinstance(operand.value, tuple):
        return 1 + sum(map(_readings, operand.value))
    if isinstance(operand.value, frozenset):
        return 1 + sum(_readings(each) for _, each in operand.value)
    return 1


def _work_of(operands: Sequence[Operand]) -> int:
    """The work of testing one value. Operands of one type are looked up in a set, but each composite one is walked."""
    work = COMPARISON_WORK + CONVERSION_WORK * len({(each.conversion, each.zone) for each in operands} - {(None, None)})
    for operand in operands:
        if isinstance(operand.value, tuple):
            work += COMPARISON_WORK + sum(_work_of([each]) for each in operand.value)
        elif isinstance(operand.value, frozenset):
            work += COMPARISON_WORK + sum(_work_of([each]) for _, each in operand.value)
    return work


def _all_hold(tests: Sequence[Test], document: Any) -> Sliced[bool]:
    for test in tests:
        if not (yield from test(document)):
            return False
    return True


def _any_holds(tests: Sequence[Test], document: Any) -> Sliced[bool]:
    for test in tests:
        if (yield from test(document)):
            return True
    return False


def _constant(holds: bool, _document: Any) -> Sliced[bool]:
    yield _IDLE_WORK
    return holds


def _fails(test: Test, document: Any) -> Sliced[bool]:
    return not (yield from test(document))


def _any_value(path: Path, test: ValueTest, work: int, document: Any) -> Sliced[bool]:
    if len(path) == 1 and type(value := document.get(path[0], MISSING)) is not list:  # as below, in half the time
        yield work + _integer_work(value) if type(value) is int else work
        return test(value)
    for value in values_at(document, path):
        if value is DEAD_END:
            yield _IDLE_WORK
            continue
        yield work + _integer_work(value) if type(value) is int else work
        if value is not SKIPPED and test(value):
            return True
    return False


def _any_folded(path: Path, test: ValueTest, work: int, document: Any) -> Sliced[bool]:
    """Tests like `_any_value`, but charges for case folding, whose time varies a thousandfold between strings."""
    for value in values_at(document, path):
        if value is DEAD_END:
            yield _IDLE_WORK
            continue
        yield work + (_integer_work(value) if type(value) is int else _folding_work(value))
        if value is not SKIPPED and test(value):
            return True
    return False


def _folding_work(value: Any) -> int:
    is_slow = type(value) is str and not value.isascii()
    return _CHARACTER_WORK * min(len(value), CASELESS_CHARACTERS_MAX) if is_slow else 0


def _integer_work(value: int) -> int:
    return value.bit_length() // LONG_INTEGER_BITS * _LONG_INTEGER_WORK


def _any_text(path: Path, pattern: Pattern, document: Any) -> Sliced[bool]:
    for value in values_at(document, path):
        yield _IDLE_WORK if value is DEAD_END else COMPARISON_WORK
        if type(value) is str and (yield from pattern.search(value)):
            return True
    return False


def _all_words(path: Path, wanted: Sequence[str], document: Any) -> Sliced[bool]:
    missing = set(wanted)
    for value in values_at(document, path):
        yield _IDLE_WORK if value is DEAD_END else COMPARISON_WORK
        for words, work in words_in_pieces(value) if type(value) is str else ():
            yield work
            missing.difference_update(words)
            if not missing:
                return True
    return False


def _any_array_of(path: Path, elements: int, document: Any) -> Sliced[bool]:
    for array in values_at(document, path, with_elements=False):
        yield _IDLE_WORK if array is DEAD_END else COMPARISON_WORK
        if type(array) is list and len(array) == elements:
            return True
    return False


def _any_element(path: Path, test: Test, document: Any) -> Sliced[bool]:
    for array in values_at(document, path, with_elements=False):
        yield _IDLE_WORK if array is DEAD_END else COMPARISON_WORK
        for element in array if type(array) is list else ():
            yield COMPARISON_WORK
            if (yield from test(element)):
                return True
    return False


def _holds_in(test: Test, element: Any) -> Sliced[bool]:
    """Tests an element that is an object. As in MongoDB, a nested array is an object whose names are its positions."""
    if type(element) is list:
        members = {}
        for position, member in enumerate(element):
            members[str(position)] = member
            yield COMPARISON_WORK
        element = members
    return type(element) is dict and (yield from test(element))
