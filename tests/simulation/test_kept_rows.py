"""A start decides whether it keeps the rows of a replica that it can't open."""

import pytest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import ReplicaRecord
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, kind_range
from ringhold.node.state.storage.replica_records import GONE, RECOVERY_REASON, put_replica_record
from ringhold.ring.topology import SYSTEM_GROUP

from .world.fault_free import FaultFreeCluster, run_without_faults
from .world.health import leader_of

pytestmark = pytest.mark.long

GROUP = 1


async def restart_with(cluster: FaultFreeCluster, batch: WriteBatch) -> None:
    for machine in cluster.machines:
        machine.engine.write(batch)
        machine.crash(0.0, silently=False)
    for machine in cluster.machines:
        machine.boot()
    await cluster.wait_until(lambda: leader_of(SYSTEM_GROUP, cluster.machines) is not None)


def test_the_rows_of_a_partition_that_a_recovery_found_lost_stay_on_all_its_nodes() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(30)
        batch = WriteBatch()
        put_replica_record(batch, GROUP, ReplicaRecord(status=GONE, reason=RECOVERY_REASON))
        await restart_with(cluster, batch)
        assert all(machine.engine.scan(*kind_range(Kind.ROW, GROUP), limit=1) for machine in cluster.machines)

    run_without_faults(scenario)


def test_a_node_starts_with_the_record_of_a_group_that_does_not_exist() -> None:
    async def scenario(cluster: FaultFreeCluster) -> None:
        await cluster.write_records(3)
        batch = WriteBatch()
        put_replica_record(batch, GROUP | 1 << 20, ReplicaRecord(status=GONE))  # a bit of its key has flipped
        await restart_with(cluster, batch)
        await cluster.check_records(3, "n1")

    run_without_faults(scenario)
