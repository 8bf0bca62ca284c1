"""Computes each node's fair share of all replicas: by weight, within the limits that the spread rules set.

A share is a number of replicas per partition. The total is divided among the zones, then among the hosts of each zone,
then among the nodes of each host; "place" means any of these. The replicas of cordoned nodes are fixed: they are
subtracted first, and the rest is divided among the other nodes.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from math import floor
from operator import mul
from typing import TypeAlias

from .spread import SpreadRules

Amount: TypeAlias = int | Fraction
Bounds: TypeAlias = tuple[Amount, Amount]
"""The lowest and the highest number of replicas per partition."""

ONE_REPLICA: Bounds = (0, 1)
"""The bounds of a single node."""


@dataclass(frozen=True, slots=True)
class ReplicaDivision:
    """Divides the replicas of all partitions among the nodes, which are referred to by their position.

    `spreads` has the distinct rules, each with the number of partitions that use them. `cordoned_shares` has the shares
    of the cordoned nodes.
    """

    weights: Sequence[int]
    spreads: Sequence[tuple[SpreadRules, int]]
    cordoned_shares: Mapping[int, Fraction]

    def shares(self) -> list[Fraction]:
        spread = self.spreads[0][0]
        shares = [self.cordoned_shares.get(node, Fraction(0)) for node in range(len(self.weights))]
        total = self._mean([(rules.replicas, rules.replicas) for rules, _ in self.spreads])[0]
        by_zone = _group_by(range(len(self.weights)), spread.zone_of)
        zone_bounds = {zone: self._mean([rules.zone_bounds(zone) for rules, _ in self.spreads]) for zone in by_zone}
        for zone, share in self._divide(by_zone, zone_bounds, total).items():
            by_host = _group_by(by_zone[zone], spread.host_of)
            in_zone = [_HostBounds.of(rules, zone, share) for rules, _ in self.spreads]
            host_bounds = {host: self._mean([bounds.of_host(host) for bounds in in_zone]) for host in by_host}
            for host, of_host in self._divide(by_host, host_bounds, share).items():
                by_node = {node: [node] for node in by_host[host]}
                for node, own in self._divide(by_node, dict.fromkeys(by_node, ONE_REPLICA), of_host).items():
                    shares[node] = own
        return shares

    def _divide(
        self, places: Mapping[int, Sequence[int]], bounds: Mapping[int, Bounds], total: Fraction
    ) -> dict[int, Fraction]:
        """Divides `total` among places. The share of a place includes that of its cordoned nodes."""
        weights = {
            place: sum(self.weights[n] for n in nodes if n not in self.cordoned_shares)
            for place, nodes in places.items()
        }
        cordoned = {place: self._cordoned_share(nodes) for place, nodes in places.items()}
        open_places = [place for place in places if weights[place]]
        open_bounds = [_reduced(bounds[place], cordoned[place]) for place in open_places]
        open_total = max(Fraction(0), total - sum(cordoned.values()))
        divided = fair_shares([weights[place] for place in open_places], open_bounds, open_total)
        return cordoned | {place: cordoned[place] + share for place, share in zip(open_places, divided, strict=True)}

    def _cordoned_share(self, nodes: Iterable[int]) -> Fraction:
        return sum((self.cordoned_shares[node] for node in nodes if node in self.cordoned_shares), Fraction(0))

    def _mean(self, bounds: Sequence[Bounds]) -> tuple[Fraction, Fraction]:
        """The mean of one bound per entry of `spreads`, weighted by their numbers of partitions."""
        counts = [count for _, count in self.spreads]
        lowest, highest = (Fraction(sum(map(mul, end, counts))) / sum(counts) for end in zip(*bounds, strict=True))
        return lowest, highest


def _reduced(bound: Bounds, amount: Fraction) -> Bounds:
    return max(Fraction(0), bound[0] - amount), max(Fraction(0), bound[1] - amount)


@dataclass(frozen=True, slots=True)
class _HostBounds:
    """The bounds of a zone's hosts: `above` for the `part` of partitions with one more replica there, else `below`."""

    below: Mapping[int, tuple[int, int]]
    above: Mapping[int, tuple[int, int]]
    part: Fraction

    @staticmethod
    def of(rules: SpreadRules, zone: int, zone_share: Fraction) -> "_HostBounds":
        lowest, highest = rules.zone_bounds(zone)
        share = max(Fraction(lowest), min(Fraction(highest), zone_share))
        count, part = floor(share), share - floor(share)
        return _HostBounds(rules.host_bounds(zone, count), rules.host_bounds(zone, count + (part > 0)), part)

    def of_host(self, host: int) -> Bounds:
        below, above = self.below.get(host, (0, 0)), self.above.get(host, (0, 0))
        if below == above:
            return below
        low, high = (low + (high - low) * self.part for low, high in zip(below, above, strict=True))
        return low, high


def fair_shares(weights: Sequence[int], bounds: Sequence[Bounds], total: Fraction) -> list[Fraction]:
    """Divides `total` by weight, with each share within its bounds. The sums of the bounds must enclose `total`.

    Shares outside their bounds are fixed at the nearest bound, and the rest is divided again. As in CSS Flexible Box
    Layout (section 9.7), each round fixes only the shares that deviate in the direction of the total deviation.

    >>> [str(share) for share in fair_shares([1, 1, 10], [(0, 1)] * 3, Fraction(2))]
    ['1/2', '1/2', '1']
    """
    shares = [Fraction(0)] * len(weights)
    open_places = list(range(len(weights)))
    while open_places:
        rate = total / sum(weights[place] for place in open_places)
        proportional = {place: rate * weights[place] for place in open_places}
        clamped = {
            place: Fraction(max(bounds[place][0], min(bounds[place][1], share)))
            for place, share in proportional.items()
        }
        excess = sum(clamped.values()) - total
        fixed = [place for place in open_places if not excess or (clamped[place] - proportional[place]) * excess > 0]
        for place in fixed:
            shares[place] = clamped[place]
            total -= clamped[place]
        open_places = [place for place in open_places if place not in set(fixed)] if excess else []
    return shares


def _group_by(nodes: Iterable[int], place_of: Sequence[int]) -> dict[int, list[int]]:
    places: dict[int, list[int]] = {}
    for node in nodes:
        places.setdefault(place_of[node], []).append(node)
    return places
