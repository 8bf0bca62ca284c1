"""Finds the shortest chain of nodes along which partitions can move. Used for replicas and for leaderships."""

from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass
from typing import TypeAlias


@dataclass(frozen=True, slots=True)
class ChainStep:
    """A partition that can move between two nodes. `start` is the one closer to the start of the chain."""

    start: int
    partition: int
    end: int


StepsFrom: TypeAlias = Callable[[int, Container[int]], Iterator[ChainStep]]
"""Returns the steps from a node to nodes that are not in the container. The container grows while they are consumed."""


def shortest_chain(start: int, steps_from: StepsFrom, is_goal: Callable[[int], bool]) -> list[ChainStep]:
    """The steps from `start` to the nearest goal, by breadth-first search, with no partition twice. Empty if none."""
    chains: dict[int, list[ChainStep]] = {start: []}
    queue = [start]
    for node in queue:
        used = {step.partition for step in chains[node]}
        for step in steps_from(node, chains):
            if step.partition in used:
                continue
            chains[step.end] = [*chains[node], step]
            if is_goal(step.end):
                return chains[step.end]
            queue.append(step.end)
    return []
