"""The state machine of one group of records over a dict, for tests of single commands."""

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as records
from ringhold.node.state.statemachine.dedupe import DEDUPE_BYTES_MAX, MINUTE_MS
from ringhold.node.state.statemachine.encoding import Outcome, StoredRecord, decode_outcome, decode_row
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.keyspace import Kind

from .rows import DictEngine, apply, command_of

GROUP = 7
START_MS = 20 * MINUTE_MS


class Group:
    """The state machine of one group. Every command is a separate entry."""

    def __init__(self, records_max: int = 1_000, bytes_max: int = DEDUPE_BYTES_MAX) -> None:
        self.rows = DictEngine()
        self.state_machine = RecordStateMachine(
            group=GROUP, state=records.GroupState(), dedupe_records_max=records_max, dedupe_bytes_max=bytes_max
        )
        self.log_time_ms = START_MS
        self.requests = 0

    def run(self, *operations: bytes, request_id: bytes | None = None, anchor_ms: int | None = None) -> Outcome:
        self.requests += 1
        command = command_of(
            *operations,
            request_id=b"%d" % self.requests if request_id is None else request_id,
            anchor_ms=self.log_time_ms if anchor_ms is None else anchor_ms,
        )
        return self.apply(command)[0]

    def apply(self, *commands: bytes) -> list[Outcome]:
        entry = records.LogEntry(term=3, log_time_ms=self.log_time_ms, commands=commands)
        return [decode_outcome(outcome) for outcome in apply(self.rows, self.state_machine, entry)[0]]

    def row(self, key: bytes) -> StoredRecord | None:
        row = self.rows.record(GROUP, key)
        return decode_row(row) if row else None

    def entries(self) -> list[tuple[str, bytes, bytes]]:
        bounds = keyspace.kind_range(Kind.INDEX, GROUP)
        stored = self.rows.scan(bounds.start, bounds.end, limit=1_000)
        return [keyspace.split_index_key(key)[1:] for key, _ in stored]

    def dedupe_keys(self) -> list[bytes]:
        return sorted(key for key in self.rows.rows if key[0] == Kind.DEDUPE)
