"""The text of /metrics."""

import asyncio
from collections.abc import AsyncIterator

from prometheus_client.parser import text_string_to_metric_families

from ringhold.core.language.slicing import WORK_PER_SLICE
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.histogram import Histogram
from ringhold.node.server.metrics.metric_families import Family, counter, gauge, histogram
from ringhold.node.server.metrics.metrics_page import METRICS_SHARE_MAX, MetricsPage

COST_S = 0.01


class SlowMetrics:
    """Metrics that take time, and the clock on which they take it."""

    def __init__(self) -> None:
        self.created = 0
        self._now = 100.0

    async def collect(self) -> AsyncIterator[Family]:
        self.created += 1
        self._now += COST_S
        yield gauge("created", "How often.", self.created)

    def now(self) -> float:
        return self._now

    async def sleep(self, seconds: float) -> None:
        end = self._now + seconds
        await asyncio.sleep(0)
        self._now = max(self._now, end)


async def test_many_requests_do_not_occupy_the_event_loop() -> None:
    """The text is created for a limited share of the time. All requests that wait get the same new one."""
    metrics = SlowMetrics()
    page, begin = MetricsPage([metrics.collect], metrics), metrics.now()
    assert b"created 1.0" in await page.text()
    assert metrics.now() == begin + COST_S
    texts = await asyncio.gather(*(page.text() for _ in range(50)))
    assert all(b"created 2.0" in text for text in texts)
    for _ in range(20):
        await page.text()
    assert metrics.created == 22
    assert (metrics.created - 1) * COST_S <= METRICS_SHARE_MAX * (metrics.now() - begin) * 1.001


def page_of(*metrics: Family) -> MetricsPage:
    async def collect() -> AsyncIterator[Family]:
        for metric in metrics:
            yield metric

    return MetricsPage([collect], LoopClock())


async def test_the_library_of_prometheus_reads_the_text() -> None:
    """With any name of a node in a label. A bucket includes its bound and the buckets before it."""
    name, times = 'a"b\\n\n%s{ü}', Histogram()
    for seconds in (0.25, 0.5, 64.0):
        times.observe(seconds)
    page = page_of(histogram("h", "H.", {name: times}, ["peer"]), counter("c", "C.", {("x", name): 2}, ["a", "b"]))
    timed, counted = text_string_to_metric_families((await page.text()).decode())
    assert (timed.type, {each.labels["peer"] for each in timed.samples}) == ("histogram", {name})
    values = {each.labels.get("le", each.name): each.value for each in timed.samples}
    assert [values[key] for key in ("0.1", "0.25", "0.5", "10.0", "+Inf", "h_count", "h_sum")] == [
        0,
        1,
        2,
        2,
        3,
        3,
        64.75,
    ]
    assert [each[:3] for each in counted.samples] == [("c_total", {"a": "x", "b": name}, 2)]


async def test_a_long_text_is_made_in_slices() -> None:
    """Other tasks get their turns meanwhile (P8)."""
    page = page_of(gauge("long" * 20, "Many series.", dict.fromkeys(map(str, range(7_000)), 0), ["of"]))
    creating, turns = asyncio.create_task(page.text()), 0
    while not creating.done():
        turns += 1
        await asyncio.sleep(0)
    assert turns >= len(creating.result()) // (2 * WORK_PER_SLICE) >= 8
