"""The core workloads of YCSB, with the proportions of its files `workloada` to `workloadf`.

Records are chosen as in YCSB, so that results can be compared with those of other stores. Sources: Cooper et al.,
"Benchmarking Cloud Serving Systems with YCSB", SoCC 2010, section 5.3; Gray et al., "Quickly Generating Billion-Record
Synthetic Databases", SIGMOD 1994; the constants of YCSB's ScrambledZipfianGenerator.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from random import Random

from ...client import AsyncClient, Set
from ...limits import MIB

SCAN_LENGTH_MAX = 100
LOAD_BATCH_RECORDS_MAX = 500
LOAD_BATCH_BYTES_MAX = MIB


class BenchOperation(StrEnum):
    READ = "read"
    UPDATE = "update"
    INSERT = "insert"
    SCAN = "scan"
    READ_MODIFY_WRITE = "read-modify-write"


@dataclass(frozen=True, slots=True)
class Workload:
    """A mix of operations, with `shares` in percent. `distribution` chooses the records: "zipfian" or "latest"."""

    name: str
    shares: Mapping[BenchOperation, int]
    distribution: str = "zipfian"


WORKLOADS = {
    workload.name: workload
    for workload in (
        Workload("a", {BenchOperation.READ: 50, BenchOperation.UPDATE: 50}),
        Workload("b", {BenchOperation.READ: 95, BenchOperation.UPDATE: 5}),
        Workload("c", {BenchOperation.READ: 100}),
        Workload("d", {BenchOperation.READ: 95, BenchOperation.INSERT: 5}, "latest"),
        Workload("e", {BenchOperation.SCAN: 95, BenchOperation.INSERT: 5}),
        Workload("f", {BenchOperation.READ: 50, BenchOperation.READ_MODIFY_WRITE: 50}),
    )
}


@dataclass(frozen=True, slots=True)
class BenchRecords:
    """The records that are loaded before a run. All keys of the run start with `prefix`, which ends with `/`."""

    prefix: bytes
    count: int
    value_bytes: int

    def key(self, number: int) -> bytes:
        """The key of a record. Its number is hashed, so that new keys are spread over the range of all keys."""
        return b"%buser%d" % (self.prefix, fnv_hash(number))

    def batches(self, rng: Random) -> Iterator[list[Set]]:
        size = max(1, min(LOAD_BATCH_RECORDS_MAX, LOAD_BATCH_BYTES_MAX // self.value_bytes))
        for first in range(0, self.count, size):
            numbers = range(first, min(first + size, self.count))
            yield [Set(self.key(number), rng.randbytes(self.value_bytes)) for number in numbers]


class WorkloadDriver:
    """Chooses and executes the operations of a workload on records that are loaded."""

    def __init__(self, *, client: AsyncClient, workload: Workload, records: BenchRecords, rng: Random) -> None:
        self._client = client
        self._workload = workload
        self._records = records
        self._rng = rng
        self._latest = LatestRecords(records.count)

    def choose(self) -> str:
        shares = self._workload.shares
        return self._rng.choices(list(shares), list(shares.values()))[0]

    async def execute(self, operation: str) -> None:
        if operation == BenchOperation.INSERT:
            number = self._latest.begin_insert()
            try:
                await self._write(self._records.key(number))
            finally:
                self._latest.end_insert(number)
            return
        is_latest = self._workload.distribution == "latest"
        number = self._latest.choose(self._rng) if is_latest else scrambled_zipfian(self._records.count, self._rng)
        key = self._records.key(number)
        if operation == BenchOperation.SCAN:
            length = self._rng.randint(1, SCAN_LENGTH_MAX)
            async for _ in self._client.scan(start=key, end=self._records.prefix + b"\xff", limit=length):
                pass
        if operation in (BenchOperation.READ, BenchOperation.READ_MODIFY_WRITE):
            await self._client.get(key)
        if operation in (BenchOperation.UPDATE, BenchOperation.READ_MODIFY_WRITE):
            await self._write(key)

    async def _write(self, key: bytes) -> None:
        await self._client.set(key, self._rng.randbytes(self._records.value_bytes))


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
        self._ended: set[int] = set()  # inserts that have ended while an earlier one still runs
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
