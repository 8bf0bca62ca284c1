"""This node's durable copy of the topology, which never changes to another cluster. See docs/internals/cluster.md."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeAlias

from ringhold.ring.topology import Topology

from ..statemachine.initial_replicas import stage_initial_replicas
from ..storage.checksums import add_checksum, verify_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import node_key
from .rebuilt_engine import RebuiltEngine, load_rebuilt_engine

TOPOLOGY_KEY = node_key("topology")
FIRST_TOPOLOGY_KEY = node_key("founding")
FORMED_KEY = node_key("formed")


SaveCluster: TypeAlias = Callable[[str, bool], Awaitable[None]]
"""Stores the id of the adopted cluster, and whether it is formed, outside of the engine. Durable on return."""


class ForeignTopology(Exception):
    """The topology belongs to another cluster than this node."""


@dataclass(frozen=True, slots=True)
class TopologyReplaced:
    """A newer topology has replaced the current one, if there was one. Published in the order of epochs."""

    topology: Topology


class TopologyStore:
    """The newest topology that this node has adopted, and the first one (epoch 1) of its cluster.

    A topology takes effect only when it is durable. `save_cluster` is called at the first adoption, and when the
    cluster is formed. `pin_level` is called with the feature level of a topology before it is stored, if it is new.
    """

    def __init__(
        self,
        *,
        node_id: str,
        engine: Engine,
        publish: Callable[[TopologyReplaced], None],
        save_cluster: SaveCluster | None = None,
        pin_level: Callable[[int], Awaitable[None]] | None = None,
    ) -> None:
        self._node_id = node_id
        self._engine = engine
        self._publish = publish
        self._save_cluster = save_cluster
        self._pin_level = pin_level
        self._adoption = asyncio.Lock()
        self.current = stored_topology(engine, TOPOLOGY_KEY)
        """The newest adopted topology; None if this node belongs to no cluster yet. Only `_make_current` changes it."""
        self._first_topology = stored_topology(engine, FIRST_TOPOLOGY_KEY)
        self._groups_created_here: frozenset[int] = frozenset()
        self._is_formed = engine.get(FORMED_KEY) is not None
        self._rebuilt_engine = load_rebuilt_engine(engine)

    @property
    def topology(self) -> Topology:
        """The newest adopted topology, for callers that run only after this node has joined a cluster."""
        assert self.current is not None, "this node belongs to no cluster yet"
        return self.current

    @property
    def first_topology(self) -> Topology | None:
        """Epoch 1 of the cluster, kept for founding nodes that start late; None if this node belongs to no cluster."""
        return self._first_topology

    @property
    def groups_created_here(self) -> frozenset[int]:
        """The groups whose initial replicas this process has created. Such a replica may vote at once."""
        return self._groups_created_here

    @property
    def cluster_id(self) -> str:
        """Empty if this node belongs to no cluster."""
        return self.current.cluster_id if self.current else ""

    def node_name(self, node_id: str) -> str:
        """The name of a node; its id if the topology does not contain it."""
        node = self.current.node(node_id) if self.current else None
        return node.name if node else node_id

    @property
    def is_formed(self) -> bool:
        """Whether this node has seen that a majority of the founding nodes had adopted the cluster."""
        return self._is_formed

    @property
    def rebuilt_engine(self) -> RebuiltEngine | None:
        """The record of this node's engine if it replaces a lost one; otherwise None.

        If it does, this node may have had replicas that it does not know, and that have voted.
        """
        return self._rebuilt_engine

    async def adopt(self, topology: Topology) -> None:
        """Store a topology, then make it current. Does nothing if it is not newer than the current one.

        The first adopted topology must have epoch 1; otherwise use `join`. Raises ForeignTopology.
        """
        await self.join(topology, topology)

    async def join(self, first: Topology, topology: Topology) -> None:
        """Adopt a topology. If this node belongs to no cluster yet, epoch 1 (`first`) is stored in the same batch.

        The same batch also creates the initial replicas that epoch 1 assigns to this node. They are created only once,
        and always from epoch 1, even if the node starts when the topology has changed. A node with a rebuilt engine
        creates none, because it had created them in its lost engine. Raises ForeignTopology.
        """
        async with self._adoption:  # one at a time, so that an older epoch never overwrites a newer one
            if self.current is None:
                await self._adopt_cluster(first, topology)
            else:
                await self._adopt_newer(topology, self.current)

    async def _adopt_cluster(self, first: Topology, topology: Topology) -> None:
        assert first.cluster_id == topology.cluster_id, "epoch 1 of another cluster"
        batch, groups = WriteBatch(), frozenset[int]()
        rebuilt = self._rebuilt_engine
        if rebuilt is None:
            groups = stage_initial_replicas(first, self._node_id, batch)
        elif topology.cluster_id != rebuilt.cluster_id:
            raise ForeignTopology(f"the topology has cluster id {topology.cluster_id}, this node {rebuilt.cluster_id}")
        batch.put(FIRST_TOPOLOGY_KEY, add_checksum(first.to_json()))
        await self._store(topology, batch)
        if self._save_cluster is not None:
            # The engine comes first. After a crash in between, the next start completes the adoption. In the other
            # order, the next start would find a cluster id and an empty engine, and would treat the engine as lost.
            await self._save_cluster(topology.cluster_id, False)
        self._first_topology, self._groups_created_here = first, groups
        self._make_current(topology)

    async def _adopt_newer(self, topology: Topology, current: Topology) -> None:
        if topology.cluster_id != current.cluster_id:
            raise ForeignTopology(f"the topology has cluster id {topology.cluster_id}, this node {current.cluster_id}")
        if topology.epoch > current.epoch:
            await self._store(topology, WriteBatch())
            self._make_current(topology)

    def repair(self, key: bytes) -> bool:
        """Rewrite a damaged topology record from memory. False for any other `key`, or during an adoption."""
        topology = {TOPOLOGY_KEY: self.current, FIRST_TOPOLOGY_KEY: self._first_topology}.get(key)
        if topology is None or self._adoption.locked():
            return False
        batch = WriteBatch()
        batch.put(key, add_checksum(topology.to_json()))
        self._engine.write(batch)
        return True

    async def _store(self, topology: Topology, batch: WriteBatch) -> None:
        level = self.current.effective_level if self.current else 0
        if self._pin_level is not None and topology.effective_level > level:
            await self._pin_level(topology.effective_level)
        batch.put(TOPOLOGY_KEY, add_checksum(topology.to_json()))
        self._engine.write(batch)
        await self._engine.sync()

    def _make_current(self, topology: Topology) -> None:
        self.current = topology
        self._publish(TopologyReplaced(topology))

    async def mark_formed(self) -> None:
        """Record that a majority of the founding nodes has adopted the cluster."""
        if self._save_cluster is not None:
            await self._save_cluster(self.cluster_id, True)  # first, because the next start copies it from the engine
        batch = WriteBatch()
        batch.put(FORMED_KEY, b"")
        self._engine.write(batch)
        await self._engine.sync()
        self._is_formed = True


def stored_topology(engine: Engine, key: bytes) -> Topology | None:
    """The topology under `key`, if any. Raises Damaged, and InvalidTopology if a newer version wrote it."""
    stored = engine.get(key)
    return None if stored is None else Topology.from_json(verify_checksum(stored))
