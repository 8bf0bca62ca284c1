"""Client and AsyncClient against real gRPC servers with faults. Both behave alike."""

import asyncio
import gc
import pickle
import re
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import asynccontextmanager
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, cast

import pytest
from support.fake_server import FakeCluster, Fault, fake_cluster
from support.fake_store import request_of
from support.interfaces import meet_leaders

from ringhold import (
    AsyncClient,
    Client,
    ClientConfig,
    ClusterMismatch,
    ConditionNotMet,
    Conflict,
    Delete,
    Get,
    Incomplete,
    Increment,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    Match,
    MutationResult,
    Overloaded,
    Record,
    RequestOutcome,
    Resolution,
    RingholdError,
    Set,
    TimedOut,
    Unavailable,
    Unsupported,
)
from ringhold.api.client._core.calls import Call
from ringhold.api.errors import error_for
from ringhold.ring.hashing import partition_of

QUICK = ClientConfig(refresh_interval_s_min=0.05)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as cluster:
        yield cluster


class Threaded:
    """Gives a blocking client the interface of the asynchronous one. Each call runs in a thread."""

    def __init__(self, client: Any) -> None:
        self._client = client

    @property
    def _sender(self) -> Any:
        return self._client._sender

    @property
    def admin(self) -> "Threaded":
        return Threaded(self._client.admin)

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any, **options: Any) -> Any:
            return await asyncio.to_thread(getattr(self._client, name), *args, **options)

        return call

    def find(self, *args: Any, **options: Any) -> Any:
        return ThreadedResults(self._client.find(*args, **options))

    def scan(self, **options: Any) -> Any:
        return ThreadedResults(self._client.scan(**options))


class ThreadedResults:
    def __init__(self, results: Any) -> None:
        self._results = results

    def __getattr__(self, name: str) -> Any:
        return getattr(self._results, name)

    def __aiter__(self) -> "ThreadedResults":
        return self

    async def __anext__(self) -> Any:
        result = await asyncio.to_thread(next, self._results, None)
        if result is None:
            raise StopAsyncIteration
        return result


@asynccontextmanager
async def shell(kind: str, cluster: FakeCluster, config: ClientConfig) -> AsyncIterator[Any]:
    if kind == "blocking":
        with Client(cluster.endpoints, timeout=5, config=config) as blocking:
            yield Threaded(blocking)
    else:
        async with AsyncClient(cluster.endpoints, timeout=5, config=config) as asynchronous:
            yield asynchronous


@pytest.fixture(params=["blocking", "asynchronous"])
async def client(request: pytest.FixtureRequest, cluster: FakeCluster) -> AsyncIterator[Any]:
    async with shell(request.param, cluster, QUICK) as opened:
        yield opened


@pytest.fixture(params=["blocking", "asynchronous"])
async def patient_client(request: pytest.FixtureRequest, cluster: FakeCluster) -> AsyncIterator[Any]:
    """A client with long attempts: on a busy machine large requests take time."""
    async with shell(request.param, cluster, ClientConfig(attempt_timeout_s=5.0)) as opened:
        yield opened


@pytest.mark.parametrize("kind", ["blocking", "asynchronous"])
async def test_endpoints_of_two_clusters_are_refused(kind: str, cluster: FakeCluster) -> None:
    """P10: the first contact finds this out. Whichever cluster answered first, no later call succeeds."""
    with fake_cluster(cluster_id="f-2") as other:
        mixed = SimpleNamespace(endpoints=[*cluster.endpoints, *other.endpoints])
        async with shell(kind, cast("FakeCluster", mixed), QUICK) as client:
            results = await asyncio.gather(
                *(client.set(f"k{number}", "v") for number in range(20)), client.admin.status(), return_exceptions=True
            )
            assert any(isinstance(result, ClusterMismatch) for result in results)
            with pytest.raises(
                ClusterMismatch, match=r"127\.0\.0\.1:\d+: .* with id f-\d, the client to f-\d"
            ) as caught:
                await client.get("k")
            assert caught.value.details["endpoint"] in mixed.endpoints
        assert not (cluster.store.rows and other.store.rows), "at most one cluster was written to"


async def test_a_recovered_cluster_is_another_one(client: Any, cluster: FakeCluster) -> None:
    """Recovery may have lost writes, so the client does not continue as if nothing had happened."""
    await client.set("k", "v")
    cluster.id = "f-2"
    for call in (client.get("k"), client.set("k", "v"), client.admin.status(), client.admin.topology()):
        with pytest.raises(ClusterMismatch):
            await call
    with Client(cluster.endpoints) as new:
        assert new.get("k").value == b"v"


async def test_a_missing_key_has_a_default(client: Any) -> None:
    """None is a default, too. Other errors are still raised."""
    await client.set("k", "v")
    assert (await client.get("k", default=None)).value == b"v"
    assert await client.get("none", default=None) is None
    assert await client.get("none", default=5, consistency="stale") == 5
    assert await client.exists("k") is True
    assert await client.exists("none") is False
    with pytest.raises(InvalidRequest):
        await client.get("", default=None)
    with pytest.raises(InvalidRequest):
        await client.exists("")


@pytest.mark.long
async def test_get_many_reads_any_number_of_keys(patient_client: Any, cluster: FakeCluster) -> None:
    """The records are in the order of the keys. No batch is larger than what a node accepts."""
    client, stored = patient_client, [f"k{number}" for number in range(900)]
    await client.batch([Set(key, f"of {key}") for key in stored])
    cluster.calls.clear()
    records = await client.get_many([*reversed(stored), "none", *stored])
    values = [record and record.value.decode() for record in records]
    assert values == [f"of {key}" for key in reversed(stored)] + [None] + [f"of {key}" for key in stored]
    assert max(len(call.request.operations) for call in cluster.calls_of("Batch")) <= 500
    assert [record.stale for record in await client.get_many(iter(["k0", b"k1"]), consistency="stale")] == [True, True]
    assert await client.get_many([]) == []


async def test_get_many_reads_large_records_alone(client: Any, cluster: FakeCluster) -> None:
    """If a response has no room for a record, it is read again. Any other error is raised."""
    await client.batch([Set(key, f"of {key}") for key in "abc"])
    partition = partition_of(b"b", cluster.store.partitions)
    cluster.partition_errors[partition] = error_for("ANSWER_TOO_LARGE", "no room")
    assert [record.value for record in await client.get_many(["a", "b", "c"])] == [b"of a", b"of b", b"of c"]
    assert "b" in [call.request.key.decode() for call in cluster.calls_of("Get")]
    cluster.partition_errors[partition] = error_for("VALUE_TOO_LARGE", "another error")
    with pytest.raises(InvalidRequest, match="another error"):
        await client.get_many(["a", "b", "c"])


async def test_set_get_and_delete(client: Any) -> None:
    """Versions count per partition, and str is encoded as UTF-8."""
    assert await client.set("Köln", "value", indexes={"city": b"Paris", "tag": ["a", b"b"]}) == 1
    expected = Record("Köln".encode(), b"value", 1, 1, {"city": [b"Paris"], "tag": [b"a", b"b"]})
    assert await client.get("Köln".encode()) == expected
    assert await client.set("Köln", b"") == 2
    assert await client.get("Köln") == Record("Köln".encode(), b"", 2, 1, {})
    assert await client.delete("Köln") == 3
    assert await client.delete("Köln") == 0
    with pytest.raises(KeyNotFound, match="no record"):
        await client.get("Köln")


@pytest.mark.parametrize("behind_ms", [0, 40, None])
async def test_the_answer_to_a_stale_read_has_its_staleness(
    client: Any, cluster: FakeCluster, behind_ms: int | None
) -> None:
    """Records, missing keys, operations of a batch and pages have it. It may be unknown."""
    cluster.store.behind_ms = behind_ms
    await client.set("k", "v", indexes={"i": "x"})
    stale = Record(b"k", b"v", 1, 1, {"i": [b"x"]}, stale=True, behind_ms=behind_ms)
    assert await client.get("k", consistency="stale") == stale
    assert (await client.batch([Get("k", "stale"), Get("k")]))[0] == stale
    for missing in (
        (await client.batch([Get("none", "stale")]))[0],
        await error_of(client.get("none", consistency="stale")),
    ):
        assert isinstance(missing, KeyNotFound)
        assert (missing.stale, missing.behind_ms) == (True, behind_ms)
    pages = client.find("i", "x", consistency="stale")
    assert [found async for found in pages] == [Match(b"k", b"x", stale, stale=True, behind_ms=behind_ms)]
    assert (pages.stale, pages.behind_ms) == (True, behind_ms)


async def test_the_answer_to_a_linearizable_read_is_not_stale(client: Any) -> None:
    """Neither a record nor a missing key."""
    await client.set("k", "v", indexes={"i": "x"})
    record = await client.get("k", consistency="linearizable")
    assert (record.stale, record.behind_ms) == (False, 0)
    pages = client.find("i", "x")
    assert [found async for found in pages] == [Match(b"k", b"x", record)]
    assert (pages.stale, pages.behind_ms) == (False, 0)
    missing = await error_of(client.get("none"))
    assert isinstance(missing, KeyNotFound)
    assert (missing.stale, missing.behind_ms) == (False, 0)


async def test_an_unknown_consistency_is_refused(client: Any, cluster: FakeCluster) -> None:
    """Nothing is sent."""
    for wrong in ("STALE", "", None):
        assert (await error_of(client.get("k", consistency=wrong))).reason == "CONSISTENCY_INVALID"
        assert (await error_of(client.batch([Get("k", wrong)]))).reason == "CONSISTENCY_INVALID"  # type: ignore[arg-type]
    assert cluster.calls == []


async def error_of(call: Awaitable[object]) -> RingholdError:
    with pytest.raises(RingholdError) as caught:
        await call
    return caught.value


async def test_key_not_found_has_the_key(client: Any) -> None:
    """The message shows it, and truncates a long one."""
    for missing in (await error_of(client.get("Köln")), (await client.batch([Get("k"), Get("Köln")]))[1]):
        assert isinstance(missing, KeyNotFound)
        assert missing.key == "Köln".encode()
        assert str(missing).endswith(": 'Köln'")
        assert "Köln" in repr(missing)
        assert pickle.loads(pickle.dumps(missing)).key == missing.key
    assert str(await error_of(client.get(b"\xff\x00"))).endswith(r": b'\xff\x00'")
    assert str(await error_of(client.get("k" * 4_000))).endswith("kkk'… (4000 bytes)")


async def test_repr_shows_the_state_of_clients_and_matches(client: Any, cluster: FakeCluster) -> None:
    """The endpoints, whether the client is open, and the number of fetched matches."""
    for number in range(3):
        await client.set(f"k{number}", "v", {"i": "x"})
    matches = client.find("i", page_size=2)
    await anext(matches)
    shown = re.fullmatch(r"<(Async)?Matches of index 'i': 2 fetched, not yet complete>", repr_of(matches))
    assert shown, repr_of(matches)
    assert len([match async for match in matches]) == 2
    assert repr_of(matches).endswith("3 fetched, complete>")
    assert repr_of(client).endswith(f"Client of {', '.join(cluster.endpoints)}: open>")
    await client.close()
    assert repr_of(client).endswith(": closed>")


def repr_of(shown: Any) -> str:
    return repr(getattr(shown, "_client", getattr(shown, "_results", shown)))


@pytest.mark.long
async def test_every_call_goes_to_the_leader_of_its_key(client: Any, cluster: FakeCluster) -> None:
    """No node has to forward it."""
    await meet_leaders(client)
    keys = [b"k%d" % number for number in range(20)]
    for key in keys:
        await client.set(key, b"v")
        await client.get(key)
        await client.delete(key)
    for call in cluster.calls_of("Get") + cluster.calls_of("Set") + cluster.calls_of("Delete"):
        assert call.address == cluster.leader_of(call.request.key).address
    assert len(cluster.calls_of("Topology")) == 1


async def test_a_moved_leader_is_found_by_the_epoch(client: Any, cluster: FakeCluster) -> None:
    """After an answer with a higher epoch the client requests the topology, and then calls the new leader."""
    await client.set("k", "v")
    partition = partition_of(b"k", cluster.store.partitions)
    cluster.leaders[partition] = (cluster.leaders[partition] + 1) % 3
    cluster.store.epoch += 1

    async def is_sent_to_new_leader() -> bool:
        await client.get("k")
        return cluster.calls_of("Get")[-1].address == cluster.leader_of(b"k").address

    async with asyncio.timeout(5):
        while not await is_sent_to_new_leader():
            pass


@pytest.mark.long
async def test_no_call_fails_when_a_node_stops(client: Any, cluster: FakeCluster) -> None:
    """The client uses the other nodes, and the stopped one again after it has returned."""
    keys = [b"k%d" % number for number in range(12)]
    for key in keys:
        await client.set(key, b"1")
    await asyncio.to_thread(cluster.nodes[0].stop)
    for key in keys:
        assert await client.set(key, b"2") > 0
        assert (await client.get(key)).value == b"2"
    cluster.nodes[0].start()
    mark = len(cluster.calls)

    async def is_used_again() -> bool:
        for key in keys:
            await client.get(key)
        return any(call.address == cluster.nodes[0].address for call in cluster.calls[mark:])

    async with asyncio.timeout(10):
        while not await is_used_again():
            pass


@pytest.mark.long
async def test_a_leader_without_a_quorum_is_called_once(client: Any, cluster: FakeCluster) -> None:
    """The client asks another node for the new leaders, and does not return to the old one, which names itself."""
    await meet_leaders(client)
    keys = [b"k%d" % number for number in range(30)]
    await client.set(keys[0], "1")
    cut_off = cluster.nodes[0]
    cluster.cut_off(cut_off)
    mark = len(cluster.calls)
    for key in keys:
        assert await client.set(key, "2")
        assert (await client.get(key)).value == b"2"
        assert [found async for found in client.find("none", "x", missing_ok=True)] == []
    assert [call.address for call in cluster.calls[mark:]].count(cut_off.address) == 1
    sent = [call for call in cluster.calls[mark:] if call.method in {"Get", "Set"}]
    assert all(call.address == cluster.leader_of(call.request.key).address for call in sent[-20:])


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("applied", [False, True])
async def test_a_mutation_without_an_answer_is_applied_once(
    client: Any, cluster: FakeCluster, *, hangs: bool, applied: bool
) -> None:
    """It is retried, whether the first attempt was applied or not."""
    await client.set("k", "0")
    before = cluster.store.applied
    cluster.faults.append(Fault("Set", applied=applied, hangs=hangs))
    assert await client.set("k", "1") == 2
    assert cluster.store.applied == before + 1
    sent = cluster.calls_of("Set")[1:]
    assert len(sent) == 2
    assert len({(call.request.request_id, call.request.anchor) for call in sent}) == 1


async def test_a_program_can_repeat_a_mutation_with_an_unknown_outcome(client: Any, cluster: FakeCluster) -> None:
    """The ids of the InDoubt error prevent a second effect."""
    cluster.faults.append(Fault("Set", times=1_000, applied=True))
    with pytest.raises(InDoubt) as caught:
        await client.set("k", "1", timeout=0.6)
    cluster.faults.clear()
    error = caught.value
    assert await client.set("k", "1", request_id=error.request_id, anchor=error.anchor) == 1
    assert cluster.store.applied == 1


async def test_the_request_id_of_the_caller_is_used(client: Any, cluster: FakeCluster) -> None:
    """Another value under the same request_id is refused."""
    await client.set("k", "1", request_id=b"mine", anchor=cluster.store.log_time_ms)
    with pytest.raises(InvalidRequest) as caught:
        await client.set("k", "2", request_id=b"mine", anchor=cluster.store.log_time_ms)
    assert caught.value.reason == "REQUEST_ID_REUSED"


@pytest.mark.long
async def test_refused_mutations_are_retried_until_the_deadline(client: Any, cluster: FakeCluster) -> None:
    """Then the error is Unavailable."""
    refusal = error_for("NO_QUORUM", "one of three is alive", {"needed": "2", "alive": "1"})
    cluster.faults.append(Fault("Set", times=3, error=refusal))
    assert await client.set("k", "1") == 1
    # With short pauses, the last attempt could begin too late for its answer, and the outcome would be unknown.
    details = {**refusal.details, "retry_after_ms": "1100"}
    cluster.faults.append(Fault("Set", times=1_000, error=error_for("NO_QUORUM", refusal.message, details)))
    with pytest.raises(Unavailable) as caught:
        await client.set("k", "2", timeout=2)
    assert caught.value.details == details


async def test_the_client_waits_while_a_node_is_overloaded(client: Any, cluster: FakeCluster) -> None:
    """It waits as long as the node asks for, within the deadline."""
    overload = error_for("OVERLOADED", "too many", {"retry_after_ms": "100"})
    cluster.faults.append(Fault("Get", times=2, error=overload))
    with pytest.raises(KeyNotFound):
        await client.get("k")
    cluster.faults.append(Fault("Get", error=error_for("OVERLOADED", "too many", {"retry_after_ms": "60000"})))
    with pytest.raises(Overloaded):
        await client.get("k")


async def test_an_expired_anchor_costs_one_more_call(client: Any, cluster: FakeCluster) -> None:
    """The client uses the log time in the error for the next attempt."""
    await client.set("k", "1")
    cluster.store.log_time_ms += 1_000_000
    assert await client.set("k", "2") == 2
    assert [call.request.anchor for call in cluster.calls_of("Set")] == [1_000_000, 1_000_000, 2_000_000]


async def test_mutations_work_without_known_log_times(client: Any, cluster: FakeCluster) -> None:
    """The client sends the lowest anchor, and uses the log time in the refusal."""
    cluster.store.knows_log_times = False
    assert await client.set("k", "1") == 1
    assert len(cluster.calls_of("Get")) == 1
    assert [call.request.anchor for call in cluster.calls_of("Set")] == [1, cluster.store.log_time_ms]
    cluster.faults.append(Fault("Set", applied=True))
    assert await client.set("k", "2") == 2


async def test_an_unknown_outcome_can_be_resolved(client: Any, cluster: FakeCluster) -> None:
    """The outcome is APPLIED, ABORTED, or UNKNOWN if the mutation is too old."""
    outcomes = []
    await client.get("k", default=None)  # the short timeout must not pass while the client connects
    for applied in (True, False):
        cluster.faults = [Fault("Set", times=1_000, applied=applied)]
        with pytest.raises(InDoubt) as caught:
            await client.set("k", "1", timeout=0.2)
        cluster.faults.clear()
        outcomes.append(await client.resolve(caught.value))
        outcomes.append(await client.resolve(request_id=caught.value.request_id, anchor=caught.value.anchor, key="k"))
    was_applied, was_aborted = (
        Resolution(RequestOutcome.APPLIED, (MutationResult(1, existed=False),)),
        Resolution(RequestOutcome.ABORTED),
    )
    assert outcomes == [was_applied, was_applied, was_aborted, was_aborted]
    with pytest.raises(InvalidRequest) as refused:
        await client.set("k", "1", request_id=caught.value.request_id, anchor=caught.value.anchor)
    assert refused.value.reason == "REQUEST_ABORTED"
    cluster.store.log_time_ms += 1_000_000
    old = caught.value.anchor
    assert await client.resolve(request_id=b"other", anchor=old, key="k") == Resolution(RequestOutcome.UNKNOWN)


async def test_resolve_is_retried(client: Any, cluster: FakeCluster) -> None:
    """After the deadline the error says that the outcome is still unknown."""
    cluster.faults = [Fault("Resolve", times=2)]
    assert await client.resolve(request_id=b"id", anchor=999_999, key="k") == Resolution(RequestOutcome.ABORTED)
    cluster.faults = [Fault("Resolve", times=1_000)]
    with pytest.raises(Unavailable, match="the outcome is still unknown"):
        await client.resolve(request_id=b"id", anchor=999_999, key="k", timeout=0.2)


@pytest.mark.parametrize(
    ("reason", "details"),
    [
        ("REQUEST_ID_EMPTY", {}),
        ("ANCHOR_INVALID", {"request_id": "00"}),
        ("ANCHOR_INVALID", {"request_id": "00", "anchor": "0", "key": "00"}),
        ("KEY_EMPTY", {"request_id": "00", "anchor": "1"}),
    ],
)
async def test_resolve_needs_request_id_anchor_and_key(
    client: Any, cluster: FakeCluster, reason: str, details: dict[str, str]
) -> None:
    """Each missing part has its own reason, and nothing is sent."""
    with pytest.raises(InvalidRequest) as caught:
        await client.resolve(InDoubt("IN_DOUBT", "why", details))
    assert caught.value.reason == reason
    assert cluster.calls == []


async def test_resolve_accepts_only_in_doubt_errors(client: Any) -> None:
    """Other errors raise a TypeError."""
    with pytest.raises(TypeError, match="InDoubt"):
        await client.resolve(Unavailable("NO_QUORUM", "why"))


async def test_a_read_without_an_answer_times_out(client: Any, cluster: FakeCluster) -> None:
    """The outcome of a read is never unknown."""
    cluster.faults.append(Fault("Get", times=1_000, hangs=True))
    with pytest.raises(TimedOut):
        await client.get("k", timeout=0.5)
    cluster.faults.clear()


async def test_find_returns_each_match_once_and_in_order(client: Any, cluster: FakeCluster) -> None:
    """For a value, a prefix, a range and a limit, in pages of the requested size."""
    for number in range(10):
        await client.set(f"k{number}", "v", {"n": f"{number // 2:02}", "all": "x"})

    async def keys(*args: Any, **options: Any) -> list[bytes]:
        return [match.key async for match in client.find(*args, **options)]

    every = [b"k%d" % number for number in range(10)]
    assert await keys("n", "02") == [b"k4", b"k5"]
    assert await keys("n", prefix="0", page_size=3) == every
    assert [call.request.limit for call in cluster.calls_of("GetByIndex")[-4:]] == [3, 3, 3, 3]
    assert await keys("n", start="01", end=b"03") == every[2:6]
    assert await keys("n", start="03") == every[6:]
    assert await keys("n", end="01") == every[:2]
    assert await keys("n", descending=True) == every[::-1]
    assert await keys("all", "x", limit=7, page_size=5) == every[:7]
    assert [call.request.limit for call in cluster.calls_of("GetByIndex")[-2:]] == [5, 2]
    assert await keys("all", "x", limit=0) == []
    assert await keys("nothing", "x") == []


async def test_find_compares_typed_values(client: Any) -> None:
    """Numbers are found by value and by range, in their order. A range has no values of other types."""
    ages: dict[str, Any] = {
        "a": 5,
        "b": 17.5,
        "c": Decimal(18),
        "d": 29.9,
        "e": [100, 30],
        "f": -3,
        "g": "20",
        "h": True,
    }
    await client.batch([Set(key, "v", {"age": age}) for key, age in ages.items()])

    async def keys(*args: Any, **options: Any) -> str:
        return b"".join([match.key async for match in client.find("age", *args, **options)]).decode()

    assert await keys(start=17.5, end=30) == "bcd"
    assert await keys(start=18) == "cdee"
    assert await keys(end=18, descending=True) == "baf"
    assert await keys(18.0) == "c"
    assert await keys(True) == "h"
    assert await keys(start="2") == "g"
    assert await keys() == "ghfabcdee"
    found = [match.decoded_index_value async for match in client.find("age", start=29)]
    assert found == [Decimal("29.9"), 30, 100]
    record = await client.get("e")
    assert record.decoded_indexes == {"age": [100, 30]}
    await client.set("copy", "v", record.indexes)
    assert (await client.get("copy")).indexes == record.indexes


async def test_matches_have_records_unless_switched_off(client: Any) -> None:
    """With with_records=False `record` is None."""
    await client.set("k", "v", {"n": "1"})
    with_records = [match async for match in client.find("n", "1")]
    assert with_records == [Match(b"k", b"1", Record(b"k", b"v", 1, 1, {"n": [b"1"]}))]
    without = [match async for match in client.find("n", "1", with_records=False)]
    assert without == [Match(b"k", b"1", None)]


async def test_missing_partitions_are_an_error_unless_allowed(client: Any, cluster: FakeCluster) -> None:
    """With allow_partial the iterator lists them."""
    incomplete = error_for("INCOMPLETE", "3 is missing", {"missing": "3"})
    cluster.faults.append(Fault("GetByIndex", times=1_000, error=incomplete))
    with pytest.raises(Incomplete) as caught:
        [match async for match in client.find("n", "1", timeout=0.3)]
    assert caught.value.details["missing"] == "3"
    cluster.faults.clear()
    matches = client.find("n", "1", allow_partial=True)
    assert [match async for match in matches] == []
    assert matches.missing_partitions == (3,)


@pytest.mark.parametrize(
    "query",
    [{"value": "a", "hash_tag": ""}, {"prefix": "a", "start": "b"}, {"limit": -1}, {"page_size": 0}],
)
async def test_an_invalid_query_is_refused(client: Any, query: Any) -> None:
    """Nothing is sent."""
    with pytest.raises(InvalidRequest):
        client.find("n", **query)


async def test_scan_returns_each_record_once_and_in_order(client: Any, cluster: FakeCluster) -> None:
    """For a prefix, a range and a limit, in pages of the requested size."""
    every = [b"k%d" % number for number in range(10)]
    for key in (*every, b"other"):
        await client.set(key, "v", {"n": "1"})

    async def keys(**options: Any) -> list[bytes]:
        return [key async for key in client.scan(keys_only=True, **options)]

    assert [record async for record in client.scan(prefix="k9")] == [Record(b"k9", b"v", 1, 1, {"n": [b"1"]})]
    assert await keys() == [*every, b"other"]
    assert await keys(prefix="k", page_size=4) == every
    assert [call.request.limit for call in cluster.calls_of("Scan")[-3:]] == [4, 4, 4]
    assert await keys(start="k3", end=b"k5") == every[3:5]
    assert await keys(prefix="k", descending=True, limit=7, page_size=5) == every[:2:-1]
    assert [call.request.limit for call in cluster.calls_of("Scan")[-2:]] == [5, 2]
    assert await keys(limit=0) == []
    partial = client.scan(prefix="none", allow_partial=True, consistency="stale")
    assert [record async for record in partial] == []
    assert (partial.missing_partitions, partial.stale, partial.behind_ms) == ((3,), True, 40)
    assert re.fullmatch(r"<(Async)?Results of a scan: 0 fetched, complete>", repr_of(partial))


async def test_segments_are_scanned_at_their_leaders(client: Any, cluster: FakeCluster) -> None:
    """Together they have each key once."""
    await meet_leaders(client)
    keys = [b"k%02d" % number for number in range(40)]
    await client.batch([Set(key, "v") for key in keys])
    found = [key for number in range(8) async for key in client.scan(segment=(number, 8), keys_only=True)]
    assert sorted(found) == keys
    assert [call.address for call in cluster.calls_of("Scan")] == [cluster.endpoints[each % 3] for each in range(8)]
    for segment in ((1, 1), (-1, 2), (0, 2**32)):
        with pytest.raises(InvalidRequest, match="there is no segment"):
            client.scan(segment=segment)


@pytest.mark.long
def test_a_finished_call_is_freed_without_the_garbage_collector(cluster: FakeCluster) -> None:
    """It holds its request, which may have megabytes."""
    gc.collect()
    gc.disable()
    try:
        with Client(cluster.endpoints) as client:
            before = sum(Call in type(each).__mro__ for each in gc.get_objects())
            client.batch([Set("k", "v")])
            assert list(client.scan(keys_only=True)) == [b"k"]
            assert sum(Call in type(each).__mro__ for each in gc.get_objects()) == before
    finally:
        gc.enable()


def test_results_are_read_in_pages(cluster: FakeCluster) -> None:
    """`_next_page` continues where the iterator is."""
    with Client(cluster.endpoints) as client:
        client.batch([Set(key, "v") for key in "abcd"])
        keys = client.scan(keys_only=True, page_size=3)
        assert [next(keys), keys._next_page(), keys._next_page(), keys._next_page()] == [
            b"a",
            [b"b", b"c"],
            [b"d"],
            None,
        ]


async def test_count_adds_the_numbers_of_all_pages(client: Any, cluster: FakeCluster) -> None:
    """The number of records with a prefix, in a range, or of all. A missing partition is an error."""
    for number in range(10):
        await client.set(f"k{number}", "v")
    await client.set("other", "v")
    assert await client.count() == 11
    assert len(cluster.calls_of("Scan")) == 3
    assert await client.count(prefix="k") == 10
    assert await client.count(start="k8", end="l") == 2
    assert await client.count(prefix="none") == 0
    incomplete = error_for("INCOMPLETE", "3 is missing", {"missing": "3"})
    cluster.faults.append(Fault("Scan", times=1_000, error=incomplete))
    with pytest.raises(Incomplete):
        await client.count(timeout=0.3)


@pytest.mark.parametrize("scan", [{"prefix": "a", "start": "b"}, {"prefix": "a", "end": "b"}, {"page_size": 0}])
async def test_an_invalid_scan_is_refused(client: Any, scan: Any) -> None:
    """Nothing is sent."""
    with pytest.raises(InvalidRequest):
        client.scan(**scan)


async def test_a_batch_returns_a_result_for_each_operation(client: Any, cluster: FakeCluster) -> None:
    """Records, versions and errors, in the order of the operations."""
    await client.set("old", "v")
    results = await client.batch(
        [Set("new", "1", {"n": "1"}), Get("old"), Get("none"), Delete("old"), Set("", "x")], raise_on_error=False
    )
    assert results[0] > 0
    assert isinstance(results[2], KeyNotFound)
    assert results[3] > 0
    assert isinstance(results[4], InvalidRequest)
    assert len(cluster.calls_of("Batch")) == 1
    assert await client.batch([]) == []


async def test_a_batch_without_an_answer_is_applied_once(client: Any, cluster: FakeCluster) -> None:
    """All commands are retried with the same ids and anchors."""
    cluster.faults.append(Fault("Batch", times=2, applied=True))
    operations = [Set(f"k{number}", "v") for number in range(30)]
    results = await client.batch(operations, raise_on_error=False)
    assert all(isinstance(result, int) for result in results)
    assert cluster.store.applied == 30
    assert len(cluster.calls_of("Batch")) == 3


async def test_each_leader_gets_one_request_of_a_batch(client: Any, cluster: FakeCluster) -> None:
    """No node has to forward operations. The results have the order of the operations."""
    await meet_leaders(client)
    await client.set("k0", "v")
    keys = [b"k%d" % number for number in range(60)]
    versions = await client.batch([Set(key, key) for key in keys])
    assert [record.value for record in await client.batch([Get(key) for key in keys])] == keys
    assert [record.version for record in await client.batch([Get(key) for key in keys])] == versions
    calls = cluster.calls_of("Batch")
    assert len(calls) == 3 * len(cluster.nodes)
    for call in calls:
        assert {cluster.leader_of(request_of(each).key).address for each in call.request.operations} == {call.address}


async def test_a_failing_leader_does_not_affect_the_rest_of_a_batch(client: Any, cluster: FakeCluster) -> None:
    """Only its operations are retried, and only they have an error if it is final."""
    await meet_leaders(client)
    await client.set("k0", "v")
    keys = [b"k%d" % number for number in range(60)]
    failing = cluster.leader_of(keys[0])
    cluster.faults = [Fault("Batch", failing.address, error=error_for("BATCH_TOO_LARGE", "too large"))]
    results = await client.batch([Set(key, "1") for key in keys], raise_on_error=False)
    for key, result in zip(keys, results, strict=True):
        assert isinstance(result, InvalidRequest if cluster.leader_of(key) is failing else int)
    mark = len(cluster.calls_of("Batch"))
    cluster.faults = [Fault("Batch", failing.address, error=error_for("NO_QUORUM", "no leader"))]
    assert all(isinstance(result, int) for result in await client.batch([Set(key, "2") for key in keys]))
    assert len(cluster.calls_of("Batch")) == mark + len(cluster.nodes) + 1


async def test_only_the_operations_of_refusing_partitions_are_retried(client: Any, cluster: FakeCluster) -> None:
    """The caller gets a result for each operation."""
    refusing = partition_of(b"k0", cluster.store.partitions)
    cluster.partition_errors[refusing] = error_for("NO_QUORUM", "no quorum")
    results = await client.batch([Set(f"k{number}", "v") for number in range(30)], raise_on_error=False)
    assert all(isinstance(result, int) for result in results)
    assert cluster.store.applied == 30
    again = [op.set.key for op in cluster.calls_of("Batch")[1].request.operations]
    assert again
    assert {partition_of(key, cluster.store.partitions) for key in again} == {refusing}


async def test_topology_status_and_explanation(client: Any, cluster: FakeCluster) -> None:
    """They refer to nodes by name."""
    await client.set("k", "val", {"n": "1"})
    topology = await client.admin.topology()
    assert [node.name for node in topology.nodes] == ["node-1", "node-2", "node-3"]
    assert topology.nodes[0].state == "NORMAL"
    assert topology.nodes[0].liveness == "ALIVE"
    assert topology.partitions[1].leader == "node-2"
    status = await client.admin.status()
    assert sum(node.partitions_led for node in status.nodes) == cluster.store.partitions
    explanation = await client.admin.explain("k")
    assert explanation.partition == partition_of(b"k", cluster.store.partitions)
    assert explanation.indexes == {"n": [b"1"]}
    assert explanation.value_bytes == 3


async def test_too_large_and_unknown_requests_are_not_retried(patient_client: Any, cluster: FakeCluster) -> None:
    """The error is raised at once."""
    with pytest.raises(InvalidRequest) as caught:
        await patient_client.set("k", b"v" * 5_000_000)
    assert caught.value.reason == "MESSAGE_TOO_LARGE"
    cluster.faults.append(Fault("Explain", error=error_for("UNIMPLEMENTED", "not here")))
    with pytest.raises(Unsupported):
        await patient_client.admin.explain("k")


@pytest.mark.parametrize("key", [bytearray(b"k"), 7, None])
async def test_a_key_of_the_wrong_type_is_refused(client: Any, key: Any) -> None:
    """Nothing is converted silently."""
    with pytest.raises(TypeError, match="bytes or str"):
        await client.get(key)


async def test_without_any_node_calls_are_unavailable(client: Any, cluster: FakeCluster) -> None:
    """The error says that nothing was applied."""
    await client.set("k", "v")
    for node in cluster.nodes:
        await asyncio.to_thread(node.stop)
    with pytest.raises(Unavailable) as caught:
        await client.get("k", timeout=0.5)
    assert caught.value.reason == "NO_ENDPOINT"
    with pytest.raises(Unavailable) as caught:
        await client.set("k", "w", timeout=0.5)
    assert caught.value.reason == "NO_ENDPOINT"


async def test_a_closed_client_raises_value_error(client: Any) -> None:
    """The same error as for a closed file."""
    await client.close()
    with pytest.raises(ValueError, match="closed"):
        await client.get("k")


@pytest.mark.long
async def test_concurrent_calls_can_share_one_client(client: Any, cluster: FakeCluster) -> None:
    """From threads and from tasks."""
    await asyncio.gather(*(client.set(f"k{number}", str(number)) for number in range(60)))
    records = await asyncio.gather(*(client.get(f"k{number}") for number in range(60)))
    assert [record.value for record in records] == [str(number).encode() for number in range(60)]
    assert cluster.store.applied == 60


async def test_conditions_and_counters(client: Any, cluster: FakeCluster) -> None:
    """A refused mutation is not repeated, because another attempt would have the same outcome."""
    version = await client.set("k", "1", if_absent=True)
    refused = await error_of(client.set("k", "2", if_absent=True))
    assert isinstance(refused, ConditionNotMet)
    assert refused.current_version == pickle.loads(pickle.dumps(refused)).current_version == version
    assert await client.increment("k", if_version=version) == 2
    assert isinstance(await error_of(client.increment("k", if_version=version)), ConditionNotMet)
    assert isinstance(await error_of(client.delete("k", if_version=version)), ConditionNotMet)
    assert await client.increment("k", -2, if_present=True) == 0
    assert await client.delete("k", if_present=True) == version + 3
    absent = await error_of(client.delete("k", if_present=True))
    assert isinstance(absent, ConditionNotMet)
    assert absent.current_version == 0
    await client.set("k", "text")
    not_a_number = await error_of(client.increment("k"))
    assert (type(not_a_number), not_a_number.reason) == (Conflict, "NOT_A_NUMBER")
    assert len(cluster.calls_of("Set") + cluster.calls_of("Delete") + cluster.calls_of("Increment")) == 10


@pytest.mark.parametrize("call", ["set", "increment"])
async def test_a_lost_answer_does_not_hide_that_the_condition_was_met(
    client: Any, cluster: FakeCluster, call: str
) -> None:
    """The attempts have one request_id, so the second returns the outcome of the first. A refusal is final, too."""
    arguments = ("k", "1") if call == "set" else ("k",)
    cluster.faults.append(Fault(call.capitalize(), applied=True))
    assert await getattr(client, call)(*arguments, if_absent=True) == 1
    cluster.faults.append(Fault(call.capitalize(), applied=True))
    assert isinstance(await error_of(getattr(client, call)(*arguments, if_absent=True)), ConditionNotMet)
    assert cluster.store.applied == 1


async def test_each_refused_operation_of_a_batch_has_its_own_error(client: Any) -> None:
    """With the version of its own key, although both are in one command."""
    await client.set("{x}1", "1")
    await client.set("{x}2", "2", {"i": "y"})
    results = await client.batch(
        [
            Set("{x}1", "", if_absent=True),
            Increment("{x}2", 40),
            Delete("{x}2", if_version=2),
            Set("{x}1", "", if_version=1),
        ],
        raise_on_error=False,
    )
    assert [getattr(each, "current_version", each) for each in results] == [1, 42, 3, 4]
    assert isinstance(results[2], ConditionNotMet)
    assert (await client.get("{x}2")).indexes == {"i": [b"y"]}


async def test_a_refused_mutation_can_be_resolved(client: Any, cluster: FakeCluster) -> None:
    """Its outcome is APPLIED, which it is in the log, and the result has the error."""
    await client.set("k", "1")
    cluster.faults = [Fault("Set", times=1_000, applied=True)]
    with pytest.raises(InDoubt) as caught:
        await client.set("k", "2", if_absent=True, timeout=0.2)
    cluster.faults.clear()
    resolution = await client.resolve(caught.value)
    assert resolution.outcome is RequestOutcome.APPLIED
    assert isinstance(resolution.results[0].error, ConditionNotMet)
    assert resolution.results[0].error.current_version == 1
