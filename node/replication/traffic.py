"""Measures the traffic of each group, from which follows the bandwidth that its leader needs. Pure."""

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any, NamedTuple

from ..raft.replica import Replica

SAMPLES_MAX = 6
"""A rate is the peak between these samples. With fewer, the pause between two batches looks like an idle group."""


class Sample(NamedTuple):
    """The counters of a replica at one time."""

    taken_at: float
    written_bytes: int
    read_bytes: int


class Traffic:
    """The recent rates of this node's replicas, in bytes per second. Queries are not counted."""

    def __init__(self) -> None:
        self._samples: dict[Replica[Any], deque[Sample]] = {}

    def sample(self, replicas: Iterable[Replica[Any]], read_bytes: Mapping[int, int], now: float) -> None:
        self._samples = {each: self._samples.get(each) or deque(maxlen=SAMPLES_MAX) for each in replicas}
        for replica, samples in self._samples.items():
            samples.append(Sample(now, replica.log.appended_bytes, read_bytes.get(replica.group, 0)))

    def write_rate(self, replica: Replica[Any]) -> float:
        return self._peak(replica, write_weight=1, read_weight=0)

    def _leader_rate(self, replica: Replica[Any]) -> float:
        """A leader sends each write to the other voters, and each record that is read to a client."""
        return self._peak(replica, write_weight=len(replica.configuration.voters) - 1, read_weight=1)

    def offers(self, preferred_leaders: Mapping[int, str]) -> dict[str, int]:
        """What this node sends for the groups that others should lead, by their preferred leader."""
        offers: Counter[str] = Counter()
        for replica in self._samples:
            preferred = preferred_leaders.get(replica.group, replica.node_id)
            if preferred != replica.node_id and replica.is_leader:
                offers[preferred] += round(self._leader_rate(replica))
        return offers

    def _peak(self, replica: Replica[Any], *, write_weight: int, read_weight: int) -> float:
        peak = 0.0
        for earlier, later in pairwise(self._samples.get(replica, ())):
            size = write_weight * (later.written_bytes - earlier.written_bytes)
            size += read_weight * (later.read_bytes - earlier.read_bytes)
            if later.taken_at > earlier.taken_at:
                peak = max(peak, size / (later.taken_at - earlier.taken_at))
        return peak
