"""A drop returns before its entries are removed, and the name can be declared again at once."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import pass_time, virtual_time

from ringhold import ChangeRefused, Conflict, DuplicateValue, Index, InDoubt, InvalidRequest, Overloaded, Reason, Set
from ringhold.node.control.admin.quota_sums import IDLE_INTERVAL_S
from ringhold.node.control.indexes import permissions, service
from ringhold.node.control.indexes.builder import IndexBuilder
from ringhold.node.state.statemachine.catalog import REBUILDS_MAX
from ringhold.ring.topology import FEATURE_LEVEL

pytestmark = pytest.mark.long

RECORDS = 20


@pytest.fixture
def builders(monkeypatch) -> asyncio.Event:
    """Builds and drops advance only while this event is set."""
    running, advance = asyncio.Event(), IndexBuilder._advance

    async def when_running(builder, group):
        await running.wait()
        return await advance(builder, group)

    monkeypatch.setattr(IndexBuilder, "_advance", when_running)
    running.set()
    return running


@asynccontextmanager
async def indexed(builders):
    """A client whose records have the unique index "i" on their field a. No entry is removed until the test says so."""
    async with client_of(1) as client:
        await client.batch([Set(f"k/{n}", json.dumps({"a": f"a{n}", "b": f"b{n}"})) for n in range(RECORDS)])
        await client.create_index("i", prefix="k/", fields=["a"], unique=True)
        builders.clear()
        yield client


async def states(client):
    return {each.name: each.state for each in await client.list_indexes(include_dropped=True)}


async def waits_for_removal(builders, call):
    task = asyncio.ensure_future(call)
    await pass_time(3)
    waits = not task.done()
    builders.set()
    await task
    return waits


@virtual_time
async def test_a_dropped_index_serves_no_query_and_refuses_no_write_while_it_has_entries(builders):
    async with indexed(builders) as client:
        assert await client.drop_index("i")
        assert await states(client) == {"i": "DROPPING"}
        await client.batch([Set("k/twin", '{"a": "a0"}'), Set("k/unfit", '{"a": {}}')])
        with pytest.raises(Conflict, match="DROPPING"):
            await client.count_matches("i", "a1")


@pytest.mark.parametrize("prefix", ["", "k/"], ids=["client", "view"])
@virtual_time
async def test_a_dropped_index_is_neither_listed_nor_dropped_again(builders, prefix):
    async with indexed(builders) as client:
        store = client.namespace(prefix) if prefix else client
        assert [await store.drop_index("i"), await store.drop_index("i")] == [True, False]
        assert await store.list_indexes() == []
        assert await states(store) == {"i": "DROPPING"}
        assert await waits_for_removal(builders, store.drop_index("i", wait=True))
        assert await states(store) == {}


@virtual_time
async def test_a_drop_whose_answer_is_lost_has_found_the_index(builders, monkeypatch):
    can_replace = service.IndexService._can_replace

    def fail_once(*_):
        monkeypatch.setattr(service.IndexService, "_can_replace", can_replace)
        raise InDoubt(Reason.IN_DOUBT, "the answer is lost")

    monkeypatch.setattr(service.IndexService, "_can_replace", fail_once)
    async with indexed(builders) as client:
        assert await client.drop_index("i")


@pytest.mark.parametrize("kind", ["batch", "transaction"])
@virtual_time
async def test_explicit_entries_wait_for_the_removal(builders, kind):
    sets = [Set(f"e/{n}", "", indexes={"i": "x"}) for n in range(8)]
    async with indexed(builders) as client:
        await client.drop_index("i")
        await client.set("other", "", indexes={"other": "x"})
        with pytest.raises(Overloaded, match="dropped index"):
            await client.set("late", "", indexes={"i": "x"}, timeout=1)
        assert await waits_for_removal(
            builders, client.batch(sets) if kind == "batch" else client.transact().then(*sets).commit()
        )
        assert await client.count_matches("i", "x") == len(sets)


@virtual_time
async def test_a_caller_that_waits_for_a_build_notices_that_another_index_has_the_name(builders):
    async with indexed(builders) as client:
        creation = asyncio.ensure_future(client.create_index("j", fields=["b"], unique=True))
        await pass_time(20.25)  # it is in a long pause
        await client.drop_index("j")
        await client.create_index("j", fields=["b"], wait=False)
        builders.set()
        with pytest.raises(Conflict, match="dropped during its build"):
            await creation


@virtual_time
async def test_a_new_index_shares_no_entry_claim_or_token_with_the_dropped_one(builders):
    async with indexed(builders) as client:
        begun = client.find("i", start="a", limit=2)
        assert len([each async for each in begun]) == 2
        await client.drop_index("i")
        await client.create_index("i", prefix="k/", fields=["b"], unique=True, wait=False)
        assert await states(client) == {"i": "BUILDING"}
        await client.set("k/new", '{"a": "a1", "b": "a0"}')
        builders.set()
        await client.create_index("i", prefix="k/", fields=["b"], unique=True)
        assert [await client.count_matches("i", each) for each in ("a0", "a1", "b1")] == [1, 0, 1]
        with pytest.raises(DuplicateValue):
            await client.set("k/twin", '{"b": "b1"}')
        with pytest.raises(InvalidRequest, match="token"):
            await anext(client.find("i", start="a", page_token=begun.next_page_token))
        with pytest.raises(InvalidRequest, match="no explicit entries"):
            await client.set("k/explicit", "", indexes={"i": "x"})


@virtual_time
async def test_a_name_is_dropped_and_declared_more_often_than_the_catalog_has_room(builders):
    async with indexed(builders) as client:
        for _ in range(REBUILDS_MAX):
            await client.drop_index("i", wait=False)
            await client.create_index("i", fields=["b"], wait=False)
        await client.drop_index("i", wait=False)
        with pytest.raises(ChangeRefused, match="still being dropped"):
            await client.create_index("i", fields=["b"], wait=False)
        assert await waits_for_removal(builders, client.drop_index("i"))
        await client.create_index("i", fields=["a"])
        assert (await client.index_sizes())["i"].entries == RECORDS


@virtual_time
async def test_a_drop_waits_below_the_feature_level(builders, monkeypatch):
    monkeypatch.setattr(service, "NAME_REUSE_LEVEL", FEATURE_LEVEL + 1)
    async with indexed(builders) as client:
        assert [await client.drop_index("i", wait=False) for _ in range(2)] == [True, True]
        assert [each.state for each in await client.list_indexes()] == ["DROPPING"]
        with pytest.raises(ChangeRefused, match="still being dropped"):
            await client.create_index("i", fields=["b"])
        assert await waits_for_removal(builders, client.drop_index("i"))


@pytest.mark.parametrize(("definitions_max", "waits"), [(1, True), (2, False)])
@virtual_time
async def test_a_drop_waits_if_definitions_run_short(builders, monkeypatch, definitions_max, waits):
    monkeypatch.setattr(permissions, "DEFINITIONS_MAX", definitions_max)
    async with indexed(builders) as client:
        assert await waits_for_removal(builders, client.drop_index("i")) == waits
        await client.create_index("other", fields=["b"])


@pytest.mark.parametrize(("prefix", "bytes_max", "waits"), [("k/", 10, True), ("k/1", 10, True), ("k/", 10**6, False)])
@virtual_time
async def test_a_drop_waits_if_a_quota_is_used_up(builders, prefix, bytes_max, waits):
    async with indexed(builders) as client:
        await client.admin.set_quota(prefix, bytes_max)
        await pass_time(IDLE_INTERVAL_S + 1)
        assert await waits_for_removal(builders, client.drop_index("i")) == waits


@virtual_time
async def test_a_model_declares_another_definition_right_after_a_drop(builders):
    class Item(BaseModel):
        a: str
        b: str
        __indexes__ = (Index("i", "b"),)

    async with indexed(builders) as client:
        items = client.collection(Item, prefix="k/")
        with pytest.raises(ChangeRefused):
            await items.ensure_indexes(wait=False)
        await client.drop_index("i")
        assert [each.fields for each in await items.ensure_indexes(wait=False)] == [("b",)]
