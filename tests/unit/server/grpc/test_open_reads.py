"""Which streams end when memory is short."""

import asyncio

import pytest

from ringhold.node.server.grpc import open_reads
from ringhold.node.server.grpc.open_reads import OpenReads


class Stream:
    def __init__(self, caller):
        self.caller = lambda: caller
        self.refused = asyncio.Event()

    def start_receiving(self):
        pass

    def refuse(self, error):
        self.refused.set()


class Process:
    """Its budget is 1,600 bytes, and two streams are spared."""

    def __init__(self):
        self.size = 100
        self.measured = asyncio.Event()
        self.reads = OpenReads(spared_max=2, budget_bytes=1_600, measure=self.measure)

    def measure(self):
        self.measured.set()
        return self.size

    def open(self, callers):
        streams = [Stream(caller) for caller in callers]
        for stream in streams:
            self.reads.begin(stream)
        return streams

    async def change_size(self, size):
        """Returns when the new size was measured."""
        self.size = size
        self.measured.clear()
        await self.measured.wait()


def ended(streams):
    return "".join(stream.caller() for stream in streams if stream.refused.is_set())


@pytest.fixture(autouse=True)
def _short_pause(monkeypatch):
    monkeypatch.setattr(open_reads, "PAUSE_S", 0.05)
    monkeypatch.setattr(open_reads, "reclaim", lambda: None)


async def test_callers_with_few_streams_are_spared():
    """Nothing ends up to three quarters of the budget. Afterwards new streams are refused for a moment."""
    process = Process()
    streams = process.open("aaabac")
    await process.change_size(1_200)
    assert ended(streams) == ""
    process.size = 1_201
    process.reads._check()
    assert ended(streams) == "aaaa"
    assert ended(process.open("d")) == "d"


async def test_a_node_that_stays_large_serves_streams_until_it_grows():
    """The streams were not the cause."""
    process = Process()
    process.size = 1_400
    assert ended(process.open("aaa")) == "a"
    await process.change_size(1_400)
    streams = process.open("bbb")
    await process.change_size(1_500)
    assert ended(streams) == ""
    await process.change_size(1_501)
    assert ended(streams) == "bbb"


async def test_few_streams_cost_no_measurement():
    """An idle node with a watcher does not wake up for it."""
    process = Process()
    process.size = 1_600
    assert ended(process.open("aa")) == ""
    assert not process.measured.is_set()
