"""The one JSON form of records, bytes and index values, which the command line, exports and the REST API share.

It also converts typed index values and tokens to and from strings. See docs/reference/cli.md.
"""

import base64
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from typing import Any, TypeAlias
from uuid import UUID

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import TTL_MS_MAX

from ..indexes.index_values import (
    COMPOUND,
    TYPED_START,
    IndexValue,
    IndexValueType,
    decode_field,
    encode_index_value,
    split_fields,
)
from .base64url import decode_base64url

WrittenBytes: TypeAlias = str | dict[str, str]
"""Bytes or an index value in JSON: a string, or an object with one field, whose name is a type or `base64`."""

JSON_NUMBER = re.compile(rb"-?(0|[1-9][0-9]{0,99})(\.[0-9]{1,100})?([eE][+-]?[0-9]{1,3})?")
BOOLS = {b"false": encode_index_value(False), b"true": encode_index_value(True)}

SHOWN_MAX = 100
"""Characters of an invalid text in an error message."""


class TypeName(StrEnum):
    """The names of the types of `IndexValueType`, as users write them."""

    BOOL = "bool"
    NUMBER = "number"
    DATE = "date"
    DATETIME = "datetime"
    UUID = "uuid"


EXAMPLES = {
    TypeName.BOOL: "true or false",
    TypeName.NUMBER: "5 or -19.99",
    TypeName.DATE: "2026-01-31",
    TypeName.DATETIME: "2026-01-31T12:30:00+01:00, with a time zone",
    TypeName.UUID: "00112233-4455-6677-8899-aabbccddeeff",
}


def record_json(
    key: bytes,
    value: bytes,
    indexes: Mapping[str, Sequence[bytes]],
    ttl_s: float | None,
    versions: tuple[int, int] | None,
) -> dict[str, Any]:
    r"""The JSON form of a record. `versions` are its current version and that of its creation.

    An export passes None, because an import can't restore versions. It also leaves out `indexes` if there are none.

    >>> record_json(b"k", b"\xff", {"n": [b"a", b"\xf8\x01"]}, 1.5, None)
    {'key': 'k', 'value': {'base64': '/w=='}, 'indexes': {'n': ['a', {'bool': 'true'}]}, 'ttl_s': 1.5}
    >>> record_json(b"k", b"v", {}, None, (7, 3))
    {'key': 'k', 'value': 'v', 'version': 7, 'create_version': 3, 'indexes': {}}
    """
    fields: dict[str, Any] = {"key": json_bytes(key), "value": json_bytes(value)}
    if versions:
        fields["version"], fields["create_version"] = versions
    if versions or indexes:
        fields["indexes"] = indexes_json(indexes)
    if ttl_s:
        fields["ttl_s"] = ttl_s
    return fields


def expiry_text(ttl_s: float, read_at_ms: int) -> str:
    """The field `expires_at` of a record that had this TTL at a time since 1970.

    >>> expiry_text(1.5, 60_000)
    '1970-01-01T00:01:01.500Z'
    """
    moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=read_at_ms + round(ttl_s * 1000))
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def parse_record(fields: Mapping[str, Any]) -> tuple[bytes, bytes, dict[str, list[bytes]], float | None]:
    """The key, value, indexes and TTL that `record_json` was given. Raises InvalidRequest.

    `fields` must have a key and a value, which may also be bytes. An index with one value needs no list.
    """
    key, value = parse_bytes(fields["key"], "key"), parse_bytes(fields["value"], "value")
    written, ttl_s = fields.get("indexes"), fields.get("ttl_s")
    if written is not None and not isinstance(written, dict):
        raise invalid_form('\'indexes\' is not an object like {"city": ["Paris"]}')
    indexes = {
        name: [index_bytes(each, name) for each in (values if isinstance(values, list) else [values])]
        for name, values in (written or {}).items()
    }
    if ttl_s is not None and (type(ttl_s) not in (int, float) or not 0 < ttl_s <= TTL_MS_MAX / 1000):
        raise invalid_form("'ttl_s' is not a number of seconds, above 0 and at most 100 years")
    return key, value, indexes, ttl_s


def indexes_json(indexes: Mapping[str, Sequence[bytes]]) -> dict[str, list[WrittenBytes]]:
    return {name: list(map(index_value_json, values)) for name, values in indexes.items()}


def json_bytes(value: object) -> WrittenBytes:
    """Text if the bytes are valid UTF-8, otherwise `{"base64": …}`. Raises TypeError, as `default` of json.dumps."""
    if not isinstance(value, bytes):
        raise TypeError(f"{type(value).__name__} can't be written as JSON")
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def parse_bytes(content: object, name: str | None = None) -> bytes:
    """The inverse of `json_bytes`. Raises InvalidRequest, which has the `name` of the field if there is one."""
    match content:
        case str():
            try:
                return content.encode()
            except UnicodeEncodeError:
                raise invalid_form(f"{name!r} contains a lone surrogate, which is not valid text") from None
        case bytes():
            return content
        case {"base64": str(text), **others} if not others:
            try:
                return base64.b64decode(text, validate=True)
            except ValueError as error:
                problem = f"a string is not base64: {error}" if name is None else f"{name!r} is not valid Base64"
                raise invalid_form(problem) from error
    raise invalid_form(f'{name!r} is neither text nor {{"base64": "…"}}')


def token_text(token: bytes) -> str:
    """The token of a page or a watch as text that needs no escapes in a URL or a shell."""
    return base64.urlsafe_b64encode(token).decode().rstrip("=")


def parse_token(text: str, reason: str) -> bytes:
    """The inverse of `token_text`. Raises InvalidRequest with this reason."""
    try:
        return decode_base64url(text)
    except ValueError as error:
        raise InvalidRequest(reason, "the token is damaged") from error


def resumed_token(text: str) -> bytes:
    """Parses the token that resumes a change. An empty one raises InvalidRequest, or the change would restart."""
    if not (token := parse_token(text, Reason.BAD_PAGE_TOKEN)):
        raise InvalidRequest(Reason.BAD_PAGE_TOKEN, "the token is empty: leave it out to start again")
    return token


def parse_index_value(kind: TypeName, text: str) -> IndexValue:
    """Parses a string as an index value of this type. Raises InvalidRequest.

    >>> parse_index_value(TypeName.NUMBER, "19.99"), parse_index_value(TypeName.BOOL, "true")
    (Decimal('19.99'), True)
    """
    try:
        match kind:
            case TypeName.BOOL:
                return {"false": False, "true": True}[text]
            case TypeName.NUMBER:
                return Decimal(text)
            case TypeName.DATE:
                return date.fromisoformat(text)
            case TypeName.DATETIME:
                moment = datetime.fromisoformat(text)
                if moment.utcoffset() is not None:
                    return moment
            case TypeName.UUID:
                return UUID(text)
    except KeyError, ValueError, ArithmeticError:
        pass
    raise invalid_form(f"{text[:SHOWN_MAX]!r} is not a {kind}: write {EXAMPLES[kind]}")


def inferred_number(text: bytes) -> bytes:
    """The encoded number that a string represents; empty if it represents none."""
    return encode_index_value(parse_index_value(TypeName.NUMBER, text.decode())) if JSON_NUMBER.fullmatch(text) else b""


def inferred_value(text: bytes) -> bytes:
    """The encoded number or boolean that a string also matches with `infer_types`; empty if there is none."""
    return BOOLS.get(text) or inferred_number(text)


def index_value_json(value: bytes) -> WrittenBytes:
    """The JSON form of an index value. A typed value becomes an object that names its type.

    >>> index_value_json(bytes.fromhex("f9 c0 02 19 99")), index_value_json(b"Paris")
    ({'number': '19.99'}, 'Paris')
    """
    typed = typed_text(value)
    return dict((typed,)) if typed else json_bytes(value)


def found_value_json(value: bytes) -> WrittenBytes | list[WrittenBytes | None]:
    """The index value of a match or a count. That of a compound index is an array of its fields.

    >>> found_value_json(encode_index_value(("ann", 5, None)))
    ['ann', {'number': '5'}, None]
    """
    if value.startswith(COMPOUND):
        with suppress(ValueError):  # binary data
            return [None if each is None else index_value_json(each) for each in split_fields(value)]
    return index_value_json(value)


def index_bytes(content: object, index: str) -> bytes:
    """The inverse of `index_value_json`. Raises InvalidRequest, which names the `index`."""
    if isinstance(content, str):
        return parse_bytes(content, index)
    match list(content.items()) if isinstance(content, dict) else None:
        case [("base64", _)]:
            return parse_bytes(content, index)
        case [(kind, str(text))] if kind in tuple(TypeName):
            try:
                return encode_index_value(parse_index_value(TypeName(kind), text))
            except InvalidRequest as error:
                raise invalid_form(f"index {index!r}: {error.message}") from error
    raise invalid_form(f'a value of index {index!r} is neither text nor an object like {{"number": "5"}}')


def typed_text(value: bytes) -> tuple[str, str] | None:
    """The type and the text of an index value, as `parse_index_value` takes them. None for strings and binary data."""
    if value < TYPED_START:
        return None
    decoded = decode_field(value)
    if isinstance(decoded, bytes | str):
        return None
    text = decoded.isoformat() if isinstance(decoded, date) else str(decoded)
    return IndexValueType(value[0]).name.lower(), text.lower() if isinstance(decoded, bool) else text


def invalid_form(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)
