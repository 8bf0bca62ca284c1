"""An index that is reported as failed rejects no write."""

import pytest
from client.queries.test_planned_queries import store
from model.cluster import client_of
from simulation.world.loop import holds_within
from support.virtual_time import virtual_time

from ringhold import Conflict, DuplicateValue, Set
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


@virtual_time
async def test_a_duplicate_of_null_says_so_and_its_advice_works():
    async with client_of(1) as client:
        await store(client, {"1": {"team": "a"}, "2": {"team": "a", "mail": None}})
        with pytest.raises(Conflict, match="null or a missing field counts"):
            await client.create_index("u", fields=["team", "-mail"], unique=True)
        await client.drop_index("u")
        await client.set("3", '{"team": "a", "mail": "m"}')
        await client.create_index("v", fields=["mail", "team"], unique=True)
        await client.drop_index("v")
        await client.delete("2")
        await client.create_index("u", fields=["team", "-mail"], unique=True)
        for value, has_null in (('{"team": "a"}', True), ('{"team": "a", "mail": "m"}', False)):
            errors = await client.batch([Set("4", value), Set("5", value)], raise_on_error=False)
            for call in (client.set("4", value), client.transact().then(Set("4", value), Set("6", "")).commit()):
                with pytest.raises(DuplicateValue) as caught:
                    await call
                errors.append(caught.value)
            assert ["null" in each.message for each in errors] == [has_null] * 4
