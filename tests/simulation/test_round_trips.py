"""Counts the serial round trips between nodes that calls take, as docs/operate/capacity-planning.md lists them."""

import pytest
from simulation.test_index_builds import settled, soon
from simulation.world.network import NetworkConditions
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2

pytestmark = pytest.mark.long

ROUND_TRIP_S = 0.06


def move_apart(made):
    made.wiring.network.conditions = NetworkConditions(delay_s_min=ROUND_TRIP_S / 2, delay_s_max=ROUND_TRIP_S / 2)


async def round_trips(node, method, request):
    await pass_time(0.5)  # earlier calls finish their claims in the background
    started = node._clock.now()
    await method(request, soon(node))
    return round((node._clock.now() - started) / ROUND_TRIP_S)


@pytest.mark.parametrize("indexed", [0, 1], ids=["in the home", "in another partition"])
@virtual_time
async def test_a_transaction_prepares_its_home_at_once_only_if_it_inserts_a_unique_value(indexed):
    async with cluster() as made:
        node, keys = made.node(0), [made.key_of(0), made.key_of(1)]
        definition = {"name": "i", "prefix": keys[indexed], "fields": ["a"], "unique": True}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
        await settled(node)
        move_apart(made)

        def setting(value, when=()):
            sets = [{"set": {"key": key, "value": b'{"a": %d}' % value}} for key in keys]
            return kv_pb2.TransactRequest(when=when, then=sets)

        counts = {await round_trips(node, node.gateway.transact, setting(value)) for value in range(8)}
        assert counts == {6, 7}  # seven if another node leads the claim
        assert node.gateway.coordinator.repeated == 0

        version = await put(node, keys[0], b'{"a": 7}')
        update = setting(7, [{"key": keys[indexed], "condition": {"present": True}}])
        assert await round_trips(node, node.gateway.transact, update) == 5
        assert await put(node, keys[0], b'{"a": 7}') == version + 2  # versions count the entries of the home's log
