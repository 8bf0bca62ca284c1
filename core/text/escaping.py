"""Escapes the characters by which stored data could control a terminal or reorder a line. See docs/reference/cli.md."""

import re
import unicodedata

UNSAFE = re.compile(
    r"[\x00-\x1f\x7f-\x9f"  # C0 controls, DEL and C1 controls
    r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # the property Bidi_Control (Unicode Standard Annex 9)
    r"\u2028\u2029"  # separators of lines and paragraphs
    r"\ud800-\udfff]"  # bytes that are not UTF-8, after decoding with `surrogateescape`
)
SHORT_ESCAPES = {"\t": r"\t", "\n": r"\n", "\r": r"\r"}
UNDECODED_BYTES = range(0xDC80, 0xDD00)


def escaped(text: str | bytes) -> str:
    r"""Text for one line. `\xNN` stands for a byte, `\uNNNN` for a character. Backslashes are not changed.

    >>> print(escaped(b"\x1b[2J\t\xff"), escaped("Köln\x9b\u202e"))
    \x1b[2J\t\xff Köln\u009b\u202e
    """
    return UNSAFE.sub(escape_of, text if isinstance(text, str) else text.decode(errors="surrogateescape"))


def escape_of(match: re.Match[str]) -> str:
    code = ord(match[0])
    if code < 0x80 or code in UNDECODED_BYTES:
        return SHORT_ESCAPES.get(match[0]) or f"\\x{code & 0xFF:02x}"
    return json_escape_of(match)


def invisible_note(text: str) -> str:
    r"""The end of a message that names the first invisible character of a refused text. Empty if there is none.

    >>> invisible_note("a =\xa01"), invisible_note("a =\t1")
    (' (it has the invisible character U+00A0 NO-BREAK SPACE)', '')
    """
    for character in text:
        if not character.isprintable() and character not in "\t\n":
            name = f"U+{ord(character):04X} {unicodedata.name(character, '')}"
            return f" (it has the invisible character {name.strip()})"
    return ""


def toml_problem(error: Exception) -> str:
    """The message of tomllib, which points at or before a character that may look like a space, or like nothing."""
    rest = getattr(error, "doc", "")[getattr(error, "pos", 0) :]
    return f"{error}{invisible_note(rest.partition('\n')[0])}"


def escaped_json(document: str) -> str:
    r"""JSON of one line with the same meaning. An encoder escapes only the C0 controls.

    >>> print(escaped_json('"\x7f\u202e"'))
    "\u007f\u202e"
    """
    return UNSAFE.sub(json_escape_of, document)


def json_escape_of(match: re.Match[str]) -> str:
    return f"\\u{ord(match[0]):04x}"
