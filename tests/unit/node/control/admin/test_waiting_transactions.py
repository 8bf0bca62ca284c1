"""What status, the metrics and the console say about transactions that hold locks."""

import asyncio

import pytest
from support.scrapes import samples_of
from support.simulated_cluster import cluster, put, value_of
from support.stopped_nodes import known_topology
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.client import ClusterStatus
from ringhold.api.client.results import result_of
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import TransactionStep
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.views.cluster import notes
from ringhold.api.views.waiting_transactions import cluster_transactions
from ringhold.node.control.admin.cluster_health import ClusterReport
from ringhold.node.control.admin.status import encode_node_status
from ringhold.node.state.statemachine.operations import Command
from ringhold.node.state.statemachine.steps import part_id
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition


@pytest.mark.long
@virtual_time
async def test_a_part_is_shown_until_its_home_answers() -> None:
    """So are the requests that wait for its key, but the key is not."""
    async with cluster(3) as made:
        node, key = made.node(0), made.key_of(0)
        partitions, resolver = node.topology_store.topology.partitions, node.requests.resolver
        partition, home = partition_of(key, partitions), partition_of(made.key_of(1), partitions)
        wake, resolver.wake = resolver.wake, lambda _: None  # as if the home did not answer
        prepare = {"home": group_of_partition(home), "attempt_anchor_ms": 1, "gateway": "gone", "written_keys": [key]}
        command = Command(part_id(bytes(16), 1), step=TransactionStep(attempt=bytes(16), prepare=prepare))
        await node.gateway.router.propose(group_of_partition(partition), command, node._clock.now() + 5)
        await put(node, made.key_of(1))
        await pass_time(5.5)
        waiting = asyncio.gather(put(node, key), value_of(node, key), return_exceptions=True)
        await eventually(lambda: node.groups.waiting_reads)

        async def status() -> ClusterStatus:
            asked = made.node(2)
            return result_of(ClusterStatus, await asked.administration.status.status(asked._clock.now() + 5))

        samples, shown = await samples_of(made.machines[0]), await status()
        total = cluster_transactions(shown)
        assert (total.prepared_parts, total.overdue_parts, total.waiting_commands, total.waiting_reads) == (1, 1, 1, 1)
        assert (total.oldest_partition, total.oldest_home, total.oldest_age_s > 5) == (partition, home, True)
        assert [each.reason for each in shown.problems] == ["TRANSACTIONS_STUCK"]
        (line,) = (each.plain for each in notes(shown) if each.plain.startswith("transactions: 1 prepared part"))
        assert line.endswith(f"in partition {partition} with the home {home}; 1 waiting command; 1 waiting read")
        assert key.decode() not in repr(shown)
        assert samples["transaction_parts_overdue"] == samples['lock_waiters{kind="read"}'] == 1

        resolver.wake = wake
        await waiting
        samples, shown = await samples_of(made.machines[0]), await status()
        assert (shown.health, [each for each in notes(shown) if "transactions" in each.plain]) == ("HEALTHY", [])
        assert samples['transaction_parts_settled_total{fate="aborted"}'] == 1
        assert samples["lock_waits_total"] >= 1
        assert samples["transaction_part_age_max_seconds"] == samples['lock_waiters{kind="read"}'] == 0


def test_an_earlier_release_reports_no_transactions() -> None:
    """Its status has none, instead of zeros."""
    report = ClusterReport(known_topology(), {"old": DescribeReply()}, ())
    node = encode_node_status(report, cluster_pb2.Node(id="old", name="old"))
    assert cluster_transactions(result_of(ClusterStatus, cluster_pb2.StatusResponse(nodes=[node]))) is None
