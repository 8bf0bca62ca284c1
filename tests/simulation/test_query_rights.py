"""`query` shows a user nothing of the other keys in an index, and takes only indexes that the user may query."""

import json
import re
from itertools import count, product

import pytest
from simulation.test_index_builds import settled, soon
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import AccessDenied, InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.core.language.filters import pattern_automaton, patterns
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.requests.query.execution import visible_matches
from ringhold.node.requests.query.execution.counts import PADDED_BYTES
from ringhold.node.server.access.token_cipher import with_encrypted_tokens
from ringhold.node.server.methods import KV, METHODS, QUERIES
from ringhold.node.state.reading import continued_counts
from ringhold.ring.access import Permissions, Right

ANN = Permissions("ann", {Right.READ: (b"ann/",), Right.QUERY: (b"shared",)})


def request(wanted, prefix=b"ann/", **options):
    return queries_pb2.QueryRequest(criteria={"filter": json.dumps(wanted), "prefix": prefix}, **options)


def test_a_query_needs_the_right_to_read_its_whole_prefix():
    check = METHODS[f"{QUERIES}/Query"].check
    check(ANN, request({}, b"ann/1"))
    for prefix in (b"", b"ann", b"bob/"):
        with pytest.raises(AccessDenied):
            check(ANN, request({}, prefix))


def test_a_plain_count_of_an_index_needs_the_right_to_read_all_keys():
    check = METHODS[f"{KV}/GetByIndex"].check
    for options in ({"counted_prefix": b"a"}, {"walk": True}):
        check(ANN, kv_pb2.GetByIndexRequest(index="shared", count_only=True, **options))
    with pytest.raises(AccessDenied):
        check(ANN, kv_pb2.GetByIndexRequest(index="shared", count_only=True))


@pytest.mark.long
@pytest.mark.parametrize("sorted_max", [0, 99])
@virtual_time
async def test_counts_and_walks_have_each_readable_record_once_although_it_moves(monkeypatch, sorted_max):
    keys = [b"{t}%c/%d" % (owner, number) for owner in b"abc" for number in range(5)]
    async with cluster(1) as made:
        node, ranks = made.node(0), count()
        monkeypatch.setattr(node.gateway._scatter_gather, "limits", Limits(page_examined_max=3, page_counted_max=3))
        monkeypatch.setattr(continued_counts, "SORTED_ENTRIES_MAX", sorted_max)
        monkeypatch.setattr(visible_matches, "SKIPPING_S_MAX", 0)

        async def move(key):
            value = b'{"same": "x", "rank": %d}' % next(ranks)
            await node.gateway.mutate(kv_pb2.SetRequest(key=key, value=value), soon(node))

        async def pages(readable, **options):
            user = Permissions("u", {Right.READ: readable, Right.QUERY: (b"",)})
            asked, found = kv_pb2.GetByIndexRequest(count_only=True, **options), []
            while not found or asked.page_token:
                found.append(await node.gateway.get_by_index(asked, soon(node), user))
                asked.page_token = found[-1].next_page_token
                assert b"{t}b/" not in asked.page_token or len(asked.page_token) >= PADDED_BYTES
                await move(keys[len(found) % 2])
            return found

        for name in ("same", "rank"):
            definition = {"name": name, "fields": [name]}
            await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
            await settled(node)
        for key in keys:
            await move(key)
        selections = {"index": "same", "equals": b"x"}, {"index": "rank", "select": {}}
        for readable, selection in product(((), (b"z",), (b"{t}c",), (b"{t}c", b"{t}a/1", b"{t}a")), selections):
            expected = [key for key in keys if key.startswith(readable)]
            walked = await pages(readable, walk=True, **selection)
            assert sorted(key for page in walked for key in page.walked.keys) == expected
            counted = await pages(readable, counted_prefix=b"{t}", **selection)
            assert sum(page.count for page in counted) == len(expected)


@virtual_time
async def test_pages_counts_and_errors_are_the_same_with_and_without_the_records_of_others(monkeypatch):
    async with cluster(1) as made:
        node = made.node(0)
        monkeypatch.setattr(node.gateway._scatter_gather, "limits", Limits(page_examined_max=3, sort_examined_max=3))
        query = with_encrypted_tokens(node.gateway.query, ClusterSecrets([b"secret"]))

        async def store(owner, count):
            for number in range(count):
                value = json.dumps({"tag": "ab"[number % 2], "n": number, "secret": 1}).encode()
                await node.gateway.mutate(kv_pb2.SetRequest(key=b"%b/%d" % (owner, number), value=value), soon(node))

        async def seen():
            wanted, pages = {"tag": {"$in": ["a", "b"]}}, []
            for asked in (request(wanted, order_by=["-n"], limit=2, explain=True), request(wanted, count_only=True)):
                while not pages or asked.page_token or pages[-1][0] != asked.count_only:
                    page = await query(asked, soon(node), ANN)
                    asked.page_token = page.next_page_token
                    assert b"bob" not in page.SerializeToString()
                    assert not page.explanation.nodes
                    pages.append((asked.count_only, [each.key for each in page.records], page.count, page.examined))
            return pages

        await store(b"ann", 3)
        for name, fields in (("shared", ["tag", "n"]), ("private", ["secret"])):
            definition = {"name": name, "fields": fields}
            await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
            await settled(node)
        alone = await seen()
        assert alone == [(False, [b"ann/2", b"ann/1"], 0, 0), (False, [b"ann/0"], 0, 0), (True, [], 3, 0)]
        await store(b"bob", 40)
        assert await seen() == alone
        sort = request({"tag": {"$in": ["a", "b"]}}, order_by=["secret", "-n"], offset=1, explain=True)
        page = await query(sort, soon(node), ANN)
        assert ([each.key for each in page.records], page.examined, page.skipped) == ([b"ann/1", b"ann/0"], 0, 1)
        assert (page.explanation.nodes, page.next_page_token) == ([], b"")
        assert b"private" not in page.SerializeToString()
        own = kv_pb2.GetByIndexRequest(index="shared", select={}, count_by_value=True, counted_prefix=b"ann/")
        page = await node.gateway.get_by_index(own, soon(node), ANN)
        assert ([each.count for each in page.value_counts], page.examined, page.next_page_token) == ([2, 1], 0, b"")
        sweep = kv_pb2.DeleteMatchesRequest(query={"index": "shared", "equals": b"a"}, dry_run=True, walk=True)
        for answer, asked in ((query, request({"tag": "a"}, walk=True)), (node.gateway.delete_matches, sweep)):
            walked = set()
            while True:
                page = await answer(asked, soon(node), ANN)
                walked.update(page.walked.keys)
                asked.page_token = page.next_page_token
                if not asked.page_token:
                    break
            assert walked == {b"ann/0", b"ann/2"}
        with pytest.raises(InvalidRequest, match="no index serves") as refused:
            await query(request({"secret": 1}), soon(node), ANN)
        assert "private" not in refused.value.message
        assert re.search("ask for the permission query.*index create sharedby_secret", refused.value.message)
        assert len((await query(request({"secret": 1}), soon(node))).records) == 3


@pytest.mark.long
@virtual_time
async def test_a_union_hides_the_keys_of_each_index_and_needs_the_right_for_each(monkeypatch):
    async with cluster(1) as made:
        node = made.node(0)
        monkeypatch.setattr(node.gateway._scatter_gather, "limits", Limits(page_examined_max=3))
        for name, prefix, field in (("shared own", b"ann/", "a"), ("shared", b"", "b"), ("private", b"", "c")):
            definition = {"name": name, "prefix": prefix, "fields": [field, "n"]}
            await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
            await settled(node)
        for owner, number in product((b"ann", b"bob"), range(12)):
            value = json.dumps({"a": number % 6, "b": number % 4, "c": 0, "n": number}).encode()
            await node.gateway.mutate(kv_pb2.SetRequest(key=b"%b/%d" % (owner, number), value=value), soon(node))
        wanted = {"$or": [{"a": 0}, {"b": 0}]}
        for order, numbers in (([], (0, 6, 4, 8)), (["-n"], (8, 6, 4, 0))):
            page = await node.gateway.query(request(wanted, order_by=order, limit=5, explain=True), soon(node), ANN)
            assert [each.key for each in page.records] == [b"ann/%d" % each for each in numbers]
            assert (page.examined, page.next_page_token, page.explanation.nodes) == (0, b"", [])
        page = await node.gateway.query(request(wanted, count_only=True), soon(node), ANN)
        assert (page.count, page.next_page_token) == (4, b"")
        with pytest.raises(InvalidRequest, match="the one on c has none") as refused:
            await node.gateway.query(request({"$or": [{"a": 0}, {"c": 0}]}), soon(node), ANN)
        assert "private" not in refused.value.message


@virtual_time
async def test_an_empty_range_has_no_matches_for_a_restricted_user():
    async with cluster(1) as made:
        node = made.node(0)
        entry = {"name": "shared", "value": b"a"}
        await node.gateway.mutate(kv_pb2.SetRequest(key=b"ann/1", indexes=[entry]), soon(node))
        asked = kv_pb2.GetByIndexRequest(index="shared", range={"start": b"a", "end": b"a"})
        assert not (await node.gateway.get_by_index(asked, soon(node), ANN)).matches


@pytest.mark.long
@virtual_time
async def test_a_costly_pattern_names_its_record_but_never_a_hidden_one(monkeypatch):
    monkeypatch.setattr(patterns, "RECORD_WORK_MAX", 0)
    monkeypatch.setattr(pattern_automaton, "UNLIMITED_SEARCH_MAX", 0)
    wanted = {"tag": "x", "text": {"$regex": "costly.*"}}
    async with cluster(3) as made:
        node = made.node(0)
        definition = {"name": "shared", "fields": ["tag"]}
        await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
        await settled(node)
        await node.gateway.mutate(kv_pb2.SetRequest(key=b"bob/1", value=b'{"tag": "x", "text": "costly"}'), soon(node))
        scanned = {"text": wanted["text"]}
        for number, count_only, given in product(range(3), (False, True), (wanted, scanned)):
            node = made.node(number)
            asked = request(given, count_only=count_only)
            asked.criteria.allow_scan = True
            assert not (await node.gateway.query(asked, soon(node), ANN)).records
            asked.criteria.prefix = b"bob/"
            with pytest.raises(InvalidRequest, match="too much work for the record 'bob/1'"):
                await node.gateway.query(asked, soon(node), None)
            with pytest.raises(InvalidRequest, match="too much work for the record 'bob/1'"):
                await node.gateway.aggregate(queries_pb2.AggregateRequest(criteria=asked.criteria), soon(node), None)
