"""A run in which declared indexes are created, built, tried again and dropped under all faults (P15).

It has seeds of its own: `python -m simulation indexes`. See docs/internals/testing.md.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any

from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest
from ringhold.node.statemachine.catalog import BUILDING, DROPPED, DROPPING, INDEX_COMMAND, parse_index_command
from ringhold.node.statemachine.contract import load_state
from ringhold.node.storage.keyspace import Kind
from ringhold.node.storage.replica_records import HEALTHY, load_replica_record
from ringhold.ring.topology import group_of_partition, partition_of_group

from . import disk_nemesis, machines, seams
from .applications import ApplicationClient, Observations
from .checker import revision_of
from .index_checker import KEYS, IndexQuery, Selection, check_replica
from .index_ledger import GROUPS, Ledger, group_of
from .index_model import Definition
from .index_workload import DEFINITIONS, NAMES, TEXTS, IndexAdministrator, IndexClient, definition_in
from .patches import patched
from .simulator import FAULTS_S, HEALING_S_MAX, RunResult, Simulator, run_scenario
from .watchers import Watcher, check_sequence
from .workload import WorkloadSettings

MUST_SUCCEED = WorkloadSettings(0.01, 10.0, may_fail=False)
WRITERS = 3
ADMINISTRATORS = 2
STEP_RECORDS_MAX = 2
STEP_DELAY_CHANCE = 0.5
STEP_DELAY_S_MAX = 0.25
"""A step is proposed this late, so that a build lasts long enough for faults, and its records change meanwhile."""

FAULT_FREE_SHARE = 0.06
"""Of the time with faults. Many more operations succeed in a second without them."""

HISTORY_BYTES_MAX = 32 * 1024
SNAPSHOT_BYTES_PER_S_MAX = 48 * 1024
"""The groups are larger than in the other scenarios. With these limits their moves still end within a minute."""

CHECK_INTERVAL_S = 0.5
CATALOG_DAMAGE_WEIGHT = 6


class IndexRun:
    """The clients of a run, and its phases."""

    def __init__(self, simulator: Simulator, ledger: Ledger) -> None:
        ledger.attach(simulator)
        self._simulator = simulator
        self._ledger = ledger
        self._checked: dict[tuple[str, int], int] = {}
        """The applied index at the last check, by machine and group."""
        self._administrator = IndexAdministrator("admin0", simulator, ledger)
        simulator.history.other_keys = set(KEYS)
        simulator.clients = [
            self._administrator,
            *(IndexAdministrator(f"admin{number}", simulator, ledger) for number in range(1, ADMINISTRATORS)),
            *(IndexClient(f"client{number}", simulator, ledger) for number in range(WRITERS)),
        ]

    async def run(self, faults_s: float) -> None:
        simulator, administrator = self._simulator, self._administrator
        for machine in simulator.machines:
            machine.boot()
        await simulator.wait_until_healthy()
        watcher, ended = Watcher(WatchRequest(prefix=b"", with_previous=True), lambda _: True, 0.5), asyncio.Event()
        reader = ApplicationClient("watcher", simulator, simulator._derived_rng(), Observations())
        watching = asyncio.ensure_future(reader.watch([watcher], ended.is_set))
        checking = asyncio.ensure_future(self._keep_checking_replicas())
        await self._build_twice()
        await simulator._run_with_faults(faults_s)
        await simulator._nemesis.heal()
        await simulator.wait_until_healthy()
        simulator.update_endpoints()
        await simulator.end_pending_operations()
        await self._wait_for_builds()  # a build reads as a client does, so it must not meet rows that were deleted
        await simulator._scrub()
        await simulator._run_without_faults(faults_s * FAULT_FREE_SHARE)
        await self._build_and_drop_all()
        if checking.done():
            checking.result()
        checking.cancel()
        ended.set()
        reader._core = administrator._core  # it knows the present nodes
        await watching
        await simulator._wait_until_applied()
        self._check_replicas(are_repaired=True)
        self._check_watcher(watcher)

    async def _build_twice(self) -> None:
        """Before the faults, go once through what random clients meet too rarely to find a bug in every seed."""
        administrator, name = self._administrator, NAMES[0]
        administrator._settings = MUST_SUCCEED

        async def find_each_text() -> None:
            for text in TEXTS:
                await administrator.find(IndexQuery((Selection(name, (text,)),)), 200)

        await administrator.fill()
        await administrator.set(KEYS[0], city=TEXTS[0])
        await administrator.set(KEYS[1], city={})
        await administrator.create(name, single := Definition(b"", ("city",)))
        await self._wait_for_builds()
        await administrator.retry_all()
        await administrator.repair(name, single)
        await administrator.create(name, single)
        await self._wait_for_builds()
        await find_each_text()
        await administrator.delete_matches(Selection(name, TEXTS[:2]), administrator.fill)
        await administrator.drop(name)
        await self._wait_for_builds()

        # The gateways still know the first definition. Writes are in each log when the second one arrives.
        creating = asyncio.ensure_future(administrator.create(name, Definition(b"", ("city", "n"))))

        async def keep_writing(key: bytes) -> None:
            while not creating.done():
                await administrator.set(key, city=TEXTS[0])

        await asyncio.gather(creating, *map(keep_writing, KEYS[::3]))
        await asyncio.gather(*(administrator.set(key, administrator._rng.uniform(0, STEP_DELAY_S_MAX)) for key in KEYS))
        await self._wait_for_builds()
        await find_each_text()
        await asyncio.gather(*map(administrator.contend, KEYS[::6]))
        machine = self._simulator.machines[0]
        machine.process.run(machine.node.replication.replica_set.rebuild_from_peers, group_of(KEYS[0]), "a test")
        await self._simulator.wait_until_healthy()
        self._check_replicas(are_repaired=True)

    async def _build_and_drop_all(self) -> None:
        """Without faults and bad records every index gets ready. One stays, for the checkers of all scenarios."""
        administrator = self._administrator
        administrator._settings = MUST_SUCCEED
        await self._wait_for_builds()
        indexes = await administrator.list_indexes() or {}
        for name in NAMES:
            definition = definition_in(indexes[name]) if name in indexes else administrator._rng.choice(DEFINITIONS)
            await administrator.repair(name, definition)
            await administrator.create(name, definition)
        await self._wait_for_builds()
        await self._expect_ready(NAMES)
        for name in NAMES:
            await administrator.find(IndexQuery((Selection(name),)), 200)
        await self._simulator._wait_until_applied()
        self._check_replicas(are_repaired=True)
        for name in NAMES[1:]:
            await administrator.drop(name)
        await self._wait_for_builds()
        await self._expect_ready(NAMES[:1])

    async def _expect_ready(self, names: tuple[str, ...]) -> None:
        states = {name: index.state for name, index in (await self._administrator.list_indexes() or {}).items()}
        if states != dict.fromkeys(names, indexes_pb2.INDEX_STATE_READY):
            self._ledger.report(f"{names} should be ready, but the indexes are {states}")

    async def _wait_for_builds(self) -> None:
        """Without any call, all partitions get the same definitions, and end their builds and drops."""

        def unfinished() -> object:
            catalogs = {group: self._ledger.catalog_at(group, inf) for group in GROUPS}
            ids = {frozenset(each.id for each in catalog.values()) for catalog in catalogs.values()}
            states = {each.state for catalog in catalogs.values() for each in catalog.values()}
            return catalogs if len(ids) > 1 or states & {BUILDING, DROPPING, DROPPED} else None

        await self._simulator._wait_until_none(unfinished, HEALING_S_MAX, "without faults the indexes are")
        self._check_replicas()

    async def _keep_checking_replicas(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self._check_replicas()

    def _check_replicas(self, *, are_repaired: bool = False) -> None:
        """Those that have changed, also on nodes that are down. Damaged disks are left out until their repair."""
        for machine in self._simulator.machines:
            if machine.is_damaged and not are_repaired:
                continue
            engine = machine.engine.clone()  # the original may be set to fail its next read
            for group in GROUPS:
                record, index = load_replica_record(engine, group), load_state(engine, group).applied_index
                if not index or (record is not None and record.status != HEALTHY):
                    self._checked.pop((machine.name, group), None)
                elif are_repaired or index != self._checked.get((machine.name, group)):
                    self._checked[machine.name, group] = index
                    self._simulator.trace.count("replica checked")
                    for problem in check_replica(self._ledger, engine, group):
                        self._ledger.report(f"{machine.name}: {problem}")

    def _check_watcher(self, watcher: Watcher) -> None:
        """It has the changes of the ledger and no others, so builds and drops have told it nothing."""
        replicas = self._simulator._replicas()
        revisions = {partition_of_group(group): revision_of(replicas[group], group) for group in GROUPS}
        for problem in check_sequence(watcher, revisions):
            self._ledger.report(problem)
        for change in watcher.changes:
            expected = self._ledger.values.get((group_of_partition(change.partition), change.version))
            if (change.key, change.record.value if change.record else None) != expected:
                self._ledger.report(f"the watcher has {change}, not {expected}")


def delay_steps(rng: random.Random) -> Callable[[Any], Any]:
    def make(original: Any) -> Any:
        def propose(self: Any, group: int, command: bytes, *arguments: Any, **named: Any) -> Any:
            send = partial(original, self, group, command, *arguments, **named)
            is_step = command.startswith(INDEX_COMMAND) and parse_index_command(command).HasField("step")
            if not is_step or rng.random() > STEP_DELAY_CHANCE:
                return send()

            async def send_later() -> Any:
                await asyncio.sleep(rng.uniform(0, STEP_DELAY_S_MAX))
                return await send()

            return asyncio.ensure_future(send_later())

        return propose

    return make


def report_scrubs(ledger: Ledger) -> Callable[[Any], Any]:
    """The nemesis makes no damage with a valid checksum, so only a bug lets a scrub find wrong entries."""

    def make(original: Any) -> Any:
        def derivation_problem(*arguments: Any) -> str:
            if problem := original(*arguments):
                ledger.report(f"a scrub says: {problem}")
            return problem

        return derivation_problem

    return make


def run_indexes(seed: int, *, faults_s: float = FAULTS_S, stops_at_violation: bool = False) -> RunResult:
    """Run a seed of this scenario."""
    ledger = Ledger()
    corruptible = seams.constant(disk_nemesis, "CORRUPTIBLE_KINDS")
    with (
        patched(seams.BUILDER_STEP_RECORDS_MAX, lambda _: STEP_RECORDS_MAX),
        patched(seams.HISTORY_BYTES_MAX, lambda _: HISTORY_BYTES_MAX),
        patched(seams.constant(machines, "SNAPSHOT_BYTES_PER_S_MAX"), lambda _: SNAPSHOT_BYTES_PER_S_MAX),
        patched(seams.PROPOSALS_PROPOSE, delay_steps(random.Random(f"steps {seed}"))),
        patched(seams.CHECKS_DERIVATION_PROBLEM, report_scrubs(ledger)),
        patched(corruptible, lambda kinds: {**kinds, Kind.CATALOG: CATALOG_DAMAGE_WEIGHT}),
        ledger.following(),
    ):
        result = run_scenario(
            lambda each: IndexRun(each, ledger).run(faults_s), seed, stops_at_violation=stops_at_violation
        )
    return replace(result, command=f"python -m simulation indexes --faults-s {faults_s:g}")
