"""Scans and counts: which records their pages contain, where pages end, and which tokens are accepted (P4, P5)."""

from collections import Counter
from collections.abc import Sequence

import pytest
from support.small_cluster import REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import Incomplete, InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import Respond
from ringhold.ring.hashing import partition_of

ALL = kv_pb2.Range()
KEYS = [
    b"a",
    b"a\x00",
    b"a\xff",
    b"a\xff\xff",
    b"b",
    *(b"k:%03d" % number for number in range(60)),
    b"\xff",
    b"\xff\xff",
]


async def fill(cluster: SmallCluster, keys: Sequence[bytes] = KEYS) -> None:
    """Store a record under each key, with an index entry, which no scan may return."""
    entry = kv_pb2.IndexEntry(name="i", value=b"k:x")
    sets = [kv_pb2.SetRequest(key=key, value=b"v" * 10, indexes=[entry]) for key in keys]
    request = kv_pb2.BatchRequest(operations=[kv_pb2.Operation(set=each) for each in sets])
    response = await cluster.nodes["a"].gateway.batch(request, cluster.deadline)
    assert not any(result.HasField("error") for result in response.results)
    cluster.requests.clear()


async def pages(cluster: SmallCluster, **fields: object) -> list[kv_pb2.ScanResponse]:
    """All pages of a scan, each through another gateway."""
    request = kv_pb2.ScanRequest(**fields)  # type: ignore[arg-type]
    found: list[kv_pb2.ScanResponse] = []
    nodes = list(cluster.nodes.values())
    while not found or found[-1].next_page_token:
        request.page_token = found[-1].next_page_token if found else b""
        found.append(await nodes[len(found) % len(nodes)].gateway.scan(request, cluster.deadline))
    return found


def keys_in(found: list[kv_pb2.ScanResponse]) -> list[bytes]:
    return [record.key for page in found for record in page.records]


@pytest.mark.long
@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_pages_contain_every_selected_record_once_in_order(descending: bool) -> None:
    """For a prefix and a range, also with bytes that sort last, whatever partition a key is in."""
    async with small_cluster() as cluster:
        await fill(cluster)
        selections: list[tuple[dict[str, object], list[bytes]]] = [
            ({"range": ALL}, sorted(KEYS)),
            ({"prefix": b""}, sorted(KEYS)),
            ({"prefix": b"k:"}, [key for key in KEYS if key.startswith(b"k:")]),
            ({"prefix": b"a\xff"}, [b"a\xff", b"a\xff\xff"]),
            ({"prefix": b"\xff"}, [b"\xff", b"\xff\xff"]),
            ({"prefix": b"none"}, []),
            ({"range": kv_pb2.Range(start=b"a\x00", end=b"b")}, [b"a\x00", b"a\xff", b"a\xff\xff"]),
            ({"range": kv_pb2.Range(start=b"k:058")}, [b"k:058", b"k:059", b"\xff", b"\xff\xff"]),
            ({"range": kv_pb2.Range(end=b"a\x00")}, [b"a"]),
            ({"range": kv_pb2.Range(start=b"b", end=b"b")}, []),
            ({"range": kv_pb2.Range(end=b"")}, []),
        ]
        for selection, expected in selections:
            found = await pages(cluster, **selection, descending=descending, limit=7)
            assert keys_in(found) == (expected[::-1] if descending else expected), selection
            counted = await pages(cluster, **selection, count_only=True)
            assert sum(page.count for page in counted) == len(expected), selection


@virtual_time
async def test_records_are_complete_unless_only_keys_are_requested() -> None:
    """A record has its value, versions and index entries."""
    async with small_cluster() as cluster:
        await fill(cluster)
        (page,) = await pages(cluster, prefix=b"a\x00")
        (record,) = page.records
        assert (record.key, record.value, record.version, record.create_version) == (b"a\x00", b"v" * 10, 1, 1)
        assert record.indexes == [kv_pb2.IndexEntry(name="i", value=b"k:x")]
        (page,) = await pages(cluster, prefix=b"a\x00", keys_only=True)
        assert list(page.records) == [kv_pb2.Record(key=b"a\x00")]
        assert page.topology_epoch == cluster.topology.epoch


@pytest.mark.long
@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_size_of_a_page_is_limited(descending: bool) -> None:
    """A page ends before the record that would exceed the limit in bytes, but has at least one."""
    for bytes_max, records_max in ((1, 1), (500, 15)):
        async with small_cluster(limits=Limits(page_bytes_max=bytes_max)) as cluster:
            await fill(cluster)
            found = await pages(cluster, range=ALL, descending=descending)
            assert keys_in(found) == sorted(KEYS, reverse=descending)
            assert all(0 < len(page.records) <= records_max for page in found)


@virtual_time
async def test_count_needs_one_request_per_node_and_no_keys() -> None:
    """The nodes count their partitions at the same time."""
    async with small_cluster() as cluster:
        await fill(cluster)
        (page,) = await pages(cluster, range=ALL, count_only=True)
        assert (page.count, len(page.records)) == (len(KEYS), 0)
        assert Counter(target for _, target, _ in cluster.requests) == {"b": 1, "c": 1}


@pytest.mark.parametrize("counted_max", [1, 2, 9, 30])
@virtual_time
async def test_work_of_a_counted_page_is_limited(counted_max: int) -> None:
    """The next page continues in the same partition if necessary."""
    async with small_cluster(limits=Limits(page_counted_max=counted_max)) as cluster:
        await fill(cluster)
        found = await pages(cluster, range=ALL, count_only=True)
        assert sum(page.count for page in found) == len(KEYS)
        assert len(found) >= len(KEYS) / counted_max / 3
        found = await pages(cluster, prefix=b"k:", count_only=True)
        assert sum(page.count for page in found) == 60


@virtual_time
async def test_tokens_of_other_scans_are_refused() -> None:
    """A token is valid for the same keys and order, and not for an index query or a count."""
    async with small_cluster(limits=Limits(page_counted_max=2)) as cluster:
        await fill(cluster)
        gateway = cluster.nodes["a"].gateway
        scan = kv_pb2.ScanRequest(prefix=b"k:", limit=3)
        count = kv_pb2.ScanRequest(prefix=b"k:", count_only=True)
        query = kv_pb2.GetByIndexRequest(index="i", prefix=b"k:", limit=3)
        of_scan = (await gateway.scan(scan, cluster.deadline)).next_page_token
        of_count = (await gateway.scan(count, cluster.deadline)).next_page_token
        of_query = (await gateway.get_by_index(query, cluster.deadline)).next_page_token
        assert of_scan
        assert of_count
        assert of_query
        for fields, tokens in (
            ({"prefix": b"k:"}, (of_count, of_query, of_scan[:-1])),
            ({"prefix": b"k:", "descending": True}, (of_scan,)),
            ({"prefix": b"k"}, (of_scan,)),
            ({"range": kv_pb2.Range(start=b"k:", end=b"k;")}, (of_scan,)),
            ({"prefix": b"k:", "count_only": True}, (of_scan, of_query)),
            ({"prefix": b"k", "count_only": True}, (of_count,)),
        ):
            for token in tokens:
                with pytest.raises(InvalidRequest) as caught:
                    await gateway.scan(kv_pb2.ScanRequest(**fields, page_token=token), cluster.deadline)
                assert caught.value.reason == "BAD_PAGE_TOKEN"
        query.page_token = of_scan
        with pytest.raises(InvalidRequest, match="another query"):
            await gateway.get_by_index(query, cluster.deadline)


@pytest.mark.parametrize("count_only", [False, True])
@virtual_time
async def test_invalid_scans_are_refused(count_only: bool) -> None:
    """P9: before any node is queried."""
    async with small_cluster() as cluster:
        gateway = cluster.nodes["a"].gateway
        for fields, reason in (
            ({}, "QUERY_INVALID"),
            ({"range": kv_pb2.Range(start=b"b", end=b"a")}, "QUERY_INVALID"),
            ({"range": kv_pb2.Range(start=b"a", end=b"")}, "QUERY_INVALID"),
            ({"prefix": b"k" * 4097}, "KEY_TOO_LARGE"),
            ({"range": kv_pb2.Range(start=b"k" * 4097)}, "KEY_TOO_LARGE"),
            ({"prefix": b"k", "page_token": b"x"}, "BAD_PAGE_TOKEN"),
        ):
            request = kv_pb2.ScanRequest(**fields, count_only=count_only)
            with pytest.raises(InvalidRequest) as caught:
                await gateway.scan(request, cluster.deadline)
            assert caught.value.reason == reason, fields
        with pytest.raises(InvalidRequest, match="at most 1000 items"):
            await pages(cluster, range=ALL, limit=1001)
        assert cluster.requests == []


@pytest.mark.long
@pytest.mark.parametrize("count_only", [False, True])
@virtual_time
async def test_missing_partitions_are_an_error_unless_allowed(count_only: bool) -> None:
    """P5: the error names them. With `allow_partial` the other records are returned or counted."""
    async with small_cluster() as cluster:
        await fill(cluster)
        cluster.hang("b", REQUEST_LOST)
        gateway, missing = cluster.nodes["a"].gateway, cluster.partitions_of("b")
        request = kv_pb2.ScanRequest(range=ALL, count_only=count_only)
        with pytest.raises(Incomplete) as caught:
            await gateway.scan(request, cluster.deadline)
        assert caught.value.details["missing"] == ",".join(map(str, missing))
        request.allow_partial = True
        page = await gateway.scan(request, cluster.deadline)
        assert list(page.missing_partitions) == missing
        there = [key for key in sorted(KEYS) if not any(cluster.is_in(partition, key) for partition in missing)]
        assert (page.count if count_only else keys_in([page])) == (len(there) if count_only else there)


@virtual_time
async def test_stale_scans_use_local_replicas() -> None:
    """They need no other node, and say that they are stale."""
    async with small_cluster(replication_factor=3) as cluster:
        await fill(cluster)
        await eventually(cluster.is_in_sync)
        cluster.requests.clear()
        stale = kv_pb2.CONSISTENCY_STALE
        (page,) = await pages(cluster, range=ALL, consistency=stale)
        assert (keys_in([page]), page.stale) == (sorted(KEYS), True)
        (page,) = await pages(cluster, range=ALL, consistency=stale, count_only=True)
        assert (page.count, page.stale) == (len(KEYS), True)
        assert cluster.requests == []


@virtual_time
async def test_answer_without_counts_is_an_error() -> None:
    """A page without progress would be repeated forever."""
    async with small_cluster() as cluster:
        await fill(cluster)
        for node in cluster.nodes.values():
            serve = node.service.serve

            def without_counts(request: Request, respond: Respond, serve: object = serve) -> None:
                def respond_without(reply: Reply) -> None:
                    del reply.query.counts[:]
                    respond(reply)

                serve(request, respond_without)  # type: ignore[operator]

            node.service.serve = without_counts  # type: ignore[method-assign]
        name = next(name for name in "abc" if 0 not in cluster.partitions_of(name))
        request = kv_pb2.ScanRequest(range=ALL, count_only=True)
        with pytest.raises(Incomplete):
            await cluster.nodes[name].gateway.scan(request, cluster.deadline)


@pytest.mark.long
@pytest.mark.ci_variants("False")
@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_segments_divide_the_keys_by_their_hash(descending: bool) -> None:
    """For each total, through any gateway, in pages that are limited in records or in bytes."""
    for limits, limit in ((Limits(), 3), (Limits(page_bytes_max=200), 100), (Limits(page_bytes_max=1), 100)):
        async with small_cluster(limits=limits) as cluster:
            await fill(cluster)
            for total in (1, 2, cluster.topology.partitions):
                for number in range(total):
                    segment = kv_pb2.Segment(number=number, total=total)
                    expected = sorted((key for key in KEYS if partition_of(key, total) == number), reverse=descending)
                    found = await pages(cluster, range=ALL, segment=segment, descending=descending, limit=limit)
                    assert keys_in(found) == expected
                    assert all(0 < len(page.records) <= 3 for page in found if expected)
                    counted = await pages(cluster, range=ALL, segment=segment, count_only=True)
                    assert sum(page.count for page in counted) == len(expected)


@virtual_time
async def test_a_segment_needs_only_its_partitions() -> None:
    """Its leader asks no other node. P5: it is an error if that leader does not answer."""
    async with small_cluster() as cluster:
        await fill(cluster)
        cluster.hang("b", REQUEST_LOST)
        total = cluster.topology.partitions
        own, other = (kv_pb2.Segment(number=cluster.partitions_of(name)[0], total=total) for name in "ab")
        gateway = cluster.nodes["a"].gateway
        assert (await gateway.scan(kv_pb2.ScanRequest(range=ALL, segment=own), cluster.deadline)).records
        assert cluster.requests == []
        with pytest.raises(Incomplete) as caught:
            await gateway.scan(kv_pb2.ScanRequest(range=ALL, segment=other), cluster.deadline)
        assert caught.value.details["missing"] == str(other.number)


@pytest.mark.parametrize("count_only", [False, True])
@virtual_time
async def test_invalid_segments_and_their_tokens_are_refused(count_only: bool) -> None:
    """P9. The token of a segment is valid for no other one, and not for a scan of all keys."""
    async with small_cluster(limits=Limits(page_counted_max=1)) as cluster:
        await fill(cluster)
        gateway = cluster.nodes["a"].gateway

        def request(segment: tuple[int, int] | None, token: bytes = b"") -> kv_pb2.ScanRequest:
            chosen = segment and kv_pb2.Segment(number=segment[0], total=segment[1])
            return kv_pb2.ScanRequest(range=ALL, segment=chosen, limit=1, count_only=count_only, page_token=token)

        for segment in ((0, 0), (2, 2), (0, 3), (0, 2 * cluster.topology.partitions)):
            with pytest.raises(InvalidRequest, match="there is no segment"):
                await gateway.scan(request(segment), cluster.deadline)
        token = (await gateway.scan(request((0, 2)), cluster.deadline)).next_page_token
        for other in ((1, 2), (0, 1), None):
            with pytest.raises(InvalidRequest, match="another query"):
                await gateway.scan(request(other, token), cluster.deadline)
