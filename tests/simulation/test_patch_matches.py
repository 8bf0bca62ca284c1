"""PatchMatches on simulated nodes: each record once, whatever moves it, and whichever pages are repeated."""

import asyncio
import json
from copy import copy

import msgspec
import pytest
from simulation.test_index_builds import soon
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster, value_of
from support.virtual_time import virtual_time

from ringhold import InvalidRequest
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import PatchMatchesRequest
from ringhold.core.wire import page_token
from ringhold.node.requests.gateway.bulk import key_pages
from ringhold.node.requests.gateway.bulk.patch_matches import PatchPage
from ringhold.node.requests.query.execution import key_walk
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long

KEYS = [b"k%02d" % number for number in range(24)]
FROM_ZERO = '{"a": {"$gte": 0}}'


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(key_pages, "KEYS_PER_PAGE_MAX", 4)


def adding(wanted, field="n", amount=1, **criteria):
    edit = {"kind": "EDIT_KIND_ADD", "path": field, "operand": b"%d" % amount}
    return PatchMatchesRequest(criteria={"filter": wanted, **criteria}, edits={"fields": [edit]})


async def advance(node, request):
    """Sends one page, and puts the next token into the request."""
    page = await node.gateway.patch_matches(request, soon(node))
    request.page_token = page.next_page_token
    return page


async def finish(node, request):
    """The number of patched records, and the reason for each key that is left."""
    pages = [await advance(node, request)]
    while request.page_token:
        pages.append(await advance(node, request))
    return sum(page.count for page in pages), {each.key: each.error.reason for page in pages for each in page.left}


async def fields(node, name="n", keys=KEYS):
    return [json.loads(await value_of(node, key)).get(name) for key in keys]


@pytest.mark.ci_variants("scanned")
@pytest.mark.parametrize("sorted_keys_max", [1, 8, 100], ids=["scanned", "few partitions", "all at once"])
@virtual_time
async def test_a_patch_that_moves_records_forward_in_their_index_changes_each_once(monkeypatch, sorted_keys_max):
    monkeypatch.setattr(key_walk, "SORTED_KEYS_MAX", sorted_keys_max)
    async with cluster() as made:
        await built(node := made.node(0), unique=False)
        await store(node, {key: number for number, key in enumerate(KEYS)} | {b"other": -1})
        dry_run = adding(FROM_ZERO, "a", 5)
        dry_run.dry_run = True
        assert await finish(node, dry_run) == await finish(node, adding(FROM_ZERO, "a", 5)) == (len(KEYS), {})
        assert await fields(node, "a", [*KEYS, b"other"]) == [*range(5, 5 + len(KEYS)), -1]


@pytest.mark.ci_variants('{"a": {"$gte": 0}}')
@pytest.mark.parametrize("wanted", [FROM_ZERO, '{"a": 1}', '{"a": {"$in": [1, 2, 3]}}', '{"b": true}'])
@virtual_time
async def test_records_with_several_entries_that_others_move_are_neither_missed_nor_repeated(monkeypatch, wanted):
    """Between the pages all entries change, the gateway changes, and at last the index is dropped."""
    monkeypatch.setattr(key_walk, "SORTED_KEYS_MAX", 12)
    async with cluster() as made:
        await built(node := made.node(0), unique=False)
        await store(node, {key: [1, 2, 50] for key in KEYS}, b=True)
        request, pages = adding(wanted, allow_scan=True), []
        while not pages or request.page_token:
            pages.append(await advance(made.node(len(pages) % 3), request))
            merge = json.dumps({"a": [0, 1] if len(pages) % 2 else [1, 3, 99]}).encode()
            await node.gateway.batch(
                kv_pb2.BatchRequest(operations=[{"patch": {"key": key, "merge": merge}} for key in KEYS]), soon(node)
            )
            if len(pages) == 4:
                await node.indexes.drop(indexes_pb2.DropIndexRequest(name="i"), soon(node))
        assert (sum(page.count for page in pages), await fields(node)) == (len(KEYS), [1] * len(KEYS))


@virtual_time
async def test_a_record_is_tested_again_when_it_is_patched():
    async with cluster(1) as made:
        await built(node := made.node(0), unique=False)
        await store(node, dict.fromkeys([b"changed", b"deleted", b"lost"], 1))
        await advance(node, request := adding(FROM_ZERO))
        await store(node, {b"changed": 2, b"deleted": None, b"lost": -1})
        assert await finish(node, request) == (1, {})
        assert await fields(node, keys=[b"changed", b"lost"]) == [1, None]


@virtual_time
async def test_a_repeated_page_patches_nothing_and_only_one_of_its_tokens_continues():
    async with cluster() as made:
        await store(node := made.node(0), dict.fromkeys(KEYS, 1))
        await advance(node, request := adding("{}", allow_scan=True))
        repeated, late = copy(request), copy(request)
        first, again = await asyncio.gather(advance(node, request), advance(made.node(1), repeated))
        assert first.count == again.count == 4
        assert await finish(made.node(2), repeated) == (len(KEYS) - 4, {})
        assert (await advance(node, late)).count == 4
        for other in (request, late):
            with pytest.raises(InvalidRequest, match="a later token"):
                await advance(node, other)
        assert await fields(node) == [1] * len(KEYS)


@pytest.mark.exhaustive
@pytest.mark.parametrize("pauses_s", [(0, 400), (200, 200)], ids=["late", "late repetition"])
@virtual_time
async def test_a_token_whose_outcomes_may_be_gone_is_refused(pauses_s):
    """A repeated page does not give the next one more time."""
    assert sum(pauses_s) > DEDUPE_WINDOW_MS / 1000 + 60
    async with cluster(1) as made:
        await store(node := made.node(0), dict.fromkeys(KEYS, 1))
        await advance(node, request := adding("{}", allow_scan=True))
        old = copy(request)
        await finish(node, request)
        with pytest.raises(InvalidRequest, match="five minutes") as caught:  # noqa: PT012 - in either of the calls
            for pause_s in pauses_s:
                await node._clock.sleep(pause_s)
                await advance(node, old)
        assert (caught.value.reason, await fields(node)) == ("REQUEST_EXPIRED", [1] * len(KEYS))


@virtual_time
async def test_a_page_whose_gateway_dies_is_completed_by_another():
    async with cluster() as made:
        await store(node := made.node(0), dict.fromkeys(KEYS, 1))
        await advance(node, request := adding("{}", allow_scan=True))
        revisions = lambda: sum(node.groups.state_machine(it).state.revision for it in node.groups.group_ids if it)  # noqa: E731
        before = revisions()
        dying = asyncio.ensure_future(advance(made.node(1), copy(request)))
        while revisions() == before:
            await node._clock.sleep(0.0001)
        assert not dying.done()
        dying.cancel()
        made.machines[1].crash(0.0, silently=True)
        assert await finish(node, request) == (len(KEYS), {})
        assert await fields(node) == [1] * len(KEYS)


@virtual_time
async def test_records_that_refuse_the_patch_are_named_and_the_others_patched():
    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"free": 1, b"taken": 2, b"holder": 102, b"list": [3]})
        request = adding('{"a": {"$lt": 100}}', "a", 100)
        await advance(node, request)
        repeated = copy(request)
        results = 1, {b"taken": "DUPLICATE_VALUE", b"list": "RECORD_NOT_PATCHABLE"}
        assert await finish(node, request) == await finish(made.node(1), repeated) == results
        assert await fields(node, "a", [b"free", b"taken", b"list"]) == [101, 2, [3]]


@virtual_time
async def test_an_update_of_mongodb_is_refused_and_not_stored_as_a_field():
    """Other names with a dollar are fields, and null removes a field that has the name of an operator."""

    def merging(merge, **options):
        return PatchMatchesRequest(criteria={"filter": FROM_ZERO}, edits={"merge": merge}, **options)

    async with cluster() as made:
        await built(node := made.node(0))
        await store(node, {b"k": 1})
        for merge, remedy in (
            (b'{"$set": {"n": 1}}', "themselves"),
            (b'{"n": 1, "\\u0024inc": {"a": 1}}', "edit add"),
            (b'{"a.b": 1}', "nested field"),
            (b'{"b": {"$min": 2}}', "edit minimum"),
        ):
            for dry_run in (False, True):
                with pytest.raises(InvalidRequest, match=remedy):
                    await finish(node, merging(merge, dry_run=dry_run))
        assert await finish(node, merging(b'{"$set": null , "$ref": 1, "b": {"c.d": 2}}')) == (1, {})
        assert json.loads(await value_of(node, b"k")) == {"a": 1, "$ref": 1, "b": {"c.d": 2}}


@virtual_time
async def test_records_that_are_too_large_for_one_command_are_patched_one_by_one():
    keys = [b"{one}%d" % number for number in range(4)]
    async with cluster(1) as made:
        node = made.node(0)
        for key in keys:
            await store(node, {key: "x" * 1_000_000})
        await advance(node, request := adding("{}", prefix=b"{one}"))
        assert await finish(node, copy(request)) == await finish(node, request) == (4, {})
        assert await fields(node, keys=keys) == [1] * 4


@virtual_time
async def test_transactions_and_a_patch_by_filter_lose_nothing_of_each_other():
    keys = KEYS[:6]
    async with cluster() as made:
        await store(node := made.node(0), dict.fromkeys(keys, 1))
        transaction = kv_pb2.TransactRequest(then=[{"patch": {"key": key, "add": {"n": "10"}}} for key in keys])

        async def transact(other):
            for _ in range(4):
                await other.gateway.transact(transaction, soon(other))

        result, *_ = await asyncio.gather(
            finish(node, adding("{}", allow_scan=True)), transact(made.node(1)), transact(made.node(2))
        )
        assert (result, await fields(node, keys=keys)) == ((6, {}), [81] * 6)


@virtual_time
async def test_a_token_fits_only_its_request_and_patches_only_its_prefix():
    async with cluster(1) as made:
        await store(node := made.node(0), dict.fromkeys([b"a/1", b"b/1"], 1))
        where = {"prefix": b"a/", "allow_scan": True}
        await advance(node, request := adding("{}", **where))
        checksum = request.page_token[1 : page_token.HEADER_BYTES]
        page = msgspec.msgpack.decode(page_token.decode_position(request.page_token, checksum), type=PatchPage)
        page.pending.keys[0] = page.pending.keys[0][0], b"b/1"
        forged = page_token.encode(msgspec.msgpack.encode(page), checksum)
        for other, token in (
            (adding(FROM_ZERO, **where), request.page_token),
            (adding("{}", amount=2, **where), request.page_token),
            (adding("{}", **where), forged),
        ):
            other.page_token = token
            with pytest.raises(InvalidRequest, match="page token"):
                await advance(node, other)
        with pytest.raises(InvalidRequest, match="allow_scan"):
            await advance(node, adding(FROM_ZERO))
        assert await fields(node, keys=[b"a/1", b"b/1"]) == [None, None]


@virtual_time
async def test_another_user_can_not_repeat_a_page():
    """Outcomes belong to their user, so the other one would not find them."""
    ann, bob = (Permissions(name, dict.fromkeys(Right, (b"",))) for name in ("ann", "bob"))
    async with cluster(1) as made:
        await store(node := made.node(0), dict.fromkeys(KEYS[:2], 1))
        request = adding("{}", allow_scan=True)
        request.page_token = (await node.gateway.patch_matches(request, soon(node), ann)).next_page_token
        for _ in range(2):
            assert (await node.gateway.patch_matches(request, soon(node), ann)).count == 2
        with pytest.raises(InvalidRequest, match="another user"):
            await node.gateway.patch_matches(request, soon(node), bob)
        assert await fields(node, keys=KEYS[:2]) == [1, 1]


@virtual_time
async def test_converting_operands_count_in_each_kind_of_request():
    operands = {"operand": b'["1.5"]', "converting_operand": b'[{"$numberDecimal":"1.5"}]'}
    edits = {"fields": [{"kind": "EDIT_KIND_REMOVE", "path": "a", **operands}]}
    single, batched, transacted = ({"key": key, "edits": edits} for key in KEYS[:3])
    async with cluster(1) as made:
        await store(node := made.node(0), {key: ["1.5", 1.5] for key in KEYS})
        request = PatchMatchesRequest(criteria={"allow_scan": True}, edits=edits)
        await node.gateway.mutate(kv_pb2.PatchRequest(**single), soon(node))
        await node.gateway.batch(kv_pb2.BatchRequest(operations=[{"patch": batched}]), soon(node))
        await node.gateway.transact(kv_pb2.TransactRequest(then=[{"patch": transacted}]), soon(node))
        assert await fields(node, "a", KEYS[:3]) == [[]] * 3
        assert await finish(node, request) == (len(KEYS), {})
        assert await fields(node, "a") == [[]] * len(KEYS)
