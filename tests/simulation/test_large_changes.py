"""A watcher that keeps up gets all changes, however much one entry deletes."""

import pytest
from simulation.world.fault_free import FaultFreeCluster
from simulation.world.loop import holds_within
from simulation.world.scripted import GROUP
from simulation.world.simulator import run_scenario

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.statemachine import history
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import partition_of_group

pytestmark = pytest.mark.long

HISTORY_BYTES = 16 * KIB
TAG = next(tag for tag in (b"{%d}" % each for each in range(99)) if partition_of(tag, 8) == partition_of_group(GROUP))
KEYS = [TAG + b"large/%02d" % number for number in range(12)]
LAST = TAG + b"last"


async def watch_deletion(cluster: FaultFreeCluster, prefix: bytes) -> list[bytes]:
    """The keys that a watcher gets while one entry deletes three times the size of the history, up to `LAST`."""

    async def work(node) -> list[bytes]:
        deadline = cluster.machine("n2").clock.now() + 30
        for key in KEYS:
            await node.gateway.mutate(kv_pb2.SetRequest(key=key, value=bytes(4 * KIB)), deadline)
        stream, keys = node.gateway.watches.open("caller"), []
        stream.add(kv_pb2.WatchRequest(prefix=prefix))
        try:
            await stream.next_response()
            deletes = [kv_pb2.Operation(delete={"key": key}) for key in KEYS]
            await node.gateway.batch(kv_pb2.BatchRequest(operations=deletes), deadline)
            await node.gateway.mutate(kv_pb2.SetRequest(key=LAST), deadline)
            while LAST not in keys:
                keys += [change.key for change in (await stream.next_response()).changes]
        finally:
            stream.close()
        return keys

    return await cluster.run_on("n2", work)


@pytest.mark.ci_variants("its own")
@pytest.mark.parametrize(("prefix", "expected"), [(TAG, [*KEYS, LAST]), (LAST, [LAST])], ids=["its own", "another"])
def test_one_large_entry_compacts_no_watcher(prefix: bytes, expected: list[bytes], monkeypatch) -> None:
    """The history grows beyond its limit, and the excess is given back."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", HISTORY_BYTES)
    monkeypatch.setattr(history, "EXCESS_BYTES_PER_MS", 16)

    async def script(simulator) -> None:
        cluster = FaultFreeCluster(simulator)
        simulator.history.other_keys |= {*KEYS, LAST}
        for machine in simulator.machines:
            machine.boot()
        await simulator.wait_until_healthy()
        assert await watch_deletion(cluster, prefix) == expected
        states = [machine.node.groups.state_machine(GROUP).state for machine in simulator.machines]
        assert await holds_within(10, lambda: all(state.history_bytes <= HISTORY_BYTES for state in states))
        await simulator._wait_until_applied()

    result = run_scenario(script, 0)
    assert not result.violations, result.describe()
