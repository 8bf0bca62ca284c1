"""Changes the white space between the tokens of JSON, for people.

No value is parsed and written again, so digits, escapes, the order of members and repeated names stay as they are.
"""

import re
from collections.abc import Iterator

from ..slicing import Sliced
from .json_texts import BrokenJson, is_strict, is_too_deep, masked

INDENT = "  "

_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"|[][{},:]|[^][{},:" \t\r\n\ufeff]++')
_CONTAINER_START = re.compile(rb"(?:\xef\xbb\xbf)?[ \t\r\n]*+[\[{]")


def readable_json(value: bytes) -> Sliced[bytes | None]:
    """Returns an object or array that nodes can read as strict JSON (masked, see json_texts.py). Otherwise None."""
    if not _CONTAINER_START.match(value) or is_too_deep(value):
        return None
    yield len(value)
    if rb"\u0000" not in value and is_strict(value):
        return value
    try:
        return (yield from masked(value))
    except BrokenJson:
        return None


def indented(text: str) -> Iterator[str]:
    r"""The tokens of valid JSON, and the white space that puts each member and element on its own line.

    >>> "".join(indented('{"a":1.50,"a":[]}'))
    '{\n  "a": 1.50,\n  "a": []\n}'
    """
    depth = 0
    previous = ""
    for found in _TOKEN.finditer(text):
        token = found[0]
        has_opened = previous in ("{", "[")
        if token in ("}", "]"):
            depth -= 1
            if not has_opened:
                yield "\n" + INDENT * depth
        elif has_opened or previous == ",":
            yield "\n" + INDENT * depth
        elif previous == ":":
            yield " "
        if token in ("{", "["):
            depth += 1
        yield token
        previous = token


def on_one_line(text: str, space: str) -> Iterator[str]:
    """The tokens of valid JSON, with `space` after each comma and colon.

    >>> "".join(on_one_line('{ "a, b" : [1E2,NaN] }', " "))
    '{"a, b": [1E2, NaN]}'
    """
    for found in _TOKEN.finditer(text):
        token = found[0]
        yield token + space if token in (",", ":") else token
