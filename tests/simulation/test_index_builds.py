"""The build of a declared index on simulated nodes."""

from support.virtual_time import eventually, pass_time, virtual_time
from unit.datadir.test_disk_space import cluster, put

from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.indexes import builder

RECORDS = 120


@virtual_time
async def test_a_build_survives_the_loss_of_a_leader(monkeypatch):
    """The next leaders continue at the stored positions, and the index has every record."""
    monkeypatch.setattr(builder, "STEP_RECORDS_MAX", 1)
    async with cluster() as made:
        node = made.node(0)
        for number in range(RECORDS):
            await put(node, b"k%d" % number, b'{"a": "x"}')
        request = indexes_pb2.CreateIndexRequest(definition=indexes_pb2.IndexDefinition(name="i", fields=["a"]))
        index = (await node.indexes.create(request, node._clock.now() + 30)).index
        await eventually(lambda: made.node(1).indexes.builder.records)
        made.machines[1].crash(0.0, silently=True)
        for _ in range(100):
            (index,) = (await node.indexes.list_definitions(None, node._clock.now() + 30)).indexes
            if index.state != indexes_pb2.INDEX_STATE_BUILDING:
                break
            await pass_time(0.5)
        assert (index.state, index.records_done) == (indexes_pb2.INDEX_STATE_READY, RECORDS)
        query = kv_pb2.GetByIndexRequest(index="i", equals=b"x", limit=1_000)
        assert len((await node.gateway.get_by_index(query, node._clock.now() + 30)).matches) == RECORDS
