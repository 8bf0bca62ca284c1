"""Queries keep being answered under overload (P13), and the window that sees to it holds up nothing else."""

import asyncio
import itertools
import json
import os
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from math import inf
from types import SimpleNamespace

import pytest
from support.busy_node import BusyNode, goodput, now, open_loop, reasons, timed
from support.client_core import ENDPOINTS, PARTITIONS, core_with_topology, error, key_led_by, topology
from support.polling import wait_for_progress
from support.virtual_time import pass_time, virtual_time

from ringhold import Client, RingholdError, Set, Touch
from ringhold.api.client._async.flow import run_in_flow
from ringhold.api.client._blocking import connections
from ringhold.api.client._blocking import flow as blocking
from ringhold.api.client._core import calls, retry_budget, window
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.window import ClientWindows
from ringhold.api.client.operations import index_request
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2

CAPACITY = 100
REFUSAL_S = 0.2 / CAPACITY


def page_of(core, timeout_s=None):
    return core.page(Pages(query=index_request("n", None, None, None, None), page_size=20), timeout_s)


def busy_nodes(**options):
    return {address: BusyNode(CAPACITY, "queries", **options) for address in ENDPOINTS}


class Querier:
    """The core and the window of a client. Each page needs the work of both nodes."""

    def __init__(self, nodes):
        self.nodes, self.core, self.traffic = nodes, core_with_topology(), ClientWindows(now)
        self.core._context.partial_results_offer.is_made = True

    async def query(self):
        await run_in_flow(self.traffic, page_of(self.core), self._run)

    async def _run(self, call):
        effect = call.start(now())
        while not isinstance(effect, calls.Finish):
            match effect:
                case calls.Fail(failure):
                    raise failure
                case calls.SendAll(sends):
                    event = calls.AllEnded(await asyncio.gather(*map(self._send, sends)))
                case calls.Sleep(seconds):
                    await pass_time(seconds)
                    event = calls.SleepEnded()
                case _:
                    event = await self._send(effect)
            effect = call.handle(event, now())

    async def _send(self, send):
        if isinstance(send.request, cluster_pb2.TopologyRequest):
            return calls.ResponseReceived(topology())
        try:
            for address in [send.address] if send.request.shares else ENDPOINTS:
                await self.nodes[address].serve(timeout_s=send.timeout_s)
        except RingholdError as failure:
            await self.nodes[address].compute(REFUSAL_S)
            return calls.AttemptFailed(failure)
        share = {"partitions": range(ENDPOINTS.index(send.address), PARTITIONS, 2), "page_bytes_max": 1}
        return calls.ResponseReceived(kv_pb2.GetByIndexResponse(share=share, stored={"format": 1}, offers_shares=True))


async def check_overload(clients, factor):
    nodes = busy_nodes()
    turns = itertools.cycle([Querier(nodes) for _ in range(clients)])
    ended = await open_loop(lambda: next(turns).query(), factor * CAPACITY, 9)
    assert goodput(ended, 0, 9) >= 0.85 * CAPACITY
    assert min(goodput(ended, at, at + 1) for at in range(9)) >= 0.5 * CAPACITY
    assert reasons(ended) == {"OK", "OVERLOADED"}
    refusals_s = [each.seconds for each in ended if each.started_at > 6 and each.reason != "OK"]
    assert refusals_s.count(0) >= 0.95 * len(refusals_s)
    assert now() < 9 + 2.5
    assert reasons(await asyncio.gather(*(timed(next(turns).query) for _ in range(3 * CAPACITY)))) == {"OK"}


@pytest.mark.long
@pytest.mark.ci_variants("1-3")
@pytest.mark.parametrize(("clients", "factor"), [(1, 3), (32, 3), (1, 10)])
@virtual_time
async def test_queries_are_answered_in_each_second_of_an_overload(clients, factor):
    """The excess is refused at once, and afterwards a burst is waited out again."""
    await check_overload(clients, factor)


@pytest.mark.exhaustive
@virtual_time
async def test_the_check_fails_without_the_window(monkeypatch):
    """Then the nodes work on shares of pages that are never completed."""
    monkeypatch.setitem(window.LIMITS_BY_LANE, "queries", (10**6, 10**6))
    with pytest.raises(AssertionError):
        await check_overload(1, 3)


@pytest.mark.long
@pytest.mark.ci_variants("0")
@pytest.mark.parametrize("distance_s", [0, 0.3])
@virtual_time
async def test_a_fixed_number_of_callers_is_served_at_the_capacity(distance_s):
    """They begin one after the other, as a growing load would. Distance is not taken for load."""
    client, ended = Querier(busy_nodes(commit_s=distance_s)), []

    async def repeat():
        while now() < 7:
            ended.append(await timed(client.query))
            assert ended[-1].reason == "OK"

    await open_loop(repeat, 100, 3)
    assert goodput(ended, 4, 7) >= 0.85 * CAPACITY


@pytest.mark.long
@virtual_time
async def test_a_burst_may_take_most_of_the_timeout():
    """Also if a node refuses something meanwhile."""
    client = Querier(busy_nodes())
    burst = asyncio.gather(*(timed(client.query) for _ in range(7 * CAPACITY)))
    await pass_time(4.5)
    client.traffic.window("queries", page_of(client.core).window_key).record_refusal(now())
    assert reasons(await burst) == {"OK"}


@pytest.mark.exhaustive
@virtual_time
async def test_callers_that_repeat_refused_calls_dont_keep_the_window_refusing():
    """The overload is over after four seconds."""
    client, ended = Querier(busy_nodes()), []

    async def repeat():
        while now() < 16:
            ended.append(await timed(client.query))
            await pass_time(0.1)

    await asyncio.gather(open_loop(client.query, 3 * CAPACITY, 4), *(repeat() for _ in range(2 * CAPACITY)))
    assert "OVERLOADED" in reasons(ended)
    assert reasons([each for each in ended if each.started_at > 14]) == {"OK"}


@virtual_time
async def test_a_node_that_refuses_holds_up_no_write_for_another():
    """For example while its engine compacts."""
    core, traffic = core_with_topology(), ClientWindows(now)

    async def run(call):
        effect = call.start(now())
        while isinstance(effect, calls.SendRequest) and effect.address == "a:1":
            effect = call.handle(calls.AttemptFailed(error("OVERLOADED")), now())
            while isinstance(effect, calls.Sleep):
                await pass_time(effect.seconds)
                effect = call.handle(calls.SleepEnded(), now())

    def write(leader):
        return timed(partial(run_in_flow, traffic, core.mutate(Set(key_led_by(leader), "v")), run))

    refused = asyncio.gather(*(write("a:1") for _ in range(20)))
    await pass_time(1)
    other = await write("b:1")
    await refused
    assert (other.reason, other.seconds) == ("OK", 0)


@virtual_time
async def test_a_page_does_not_wait_behind_counts():
    """A node runs them in slices, so it would answer the page at once."""
    core, traffic = core_with_topology(), ClientWindows(now)
    counts = [page_of(core) for _ in range(20)]
    for call in counts:
        call._query.count_only = True
    runs = [partial(run_in_flow, traffic, call, lambda _: pass_time(0.4)) for call in (*counts, page_of(core))]
    *_, page = await asyncio.gather(*map(timed, runs))
    assert page.seconds == pytest.approx(0.4)


def test_a_lookup_does_not_wait_with_the_sorts_and_counts_of_its_leader():
    core = core_with_topology()
    requests = [{}, {"order_by": ["-total"]}, {"count_only": True}]
    tagged = [queries_pb2.QueryRequest(criteria={"hash_tag": b"ann"}, **each) for each in requests]
    lookup, sort, count = (core.query(each, 10.0, lambda page: page) for each in tagged)
    assert lookup.lane == sort.lane == "lookups"
    assert lookup.window_key != sort.window_key == count.window_key


def test_no_count_shares_a_window_with_a_page_whatever_their_fields():
    core = core_with_topology()

    def windows(**options):
        filters = [json.dumps({f"field{number}": 1}) for number in range(200)]
        requests = [queries_pb2.QueryRequest(criteria={"filter": each}, **options) for each in filters]
        return {core.query(each, 10.0, lambda page: page).window_key for each in requests}

    assert not windows(count_only=True) & windows()


def sort_of(core, wanted):
    request = queries_pb2.QueryRequest(criteria={"filter": json.dumps(wanted)}, order_by=["-total"], limit=5)
    return core.query(request, 10.0, lambda page: page)


@virtual_time
async def test_a_small_sort_does_not_wait_behind_the_large_ones_of_its_client():
    """Those differ only in their values, so they share a window."""
    core, traffic = core_with_topology(), ClientWindows(now)
    sorts = [sort_of(core, {"state": f"s{number}", "total": {"$in": [*range(number)]}}) for number in range(20)]
    sorts.append(sort_of(core, {"customer": 7}))
    runs = [partial(run_in_flow, traffic, call, lambda _: pass_time(0.4)) for call in sorts]
    *large, small = await asyncio.gather(*map(timed, runs))
    assert small.seconds == pytest.approx(0.4)
    assert sum(each.seconds == pytest.approx(0.4) for each in large) == window.LIMITS_BY_LANE["queries"][1]


def test_the_refusal_of_a_large_query_holds_back_only_those_of_its_form(monkeypatch):
    """A login is sent, although the retry budget is exhausted."""
    monkeypatch.setattr(retry_budget.RetryBudget, "is_exhausted", lambda *_: True)
    core, traffic = core_with_topology(), ClientWindows(lambda: 0.0)

    def started(wanted):
        call = sort_of(core, wanted)
        call.enter(traffic.window(call.lane, call.window_key))
        return call, call.start(0.0)

    for _ in range(20):  # until both nodes have refused one
        call, effect = started({"state": "open"})
        if isinstance(effect, calls.SendRequest):
            call.handle(calls.AttemptFailed(error("OVERLOADED", retry_after_ms="150")), 0.0)
    assert "was not sent" in started({"state": "paid"})[1].error.message
    assert isinstance(started({"email": "ann@example.com"})[1], calls.SendRequest)


@virtual_time
async def test_a_call_does_not_wait_if_it_needs_its_whole_timeout():
    """The nodes are distant."""
    core, traffic = core_with_topology(), ClientWindows(now)
    await run_in_flow(traffic, page_of(core), lambda _: pass_time(0.1))
    pages = [page_of(core, 0.25) for _ in range(20)]
    await asyncio.gather(*(run_in_flow(traffic, call, lambda _: pass_time(0.1)) for call in pages))
    assert {call.timeout_s for call in pages} == {0.25}


@pytest.mark.long
@pytest.mark.parametrize("election_s", [0.8, 2.5, 5])
@virtual_time
async def test_a_failover_fails_no_query(election_s):
    """The queue grows as under overload (P6)."""
    client = Querier(busy_nodes())
    load = asyncio.ensure_future(open_loop(client.query, CAPACITY / 2, 9))
    await pass_time(1)
    client.nodes["a:1"].has_leader.clear()
    await pass_time(election_s)
    client.nodes["a:1"].has_leader.set()
    assert reasons(await load) == {"OK"}


@virtual_time
async def test_calls_that_hang_delay_another_only_briefly():
    """Even if nobody has a timeout."""
    core, traffic, never = core_with_topology(), ClientWindows(now), asyncio.Event()
    hanging = asyncio.gather(*(run_in_flow(traffic, page_of(core, inf), lambda _: never.wait()) for _ in range(50)))
    await pass_time(0.01)
    await run_in_flow(traffic, page_of(core, inf), lambda _: asyncio.sleep(0))
    assert 0.1 < now() < 3
    never.set()
    await hanging


@virtual_time
async def test_the_wait_counts_for_the_timeout_and_leaves_half_of_it():
    """The last call finds the window full throughout."""
    core, traffic = core_with_topology(), ClientWindows(now)
    pages = [page_of(core, 0.2) for _ in range(5)]
    await asyncio.gather(*(run_in_flow(traffic, call, lambda _: pass_time(0.2)) for call in pages))
    assert [call.timeout_s for call in pages] == pytest.approx([0.2] * 4 + [0.1], abs=0.002)


@virtual_time
async def test_calls_that_have_lost_their_patience_dont_flood_nodes_that_refuse():
    """They would only make the running ones miss their deadlines."""
    core, traffic = core_with_topology(), ClientWindows(now)
    traffic.window("queries", page_of(core).window_key).record_refusal(now())
    runs = [partial(run_in_flow, traffic, page_of(core, 1), lambda _: pass_time(0.9)) for _ in range(3)]
    assert [each.reason for each in await asyncio.gather(*map(timed, runs))] == ["OK", "OVERLOADED", "OVERLOADED"]


@pytest.mark.long
@virtual_time
async def test_a_long_queue_does_not_flood_nodes_that_the_window_has_kept_from_refusing():
    """The burst needs twice its timeout."""
    client = Querier(busy_nodes())
    ended = await asyncio.gather(*(timed(client.query) for _ in range(20 * CAPACITY)))
    assert min(goodput(ended, at, at + 1) for at in range(8)) >= 0.5 * CAPACITY
    assert reasons(ended) == {"OK", "OVERLOADED"}


@virtual_time
async def test_a_starved_client_does_not_open_its_window():
    """Its clock runs three times as fast as its timers, so each of these is late."""
    core, traffic, never = core_with_topology(), ClientWindows(lambda: 3 * now()), asyncio.Event()
    hanging = asyncio.gather(*(run_in_flow(traffic, page_of(core, inf), lambda _: never.wait()) for _ in range(50)))
    await pass_time(3)
    assert len(traffic.window("queries", page_of(core).window_key).running) == 4
    never.set()
    await hanging


def test_refused_threads_leave_one_by_one_but_by_their_deadlines(monkeypatch):
    """A thread that has no time left passes the one whose turn it is."""
    traffic, turns = ClientWindows(now), []
    monkeypatch.setattr(connections, "time", SimpleNamespace(sleep=lambda _: turns.append(traffic.refusing.locked())))
    connections.pause_before_refusal(traffic, inf)
    assert turns == [True]
    assert traffic.refusing.acquire(blocking=False)
    connections.pause_before_refusal(traffic, -1)
    assert traffic.refusing.locked()


@virtual_time
async def test_a_cancelled_call_gives_back_its_place():
    """Whether it waits, has just been woken, or runs."""
    client, rng = Querier(busy_nodes()), random.Random(1)
    tasks = [asyncio.ensure_future(client.query()) for _ in range(200)]
    for task in rng.sample(tasks, 150):
        await pass_time(rng.choice([0, 0, 0.01]))
        task.cancel()
    await asyncio.wait(tasks)
    assert all(task.cancelled() or task.exception() is None for task in tasks)
    queries = client.traffic.window("queries", page_of(client.core).window_key)
    assert (len(queries.running), len(queries.waiting)) == (0, 0)


def test_retries_after_a_timeout_use_up_the_budget():
    """Then they pause, and don't fail."""
    core, saved = core_with_topology(), int(retry_budget.RETRIES_SAVED_MAX)
    gets = [core.get(b"k", None) for _ in range(saved + 3)]
    for call in gets:
        call.start(0)
    effects = [type(call.handle(calls.AttemptFailed(error("NO_ANSWER")), 1)) for call in gets]
    assert effects == [calls.SendRequest] * saved + [calls.Sleep] * 3
    assert isinstance(gets[-1].handle(calls.SleepEnded(), 1), calls.Sleep)
    assert isinstance(gets[-1].handle(calls.SleepEnded(), 2), calls.SendRequest)


def test_reads_and_renewals_pass_no_window():
    """A lock is renewed with a Touch."""
    core = core_with_topology()
    made = core.mutate(Set("k", "v")), core.mutate(Touch("k", 1)), core.get("k", None)
    assert [call.lane for call in made] == ["writes", "", ""]


@pytest.fixture
def write(monkeypatch):
    """Runs a function as a write in a window with one place. Its clock stands still, so no wait ends by itself."""
    monkeypatch.setitem(window.LIMITS_BY_LANE, "writes", (1, 1))
    core, traffic = core_with_topology(), ClientWindows(lambda: 0.0)

    def run(work):
        return blocking.run_in_flow(traffic, core.mutate(Set("k", "v")), lambda _: work())

    run.window = traffic.window("writes", core.mutate(Set("k", "v")).window_key)
    return run


def test_a_signal_handler_does_not_wait_for_the_call_that_it_has_interrupted(write):
    """That call has the only place."""
    results = []
    before = signal.signal(signal.SIGTERM, lambda *_: results.append(write(lambda: "written")))
    try:
        write(partial(signal.raise_signal, signal.SIGTERM))
    finally:
        signal.signal(signal.SIGTERM, before)
    assert results == ["written"]


def test_threads_wait_for_their_places(write):
    """All are woken, and no place is left taken."""
    with ThreadPoolExecutor(40) as threads:

        def hold():
            others = threads.map(write, [partial(int, number) for number in range(400)])
            wait_for_progress(lambda: len(write.window.waiting) == 40, "all threads wait", 60)
            return others

        assert list(write(hold)) == list(range(400))
    assert (len(write.window.running), len(write.window.waiting)) == (0, 0)


def test_a_forked_process_has_windows_of_its_own():
    """The calls of its parent's threads would never leave them."""
    with Client("localhost:1") as client:
        connections = client._sender.connections
        connections.traffic.window("writes", "").try_begin(window.Place(1), 0)
        connections._pid = parent = os.getppid()
        connections._locks_by_pid[parent] = threading.RLock()
        assert not connections.traffic.window("writes", "").running
