"""Recognizes the objects that the application was given, by their identity.

A record is loaded twice. The application gets the *first load*, and edits it. A write therefore makes a *second load*
to see what was stored, and the `old` parts belong to that. With a letter for each object in memory:

    first load, as its snapshot has it     Cart A, lines [Line B "pen", Line C "ink"]
    second load                            Cart D, lines [Line E "pen", Line F "ink"]
    what the application writes            Cart A, lines [Line C "nib", Line G "pen"]

Both loads come from one record, so B pairs up with E, and C with F. The *original* of "nib" is then F, although none of
its values says so. G was never handed out, so it has none.

The tables here are keyed by `id`, which is safe because the snapshots and `old` keep their objects alive.
"""

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime, time, timedelta
from functools import cached_property
from typing import Any

from ..schema.objects import is_same_value
from .array_matching import equal_pairs
from .given_objects import GivenObject
from .object_snapshots import Snapshot, counterparts, snapshot_of
from .written_parts import Elements, WrittenPart

ROUNDED_TYPES = (float, datetime, time, timedelta)


class HandedOut:
    """Tells what the application was `given` for each part of `old`, the second load of the text `stored`."""

    def __init__(self, *, stored: bytes, old: WrittenPart, given: Sequence[GivenObject]) -> None:
        self._stored = stored
        self._old = old
        self._given = given

    def originals(self, new: WrittenPart) -> list[WrittenPart]:
        """The stored parts that were handed out as this very object. A validator may put one in several places."""
        return self._originals.get((id(new.value), new.path)) or self._originals.get((id(new.value), None), [])

    def ids_of(self, old: WrittenPart) -> set[int]:
        """The `id` of each object that was handed out for a stored part."""
        if not self._given or is_singleton(old.value):
            return set()
        return {id(first.value) for first in self._snapshots_of(old)}

    def numbers_of(self, old: WrittenPart) -> list[Any]:
        """The objects that were handed out for a stored number or time."""
        return self._numbers.get(id(old.value), [])

    def has_other_depth(self, root: WrittenPart) -> bool:
        """Whether the new outermost object was given as an inner one, or contains the one that was outermost."""
        roots = {id(each.snapshot.value) for each in self._given}
        if not roots or id(root.value) in roots:
            return False
        was_inner = any(part.value is root.value for each in self._given for part in each.snapshot.walk())
        return was_inner or any(id(part.value) in roots for part in snapshot_of(root.value, set()).walk())

    def equal_elements(self, olds: Elements, news: Elements) -> dict[int, int]:
        """Maps the positions of new elements to those that were handed out equal, generated values included."""
        loaded = {at: first.content() for at, old in olds.items() for first in self._snapshots_of(old)}
        return equal_pairs(loaded, {at: snapshot_of(new.value, set()).content() for at, new in news.items()})

    def _snapshots_of(self, old: WrittenPart) -> list[Snapshot]:
        return self._snapshots.get(id(old.value), [])

    @cached_property
    def _pairs(self) -> list[tuple[Snapshot, Snapshot]]:
        """What was handed out, each with its counterpart in the second load. A transaction may read twice."""
        second_load = snapshot_of(self._old.whole_value, set())
        return [
            pair
            for each in self._given
            for pair in counterparts(each.snapshot, second_load, is_same_text=each.stored == self._stored)
        ]

    @cached_property
    def _snapshots(self) -> dict[int, list[Snapshot]]:
        found = defaultdict(list)
        for first, second in self._pairs:
            found[id(second.value)].append(first)
        return found

    @cached_property
    def _numbers(self) -> dict[int, list[Any]]:
        found = defaultdict(list)
        for first, second in self._pairs:
            for name, each in second.members.items():
                if isinstance(each, ROUNDED_TYPES) and is_same_value(first.members.get(name), each):
                    found[id(each)].append(first.members[name])
        return found

    @cached_property
    def _originals(self) -> dict[tuple[int, Any], list[WrittenPart]]:
        """The stored parts for each given object: by the path of their field, and all of them under None."""
        found: defaultdict[tuple[int, Any], list[WrittenPart]] = defaultdict(list)
        for old in self._old.containers():
            if is_singleton(old.value):
                continue
            for each in self.ids_of(old) | {id(old.value)}:  # a patch and a migration edit the second load itself
                found[each, old.path].append(old)
                found[each, None].append(old)
        return found


def is_singleton(value: Any) -> bool:
    return value is None or (isinstance(value, tuple | frozenset) and not value)
