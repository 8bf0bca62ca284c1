"""The packed reads and commands of another node, and its packed answers to those of this node."""

import asyncio
from contextlib import suppress

from fuzz.choices import Choices
from support.manual_sessions import running_peers
from support.small_cluster import small_cluster
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    Frame,
    PackedCommands,
    PackedOutcomes,
    PackedReads,
    PackedRows,
    Reply,
)
from ringhold.node.cluster.peers.exchange import RequestLost
from ringhold.node.requests.router.forwarding import answer_in, applied_in

PENDING_READS = 3


def fill(message: PackedReads | PackedRows | PackedCommands | PackedOutcomes, choices: Choices) -> None:
    """Add entries with a small value in each list, because random lists seldom fit each other."""
    for _ in range(choices.byte() % 4):
        for field in message.DESCRIPTOR.fields:
            is_bytes = field.type == field.TYPE_BYTES
            getattr(message, field.name).append(choices.octets() if is_bytes else choices.byte() % 10)


@virtual_time
async def check(data: bytes) -> None:
    """Each complete call gets one answer, and each call of this node ends with a result or a timeout."""
    choices = Choices(data)
    async with small_cluster("a", is_checked=False) as cluster, running_peers() as peers:
        node = cluster.nodes["a"]
        peers.exchange.start(node.service, node.leader_side.service)
        session = peers.connect()
        own_reads = [peers.read(b"k") for _ in range(PENDING_READS)]
        own_write = peers.propose(b"w")
        await run_ready_tasks()
        asked: list[int] = []
        while choices.has_more:
            reads, rows = choices.message(PackedReads), choices.message(PackedRows)
            fill(reads, choices)
            fill(rows, choices)
            commands, outcomes = choices.message(PackedCommands), choices.message(PackedOutcomes)
            fill(commands, choices)
            fill(outcomes, choices)
            asked += reads.ids[: min(len(reads.timeouts_ms), len(reads.groups), len(reads.keys))]
            asked += commands.ids[: min(len(commands.timeouts_ms), len(commands.groups), len(commands.commands))]
            frame = Frame(reads=reads, commands=commands, outcomes=outcomes, replies=[Reply(packed_rows=rows)])
            peers.exchange.frame_received(session, frame)
            await run_ready_tasks()
        await asyncio.wait([*own_reads, own_write])
        with suppress(RequestLost):
            assert applied_in(own_write.result(), 0, 1).outcome
        for read in own_reads:
            with suppress(RequestLost):
                assert len(answer_in(read.result(), 1, [b"k"], 0).rows) == 1
        answered = [each for reply in session.replies for each in reply.packed_rows.ids or [reply.id]]
        answered += [each for frame in session.sent for each in frame.outcomes.ids]
        assert sorted(answered) == sorted(asked)
        assert peers.request_errors == []
