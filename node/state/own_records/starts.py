"""Records each start of this node on this disk, to show whether the disk has what an earlier process reported.

Generations and batch numbers also rise on a copy of a disk, with each restart. But a copy never gets the starts of the
original, and never changes how far it has followed one. See docs/internals/network.md, "Old and copied disks".
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter
from struct import Struct
from typing import NamedTuple

from ringhold.core.language.keys import prefix_end

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import node_key
from ..storage.scanning import scan_all
from ..storage.synced_position import NO_POSITION, EnginePosition

START_PREFIX = node_key("start/")
UNKNOWN_NONCE = 0

_FORMAT = Struct(">QQQQ")  # generation, nonce, and the engine's id and batch number when it was opened
_GENERATION = attrgetter("generation")


class ProcessIncarnation(NamedTuple):
    """One process of a node, and its engine's position at its start. The random `nonce` tells disk copies apart."""

    generation: int
    nonce: int
    opened: EnginePosition = NO_POSITION


class EarlierStart(NamedTuple):
    """What a disk has of one generation: the process that ran on it, and the last batch before the next start.

    The nonce is unknown if that start was of release 0.1.0, or ended before its first sync.
    """

    generation: int
    nonce: int
    last_batch: int


def earlier_start(starts: Sequence[ProcessIncarnation], own: ProcessIncarnation, generation: int) -> EarlierStart:
    """What this disk has of a generation. `starts` are the processes before the process `own`.

    >>> starts = [ProcessIncarnation(1, 71, EnginePosition(5, 0)), ProcessIncarnation(3, 73, EnginePosition(5, 40))]
    >>> [tuple(earlier_start(starts, ProcessIncarnation(4, 74, EnginePosition(5, 90)), each)) for each in (1, 2, 3)]
    [(1, 71, 40), (2, 0, 40), (3, 73, 90)]
    """
    first, after = bisect_left(starts, generation, key=_GENERATION), bisect_right(starts, generation, key=_GENERATION)
    following = starts[after] if after < len(starts) else own
    return EarlierStart(generation, starts[first].nonce if first < after else UNKNOWN_NONCE, following.opened.sequence)


def load_starts(engine: Engine) -> list[ProcessIncarnation]:
    """The stored starts, in the order of their generations. Raises Damaged, EngineFailed."""
    return [decode_start(stored) for _, stored in scan_all(engine, START_PREFIX, prefix_end(START_PREFIX))]


def save_start(engine: Engine, starts: Sequence[ProcessIncarnation], own: ProcessIncarnation) -> None:
    """Store this start, durably with the next sync.

    No start is ever deleted: a copy that has forgotten one could pass for the original. None is replaced either,
    which a process with an old identity file would do.
    """
    if not starts or starts[-1].generation < own.generation:
        stored = add_checksum(_FORMAT.pack(own.generation, own.nonce, *own.opened))
        engine.write(WriteBatch({START_PREFIX + b"%010d" % own.generation: stored}))


def decode_start(stored: bytes) -> ProcessIncarnation:
    """Decode a stored start. Raises Damaged."""
    payload = verify_checksum(stored)
    if len(payload) != _FORMAT.size:
        raise Damaged(f"a start of {len(payload)} bytes")
    generation, nonce, engine_id, sequence = _FORMAT.unpack(payload)
    return ProcessIncarnation(generation, nonce, EnginePosition(engine_id, sequence))
