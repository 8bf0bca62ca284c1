"""Decides which loaded part each part of a new object continues: unknown fields travel with the object.

A member of an object continues the member of that name. An element of a list continues one of that list if it is the
same object, equals it, has its stored id, or stands in its place and is provably its copy. All else is new and inherits
nothing, and so is an object that has come from elsewhere in the record.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from itertools import takewhile
from typing import Any, TypeAlias

from msgspec.json import encode

from ..._internal.values.paths import MISSING
from .array_matching import equal_pairs, grouped
from .models import is_model
from .object_snapshots import ARRAYS, GivenObject, Snapshot, counterparts, members_of, snapshot_of
from .written_parts import WrittenPart

Elements: TypeAlias = Mapping[int, WrittenPart]
"""Some elements of a list, by their positions."""

OWN_IDS = ("id", "_id")


class OriginFinder:
    """Sets the origins of the parts of a new object.

    The application has edited the objects that it was `given`, so the origins are parts of a second load of the
    `stored` text, `value`. The object that stands for a given one in that load is its *twin*. The tables go by `id`.
    """

    def __init__(self, *, stored: bytes, value: Any, given: Sequence[GivenObject], keeps_skipped: bool) -> None:
        self._keeps_skipped = keeps_skipped
        loaded = snapshot_of(value, set())
        self._twins = defaultdict(set, {id(each.value): {id(each.value)} for each in loaded.walk()})  # for a patch
        self._snapshots: defaultdict[int, list[tuple[Snapshot, Snapshot]]] = defaultdict(list)
        for each in given:
            for ours, twin in counterparts(each.snapshot, loaded, is_same_text=each.stored == stored):
                self._twins[id(ours.value)].add(id(twin.value))
                self._snapshots[id(twin.value)].append((ours, twin))
        objects = (part for each in given for load in each.loads for part in load.walk())
        self._handed_out = {id(member) for each in objects for member in each.members.values()}

    def find(self, old: WrittenPart, new: WrittenPart) -> None:
        """Lets `new` continue `old`, and finds the origins of the parts in it."""
        if is_of_another_model(old.value, new.value):
            return
        new.origin = old
        if old.is_stored_as_written or type(old.document) is not type(new.document):
            return
        pairs = self._element_pairs(old, new) if new.is_list else self._member_pairs(old, new)
        new.is_replaced = new.is_list and not pairs and not self._keeps_skipped and self._is_changed(old, new)
        for target, source in pairs.items():
            self.find(old.parts[source], new.parts[target])

    def _twins_of(self, new: WrittenPart) -> set[int]:
        return self._twins.get(id(new.value), set()) if new.is_container else set()

    def _is_changed(self, old: WrittenPart, new: WrittenPart) -> bool:
        """Whether the application has emptied or replaced a list, of which no loaded element remains."""
        if old.parts or new.parts:
            return bool(old.parts)
        # The model may have skipped all elements. Then only the assignment of another list shows a change.
        is_in_given_object = new.parent is not None and self._twins_of(new.parent)
        return bool(is_in_given_object and self._snapshots[id(old.value)] and not self._twins_of(new))

    def _member_pairs(self, old: WrittenPart, new: WrittenPart) -> dict[Any, Any]:
        twins = {name: self._twins_of(part) for name, part in new.parts.items() if name in old.parts}
        return {name: name for name, found in twins.items() if not found or id(old.parts[name].value) in found}

    def _element_pairs(self, old: WrittenPart, new: WrittenPart) -> dict[int, int]:
        """Maps positions in the new list to those in the loaded one."""
        positions = grouped({at: id(each.value) for at, each in old.parts.items()})
        pairs, targets = {}, {}
        for at, part in new.parts.items():
            twins = self._twins_of(part)
            same = [source for twin in twins for source in positions[twin][:2]]
            if len(same) == 1:
                pairs[at] = same[0]
            elif same or not twins:  # an object that a validator returns for several elements identifies none
                targets[at] = part
        taken = set(pairs.values())
        sources = {at: each for at, each in old.parts.items() if at not in taken}
        for rule in equal_elements, self._equal_objects, elements_with_same_id:
            for target, source in (rule(sources, targets) if sources and targets else {}).items():
                pairs[target] = source
                del targets[target], sources[source]
        return pairs | copies_in_place(self._originals(sources, targets), pairs)

    def _equal_objects(self, sources: Elements, targets: Elements) -> dict[int, int]:
        """Compares with the given objects, whose generated values are not those of their twins."""
        given = {at: ours.content() for at, each in sources.items() for ours, _ in self._snapshots[id(each.value)]}
        objects = {at: each.value for at, each in targets.items() if each.is_container}
        return equal_pairs(given, {at: snapshot_of(each, set()).content() for at, each in objects.items()})

    def _originals(self, sources: Elements, targets: Elements) -> dict[int, set[int]]:
        """Finds for each target the sources of whose very objects it has one, as after `model_copy` and `replace`.

        Only a value that was loaded for one element proves that. What its twin has too is a singleton, a small number,
        a literal or a default, which any object may have.
        """
        holders = defaultdict(set)
        for at, part in sources.items():
            for ours, twin in self._snapshots[id(part.value)]:
                for name, member in identities(ours.value, ours.members) - identities(twin.value, twin.members):
                    if member in self._handed_out:
                        holders[name, member].add(at)
        proofs = {each: found.pop() for each, found in holders.items() if len(found) == 1}
        return {
            at: {proofs[each] for each in identities(part.value, members_of(part.value)) if each in proofs}
            for at, part in targets.items()
        }


def identities(value: Any, members: Mapping[Any, Any]) -> set[tuple[Any, int]]:
    """Tells which very objects an object has in which fields. The positions in an array don't count."""
    return {(None if isinstance(value, ARRAYS) else name, id(each)) for name, each in members.items()}


def copies_in_place(originals: Mapping[int, set[int]], matched: Mapping[int, int]) -> dict[int, int]:
    """Pairs the copies that have the position of their original, or its place between the `matched` neighbours.

    A copy may have taken a value from another element, which would look like a move. So the order must hold.

    >>> copies_in_place({0: {1}, 1: {2}}, {}), copies_in_place({0: {1}, 1: {0}}, {})
    ({0: 1, 1: 2}, {})
    """
    pairs = {at: at for at, found in originals.items() if at in found}
    shifted = {at: min(found) for at, found in originals.items() if len(found) == 1 and found.isdisjoint(pairs)}
    targets, sources = sorted(matched), sorted(matched.values())
    counts = Counter(shifted.values())
    for (target, source), in_order in zip(shifted.items(), sorted(shifted.values()), strict=True):
        has_same_neighbour = matched.get(last_before(target, targets), -1) == last_before(source, sources)
        if source == in_order and counts[source] == 1 and has_same_neighbour:
            pairs[target] = source
    return pairs


def last_before(position: int, positions: Sequence[int]) -> int:
    """The greatest of the sorted `positions` that is less than `position`, or -1."""
    count = bisect_left(positions, position)
    return positions[count - 1] if count else -1


def equal_elements(sources: Elements, targets: Elements) -> dict[int, int]:
    """Pairs equal elements. Those that occur several times may differ in the record, so they keep their order."""
    before, after = ({at: encode(each.document) for at, each in it.items()} for it in (sources, targets))
    # After a single insertion or removal, the other elements are in line from the start or from the end.
    in_line = zip(before.values(), after.values(), strict=False)
    head: Counter[Hashable] = Counter(old for old, _ in takewhile(lambda pair: pair[0] == pair[1], in_line))
    pairs: dict[int, int] = {}
    groups = grouped(before)
    for text, new in grouped(after).items():
        old = groups[text]
        is_unclear = len(old) > len(new) and len({encode(stored_object(sources[at])) for at in old}) > 1
        if not is_unclear:  # otherwise nothing tells which of the objects was removed
            tail = min(len(old), len(new)) - head[text]
            kept = [[*it[: head[text]], *it[len(it) - tail :]] for it in (new, old)]
            pairs.update(zip(*kept, strict=True))
    return pairs


def stored_object(part: WrittenPart) -> Any:
    return part.stored if isinstance(part.stored, dict) else None


def elements_with_same_id(sources: Elements, targets: Elements) -> dict[int, int]:
    """Pairs objects by an id that is unique and in the record. A generated default is not."""
    ids = {at: it for at, each in sources.items() if (it := id_of(each))}
    stored = {at: it for at, it in ids.items() if it.stored is not MISSING or sources[at].is_stored_as_written}
    old = {at: encode(it.document) for at, it in stored.items()}
    new = {at: encode(it.document) for at, each in targets.items() if (it := id_of(each))}
    counts = Counter(old.values())
    return equal_pairs({at: each for at, each in old.items() if counts[each] == 1}, new)


def id_of(element: WrittenPart) -> WrittenPart | None:
    for name, part in element.parts.items():
        if (name in OWN_IDS or (part.field and part.field.name in OWN_IDS)) and part.document is not None:
            return part
    return None


def is_of_another_model(old: object, new: object) -> bool:
    """Whether two objects are of different models. The unknown fields of one union member don't belong to another."""
    return not isinstance(new, type(old)) and is_model(type(old)) and is_model(type(new))
