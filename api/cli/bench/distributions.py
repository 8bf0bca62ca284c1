"""Chooses records as YCSB does, so that results can be compared with those of other stores.

Sources: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB", SoCC 2010, section 5.3; Gray et al., "Quickly
Generating Billion-Record Synthetic Databases", SIGMOD 1994; the constants of YCSB's ScrambledZipfianGenerator.
"""

from dataclasses import dataclass
from random import Random

THETA = 0.99
"""The skew: rank r is chosen in proportion to 1 / r^THETA."""

ZETA_OF_TWO = 1 + 0.5**THETA
FNV_OFFSET, FNV_PRIME = 0xCBF29CE484222325, 0x100000001B3


@dataclass(frozen=True, slots=True)
class Zipfian:
    """Ranks from 0, the most frequent, to `items` - 1. `zeta` is the sum of the weights of all of them."""

    items: int = 0
    zeta: float = 0.0

    def grown_to(self, items: int) -> "Zipfian":
        """The distribution over more items. Takes time in proportion to the new ones.

        >>> round(Zipfian().grown_to(10).grown_to(1_000).zeta, 3)
        7.729
        """
        return Zipfian(items, self.zeta + sum(rank**-THETA for rank in range(self.items + 1, items + 1)))

    def rank(self, rng: Random) -> int:
        """Gray's method: exact for the first two ranks, and an approximation in constant time for the others."""
        uniform = rng.random()
        if uniform * self.zeta < ZETA_OF_TWO:
            return int(uniform * self.zeta >= 1)
        eta = (1 - (2 / self.items) ** (1 - THETA)) / (1 - ZETA_OF_TWO / self.zeta)
        return min(self.items - 1, int(self.items * (eta * uniform - eta + 1) ** (1 / (1 - THETA))))


SCRAMBLED_RANKS = Zipfian(10_000_000_000, 26.46902820178302)
"""YCSB draws from this many ranks for any number of records. The most frequent record gets 1 / zeta, or 3.8 %."""


def scrambled_zipfian(records: int, rng: Random) -> int:
    """A number below `records`. The frequent ones are spread over the whole range."""
    return fnv_hash(SCRAMBLED_RANKS.rank(rng)) % records


def fnv_hash(number: int) -> int:
    """FNV-1a of the eight bytes of a number, as the absolute value of a signed one. YCSB's first key has this number.

    >>> fnv_hash(0)
    6284781860667377211
    """
    hashed = FNV_OFFSET
    for byte in number.to_bytes(8, "little"):
        hashed = (hashed ^ byte) * FNV_PRIME % 2**64
    return min(hashed, 2**64 - hashed)


class LatestRecords:
    """Numbers new records, and chooses the newest most often. It never chooses one whose insert may still run."""

    def __init__(self, records: int) -> None:
        self._next = records
        self._ended: set[int] = set()
        self._ranks = Zipfian().grown_to(records)

    def begin_insert(self) -> int:
        self._next += 1
        return self._next - 1

    def end_insert(self, number: int) -> None:
        self._ended.add(number)
        while self._ranks.items in self._ended:
            self._ended.remove(self._ranks.items)
            self._ranks = self._ranks.grown_to(self._ranks.items + 1)

    def choose(self, rng: Random) -> int:
        return self._ranks.items - 1 - self._ranks.rank(rng)
