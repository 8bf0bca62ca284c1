"""A node under virtual time: the real admission in front of a processor whose work takes time."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from ringhold import Set
from ringhold.api.client._core.calls import AttemptFailed, Call, Fail, ResponseReceived, SendRequest, Sleep, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.errors import RingholdError, error_for
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.core.wire.backoff import REFUSALS_KEY
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.server.admission.admission import Admission

from .client_core import header, topology

STEPS = 2
"""A request needs the processor this often, and each time waits behind all others."""

now = LoopClock().now


@dataclass(frozen=True)
class Ended:
    started_at: float
    ended_at: float
    reason: str

    @property
    def seconds(self) -> float:
        return self.ended_at - self.started_at


class BusyNode:
    """Completes `capacity` requests per second. Each also waits for `commit_s`, and while `has_leader` is clear."""

    def __init__(
        self,
        capacity: float,
        lane: str = "writes",
        commit_s: float = 0.0,
        bytes_max: int = 64 * MIB,
        requests_max: int = 4_096,
    ) -> None:
        self.has_leader = asyncio.Event()
        self.has_leader.set()
        self.attempts = 0
        self._step_s = 1 / capacity / STEPS
        self._commit_s = commit_s
        self._work_s = 0.0
        self._busy_until = 0.0
        self.admission = Admission(
            bytes_max=bytes_max, requests_max=requests_max, clock=LoopClock(), idle_s=self.idle_s
        )
        self.lane = self.admission.lanes[lane]

    def idle_s(self) -> float:
        return max(now(), self._busy_until) - self._work_s

    async def compute(self, seconds: float) -> None:
        self._work_s += seconds
        self._busy_until = max(now(), self._busy_until) + seconds
        await asyncio.sleep(self._busy_until - now())

    async def serve(self, size: int = 0, caller: str = "a", timeout_s: float = 10.0, refusals: int = 0) -> None:
        """Raises Overloaded, and InDoubt after the timeout."""
        self.attempts += 1
        try:
            async with asyncio.timeout(timeout_s):
                if not self.lane.try_start(size):
                    await self.lane.wait(size, caller, timeout_s, refusals)
                started_at = now()
                try:
                    await self.compute(self._step_s)
                    await self.has_leader.wait()
                    await asyncio.sleep(self._commit_s)
                    await self.compute(self._step_s)
                finally:
                    self.lane.finish(size, started_at)
        except TimeoutError as error:
            raise error_for("NO_ANSWER", "no answer came in time") from error

    async def set_through(self, core: ClientCore, size: int = 0, timeout_s: float | None = None) -> None:
        """A Set with all attempts that the client makes. Raises its error."""
        await self._run(core.mutate(Set(b"k", b"v"), timeout_s), size)

    async def get_through(self, core: ClientCore) -> None:
        """A Get, which passes no admission."""
        await self._run(core.get(b"k", None), 0)

    async def _run(self, call: Call[Any], size: int) -> None:
        effect = call.start(now())
        while isinstance(effect, SendRequest | Sleep):
            if isinstance(effect, Sleep):
                await asyncio.sleep(effect.seconds)
                effect = call.handle(SleepEnded(), now())
            else:
                effect = call.handle(await self._answer(effect, size), now())
        if isinstance(effect, Fail):
            raise effect.error

    async def _answer(self, send: SendRequest, size: int) -> ResponseReceived | AttemptFailed:
        if isinstance(send.request, cluster_pb2.TopologyRequest):
            return ResponseReceived(topology())
        if isinstance(send.request, kv_pb2.GetRequest):
            return ResponseReceived(kv_pb2.GetResponse(version=1, header=header(b"k")))
        try:
            await self.serve(size, timeout_s=send.timeout_s, refusals=int(dict(send.metadata).get(REFUSALS_KEY, 0)))
        except RingholdError as error:
            return AttemptFailed(error)
        return ResponseReceived(kv_pb2.SetResponse(version=1, header=header(b"k")))


async def timed(request: Callable[[], Awaitable[None]]) -> Ended:
    started_at = now()
    try:
        await request()
    except RingholdError as error:
        return Ended(started_at, now(), error.reason)
    return Ended(started_at, now(), "OK")


async def open_loop(request: Callable[[], Awaitable[None]], rate: float, seconds: float) -> list[Ended]:
    """Start requests at a fixed rate, and return when all have ended."""
    started = []
    for _ in range(int(rate * seconds)):
        started.append(asyncio.ensure_future(timed(request)))
        await asyncio.sleep(1 / rate)
    return await asyncio.gather(*started)


def reasons(requests: list[Ended]) -> set[str]:
    return {each.reason for each in requests}


def goodput(requests: list[Ended], begin: float, end: float) -> float:
    return sum(each.reason == "OK" and begin <= each.ended_at < end for each in requests) / (end - begin)
