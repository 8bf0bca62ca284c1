"""Warms what a slice of committed entries will read and change: outcomes, records, and perhaps their index rows."""

from collections.abc import Sequence
from functools import partial

from ..statemachine.index_rows import changed_index_keys
from ..statemachine.records import RecordStateMachine
from ..storage.engine import Engine
from ..storage.warming import Warming
from .applier import EntryToApply

WARMED_BYTES_MAX = 16 * 1024 * 1024
"""The write cycle waits for no more than this. Such large records are applied in many cycles anyway."""


async def warm_entries(engine: Engine, warming: Warming, entries: Sequence[EntryToApply]) -> bool:
    """Returns whether it has waited, which it does only for cold rows. Raises EngineFailed."""
    keys: list[bytes] = []
    contents: dict[bytes, bytes] = {}
    built: dict[bytes, bytes] = {}
    for each in entries:
        keys += each.reads
        if each.reads and isinstance(each.state_machine, RecordStateMachine):  # an unknown command has no reads
            entry = each.committed.entry
            contents |= each.state_machine.expected_contents(entry.index, entry.content)
            if engine.is_one_tree:
                built |= each.state_machine.built_entries(entry.index, entry.content)
    further = partial(changed_index_keys, contents, built) if engine.is_one_tree else None
    cold_keys = warming.cold_keys([*(key for key in keys if key not in contents), *contents], further)
    if cold_keys:
        await engine.warm(cold_keys, further, WARMED_BYTES_MAX)
    return bool(cold_keys)
