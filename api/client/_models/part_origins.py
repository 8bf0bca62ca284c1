"""Decides which loaded part each part of a new object continues: unknown fields travel with the object.

An object that the application was given continues itself, wherever in the record it is now. Any other member of an
object continues the member of that name. Any other element of a list continues one of that list that is still free, if
it equals it, has its stored id, or stands in its place and is provably its copy. All else is new, and inherits nothing.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping
from itertools import takewhile
from typing import Any, TypeAlias

from msgspec.json import encode

from ..._internal.values.paths import MISSING
from .array_matching import equal_pairs, grouped
from .models import is_model
from .object_snapshots import ARRAYS, Snapshot, counterparts, snapshot_of
from .written_parts import SourceDocument, WrittenPart

Elements: TypeAlias = Mapping[int, WrittenPart]
"""Some elements of a list, by their positions."""

OWN_IDS = ("id", "_id")


class OriginFinder:
    """Sets the origins of the parts of one new object.

    The application has edited its objects, so `old` is another load of the record. `given` has their snapshots, each
    with whether the record still has the text that they were loaded from.
    """

    def __init__(self, *, old: WrittenPart, loaded: Snapshot, given: Iterable[tuple[Snapshot, bool]]) -> None:
        self._old = old
        parts = list(old.containers())
        # Shared objects identify nothing: singletons, and one that a validator returns for several elements.
        counts = Counter(map(id, [None, (), *(each.value for each in parts)]))
        by_value = {id(each.value): each for each in parts if counts[id(each.value)] == 1}
        self._by_identity = dict(by_value)
        self._snapshots: defaultdict[WrittenPart, list[tuple[Snapshot, Snapshot]]] = defaultdict(list)
        for snapshot, is_same_text in given:
            for ours, theirs in counterparts(snapshot, loaded, is_same_text=is_same_text):
                if part := old if theirs.value is old.value else by_value.get(id(theirs.value)):
                    self._by_identity[id(ours.value)] = part
                    self._snapshots[part].append((ours, theirs))
        self._taken: set[WrittenPart | None] = set()

    def find(self, new: WrittenPart) -> None:
        for part in new.containers():
            part.origin = self._by_identity.get(id(part.value))
            self._taken.add(part.origin)
        new.origin = self._old
        self._find_below(new)

    def _find_below(self, new: WrittenPart) -> None:
        if new.origin is not None and is_of_another_model(new.origin.value, new.value):
            new.origin = None
        old = new.origin
        if new.is_flat and (old is None or old.is_stored_as_written):
            return
        if old is not None and type(old.document) is type(new.document):
            if new.is_list:
                self._find_elements(old, new)
            else:
                self._find_members(old, new)
        for part in new.parts.values():
            if part.is_container:
                self._find_below(part)

    def _find_members(self, old: WrittenPart, new: WrittenPart) -> None:
        for name, part in new.parts.items():
            if part.origin is None and (earlier := old.parts.get(name)):
                has_moved = earlier in self._taken and earlier.document != part.document
                if not has_moved or part.is_list or not self._proofs(earlier).isdisjoint(identities(part)):
                    part.origin = earlier

    def _find_elements(self, old: WrittenPart, new: WrittenPart) -> None:
        sources = {at: each for at, each in old.parts.items() if each not in self._taken}
        targets = {at: each for at, each in new.parts.items() if each.origin is None}
        for rule in equal_elements, self._equal_objects, elements_with_same_id, self._copies:
            if sources and targets:
                for target, source in rule(sources, targets).items():
                    targets.pop(target).origin = sources.pop(source)
        if old.parts:
            new.is_replaced = not any(each.origin and each.origin.parent is old for each in new.parts.values())
        elif not new.parts and self._snapshots[old]:
            # The model may have skipped all elements. Then only the assignment of another list shows a change.
            is_in_given_object = new.parent is not None and id(new.parent.value) in self._by_identity
            new.is_replaced = is_in_given_object and id(new.value) not in self._by_identity

    def _equal_objects(self, sources: Elements, targets: Elements) -> dict[int, int]:
        """Compares with the given objects, whose generated values are not those of the other load."""
        given = {at: self._snapshots[each][-1][0].content() for at, each in sources.items() if self._snapshots[each]}
        objects = {at: each.value for at, each in targets.items() if each.is_container}
        return equal_pairs(given, {at: snapshot_of(each).content() for at, each in objects.items()})

    def _copies(self, sources: Elements, targets: Elements) -> dict[int, int]:
        """Finds the changed copies that have the position of their original, or its place between the neighbours."""
        old, new = (next(iter(each.values())).parent for each in (sources, targets))
        assert old is not None
        assert new is not None
        holders = defaultdict(set)
        for source, part in old.parts.items():
            for proof in self._proofs(part):
                holders[proof].add(source)
        originals = {
            at: {source for each in identities(part) if len(holders[each]) == 1 for source in holders[each]}
            for at, part in targets.items()
        }
        pairs = {at: at for at in targets if at in sources and at in originals[at]}
        shifted = {at: min(found) for at, found in originals.items() if at not in pairs and len(found) == 1}
        shifted = {at: source for at, source in shifted.items() if source in sources and source not in pairs}
        # A copy may have taken a value from another element, which would look like a move. So the order must hold.
        old_anchors = anchors({at: each if at not in sources else None for at, each in old.parts.items()})
        new_anchors = anchors({at: each.origin for at, each in new.parts.items()})
        counts = Counter(shifted.values())
        for (target, source), in_order in zip(shifted.items(), sorted(shifted.values()), strict=True):
            if source == in_order and counts[source] == 1 and old_anchors[source] is new_anchors[target]:
                pairs[target] = source
        return pairs

    def _proofs(self, old: WrittenPart) -> set[Hashable]:
        """The `identities` that only a copy of the given object has.

        What both loads share is a singleton, a small number, a literal or a default, which any object may have.
        """
        return {
            each
            for ours, theirs in self._snapshots[old]
            for each in member_identities(ours) - member_identities(theirs)
        }


def identities(part: WrittenPart) -> set[Hashable]:
    return member_identities(snapshot_of(part.value)) if part.is_container else set()


def member_identities(snapshot: Snapshot) -> set[Hashable]:
    """Tells which very objects an object has in which fields. `model_copy` and `replace` keep them."""
    is_array = isinstance(snapshot.value, ARRAYS)
    return {(None if is_array else name, id(each)) for name, each in snapshot.objects().items()}


def anchors(matched: Mapping[int, WrittenPart | None]) -> dict[int, WrittenPart | None]:
    """Returns the last loaded element that is matched up to each position."""
    found, last = {}, None
    for position, part in matched.items():
        found[position] = last = part or last
    return found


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
    old = {at: encode(it.document) for at, it in ids.items() if it.stored is not MISSING}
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


def carry_origins(meant: WrittenPart, loaded: WrittenPart, source: SourceDocument) -> None:
    """Passes the origins of an object on to what the model has `loaded` from its JSON, which is the `source`."""
    loaded.origin, loaded.is_replaced = meant.origin, meant.is_replaced
    for name, place in source.places(meant.document, loaded).items():
        carry_origins(meant.parts[place], loaded.parts[name], source)
