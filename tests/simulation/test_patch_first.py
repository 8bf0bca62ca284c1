"""PatchFirst on simulated nodes: one record for a request, whichever gateways its attempts reach, and in its order."""

import asyncio
import json
from copy import copy
from dataclasses import replace

import pytest
from simulation.test_index_builds import soon
from simulation.test_patch_matches import fields
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster
from support.virtual_time import eventually, virtual_time

from ringhold import ConditionNotMet, Conflict, DuplicateValue, InvalidRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import PatchFirstRequest
from ringhold.node.requests.gateway.bulk import patch_first
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ringhold.ring.access import Permissions, Right

pytestmark = pytest.mark.long

KEYS = [b"k%02d" % number for number in range(16)]
RANKS = {key: rank for rank, key in enumerate(KEYS)}
UNTAKEN = '{"a": {"$gte": 0}, "n": null}'


def adding(wanted=UNTAKEN, field="n", amount=1, order_by=("a",)):
    edit = {"kind": "EDIT_KIND_ADD", "path": field, "operand": b"%d" % amount}
    return PatchFirstRequest(criteria={"filter": wanted}, order_by=order_by, edits={"fields": [edit]})


async def repeatable(node, request):
    request.request_id = b"the same for all attempts"
    request.anchor = (await node.gateway.router.read(1, (), soon(node))).log_time_ms
    return request


async def take(node, request, *user):
    """The key of the patched record; empty if there is none."""
    return (await node.gateway.patch_first(copy(request), soon(node), *user)).record.key


async def resolved(node, request):
    resolve = kv_pb2.ResolveRequest(request_id=request.request_id, anchor=request.anchor, key=b"/")
    response = await node.gateway.resolve(resolve, soon(node))
    return kv_pb2.RequestOutcome.Name(response.outcome).removeprefix("REQUEST_OUTCOME_"), response.results


async def with_jobs(made, ranks=RANKS, *, unique=False):
    await built(node := made.node(0), unique=unique)
    await store(node, ranks)
    return node


def before(node, step, action):
    """Runs `action` each time before a step of the node's calls."""
    patches = node.gateway._first_patches
    original = getattr(patches, step)

    async def delayed(*arguments):
        await action()
        return await original(*arguments)

    setattr(patches, step, delayed)


async def stalled(node, step, request):
    """An attempt that has stopped before a step, and the event that lets it go on."""
    arrived, go_on = asyncio.Event(), asyncio.Event()
    before(node, step, lambda: (arrived.set(), go_on.wait())[1])
    attempt = asyncio.ensure_future(take(node, request))
    await arrived.wait()
    return attempt, go_on


@pytest.mark.ci_variants("3-order_by0")
@pytest.mark.parametrize("order_by", [(), ("a",)])
@pytest.mark.parametrize("gateways", [1, 3])
@virtual_time
async def test_workers_take_each_job_once_and_those_of_one_gateway_try_none_in_vain(gateways, order_by):
    async with cluster() as made:
        node, taken, tried, reads = await with_jobs(made), [], [], []

        async def work(gateway):
            while key := await take(gateway, adding(order_by=order_by)):
                taken.append(key)
            assert None not in await fields(node, keys=KEYS)

        async def count(calls):
            calls.append(1)
            await asyncio.sleep(0)

        before(node, "_patched", lambda: count(tried))
        before(node, "_query", lambda: count(reads))
        await asyncio.gather(*(work(made.node(number % gateways)) for number in range(8)))
        assert (sorted(taken), await fields(node, keys=KEYS)) == (KEYS, [1] * len(KEYS))
        assert gateways > 1 or (taken, len(tried), len(reads) < len(KEYS)) == (KEYS, len(KEYS), True)


@pytest.mark.parametrize("step", ["_choice_of", "_patched"], ids=["before its note", "after its note"])
@virtual_time
async def test_a_retry_that_would_choose_another_record_agrees_with_a_slow_attempt(step):
    async with cluster() as made:
        request = await repeatable(node := await with_jobs(made, {KEYS[1]: 1}), adding())
        slow, go_on = await stalled(made.node(1), step, request)
        await store(node, {KEYS[0]: 0})
        key = await take(made.node(2), request)
        go_on.set()
        assert key == await slow == await take(node, request) == KEYS[step == "_patched"]
        assert await fields(node, keys=KEYS[:2]) == [1 if each == key else None for each in KEYS[:2]]


@virtual_time
async def test_a_slow_attempt_takes_nothing_after_its_retry_has_found_none():
    async with cluster() as made:
        request = await repeatable(node := await with_jobs(made, {}), adding())
        slow, go_on = await stalled(made.node(1), "_read_together", request)
        assert not await take(node, request)
        await store(node, {KEYS[0]: 0})
        go_on.set()
        assert not await slow
        assert await fields(node, keys=KEYS[:1]) == [None]
        outcome, (result,) = await resolved(node, request)
        assert (outcome, result.version) == ("APPLIED", 0)


@virtual_time
async def test_a_retry_follows_the_rounds_although_a_lost_record_matches_again():
    async with cluster() as made:
        request = await repeatable(node := await with_jobs(made), adding(order_by=()))
        attempt, go_on = await stalled(made.node(1), "_patched", request)
        assert await take(node, adding()) == KEYS[0]
        go_on.set()
        assert await attempt == KEYS[1]
        await store(node, RANKS)
        assert await take(node, request) == KEYS[1]
        assert await fields(node, keys=KEYS) == [None] * len(KEYS)
        outcome, (result,) = await resolved(node, request)
        assert (outcome, result.version > 0) == ("APPLIED", True)


@pytest.mark.parametrize("step", ["_choice_of", "_patched"], ids=["before its note", "after its note"])
@virtual_time
async def test_a_resolved_request_takes_nothing(step):
    async with cluster() as made:
        request = await repeatable(node := await with_jobs(made), adding())
        slow, go_on = await stalled(made.node(1), step, request)
        assert (await resolved(node, request))[0] == "ABORTED"
        go_on.set()
        with pytest.raises(InvalidRequest, match="aborted"):
            await slow
        assert await take(node, adding()) == KEYS[0]


@pytest.mark.exhaustive
@virtual_time
async def test_an_id_serves_one_request_of_one_user_for_five_minutes():
    ann, bob = (Permissions(name, dict.fromkeys(Right, (b"",))) for name in ("ann", "bob"))
    async with cluster(1) as made:
        request = await repeatable(node := await with_jobs(made), adding())
        assert [await take(node, request, user) for user in (ann, bob, ann, bob)] == KEYS[:2] * 2
        for other in (adding(amount=2), adding(order_by=["-a"]), adding('{"a": 5}')):
            other.request_id, other.anchor = request.request_id, request.anchor
            with pytest.raises(InvalidRequest, match="already used"):
                await take(node, other, ann)
        request.anchor = 0
        request.request_id = b"without an anchor"
        assert await take(node, request) == await take(node, request) == KEYS[2]
        request = await repeatable(node, adding())
        await node._clock.sleep(DEDUPE_WINDOW_MS / 1000 + 120)
        await store(node, {b"late%d" % number: -1 for number in range(32)})
        with pytest.raises(InvalidRequest, match="deduplication window"):
            await take(node, request, ann)
        assert await fields(node, keys=KEYS[:4]) == [1, 1, 1, None]


@pytest.mark.ci_variants("1")
@pytest.mark.parametrize("gateways", [1, 3])
@virtual_time
async def test_a_patch_that_keeps_the_match_gets_the_record_that_is_first_by_then(gateways):
    """A pool whose least used member is taken, and a counter that all calls want."""
    async with cluster() as made:
        node = await with_jobs(made)

        async def all_take(request):
            return sorted(await asyncio.gather(*(take(made.node(each % gateways), request) for each in range(8))))

        assert await all_take(adding(UNTAKEN, "a", 100)) == KEYS[:8]
        assert await all_take(adding('{"a": {"$gte": 0}}')) == [KEYS[8]] * 8
        assert await all_take(adding('{"a": 9}', order_by=())) == [KEYS[9]] * 8
        assert await fields(node, keys=KEYS[8:11]) == [8, 8, None]


@virtual_time
async def test_only_an_order_lets_other_writes_keep_a_call_from_its_record(monkeypatch):
    monkeypatch.setattr(patch_first, "ROUNDS_MAX", 3)
    async with cluster(1) as made:
        node = await with_jobs(made)
        before(node, "_patched", lambda: store(node, {KEYS[0]: 0}))
        with pytest.raises(ConditionNotMet, match="nothing was changed"):
            await take(node, adding())
        assert await take(node, adding(order_by=())) == KEYS[0]


@virtual_time
async def test_a_first_record_that_refuses_is_named_and_no_other_is_taken():
    async with cluster() as made:
        node = await with_jobs(made, {b"free": 1, b"second": 2, b"holder": 102, b"later": 3}, unique=True)
        request = await repeatable(node, adding(UNTAKEN, "a", 100))
        assert await take(node, request) == await take(made.node(1), request) == b"free"
        with pytest.raises(DuplicateValue, match=r"the first match, .?second") as caught:
            await take(node, adding(UNTAKEN, "a", 100))
        assert (caught.value.other_key, caught.value.details["key"]) == (b"holder", b"second".hex())
        with pytest.raises(Conflict, match="refuses the patch"):
            await take(node, adding(UNTAKEN, "a.b"))
        assert await fields(node, "a", [b"free", b"second", b"later"]) == [101, 2, 3]


@virtual_time
async def test_the_job_of_a_caller_that_vanishes_goes_to_its_rival():
    async with cluster(1) as made:
        node = await with_jobs(made)
        vanishing, go_on = await stalled(node, "_patched", adding())
        rival = asyncio.ensure_future(take(node, adding()))
        await node._clock.sleep(1)
        vanishing.cancel()
        go_on.set()
        assert await rival == KEYS[0]
        rivals = node.gateway._first_patches._rivals
        assert not any([rivals._calls, rivals._cohorts, rivals._running, rivals._succeeded])


@virtual_time
async def test_a_call_waits_for_the_lock_of_a_transaction_and_tests_what_that_has_written():
    async with cluster() as made:
        node = await with_jobs(made)
        coordinator, go_on = made.node(1).gateway.coordinator, asyncio.Event()
        finish = coordinator._send_finishes

        async def finish_late(*arguments):
            await go_on.wait()
            return await finish(*arguments)

        coordinator._send_finishes = finish_late
        keys = [made.key_of(each) for each in range(2)]
        await store(node, {keys[1]: -1})
        sets = [{"set": {"key": key, "value": b'{"a": -1, "n": 7}'}} for key in keys]
        taking = asyncio.ensure_future(
            made.node(1).gateway.transact(kv_pb2.TransactRequest(then=sets), soon(made.node(1)))
        )
        machines = [node.groups.state_machine(group) for group in node.groups.group_ids if group]
        await eventually(lambda: any(each.state.decisions for each in machines))
        attempt = asyncio.ensure_future(take(node, adding('{"a": {"$gte": -1}, "n": null}')))
        await node._clock.sleep(0.2)
        assert not attempt.done()
        go_on.set()
        await taking
        assert (await attempt, await fields(node, keys=keys)) == (KEYS[0], [7, 7])


@virtual_time
async def test_a_job_that_moves_behind_the_pages_of_the_query_is_found():
    async with cluster(1) as made:
        node = await with_jobs(made, {})
        scatter_gather, pages = node.gateway._scatter_gather, []
        scatter_gather.limits = replace(scatter_gather.limits, page_examined_max=2)
        await store(node, {b"{one}%d" % rank: rank for rank in range(1, 30)}, n=1)
        await store(node, {b"{one}moving": 99})

        async def move():
            pages.append(1)
            if len(pages) == 2:
                await store(node, {b"{one}moving": 0})

        before(node, "_query", move)
        response = await node.gateway.patch_first(adding(), soon(node))
        assert (json.loads(response.record.value), len(pages) > 3) == ({"a": 0, "n": 1}, True)
        assert not await take(node, adding())


@pytest.mark.parametrize("rank", [40, 45, 25, 0])
@virtual_time
async def test_only_a_job_that_moves_behind_the_pages_of_the_query_may_wait_for_the_next_call(rank):
    async with cluster(1) as made:
        node = await with_jobs(made, {})
        scatter_gather, pages = node.gateway._scatter_gather, []
        scatter_gather.limits = replace(scatter_gather.limits, page_examined_max=2)
        await store(node, {b"{one}%d" % each: each for each in range(1, 30)}, n=1)
        await store(node, {b"{one}early": 40, b"{one}late": 50})

        async def write():
            pages.append(1)
            if len(pages) == 2:
                await store(node, {b"{one}early": rank})

        before(node, "_query", write)
        taken = [await take(node, adding()) for _ in range(2)]
        assert (taken if rank else sorted(taken)) == [b"{one}early", b"{one}late"]


@virtual_time
async def test_a_job_that_moves_within_a_page_that_skips_hidden_keys_is_found():
    ann = Permissions("ann", dict.fromkeys(Right, (b"",)) | {Right.READ: (b"m",)})
    async with cluster(1) as made:
        node = await with_jobs(made, {})
        scatter_gather, reads = node.gateway._scatter_gather, []
        scatter_gather.limits = replace(scatter_gather.limits, page_examined_max=2)
        await store(node, {b"m{one}%d" % rank: rank for rank in range(1, 30)}, n=1)
        await store(node, {b"m{one}moving": 99})
        gather = scatter_gather.gather

        async def moving(*arguments, **options):
            reads.append(1)
            if len(reads) == 5:
                await store(node, {b"m{one}moving": 0})
            return await gather(*arguments, **options)

        scatter_gather.gather = moving
        request = adding()
        request.criteria.prefix = b"m"
        assert [await take(node, request, ann) for _ in range(2)] == [b"m{one}moving", b""]


@virtual_time
async def test_a_wrong_request_changes_nothing():
    async with cluster(1) as made:
        node = await with_jobs(made)
        mongodb = PatchFirstRequest(criteria={"filter": UNTAKEN}, edits={"merge": b'{"$set": {"n": 1}}'})
        empty = PatchFirstRequest(criteria={"filter": UNTAKEN})
        for request in (
            adding(""),
            adding("{"),
            adding('{"b": 1}', order_by=()),
            adding(order_by=[""]),
            mongodb,
            empty,
        ):
            with pytest.raises(InvalidRequest):
                await take(node, request)
        assert await fields(node, keys=KEYS) == [None] * len(KEYS)
