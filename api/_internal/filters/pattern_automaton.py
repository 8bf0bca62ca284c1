"""Searches a string for a regular expression in linear time, and can pause after any character (P8).

Each character test and assertion of the pattern is a position of a Glushkov automaton, and a set of positions is the
bits of an integer. The sets that a search reaches are cached as DFA states, so most characters cost one lookup.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, TypeAlias

from ...limits import MIB
from ..slicing import WORK_PER_STEP, Sliced
from .pattern_characters import END, FINAL_NEWLINE, START, Assertion, CharacterSet, kind_of
from .pattern_syntax import Instruction, Operation, Program

CACHE_BYTES_MAX = 2 * MIB
"""The approximate size of one DFA, at which it is discarded. A lower value slows down long lists of words."""
_STATE_BYTES = 320
_TRANSITION_BYTES = 64

CHARACTER_WORK = 2
_CHUNK_CHARACTERS = WORK_PER_STEP // CHARACTER_WORK
_INSTRUCTION_WORK = 192
_TRANSITION_WORK = 256
_SET_WORK = 256
_SET_ITEM_WORK = 48
_LINK_WORK = 8
_POSITIONS_PER_WORK = 128
"""Operations on a set of positions get slower with its length."""

_State: TypeAlias = dict[str, Any]
"""The next state for each symbol seen so far. `_IDENTITY` has the matched positions and the kind of the last symbol."""
_IDENTITY = ""
_FOUND: _State = {}
_NOT_FOUND: _State = {}


class UncachedWork(int):
    """Work that extends an automaton. Unlike the rest, it grows with the pattern's complexity, so it has a limit."""


class _Fragment(NamedTuple):
    """A part of a pattern: the positions at which its matches can start and end."""

    first: int
    last: int
    is_optional: bool


class _Positions:
    """The nondeterministic automaton. It doesn't change once all instructions are added."""

    def __init__(self) -> None:
        self.count = 0
        self.literals: dict[str, int] = defaultdict(int)
        self.sets: dict[CharacterSet, int] = defaultdict(int)
        self.assertions: dict[Assertion, int] = defaultdict(int)
        self.fragments: list[_Fragment] = []
        self._adjacent = 0
        """The positions that lead to the next higher one. One shift follows all of them."""
        self._links: list[tuple[int, int, int]] = []
        """All other edges, as (offset, sources, targets). The offset keeps the integers short."""
        self._runs: list[tuple[int, int]] = []
        """(offset, positions) for each repetition such as `.{0,40}`."""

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
        self._adjacent |= (positions >> 1) << offset
        self._runs.append((offset, positions))
        return _Fragment(1 << offset, positions << offset, is_optional=True)

    def _link(self, sources: int, targets: int) -> None:
        if targets == sources << 1 and sources.bit_count() == 1:
            self._adjacent |= sources
        elif sources and targets:
            both = sources | targets
            offset = (both & -both).bit_length() - 1
            self._links.append((offset, sources >> offset, targets >> offset))

    def following(self, matched: int) -> int:
        reached = (matched & self._adjacent) << 1
        for offset, sources, targets in self._links:
            if (matched >> offset) & sources:
                reached |= targets << offset
        return reached

    def pruned(self, matched: int) -> int:
        """Keeps the earliest position of each run, which allows all that later ones do: 40 states instead of 2**40."""
        for offset, positions in self._runs:
            within = (matched >> offset) & positions
            matched ^= (within & (within - 1)) << offset
        return matched

    def step_work(self) -> int:
        operations = 2 + len(self._links) + 2 * len(self._runs)
        return _TRANSITION_WORK + operations * (_LINK_WORK + self.count // _POSITIONS_PER_WORK)


def build_automaton(program: Program) -> Sliced["Automaton"]:
    positions = _Positions()
    for instruction in program.instructions:
        positions.add(instruction)
        hashing_work = _set_work(instruction) // 8 if isinstance(instruction, CharacterSet) else 0
        yield UncachedWork(_INSTRUCTION_WORK + hashing_work)
    return Automaton(program, positions)


class Automaton:
    """Paused searches and threads can share one, because a state stays valid after the cache has dropped it."""

    def __init__(self, program: Program, positions: _Positions) -> None:
        self._states: dict[tuple[int, str], _State] = {}
        self._symbols: dict[str, tuple[int, str]] = {}
        """The positions that accept each symbol, and its kind."""
        self._holding: dict[tuple[str, str], int] = {}
        self._cached_bytes = 0
        self._state_bytes = _STATE_BYTES + positions.count // 8
        self._dialect = program.dialect
        self._skips_empty = program.skips_empty
        self._positions = positions
        (self._whole,) = positions.fragments
        self._is_anchored = not self._whole.first & ~positions.assertions.get(Assertion.TEXT_START, 0)
        self._step_work = UncachedWork(positions.step_work())

    def search(self, text: str) -> Sliced[bool]:
        """Whether a part of the text matches."""
        if self._skips_empty and not text:
            return False
        state = self._state(0, START)
        for symbols, work in _chunks(text):
            yield work
            for symbol in symbols:
                try:
                    state = state[symbol]
                except KeyError:
                    if not state:  # _FOUND or _NOT_FOUND
                        return state is _FOUND
                    state = yield from self._add_transition(state, symbol)
        return state is _FOUND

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
        reached = self._whole.first | self._positions.following(matched)
        yield self._step_work
        while passed := reached & holding & ~matched:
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
        for members, positions in self._positions.sets.items():
            if members.contains(character, self._dialect):
                accepting |= positions
            yield UncachedWork(_set_work(members))
        kind = kind_of(symbol, self._dialect) if self._positions.assertions else START
        self._symbols[symbol] = accepting, kind
        self._cached_bytes += self._state_bytes
        return accepting, kind

    def _assertions_between(self, before: str, after: str) -> int:
        if (holding := self._holding.get((before, after))) is None:
            assertions = self._positions.assertions
            holding = sum(assertions[each] for each in assertions if each.holds(before, after, self._dialect))
            self._holding[before, after] = holding
        return holding


def _set_work(members: CharacterSet) -> int:
    return _SET_WORK + _SET_ITEM_WORK * (len(members.ranges) // 4 + len(members.classes))


def _chunks(text: str) -> Iterator[tuple[Iterable[str], int]]:
    """The symbols of a text, with the work of reading them."""
    has_final_newline = text.endswith("\n")
    length = len(text) - has_final_newline
    for start in range(0, length, _CHUNK_CHARACTERS):
        chunk = text[start : min(start + _CHUNK_CHARACTERS, length)]
        yield chunk, CHARACTER_WORK * len(chunk)
    yield (FINAL_NEWLINE, END) if has_final_newline else (END,), CHARACTER_WORK
