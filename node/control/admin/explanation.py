"""Implements `Cluster.Explain`, which shows where a key is stored."""

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.hashing import key_hash, partition_of
from ringhold.ring.topology import group_of_partition

from ...requests.router.leader_cache import LeaderCache
from ...requests.router.router import Router
from ...state.own_records.topology_store import TopologyStore
from ...state.statemachine.encoding import DERIVED, ROW_HEAD_BYTES, StoredRecord, decode_indexes, decode_row
from ...state.statemachine.stored_names import public_name
from .transfer_status import node_name


class KeyExplainer:
    """Reads the record under a key, to show where it is stored and what it contains."""

    def __init__(
        self, *, topology_store: TopologyStore, router: Router, leader_cache: LeaderCache, limits: Limits
    ) -> None:
        self._store = topology_store
        self._router = router
        self._leader_cache = leader_cache
        self._limits = limits

    async def explain(self, key: bytes, deadline: float) -> cluster_pb2.ExplainResponse:
        """Where a key is stored, and what its record contains. Raises InvalidRequest, Unavailable."""
        self._limits.check_key(key)
        topology = self._store.topology
        partition = partition_of(key, topology.partitions)
        group = group_of_partition(partition)
        answer = await self._router.read(group, (key,), deadline)
        encoded, cached = answer.rows[0], self._leader_cache.get(group)
        record = StoredRecord(b"", 0, 0) if encoded is None else decode_row(encoded)
        derived = decode_indexes(encoded[ROW_HEAD_BYTES:], DERIVED) if encoded else ()
        # An index and its successor often have the same entries.
        entries = [*record.indexes, *dict.fromkeys((public_name(name), value) for name, value in derived)]
        return cluster_pb2.ExplainResponse(
            hash=key_hash(key),
            partition=partition,
            replicas=[node_name(topology, node_id) for node_id in topology.targets[partition]],
            leader="" if cached.learned_at is None else node_name(topology, cached.leader),
            exists=encoded is not None,
            version=record.version,
            create_version=record.create_version,
            value_bytes=len(record.value),
            indexes=[cluster_pb2.ExplainedEntry(name=name, value=value) for name, value in entries],
            topology_epoch=topology.epoch,
        )
