"""The record that marks an engine as rebuilt: it replaces one that was lost or damaged.

A rebuilt engine does not know which replicas the node had before, and what they had promised. The record is kept for as
long as the engine, so that no such replica is created again. See docs/internals/consensus.md#lost-replicas.
"""

import json
from dataclasses import asdict, dataclass

import msgspec

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine
from ..storage.keyspace import node_key

REBUILT_ENGINE_KEY = node_key("rebuilt")

LOST_DISKS_PAGE = "docs/operate/lost-disks.md"
"""The runbook that all messages about lost and restored disks point to."""


@dataclass(frozen=True, slots=True)
class RebuiltEngine:
    """Why and when the previous engine was replaced.

    `cluster_id` is the only cluster that the node may join. `generation` is that of the process which created this
    engine; the previous engine is kept as `engine.lost-GENERATION`. `reason` is a sentence for operators.
    `batches_lost` is None if the number is unknown.
    """

    cluster_id: str
    generation: int
    reason: str
    batches_lost: int | None

    def encode(self) -> bytes:
        return add_checksum(json.dumps(asdict(self), sort_keys=True).encode())

    @staticmethod
    def decode(stored: bytes) -> "RebuiltEngine":
        """The inverse of `encode`. Raises Damaged."""
        try:
            decoded = msgspec.json.decode(verify_checksum(stored), type=RebuiltEngine)
        except (msgspec.DecodeError, RecursionError) as error:
            raise Damaged(f"the record of a rebuilt engine can't be decoded: {error}") from error
        if decoded.encode() != stored:
            raise Damaged("the record of a rebuilt engine has unknown fields")
        return decoded


def load_rebuilt_engine(engine: Engine) -> RebuiltEngine | None:
    """The stored record; None if the engine was not rebuilt. Raises Damaged, EngineFailed."""
    stored = engine.get(REBUILT_ENGINE_KEY)
    return None if stored is None else RebuiltEngine.decode(stored)
