"""One user does not take all of a partition's room for prepared parts, decisions and waiting commands."""

import asyncio

import pytest
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import Overloaded
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import TransactionStep
from ringhold.node.cluster.replication import lock_queues
from ringhold.node.state.statemachine import parts
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import Command, encode_set
from ringhold.node.state.statemachine.steps import ATTEMPT_BYTES, part_id
from ringhold.ring.topology import group_of_partition

GROUP, OTHER_GROUP = group_of_partition(0), group_of_partition(1)


def prepare(user, number, now_ms, key=b""):
    attempt = (b"%b%d" % (user, number)).ljust(ATTEMPT_BYTES, b".")
    locks = {"home": OTHER_GROUP, "attempt_anchor_ms": now_ms, "written_keys": [key or attempt.ljust(1_000)]}
    return Command(part_id(attempt, 0), now_ms, owner=user, step=TransactionStep(attempt=attempt, prepare=locks))


def decide(user, number, now_ms):
    attempt = (b"%b%d" % (user, number)).ljust(ATTEMPT_BYTES, b".")
    part = {"group": OTHER_GROUP, "id": part_id(attempt, 0), "anchor_ms": now_ms}
    step = TransactionStep(attempt=attempt, decide={"attempt_anchor_ms": now_ms, "then": {"parts": [part]}})
    return Command(attempt + b"request", now_ms, encode_set(attempt, b"", []), 1, owner=user, step=step)


def write(user, number, now_ms):
    return Command(b"%b%d" % (user, number), now_ms, encode_set(b"locked", b"", []), 1, owner=user)


def propose(node, command):
    return node.replication.proposals.propose_request(GROUP, command, command.encode(), timeout_s=5)


def propose_until_refused(node, make, user, now_ms):
    """The outcomes of the commands that were admitted. None is applied meanwhile."""
    outcomes = []
    with pytest.raises(Overloaded, match=f"user {user.decode()} has used up its share"):
        outcomes.extend(propose(node, make(user, number, now_ms)) for number in range(100))
    return outcomes


@pytest.mark.parametrize(
    ("limit", "value", "make", "verdict"),
    [
        ("PREPARED_PARTS_MAX", 16, prepare, Verdict.PREPARED),
        ("PREPARED_BYTES_MAX", 18_000, prepare, Verdict.PREPARED),
        ("DECISIONS_MAX", 16, decide, Verdict.APPLIED),
    ],
)
@virtual_time
async def test_a_user_leaves_room_for_the_steps_of_others(monkeypatch, limit, value, make, verdict):
    """Its steps count while they are pending and when they are stored, and it can repeat them."""
    for module in (parts, lock_queues):
        monkeypatch.setattr(module, limit, value)
    async with small_cluster("a") as cluster:
        node = cluster.nodes["a"]
        now_ms = node.groups.log_time_ms(GROUP) + 1
        applied = await asyncio.gather(*propose_until_refused(node, make, b"ann", now_ms))
        assert [each.outcome[0] for each in applied] == [verdict] * 12
        with pytest.raises(Overloaded, match="its share"):
            propose(node, make(b"ann", 99, now_ms))
        assert (await propose(node, make(b"ann", 0, now_ms))).outcome[0] == verdict
        applied = await asyncio.gather(*propose_until_refused(node, make, b"bob", now_ms))
        assert {each.outcome[0] for each in applied} == {verdict}


@virtual_time
async def test_a_user_leaves_room_for_the_waiting_commands_of_others(monkeypatch):
    monkeypatch.setattr(lock_queues, "WAITING_KEYS_MAX", 16)
    async with small_cluster("a") as cluster:
        node = cluster.nodes["a"]
        now_ms = node.groups.log_time_ms(GROUP) + 1
        await propose(node, prepare(b"eve", 0, now_ms, b"locked"))
        waiting = [propose_until_refused(node, write, user, now_ms) for user in (b"ann", b"bob")]
        assert list(map(len, waiting)) == [12, 3]
        for outcome in (*waiting[0], *waiting[1]):
            outcome.cancel()
        node.replication.proposals.lock_queues.tick()
        again = propose_until_refused(node, write, b"bob", now_ms)
        assert len(again) == 12
        for outcome in again:
            outcome.cancel()
