"""Transactions over partitions: their results, their locks, and what happens when a step is lost (P16)."""

import asyncio
from random import Random
from typing import Any

import pytest
from support.small_cluster import NOT_SENT, REPLY_LOST, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import abandon, lose, settled, states, transact, transfer, value
from support.virtual_time import eventually, virtual_time

from ringhold.api.errors import InDoubt, RingholdError, Unavailable
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.transactions.coordinator import SLEEP_S_MIN, Coordinator
from ringhold.node.requests.transactions.plans import CONFLICTS_WITHOUT_WAITING
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition


async def accounts(cluster: SmallCluster) -> tuple[bytes, bytes]:
    """Two keys with 10 each, which other nodes than "a" lead."""
    keys = cluster.key_at("b"), cluster.key_at("c")
    await cluster.store(*(kv_pb2.SetRequest(key=key, value=b"10") for key in keys))
    return keys


def identity(cluster: SmallCluster, key: bytes) -> dict[str, Any]:
    group = group_of_partition(partition_of(key, cluster.topology.partitions))
    return {"request_id": b"r", "anchor": max(1, cluster.nodes["b"].groups.log_time_ms(group))}


@virtual_time
async def test_the_results_have_the_order_of_the_request() -> None:
    """Each operation sees those before it, and a version in the response is that of the record."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        steps = [
            {"set": {"key": one, "value": b"x"}},
            {"get": {"key": other}},
            {"increment": {"key": other, "delta": 5}},
        ]
        response = await transact(
            cluster, then=[*steps, {"get": {"key": one}}, {"get": {"key": other}}, {"get": {"key": b"no"}}]
        )
        written, before, counted, first, second, missing = response.results
        assert (before.get.value, counted.increment.number, first.get.value, second.get.value) == (
            b"10",
            15,
            b"x",
            b"15",
        )
        assert (written.set.version, counted.increment.version) == (first.get.version, second.get.version)
        assert missing.error.reason == "KEY_NOT_FOUND"
        await settled(cluster)


@pytest.mark.parametrize("failing", [0, 1])
@virtual_time
async def test_a_comparison_in_one_partition_chooses_the_branch_in_all(failing: int) -> None:
    """Both branches have a patch in each partition, so each leader computes both."""
    async with small_cluster() as cluster:
        keys = cluster.key_at("b"), cluster.key_at("c")
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=b'{"n": 1}') for key in keys))
        for operands, expected in ((["1", "1"], b'{"n":3}'), (["9", "0"] if failing == 0 else ["0", "9"], b'{"n":13}')):
            relations = [{"field": "n", "operator": "OPERATOR_GREATER_OR_EQUAL", "operand": each} for each in operands]
            await transact(
                cluster,
                when=[{"key": key, "relation": relation} for key, relation in zip(keys, relations, strict=True)],
                then=[{"patch": {"key": key, "add": {"n": "2"}}} for key in keys],
                otherwise=[{"patch": {"key": key, "add": {"n": "10"}}} for key in keys],
            )
            assert [await value(cluster, key) for key in keys] == [expected] * 2


@pytest.mark.parametrize(("refused", "position"), [((0,), 2), ((1,), 2), ((1, 0), 2)])
@virtual_time
async def test_a_refusal_in_any_partition_changes_nothing(refused: tuple[int, ...], position: int) -> None:
    """The error names the first refused operation of the whole branch."""
    async with small_cluster() as cluster:
        keys = await accounts(cluster)
        steps = [{"set": {"key": key, "value": b"text"}} for key in keys]
        with pytest.raises(RingholdError) as caught:
            await transact(
                cluster, then=[*steps, *({"increment": {"key": keys[each], "delta": 1}} for each in refused)]
            )
        assert (caught.value.reason, caught.value.details["operation"]) == ("NOT_A_NUMBER", str(position))
        assert [await value(cluster, key) for key in keys] == [b"10", b"10"]


@pytest.mark.parametrize("step", ["prepare", "decide", "finish"])
@pytest.mark.parametrize("fault", [NOT_SENT, REQUEST_LOST, REPLY_LOST])
@virtual_time
async def test_a_lost_message_is_repeated_without_a_second_effect(step: str, fault: str) -> None:
    """A retry through another gateway and Resolve then report the same results."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        request = transfer(one, other) | identity(cluster, one)
        lose(cluster, step, fault, times=1)
        first, again = await transact(cluster, **request), await transact(cluster, "c", **request)
        resolved = await cluster.nodes["b"].gateway.resolve(
            kv_pb2.ResolveRequest(key=one, request_id=b"r", anchor=request["anchor"]), cluster.deadline
        )
        found = [[(each.increment.number, each.increment.version) for each in one.results] for one in (first, again)]
        assert found[0] == found[1] == [(each.number, each.version) for each in resolved.results]
        assert [await value(cluster, key) for key in (one, other)] == [b"9", b"11"]
        await settled(cluster)


@pytest.mark.parametrize(
    ("step", "counter", "expected"),
    [("decide", "prepared_parts", [b"10", b"10"]), ("finish", "decisions", [b"9", b"11"])],
)
@virtual_time
async def test_the_locks_of_a_dead_gateway_end_within_three_seconds(step: str, counter: str, expected: Any) -> None:
    """A read waits for the lock, and sees all of the transaction or nothing."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        lose(cluster, step, REQUEST_LOST)
        await abandon(cluster, asyncio.create_task(transact(cluster, **transfer(one, other))), counter)
        began = cluster.clock.now()
        assert [await value(cluster, key, "b") for key in (one, other)] == expected
        assert 0.5 < cluster.clock.now() - began < 3
        await settled(cluster)


@pytest.mark.long
@virtual_time
async def test_a_gateway_that_cannot_reach_the_home_keeps_no_key_locked() -> None:
    """Its next attempt commits, because the one that was given up can no longer be decided."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        lose(cluster, "decide", NOT_SENT)
        running = asyncio.create_task(transact(cluster, **transfer(one, other)))
        await eventually(lambda: any(state.prepared_parts for state in states(cluster)))
        began = cluster.clock.now()
        await cluster.nodes["b"].gateway.mutate(kv_pb2.SetRequest(key=other, value=b"50"), cluster.deadline)
        assert cluster.clock.now() - began < 3
        lose(cluster, "decide", NOT_SENT, times=0)
        assert [each.increment.number for each in (await running).results] == [9, 51]


@pytest.mark.parametrize(("step", "error"), [("prepare", Unavailable), ("decide", InDoubt), ("finish", InDoubt)])
@virtual_time
async def test_the_error_says_whether_the_transaction_may_have_committed(step: str, error: type[Exception]) -> None:
    """It is in doubt only once the command that decides was sent."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        lose(cluster, step, REPLY_LOST)
        with pytest.raises(error) as caught:
            await transact(cluster, within_s=2, **transfer(one, other))
        assert not isinstance(caught.value, InDoubt) or caught.value.key == one
        assert await value(cluster, other) == (b"10" if step == "prepare" else b"11")


@virtual_time
async def test_a_committed_transaction_without_its_results_is_in_doubt(monkeypatch: pytest.MonkeyPatch) -> None:
    """After REQUEST_EXPIRED a client would replace the anchor, and apply the transaction again."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        monkeypatch.setattr(DedupeTable, "record_unless_stored", lambda *_: None)  # as if its anchor were too old
        lose(cluster, "finish", REPLY_LOST, times=1)
        with pytest.raises(InDoubt, match="is committed") as caught:
            await transact(cluster, **transfer(one, other))
        error = caught.value
        asked = kv_pb2.ResolveRequest(key=error.key, request_id=error.request_id, anchor=error.anchor)
        resolved = await cluster.nodes["b"].gateway.resolve(asked, cluster.deadline)
        assert (resolved.outcome, list(resolved.results)) == (kv_pb2.REQUEST_OUTCOME_APPLIED, [])


@pytest.mark.long
@virtual_time
async def test_a_gateway_that_slept_after_the_decision_returns_the_results(monkeypatch: pytest.MonkeyPatch) -> None:
    """The caller of a local directory has slept too, and is still waiting."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        decide = Coordinator.decide

        async def decide_and_sleep(*arguments: Any) -> Any:
            decided = await decide(*arguments)
            await cluster.clock.sleep(SLEEP_S_MIN + 3)
            return decided

        monkeypatch.setattr(Coordinator, "decide", decide_and_sleep)
        response = await transact(cluster, within_s=2, **transfer(one, other))
        assert [each.increment.number for each in response.results] == [9, 11]


@virtual_time
async def test_a_locked_record_outlives_its_ttl() -> None:
    """Gets and scans agree with the transaction that has compared it."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        await cluster.store(kv_pb2.SetRequest(key=other, value=b"lease", ttl_ms=300))
        lose(cluster, "decide", NOT_SENT)
        request = {"when": [{"key": other, "value": b"lease"}], "then": [{"delete": {"key": one}}]}
        running = asyncio.create_task(transact(cluster, **request))
        await cluster.clock.sleep(1.5)
        page = await cluster.nodes["a"].gateway.scan(kv_pb2.ScanRequest(prefix=other), cluster.deadline)
        assert [await value(cluster, other)] == [each.value for each in page.records] == [b"lease"]
        lose(cluster, "decide", NOT_SENT, times=0)
        assert (await running).succeeded
        await settled(cluster)
        assert await value(cluster, other) is None


@virtual_time
async def test_a_field_of_a_record_that_outlives_its_ttl_can_be_compared() -> None:
    """The leader computes from the record as the replicas see it, so the comparison does not wait for the lock."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        await cluster.store(kv_pb2.SetRequest(key=other, value=b'{"n": 1}', ttl_ms=300))
        lose(cluster, "decide", NOT_SENT)
        when = [{"key": other, "relation": {"field": "n", "operator": "OPERATOR_EQUAL", "operand": "1"}}]
        running = asyncio.create_task(transact(cluster, when=when, then=[{"delete": {"key": one}}]))
        await cluster.clock.sleep(0.5)
        assert (await transact(cluster, "b", within_s=0.5, when=when)).succeeded
        lose(cluster, "decide", NOT_SENT, times=0)
        await running


@virtual_time
async def test_shared_locks_that_overlap_do_not_keep_a_record_alive() -> None:
    """A lease expires although transactions that compare it follow each other without a gap."""
    async with small_cluster() as cluster:
        one, lease = await accounts(cluster)
        await cluster.store(kv_pb2.SetRequest(key=lease, value=b"mine", ttl_ms=300))
        lose(cluster, "decide", NOT_SENT)
        running = []
        for number in range(6):
            key = cluster.key_in(partition_of(one, cluster.topology.partitions), number)
            guarded = transact(cluster, when=[{"key": lease, "value": b"mine"}], then=[{"delete": {"key": key}}])
            running.append(asyncio.create_task(guarded))
            await cluster.clock.sleep(0.25)
        lose(cluster, "decide", NOT_SENT, times=0)
        held = [(await each).succeeded for each in running]
        assert (held[0], held[-1]) == (True, False)


@virtual_time
async def test_a_range_delete_waits_for_a_record_that_a_transaction_creates() -> None:
    """The transaction is committed, but the partition has no row for the key yet."""
    async with small_cluster() as cluster:
        one, other = cluster.key_at("b"), cluster.key_at("c")
        lose(cluster, "finish", REQUEST_LOST)
        creating = transact(cluster, then=[{"set": {"key": key, "value": b"1"}} for key in (one, other)])
        await abandon(cluster, asyncio.create_task(creating), "decisions")
        request, count = kv_pb2.DeleteRangeRequest(prefix=b"key"), 0
        while True:
            page = await cluster.nodes["b"].gateway.delete_range(request, cluster.deadline)
            count, request.page_token = count + page.count, page.next_page_token
            if not page.next_page_token:
                break
        assert (count, await value(cluster, other)) == (2, None)


@virtual_time
async def test_a_batch_keeps_its_order_behind_a_lock() -> None:
    """Its first command waits for another key, and the second must not overtake it."""
    async with small_cluster() as cluster:
        one, other = await accounts(cluster)
        free = cluster.key_in(partition_of(other, cluster.topology.partitions), 1)
        lose(cluster, "decide", REQUEST_LOST)
        await abandon(cluster, asyncio.create_task(transact(cluster, **transfer(one, other))), "prepared_parts")
        sets = [(free, b"0"), (other, b"1"), (free, b"1"), (free, b"2")]
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=each, request_id=b"id" + each) for key, each in sets))
        assert await value(cluster, free) == b"2"


@pytest.mark.parametrize("step", ["decide", "finish"])
@virtual_time
async def test_a_large_read_is_repeated_if_its_response_is_lost(step: str) -> None:
    """No partition keeps the rows."""
    async with small_cluster() as cluster:
        keys = cluster.key_at("b"), cluster.key_at("c")
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=bytes(64 * KIB)) for key in keys))
        lose(cluster, step, REPLY_LOST, times=1)
        response = await transact(cluster, then=[{"get": {"key": key}} for key in keys])
        assert [len(each.get.value) for each in response.results] == [64 * KIB] * 2
        assert sum(state.dedupe_bytes for state in states(cluster)) < 8 * KIB
        await settled(cluster)


@pytest.mark.long
@virtual_time
async def test_the_limit_on_reads_counts_all_partitions() -> None:
    """Each of them alone is within the limit."""
    async with small_cluster() as cluster:
        keys = [cluster.key_in(partition) for partition in range(3)]
        for key in keys:
            await cluster.store(kv_pb2.SetRequest(key=key, value=bytes(MIB - KIB)))
        with pytest.raises(RingholdError, match="reads at most"):
            await transact(cluster, then=[{"get": {"key": key}} for key in keys])


@pytest.mark.long
@virtual_time
async def test_all_callers_on_few_accounts_finish_with_few_repeated_attempts() -> None:
    """Readers of all accounts are not starved either, and always find the total."""
    async with small_cluster() as cluster:
        keys, rng = [b"account/%d" % number for number in range(5)], Random(1)
        await cluster.store(*(kv_pb2.SetRequest(key=key, value=b"100") for key in keys))

        async def call(number: int) -> None:
            for _ in range(4):
                if number < 2:
                    response = await transact(cluster, "abc"[number], then=[{"get": {"key": key}} for key in keys])
                    assert sum(int(each.get.value) for each in response.results) == 500
                else:
                    await transact(cluster, "abc"[number % 3], **transfer(*rng.sample(keys, 2), rng.randrange(50)))

        await asyncio.gather(*map(call, range(24)))
        assert sum([int(await value(cluster, key)) for key in keys]) == 500
        assert sum(node.gateway.coordinator.repeated for node in cluster.nodes.values()) < 24
        await settled(cluster)


@pytest.mark.parametrize(
    ("stored", "field", "operator", "operand", "holds"),
    [
        (b"10", "", "GREATER", "9.5", True),
        (b"1e2", "", "EQUAL", "100", True),
        (b"ten", "", "NOT_EQUAL", "1", False),
        (None, "", "LESS", "1", False),
        (b'{"a": {"b": 0.30}}', "a.b", "LESS_OR_EQUAL", "0.3", True),
        (b'{"a": 9007199254740993}', "a", "GREATER", "9007199254740992", True),
        (b'{"a": "\\u00e9"}', "a", "GREATER", '"z"', True),
        (b'{"a": "1"}', "a", "NOT_EQUAL", "2", False),
        (b'{"a": true}', "a", "NOT_EQUAL", "false", True),
        (b'{"a": [1]}', "a", "NOT_EQUAL", "null", True),
        (b'{"a": null}', "a", "EQUAL", "null", True),
        (b'{"a": 1}', "a.b", "NOT_EQUAL", "null", False),
        (b"{broken", "a", "NOT_EQUAL", "1", False),
        (None, "a", "EQUAL", "null", False),
    ],
)
@virtual_time
async def test_a_relation_holds_only_within_one_type(
    stored: Any, field: str, operator: str, operand: str, holds: bool
) -> None:
    """Numbers are exact, and a record or field that is missing or broken relates to nothing."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        if stored is not None:
            await cluster.store(kv_pb2.SetRequest(key=key, value=stored, indexes=[{"name": "explicit"}]))
        relation = {"field": field, "operator": f"OPERATOR_{operator}", "operand": operand}
        assert (await transact(cluster, when=[{"key": key, "relation": relation}])).succeeded is holds


async def swap(cluster: SmallCluster, keys: tuple[bytes, ...]) -> dict[str, Any]:
    """The fields of a transaction that adds 1 to each record, if it still has its present version."""
    records = [await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline) for key in keys]
    both = list(zip(keys, records, strict=True))
    return {
        "when": [{"key": key, "condition": {"version": each.version}} for key, each in both],
        "then": [{"set": {"key": key, "value": b"%d" % (int(each.value) + 1)}} for key, each in both],
    }


@virtual_time
async def test_transactions_that_have_lost_wait_in_no_queue() -> None:
    """One of those that compare the same versions wins, and a retry of each gets its first outcome."""
    async with small_cluster() as cluster:
        keys = await accounts(cluster)
        fields = await swap(cluster, keys) | identity(cluster, keys[0])
        requests = [fields | {"request_id": b"%d" % number} for number in range(12)]

        async def send_all() -> list[bool]:
            sent = (transact(cluster, "abc"[number % 3], **each) for number, each in enumerate(requests))
            return [each.succeeded for each in await asyncio.gather(*sent)]

        first = await send_all()
        assert sum(first) == 1
        assert await send_all() == first
        assert [await value(cluster, key) for key in keys] == [b"11", b"11"]
        assert not any(node.replication.proposals.lock_queues.waits for node in cluster.nodes.values())
        await settled(cluster)


@virtual_time
async def test_a_transaction_whose_versions_stay_right_waits_in_the_end() -> None:
    """A reader's lock changes no version."""
    async with small_cluster() as cluster:
        keys = await accounts(cluster)
        fields, reads = await swap(cluster, keys), [{"get": {"key": key}} for key in keys]
        lose(cluster, "finish", REQUEST_LOST, source="b", times=1)
        reading = asyncio.ensure_future(transact(cluster, "b", then=reads))
        await eventually(lambda: any(state.prepared_parts for state in states(cluster)))
        assert (await transact(cluster, **fields)).succeeded
        assert cluster.nodes["a"].gateway.coordinator.repeated == CONFLICTS_WITHOUT_WAITING + 1
        await reading
