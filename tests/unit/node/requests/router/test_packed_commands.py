"""A leader answers each packed command by itself, with the result that a request of its own would have had."""

import asyncio

import pytest
from support.small_cluster import small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import TransactionStep
from ringhold.api.proto.ringhold.v1.kv_pb2 import SetRequest
from ringhold.node.cluster.peers.exchange import RequestLost
from ringhold.node.cluster.replication.pending import KeysLocked, NotLeader
from ringhold.node.requests.leader_service import PACKED_OUTCOME_BYTES_MAX
from ringhold.node.requests.router.forwarding import applied_in
from ringhold.node.requests.router.request_timing import stages_in
from ringhold.node.state.statemachine.encoding import Verdict, decode_row
from ringhold.node.state.statemachine.operations import READ, Command, encode_operation, encode_set, encode_transaction
from ringhold.node.state.statemachine.steps import ATTEMPT_BYTES, part_id
from ringhold.ring.topology import group_of_partition

GROUP, OTHER_GROUP = group_of_partition(0), group_of_partition(1)


def anchor_of(node):
    return node.groups.log_time_ms(GROUP) + 1


def write(node, key):
    return Command(key, anchor_of(node), encode_set(key, b"v"), 1)


def propose(node, command, timeout_s=5.0):
    """Return a future of the answer."""
    answer = asyncio.get_running_loop().create_future()
    assert node.leader_side.service.propose_now(GROUP, command.encode(), timeout_s, answer.set_result)
    return answer


async def lock(node, key):
    attempt, anchor_ms = bytes(ATTEMPT_BYTES), anchor_of(node)
    locks = {"home": OTHER_GROUP, "attempt_anchor_ms": anchor_ms, "written_keys": [key]}
    command = Command(part_id(attempt, 0), anchor_ms, owner=b"", step=TransactionStep(attempt=attempt, prepare=locks))
    applied = await node.replication.proposals.propose_request(GROUP, command, command.encode())
    assert applied.outcome[0] == Verdict.PREPARED


@virtual_time
async def test_a_command_that_waits_for_a_lock_delays_no_other():
    async with small_cluster("a") as cluster:
        node, locked, free = cluster.nodes["a"], cluster.key_in(0), cluster.key_in(0, 1)
        await lock(node, locked)
        slow, quick = propose(node, write(node, locked), 0.5), propose(node, write(node, free))
        assert isinstance(await quick, tuple)
        applied = applied_in(quick.result(), 0, GROUP)
        assert (applied.outcome[0], applied.term) == (Verdict.APPLIED, node.groups.term(GROUP))
        assert not slow.done()
        with pytest.raises(KeysLocked):
            applied_in(await slow, 0, GROUP)


@virtual_time
async def test_a_follower_names_the_leader():
    async with small_cluster(replication_factor=3) as cluster:
        leader, follower, _ = cluster.topology.targets[0]
        answer = propose(cluster.nodes[follower], write(cluster.nodes[leader], cluster.key_in(0)))
        with pytest.raises(NotLeader) as caught:
            applied_in(await answer, 0, GROUP)
        assert caught.value.leader_hint == leader


@virtual_time
async def test_a_command_that_times_out_is_in_doubt_and_takes_effect_once():
    """Its repetition has a timeout of its own, and reports the wait for the disk."""
    async with small_cluster("a") as cluster:
        node, key = cluster.nodes["a"], cluster.key_in(0)
        command = write(node, key)
        node.gate.close()
        first, repeated = propose(node, command, 0.2), propose(node, command)
        with pytest.raises(RequestLost):
            applied_in(await first, 0, GROUP)
        assert not repeated.done()
        node.gate.open()
        assert applied_in(await repeated, 0, GROUP).outcome[0] == Verdict.APPLIED
        assert stages_in(repeated.result()).sync_s == pytest.approx(0.2, abs=0.05)
        assert decode_row(node.groups.read(GROUP, [key]).rows[0]).version == 1
        assert not node.leader_side.service._commit_timer.waits


@virtual_time
async def test_a_large_outcome_gets_a_reply_of_its_own():
    async with small_cluster("a") as cluster:
        node, key, value = cluster.nodes["a"], cluster.key_in(0), b"v" * PACKED_OUTCOME_BYTES_MAX
        await cluster.store(SetRequest(key=key, value=value))
        operations = encode_transaction(key, [], [encode_operation(READ, key)], [])
        node.gate.close()
        answer = propose(node, Command(b"id", anchor_of(node), operations, 2, owner=b""))
        await pass_time(0.2)
        node.gate.open()
        assert isinstance(await answer, Reply)
        assert value in applied_in(answer.result(), 0, GROUP).outcome
        assert stages_in(answer.result()).sync_s == pytest.approx(0.2, abs=0.05)


@virtual_time
async def test_an_invalid_command_is_left_to_the_ordinary_handler():
    async with small_cluster("a") as cluster:
        node, answers = cluster.nodes["a"], []
        assert not node.leader_side.service.propose_now(GROUP, b"\xff\xff", 5.0, answers.append)
        assert (answers, node.replication.admission.pending_commands) == ([], 0)
