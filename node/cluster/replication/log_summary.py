"""Stores the terms and sizes of the applied part of a long log, so that a start need not read its entries.

Applied entries are never replaced, only deleted. So a summary stays true however old it is, also if a release that does
not know it has used the directory since. It has the checksum of its last entry, which ties it to its log.

`LogSummary` in records.proto is the format. See also docs/internals/formats.md, "Group metadata".
"""

from itertools import pairwise

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogSummary

from ...state.raft.log import Log
from ...state.storage import keyspace
from ...state.storage.checksums import HEADER_BYTES, Damaged, add_checksum, decode_message
from ...state.storage.engine import Engine, WriteBatch

LOG_BYTES_MAX = 1 << 62


def put_summary(engine: Engine, batch: WriteBatch, group: int, log: Log, applied_index: int) -> None:
    """Stage the summary of the entries up to the applied one."""
    terms, spans = log.terms_up_to(applied_index), log.sizes.spans_before(applied_index)
    summary = LogSummary(
        last_index=applied_index,
        last_header=stored_header(engine, group, applied_index),  # shows at a start whether it is still the same entry
        term_starts=[index for index, _ in terms],
        terms=[term for _, term in terms],
        span_bytes=[size for size, _ in spans],
        span_entries=[count for _, count in spans],
    )
    batch.put(keyspace.log_summary_key(group), add_checksum(summary.SerializeToString()))
    log.summarized_index = applied_index


def load_summary(engine: Engine, group: int, applied_index: int) -> LogSummary | None:
    """The stored summary; None if there is no usable one. The entries say the same, but take longer to read."""
    stored = engine.get(keyspace.log_summary_key(group))
    if stored is None:
        return None
    try:
        summary = decode_message(LogSummary, stored)
    except Damaged:
        return None
    return summary if summary.last_index <= applied_index and is_consistent(summary) else None


def is_consistent(summary: LogSummary) -> bool:
    starts, counts = summary.term_starts, summary.span_entries
    return (
        len(starts) == len(summary.terms) > 0
        and all(earlier < later for earlier, later in pairwise([*starts, summary.last_index + 1]))
        and all(earlier < later for earlier, later in pairwise(summary.terms))
        and len(counts) == len(summary.span_bytes)
        and all(counts)
        and starts[0] + sum(counts) == summary.last_index
        and sum(summary.span_bytes) < LOG_BYTES_MAX
    )


def stored_header(engine: Engine, group: int, index: int) -> bytes:
    """The format and the checksum of a stored entry; empty if it is missing. A scan keeps it out of the row cache."""
    rows = engine.scan(*keyspace.log_range(group, index, index), limit=1)
    return rows[0][1][:HEADER_BYTES] if rows else b""
