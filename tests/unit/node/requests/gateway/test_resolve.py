"""`Resolve` determines the outcome of a request, and this outcome never changes (P3)."""

from typing import Any

import pytest
from support.small_cluster import NOT_SENT, REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InDoubt, InvalidRequest, Overloaded, Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.commands import DRAWN_BYTES, DRAWN_MARK, MUTATIONS_PER_COMMAND_MAX
from ringhold.node.cluster.replication.pending import Applied
from ringhold.node.requests.router.outcomes import check_answered
from ringhold.node.state.raft.replica import TIME_ENTRY_INTERVAL_S
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, OWNED_ANCHOR_AHEAD_MS_MAX
from ringhold.node.state.statemachine.encoding import Verdict, encode_outcome
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

ID = b"id"


async def resolve(cluster: SmallCluster, key: bytes, anchor: int, request_id: bytes = ID) -> kv_pb2.ResolveResponse:
    request = kv_pb2.ResolveRequest(request_id=request_id, anchor=anchor, key=key)
    return await cluster.nodes["a"].gateway.resolve(request, cluster.deadline)


async def change(cluster: SmallCluster, key: bytes, anchor: int, value: bytes = b"v") -> kv_pb2.SetResponse:
    request = kv_pb2.SetRequest(key=key, value=value, request_id=ID, anchor=anchor)
    return await cluster.nodes["a"].gateway.mutate(request, cluster.deadline)


def log_time_ms(cluster: SmallCluster, owner: str, key: bytes) -> int:
    group = group_of_partition(partition_of(key, cluster.topology.partitions))
    return cluster.nodes[owner].groups.log_time_ms(group)


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_resolve_returns_the_outcome_of_an_applied_request(owner: str) -> None:
    """It needs only id, anchor and key, and always returns the same."""
    async with small_cluster() as cluster:
        key = cluster.key_at(owner)
        anchor = log_time_ms(cluster, owner, key)
        await change(cluster, key, anchor)
        for _ in range(2):
            answer = await resolve(cluster, key, anchor)
            assert answer.outcome == kv_pb2.REQUEST_OUTCOME_APPLIED
            assert list(answer.results) == [kv_pb2.MutationResult(version=1, existed=False)]
            assert answer.header.log_time_ms >= anchor


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_resolve_aborts_a_request_that_was_not_applied(owner: str) -> None:
    """If the request arrives later, it is rejected, whatever its mutations are."""
    async with small_cluster() as cluster:
        key = cluster.key_at(owner)
        anchor = log_time_ms(cluster, owner, key)
        assert (await resolve(cluster, key, anchor)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED
        for value in (b"v", b"other"):
            with pytest.raises(InvalidRequest) as caught:
                await change(cluster, key, anchor, value)
            assert caught.value.reason == "REQUEST_ABORTED"
            assert int(caught.value.details["log_time_ms"]) >= anchor
        assert (await resolve(cluster, key, anchor)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED


@pytest.mark.long
@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_resolve_of_an_old_anchor_uses_the_log_time_in_the_log(owner: str) -> None:
    """The log time of the entry prevents all later leaders from accepting the request."""
    async with small_cluster() as cluster:
        key = cluster.key_at(owner)
        await cluster.skip_time(1_000)
        assert (await resolve(cluster, key, 5)).outcome == kv_pb2.REQUEST_OUTCOME_UNKNOWN
        group = group_of_partition(partition_of(key, cluster.topology.partitions))
        assert cluster.nodes[owner].groups.state_machine(group).state.log_time_ms - DEDUPE_WINDOW_MS > 5


@pytest.mark.long
@virtual_time
async def test_unknown_request_is_rejected_by_the_next_leader() -> None:
    """The log time of the next leader can be lower, but not lower than in the log."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("b")
        await cluster.skip_time(1_000)
        assert (await resolve(cluster, key, 5)).outcome == kv_pb2.REQUEST_OUTCOME_UNKNOWN
        cluster.hang("b", NOT_SENT)
        with pytest.raises(InvalidRequest) as caught:
            await change(cluster, key, 5)
        assert caught.value.reason == "REQUEST_EXPIRED"


@pytest.mark.long
@virtual_time
async def test_aborted_request_stays_aborted_under_the_next_leader() -> None:
    """The outcome was in the log before it was returned."""
    async with small_cluster(replication_factor=3) as cluster:
        key = cluster.key_at("b")
        assert (await resolve(cluster, key, 5)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED
        cluster.hang("b", NOT_SENT)
        with pytest.raises(InvalidRequest) as caught:
            await change(cluster, key, 5)
        assert caught.value.reason == "REQUEST_ABORTED"


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_anchor_far_in_the_future_is_invalid(owner: str) -> None:
    """Its record would be kept until then. An anchor slightly in the future is normal after a change of the leader."""
    ahead_ms = OWNED_ANCHOR_AHEAD_MS_MAX
    assert ahead_ms >= 2 * TIME_ENTRY_INTERVAL_S * 1000
    async with small_cluster() as cluster:
        key = cluster.key_at(owner)
        now = log_time_ms(cluster, owner, key)
        assert (await resolve(cluster, key, now + ahead_ms)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED
        for anchor in (now + ahead_ms + 60_000, 2**64 - 1):
            with pytest.raises(InvalidRequest, match="outside the deduplication window"):
                await change(cluster, key, anchor)
            with pytest.raises(InvalidRequest) as caught:
                await resolve(cluster, key, anchor)
            assert caught.value.reason == "ANCHOR_INVALID"
            assert int(caught.value.details["log_time_ms"]) >= now


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"request_id": b""}, "REQUEST_ID_EMPTY"),
        ({"request_id": bytes(69)}, "REQUEST_ID_TOO_LARGE"),
        ({"anchor": 0}, "ANCHOR_INVALID"),
        ({"key": b""}, "KEY_EMPTY"),
        ({"key": bytes(4097)}, "KEY_TOO_LARGE"),
    ],
)
@virtual_time
async def test_invalid_input_is_rejected(fields: dict[str, Any], reason: str) -> None:
    """P9: nothing is proposed."""
    async with small_cluster() as cluster:
        with pytest.raises(InvalidRequest) as caught:
            await resolve(cluster, **{"key": b"k", "anchor": 1, **fields})
        assert caught.value.reason == reason
        assert cluster.requests == []


@pytest.mark.long
@pytest.mark.parametrize("trouble", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_lost_resolve_is_retried(trouble: str) -> None:
    """At the deadline it fails with Unavailable, never with InDoubt, and can be repeated."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        anchor = log_time_ms(cluster, "b", key)
        cluster.request_faults = lambda *_: trouble if len(cluster.requests) < 3 else None
        assert (await resolve(cluster, key, anchor)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED
        cluster.request_faults = lambda *_: trouble
        with pytest.raises(Unavailable, match="the outcome of the request is still unknown") as caught:
            await resolve(cluster, key, anchor)
        assert caught.value.reason == "NO_QUORUM"


@virtual_time
async def test_resolve_works_on_a_full_disk() -> None:
    """The reserve has room for the record."""
    async with small_cluster() as cluster:
        key = cluster.key_at("a")
        anchor = log_time_ms(cluster, "a", key)
        cluster.nodes["a"].replication.set_disk_full(True)
        with pytest.raises(Overloaded):
            await change(cluster, key, anchor)
        assert (await resolve(cluster, key, anchor)).outcome == kv_pb2.REQUEST_OUTCOME_ABORTED


@pytest.mark.long
@virtual_time
async def test_a_full_table_says_nothing_about_a_lost_attempt() -> None:
    """That attempt may arrive when there is room again."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        group = group_of_partition(partition_of(key, cluster.topology.partitions))
        for node_id in cluster.topology.targets_of(group):
            cluster.nodes[node_id].groups.state_machine(group).dedupe._small_limits = (0, 0)
        with pytest.raises(Overloaded, match="too many outcomes"):
            await change(cluster, key, log_time_ms(cluster, "b", key))
        faults = iter([REQUEST_LOST])
        cluster.request_faults = lambda *_: next(faults, None)
        with pytest.raises(InDoubt):
            await change(cluster, key, log_time_ms(cluster, "b", key))


def test_resolve_fails_if_the_dedupe_table_is_full() -> None:
    """Without a record, the request could still be applied later."""
    outcome = encode_outcome(Verdict.DEDUPE_FULL, 1)
    with pytest.raises(Overloaded) as caught:
        check_answered(Applied(outcome, 1, 7))
    assert (caught.value.reason, caught.value.details["log_time_ms"]) == ("DEDUPE_FULL", "7")


@virtual_time
async def test_in_doubt_error_has_all_fields_for_resolve() -> None:
    """It has id, anchor and key, even if the client sent only a key."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        cluster.request_faults = lambda *_: REPLY_LOST
        with pytest.raises(InDoubt) as caught:
            await cluster.nodes["a"].gateway.mutate(kv_pb2.DeleteRequest(key=key), cluster.clock.now() + 2)
        cluster.request_faults = lambda *_: None
        error = caught.value
        assert error.key == key
        answer = await resolve(cluster, error.key, error.anchor, error.request_id)
        assert list(answer.results) == [kv_pb2.MutationResult(version=0, existed=False)]


@virtual_time
async def test_in_doubt_errors_of_a_batch_have_their_own_key_and_command() -> None:
    """Rejected operations count, so that clients derive the same command ids."""
    async with small_cluster() as cluster:
        partition = cluster.partitions_of("b")[0]
        keys = [cluster.key_in(partition, number) for number in range(MUTATIONS_PER_COMMAND_MAX + 1)]
        operations = [kv_pb2.Operation(set=kv_pb2.SetRequest(key=key, anchor=1)) for key in keys]
        operations[0].set.indexes.add(name="")
        cluster.request_faults = lambda *_: REPLY_LOST
        generated = bytes(DRAWN_BYTES) + DRAWN_MARK  # under a caller's id, the second command would not be sent
        request = kv_pb2.BatchRequest(operations=operations, request_id=generated)
        response = await cluster.nodes["a"].gateway.batch(request, cluster.clock.now() + 2)
        refused, *errors = (result.error for result in response.results)
        assert refused.reason == "INDEX_NAME_INVALID"
        named = [(error.metadata["key"], error.metadata["request_id"]) for error in errors]
        ids = [generated.hex()] * (MUTATIONS_PER_COMMAND_MAX - 1) + [(generated + b"/1").hex()]
        assert named == list(zip((key.hex() for key in keys[1:]), ids, strict=True))
        cluster.request_faults = lambda *_: None
        answer = await resolve(cluster, keys[1], 1, generated)
        assert (answer.outcome, len(answer.results)) == (kv_pb2.REQUEST_OUTCOME_APPLIED, MUTATIONS_PER_COMMAND_MAX - 1)
        assert len((await resolve(cluster, keys[1], 1, generated + b"/1")).results) == 1
