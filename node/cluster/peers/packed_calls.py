"""The cheaper format of the two most frequent requests between nodes: a read of one key, and a single command.

Building a protobuf message for each would cost much of the work itself. So they are *packed*: a frame has one list with
the ids of all its reads, one with their keys, and so on. In memory, a packed call or answer is a plain tuple, because
creating a NamedTuple would cost a Python call. exchange.py sends and serves them. See docs/internals/network.md.
"""

from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    PackedOutcomes,
    PackedRows,
    ProposeRequest,
    ReadReply,
    ReadRequest,
    Reply,
    Request,
)

PACKED_ROWS_ID = 0
"""The id of a reply that answers many packed reads, and has their ids inside. The ids of requests begin at 1."""

PackedCall: TypeAlias = tuple[int, int, int, bytes]
"""(request_id, timeout_ms, group, payload). The payload is the key of a read, or an encoded command."""
PackedRow: TypeAlias = tuple[bytes, int, int, bool]
"""The answer to a packed read: (row, term, log_time_ms, versions_may_return), as in a ReadReply.

The row is empty if the key has none."""
PackedOutcome: TypeAlias = tuple[bytes, int, int, int, float, float, float]
"""The answer to a packed command: (encoded outcome, term, log_time_ms, changed_bytes, append_s, sync_s, apply_s)."""
PackedAnswer: TypeAlias = Callable[[PackedOutcome | Reply], None]
"""Answers a packed command with its outcome, or with an ordinary reply such as a failure."""


class PackedServer(Protocol):
    """Answers packed calls. Those that it declines go to the `RequestServer`."""

    def read_now(self, group: int, key: bytes) -> PackedRow | None:
        """Read a key linearizably, without waiting. Returns None to decline."""

    def propose_now(self, group: int, encoded: bytes, timeout_s: float, answer: PackedAnswer) -> bool:
        """Propose a command, and call `answer` exactly once, now or later. Returns False to decline."""


def row_columns(rows: PackedRows) -> list[Any]:
    """The lists in the message: the ids, and then one for each field of a PackedRow."""
    return [rows.ids, rows.rows, rows.terms, rows.log_times_ms, rows.versions_may_return]


def outcome_columns(sent: PackedOutcomes) -> list[Any]:
    """The lists in the message: the ids, and then one for each field of a PackedOutcome."""
    stages = sent.append_s, sent.sync_s, sent.apply_s
    return [sent.ids, sent.outcomes, sent.terms, sent.log_times_ms, sent.changed_bytes, *stages]


# The same calls and answers in the ordinary format.


def unpacked_read(read: PackedCall) -> Request:
    request_id, timeout_ms, group, key = read
    return Request(id=request_id, timeout_ms=timeout_ms, read=ReadRequest(group=group, keys=[key]))


def unpacked_command(command: PackedCall) -> Request:
    request_id, timeout_ms, group, encoded = command
    propose = ProposeRequest(groups=[group], commands=[encoded])
    return Request(id=request_id, timeout_ms=timeout_ms, propose=propose, stages_from_us=0)


def unpacked_row(answer: PackedRow) -> Reply:
    row, term, log_time_ms, may_return = answer
    return Reply(read=ReadReply(rows=[row], term=term, log_time_ms=log_time_ms, versions_may_return=may_return))
