"""Reads the intact records of a replica that no node can open any more. Changes nothing."""

from collections.abc import Callable, Iterator
from contextlib import suppress

from ringhold.api.client import Record

from ...cluster.replication.raft_storage import decode_stored_entry
from ...state.statemachine.contract import load_state
from ...state.statemachine.encoding import decode_row
from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import Engine
from ...state.storage.replica_records import DAMAGED, HEALTHY, load_replica_record
from ...state.storage.scanning import scan_all

LAST_ENTRIES_READ = 8


def salvaged_records(engine: Engine, group: int, on_damage: Callable[[bytes], None]) -> Iterator[Record]:
    """The records that had not expired when the replica stopped. `on_damage` gets the key of each unreadable one."""
    now_ms = last_log_time_ms(engine, group)
    for row_key, stored in scan_all(engine, *keyspace.kind_range(keyspace.Kind.ROW, group)):
        _, key = keyspace.split_row_key(row_key)
        try:
            row = decode_row(verify_checksum(stored))
        except Damaged:
            on_damage(key)
            continue
        if 0 < row.expiry_ms <= now_ms:
            continue
        indexes: dict[str, list[bytes]] = {}
        for name, value in row.indexes:
            indexes.setdefault(name, []).append(value)
        ttl_s = (row.expiry_ms - now_ms) / 1000 if row.expiry_ms else None
        yield Record(key, row.value, row.version, row.create_version, indexes, ttl_s=ttl_s)


def is_whole(engine: Engine, group: int) -> bool:
    """Whether the replica has all its rows. False if it may have been receiving a snapshot, or deleting them."""
    with suppress(Damaged):
        record = load_replica_record(engine, group)
        if record is not None and record.status in (HEALTHY, DAMAGED):
            return True
    with suppress(Damaged):
        counted = load_state(engine, group).keys
        return counted == sum(1 for _ in scan_all(engine, *keyspace.kind_range(keyspace.Kind.ROW, group)))
    return False


def last_log_time_ms(engine: Engine, group: int) -> int:
    """The last log time in the state or the log, either of which may be damaged. Too early only extends TTLs."""
    times = [0]
    with suppress(Damaged):
        times.append(load_state(engine, group).log_time_ms)
    for _, stored in engine.scan(*keyspace.kind_range(keyspace.Kind.LOG, group), limit=LAST_ENTRIES_READ, reverse=True):
        with suppress(Damaged):
            times.append(decode_stored_entry(0, stored).content.log_time_ms)
    return max(times)
