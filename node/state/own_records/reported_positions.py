"""The durable engine position that each peer has reported, used to detect peers that run on an old state of their disk.

A *position* is an engine's id and the number of its last synced batch. A backup that is restored starts with the next
generation, like a restart, but without votes and acknowledgements that its node gave after the backup. A restart never
lacks a write that was reported as synced; a restored backup does.
See docs/internals/network.md, "Old and copied disks".
"""

from collections.abc import Iterable
from dataclasses import dataclass
from struct import Struct

from xxhash import xxh3_128_digest

from ringhold.api.proto.ringhold.internal.v1 import peer_pb2
from ringhold.core.language.keys import prefix_end

from ...base.runtime.clock import Clock
from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import node_key
from ..storage.scanning import scan_all
from ..storage.synced_position import EnginePosition

REPORTED_POSITION_PREFIX = node_key("reported/")

SAVE_INTERVAL_S = 5.0
"""Interval between two writes of the changed positions.

Positions that were not written are lost if this process crashes, and those that no later sync covered if the power
fails. This node then accepts a backup that was made in that time, unless another node reports a higher position.
"""

_NUMBERS = Struct(">QQQQ")  # generation, nonce, engine id, batch number
_FORMAT = Struct(">QQQQ16s")  # the same, and `ReportedPosition.checksum`


@dataclass(frozen=True, slots=True)
class ReportedPosition:
    """A durable position that the process (`generation`, `nonce`) of a node has reported.

    Only that node computes `checksum`. So a peer can repeat the report, but no bug of the peer can make one up
    (docs/internals/network.md).
    """

    generation: int
    nonce: int
    position: EnginePosition
    checksum: bytes

    @staticmethod
    def of_own_engine(node_id: str, generation: int, nonce: int, position: EnginePosition) -> "ReportedPosition":
        checksum = xxh3_128_digest(_NUMBERS.pack(generation, nonce, *position) + node_id.encode())
        return ReportedPosition(generation, nonce, position, checksum)

    def is_from(self, node_id: str) -> bool:
        """Whether this node has made the report, and nothing in it has changed."""
        return self == ReportedPosition.of_own_engine(node_id, self.generation, self.nonce, self.position)

    def is_replaced_by(self, other: "ReportedPosition") -> bool:
        """Whether the other report has a higher position, and is from the same process or a later one."""
        is_same_process = (other.generation, other.nonce) == (self.generation, self.nonce)
        return other.position > self.position and (is_same_process or other.generation > self.generation)

    def encode(self) -> bytes:
        """The stored form, with a checksum of its own."""
        return add_checksum(_FORMAT.pack(self.generation, self.nonce, *self.position, self.checksum))

    @staticmethod
    def decode(stored: bytes) -> "ReportedPosition":
        """The inverse of `encode`. Raises Damaged."""
        payload = verify_checksum(stored)
        if len(payload) != _FORMAT.size:
            raise Damaged(f"a reported position of {len(payload)} bytes")
        generation, nonce, engine_id, sequence, checksum = _FORMAT.unpack(payload)
        return ReportedPosition(generation, nonce, EnginePosition(engine_id, sequence), checksum)

    def to_proto(self) -> peer_pb2.ReportedPosition:
        return peer_pb2.ReportedPosition(
            generation=self.generation,
            nonce=self.nonce,
            engine_id=self.position.engine_id,
            synced_batch=self.position.sequence,
            checksum=self.checksum,
        )

    @staticmethod
    def from_proto(message: peer_pb2.ReportedPosition) -> "ReportedPosition":
        position = EnginePosition(message.engine_id, message.synced_batch)
        return ReportedPosition(message.generation, message.nonce, position, message.checksum)


class ReportedPositions:
    """The reported positions of all peers, in memory. `save` writes them to this node's engine.

    The constructor raises Damaged and EngineFailed. It leaves out saved reports that their nodes have not made.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        saved = load_reported_positions(engine)
        self._by_node = {node_id: each for node_id, each in saved.items() if each.is_from(node_id)}
        self._unsaved: dict[str, None] = {}

    def get(self, node_id: str) -> ReportedPosition | None:
        """The position that a node has reported; None if it has reported nothing."""
        return self._by_node.get(node_id)

    def record(self, node_id: str, reported: ReportedPosition) -> None:
        """Record what an accepted process of a node has reported, unless a higher position is known."""
        known = self._by_node.get(node_id)
        if known is None or known.is_replaced_by(reported):
            self._by_node[node_id] = reported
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
