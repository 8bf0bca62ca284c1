"""Large sorts, counts and pages share a cluster so that some finish and shorter ones pass (P13).

The dispatchers, gateways and leaders are real. Times are virtual: each slice of a read takes SLICE_S on one processor,
which all nodes share.
"""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial
from itertools import cycle

import pytest
from support.busy_node import BusyNode, goodput, now, open_loop, reasons, timed
from support.call_server import dispatcher_of, plain_caller
from support.client_core import set_request
from support.small_cluster import small_cluster
from support.virtual_time import end_tasks, pass_time, virtual_time

from ringhold.api.errors import error_for
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language import slicing
from ringhold.node.base.runtime import slices
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.requests import leader_service
from ringhold.node.requests.query import large_queries
from ringhold.node.requests.query.leader import large_reads, local_query
from ringhold.node.requests.query.leader.forecasts import Forecast
from ringhold.node.requests.query.leader.read_order import OVERTAKING_S_MAX, ReadOrder
from ringhold.node.server.admission.admission import Admission
from ringhold.node.server.methods import KV, METHODS, QUERIES
from ringhold.ring.topology import group_of_partition

pytestmark = pytest.mark.long

RECORDS = 300
SLICE_S = 0.002
CALLERS = 40
DAY_S = 86_400
QUERY, AGGREGATE = METHODS[f"{QUERIES}/Query"], METHODS[f"{QUERIES}/Aggregate"]
SCAN, LOOKUP = METHODS[f"{KV}/Scan"], METHODS[f"{KV}/GetByIndex"]
ONE_AND_THREE = pytest.mark.parametrize("nodes", ["a", "abc"])


@pytest.fixture(autouse=True)
def small_budgets(monkeypatch):
    """A query of all records is about as many times the largest small one as a sort of 20,000 really is."""
    monkeypatch.setattr(slices, "WORK_PER_SLICE", 512)
    monkeypatch.setattr(large_queries, "SMALL_QUERY_MAX", 3)
    monkeypatch.setattr(large_queries, "SMALL_READ_MIN", 1)


def all_but(number):
    """Filters with different numbers differ, but match the same records."""
    return json.dumps({"n": {"$ne": -1 - number}})


def sort(number=0, prefix=b""):
    criteria = {"prefix": prefix, "allow_scan": True, "filter": all_but(number)}
    return QUERY, queries_pb2.QueryRequest(criteria=criteria, order_by=["-n"], limit=3)


def filtered_count(number=0):
    return LOOKUP, kv_pb2.GetByIndexRequest(
        index="all", filtered={"fields": [{"prefix": b"v"}]}, filter=all_but(number), count_only=True
    )


def filtered_page(number=0):
    wanted = json.dumps({"n": {"$in": [7, 299, -1 - number]}})
    return SCAN, kv_pb2.ScanRequest(filtered={"range": {}}, filter=wanted, limit=24)


def aggregate(number=0):
    return AGGREGATE, queries_pb2.AggregateRequest(criteria={"allow_scan": True, "filter": all_but(number)})


def lookup():
    return LOOKUP, kv_pb2.GetByIndexRequest(index="n", equals=b"7")


class SkewedClock(LoopClock):
    def __init__(self, skew_s):
        self._skew_s = skew_s

    def now(self):
        return super().now() + self._skew_s


def stop_every_large_read(monkeypatch):
    monkeypatch.setattr(large_reads, "LARGE_READS_MAX", 0)
    monkeypatch.setattr(large_reads, "NEVER_STOPPED", 0)


class Shop:
    """Sends requests to the nodes in turn. `slices` counts the work of all of them."""

    def __init__(self, cluster, monkeypatch):
        self.cluster, self.slices = cluster, 0
        self._processor = BusyNode(capacity=1)
        self.dispatchers = [self._dispatcher_of(node.gateway) for node in cluster.nodes.values()]
        self._next_dispatcher = cycle(self.dispatchers)
        monkeypatch.setattr(local_query, "next_slice", self._run_slice)
        monkeypatch.setattr(local_query, "next_idle_slice", self._run_slice)

    def _dispatcher_of(self, gateway):
        handlers = {
            QUERY: gateway.query,
            AGGREGATE: gateway.aggregate,
            SCAN: gateway.scan,
            LOOKUP: gateway.get_by_index,
        }
        clock = gateway.router.clock
        dispatcher = dispatcher_of(handlers, clock=clock)
        dispatcher.admission = Admission(bytes_max=MIB, requests_max=4_096, clock=clock, idle_s=self._processor.idle_s)
        return dispatcher

    async def _run_slice(self):
        self.slices += 1
        await self._processor.compute(SLICE_S)

    async def call(self, method, request, timeout_s=10.0, through=None):
        dispatcher = through or next(self._next_dispatcher)
        try:
            async with asyncio.timeout(timeout_s):
                return await dispatcher.call(method, request, plain_caller(), timeout_s)
        except TimeoutError as error:
            raise error_for("NO_ANSWER", "no answer came in time") from error

    async def seconds_of(self, method, request):
        return (await timed(partial(self.call, method, request))).seconds

    async def at_once(self, queries, timeout_s=10.0):
        return await asyncio.gather(*(timed(partial(self.call, *each, timeout_s)) for each in queries))

    def is_idle(self):
        lanes = [lane for each in self.dispatchers for lane in each.admission.lanes.values()]
        lanes += [each.admission.without_turn for each in self.dispatchers]
        has_bytes = any(each.admission.bytes.used for each in self.dispatchers)
        return not has_bytes and not any(lane.running_cost or lane.waiting for lane in lanes)


@asynccontextmanager
async def shop_of(nodes, monkeypatch, clocks=None):
    async with small_cluster(*nodes, clocks=clocks) as cluster:
        values = {at: json.dumps({"n": at, "note": "x" * 1_500}).encode() for at in range(RECORDS)}
        await cluster.store(
            *(set_request(b"%03d" % at, value, {"all": b"v", "n": b"%d" % at}) for at, value in values.items())
        )
        yield Shop(cluster, monkeypatch)


@ONE_AND_THREE
@pytest.mark.parametrize("query", [sort, filtered_count, filtered_page])
@virtual_time
async def test_small_queries_pass_a_burst_of_large_ones_of_which_some_finish(nodes, query, monkeypatch):
    """Ten could finish one after another. The sorts all differ, the others are alike and known to one gateway."""
    async with shop_of(nodes, monkeypatch) as shop:
        alone_s = await shop.seconds_of(*query())
        queries = [query(number + 1 if query is sort else 0) for number in range(CALLERS)]
        large, lookups, small_sorts = await asyncio.gather(
            shop.at_once(queries, 10 * alone_s),
            open_loop(partial(shop.call, *lookup()), 2 / alone_s, 10 * alone_s),
            open_loop(partial(shop.call, *sort(prefix=b"007")), 1 / alone_s, 10 * alone_s),
        )
        assert reasons(lookups + small_sorts) == {"OK"}
        assert max(each.seconds for each in lookups + small_sorts) <= 2 * alone_s
        assert sum(each.reason == "OK" for each in large) >= 4
        assert shop.is_idle()


@ONE_AND_THREE
@pytest.mark.parametrize("query", [sort, filtered_count, filtered_page])
@virtual_time
async def test_a_burst_of_unknown_large_queries_is_recognized_before_each_has_proved_it(nodes, query, monkeypatch):
    """The proofs would take as long as five to nine of the queries."""
    monkeypatch.setattr(slicing, "WORK_PER_SLICE", slicing.WORK_PER_STEP)  # the least that a slice really takes
    monkeypatch.setattr(large_queries, "SMALL_QUERY_MAX", 15)
    async with shop_of(nodes, monkeypatch) as shop:
        alone_s = await shop.seconds_of(*query())
        large, lookups = await asyncio.gather(
            shop.at_once([query(number + 1) for number in range(CALLERS)], 10 * alone_s),
            open_loop(partial(shop.call, *lookup()), 2 / alone_s, 10 * alone_s),
        )
        assert reasons(lookups) == {"OK"}
        assert max(each.seconds for each in lookups) <= 2 * alone_s
        assert sum(each.reason == "OK" for each in large) >= 4
        assert shop.is_idle()


@virtual_time
async def test_a_small_query_that_was_foreseen_as_large_is_not_remembered(monkeypatch):
    """Or it would queue behind the large ones the next time."""
    monkeypatch.setattr(large_reads, "UNDECIDED_MAX", 0)
    monkeypatch.setattr(Forecast, "exceeds", lambda *_: True)
    async with shop_of("a", monkeypatch) as shop:
        assert (await shop.call(*sort(prefix=b"007"))).records
        assert shop.slices
        assert not shop.cluster.nodes["a"].gateway._known_large_queries
        assert shop.is_idle()


@ONE_AND_THREE
@virtual_time
async def test_large_sorts_keep_finishing_under_a_lasting_overload(nodes, monkeypatch):
    """Each caller allows for six sorts in a row, and asks again at once. Two on each gateway would be too many."""
    async with shop_of(nodes, monkeypatch) as shop:
        alone_s = await shop.seconds_of(*sort())
        begin, end, ended = now() + 7 * alone_s, now() + 16 * alone_s, []

        async def repeat():
            while now() < end:
                ended.append(await timed(partial(shop.call, *sort(), 6 * alone_s)))

        await asyncio.gather(*(repeat() for _ in range(CALLERS)))
        assert goodput(ended, begin, end) >= 1 / 3 / alone_s
        assert shop.is_idle()


@ONE_AND_THREE
@pytest.mark.parametrize(("callers", "prefix"), [(1, b""), (2, b""), (6, b"0"), (16, b"00")])
@virtual_time
async def test_a_few_large_sorts_or_many_of_a_middle_size_repeat_no_work(nodes, callers, prefix, monkeypatch):
    monkeypatch.setattr(large_queries, "SMALL_QUERY_MAX", 1)  # so that ten records are no longer small
    async with shop_of(nodes, monkeypatch) as shop:
        await shop.call(*sort(99, prefix))
        slices_alone, shop.slices = shop.slices, 0
        assert slices_alone > len(nodes)
        assert reasons(await shop.at_once([sort(number, prefix) for number in range(callers)])) == {"OK"}
        assert shop.slices == callers * slices_alone


@pytest.mark.parametrize(("callers", "repeats_work"), [(24, False), (25, True)])
@virtual_time
async def test_a_leader_stops_reads_only_when_more_than_three_quarters_of_its_slots_have_large_ones(
    callers, repeats_work, monkeypatch
):
    """Up to then, even the largest reads lose no work."""
    async with shop_of("a", monkeypatch) as shop:
        await shop.call(*sort(99, b"0"))
        slices_alone, shop.slices = shop.slices, 0
        assert reasons(await shop.at_once([sort(number, b"0") for number in range(callers)], 60.0)) == {"OK"}
        assert (shop.slices > callers * slices_alone) == repeats_work


@pytest.mark.parametrize(("after_s", "repeats_work"), [(4.0, True), (6.0, False)])
@virtual_time
async def test_a_leader_stays_crowded_for_some_seconds(after_s, repeats_work, monkeypatch):
    """Otherwise a lasting flood would fill it again and again with reads that never finish."""
    monkeypatch.setattr(large_reads, "LARGE_READS_MAX", 3)
    async with shop_of("a", monkeypatch) as shop:
        await shop.call(*sort(99, b"0"))
        slices_alone, crowded_at = shop.slices, now()
        await shop.at_once([sort(number, b"0") for number in range(4)])
        await pass_time(crowded_at + after_s - now())
        shop.slices = 0
        assert reasons(await shop.at_once([sort(number, b"0") for number in range(4, 7)])) == {"OK"}
        assert (shop.slices > 3 * slices_alone) == repeats_work


@ONE_AND_THREE
@virtual_time
async def test_a_short_sort_passes_reports_although_it_is_large_too(nodes, monkeypatch):
    """An equal share would take it seven times as long as alone. All of the queries have run before."""
    monkeypatch.setattr(large_queries, "SMALL_QUERY_MAX", 1)
    async with shop_of(nodes, monkeypatch) as shop:
        queries = [*[sort()] * 6, sort(prefix=b"00")]
        await shop.at_once(queries)
        alone_s = await shop.seconds_of(*queries[-1])
        reports = asyncio.ensure_future(shop.at_once(queries[:-1]))
        await pass_time(0.3)
        assert await shop.seconds_of(*queries[-1]) <= 7 * alone_s
        assert not reports.done()
        assert reasons(await reports) == {"OK"}


@virtual_time
async def test_a_burst_on_three_nodes_finishes_nearly_one_after_another(monkeypatch):
    """Ten could finish. Each gateway has its own queue, and the leaders must not spread their time over all three."""
    async with shop_of("abc", monkeypatch) as shop:
        alone_s = await shop.seconds_of(*sort())
        ended = await shop.at_once([sort(number + 1) for number in range(CALLERS)], 10 * alone_s)
        assert sum(each.reason == "OK" for each in ended) >= 9


@virtual_time
async def test_all_leaders_get_the_start_time_from_the_gateways_clock(monkeypatch):
    """The read on the gateway's own node is included."""
    began_at, wait = set(), ReadOrder.wait

    async def record(order, read, pause):
        began_at.add((order, read.began_at))
        await wait(order, read, pause)

    async with shop_of("abc", monkeypatch, {"b": SkewedClock(DAY_S)}) as shop:
        monkeypatch.setattr(ReadOrder, "wait", record)
        expected = now() + DAY_S
        await shop.call(*sort(), through=shop.dispatchers[1])
        assert [seconds for _, seconds in began_at] == [expected] * 3


@pytest.mark.parametrize("skew_s", [0, 0.1, DAY_S])
@virtual_time
async def test_skewed_clocks_change_no_result_and_starve_no_gateway(skew_s, monkeypatch):
    """Each gateway has two callers of long sorts, and one of short sorts, which alone would keep the leaders busy."""
    async with shop_of("abc", monkeypatch, {"b": SkewedClock(skew_s), "c": SkewedClock(2 * skew_s)}) as shop:
        alone_s = await shop.seconds_of(*sort())
        end = now() + 15 * alone_s

        async def slowest_s(dispatcher, prefix, last_key):
            seconds = []
            while (began_at := now()) < end:
                response = await shop.call(*sort(prefix=prefix), timeout_s=60.0, through=dispatcher)
                assert [int(each.key) for each in response.records] == [last_key, last_key - 1, last_key - 2]
                seconds.append(now() - began_at)
            return max(seconds)

        callers = [(b"", RECORDS - 1), (b"", RECORDS - 1), (b"00", 9)]
        slowest = await asyncio.gather(*(slowest_s(each, *caller) for each in shop.dispatchers for caller in callers))
        assert max(slowest) <= 3 * 6 * alone_s + 2 * OVERTAKING_S_MAX


@virtual_time
async def test_suspended_sorts_hold_back_no_other_read(monkeypatch):
    async with shop_of("a", monkeypatch) as shop:
        alone_s = await shop.seconds_of(*sort(99, b"0"))
        abandoned = [asyncio.ensure_future(shop.call(*sort(number))) for number in range(2)]
        await pass_time(20 * SLICE_S)
        await end_tasks(abandoned)
        await pass_time(0.5)
        assert await shop.seconds_of(*sort(98, b"0")) == pytest.approx(alone_s, rel=0.1)


@pytest.mark.parametrize(
    ("nodes", "query"), [("a", sort), *(("abc", each) for each in (sort, filtered_count, filtered_page, aggregate))]
)
@virtual_time
async def test_a_query_that_was_stopped_has_the_same_result(nodes, query, monkeypatch):
    async with shop_of(nodes, monkeypatch) as shop:
        monkeypatch.setattr(local_query, "AGGREGATE_S_MAX", 10.0)  # or the time would decide where its pages end
        expected = await shop.call(*query(1))
        slices_alone, shop.slices = shop.slices, 0
        stop_every_large_read(monkeypatch)
        found = await shop.call(*query(2))
        assert shop.slices > slices_alone
        for each in (found, expected):
            each.ClearField("next_page_token")  # it has a checksum of the filter
        if query is aggregate:  # the leaders' parts come in any order
            found, expected = (sorted(map(str, each.parts)) for each in (found, expected))
        assert found == expected
        assert shop.is_idle()


@virtual_time
async def test_an_attempt_that_may_not_be_stopped_outlives_the_sort_that_it_has_joined(monkeypatch):
    """Its gateway would take the reply of a stopped read for an empty result."""
    async with shop_of("a", monkeypatch) as shop:
        method, request = sort()
        request.sort_id = b"one call"
        monkeypatch.setattr(large_queries, "SMALL_QUERY_MAX", 12)  # so that the second attempt comes before the stop
        stop_every_large_read(monkeypatch)
        first = asyncio.ensure_future(shop.call(method, request))
        await pass_time(3 * SLICE_S)
        await end_tasks([first])
        response = await shop.cluster.nodes["a"].gateway.query(request, shop.cluster.deadline)
        assert [each.key for each in response.records] == [b"299", b"298", b"297"]
        assert shop.is_idle()


@virtual_time
async def test_a_query_that_was_stopped_waits_before_it_reads_until_it_has_shrunk(monkeypatch):
    """A query that was merely large does not wait."""
    async with shop_of("a", monkeypatch) as shop:
        lane = shop.dispatchers[0].admission.lanes["large_lookups"]

        async def must_wait():
            for _ in range(1_000):  # more than the limit of an idle node grows to meanwhile
                lane.occupy(0)
            shop.slices = 0
            call = asyncio.ensure_future(shop.call(*sort()))
            await pass_time(0.05)
            waits_without_work = bool(lane.waiting) and not shop.slices
            for _ in range(1_000):
                lane.release(0)
            await call
            return waits_without_work

        assert [await must_wait(), await must_wait()] == [False, False]
        with monkeypatch.context() as crowded:
            stop_every_large_read(crowded)
            await shop.call(*sort())
        await pass_time(large_reads.CROWDED_S)
        assert await must_wait()
        delete = kv_pb2.DeleteRangeRequest(range={"start": b"001"})
        while token := (await shop.cluster.nodes["a"].gateway.delete_range(delete, now() + 10)).next_page_token:
            delete.page_token = token
        assert [await must_wait(), await must_wait()] == [True, False]


@pytest.mark.parametrize("query", [filtered_count, filtered_page])
@virtual_time
async def test_a_large_partial_result_is_declined_if_no_turn_comes_soon(query, monkeypatch):
    """The client then asks a gateway. After a short wait it gets the partial result."""
    async with shop_of("a", monkeypatch) as shop:
        lane = shop.dispatchers[0].admission.lanes["large_lookups"]
        method, request = query()
        request.stored_format, request.shares = 1, 1
        stop_every_large_read(monkeypatch)
        assert (await shop.call(method, request)).share.partitions

        async def partitions_if_busy_for(seconds):
            for _ in range(1_000):  # more than the limit of an idle node grows to meanwhile
                lane.occupy(0)
            call = asyncio.ensure_future(shop.call(method, request, timeout_s=3.0))
            await pass_time(seconds)
            for _ in range(1_000):
                lane.release(0)
            return (await call).share.partitions

        assert await partitions_if_busy_for(0.2)
        await pass_time(5)
        assert not await partitions_if_busy_for(0.35)
        assert shop.is_idle()


@ONE_AND_THREE
@virtual_time
async def test_the_work_for_a_caller_that_has_gone_stops_within_half_a_second(nodes, monkeypatch):
    monkeypatch.setitem(globals(), "SLICE_S", 0.01)
    async with shop_of(nodes, monkeypatch) as shop:
        call = asyncio.ensure_future(shop.call(*sort()))
        await pass_time(0.1)
        await end_tasks([call])
        await pass_time(0.5)
        slices_so_far = shop.slices
        await pass_time(3)
        assert shop.slices == slices_so_far < 70
        assert shop.is_idle()


@virtual_time
async def test_a_long_sort_with_one_outdated_leader_repeats_no_work(monkeypatch):
    """Node "b" is asked for a group of "c" as well. It must not give up its own groups at the first poll."""
    monkeypatch.setattr(leader_service, "SORT_POLL_S", 10 * SLICE_S)
    async with shop_of("abc", monkeypatch) as shop:
        gateway, cache = shop.cluster.nodes["a"].gateway, shop.cluster.nodes["a"].leader_cache
        expected = await gateway.query(sort()[1], shop.cluster.deadline)
        slices_alone, shop.slices = shop.slices, 0
        moved = group_of_partition(shop.cluster.partitions_of("c")[0])
        cache.follow_redirect(moved, "b", cache.get(moved).term, now())
        assert (await gateway.query(sort()[1], shop.cluster.deadline)).records == expected.records
        assert shop.slices <= slices_alone + 2
