"""Merges the JSON of a new object with the stored JSON of the parts that it continues.

Three documents meet in each part: the `stored` one, what the model writes for the object that it has loaded from that,
and what it writes for the new one. What only the first has is carried over, and what the last two share is unchanged.
"""

from collections.abc import Callable, Container
from itertools import chain
from typing import Any

import msgspec

from ..schema.objects import is_same
from .carried_parts import CarriedPart, SkippedElements, UnknownField
from .object_snapshots import members_of
from .precision import is_read_as, is_respelling
from .written_parts import FieldPath, WrittenPart


class Overlay:
    """Merges the three documents of a write, and notes what it takes over from the stored one.

    In the fields that it `spares`, an unchanged value stays as it is stored. Elsewhere, only rounded numbers and times
    are restored, and with `keeps_replaced` also the values for which the model has read a fallback. A list that
    has lost all of its loaded elements also loses the skipped ones, unless its `id` is among those that are
    `patched`, because an edit of a patch names the elements that it removes.
    """

    def __init__(
        self,
        *,
        restore: Callable[[Any, Any], Any] = lambda stored, written: stored,
        spares: Callable[[FieldPath], bool] = lambda path: False,
        keeps_replaced: bool = False,
        patched: Container[int] = (),
    ) -> None:
        self._restore = restore
        self._spares = spares
        self._keeps_replaced = keeps_replaced
        self._patched = patched
        self.carried: list[CarriedPart] = []
        """The unknown fields and skipped elements in the result."""
        self.spared: set[FieldPath] = set()
        """The fields whose stored form was kept."""

    def merged(self, new: WrittenPart) -> Any:
        if not new.inherits:
            return new.document
        old = new.origin
        if old is None or old.is_stored_as_written:
            return self._members(new)
        stored = old.stored
        kinds = {type(stored), type(old.document), type(new.document)}
        if kinds == {dict}:
            return self._object(old, new)
        is_unchanged = old.document == new.document
        if new.is_container and len(kinds) > 1 and not is_unchanged:
            return self._members(new)
        if kinds == {list} and (len(stored) > len(old.document) or any(isinstance(it, dict | list) for it in stored)):
            return self._array(old, new)
        if is_unchanged and is_same(old.value, new.value) and self._spare(new):
            return stored
        if kinds == {list}:
            return self._array(old, new)
        may_be_fallback = self._keeps_replaced and is_unchanged and isinstance(stored, str | msgspec.Raw)
        if may_be_fallback and is_same(old.value, new.value) and not is_respelling(stored, old.document):
            return stored
        is_rounded = is_unchanged and is_read_as(stored, old.document)
        return self._restore(stored, new.document) if is_rounded else new.document

    def _members(self, new: WrittenPart) -> Any:
        """Merges a container that inherits nothing itself, but has an object that has moved into it."""
        members = {name: self.merged(each) for name, each in new.parts.items()}
        return members if new.is_object else list(members.values())

    def _spare(self, part: WrittenPart) -> bool:
        """Returns whether a part keeps its stored form, and notes its field if so."""
        if is_spared := self._spares(part.path):
            self.spared.add(part.path)
        return is_spared

    def _object(self, old: WrittenPart, new: WrittenPart) -> dict[str, Any]:
        spellings, fallbacks = old.spellings, old.keys_by_fallback()
        result: dict[str, Any] = {}
        for name, part in new.parts.items():
            if name in fallbacks:
                result |= self._items_under_fallback(old, part, fallbacks[name])
            else:
                key = spellings[name] if name in spellings and self._spare(new) else name
                result[key] = self.merged(part)
        # An earlier name of a field goes, or an application that reads only that would see an outdated value.
        names = (name for each in new.fields.values() for name in each.other_names)
        known = {*old.document, *new.document, *spellings.values(), *names, *chain(*fallbacks.values())}
        if id(old.whole_value) not in self._patched:  # a patch has put its value of an excluded field in the record
            known.update(changed_excluded_names(old, new))
        for name, member in old.stored.items():
            if name not in known and not old.is_pruned(name):
                result[name] = member
                self.carried.append(UnknownField(new, result, name, member))
        return result

    def _items_under_fallback(self, old: WrittenPart, item: WrittenPart, keys: list[str]) -> dict[str, Any]:
        """The stored items whose `keys` all load as that of `item`. A new value comes last, so that it is read."""
        stored = {key: old.stored[key] for key in keys}
        loaded = old.parts[item.name]
        if item.document == loaded.document and item.origin in (None, loaded):
            return stored
        stored.pop(item.name, None)
        return stored | {item.name: self.merged(item)}

    def _array(self, old: WrittenPart, new: WrittenPart) -> list[Any]:
        parts = list(new.parts.values())
        places = {each: each.origin.place for each in parts if each.origin and each.origin.parent is old}
        if len(parts) == len(old.parts):  # a skipped element stays behind one that takes the place of its neighbour
            remaining = set(places.values())
            pairs = zip(parts, old.parts.values(), strict=True)
            places = {part: earlier.place for part, earlier in pairs if earlier.place not in remaining} | places
        is_unchanged = old.document == new.document and [each.origin for each in parts] == list(old.parts.values())
        if (is_unchanged or isinstance(new.value, set | frozenset)) and self._spare(new):
            parts.sort(key=lambda each: len(old.stored) if places.get(each) is None else places[each])
        is_emptied = bool(old.parts) and not parts and id(old.whole_value) not in self._patched
        skipped = {} if is_emptied else skipped_after(kept_places(old, new), set(places.values()) - {None})
        loaded = [self.merged(each) for each in parts]
        if not skipped:
            return loaded
        result = [old.stored[each] for each in skipped.pop(None, ())]
        for part, element in zip(parts, loaded, strict=True):
            result += [element, *(old.stored[each] for each in skipped.pop(places.get(part), ()))]
        self.carried.append(SkippedElements(new, result, loaded, list(result)))
        return result


def changed_excluded_names(old: WrittenPart, new: WrittenPart) -> list[str]:
    """The names of the fields that the model reads but never writes, and whose stored values are outdated."""
    excluded = [each for each in old.declared_fields.values() if each.is_excluded]
    if not excluded or not new.has_fields:
        return []
    before, after = members_of(old.value), members_of(new.value)
    return [name for it in excluded if not is_same(before.get(it.name), after.get(it.name)) for name in it.names]


def kept_places(old: WrittenPart, new: WrittenPart) -> set[int]:
    """The positions of the stored elements that the model has not loaded, but that stay in the record.

    One that fails its own type may come from a newer model. A valid one was pruned by a validator, and goes, unless a
    set has merely merged it with an element that it still has.
    """
    missing = set(range(len(old.stored))).difference(each.place for each in old.parts.values())
    if not old.is_list:
        return missing
    alone = {place: old.loaded_alone(old.stored[place]) for place in missing}
    is_set = isinstance(new.value, set | frozenset)
    return {place for place, found in alone.items() if not found or (is_set and found[0] in new.value)}


def skipped_after(skipped: set[int], remaining: set[int]) -> dict[int | None, list[int]]:
    """Groups the `skipped` positions of a stored array by the `remaining` one before them.

    >>> skipped_after({0, 2, 4}, remaining={1})
    {None: [0], 1: [2, 4]}
    """
    groups: dict[int | None, list[int]] = {}
    previous = None
    for position in sorted(skipped | remaining):
        if position in remaining:
            previous = position
        else:
            groups.setdefault(previous, []).append(position)
    return groups
