"""A queue in the mixed workload: workers add jobs, move them in their index, and take them with PatchFirst.

Each call appends its name to the job that it takes. So the records tell at the end what every call has done (P3).

Each job must be taken once. A call may take at most one job, and must not skip a waiting job. With `skip_locked`
it may, but it must not report an empty queue then.
"""

import asyncio
import json
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from ringhold import Patch, Set
from ringhold.api.client._core import wire
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.client.results import RequestOutcome
from ringhold.api.errors import InDoubt, Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import PatchFirstRequest

from ..world.simulator import Simulator
from .transaction_workload import TransactionClient

PREFIX = b"queue/"
INDEX = "queue"
PAUSE_S_MAX = 0.1


def ranked(rank: int) -> dict[str, int]:
    """Lower ranks have higher priorities, so both orders of a queue agree."""
    return {"rank": rank, "priority": 2 - rank // 20}


@dataclass
class Job:
    """`added` is when its Set was acknowledged. One that `has_moved` may have had other ranks."""

    rank: int
    added: float = inf
    has_moved: bool = False


@dataclass
class Take:
    """One call with all its attempts. `key` is that of its answer, and `counts` are how many jobs it may have."""

    invoked: float
    is_ordered: bool
    answered: float = inf
    key: bytes | None = None
    counts: tuple[int, ...] = (0, 1)


@dataclass
class Queue:
    """What the workers have done. `takers` are those in each record at the end."""

    order: list[str] = field(default_factory=lambda: ["rank"])
    jobs: dict[bytes, Job] = field(default_factory=dict)
    takes: dict[str, Take] = field(default_factory=dict)
    takers: dict[bytes, list[str]] = field(default_factory=dict)

    def violations(self) -> Iterator[str]:
        taken = defaultdict(list)
        for key, names in self.takers.items():
            if len(names) > 1:
                yield f"the job {key!r} was taken by {names}"
            for name in names:
                taken[name].append(key)
        yield from (f"{key!r} is lost" for key, job in self.jobs.items() if job.added < inf and key not in self.takers)
        for name, take in self.takes.items():
            if len(taken[name]) not in take.counts or (take.key is not None and taken[name] != [take.key]):
                yield f"the call {name} has taken the jobs {taken[name]}, but ended as {take}"
            if passed := self._passed_by(take):
                yield f"the call {name} has passed the waiting jobs {passed}: {take}"

    def _passed_by(self, take: Take) -> list[bytes]:
        waiting = [
            key for key, job in self.jobs.items() if job.added < take.invoked and self._waits(key, take.answered)
        ]
        if take.key is None:
            return waiting
        if not take.is_ordered or (got := self.jobs[take.key]).has_moved:
            return []
        return [key for key in waiting if self.jobs[key].rank < got.rank and not self.jobs[key].has_moved]

    def _waits(self, key: bytes, until: float) -> bool:
        return until < inf and all(self.takes[name].invoked > until for name in self.takers.get(key, ()))


class QueueWorker(TransactionClient):
    """It takes a little more often than it adds, so that the queue is short, and often empty."""

    def __init__(self, name: str, simulator: Simulator, queue: Queue) -> None:
        super().__init__(name, simulator)
        self._queue = queue

    async def step(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, PAUSE_S_MAX))
        chance = self._rng.random()
        if chance < 0.2:
            for _ in range(self._rng.randint(1, 5)):
                await self._add()
        elif chance < 0.27:
            await self._move()
        else:
            await self.take()

    async def create_index(self) -> None:
        definition = {"name": INDEX, "prefix": PREFIX, "fields": ["state", *self._queue.order]}
        await self._ask(indexes_pb2.CreateIndexRequest(definition=definition))
        while True:
            (index,) = (await self._ask(indexes_pb2.ListDefinitionsRequest(name=INDEX))).indexes
            if index.state == indexes_pb2.INDEX_STATE_READY:
                return
            await asyncio.sleep(0.1)

    async def _add(self) -> None:
        key = PREFIX + b"%d" % len(self._queue.jobs)
        self._history.other_keys.add(key)
        job = self._queue.jobs[key] = Job(self._rng.randrange(100))
        await self._mutate_key(Set(key, json.dumps({"state": "open", **ranked(job.rank), "takers": []})))
        job.added = self._now

    async def _move(self) -> None:
        if recent := [key for key, job in self._queue.jobs.items() if job.added < inf][-4:]:
            key = self._rng.choice(recent)
            self._queue.jobs[key].has_moved = True
            await self._mutate_key(Patch(key, ranked(self._rng.randrange(100))))

    async def take(self) -> None:
        name = f"{self.name}.{len(self._queue.takes)}"
        has_order = self._rng.random() < 0.7
        skip_locked = len(self._queue.takes) % 3 == 2
        take = self._queue.takes[name] = Take(self._now, is_ordered=has_order and not skip_locked)
        request = PatchFirstRequest(
            criteria=criteria_of({"state": "open"}, PREFIX, allow_scan=True),
            order_by=self._queue.order * has_order,
            skip_locked=skip_locked,
        )
        Patch(b"", {"state": "taken"}, append={"takers": [name]})._fill_edits(request.edits)
        try:
            record, _ = await self._call(self._core.patch_first(request, None, None, self._settings.timeout_s))
        except InDoubt as error:
            await self._resolve_take(take, error)
            return
        except RingholdError:
            take.counts = (0,)
            raise
        take.answered = self._now
        take.key = None if record is None else record.key
        take.counts = (int(record is not None),)
        self.require(record is None or json.loads(record.value)["takers"] == [name], f"{name} has got {record}")
        self._trace.count("queue empty" if record is None else "job taken")

    async def _resolve_take(self, take: Take, error: InDoubt) -> None:
        call = self._core.resolve(wire.resolve_request(error, None, None, None), self._settings.timeout_s)
        resolution = await self._call(call, Reason.ANCHOR_INVALID)
        if resolution.outcome is not RequestOutcome.UNKNOWN:
            take.counts = (sum(not each.error and each.version > 0 for each in resolution.results),)
            self._trace.count("take resolved")

    async def read_jobs(self) -> None:
        pages = Pages(query=wire.scan_request(PREFIX, None, None), page_size=200)
        while call := self._core.page(pages, self._settings.timeout_s):
            self._queue.takers |= {each.key: json.loads(each.value)["takers"] for each in await self._call(call)}
