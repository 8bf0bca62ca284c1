"""The parts of a regular expression that test one character, or the place between two."""

import string
import unicodedata
from collections.abc import Callable
from enum import Enum, auto
from functools import cache, lru_cache
from typing import NamedTuple, TypeAlias

CharacterTest: TypeAlias = Callable[[str], object]

START = "start"
END = "end"
FINAL_NEWLINE = "final newline"
"""A search reads these three symbols besides characters, so that an assertion depends only on its two neighbours."""

_ASCII_WORD = frozenset(string.ascii_letters + string.digits + "_")
_GRAPHIC = string.ascii_letters + string.digits + string.punctuation
POSIX_CLASSES = {
    "alnum": frozenset(string.ascii_letters + string.digits),
    "alpha": frozenset(string.ascii_letters),
    "ascii": frozenset(map(chr, range(128))),
    "blank": frozenset(" \t"),
    "cntrl": frozenset(map(chr, [*range(32), 127])),
    "digit": frozenset(string.digits),
    "graph": frozenset(_GRAPHIC),
    "lower": frozenset(string.ascii_lowercase),
    "print": frozenset(_GRAPHIC + " "),
    "punct": frozenset(string.punctuation),
    "space": frozenset(string.whitespace),
    "upper": frozenset(string.ascii_uppercase),
    "word": _ASCII_WORD,
    "xdigit": frozenset(string.hexdigits),
}
_SUBCATEGORIES = {"C": "cfos", "L": "lmotu", "M": "cen", "N": "dlo", "P": "cdefios", "S": "ckmo", "Z": "lps"}
_CATEGORIES = [major + minor for major, minors in _SUBCATEGORIES.items() for minor in minors]
_CASED_LETTERS = {"Lu", "Ll", "Lt"}
"""If case is ignored, each of these stands for all three, as in PCRE2 since 10.45."""
_IRREGULAR_CASES = (range(0x2200), range(0xFB00, 0xFB07))
"""Elsewhere, a letter has only the variants that `lower` and `upper` give."""
_PYTHON_I = "iI\u0130\u0131"
VARIANTS_OF_ASCII = "\u0130\u0131\u017f\u212a"
"""The other characters that can match an ASCII letter if case is ignored."""


class Dialect(Enum):
    """A regex dialect. A pattern selects one by starting with its value, which has the form of a comment."""

    PYTHON = "(?#python)"
    PYTHON_ASCII = "(?#python-ascii)"
    PCRE = ""


class CharacterSet(NamedTuple):
    """A character class. `ranges` include both ends. Each of `classes` is a test, and whether it is negated.

    Ignoring case widens only the ranges.
    """

    ranges: tuple[tuple[str, str], ...] = ()
    classes: tuple[tuple[CharacterTest, bool], ...] = ()
    is_negated: bool = False
    is_caseless: bool = False

    @property
    def literal(self) -> str:
        """The only member apart from its case variants, or empty if there are others."""
        if self.classes or self.is_negated or len(self.ranges) != 1:
            return ""
        low, high = self.ranges[0]
        return low if low == high else ""

    def contains(self, character: str, dialect: Dialect) -> bool:
        variants = case_variants(character, dialect) if self.is_caseless else character
        if any(low <= each <= high for low, high in self.ranges for each in variants):
            return not self.is_negated
        is_in_class = any(bool(test(character)) != is_negated for test, is_negated in self.classes)
        return is_in_class != self.is_negated


class Assertion(Enum):
    TEXT_START = auto()
    TEXT_END = auto()
    LAST_LINE_END = auto()
    LINE_START = auto()
    LINE_END = auto()
    WORD_BOUNDARY = auto()
    NO_WORD_BOUNDARY = auto()

    def holds(self, before: str, after: str, dialect: Dialect) -> bool:
        """Whether the assertion holds between two symbols, which are given as results of `kind_of`."""
        if self is Assertion.TEXT_START:
            return before == START
        if self is Assertion.TEXT_END:
            return after == END
        if self is Assertion.LAST_LINE_END:
            return after in (END, FINAL_NEWLINE)
        if self is Assertion.LINE_START:
            return before in (START, "\n") or (before == FINAL_NEWLINE and dialect is not Dialect.PCRE)
        if self is Assertion.LINE_END:
            return after in (END, FINAL_NEWLINE, "\n")
        is_boundary = (before == "a") != (after == "a")
        return is_boundary == (self is Assertion.WORD_BOUNDARY)


def kind_of(symbol: str, dialect: Dialect) -> str:
    """One representative for all symbols that assertions can't tell apart."""
    if symbol in ("\n", FINAL_NEWLINE, END):
        return symbol
    return "a" if shorthand_test("w", dialect)(symbol) else " "


def _is_unicode_word(character: str) -> bool:
    return character.isalnum() or character == "_"


_UNICODE_SHORTHANDS: dict[str, CharacterTest] = {"d": str.isdecimal, "s": str.isspace, "w": _is_unicode_word}
_ASCII_SHORTHANDS = {name[0]: POSIX_CLASSES[name].__contains__ for name in ("digit", "space", "word")}


def shorthand_test(letter: str, dialect: Dialect) -> CharacterTest:
    r"""The test for `\d`, `\s` or `\w`."""
    return _UNICODE_SHORTHANDS[letter] if dialect is Dialect.PYTHON else _ASCII_SHORTHANDS[letter]


@lru_cache(maxsize=256)
def property_test(name: str, *, is_caseless: bool) -> CharacterTest | None:
    """The test for a Unicode category such as Lu, or a script such as Greek. None if there is no such name."""
    if name == "Any":
        return bool
    if categories := {each for each in _CATEGORIES if name in (each, each[0])}:
        categories = _CASED_LETTERS if is_caseless and name in _CASED_LETTERS else categories
        return lambda character: unicodedata.category(character) in categories
    if not (name.isascii() and name.isidentifier()):
        return None
    import regex  # only for its table of scripts, which the standard library lacks

    try:
        test: CharacterTest = regex.compile(rf"\p{{Script={name}}}").match
    except regex.error:
        return None
    return test


@lru_cache(maxsize=256)
def case_variants(character: str, dialect: Dialect) -> str:
    """The characters that match this one if case is ignored, including itself."""
    if dialect is Dialect.PYTHON_ASCII:
        return character + character.swapcase() if character.isascii() else character
    if dialect is Dialect.PYTHON and character in _PYTHON_I:
        return _PYTHON_I
    folded = character.casefold()
    candidates = {character, folded, folded.upper(), folded.lower(), *_irregular_cases().get(folded, "")}
    return "".join(each for each in candidates if len(each) == 1 and each.casefold() == folded)


@cache
def _irregular_cases() -> dict[str, str]:
    by_folded: dict[str, str] = {}
    for codes in _IRREGULAR_CASES:
        for character in map(chr, codes):
            if (folded := character.casefold()) != character:
                by_folded[folded] = by_folded.get(folded, "") + character
    return by_folded
