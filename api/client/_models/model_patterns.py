"""Regular expressions in the filter of a collection (P21).

A string in `$regex` means what it means to the nodes, and a pattern of `re` what Python finds with it. Below feature
level 5 the nodes read it as PCRE, so they must also return the strings where the two can differ. A new client doesn't
know the level yet, so the filter has a placeholder for those strings, which _core/earlier_patterns.py fills in.
"""

import re
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Any

from ..._internal.filters.evaluation import compiled
from ..._internal.filters.parsing import COMPILED, ConditionParser, invalid_filter
from ..._internal.filters.pattern_syntax import BadPattern, parse_program
from ..._internal.filters.patterns import Pattern, parse_pattern
from ..._internal.filters.python_patterns import (
    MISJUDGED_TEXT,
    Difference,
    difference_from_pcre,
    is_compiled,
    pattern_with_dialect,
    written_pattern,
)
from ..._internal.slicing import finished
from .model_descriptors import FieldDescriptor, Written
from .model_operands import is_text


class PythonPattern(dict[str, str]):
    """The Extended JSON of a compiled `re` pattern, together with that pattern."""

    def __init__(self, original: re.Pattern[Any]) -> None:
        super().__init__(written_pattern(original))
        self._original = original
        self._linear: Pattern | None = None
        self.difference = difference_from_pcre(self["pattern"], self["options"])
        marked = pattern_with_dialect(original)
        try:
            self._linear = parse_pattern(marked["pattern"], marked["options"])
        except BadPattern:  # it may still be valid as PCRE, and then only `re` can test it
            self.difference = Difference.ANY_TEXT
        if self.difference is Difference.UNUSUAL_TEXTS:
            self.update(marked)

    def is_found_in(self, text: str) -> bool:
        """Searches in linear time where possible, because the backtracking of `re` can take exponential time."""
        return finished(self._linear.search(text)) if self._linear else bool(self._original.search(text))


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
    """A regular expression that a filter applies to a field (P21). Raises ModelMismatch and InvalidRequest.

    `operators` has `$regex` with its `$options`, which means what it means to the nodes, or a compiled pattern, which
    means what Python finds with it. Below feature level 5 the nodes read that as PCRE, so they must also return the
    strings where the two can differ. A new client doesn't know the level yet, so the filter has a placeholder for those
    strings, which `remove_dialects` fills in.
    """

    def __init__(self, field: FieldDescriptor, operators: Written) -> None:
        if not (field.is_untyped or is_text(field)):
            raise field.error("is not a string, so no pattern matches it")
        self._field = field
        parser = ConditionParser()
        self._test = compiled(parser.of_field((), operators))
        (self._pattern,) = parser.patterns
        holder = operators.get("$regex", operators)
        written = holder[COMPILED] if isinstance(holder, Mapping) else None
        self._python = written if isinstance(written, PythonPattern) else None
        if self._python and operators.get("$options"):
            raise invalid_filter("give the flags to re.compile, or the pattern as a string beside $options")
        if self._python and "[:" in parse_program(self._pattern.text, self._pattern.options).escapes:
            raise invalid_filter("Python has no classes such as [:alpha:]: give the pattern as a string to $regex")

    def is_found_in(self, value: Any) -> bool:
        if not isinstance(value, str):
            return False
        return self._python.is_found_in(value) if self._python else finished(self._test(value))

    def doubts(self) -> list[Written] | None:
        """Like `FieldDescriptor.doubts`, for the records in which the nodes may find something else than Python."""
        if self._python is None or self._python.difference is Difference.NONE:
            return []
        if self._python.difference is Difference.ANY_TEXT:
            return None
        return self._field.with_value({"$regex": MISJUDGED_TEXT})
