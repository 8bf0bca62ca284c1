"""Keeps the digits of the numbers and times that a load has rounded, wherever an edit has put them.

A float can't be changed, so every copy of an object or a list holds the very float that was loaded. Such a float has
not changed, and continues the stored number. Any other continues only the number in its own place (part_origins.py).
"""

from collections import Counter, defaultdict
from collections.abc import Container, Hashable, Iterator, Mapping

from msgspec.json import encode

from .array_matching import grouped
from .doubts import Doubt, Problem
from .given_objects import LoadedNumber
from .handed_out import ROUNDED_TYPES, HandedOut
from .precision import is_read_as, is_rounded
from .written_parts import WrittenPart


def numbers_in(root: WrittenPart) -> Iterator[WrittenPart]:
    for container in root.containers():
        yield from (each for each in container.parts.values() if isinstance(each.value, ROUNDED_TYPES))


def has_respelled_number(old: WrittenPart) -> bool:
    if old.is_stored_as_written:
        return False
    return isinstance(old.value, ROUNDED_TYPES) or any(map(has_respelled_number, old.parts.values()))


def loaded_numbers(old: WrittenPart, handed_out: HandedOut) -> dict[int, LoadedNumber]:
    """The numbers and times of a record by the `id` of their objects. Empty if all are stored as they are written."""
    if not has_respelled_number(old):
        return {}
    found = defaultdict(list)
    for part in numbers_in(old):
        for value in (part.value, *handed_out.numbers_of(part)):
            found[id(value)].append(LoadedNumber(value, part))
    # A validator may return one object for several stored values.
    return {at: same[0] for at, same in found.items() if all(it.part is same[0].part for it in same)}


def match_numbers(new: WrittenPart, loaded: Mapping[int, LoadedNumber]) -> set[WrittenPart]:
    """Sets the origin of each number that was `loaded`, unless another field now has it. Returns these parts."""
    matched = set()
    for part in numbers_in(new) if loaded else ():
        if id(part.value) not in loaded:
            continue
        old = loaded[id(part.value)].part
        if old.path[-1:] == part.path[-1:] and (old.is_stored_as_written or is_read_as(old.stored, part.document)):
            part.inherits = False
            part.continue_from(old)
            matched.add(part)
    return matched


def doubt_about_digits(
    old: WrittenPart, new: WrittenPart, matched: Container[WrittenPart], added: Container[WrittenPart]
) -> Doubt | None:
    """Finds a number that is not `matched`, but may stand for a rounded one. `added` are the rebuilt containers."""
    stored = grouped({each: reading_of(each) for each in numbers_in(old)})
    numbers = list(numbers_in(new))
    origins = {each: each.origin for each in numbers if each.origin and each.origin.document == each.document}
    continued = set(origins.values())
    for reading, news in grouped({each: reading_of(each) for each in numbers if each not in matched}).items():
        rounded = {it for it in stored[reading] if not it.is_stored_as_written and is_rounded(it.stored, it.document)}
        if not rounded:
            continue
        left = Counter(each in rounded for each in stored[reading] if each not in continued)
        would_round = left[True] and sum(each not in origins for each in news) > left[False]
        spellings = {encode(each.stored if each in rounded else each.document) for each in stored[reading]}
        may_mix_up = len(spellings) > 1 and any(each in origins and each.parent in added for each in news)
        if would_round or may_mix_up:
            return Doubt(".".join(news[0].path), Problem.ROUNDED, frozenset())
    return None


def reading_of(number: WrittenPart) -> Hashable:
    """What an application sees of a number: its value, and the name of the field that has it or its list."""
    holder = number
    while holder.is_element and holder.parent:
        holder = holder.parent
    return holder.name, encode(number.document)
