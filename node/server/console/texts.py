"""Keys and values as a page shows them, and as its forms return them. Any bytes make the way there and back."""

import base64
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum

import msgspec

from ....api._internal.documents.json_forms import parse_bytes
from ....api._internal.escaping import UNSAFE, escape_of, escaped
from ....api.cli.words import ESCAPE, QUOTED, bytes_of_escape, quoted_word
from ....api.limits import KIB

SUMMARY_CHARACTERS_MAX = 160
SHOWN_BYTES_MAX = 64 * KIB
DUMPED_BYTES_MAX = KIB
INDENTED_BRACKETS_MAX = 300
"""Indenting JSON multiplies its size by its depth."""
PIECE_CHARACTERS = 2 * KIB


def key_text(key: bytes) -> str:
    r"""A key as it is typed. It has the quotes of the shell only if it would otherwise look like another key.

    >>> key_text(b"a b"), key_text(b"a "), key_text(b"a\xff")
    ('a b', '"a "', '"a\\xff"')
    """
    with suppress(UnicodeDecodeError):
        text = key.decode()
        if not UNSAFE.search(text) and text == text.strip() and not text.startswith('"'):
            return text
    return quoted_word(key + b" ")[:-2] + '"'  # with a space it always has quotes


def typed_key(text: str) -> bytes:
    """The inverse of `key_text`. Raises UsageError."""
    if text.startswith('"') and re.fullmatch(QUOTED, text):
        return ESCAPE.sub(bytes_of_escape, text[1:-1].encode())
    return text.encode()


def summary(value: bytes) -> str:
    """The beginning of a value, for one line. Its cost does not depend on the size of the value."""
    text = value[: 4 * SUMMARY_CHARACTERS_MAX + 4].decode(errors="surrogateescape")
    return escaped(text[:SUMMARY_CHARACTERS_MAX]) + "…" * (len(text) > SUMMARY_CHARACTERS_MAX)


def text_in(value: bytes) -> str | None:
    """None for binary data. HTML has no way to carry a NUL."""
    try:
        return None if b"\0" in value else value.decode()
    except UnicodeDecodeError:
        return None


def pieces(text: str) -> Iterator[str]:
    """A long text in parts, between which the rendering can pause."""
    return (text[start : start + PIECE_CHARACTERS] for start in range(0, len(text), PIECE_CHARACTERS))


@dataclass(frozen=True, slots=True)
class ShownValue:
    """`kind` is for people. `parts` stand for the first `size` bytes."""

    kind: str
    parts: Iterator[str]
    size: int


def shown_value(value: bytes) -> ShownValue:
    """JSON is indented, other text has escapes for its controls, and binary data is dumped like `hexdump -C`."""
    text = text_in(value)
    if text is None:
        size = min(len(value), DUMPED_BYTES_MAX)
        return ShownValue("binary", (dumped_line(value, start) for start in range(0, size, 16)), size)
    kind, size = "text", min(len(value), SHOWN_BYTES_MAX)
    if size < len(value):
        text = value[:size].decode(errors="ignore")
    elif text.startswith(("{", "[")) and text.count("{") + text.count("[") <= INDENTED_BRACKETS_MAX:
        with suppress(msgspec.DecodeError):
            kind, text = "JSON", msgspec.json.format(text)
    parts = (UNSAFE.sub(lambda sign: sign[0] if sign[0] in "\n\t" else escape_of(sign), each) for each in pieces(text))
    return ShownValue(kind, parts, size)


def dumped_line(value: bytes, start: int) -> str:
    line = value[start : start + 16]
    letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in line)
    return f"{start:04x}  {line.hex(' '):<47}  {letters}\n"


class Notation(StrEnum):
    """How the text in a form stands for a value. A browser sends all line ends alike, so text has only one kind."""

    LF = "lf"
    CRLF = "crlf"
    BASE64 = "base64"


def editable_value(value: bytes) -> tuple[Notation, str]:
    r"""A value for a form. Text with mixed line ends is treated like binary data.

    >>> [editable_value(value)[0].value for value in (b"a\nb", b"a\r\nb", b"a\r\nb\n", b"\xff")]
    ['lf', 'crlf', 'base64', 'base64']
    """
    if (text := text_in(value)) is not None:
        if "\r" not in text:
            return Notation.LF, text
        if text.count("\r") == text.count("\n") == text.count("\r\n"):
            return Notation.CRLF, text
    return Notation.BASE64, base64.b64encode(value).decode()


def edited_value(notation: Notation, text: str) -> bytes:
    """The inverse of `editable_value`, after a browser has replaced the line ends. Raises InvalidRequest."""
    if notation is Notation.BASE64:
        return parse_bytes({"base64": text.encode().translate(None, b" \t\r\n").decode()}, "value")
    value = text.encode().replace(b"\r\n", b"\n")
    return value.replace(b"\n", b"\r\n") if notation is Notation.CRLF else value
