r"""Writes a compiled pattern into a filter, so that it selects the strings that `re` finds.

Python and PCRE read most patterns alike. Any other, such as one with `\w`, starts with the marker of its dialect.
"""

import json
import re
from enum import Enum, auto
from functools import lru_cache
from typing import Any

from .pattern_characters import VARIANTS_OF_ASCII, Assertion, Dialect
from .pattern_syntax import BadPattern, parse_program

MISJUDGED_TEXT = r"(?#misjudged)\A\b\B"
"""Matches nothing, until `without_dialects` replaces it by `_UNUSUAL_TEXT`. Page tokens of collections cover it."""

_UNUSUAL_TEXT = r"[^\t\n\r -~]|\n\z|\A\z"
r"""Python has other classes and cases beyond ASCII, and another `\Z` and `^` at a last line feed.

The empty string stays, because the page tokens of 0.12.0 cover this text.
"""

_OPTIONS = {"i": re.IGNORECASE, "l": re.LOCALE, "m": re.MULTILINE, "s": re.DOTALL, "u": re.UNICODE, "x": re.VERBOSE}
_UNLIKE_ESCAPES = frozenset(rf"\{each}" for each in "wWdDsSbBZ")
_FOLDED_TO_ASCII = re.compile(rf"[{VARIANTS_OF_ASCII}]|-\\?[^\x00-\u012f]|\\[uU]")
_UNLIKE_LAYOUT = re.compile(r"[\x85\u200e\u200f\u2028\u2029]|#.*\\\n|\(\?#[^)]*\\\)")
"""Layout that differs: Python's verbose mode keeps these spaces, and its comments continue after a backslash."""
_MARKED = re.compile(
    r'("\$regularExpression":\{"options":"[a-z]*","pattern":")'
    f"(?:{re.escape(Dialect.PYTHON.value)}|{re.escape(Dialect.PYTHON_ASCII.value)})"
)


class DialectDifference(Enum):
    """The strings for which a pattern may have different results in Python and in PCRE."""

    NONE = auto()
    UNUSUAL_TEXTS = auto()
    ANY_TEXT = auto()


@lru_cache(maxsize=256)
def difference_from_pcre(text: str, options: str) -> DialectDifference:
    try:
        program = parse_program(text, options)
    except BadPattern:  # if Python's dialect has the same problem, parsing the filter reports it
        return DialectDifference.ANY_TEXT
    if "[:" in program.escapes or _UNLIKE_LAYOUT.search(text):
        return DialectDifference.ANY_TEXT
    if program.is_caseless:
        return DialectDifference.ANY_TEXT if _FOLDED_TO_ASCII.search(text) else DialectDifference.UNUSUAL_TEXTS
    if Assertion.LINE_START in program.instructions or program.escapes & _UNLIKE_ESCAPES:
        return DialectDifference.UNUSUAL_TEXTS
    return DialectDifference.NONE


def pattern_with_dialect(compiled: Any) -> dict[str, str]:
    r"""Returns `written_pattern` with the dialect marker that it needs. Patterns of PyMongo or of bytes stay PCRE.

    >>> pattern_with_dialect(re.compile(r"\w"))
    {'pattern': '(?#python)\\w', 'options': ''}
    """
    written = written_pattern(compiled)
    is_python = isinstance(compiled, re.Pattern) and isinstance(compiled.pattern, str)
    if is_python and difference_from_pcre(written["pattern"], written["options"]) is not DialectDifference.NONE:
        dialect = Dialect.PYTHON_ASCII if compiled.flags & re.ASCII else Dialect.PYTHON
        written["pattern"] = dialect.value + written["pattern"]
    return written


def without_dialects(canonical_filter: str) -> str:
    """The filter with its compiled patterns read as PCRE. Page tokens cover this form, so it can't change."""
    unmarked = _MARKED.sub(r"\1", canonical_filter)
    return unmarked.replace(f'"$regex":{json.dumps(MISJUDGED_TEXT)}', f'"$regex":{json.dumps(_UNUSUAL_TEXT)}')


def is_compiled(value: object) -> bool:
    """Whether it is a pattern of `re`, or of PyMongo, which need not be installed."""
    return isinstance(value, re.Pattern) or (type(value).__module__, type(value).__name__) == ("bson.regex", "Regex")


def written_pattern(compiled: Any) -> dict[str, str]:
    """What PyMongo sends for a compiled pattern. Raises ValueError for bytes that are not UTF-8.

    >>> written_pattern(re.compile("^a", re.IGNORECASE))
    {'pattern': '^a', 'options': 'i'}
    """
    text = compiled.pattern if isinstance(compiled.pattern, str) else compiled.pattern.decode()
    options = "".join(letter for letter, flag in _OPTIONS.items() if compiled.flags & flag)
    return {"pattern": text, "options": options.replace("u", "")}  # MongoDB ignores it
