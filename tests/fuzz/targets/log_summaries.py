"""The stored summary of a long log, with a right checksum and any content."""

from fuzz.choices import Choices
from fuzz.targets.stored_records import engine_with, stored_message

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry, LogSummary
from ringhold.node.cluster.replication.raft_storage import load_log
from ringhold.node.state.storage.checksums import HEADER_BYTES, add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import log_key, log_summary_key


def check(data: bytes) -> None:
    """A summary is used or ignored, and never changes where the log ends."""
    choices = Choices(data)
    entry = LogEntry(term=2).SerializeToString()
    header = add_checksum(entry)[:HEADER_BYTES]
    fitting = LogSummary(
        last_index=9, last_header=header, term_starts=[3, 5], terms=[1, 2], span_entries=[6], span_bytes=[60]
    )
    engine = engine_with(log_key(1, 9), entry)
    begin = fitting.SerializeToString() if choices.byte() % 2 else b""  # the fields that follow are merged into it
    engine.write(WriteBatch({log_summary_key(1): add_checksum(begin + stored_message(choices, LogSummary))}))
    log = load_log(engine, 1, GroupState(applied_index=9, applied_term=2))
    assert (log.last_index, log.last_term) == (9, 2)
