"""Finds with substring searches where a regular expression can start to match, so that its automaton skips ahead."""

from math import inf
from typing import NamedTuple

from ..slicing import Sliced
from .pattern_characters import Assertion, CharacterSet
from .pattern_syntax import Instruction, Operation

STARTS_MAX = 16
"""Each needs its own pass over the text."""
START_CHARACTERS_MAX = 16
SCANNED_PER_WORK = 8
"""The characters that a substring search passes."""


class MatchShape(NamedTuple):
    """Each match of a part of a pattern equals one of `exact` or starts with one of `prefixes`, apart from case.

    It has at most `width` characters.
    """

    width: float
    exact: frozenset[str] = frozenset()
    prefixes: frozenset[str] = frozenset()

    @property
    def starts(self) -> frozenset[str]:
        return self.exact | self.prefixes


_EMPTY = frozenset({""})
_SINGLE_FOLDS = {"\u0130": "i", "\u0131": "i", "\u00df": "s", "\u1e9e": "s"}
"""To `re`, the Turkish letters are cases of i. A sharp s would fold to two characters."""


def shape_of(instruction: Instruction, operands: list[MatchShape]) -> MatchShape:
    """Pops the operands of the instruction from the stack."""
    if isinstance(instruction, str):
        return MatchShape(1, exact=frozenset(instruction))
    if isinstance(instruction, CharacterSet):
        return (
            MatchShape(1, exact=frozenset(instruction.literal))
            if instruction.literal
            else MatchShape(1, prefixes=_EMPTY)
        )
    if isinstance(instruction, int):
        del operands[-instruction:]
        return MatchShape(instruction, prefixes=_EMPTY)
    if isinstance(instruction, Assertion) or instruction is Operation.EMPTY:
        return MatchShape(0, exact=_EMPTY)
    right = operands.pop()
    if instruction is Operation.LOOP:
        return MatchShape(inf if right.width else 0, prefixes=right.starts)
    if instruction is Operation.SEQUENCE:
        return _sequence(operands.pop(), right)
    left = operands.pop() if instruction is Operation.EITHER else MatchShape(0, exact=_EMPTY)
    either = MatchShape(max(left.width, right.width), left.exact | right.exact, left.prefixes | right.prefixes)
    return either if len(either.starts) <= STARTS_MAX else MatchShape(either.width, prefixes=_EMPTY)


def _sequence(left: MatchShape, right: MatchShape) -> MatchShape:
    width = left.width + right.width
    count = len(left.prefixes) + len(left.exact) * len(right.starts)
    if count > STARTS_MAX or left.width >= START_CHARACTERS_MAX:
        return MatchShape(width, prefixes=left.starts)
    exact = frozenset(head + tail for head in left.exact for tail in right.exact)
    return MatchShape(width, exact, left.prefixes | {head + tail for head in left.exact for tail in right.prefixes})


def folded(text: str) -> str:
    """Is the same for all case variants in all dialects. Only rare characters, such as ligatures, get longer."""
    if not text.isascii():
        for letter, replacement in _SINGLE_FOLDS.items():
            text = text.replace(letter, replacement)
    return text.casefold()


class StartFinder:
    """Passes over a text once for each of the strings with which a match can start."""

    def __init__(self, text: str, starts: list[str]) -> None:
        self._text = text
        self._found = dict.fromkeys(starts, -1)

    def next_from(self, offset: int) -> Sliced[int]:
        """The length of the text if there is no further start."""
        for start, previous in self._found.items():
            if previous < offset:
                found = self._text.find(start, offset)
                self._found[start] = len(self._text) if found < 0 else found
                yield 1 + (self._found[start] - offset) // SCANNED_PER_WORK
        return min(self._found.values())
