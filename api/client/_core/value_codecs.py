"""Codecs convert between the values of a program and the bytes of records.

There is none for pickle: reading a pickle runs code, so every writer of a key could take over all of its readers.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import date, time
from types import ModuleType
from typing import Any, Generic, Literal, TypeAlias, TypeVar

import msgspec

from ...arguments import check_str, to_bytes, wrong_type
from ...errors import InvalidRequest, Reason

Decoded = TypeVar("Decoded")
Model = TypeVar("Model")


@dataclass(frozen=True, slots=True)
class Codec(Generic[Decoded]):
    """Two functions that are inverse to each other."""

    encode: Callable[[Decoded], bytes]
    decode: Callable[[bytes], Decoded]

    @staticmethod
    def json(kind: type[Model]) -> "Codec[Model]":
        """Writes like the codec "json", and reads objects of a type, such as a dataclass or a pydantic model.

        Decoding raises ValueError if a value does not fit the type.

        >>> Codec.json(list[date]).decode(b'["2026-01-31"]')
        [datetime.date(2026, 1, 31)]
        """
        return Codec(encode_json, msgspec.json.Decoder(kind, dec_hook=validated_model).decode)


def encode_json(value: object) -> bytes:
    """Raises TypeError for an object that has no JSON form, and ValueError for a float that has none."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=to_json_types)
    return to_bytes("value", text)


def to_json_types(value: object) -> Any:
    """The form of a value that `json` does not know. Numbers of type Decimal are strings, which keeps their digits."""
    if isinstance(value, bytes | bytearray | memoryview):  # probably JSON already, which must not become base64
        raise wrong_type("a value in JSON", "a str", value)
    return msgspec.to_builtins(value, str_keys=True, enc_hook=dumped_model)


def dumped_model(value: Any) -> Any:
    """The form of a value that msgspec does not know. pydantic is not imported: it is no dependency of the client."""
    if isinstance(value, date | time):  # a subclass, as pandas and pendulum have them
        return value.isoformat()
    if isinstance(value, type) or not hasattr(value, "model_dump"):
        raise TypeError(f"an object of type {type(value).__name__} can't be encoded: convert it, or use a Codec")
    return value.model_dump(mode="json", by_alias=True)


def validated_model(kind: Any, value: object) -> Any:
    """The inverse of `dumped_model`. A strict model accepts a date as a string only from JSON."""
    if not hasattr(kind, "model_validate_json"):
        raise TypeError(f"an object of type {kind} can't be decoded: use a Codec")
    return kind.model_validate_json(json.dumps(value))


CodecName: TypeAlias = Literal["bytes", "text", "json", "msgpack"] | ModuleType
"""A module, such as `json`, stands for its name."""

CODECS: Mapping[str, Codec[Any]] = {
    "bytes": Codec(lambda value: to_bytes("value", value), bytes),
    "text": Codec(lambda value: to_bytes("value", check_str("value", value)), bytes.decode),
    "json": Codec(encode_json, json.loads),
    "msgpack": Codec(msgspec.msgpack.encode, msgspec.msgpack.decode),
}


def codec_of(codec: Codec[Any] | CodecName) -> Codec[Any]:
    """Raises InvalidRequest if there is no such codec."""
    if isinstance(codec, Codec):
        return codec
    name = codec.__name__ if isinstance(codec, ModuleType) else check_str("codec", codec)
    if name not in CODECS:
        raise InvalidRequest(
            Reason.ARGUMENT_INVALID, f"a codec is one of {', '.join(CODECS)}, or a Codec; not {name!r}"
        )
    return CODECS[name]
