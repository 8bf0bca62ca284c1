"""Remembers which objects an application was given, so that a write recognizes them after any edit.

A snapshot only reads. It holds the very objects, not copies. So they stay alive, and their `id` stays theirs.
"""

from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from ..schema.models import SCALARS, is_attrs, is_model, is_pydantic, model_fields
from ..schema.objects import SEQUENCES, members
from .array_matching import equal_pairs

ARRAYS = (*SEQUENCES, set, frozenset)


@dataclass(slots=True, eq=False)
class Snapshot:
    """An object with the `members` that it had at one moment. Those that are no plain scalars are also `branches`."""

    value: Any
    members: dict[Any, Any]
    branches: dict[Any, "Snapshot"]

    def content(self, *, only_required: bool = False) -> Hashable:
        """What two equal objects have in common. A model may generate the fields that are not required."""
        if not self.members:
            return _hashable(self.value)
        fields = model_fields(type(self.value)) if only_required and is_model(type(self.value)) else None
        return tuple(
            (name, self.branches[name].content(only_required=only_required) if name in self.branches else each)
            for name, each in self.members.items()
            if fields is None or (name in fields and fields[name].is_required)
        )

    def walk(self) -> Iterator["Snapshot"]:
        yield self
        for each in self.branches.values():
            yield from each.walk()


def snapshot_of(value: Any, seen: set[int]) -> Snapshot:
    if id(value) in seen:  # an element may refer to its parent
        return Snapshot(value, {}, {})
    seen.add(id(value))
    found = members_of(value)
    branches = {name: snapshot_of(each, seen) for name, each in found.items() if type(each) not in SCALARS}
    return Snapshot(value, found, branches)


def members_of(value: Any) -> dict[Any, Any]:
    """Like `members`, but also for a set and an attrs class, and without the warning of a deprecated field."""
    if isinstance(value, ARRAYS):
        return dict(enumerate(value))
    if is_pydantic(type(value)):
        fields = model_fields(type(value))
        return {name: each for name, each in vars(value).items() if name in fields} | (value.__pydantic_extra__ or {})
    if is_attrs(type(value)):
        return {each.name: getattr(value, each.name, None) for each in value.__attrs_attrs__}
    return dict(value) if type(value) is dict else members(value) or {}


def counterparts(first: Snapshot, second: Snapshot, *, is_same_text: bool) -> Iterator[tuple[Snapshot, Snapshot]]:
    """Pairs the objects of two loads of a record.

    Positions alone would not do: a validator may read the clock, and a transaction may have patched the record since.
    """
    yield first, second
    in_first, in_second = first.branches, second.branches
    if in_first and isinstance(first.value, ARRAYS):
        pairs: dict[Any, Any] = {}
        keys: list[Callable[[Snapshot], Hashable]] = [Snapshot.content, partial(Snapshot.content, only_required=True)]
        if is_same_text:
            keys.append(lambda each: None)  # pairs the rest in order
        for key in keys:
            if len(pairs) == len(in_first):
                break
            taken = set(pairs.values())
            sources = {at: key(each) for at, each in in_second.items() if at not in taken}
            pairs |= equal_pairs(sources, {at: key(each) for at, each in in_first.items() if at not in pairs})
    else:
        pairs = {name: name for name in in_first if name in in_second}
    for first_name, second_name in pairs.items():
        yield from counterparts(in_first[first_name], in_second[second_name], is_same_text=is_same_text)


def _hashable(value: Any) -> Hashable:
    try:
        hash(value)
    except TypeError:
        return () if isinstance(value, (*ARRAYS, dict)) else id(value)
    kind: type = type(value)
    return kind, value
