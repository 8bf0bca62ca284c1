"""Converts an instance of a subclass, such as pandas' Timestamp or MarkupSafe's Markup, to the value that it holds.

`set` stores such an object like its base value, so a filter, a patch and a lookup must treat it alike. But msgspec
accepts only the exact classes, and a subclass may redefine arithmetic and comparisons.
"""

from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from inspect import getmro
from typing import Any
from uuid import UUID

from .arguments import DICT_TYPES, python_scalar

_CLOCK = ("hour", "minute", "second", "microsecond", "tzinfo", "fold")
_DAY = ("year", "month", "day")


def _standard(kind: type) -> Any:
    return next(each for each in getmro(kind) if each.__module__ == "datetime")


class Exact:
    """The standard library's classes, for tests such as `Exact.datetime in kinds`.

    While freezegun is active, the names `date` and `datetime` in every module stand for its subclasses. Those pass for
    the originals in `isinstance` and `issubclass`, but not in `is`, `==` or `in`.
    """

    date = _standard(date)
    datetime = _standard(datetime)


def is_day(value: object) -> bool:
    """Whether a value is a date without a time."""
    return isinstance(value, date) and not isinstance(value, datetime)


def _time_of(base: Any, value: Any, names: Iterable[str]) -> Any:
    """Returns `value` itself if the base class would store another text, as for nanoseconds or pandas' NaT."""
    try:
        plain = base(**{name: getattr(value, name) for name in names})
    except TypeError, ValueError:
        return value
    return plain if plain.isoformat() == value.isoformat() else value


def _duration_of(value: timedelta) -> timedelta:
    """Returns `value` itself if it has nanoseconds. pendulum's attributes, such as `days`, have other meanings."""
    plain = timedelta.__pos__(value)
    return plain if plain == value else value


_CONVERTERS: Mapping[type, Callable[[Any], Any]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    Decimal: Decimal,
    UUID: lambda value: UUID(int=value.int),
    Exact.datetime: lambda value: _time_of(Exact.datetime, value, _DAY + _CLOCK),
    Exact.date: lambda value: _time_of(Exact.date, value, _DAY),
    time: lambda value: _time_of(time, value, _CLOCK),
    timedelta: _duration_of,
}


def base_value(value: Any, declared: Iterable[Any] = ()) -> Any:
    """Converts an instance of a subclass of a scalar type, or a NumPy scalar. Returns any other value unchanged.

    An enum stays as it is, and so does an instance of one of the `declared` types, which are those of its field.

    >>> class Markup(str): ...
    >>> type(base_value(Markup("a"))).__name__, type(base_value(Markup("a"), [Markup])).__name__
    ('str', 'Markup')
    """
    if type(value) in _CONVERTERS or isinstance(value, bool | Enum):
        return value
    if (plain := python_scalar(value)) is not value:
        return plain
    for kind in getmro(type(value)):
        if kind in _CONVERTERS:
            return _CONVERTERS[kind](value)
        if kind in declared:
            break
    return value


def base_values(value: Any, enums: tuple[Any, ...] = ()) -> Any:
    """Applies `base_value` throughout dicts, lists, tuples and sets, and their subclasses. Raises RecursionError.

    The members of `enums` give their values.
    """
    if isinstance(value, DICT_TYPES):
        return {base_value(name): base_values(each, enums) for name, each in value.items()}
    for container in (list, tuple, set, frozenset):
        if isinstance(value, container):
            return container(base_values(each, enums) for each in value)
    return value.value if isinstance(value, enums) else base_value(value)
