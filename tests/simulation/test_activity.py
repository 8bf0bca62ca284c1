"""Slow requests, hot keys and heavy callers of whole nodes, under virtual time."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from simulation.world.machines import Machine
from simulation.world.scripted import KEYS, ScriptedCluster, run_script
from support.call_server import dispatcher_of, plain_caller
from support.virtual_time import pass_time

from ringhold import ClusterActivity
from ringhold.api.client.results import result_of
from ringhold.api.errors import InvalidRequest, KeyNotFound
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ActivityRequest, ActivityResponse, SlowRequest
from ringhold.node.control.admin.activity import LIMIT_MAX
from ringhold.node.control.admin.heavy_hitters import ITEMS_MAX, HeavyHitters
from ringhold.node.server.methods import BACKUPS, KV, METHODS, SIMPLE
from ringhold.node.server.metrics.activity_totals import activity_totals
from ringhold.node.server.metrics.observer import EndedRequest, RequestObserver
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long

SLOW_S = 0.1
GET, SET, BATCH = (METHODS[f"{KV}/{name}"] for name in ("Get", "Set", "Batch"))
LOOKUP, SIMPLE_LOOKUP = (METHODS[f"{service}/GetByIndex"] for service in (KV, SIMPLE))


class Interface:
    """The dispatcher of a simulated node."""

    def __init__(self, machine: Machine) -> None:
        self.machine, node = machine, machine.node
        node.settings = replace(node.settings, slow_request_s=SLOW_S)
        backends = SimpleNamespace(gateway=node.gateway, secrets=None)
        handlers = {method: method.handler(backends) for method in (GET, SET, BATCH, LOOKUP, SIMPLE_LOOKUP)}
        self.dispatcher = dispatcher_of(handlers, clock=machine.clock)
        self.dispatcher.report_to(RequestObserver(node))
        self.log = node.administration.activity_log
        self.log.start(lambda: activity_totals(node, machine.engine, self.dispatcher.counters))

    async def run(self, work):
        return await self.machine.process.run(asyncio.ensure_future, work)

    async def call(self, method, request, host: str = "10.0.0.1"):
        return await self.run(self.dispatcher.call(method, request, plain_caller(address=f"ipv4:{host}:1"), 10.0))

    async def activity(self, user: Permissions | None = None, limit: int = 0) -> ActivityResponse:
        collect = self.machine.node.administration.activity.collect
        return await self.run(collect(ActivityRequest(limit=limit), self.machine.clock.now() + 5, user))


def longest_stage(slow: SlowRequest) -> str:
    """It must have most of the duration, and all stages must add up to that."""
    stages = {field.name: value for field, value in slow.stages.ListFields()}
    assert sum(stages.values()) == pytest.approx(slow.duration_s, rel=0.11)  # the clocks of nodes differ in rate
    assert max(stages.values()) > 0.7 * slow.duration_s, stages
    return max(stages, key=stages.get)


def test_each_delay_is_blamed_on_its_stage() -> None:
    """Slow disks are `sync` at the leader and at another gateway, also behind a running sync. A failover is not."""

    async def script(cluster: ScriptedCluster) -> None:
        machines = cluster.leader_first()
        leader, other = Interface(machines[0]), Interface(machines[1])
        write = kv_pb2.SetRequest(key=KEYS[0], value=b"v")
        await other.call(SET, write)
        assert not (await other.activity()).slow_requests

        usual_s = machines[0].sync_s
        for machine in machines:
            machine.sync_s = (0.3, 0.3)
        for interface in (leader, other):
            first = asyncio.ensure_future(interface.call(SET, write))
            await pass_time(0.05)
            await asyncio.gather(first, interface.call(BATCH, kv_pb2.BatchRequest(operations=[{"set": write}])))
        found = (await other.activity()).slow_requests
        assert [(slow.node, slow.method) for slow in found] == [
            (machine.name, method) for machine in (machines[1], machines[0]) for method in ("Batch", "Set")
        ]
        assert {(longest_stage(slow), slow.leader, slow.key) for slow in found} == {
            ("sync_s", machines[0].name, KEYS[0])
        }
        for machine in machines:
            machine.sync_s = usual_s
        await pass_time(1)

        lane = other.dispatcher.admission.lanes["writes"]
        blocking_bytes = 100_000
        assert lane.try_start(blocking_bytes)
        waiting = asyncio.ensure_future(other.call(SET, write))
        await pass_time(0.5)
        machines[1].process.run(lane.finish, blocking_bytes, machines[1].clock.now())
        await waiting
        assert longest_stage((await other.activity()).slow_requests[0]) == "queue_s"

        cluster.isolate(machines[0])
        await asyncio.gather(other.call(SET, write), other.call(GET, kv_pb2.GetRequest(key=KEYS[0])))
        found = await other.activity()
        assert [longest_stage(slow) for slow in found.slow_requests[:2]] == ["forward_s"] * 2
        assert [(each.name, each.is_outdated) for each in found.silent_nodes] == [(machines[0].name, False)]
        await cluster.heal()
        delete = machines[1].node.gateway.mutate(kv_pb2.DeleteRequest(key=KEYS[0]), machines[1].clock.now() + 9)
        await other.run(delete)

    (violation,) = run_script(script).violations  # the checkers count only the writes of their own clients
    assert "0 mutations were acknowledged" in violation


@pytest.mark.exhaustive
def test_hot_keys_and_callers_are_summed_over_the_nodes() -> None:
    """Among cold keys in a fixed cycle. Keys need the right to read, and a node that fails is named."""

    async def script(cluster: ScriptedCluster) -> None:
        interfaces = [Interface(machine) for machine in cluster.leader_first()]

        async def read(interface: Interface) -> None:
            for number in range(2_000):
                key, host = (b"hot", "10.0.0.2") if number % 4 == 0 else (b"cold%d" % number, "10.0.0.1")
                request = kv_pb2.GetRequest(key=key, consistency=kv_pb2.CONSISTENCY_STALE)
                with pytest.raises(KeyNotFound):
                    await interface.dispatcher.call(GET, request, plain_caller(address=f"ipv4:{host}:1"), 1.0)
                if number % 2:
                    await pass_time(0.002)

        await asyncio.gather(*(interface.run(read(interface)) for interface in interfaces[:2]))
        for _ in range(LIMIT_MAX + 5):
            interfaces[1].log.add_slow(SlowRequest(method="Get", key=b"secret"), interfaces[1].machine.clock.now())
        del interfaces[2].machine.node.peer_service.handlers["activity_limit"]

        found = await interfaces[0].activity(limit=1_000)
        assert [(each.operations, each.errors, sum(each.latency_counts)) for each in found.nodes] == [
            (2_000, 0, 2_000)
        ] * 2
        assert [each.name for each in found.silent_nodes] == [interfaces[2].machine.name]
        assert (len(found.slow_requests), sum(each.slow_requests for each in found.nodes)) == (LIMIT_MAX, LIMIT_MAX + 5)
        hot, next_one = found.hot_keys[:2]
        assert (hot.key, hot.reads_per_s, hot.writes_per_s) == (b"hot", pytest.approx(500, rel=0.3), 0)
        assert next_one.reads_per_s < 5
        assert [(each.caller, each.operations_per_s) for each in found.heavy_callers] == [
            ("10.0.0.1", pytest.approx(1_500, rel=0.3)),
            ("10.0.0.2", pytest.approx(500, rel=0.3)),
        ]

        limited = await interfaces[0].activity(Permissions("u", {Right.READ: (b"cold",)}))
        assert {each.key[:4] for each in limited.hot_keys} == {b"cold"}
        assert {(each.key, each.is_key_hidden) for each in limited.slow_requests} == {(b"", True)}
        await pass_time(25)
        assert not (await interfaces[0].activity()).hot_keys

    assert not run_script(script).violations


def test_a_slow_lookup_names_its_index_and_its_matches_but_not_its_value() -> None:
    """In each form of a response. A lookup that has failed has no number, which differs from one without matches."""

    async def script(cluster: ScriptedCluster) -> None:
        interface, logged = Interface(cluster.leader_first()[0]), []
        interface.log._log = lambda _event, **fields: logged.append(fields)
        observer = RequestObserver(interface.machine.node)
        observer.ended_from_s = observer._slow_s = 0.0  # every request is slow
        interface.dispatcher.report_to(observer)
        for key in KEYS[:2]:
            await interface.call(SET, kv_pb2.SetRequest(key=key, indexes=[{"name": "by_state", "value": b"secret"}]))
        lookup = {"index": "by_state", "equals": b"secret"}
        await interface.call(
            SIMPLE_LOOKUP, SIMPLE_LOOKUP.request_type(index="by_state", value=b"secret").SerializeToString()
        )
        for options in ({}, {"stored_format": 1}, {"count_only": True}, {"equals": b"none"}):
            await interface.call(LOOKUP, kv_pb2.GetByIndexRequest(**lookup | options))
        await interface.call(LOOKUP, kv_pb2.GetByIndexRequest(index="by_state", select={}, count_by_value=True))
        with pytest.raises(InvalidRequest):
            await interface.call(LOOKUP, kv_pb2.GetByIndexRequest(index="x" * 1_000, equals=b"secret"))

        activity = await interface.activity()
        found = [(each.index, each.matches) for each in result_of(ClusterActivity, activity).slow_requests[::-1]]
        assert found == [("", None)] * 2 + [("by_state", 2)] * 4 + [("by_state", 0), ("by_state", 2), ("x" * 256, None)]
        assert ("GetByIndex", "by_state", 2) in [(each["method"], each["index"], each["matches"]) for each in logged]
        assert "secret" not in f"{logged} {activity}"
        for key in KEYS[:2]:
            await interface.run(
                interface.machine.node.gateway.mutate(kv_pb2.DeleteRequest(key=key), interface.machine.clock.now() + 9)
            )

    (violation,) = run_script(script).violations  # the checkers count only the writes of their own clients
    assert "0 mutations were acknowledged" in violation


def test_the_throttled_reads_of_a_backup_are_not_slow_requests() -> None:
    """A Get that takes as long is one."""

    async def script(cluster: ScriptedCluster) -> None:
        interface = Interface(cluster.leader_first()[0])
        observer, caller = RequestObserver(interface.machine.node), plain_caller(address="ipv4:10.0.0.1:1")
        for method in (GET, METHODS[f"{BACKUPS}/ReadInstant"]):
            observer.end(EndedRequest(method, method.request_type(), caller, 9.0, "OK", 0.0, 0.0, 2 * SLOW_S))
        assert [slow.method for slow in interface.log.report(LIMIT_MAX).slow_requests] == ["Get"]

    assert not run_script(script).violations


def test_the_sketch_is_bounded() -> None:
    """However many items there are, it keeps few, and among them one with 2 % of all."""
    seen = HeavyHitters(0.0)
    for number in range(20_000):
        seen.add("hot" if number % 50 == 0 else number, 1, 1, 1.0)
    rates = seen.rates(1.0)
    assert len(rates) <= ITEMS_MAX
    assert rates[0][0] == "hot"
    assert 400 - 2 * 20_000 / ITEMS_MAX <= rates[0][1] <= 400
