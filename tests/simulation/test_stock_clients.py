"""Calls of a client that knows no leaders, and retries only UNAVAILABLE at the next node that reports SERVING."""

import asyncio
from itertools import cycle

import pytest
from simulation.world.healing_cluster import HealingCluster, run
from simulation.world.machines import Machine
from support.virtual_time import pass_time

from ringhold.api.errors import Code, InDoubt, Reason, RingholdError, code_of
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.status import as_repeatable

pytestmark = pytest.mark.long

DEADLINE_S = 10.0
ATTEMPTS_MAX = 5
BACKOFF_S = 0.2
KEY = b"k"
ROUNDS = 12
STEP_S = 0.004
"""About one round trip, so that the calls of each round are one step further when the fault begins."""


class StockClient:
    """Behaves like a gRPC channel with round_robin, health checking and a retry policy, whose writes have IDs."""

    def __init__(self, cluster: HealingCluster) -> None:
        self._cluster = cluster
        self._machines = cycle(cluster.machines)
        self.errors: list[RingholdError] = []
        self.slowest_s = 0.0

    async def call(self, request: object, first: Machine) -> object:
        now, gateway = asyncio.get_running_loop().time, first
        began_at = now()
        attempt = 1
        while True:
            try:
                response = await self._cluster.call_through(gateway, request, began_at + DEADLINE_S - now())
            except RingholdError as error:
                self.errors.append(error)
                # gRPC itself reports these two as UNAVAILABLE.
                is_broken = error.reason in (Reason.CONNECTION_LOST, Reason.NO_ENDPOINT)
                if attempt == ATTEMPTS_MAX or not (is_broken or code_of(as_repeatable(error)) is Code.UNAVAILABLE):
                    raise
            else:
                self.slowest_s = max(self.slowest_s, now() - began_at)
                return response
            await pass_time(BACKOFF_S * 2 ** (attempt - 1))
            attempt += 1
            gateway = next(each for each in self._machines if each.is_up and each.health_reports[-1])


def requests_for(name: bytes) -> list[object]:
    """One of each kind. The plain Set and Delete are what api.DistributedStorageEngine makes of its calls."""
    keys = [b"%b/%d" % (name, number) for number in range(8)]
    jobs = {"prefix": b"job/%b/" % name, "filter": "{}", "allow_scan": True}
    return [
        kv_pb2.GetRequest(key=KEY),
        kv_pb2.SetRequest(key=keys[0], request_id=keys[0]),
        kv_pb2.DeleteRequest(key=keys[1], request_id=keys[1]),
        kv_pb2.IncrementRequest(key=keys[2], delta=1, request_id=keys[2]),
        kv_pb2.TransactRequest(then=[{"increment": {"key": key, "delta": 1}} for key in keys[3:6]], request_id=keys[3]),
        kv_pb2.GetByIndexRequest(index="i", equals=b"v"),
        kv_pb2.ScanRequest(prefix=KEY),
        queries_pb2.PatchFirstRequest(criteria=jobs, edits={"merge": b'{"taken": 1}'}, request_id=keys[7]),
    ]


@pytest.mark.ci_variants("isolated", "killed")
@pytest.mark.parametrize("fault", ["isolated", "cannot send", "killed", "zone isolated"])
def test_the_loss_of_a_node_fails_no_call(fault: str) -> None:
    """The fault meets calls at every stage, at the faulty node and at another gateway. Increments apply once."""

    async def scenario(cluster: HealingCluster) -> None:
        zones = [f"h{number}:z{number // 2}" for number in range(6)]
        await cluster.start(zones if fault == "zone isolated" else (), heal_after_s=0)
        lost = cluster.machines[: 2 if fault == "zone isolated" else 1]
        victim, others = lost[0], cluster.machines[len(lost) :]
        client, network, calls = StockClient(cluster), cluster.simulator.network, []
        names = [b"%d" % number for number in range(ROUNDS)]
        for key in (KEY, *(b"job/%b/" % name for name in names)):
            await client.call(kv_pb2.SetRequest(key=key, value=b"{}"), victim)

        for number, name in enumerate(names):
            gateway = others[0] if number % 4 == 3 else victim
            calls += [(each, asyncio.ensure_future(client.call(each, gateway))) for each in requests_for(name)]
            await pass_time(STEP_S)
        if fault == "killed":
            cluster.kill(victim.name)
        elif fault in ("isolated", "zone isolated"):
            cluster.separate(lost, others)
        else:
            for other in others:
                network.block(victim.name, other.name)
        await asyncio.gather(*(call for _, call in calls))

        assert client.slowest_s < DEADLINE_S / 2
        assert any(isinstance(error, InDoubt) for error in client.errors)
        for request, _ in calls:
            if isinstance(request, kv_pb2.TransactRequest):
                increments = [each.increment for each in request.then]
            else:
                increments = [request] if isinstance(request, kv_pb2.IncrementRequest) else []
            for increment in increments:
                assert (await client.call(kv_pb2.GetRequest(key=increment.key), others[0])).value == b"1"

    run(scenario, 6 if fault == "zone isolated" else 3)


def test_a_gateway_that_reaches_no_other_replica_reads_through_another_node() -> None:
    """No earlier write has found a relay for it."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        await cluster.call_through(cluster.machines[0], kv_pb2.SetRequest(key=KEY, value=b"v"), 2.0)
        gateway = await cluster.separate_leader_from_replicas(KEY)
        assert (await cluster.call_through(gateway, kv_pb2.GetRequest(key=KEY), 2.0)).value == b"v"

    run(scenario, 5)


def test_a_gateway_that_reaches_no_other_replica_serves_through_another_node() -> None:
    """It is ready, because it reaches the quorums of other partitions, so stock clients keep calling it."""

    async def scenario(cluster: HealingCluster) -> None:
        await cluster.start(heal_after_s=0)
        gateway = await cluster.separate_leader_from_replicas(KEY)
        assert gateway.health_reports == [True]
        await cluster.call_through(gateway, kv_pb2.SetRequest(key=KEY, value=b"v"), 2.0)
        assert (await cluster.call_through(gateway, kv_pb2.GetRequest(key=KEY), 2.0)).value == b"v"
        assert len((await cluster.call_through(gateway, kv_pb2.ScanRequest(prefix=KEY), 2.0)).records) == 1

    run(scenario, 5)
