"""Tells which paths reach the values in a file of mongoexport. See docs/guide/migrating.md.

MongoDB's Extended JSON writes a date, a decimal or an ID as an object, such as `{"$date": "2026-01-31T12:00:00Z"}`. An
import stores that *wrapper* as it is, so a filter on the field matches nothing, while one on `created.$date` works.
One field can have several *forms*: mongoexport writes a date before 1970 as `{"$date": {"$numberLong": "-5"}}`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from ...core.language.values.paths import PATH_NAMES_MAX, Path, path_text
from ...core.text.listing import listed
from .field_spellings import ROWS_EXAMINED_MAX
from .rows import ImportWarnings, Row

NUMBERS = 'numbers, with an operand such as {"$numberDecimal": "5"}'
CONTENTS: dict[Path, str] = {
    ("$oid",): "IDs, with a string as the operand",
    ("$date",): 'times, with an operand such as {"$date": "2026-01-31T12:00:00Z"}',
    ("$date", "$numberLong"): 'milliseconds since 1970, with an operand such as {"$numberDecimal": "0"}',
    ("$numberDecimal",): NUMBERS,
    ("$numberDouble",): NUMBERS,
    ("$numberInt",): NUMBERS,
    ("$numberLong",): NUMBERS,
    ("$uuid",): "UUIDs, with a string as the operand",
    ("$binary", "base64"): "binary data and UUIDs, with their Base64 as the operand",
    ("$timestamp", "t"): "seconds since 1970, with a number as the operand",
}
"""What the string or number in each form is, by the names that lead to it from the field."""

PLAIN: Path = ()
"""The form of a value without a wrapper."""

WRAPPER_START = re.compile(rb'"[^"]{,100}+"\s*+:[\s\[]*+\{\s*+"\$\w++"\s*+:\s*+\{?')
"""A name and the beginning of its wrapper. Searching a row for these is faster than walking through its fields."""

FIELDS_MAX = 1_000
PATHS_SHOWN_MAX = 20
GUIDE = "docs/guide/migrating.md"


class ExtendedJsonFields:
    """Collects the forms of the fields of one file.

    It examines the first rows, and any later one with a wrapper that it has not seen under that name.
    """

    def __init__(self) -> None:
        self._forms: dict[Path, dict[Path, None]] = {}
        self._seen: set[bytes] = set()

    def examine(self, row: Row, number: int) -> None:
        starts = WRAPPER_START.findall(row.value) if len(self._seen) < FIELDS_MAX else ()
        if number <= ROWS_EXAMINED_MAX or not self._seen.issuperset(starts):
            self._seen.update(starts)
            self._collect(row.fields, (), 0)

    def _collect(self, content: Any, field: Path, depth: int) -> None:
        if content is None or depth > PATH_NAMES_MAX:
            return
        if isinstance(content, list):
            for item in content:
                self._collect(item, field, depth + 1)
        elif (form := form_of(content)) is None:
            for name, member in content.items():
                self._collect(member, (*field, name), depth + 1)
        elif field and (field in self._forms or form != PLAIN or len(self._forms) < FIELDS_MAX):
            self._forms.setdefault(field, {})[form] = None

    def report(self, warnings: ImportWarnings) -> None:
        paths: defaultdict[str, list[Path]] = defaultdict(list)
        for field, forms in self._forms.items():
            for form in (form for form in forms if form != PLAIN):
                paths[CONTENTS[form]].append((*field, *form))
        if not paths:
            return
        warnings.note(
            "MongoDB's dates, numbers and IDs are stored as the objects that the file has, so a filter on such a field "
            f"matches nothing. Convert the file ({GUIDE}), or write these paths in queries and declared indexes:"
        )
        for contents, found in paths.items():
            warnings.note(f"  {listed_paths(found)}: {contents}")
        if mixed := [field for field, forms in self._forms.items() if len(forms) > 1]:
            problem = f"the values of {listed_paths(mixed)} have several forms, and a path finds only one of them"
            warnings.add("forms", f"{problem}; convert the file to query them together")


def form_of(content: Any) -> Path | None:
    """The form of a value. None for an object that is no wrapper.

    >>> form_of({"$date": {"$numberLong": "-5"}}), form_of(5), form_of({"$ref": "users"})
    (('$date', '$numberLong'), (), None)
    """
    if not isinstance(content, dict):
        return PLAIN
    if len(content) != 1:
        return None
    ((name, inner),) = content.items()
    forms = [(name, each) for each in inner] if isinstance(inner, dict) else [(name,)]
    return next((form for form in forms if form in CONTENTS), None)


def listed_paths(paths: Iterable[Path]) -> str:
    return listed(list(map(path_text, paths)), PATHS_SHOWN_MAX)
