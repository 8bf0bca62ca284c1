"""An index serves while its successor is built, and whatever meets the switch is right or fails clearly."""

import asyncio
from contextlib import closing

import pytest
from simulation import test_index_rights as users
from simulation.test_backups import begin
from simulation.test_claim_audit import problems_of, store_without_claims
from simulation.test_index_builds import create, damage_on, found, listed, settled, soon
from simulation.test_index_watches import add, errors_of, responses
from simulation.test_unique_builds import built, claims_on, holder_of, numbered, store
from support.simulated_cluster import cluster, put
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.errors import AccessDenied, ChangeRefused, DuplicateValue, InvalidRequest
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ringhold.api.proto.ringhold.v1 import indexes_pb2 as pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire import page_token
from ringhold.core.wire.declared_indexes import declared_index_of, running_successor
from ringhold.node.control.indexes import build_pace, coordinator, permissions
from ringhold.node.control.indexes.successors import successor_entry, switch_to
from ringhold.node.requests.gateway.bulk import key_pages
from ringhold.node.requests.query.execution.key_walk import KeyWalk, WalkPosition
from ringhold.node.requests.query.execution.pipeline_types import QuerySelection
from ringhold.node.requests.query.leader import local_query
from ringhold.node.requests.query.planning.planner import Planner
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.statemachine.catalog import load_catalog

pytestmark = pytest.mark.long

RECORDS = 12
ALL_X = dict.fromkeys(numbered(RECORDS), "x")


@pytest.fixture
def no_switch(monkeypatch):
    """Successors stay successors until `monkeypatch.undo()`."""
    monkeypatch.setattr(coordinator, "complete_successors", lambda *_: [])


async def indexed(node):
    """All records have x in the field a, which the index i has, and y in the field b."""
    await store(node, ALL_X, b="y")
    await built(node, unique=False)
    return node


async def rebuild(node, name="i", user="", **changes):
    request = pb2.RebuildIndexRequest(name=name, **changes)
    return (await node.indexes.rebuild(request, soon(node), Author(user=user))).index


async def rebuilt(node, **changes):
    """The index when its successor is no longer being built, and replaced entries are removed."""
    await rebuild(node, **changes)
    async with asyncio.timeout(120):
        while True:
            index = (await listed(node))[0]
            catalog, _ = await node.indexes.coordinator.reconcile(soon(node))
            if index.successor.state != pb2.INDEX_STATE_BUILDING and not any(it.is_dropped for it in catalog.entries):
                return index
            await pass_time(0.1)


async def cancel(node, name="i", user=""):
    request = pb2.CancelRebuildRequest(name=name)
    return (await node.indexes.cancel_rebuild(request, soon(node), Author(user=user))).existed


async def page_of(node, **options):
    return await node.gateway.get_by_index(kv_pb2.GetByIndexRequest(index="i", range={}, **options), soon(node))


async def values_in(node, **options):
    return b"".join(each.index_value for each in (await page_of(node, **options)).matches)


async def entries_by_name(node):
    response = await node.gateway.list_indexes(kv_pb2.ListIndexesRequest(), soon(node))
    return {each.name: each.entries for each in response.indexes}


@pytest.mark.usefixtures("no_switch")
@virtual_time
async def test_all_gateways_switch_when_the_first_partition_does(monkeypatch):
    """Until then, queries, counts of entries and backups know only the old index."""
    async with cluster() as made:
        node = await indexed(made.node(0))
        assert (await rebuilt(node, fields=["b"])).successor.state == pb2.INDEX_STATE_READY
        assert [await values_in(made.node(number)) for number in (0, 1)] == [b"x" * RECORDS] * 2
        assert await entries_by_name(node) == {"i": RECORDS}
        assert [each.fields for each in (await begin(node)).definitions] == [["a"]]

        before, _ = await node.indexes.coordinator.reconcile(soon(node))
        after = Catalog(version=before.version + 1, entries=before.entries)
        switch_to(successor_entry(after, "i"), after)
        monkeypatch.setattr(coordinator, "is_behind", lambda *_: False)
        # The system group falls behind, as after `ringhold recover`.
        await node.indexes.catalogs.offer(node.indexes.coordinator.partitions[-1:], after, soon(node))
        assert [await values_in(made.node(number)) for number in range(3)] == [b"y" * RECORDS] * 3
        (switching,) = map(declared_index_of, await listed(node))
        assert running_successor(switching, switching.id).state == "UNKNOWN"  # so a client goes on waiting

        monkeypatch.undo()
        assert [(each.definition.fields, each.HasField("successor")) for each in await listed(node)] == [(["b"], False)]
        assert [each.fields for each in (await begin(node)).definitions] == [["b"]]
        assert (await entries_by_name(node), await damage_on(node)) == ({"i": RECORDS}, [])


@virtual_time
async def test_a_rebuilt_index_keeps_its_name_to_itself():
    """A gateway that has never heard of it finds its records, which show no entry of it and take none."""
    async with cluster(1) as made:
        await rebuilt(node := await indexed(made.node(0)))
        matches = (await page_of(node, with_records=True)).matches
        assert [list(each.record.indexes) for each in matches] == [[]] * RECORDS
        with pytest.raises(InvalidRequest, match="index 'i' is declared"):
            await node.gateway.mutate(kv_pb2.SetRequest(key=b"k", indexes=[{"name": "i"}]), soon(node))
        with pytest.raises(InvalidRequest, match="index 'i', field 'a'"):
            await put(node, b"k", b'{"a": {}}')
        with pytest.raises(InvalidRequest, match="reserved"):
            await create(node, "i\x1f#9")
        assert (await create(node)).state == pb2.INDEX_STATE_READY


@virtual_time
async def test_a_stale_query_asks_the_leaders_if_replicas_have_no_index_in_common(monkeypatch):
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        lagging = load_catalog(made.machines[0].engine, 1)
        await rebuilt(node, fields=["b"])
        query_stale = local_query.LocalQueries.query_stale

        async def with_a_lagging_replica(queries, groups, spec, *timeout):
            if spec.source.index != "i":
                raise CatalogDiffers(lagging)
            return await query_stale(queries, groups, spec, *timeout)

        monkeypatch.setattr(local_query.LocalQueries, "query_stale", with_a_lagging_replica)
        assert await values_in(node, consistency=kv_pb2.CONSISTENCY_STALE) == b"y" * RECORDS
        stale = kv_pb2.CONSISTENCY_STALE
        by_filter = queries_pb2.QueryRequest(criteria=criteria_of({"b": "y"}, b""), consistency=stale)
        for page in await page_of(node, consistency=stale), await node.gateway.query(by_filter, soon(node)):
            assert (page.stale, page.HasField("behind_ms"), page.behind_ms) == (True, True, 0)
        assert not (await page_of(node)).stale


@virtual_time
async def test_page_tokens_continue_unless_the_fields_change():
    """That includes the tokens that clients make of shares, although shares of two indexes are never merged."""
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        where = [{"index": "i", "equals": b"x"}]
        tokens = [(await page_of(node, limit=5, where=where)).next_page_token]
        for _ in range(2):
            share = await page_of(node, limit=5, where=where, stored_format=1, shares=1)
            tokens.append(page_token.encode(share.stored.pairs[-1], share.share.query_checksum))
            await rebuilt(node)
        assert tokens[0] == tokens[1] != tokens[2]
        for token in tokens:
            rest = await page_of(node, where=where, page_token=token)
            assert [each.key for each in rest.matches] == sorted(ALL_X)[5:]
        await rebuilt(node, fields=["b"])
        with pytest.raises(InvalidRequest, match="definition of the index has changed"):
            await page_of(node, where=where, page_token=tokens[0])


@virtual_time
async def test_page_tokens_end_if_later_rules_move_entries():
    """The record k2 matches under both rules, but the later ones put it before the position of the token."""
    async with cluster(1) as made:
        await store(node := made.node(0), {b"k1": [{"b": "x", "c": 1}], b"k2": [{"b": "x", "c": []}, {"c": 2}]})
        definition = {"name": "i", "fields": ["a.b", "a.c"], "rules": 1}
        await node.indexes.create(pb2.CreateIndexRequest(definition=definition), soon(node))
        await settled(node)
        first = await page_of(node, limit=1)
        await rebuilt(node)
        second = await page_of(node, limit=1)
        assert (first.matches[0].key, second.matches[0].key) == (b"k1", b"k2")
        with pytest.raises(InvalidRequest, match="definition of the index has changed"):
            await page_of(node, page_token=first.next_page_token)
        await rebuilt(node)
        assert [each.key for each in (await page_of(node, page_token=second.next_page_token)).matches] == [b"k1"]


@pytest.mark.parametrize(
    ("owner", "step"),
    [(Planner, "run_selection"), (key_pages.KeyPages, "results")],
    ids=["between pages", "before the commands"],
)
@virtual_time
async def test_a_deletion_that_meets_the_switch_deletes_and_counts_every_match(monkeypatch, owner, step):
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        await store(node, {b"kept": "z"})
        request = kv_pb2.DeleteMatchesRequest(query={"index": "i", "equals": b"x"})
        page = await node.gateway.delete_matches(request, soon(node))
        original = getattr(owner, step)

        async def after_a_rebuild(*arguments):
            monkeypatch.undo()
            await rebuilt(node)
            return await original(*arguments)

        monkeypatch.setattr(owner, step, after_a_rebuild)
        count = 0
        while page.next_page_token:
            request.page_token = page.next_page_token
            page = await node.gateway.delete_matches(request, soon(node))
            count += page.count
        assert (count, await values_in(node)) == (RECORDS, b"z")
        await rebuilt(node)
        assert (await node.gateway.delete_matches(request, soon(node))).count == RECORDS  # a repeated page (P3)


@virtual_time
async def test_the_scan_of_a_walk_notices_the_switch():
    """It tests the entries in the rows, where those of the old index are gone."""
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        await values_in(node)
        gateway = node.gateway
        query = kv_pb2.GetByIndexRequest(index="i", range={})

        async def unanswered(plan):
            return plan

        plan = await gateway._planner.for_page(query, gateway._topology(), soon(node)).until_agreed(unanswered)
        await rebuilt(node)
        sweep = KeyWalk(scatter_gather=gateway._scatter_gather, selection=QuerySelection(plan), deadline=soon(node))
        with pytest.raises(CatalogDiffers):
            await sweep.next_keys(WalkPosition(done=len(plan.groups) - 1, span=1, must_scan=True))


@pytest.mark.usefixtures("no_switch")
@virtual_time
async def test_a_watch_follows_the_old_index_and_ends_at_the_switch(monkeypatch):
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        with closing(node.gateway.watches.open("")) as stream:

            async def seen_of_two_writes():
                assert not errors_of(await responses(stream))
                await store(node, {b"by a": "x"})
                await store(node, {b"by b": "z"}, b="x")
                return [change.key for each in await responses(stream) for change in each.changes]

            add(stream, 1, ("i", "x"))
            await rebuilt(node, fields=["b"])
            assert await seen_of_two_writes() == [b"by a"]
            monkeypatch.undo()
            await listed(node)
            assert errors_of(await responses(stream)) == {1: "INDEX_NOT_READY"}
            add(stream, 2, ("i", "x"))
            assert await seen_of_two_writes() == [b"by b"]


@virtual_time
async def test_a_unique_index_is_enforced_throughout(monkeypatch):
    """Afterwards only the claims of the new index are left."""
    async with cluster(1) as made:
        await store(node := made.node(0), numbered(RECORDS))
        old = await built(node)
        monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 1)
        rebuilding = asyncio.ensure_future(rebuilt(node))
        while not rebuilding.done():
            with pytest.raises(DuplicateValue) as caught:
                await put(node, b"late", b'{"a": "v7"}')
            assert (caught.value.index, caught.value.other_key) == ("i", b"k7")
            await pass_time(0.005)
        assert rebuilding.result().id > old.id
        await eventually(lambda: claims_on(node) == RECORDS)
        await rebuilt(node, unique=False)
        await store(node, {b"late": "v7"})


@virtual_time
async def test_a_rebuild_names_the_duplicates_of_a_unique_index_and_restores_its_claims():
    async with cluster() as made:
        await built(node := made.node(0))
        await store_without_claims(node, {b"unclaimed": "x", b"one": "y", b"twin": "y"})
        (failure,) = (await rebuilt(node)).successor.failures
        # By a prefix, because this index counts as having all its claims, unlike one that version 0.2.0 has made.
        page = await node.gateway.get_by_index(kv_pb2.GetByIndexRequest(index="i", prefix=b"y"), soon(node))
        assert {failure.key, failure.other_key} == {match.key for match in page.matches} == {b"one", b"twin"}
        await store(node, {b"twin": "z"})
        assert not (await rebuilt(node)).HasField("successor")
        assert [await holder_of(node, value) for value in "xyz"] == [b"unclaimed", b"one", b"twin"]
        assert (await damage_on(node), await problems_of(node)) == ([], [])


@virtual_time
async def test_a_failed_successor_refuses_nothing_and_is_reported_until_it_is_cancelled():
    async with cluster() as made:
        node = await indexed(made.node(0))
        await store(node, {b"k3": "x"}, b={})
        index = await rebuilt(node, fields=["b"])
        assert (index.state, [each.key for each in index.successor.failures]) == (pb2.INDEX_STATE_READY, [b"k3"])
        await store(node, ALL_X, b={})
        assert [reason for reason, _ in await problems_of(node)] == ["INDEX_REBUILD_FAILED"]
        assert [await cancel(node), await cancel(node)] == [True, False]
        assert (await found(node, b"x"), await problems_of(node), await damage_on(node)) == (RECORDS, [], [])


@virtual_time
async def test_a_failed_index_can_be_rebuilt_with_other_fields():
    async with cluster() as made:
        await store(node := made.node(0), {b"k": {"b": "x"}})
        assert (await built(node)).state == pb2.INDEX_STATE_FAILED
        await rebuilt(node, fields=["a.b"])
        assert (await found(node, b"x"), await problems_of(node)) == (1, [])


@pytest.mark.usefixtures("no_switch")
@virtual_time
async def test_a_second_rebuild_joins_the_first_and_a_drop_ends_both_indexes():
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        first, second = await asyncio.gather(rebuild(node, fields=["b"]), rebuild(node, fields=["b"]))
        assert first.successor.id == second.successor.id > first.id
        with pytest.raises(ChangeRefused, match="with another definition"):
            await rebuild(node)
        assert await users.drop(node, "", "i")
        with pytest.raises(ChangeRefused, match="no index 'i'"):
            await rebuild(node)
        assert (await settled(node), await entries_by_name(node)) == ([], {})


@pytest.mark.usefixtures("no_switch")
@virtual_time
async def test_rights_and_limits(monkeypatch):
    """A successor needs the rights of a new index, and has room also if there is none for that."""
    async with cluster(1) as made:
        node = await users.with_users(made)
        names = [f"b_{number}" for number in range(5)]
        for name in (*names, "an_a", "c_a"):
            await users.create(node, "root", name, b"b/")
        for user, name, prefix in [("analyst", "an_a", None), ("owner", "b_0", b""), ("neighbour", "c_a", b"c/")]:
            with pytest.raises(AccessDenied):
                await rebuild(node, name, user, prefix=prefix)
        monkeypatch.setattr(permissions, "DEFINITIONS_MAX", 7)
        monkeypatch.setattr(permissions, "REBUILDS_MAX", 4)
        for name in names[:3]:
            await rebuild(node, name, "owner")
        with pytest.raises(ChangeRefused, match="user owner has 3 rebuilds"):
            await rebuild(node, names[3], "owner")
        await rebuild(node, "c_a", "root")
        with pytest.raises(AccessDenied):
            await cancel(node, "c_a", "neighbour")
        with pytest.raises(ChangeRefused, match="at most 4 rebuilds"):
            await rebuild(node, names[4], "root")


@virtual_time
async def test_an_equality_follows_a_rebuild_although_its_plan_was_remembered():
    """Neither the shape at the gateway nor the checks that leaders remember outlast the catalog."""
    async with cluster(1) as made:
        node = await indexed(made.node(0))
        assert [await found(node, value) for value in (b"x", b"y", b"x")] == [RECORDS, 0, RECORDS]
        await rebuilt(node, fields=["b"])
        assert [await found(node, value) for value in (b"y", b"x", b"y")] == [RECORDS, 0, RECORDS]
