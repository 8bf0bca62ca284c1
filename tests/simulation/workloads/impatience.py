"""Callers that give up early, steps that come late, and the check that no lock is left without its owner."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.node.state.statemachine.catalog import INDEX_COMMAND, parse_index_command
from ringhold.node.state.statemachine.operations import Command
from ringhold.node.state.statemachine.steps import ATTEMPT_BYTES

from ..checkers.transaction_ledger import TransactionLedger
from ..world import seams
from ..world.patches import patched
from ..world.rpc import CallNetwork, ClientNetwork
from .transaction_scenario import before_steps

GIVE_UP_CHANCE = 0.15
GIVEN_UP = {
    **dict.fromkeys([kv_pb2.TransactRequest, kv_pb2.SetRequest, kv_pb2.PatchRequest], GIVE_UP_CHANCE),
    kv_pb2.BatchRequest: 0.45,  # it has several commands, between any of which the time may end
    queries_pb2.PatchFirstRequest: 0.3,  # so has this one
}
"""The requests that may take locks, each with the chance that an attempt is given up."""

STEP_DELAY_CHANCE, STEP_DELAY_S_MAX = 0.1, 0.15
STALL_CHANCE, STALL_S = 0.01, (1.0, 3.0)
"""Steps of transactions are sent this late, so that others meet their locks. After a stall, others end the parts."""

BUILD_KINDS = ("step", "free_claims", "claim_step")
BUILD_DELAY_CHANCE, BUILD_DELAY_S_MAX = 0.5, 0.25
"""A step of a build is proposed this late, so that faults and writes land inside the build."""

HOLD_DELAY_CHANCE, HOLD_DELAY_S_MAX = 0.25, 0.3
"""A hold of a backup or its release begins this late, so that writes are held, and some holds end by themselves."""

CALM_S = 2.5
"""A late hold fails its attempt. Where no backup may fail, every other period of this length therefore has none."""

ABANDONED_S_MAX = 0.5
"""Without faults, an attempt that has locks sends its next step at once. The leader of a part steps in after 1 s."""


def patience_s(rng: random.Random) -> float:
    """About the time of one step, of a whole transaction, or of a wait for a lock."""
    return rng.uniform(0.001, rng.choice([0.01, 0.04, 0.15]))


class ImpatientNetwork(ClientNetwork):
    """Some attempts get a short deadline, and some are cancelled long before theirs. The client then tries again."""

    def __init__(self, calls: CallNetwork, rng: random.Random) -> None:
        super().__init__(calls)
        self._rng = rng
        self._count = calls.network.trace.count

    async def call(self, address: str, request: Any, timeout_s: float) -> Any:
        if type(request) not in GIVEN_UP or self._rng.random() > GIVEN_UP[type(request)]:
            return await super().call(address, request, timeout_s)
        if self._rng.random() < 0.6:
            return await super().call(address, request, min(timeout_s, patience_s(self._rng)))
        try:
            async with asyncio.timeout(patience_s(self._rng)):
                return await super().call(address, request, timeout_s)
        except TimeoutError:
            self._count("attempt cancelled")
            raise error_for("CONNECTION_LOST", "the caller has closed its connection") from None


class LateSteps:
    """Delays steps of transactions, builds and backups. Only while `stalls` is set may a delay exceed a second."""

    def __init__(self, rng: random.Random) -> None:
        self.stalls = False
        self._rng = rng

    @contextmanager
    def delaying(self) -> Iterator[None]:
        with (
            before_steps(self._delay_step),
            patched(seams.OBSERVERS_OBSERVE, self._delay_round),
            patched(seams.OBSERVERS_CONFIRM, self._delay_round),
            patched(seams.PROPOSALS_PROPOSE, self._delay_builds),
            patched(seams.BACKUP_LEADER_HOLD, self._delay_holds),
            patched(seams.BACKUP_LEADER_RELEASE, self._delay_holds),
        ):
            yield

    def _delay_round(self, original: Any) -> Any:
        async def serve(observers: Any, request: Any) -> Any:
            await self._delay_step(())
            return await original(observers, request)

        return serve

    async def _delay_step(self, _: Sequence[tuple[int, Command]]) -> None:
        if (chance := self._rng.random()) < STALL_CHANCE and self.stalls:
            await asyncio.sleep(self._rng.uniform(*STALL_S))
        elif chance < STEP_DELAY_CHANCE:
            await asyncio.sleep(self._rng.uniform(0, STEP_DELAY_S_MAX))

    def _delay_builds(self, original: Any) -> Any:
        def propose(proposals: Any, group: int, command: bytes, *arguments: Any, **named: Any) -> Any:
            send = partial(original, proposals, group, command, *arguments, **named)
            is_step = (
                command.startswith(INDEX_COMMAND) and parse_index_command(command).WhichOneof("kind") in BUILD_KINDS
            )
            if not is_step or self._rng.random() > BUILD_DELAY_CHANCE:
                return send()

            async def send_later() -> Any:
                await asyncio.sleep(self._rng.uniform(0, BUILD_DELAY_S_MAX))
                return await send()

            return asyncio.ensure_future(send_later())

        return propose

    def _delay_holds(self, original: Any) -> Any:
        async def serve(*arguments: Any) -> Any:
            is_calm = not self.stalls and asyncio.get_running_loop().time() // CALM_S % 2
            if self._rng.random() < HOLD_DELAY_CHANCE and not is_calm:
                await asyncio.sleep(self._rng.uniform(0, HOLD_DELAY_S_MAX))
            return await original(*arguments)

        return serve


class AttemptsAtWork:
    """Knows since when no node has had a step of an attempt under way. Such an attempt must not keep its locks."""

    def __init__(self, ledger: TransactionLedger) -> None:
        self._ledger = ledger
        self.now: Callable[[], float] = lambda: 0.0
        """The clock of the run, which is still read when the tasks of an ended run are closed."""
        self._steps: Counter[bytes] = Counter()
        self._idle_since: dict[bytes, float] = {}

    def abandoned_parts(self) -> Iterator[str]:
        """A fault of the gateway explains these, so they are violations only without faults."""
        for group, parts in self._ledger.prepared_at.items():
            for part_id, prepared_at in parts.items():
                attempt = part_id[:ATTEMPT_BYTES]
                since = max(prepared_at, self._idle_since.get(attempt, prepared_at))
                if not self._steps[attempt] and self.now() - since > ABANDONED_S_MAX:
                    yield f"a part in group {group} keeps its locks, although its attempt has stopped at {since:.3f}"

    @contextmanager
    def following(self) -> Iterator[None]:
        def one(original: Any) -> Any:
            async def propose(router: Any, group: int, command: Command, deadline: float) -> Any:
                with self._under_way([command]):
                    return await original(router, group, command, deadline)

            return propose

        def many(original: Any) -> Any:
            async def propose_many(router: Any, commands: Any, deadline: float) -> Any:
                commands = list(commands)
                with self._under_way([command for _, command in commands]):
                    return await original(router, commands, deadline)

            return propose_many

        with patched(seams.ROUTER_PROPOSE, one), patched(seams.ROUTER_PROPOSE_MANY, many):
            yield

    @contextmanager
    def _under_way(self, commands: Sequence[Command]) -> Iterator[None]:
        attempts = [command.step.attempt for command in commands if command.step is not None]
        self._steps.update(attempts)
        try:
            yield
        finally:
            self._steps.subtract(attempts)
            self._idle_since.update(dict.fromkeys(attempts, self.now()))
