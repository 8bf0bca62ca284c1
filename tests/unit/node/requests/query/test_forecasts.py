"""A leader foresees large reads within their first slices, and rarely takes a small one for large.

Each query runs to its end, so the slices that it has really taken are the truth.
"""

import json
import random
from typing import NamedTuple

import pytest
from support.client_core import set_request
from support.memory_engine import MemoryView
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.node.requests.query.leader import large_reads
from ringhold.node.requests.query.leader.forecasts import Forecast

pytestmark = pytest.mark.long

RECORDS = 3_000
SMALL_SLICES = 12


class Read(NamedTuple):
    slices: int
    foreseen_at: int | None


@pytest.fixture
def reads(monkeypatch):
    """Collects the reads that have ended, each of which has asked for a forecast at every pause."""
    ended, foreseen_at = [], {}
    end = large_reads.MeteredRead.end

    def ask(read):
        view, groups, spec = read._read
        read._forecast = read._forecast or Forecast(view=view, groups=groups, spec=spec)
        if read._forecast.exceeds(SMALL_SLICES):
            foreseen_at.setdefault(read, read.slices)
        return False

    def record(read):
        ended.append(Read(read.slices, foreseen_at.pop(read, None)))
        end(read)

    monkeypatch.setattr(large_reads.MeteredRead, "_is_foreseen_as_large", ask)
    monkeypatch.setattr(large_reads.MeteredRead, "end", record)
    return ended


async def store_records(cluster, dice):
    """Each has a `draw` from 0 to 999. Its key and its value in the index `n` begin with its number."""
    records = [(b"%04d" % n, {"n": n, "draw": dice.randrange(1_000), "note": "x" * 600}) for n in range(RECORDS)]
    sets = [set_request(key, json.dumps(record).encode(), {"n": key}) for key, record in records]
    for start in range(0, RECORDS, 1_000):
        await cluster.store(*sets[start : start + 1_000])


def random_query(gateway, dice):
    """A query of a random kind, for a random number of adjacent records, of which a random share matches."""
    size = round(RECORDS ** dice.uniform(0.4, 1))
    first, width = dice.randint(0, RECORDS - size), round(1_000 ** dice.random())
    lowest = dice.randint(0, 1_000 - width)
    wanted = json.dumps({"draw": {"$gte": lowest, "$lt": lowest + width}})
    keys = {"start": b"%04d" % first, "end": b"%04d" % (first + size)}
    criteria = {"prefix": keys["start"][: dice.choice((0, 0, 1, 2))], "allow_scan": True, "filter": wanted}
    by_index = {"index": "n", "range": keys, "filter": wanted}
    method, request = dice.choice(
        [
            (gateway.scan, kv_pb2.ScanRequest(range=keys, filter=wanted, limit=20)),
            (gateway.scan, kv_pb2.ScanRequest(range=keys, limit=100)),
            (gateway.get_by_index, kv_pb2.GetByIndexRequest(**by_index, limit=20)),
            (gateway.get_by_index, kv_pb2.GetByIndexRequest(**by_index, count_only=True)),
            (gateway.query, queries_pb2.QueryRequest(criteria=criteria, order_by=["-n"], limit=3)),
        ]
    )
    return method, request


@virtual_time
async def test_forecasts_of_generated_queries_agree_with_their_work(reads):
    """Between half and four times the limit, either answer is acceptable."""
    dice = random.Random(1)
    async with small_cluster("a") as cluster:
        await store_records(cluster, dice)
        for _ in range(200):
            method, request = random_query(cluster.nodes["a"].gateway, dice)
            await method(request, cluster.deadline)

    small = [each for each in reads if 0 < each.slices <= SMALL_SLICES / 2]
    large = [each for each in reads if each.slices >= 4 * SMALL_SLICES]
    assert min(len(small), len(large)) >= 20
    assert [each for each in small if each.foreseen_at] == []
    assert [each for each in large if not each.foreseen_at or each.foreseen_at > SMALL_SLICES / 2] == []


@virtual_time
async def test_a_sample_of_large_records_is_limited_by_their_size(reads, monkeypatch):
    """It can't pause, and both engines read the value of each key that they scan."""
    scan, scan_keys, sizes = MemoryView.scan, MemoryView.scan_keys, []

    def measured_scan(view, *bounds, **limits):
        rows = scan(view, *bounds, **limits)
        sizes.append(sum(len(stored) for _, stored in rows))
        return rows

    def measured_scan_keys(view, ranges, **limits):
        found = scan_keys(view, ranges, **limits)
        sizes.extend(sum(map(len, view.get_many(keys))) for keys in found)
        return found

    async with small_cluster("a") as cluster:
        value = json.dumps({"n": 1, "note": "x" * 100 * KIB}).encode()
        for number in range(50):
            await cluster.store(set_request(b"{ann}%02d" % number, value, {}))
        monkeypatch.setattr(MemoryView, "scan", measured_scan)
        monkeypatch.setattr(MemoryView, "scan_keys", measured_scan_keys)
        sort = queries_pb2.QueryRequest(criteria={"prefix": b"{ann}", "allow_scan": True}, order_by=["n"], limit=1)
        await cluster.nodes["a"].gateway.query(sort, cluster.deadline)

    assert max(sizes) < 2 * MIB
    assert [each.foreseen_at for each in reads] == [1]


@virtual_time
async def test_a_small_page_is_not_foreseen_as_large_because_its_first_records_miss_by_chance(reads):
    """Beside a flood of large queries, it would wait among them, and could be refused like them."""
    dice = random.Random(1)
    async with small_cluster("a") as cluster:
        await store_records(cluster, dice)
        for _ in range(200):
            lowest = dice.randint(0, 900)
            wanted = json.dumps({"draw": {"$gte": lowest, "$lt": lowest + 100}})
            keys = {"start": b"%04d" % dice.randrange(RECORDS // 3)}
            request = kv_pb2.GetByIndexRequest(index="n", range=keys, filter=wanted, limit=20)
            await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)

    small = [each for each in reads if each.slices <= 2 * SMALL_SLICES / 3]
    assert len(small) >= 100
    assert [each for each in small if each.foreseen_at] == []
