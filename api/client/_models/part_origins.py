"""Decides which stored part each part of a new object continues, and so which unknown fields it inherits.

`old` is always a part of the record as it was loaded, and `new` one of the object that is written. The whole record is
matched at once, so that objects can move between lists, fields and dictionaries:

1. The very object that the application was given continues itself, wherever it is.
2. Within two matched parts, lists, scalars and unchanged objects continue those of their field or list.
3. The other objects are compared with the unmatched ones of their class, and matching_rule.py judges each pair. Every
   new match leads back to step 2, so the outer objects go first.
"""

import inspect
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from functools import cached_property
from itertools import groupby
from typing import Any

from msgspec.json import encode

from ..._internal.documents.precision import is_read_as
from .array_matching import grouped
from .handed_out import HandedOut
from .list_positions import copies_in_place, equal_elements, gaps, is_shift_of_numbers
from .matching_rule import Pair, Place, Verdict, is_close_call, judge
from .stored_classes import StoredClass, is_named_id
from .written_parts import Elements, WrittenPart


class Matching:
    """Sets the origins in one new object.

    `generated_fields` returns the classes and names of the fields that differ at each load. It costs a load, so it is
    called only if objects have to be compared. With `is_patch`, an object always continues the one in its field.
    """

    def __init__(
        self, *, handed_out: HandedOut, generated_fields: Callable[[], set[tuple[type, str]]], is_patch: bool
    ) -> None:
        self._handed_out = handed_out
        self._generated_fields = generated_fields
        self._is_patch = is_patch
        self.removed: list[WrittenPart] = []
        """The stored objects and lists that nothing continues."""
        self._continued: set[WrittenPart] = set()
        self._predecessors: dict[WrittenPart, WrittenPart] = {}
        """For a new part, the stored one that had its field or position."""
        self._gaps: dict[WrittenPart, WrittenPart] = {}
        """For the elements in a stretch of a list whose length has changed, the first stored one there."""
        self._copies: dict[WrittenPart, WrittenPart] = {}
        """For a new element, the stored one in its position whose loaded values it holds."""
        self._contested: set[WrittenPart] = set()
        """The parts with several equally good matches. Only a field or a copy can still decide for them."""
        self._doubts: list[tuple[WrittenPart, list[WrittenPart]]] = []
        """New parts, each with stored ones that it may or may not continue."""
        self._close_calls: list[tuple[Pair, WrittenPart]] = []
        """Matches, each with a stored part that fits about as well."""

    def run(self, old: WrittenPart, new: WrittenPart) -> None:
        """Matches a whole record, or a part that the application has put back."""
        if new.parent or old.parent:
            self._match_all(old, new)
            return
        if old.is_stored_as_written or not may_continue(old, new):
            return
        is_flat = old.is_object and all(each.is_stored_as_written for each in old.parts.values() if each.is_container)
        if is_flat and not new.origin and not self._handed_out.has_other_depth(new):
            self._match_flat(old, new)
        else:
            self._match_all(old, new)

    def _match_all(self, old: WrittenPart, new: WrittenPart) -> None:
        news = new.containers()
        self._match_same_objects(news)
        if new.origin is None:  # the record keeps its unknown fields, even if the earlier object has moved into it
            self._link(old, new)
        for origin, part in [(each.origin, each) for each in news if each.origin in self._continued]:
            self._match_members(origin, part)
        self._match_by_rule(old.containers(), news)
        self.removed = list(filter(self._is_unmatched, old.containers()))

    def doubts(self) -> Iterator[tuple[WrittenPart, list[WrittenPart]]]:
        """Yields the new parts that remain in doubt, each with the stored parts whose unknown fields depend on it."""
        seen = set()
        for new, olds in self._doubts:
            if new.origin is None and (id(olds), new.path) not in seen:  # many parts may share one long list
                seen.add((id(olds), new.path))
                yield new, self._lost_with(olds)
            elif [new.origin] == olds:
                yield new, olds
        for winner, loser in self._close_calls:
            yield winner.new, [winner.old, *self._lost_with([loser])]

    def _lost_with(self, olds: list[WrittenPart]) -> list[WrittenPart]:
        """The unmatched ones of these stored parts, and the unmatched parts within them."""
        parts = (part for old in olds if self._is_unmatched(old) for part in old.containers())
        return list(filter(self._is_unmatched, parts))

    def _link(self, old: WrittenPart, new: WrittenPart) -> None:
        new.continue_from(old)
        self._continued.add(old)

    def _match(self, old: WrittenPart, new: WrittenPart) -> None:
        self._link(old, new)
        if new.is_container:
            self._match_members(old, new)

    def _is_unmatched(self, part: WrittenPart) -> bool:
        return part.origin is None and part not in self._continued

    def _match_flat(self, old: WrittenPart, new: WrittenPart) -> None:
        """The common case, in which only the outermost object has something to keep."""
        self._link(old, new)
        for name in old.parts.keys() & new.parts.keys():
            if new.parts[name].origin is None:
                self._link(old.parts[name], new.parts[name])

    # Step 1

    def _match_same_objects(self, news: list[WrittenPart]) -> None:
        for new in news:
            if len(originals := self._handed_out.originals(new)) == 1:
                self._link(originals[0], new)

    # Step 2

    def _match_members(self, old: WrittenPart, new: WrittenPart) -> None:
        if type(old.document) is not type(new.document) or (old.is_stored_as_written and not old.has_containers):
            return
        olds = {name: each for name, each in old.parts.items() if not each.is_container or self._is_unmatched(each)}
        news = {name: each for name, each in new.parts.items() if each.origin is None}
        if not new.is_list:
            for name in (name for name in news if name in olds):
                self._match_field(olds[name], news[name])
        elif olds and news:
            self._match_equal_elements(olds, news)
            self._note_positions(old, new)

    def _match_field(self, old: WrittenPart, new: WrittenPart) -> None:
        if not may_continue(old, new):
            return
        may_be_another_object = old.is_object and new.is_object and not old.is_dictionary and not self._is_patch
        if may_be_another_object and self._content(old) != self._content(new):
            self._predecessors[new] = old
        else:
            self._match(old, new)

    def _match_equal_elements(self, olds: Elements, news: Elements) -> None:
        pairs = {}
        if any(each.is_container for each in news.values()) and self._generated:
            pairs = self._handed_out.equal_elements(olds, news)
        pairs |= equal_elements(without(olds, pairs.values()), without(news, pairs), self._content)
        has_moves = any(at != source for at, source in pairs.items())
        if has_moves and len(pairs) < len(news) and is_shift_of_numbers(olds, news, self._content):
            pairs = self._unshifted(olds, news, pairs)
        for at, source in pairs.items():
            if may_continue(olds[source], news[at]):
                self._match(olds[source], news[at])

    def _unshifted(self, olds: Elements, news: Elements, pairs: dict[int, int]) -> dict[int, int]:
        """Decides for elements that may only have come to equal their neighbours. Copies in their positions have."""
        moved = {at: source for at, source in pairs.items() if at != source}
        if all(at in found for at, found in self._handed_out.sources_of_values(olds, news).items() if at in moved):
            self._contested.update(news[at] for at in moved)
            return {at: source for at, source in pairs.items() if at == source}
        for at, source in moved.items():
            if not any(map(is_named_id, news[at].parts.values())):
                self._doubts.append((news[at], [olds[source]]))
        return pairs

    def _note_positions(self, old: WrittenPart, new: WrittenPart) -> None:
        """Notes for step 3 which of the remaining elements of a list stand where a stored one stood."""
        olds = {at: each for at, each in old.parts.items() if each.is_container and self._is_unmatched(each)}
        news = {at: each for at, each in new.parts.items() if each.is_container and self._is_unmatched(each)}
        if not olds or not news:
            return
        matched = {at: each.origin.name for at, each in new.parts.items() if each.origin and each.origin.parent is old}
        for sources, targets in gaps(olds, news, matched):
            before, after = [olds[at] for at in sources], [news[at] for at in targets]
            if len(before) == len(after):
                self._predecessors.update(zip(after, before, strict=True))
            elif before:
                self._gaps.update(dict.fromkeys([*before, *after], before[0]))
        for at, source in copies_in_place(self._handed_out.sources_of_values(olds, news), matched).items():
            self._copies[news[at]] = olds[source]

    def _content(self, part: WrittenPart) -> bytes | None:
        """The JSON of a part without the values that the model generates. None if it is such a value."""
        if (part.is_element and not part.is_container) or not self._generated:
            return encode(part.document)
        return None if self._is_generated(part) else encode(self._without_generated(part))

    def _without_generated(self, part: WrittenPart) -> Any:
        members = {name: self._without_generated(it) for name, it in part.parts.items() if not self._is_generated(it)}
        return members if part.is_object else list(members.values()) or part.document

    def _is_generated(self, part: WrittenPart) -> bool:
        return part.parent is not None and (part.parent.kind, part.name) in self._generated

    @cached_property
    def _generated(self) -> set[tuple[type, str]]:
        return self._generated_fields()

    # Step 3

    def _match_by_rule(self, olds: list[WrittenPart], news: list[WrittenPart]) -> None:
        stored = grouped({each: each.kind for each in olds})
        classes: dict[Any, StoredClass] = {}
        olds, news = (list(filter(may_move_alone, it)) for it in (olds, news))
        waiting = set(filter(self._is_unmatched, (*olds, *news)))
        while waiting:
            ready = outermost(waiting, stored)
            waiting -= ready
            old_groups, new_groups = (self._by_kind(it, stored, waiting) for it in (olds, news))
            for kind in {stored_kind(each, stored) for each in ready} & old_groups.keys() & new_groups.keys():
                if kind not in classes:
                    classes[kind] = StoredClass(
                        stored=stored[kind], content=self._content, was_assigned=self._handed_out.was_assigned
                    )
                pairs = self._pairs(classes[kind], old_groups[kind], new_groups[kind])
                ranked = sorted(pairs, key=lambda each: -each.points)
                self._match_likeliest(ranked)
                self._note_close_calls(ranked)
                self._guess_for_digits(ranked)
            waiting = set(filter(self._is_unmatched, waiting))

    def _by_kind(
        self, parts: list[WrittenPart], stored: Container[Any], waiting: set[WrittenPart]
    ) -> dict[Any, list[WrittenPart]]:
        ready = (each for each in parts if self._is_unmatched(each) and each not in waiting)
        return grouped({each: stored_kind(each, stored) for each in ready})

    def _pairs(self, stored: StoredClass, olds: list[WrittenPart], news: list[WrittenPart]) -> Iterator[Pair]:
        """Compares each new object with the stored ones that its values or its place suggest."""
        available = set(olds)
        for new, suggested, crowd in stored.suggestions(olds, news):
            if crowd and not self._has_unmatched_owner(new):
                self._doubts.append((new, crowd))
            nearby = [table.get(new) for table in (self._predecessors, self._copies, self._gaps)]
            for old in dict.fromkeys([*nearby, *suggested]):
                if old is not None and old in available:
                    yield stored.compared(old, new, self._place(old, new), is_copy=self._copies.get(new) is old)

    def _place(self, old: WrittenPart, new: WrittenPart) -> Place:
        if self._predecessors.get(new) is old or self._copies.get(new) is old:
            return Place.SAME_POSITION if new.is_element else Place.SAME_FIELD
        if new in self._gaps and self._gaps[new] is self._gaps.get(old):
            return Place.SAME_GAP
        return Place.SAME_CONTAINER if new.parent and new.parent.origin is old.parent else Place.ELSEWHERE

    def _match_likeliest(self, ranked: list[Pair]) -> None:
        """Matches the objects that are each other's best match, and notes the doubts."""
        for _, group in groupby(ranked, lambda each: each.points):
            tied = {each: self._verdict(each) for each in group if self._is_open(each)}
            self._contested |= contested_parts(tied)
            for pair, verdict in tied.items():
                is_clear = self._contested.isdisjoint((pair.old, pair.new)) or pair.is_copy
                fits = verdict in (Verdict.SAME, Verdict.PROBABLY_SAME)
                if fits and self._is_open(pair) and (is_clear or pair.place is Place.SAME_FIELD):
                    self._match(pair.old, pair.new)
                if verdict is not Verdict.DIFFERENT and not (verdict is Verdict.SAME and is_clear):
                    self._doubts.append((pair.new, [pair.old]))

    def _note_close_calls(self, ranked: list[Pair]) -> None:
        winners = {pair.new: pair for pair in ranked if pair.new.origin is pair.old}
        for pair in ranked:
            winner = winners.get(pair.new, pair)
            if winner is not pair and is_close_call(winner, pair, is_loser_gone=self._is_unmatched(pair.old)):
                self._close_calls.append((winner, pair.old))

    def _guess_for_digits(self, ranked: list[Pair]) -> None:
        """Matches by position where only digits are at stake, because a wrong guess then does no harm."""
        in_doubt = {new for new, olds in self._doubts if olds != [self._predecessors.get(new)]}
        for pair in ranked:
            is_left = pair.place is Place.SAME_POSITION and self._is_open(pair) and pair.new not in in_doubt
            if is_left and differs_only_in_digits(pair.old):
                self._match(pair.old, pair.new)

    def _is_open(self, pair: Pair) -> bool:
        return self._is_unmatched(pair.old) and self._is_unmatched(pair.new)

    def _verdict(self, pair: Pair) -> Verdict:
        """Unless it has an ID, an object in a field comes and goes with the object that has the field."""
        unmatched_owners = self._has_unmatched_owner(pair.old) + self._has_unmatched_owner(pair.new)
        verdict = judge(pair)
        if not unmatched_owners or pair.has_id:
            return verdict
        return Verdict.UNCLEAR if unmatched_owners == 1 and verdict is Verdict.SAME else Verdict.DIFFERENT

    def _has_unmatched_owner(self, part: WrittenPart) -> bool:
        return part.parent is not None and part.parent.has_fields and self._is_unmatched(part.parent)


def outermost(waiting: set[WrittenPart], stored: Container[Any]) -> set[WrittenPart]:
    """The parts to match next. A class waits for those around its objects, which tell where these objects were."""
    inner = {each for each in waiting if not waiting.isdisjoint(ancestors(each))}
    later = {stored_kind(each, stored) for each in inner}
    whole_classes = {each for each in waiting if stored_kind(each, stored) not in later}
    return whole_classes or waiting - inner  # a class that contains itself is matched level by level


def contested_parts(tied: dict[Pair, Verdict]) -> set[WrittenPart]:
    """The parts that have a rival, or several matches, among pairs with equal points."""
    fitting = (pair for pair, verdict in tied.items() if verdict in (Verdict.SAME, Verdict.PROBABLY_SAME))
    matches = Counter(part for pair in fitting for part in (pair.old, pair.new))
    rivals = {part for pair, verdict in tied.items() if verdict is Verdict.RIVAL for part in (pair.old, pair.new)}
    return rivals | {part for part, count in matches.items() if count > 1}


def may_continue(old: WrittenPart, new: WrittenPart) -> bool:
    """The unknown fields of one member of a union don't belong to another."""
    return isinstance(new.value, old.kind) or not (old.has_fields and new.has_fields)


def may_move_alone(part: WrittenPart) -> bool:
    """A list in a field belongs to the object that has the field."""
    return part.is_object or (part.parent is not None and not part.parent.has_fields)


def stored_kind(part: WrittenPart, stored: Container[Any]) -> Any:
    """The class whose stored objects a part may continue. The model converts a dictionary that stands for an object."""
    siblings = part.parent.origin.parts if part.kind is dict and part.parent and part.parent.origin else {}
    sibling = siblings.get(part.name) or (siblings.get(0) if part.is_element else None)
    if sibling and sibling.has_fields and not part.is_dictionary:
        return sibling.kind
    return next((each for each in inspect.getmro(part.kind) if each in stored), None)


def differs_only_in_digits(old: WrittenPart) -> bool:
    """Whether the model would write a stored part again as it is, apart from rounding."""
    if old.is_stored_as_written:
        return True
    if not old.is_container:
        return is_read_as(old.stored, old.document)
    read = [each for each in old.parts.values() if each.place is not None]
    is_all_read = type(old.stored) is type(old.document) and len(read) == len(old.stored)
    return is_all_read and all(map(differs_only_in_digits, read))


def ancestors(part: WrittenPart) -> Iterator[WrittenPart]:
    while part.parent:
        part = part.parent
        yield part


def without(elements: Elements, positions: Iterable[int]) -> Elements:
    excluded = set(positions)
    return {at: each for at, each in elements.items() if at not in excluded}
