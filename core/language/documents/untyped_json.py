"""Encodes JSON for which no model says how to read it back: the values of the codec "json", and of patches.

Such JSON has only strings for a Decimal, a time or the key 7, and a string sorts and compares as text. So these values
are refused, apart from times in UTC. See docs/guide/records.md.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import msgspec

from ringhold.api.errors import InvalidRequest, Reason

from ..arguments import DICT_TYPES, to_bytes
from .json_texts import DEPTH_MAX
from .json_values import dumped_model, encode_json, places_in, to_json_types

TYPED_WAY = "or use a collection, which converts it"
MISREAD_TYPES = (Decimal, datetime, timedelta)


class Misread(Exception):
    """Leaves the encoder with the `value` that is refused, so that its place can be looked up."""

    def __init__(self, value: object, refusal: Exception) -> None:
        self.value = value
        self.refusal = refusal


def encode_untyped(value: object) -> bytes:
    """Like `encode_json`. Also raises TypeError or ValueError for a part that would be misread.

    >>> encode_untyped({"votes": {7: 1}})
    Traceback (most recent call last):
    TypeError: in the field 'votes', the key 7 would be read back as a string: store str(key), or use a collection, \
which converts it
    """
    try:
        if _has_only_string_keys(value):
            with suppress(TypeError, ValueError):  # `encode_json` explains the error
                return to_bytes("value", _encode_without_cycles(value))
        for place, each in places_in(value, lambda each: _key_refusal(each) is not None):
            raise _at(place, _key_refusal(each))
        return encode_json(value, _untyped_form)
    except Misread as misread:
        raise _located(misread, value) from None


@contextmanager
def limited_patch_depth() -> Iterator[None]:
    """Refuses a patch that is too deep for Python to encode, as a node refuses any that is beyond the limit."""
    try:
        yield
    except RecursionError:
        message = f"the patch is nested more than {DEPTH_MAX} levels deep"
        raise InvalidRequest(Reason.PATCH_INVALID, message, {"limit": str(DEPTH_MAX)}) from None


def time_refusal(value: object) -> ValueError | None:
    """The error for a datetime that is not in UTC. A zone such as London's is refused in winter too."""
    if not isinstance(value, datetime) or value.isoformat() == "NaT":  # which `dumped_model` refuses
        return None
    if value.tzinfo is None or value.utcoffset() is None:
        return ValueError(
            "a datetime without a time zone would match no query for a time: give it tzinfo=UTC, or store its "
            f"isoformat() and query it with :datetime:zone=UTC or your own zone, {TYPED_WAY}"
        )
    if not value.utcoffset() and (value.tzname() == "UTC" or value.tzinfo.utcoffset(None) is not None):
        return None
    return ValueError(
        "a datetime that is not in UTC would sort wrongly as text: store its astimezone(UTC), or store its "
        f"isoformat() and query it with :datetime, {TYPED_WAY}"
    )


def _value_refusal(value: object) -> Exception | None:
    if isinstance(value, Decimal):
        return TypeError(
            f"a Decimal would sort and compare as text: store str(value) and query it with :number, {TYPED_WAY}"
        )
    if isinstance(value, timedelta):
        return TypeError("a timedelta would sort and compare as text: store its total_seconds()")
    if hasattr(type(value), "get_secret_value"):
        return TypeError("a secret would be stored as asterisks: store its get_secret_value(), or add a serializer")
    return time_refusal(value)


def _key_refusal(value: object) -> TypeError | None:
    for key in value if isinstance(value, DICT_TYPES) else ():
        if not isinstance(key, str):
            return TypeError(f"the key {key!r:.40} would be read back as a string: store str(key), {TYPED_WAY}")
    return None


def _untyped_form(value: object) -> Any:
    """Converts one level of a value that `json` does not know. It comes back with the `MISREAD_TYPES` in it."""
    if type(value) is datetime and value.tzinfo is UTC:  # the usual case
        return msgspec.to_builtins(value)

    def dumped(part: Any) -> Any:
        if refusal := _value_refusal(part):
            raise Misread(part, refusal)
        stored = dumped_model(part)
        if hasattr(part, "model_dump"):
            for each in _written_as_text(part.model_dump(mode="python", by_alias=True), stored):
                if refusal := _key_refusal(each) or _value_refusal(each):
                    raise Misread(each, refusal)
        return stored

    if refusal := _value_refusal(value):
        raise Misread(value, refusal)
    if isinstance(value, (*MISREAD_TYPES, bytes, bytearray, memoryview)):
        return to_json_types(value)
    return msgspec.to_builtins(value, str_keys=True, builtin_types=MISREAD_TYPES, enc_hook=dumped)


def _written_as_text(given: Any, stored: Any) -> Iterator[object]:
    """The parts of a pydantic model that its JSON has as strings, and its dicts, whose keys become strings."""
    if isinstance(stored, str):
        is_revealed = hasattr(type(given), "get_secret_value") and stored != str(given)  # by a serializer for JSON
        yield stored if is_revealed else given
    elif isinstance(given, DICT_TYPES) and isinstance(stored, dict):
        yield given
        for pair in zip(given.values(), stored.values(), strict=False):
            yield from _written_as_text(*pair)
    elif isinstance(given, list | tuple | set | frozenset) and isinstance(stored, list):
        for pair in zip(given, stored, strict=False):
            yield from _written_as_text(*pair)


def _located(misread: Misread, whole: object) -> Exception:
    places = (place for place, _ in places_in(whole, lambda each: each is misread.value))
    return _at(next(places, ""), misread.refusal)


def _at(place: str, refusal: Any) -> Exception:
    located: Exception = type(refusal)(f"in the field {place!r}, {refusal}" if place else str(refusal))
    return located


def _has_only_string_keys(value: object) -> bool:
    """False if unsure. msgspec sorts only string keys, is much faster than `json`, and finds cycles too."""
    try:
        _encode_sorted(value)
    except TypeError, ValueError, OverflowError, RecursionError, AttributeError:
        return False
    return True


_encode_sorted = msgspec.msgpack.Encoder(order="deterministic", enc_hook=lambda _: None).encode
_encode_without_cycles = json.JSONEncoder(
    separators=(",", ":"), ensure_ascii=False, allow_nan=False, check_circular=False, default=_untyped_form
).encode
