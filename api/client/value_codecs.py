"""Codecs convert between the values of a program and the bytes of records.

There is none for pickle: reading a pickle runs code, so every writer of a key could take over all of its readers.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import ModuleType
from typing import Any, Generic, Literal, TypeAlias, TypeVar

import msgspec

from ..errors import InvalidRequest
from .arguments import check_str, to_bytes

Decoded = TypeVar("Decoded")


@dataclass(frozen=True, slots=True)
class Codec(Generic[Decoded]):
    """Two functions that are inverse to each other."""

    encode: Callable[[Decoded], bytes]
    decode: Callable[[bytes], Decoded]


CodecName: TypeAlias = Literal["bytes", "text", "json", "msgpack"] | ModuleType
"""A module, such as `json`, stands for its name."""

CODECS: Mapping[str, Codec[Any]] = {
    "bytes": Codec(lambda value: to_bytes("value", value), bytes),
    "text": Codec(lambda value: to_bytes("value", check_str("value", value)), bytes.decode),
    "json": Codec(
        lambda value: to_bytes("value", json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)),
        json.loads,
    ),
    "msgpack": Codec(msgspec.msgpack.encode, msgspec.msgpack.decode),
}


def codec_of(codec: Codec[Any] | CodecName) -> Codec[Any]:
    """Raises InvalidRequest if there is no such codec."""
    if isinstance(codec, Codec):
        return codec
    name = codec.__name__ if isinstance(codec, ModuleType) else check_str("codec", codec)
    if name not in CODECS:
        raise InvalidRequest("ARGUMENT_INVALID", f"a codec is one of {', '.join(CODECS)}, or a Codec; not {name!r}")
    return CODECS[name]
