"""Reads the strings, index values and JSON in a request. All functions raise InvalidRequest."""

import json
import re
from typing import Any, TypeVar
from urllib.parse import unquote_to_bytes

import msgspec

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.json_forms import TypeName, parse_bytes, parse_index_value
from ringhold.core.language.indexes.index_values import IndexValue
from ringhold.core.language.keys import check_no_wildcard

from .models import Bytes, WrittenIndexValue
from .problems import malformed

Model = TypeVar("Model")
Fields = dict[str, Any]
"""Arguments for the constructor of a request."""

BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
MESSAGE_CHARACTERS_MAX = 300
HANDWRITTEN_BYTES_MAX = 16 * KIB
"""JSON of up to this size is searched for repeated names. Only people write those, and a longer search would stall."""
TYPED_CHARACTERS_MAX = 4_100
"""Enough for all digits of the largest number."""

BYTES_FIELD = re.compile(r"`(\$\S*\.(key|value|prefix|hash_tag))(\[\.\.\.\])?`$")
INDEX_VALUE_FIELD = re.compile(r"`(\$\S*\.(?:indexes\[\.\.\.\]|eq|from|to))(\[\S+\])?`$")
"""The end of msgspec's message about a field with one of these types, or about a part of that field."""


def literal_prefix(prefix: Bytes) -> bytes:
    """The prefix of an index or a deletion in a body. Raises InvalidRequest if it is text that ends in a wildcard."""
    check_no_wildcard(prefix, 'send it as {"base64": "…"}')
    return parse_bytes(prefix)


def raw_bytes(text: str) -> bytes:
    """The bytes that the client has sent for a parameter."""
    return text.encode(errors="surrogateescape")


def unescape(text: str) -> str:
    """Decode percent-encoding. A `%` must begin an escape: otherwise `100%` and `100%25` would be the same key.

    >>> raw_bytes(unescape("a%2Fb+%FF"))
    b'a/b+\\xff'
    """
    if "%" not in text:
        return text
    if BAD_ESCAPE.search(text):
        raise malformed("a % is not followed by two hexadecimal digits; write %25 for the sign itself")
    return unquote_to_bytes(raw_bytes(text)).decode(errors="surrogateescape")


def decode_json(text: bytes, model: type[Model], what: str) -> Model:
    try:
        decoded = msgspec.json.decode(text, type=model)
        if len(text) <= HANDWRITTEN_BYTES_MAX:
            _decode_strictly(text.decode(errors="replace"))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise malformed(f"{what} is not valid: {decoding_problem(str(error))[:MESSAGE_CHARACTERS_MAX]}") from error
    return decoded


def refuse_repeated_names(members: list[tuple[str, Any]]) -> None:
    """msgspec would keep the last member of a name, and so drop a filter or a condition."""
    names = set()
    for name, _ in members:
        if name in names:
            raise msgspec.DecodeError(f"an object has {name!r} twice")
        names.add(name)


_decode_strictly = json.JSONDecoder(object_pairs_hook=refuse_repeated_names, parse_int=str, parse_float=str).decode


def decoding_problem(message: str) -> str:
    """msgspec's message, unless it is about a string or its alternative, which it calls an object with enum values."""
    end = message[-MESSAGE_CHARACTERS_MAX:]  # the message can quote megabytes of the request
    if found := BYTES_FIELD.search(end):
        advice = "; to store JSON, send its text, as from `JSON.stringify`" if found[2] == "value" else ""
        return f'`{found[1]}` must be a string, or {{"base64": "…"}} for other bytes{advice}'
    if found := INDEX_VALUE_FIELD.search(end):
        return (
            f'an index value in `{found[1]}` must be a string, or a string with its type, such as {{"number": "36"}}; '
            "the types are base64, bool, number, date, datetime and uuid"
        )
    return message


def index_name(text: str) -> str:
    try:
        return raw_bytes(text).decode()
    except UnicodeDecodeError as error:
        raise InvalidRequest(Reason.INDEX_NAME_INVALID, "the name of an index must be UTF-8") from error


def consistency_of(*, stale: bool) -> kv_pb2.Consistency:
    return kv_pb2.CONSISTENCY_STALE if stale else kv_pb2.CONSISTENCY_UNSPECIFIED


def typed_value(kind: str, text: str) -> IndexValue:
    if len(text) > TYPED_CHARACTERS_MAX or not text.isascii():
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"a {kind} has at most {TYPED_CHARACTERS_MAX} ASCII characters")
    return parse_index_value(TypeName(kind), text)


def json_value(value: WrittenIndexValue) -> IndexValue:
    """The inverse of `index_value_json`."""
    if isinstance(value, str):
        return value
    ((kind, text),) = value.items()
    return parse_bytes(value) if kind == "base64" else typed_value(kind, text)


def parameter_value(text: str, kind: TypeName | None) -> IndexValue:
    """An index value in a query parameter. It is a string if possible, so that a range of it matches only strings."""
    if kind is not None:
        return typed_value(kind, text)
    try:
        return raw_bytes(text).decode()
    except UnicodeDecodeError:
        return raw_bytes(text)


def only_one(choices: Fields, reason: str, names: str) -> Fields:
    """The entry of `choices` that is not None, or no entry. Raises InvalidRequest if there are several."""
    given = {name: value for name, value in choices.items() if value is not None}
    if len(given) > 1:
        raise InvalidRequest(reason, f"give only one of {names}")
    return given
