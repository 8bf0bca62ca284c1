"""The durable engine position that each peer has reported, used to detect peers that run on an old state of their disk.

A backup that is restored starts with the next generation, like a restart, but without votes and acknowledgements that
its node gave after the backup. A restart never lacks a write that was reported as synced; a restored backup does. See
docs/protocols/peers.md, "Old states of a disk".
"""

from collections.abc import Iterable
from dataclasses import dataclass
from struct import Struct

from ...api.keys import prefix_end
from ...api.proto.ringhold.internal.v1 import peer_pb2
from ..runtime.clock import Clock
from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import node_key
from ..storage.scanning import scan_all
from ..storage.synced_position import NO_POSITION, EnginePosition

REPORTED_POSITION_PREFIX = node_key("reported/")

SAVE_INTERVAL_S = 5.0
"""Interval between two writes of the changed positions.

Positions that were not written are lost if this process crashes, and those that no later sync covered if the power
fails. This node then accepts a backup that was made in that time, unless another node reports a higher position.
"""

_FORMAT = Struct(">QQQQQQ")


@dataclass(slots=True)
class ReportedPosition:
    """The highest position that one node has reported.

    `generation` and `nonce` identify the newest process that reported one. `newest` is the highest position of that
    process, `earlier` the highest of all processes before it.
    """

    generation: int
    nonce: int
    earlier: EnginePosition = NO_POSITION
    newest: EnginePosition = NO_POSITION

    def required_position(self, generation: int, nonce: int) -> EnginePosition:
        """The lowest position at which the given process can have opened its engine, unless its disk is old."""
        if (generation, nonce) == (self.generation, self.nonce):
            return self.earlier
        return max(self.earlier, self.newest)

    def update(self, generation: int, nonce: int, synced: EnginePosition) -> bool:
        """Record a report. Returns whether it changed anything. Reports of earlier processes are ignored."""
        if (generation, nonce) != (self.generation, self.nonce):
            if generation <= self.generation:
                return False
            self.earlier = max(self.earlier, self.newest)
            self.generation, self.nonce, self.newest = generation, nonce, synced
            return True
        if synced <= self.newest:
            return False
        self.newest = synced
        return True

    def encode(self) -> bytes:
        """The stored form, with a checksum."""
        return add_checksum(_FORMAT.pack(self.generation, self.nonce, *self.earlier, *self.newest))

    @staticmethod
    def decode(stored: bytes) -> "ReportedPosition":
        """The inverse of `encode`. Raises Damaged."""
        payload = verify_checksum(stored)
        if len(payload) != _FORMAT.size:
            raise Damaged(f"a reported position of {len(payload)} bytes")
        generation, nonce, *positions = _FORMAT.unpack(payload)
        return ReportedPosition(generation, nonce, EnginePosition(*positions[:2]), EnginePosition(*positions[2:]))

    def to_proto(self) -> peer_pb2.ReportedPosition:
        return peer_pb2.ReportedPosition(
            generation=self.generation,
            nonce=self.nonce,
            earlier_engine_id=self.earlier.engine_id,
            earlier_batch=self.earlier.sequence,
            engine_id=self.newest.engine_id,
            synced_batch=self.newest.sequence,
        )

    @staticmethod
    def from_proto(message: peer_pb2.ReportedPosition) -> "ReportedPosition":
        return ReportedPosition(
            message.generation,
            message.nonce,
            EnginePosition(message.earlier_engine_id, message.earlier_batch),
            EnginePosition(message.engine_id, message.synced_batch),
        )


class ReportedPositions:
    """The reported positions of all peers, in memory. `save` writes them to this node's engine.

    The constructor raises Damaged and EngineFailed.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._by_node = load_reported_positions(engine)
        self._unsaved: dict[str, None] = {}

    def get(self, node_id: str) -> ReportedPosition | None:
        """None if the node has reported nothing."""
        return self._by_node.get(node_id)

    def record(self, node_id: str, generation: int, nonce: int, synced: EnginePosition) -> None:
        """Record what an accepted process of a node has reported."""
        reported = self._by_node.get(node_id)
        if reported is None:
            self._by_node[node_id] = ReportedPosition(generation, nonce, newest=synced)
        elif not reported.update(generation, nonce, synced):
            return
        self._unsaved[node_id] = None

    def forget(self, node_ids: Iterable[str]) -> None:
        """Delete the positions of nodes that were removed for good."""
        for node_id in node_ids:
            if self._by_node.pop(node_id, None) is not None:
                self._unsaved[node_id] = None

    async def run(self, clock: Clock) -> None:
        """Save changes periodically, until cancelled."""
        while True:
            await clock.sleep(SAVE_INTERVAL_S)
            self.save()

    def save(self) -> None:
        """Write all changes since the last call. They are durable after the engine's next sync."""
        if not self._unsaved:
            return
        batch = WriteBatch()
        for node_id in self._unsaved:
            reported = self._by_node.get(node_id)
            if reported is None:
                batch.delete(reported_position_key(node_id))
            else:
                batch.put(reported_position_key(node_id), reported.encode())
        self._unsaved.clear()
        self._engine.write(batch)


def load_reported_positions(engine: Engine) -> dict[str, ReportedPosition]:
    """The saved positions by node id. Raises Damaged, EngineFailed."""
    rows = scan_all(engine, REPORTED_POSITION_PREFIX, prefix_end(REPORTED_POSITION_PREFIX))
    return {
        key.removeprefix(REPORTED_POSITION_PREFIX).decode(errors="replace"): ReportedPosition.decode(stored)
        for key, stored in rows
    }


def reported_position_key(node_id: str) -> bytes:
    return REPORTED_POSITION_PREFIX + node_id.encode()
