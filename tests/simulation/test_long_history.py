"""A consumer that is away for a day, and a history whose settings change. The leaders skip most of the time."""

from collections.abc import Awaitable, Callable
from math import inf

import pytest
from simulation.checkers.stored_state import check_group, compare_replicas, rows_of_kind
from simulation.world import machines
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.shared_device import SharedDevice
from support.virtual_time import pass_time

from ringhold.api.errors import Compacted
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ClusterOperation
from ringhold.node.state.statemachine import history
from ringhold.node.state.statemachine.operations import OUTCOME_SWEEP
from ringhold.node.state.storage.keyspace import Kind

pytestmark = pytest.mark.long

HOUR_S = 3_600


def skip_log_time(node, seconds: int) -> None:
    """A jump of the machines' clocks would cause elections, and these lose the time that no entry has yet."""
    for group in filter(None, node.groups.led_groups):
        node.replication.replica_set.replicas[group]._log_clock._newest_ms += seconds * 1000
        node.replication.proposals.propose(group, OUTCOME_SWEEP, node.groups.log_time_ms(group))


class Billing:
    """Writes records, and has a consumer of them that keeps only its token between two visits."""

    def __init__(self, cluster: HealingCluster) -> None:
        self.cluster = cluster
        self.written: list[tuple[bytes, int]] = []
        self._token = b""

    async def write(self, count: int, tag: bytes = b"") -> None:
        keys = [b"billing/%b%d" % (tag, number) for number in range(count)]
        request = kv_pb2.BatchRequest(operations=[{"set": {"key": key, "value": b"1"}} for key in keys])
        deadline = self.cluster.machine(self.cluster.survivor).clock.now() + 20
        response = await self.cluster.run_on(self.cluster.survivor, lambda node: node.gateway.batch(request, deadline))
        assert not [each.error for each in response.results if each.HasField("error")]
        self.written += [(key, result.set.version) for key, result in zip(keys, response.results, strict=True)]

    async def consume(self) -> list[tuple[bytes, int]]:
        """The changes until two responses in a row have none."""

        async def read(node) -> list[tuple[bytes, int]]:
            stream, changes, empty = node.gateway.watches.open("caller"), [], 0
            stream.add(kv_pb2.WatchRequest(prefix=b"billing/", token=self._token))
            try:
                while empty < 2:
                    response = await stream.next_response()
                    changes += [(each.key, each.version) for each in response.changes]
                    self._token, empty = response.token, 0 if response.changes else empty + 1
            finally:
                stream.close()
            return changes

        return await self.cluster.run_on(self.cluster.survivor, read)

    async def leave(self) -> None:
        assert await self.consume() == []
        await pass_time(7)  # until the gateway no longer follows the partitions

    async def skip(self, seconds: int) -> None:
        await pass_time(3)  # until the preferred leaders lead
        running = [machine for machine in self.cluster.machines if machine.is_ready]
        for machine in running:
            machine.process.run(skip_log_time, machine.node, seconds)
        await pass_time(1)
        for machine in running:  # a gateway would ask for the log times by itself if its own clock had advanced too
            await self.cluster.run_on(machine.name, lambda node: node.administration.status.topology(inf))

    async def check_replicas(self) -> int:
        """Returns how many changes one replica of each partition stores."""
        await self.cluster.simulator._wait_until_applied()
        stored = 0
        for group, engines in self.cluster.simulator._replicas().items():
            engine = next(iter(engines.values()))
            if group:
                assert compare_replicas(engines, group) + check_group(engine, group) == []
                stored += len(rows_of_kind(engine, Kind.HISTORY, group))
        return stored


@pytest.fixture(autouse=True)
def small_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 8 * KIB)
    monkeypatch.setattr(history, "STEP_BYTES", 16 * KIB)
    monkeypatch.setattr(machines, "SNAPSHOT_BYTES_PER_S_MAX", MIB)


def run_billing(scenario: Callable[[Billing, HealingCluster], Awaitable[None]]) -> None:
    async def started(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await scenario(Billing(cluster), cluster)

    run(started, founders=3)


def test_a_consumer_that_is_away_for_a_day_gets_every_change_once() -> None:
    """Each founder crashes meanwhile, two nodes join, and one leaves. The status shows the day."""

    async def scenario(billing: Billing, cluster: HealingCluster) -> None:
        await cluster.change(history_s=25 * HOUR_S)
        await cluster.change(history_bytes=MIB)
        await billing.leave()
        for event in ("n1", "join", "n2", "join", "n3", "decommission"):
            await billing.skip(4 * HOUR_S)
            await billing.write(40)
            if event == "join":
                await cluster.join()
            elif event == "decommission":
                assert await cluster.simulator.membership.change_topology(ClusterOperation(decommission="n3"))
            else:
                cluster.kill(event)
                await billing.write(40)
                cluster.machine(event).boot()
            await billing.write(40)
            await cluster.wait_until_settled()
            cluster.simulator.membership.retire_removed_machines()
            await cluster.simulator.wait_until_healthy()
        reported = (await cluster.status()).history
        assert (reported.partitions, reported.bytes) == (cluster.topology.partitions, len(billing.written) * KIB)
        assert 24 * HOUR_S <= reported.reach_s < 25 * HOUR_S
        assert await billing.check_replicas() == len(billing.written)
        changes = await billing.consume()
        assert sorted(changes, key=lambda each: each[0]) == sorted(billing.written)  # in order for each key

    run_billing(scenario)


def test_a_raised_time_saves_a_consumer_that_is_away_already() -> None:
    """Beyond that time, the error names the setting."""

    async def scenario(billing: Billing, cluster: HealingCluster) -> None:
        await billing.leave()
        await cluster.change(history_s=3 * HOUR_S)
        await pass_time(1)
        await billing.skip(2 * HOUR_S)
        await billing.write(3)
        assert sorted(await billing.consume()) == sorted(billing.written)
        await billing.leave()
        await billing.skip(4 * HOUR_S)
        await billing.write(3)
        with pytest.raises(Compacted, match=r"Nobody has watched .* cluster set history_s="):
            await billing.consume()

    run_billing(scenario)


def test_an_idle_partition_frees_its_history_when_the_size_is_lowered(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a watcher or a write, and although its leader crashes. The error names the setting."""
    monkeypatch.setattr(history, "CHANGE_BYTES_MIN", 16 * KIB)

    async def scenario(billing: Billing, cluster: HealingCluster) -> None:
        await cluster.change(history_bytes=2 * MIB)
        await billing.leave()
        await billing.write(128, b"{one}")
        assert await billing.check_replicas() == 128
        await pass_time(3)  # the room for the large writes runs out
        await cluster.change(history_bytes=MIB)
        await pass_time(1)
        assert MIB < (await cluster.status()).history.largest_bytes < 2 * MIB
        for name in ("n1", "n2", "n3"):
            cluster.kill(name)
            cluster.machine(name).boot()
            await cluster.simulator.wait_until_healthy()
        await pass_time(4)
        assert await billing.check_replicas() == 64
        with pytest.raises(Compacted, match=r"have filled its history.* cluster set history_bytes="):
            await billing.consume()

    run_billing(scenario)


@pytest.mark.parametrize("full", [pytest.param(1, marks=pytest.mark.exhaustive), 3])
def test_a_lower_size_cures_disks_that_the_history_has_filled(full: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deleting the records does not. A single full node gets no entries, so it needs the others' shorter history."""
    monkeypatch.setattr(history, "STEP_BYTES", 256 * KIB)

    async def scenario(billing: Billing, cluster: HealingCluster) -> None:
        async def mutate(request: object) -> None:
            deadline = cluster.machine("n3").clock.now() + 20
            await cluster.run_on("n3", lambda node: node.gateway.mutate(request, deadline))

        def count_full() -> int:
            return sum(machine.node.replication.admission.reserve.is_short for machine in cluster.machines)

        await cluster.change(history_bytes=100 * MIB)
        await billing.leave()
        for _ in range(40):
            await mutate(kv_pb2.SetRequest(key=b"billing/large", value=bytes(50 * KIB)))
        await pass_time(10)
        for machine in cluster.machines[:full]:
            SharedDevice([machine], -machines.DISK_RESERVE_BYTES - 100 * KIB)
        await pass_time(3)
        await mutate(kv_pb2.DeleteRequest(key=b"billing/large"))
        await pass_time(10)
        assert count_full() == full
        await cluster.change(history_bytes=MIB)
        await cluster.wait_until(lambda: not count_full())
        await billing.write(1)
        await billing.check_replicas()

    run_billing(scenario)
