"""Removes from a merged document the unknown fields and skipped elements that would change the new object.

A validator may take a field from an earlier name, or read only the first elements of a list. What it reads is found by
trial. All parts are tried at once, and a group that does harm is split: first by name, then by the places that changed.
A field that was renamed in 10,000 elements therefore takes a few loads, not 10,000.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any, TypeAlias

from msgspec.json import encode

from ..schema.objects import Path
from .array_matching import grouped
from .trial_loads import TrialLoads, prefixes
from .written_parts import WrittenPart


@dataclass(slots=True, eq=False)
class UnknownField:
    """The field `name`, which the `merged` JSON of the new object `owner` has taken over from the record."""

    owner: WrittenPart
    merged: dict[str, Any]
    name: str
    stored: Any

    @property
    def label(self) -> Hashable:
        return self.owner.kind, self.name

    def add(self) -> None:
        self.merged[self.name] = self.stored

    def remove(self) -> None:
        del self.merged[self.name]


@dataclass(slots=True, eq=False)
class SkippedElements:
    """The elements that make the difference between the `loaded` and the `complete` JSON of the list `owner`."""

    owner: WrittenPart
    merged: list[Any]
    loaded: list[Any]
    complete: list[Any]

    @property
    def label(self) -> Hashable:
        return self.owner.path

    def add(self) -> None:
        self.merged[:] = self.complete

    def remove(self) -> None:
        self.merged[:] = self.loaded


CarriedPart: TypeAlias = UnknownField | SkippedElements


def restore_unread(document: Any, parts: list[CarriedPart], trials: TrialLoads) -> list[CarriedPart]:
    """Adds the removed `parts` that the model ignores back to the document. Returns those that it could not try."""
    groups = [parts]
    while groups and not trials.is_spent:
        group = groups.pop()
        for each in group:
            each.add()
        if changes := trials.changes(encode(document)):
            for each in group:
                each.remove()
            groups += reversed(smaller_groups(group, changes))
    return [each for group in groups for each in group]


def smaller_groups(group: list[CarriedPart], changes: list[Path]) -> list[list[CarriedPart]]:
    """What is left to try of a group that has caused `changes`."""
    by_label = list(grouped({each: each.label for each in group}).values())
    if len(by_label) > 1:
        return [[each for alike in half for each in alike] for half in halves(by_label)]
    places = {each.owner.location for each in group}
    harmed = {next((place for place in prefixes(change) if place in places), None) for change in changes}
    rest = [each for each in group if each.owner.location not in harmed]
    if len(rest) < len(group):
        return [rest] if rest else []
    return halves(group) if len(group) > 1 else []


def halves(items: list[Any]) -> list[list[Any]]:
    return [items[: len(items) // 2], items[len(items) // 2 :]]
