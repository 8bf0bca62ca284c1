"""Patches through a gateway: results, refusals, batches, transactions, and many callers of one record."""

import asyncio
import json
from itertools import count
from zoneinfo import available_timezones

import pytest
from support.small_cluster import REPLY_LOST, SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import ConditionNotMet, Conflict, InvalidRequest, KeyNotFound, RingholdError
from ringhold.api.limits import MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edits import EDITS_MAX, ZONE_USES_MAX
from ringhold.core.language.indexes import time_zones
from ringhold.node.cluster.replication import predictions
from ringhold.node.requests.leader_service import parse_proposed
from ringhold.node.requests.router import router
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import Command, encode_patch
from ringhold.node.state.statemachine.patches import COMPUTED, encode_requested

ONE = {"n": "1"}


def patch(key, merge=b"", **fields):
    return kv_pb2.PatchRequest(key=key, merge=merge, **fields)


def put(key, value, **fields):
    return kv_pb2.SetRequest(key=key, value=value, **fields)


def operation(request):
    return kv_pb2.Operation(**{type(request).__name__.removesuffix("Request").lower(): request})


async def mutate(cluster: SmallCluster, request, node="a"):
    return await cluster.nodes[node].gateway.mutate(request, cluster.deadline)


async def get(cluster: SmallCluster, key, node="a"):
    return await cluster.nodes[node].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)


async def batch(cluster: SmallCluster, requests):
    request = kv_pb2.BatchRequest(operations=map(operation, requests))
    return (await cluster.nodes["a"].gateway.batch(request, cluster.deadline)).results


@pytest.fixture
def verdicts(monkeypatch):
    """The verdict on each attempt of a command that runs alone."""
    seen, check_room = [], router.check_room

    def counting(applied):
        seen.append(applied.outcome[0])
        check_room(applied)

    monkeypatch.setattr(router, "check_room", counting)
    return seen


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_a_patch_keeps_the_ttl_and_the_explicit_entries(owner: str) -> None:
    """Whether the gateway leads the partition or forwards the command."""
    async with small_cluster() as cluster:
        key, entries = cluster.key_at(owner), [kv_pb2.IndexEntry(name="city", value=b"Paris")]
        await mutate(cluster, put(key, b'{"n": 0.1, "big": 1.000000000000000000010}', indexes=entries, ttl_ms=60_000))
        done = await mutate(cluster, patch(key, b'{"s": "paid"}', add={"n": "0.2"}, return_record=True))
        stored = await get(cluster, key)
        assert done.record.value == stored.value == b'{"n":0.3,"big":1.000000000000000000010,"s":"paid"}'
        assert (done.version, stored.version, stored.create_version, list(stored.indexes)) == (2, 2, 1, entries)
        assert 0 < stored.ttl_ms <= 60_000


@virtual_time
async def test_conditions_upsert_and_refusals() -> None:
    """A refused patch says why, and changes nothing."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        with pytest.raises(KeyNotFound):
            await mutate(cluster, patch(key, add=ONE))
        await mutate(cluster, patch(key, add=ONE, upsert=True, ttl_ms=1_000))
        with pytest.raises(ConditionNotMet):
            await mutate(cluster, patch(key, add=ONE, condition={"version": 7}))
        assert (await mutate(cluster, patch(key, add=ONE, condition={"version": 1}))).version == 2
        await cluster.clock.sleep(1.001)
        assert (await mutate(cluster, patch(key, add=ONE, upsert=True, return_record=True))).record.value == b'{"n":1}'
        for value, message in (
            (b"[1]", "not a JSON object"),
            (b'{"n": "one"}', "it is not a number"),
            (b'{"a":' * 65 + b"1" + b"}" * 65, "more than 64 levels"),
            (b'{"a":"%b"}' % (b"x" * (MIB - 10)), "at most 1048576 are allowed"),
        ):
            await mutate(cluster, put(key, value))
            with pytest.raises(Conflict, match=message) as caught:
                await mutate(cluster, patch(key, add=ONE))
            assert (caught.value.reason, (await get(cluster, key)).value) == ("RECORD_NOT_PATCHABLE", value)
        with pytest.raises(InvalidRequest, match="keeps the TTL"):
            await mutate(cluster, patch(key, add=ONE, ttl_ms=5))


@virtual_time
async def test_a_repeated_patch_adds_once() -> None:
    """While it is pending and afterwards, with the same record in the response, and the next patch is not misled."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        anchor = (await mutate(cluster, put(key, b"{}"))).header.log_time_ms
        request = patch(key, add=ONE, request_id=b"id", anchor=anchor, return_record=True)
        first = await asyncio.gather(mutate(cluster, request), mutate(cluster, request, "b"))
        again, _ = await asyncio.gather(mutate(cluster, request), mutate(cluster, patch(key, add=ONE)))
        assert {each.record.value for each in (*first, again)} == {b'{"n":1}'}
        assert (await get(cluster, key)).value == b'{"n":2}'


@pytest.mark.parametrize("branch", ["then", "otherwise"])
@virtual_time
async def test_a_patch_sees_the_operations_before_it_in_a_transaction(branch: str) -> None:
    """In either branch, and a refused one undoes the others."""
    async with small_cluster() as cluster:
        key, gateway = cluster.key_at("b"), cluster.nodes["a"].gateway
        steps = [put(key, b'{"n":5}'), patch(key, add=ONE), patch(key, add=ONE, condition={"version": 2})]
        branches = {name: [operation(patch(key, b'{"wrong":1}', upsert=True))] for name in ("then", "otherwise")}
        branches[branch] = map(operation, [*steps, kv_pb2.GetRequest(key=key)])
        when = [{"key": key, "condition": {"absent" if branch == "then" else "present": True}}]
        done = await gateway.transact(kv_pb2.TransactRequest(when=when, **branches), cluster.deadline)
        assert (done.results[2].patch.version, done.results[3].get.value) == (3, b'{"n":7}')
        failing = map(operation, [patch(key, b'{"n":"text"}'), patch(key, add=ONE)])
        with pytest.raises(Conflict, match=r"then\[1\]"):
            await gateway.transact(kv_pb2.TransactRequest(then=failing), cluster.deadline)
        assert (await get(cluster, key)).value == b'{"n":7}'


@pytest.mark.parametrize("owner", ["a", "b"])
@virtual_time
async def test_no_command_of_a_batch_overtakes_a_patch_that_is_computed_again(owner: str, monkeypatch) -> None:
    """The leader expects a wrong row once, in the middle of commands that are proposed together."""
    async with small_cluster() as cluster:
        key, expected = cluster.key_at(owner), cluster.nodes[owner].router.proposals._predictions
        row, calls = expected.row, count()
        monkeypatch.setattr(expected, "row", lambda *given: b"" if next(calls) == 0 else row(*given))
        requests = [put(key, b"{}"), patch(key, add=ONE), put(key, b'{"n":10}'), patch(key, add=ONE)]
        for number, request in enumerate(requests):
            request.request_id = b"%d" % number
        results = await batch(cluster, requests)
        assert [each.set.version or each.patch.version for each in results] == [1, 2, 3, 4]
        assert (await get(cluster, key)).value == b'{"n":11}'


@pytest.mark.long
@virtual_time
async def test_the_patches_of_a_batch_fail_one_by_one() -> None:
    """Those that are refused, also for the size of all together, leave the others as they are."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        requests = [patch(key, add=ONE), put(key, b"{}"), patch(key, b"[]"), patch(key, add=ONE, return_record=True)]
        results = await batch(cluster, requests + [patch(key, add=ONE)] * 200)
        reasons = [each.error.reason for each in results]
        assert reasons == ["KEY_NOT_FOUND", "", "PATCH_INVALID", "ARGUMENT_INVALID", *[""] * 200]
        assert (await get(cluster, key)).value == b'{"n":200}'
        await mutate(cluster, put(key, b'{"a":"%b"}' % (b"x" * (MIB - 100))))
        results = await batch(cluster, [patch(key, add=ONE)] * 96)
        assert [each.error.reason for each in results] == [""] * 2 + ["PATCHES_TOO_LARGE"] * 94
        assert json.loads((await get(cluster, key)).value)["n"] == 2
        results = await batch(cluster, [patch(key, add=ONE), *[kv_pb2.TouchRequest(key=key)] * 20])
        assert [each.error.reason for each in results] == ["PATCHES_TOO_LARGE"] + [""] * 20


@virtual_time
async def test_few_patches_of_a_large_record_are_pending_at_a_time(monkeypatch) -> None:
    """Also if each is a command of its own. The others wait for their turn."""
    monkeypatch.setattr(predictions, "PENDING_BYTES_MAX", 4_000)
    async with small_cluster() as cluster:
        key, proposals, pending = cluster.key_at("b"), cluster.nodes["b"].router.proposals, []
        await mutate(cluster, put(key, b'{"a":"%b"}' % (b"x" * 1_000)))
        propose = proposals.propose

        def counting(*given, **named):
            outcome = propose(*given, **named)
            pending.append(proposals._admission.pending_commands)
            return outcome

        monkeypatch.setattr(proposals, "propose", counting)
        results = await batch(
            cluster, [patch(key, add=ONE, request_id=b"%d" % number, anchor=1) for number in range(30)]
        )
        assert ([each.patch.version for each in results], max(pending)) == (list(range(2, 32)), 4)


@pytest.mark.long
@virtual_time
async def test_64_callers_share_write_cycles_beside_sets(verdicts) -> None:
    """Each patch builds on the version before it, and only those that meet the first Sets are computed again."""
    async with small_cluster(replication_factor=3) as cluster:
        key, values = cluster.key_at("b"), {}

        async def setter(number):
            for round_ in range(6):
                value = 1000 * (10 * number + round_)
                values[(await mutate(cluster, put(key, b'{"n":%d}' % value), "abc"[number % 3])).version] = (
                    "set",
                    value,
                )

        async def patcher(number):
            for _ in range(5):
                done = await mutate(cluster, patch(key, add=ONE, upsert=True, return_record=True), "abc"[number % 3])
                values[done.version] = ("patch", json.loads(done.record.value)["n"])

        await asyncio.gather(*map(setter, range(4)), *map(patcher, range(64)))
        assert sorted(values) == list(range(1, 4 * 6 + 64 * 5 + 1))
        values[0] = ("set", 0)
        assert all(kind == "set" or n == values[version - 1][1] + 1 for version, (kind, n) in values.items())
        assert 0 < verdicts.count(Verdict.OTHER_BASE) <= 64
        await cluster.clock.sleep(3)
        await mutate(cluster, put(key, b""))
        expected = cluster.nodes["b"].router.proposals._predictions
        assert (expected.followed, expected._groups) == ({}, {})


@pytest.mark.long
@virtual_time
async def test_64_callers_lose_nothing_when_the_leader_fails() -> None:
    """Replies are lost and the leader hangs with patches in flight, and each of them counts once."""
    async with small_cluster(replication_factor=3) as cluster:
        key, versions, requests = cluster.key_at("b"), [], count()
        cluster.request_faults = lambda *_: REPLY_LOST if next(requests) % 7 == 0 else None

        async def patcher(number):
            for _ in range(4):
                gateway, request = cluster.nodes["ac"[number % 2]].gateway, patch(key, add=ONE, upsert=True)
                versions.append((await gateway.mutate(request, cluster.clock.now() + 60)).version)
                if len(versions) == 100:
                    cluster.hang("b", REPLY_LOST)

        await asyncio.gather(*map(patcher, range(64)))
        assert sorted(versions) == list(range(1, 257))
        assert (await get(cluster, key)).value == b'{"n":256}'


APPEND = kv_pb2.Edits(fields=[{"kind": "EDIT_KIND_APPEND", "path": "t", "operand": b"[1]"}])


@virtual_time
async def test_edits_are_applied_once_and_belong_to_the_request() -> None:
    """The same id with other edits or another TTL is another request."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        identity = {"request_id": b"id", "anchor": (await mutate(cluster, put(key, b"{}"))).header.log_time_ms}
        assert {(await mutate(cluster, patch(key, edits=APPEND, **identity), node)).version for node in "ab"} == {2}
        strict = {"kind": "EDIT_KIND_APPEND", "path": "t", "operand": b"[1]", "strict": True}
        for other in ({"fields": APPEND.fields, "new_ttl_ms": 0}, {"fields": [strict]}):
            with pytest.raises(RingholdError, match="already used"):
                await mutate(cluster, patch(key, edits=other, **identity))
        assert (await get(cluster, key)).value == b'{"t":[1]}'


@virtual_time
async def test_edits_keep_replace_or_remove_the_ttl() -> None:
    """A refused patch leaves the TTL as it is."""
    async with small_cluster() as cluster:
        key = cluster.key_at("b")
        await mutate(cluster, patch(key, edits=APPEND, upsert=True, ttl_ms=1_000))
        await mutate(cluster, patch(key, edits=APPEND, upsert=True, ttl_ms=9_000))
        assert 0 < (await get(cluster, key)).ttl_ms <= 1_000
        await mutate(cluster, patch(key, edits={"new_ttl_ms": 0}))
        with pytest.raises(Conflict):
            await mutate(cluster, patch(key, edits={"merge": b'{"t":1}', "fields": APPEND.fields, "new_ttl_ms": 5}))
        assert (await get(cluster, key)).ttl_ms == 0
        await mutate(cluster, patch(key, edits={"new_ttl_ms": 2_000}))
        await cluster.clock.sleep(3)
        with pytest.raises(KeyNotFound):
            await get(cluster, key)


@virtual_time
async def test_edits_that_a_node_could_misread_are_refused() -> None:
    async with small_cluster() as cluster:
        for wrong in (
            {"edits": APPEND, "add": ONE},
            {"edits": APPEND, "merge": b"{}"},
            {"edits": {}},
            {"edits": {"fields": [{"kind": 99, "path": "t", "operand": b"1"}]}},
            {"edits": {"fields": [{"kind": "EDIT_KIND_APPEND", "path": "t", "converting_operand": b"[]"}]}},
            {"edits": {"new_ttl_ms": 5}, "upsert": True, "ttl_ms": 5},
        ):
            with pytest.raises(InvalidRequest) as caught:
                await mutate(cluster, patch(b"k", **wrong))
            assert caught.value.reason == "PATCH_INVALID"
        many = [operation(patch(b"k", edits={"fields": [*APPEND.fields] * 64}))] * 17
        with pytest.raises(InvalidRequest, match="too many edits"):
            await cluster.nodes["a"].gateway.transact(kv_pb2.TransactRequest(then=many), cluster.deadline)


REQUESTED = encode_requested(b"{}", {}, upsert=False)


@pytest.mark.parametrize(
    ("operations", "has_patches"),
    [
        (encode_patch(b"k", REQUESTED), False),
        (encode_patch(b"k", bytes([COMPUTED]) + bytes(21)), True),
        (encode_patch(b"k", b""), True),
        (encode_patch(b"k", REQUESTED[:-1]), True),
        (encode_patch(b"k", encode_requested(b"[", {}, upsert=False)), True),
        (encode_patch(b"k", encode_requested(b"", {"n": "1e999999"}, upsert=False)), True),
        (encode_patch(b"k", REQUESTED) * 1_252, True),
    ],
    ids=["unannounced", "computed", "empty", "cut", "no JSON", "huge number", "too many"],
)
def test_a_leader_refuses_patches_that_no_gateway_sends(operations: bytes, has_patches: bool) -> None:
    """A peer can neither give the result, nor make the leader compute something unchecked."""
    parse_proposed(1, Command(b"id", 1, encode_patch(b"k", REQUESTED), owner=b"", has_patches=True).encode(), Limits())
    with pytest.raises(RingholdError):
        parse_proposed(1, Command(b"id", 1, operations, owner=b"", has_patches=has_patches).encode(), Limits())


@virtual_time
async def test_the_names_of_zones_do_not_grow_a_request_beyond_its_limits() -> None:
    times = json.dumps([{"$date": "2026-01-31T12:00", "$zone": "Asia/Gaza"}] * 8).encode()
    edit = kv_pb2.Edit(kind="EDIT_KIND_REMOVE", path="a", operand=times, converting_operand=times)
    fitting = ZONE_USES_MAX // 8
    large = patch(b"k", edits={"fields": [edit] * min(fitting, EDITS_MAX)})
    async with small_cluster() as cluster:
        await mutate(cluster, put(b"k", b"{}"))
        first, *_, last = await batch(cluster, [large] * 3)
        assert first.HasField("patch")
        assert "give the times an offset" in last.error.message
        with pytest.raises(InvalidRequest, match="give the times an offset"):
            await cluster.nodes["a"].gateway.transact(
                kv_pb2.TransactRequest(then=[operation(large)] * 16), cluster.deadline
            )


@pytest.mark.parametrize("key", ["$zone", r"\u0024\u007Aone"])
@virtual_time
async def test_many_zones_are_refused_before_their_files_are_read(key) -> None:
    operands = [f'{{"$date": "2026-01-31", "{key}": "{each}"}}' for each in sorted(available_timezones())[:EDITS_MAX]]
    edits = [{"kind": "EDIT_KIND_MAXIMUM", "path": "a", "operand": each.encode()} for each in operands]
    when = [{"key": b"k", "relation": {"field": "a", "operator": "OPERATOR_LESS", "operand": it}} for it in operands]
    async with small_cluster() as cluster:
        before = time_zones._from_database.cache_info()
        with pytest.raises(InvalidRequest, match="at most 8 zones"):
            await mutate(cluster, patch(b"k", edits={"fields": edits}))
        with pytest.raises(InvalidRequest, match="at most 8 zones"):
            await cluster.nodes["a"].gateway.transact(kv_pb2.TransactRequest(when=when), cluster.deadline)
        assert time_zones._from_database.cache_info() == before
