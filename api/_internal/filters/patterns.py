"""Regular expressions, which RE2 matches in a time of at most the size of its program times that of the text.

One call of RE2 can't pause (P8). So a long text is searched in pieces, and refused if a match could be longer than a
piece may be. Results depend on the version of RE2 and its tables of Unicode, so only one node may decide each of them.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from ...errors import InvalidRequest, Reason
from ...limits import KIB, MIB
from ..slicing import WORK_PER_SLICE, Sliced
from .pattern_syntax import BadPattern, Translated, translated

PATTERNS_MAX = 16
CHARACTERS_MAX = 4_096
INSTRUCTIONS_MAX = 8_192
EFFORT_MAX = 4_096
"""These four are for all patterns of a filter together, which is parsed without a pause."""

CALL_WORK = 256
CALL_WORK_MAX = 2 * MIB
PIECE_WORK = 8 * WORK_PER_SLICE
"""A call costs `CALL_WORK`, and at worst 1 for each instruction and byte. Most need a hundredth of that."""

PROGRAM_BYTES_MAX = 512 * KIB
"""A program with the states that RE2 remembers for it."""
PROGRAMS_CACHED_MAX = 2 * PATTERNS_MAX
"""Filters keep no programs, because a node caches a thousand filters (P12)."""

_CHARACTER_BYTES_MAX = 4
_OPTIONS = {"i": re.IGNORECASE, "l": re.LOCALE, "m": re.MULTILINE, "s": re.DOTALL, "u": re.UNICODE, "x": re.VERBOSE}


class TextTooLong(InvalidRequest):
    """Testing a record has failed, so a filter has no result for it."""


@dataclass(frozen=True, slots=True)
class Pattern:
    """`text` and `options` are as they were given. `size` is the number of instructions."""

    text: str
    options: str
    form: Translated = field(compare=False, repr=False)
    size: int = field(compare=False, repr=False)

    def search(self, text: str) -> Sliced[bool]:
        """Whether a part of the text matches. Raises TextTooLong."""
        encoded = text.encode(errors="surrogatepass")  # to RE2, a lone surrogate is a character like others
        overlap = int(min(self.form.width * _CHARACTER_BYTES_MAX, len(encoded)))
        stride = max(1, overlap, PIECE_WORK // self.size)
        if self.size * min(stride + overlap, len(encoded)) > CALL_WORK_MAX:
            raise self._too_long(len(encoded))
        for start in range(0, max(1, len(encoded) - overlap), stride):
            end = min(start + stride + overlap, len(encoded))
            yield CALL_WORK + self.size * (end - start)
            # Anchors and `\b` see the text around the piece.
            if found := _program(self.form.source).search(encoded, start, end):
                # To PCRE no line begins after a last line feed, so that is like any other space.
                is_after_last_line = encoded.endswith(b"\n") and found.start() == len(encoded)
                return not is_after_last_line or _holds_between(self.form, b" ", b"")
        return False

    def _too_long(self, text_bytes: int) -> TextTooLong:
        return TextTooLong(
            Reason.FILTER_INVALID,
            f"$regex {self.text[:40]!a} can search at most {CALL_WORK_MAX // self.size} bytes in bounded time, and a "
            f"record has a text of {text_bytes}: replace * and + by small counts such as {{0,20}}, or leave them out",
        )


def parse_pattern(text: str, options: str, others: Collection[Pattern] = ()) -> Pattern:
    """`others` are those that the filter has already. Raises BadPattern."""
    if unknown := set(options) - set("imsux"):
        raise BadPattern(f"there is no option {min(unknown)!a}: use i, m, s and x")
    for other in others:
        if (other.text, other.options) == (text, options):
            return other
    if len(others) >= PATTERNS_MAX or len(text) + sum(len(each.text) for each in others) > CHARACTERS_MAX:
        raise BadPattern(f"a filter has at most {PATTERNS_MAX} patterns, with {CHARACTERS_MAX} characters together")
    form = translated(text, options)
    if form.effort + sum(each.form.effort for each in others) > EFFORT_MAX:
        raise _too_large()
    size = 1 if form.is_prefix else _program(form.source).programsize
    if size + sum(each.size for each in others) > INSTRUCTIONS_MAX:
        raise _too_large()
    if r"\B" in form.escapes and _holds_between(form, b" ", b" ") and not _holds_between(form, b"a", b" "):
        raise BadPattern(r"\B alone would also hold between the bytes of one character: put a character beside it")
    return Pattern(text, options, form, size)


def _holds_between(form: Translated, before: bytes, after: bytes) -> bool:
    """Whether it has a match without characters there."""
    return bool(_program(form.source).search(before + after, len(before), len(before)))


@lru_cache(maxsize=PROGRAMS_CACHED_MAX)
def _program(source: str) -> Any:
    import re2  # a program without patterns starts faster

    options = re2.Options()
    options.log_errors = False
    options.max_mem = PROGRAM_BYTES_MAX
    try:
        return re2.compile(source.encode(), options)
    except UnicodeEncodeError:
        raise BadPattern("it has a lone surrogate") from None
    except re2.error as error:
        problem = error.args[0].decode(errors="replace")
        raise (_too_large() if "too large" in problem else BadPattern(ascii(problem[:80])[1:-1])) from None
    finally:
        re2.purge()  # its own cache would keep 128 programs


def _too_large() -> BadPattern:
    return BadPattern(r"the patterns of the filter are too large: use smaller counts, and fewer classes such as \pL")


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
