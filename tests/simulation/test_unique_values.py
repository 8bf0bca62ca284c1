"""A page for several unique values has each that has a holder throughout, and has it once (P19)."""

import asyncio
import json
from collections import Counter
from itertools import product

import pytest
from simulation.test_index_builds import group_of, soon
from simulation.test_query_routes import declare, key_outside
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold import AnyOf, RingholdError
from ringhold.api.client._core.calls import CallContext
from ringhold.api.client._core.directed_pages import directing_key, observe_claims
from ringhold.api.client._core.wire import options_request
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.indexes.selections import require_select
from ringhold.node.requests.query.execution import pipeline
from ringhold.node.requests.query.execution.scatter_gather import ScatterGather
from ringhold.node.requests.query.execution.unique_values import Draft, PageSettler
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long

EARLY, LATE = sorted([first := key_outside(), key_outside(group_of(first))], key=group_of)


async def change(node, values):
    then = [{"set": {"key": key, "value": json.dumps({"a": a}).encode()}} for key, a in values.items()]
    await node.gateway.transact(kv_pb2.TransactRequest(then=then), soon(node))


def by_index(*values, **options):
    request = options_request("i", AnyOf(*values), {})
    require_select(request)
    request.MergeFrom(kv_pb2.GetByIndexRequest(**options))
    return request


def by_filter(wanted, **options):
    return queries_pb2.QueryRequest(criteria={"filter": json.dumps(wanted)}, **options)


async def found_by_index(node):
    page = await node.gateway.get_by_index(by_index("free", "x", "y"), soon(node))
    return [each.index_value.decode() for each in page.matches]


async def found_by_filter(node):
    page = await node.gateway.query(by_filter({"a": {"$in": ["free", "x", "y"]}}), soon(node))
    assert len({each.key for each in page.records}) == len(page.records)
    return [json.loads(each.value)["a"] for each in page.records]


async def counted_by_value(node):
    page = await node.gateway.get_by_index(by_index("free", "x", "y", count_by_value=True), soon(node))
    return [each.value.decode() for each in page.value_counts for _ in range(each.count)]


def between_partitions(monkeypatch, write):
    """The next page reads the partition of EARLY before the write, and the others after it."""
    gather, writes = ScatterGather.gather, [write]

    async def gather_in_two(self, groups, *others):
        if not writes:
            return await gather(self, groups, *others)
        before = await gather(self, [group_of(EARLY)], *others)
        await writes.pop()()
        await pass_time(0.1)
        after = await gather(self, [each for each in groups if each != group_of(EARLY)], *others)
        after.answers += before.answers
        after.counts |= before.counts
        return after

    monkeypatch.setattr(ScatterGather, "gather", gather_in_two)


MOVES = {
    "to the partition that was read": ({EARLY: None, LATE: "x"}, {EARLY: "x", LATE: None}, ["x"]),
    "from it": ({EARLY: "x", LATE: None}, {EARLY: None, LATE: "x"}, ["x"]),
    "a swap": ({EARLY: "x", LATE: "y"}, {EARLY: "y", LATE: "x"}, ["x", "y"]),
    "to a record that had another": ({EARLY: "y", LATE: "x"}, {EARLY: "x", LATE: None}, ["x"]),
}


@pytest.mark.parametrize("settles", [True, False], ids=["settled", "partitions alone"])
@virtual_time
async def test_a_value_that_moves_between_the_answers_of_two_partitions_is_found_once(settles):
    async with cluster(1) as made:
        await built(node := made.node(0))
        for (name, (before, after, right)), ask in product(
            MOVES.items(), (found_by_index, found_by_filter, counted_by_value)
        ):
            await change(node, before)
            await pass_time(0.1)
            await ask(node)  # the gateway learns the catalog
            with pytest.MonkeyPatch.context() as patch:
                if not settles:
                    patch.setattr(pipeline, "unique_values", lambda *_: ())
                between_partitions(patch, lambda after=after: change(node, after))
                found = await ask(node)
            assert ("x" in found and len(set(found)) == len(found)) == settles, (name, ask, found)
            assert not settles or set(right) <= set(found)


def after_one_read(monkeypatch, write):
    settled, writes = PageSettler.settled, [write]

    async def settle_and_write(*arguments):
        page = await settled(*arguments)
        if writes:
            await writes.pop()()
            await pass_time(0.1)
        return page

    monkeypatch.setattr(PageSettler, "settled", settle_and_write)


@pytest.mark.parametrize("counts", [False, True], ids=["sort", "count"])
@virtual_time
async def test_a_record_that_moves_between_the_reads_of_one_answer_is_in_it_once(counts, monkeypatch):
    """Each read is full after one record, as with large ones."""
    page = pipeline.Pipeline.page

    def of_one(it, selection, spec, asking):
        return page(it, selection, spec if spec.result.sorting else spec.with_limits(matches_max=1), asking)

    monkeypatch.setattr(pipeline.Pipeline, "page", of_one)
    options = {"count_only": True} if counts else {"order_by": ["b"]}
    request = by_filter({"a": {"$in": ["w", "x", "y", "z"]}}, **options)
    async with cluster(1) as made:
        await built(node := made.node(0))
        for after in ({LATE: "w"}, {EARLY: "z"}, {EARLY: "y", LATE: "x"}):
            await change(node, {EARLY: "x", LATE: "y"})
            await pass_time(0.1)
            with pytest.MonkeyPatch.context() as patch:
                after_one_read(patch, lambda after=after: change(node, after))
                found = await node.gateway.query(request, soon(node))
            assert found.count == 2 if counts else sorted(it.key for it in found.records) == sorted([EARLY, LATE])


@pytest.mark.exhaustive
@virtual_time
async def test_values_that_keep_moving_are_in_each_page_of_each_gateway():
    async with cluster() as made:
        await built(made.node(0))
        keys = [b"key%d" % number for number in range(3)]
        await store(made.node(0), {keys[0]: "x", keys[1]: "y"})
        answers = Counter()

        async def move():
            for turn in range(1, 25):
                await change(made.node(1), {keys[(turn + at) % 3]: a for at, a in enumerate(["x", "y", None])})
                await pass_time(0.01)

        async def keep_asking(node, ask):
            while not moving.done():
                answers[tuple(await ask(node))] += 1
                await pass_time(0.002)

        moving = asyncio.ensure_future(move())
        asks = found_by_index, found_by_filter, counted_by_value
        await asyncio.gather(moving, *(keep_asking(made.node(at), ask) for at, ask in enumerate(asks)))
        assert answers.keys() == {("x", "y")}


async def all_pages(node, request, user):
    """The matches, also those of the way back if there is one."""
    is_planned = isinstance(request, queries_pb2.QueryRequest)
    found = []
    for token in ("next_page_token", "previous_page_token")[: 1 + is_planned]:
        while True:
            page = await (node.gateway.query if is_planned else node.gateway.get_by_index)(request, soon(node), user)
            items = page.records if is_planned else page.matches
            assert len(items) <= request.limit
            found.append(list(items))
            if not getattr(page, token):
                break
            request.page_token = getattr(page, token)
    request.page_token = b""
    return [each for each in found if each]


@pytest.mark.exhaustive
@virtual_time
async def test_claims_give_back_whatever_the_partitions_have_missed(monkeypatch):
    """The pages are the same, for each order, test, size and user."""
    async with cluster(1) as made:
        await declare(node := made.node(0), "pair", ["b", "c"])
        await built(node)
        for number, a in enumerate(["v3", ["v0", "v5"], "v\0", "v1", ["v2", "other"], "v4"]):
            await store(node, {b"%s%d" % (b"k" if number % 3 else b"z", number): a}, b=number % 2, c=number // 2)
        values = ["v\0", "v0", "v1", "v2", "v3", "v4", "v5", "v6"]
        listed, pairs = {"a": {"$in": values}}, {"b": {"$in": [0, 1]}, "c": {"$in": [0, 1, 2]}}
        requests = [
            by_index(*values, with_records=True),
            by_index(*values, descending=True),
            options_request("i", AnyOf(*values), {"where": {"pair": 1}}),
            by_filter(listed, fields=["c"]),
            by_filter(listed, order_by=["-a"]),
            by_filter(listed | {"c": {"$gt": 0}}),
            by_filter(listed, order_by=["b", "-c"], fields=["a"]),
            by_filter(listed, order_by=["-c"]),
            by_filter(pairs),
            by_filter(pairs, order_by=["c"]),
            by_filter(pairs, order_by=["-c"]),
        ]
        rights = {Right.READ: (b"k",), Right.QUERY: (b"",)}
        settled = PageSettler.settled
        for request, limit, user in product(requests, (1, 2, 10), (None, Permissions("u", rights))):
            request.limit = limit
            if isinstance(request, queries_pb2.QueryRequest):
                request.criteria.prefix = b"k" if user else b""
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(pipeline, "unique_values", lambda *_: ())
                right = await all_pages(node, request, user)
            assert right
            assert await all_pages(node, request, user) == right, (request, user)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(PageSettler, "settled", lambda it, page, *rest: settled(it, emptied(page), *rest))
                assert await all_pages(node, request, user) == right, (request, user)


def emptied(page):
    return page._replace(matches=[], more=False, resume=None)


@virtual_time
async def test_a_page_that_ends_within_a_value_is_extended_to_its_holder(monkeypatch):
    """The next page could miss it again, if it has moved to an earlier key by then."""
    async with cluster(1) as made:
        await built(node := made.node(0))
        await store(node, {b"m": "x", b"n": "y"})
        settled = PageSettler.settled

        def ending_early(settling, page, values):
            return settled(settling, page._replace(matches=[], more=True, resume=values[0] + b"a"), values)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(PageSettler, "settled", ending_early)
            page = await node.gateway.get_by_index(by_index("x", "y"), soon(node))
        rest = await node.gateway.get_by_index(by_index("x", "y", page_token=page.next_page_token), soon(node))
        assert [[each.key for each in it.matches] for it in (page, rest)] == [[b"m"], [b"n"]]


@virtual_time
async def test_a_page_that_stays_in_doubt_fails_at_its_deadline(monkeypatch):
    async with cluster(1) as made:
        await built(node := made.node(0))
        monkeypatch.setattr(Draft, "doubts", lambda _: {b"x\x00\x01": [b"a", b"b"]})
        with pytest.raises(RingholdError) as caught:
            await found_by_index(node)
        assert caught.value.reason == "LOCKED"


@virtual_time
async def test_several_values_have_no_shares_and_a_client_asks_for_them_only_once():
    async with cluster(1) as made:
        await built(node := made.node(0))
        context, options = CallContext(None, None, None), {"shares": 2, "stored_format": 1, "limit": 10}
        for ask, request in (
            (node.gateway.get_by_index, by_index("x", "y", **options)),
            (node.gateway.query, by_filter({"a": {"$in": ["x", "y"]}}, **options)),
        ):
            response = await ask(request, soon(node))
            assert not response.share.partitions
            observe_claims(context, request, response)
            assert directing_key(context, request) is not None
