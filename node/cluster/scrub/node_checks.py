"""Verifies the data that is not replicated state: Raft logs, votes, and the node's own records.

A check is a generator that reads a slice of rows, verifies their checksums and encodings, and reports a ScrubStep.
`rest` is the part of the range that an interrupted scrub has not read yet, or None to read all of it.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any, TypeAlias

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState, LogEntry, LogSummary, ReplicaRecord
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import Sliced, per_slice

from ...state.storage import keyspace
from ...state.storage.checksums import Damaged, verify_checksum
from ...state.storage.engine import Engine, Row
from ...state.storage.keyspace import Bounds, Kind
from .progress import unread
from .steps import CheckContext, DamagedPart, Decode, ScrubFinding, ScrubStep, check_single, occupied, parse, size_of

CHECKED_ROW_WORK = KIB

DECODED_BYTES_MAX = 256 * KIB
"""What one slice decodes. Only protobuf decodes these rows."""

CheckRows: TypeAlias = Callable[[Sequence[Row]], ScrubStep]


def check_log_and_vote(checking: CheckContext, group: int, rest: Bounds | None) -> Sliced[None]:
    """Verify the log, the vote and the record that every replica has."""
    vote_key, record_key = keyspace.vote_key(group), keyspace.replica_key(group)
    with closing(checking.open_view()) as view:
        size = sum(len(view.get(key) or b"") for key in (vote_key, record_key))
        findings = [
            *check_single(view, vote_key, HardState.FromString, DamagedPart.VOTE, "the vote"),
            *check_single(view, record_key, ReplicaRecord.FromString, DamagedPart.REPLICA, "the record of the replica"),
        ]
    yield checking.report(ScrubStep(2, size, findings))
    summary_key = keyspace.log_summary_key(group)
    check_summary = content_check(LogSummary.FromString, DamagedPart.LOG, lambda _: "the summary of the log")
    with closing(checking.open_view()) as view:
        stored = view.get(summary_key)
    if stored is not None:
        yield checking.report(check_summary([(summary_key, stored)]))
    check_entries = content_check(
        LogEntry.FromString,
        DamagedPart.LOG,
        lambda stored_key: f"entry {keyspace.split_log_key(stored_key)[1]} of the log",
    )
    yield from check_range(checking, keyspace.kind_range(Kind.LOG, group), check_entries, rest)


def check_node_records(checking: CheckContext) -> Sliced[None]:
    """Verify the checksums of the node's own records."""
    start = keyspace.node_key("")
    yield from check_range(checking, Bounds(start, prefix_end(start)), check_node_rows)


def check_range(checking: CheckContext, bounds: Bounds, check: CheckRows, rest: Bounds | None = None) -> Sliced[None]:
    """Verify all rows that a range contains now. Each slice has its own view."""
    with closing(checking.open_view()) as view:
        # Skip what was read before, and stop at the present last row, because a log grows while it is read.
        start, end = occupied(view, unread(bounds, rest))
    while True:
        with closing(checking.open_view()) as view:
            rows = view.scan(start, end, limit=per_slice(CHECKED_ROW_WORK), bytes_max=DECODED_BYTES_MAX)
        if not rows:
            return
        start = rows[-1][0] + b"\x00"
        yield checking.report(check(rows)._replace(rest=Bounds(start, end)))


def content_check(decode: Decode[Any], part: DamagedPart, name_of: Callable[[bytes], str]) -> CheckRows:
    """A check that each row can be decoded. `name_of` names a row by its stored key."""

    def check(rows: Sequence[Row]) -> ScrubStep:
        problems = [(stored_key, parse(stored, decode)) for stored_key, stored in rows]
        findings = [
            ScrubFinding(part, f"{name_of(stored_key)}: {problem}", stored_key)
            for stored_key, problem in problems
            if isinstance(problem, str)  # `parse` returns the decoded content, or a string that says why it can't
        ]
        return ScrubStep(len(rows), size_of(rows), findings)

    return check


def check_node_rows(rows: Sequence[Row]) -> ScrubStep:
    """Verify the node's own records. An empty record is valid: its presence is its content."""
    findings: list[ScrubFinding] = []
    for stored_key, stored in rows:
        problem = checksum_problem(stored) if stored else ""
        if problem:
            name = stored_key[1:].decode(errors="replace")
            findings.append(ScrubFinding(DamagedPart.NODE, f"the node's record {name}: {problem}", stored_key))
    return ScrubStep(len(rows), size_of(rows), findings)


def is_damaged(engine: Engine, stored_key: bytes) -> bool:
    """Whether the value of a key is damaged or missing now. Reads the engine itself and not its cache."""
    with closing(engine.snapshot()) as view:
        stored = view.get(stored_key)
    return stored is None or bool(checksum_problem(stored))


def checksum_problem(stored: bytes) -> str:
    try:
        verify_checksum(stored)
    except Damaged as error:
        return str(error)
    return ""
