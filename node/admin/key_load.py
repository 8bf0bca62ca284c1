"""Estimates from samples how the operations at this gateway are spread over partitions and hash tags."""

from ...api.proto.ringhold.internal.v1.peer_pb2 import KeyLoad
from ...ring.hashing import hashed_part, partition_of
from .heavy_hitters import WINDOW_S, HeavyHitters

REPORTED_MAX = 16
TAG_BYTES_MAX = 256


class KeyLoadSamples:
    """hot_spots.py judges what all gateways report."""

    def __init__(self, now: float) -> None:
        self._reported_from = now + WINDOW_S
        self._all = HeavyHitters[None](now)
        self._partitions = HeavyHitters[int](now)
        self._tags = HeavyHitters[bytes](now)

    def add(self, key: bytes, partitions: int, weight: int, now: float) -> None:
        """Count a sample that stands for `weight` operations."""
        self._all.add(None, 1, weight, now)
        self._partitions.add(partition_of(key, partitions), 1, weight, now)
        if b"{" in key and (tag := hashed_part(key)) != key and len(tag) <= TAG_BYTES_MAX:
            self._tags.add(tag, 1, weight, now)

    def report(self, now: float) -> KeyLoad:
        """Empty in the first seconds of a node, in which a short burst would seem to be a high rate."""
        if now < self._reported_from:
            return KeyLoad()
        load = KeyLoad(
            operations_per_s=sum(rate for _, rate in self._all.rates(now)),
            partitions_per_s=dict(self._partitions.rates(now)[:REPORTED_MAX]),
        )
        for tag, rate in self._tags.rates(now)[:REPORTED_MAX]:
            load.hash_tags.add(tag=tag, operations_per_s=rate)
        return load
