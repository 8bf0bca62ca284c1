"""The clients of each feature of the mixed workload, with what they do before and after a run, and their checks.

To add an operation on the shared documents, see `DocumentClient`. Anything else is an `Activity` here, with a row in
`ACTIVITIES` and one in swarm.py.
"""

import asyncio
import random
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from math import inf
from typing import Any, ClassVar

from ringhold.api.errors import Conflict
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest
from ringhold.core.wire import changes as change_checks
from ringhold.node.cluster.replication import disk_health
from ringhold.node.control.purge import partition_tasks
from ringhold.node.control.rebalance import healing_rules
from ringhold.node.requests.watch import local_history
from ringhold.node.state.statemachine import history
from ringhold.node.state.statemachine.catalog import BUILDING, DROPPED, DROPPING, READY, load_catalog
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.history import CHANGE_BYTES_MIN
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.engine import Engine
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.state.storage.replica_records import HEALTHY, load_replica_record
from ringhold.ring import topology as topology_rules
from ringhold.ring.topology import FEATURE_LEVEL, SYSTEM_GROUP, NodeState, group_of_partition, partition_of_group

from ..checkers.backup_ledger import BackupLedger
from ..checkers.badge_ledger import BadgeLedger
from ..checkers.checker import revision_of
from ..checkers.dependency_cycles import anomalies
from ..checkers.index_checker import IndexQuery, Selection, check_replica
from ..checkers.index_ledger import GROUPS, KEYS, Ledger
from ..checkers.record_model import KeyOperation, check_operations
from ..checkers.search import SearchAborted
from ..checkers.stored_state import rows_of_kind
from ..checkers.transaction_ledger import USERS, TransactionLedger
from ..world import machines, seams
from ..world.machines import PARTITIONS
from ..world.membership_nemesis import newest_topology
from ..world.patches import patched
from ..world.simulator import HEALING_S_MAX, NODES, RunResult, Simulator
from ..world.upgrades import OLD_LEVEL, RAISE, check_levels_of_entries
from . import applications, model_client, workload
from .applications import ApplicationClient, Observations, new_watchers
from .backup_workload import (
    CHAIN,
    CHURNED,
    LEASE_S,
    Archivist,
    Backup,
    BackupCheck,
    ChainWriter,
    Churner,
    PositionKeeper,
    Restorer,
    check_chain,
)
from .badge_workload import BadgeOffice, BadgeWriter
from .booking_workload import Concierge, Guest, Rooms
from .document_workload import (
    IDLE_DEFINITIONS,
    DocumentClient,
    DocumentRestorer,
    IndexAdministrator,
    definition_in,
)
from .impatience import AttemptsAtWork, ImpatientNetwork
from .journal_workload import Follower, Freezer
from .model_client import ModelClient
from .plain_workload import PlainClient, RetryingClient
from .purge_workload import Purger
from .queue_workload import Queue, QueueWorker
from .quota_workload import QuotaKeeper, check_tallies
from .shortcut_workload import RivalAdministrator, ShortcutClient, rival_definitions
from .squad_workload import Clubs, Coach, Secretary
from .swarm import Draw, Shrunk, constants
from .transaction_scenario import run_restores, wait_until_none_left
from .transaction_workload import LIST_PREFIX, Banker, ListClient, Lists, check_addresses, check_balances, elements_in
from .watchers import HISTORY_BYTES, ChangeSizes, Watcher, check_mutations, check_sequence
from .workload import WorkloadClient, WorkloadSettings

MUST_SUCCEED = WorkloadSettings(0.01, 10.0, may_fail=False)
REPLICA_CHECK_INTERVAL_S = 0.5
RESTORED_ELSEWHERE_MAX = 2
AUDITS_MAX = 4
"""A hold may still expire, and an index be replaced."""
MAINTENANCE_CHANCE = 0.2
HUNG_DISK_CHANCE = 0.35
OUTAGE_S_MAX = 30.0
"""Otherwise an outage ends soon after the node is vacated: while its replicas move, or when they have."""

FAST_SNAPSHOTS: Shrunk = [(seams.constant(machines, "SNAPSHOT_BYTES_PER_S_MAX"), lambda _: 128 * 1024)]
"""For features that make groups large. With this limit their moves still end within a minute."""


class Ledgers:
    """All that follow the logs of a run."""

    def __init__(self) -> None:
        self.documents = Ledger()
        self.backups = BackupLedger()
        self.transactions = TransactionLedger()
        self.badges = BadgeLedger()
        self.attempts = AttemptsAtWork(self.transactions)
        self.change_sizes = ChangeSizes()

    def attach(self, simulator: Simulator) -> None:
        self.documents.attach(simulator)
        self.backups.report = self.transactions.report = self.badges.report = simulator.wiring.violated
        self.attempts.now = asyncio.get_running_loop().time

    @contextmanager
    def following(self, draw: Draw) -> Iterator[None]:
        """Those that the draw needs follow all replicas during the block."""
        with ExitStack() as stack:
            stack.enter_context(self.documents.following())
            stack.enter_context(patched(seams.CHECKS_DERIVATION_PROBLEM, self._report_scrubs))
            if draw.has("applications"):
                stack.enter_context(patched(seams.HISTORY_RECORD, self.change_sizes.noting))
            if draw.has("backups", "continuous_backup"):
                stack.enter_context(self.backups.following())
            if draw.has("unique_builds"):
                stack.enter_context(self.badges.following())
            if draw.has("transactions", "unique_indexes", "lists", "bank", "bookings"):
                stack.enter_context(self.transactions.following())
                stack.enter_context(self.attempts.following())
            yield

    def _report_scrubs(self, original: Any) -> Any:
        """The nemesis makes no damage with a valid checksum, so only a bug lets a scrub find wrong entries."""

        def derivation_problem(*arguments: Any) -> Any:
            if problem := (yield from original(*arguments)):
                self.documents.report(f"a scrub says: {problem}")
            return problem

        return derivation_problem


class MixedCluster:
    """What the activities of a run share. Each backup and each point must pass all `backup_checks`."""

    def __init__(self, simulator: Simulator, draw: Draw, ledgers: Ledgers) -> None:
        ledgers.attach(simulator)
        self.simulator = simulator
        self.draw = draw
        self.ledgers = ledgers
        self.backup_checks: list[BackupCheck] = [self._check_instant]
        self.watchers: list[Watcher] = []
        """If there are any, the first one watches all keys."""
        self._other_clients: list[WorkloadClient] = []

    def report(self, violations: Iterable[str]) -> None:
        for violation in violations:
            self.simulator.wiring.violated(violation)

    def adopt(self, *clients: WorkloadClient) -> list[Any]:
        """Give clients that may take locks the habits of the draw, and return them."""
        for client in clients:
            if self.draw.has("impatient_callers"):
                client._network = ImpatientNetwork(self.simulator._client_network, self.simulator._derived_rng())
            client.has_small_patch_budget = "patch_budget" in self.draw.limits
        return list(clients)

    def expect_success(self) -> None:
        for client in self.simulator.clients:
            client._settings = MUST_SUCCEED
            client.may_meet_freezes = False

    async def wait_until_none_left(self, *counters: str) -> None:
        await wait_until_none_left(self.simulator, *counters)

    async def wait_for_sweeps(self) -> None:
        """Instants and journals that no client has ended go with their leases, and leave nothing behind."""

        def has_any(engine: Engine, group: int) -> bool:
            state = load_state(engine, group)
            return bool(state.instants or state.journals or rows_of_kind(engine, Kind.PRESERVED, group))

        def left() -> object:
            replicas = self.simulator._replicas().items()
            return [(name, group) for group, engines in replicas for name in engines if has_any(engines[name], group)]

        await self.simulator._wait_until_none(left, 2 * LEASE_S, "after the last backup, its rows are left in")

    def _check_instant(self, backup: Backup) -> Iterator[str]:
        return self.ledgers.backups.check_snapshot_id(backup.begun, backup.records)

    def revisions(self) -> dict[int, int]:
        """By partition."""
        replicas = self.simulator._replicas()
        return {partition_of_group(group): revision_of(replicas[group], group) for group in GROUPS}


class Activity:
    """The `clients` work in all phases of a run. Each method is called for all activities before the next one."""

    shrunk: ClassVar[Shrunk] = ()
    """Limits that it always changes."""

    needs_healthy_start: ClassVar[bool] = True

    def __init__(self, cluster: MixedCluster) -> None:
        self.clients: Sequence[Any] = ()
        self._cluster = cluster
        self._simulator = cluster.simulator
        self._draw = cluster.draw
        self._ledgers = cluster.ledgers

    async def start(self) -> None:
        """Before the clients begin."""

    async def settle(self) -> None:
        """The faults have ended. Wait until the nodes have done what is left of this activity."""

    async def finish(self) -> None:
        """The clients have ended. Make the last requests, none of which may fail."""

    async def stop(self) -> None:
        """Nothing is written any more. End the tasks of this activity."""

    def check(self) -> Iterable[str]:
        """All replicas are up to date. Returns violations."""
        return ()

    def after_run(self, result: RunResult) -> RunResult:
        """The run has had no violation, and its cluster is gone."""
        return result


class PreviousLevel(Activity):
    """The nodes have the release of the previous level. With `raised_level`, they are upgraded, and later the level."""

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._releases = cluster.simulator.machines[0].environment.releases
        self._releases.choose = lambda _: OLD_LEVEL
        self._raising: asyncio.Future[None] | None = None
        check_levels_of_entries(cluster.simulator)

    async def start(self) -> None:
        if self._draw.has("raised_level"):
            await self.upgrade()

    async def upgrade(self) -> None:
        self._releases.choose = lambda _: FEATURE_LEVEL
        for machine in self._simulator.machines:
            machine.crash(0.0, silently=False)
            machine.boot()
        await self._simulator.wait_until_healthy()
        self._raising = asyncio.ensure_future(self._raise_under_load())

    async def _raise_under_load(self) -> None:
        rng = self._simulator._derived_rng()
        await asyncio.sleep(rng.uniform(0, rng.choice([4, 4 + self._draw.faults_s])))
        while True:
            if newest_topology(self._simulator.machines) and await self._simulator.membership._try_change(RAISE):
                break
            await asyncio.sleep(1)
        self._simulator.trace.count("feature level raised under load")

    async def stop(self) -> None:
        if self._raising is not None:
            end_task(self._raising)  # a node that is lost and not removed keeps the level down


class Healing(Activity):
    """Dead nodes are vacated within seconds. Machines stay down or disks hang for that long, some in maintenance."""

    shrunk = (
        *FAST_SNAPSHOTS,
        (seams.constant(healing_rules, "RETURN_S_MAX"), lambda _: 4),
        (seams.constant(disk_health, "STALLED_S"), lambda _: 2.0),
        (seams.constant(disk_health, "SLOW_FOR_S"), lambda _: 1.0),
        (seams.constant(disk_health, "AFTER_TRANSFER_S"), lambda _: 1.0),
        (seams.constant(disk_health, "SAMPLES"), lambda _: 3),
        (seams.constant(disk_health, "RECOVERY_S_MIN"), lambda _: 1.0),
    )

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._rng = cluster.simulator._derived_rng()
        heal_after_s = self._rng.randint(1, 3)
        for machine in cluster.simulator.machines:
            machine.environment = replace(machine.environment, heal_after_s=heal_after_s)
        cluster.simulator._nemesis.recurring_faults.append(self._long_outage)

    async def start(self) -> None:
        """Three nodes have nowhere to heal."""
        simulator = self._simulator
        for _ in range(self._rng.randint(1, 2)):
            await simulator.membership.join()
        await simulator.wait_until_healthy()
        simulator.update_endpoints()

    async def _long_outage(self) -> None:
        machine = self._rng.choice(self._simulator.machines)
        membership, name = self._simulator.membership, machine.node_name or machine.name
        is_planned = self._rng.random() < MAINTENANCE_CHANCE
        if is_planned:
            await membership.change_topology(ClusterOperation(maintenance={"node": name, "on": True}))
        nemesis = self._simulator._nemesis
        fail = nemesis.hang_disk if self._rng.random() < HUNG_DISK_CHANCE else nemesis.keep_down
        await fail(machine, lambda: self._is_vacated(machine), OUTAGE_S_MAX)
        # It must succeed, or a node that was vacated before the mark would never get its share back.
        end = ClusterOperation(maintenance={"node": name, "on": False})
        while is_planned and not machine.is_retired and not await membership.change_topology(end):
            membership.retire_removed_machines()

    def _is_vacated(self, machine: machines.Machine) -> bool:
        topology = newest_topology(self._simulator.machines)
        node = topology and topology.node(machine.node_id)
        return node is not None and node.state is NodeState.VACATED

    async def settle(self) -> None:
        """A machine that is lost for good must not be vacated during the checks of a cluster at rest."""
        await self._simulator.membership.change_topology(ClusterOperation(heal_after_s=0))
        await self._simulator.wait_until_healthy()


class Registers(Activity):
    """Sets, Deletes, Gets and queries of explicit entries, whose history must be linearizable (workload.py)."""

    needs_healthy_start = False

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        are_alone = cluster.draw.features <= {"registers", "moves", "late_steps", "impatient_callers"}
        self.clients = cluster.simulator.clients[: None if are_alone else NODES]

    async def finish(self) -> None:
        for client in self.clients[:NODES]:
            await client.read_all()

    def check(self) -> Iterable[str]:
        """The revisions count the changes of other keys, too, so the ledger tells those of the registers."""
        changes = self._ledgers.documents.values.items()
        counts = Counter(group for (group, _), (key, _) in changes if key in workload.KEYS)
        self._simulator.history.changes_by_group = counts if self._simulator.history.other_keys else None
        return ()


class PlainService(Activity):
    """Concurrent calls of the original service are linearizable, and its lookups complete (plain_workload.py)."""

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, ledger = cluster.simulator, cluster.ledgers.documents
        if cluster.draw.has("retry_policy"):
            self._client = RetryingClient(simulator, ledger, adds_ids=cluster.draw.has("request_ids"))
        else:
            self._client = PlainClient(simulator, ledger)
        self.clients = [self._client]

    async def settle(self) -> None:
        self._client._history.end_pending(asyncio.get_running_loop().time())

    async def finish(self) -> None:
        await self._client.read_all()

    def check(self) -> Iterable[str]:
        self._client.check()
        return ()


class Watching(Activity):
    """Its `cluster.watchers` share a stream, and read from the start of the run to its end."""

    def __init__(self, cluster: MixedCluster, watchers: Sequence[Watcher], seen: Observations) -> None:
        super().__init__(cluster)
        cluster.watchers += watchers
        self._reader = ApplicationClient("watchers", cluster.simulator, cluster.simulator._derived_rng(), seen)
        self._has_ended = False

    async def start(self) -> None:
        self._watching = asyncio.ensure_future(self._reader.watch(self._cluster.watchers, lambda: self._has_ended))

    async def stop(self) -> None:
        await self._cluster.wait_until_none_left("expiring_keys")
        self._has_ended = True
        self._reader._core = self._simulator.clients[0].new_core()
        await self._watching

    def check(self) -> Iterator[str]:
        """The first has the changes of the ledger and no others, so builds and drops have told it nothing."""
        model = self._cluster.watchers[0]
        yield from check_sequence(model, self._cluster.revisions())
        yield from check_mutations(model, self._simulator.history)
        for change in model.changes:
            expected = self._ledgers.documents.values.get((group_of_partition(change.partition), change.version))
            if (change.key, change.record.value if change.record else None) != expected:
                yield f"the watcher has {change}, not {expected}"


class Watches(Watching):
    """One watcher of all keys."""

    shrunk = (*FAST_SNAPSHOTS, (seams.HISTORY_BYTES_MAX, lambda _: 32 * 1024))

    def __init__(self, cluster: MixedCluster) -> None:
        everything = Watcher(WatchRequest(prefix=b"", with_previous=True), lambda _: True, 0.5)
        super().__init__(cluster, [everything], Observations())


class HistorySettings(Activity):
    """The history grows, lapses and shrinks in steps. In the end, each partition has the settings and no more rows."""

    shrunk = (
        *FAST_SNAPSHOTS,
        (seams.HISTORY_BYTES_MAX, lambda _: 32 * 1024),
        *constants("STEP_BYTES", 4 * CHANGE_BYTES_MIN, history),
        *constants("RENEW_AFTER_MS", 2_000, history, local_history),
        *constants("HISTORY_S_RANGE", (1, 86_400), topology_rules, change_checks),
        *constants("HISTORY_BYTES_RANGE", (1, 2**20), topology_rules, change_checks),
    )

    async def start(self) -> None:
        self._changing = asyncio.ensure_future(self._change(self._simulator._derived_rng()))

    async def _change(self, rng: random.Random) -> None:
        while True:
            time, size = rng.choice([1, 5, 86_400]), rng.choice([4, 24, 96]) * CHANGE_BYTES_MIN
            change = rng.choice([ClusterOperation(history_s=time), ClusterOperation(history_bytes=size)])
            if newest_topology(self._simulator.machines):
                await self._simulator.membership._try_change(change)
            if rng.random() < 0.4 and (ready := [each for each in self._simulator.machines if each.is_ready]):
                self._watch_briefly(rng.choice(ready))
            await asyncio.sleep(rng.uniform(0, 3))

    @staticmethod
    def _watch_briefly(machine: machines.Machine) -> None:
        following = machine.node.gateway.watches.feed.follow(GROUPS)
        machine.process.run(machine.node.supervisor.spawn_request, "watching", following, lambda: None)

    async def settle(self) -> None:
        end_task(self._changing)

    async def stop(self) -> None:
        def unfinished() -> object:
            terms = history.terms_in(newest_topology(self._simulator.machines))
            states = {
                (name, group): load_state(engine, group)
                for group, engines in self._simulator._replicas().items()
                for name, engine in engines.items()
            }
            return [
                place
                for place, state in states.items()
                if state.history_dropped_changes
                or (terms and state.history_until_ms and state.history_kept_ms != terms.kept_ms)
                or (terms and state.history_bytes_max > terms.bytes_max)
            ]

        await self._simulator._wait_until_none(
            unfinished, HEALING_S_MAX, "after the last change, a history is outdated in"
        )


class Applications(Watching):
    """A bank, a counter, locks, ranges and their watchers (applications.py)."""

    needs_healthy_start = False
    shrunk = (
        (seams.HISTORY_BYTES_MAX, lambda _: HISTORY_BYTES),
        (seams.POSITIONS_CACHED_BYTES_MAX, lambda _: 4 * PARTITIONS * CHANGE_BYTES_MIN),
        (seams.WATCH_STREAM_UNREAD_BYTES_MAX, lambda _: 16 * CHANGE_BYTES_MIN),
        (seams.RECORDS_RANGE_KEYS_MAX, lambda _: 2),
    )

    def __init__(self, cluster: MixedCluster) -> None:
        seen, simulator = Observations(), cluster.simulator
        super().__init__(cluster, new_watchers(), seen)
        simulator.history.other_keys |= {
            *applications.ACCOUNTS,
            applications.COUNTER,
            applications.REGISTER,
            *seen.locks,
        }
        count = applications.CLIENTS // 2 if cluster.draw.has("documents") else applications.CLIENTS
        self.clients = [
            ApplicationClient(f"app{each}", simulator, simulator._derived_rng(), seen) for each in range(count)
        ]

    async def finish(self) -> None:
        await self._cluster.wait_until_none_left("expiring_keys")
        await self.clients[0].audit()
        await self.clients[0].count()
        await self.clients[0].check_locks()

    def check(self) -> Iterator[str]:
        watchers, revisions = self._cluster.watchers, self._cluster.revisions()
        self._reader.check_changes(watchers[0])
        yield from super().check()
        for watcher in watchers:
            yield from watcher.check_against(watchers[0], revisions)
            yield from self._ledgers.change_sizes.check_losses(watcher, revisions)


class RecordModel(Activity):
    """Conditions, increments, TTLs, transactions and range deletes on three keys, against record_model.py."""

    needs_healthy_start = False
    shrunk = ((seams.RECORDS_RANGE_KEYS_MAX, lambda _: 2),)

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator = cluster.simulator
        simulator.history.other_keys |= set(model_client.KEYS)
        self._histories = {key: list[KeyOperation]() for key in model_client.KEYS}
        self.clients = [
            ModelClient(f"model{number}", simulator, simulator._derived_rng(), self._histories)
            for number in range(model_client.CLIENTS)
        ]

    async def finish(self) -> None:
        await self.clients[0].read_all()

    def check(self) -> Iterator[str]:
        for key, operations in self._histories.items():
            try:
                complaint = check_operations(operations)
            except SearchAborted as error:
                complaint = f"the check was aborted: {error}"
            if complaint is not None:
                yield f"key {key!r}: {complaint}"


class Documents(Activity):
    """JSON records under all operations and indexes that the seed has drawn (document_workload.py)."""

    WRITERS = 4
    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, draw, ledger = cluster.simulator, cluster.draw, cluster.ledgers.documents
        simulator.history.other_keys |= set(KEYS)
        self._ledger = ledger
        self.administrator = IndexAdministrator("admin0", simulator, ledger, draw)
        self._writers = [DocumentClient(f"writer{number}", simulator, ledger, draw) for number in range(self.WRITERS)]
        others = [IndexAdministrator("admin1", simulator, ledger, draw)] if draw.has("plain_indexes") else []
        if draw.has("shortcuts"):
            others += [RivalAdministrator("admin2", simulator, ledger, draw)]
            others += [ShortcutClient("searcher", simulator, ledger, draw)]
        self.clients = cluster.adopt(*self._writers, self.administrator, *others)
        cluster.backup_checks.append(self._check_backup)
        self._checked: dict[tuple[str, int], int] = {}
        """The applied index at the last check, by machine and group."""

    async def start(self) -> None:
        self._checking = asyncio.ensure_future(self._keep_checking_replicas())
        for name, definition in IDLE_DEFINITIONS.items() if self._draw.has("many_indexes") else ():
            await self.administrator.create(name, definition)
        for name, (definition, *_) in rival_definitions(self._draw).items() if self._draw.has("shortcuts") else ():
            await self.administrator.create(name, definition)
        if self._draw.has("unique_indexes"):
            await self.administrator.create("email", self.administrator.unique_definition("email"))
        if self._draw.has("unique_indexes", "shortcuts"):
            await self.wait_for_builds()
        await self.administrator.fill()

    async def settle(self) -> None:
        await self.wait_for_builds()  # a build reads as a client does, so it must not meet rows that were deleted

    async def finish(self) -> None:
        """Without faults and bad records every index gets ready, and then has the right entries."""
        administrator = self.administrator
        await self.wait_for_builds()
        indexes = await administrator.list_indexes() or {}
        for name in administrator.names:
            definition = definition_in(indexes[name]) if name in indexes else administrator.new_definition(name)
            await administrator.repair(name, definition)
            await administrator.create(name, definition)
        await self.wait_for_builds()
        await self._expect_ready(administrator.names)
        for name in administrator.names:
            await administrator.find(IndexQuery((Selection(name),)), 200)
        await self._simulator._wait_until_applied()
        self.check_replicas(are_repaired=True)
        if self._draw.has("unique_indexes"):
            await administrator.free_all_addresses()
            await self._cluster.wait_until_none_left("prepared_parts", "claims")
        for name in administrator.names[1:]:  # one stays, for the checkers of all runs
            await administrator.drop(name)
        await self.wait_for_builds()
        await self._expect_ready(administrator.names[:1])

    async def stop(self) -> None:
        end_task(self._checking)

    def check(self) -> Iterator[str]:
        self.check_replicas(are_repaired=True)
        return self._ledger.partial_transactions()

    async def _expect_ready(self, names: Sequence[str]) -> None:
        indexes = await self.administrator.list_indexes() or {}
        states = {name: index.state for name, index in indexes.items() if name in self.administrator.names}
        if states != dict.fromkeys(names, indexes_pb2.INDEX_STATE_READY):
            self._ledger.report(f"{names} should be ready, but the indexes are {states}")

    async def wait_for_builds(self) -> None:
        """Without any call, all partitions get the same definitions, and end their builds and drops."""

        def unfinished() -> object:
            catalogs = {group: self._ledger.catalog_at(group, inf) for group in GROUPS}
            ids = {frozenset((name, each.id) for name, each in catalog.items()) for catalog in catalogs.values()}
            states = {each.state for catalog in catalogs.values() for each in catalog.values()}
            must_switch = any(
                it.is_successor and it.state == READY for each in catalogs.values() for it in each.values()
            )
            return catalogs if len(ids) > 1 or must_switch or states & {BUILDING, DROPPING, DROPPED} else None

        progress = self._simulator.index_progress
        await self._simulator._wait_until_none(unfinished, HEALING_S_MAX, "without progress", progress=progress)
        self.check_replicas()

    async def _keep_checking_replicas(self) -> None:
        while True:
            await asyncio.sleep(REPLICA_CHECK_INTERVAL_S)
            self.check_replicas()

    def check_replicas(self, *, are_repaired: bool = False) -> None:
        """Those that have changed, also on nodes that are down. Damaged disks are left out until their repair."""
        for machine in self._simulator.machines:
            if machine.is_damaged and not are_repaired:
                continue
            engine = machine.engine.clone()  # the original may be set to fail its next read
            for group in GROUPS:
                record, state = load_replica_record(engine, group), load_state(engine, group)
                if not state.applied_index or (record is not None and record.status != HEALTHY):
                    self._checked.pop((machine.name, group), None)
                elif state.HasField("unfinished"):  # the ledger knows the states between entries
                    continue
                elif are_repaired or state.applied_index != self._checked.get((machine.name, group)):
                    self._checked[machine.name, group] = state.applied_index
                    self._simulator.trace.count("replica checked")
                    problems = check_replica(self._ledger, engine, group)
                    self._cluster.report(f"{machine.name}: {problem}" for problem in problems)

    def _check_backup(self, backup: Backup) -> Iterator[str]:
        """It has the definition of each index that was ready throughout, and no duplicate in a unique one."""
        names = {each.name for each in backup.begun.definitions}
        if len(names) < len(backup.begun.definitions):
            yield "a backup has two definitions of one name"
        for name in self.administrator.names:
            meanings = {each for group in GROUPS for each in self._ledger.meanings_since(group, name, backup.invoked)}
            if len(meanings) == 1 and (meaning := meanings.pop()).state == READY:
                if name not in names and not self._is_drop_committed(name, meaning.id):
                    yield f"a backup lacks the definition of {name}"
                if any(each.name == name and each.is_unready for each in backup.begun.definitions):
                    yield f"a point says that {name} is not ready"
                if name == "email":
                    yield from check_addresses(backup)

    def _is_drop_committed(self, name: str, index_id: int) -> bool:
        """The system group has a drop before any partition does. A rebuild may have raised the id."""
        entries = []
        for machine in self._simulator.machines:
            with suppress(Damaged):  # no backup has read that catalog
                entries += load_catalog(machine.engine.clone(), SYSTEM_GROUP).catalog.entries
        return any(each.is_dropped and each.name == name and each.id >= index_id for each in entries)


class ListAppends(Activity):
    """Transactions on lists, whose dependencies must have no cycle (dependency_cycles.py)."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._lists = Lists()
        self.clients = cluster.adopt(
            *(ListClient(f"lister{each}", cluster.simulator, self._lists) for each in range(3))
        )
        cluster.backup_checks.append(self._lists.add_backup)

    async def finish(self) -> None:
        if self._lists.keys:
            await self.clients[0].read(list(self._lists.keys))

    def check(self) -> Iterator[str]:
        """A watcher gets the changes of a transaction in one partition together."""
        yield from anomalies(self._lists.transactions)
        versions: dict[tuple[str, int], list[int]] = defaultdict(list)
        for change in (change for watcher in self._cluster.watchers[:1] for change in watcher.changes):
            if change.key.startswith(LIST_PREFIX):
                versions[elements_in(change.record)[-1].partition(".")[0], change.partition].append(change.version)
        for (name, partition), seen in versions.items():
            if seen != list(range(seen[0], seen[-1] + 1)):
                yield f"the watcher has the changes of {name} in partition {partition} at {seen}"


class Quotas(Activity):
    """A quota on some of the documents is used up now and then (quota_workload.py)."""

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self.clients = [QuotaKeeper("keeper", cluster.simulator)]

    async def start(self) -> None:
        await self.clients[0].open()

    async def finish(self) -> None:
        await self.clients[0].open()
        await self.clients[0].count()

    def check(self) -> Iterable[str]:
        return check_tallies(self._simulator)


class Purges(Activity):
    """Purges follow each other (purge_workload.py). They do not wait for outcomes, which would outlast the run."""

    shrunk = (
        *constants("holds_values", lambda *_: False, partition_tasks),
        *constants("CLAIMS_GRACE_S", 0.5, partition_tasks),
        *constants("WATCHERS_GRACE_S", 0.5, partition_tasks),
    )

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self.clients = [Purger("purger", cluster.simulator)]

    async def finish(self) -> None:
        async with asyncio.timeout(2 * LEASE_S + 60):
            self._cluster.report(await self.clients[0].purge_and_check(self._simulator))


class Bank(Activity):
    """Transfers over partitions, whose total must be right in each consistent read and each backup."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self.clients = cluster.adopt(*(Banker(f"banker{number}", cluster.simulator) for number in range(2)))
        cluster.backup_checks.append(check_balances)

    async def start(self) -> None:
        await self.clients[0].open_accounts()

    async def finish(self) -> None:
        await self.clients[0].audit()


class Bookings(Activity):
    """Transactions that depend on the query of a shard. The documents would not expect a further index."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._rooms = Rooms()
        self._guests = cluster.adopt(*(Guest(f"guest{number}", cluster.simulator, self._rooms) for number in range(3)))
        self._concierges = [] if cluster.draw.has("documents") else [Concierge("concierge", cluster.simulator)]
        self.clients = [*self._guests, *self._concierges]

    async def start(self) -> None:
        for each in self._concierges:
            await each.declare()

    async def settle(self) -> None:
        await self._cluster.wait_until_none_left("has_unfinished_index")

    async def finish(self) -> None:
        for room in self._rooms.tries:
            for _ in range(AUDITS_MAX):
                if await self._guests[0].audit(room):
                    break
            else:
                self._cluster.report([f"the ranges of room {room!r} keep changing, although nobody books it"])
        await self.settle()

    def check(self) -> Iterable[str]:
        return self._rooms.violations()


class Squads(Activity):
    """Transactions that query across shards. Beside the documents, which expect no further index, they scan."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._clubs = Clubs()
        self._coaches = cluster.adopt(*(Coach(f"coach{number}", cluster.simulator, self._clubs) for number in range(3)))
        self._secretaries = [] if cluster.draw.has("documents") else [Secretary("secretary", cluster.simulator)]
        self.clients = [*self._coaches, *self._secretaries]

    async def start(self) -> None:
        for each in self._secretaries:
            await each.declare()
            await each.make_shirts_unique()

    async def settle(self) -> None:
        await self._cluster.wait_until_none_left("has_unfinished_index")

    async def finish(self) -> None:
        await self._cluster.wait_until_none_left("prepared_parts")
        for club in self._clubs:
            for _ in range(AUDITS_MAX):
                if await self._coaches[0].audit(club):
                    break
            else:
                self._cluster.report([f"the ranges of {club.prefix!r} keep changing, although nobody writes there"])
        await self.settle()

    def check(self) -> Iterable[str]:
        return self._clubs.violations()


class UniqueBuilds(Activity):
    """A unique index is built, rebuilt and dropped again and again, while writers compete for its values."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, ledger = cluster.simulator, cluster.ledgers.badges
        self.writers = cluster.adopt(*(BadgeWriter(f"writer{number}", simulator, ledger) for number in range(3)))
        self.office = BadgeOffice("office", simulator)
        self.clients = [*self.writers, self.office]

    async def start(self) -> None:
        await self.writers[0].fill()

    async def settle(self) -> None:
        await self._cluster.wait_until_none_left("has_unfinished_index")

    async def finish(self) -> None:
        await self.settle()


class Jobs(Activity):
    """Workers take each job of a queue once, in its order, and get none only if none waits (queue_workload.py)."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self._queue = Queue(order=["-priority", "rank"] if self._draw.has("priorities") else ["rank"])
        self.clients = cluster.adopt(
            *(QueueWorker(f"worker{each}", cluster.simulator, self._queue) for each in range(3))
        )

    async def start(self) -> None:
        if not self._draw.has("documents"):  # they expect no further index, so the jobs are then scanned and sorted
            await self.clients[0].create_index()

    async def finish(self) -> None:
        await self.clients[0].read_jobs()

    def check(self) -> Iterable[str]:
        return self._queue.violations()


class Backups(Activity):
    """Backups of all keys, while a chain of numbers is written. With `restores`, the documents come back from them."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, ledger = cluster.simulator, cluster.ledgers.backups
        simulator.history.other_keys |= set(CHAIN)
        cluster.backup_checks.append(check_chain)
        self.archivist = Archivist("archivist0", simulator, cluster.backup_checks)
        self.clients = [self.archivist, ChainWriter("chain", simulator, ledger)]
        if cluster.draw.has("restores"):
            self.clients.append(
                DocumentRestorer("restorer", simulator, cluster.ledgers.documents, self.archivist.backups)
            )
            simulator.history.other_keys.add(PositionKeeper.KEY)
            self.clients.append(PositionKeeper("position", simulator))
        else:
            self.clients.append(Archivist("archivist1", simulator, cluster.backup_checks))

    async def finish(self) -> None:
        await self._cluster.wait_for_sweeps()

    def after_run(self, result: RunResult) -> RunResult:
        """A new cluster restores the last backups, one over the other."""
        backups = [without_duplicates(each) for each in self.archivist.backups[-RESTORED_ELSEWHERE_MAX:]]
        if not (backups and self._draw.has("bank", "unique_indexes")):
            return result
        restored = run_restores(backups, self._draw.seed)
        result.counts.update({name: count for name, count in restored.counts.items() if name.startswith("restored ")})
        trace = [*result.trace, *restored.trace]
        return replace(result, violations=restored.violations, trace=trace, tail=restored.tail)


class ContinuousBackup(Activity):
    """A follower takes points. With `freezes` there is a second one, which also freezes the cluster."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, ledger = cluster.simulator, cluster.ledgers.backups
        self.clients = [Follower("follower", simulator, cluster.backup_checks, ledger)]
        if cluster.draw.has("freezes"):
            self.clients.append(Freezer("freezer", simulator, cluster.backup_checks, ledger))

    async def start(self) -> None:
        for client in self._simulator.clients:
            client.may_meet_freezes = self._draw.has("freezes")

    async def finish(self) -> None:
        for follower in self.clients:
            with suppress(Conflict):  # abandoned journals may leave no room for another one yet
                await follower.take_point()
            await follower.stop()
        await self._cluster.wait_for_sweeps()


class ForeignRestores(Activity):
    """Restores of another cluster's backups, whose versions are far ahead, over records that keep changing."""

    shrunk = FAST_SNAPSHOTS

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        simulator, ledger = cluster.simulator, cluster.ledgers.backups
        simulator.history.other_keys |= set(CHURNED)
        self.restorer = Restorer("importer", simulator, ledger)
        self.clients = [self.restorer, Churner("churner", simulator, ledger)]
        cluster.backup_checks.append(self._check_backup)

    async def start(self) -> None:
        await self.restorer.declare_index()

    def _check_backup(self, backup: Backup) -> Iterator[str]:
        if "n" not in {each.name for each in backup.begun.definitions}:
            yield f"an instant has the definitions {backup.begun.definitions}"


def without_duplicates(backup: Backup) -> Backup:
    """The cluster that restores it has a unique index of addresses, which the source may have lacked."""
    if not any(check_addresses(backup)):
        return backup
    return backup._replace(records={key: record for key, record in backup.records.items() if key not in USERS})


def end_task(task: "asyncio.Future[None]") -> None:
    """Raises its error if it has failed."""
    if task.done():
        task.result()
    task.cancel()


ACTIVITIES: Mapping[str, type[Activity]] = {
    "previous_level": PreviousLevel,
    "healing": Healing,
    "registers": Registers,
    "plain_service": PlainService,
    "watches": Watches,
    "history_settings": HistorySettings,
    "applications": Applications,
    "record_model": RecordModel,
    "quotas": Quotas,  # before the documents, whose last writes must succeed
    "documents": Documents,
    "lists": ListAppends,
    "bank": Bank,
    "bookings": Bookings,
    "squads": Squads,
    "unique_builds": UniqueBuilds,
    "queue": Jobs,
    "foreign_restores": ForeignRestores,
    "continuous_backup": ContinuousBackup,  # before the backups, which wait until no journal is left
    "backups": Backups,
    "purges": Purges,  # last, because a purge waits for backups
}
"""By the feature that brings each. The other features change what these do."""
