"""Lines up the elements of an edited list with the stored ones. A pairing maps new positions to stored ones."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import takewhile
from typing import Any

from msgspec import Raw
from msgspec.json import encode

from .array_matching import grouped
from .models import parsed
from .written_parts import Elements, WrittenPart


def equal_elements(olds: Elements, news: Elements, content: Callable[[WrittenPart], Hashable]) -> dict[int, int]:
    """Pairs equal elements. Those that occur several times may differ in the record, so they keep their order."""
    before, after = ({at: content(each) for at, each in it.items()} for it in (olds, news))
    # After a single insertion or removal, the other elements are in line from the start or from the end.
    in_line = zip(before.values(), after.values(), strict=False)
    head = Counter(old for old, _ in takewhile(lambda pair: pair[0] == pair[1], in_line))
    pairs: dict[int, int] = {}
    groups = grouped(before)
    for text, new in grouped(after).items():
        old = groups[text]
        is_unclear = len(old) > len(new) and len({encode(stored_object(olds[at])) for at in old}) > 1
        if not is_unclear:  # otherwise nothing tells which of the objects was removed
            tail = min(len(old), len(new)) - head[text]
            kept = [[*it[: head[text]], *it[len(it) - tail :]] for it in (new, old)]
            pairs.update(zip(*kept, strict=True))
    return pairs


def stored_object(part: WrittenPart) -> Any:
    return part.stored if isinstance(part.stored, dict) else None


def is_shift_of_numbers(olds: Elements, news: Elements, content: Callable[[WrittenPart], bytes | None]) -> bool:
    """Whether the objects may have stayed in place while one amount was added to their numbers.

    Ranks 1, 2, 3 then become 2, 3, 4, which looks just like the removal of the first object and a new last one.
    """
    if olds.keys() != news.keys() or not all(each.is_object for each in (*olds.values(), *news.values())):
        return False
    amounts = set()
    for at, new in news.items():
        before, after = (parsed(content(each) or b"{}") for each in (olds[at], new))
        for first, second in ((before.get(name), each) for name, each in after.items() if before.get(name) != each):
            if not isinstance(first, Raw) or not isinstance(second, Raw):
                return False
            amounts.add(Decimal(bytes(second).decode()) - Decimal(bytes(first).decode()))
    return len(amounts) == 1


def gaps(olds: Iterable[int], news: Iterable[int], matched: Mapping[int, int]) -> list[tuple[list[int], list[int]]]:
    """Groups the positions of the unmatched stored and new elements by the `matched` element that they follow.

    >>> gaps([1, 3, 4], [2], matched={1: 0, 3: 2})
    [([1], [2]), ([3, 4], [])]
    """
    targets, sources = sorted(matched), sorted(matched.values())
    found: defaultdict[int, tuple[list[int], list[int]]] = defaultdict(lambda: ([], []))
    for at in olds:
        found[last_before(at, sources)][0].append(at)
    for at in news:
        found[matched.get(last_before(at, targets), -1)][1].append(at)
    return list(found.values())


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
