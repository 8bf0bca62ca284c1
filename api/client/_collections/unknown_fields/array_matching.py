"""Matches the elements of a stored JSON array to those that a model has loaded from it.

A model may skip, convert and reorder elements, and tells nobody, so only their values can trace this step back. What
the application does afterwards is traced by identity (part_origins.py). Values are JSON with Raw numbers.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.json import encode

from .precision import is_read_as, rough_forms
from .trial_loads import TRIALS_MAX

PAIRS_MAX = 100_000
"""Limits the pairs of elements that one shared value suggests. In a long array, a common value identifies nothing."""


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
    for each in suspects[:TRIALS_MAX]:  # similarity decides the rest
        if len(skipped) < len(unpaired) and is_skipped(skipped | {each}):
            skipped.add(each)
    return skipped


def equal_pairs(old: Mapping[int, Hashable], new: Mapping[int, Hashable]) -> dict[int, int]:
    """Maps the positions in `new` to those in `old` that have the same key, if both have that key equally often.

    >>> equal_pairs({0: "a", 1: "b", 2: "b"}, {0: "b", 1: "a"})
    {1: 0}
    """
    sources = grouped(old)
    groups = [(targets, sources[key]) for key, targets in grouped(new).items() if len(targets) == len(sources[key])]
    return {target: source for group in groups for target, source in zip(*group, strict=True)}


def grouped[Item](keys: Mapping[Item, Hashable]) -> defaultdict[Hashable, list[Item]]:
    """Returns the positions, or other items, that have each key."""
    groups = defaultdict(list)
    for position, key in keys.items():
        groups[key].append(position)
    return groups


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
