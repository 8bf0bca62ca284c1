"""An index that is declared while the entries of a dropped one with the same name are still being removed."""

import asyncio

import pytest
from simulation.test_index_builds import RECORDS, create, damage_on, found, group_of, load, settled, soon
from support.simulated_cluster import cluster
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import ChangeRefused
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.control.indexes import build_pace

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def slow_builds(monkeypatch):
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 4)
    monkeypatch.setattr(build_pace, "PAUSE_S_MIN", build_pace.PAUSE_S_MAX)


async def drop(node):
    return await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))


@pytest.mark.exhaustive
@pytest.mark.parametrize("crashes_before", range(4))
@virtual_time
async def test_a_leader_dies_between_drops_and_declarations(crashes_before):
    async with cluster() as made:
        await load(node := made.node(0))
        await create(node)
        await settled(node)
        for number in range(4):
            if number == crashes_before:
                made.machines[1].crash(0.0, silently=True)
            await (create(node, prefix=b"k1" * (number == 3)) if number % 2 else drop(node))
        (index,) = await settled(node)
        assert (index.state, await found(node, b"x"), await damage_on(node)) == (indexes_pb2.INDEX_STATE_READY, 11, [])


@virtual_time
async def test_a_slow_drop_leaves_the_index_that_is_declared_after_it(monkeypatch):
    async with cluster(1) as made:
        await load(node := made.node(0))
        await create(node)
        await settled(node)
        replace = node.indexes.coordinator.replace

        async def replace_and_declare(*arguments):
            monkeypatch.setattr(node.indexes.coordinator, "replace", replace)
            assert await replace(*arguments)
            await create(node)
            return True

        monkeypatch.setattr(node.indexes.coordinator, "replace", replace_and_declare)
        assert (await drop(node)).existed
        assert (len(await settled(node)), await found(node, b"x")) == (1, RECORDS)


@pytest.mark.parametrize("is_prepared", [False, True], ids=["stored", "in a prepared transaction"])
@virtual_time
async def test_a_new_index_hides_no_explicit_entry_for_which_the_dropped_one_failed(monkeypatch, is_prepared):
    async with cluster(1) as made:
        await load(node := made.node(0))
        keys = [made.key_of(0), next(key for n in range(99) if group_of(key := b"%d" % n) != group_of(made.key_of(0)))]
        sets = [{"set": {"key": key, "indexes": [{"name": "i", "value": b"x"}]}} for key in keys]
        machines = [node.groups.state_machine(group_of(key)) for key in keys]
        may_decide, propose = asyncio.Event(), node.gateway.router.propose

        async def hold_after_a_preparation(*arguments, **options):
            outcome = await propose(*arguments, **options)
            if is_prepared and any(each.parts.prepared for each in machines):
                await may_decide.wait()
            return outcome

        monkeypatch.setattr(node.gateway.router, "propose", hold_after_a_preparation)
        transaction = asyncio.ensure_future(node.gateway.transact(kv_pb2.TransactRequest(then=sets), soon(node)))
        await eventually(lambda: any(each.parts.prepared for each in machines) if is_prepared else transaction.done())

        async def find_none(*_):
            return []

        with monkeypatch.context() as raced:  # the entries came between the check and the declaration
            raced.setattr(node.indexes, "_keys_with_explicit_entries", find_none)
            await create(node)
        await drop(node)
        with pytest.raises(ChangeRefused, match="has explicit entries"):
            await create(node)
        assert transaction.done() != is_prepared
        may_decide.set()
        await asyncio.gather(transaction, return_exceptions=True)
