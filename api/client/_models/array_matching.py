"""Matches the elements of two versions of a JSON array, so that a rewrite can keep each element as it is stored.

A model may skip, convert and reorder elements when it loads an array, and the application then edits the result.
`stored_positions` traces the first step back, and `earlier_positions` the second. Values are JSON with Raw numbers.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Raw
from msgspec.json import encode

from ..._internal.documents.precision import is_read_as, rough_forms

PAIRS_MAX = 100_000
"""Limits the pairs of elements that one shared value suggests. In a long array, a common value identifies nothing."""

TRIALS_MAX = 200
"""Limits how often a record is loaded to find the skipped elements of one array. Similarity decides the rest."""

OWN_IDS = ("id", "_id")


def stored_positions(stored: list[Any], loaded: list[Any], is_skipped: Callable[[set[int]], bool]) -> dict[int, int]:
    """Maps the positions of the `loaded` elements to those of the `stored` ones.

    `is_skipped` tells whether the record loads as the same object without the stored elements at some positions.
    """
    if len(stored) == len(loaded) and all(map(agrees, stored, loaded)):
        return {each: each for each in range(len(stored))}
    skipped = _skipped_positions(stored, loaded, is_skipped) if len(stored) > len(loaded) else set()
    return _paired(stored, [each for each in range(len(stored)) if each not in skipped], loaded, range(len(loaded)))


def _skipped_positions(stored: list[Any], loaded: list[Any], is_skipped: Callable[[set[int]], bool]) -> set[int]:
    guess = _paired(stored, range(len(stored)), loaded, range(len(loaded)))
    counterparts = {source: loaded[position] for position, source in guess.items()}
    unpaired = set(range(len(stored))) - counterparts.keys()
    if is_skipped(unpaired):
        return unpaired
    # The guess was wrong, so elements are tried one by one: the unpaired first, then those unlike their partner.
    suspects = [*unpaired, *sorted(counterparts, key=lambda each: agrees(stored[each], counterparts[each]))]
    skipped: set[int] = set()
    for each in suspects[:TRIALS_MAX]:
        if len(skipped) < len(unpaired) and is_skipped(skipped | {each}):
            skipped.add(each)
    return skipped


def earlier_positions(before: list[Any], after: list[Any]) -> dict[int, int]:
    """Maps the positions in an edited array to the earlier ones. New elements have none.

    An element that equals no earlier one is an edit of the one with the same identifier, or of one that stood behind
    the same unchanged element, or else of the one in its own place.

    >>> earlier_positions(["a", "b", "c"], ["b", "new", "C"])
    {0: 1, 2: 2}
    """
    positions = _equal_positions(list(map(encode, before)), list(map(encode, after)))
    if (name := _identifying_field(before, after)) is not None:
        sources = {encode(each[name]): source for source, each in enumerate(before)}
        identifiers = enumerate(encode(each[name]) for each in after)
        positions = {target: sources[each] for target, each in identifiers if each in sources}
        if name in OWN_IDS:  # an element with another id is a new one, unless nothing else in it has changed
            return positions | _renumbered(before, after, name, positions)
    old_gaps = _gaps(len(before), {each: each for each in positions.values()})
    for anchor, gap in _gaps(len(after), positions).items():
        old_gap = old_gaps.get(anchor, [])
        if len(gap) == len(old_gap):
            positions.update(zip(gap, old_gap, strict=True))
        else:
            positions.update(_paired(before, old_gap, after, gap))
    left = set(range(len(before))).difference(positions.values())
    return positions | {each: each for each in range(len(after)) if each not in positions and each in left}


def _renumbered(before: list[Any], after: list[Any], name: str, known: Mapping[int, int]) -> dict[int, int]:
    """Returns the positions at which only the field `name` has changed."""
    free = set(range(min(len(before), len(after)))).difference(known, known.values())
    return {each: each for each in free if before[each] | {name: None} == after[each] | {name: None}}


def _identifying_field(before: list[Any], after: list[Any]) -> str | None:
    """Returns the id of the objects in an array, or else the first text or reference that tells them all apart.

    Other numbers identify nothing, because an edit often gives an object the amount or the rank of another one.

    >>> _identifying_field([{"rank": Raw(b"1"), "unit": "kg", "sku": "a"}], [{"unit": "kg", "sku": c} for c in "ab"])
    'sku'
    """
    elements = [*before, *after]
    if not before or not all(isinstance(each, dict) for each in elements):
        return None
    for name in (*OWN_IDS, *before[0]):
        kinds = (str, Raw) if name in OWN_IDS or name.endswith(("_id", "Id")) else (str,)
        if all(isinstance(each.get(name), kinds) for each in elements) and all(
            len({encode(each[name]) for each in array}) == len(array) for array in (before, after)
        ):
            return str(name)
    return None


def _equal_positions(before: list[bytes], after: list[bytes]) -> dict[int, int]:
    """Pairs equal elements. Those that occur several times may differ in the record, so they keep their order."""
    common = next((each for each, (old, new) in enumerate(zip(before, after, strict=False)) if old != new), len(before))
    shift = len(before) - len(after)
    # After a single insertion or removal, all other elements are in line from the start or from the end.
    in_line = {each: each if each < common else each + shift for each in range(len(after))}
    in_line = {target: source for target, source in in_line.items() if target < common or source >= common}
    in_line = {target: source for target, source in in_line.items() if before[source] == after[target]}
    sources = _grouped(before, set(in_line.values()))
    positions: dict[int, int] = {}
    for text, targets in _grouped(after, in_line).items():
        count = min(len(targets), len(sources[text]))
        positions.update(zip(sorted(targets[:count]), sorted(sources[text][:count]), strict=True))
    return positions


def _grouped(texts: list[bytes], preferred: Container[int]) -> defaultdict[bytes, list[int]]:
    """Returns the positions of each text, the `preferred` ones first."""
    groups = defaultdict(list)
    for position in sorted(range(len(texts)), key=lambda each: each not in preferred):
        groups[texts[position]].append(position)
    return groups


def _gaps(length: int, anchors: Mapping[int, int]) -> dict[int | None, list[int]]:
    """Groups the positions that are not among the `anchors` by the value of the anchor before them."""
    gaps: dict[int | None, list[int]] = {}
    anchor = None
    for position in range(length):
        if position in anchors:
            anchor = anchors[position]
        else:
            gaps.setdefault(anchor, []).append(position)
    return gaps


def _paired(old: list[Any], sources: Sequence[int], new: list[Any], targets: Sequence[int]) -> dict[int, int]:
    """Maps positions in `new` to positions in `old`: by similarity, and the rest in order."""
    pairs = similar_positions([old[each] for each in sources], [new[each] for each in targets])
    free = sorted(set(range(len(sources))).difference(pairs.values()))
    pairs.update(zip([each for each in range(len(targets)) if each not in pairs], free, strict=False))
    return {targets[target]: sources[source] for target, source in pairs.items()}


def similar_positions(old: Sequence[Any], new: Sequence[Any]) -> dict[int, int]:
    """Maps positions in `new` to the elements of `old` that share the most values with them, and are the nearest.

    >>> similar_positions(["Bob", "x", "ANN"], ["ann", "bob", "y"])
    {1: 0, 0: 2}
    """
    holders: defaultdict[Hashable, list[int]] = defaultdict(list)
    for source, element in enumerate(old):
        for leaf in set(_leaves(element)):
            holders[leaf].append(source)
    candidates = []
    for target, element in enumerate(new):
        groups = [holders.get(leaf, []) for leaf in set(_leaves(element))]
        telling = [each for each in groups if len(each) == 1 or len(each) * len(new) <= PAIRS_MAX]
        shared = Counter(source for each in telling for source in each)
        candidates += [(-count, abs(source - target), target, source) for source, count in shared.items()]
    pairs: dict[int, int] = {}
    taken = set()
    for *_, target, source in sorted(candidates):
        if target not in pairs and source not in taken:
            pairs[target] = source
            taken.add(source)
    return pairs


def _leaves(element: Any, path: tuple[str, ...] = ()) -> Iterator[Hashable]:
    """Yields the scalars in an element with their paths, both as they are spelled and in their rough forms."""
    if isinstance(element, dict):
        for name, member in element.items():
            yield from _leaves(member, (*path, name))
    elif isinstance(element, list):
        for each in element:
            yield from _leaves(each, path)
    else:
        yield from ((path, each) for each in (encode(element), *rough_forms(element)))


def agrees(stored: Any, loaded: Any) -> bool:
    """Whether two elements agree in all members and positions that both have."""
    if isinstance(stored, dict) and isinstance(loaded, dict):
        return all(agrees(stored[name], each) for name, each in loaded.items() if name in stored)
    if isinstance(stored, list) and isinstance(loaded, list):
        return all(map(agrees, stored, loaded))
    return is_read_as(stored, loaded)
