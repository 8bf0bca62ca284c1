"""Finds out by trial which parts of a JSON text a model reads, because its validators may do anything.

A trial loads a variant of the text, and compares the result with that of the text itself. It ignores the values that
the model generates at each load, such as the current time.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

from ringhold.api.limits import MIB
from ringhold.core.language.values.paths import MISSING

from ..schema.models import parsed
from ..schema.objects import Path, differences

LOADING_ERRORS = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError)
"""What a validator may raise when it is tried on other input than the record."""

TRIALS_MAX = 200
TRIAL_BYTES_MAX = 8 * MIB
"""A search ends when it has passed both limits. That keeps its cost linear in the size of the record."""


def object_differences(first: Any, second: Any) -> Iterator[Path]:
    return (each.path for each in differences(first, second))


def json_differences(first: bytes, second: bytes) -> Iterable[Path]:
    """The innermost places in which two JSON texts differ.

    >>> list(json_differences(b'{"a": [1, 2], "b": [1]}', b'{"a": [1, 3], "b": []}'))
    [('a', 1), ('b',)]
    """
    return () if first == second else _document_differences(parsed(first), parsed(second), ())


def _document_differences(first: Any, second: Any, path: Path) -> Iterator[Path]:
    if first == second:
        return
    if isinstance(first, dict) and isinstance(second, dict):
        for name in first | second:
            yield from _document_differences(first.get(name, MISSING), second.get(name, MISSING), (*path, name))
    elif isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
        for position, (left, right) in enumerate(zip(first, second, strict=True)):
            yield from _document_differences(left, right, (*path, position))
    else:
        yield path


class TrialLoads:
    """Compares what `read` makes of a `text` with what it makes of variants."""

    def __init__(
        self,
        *,
        text: bytes,
        read: Callable[[bytes], Any],
        compare: Callable[[Any, Any], Iterable[Path]] = object_differences,
    ) -> None:
        self._text = text
        self._read = read
        self._compare = compare
        self._generated: set[Path] = set()
        self._trials = 0
        self.expected: Any = MISSING
        """What the text is read as. If it does not load, no variant counts as a change."""
        with suppress(*LOADING_ERRORS):
            self.expected = read(text)

    @property
    def is_spent(self) -> bool:
        return self._trials >= TRIALS_MAX and self._trials * len(self._text) >= TRIAL_BYTES_MAX

    def changes(self, variant: bytes) -> list[Path]:
        """The places at which a variant is read differently. That is the root if it does not load."""
        if self.expected is MISSING:
            return []
        self._trials += 1
        try:
            found = self._without_generated(self._compare(self.expected, self._read(variant)))
            if found:  # a clock that has ticked before the variant's load has also ticked before this one
                self._generated.update(self._compare(self.expected, self._read(self._text)))
        except LOADING_ERRORS:
            return [()]
        return self._without_generated(found)

    def _without_generated(self, paths: Iterable[Path]) -> list[Path]:
        return [each for each in paths if self._generated.isdisjoint(prefixes(each))]


def prefixes(path: Path) -> Iterator[Path]:
    """The path itself and those of the parts around it, the longest first."""
    return (path[:length] for length in range(len(path), -1, -1))
