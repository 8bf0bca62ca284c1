"""An index that is reported as failed rejects no write."""

import pytest
from client.queries.test_planned_queries import store
from model.cluster import client_of
from simulation.world.loop import holds_within
from support.virtual_time import virtual_time

from ringhold import Conflict
from ringhold.node.control.indexes import coordinator

pytestmark = pytest.mark.long


@virtual_time
async def test_a_failure_is_listed_only_once_all_partitions_know_of_it(monkeypatch):
    async with client_of(1) as client:
        await store(client, {"1": {"u": "a"}, "2": {"u": "a"}})
        with monkeypatch.context() as patched:
            patched.setattr(coordinator, "newly_failed", lambda *_: [])  # as if there were no time to spread it
            await client.create_index("u", fields=["u"], unique=True, wait=False)
            await holds_within(5, lambda: False)  # virtual time, in which all partitions end their builds
            (index,) = await client.list_indexes()
            assert (index.state, index.records_failed, index.records_done) == ("BUILDING", 1, 2)
        with pytest.raises(Conflict):
            await client.create_index("u", fields=["u"], unique=True)
        assert (await client.list_indexes())[0].state == "FAILED"
        await client.set("3", '{"u": "a"}')
