"""The filters of a search in LangGraph's stores, as its own stores evaluate them."""

import operator
from collections.abc import Callable, Mapping
from typing import Any

Test = Callable[[Any], bool]

EQUALITIES = {"$eq": operator.eq, "$ne": operator.ne}
ORDERS = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def compile_filter(wanted: Any) -> Test:
    """Returns the test of a JSON value. Raises ValueError for an unknown operator.

    >>> test = compile_filter({"user.age": {"$gte": 18}, "tags": ["a"]})
    >>> test({"user": {"age": 20}, "tags": ["a"]}), test({"user": {"age": "?"}, "tags": ["a"]}), test({})
    (True, False, False)
    """
    if isinstance(wanted, list | tuple):
        items = [compile_filter(each) for each in wanted]
        return lambda value: (
            isinstance(value, list) and len(value) == len(items) and all(map(operator.call, items, value))
        )
    if not isinstance(wanted, Mapping):
        return lambda value: bool(value == wanted)
    if any(str(name).startswith("$") for name in wanted):
        comparisons = [comparison(name, operand) for name, operand in wanted.items()]
        return lambda value: all(test(value) for test in comparisons)
    fields = {str(name): compile_filter(each) for name, each in wanted.items()}
    return lambda value: isinstance(value, dict) and all(test(field_of(value, name)) for name, test in fields.items())


def comparison(name: str, operand: Any) -> Test:
    """Builds the test of one operator. Only numbers are ordered with numbers, and strings with strings."""
    if name in EQUALITIES:
        return lambda value: bool(EQUALITIES[name](value, operand))
    if name not in ORDERS:
        raise ValueError(f"a filter has the operators {', '.join(EQUALITIES | ORDERS)}, not {name!r}")
    if not isinstance(operand, str | int | float):
        raise ValueError(f"{name} takes a number or a string, not {type(operand).__name__}")
    kinds = str if isinstance(operand, str) else (int, float)
    return lambda value: isinstance(value, kinds) and bool(ORDERS[name](value, operand))


def field_of(value: Any, name: str) -> Any:
    """The field with this name, or else at this dotted path. None if there is none."""
    if name in value:
        return value[name]
    for step in name.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return value
