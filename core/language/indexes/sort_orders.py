"""Reads a sort order, for the clients, the command line, REST and the console.

The result is the `order_by` of a request: one string per field, with a leading "-" for descending order.
"Item desc" and "last, first" are valid names, so such a string is one field. The nodes warn if no match has it.
"""

import re
from collections.abc import Mapping

from ringhold.api.errors import InvalidRequest, Reason

from ..arguments import wrong_type
from .index_definitions import FIELDS_MAX
from .index_fields import split_field_list

GAP_CAUSES = (
    "[] and NaN match $ne: null but have no index entry, and the index may have missed such a value. Rebuild the index "
    "if no record without an entry has an array or NaN there or exceeds 64 KiB"
)
"""Why an index does not serve `$ne: null`, and when a rebuild helps (node/state/statemachine/index_gaps.py)."""

SCANS_AFTER_INDEX = "this query scans all records under its prefix once the index runs out"
"""The start of a warning, by which clients recognize it."""
MAY_QUERY_NO_INDEX = "You lack the permission query, without which no index serves: ask an administrator for it"
"""Replaces the advice to create an index. Clients recognize it, and add no advice of their own."""

SIGNS = {"1": "", "asc": "", "ascending": "", "-1": "-", "desc": "-", "descending": "-"}

_SQL_DIRECTION = re.compile(r"(.*[^ ]) ++(asc|desc)", re.IGNORECASE)


def order_fields(order_by: object) -> list[str]:
    """Converts any accepted form of `order_by` to a list of fields. Raises TypeError and InvalidRequest.

    >>> order_fields([("points", -1), "last, first"])
    ['-points', 'last, first']
    """
    match order_by:
        case None:
            return []
        case str():
            return [order_by]
        case Mapping():
            return [order_field(each) for each in order_by.items()]
        case [str(), int()]:
            return [order_field(order_by)]
        case [*fields]:
            return [order_field(each) for each in fields]
    raise wrong_type("order_by", 'a field like "-created", or a list of them', order_by)


def split_order(text: str) -> list[str]:
    """Splits comma-separated fields, for a URL or a form, which has no lists."""
    return split_field_list(text, FIELDS_MAX)


def notation_advice(field: str) -> str | None:
    """What was probably meant, if a field looks like an order in SQL's notation or like several fields.

    >>> notation_advice("points DESC"), notation_advice("-points, name"), notation_advice("-points")
    ("did you mean '-points'?", "did you mean the separate fields '-points' and 'name'?", None)
    """
    field = field.removeprefix("+").strip()
    meant = []
    for part in filter(None, map(str.strip, field.split(","))):
        found = _SQL_DIRECTION.fullmatch(part)
        meant.append(SIGNS[found[2].casefold()] + found[1] if found else part)
    if meant in ([], [field]):
        return None
    listed = " and ".join(map(repr, meant))
    return f"did you mean {listed}?" if len(meant) == 1 else f"did you mean the separate fields {listed}?"


def order_field(given: object) -> str:
    """Reads "-points" or PyMongo's ("points", -1)."""
    match given:
        case str():
            return given
        case [str(name), direction]:
            return _signed(name, direction)
    raise wrong_type("a field", 'a str like "-created", or a pair like ("created", -1)', given)


def _signed(name: str, direction: object) -> str:
    sign = SIGNS.get(str(direction).lower())
    if sign is None:
        message = f'the direction of {name!r:.100} must be 1, -1, "asc" or "desc", not {direction!r:.100}'
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
    if not sign and name.startswith(("-", "+")):
        return f"+{name}"
    return sign + name
