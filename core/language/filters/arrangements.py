"""Tells that two filters list the same conditions, and gives one of them the order of the other.

The order of conditions never changes what matches, but it can change the plan: of two conditions on one array, the
first bounds the index. A position in one plan means nothing in another. So a page token has the *arrangement* of its
filter, a number that stands for the order of all its conditions, and the next page is read with that order restored.

The order of the values of `$in` changes no plan, and thousands of them would make a token long. It is not part of the
arrangement: `with_sorted_values` removes it.

The functions take decoded JSON, or a filter with Python objects as operands. They do not check it.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from .parsing import COMPILED, parse_json

CONDITION_LISTS = frozenset({"$and", "$or", "$nor", "$all"})
VALUE_LISTS = frozenset({"$in", "$nin", "$type"})

_encode = msgspec.json.Encoder(decimal_format="number", order="sorted").encode


class _Part(NamedTuple):
    """A part of a filter: a member with its `name`, or an item of a list, whose name is empty."""

    key: str
    """Equal for parts that differ only in order. Tokens depend on how keys sort, so their form can't change."""
    place: int
    """Its position among its siblings, as written."""
    name: Any
    value: Any
    inner: list["_Part"]
    """The members or conditions in the value, sorted by key."""


class Conditions:
    """The conditions of a filter. `key` is the same for all their orders.

    >>> first, second = Conditions({"$or": [{"b": 1}, {"a": 1}]}), Conditions({"$or": [{"a": 1}, {"b": 1}]})
    >>> first.key == second.key, second.arranged(first.arrangement)
    (True, {'$or': [{'b': 1}, {'a': 1}]})
    """

    def __init__(self, written: Any) -> None:
        self._root = _part(0, "", written)
        self.key = self._root.key

    @property
    def arrangement(self) -> bytes:
        """A number with one digit for each part, in the order of the keys: its position among the places still free."""
        number = 0
        for digit, radix in reversed(list(_digits(self._root))):
            number = number * radix + digit
        return number.to_bytes((number.bit_length() + 7) // 8)

    def arranged(self, arrangement: bytes) -> Any:
        """The filter in that order. The arrangement of another filter gives some order of the same conditions."""
        number = int.from_bytes(arrangement)

        def rebuilt(part: _Part) -> Any:
            nonlocal number
            free, placed = list(range(len(part.inner))), {}
            for each in part.inner:
                number, digit = divmod(number, len(free))
                placed[free.pop(digit)] = each.name, rebuilt(each)
            members = [placed[place] for place in sorted(placed)]
            if not members:
                return part.value
            return dict(members) if isinstance(part.value, Mapping) else [value for _, value in members]

        return rebuilt(self._root)


def conditions_in(text: str) -> Conditions:
    """The conditions of a filter's text. Raises InvalidRequest if that is not JSON."""
    return Conditions(parse_json(text or "{}"))


def _part(place: int, name: Any, value: Any) -> _Part:
    inner = []
    if isinstance(value, Mapping):
        inner = [_part(at, *member) for at, member in enumerate(value.items())]
    elif _has_conditions(name, value):
        inner = [_part(at, "", each) for at, each in enumerate(value)]
    inner.sort(key=lambda each: each.key)
    if inner:
        keys = [each.key for each in inner]
    elif isinstance(value, set | frozenset) or _has_values(name, value):
        keys = sorted(map(ascii, value))  # unlike `repr`, it does not depend on Python's Unicode tables
    else:
        return _Part(f"{name!a}={value!a}", place, name, value, inner)
    return _Part(f"{name!a}({','.join(keys)})", place, name, value, inner)


def _digits(part: _Part) -> Iterator[tuple[int, int]]:
    free = list(range(len(part.inner)))
    for each in part.inner:
        yield free.index(each.place), len(free)
        free.remove(each.place)
        yield from _digits(each)


def _has_conditions(name: Any, value: Any) -> bool:
    """Whether a value is a list of conditions. Each pattern in `$in` is one."""
    if not isinstance(value, list | tuple):
        return False
    return name in CONDITION_LISTS or (name in VALUE_LISTS and any(map(_is_pattern, value)))


def _has_values(name: Any, value: Any) -> bool:
    return name in VALUE_LISTS and isinstance(value, list | tuple) and not _has_conditions(name, value)


def _is_pattern(item: Any) -> bool:
    return isinstance(item, dict) and (COMPILED in item or "$regex" in item)


def with_sorted_values(written: Any, name: str = "") -> Any:
    """A filter in decoded JSON with each list of values sorted.

    >>> with_sorted_values({"a": {"$in": [2, 1]}, "b": [2, 1]})
    {'a': {'$in': [1, 2]}, 'b': [2, 1]}
    """
    if isinstance(written, dict):
        return {each: with_sorted_values(value, each) for each, value in written.items()}
    if _has_values(name, written):
        return sorted(written, key=ascii)
    return list(map(with_sorted_values, written)) if name in CONDITION_LISTS and type(written) is list else written


def json_text(written: Any) -> str:
    """The text of a filter that `parse_json` has decoded."""
    return _encode(written).decode()
