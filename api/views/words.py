"""Splits a line of the shell or of a transaction into words. Quotes work as in redis-cli. See docs/reference/cli.md."""

import os
import re
import string

from ...core.text.escaping import escaped
from .errors import UsageError

QUOTED = r"""(?:"(?:[^"\\]|\\.)*+"|\$'(?:[^'\\]|\\.)*+'|'[^']*+')"""
"""`$'…'` is how error messages quote a key for bash. It has the same escapes as `"…"`."""

WORD = re.compile(
    rf"""\s*+(?:(?P<name>(?:[^\s"'=]++=)*+)(?:(?P<quoted>{QUOTED})|(?P<open>\$?["'].*))|(?P<bare>\S+))""", re.ASCII
)
"""A quote has a meaning only at the start of a word or after `NAME=`, so that JSON without spaces needs none."""

ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|u(?![dD][89a-fA-F])[0-9a-fA-F]{4}|.)")
ESCAPED_BYTES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"\\": b"\\", b'"': b'"', b"'": b"'"}


def split_words(line: str) -> list[str]:
    r"""The words of a line, in the form of command-line arguments. Raises CommandFailed.

    >>> split_words(r'''set 'a key' {"a":1} --index city="New\x20York"''')
    ['set', 'a key', '{"a":1}', '--index', 'city=New York']
    """
    words, at = [], 0
    while match := WORD.match(line, at):
        at = match.end()
        if match["open"]:
            raise UsageError("a quote is not closed")
        if line[at : at + 1].strip():
            raise UsageError("a closing quote must be followed by a space; put JSON that has spaces into single quotes")
        words.append(match["bare"] or match["name"] + unquoted(match["quoted"]))
    return words


def split_last_word(line: str) -> tuple[str, str]:
    """The text before the word that is being typed, and the start of that word. Raises CommandFailed.

    >>> split_last_word('get "a k'), split_last_word("get ")
    (('get ', 'a k'), ('get ', ''))
    """
    last = [None, *WORD.finditer(line)][-1]
    if last is None or last.end() < len(line):
        return line, ""
    closing_quote = last["open"].removeprefix("$")[0] if last["open"] else ""
    typed = last[0].lstrip(string.whitespace)
    return line.removesuffix(typed), split_words(typed + closing_quote)[0]


def unquoted(text: str) -> str:
    """The content of a string that matches QUOTED. Raises CommandFailed."""
    if text.startswith("'"):
        return text[1:-1]
    return os.fsdecode(ESCAPE.sub(bytes_of_escape, os.fsencode(text.removeprefix("$")[1:-1])))


def bytes_of_escape(match: re.Match[bytes]) -> bytes:
    code = match[1]
    if len(code) > 1:
        number = int(code[1:], 16)
        return bytes([number]) if code.startswith(b"x") else chr(number).encode()
    if code not in ESCAPED_BYTES:
        raise UsageError(f"{escaped(match[0])} is not an escape; write \\\\ for a backslash")
    return ESCAPED_BYTES[code]


def quoted_word(word: bytes) -> str:
    r"""How to type a word. It has quotes only if it needs them.

    >>> print(quoted_word(b"user:7"), quoted_word(b'a "key"\xff'))
    user:7 "a \"key\"\xff"
    """
    if re.fullmatch(rb"""[^\s"']+""", word) and escaped(word).encode() == word:
        return word.decode()
    return '"' + escaped(word.replace(b"\\", b"\\\\").replace(b'"', b'\\"')) + '"'
