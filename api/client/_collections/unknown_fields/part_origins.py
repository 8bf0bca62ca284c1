"""Decides which stored part each part of a new object continues, and so which unknown fields it inherits.

`old` is always a part of the record as it was loaded, and `new` one of the object that is written. An edited copy and
a replacement can be the very same data, so similarity never counts. A new object continues a stored one only if it

1. is the very object that was handed out for it, wherever it is now;
2. is the record itself;
3. has its ID; or
4. equals it, in the same list or field.

An ID that two objects of one list share does not count, and one that repeats between lists counts only within its list.
Equal objects with different unknown fields match only while each stays in its position.

Scalars, lists and dictionaries belong to the field that holds them. doubts.py judges the objects that remain.
"""

import inspect
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable
from functools import cached_property
from itertools import product, takewhile
from typing import Any

from msgspec.json import encode

from .array_matching import grouped
from .handed_out import HandedOut
from .precision import is_read_as
from .written_parts import Elements, WrittenPart


class Contents:
    """Compares parts without the values that the model generates at each load, such as the current time.

    `generated_fields` returns their classes and names. It costs a load, so it is called only when it is needed.
    """

    def __init__(self, generated_fields: Callable[[], set[tuple[type, str]]]) -> None:
        self._generated_fields = generated_fields

    @cached_property
    def generated(self) -> set[tuple[type, str]]:
        return self._generated_fields()

    def of(self, part: WrittenPart) -> bytes:
        has_generated = part.is_container and self.generated
        return encode(self._without_generated(part) if has_generated else part.document)

    def _without_generated(self, part: WrittenPart) -> object:
        if not part.is_container:
            return part.document
        names = [name for name in part.parts if (part.kind, name) not in self.generated]
        members = {name: self._without_generated(part.parts[name]) for name in names}
        return members if part.is_object else list(members.values())


class Matching:
    """Sets the origins in one new object.

    `patched` has the `id` of each loaded object that a patch reaches into. Its changed copy stays in its field.
    """

    def __init__(self, *, handed_out: HandedOut, contents: Contents, patched: Container[int] = ()) -> None:
        self._handed_out = handed_out
        self._contents = contents
        self._patched = patched
        self._continued: set[WrittenPart] = set()
        self.removed: list[WrittenPart] = []
        """The stored objects and lists that nothing continues."""
        self.added: list[WrittenPart] = []
        """The new objects and lists that continue nothing."""

    def exclude_continued(self, old: WrittenPart, earlier: "Matching") -> None:
        """Leaves the parts of `old` that live on elsewhere to their very objects: no other object continues them."""
        self._continued.update(earlier._continued.intersection(old.containers()))

    def match_record(self, old: WrittenPart, new: WrittenPart) -> None:
        if old.is_stored_as_written or not may_continue(old, new):
            return
        is_flat = old.is_object and all(each.is_stored_as_written for each in old.parts.values() if each.is_container)
        if is_flat and not new.origin and not self._handed_out.has_other_depth(new):
            self._match_flat(old, new)
        else:
            self.match_all(old, new)

    def _match_flat(self, old: WrittenPart, new: WrittenPart) -> None:
        """The common case, in which only the outermost object has something to keep."""
        self._link(old, new)
        for name in old.parts.keys() & new.parts.keys():
            if new.parts[name].origin is None:
                self._link(old.parts[name], new.parts[name])

    def match_all(self, old: WrittenPart, new: WrittenPart) -> None:
        """Applies the whole rule, to a record or to a part that the application has put back."""
        olds, news = old.containers(), new.containers()
        for part in news:
            if len(originals := self._handed_out.originals(part)) == 1:
                self._link(originals[0], part)
        if new.origin is None:  # the record keeps its unknown fields, even if the earlier object has moved into it
            self._link(old, new)
        for origin, part in [(each.origin, each) for each in news if each.origin in self._continued]:
            self._match_members(origin, part)
        self._match_moved_ids(olds, news)
        self.removed = list(filter(self._is_unmatched, olds))
        self.added = list(filter(self._is_unmatched, news))

    def _link(self, old: WrittenPart, new: WrittenPart) -> None:
        new.continue_from(old)
        self._continued.add(old)

    def _match(self, old: WrittenPart, new: WrittenPart) -> None:
        if may_continue(old, new):
            self._link(old, new)
            if new.is_container:
                self._match_members(old, new)

    def _is_unmatched(self, part: WrittenPart) -> bool:
        return part.origin is None and part not in self._continued

    def _unmatched_in(self, part: WrittenPart) -> dict[Any, WrittenPart]:
        """Its free members. A stored scalar is always free, because its owner may be in several places."""
        parts = part.parts.items()
        return {name: it for name, it in parts if self._is_unmatched(it) or not (it.is_container or it.origin)}

    def _match_members(self, old: WrittenPart, new: WrittenPart) -> None:
        """Matches what two matched parts have in the same field, or in the same list."""
        if type(old.document) is not type(new.document) or (old.is_stored_as_written and not old.has_containers):
            return
        if new.is_list:
            self._match_ids(old.parts.values(), new.parts.values())
            self._match_equal_elements(self._unmatched_in(old), self._unmatched_in(new))
            return
        olds = self._unmatched_in(old)
        for name, part in self._unmatched_in(new).items():
            if name in olds and self._stays_in_field(olds[name], part):
                self._match(olds[name], part)

    def _stays_in_field(self, old: WrittenPart, new: WrittenPart) -> bool:
        if new.is_container and not old.is_container:
            return False
        if not (old.is_model_object and new.is_container) or id(old.whole_value) in self._patched:
            return True
        has_same_id = old.identifier is not None and old.identifier == new.identifier
        return has_same_id or self._contents.of(old) == self._contents.of(new)

    def _match_ids(self, olds: Iterable[WrittenPart], news: Iterable[WrittenPart]) -> None:
        """An ID that several of the stored objects have, or several of the new ones, identifies none of them."""
        sources, targets = (grouped({it: it.identifier for it in parts if it.identifier}) for parts in (olds, news))
        for identifier, same_id in targets.items():
            before, after = (grouped({it: it.model_class for it in parts}) for parts in (sources[identifier], same_id))
            for old, new in product(only_ones(before.values()), only_ones(after.values())):
                if self._is_unmatched(old) and self._is_unmatched(new):
                    self._match(old, new)

    def _match_moved_ids(self, olds: list[WrittenPart], news: list[WrittenPart]) -> None:
        """Follows an ID to another list or field, unless its class has the same IDs in several, as line numbers do."""
        if not any(self._is_unmatched(each) and each.identifier for each in olds):
            return
        for kind, stored in grouped({each: each.model_class for each in olds if each.identifier}).items():
            if len({each.identifier for each in stored}) == len(stored):
                self._match_ids(stored, [each for each in news if kind in inspect.getmro(each.model_class)])

    def _match_equal_elements(self, olds: Elements, news: Elements) -> None:
        if not olds or not news:
            return
        pairs = {}
        if any(each.is_container for each in news.values()) and self._contents.generated:
            pairs = self._handed_out.equal_elements(olds, news)
        pairs |= equal_elements(without(olds, pairs.values()), without(news, pairs), self._contents.of)
        for at, source in pairs.items():
            self._match(olds[source], news[at])

    def restore_digits(self) -> None:
        """Matches by field and position where nothing is at stake but the digits of numbers that have not changed."""
        for new in filter(self._is_unmatched, self.added):
            if new.parent is None or (owner := new.parent.origin) is None:
                continue
            old = owner.parts.get(new.name)
            has_shifted = owner.is_list and len(owner.parts) != len(new.parent.parts)
            if old is not None and not has_shifted and self._is_unmatched(old) and has_only_digits(old):
                self._match(old, new)


def may_continue(old: WrittenPart, new: WrittenPart) -> bool:
    """The unknown fields of one member of a union don't belong to another."""
    return not (old.has_fields and new.has_fields) or issubclass(new.model_class, old.model_class)


def only_ones(groups: Iterable[list[WrittenPart]]) -> list[WrittenPart]:
    return [each[0] for each in groups if len(each) == 1]


def equal_elements(olds: Elements, news: Elements, content: Callable[[WrittenPart], Hashable]) -> dict[int, int]:
    """Maps the positions of new elements to those of the stored ones that they equal.

    Equal objects that differ in the record can be told apart only as long as each stays in its position.
    """
    before, after = ({at: content(each) for at, each in it.items()} for it in (olds, news))
    # After a single insertion or removal, the other elements are in line from the start or from the end.
    in_line = zip(before.values(), after.values(), strict=False)
    head = Counter(old for old, _ in takewhile(lambda pair: pair[0] == pair[1], in_line))
    pairs: dict[int, int] = {}
    groups = grouped(before)
    for text, new in grouped(after).items():
        old = groups[text]
        if are_interchangeable([olds[at] for at in old]):
            tail = min(len(old), len(new)) - head[text]
            kept = [[*it[: head[text]], *it[len(it) - tail :]] for it in (new, old)]
            pairs.update(zip(*kept, strict=True))
        elif {*old} <= {*new}:
            pairs.update(zip(old, old, strict=True))
    return pairs


def are_interchangeable(equals: list[WrittenPart]) -> bool:
    if len(equals) < 2 or all(not each.is_container or has_only_digits(each) for each in equals):
        return True
    return all(each.stored == equals[0].stored for each in equals)


def has_only_digits(old: WrittenPart) -> bool:
    """Whether the model would write a stored part again as it is, apart from rounding."""
    if old.is_stored_as_written:
        return True
    if not old.is_container:
        return is_read_as(old.stored, old.document)
    read = [each for each in old.parts.values() if each.place is not None]
    is_all_read = type(old.stored) is type(old.document) and len(read) == len(old.stored)
    return is_all_read and all(map(has_only_digits, read))


def without(elements: Elements, positions: Iterable[int]) -> Elements:
    excluded = set(positions)
    return {at: each for at, each in elements.items() if at not in excluded}
