"""A run with transactions over partitions, unique indexes and backups, under all faults (P16).

It has seeds of its own: `python -m simulation transactions`. See docs/internals/testing.md.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, TypeAlias

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest
from ringhold.node.gateway.transactions.claims import group_of_claim
from ringhold.node.statemachine.catalog import READY
from ringhold.node.statemachine.contract import load_state
from ringhold.node.statemachine.operations import Command
from ringhold.node.storage.checksums import decode_message
from ringhold.node.storage.keyspace import Kind, escape, prefix
from ringhold.ring.topology import partition_of_group

from . import disk_nemesis, machines, seams
from .applications import ApplicationClient, Observations
from .bank_restores import BankRestorer
from .checker import revision_of
from .dependency_cycles import anomalies
from .index_ledger import GROUPS, group_of
from .machines import PARTITIONS
from .patches import patched
from .sign_ups import ADDRESSES, IndexKeeper, Registrar
from .simulator import FAULTS_S, HEALING_S_MAX, RunResult, Simulator, run_scenario
from .transaction_ledger import USERS, TransactionLedger
from .transaction_workload import LIST_PREFIX, Auditor, Backup, Banker, ListClient, Lists, elements_in
from .watchers import Watcher, check_sequence
from .workload import WorkloadSettings

MUST_SUCCEED = WorkloadSettings(0.1, 10.0, may_fail=False)
FAULT_FREE_S = 2.0
SETTLED_S_MAX = 10.0
"""A home deletes the decisions that no gateway has reported after five seconds."""

HISTORY_BYTES_MAX = 32 * 1024
SNAPSHOT_BYTES_PER_S_MAX = 128 * 1024
"""The groups keep many outcomes. With these limits their moves still end within a minute."""

DAMAGE_WEIGHTS = {Kind.PREPARED: 10, Kind.DECISION: 6, Kind.CLAIM: 6}

DELAY_CHANCE, DELAY_S_MAX = 0.1, 0.15
STALL_CHANCE, STALL_S = 0.01, (1.0, 3.0)
"""Steps are sent this late, so that others meet their locks. Stalls come with the faults, and call the settlers."""

BeforeSteps: TypeAlias = Callable[[Sequence[tuple[int, Command]]], Awaitable[None]]


@contextmanager
def before_steps(wait: BeforeSteps) -> Iterator[None]:
    """Nodes await `wait` before they send steps of transactions, which it gets with their groups."""

    def one(original: Any) -> Any:
        async def propose(router: Any, group: int, command: Command, deadline: float) -> Any:
            if command.step is not None:
                await wait([(group, command)])
            return await original(router, group, command, deadline)

        return propose

    def many(original: Any) -> Any:
        async def propose_many(router: Any, commands: Any, deadline: float) -> Any:
            if (commands := list(commands)) and commands[0][1].step is not None:
                await wait(commands)
            return await original(router, commands, deadline)

        return propose_many

    with patched(seams.ROUTER_PROPOSE, one), patched(seams.ROUTER_PROPOSE_MANY, many):
        yield


class TransactionCluster:
    """A cluster with one client of each kind, and the checks at the end of a run."""

    def __init__(self, simulator: Simulator, ledger: TransactionLedger) -> None:
        ledger.report = simulator._invariant_violated
        self.simulator = simulator
        self.ledger = ledger
        self.lists = Lists()
        self.lister = ListClient("lister0", simulator, self.lists)
        self.banker = Banker("banker0", simulator)
        self.registrar = Registrar("users0", simulator, ledger)
        self.keeper = IndexKeeper("keeper", simulator)
        self.auditor = Auditor("auditor", simulator, ledger, self.lists)
        simulator.clients = [self.lister, self.banker, self.registrar, self.keeper, self.auditor]
        self.expect_success()

    def expect_success(self) -> None:
        for client in self.simulator.clients:
            client._settings = MUST_SUCCEED

    async def start(self) -> None:
        """Start the nodes, open the accounts, and make addresses unique."""
        for machine in self.simulator.machines:
            machine.boot()
        await self.simulator.wait_until_healthy()
        await self.keeper.create("email")
        await self.wait_for_index("email")
        await self.banker.open_accounts()

    async def wait_for_index(self, name: str) -> None:
        def unready() -> list[int]:
            indexes = self.ledger.indexes
            return [group for group in GROUPS if name not in indexes[group] or indexes[group][name].state != READY]

        await self.simulator._wait_until_none(unready, HEALING_S_MAX, f"after its creation, {name} is not ready in")

    async def wait_until_none_left(self, *counters: str) -> None:
        """Until these fields of the state of each replica are 0."""

        def left() -> list[tuple[str, int, str]]:
            return [
                (name, group, counter)
                for group, engines in self.simulator._replicas().items()
                for name, engine in engines.items()
                for counter in counters
                if getattr(load_state(engine, group), counter)
            ]

        await self.simulator._wait_until_none(left, SETTLED_S_MAX, "after the last request, there are still")

    async def check_results(self) -> None:
        """Read everything once more, and judge all that the clients have seen."""
        await self.wait_until_none_left("prepared_parts", "has_unfinished_index", "expiring_keys")
        if self.lists.keys:
            await self.lister.read(list(self.lists.keys))
        for anomaly in anomalies(self.lists.transactions):
            self.ledger.report(anomaly)
        await self.banker.audit()
        await self.registrar.read_users()
        await self.simulator._wait_until_applied()
        self._check_claims()

    def _check_claims(self) -> None:
        """A record has an entry only if the claim names its key."""
        replicas = self.simulator._replicas()
        for key, entries in self.ledger.entries.items():
            for name, value in (each for each in entries if each[0] in self.ledger.indexes[group_of(key)]):
                group = group_of_claim(entry := escape(name.encode()) + escape(value), PARTITIONS)
                stored = next(iter(replicas[group].values())).get(prefix(Kind.CLAIM, group) + entry)
                if stored is None or key not in decode_message(Claim, stored).keys:
                    self.ledger.report(f"{key!r} has the {name} {value!r} without its claim")


class TransactionRun(TransactionCluster):
    """The phases of a seed."""

    def __init__(self, simulator: Simulator, ledger: TransactionLedger) -> None:
        super().__init__(simulator, ledger)
        simulator.clients += [
            ListClient("lister1", simulator, self.lists),
            ListClient("lister2", simulator, self.lists),
            Banker("banker1", simulator),
            Registrar("users1", simulator, ledger),
        ]
        self._rng = simulator._derived_rng()
        self._stalls = False

    async def run(self, faults_s: float) -> None:
        simulator = self.simulator
        await self.start()
        watcher, ended = Watcher(WatchRequest(prefix=b"", with_previous=True), lambda _: True, 0.5), asyncio.Event()
        reader = ApplicationClient("watcher", simulator, simulator._derived_rng(), Observations())
        watching = asyncio.ensure_future(reader.watch([watcher], ended.is_set))
        with before_steps(self._delay):
            await simulator.run_workload(MUST_SUCCEED, FAULT_FREE_S)
            self._stalls = True
            await simulator._run_with_faults(faults_s)
            self._stalls = False
            await simulator._nemesis.heal()
            await simulator.wait_until_healthy()
            simulator.update_endpoints()
            await simulator.end_pending_operations()
            await simulator._nemesis.disks.scrub_all()
            await simulator.wait_until_healthy()
            await simulator._run_without_faults(FAULT_FREE_S)
        self.expect_success()
        await self.check_results()
        await self._free_all_addresses()
        ended.set()
        reader._core = self.lister._core  # it knows the present nodes
        await watching
        await self.wait_until_none_left("prepared_parts", "decisions", "claims")
        await simulator._wait_until_applied()
        self._check_watcher(watcher)

    async def _delay(self, steps: Sequence[tuple[int, Command]]) -> None:
        self.simulator.trace.count(f"step: {steps[0][1].step.WhichOneof('kind')}", len(steps))
        if (chance := self._rng.random()) < STALL_CHANCE and self._stalls:
            await asyncio.sleep(self._rng.uniform(*STALL_S))
        elif chance < DELAY_CHANCE:
            await asyncio.sleep(self._rng.uniform(0, DELAY_S_MAX))

    async def _free_all_addresses(self) -> None:
        """Whatever claims are left, another record can take each value, and without records all claims go."""
        for key, address in zip(USERS, ADDRESSES, strict=False):
            await self.registrar.delete_all()
            await self.registrar.sign_up(key, address)
        await self.registrar.delete_all()

    def _check_watcher(self, watcher: Watcher) -> None:
        """It has each revision, and in each partition the changes of a transaction follow each other."""
        replicas = self.simulator._replicas()
        revisions = {partition_of_group(group): revision_of(replicas[group], group) for group in GROUPS}
        for problem in check_sequence(watcher, revisions):
            self.ledger.report(problem)
        versions: dict[tuple[str, int], list[int]] = defaultdict(list)
        for change in (each for each in watcher.changes if each.key.startswith(LIST_PREFIX)):
            versions[elements_in(change.record)[-1].partition(".")[0], change.partition].append(change.version)
        for (name, partition), seen in versions.items():
            if seen != list(range(seen[0], seen[-1] + 1)):
                self.ledger.report(f"the watcher has the changes of {name} in partition {partition} at {seen}")


def run_with_ledger(
    scenario: Callable[[Simulator, TransactionLedger], Awaitable[None]], seed: int, *, stops_at_violation: bool
) -> RunResult:
    """Run a scenario, none of whose own requests may fail."""
    ledger = TransactionLedger()

    async def run(simulator: Simulator) -> None:
        try:
            await scenario(simulator, ledger)
        except RingholdError as error:
            simulator.history.add_violation(f"a request of the scenario fails: {error.reason} {error}")

    with (
        patched(seams.HISTORY_BYTES_MAX, lambda _: HISTORY_BYTES_MAX),
        patched(seams.constant(machines, "SNAPSHOT_BYTES_PER_S_MAX"), lambda _: SNAPSHOT_BYTES_PER_S_MAX),
        ledger.following(),
    ):
        return run_scenario(run, seed, stops_at_violation=stops_at_violation)


def run_restores(backups: Sequence[Backup], seed: int) -> RunResult:
    """Restore one backup after the other into a new cluster, without faults, and use what it has restored."""

    async def scenario(simulator: Simulator, ledger: TransactionLedger) -> None:
        cluster = TransactionCluster(simulator, ledger)
        simulator.clients.append(restorer := BankRestorer("restorer", simulator, ledger))
        cluster.expect_success()
        await cluster.start()
        for backup in backups:
            await restorer.restore(backup)
            await restorer.check_records(backup)
            await restorer.check_an_address(backup.records)
        await cluster.check_results()

    return run_with_ledger(scenario, seed, stops_at_violation=True)


def run_transactions(seed: int, *, faults_s: float = FAULTS_S, stops_at_violation: bool = False) -> RunResult:
    """Run a seed of this scenario, and then restore all its backups."""
    backups: list[Backup] = []

    async def scenario(simulator: Simulator, ledger: TransactionLedger) -> None:
        run = TransactionRun(simulator, ledger)
        await run.run(faults_s)
        backups.extend(run.auditor.backups)

    with patched(seams.constant(disk_nemesis, "CORRUPTIBLE_KINDS"), lambda kinds: kinds | DAMAGE_WEIGHTS):
        result = run_with_ledger(scenario, seed, stops_at_violation=stops_at_violation)
    if not result.violations:
        restored = run_restores(backups, seed)
        result.counts.update({name: count for name, count in restored.counts.items() if name.startswith("restored ")})
        result = replace(
            result, violations=restored.violations, trace=[*result.trace, *restored.trace], tail=restored.tail
        )
    return replace(result, command=f"python -m simulation transactions --faults-s {faults_s:g}")
