"""Finds the writes that may lose unknown fields: an object that has some leaves, and one of its class comes.

Nothing tells whether the new object is an edited copy, which needs these fields, or a replacement, which must not get
them. A message names the record and the fields, but never a value, because errors end up in logs.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import NamedTuple

from typing_extensions import is_typeddict

from ringhold.api.errors import format_key
from ringhold.core.text import listing

from .array_matching import grouped
from .stored_record import StoredRecord
from .written_parts import WrittenPart

NAMES_SHOWN_MAX = 10
SKIPPED = "elements that it can't load"
"""Stands for the skipped elements of a list or a dictionary, which have no names that are safe to show."""


class Problem(Enum):
    REPLACED = (
        "the record {key} would lose an object with fields that the model lacks ({names}), and get one that may be an "
        "edited copy of it. To keep these fields, assign to the fields of the object that update() or a transaction "
        "gives you, or give the objects a unique `id`. To drop them, remove the object in an earlier call, or pass "
        'on_loss="allow"'
    )
    MOVED = (
        "the record {key} would lose an object with fields that the model lacks ({names}), and another record would "
        "get one that may be a copy of it. To keep these fields, set() the very object that the transaction gave you. "
        'To drop them, give the two objects different values of `id`, or write the new one with on_loss="allow"'
    )
    ROUNDED = (
        "the record {key} has a number or a time with more digits than Python reads, and the new value has an equal "
        "one that may stand for it. To keep the digits, use the values that update() or a transaction gives you, "
        "and copy only the objects around them. To round them, replace the record with a plain set()"
    )
    UNTRIED = (
        "the model's validators read too many undeclared fields of the record {key} to tell them from unknown ones, "
        'which would be dropped too ({names}). Declare earlier names as aliases, or pass on_loss="allow"'
    )


class Doubt(NamedTuple):
    """Says that the unknown fields with some `names` may be lost, at a dotted `field`."""

    field: str
    problem: Problem
    names: frozenset[str]

    def text(self, key: bytes) -> str:
        return self.problem.value.format(key=format_key(key), names=listed(self.names))


class Departure(NamedTuple):
    """A stored `part` that no new one continues, and the state of the `record` that had it."""

    part: WrittenPart
    record: StoredRecord


def doubt_about(departures: Sequence[Departure], arrivals: Sequence[WrittenPart]) -> Doubt | None:
    """The doubt about the first kind of new part that may be a copy of one that has left with unknown fields."""
    if not departures:
        return None
    for alike in grouped({each: (each.model_class, each.path) for each in arrivals}).values():
        identifiers = {each.identifier for each in alike}
        rivals = [
            each
            for each in departures
            if is_of_same_kind(each.part, alike[0]) and not has_other_id(each.part, identifiers)
        ]
        if any(record.has_unknown(part) for part, record in rivals):
            return Doubt(".".join(alike[0].path), Problem.REPLACED, undeclared_names(each.part for each in rivals))
    return None


def has_other_id(old: WrittenPart, identifiers: set[bytes | None]) -> bool:
    return old.identifier is not None and identifiers.isdisjoint((old.identifier, None))


def is_of_same_kind(old: WrittenPart, new: WrittenPart) -> bool:
    """Objects are known by their classes. Lists and plain dictionaries have only their types and fields."""
    if old.is_model_object and dict not in (old.model_class, new.model_class):
        return issubclass(new.model_class, old.model_class)
    if old.is_object != new.is_object or new.has_fields:
        return False
    declared = {old.model_class} if old.has_fields else set(filter(is_typeddict, old.types))
    return old.path[-1:] == new.path[-1:] or any(each in new.types for each in declared)


def undeclared_names(olds: Iterable[WrittenPart]) -> frozenset[str]:
    """The names of what the record has directly in these parts, and the model does not declare."""
    return frozenset(
        place if old.is_object and not old.is_dictionary else SKIPPED for old in olds for place in old.unknown_places()
    )


def listed(names: Iterable[str]) -> str:
    """The names of unknown fields for a message.

    >>> listed({"tax", SKIPPED, "admin"})
    "'admin', 'tax', elements that it can't load"
    """
    return listing.listed(sorted(each if each is SKIPPED else repr(each) for each in names), NAMES_SHOWN_MAX)
