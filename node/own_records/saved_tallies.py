"""The tallies of quotas that a node saves when it stops, so that its next start need not read their records.

They count only if theirs is the last batch of the engine. So whatever writes to the folder without knowing them, such
as an earlier release, `ringhold recover` or a process that crashes, also voids them. See docs/internals/usage.md.
"""

from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import node_key
from ..storage.sequenced import load_position
from ..storage.synced_position import EnginePosition

TALLIES_KEY = node_key("tallies")


class SavedTally(NamedTuple):
    """The records from the stored key `start` up to `position` have `used_bytes`."""

    start: bytes
    position: bytes
    used_bytes: int


@dataclass(frozen=True, slots=True)
class TalliesRecord:
    """`batch` is the one that has stored this record."""

    batch: EnginePosition
    tallies: list[SavedTally]


def save_tallies(engine: Engine, tallies: list[SavedTally]) -> None:
    """Store them as the last write of the process. Raises Damaged, EngineFailed."""
    if not tallies:
        return
    with closing(engine.snapshot()) as view:  # the cache does not follow the position
        last = load_position(view)
    if last is not None:
        record = TalliesRecord(EnginePosition(last.engine_id, last.sequence + 1), tallies)
        engine.write(WriteBatch({TALLIES_KEY: add_checksum(msgspec.json.encode(record))}))


def take_tallies(engine: Engine, opened: EnginePosition) -> list[SavedTally]:
    """Delete the record, and return its tallies if they are those of the rows at `opened`. Raises Damaged."""
    if (stored := engine.get(TALLIES_KEY)) is None:
        return []
    engine.write(WriteBatch({TALLIES_KEY: None}))
    try:
        record = msgspec.json.decode(verify_checksum(stored), type=TalliesRecord)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Damaged(f"its content can't be read: {error}") from error
    return record.tallies if record.batch == opened else []
