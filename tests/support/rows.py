"""A minimal engine for tests of state machines: a dict without crashes and syncs."""

from collections.abc import Sequence

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.core.language.slicing import Result, Sliced, finished
from ringhold.core.wire.merge import NodeMatches
from ringhold.node.base.runtime.slices import Slice
from ringhold.node.state.reading.queries import query_in_slices
from ringhold.node.state.statemachine.contract import StateMachine
from ringhold.node.state.statemachine.operations import (
    Command,
    Condition,
    encode_delete,
    encode_increment,
    encode_set,
)
from ringhold.node.state.statemachine.query_spec import (
    QuerySpec,
)
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import KeyRange, Row, WriteBatch, rows_within


class DictEngine:
    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.reads = 0

    def get(self, key: bytes) -> bytes | None:
        self.reads += 1
        return self.rows.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self.reads += 1
        return [self.rows.get(key) for key in keys]

    def record(self, group: int, key: bytes) -> bytes:
        """The encoded record of a key, empty if there is none. Raises Damaged."""
        stored = self.rows.get(keyspace.row_key(group, key))
        return b"" if stored is None else verify_checksum(stored)

    def scan(self, start: bytes, end: bytes, *, limit: int, reverse: bool = False, bytes_max: int = 0) -> list[Row]:
        assert limit > 0
        self.reads += 1
        keys = sorted((key for key in self.rows if start <= key < end), reverse=reverse)
        return rows_within([(key, self.rows[key]) for key in keys[:limit]], bytes_max)

    def scan_keys(self, ranges: Sequence[KeyRange], *, limit: int, reverse: bool = False) -> list[list[bytes]]:
        return [[key for key, _ in self.scan(*each, limit=limit, reverse=reverse)] for each in ranges]

    def close(self) -> None:
        """Nothing to release."""

    def write(self, batch: WriteBatch) -> None:
        for key in [key for start, end in batch.range_deletes for key in self.rows if start <= key < end]:
            self.rows.pop(key, None)
        for key, value in batch.changes.items():
            if value is None:
                self.rows.pop(key, None)
            else:
                self.rows[key] = value


def query(rows: DictEngine, groups: Sequence[int], spec: QuerySpec) -> NodeMatches:
    """The result of a query, without pauses between its slices."""
    return finished(query_in_slices(rows, groups, spec))


def run_in_slices(steps: Sliced[Result]) -> tuple[Result, int]:
    """The result, and the number of pauses that a node makes for its work."""
    pauses = 0
    while True:
        try:
            Slice(now=lambda: 0).advance(steps)
        except StopIteration as end:
            return end.value, pauses
        pauses += 1


def apply(rows: DictEngine, machine: StateMachine, *entries: records.LogEntry) -> list[list[bytes]]:
    """Apply entries in one batch, after the last applied one. Returns the outcomes of each entry."""
    batch = WriteBatch()
    staged = StagedBatch(rows, batch)
    outcomes = [machine.apply(machine.state.applied_index + 1, entry, staged) for entry in entries]
    rows.write(batch)
    return outcomes


def set_of(
    key: bytes, value: bytes = b"", indexes: Sequence[tuple[str, bytes]] = (), condition: Condition | None = None
) -> bytes:
    """The encoded operation of a Set."""
    return encode_set(key, value, indexes, condition)


delete_of = encode_delete
increment_of = encode_increment


def resolve_of(request_id: bytes, anchor_ms: int) -> bytes:
    return Command(request_id, anchor_ms, is_resolve=True).encode()


def command_of(*operations: bytes, request_id: bytes, anchor_ms: int = 0) -> bytes:
    return Command(request_id, anchor_ms, b"".join(operations), len(operations)).encode()
