"""The groups of a single node on an in-memory engine, and the rows in the engine."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from random import Random

from support.events import ignore
from support.raft_network import NodeTransport, RaftNetwork
from support.rows import command_of
from support.virtual_time import end_tasks, eventually

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.replication.pending import Applied
from ringhold.node.cluster.replication.proposals import Origin
from ringhold.node.cluster.replication.replication import GroupsConfig, NodeProcess, Replication
from ringhold.node.state.statemachine.contract import initial_state, load_state
from ringhold.node.state.statemachine.encoding import StoredRecord, decode_row
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.replica_records import hosted_groups, put_initial_replica


def open_groups(
    engine: Engine,
    groups: Sequence[int] = (1, 2),
    config: GroupsConfig | None = None,
) -> Replication:
    """Open groups with a single voter. Groups that are missing in the engine are created."""
    store_founding_replicas("n1", engine, groups)
    replicas = Replication(
        process=NodeProcess("n1", 1),
        engine=engine,
        clock=LoopClock(),
        rng=Random("n1"),
        transport=NodeTransport("n1", RaftNetwork()),
        publish=ignore,
        config=config,
    )
    for group in groups:
        replicas.replica_set.open(group)
    return replicas


def store_founding_replicas(node_id: str, engine: Engine, groups: Sequence[int]) -> None:
    """Create initial replicas with a single voter for the missing groups."""
    batch, hosted = WriteBatch(), set(hosted_groups(engine))
    for group in groups:
        if group not in hosted:
            put_initial_replica(batch, group, initial_state([node_id]))
    engine.write(batch)


@asynccontextmanager
async def leading_groups(
    engine: Engine,
    groups: Sequence[int] = (1, 2),
    config: GroupsConfig | None = None,
) -> AsyncIterator[Replication]:
    """Run groups with a single voter until it leads all of them."""
    replicas = open_groups(engine, groups, config)
    running = [asyncio.ensure_future(loop) for loop in (replicas.write_loop.run(), replicas.run_ticks())]
    try:
        await eventually(lambda: len(replicas.groups.led_groups) == len(groups))
        yield replicas
    finally:
        await end_tasks(running)


def propose(
    replicas: Replication, group: int, *operations: bytes, request_id: bytes, anchor_ms: int | None = None
) -> asyncio.Future[Applied]:
    """Propose a command with the anchor that a gateway would use."""
    anchor = replicas.groups.log_time_ms(group) if anchor_ms is None else anchor_ms
    command = command_of(*operations, request_id=request_id, anchor_ms=anchor)
    return replicas.proposals.propose(group, command, anchor, len(operations), origin=Origin(is_foreground=True))


def rows_of(engine: Engine, group: int) -> dict[bytes, StoredRecord]:
    start, end = keyspace.kind_range(keyspace.Kind.ROW, group)
    found = engine.scan(start, end, limit=1_000_000)
    return {keyspace.split_row_key(key)[1]: decode_row(verify_checksum(value)) for key, value in found}


def entries_of(engine: Engine, group: int) -> set[tuple[str, bytes, bytes]]:
    """(name, value, key) of every index entry."""
    start, end = keyspace.kind_range(keyspace.Kind.INDEX, group)
    return {keyspace.split_index_key(key)[1:] for key, _ in engine.scan(start, end, limit=1_000_000)}


def unapplied_entries(engine: Engine, group: int) -> list[stored.LogEntry]:
    """The log entries that are not applied yet."""
    start = keyspace.log_key(group, load_state(engine, group).applied_index + 1)
    end = keyspace.kind_range(keyspace.Kind.LOG, group).end
    return [stored.LogEntry.FromString(verify_checksum(value)) for _, value in engine.scan(start, end, limit=1_000_000)]
