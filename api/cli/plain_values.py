"""Converts the plain values of a command line without pydantic, whose import takes a fifth of a short command's time.

Typer 0.29 loads pydantic for any parameter, even for a string or a default. A value is *plain* if its result is obvious
and valid. Typer still gets all others, so it alone decides what is an error, and words it.
"""

from enum import Enum
from typing import Any, get_args, get_origin

DIGITS_MAX = 15
"""A float holds each such number exactly."""


class NotPlain(ValueError):
    """The value is left to Typer."""


class PlainValues:
    """Stands in for Typer's converter of a parameter. A release of Typer that ignores it is only slower."""

    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        if value is None:
            return () if param.multiple or param.nargs == -1 else None
        try:
            return plain_value(value, param.type_descriptor.annotation, param.type_descriptor.parameter_info)
        except ValueError:  # also that of a parser
            return type(param).get_runtime_param(param).coerce(value, param=param, ctx=ctx)


def convert_plain_values(parameters: list[Any]) -> None:
    for each in parameters:
        each.get_runtime_param = PlainValues


def plain_value(value: Any, kind: Any, declared: Any) -> Any:
    """The value of a parameter of type `kind`. `declared` is its option or argument. Raises NotPlain."""
    if get_origin(kind) is list and isinstance(value, list | tuple):
        return [plain_value(each, get_args(kind)[0], declared) for each in value]
    if get_origin(kind) is not None:
        raise NotPlain
    if declared.parser is not None:
        return declared.parser(value)
    if kind in (str, bool) and type(value) is kind:
        return value
    if kind in (int, float):
        return plain_number(value, kind, declared)
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind(value)
    raise NotPlain


def plain_number(value: Any, kind: type[int | float], declared: Any) -> float:
    is_digits = isinstance(value, str) and value.isascii() and value.isdigit() and len(value) <= DIGITS_MAX
    if not is_digits and type(value) not in (int, kind):
        raise NotPlain
    number = kind(value)
    if (declared.min is not None and number < declared.min) or (declared.max is not None and number > declared.max):
        raise NotPlain
    return number
