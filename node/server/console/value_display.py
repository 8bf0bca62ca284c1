"""Converts keys and values to the text that pages show and forms edit, and back. Any bytes survive the round trip."""

import base64
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from ringhold.api.limits import KIB
from ringhold.api.views.words import ESCAPE, QUOTED, bytes_of_escape, quoted_word
from ringhold.core.language.documents.json_forms import parse_bytes
from ringhold.core.language.documents.json_layout import indented, on_one_line, readable_json
from ringhold.core.language.slicing import Sliced
from ringhold.core.text.escaping import UNSAFE, escape_of, escaped

TOKEN_WORK = 64
"""The work that one step in Python adds to a slice, in addition to the bytes that it handles."""


SUMMARY_CHARACTERS_MAX = 160
SHOWN_CHARACTERS_MAX = 64 * KIB
DUMPED_BYTES_MAX = KIB
INDENTED_CHARACTERS_MAX = 192 * KIB
"""Indenting JSON multiplies its size by its depth."""
PIECE_CHARACTERS = 2 * KIB


def joined(parts: Iterable[str]) -> Sliced[str]:
    """Join strings in slices, so that a large record does not block the event loop (P8)."""
    gathered = []
    for part in parts:
        gathered.append(part)
        yield TOKEN_WORK + len(part)
    return "".join(gathered)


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


def key_in_form(text: str) -> bytes:
    """The inverse of `key_text`. Raises UsageError."""
    if text.startswith('"') and re.fullmatch(QUOTED, text):
        return ESCAPE.sub(bytes_of_escape, text[1:-1].encode())
    return text.encode()


def summary(value: bytes) -> str:
    """The beginning of a value, for one line. Its cost does not depend on the size of the value."""
    text = value[: 4 * SUMMARY_CHARACTERS_MAX + 4].decode(errors="surrogateescape")
    return escaped(text[:SUMMARY_CHARACTERS_MAX]) + "…" * (len(text) > SUMMARY_CHARACTERS_MAX)


def text_in(value: bytes) -> str | None:
    """A value as a string. None for binary data, which includes NUL, because HTML can't carry that."""
    try:
        return None if b"\0" in value else value.decode()
    except UnicodeDecodeError:
        return None


def pieces(text: str) -> Iterator[str]:
    """A long text in parts, between which the rendering can pause."""
    return (text[start : start + PIECE_CHARACTERS] for start in range(0, len(text), PIECE_CHARACTERS))


@dataclass(frozen=True, slots=True)
class ShownValue:
    """A value for display. `kind` names its type for people. Each part is a CSS class, possibly empty, and a string."""

    kind: str
    parts: Iterable[tuple[str, str]]
    is_whole: bool


def shown_value(value: bytes, *, indents: bool = True) -> Sliced[ShownValue]:
    """Format a value: JSON is indented, text has its controls escaped, and binary data is dumped like `hexdump -C`."""
    text = text_in(value)
    if text is None:
        lines = (("", dumped_line(value, start)) for start in range(0, min(len(value), DUMPED_BYTES_MAX), 16))
        return ShownValue("binary", lines, len(value) <= DUMPED_BYTES_MAX)
    is_json = (yield from readable_json(value)) is not None
    if is_json and indents:
        return (yield from shown_json(text))
    parts = (("", safe_lines(each)) for each in pieces(text[:SHOWN_CHARACTERS_MAX]))
    return ShownValue("JSON" if is_json else "text", parts, len(text) <= SHOWN_CHARACTERS_MAX)


def shown_json(text: str) -> Sliced[ShownValue]:
    parts: list[tuple[str, str]] = []
    room = SHOWN_CHARACTERS_MAX
    for token in indented(text):
        if token == ":":  # noqa: S105 - it is no secret
            parts[-1] = ("name", parts[-1][1])  # the string before a colon is the name of a member
        for piece in pieces(token[:room]):
            parts.append((token_kind(token), safe_lines(piece)))
            yield TOKEN_WORK * (2 + len(piece))
        room -= len(token)
        if room < 0:
            break
    return ShownValue("JSON", parts, room >= 0)


def token_kind(token: str) -> str:
    """The class in the style sheet for JSON that begins like this."""
    if token[0] == '"':
        return "string"
    if token[0] in "-0123456789NI":
        return "number"
    return {"t": "constant", "f": "constant", "n": "null"}.get(token[0], "")


def safe_lines(text: str) -> str:
    return UNSAFE.sub(lambda sign: sign[0] if sign[0] in "\n\t" else escape_of(sign), text)


def dumped_line(value: bytes, start: int) -> str:
    line = value[start : start + 16]
    letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in line)
    return f"{start:04x}  {line.hex(' '):<47}  {letters}\n"


class Notation(StrEnum):
    """How the text in a form stands for a value. A browser sends all line ends alike, so text has only one kind.

    COMPACT and SPACED are JSON that the form indents, and that is stored on one line again.
    """

    LF = "lf"
    CRLF = "crlf"
    COMPACT = "compact"
    SPACED = "spaced"
    BASE64 = "base64"


SPACE_OF_JSON: Final = {Notation.COMPACT: "", Notation.SPACED: " "}
"""What follows each comma and colon."""


def editable_value(value: bytes) -> Sliced[tuple[Notation, str]]:
    r"""A value for a form. Text with mixed line ends is treated like binary data.

    JSON is indented only if `edited_value` gives back exactly its bytes.

    >>> from ringhold.core.language.slicing import finished
    >>> values = b"a\nb", b"a\r\nb", b"a\r\nb\n", b"\xff", b"[1,2]", b"[1, 2]", b"[1 ,2]"
    >>> [finished(editable_value(value))[0].value for value in values]
    ['lf', 'crlf', 'base64', 'base64', 'compact', 'spaced', 'lf']
    """
    if (text := text_in(value)) is not None:
        if as_json := (yield from editable_json(text)):
            return as_json
        if "\r" not in text:
            return Notation.LF, text
        if text.count("\r") == text.count("\n") == text.count("\r\n"):
            return Notation.CRLF, text
    return Notation.BASE64, base64.b64encode(value).decode()


def editable_json(text: str) -> Sliced[tuple[Notation, str] | None]:
    if len(text) > SHOWN_CHARACTERS_MAX or (yield from readable_json(text.encode())) is None:
        return None
    for notation, space in SPACE_OF_JSON.items():
        if text == (yield from joined(on_one_line(text, space))):
            lines = yield from joined(indented(text))
            return (notation, lines) if len(lines) <= INDENTED_CHARACTERS_MAX else None
    return None


def typed_value(notation: Notation, text: str) -> bytes:
    """The content of the form, after a browser has replaced the line ends. Raises InvalidRequest."""
    if notation is Notation.BASE64:
        return parse_bytes({"base64": text.encode().translate(None, b" \t\r\n").decode()}, "value")
    value = text.encode().replace(b"\r\n", b"\n")
    return value.replace(b"\n", b"\r\n") if notation is Notation.CRLF else value


def edited_value(notation: Notation, typed: bytes) -> Sliced[bytes]:
    """The bytes to store for the result of `typed_value`. It inverts `editable_value`; only JSON is reformatted."""
    if notation not in SPACE_OF_JSON or (yield from readable_json(typed)) is None:
        return typed
    line = yield from joined(on_one_line(typed.decode(), SPACE_OF_JSON[notation]))
    return line.encode()
