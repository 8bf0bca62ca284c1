"""Chooses the preferred leader of each partition, so that the leaders per node and per host follow the weights.

The existing preferred leaders are kept where possible, although changing one costs only a leadership transfer.
"""

from collections.abc import Callable, Container, Hashable, Iterator, Mapping, Sequence
from fractions import Fraction
from functools import partial
from math import ceil, floor

from .chains import ChainStep, shortest_chain
from .shares import fair_shares

ANY_DONOR = -1
"""The start of a chain that may begin at one of several nodes. No node has this position."""


def with_balanced_leaders(
    replicas: Sequence[Sequence[int]], weights: Sequence[int], hosts: Sequence[Hashable]
) -> list[list[int]]:
    """Returns the same replicas, with the preferred leader of each partition first.

    The first replica of each partition leads initially. Then leaderships move along the shortest chains of shared
    partitions, from nodes with too many to nodes with too few, until each node leads its share, rounded up or down.
    The nodes of one host could all round in the same direction, so the same is then done for the hosts.
    """
    balance = LeaderBalance(replicas=replicas, weights=weights, hosts=hosts)
    balance.balance_nodes()
    balance.balance_hosts()
    return [
        [leader, *(node for node in nodes if node != leader)]
        for leader, nodes in zip(balance.leaders, replicas, strict=True)
    ]


class LeaderBalance:
    """The preferred leader of each partition. Nodes are referred to by their position."""

    def __init__(self, *, replicas: Sequence[Sequence[int]], weights: Sequence[int], hosts: Sequence[Hashable]) -> None:
        self.leaders = [nodes[0] for nodes in replicas]
        self._replicas = replicas
        self._weights = weights
        self._hosts = hosts
        self._nodes_on: dict[Hashable, list[int]] = {}
        for node, host in enumerate(hosts):
            self._nodes_on.setdefault(host, []).append(node)
        self._held: list[list[int]] = [[] for _ in weights]
        self._led: list[dict[int, None]] = [{} for _ in weights]
        for partition, nodes in enumerate(replicas):
            self._led[nodes[0]][partition] = None
            for node in nodes:
                self._held[node].append(partition)
        shares = fair_shares(weights, [(0, len(held)) for held in self._held], Fraction(len(replicas)))
        self._share_floor = [floor(share) for share in shares]
        self._share_ceil = [ceil(share) for share in shares]

    def balance_nodes(self) -> None:
        """Moves leaderships until each node has its share, rounded up or down, or no chain of partitions allows it."""
        for node in range(len(self._led)):
            while self._led_count(node) > self._share_ceil[node] and (
                self._transfer(node, lambda other: self._led_count(other) < self._share_floor[other])
                or self._transfer(node, self._can_take)
            ):
                pass
        for node in range(len(self._led)):
            while self._led_count(node) < self._share_floor[node] and self._take_over(node):
                pass

    def balance_hosts(self) -> None:
        """Moves leaderships until each host has its share, rounded up or down, or no chain of partitions allows it.

        No node falls below its own share rounded down, or rises above its share rounded up.
        """
        weights = self._sums_by_host(self._weights)
        lowest = self._sums_by_host(self._share_floor)
        highest = self._sums_by_host(self._share_ceil)
        bounds = [(lowest[host], highest[host]) for host in weights]
        shares = fair_shares(list(weights.values()), bounds, Fraction(len(self.leaders)))
        floors = dict(zip(weights, map(floor, shares), strict=True))
        ceilings = dict(zip(weights, map(ceil, shares), strict=True))
        # A transfer that corrects two hosts at once comes first, so that fewer leaders change.
        for above, below in ((ceilings, floors), (ceilings, ceilings), (floors, floors)):
            while self._transfer_between_hosts(above, below):
                pass

    def _transfer_between_hosts(self, above: Mapping[Hashable, int], below: Mapping[Hashable, int]) -> bool:
        """Moves a leadership from a host that leads more than `above` to one that leads fewer than `below`."""
        led = self._sums_by_host([len(partitions) for partitions in self._led])
        donors = [node for node, host in enumerate(self._hosts) if led[host] > above[host] and self._can_give(node)]
        goals = {node for node, host in enumerate(self._hosts) if led[host] < below[host] and self._can_take(node)}
        if not goals:
            return False
        chain = shortest_chain(ANY_DONOR, partial(self._steps_across_hosts, donors), goals.__contains__)
        for step in chain:
            self._set_leader(step.partition, step.end)
        return bool(chain)

    def _steps_across_hosts(self, donors: Sequence[int], node: int, visited: Container[int]) -> Iterator[ChainStep]:
        """The steps from a node that gains a leadership: it passes one on, or another node of its host does."""
        if node == ANY_DONOR:
            givers = donors
        elif self._can_take(node):
            givers = [node, *filter(self._can_give, self._nodes_on[self._hosts[node]])]
        else:
            givers = [node]
        for giver in givers:
            yield from self._steps_to_replicas(giver, visited)

    def _sums_by_host(self, by_node: Sequence[int]) -> dict[Hashable, int]:
        return {host: sum(by_node[node] for node in nodes) for host, nodes in self._nodes_on.items()}

    def _led_count(self, node: int) -> int:
        return len(self._led[node])

    def _can_give(self, node: int) -> bool:
        return self._led_count(node) > self._share_floor[node]

    def _can_take(self, node: int) -> bool:
        return self._led_count(node) < self._share_ceil[node]

    def _transfer(self, node: int, is_goal: Callable[[int], bool]) -> bool:
        chain = shortest_chain(node, self._steps_to_replicas, is_goal)
        for step in reversed(chain):
            self._set_leader(step.partition, step.end)
        return bool(chain)

    def _take_over(self, node: int) -> bool:
        chain = shortest_chain(node, self._steps_to_leaders, self._can_give)
        for step in chain:
            self._set_leader(step.partition, step.start)
        return bool(chain)

    def _steps_to_replicas(self, node: int, visited: Container[int]) -> Iterator[ChainStep]:
        for partition in self._led[node]:
            for other in self._replicas[partition]:
                if other not in visited:
                    yield ChainStep(node, partition, other)

    def _steps_to_leaders(self, node: int, visited: Container[int]) -> Iterator[ChainStep]:
        for partition in self._held[node]:
            if self.leaders[partition] not in visited:
                yield ChainStep(node, partition, self.leaders[partition])

    def _set_leader(self, partition: int, node: int) -> None:
        del self._led[self.leaders[partition]][partition]
        self._led[node][partition] = None
        self.leaders[partition] = node
