"""What the edits of a patch do to decoded JSON, written naively from the manual."""

import operator
import re
from decimal import Decimal
from math import isfinite
from typing import Any

from .reference import MISSING, Refused

EDITS = (
    *(("append", "t", values) for values in (("a",), ("c", 1), ())),
    *(("add_missing", "t", values) for values in (("a", "c", "c"), (1.0,))),
    *(("remove", "t", values) for values in (("a",), ("b", Decimal("1.0")))),
    ("remove", "o.x", (1,)),
    ("append", r"o.a\.b", (True,)),
    ("remove_where", "t", '{"$gte": "b"}'),
    ("remove_where", "o", '{"x": 2}'),
    *((name, "n", bound) for name in ("minimum", "maximum") for bound in (1, "2.5")),
    ("maximum", "u", "ab"),
    ("minimum", "o.x", 0),
    ("add", "m", "0.5"),
)
"""Each is the name of an argument, a path and an operand."""

MATCHES = {
    '{"$gte": "b"}': lambda element: isinstance(element, str) and element >= "b",
    '{"x": 2}': lambda element: isinstance(element, dict) and element.get("x") == 2,
}
NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?")


def edited(target: Any, name: str, path: list[str], operand: Any) -> Any:
    """Raises Refused."""
    if target is MISSING and name.startswith("remove"):
        return MISSING
    if not path:
        return new_field(target, name, operand)
    if not isinstance(target := {} if target is MISSING else target, dict):
        raise Refused("RECORD_NOT_PATCHABLE")
    member = edited(target.get(path[0], MISSING), name, path[1:], operand)
    return target if member is MISSING else {**target, path[0]: member}


def new_field(field: Any, name: str, operand: Any) -> Any:
    if name == "add":
        return summed(field, operand)
    if name in ("minimum", "maximum"):
        return (
            operand if field is MISSING else extreme(field, operator.lt if name == "minimum" else operator.gt, operand)
        )
    if not isinstance(field := [] if field is MISSING else field, list):
        raise Refused("RECORD_NOT_PATCHABLE")
    if name == "remove_where":
        return [each for each in field if not MATCHES[operand](each)]
    if name == "remove":
        return [each for each in field if not has(operand, each)]
    for value in operand:
        if name == "append" or not has(field, value):
            field = [*field, value]
    return field


def summed(field: Any, amount: Any) -> Any:
    if field is MISSING:
        field = "0" if isinstance(amount, str) else 0
    total = number_in(field) + Decimal(str(amount))
    return str(total) if isinstance(field, str) else float(total) if "." in str(total) else int(total)


def extreme(field: Any, is_beyond: Any, bound: Any) -> Any:
    if isinstance(bound, str) and NUMBER.fullmatch(bound) and NUMBER.fullmatch(str(field)):
        bound = float(bound)
    if not isinstance(bound, str):
        kept = str(bound) if isinstance(field, str) else bound
        return kept if is_beyond(bound, number_in(field)) else field
    if not isinstance(field, str):
        raise Refused("RECORD_NOT_PATCHABLE")
    return bound if is_beyond(bound, field) else field


def number_in(field: Any) -> Decimal:
    if (type(field) in (int, float) and isfinite(field)) or (isinstance(field, str) and NUMBER.fullmatch(field)):
        return Decimal(str(field))
    raise Refused("RECORD_NOT_PATCHABLE")


def has(elements: Any, value: Any) -> bool:
    return any(each == value and isinstance(each, bool) == isinstance(value, bool) for each in elements)
