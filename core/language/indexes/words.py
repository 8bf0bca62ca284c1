"""Splits a string into the words that `$words` and `:words` compare. See docs/reference/query-language.md.

A *run* is a sequence of letters, digits and marks, or one ideograph. A *word* is a run that is folded as for
`:caseless`, without any marks at its start. Runs are found before they are folded, because folding turns some symbols
into letters: "Acme™" has the word "acme". Words are stored, so they are the same in every version of Python (P15).
"""

import re
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from ..slicing import Surcharge
from .caseless import character_class, folded

RUN_CHARACTERS_MAX = 1_024
"""A longer run is no word. Folding never gives fewer characters, and a search for a longer word is refused."""

ENTRY_BYTES_MAX = 32
"""An index keeps only this much of a word. That can't make a search wrong, because it tests each record it finds."""

_PIECE_CHARACTERS = 1_024
_ASCII_WORK = 4
_FOLDED_WORK = 48
"""The work (slicing.py) of one character. Most of it is folding."""


class _Patterns(NamedTuple):
    run: re.Pattern[str]
    rest_of_run: re.Pattern[str]
    word: re.Pattern[str]


_ASCII = _Patterns(re.compile("[0-9A-Za-z]+"), re.compile("[0-9A-Za-z]*"), re.compile("[0-9a-z]+"))


def words_of(text: str) -> list[str]:
    """The words of a short string, in their order.

    >>> words_of("Straße: user_id=42, isn't 北京")
    ['strasse', 'user', 'id', '42', 'isn', 't', '北', '京']
    """
    return [word for words, _ in words_in_pieces(text) for word in words]


def words_in_pieces(text: str) -> Iterator[tuple[list[str], Surcharge]]:
    """The words of one piece of a string after another, each with its work, so that the caller can pause."""
    patterns = _ASCII if text.isascii() else _unicode_patterns()
    start = 0
    is_in_long_run = False
    while start < len(text):
        cut = start if is_in_long_run else start + _PIECE_CHARACTERS
        rest = patterns.rest_of_run.match(text, cut, cut + RUN_CHARACTERS_MAX + 1)
        assert rest is not None, "it may be empty"
        piece = "" if is_in_long_run else text[start : rest.end()]
        start, is_in_long_run = rest.end(), len(rest[0]) > RUN_CHARACTERS_MAX
        found, work = (_ASCII, _ASCII_WORK) if piece.isascii() else (patterns, _FOLDED_WORK)
        runs = folded(" ".join([run for run in found.run.findall(piece) if len(run) <= RUN_CHARACTERS_MAX]))
        yield found.word.findall(runs), Surcharge(work * max(len(piece), len(runs)) + _ASCII_WORK * len(rest[0]))


def has_long_run(text: str) -> bool:
    """Whether a short string has a run that is too long to be a word, or becomes so by folding."""
    runs = (_ASCII if text.isascii() else _unicode_patterns()).run.findall(text)
    return any(len(run) > RUN_CHARACTERS_MAX for run in (*runs, *words_of(text)))


def word_value(word: str) -> bytes:
    """The index value of a word, which ends with a whole character.

    >>> word_value("a" + "я" * 40).decode()
    'aяяяяяяяяяяяяяяя'
    """
    value = word.encode()
    return value if len(value) <= ENTRY_BYTES_MAX else value[:ENTRY_BYTES_MAX].decode(errors="ignore").encode()


@cache
def _unicode_patterns() -> _Patterns:
    from .word_characters import IDEOGRAPHS, LETTERS_AND_DIGITS, MARKS  # most programs never need them

    ideograph, first = character_class(IDEOGRAPHS), character_class(LETTERS_AND_DIGITS)
    any_part = character_class(LETTERS_AND_DIGITS + MARKS)
    return _Patterns(*map(re.compile, (f"{any_part}+|{ideograph}", f"{any_part}*", f"{first}{any_part}*|{ideograph}")))
