"""AsyncClient with many concurrent callers against real gRPC servers."""

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest
from support.fake_server import FakeCluster, Fault, fake_cluster
from support.fake_store import request_of
from support.interfaces import meet_leaders
from support.polling import poll_until

from ringhold import AsyncClient, ClientConfig, InDoubt, InvalidRequest, KeyNotFound, Record, RingholdError, Unavailable
from ringhold.api.client._transport.probes import SocketProber
from ringhold.api.errors import error_for
from ringhold.ring.hashing import partition_of

CALLERS = 60
SHORT = ClientConfig(attempt_timeout_s=0.3, refresh_interval_s_min=0.05)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as cluster:
        yield cluster


@pytest.fixture
async def client(cluster: FakeCluster) -> AsyncIterator[AsyncClient]:
    """A client that knows the topology, so that its calls go to the leaders."""
    async with AsyncClient(cluster.endpoints, timeout=5) as client:
        await meet_leaders(client)
        yield client


@pytest.fixture
async def impatient_client(cluster: FakeCluster) -> AsyncIterator[AsyncClient]:
    """A client with short attempts."""
    async with AsyncClient(cluster.endpoints, timeout=5, config=SHORT) as client:
        await meet_leaders(client)
        yield client


def keys(count: int = CALLERS) -> list[bytes]:
    return [b"k%d" % number for number in range(count)]


def keys_of_one_leader(cluster: FakeCluster, count: int) -> list[bytes]:
    return [key for key in keys(1_000) if cluster.leader_of(key) is cluster.nodes[0]][:count]


async def has_batch(cluster: FakeCluster) -> bool:
    return bool(cluster.calls_of("Batch"))


async def all_set(client: AsyncClient, keys: list[bytes]) -> list[int]:
    return await asyncio.gather(*(client.set(key, b"of " + key) for key in keys))


async def test_the_first_operations_of_a_client_share_calls_too(cluster: FakeCluster, monkeypatch) -> None:
    """They go to its gateway, because the other leaders have not answered yet."""
    monkeypatch.setattr(SocketProber, "start", lambda *_: True)  # no probe ends during the burst
    async with AsyncClient(cluster.endpoints[:1], timeout=5) as client:
        await client.admin.topology()
        assert all(await all_set(client, keys()))
    assert not cluster.calls_of("Set")
    assert {call.address for call in cluster.calls_of("Batch")} == {cluster.endpoints[0]}


async def test_concurrent_operations_share_calls(client: AsyncClient, cluster: FakeCluster) -> None:
    """Each caller gets the result of its own operation."""
    assert all(version > 0 for version in await all_set(client, keys()))
    records = await asyncio.gather(*(client.get(key) for key in keys()))
    assert [(record.key, record.value) for record in records] == [(key, b"of " + key) for key in keys()]
    assert all(await asyncio.gather(*(client.delete(key) for key in keys())))
    assert not cluster.calls_of("Set") + cluster.calls_of("Get") + cluster.calls_of("Delete")
    assert len(cluster.calls_of("Batch")) == 3 * len(cluster.nodes)
    for call in cluster.calls_of("Batch"):
        assert {cluster.leader_of(request_of(operation).key).address for operation in call.request.operations} == {
            call.address
        }


async def test_a_single_caller_makes_plain_calls(client: AsyncClient, cluster: FakeCluster) -> None:
    """There is no Batch with one operation."""
    await client.set("k", "v")
    await client.get("k")
    await client.delete("k")
    assert [call.method for call in cluster.calls][-3:] == ["Set", "Get", "Delete"]
    assert not cluster.calls_of("Batch")


@pytest.mark.long
async def test_coalescing_can_be_switched_off(cluster: FakeCluster) -> None:
    """Then every operation is a call of its own."""
    async with AsyncClient(cluster.endpoints, timeout=5, config=ClientConfig(coalesce=False)) as client:
        await all_set(client, keys())
    assert len(cluster.calls_of("Set")) == CALLERS
    assert not cluster.calls_of("Batch")


async def test_each_caller_gets_its_own_error(client: AsyncClient) -> None:
    """The operations in one call succeed, fail, or are stale reads."""
    await client.set("there", "v")
    gathered = await asyncio.gather(
        client.get("there"),
        client.get("absent"),
        client.get("absent", consistency="stale"),
        client.get("there", consistency="stale"),
        client.set("", "v"),
        client.delete("absent"),
        return_exceptions=True,
    )
    found, absent, stale, stale_record, refused, removed = gathered
    assert found == Record(b"there", b"v", 1, 1)
    assert isinstance(absent, KeyNotFound)
    assert not absent.stale
    assert isinstance(stale, KeyNotFound)
    assert (stale.stale, stale.behind_ms) == (True, 40)
    assert isinstance(stale_record, Record)
    assert (stale_record.stale, stale_record.behind_ms) == (True, 40)
    assert isinstance(refused, InvalidRequest)
    assert removed == 0


@pytest.mark.long
async def test_a_lost_batch_takes_effect_once(client: AsyncClient, cluster: FakeCluster) -> None:
    """Each mutation is retried alone, with its own id and anchor."""
    cluster.faults.append(Fault("Batch", times=3, applied=True))
    assert all(version > 0 for version in await all_set(client, keys()))
    assert cluster.store.applied == CALLERS
    assert len(cluster.calls_of("Set")) == CALLERS


async def test_concurrent_mutations_with_one_request_id_take_effect_once(
    client: AsyncClient, cluster: FakeCluster
) -> None:
    """All callers get the same version. Another value under the same request_id is refused."""
    anchor = cluster.store.log_time_ms
    calls = [client.set("k", "v", request_id=b"one", anchor=anchor) for _ in range(5)]
    versions = await asyncio.gather(*calls, all_set(client, keys()))
    assert versions[:5] == [versions[0]] * 5
    assert cluster.store.applied == CALLERS + 1
    with pytest.raises(InvalidRequest) as caught:
        await asyncio.gather(
            client.set("k", "other", request_id=b"one", anchor=anchor), all_set(client, keys()), return_exceptions=False
        )
    assert caught.value.reason == "REQUEST_ID_REUSED"


async def test_an_unknown_outcome_has_the_ids_of_the_callers_mutation(
    impatient_client: AsyncClient, cluster: FakeCluster
) -> None:
    """Callers with a longer deadline retry and get the outcome."""
    client, (impatient, *others) = impatient_client, keys_of_one_leader(cluster, 10)
    cluster.faults += [Fault("Batch", times=1, hangs=True), Fault("Set", times=1_000, hangs=True)]
    patient = asyncio.create_task(all_set(client, others))
    with pytest.raises(InDoubt) as caught:
        await client.set(impatient, "v", request_id=b"mine", anchor=cluster.store.log_time_ms, timeout=0.15)
    assert (caught.value.key, caught.value.request_id) == (impatient, b"mine")
    assert caught.value.anchor == cluster.store.log_time_ms
    cluster.faults.clear()
    assert len(await patient) == len(others)


async def test_a_cancelled_call_does_not_affect_the_others(client: AsyncClient, cluster: FakeCluster) -> None:
    """It may be cancelled in the queue or in flight."""
    keys_of_leader = keys_of_one_leader(cluster, 30)
    calls = [asyncio.create_task(client.set(key, b"v")) for key in keys_of_leader]
    await asyncio.sleep(0)
    for call in calls[:10]:
        call.cancel()
    ended = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(each, asyncio.CancelledError) for each in ended[:10])
    assert all(isinstance(each, int) for each in ended[10:])
    assert cluster.store.applied == 20, "operations that were cancelled in the queue were not sent"


async def test_a_hanging_batch_does_not_block_later_operations(cluster: FakeCluster) -> None:
    """Even if the operations in flight are at the threshold."""
    config = ClientConfig(attempt_timeout_s=5.0, coalescing_threshold=1)
    async with AsyncClient(cluster.endpoints, timeout=10, config=config) as client:
        await client.admin.topology()
        keys_of_leader = keys_of_one_leader(cluster, 20)
        cluster.faults.append(Fault("Batch", times=1, hangs=True))
        hanging = asyncio.create_task(all_set(client, keys_of_leader[:10]))
        await poll_until(lambda: has_batch(cluster))
        assert len(await all_set(client, keys_of_leader[10:])) == 10
        assert not hanging.done()
        hanging.cancel()


async def test_operations_of_a_failing_partition_are_sent_alone(client: AsyncClient, cluster: FakeCluster) -> None:
    """They would delay the others in a shared call. After an answer of the partition they can share calls again."""
    failing = partition_of(b"k0", cluster.store.partitions)
    keys_of_failing = [key for key in keys(300) if partition_of(key, cluster.store.partitions) == failing][:10]
    cluster.partition_errors[failing] = error_for("NO_QUORUM", "no quorum")
    cluster.faults.append(Fault("Set", times=10, error=error_for("NO_QUORUM", "no quorum")))
    assert len(await all_set(client, keys_of_failing)) == 10
    assert len(cluster.calls_of("Batch")) == 1
    assert len(cluster.calls_of("Set")) == 20, "each was sent alone, twice"
    await client.admin.topology()  # so that the client returns to the leader at once
    await all_set(client, keys_of_failing)
    assert len(cluster.calls_of("Batch")) == 2


async def test_a_record_that_does_not_fit_in_the_response_is_read_alone(
    client: AsyncClient, cluster: FakeCluster
) -> None:
    """The caller gets the record."""
    keys_of_leader = keys_of_one_leader(cluster, 10)
    await all_set(client, keys_of_leader)
    partition = partition_of(keys_of_leader[0], cluster.store.partitions)
    cluster.partition_errors[partition] = error_for("ANSWER_TOO_LARGE", "no room")
    records = await asyncio.gather(*(client.get(key) for key in keys_of_leader))
    assert [record.value for record in records] == [b"of " + key for key in keys_of_leader]
    apart = [key for key in keys_of_leader if partition_of(key, cluster.store.partitions) == partition]
    assert sorted(call.request.key for call in cluster.calls_of("Get")) == sorted(apart)


@pytest.mark.long
async def test_callers_of_stopped_nodes_get_an_error(cluster: FakeCluster) -> None:
    """All of them get it within their deadline."""
    async with AsyncClient(cluster.endpoints, timeout=0.5, config=SHORT) as client:
        await client.admin.topology()
        for node in cluster.nodes:
            await asyncio.to_thread(node.stop)
        ended = await asyncio.gather(*(client.set(key, "v") for key in keys()), return_exceptions=True)
    assert all(isinstance(each, Unavailable | InDoubt) for each in ended)
    assert {each.reason for each in ended if isinstance(each, RingholdError)} <= {"NO_ENDPOINT", "IN_DOUBT"}


@pytest.mark.long
async def test_a_read_observes_earlier_writes(client: AsyncClient) -> None:
    """Also if other operations share its call."""

    async def writer(name: int) -> None:
        for turn in range(10):
            value = b"%d %d" % (name, turn)
            await client.set(b"w%d" % name, value)
            assert (await client.get(b"w%d" % name)).value == value
        await client.delete(b"w%d" % name)
        with pytest.raises(KeyNotFound):
            await client.get(b"w%d" % name)

    await asyncio.gather(*(writer(name) for name in range(40)))


async def test_closing_the_client_ends_all_calls(client: AsyncClient, cluster: FakeCluster) -> None:
    """No caller waits forever."""
    cluster.faults.append(Fault("Batch", times=1_000, hangs=True))
    calls = [asyncio.create_task(client.set(key, "v")) for key in keys()]
    await poll_until(lambda: has_batch(cluster))
    await client.close()
    async with asyncio.timeout(5):
        ended = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(each, asyncio.CancelledError | ValueError) for each in ended)
