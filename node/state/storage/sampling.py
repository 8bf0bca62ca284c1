"""Draws a weighted sample of the rows in a range, with a number of reads that grows with the logarithm of its size.

An engine can't find its n-th row, and the first rows say nothing about those under another prefix. So ranges are halved
at the first bit in which their keys differ. Of too many halves, some are dropped, and the others get their weight.
Small ranges soon end, so the large ones get most of the sample. This is Knuth's estimate of a tree, with many paths.
"""

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from .engine import Reader, Row

ROWS_PER_READ = 8
BYTES_PER_READ = 16 * 1024


class WeightedRange(NamedTuple):
    start: bytes
    end: bytes
    weight: float


def sample_rows(reader: Reader, start: bytes, end: bytes, *, ranges_max: int) -> Iterator[tuple[list[Row], float]]:
    """Yield a few rows at a time, and how many rows each of them stands for. Rows may change between two steps.

    A higher `ranges_max` takes more reads, and gives a better sample. The same rows give the same sample.
    """
    rng = Random(start)
    ranges = [WeightedRange(start, end, 1.0)]
    while ranges:
        halves: list[WeightedRange] = []
        for each in ranges:
            rows = reader.scan(each.start, each.end, limit=ROWS_PER_READ, bytes_max=BYTES_PER_READ)
            if rows:
                halves += halves_after(reader, each, rows[-1][0])
            yield rows, each.weight
        ranges = thinned(halves, ranges_max, rng)


def halves_after(reader: Reader, whole: WeightedRange, key: bytes) -> list[WeightedRange]:
    """The rest of a range after one of its keys, in two parts. Empty if it has no more rows."""
    start = key + b"\x00"
    last = reader.scan(start, whole.end, limit=1, reverse=True)
    if not last:
        return []
    middle = separator(key, last[0][0])
    return [whole._replace(start=start, end=middle), whole._replace(start=middle)]


def separator(low: bytes, high: bytes) -> bytes:
    """The beginning of `high`, up to the first bit in which it differs from `low`.

    >>> separator(b"user:17", b"user:63"), separator(b"user", b"user:1")
    (b'user:4', b'user:')
    """
    for position, (of_low, of_high) in enumerate(zip(low, high, strict=False)):
        if of_low != of_high:
            later_bits = (of_low ^ of_high).bit_length() - 1
            return high[:position] + bytes([of_high >> later_bits << later_bits])
    return high[: len(low) + 1]


def thinned(ranges: list[WeightedRange], ranges_max: int, rng: Random) -> list[WeightedRange]:
    """Drop one of the two lightest neighbours, until few enough are left. Each range keeps its expected weight."""
    kept = list(ranges)
    while len(kept) > ranges_max:
        at = min(range(len(kept) - 1), key=lambda at: kept[at].weight + kept[at + 1].weight)
        first, second = kept[at : at + 2]
        weight = first.weight + second.weight
        chosen = first if rng.random() * weight < first.weight else second
        kept[at : at + 2] = [chosen._replace(weight=weight)]
    return kept
