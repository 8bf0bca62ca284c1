"""What a read costs is bounded by the stored bytes that it reads, however many large records it names (P12)."""

import pytest
from support.client_core import set_request
from support.memory_engine import MemoryEngine, MemoryView
from support.small_cluster import PARTITIONS, REQUEST_LOST, small_cluster
from support.virtual_time import virtual_time

from ringhold import AnyOf
from ringhold.api.client.operations import index_request
from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.gateway import batches
from ringhold.node.state.reading import pair_counts, queries
from ringhold.ring.topology import group_of_partition

VALUE = bytes(10 * KIB)
LIMITS = Limits(batch_bytes_max=35 * KIB)


@pytest.fixture
def rows_read(monkeypatch):
    """Gets an item for each large row that an engine, or a view of it, returns by its key."""
    read = []

    def count(owner, name):
        original = getattr(owner, name)

        def counted(self, asked):
            found = original(self, asked)
            read.extend(row for row in (found if name == "get_many" else [found]) if row and len(row) >= len(VALUE))
            return found

        monkeypatch.setattr(owner, name, counted)

    for owner, name in ((MemoryEngine, "get"), (MemoryEngine, "get_many"), (MemoryView, "get_many")):
        count(owner, name)
    return read


async def get_all(cluster, keys, consistency=kv_pb2.CONSISTENCY_UNSPECIFIED):
    request = kv_pb2.BatchRequest(operations=[{"get": {"key": key, "consistency": consistency}} for key in keys])
    return (await cluster.nodes["a"].gateway.batch(request, cluster.deadline)).results


@pytest.mark.parametrize("consistency", [kv_pb2.CONSISTENCY_UNSPECIFIED, kv_pb2.CONSISTENCY_STALE])
@pytest.mark.parametrize("leaders", ["a", "b", "abc"])
@virtual_time
async def test_a_batch_stops_reading_when_its_response_is_full(rows_read, leaders, consistency):
    """It returns the records that fit. Each partition reads its share and one more, here or at another node."""
    async with small_cluster(limits=LIMITS) as cluster:
        keys = [cluster.key_in(partition) for node in leaders for partition in cluster.partitions_of(node)]
        for key in keys:
            await cluster.store(set_request(key, VALUE, {}))
        rows_read.clear()
        results = await get_all(cluster, keys * 100, consistency)
        assert [each.get.value for each in results if each.HasField("get")] == [VALUE] * 3
        assert {each.error.reason for each in results} == {"", "ANSWER_TOO_LARGE"}
        assert len(rows_read) <= 3 * batches.READ_OVERCOMMIT + 2 * len(keys)


@virtual_time
async def test_a_partition_can_use_the_room_that_others_leave():
    """Its share of the response is no limit."""
    async with small_cluster(limits=LIMITS) as cluster:
        await cluster.store(set_request(large := cluster.key_at("b", 50), VALUE, {}))
        missing = [cluster.key_in(partition) for partition in range(PARTITIONS)]
        results = await get_all(cluster, [large] * 3 + missing)
        assert [each.error.reason for each in results] == [""] * 3 + ["KEY_NOT_FOUND"] * PARTITIONS


@virtual_time
async def test_partitions_without_a_leader_do_not_hold_up_later_waves(monkeypatch):
    """The reads of the others succeed."""
    monkeypatch.setattr(batches, "READS_PER_WAVE", 1)
    async with small_cluster() as cluster:
        cluster.hang("b", REQUEST_LOST)
        results = await get_all(cluster, [cluster.key_at("b"), cluster.key_at("c")])
        assert [each.error.reason == "KEY_NOT_FOUND" for each in results] == [False, True]


@virtual_time
async def test_a_read_without_a_size_is_refused_early(rows_read):
    """Its sender expects all rows or an error."""
    async with small_cluster() as cluster:
        partition = cluster.partitions_of("b")[0]
        await cluster.store(set_request(key := cluster.key_in(partition), bytes(MIB), {}))
        rows_read.clear()
        with pytest.raises(InvalidRequest, match="the answer so far"):
            await cluster.nodes["a"].router.read(group_of_partition(partition), [key] * 100, cluster.deadline)
        assert len(rows_read) == 3


@virtual_time
async def test_a_page_reads_few_records_beyond_its_size(rows_read):
    """Records of matches are read in small steps."""
    async with small_cluster("a", limits=Limits(page_bytes_max=len(VALUE))) as cluster:
        await cluster.store(*(set_request(str(n), VALUE, {"n": n}) for n in range(40)))
        rows_read.clear()
        request = kv_pb2.GetByIndexRequest(index="n", range={}, with_records=True)
        assert len((await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)).matches) == 1
        assert len(rows_read) == queries.ROWS_PER_READ


@pytest.mark.long
@pytest.mark.parametrize("options", [{"limit": 5}, {"limit": 5, "descending": True}, {"count_only": True}])
@virtual_time
async def test_a_page_ends_when_it_has_tested_too_many_bytes(rows_read, monkeypatch, options):
    """The pages together still have each match once."""
    for module in (pair_counts, queries):
        monkeypatch.setattr(module, "TESTED_BYTES_PER_PAGE_MAX", len(VALUE))
    async with small_cluster("a", "b") as cluster:
        await cluster.store(*(set_request(str(n), VALUE, {"n": n, "rest": n % 100}) for n in range(250)))
        request, found = index_request("n", None, None, None, None, {"rest": 7}), []
        request.MergeFrom(kv_pb2.GetByIndexRequest(**options))
        while True:
            rows_read.clear()
            page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
            found += [None] * page.count if request.count_only else [int(match.key) for match in page.matches]
            assert len(rows_read) < 125
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
        assert found == ([None] * 3 if request.count_only else sorted([7, 107, 207], reverse=request.descending))


@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_the_ranges_of_a_page_share_the_tested_bytes(rows_read, monkeypatch, descending):
    """Each range alone stays below the limit."""
    monkeypatch.setattr(queries, "TESTED_BYTES_PER_PAGE_MAX", 3 * len(VALUE))
    async with small_cluster("a") as cluster:
        await cluster.store(*(set_request(str(n), VALUE, {"n": n, "rest": n % 4}) for n in range(20)))
        request, found = index_request("n", AnyOf(*range(20)), None, None, None, {"rest": 3}), []
        request.descending = descending
        while True:
            rows_read.clear()
            page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
            found += [int(match.key) for match in page.matches]
            assert len(rows_read) <= 3
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
        assert found == sorted(range(3, 20, 4), reverse=descending)


@pytest.mark.long
@virtual_time
async def test_the_first_round_of_a_page_keeps_to_the_tested_bytes(rows_read, monkeypatch):
    """A large page reads many entries of each partition at once. The next pages have the rest."""
    monkeypatch.setattr(queries, "TESTED_BYTES_PER_PAGE_MAX", len(VALUE))
    async with small_cluster("a") as cluster:
        keys = {b"%03d" % number for number in range(40 * PARTITIONS)}
        for key in keys:
            await cluster.store(set_request(key, VALUE, {"all": "x"}))
        rows_read.clear()
        request = kv_pb2.GetByIndexRequest(
            index="all", prefix=b"", limit=1_000, where=[{"index": "all", "prefix": b""}]
        )
        page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
        assert len(rows_read) <= queries.ROWS_PER_READ + PARTITIONS
        found = [match.key for match in page.matches]
        while page.next_page_token:
            request.page_token = page.next_page_token
            page = await cluster.nodes["a"].gateway.get_by_index(request, cluster.deadline)
            found += [match.key for match in page.matches]
        assert found == sorted(keys)
