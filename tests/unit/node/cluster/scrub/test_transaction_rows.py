"""A scrub verifies the parts, decisions and claims of a partition, and takes no open transaction for damage."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.memory_engine import MemoryEngine
from support.scrubbing import damage_in
from support.small_cluster import NOT_SENT, REQUEST_LOST, SmallCluster, small_cluster
from support.transacting import abandon, declare, lose, states, transact
from support.virtual_time import virtual_time

from ringhold.api.errors import DuplicateValue
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import IndexCommand, IndexStep
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.state.statemachine.catalog import FAILED, encode_index_command, load_catalog
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, group_of, state_key
from ringhold.ring.topology import group_of_partition


def all_damage(cluster: SmallCluster) -> list[str]:
    replicas = [(node.engine, group) for node in cluster.nodes.values() for group in node.groups.group_ids]
    return [each for replica in replicas for each in damage_in(*replica)]


@asynccontextmanager
async def open_transaction() -> AsyncIterator[SmallCluster]:
    """A cluster with a claim, a refused duplicate, and a transaction that is decided but not finished."""
    async with small_cluster() as cluster:
        await declare(cluster)
        await cluster.store(kv_pb2.SetRequest(key=b"holder", value=b'{"e":1}'))
        with pytest.raises(DuplicateValue):
            await transact(cluster, then=[{"set": {"key": b"rival", "value": b'{"e":1}'}}])
        await cluster.clock.sleep(7)
        lose(cluster, "finish", REQUEST_LOST)
        sets = [{"set": {"key": cluster.key_at(node), "value": b"{}"}} for node in "bc"]
        await abandon(cluster, asyncio.create_task(transact(cluster, then=sets)), "decisions")
        yield cluster


def row_of(cluster: SmallCluster, kind: Kind) -> tuple[MemoryEngine, bytes, bytes]:
    engines = [node.engine for node in cluster.nodes.values()]
    return next((engine, *row) for engine in engines for row in engine.scan(*kind.bounds, limit=1))


def write(engine: MemoryEngine, key: bytes, stored: bytes | None) -> None:
    batch = WriteBatch()
    batch.changes[key] = stored
    engine.write(batch)


@pytest.mark.long
@virtual_time
async def test_each_kind_of_row_is_read_and_counted() -> None:
    """A flipped bit, another content and a missing row are found. So is a wrong counter in the state."""
    async with open_transaction() as cluster:
        assert all_damage(cluster) == []
        for kind, name in ((Kind.PREPARED, "prepared part"), (Kind.DECISION, "decision"), (Kind.CLAIM, "claim")):
            engine, key, stored = row_of(cluster, kind)
            for wrong in (stored[:-1] + bytes([stored[-1] ^ 1]), add_checksum(b"\xff")):
                write(engine, key, wrong)
                assert damage_in(engine, group_of(key))[0].startswith(f"a {name}: ")
            write(engine, key, None)
            assert damage_in(engine, group_of(key)) == [f"the group should have 1 {name}s but has 0"]
            write(engine, key, stored)
        engine, key, _ = row_of(cluster, Kind.PREPARED)
        state = load_state(engine, group := group_of(key))
        state.prepared_bytes += 1
        state.has_unique_index = False
        write(engine, state_key(group), add_checksum(state.SerializeToString()))
        first, second = damage_in(engine, group)
        assert "unique index" in first
        assert second.startswith(f"the prepared parts should have {state.prepared_bytes} bytes")


@virtual_time
async def test_a_locked_record_past_its_expiry_is_no_damage() -> None:
    """Neither while it is locked, nor after the part has changed it and kept its expiry."""
    async with small_cluster() as cluster:
        one, other = cluster.key_at("b"), cluster.key_at("c")
        await cluster.store(kv_pb2.SetRequest(key=other, value=b"1", ttl_ms=300))
        lose(cluster, "decide", NOT_SENT)
        running = asyncio.create_task(
            transact(cluster, then=[{"increment": {"key": key, "delta": 1}} for key in (one, other)])
        )
        await cluster.clock.sleep(1.5)
        assert any(state.prepared_parts and state.expiring_keys for state in states(cluster))
        assert all_damage(cluster) == []
        lose(cluster, "decide", NOT_SENT, times=0)
        assert (await running).results[1].increment.number == 2
        assert all_damage(cluster) == []


@virtual_time
async def test_a_duplicate_without_its_entry_is_no_damage() -> None:
    """A build of a unique index leaves it so, and fails."""
    async with small_cluster("a") as cluster:
        node, group, key = cluster.nodes["a"], group_of_partition(0), cluster.key_in(0)
        await cluster.store(kv_pb2.SetRequest(key=key, value=b'{"e":1}'))
        await declare(cluster)
        duplicate = {"key": key, "version": 1, "problem": "another record has its value", "other_key": b"other"}
        step = IndexStep(stamp=states(cluster)[0].catalog_stamp, id=1, records=[duplicate])
        command = encode_index_command(IndexCommand(step=step))
        await node.replication.proposals.propose(group, command, node.groups.log_time_ms(group))
        assert (load_catalog(node.engine, group).indexes[0].state, all_damage(cluster)) == (FAILED, [])
