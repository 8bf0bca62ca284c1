"""Tests small records against a filter in batches, one field at a time, which is much faster than one by one.

The sieve leaves anything unusual undecided, such as an array or invalid JSON, and its caller then runs the full test.
"""

from collections.abc import Sequence
from itertools import compress
from typing import Any

from ringhold.api.limits import KIB
from ringhold.core.language.documents.json_texts import are_readable
from ringhold.core.language.filters.conditions import And, Condition, paths_of
from ringhold.core.language.filters.evaluation import LONG_INTEGER_BITS, ScalarTest, compiled_for_type
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.language.slicing import Sliced, per_slice
from ringhold.core.language.values.comparisons import lacks_offset
from ringhold.core.language.values.paths import MISSING

FILTER_BYTES_MAX = KIB
VALUE_BYTES_MAX = 4 * KIB
"""Compiling a larger filter or decoding a larger value may need a pause (P8)."""

COMPILING_WORK = 2 * KIB

SKIPPED_BATCHES = 8
"""An undecided record is decoded twice. After a batch of mostly such records, the sieve skips this many batches."""


class FieldCondition:
    """A part of a filter that reads only the top-level field `name`."""

    def __init__(self, name: str, condition: Condition) -> None:
        self.name = name
        self._condition = condition
        self._compiled: dict[type, ScalarTest | None] = {}

    def results(self, column: Sequence[Any]) -> Sliced[list[bool | None]]:
        """Returns whether the condition holds for each value of the field, or None if that needs the full test."""
        types = set(map(type, column))
        for each in types.difference(self._compiled):
            self._compiled[each] = compiled_for_type(self._condition, each)
            yield COMPILING_WORK
        is_uniform = len(types) == 1
        if int in types:
            integers = column if is_uniform else [each for each in column if type(each) is int]
            if max(map(int.bit_length, integers)) >= LONG_INTEGER_BITS:  # comparing them can be slow
                types.remove(int)
        compiled = {each: found for each in types if (found := self._compiled[each]) is not None}
        tests = {each: found.test for each, found in compiled.items()}
        work = max([1, *[each.work for each in compiled.values()]])
        results: list[bool | None] = []
        for start in range(0, len(column), per_slice(work)):
            some = column[start : start + per_slice(work)]
            if is_uniform and tests:
                results += map(tests[type(some[0])], some)
            else:
                results += [test(each) if (test := tests.get(type(each))) else None for each in some]
            yield work * len(some)
        return results


class Sieve:
    """Pretests one page's records. A condition that rules nothing out moves last, as the index has probably met it."""

    def __init__(self, wanted: Filter) -> None:
        self.filter = wanted
        self._conditions: list[FieldCondition] = []
        parts = wanted.root.parts if isinstance(wanted.root, And) else (wanted.root,)
        for part in parts if len(wanted.text) <= FILTER_BYTES_MAX else ():
            names = {path[0] for path in paths_of(part)}
            if len(names) == 1:
                self._conditions.append(FieldCondition(names.pop(), part))
        self._has_whole_filter = len(self._conditions) == len(parts)
        self._batches_to_skip = 0

    def takes_batch(self, values: Sequence[bytes]) -> bool:
        """Whether to call `candidates` for the next batch, which is given as its values or its rows."""
        if self._batches_to_skip:
            self._batches_to_skip -= 1
            return False
        return bool(self._conditions and values) and max(map(len, values)) <= VALUE_BYTES_MAX

    def candidates(self, values: Sequence[bytes]) -> Sliced[dict[int, bool]]:
        """Returns the positions of the values that may match, in order, each with whether it certainly does."""
        count = per_slice(max(map(len, values)) or 1)
        found: dict[int, bool] = {}
        for start in range(0, len(values), count):
            found |= yield from self._candidates_from(start, values[start : start + count])
        if 2 * (len(found) - sum(found.values())) > len(values):
            self._batches_to_skip = SKIPPED_BATCHES
        return found

    def _candidates_from(self, start: int, values: Sequence[bytes]) -> Sliced[dict[int, bool]]:
        yield sum(map(len, values))
        left: Sequence[int] = range(len(values))
        documents = self.filter.reader.skim(values)
        if documents is None:
            return {start + at: False for at in left}
        undecided: set[int] = set()
        for condition in self._conditions[:]:
            name = condition.name
            results = yield from condition.results(column := [documents[at].get(name, MISSING) for at in left])
            if name in self.filter.names_needing_offset:
                results = [None if lacks_offset(value) else each for value, each in zip(column, results, strict=True)]
            if None in results:
                undecided.update([at for at, result in zip(left, results, strict=True) if result is None])
                results = [result is not False for result in results]
            left = list(compress(left, results))
            if not left:
                return {}
            if len(left) == len(results):
                self._conditions.remove(condition)
                self._conditions.append(condition)
        is_certain = self._has_whole_filter and are_readable([values[at] for at in left])
        return {start + at: is_certain and at not in undecided for at in left}
