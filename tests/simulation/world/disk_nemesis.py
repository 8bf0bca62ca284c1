"""Damages disks: bit flips, lost batches and engines, restored backups and copies. One machine at a time.

Ringhold guarantees nothing if the disks of a majority of a group are destroyed. So a disk is damaged only if all others
are healthy. All other faults continue in the meantime.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import aclosing, contextmanager
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from typing import Any

from ringhold.core.language.keys import prefix_end
from ringhold.node.cluster.membership.identity_conflict import GenerationTooLow, IdentityConflict
from ringhold.node.node import RunningNode
from ringhold.node.state.own_records.known_members import load_known_members
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.engine import Row
from ringhold.node.state.storage.keyspace import Bounds, Kind, kind_range, node_key, split_log_key

from .health import underreplicated_group, why_unhealthy
from .loop import holds_within
from .machines import PARTITIONS, Backup, Machine
from .trace import Trace

LOST_SYNCED_MAX = 20
PRECONDITION_S_MAX = 25.0
"""How long a fault waits for its precondition before it is skipped."""

BACKUP_AGE_S = (1.0, 8.0)
"""The age of a backup when it is restored."""

COPY_AGE_S = (0.5, 6.0)
"""The age of a copied disk when a node is started on it."""

REFUSED_S_MAX = 50.0
"""How long a node may run on a copied or restored disk before the others refuse it."""

SURELY_DURABLE_S = 1.0
DOWN_S_MAX = 2.0
PERMANENT_LOSS_CHANCE = 0.3
CORRUPT_VALUES_MAX = 6
"""How many values are damaged together, at most."""

NEWEST_ENTRIES = 3
"""How many entries at the end of a log may be damaged. Damaged applied entries would only be dropped."""

ROWS_MAX = 10_000
GROUPS = range(PARTITIONS + 1)

NODE_KEYS = Bounds(node_key(""), prefix_end(node_key("")))
CORRUPTIBLE_KINDS: Mapping[Kind, int] = {
    Kind.ROW: 8,
    Kind.STATE: 3,
    Kind.VOTE: 4,
    Kind.LOG: 6,
    Kind.DEDUPE: 2,
    Kind.REPLICA: 3,
    Kind.NODE: 1,
}
"""The kinds of values that may be damaged, with their weights."""


@dataclass(frozen=True, slots=True)
class CorruptValue:
    """A damaged value and its original, until it is overwritten."""

    key: bytes
    original: bytes
    value: bytes


class DiskNemesis:
    """Damages disks. `damaged_machine` is the machine that has not recovered yet, if there is one."""

    def __init__(
        self,
        machines: list[Machine],
        clone_machine: Callable[[Machine], Machine],
        kill: Callable[[Machine], None],
        rng: random.Random,
        trace: Trace,
        report_violation: Callable[[str], None],
    ) -> None:
        """`clone_machine` creates a machine at another address whose node has the same identity."""
        self.damaged_machine: Machine | None = None
        self.lost_machines: list[Machine] = []
        """Machines whose disks are lost permanently. They never start again."""
        self._machines = machines
        self._clone = clone_machine
        self._kill = kill
        self._rng = rng
        self._trace = trace
        self._corrupt_values: list[CorruptValue] = []
        self._is_busy = False
        self._report_violation = report_violation
        self._kinds: Mapping[Callable[[], Coroutine[Any, Any, None]], int] = {
            self._flip_bits_while_running: 8,
            self._flip_bits_while_down: 5,
            self._lose_synced_batches: 4,
            self._wipe: 3,
            self._restore_backup: 3,
            self._start_on_copy: 3,
        }

    def random_fault(self) -> Coroutine[Any, Any, None]:
        """One of the faults. It does nothing if another disk is damaged."""
        (fault,) = self._rng.choices(list(self._kinds), weights=list(self._kinds.values()))
        return fault()

    async def delete_rows(self) -> None:
        """Delete records or index entries. Only a scrub detects this, so one must follow before clients read."""
        if not self.is_repaired() or self.lost_machines:
            return
        machine = self._rng.choice([machine for machine in self._machines if machine.bootstrap_expect])
        kind = self._rng.choice([Kind.ROW, Kind.INDEX])
        rows = machine.engine._rows.scan(*kind_range(kind, self._rng.choice(GROUPS[1:])), ROWS_MAX, False)
        if rows and machine.node is not None and machine.node.is_ready:
            self._mark_damaged(machine)
            lost = self._rng.sample(rows, self._rng.randint(1, min(len(rows), CORRUPT_VALUES_MAX)))
            self._record("rows deleted", f"{machine.name}, {len(lost)} of {kind.name}: {lost[0][0].hex()}")
            for key, _ in lost:
                machine.engine.corrupt(key, None)

    async def scrub_all(self) -> None:
        """Run a scrub on every node."""
        for machine in self._machines:
            if machine.node is not None and machine.node.is_ready:
                await scrub(machine.node)
        for rot in self._corrupt_values:
            if self.damaged_machine is not None and self.damaged_machine.engine._rows.get(rot.key) == rot.value:
                self._trace.count("undetected damage removed")
                self.damaged_machine.engine.corrupt(rot.key, rot.original)
        self._corrupt_values.clear()

    @contextmanager
    def _busy(self) -> Iterator[None]:
        """Prevent other disk faults during the block."""
        self._is_busy = True
        yield
        self._is_busy = False

    def is_repaired(self) -> bool:
        """Whether the machine that was damaged last has recovered."""
        if self._is_busy:
            return False
        if self.damaged_machine is not None and self._is_healthy(self.damaged_machine):
            self._trace.record("nemesis", f"{self.damaged_machine.name} has recovered")
            self._trace.count("damaged machine recovered")
            self.damaged_machine.is_damaged = False
            self.damaged_machine = None
        return self.damaged_machine is None

    def _is_healthy(self, machine: Machine) -> bool:
        if machine.is_retired:  # lost permanently, or its node was removed and its groups no longer need it
            return machine not in self.lost_machines and underreplicated_group(self._machines) is None
        if why_unhealthy(machine, self._machines) is not None or underreplicated_group(self._machines) is not None:
            return False
        self._corrupt_values = [rot for rot in self._corrupt_values if machine.engine._rows.get(rot.key) == rot.value]
        return not self._corrupt_values

    async def _flip_bits_while_running(self) -> None:
        """Flip bits on the disk of a running node."""
        machine = self._pick_machine()
        if machine is not None and machine.is_up:
            self._flip_bits(machine, "bit flips")

    async def _flip_bits_while_down(self) -> None:
        """Flip bits while the node is down."""
        machine = self._pick_machine()
        if machine is not None and machine.is_up:
            self._kill(machine)
            self._flip_bits(machine, "bit flips while down")
            await self._boot_later(machine)

    def _flip_bits(self, machine: Machine, fault: str) -> None:
        (kind,) = self._rng.choices(list(CORRUPTIBLE_KINDS), weights=list(CORRUPTIBLE_KINDS.values()))
        rows = self._rows_of(machine, kind)
        if not rows:
            return
        self._mark_damaged(machine)
        chosen = self._rng.sample(rows, min(len(rows), self._rng.randint(1, CORRUPT_VALUES_MAX)))
        for row in chosen:
            self._flip_bit(machine, row)
        self._record(fault, f"{machine.name}, {len(chosen)} of {kind.name}: {chosen[0][0].hex()}")

    def _rows_of(self, machine: Machine, kind: Kind) -> list[Row]:
        """The values that may be damaged together: records or rows of transactions of all groups, else of one."""
        if kind is Kind.LOG:
            return self._newest_entries(machine)
        if kind is Kind.NODE:
            ranges = [NODE_KEYS]
        elif kind in (Kind.ROW, Kind.PREPARED, Kind.DECISION, Kind.CLAIM):
            ranges = [kind_range(kind, group) for group in GROUPS]
        else:
            ranges = [kind_range(kind, self._rng.choice(GROUPS))]
        return [row for bounds in ranges for row in machine.engine._rows.scan(*bounds, ROWS_MAX, False) if row[1]]

    def _newest_entries(self, machine: Machine) -> list[Row]:
        """The last log entries of one group, if possible of one with unapplied entries, because those are relevant."""
        logs = {group: machine.engine._rows.scan(*kind_range(Kind.LOG, group), ROWS_MAX, False) for group in GROUPS}
        unapplied = {
            group: [row for row in rows if split_log_key(row[0])[1] > applied_index(machine, group)]
            for group, rows in logs.items()
        }
        group = self._rng.choice([group for group, rows in unapplied.items() if rows] or GROUPS)
        return (unapplied[group] or logs[group])[-NEWEST_ENTRIES:]

    def _flip_bit(self, machine: Machine, row: Row) -> None:
        key, value = row
        at = self._rng.randrange(len(value) * 8)
        rotten = bytearray(value)
        rotten[at // 8] ^= 1 << at % 8
        machine.engine.corrupt(key, bytes(rotten))
        self._corrupt_values.append(CorruptValue(key, value, bytes(rotten)))

    async def _lose_synced_batches(self) -> None:
        """Crash a process and lose batches that it had synced. Only the mark file reveals this."""
        machine = self._pick_machine()
        if machine is not None and machine.is_up:
            self._mark_damaged(machine)
            self._record("synced batches lost", machine.name)
            machine.crash(0.0, silently=False, lost_synced=self._rng.randint(1, LOST_SYNCED_MAX))
            await self._boot_later(machine)

    async def _wipe(self) -> None:
        """Delete the engine's files. In some cases the whole disk is lost, and the node never returns."""
        machine = self._pick_machine()
        if machine is None:
            return
        is_for_good = (
            machine.bootstrap_expect > 0 and not self.lost_machines and self._rng.random() < PERMANENT_LOSS_CHANCE
        ) and machine.is_formed  # before that, the others would wait for this founder forever
        self._mark_damaged(machine)
        self._record("lost disk" if is_for_good else "wiped engine", machine.name)
        if machine.is_up:
            self._kill(machine)
        machine.wipe()
        if is_for_good:
            self.lost_machines.append(machine)
            machine.is_retired = True
            self._machines.remove(machine)
        else:
            await self._boot_later(machine)

    async def _restore_backup(self) -> None:
        """Restore an old backup of the disk. The node must be refused, and then be rebuilt without its engine."""
        machine = self._pick_machine()
        if machine is not None:
            with self._busy():
                backup = machine.backup()
                if await self._is_outdated(machine, backup, BACKUP_AGE_S):
                    self._mark_damaged(machine)
                    self._record("restored disk", machine.name)
                    if machine.is_up:
                        self._kill(machine)
                    machine.restore(backup)
                    machine.restored_backup = backup
                    machine.environment.on_engine_lost(machine)
                    await self._run_restored(machine)

    async def _run_restored(self, machine: Machine) -> None:
        """Start the node and do what its error message demands, until it is healthy."""
        refusals: list[IdentityConflict] = []
        machine.on_identity_conflict = partial(self._follow_instructions, machine, refusals)
        await self._boot_later(machine)
        is_over = lambda: bool(refusals) or machine.is_retired or self._is_healthy(machine)  # noqa: E731
        while await holds_within(REFUSED_S_MAX, is_over) and refusals:
            refusals.clear()
            self._boot(machine)
        machine.on_identity_conflict = None
        if machine.restored_backup is not None and not machine.is_retired:
            self._report_violation(f"{machine.name} runs on a restored backup, and is not refused")
            machine.restored_backup = None

    def _follow_instructions(self, machine: Machine, refusals: list[IdentityConflict], error: IdentityConflict) -> None:
        """Do what the error message of a stopped node demands: raise the generation, or remove the engine."""
        refusals.append(error)
        machine.crash(0.0, silently=False)
        machine.restored_backup = None
        if isinstance(error, GenerationTooLow):
            self._trace.count("generation forgotten")
            machine.generation = max(machine.generation, error.generation)
            machine.takes_over_engine = True
        else:
            self._trace.count("restored disk refused")
            machine.wipe()

    async def _start_on_copy(self) -> None:
        """Start a second process on a copy of the disk, at another address, until one of the two is refused."""
        machine = self._pick_machine()
        if machine is not None:
            with self._busy():
                backup = machine.backup()
                if await self._is_outdated(machine, backup, COPY_AGE_S):
                    self._mark_damaged(machine)
                    self._record("copied disk", machine.name)
                    await self._run_clone(machine, backup)

    async def _run_clone(self, machine: Machine, backup: Backup) -> None:
        clone = self._clone(machine)
        clone.restore(backup)
        refusals: list[Machine] = []
        for one in (clone, machine):
            one.on_identity_conflict = partial(self._stop_refused, one, refusals)
        clone.boot()
        while await holds_within(REFUSED_S_MAX, lambda: bool(refusals) or machine.is_retired) and machine in refusals:
            refusals.clear()
            self._boot(machine)
        machine.on_identity_conflict = partial(self._restart_if_displaced, machine, clone.generation, copy_context())
        if clone.is_up:
            if not machine.is_retired:
                self._report_violation(f"{clone.name} runs on a copy of the disk of {machine.name}, and is not refused")
            clone.crash(0.0, silently=False)

    def _restart_if_displaced(
        self, machine: Machine, clone_generation: int, outside: Context, error: IdentityConflict
    ) -> None:
        """A new node may have met the clone first. It refuses the original even after the clone has stopped (P11).

        The next start of the original has a later generation than the clone, so nobody may refuse that.
        """
        if machine.generation > clone_generation:
            self._report_violation(f"{machine.name} is refused because of an earlier process: {error!r}")
            return
        self._trace.count("original refused because of its copy")
        machine.crash(0.0, silently=False)
        asyncio.get_running_loop().call_later(DOWN_S_MAX, self._boot, machine, context=outside)

    def _stop_refused(self, one: Machine, refusals: list[Machine], error: IdentityConflict) -> None:
        self._trace.count(
            "copied disk refused" if one is not self.damaged_machine else "original refused because of its copy"
        )
        refusals.append(one)
        one.crash(0.0, silently=False)

    async def _is_outdated(self, machine: Machine, backup: Backup, wait_s: tuple[float, float]) -> bool:
        """Wait until all other nodes know a later start of this node than the next one on the backup.

        Before that they can't distinguish a start on the backup from the node's own next start.
        """
        await asyncio.sleep(self._rng.uniform(*wait_s))
        if machine.is_up and machine.generation == backup.generation:
            self._kill(machine)
            await self._boot_later(machine)

        def is_known() -> bool:
            others = [other for other in self._machines if other is not machine and other.cluster_id]
            return all(known_generation(other, machine.node_id) > backup.generation for other in others)

        if not await holds_within(PRECONDITION_S_MAX, is_known):
            return False
        await asyncio.sleep(SURELY_DURABLE_S)
        return is_known() and machine.engine._rows.get(REBUILT_ENGINE_KEY) == backup.engine._rows.get(
            REBUILT_ENGINE_KEY
        )

    def _pick_machine(self) -> Machine | None:
        """A machine whose disk may be damaged now; None if another one is damaged."""
        able = [machine for machine in self._machines if machine.cluster_id]
        if self.lost_machines or not able or not self.is_repaired():
            return None
        return self._rng.choice(able)

    def _mark_damaged(self, machine: Machine) -> None:
        self.damaged_machine = machine
        machine.is_damaged = True

    def _record(self, fault: str, what: str) -> None:
        self._trace.count(f"fault: {fault}")
        self._trace.record("nemesis", f"{fault}: {what}")

    async def _boot_later(self, machine: Machine) -> None:
        await asyncio.sleep(self._rng.uniform(0, DOWN_S_MAX))
        self._boot(machine)

    def _boot(self, machine: Machine) -> None:
        if not machine.is_up and not machine.is_retired:
            machine.boot()


def known_generation(machine: Machine, node_id: str) -> int:
    """The latest generation of a node that another node has stored."""
    members = load_known_members(machine.engine.clone())
    return max((member.generation for member in members if member.node.id == node_id), default=0)


async def scrub(node: RunningNode) -> None:
    """Run a complete scrub on a node."""
    async with aclosing(node.scrubber.scrub(0)) as reports:
        async for _ in reports:
            continue


def applied_index(machine: Machine, group: int) -> int:
    """The stored applied index of a group; 0 if it can't be read."""
    try:
        return load_state(machine.engine, group).applied_index
    except Damaged:
        return 0
