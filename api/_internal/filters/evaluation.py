"""Turns conditions into functions that test a decoded record, and can pause after each element of an array (P8).

A partial index stores what these functions have decided (P15), so their results for a valid filter must never change.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeAlias, assert_never

from ..indexes.caseless import FOLDING_WORK_FACTOR
from ..indexes.conversions import CASELESS_CHARACTERS_MAX, Conversion
from ..slicing import Sliced
from .comparisons import ValueTest, equality_test, order_test, prefix_test
from .conditions import (
    And,
    Compare,
    Condition,
    ElementMatch,
    Exists,
    Not,
    OneOf,
    Operand,
    Operator,
    Or,
    Path,
    Prefix,
)
from .documents import MISSING, SKIPPED, values_at

Test: TypeAlias = Callable[[Any], Sliced[bool]]

COMPARISON_WORK = 64
CONVERSION_WORK = 512
"""Work is counted in bytes that are parsed. A comparison, and the conversion of a text, count as so many."""
_CHARACTER_WORK = 3 * FOLDING_WORK_FACTOR
_LONG_INTEGER_BITS = 256
_LONG_INTEGER_WORK = 1_024
"""For each so many bits. Python converts an integer to compare it with a Decimal: 4,000 digits take 0.3 ms."""


def compiled(condition: Condition) -> Test:
    match condition:
        case And(parts):
            return partial(_all_hold, [compiled(part) for part in parts])
        case Or(parts):
            return partial(_any_holds, [compiled(part) for part in parts])
        case Not(part):
            return partial(_fails, compiled(part))
        case Compare(path, Operator.EQUAL, operand):
            return _comparison(path, equality_test([operand]), [operand])
        case Compare(path, relation, operand):
            return _comparison(path, order_test(relation, operand), [operand])
        case OneOf(path, operands):
            return _comparison(path, equality_test(operands), operands)
        case Prefix(path, operand):
            return _comparison(path, prefix_test(operand), [operand])
        case Exists(path):
            return partial(_any_value, path, lambda value: value is not MISSING, COMPARISON_WORK)
        case ElementMatch(path, inner, of_objects):
            return partial(_any_element, path, partial(_holds_in, compiled(inner)) if of_objects else compiled(inner))
        case _:
            assert_never(condition)


def _comparison(path: Path, test: ValueTest, operands: Sequence[Operand]) -> Test:
    folds = any(each.conversion is Conversion.CASELESS for each in operands)
    return partial(_any_folded if folds else _any_value, path, test, _work_of(operands))


def _work_of(operands: Sequence[Operand]) -> int:
    """Of testing one value. Operands of one type are looked up in a set, but each composite one is walked."""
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


def _fails(test: Test, document: Any) -> Sliced[bool]:
    return not (yield from test(document))


def _any_value(path: Path, test: ValueTest, work: int, document: Any) -> Sliced[bool]:
    if len(path) == 1 and type(value := document.get(path[0], MISSING)) is not list:  # as below, in half the time
        yield work + _integer_work(value) if type(value) is int else work
        return test(value)
    for value in values_at(document, path):
        yield work + _integer_work(value) if type(value) is int else work
        if value is not SKIPPED and test(value):
            return True
    return False


def _any_folded(path: Path, test: ValueTest, work: int, document: Any) -> Sliced[bool]:
    """As `_any_value`. Unlike other conversions, folding can take a thousand times as long for one text as another."""
    for value in values_at(document, path):
        is_slow = type(value) is str and not value.isascii()
        folding = _CHARACTER_WORK * min(len(value), CASELESS_CHARACTERS_MAX) if is_slow else 0
        yield work + (_integer_work(value) if type(value) is int else folding)
        if value is not SKIPPED and test(value):
            return True
    return False


def _integer_work(value: int) -> int:
    return value.bit_length() // _LONG_INTEGER_BITS * _LONG_INTEGER_WORK


def _any_element(path: Path, test: Test, document: Any) -> Sliced[bool]:
    for array in values_at(document, path, with_elements=False):
        yield COMPARISON_WORK
        for element in array if type(array) is list else ():
            yield COMPARISON_WORK
            if (yield from test(element)):
                return True
    return False


def _holds_in(test: Test, element: Any) -> Sliced[bool]:
    """As in MongoDB, an array within the array is an object whose names are its positions."""
    if type(element) is list:
        members = {}
        for position, member in enumerate(element):
            members[str(position)] = member
            yield COMPARISON_WORK
        element = members
    return type(element) is dict and (yield from test(element))
