"""Remembers which objects an application was given, so that a write recognizes them after any edit.

A snapshot holds the very objects, not copies. It therefore keeps them alive, and their `id` stays theirs.
"""

from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from .array_matching import equal_pairs
from .model_objects import SCALARS, SEQUENCES, members
from .models import is_model, is_pydantic, model_fields

ARRAYS = (*SEQUENCES, set, frozenset)


@dataclass(slots=True, eq=False)
class Snapshot:
    """An object with the `members` that it had at one moment. Each of them is a plain scalar or another snapshot."""

    value: Any
    members: dict[Any, Any]

    def content(self, *, only_required: bool = False) -> Hashable:
        """What two equal objects have in common. A model may generate the fields that are not required."""
        if not self.members:
            return _hashable(self.value)
        fields = model_fields(type(self.value)) if only_required and is_model(type(self.value)) else None
        return tuple(
            (name, each.content(only_required=only_required) if isinstance(each, Snapshot) else each)
            for name, each in self.members.items()
            if fields is None or (name in fields and fields[name].is_required)
        )

    def objects(self) -> dict[Any, Any]:
        return {name: each.value if isinstance(each, Snapshot) else each for name, each in self.members.items()}

    def branches(self) -> dict[Any, "Snapshot"]:
        return {name: each for name, each in self.members.items() if isinstance(each, Snapshot)}


class GivenObject(NamedTuple):
    """An object that the application has for the record with the text `stored`."""

    stored: bytes
    snapshot: Snapshot


def snapshot_of(value: Any, seen: set[int] | None = None) -> Snapshot:
    seen = set() if seen is None else seen
    if id(value) in seen:  # an element may refer to its parent
        return Snapshot(value, {})
    found = _members(value)
    if found:
        seen.add(id(value))
    for name, each in found.items():
        if type(each) not in SCALARS:
            found[name] = snapshot_of(each, seen)
    return Snapshot(value, found)


def remembered(stored: bytes, value: Any, *, is_new: bool) -> list[GivenObject]:
    """Takes the snapshot of an object, if it needs one. One that `is_new` has not reached the application yet."""
    if b"[" not in stored and stored.count(b"{") < 2:  # nothing in it can move
        return []
    try:
        snapshot = snapshot_of(value)
    except RecursionError:  # it can still be read, and a write reports the problem
        return []
    if is_new:
        _unshare_strings(snapshot, is_within_pydantic=False)
    return [GivenObject(stored, snapshot)]


def _unshare_strings(snapshot: Snapshot, *, is_within_pydantic: bool) -> None:
    """Gives the fields of a new object strings of their own, so that only a copy of the object has the same ones.

    pydantic takes short strings from a cache, which all JSON that the process parses shares.
    """
    value = snapshot.value
    is_within_pydantic = is_within_pydantic or hasattr(value, "__pydantic_fields_set__")
    fields = (value if type(value) is dict else getattr(value, "__dict__", {})) if is_within_pydantic else {}
    loaded = getattr(value, "__pydantic_fields_set__", fields)  # the others are defaults
    for name, each in snapshot.members.items():
        if type(each) is str and name in loaded and fields.get(name) is each:
            fields[name] = snapshot.members[name] = f"{each} "[:-1]
        elif isinstance(each, Snapshot) and each.members:
            _unshare_strings(each, is_within_pydantic=is_within_pydantic)


def counterparts(given: Snapshot, loaded: Snapshot, *, is_same_text: bool) -> Iterator[tuple[Snapshot, Snapshot]]:
    """Pairs the objects of two loads of a record.

    Positions alone would not do: a validator may read the clock, and a transaction may have patched the record since.
    """
    yield given, loaded
    ours, theirs = given.branches(), loaded.branches()
    if not ours:
        return
    if isinstance(given.value, ARRAYS):
        pairs: dict[Any, Any] = {}
        keys: list[Callable[[Snapshot], Hashable]] = [Snapshot.content, partial(Snapshot.content, only_required=True)]
        if is_same_text:
            keys.append(lambda each: None)  # pairs the rest in order
        for key in keys:
            taken = set(pairs.values())
            sources = {at: key(each) for at, each in theirs.items() if at not in taken}
            pairs |= equal_pairs(sources, {at: key(each) for at, each in ours.items() if at not in pairs})
    else:
        pairs = {name: name for name in ours if name in theirs}
    for own, other in pairs.items():
        yield from counterparts(ours[own], theirs[other], is_same_text=is_same_text)


def _members(value: Any) -> dict[Any, Any]:
    kind = type(value)
    if kind is dict:
        return dict(value)
    if isinstance(value, ARRAYS):
        return dict(enumerate(value))
    if is_pydantic(kind):  # reading a deprecated field as an attribute would warn
        fields = model_fields(kind)
        return {name: each for name, each in vars(value).items() if name in fields} | (value.__pydantic_extra__ or {})
    return members(value) or {}


def _hashable(value: Any) -> Hashable:
    try:
        hash(value)
    except TypeError:
        return () if isinstance(value, (*ARRAYS, dict)) else id(value)
    return type(value), value
