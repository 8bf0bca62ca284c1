"""Makes leaders take shortcuts where they would not pay, or none, because tests have too few records to need them."""

import random
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from ringhold.node.requests.query.leader import way_choice
from ringhold.node.requests.query.leader.rivals import Ranges
from ringhold.node.requests.query.leader.way_choice import PLANNED, Way, WayChoice, value_of

EAGER = {"COST_MIN": 1, "FIRST_ROWS": 1, "GAIN_MIN": 1, "FIRST_SAMPLE": 2, "SAMPLE_MAX": 4, "SORTED_PER_MATCH": 1}
"""Constants with which the real comparison finds shortcuts among a few dozen records."""


def kind_of(way: Way) -> str:
    if way.sort_index is not None:
        return "in order"
    return "listed" if way.is_listed else "followed" if way.rivals else "planned"


@contextmanager
def eager_shortcuts() -> Iterator[None]:
    with patch.multiple(way_choice, **EAGER):
        yield


@contextmanager
def forced_ways(rng: random.Random, shortcut_chance: float) -> Iterator[Counter[str]]:
    """Every comparison picks the plan, or with this chance any other way. Yields how often each kind has answered."""
    answered: Counter[str] = Counter()
    reported = WayChoice.reported

    def any_way(choice):
        ways = (yield from possible_shortcuts(choice, rng)) if rng.random() < shortcut_chance else []
        return rng.choice(ways or [PLANNED])

    def counted(choice, found):
        answered[kind_of(choice._way)] += 1
        return reported(choice, found)

    with ExitStack() as stack:
        stack.enter_context(patch.multiple(way_choice, COST_MIN=way_choice.LISTED_MAX, FIRST_ROWS=2))
        stack.enter_context(patch.multiple(WayChoice, _best_way=any_way, reported=counted))
        yield answered


def possible_shortcuts(choice: WayChoice, rng: random.Random):
    def leaves(rival):
        return [rival] if isinstance(rival, Ranges) else [it for each in rival for it in leaves(rng.choice(each))]

    ways = []
    for rival in (yield from choice._all_rivals()):
        entries = tuple(dict.fromkeys(map(choice._entries_of, leaves(rival))))
        ways.append(Way(entries, is_listed=True))
        if choice._rivals.planned_value and isinstance(rival, Ranges) and value_of(rival):
            ways.append(Way(entries))
    if choice._may_use_order and (in_order := choice._way_in_order()):
        ways += [in_order] * max(1, len(ways))
    return ways
