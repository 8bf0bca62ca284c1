"""Completes the transactions that their gateways have left behind, in the partitions that this node leads.

A part that is overdue gets its fate from the home. A decision that is overdue is brought to its parts, and then
deleted. All these steps can be repeated by anybody at any time. See docs/internals/transactions.md.
"""

from collections.abc import Callable, Coroutine, Hashable, Sequence
from contextlib import suppress
from typing import Any

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Attempts, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import FATE_ABORT, Decision, Fate, PartName, TransactionStep
from ringhold.ring.topology import Topology

from ...base.runtime.supervisor import Supervisor
from ...cluster.replication.pending import Applied
from ...state.statemachine.operations import Command
from ...state.statemachine.parts import Part
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.steps import FORGOTTEN_MAX
from ..router.failures import PEER_ERRORS
from ..router.router import Router
from .coordinator import is_partition
from .parts import finish_commands, inquire, run_all

PART_OVERDUE_MS = 1_000
"""Lowering it frees the keys of a dead gateway sooner, and asks live ones more often."""

DECISION_OVERDUE_MS = 5_000
"""Until then its gateway may report that the parts are finished, which costs no command."""

ASK_S_MAX = 0.3
"""A gateway that does not answer within this time counts as dead, unless its heartbeats arrive."""

ROUND_S_MAX = 2.0
PARTS_PER_ROUND_MAX = 256


class Resolver:
    """Settles overdue parts and decisions, and has tasks only then. `committed` and `aborted` count the parts."""

    def __init__(
        self,
        *,
        router: Router,
        topology: Callable[[], Topology],
        supervisor: Supervisor,
        timeout_factor: float,
    ) -> None:
        self.committed = self.aborted = 0
        self._router = router
        self._topology = topology
        self._supervisor = supervisor
        self._timeout_factor = timeout_factor
        self._busy: set[Hashable] = set()
        self._rounds = 0

    def wake(self, group: int) -> None:
        """Look at a group that this node leads, and that has parts or decisions."""
        groups = self._router.groups
        machine, term, now_ms = groups.state_machine(group), groups.term(group), groups.log_time_ms(group)
        assert isinstance(machine, RecordStateMachine)
        # Apart, so that a home without a quorum holds up no others. The log time has stood still during an election.
        overdue: dict[tuple[int, str], list[Part]] = {}
        for part in machine.parts.prepared.values():
            if part.term != term or now_ms - part.log_time_ms >= PART_OVERDUE_MS * self._timeout_factor:
                overdue.setdefault((part.home, part.gateway), []).append(part)
        for origin, parts in overdue.items():
            if (group, *origin) not in self._busy:
                self._spawn((group, *origin), self._settle_parts(group, parts[:PARTS_PER_ROUND_MAX]))
        if group not in self._busy:
            due_ms = now_ms - DECISION_OVERDUE_MS * self._timeout_factor
            if decisions := [each for each in machine.parts.decisions.values() if each.log_time_ms <= due_ms]:
                self._spawn(group, self._complete_decisions(group, self._decisions_for_round(decisions)))

    def _decisions_for_round(self, decisions: Sequence[Decision]) -> list[Decision]:
        """The decisions for one round. Each round starts elsewhere: the first may wait for a partition that is down."""
        self._rounds += 1
        # Each round starts a quarter of PARTS_PER_ROUND_MAX further on.
        start, size = self._rounds * PARTS_PER_ROUND_MAX // 4 % len(decisions), 0
        chosen: list[Decision] = []
        for decision in (*decisions[start:], *decisions[:start])[:FORGOTTEN_MAX]:
            chosen.append(decision)
            if (size := size + len(decision.parts)) >= PARTS_PER_ROUND_MAX:
                break
        return chosen

    def _spawn(self, name: Hashable, work: Coroutine[Any, Any, None]) -> None:
        self._busy.add(name)
        self._supervisor.spawn("transaction_resolver", work).add_done_callback(lambda _: self._busy.discard(name))

    async def _settle_parts(self, group: int, parts: Sequence[Part]) -> None:
        """Finish parts that have the same home and gateway. What fails is tried again at the next `wake`."""
        alive, home = await self._attempts_in_progress(group, parts), parts[0].home
        parts = [part for part in parts if part.attempt not in alive]
        deadline = self._router.clock.now() + ROUND_S_MAX * self._timeout_factor
        fates: Sequence[Fate | None] = [FATE_ABORT] * len(parts)  # only a faulty node names no partition (P11)
        if is_partition(home, self._topology()):
            fates = await inquire(self._router, home, [(part.id, part.attempt_anchor_ms) for part in parts], deadline)
        commands: list[tuple[int, Command]] = []
        for part, fate in zip(parts, fates, strict=True):
            if fate is not None:
                commands += finish_commands([PartName(group=group, id=part.id, anchor_ms=part.anchor_ms)], fate)
                self.aborted += fate == FATE_ABORT
                self.committed += fate != FATE_ABORT
        await run_all(self._router, commands, self._router.clock.now() + ROUND_S_MAX * self._timeout_factor)

    async def _attempts_in_progress(self, group: int, parts: Sequence[Part]) -> set[bytes]:
        attempts, gateway = sorted({part.attempt for part in parts}), parts[0].gateway
        with suppress(*PEER_ERRORS):
            request, timeout_s = Request(attempts=Attempts(ids=attempts)), ASK_S_MAX * self._timeout_factor
            deadline = self._router.clock.now() + ROUND_S_MAX * self._timeout_factor
            reply = await self._router.request(gateway, group, request, timeout_s, deadline, led=())
            return set(reply.attempts.ids)
        return set()

    async def _complete_decisions(self, group: int, decisions: Sequence[Decision]) -> None:
        router, topology = self._router, self._topology()
        commands = [
            command
            for decision in decisions
            for command in finish_commands(decision.parts, decision.fate)
            if is_partition(command[0], topology)
        ]
        outcomes = await run_all(router, commands, router.clock.now() + ROUND_S_MAX * self._timeout_factor)
        unfinished = {
            command.step.attempt
            for (_, command), outcome in zip(commands, outcomes, strict=True)
            if command.step is not None and not isinstance(outcome, Applied)
        }
        if finished := [decision.attempt for decision in decisions if decision.attempt not in unfinished]:
            step = TransactionStep(attempt=finished[0], forget=True, finished=finished)
            forget = Command(b"", operation_count=len(finished), is_resolve=True, step=step)
            await run_all(router, [(group, forget)], router.clock.now() + ROUND_S_MAX * self._timeout_factor)
