"""Lookups with many matches run a few at a time, so that some finish and small ones pass (P13). Times are virtual."""

import asyncio
from collections import Counter
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
from support.busy_node import BusyNode, goodput, now, open_loop, reasons, timed
from support.call_server import dispatcher_of, plain_caller
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import error_for
from ringhold.api.proto.api.distributed_storage_engine_pb2 import GetByIndexRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.merge import VALUE_END
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.server import distributed_storage_engine
from ringhold.node.server.distributed_storage_engine import SimpleService
from ringhold.node.server.methods import METHODS, SIMPLE

LOOKUP = METHODS[f"{SIMPLE}/GetByIndex"]
PAGE_S = 0.02
LARGE, SMALL = 10, 1
"""The pages of a lookup."""
ALONE_S = LARGE * PAGE_S


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(distributed_storage_engine, "PAGE_ITEMS", 2)


class Node:
    """The real dispatcher and service, on a gateway whose pages take `page_s` of CPU and `distance_s` of waiting."""

    def __init__(self, method=LOOKUP, page_s=PAGE_S, distance_s=0.0):
        self.pages = 0
        self._method, self._page_s, self._distance_s = method, page_s, distance_s
        self._processor = BusyNode(capacity=1)
        self._service = SimpleService(self)
        self.dispatcher = dispatcher_of({method: self._service.get_by_index}, clock=LoopClock())
        self.dispatcher.admission = self._processor.admission

    async def get_by_index(self, query, _deadline, _user):
        self.pages += 1
        await self._processor.compute(self._page_s)
        await pass_time(self._distance_s)
        number = int(query.page_token or 0) + 1
        pairs = [VALUE_END + b"%d-%d" % (number, place) for place in range(query.limit)]
        token = b"%d" % number if number < int(query.equals) else b""
        return kv_pb2.GetByIndexResponse(stored={"pairs": pairs}, next_page_token=token)

    async def look_up(self, pages, timeout_s=10 * ALONE_S):
        request = GetByIndexRequest(index="i", value=b"%d" % pages)
        try:
            async with asyncio.timeout(timeout_s):
                response = await self.dispatcher.call(self._method, request, plain_caller(), timeout_s)
        except TimeoutError as error:
            raise error_for("NO_ANSWER", "no answer came in time") from error
        assert len(response.keys) == 2 * pages

    def is_idle(self):
        admission = self.dispatcher.admission
        return not admission.bytes.used and not any(lane.running_cost for lane in admission.lanes.values())


async def at_once(callers, request):
    return await asyncio.gather(*(timed(request) for _ in range(callers)))


async def repeatedly(callers, request, seconds):
    """Each caller asks again at once."""
    ended, until = [], now() + seconds

    async def call():
        while now() < until:
            ended.append(await timed(request))
            await pass_time(0.001)

    await asyncio.gather(*(call() for _ in range(callers)))
    return ended


@pytest.mark.parametrize(("later_lane", "finished"), [("large_lookups", range(3, 11)), (None, [0])])
@virtual_time
async def test_some_lookups_of_a_burst_finish(later_lane, finished):
    """None does if they stay in the lane of queries."""
    node = Node(replace(LOOKUP, later_lane=later_lane), page_s=ALONE_S / 60)
    outcomes = Counter(each.reason for each in await at_once(40, partial(node.look_up, 60)))
    assert outcomes["OK"] in finished
    assert node.is_idle()


@virtual_time
async def test_large_lookups_keep_their_goodput_and_small_ones_pass():
    node = Node()
    large = asyncio.ensure_future(repeatedly(40, partial(node.look_up, LARGE), 8))
    await pass_time(2)
    small = await open_loop(partial(node.look_up, SMALL), 4, 6)
    assert goodput(await large, 2, 8) >= 0.8 / ALONE_S
    assert reasons(small) == {"OK"}
    assert max(each.seconds for each in small) < 5 * PAGE_S
    assert node.is_idle()


@virtual_time
async def test_a_refused_lookup_of_a_known_size_reads_nothing():
    """Otherwise the first pages of these lookups alone would take all the time."""
    node = Node()
    await node.look_up(3)
    requests = await open_loop(partial(node.look_up, 3), 1 / PAGE_S, 6)
    outcomes = Counter(each.reason for each in requests)
    assert set(outcomes) == {"OK", "OVERLOADED"}
    assert node.pages == 3 * (1 + outcomes["OK"])
    assert goodput(requests, 1, 6) >= 0.9 / (3 * PAGE_S)


@virtual_time
async def test_patient_callers_all_get_their_answers():
    node = Node()
    assert reasons(await at_once(20, partial(node.look_up, LARGE, timeout_s=20))) == {"OK"}


@virtual_time
async def test_one_caller_of_huge_lookups_does_not_block_other_large_ones():
    node = Node()
    huge = repeatedly(1, partial(node.look_up, 5 * LARGE, timeout_s=30), 2)
    _, others = await asyncio.gather(huge, open_loop(partial(node.look_up, 2, timeout_s=0.3), 4, 2))
    assert reasons(others) == {"OK"}


@virtual_time
async def test_lookups_that_wait_for_distant_leaders_run_side_by_side():
    """The node is idle, so the limit grows. One after the other, they would take 20 s."""
    node = Node(page_s=0.0001, distance_s=0.1)
    requests = await at_once(20, partial(node.look_up, LARGE, timeout_s=5))
    assert reasons(requests) == {"OK"}
    assert max(each.seconds for each in requests) < 1.5


@virtual_time
async def test_callers_that_go_away_leave_no_place_taken():
    """One runs, and the others wait."""
    node = Node()
    calls = [asyncio.ensure_future(node.look_up(LARGE)) for _ in range(4)]
    await pass_time(4.5 * PAGE_S)
    assert len(node.dispatcher.admission.lanes["large_lookups"].waiting) == 3
    for call in calls:
        call.cancel()
    await asyncio.wait(calls)
    assert node.is_idle()


@pytest.mark.parametrize("waiting_bytes_max", [0, 100])
@virtual_time
async def test_only_a_lookup_with_more_than_a_page_waits(monkeypatch, waiting_bytes_max):
    """It has all keys, whether it has kept its first page or not. When it has shrunk, it waits one last time."""
    monkeypatch.setattr(distributed_storage_engine, "WAITING_BYTES_MAX", waiting_bytes_max)
    async with small_cluster("a") as cluster:
        service, seen = SimpleService(cluster.nodes["a"].gateway), []

        async def wait_as_large():
            seen.append("waited")

        large_lane = SimpleNamespace(move=wait_as_large)

        for values in ([b"v", b"v"], [b"v", b"v", b"v"], [b"v", b"v", b"v"], [b"v", b"v", b"w"], [b"v", b"v", b"w"]):
            await cluster.store(*(set_request(b"%d" % at, b"", {"i": value}) for at, value in enumerate(values)))
            request = GetByIndexRequest(index="i", value=b"v")
            seen.append(b"".join((await service.get_by_index(request, cluster.deadline, None, large_lane)).keys))
        assert seen == [b"01", "waited", b"012", "waited", b"012", "waited", b"01", b"01"]
