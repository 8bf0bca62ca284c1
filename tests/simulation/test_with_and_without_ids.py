"""A request ID changes nothing but the safety of a retry: each kind of write runs with and without one, at each limit.

Every run has its own cluster with the same records, so that keys and claims fall into the same partitions.
"""

import asyncio
import json
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from simulation.test_index_builds import settled, soon
from simulation.test_quotas import LAG_S, limit
from simulation.world.machines import DISK_RESERVE_BYTES, PARTITIONS
from support.call_server import dispatcher_of, plain_caller
from support.simulated_cluster import cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.core.wire.access import message_of
from ringhold.core.wire.commands import ANCHOR_WANTED, MUTATIONS_PER_COMMAND_MAX, REQUEST_ID_KEY
from ringhold.node.cluster.replication.write_loop import WriteLoop
from ringhold.node.requests.transactions.coordinator import Coordinator
from ringhold.node.server.methods import KV, METHODS, QUERIES
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.ring.access import Grant, Right, Role, User
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

TIMEOUT_S = 0.5
MANY = MUTATIONS_PER_COMMAND_MAX + 4
NO_EFFECT = {Reason.DISK_FULL, Reason.OVERLOADED, Reason.PERMISSION_DENIED}
"""The refusals that come before the log."""
OUT_OF_TIME = {Reason.LOCKED, Reason.IN_DOUBT, Reason.NO_QUORUM}
"""A write that waits for a lock ends with one of these, depending on when its last attempt began."""


def setting(key, **fields):
    return {"set": {"key": key, "value": json.dumps(fields).encode()}}


def deleting(key):
    return {"delete": {"key": key}}


def spread(name, count=16):
    return [b"k/%b/%d" % (name, number) for number in range(count)]


def tagged(name, count=MANY):
    return [b"k/{tag}%b/%d" % (name, number) for number in range(count)]


def users(keys):
    return [setting(key, email=key.decode()) for key in keys]


def batch(operations):
    return f"{KV}/Batch", kv_pb2.BatchRequest(operations=operations)


def transaction(operations, **others):
    return f"{KV}/Transact", kv_pb2.TransactRequest(then=operations, **others)


def patch_first(filter_text):
    criteria = {"prefix": b"k/job", "filter": filter_text, "allow_scan": True}
    return f"{QUERIES}/PatchFirst", queries_pb2.PatchFirstRequest(criteria=criteria, edits={"merge": b'{"taken":1}'})


def writes():
    """The method and the request of each kind of write. None depends on another."""
    return {
        "set": (f"{KV}/Set", kv_pb2.SetRequest(key=b"k/new", value=b"{}")),
        "set of a unique value": (f"{KV}/Set", kv_pb2.SetRequest(key=b"k/ann", value=b'{"email":"ann"}')),
        "set with previous": (f"{KV}/Set", kv_pb2.SetRequest(key=b"k/a", value=b'{"n":100}', return_previous=True)),
        "unmet condition": (f"{KV}/Set", kv_pb2.SetRequest(key=b"k/b", value=b"{}", condition={"absent": True})),
        "delete": (f"{KV}/Delete", kv_pb2.DeleteRequest(key=b"k/c")),
        "delete of nothing": (f"{KV}/Delete", kv_pb2.DeleteRequest(key=b"k/missing")),
        "increment": (f"{KV}/Increment", kv_pb2.IncrementRequest(key=b"k/count", delta=1)),
        "touch": (f"{KV}/Touch", kv_pb2.TouchRequest(key=b"k/d", ttl_ms=3_600_000)),
        "patch": (f"{KV}/Patch", kv_pb2.PatchRequest(key=b"k/e", merge=b'{"more":1}', return_record=True)),
        "patch first": patch_first("{}"),
        "patch first of none": patch_first('{"n": 7}'),
        "transaction in a partition": transaction([setting(key) for key in tagged(b"t", 2)]),
        "transaction": transaction([setting(key) for key in spread(b"t", 4)]),
        "transaction of unique values": transaction(users(spread(b"tu", 4))),
        "transaction of deletes": transaction(
            [deleting(key) for key in spread(b"td", 2)], when=[{"key": key, "value": b'{"n": 1}'} for key in COMPARED]
        ),
        "batch": batch([setting(key) for key in spread(b"b")]),
        "batch of unique values": batch(users(spread(b"bu", 64))),
        "batch of deletes": batch([deleting(key) for key in spread(b"bd")]),
        "long batch of unique values": batch(users(tagged(b"lu", 3 * MUTATIONS_PER_COMMAND_MAX))),
        "long batch of deletes": batch([deleting(key) for key in tagged(b"ld")]),
        "long batch of a set and deletes": batch([setting(b"k/{tag}new"), *map(deleting, tagged(b"lm"))]),
        "ordered batch of deletes": batch([deleting(key) for key in [*tagged(b"od"), *tagged(b"od", 1)]]),
        "ordered batch of sets": batch([setting(b"k/same", n=number) for number in range(MANY)]),
    }


COMPARED = spread(b"compared", 3)
SINGLE = [b"k/a", b"k/b", b"k/c", b"k/d", b"k/e", b"k/job"]
STORED = [*SINGLE, *COMPARED, *spread(b"td", 2), *spread(b"bd"), *tagged(b"ld"), *tagged(b"lm"), *tagged(b"od")]
LOCKED = [*SINGLE, b"k/new", b"k/ann", *spread(b"t", 1), *spread(b"bd", 1), *tagged(b"ld")[-1:]]


@asynccontextmanager
async def no_limit(_made):
    yield


@asynccontextmanager
async def quota(made):
    await limit(made.node(0), b"k/", 10, "root")
    await pass_time(LAG_S)
    yield


@asynccontextmanager
async def disk(free_bytes, made):
    for machine in made.machines:
        machine.device.free_bytes = free_bytes
    await pass_time(3)
    yield


@asynccontextmanager
async def overload(_made):
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(WriteLoop, "refuses_commands", True)
        yield


@asynccontextmanager
async def locks(made):
    """A transaction has prepared its parts, and is slow to decide."""
    node, decide = made.node(0), Coordinator._propose_decision
    is_prepared = asyncio.Event()

    async def decide_late(coordinator, plan, *others):
        if plan.command.request_id == b"slow":
            is_prepared.set()
            await asyncio.Event().wait()
        return await decide(coordinator, plan, *others)

    request = kv_pb2.TransactRequest(then=[setting(key, email=key.decode()) for key in LOCKED], request_id=b"slow")
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(Coordinator, "_propose_decision", decide_late)
        monkeypatch.setattr(Coordinator, "in_progress", lambda _, attempts: list(attempts))
        slow = asyncio.create_task(node.gateway.transact(request, soon(node)))
        await is_prepared.wait()
        yield
        slow.cancel()


@asynccontextmanager
async def permissions(made):
    """The user may write only some of the keys of most batches and transactions."""
    grants = [Grant(Right.READ, b"k/"), *(Grant(Right.WRITE, each) for each in (b"k/b", b"k/t/0", b"k/{tag}ld/1"))]
    await change_access(made.node(0), Role("writer", tuple(grants)))
    yield


LIMITS = {
    "none": (no_limit, None),
    "quota": (quota, Reason.QUOTA_EXCEEDED),
    "full disk": (partial(disk, DISK_RESERVE_BYTES - 1), Reason.DISK_FULL),
    "room only for deletes": (partial(disk, DISK_RESERVE_BYTES // 5), Reason.DISK_FULL),
    "no room": (partial(disk, 0), Reason.DISK_FULL),
    "overload": (overload, Reason.OVERLOADED),
    "locks": (locks, Reason.LOCKED),
    "permissions": (permissions, Reason.PERMISSION_DENIED),
}
"""How to reach each limit, and the reason with which it refuses a Set."""


async def change_access(node, *operations):
    request = ChangeAccessRequest(operations=map(message_of, operations))
    await node.administration.access_commands.change_access(request, soon(node), None)


class Effect(NamedTuple):
    """What a write has returned, the rows that it has added to the tables of outcomes, and its logged commands."""

    reasons: list[str]
    outcomes: int
    commands: int
    notes: int


async def without_id(call, method, request, _request_id):
    return await call(method, request)


async def with_header(call, method, request, request_id):
    return await call(method, request, (REQUEST_ID_KEY, request_id.hex()))


async def asking_for_anchors(call, method, request, request_id):
    """As the Python client sends an ID that the application has chosen."""
    request.request_id = request_id
    if method != f"{KV}/Batch":
        request.anchor = ANCHOR_WANTED
        with pytest.raises(RingholdError) as raised:
            await call(method, request)
        if raised.value.reason != Reason.REQUEST_EXPIRED:
            raise raised.value
        request.anchor = int(raised.value.details["anchor"])
        return await call(method, request)
    mutations = [getattr(each, each.WhichOneof("kind")) for each in request.operations]
    for each in mutations:
        each.anchor = ANCHOR_WANTED
    response = await call(method, request)
    anchored = [at for at, each in enumerate(response.results) if each.error.reason == Reason.REQUEST_EXPIRED]
    anchors = {partition_of(mutations[at].key, PARTITIONS): response.results[at].error.metadata for at in anchored}
    for each in mutations:  # those that were refused stay in the batch, so that the others keep their commands
        each.anchor = int(anchors.get(partition_of(each.key, PARTITIONS), {"anchor": ANCHOR_WANTED})["anchor"])
    return await call(method, request) if anchored else response


async def reasons_of(sending):
    try:
        response = await sending
    except RingholdError as error:
        reasons = [error.reason]
    else:
        reasons = [each.error.reason for each in response.results] if type(response) is kv_pb2.BatchResponse else [""]
    return [Reason.LOCKED if each in OUT_OF_TIME else each for each in reasons]


async def prepare(made):
    """Store the records, and return a function that makes a user's gRPC call."""
    node = made.node(0)
    definition = {"name": "by_email", "prefix": b"k/", "fields": ["email"], "unique": True}
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node))
    await settled(node)
    await node.gateway.batch(batch([setting(key, n=1) for key in STORED])[1], soon(node))
    role = Role("writer", (Grant(Right.READ, b"k/"), Grant(Right.WRITE, b"k/")))
    await change_access(node, User("root", ("admin",)), role, User("ann", ("writer",)))
    backends = SimpleNamespace(gateway=node.gateway)
    handlers = {each: each.handler(backends) for each in METHODS.values() if each.name in dict(writes().values())}
    dispatcher = dispatcher_of(handlers, clock=node._clock, rules=lambda: node.access_rules)

    async def call(method, request, *headers):
        caller = plain_caller()
        caller.headers, caller.is_grpc = headers, True
        caller.rules, caller.permissions = node.access_rules, node.access_rules.permissions()["ann"]
        return await dispatcher.call(METHODS[method], request, caller, TIMEOUT_S)

    return call


async def run_all(send, reach_limit, nodes):
    """The effect of each write, and the records at the end."""
    logged, apply_once = {}, RecordStateMachine._apply_once

    def counting(machine, command, staged):
        if command.owner == b"ann" and machine in at_leaders:  # followers apply it later
            position = machine._group, machine.state.applied_index, len(machine._progress.outcomes)
            logged[position] = command.request_id.startswith(b"first/")
        return apply_once(machine, command, staged)

    async with cluster(nodes) as made:
        node, call, effects = made.node(0), await prepare(made), {}
        leaders = {group: made.node(number) for number in range(nodes) for group in made.led_by(number)}
        at_leaders = [leaders[each].groups.state_machine(each) for each in map(group_of_partition, range(PARTITIONS))]
        states = [each.state for each in at_leaders]
        async with reach_limit(made):
            with pytest.MonkeyPatch.context() as monkeypatch:
                monkeypatch.setattr(RecordStateMachine, "_apply_once", counting)
                for name, (method, request) in writes().items():
                    logged.clear()
                    before = sum(each.dedupe_records for each in states)
                    reasons = await reasons_of(send(call, method, request, name.encode()))
                    await pass_time(0.1)  # for the finishes
                    outcomes, are_notes = sum(each.dedupe_records for each in states) - before, Counter(logged.values())
                    effects[name] = Effect(reasons, outcomes, commands=are_notes[False], notes=are_notes[True])
        page = await node.gateway.scan(kv_pb2.ScanRequest(prefix=b"k/", limit=1_000), soon(node))
        assert not page.next_page_token
        return effects, {each.key: each.value for each in page.records}


def commands_of(request):
    """The number of commands that have the ID of a request, or one that derives from it."""
    if not isinstance(request, kv_pb2.BatchRequest):
        return 1
    keys = (getattr(each, each.WhichOneof("kind")).key for each in request.operations)
    sizes = Counter(partition_of(key, PARTITIONS) for key in keys)
    return sum(-(-size // MUTATIONS_PER_COMMAND_MAX) for size in sizes.values())


def differences(name, plain, with_id, *, finds_anchors):
    """How a write with an ID differs from the same without, beyond its notes."""
    if with_id.reasons != plain.reasons:
        yield f"ends with {Counter(with_id.reasons)} instead of {Counter(plain.reasons)}"
    notes_max = 0 if NO_EFFECT.issuperset(plain.reasons) else 2 * commands_of(writes()[name][1])
    is_plain = not any(word in name for word in ("unique", "long", "ordered", "first")) and name not in CROSS_PARTITION
    if with_id.notes > (0 if finds_anchors and is_plain else notes_max):
        yield f"logs {with_id.notes} notes"
    if Reason.LOCKED in plain.reasons:  # the number of its attempts is random
        return
    # The followers of a long batch take their claims after the first command, which is one more attempt.
    more_commands = PARTITIONS + 1 if name == "long batch of unique values" else 0
    if with_id.commands > plain.commands + more_commands:
        yield f"logs {with_id.commands} commands instead of {plain.commands}"
    if with_id.outcomes > plain.outcomes + notes_max + more_commands:
        yield f"stores {with_id.outcomes} rows instead of {plain.outcomes}"


CROSS_PARTITION = ("transaction", "transaction of deletes")
IN_CI = {("none", 1), ("full disk", 1), ("no room", 1)}
RUNS = [
    pytest.param(*each, marks=pytest.mark.long if each in IN_CI else pytest.mark.exhaustive)
    for each in ((name, nodes) for name in LIMITS for nodes in (1, 3))
]


@pytest.mark.parametrize(("limit_name", "nodes"), RUNS)
@virtual_time
async def test_an_id_adds_only_its_notes(limit_name, nodes):
    """Results and records are the same. A write that is refused before the log stores no note either."""
    reach_limit, refusal = LIMITS[limit_name]
    plain, records = await run_all(without_id, reach_limit, nodes)
    assert plain["set"].reasons == [refusal or ""]
    assert refusal == Reason.LOCKED or not any(Reason.LOCKED in each.reasons for each in plain.values())
    for send in (with_header, asking_for_anchors):
        effects, records_with_ids = await run_all(send, reach_limit, nodes)
        finds_anchors = send is with_header
        found = [
            f"{name} {difference}"
            for name in plain
            for difference in differences(name, plain[name], effects[name], finds_anchors=finds_anchors)
        ]
        assert not found, "\n".join([send.__name__, *found])
        assert records_with_ids == records
