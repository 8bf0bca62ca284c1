"""A patch with `if_matches` changes a record only if a query with that filter would find it."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from model.cluster import ModelCluster
from model.worlds import World
from support.virtual_time import virtual_time

from ringhold import Codec, ConditionNotMet, Conflict, InvalidRequest, KeyNotFound, ModelMismatch, Patch, Set

OPEN, CLOSED = {"status": "open"}, {"status": "closed"}


@dataclass
class Ticket:
    status: str = "open"
    closings: int = 0


def on_one_node(test):
    @virtual_time
    async def run():
        cluster = ModelCluster(World(0, 1, has_slow_disks=False, limits={}, constants={}, client={}))
        with cluster.installed():
            await cluster.start()
            async with cluster.client() as client:
                await test(client)
        assert not cluster.failures, cluster.failures

    return run


@on_one_node
async def test_only_one_of_many_callers_closes_a_ticket(client):
    plain = client.namespace("t/").with_codec("json")
    # The stored object of a model's layers lacks the field, whose default matches.
    for layer, stored in ((plain, OPEN), (plain.with_codec(Codec.json(Ticket)), {}), (plain.collection(Ticket), {})):
        await plain.set("7", stored)
        calls = [layer.patch("7", CLOSED, add={"closings": 1}, if_matches=OPEN) for _ in range(5)]
        results = await asyncio.gather(*calls, return_exceptions=True)
        record = await plain.get("7")
        assert record.value == {**CLOSED, "closings": 1}
        assert [each for each in results if not isinstance(each, ConditionNotMet)] == [record.version]
        assert {each.current_version for each in results if each != record.version} == {record.version}
        assert (await layer.patch("7", OPEN, if_matches=CLOSED, return_record=True)).version > record.version
        with pytest.raises(KeyNotFound):
            await layer.patch("8", CLOSED, if_matches={})
        for other in ({"upsert": True}, {"if_version": 1}):
            with pytest.raises(InvalidRequest, match="if_matches"):
                await layer.patch("7", CLOSED, if_matches=OPEN, **other)


@on_one_node
async def test_a_patch_that_does_not_match_fails_alone_in_a_batch_and_undoes_a_transaction(client):
    tickets = client.with_codec("json")
    await tickets.set_many({"a": OPEN, "b": CLOSED})
    patches = [Patch(key, add={"n": 1}, if_matches=OPEN) for key in "ab"]
    with pytest.raises(ConditionNotMet):
        await tickets.transact().then(*patches).commit()
    first, second = await tickets.batch(patches, raise_on_error=False)
    assert (type(first), type(second)) == (int, ConditionNotMet)
    assert [each.value for each in await tickets.get_many(["a", "b"])] == [{**OPEN, "n": 1}, CLOSED]
    with pytest.raises(ModelMismatch, match="only the client can check"):
        await client.with_codec(Codec.json(Ticket)).transact().then(Patch("a", CLOSED, if_matches=OPEN)).commit()


@on_one_node
async def test_the_filter_reads_numbers_and_zones_as_a_query_does(client):
    shop, noon = client.namespace("s/").with_codec("json"), datetime(2026, 6, 1, 12, tzinfo=UTC)
    await shop.set("1", {"price": "19.90", "at": "2026-06-01T13:30:00"})
    dear, not_late = {"price": {"$gt": 10}}, {"at": {"$not": {"$gt": noon}}}
    with pytest.raises(ConditionNotMet, match="the record does not match the filter"):
        await shop.patch("1", {"a": 1}, if_matches=dear)
    with pytest.raises(Conflict, match=r"\$zone"):
        await shop.patch("1", {"a": 1}, if_matches=not_late)
    await shop.create_index("i", fields=["price:number", "at:datetime:zone=Europe/Berlin"])
    assert await shop.patch("1", {"a": 1}, if_matches=dear | not_late)
    await shop.set("2", {"price": "19.90", "at": noon.isoformat()})
    too_many_for_zones = {"at": {"$in": [noon + timedelta(days=each) for each in range(300)]}}
    assert await shop.patch("2", {"a": 1}, if_matches=dear | too_many_for_zones)
    await client.set("other/1", '{"price": "19.90"}')
    with pytest.raises(ConditionNotMet):
        await client.patch("other/1", {"a": 1}, if_matches=dear)


@on_one_node
async def test_invalid_filters_change_nothing(client):
    version = await client.set("k", "{}")
    for wanted, problem in (("", "is empty"), ("{", "JSON"), ({"a": {"$regex": "a"}}, "takes no .regex")):
        with pytest.raises(InvalidRequest, match=problem):
            await client.patch("k", {"a": 1}, if_matches=wanted)
    assert (await client.get("k")).version == version


@on_one_node
async def test_a_typed_view_leaves_no_filter_to_the_nodes_and_checks_it_first(client):
    tickets = client.with_codec(Codec.json(Ticket))
    version = await client.set("a", '{"note": 0}')  # it is open by default
    with pytest.raises(ModelMismatch):
        await tickets.transact().then(Patch("a", {"note": 1}, if_matches={"status": {"$ne": "open"}})).commit()
    with pytest.raises(TypeError, match="filter must be"):
        await tickets.batch([Set("a", Ticket()), Patch("a", CLOSED, if_matches=5)])
    assert (await client.get("a")).version == version
