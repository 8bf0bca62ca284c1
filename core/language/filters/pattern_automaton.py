"""Searches a string for a regular expression in linear time, and can pause after any character (P8).

Each character test and assertion of the pattern is a position of a Glushkov automaton, and a set of positions is the
bits of an integer. The sets that a search reaches are cached as DFA states, so most characters cost one lookup.
Substring searches for the *starts*, the strings with which a match can begin, let the automaton skip ahead.
A *symbol* is a character, END or FINAL_NEWLINE. Its *kind* is what assertions see of it (pattern_characters.py).
"""

from bisect import insort
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import product
from math import inf
from typing import Any, NamedTuple, TypeAlias

from ringhold.api.limits import MIB

from ..slicing import WORK_PER_STEP, Sliced
from .pattern_characters import END, FINAL_NEWLINE, START, Assertion, CharacterSet, case_variants, kind_of
from .pattern_syntax import Instruction, Operation, PatternProgram

STARTS_MAX = 16
"""The starts of a pattern. Each needs its own pass over the text."""
START_CHARACTERS_MAX = 16
SCANNED_PER_WORK = 8
"""The characters that a substring search passes for one unit of work."""


CACHE_BYTES_MAX = 2 * MIB
"""The approximate size of one DFA, at which it is discarded. A lower value slows down long lists of words."""
_STATE_BYTES = 320
_SYMBOL_BYTES = 128
_TRANSITION_BYTES = 96

UNLIMITED_SEARCH_MAX = 2 * MIB
_WIDTHS_PER_PIECE = 8
"""A search has no work limit up to this product of the automaton's size and the text's length, which counts as at most
_WIDTHS_PER_PIECE longest matches. Version 0.4.0 accepted searches by this rule, with larger sizes, so it can't tighten.
"""

_SHIFT_MAX = 16
"""Limits the distance and the number of the edges into which a link is split."""

CHARACTER_WORK = 2
_CHUNK_CHARACTERS = WORK_PER_STEP // CHARACTER_WORK
_SKIP_CHARACTERS_MIN = 32
"""The automaton reads this many characters in about the time that an attempt to skip takes."""
_INSTRUCTION_WORK = 384
_TRANSITION_WORK = 256
_SET_WORK = 256
_SET_ITEM_WORK = 48
_LINK_WORK = 8
_POSITIONS_PER_WORK = 128
"""Operations on a set of positions get slower with its length."""

_State: TypeAlias = dict[str, Any]
"""The next state for each symbol seen so far. `_IDENTITY` has the matched positions and the kind of the last symbol."""
_IDENTITY = ""
_FOUND: _State = {}  # the two final states, and the only empty ones: `while state` stops at them
_NOT_FOUND: _State = {}


class MatchShape(NamedTuple):
    """A subpattern matches up to `width` characters: one of `exact`, or one of `prefixes` and more, ignoring case."""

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
    """Computes the shape of an instruction, and pops the shapes of its operands from the stack."""
    if isinstance(instruction, str):
        return MatchShape(1, exact=frozenset(instruction))
    if isinstance(instruction, CharacterSet):
        return (
            MatchShape(1, exact=frozenset(instruction.literal))
            if instruction.literal
            else MatchShape(1, prefixes=_EMPTY)
        )
    if isinstance(instruction, int):  # x{0,n}, whose n copies of x are on the stack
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
    """Folds case alike for all dialects. Only rare characters, such as ligatures, get longer."""
    if not text.isascii():
        for letter, replacement in _SINGLE_FOLDS.items():
            text = text.replace(letter, replacement)
    return text.casefold()


class StartFinder:
    """Passes over a string once for each of the prefixes with which a match can start."""

    def __init__(self, text: str, starts: list[str]) -> None:
        self._text = text
        self._found = dict.fromkeys(starts, -1)

    def next_from(self, offset: int) -> Sliced[int]:
        """The offset of the next start, or the length of the text if there is none."""
        for start, previous in self._found.items():
            if previous < offset:
                found = self._text.find(start, offset)
                self._found[start] = len(self._text) if found < 0 else found
                yield 1 + (self._found[start] - offset) // SCANNED_PER_WORK
        return min(self._found.values())


class SharedWork(int):
    """Work that extends a shared automaton. It depends on earlier searches, so nothing may count it."""


class LimitedWork(int):
    """Work that extends the private automaton of a search that may be too costly."""


class _Fragment(NamedTuple):
    """A part of a pattern: the positions at which its matches can start and end."""

    first: int
    last: int
    is_optional: bool


class _Positions:
    """The nondeterministic automaton. It doesn't change once all instructions are added.

    `literals`, `sets` and `assertions` map each test to its positions. `fragments` is the operand stack of the postfix
    program, and ends with one fragment for the whole pattern. An *edge* says which position can follow another.
    """

    def __init__(self, program: PatternProgram) -> None:
        self.dialect = program.dialect
        self.is_caseless = program.is_caseless
        self.count = 0
        self.caseless_literals: dict[str, int] = defaultdict(int)
        self.literals: dict[str, int] = defaultdict(int)
        self.sets: dict[CharacterSet, int] = defaultdict(int)
        self.assertions: dict[Assertion, int] = defaultdict(int)
        self.fragments: list[_Fragment] = []
        self._shifts: dict[int, int] = defaultdict(int)
        """The sources of short edges, by their distance. One shift follows an edge in all copies of a repetition."""
        self._links: list[tuple[int, int, int]] = []
        """All other edges, as (offset, sources, targets). The offset keeps the integers short."""
        self._runs: list[tuple[int, int]] = []
        """(offset, positions) for each repetition such as `.{0,40}`."""
        self._chains: list[tuple[int, int, int, int]] = []
        """The edges between assertions, as (lowest target, offset, sources, targets), in ascending order."""

    def add(self, instruction: Instruction) -> None:
        if isinstance(instruction, Operation):
            fragment = self._combined(instruction)
        elif isinstance(instruction, int):
            fragment = self._run(instruction)
        else:
            position = 1 << self.count
            self.count += 1
            if isinstance(instruction, str):
                self.literals[instruction] |= position
            elif isinstance(instruction, Assertion):
                self.assertions[instruction] |= position
            elif instruction.is_caseless and instruction.literal:
                self.caseless_literals[instruction.literal] |= position
            else:
                self.sets[instruction] |= position
            fragment = _Fragment(position, position, is_optional=False)
        self.fragments.append(fragment)

    def _combined(self, operation: Operation) -> _Fragment:
        if operation is Operation.EMPTY:
            return _Fragment(0, 0, is_optional=True)
        right = self.fragments.pop()
        if operation is Operation.OPTIONAL:
            return _Fragment(right.first, right.last, is_optional=True)
        if operation is Operation.LOOP:
            self._link(right.last, right.first)
            return right
        left = self.fragments.pop()
        if operation is Operation.EITHER:
            return _Fragment(left.first | right.first, left.last | right.last, left.is_optional or right.is_optional)
        self._link(left.last, right.first)
        first = left.first | right.first if left.is_optional else left.first
        last = left.last | right.last if right.is_optional else right.last
        return _Fragment(first, last, left.is_optional and right.is_optional)

    def _run(self, length: int) -> _Fragment:
        del self.fragments[-length:]
        offset = self.count - length
        positions = (1 << length) - 1
        self._shifts[1] |= (positions >> 1) << offset  # each copy leads to the next
        self._runs.append((offset, positions))
        return _Fragment(1 << offset, positions << offset, is_optional=True)

    def _link(self, sources: int, targets: int) -> None:
        if not sources or not targets:
            return
        offset = _lowest(sources | targets)
        link = offset, sources >> offset, targets >> offset
        is_short = (sources | targets).bit_length() - offset <= _SHIFT_MAX
        if is_short and sources.bit_count() * targets.bit_count() <= _SHIFT_MAX:
            for source, target in product(_members(sources), _members(targets)):
                self._shifts[target - source] |= 1 << source
        elif self._links[-1:] != [link]:  # nested loops repeat a link
            self._links.append(link)
        assertions = sum(self.assertions.values())
        if sources & assertions and targets & assertions:
            insort(self._chains, (_lowest(targets), *link))

    def chained(self, passed: int, holding: int) -> int:
        """Adds the assertions that hold after those passed. A step for each would take quadratic time."""
        for _, offset, sources, targets in self._chains:
            if (passed >> offset) & sources:
                passed |= (targets << offset) & holding
        return passed

    def following(self, matched: int) -> int:
        reached = 0
        for distance, sources in self._shifts.items():
            reached |= (matched & sources) << distance if distance > 0 else (matched & sources) >> -distance
        for offset, sources, targets in self._links:
            if (matched >> offset) & sources:
                reached |= targets << offset
        return reached

    def pruned(self, matched: int) -> int:
        """Keeps the earliest position of each run, which allows all that later ones do: 40 states instead of 2**40."""
        for offset, positions in self._runs:
            within = (matched >> offset) & positions
            matched ^= (within & (within - 1)) << offset  # clears all bits but the lowest
        return matched

    def size(self) -> int:
        """The longest loop that one character can cause, apart from the few shifts."""
        return max(len(self._links), len(self._runs), len(self._chains), len(self.sets))

    def step_work(self) -> int:
        operations = 1 + len(self._shifts) + len(self._links) + len(self._chains) + 2 * len(self._runs)
        return _TRANSITION_WORK + operations * (_LINK_WORK + self.count // _POSITIONS_PER_WORK)


def build_automaton(program: PatternProgram) -> Sliced["Automaton"]:
    positions = _Positions(program)
    shapes: list[MatchShape] = []
    for instruction in program.instructions:
        positions.add(instruction)
        shapes.append(shape_of(instruction, shapes))
        hashing_work = _set_work(instruction) // 8 if isinstance(instruction, CharacterSet) else 0
        yield SharedWork(_INSTRUCTION_WORK + hashing_work)
    return Automaton(positions=positions, shape=shapes.pop(), work_type=SharedWork)


class Automaton:
    """A lazily built DFA. Paused searches and threads can share it: a state stays valid after the cache drops it."""

    def __init__(self, *, positions: _Positions, shape: MatchShape, work_type: type[int]) -> None:
        self._states: dict[tuple[int, str], _State] = {}
        self._symbols: dict[str, tuple[int, str]] = {}
        """The positions that accept each symbol, and its kind."""
        self._holding: dict[tuple[str, str], int] = {}  # the assertions that hold between two kinds
        self._cached_bytes = 0
        self._state_bytes = _STATE_BYTES + positions.count // 8
        self._dialect = positions.dialect
        self._shape = shape
        self._work_type = work_type
        self._size = positions.size()
        self._positions = positions
        (self._whole,) = positions.fragments
        self._is_anchored = not self._whole.first & ~positions.assertions.get(Assertion.TEXT_START, 0)
        self._step_work = work_type(positions.step_work())
        starts = frozenset() if self._is_anchored or "" in shape.starts else shape.starts
        self._starts = sorted(map(folded, starts) if positions.is_caseless else starts)

    def for_length(self, length: int) -> "Automaton":
        """The automaton for a string of this length. A search that may be refused gets a new one, to be repeatable."""
        if self._size * min(length, _WIDTHS_PER_PIECE * self._shape.width) <= UNLIMITED_SEARCH_MAX:
            return self
        return Automaton(positions=self._positions, shape=self._shape, work_type=LimitedWork)

    def search(self, text: str) -> Sliced[bool]:
        """Whether a part of the text matches."""
        finder = (yield from self._start_finder(text)) if self._starts and len(text) > _SKIP_CHARACTERS_MIN else None
        length = len(text) - text.endswith("\n")
        state = self._state(0, START)
        offset = 0
        count = _SKIP_CHARACTERS_MIN if finder else _CHUNK_CHARACTERS
        while state and offset < length:
            if finder and not state[_IDENTITY][0]:  # no match is under way
                start = yield from finder.next_from(offset)
                if start == len(text):
                    return False
                if start >= offset + _SKIP_CHARACTERS_MIN:
                    state = self._state(0, self._kind_of(text[start - 1]))
                    offset = start
                    count = _SKIP_CHARACTERS_MIN
            chunk = text[offset : min(offset + count, length)]
            yield CHARACTER_WORK * len(chunk)
            state = yield from self._read(state, chunk)
            offset += count
            count = min(2 * count, _CHUNK_CHARACTERS)
        if state:
            state = yield from self._read(state, (FINAL_NEWLINE, END) if length < len(text) else (END,))
        return state is _FOUND

    def _start_finder(self, text: str) -> Sliced[StartFinder | None]:
        """Creates the finder of starts for a string. None if folding its case would change the offsets."""
        if not self._positions.is_caseless:
            return StartFinder(text, self._starts)
        pieces = []
        for offset in range(0, len(text), WORK_PER_STEP):
            pieces.append(folded(text[offset : offset + WORK_PER_STEP]))
            yield len(pieces[-1]) // (SCANNED_PER_WORK if text.isascii() else 1)
        searched = "".join(pieces)
        return StartFinder(searched, self._starts) if len(searched) == len(text) else None

    def _read(self, state: _State, symbols: Iterable[str]) -> Sliced[_State]:
        for symbol in symbols:
            try:
                state = state[symbol]
            except KeyError:
                if not state:  # _FOUND or _NOT_FOUND
                    break
                state = yield from self._add_transition(state, symbol)
        return state

    def clear(self) -> None:
        """Drops the cache. Its states form cycles, which would otherwise wait for the garbage collector."""
        states = list(self._states.values())
        self._states = {}
        self._symbols = {}
        self._cached_bytes = 0
        for state in states:
            for symbol in list(state):
                if symbol != _IDENTITY:
                    state.pop(symbol, None)

    __del__ = clear

    def _add_transition(self, state: _State, symbol: str) -> Sliced[_State]:
        matched, before = state[_IDENTITY]
        accepting, after = self._symbols.get(symbol) or (yield from self._classify(symbol))
        holding = self._assertions_between(before, after)
        reached = self._whole.first | self._positions.following(matched)  # a match can start anywhere
        yield self._step_work
        while passed := reached & holding & ~matched:  # assertions read no character, so pass all that hold here
            passed = self._positions.chained(passed, holding)
            matched |= passed
            reached |= self._positions.following(passed)
            yield self._step_work
        if self._cached_bytes > CACHE_BYTES_MAX:
            self.clear()
        if matched & self._whole.last or self._whole.is_optional:
            target = _FOUND
        elif self._is_anchored and not reached & accepting:
            target = _NOT_FOUND
        else:
            target = self._state(self._positions.pruned(reached & accepting), after)
        state[symbol] = target
        self._cached_bytes += _TRANSITION_BYTES
        return target

    def _state(self, matched: int, kind: str) -> _State:
        identity = matched, kind
        if (state := self._states.get(identity)) is None:
            state = self._states[identity] = {_IDENTITY: identity}
            self._cached_bytes += self._state_bytes
        return state

    def _classify(self, symbol: str) -> Sliced[tuple[int, str]]:
        if symbol == END:
            return 0, END
        character = "\n" if symbol == FINAL_NEWLINE else symbol
        accepting = self._positions.literals.get(character, 0)
        if caseless := self._positions.caseless_literals:
            accepting |= sum(caseless.get(each, 0) for each in set(case_variants(character, self._dialect)))
        for members, positions in self._positions.sets.items():
            if members.contains(character, self._dialect):
                accepting |= positions
            yield self._work_type(_set_work(members))
        kind = self._kind_of(symbol)
        self._symbols[symbol] = accepting, kind
        self._cached_bytes += _SYMBOL_BYTES + accepting.bit_length() // 8
        return accepting, kind

    def _kind_of(self, symbol: str) -> str:
        return kind_of(symbol, self._dialect) if self._positions.assertions else START

    def _assertions_between(self, before: str, after: str) -> int:
        if (holding := self._holding.get((before, after))) is None:
            assertions = self._positions.assertions
            holding = sum(assertions[each] for each in assertions if each.holds(before, after, self._dialect))
            self._holding[before, after] = holding
        return holding


def _set_work(members: CharacterSet) -> int:
    return _SET_WORK + _SET_ITEM_WORK * (len(members.ranges) // 4 + len(members.classes))


def _members(positions: int) -> Iterator[int]:
    while positions:
        yield _lowest(positions)
        positions &= positions - 1


def _lowest(positions: int) -> int:
    return (positions & -positions).bit_length() - 1
