"""Encodes an application's objects as JSON, for the codec "json" and for patches."""

import json
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal
from typing import Any

import msgspec

from ..application_warnings import warn_application
from ..arguments import encodable_scalar, python_scalar, python_scalars, to_bytes, wrong_type


def to_json_types(value: object) -> Any:
    """The form of a value that `json` does not know. Numbers of type Decimal are strings, which keeps their digits."""
    if isinstance(value, bytes | bytearray | memoryview):  # probably JSON already, which must not become base64
        raise wrong_type("a value in JSON", "a str", value)
    return msgspec.to_builtins(value, str_keys=True, enc_hook=dumped_model)


def stored_form(value: object) -> Any:
    """Like `to_json_types`, for a value that will be stored. An operand may well name what is stored already."""
    if isinstance(value, Decimal) and value.is_nan():
        warn_application(f'a Decimal is stored as the text "{value}", not as null: use None for a missing value')
    return to_json_types(value)


def encode_json(value: object, form: Callable[[object], Any] = stored_form) -> bytes:
    """Encodes compact JSON. Raises TypeError for an object without a JSON form, and ValueError for such a float."""
    encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=form)
    try:
        text = encoder.encode(value)
    except TypeError:  # `form` is not called for the keys of a dict
        text = encoder.encode(python_scalars(value))
    return to_bytes("value", text)


def dumped_model(value: Any) -> Any:
    """The form of a value that msgspec does not know. pydantic is not imported: it is no dependency of the client."""
    if isinstance(value, date | time):  # a subclass, as pandas and pendulum have them
        refuse_nat(value)
        return value.isoformat()
    if isinstance(value, type) or not hasattr(value, "model_dump"):
        return encodable_scalar(value)
    try:
        return value.model_dump(mode="json", by_alias=True)
    except (TypeError, ValueError):
        refuse_nat(value)
        raise


def refuse_nat(value: Any) -> None:
    """Raises ValueError if a value has `pandas.NaT` in it. pydantic's own error does not name the cause."""
    waiting, seen = [value], {}
    while waiting:
        if id(each := waiting.pop()) in seen:
            continue
        seen[id(each)] = each
        if isinstance(each, date) and each.isoformat() == "NaT":
            raise ValueError("pandas.NaT has no form in JSON: use None for a missing value")
        if isinstance(each, dict):
            waiting += each.values()
        elif isinstance(each, list | tuple | set | frozenset):
            waiting += each
        elif hasattr(type(each), "model_dump") or hasattr(type(each), "__dataclass_fields__"):
            waiting += getattr(each, "__dict__", {}).values()


def digits_of(name: str, number: object) -> str:
    """Formats a number exactly. A float stands for its shortest digits, as in JSON."""
    number = python_scalar(number)
    if isinstance(number, bool) or not isinstance(number, int | float | Decimal):
        raise wrong_type(name, "an int, a float or a Decimal", number)
    return str(Decimal(float.__repr__(number) if isinstance(number, float) else number))
