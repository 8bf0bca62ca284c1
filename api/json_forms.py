"""Bytes and typed index values as text and as JSON, for the command line and the REST API. See docs/cli.md."""

import base64
from datetime import date, datetime
from decimal import Decimal
from enum import StrEnum
from typing import TYPE_CHECKING
from uuid import UUID

from .errors import InvalidRequest, Reason

if TYPE_CHECKING:
    from .index_values import IndexValue

SHOWN_MAX = 100
"""Characters of an invalid text in an error message."""


class TypeName(StrEnum):
    """The types that a text can name. They are those of `IndexValueType`."""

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


def json_bytes(value: object) -> str | dict[str, str]:
    """Text if the bytes are valid UTF-8, otherwise `{"base64": …}`. Raises TypeError, as `default` of json.dumps."""
    if not isinstance(value, bytes):
        raise TypeError(f"{type(value).__name__} can't be written as JSON")
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def token_text(token: bytes) -> str:
    """The token of a page or a watch as text that needs no escapes in a URL or a shell."""
    return base64.urlsafe_b64encode(token).decode().rstrip("=")


def parse_token(text: str, reason: str) -> bytes:
    """The inverse of `token_text`. Raises InvalidRequest with this reason."""
    try:
        return base64.urlsafe_b64decode(text + "==")
    except ValueError as error:
        raise InvalidRequest(reason, "the token is damaged") from error


def parse_index_value(kind: TypeName, text: str) -> "IndexValue":
    """The value that a text stands for. Raises InvalidRequest.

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
    except (KeyError, ValueError, ArithmeticError):
        pass
    raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{text[:SHOWN_MAX]!r} is not a {kind}: write {EXAMPLES[kind]}")


def index_value_json(value: bytes) -> bytes | dict[str, str]:
    """An index value for JSON. One that has a type is an object with this type.

    >>> index_value_json(bytes.fromhex("f9 c0 02 19 99")), index_value_json(b"Paris")
    ({'number': '19.99'}, b'Paris')
    """
    typed = typed_text(value)
    return dict((typed,)) if typed else value


def typed_text(value: bytes) -> tuple[str, str] | None:
    """The type and the text of an index value, as `parse_index_value` takes them. None for texts and binary data."""
    from .index_values import IndexValueType, decode_index_value

    decoded = decode_index_value(value)
    if isinstance(decoded, bytes | str):
        return None
    text = decoded.isoformat() if isinstance(decoded, date) else str(decoded)
    return IndexValueType(value[0]).name.lower(), text.lower() if isinstance(decoded, bool) else text
