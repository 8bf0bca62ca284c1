"""The core workloads of YCSB, with the proportions of its files `workloada` to `workloadf`."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from random import Random

from ...client import AsyncClient, Set
from ...limits import MIB
from .distributions import LatestRecords, fnv_hash, scrambled_zipfian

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
    """`shares` are in percent. `distribution` is how existing records are chosen: "zipfian" or "latest"."""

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
        """Keys are hashed, so that new ones are spread over the range of all keys."""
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
        """Raises the errors of the client."""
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
