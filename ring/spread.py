"""The rules for spreading the replicas of a partition over zones and hosts.

The failure of a zone or a host should affect as few replicas of a partition as possible. So replicas are distributed
evenly over the zones, and within these limits evenly over the hosts.

The rules follow from costs. Each possible replica has the cost (replicas before it in its zone, replicas before it on
its host), and a partition uses the places with the lowest costs. Places below the highest used cost are required. Among
those with exactly that cost any choice is allowed.

Take three replicas, a zone A with two nodes on one host, and a zone B with two hosts of one node. Replicas in A cost
(0, 0) and (1, 1), and in B (0, 0) and (1, 0). The cheapest three put one in A and two in B. If A had two hosts, both
second replicas would cost (1, 0). Each zone would then have the bounds 1 to 2, and be *flexible*.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import nsmallest
from itertools import chain
from typing import TypeAlias

from .topology import NodeRecord

Cost: TypeAlias = tuple[int, int]


@dataclass(frozen=True, slots=True)
class PlaceBounds:
    """The fewest and most replicas of a partition in each place (zone or host). `required` sums the minimums."""

    bounds: Mapping[int, tuple[int, int]]
    required: int

    @staticmethod
    def cheapest(costs: Mapping[int, Sequence[Cost]], count: int) -> "PlaceBounds":
        """Returns the bounds for the `count` replicas with the lowest costs. The costs of each place are ascending."""
        highest_used = nsmallest(count, chain.from_iterable(costs.values()))[-1]
        bounds = {
            place: (sum(cost < highest_used for cost in ascending), sum(cost <= highest_used for cost in ascending))
            for place, ascending in costs.items()
        }
        if sum(highest for _, highest in bounds.values()) == count:  # all tied places are needed, so there is no choice
            bounds = {place: (highest, highest) for place, (_, highest) in bounds.items()}
        return PlaceBounds(bounds, sum(lowest for lowest, _ in bounds.values()))

    def allows(self, counts: Mapping[int, int], missing: int) -> bool:
        """Whether these counts satisfy the bounds after `missing` more replicas have been added."""
        required = self.required
        for place, count in counts.items():
            lowest, highest = self.bounds[place]
            if count > highest:
                return False
            required -= min(count, lowest)
        return required <= missing


@dataclass(frozen=True, slots=True)
class SpreadRules:
    """The rules for partitions with the same candidate nodes. Nodes, zones and hosts are referred to by number."""

    replicas: int
    zone_of: Sequence[int]
    host_of: Sequence[int]
    zones: PlaceBounds
    hosts: Mapping[tuple[int, int], PlaceBounds]
    """The bounds for hosts, by (zone, number of replicas of the partition in this zone)."""

    flexible_zones: frozenset[int]
    """The zones in which the number of replicas may differ between partitions."""

    allows_any: bool
    """Whether any set of distinct nodes is allowed."""

    @staticmethod
    def for_nodes(nodes: Sequence[NodeRecord], replicas: int, candidates: Sequence[int] | None = None) -> "SpreadRules":
        """Creates the rules for partitions with this number of replicas, at most one per node.

        `candidates` are the positions of the nodes that may hold a replica; None means all. Hosts in different zones
        are different, even if they have the same name.
        """
        candidates = range(len(nodes)) if candidates is None else candidates
        assert 1 <= replicas <= len(candidates), (replicas, len(candidates))
        zone_of = _numbered([node.zone for node in nodes])
        host_of = _numbered([(node.zone, node.host) for node in nodes])
        hosts = Counter((zone_of[node], host_of[node]) for node in candidates)
        host_sizes: dict[int, dict[int, int]] = {}  # for each host of each zone, the nodes that one partition can use
        for (zone, host), size in hosts.items():
            host_sizes.setdefault(zone, {})[host] = min(replicas, size)
        zones = PlaceBounds.cheapest(
            {zone: _zone_costs(sizes, replicas) for zone, sizes in host_sizes.items()}, replicas
        )
        return SpreadRules(
            replicas,
            zone_of,
            host_of,
            zones,
            {
                (zone, count): PlaceBounds.cheapest({host: _host_costs(size) for host, size in sizes.items()}, count)
                for zone, sizes in host_sizes.items()
                for count in range(max(zones.bounds[zone][0], 1), zones.bounds[zone][1] + 1)
            },
            flexible_zones=frozenset(zone for zone, (lowest, highest) in zones.bounds.items() if lowest < highest),
            allows_any=replicas == 1 or (len(host_sizes) == 1 and max(hosts.values()) == 1),
        )

    def allows(self, replicas: Sequence[int]) -> bool:
        """Whether a partition may have replicas on these nodes, and can still be completed by adding others."""
        if self.allows_any:
            return True
        needed = self.zones.required  # the replicas that must still be added: at first each zone's minimum
        for zone, present in Counter([self.zone_of[node] for node in replicas]).items():
            final = self._final_count(zone, present, replicas)
            if final is None:
                return False
            needed += final - present - self.zones.bounds[zone][0]  # what this zone lacks, in place of its minimum
        return needed <= self.replicas - len(replicas)

    def allows_replacement(self, replicas: Sequence[int], old: int, new: int) -> bool:
        """Whether `new` may replace `old` in a valid set of replicas."""
        if self.allows_any:
            return True
        left, joined = self.zone_of[old], self.zone_of[new]
        if left != joined and len(replicas) == self.replicas and not self.flexible_zones.issuperset((left, joined)):
            return False
        return self.allows([new if node == old else node for node in replicas])

    def _final_count(self, zone: int, present: int, replicas: Sequence[int]) -> int | None:
        """The lowest final number of replicas in a zone that the rules for its hosts allow. None if there is none."""
        lowest, highest = self.zones.bounds[zone]
        finals = range(max(lowest, present), highest + 1)
        if present == 1 and finals:
            return finals[0]
        hosts = Counter([self.host_of[node] for node in replicas if self.zone_of[node] == zone])
        return next((final for final in finals if self.hosts[zone, final].allows(hosts, final - present)), None)

    def valid_part(self, nodes: Iterable[int]) -> list[int]:
        """Returns the nodes that a partition may keep. Of conflicting ones the first is kept."""
        part: list[int] = []
        for node in nodes:
            if node not in part and len(part) < self.replicas and self.allows([*part, node]):
                part.append(node)
        return part

    def zone_bounds(self, zone: int) -> tuple[int, int]:
        """The minimum and the maximum number of replicas of one partition in a zone."""
        return self.zones.bounds.get(zone, (0, 0))

    def host_bounds(self, zone: int, count: int) -> Mapping[int, tuple[int, int]]:
        """The minimum and the maximum on each host, for a partition with `count` replicas in the zone."""
        return self.hosts[zone, count].bounds if count else {}


def _numbered(names: Sequence[object]) -> list[int]:
    numbers: dict[object, int] = {}
    return [numbers.setdefault(name, len(numbers)) for name in names]


def _host_costs(size: int) -> list[Cost]:
    return [(before, 0) for before in range(size)]


def _zone_costs(host_sizes: Mapping[int, int], replicas: int) -> list[Cost]:
    """The costs of a zone's first replicas, each on the least used host: sizes 2 and 1 give (0, 0), (1, 0), (2, 1)."""
    on_hosts = nsmallest(replicas, chain.from_iterable(range(size) for size in host_sizes.values()))
    return list(enumerate(on_hosts))
