"""The types of `$type`. A value of JSON has the one with which a driver would store it in MongoDB."""

from decimal import Decimal
from typing import Any

NUMBERS = frozenset({"int", "long", "double"})
_CODES = {"double": 1, "string": 2, "object": 3, "array": 4, "bool": 8, "null": 10, "int": 16, "long": 18}

TYPES_BY_NAME: dict[str | int, frozenset[str]] = {
    "number": NUMBERS,
    **{name: frozenset({name}) for name in _CODES},
    **{code: frozenset({name}) for name, code in _CODES.items()},
}

_NAMES = {Decimal: "double", str: "string", dict: "object", list: "array", bool: "bool", type(None): "null"}


def type_name(value: Any) -> str | None:
    """Of a decoded value. None for a missing one.

    >>> [type_name(each) for each in (1, 2**31, 2**63, Decimal("1.0"))]
    ['int', 'long', 'double', 'double']
    """
    if type(value) is not int:
        return _NAMES.get(type(value))
    if -(2**31) <= value < 2**31:
        return "int"
    return "long" if -(2**63) <= value < 2**63 else "double"
