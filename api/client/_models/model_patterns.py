"""Regular expressions in the filter of a collection (P21).

A string in `$regex` means what it means to the nodes, and a pattern of `re` what Python finds with it. That must also
hold for nodes of version 0.4.0, so the pattern is sent as PCRE, and the client tests the strings where they differ.
"""

import re
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Any

from ..._internal.filters.evaluation import compiled
from ..._internal.filters.parsing import COMPILED, ConditionParser, invalid_filter
from ..._internal.filters.pattern_syntax import parse_program
from ..._internal.filters.python_patterns import (
    UNUSUAL_TEXT,
    Difference,
    difference_from_pcre,
    is_compiled,
    written_pattern,
)
from ..._internal.slicing import finished
from .model_descriptors import FieldDescriptor, Written
from .model_operands import is_text


class PythonPattern(dict[str, str]):
    """The Extended JSON of a pattern of `re`, which it keeps."""

    def __init__(self, original: re.Pattern[Any]) -> None:
        super().__init__(written_pattern(original))
        self.original = original


def with_written_patterns(given: Any) -> Any:
    """Replaces each compiled pattern by its Extended JSON, so that nothing takes it for a value."""
    if is_compiled(given):
        if isinstance(given.pattern, bytes):
            raise invalid_filter("the fields of a model hold strings, which a bytes pattern never matches")
        return {COMPILED: PythonPattern(given) if isinstance(given, re.Pattern) else written_pattern(given)}
    if not _has_pattern(given):
        return given
    if isinstance(given, Mapping):
        return {name: with_written_patterns(each) for name, each in given.items()}
    return list(map(with_written_patterns, sorted(given, key=repr) if isinstance(given, AbstractSet) else given))


def _has_pattern(given: Any) -> bool:
    if isinstance(given, Mapping):
        return any(map(_has_pattern, given.values()))
    return any(map(_has_pattern, given)) if isinstance(given, list | tuple | AbstractSet) else is_compiled(given)


class FieldPattern:
    """`operators` has `$regex` with its `$options`, or a compiled pattern. Raises ModelMismatch and InvalidRequest."""

    def __init__(self, field: FieldDescriptor, operators: Written) -> None:
        if not (field.is_untyped or is_text(field)):
            raise field.error("is not a string, so no pattern matches it")
        self._field = field
        parser = ConditionParser()
        self._test = compiled(parser.of_field((), operators))
        (self._pattern,) = parser.patterns
        holder = operators.get("$regex", operators)
        written = holder[COMPILED] if isinstance(holder, Mapping) else None
        self._original = written.original if isinstance(written, PythonPattern) else None
        if self._original and operators.get("$options"):
            raise invalid_filter("give the flags to re.compile, or the pattern as a string beside $options")
        if self._original and "[:" in parse_program(self._pattern.text, self._pattern.options).escapes:
            raise invalid_filter("Python has no classes such as [:alpha:]: give the pattern as a string to $regex")

    def is_found_in(self, value: Any) -> bool:
        if not isinstance(value, str):
            return False
        return bool(self._original.search(value)) if self._original else finished(self._test(value))

    def doubts(self) -> list[Written] | None:
        """Like `FieldDescriptor.doubts`, for the records in which the nodes may find something else than Python."""
        if self._original is None:
            return []
        difference = difference_from_pcre(self._pattern.text, self._pattern.options)
        if difference is Difference.ANY_TEXT:
            return None
        return self._field.with_value(UNUSUAL_TEXT) if difference is Difference.UNUSUAL_TEXTS else []
