"""Tracks which fields of a sort no record has, because such a field is probably misspelled."""

import json
from collections.abc import Sequence

from ....api._internal.filters.parsing import parse_filter
from ....api._internal.indexes.index_fields import IndexField
from ....api._internal.slicing import Sliced, Surcharge
from ....api._internal.values.paths import path_text
from ....api.errors import InvalidRequest
from ..planning.index_choice import own_path


class AbsentFields:
    """`bits` has a bit for each field that no record has had so far. A null counts as present, as does a default."""

    def __init__(self, fields: Sequence[IndexField]) -> None:
        self._tests = {}
        for place, field in enumerate(fields):
            path = own_path(field)
            try:
                exists = parse_filter(json.dumps({path_text(path): {"$exists": True}}))
            except InvalidRequest:  # a name that only an order can have, so there is no warning for it
                continue
            if not field.has_substitutes:
                name = b"" if path[-1].isdigit() else path[-1].encode()
                self._tests[1 << place] = name, exists
        self.bits = sum(self._tests)

    def look_in(self, value: bytes) -> Sliced[None]:
        for bit, (name, exists) in self._tests.items():
            may_have_name = name in value or (not name.isascii() and b"\\" in value)
            if self.bits & bit and may_have_name and (yield from _uncounted(exists.matches_sliced(value))):
                self.bits &= ~bit


def _uncounted(steps: Sliced[bool]) -> Sliced[bool]:
    """A warning must not push a sort over its limit of work."""
    try:
        while True:
            step = next(steps)
            yield Surcharge(step) if type(step) is int else step
    except StopIteration as end:
        return bool(end.value)
