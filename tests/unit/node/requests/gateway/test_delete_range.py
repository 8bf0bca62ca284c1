"""DeleteRange, and mutations that return the previous record. Both rely on stored outcomes."""

from typing import Any

import pytest
from simulation.checkers.stored_state import check_group
from support.small_cluster import REPLY_LOST, SmallCluster, no_faults, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import ConditionNotMet, Incomplete, InvalidRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest, SetRequest
from ringhold.node.requests.gateway.bulk import delete_range

pytestmark = pytest.mark.long


async def delete_all(cluster: SmallCluster, **fields: Any) -> int:
    request, count = DeleteRangeRequest(**fields), 0
    while True:
        page = await cluster.nodes["a"].gateway.delete_range(request, cluster.deadline)
        count, request.page_token = count + page.count, page.next_page_token
        if not page.next_page_token:
            return count


@pytest.mark.parametrize(
    ("selection", "count"),
    [
        ({"prefix": b""}, 900),
        ({"prefix": b"1"}, 100),
        ({"range": {"start": b"010", "end": b"800"}}, 790),
        ({"range": {"start": b"899"}}, 1),
        ({"range": {"end": b""}}, 0),
    ],
)
@virtual_time
async def test_exactly_the_range_is_deleted(
    selection: dict[str, Any], count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With index entries and expiries. A dry run returns the same number."""
    monkeypatch.setattr(delete_range, "PARTITIONS_PER_PAGE", 3)
    async with small_cluster() as cluster:
        entries = [kv_pb2.IndexEntry(name="i")]
        await cluster.store(*(SetRequest(key=b"%03d" % n, indexes=entries, ttl_ms=n % 2 * 10**6) for n in range(900)))
        assert await delete_all(cluster, dry_run=True, **selection) == count
        assert await delete_all(cluster, **selection) == count
        assert await delete_all(cluster, dry_run=True, **selection) == 0
        assert await delete_all(cluster, dry_run=True, prefix=b"") == 900 - count
        for node in cluster.nodes.values():
            assert not any(check_group(node.engine, group) for group in node.groups.group_ids)


@virtual_time
async def test_a_page_takes_effect_once() -> None:
    """Its repetition has the whole number, and leaves a record that was written since."""
    async with small_cluster() as cluster:
        sets = [SetRequest(key=cluster.key_at(node)) for node in "abc"]
        await cluster.store(*sets)
        token = (
            await cluster.nodes["c"].gateway.delete_range(DeleteRangeRequest(prefix=b""), cluster.deadline)
        ).next_page_token
        cluster.request_faults = lambda source, target, request: REPLY_LOST
        with pytest.raises(Incomplete, match="applied in part"):
            await delete_all(cluster, prefix=b"", page_token=token)
        cluster.request_faults = no_faults
        await cluster.store(sets[1])
        assert await delete_all(cluster, prefix=b"", page_token=token) == 3
        assert await delete_all(cluster, prefix=b"", dry_run=True) == 1
        with pytest.raises(InvalidRequest, match="another query"):
            await delete_all(cluster, prefix=b"k", page_token=token)
        with pytest.raises(InvalidRequest, match="no prefix or range"):
            await delete_all(cluster)


@virtual_time
async def test_mutations_return_the_previous_record() -> None:
    """A retry returns the same one. Batches and transactions refuse the option."""
    async with small_cluster() as cluster:
        gateway, key, deadline = cluster.nodes["a"].gateway, cluster.key_at("b"), cluster.deadline
        request = SetRequest(key=key, value=b"1", return_previous=True, condition={"absent": True})
        assert not (await gateway.mutate(request, deadline)).HasField("previous")
        with pytest.raises(ConditionNotMet):
            await gateway.mutate(request, deadline)
        increment = kv_pb2.IncrementRequest(key=key, delta=1, return_previous=True, request_id=b"id", anchor=1)
        for _ in range(2):
            added = await gateway.mutate(increment, deadline)
            assert (added.previous.value, added.number) == (b"1", 2)
        deleted = await gateway.mutate(kv_pb2.DeleteRequest(key=key, return_previous=True), deadline)
        assert (deleted.previous.value, deleted.previous.version, deleted.version) == (b"2", 2, 3)
        batch = await gateway.batch(kv_pb2.BatchRequest(operations=[{"set": request}]), deadline)
        assert batch.results[0].error.reason == "ARGUMENT_INVALID"
        with pytest.raises(InvalidRequest, match="only for single mutations"):
            await gateway.transact(kv_pb2.TransactRequest(then=[{"set": request}]), deadline)
