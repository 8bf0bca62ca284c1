"""Encodes an application's objects as JSON, as models and filters spell them. untyped_json.py adds refusals."""

import json
import math
from collections.abc import Callable, Iterable, Iterator
from datetime import date, time
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec

from ..arguments import DICT_TYPES, encodable_scalar, python_scalar, python_scalars, to_bytes, wrong_type

NAN = "NaN"
INFINITY = "infinity"
NA = "pandas.NA"
NAT = "pandas.NaT"


def to_json_types(value: object) -> Any:
    """The form of a value that `json` does not know. Numbers of type Decimal are strings, which keeps their digits."""
    if isinstance(value, bytes | bytearray | memoryview):  # probably JSON already, which must not become base64
        raise wrong_type("a value in JSON", "a str", value)
    return msgspec.to_builtins(value, str_keys=True, enc_hook=dumped_model)


def encode_json(value: object, form: Callable[[object], Any] = to_json_types) -> bytes:
    """Encodes compact JSON. Raises TypeError for an object without a JSON form, and ValueError for such a float."""
    encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=form)
    try:
        text = _json_text(encoder, value)
    except (TypeError, ValueError) as error:
        missing = next((each for each in missing_values_in(value) if each.error_class is type(error)), None)
        if missing is None:
            raise
        place = f"in the field {missing.field!r}, " if missing.field else ""
        raise missing.error_class(place + missing.problem) from None
    return to_bytes("value", text)


def _json_text(encoder: json.JSONEncoder, value: object) -> str:
    try:
        return encoder.encode(value)
    except TypeError:  # its `default` is not called for the keys of a dict
        return encoder.encode(python_scalars(value))


def dumped_model(value: Any) -> Any:
    """The form of a value that msgspec does not know. pydantic is not imported: it is no dependency of the client."""
    if isinstance(value, date | time):  # a subclass, as pandas and pendulum have them
        refuse_nat(value)
        return value.isoformat()
    if isinstance(value, type) or not hasattr(value, "model_dump"):
        return encodable_scalar(value)
    try:
        return value.model_dump(mode="json", by_alias=True)
    except TypeError, ValueError:
        refuse_nat(value)
        raise


def validated_model(kind: Any, value: object) -> Any:
    """The inverse of `dumped_model`. A strict model accepts a date as a string only from JSON."""
    if not hasattr(kind, "model_validate_json"):
        raise TypeError(f"an object of type {kind} can't be decoded: use a Codec")
    return kind.model_validate_json(json.dumps(value))


def refuse_nat(value: Any) -> None:
    """Raises ValueError if a value has `pandas.NaT` in it. pydantic's own error does not name the cause."""
    for missing in missing_values_in(value):
        if missing.name == NAT:
            raise ValueError(missing.problem)


def digits_of(name: str, number: object) -> str:
    """Formats a number exactly. A float stands for its shortest digits, as in JSON."""
    number = python_scalar(number)
    if isinstance(number, bool) or not isinstance(number, int | float | Decimal):
        raise wrong_type(name, "an int, a float or a Decimal", number)
    return str(Decimal(float.__repr__(number) if isinstance(number, float) else number))


class MissingValue(NamedTuple):
    """What NumPy or pandas uses for a missing value, at the dotted path `field`.

    JSON has only null. The errors of `json`, msgspec and pydantic for these values name neither the field nor None.
    """

    field: str
    name: str

    @property
    def problem(self) -> str:
        return f"{self.name} has no form in JSON: use None for a missing value"

    @property
    def error_class(self) -> type[Exception]:
        """What `encode_json` raises for it."""
        return TypeError if self.name == NA else ValueError


def missing_values_in(value: object) -> Iterator[MissingValue]:
    """Searches containers and the objects of models, which may contain themselves. Infinities count too.

    >>> list(missing_values_in({"parts": [{"mass": 1.5}, {"mass": float("nan")}]}))
    [MissingValue(field='parts.1.mass', name='NaN')]
    """
    for field, each in places_in(value, lambda each: _name_if_missing(each) is not None):
        yield MissingValue(field, str(_name_if_missing(each)))


def places_in(value: object, is_wanted: Callable[[Any], bool]) -> Iterator[tuple[str, Any]]:
    """The wanted parts of a value, each after its dotted path. The outermost come first."""
    # Each entry has the position of its container, because whole paths would take the square of the depth in memory.
    found: list[tuple[int, Any, Any]] = [(0, "", value)]
    searched: set[int] = set()
    for position, (_, _, each) in enumerate(found):  # it grows meanwhile
        if is_wanted(each):
            steps, at = [], position
            while at:
                at, step, _ = found[at]
                steps.append(str(step))
            yield ".".join(reversed(steps)), each
        elif id(each) not in searched:
            searched.add(id(each))
            found += [(position, step, member) for step, member in _members(each)]


def _name_if_missing(value: Any) -> str | None:
    number = python_scalar(value)
    if isinstance(number, float) and not math.isfinite(number):
        return NAN if math.isnan(number) else INFINITY
    if isinstance(value, date) and value.isoformat() == "NaT":
        return NAT
    return NA if type(value).__name__ == "NAType" else None


def _members(value: Any) -> Iterable[tuple[Any, Any]]:
    kind = type(value)
    if isinstance(value, DICT_TYPES):
        return value.items()
    if isinstance(value, list | tuple | set | frozenset):
        return enumerate(value)
    if hasattr(kind, "model_dump"):
        return getattr(value, "__dict__", {}).items()
    names = getattr(kind, "__dataclass_fields__", ()) or getattr(kind, "__struct_fields__", ())
    return [(name, getattr(value, name, None)) for name in names]
