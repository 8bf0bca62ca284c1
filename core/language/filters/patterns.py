"""The regular expressions of a filter, and their limits.

A result can depend on a node's Unicode version, so only one node may decide it. Neither a query's refusal nor the
counted work depends on what is cached.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from ringhold.api.errors import Reason
from ringhold.api.limits import MIB

from ..slicing import WORK_PER_STEP, Sliced, Surcharge
from ..values.comparisons import UntestableRecord
from .pattern_automaton import SCANNED_PER_WORK, Automaton, LimitedWork, SharedWork, build_automaton
from .pattern_characters import VARIANTS_OF_ASCII
from .pattern_syntax import BadPattern, check_size, parse_program

PATTERNS_MAX = 16
CHARACTERS_MAX = 4_096
"""The limits for all patterns of a filter together, which is parsed without a pause."""

RECORD_WORK_MAX = 128 * MIB
"""The `LimitedWork` of all patterns for one record: a few seconds."""

AUTOMATA_CACHED_MAX = 2 * PATTERNS_MAX
"""Filters keep no automata, because a node caches a thousand filters (P12)."""

_CALL_WORK = 256
_PARSING_WORK = 256
"""The work of parsing one character of a pattern."""
_CLOCK_CHECK = Surcharge(0)
"""Replaces `SharedWork`, so that only elapsed time ends its slices."""

_ADVICE = (
    "replace large counts such as {500} by * or +, split the pattern across several queries, "
    "or leave the record out with a narrower prefix"
)


class PatternTooCostly(UntestableRecord):
    """A pattern needs too much work for a record."""


def too_costly() -> PatternTooCostly:
    return PatternTooCostly(Reason.FILTER_INVALID, f"$regex needs too much work for a record: {_ADVICE}")


@dataclass(frozen=True, slots=True)
class Pattern:
    """A regular expression as it was given. The other fields summarize its program, of `size` instructions."""

    text: str
    options: str
    prefix: str = field(compare=False, repr=False)
    is_prefix: bool = field(compare=False, repr=False)
    required: str = field(compare=False, repr=False)
    required_lower: str = field(compare=False, repr=False)
    size: int = field(compare=False, repr=False)

    def search(self, text: str) -> Sliced[bool]:
        """Whether a part of the text matches."""
        yield _CALL_WORK + len(text) // SCANNED_PER_WORK
        if self._lacks_literals(text):
            return False
        slot = _cache_slot(self.text, self.options)
        if slot.automaton is None:
            program = parse_program(self.text, self.options)
            yield SharedWork(_PARSING_WORK * len(self.text))
            slot.automaton = yield from build_automaton(program)
        return (yield from slot.automaton.for_length(len(text)).search(text))

    def _lacks_literals(self, text: str) -> bool:
        """Rejects most strings with a substring search, which is far quicker than the automaton."""
        if not self.required_lower or any(map(text.__contains__, VARIANTS_OF_ASCII)):
            return self.required not in text
        return self.required_lower.encode() not in text.encode(errors="surrogatepass").lower()


@dataclass(slots=True)
class _CacheSlot:
    """The cache entry of a pattern. It is filled later, because building an automaton pauses."""

    automaton: Automaton | None = None


@lru_cache(maxsize=AUTOMATA_CACHED_MAX)
def _cache_slot(_text: str, _options: str) -> _CacheSlot:
    return _CacheSlot()


def parse_pattern(text: str, options: str, others: Collection[Pattern] = ()) -> Pattern:
    """Parses a pattern. `others` are the patterns that the filter already has. Raises BadPattern."""
    if unknown := set(options) - set("imsux"):
        raise BadPattern(f"there is no option {min(unknown)!r}: use i, m, s and x")
    for other in others:
        if (other.text, other.options) == (text, options):
            return other
    if len(others) >= PATTERNS_MAX or len(text) + sum(len(each.text) for each in others) > CHARACTERS_MAX:
        raise BadPattern(f"a filter has at most {PATTERNS_MAX} patterns, with {CHARACTERS_MAX} characters together")
    program = parse_program(text, options)
    size = len(program.instructions)
    check_size(size + sum(each.size for each in others))
    return Pattern(text, options, program.prefix, program.is_prefix, program.required, program.required_lower, size)


class PatternBudget:
    """Limits all work that extends automata, even what a cache may save, for searches that block other requests."""

    def __init__(self, work_max: int) -> None:
        self._work_left = work_max

    def limited(self, steps: Sliced[bool]) -> Sliced[bool]:
        """Runs the test of a filter. Raises PatternTooCostly."""
        while self._work_left >= 0:
            try:
                work = next(steps)
            except StopIteration as end:
                return bool(end.value)
            if work is _CLOCK_CHECK:  # `within_work_limit` yields one for each WORK_PER_STEP of shared work
                self._work_left -= WORK_PER_STEP
            elif type(work) is LimitedWork:
                self._work_left -= work
            yield work
        raise too_costly()


def within_work_limit(test: Callable[[Any], Sliced[bool]], document: Any) -> Sliced[bool]:
    """Tests one record. Raises PatternTooCostly."""
    steps = test(document)
    limited_work = 0
    shared_work = 0
    while limited_work <= RECORD_WORK_MAX:
        try:
            work = next(steps)
        except StopIteration as end:
            return bool(end.value)
        if type(work) is LimitedWork:
            limited_work += work
        if type(work) is not SharedWork:
            yield work
        elif (shared_work := shared_work + work) >= WORK_PER_STEP:
            shared_work = 0
            yield _CLOCK_CHECK
    raise too_costly()
