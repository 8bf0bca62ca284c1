"""Finds the nearest nodes by their measured latency, for the stale reads of clients and gateways."""

import random
from collections import deque
from collections.abc import Sequence

SAMPLES_MAX = 64
"""A node's latency is the minimum of this many samples, because queues and large reads only ever add to the distance.
Raising it: a node that has become slow is preferred for longer."""

SAMPLES_MIN = 3
"""A node with fewer samples counts as unmeasured, because the first ones include opening a connection."""

NEAR_FACTOR = 1.5
NEAR_MARGIN_S = 0.0003
"""Nodes within this factor of the lowest latency, plus the margin, are equally near and share the load."""

PROBE_SHARE = 0.01
"""The share of reads that go to any node, to notice one that has become faster."""

NODES_MAX = 1_024
"""With more nodes, all are measured again. This forgets the nodes that have left."""


class Proximity:
    """The recent latencies of nodes. Threads may share it: a race only loses a sample."""

    def __init__(self) -> None:
        self._samples: dict[str, deque[float]] = {}
        self._latencies_s: dict[str, float] = {}

    def record(self, node: str, seconds: float) -> None:
        if len(self._samples) > NODES_MAX:
            self._samples.clear()
            self._latencies_s.clear()
        samples = self._samples.setdefault(node, deque(maxlen=SAMPLES_MAX))
        samples.append(seconds)
        if len(samples) >= SAMPLES_MIN:
            self._latencies_s[node] = min(samples.copy())

    def nearest(self, nodes: Sequence[str]) -> list[str]:
        """Returns `nodes` without those that are known to be farther away than another of them."""
        latencies_s = [self._latencies_s.get(node) for node in nodes]
        lowest_s = min([each for each in latencies_s if each is not None], default=0.0)
        limit_s = NEAR_FACTOR * lowest_s + NEAR_MARGIN_S
        return [node for node, each in zip(nodes, latencies_s, strict=True) if each is None or each <= limit_s]

    def choose(self, nodes: Sequence[str], rng: random.Random) -> str:
        """Returns the node for a read that also serves as a sample: the first unmeasured one, or usually a near one."""
        for node in nodes:
            if node not in self._latencies_s:
                return node
        return rng.choice(nodes if rng.random() < PROBE_SHARE else self.nearest(nodes))
