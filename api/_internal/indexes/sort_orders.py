"""Reads a sort order as people write it, for the clients, the command line, REST and the console.

The result is the `order_by` of a request: one string per field, with a leading "-" for descending order.
"""

import re
from collections.abc import Mapping

from ...errors import InvalidRequest, Reason
from ..arguments import wrong_type
from .index_definitions import FIELDS_MAX
from .index_fields import split_field_list

SIGNS = {"1": "", "asc": "", "ascending": "", "-1": "-", "desc": "-", "descending": "-"}

_SQL_FIELD = re.compile(r"([^-+ ][^ ]*+) ++(asc|ASC|desc|DESC)")
"""Narrow on purpose: "Item Desc", "short item desc" and "+item desc" are names."""


def order_fields(order_by: object) -> list[str]:
    """Raises TypeError and InvalidRequest. A string in a list is one field, even if it contains a comma.

    >>> order_fields("points desc, name"), order_fields([("points", -1), "last, first"])
    (['-points', 'name'], ['-points', 'last, first'])
    """
    match order_by:
        case None:
            return []
        case str():
            return split_order(order_by) if "," in order_by else [order_field(order_by)]
        case Mapping():
            return [order_field(each) for each in order_by.items()]
        case [str(), int()]:
            return [order_field(order_by)]
        case [*fields]:
            return [order_field(each) for each in fields]
    raise wrong_type("order_by", 'a field like "-created", or a list of them', order_by)


def reinterpreted_names(order_by: object) -> list[str]:
    """The strings in an order that could also be the name of one field, as they were up to version 0.4.0."""
    if isinstance(order_by, str) and "," in order_by:
        return [order_by.lstrip("-+")]
    items = order_by if isinstance(order_by, list | tuple) else [order_by]
    return [each for each in items if isinstance(each, str) and _SQL_FIELD.fullmatch(each)]


def joined_orders(texts: list[str] | None) -> list[str]:
    """Reads the values of a repeatable option, each of which may have several fields."""
    return [field for text in texts or () for field in order_fields(text)]


def split_order(text: str) -> list[str]:
    """Reads comma-separated fields, and ignores the spaces around each."""
    return [order_field(each) for each in split_field_list(text, FIELDS_MAX)]


def order_field(given: object) -> str:
    """Reads "-points", SQL's "points desc" or PyMongo's ("points", -1)."""
    match given:
        case str():
            found = _SQL_FIELD.fullmatch(given)
            return _signed(found[1], found[2]) if found else given
        case [str(name), direction]:
            return _signed(name, direction)
    raise wrong_type("a field", 'a str like "-created", or a pair like ("created", -1)', given)


def _signed(name: str, direction: object) -> str:
    sign = SIGNS.get(str(direction).lower())
    if sign is None:
        message = f'the direction of {name!r:.100} must be 1, -1, "asc" or "desc", not {direction!r:.100}'
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
    if not sign and (name.startswith(("-", "+")) or _SQL_FIELD.fullmatch(name)):
        return f"+{name}"
    return sign + name
