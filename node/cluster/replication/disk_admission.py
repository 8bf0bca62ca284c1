"""Decides which commands a leader appends while a disk that must store them is full.

A command that stores no record still needs space: it is logged, and its outcome is kept for five minutes. Without a
bound, requests that only read or delete would use up the reserve and stop the node. So while a disk is full, a command
that adds data is refused, and the nodes' own upkeep or a command that frees what it stores passes. The others share a
budget that follows from the free space. See docs/internals/consensus.md.

The notes that give a request its anchor are judged by that request, which the gateway sends ahead of them as a *trial*
(router/disk_trials.py).
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from math import inf
from typing import Any, NamedTuple

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB
from ringhold.core.wire.commands import ANCHOR_WANTED

from ...state.raft.replica import Replica
from ...state.raft.support import DiskRoom, Support
from ...state.statemachine.anchor_notes import note_name
from ...state.statemachine.branches import NAMED_BYTES_MAX, READ_BYTES_MAX
from ...state.statemachine.dedupe import READ_ONLY_KEPT_BYTES_MAX, may_drop_rows
from ...state.statemachine.encoding import split_expiry
from ...state.statemachine.evaluation import Refused, to_plain_operation
from ...state.statemachine.history import KEEPING_HISTORY
from ...state.statemachine.operations import (
    CHECK,
    DELETE_RANGE,
    READ,
    REFUSE,
    Operation,
    ParsedCommand,
    is_read_only,
    is_transaction,
    needs_space,
    parse_command,
    split_transaction,
)
from ...state.statemachine.patches import OtherBase
from ...state.statemachine.rehearsal import is_refused_delete
from ...state.storage.checksums import verify_checksum
from ...state.storage.engine import Reader
from ...state.storage.keyspace import Bounds, row_key, row_ranges
from .leader_transfer import LeaderTransfers
from .pending import DiskFullForNow

VALUE_BYTES_MAX = 64 * KIB
"""A transaction that stores more than this of compared values and of rows that it reads, beyond what it deletes, needs
as much space as a Set."""

RECORD_OVERHEAD_BYTES = 256
"""A command may log this much more than the size of a record to delete it. Otherwise the smallest could not be."""

COMMAND_OVERHEAD_BYTES = 256
"""The bytes that each command adds to its own size: its part of an entry, and its outcome."""

ROOM_SHARE = 8
SPENDING_S = 1.0
"""A node's leaders use at most 1 / `ROOM_SHARE` of the free space in this time, after which it is measured again. An
engine needs up to twice the size of what it stores, and the leaders of several nodes write to the same disk.
"""

EXPECTED_NOTES_S = 10.0
EXPECTED_NOTES_MAX = 20_000
"""For how long, and for how many requests, notes pass after a trial that frees space. Other notes use the budget."""


class Footprint(NamedTuple):
    """The bytes that a command which stores no record is expected to store and to free.

    `values` is the part of `stored` taken by compared values and by rows in the outcome. `freed` includes the overhead.
    """

    stored: int
    values: int
    freed: int


class DiskAdmission:
    """Shares the space that is left on full disks among the commands of all groups that this node leads."""

    def __init__(self, *, engine: Reader, support: Support, transfers: LeaderTransfers) -> None:
        self._engine = engine
        self._support = support
        self._transfers = transfers
        self._spent_bytes = 0
        self._spent_until = -inf
        self._expected_notes: OrderedDict[tuple[int, bytes], float] = OrderedDict()
        """Until when a note passes, by its group and name. The oldest comes first."""

    def check(self, replica: Replica[Any], encoded: bytes, now: float) -> None:
        """Check that the disks have room for a command. Raises Overloaded (DISK_FULL) and Damaged."""
        support = self._support
        voters = {node for node in replica.configuration.voting_nodes if node != replica.node_id}
        alive = {node for node in voters if support.is_alive(node, now)}
        # With such a majority, the members on full disks get no entries.
        needed = set() if replica.has_quorum_with_disk_space(now) else alive & support.full_disks
        if not support.is_disk_full and not needed:
            return
        own = set() if support.is_disk_full else {replica.node_id}
        with_space = (alive - support.full_disks) | own
        is_moving = replica.configuration.has_quorum(lambda node: node in with_space)  # so a retry may succeed
        if support.is_disk_full:
            is_moving = is_moving and self._transfers.has_accepting_voter(replica, now)
        cause = "the leader's disk is full" if support.is_disk_full else "too many replicas are on full disks"

        command = parse_command(encoded)
        if grows_data(command):
            raise disk_full_error(f"{cause}. Reads and deletes still work", is_temporary=is_moving)
        if is_upkeep(command) or self._is_expected_note(replica.group, command, now):
            return
        footprint = footprint_of(command, len(encoded), replica.group, self._engine)
        if footprint.values - footprint.freed > VALUE_BYTES_MAX:
            advice = "the transaction would store the values that it compares or reads: compare versions, or use a Get"
            raise disk_full_error(f"{cause}, and {advice}", is_temporary=is_moving)
        if footprint.freed >= footprint.stored and command.step is None:  # a part may be aborted, and free nothing
            if is_trial(command):
                self._expect_notes(replica.group, command, now)
            return

        rooms = [support.room_of(node) for node in needed] + ([support.disk_room] if support.is_disk_full else [])
        allowed_bytes = min(room_for(command, room) for room in rooms) / ROOM_SHARE
        wanted_bytes = footprint.stored + COMMAND_OVERHEAD_BYTES
        if wanted_bytes > allowed_bytes:
            advice = "the space that is left is kept for deleting records. Gets, scans and queries still work"
            raise disk_full_error(f"{cause}, and {advice}", is_temporary=is_moving)
        if not is_trial(command):
            self._spend(wanted_bytes, allowed_bytes, cause, now)

    def _spend(self, wanted_bytes: int, allowed_bytes: float, cause: str, now: float) -> None:
        if now >= self._spent_until:
            self._spent_bytes, self._spent_until = 0, now + SPENDING_S
        if self._spent_bytes + wanted_bytes > allowed_bytes:
            raise disk_full_error(f"{cause}, so requests that free no space are slowed down", is_temporary=True)
        self._spent_bytes += wanted_bytes

    def _expect_notes(self, group: int, trial: ParsedCommand, now: float) -> None:
        note = group, note_name(trial.request_id)
        self._expected_notes[note] = now + EXPECTED_NOTES_S
        self._expected_notes.move_to_end(note)
        if len(self._expected_notes) > EXPECTED_NOTES_MAX:
            self._expected_notes.popitem(last=False)

    def _is_expected_note(self, group: int, command: ParsedCommand, now: float) -> bool:
        return command.is_resolve and now < self._expected_notes.get((group, command.request_id), -inf)


def is_trial(command: ParsedCommand) -> bool:
    """Whether the gateway only asks if the disks would take the command. It is never logged."""
    return command.anchor_ms == ANCHOR_WANTED


def room_for(command: ParsedCommand, room: DiskRoom) -> int:
    """The bytes that a command may use. Reads leave room for deletes that find no record, as at a range's end."""
    only_reads = is_read_only(command.operations) if command.step is None else command.step.is_read_only
    return room.for_reads if only_reads and not command.is_resolve else room.for_deletes


def grows_data(command: ParsedCommand) -> bool:
    """Whether a full disk must reject the command, whatever is stored. An index can always be dropped."""
    if command.index_command is not None:
        adds_claims = command.index_command.HasField("free_claims")
        return adds_claims or any(record.entries for record in command.index_command.step.records)
    claims = () if command.step is None else command.step.prepare.claims
    operations = [each for each in command.operations if not is_refused_delete(each)]
    return needs_space(operations) or any(claim.keys for claim in claims)


def must_fit_above_reserve(encoded: bytes) -> bool:
    """Whether a disk that is not full yet must reject the command, if that would use up half of its reserve."""
    command = parse_command(encoded)
    only_compares = is_transaction(command.operations) and is_read_only(command.operations)
    return grows_data(command) or (only_compares and len(encoded) > VALUE_BYTES_MAX)


def is_upkeep(command: ParsedCommand) -> bool:
    """Whether nodes send the command at their own pace, for example to release locks or to expire records."""
    if command.index_command is not None or command.backup_command is not None or command.is_outcome_sweep:
        return True
    if command.purge_until is not None:
        return True
    if command.step is not None:
        return command.is_resolve
    return not command.is_resolve and all(kind in (CHECK, *KEEPING_HISTORY) for kind, _, _ in command.operations)


def footprint_of(command: ParsedCommand, logged_bytes: int, group: int, engine: Reader) -> Footprint:
    """Estimate a command's footprint from the applied rows, reading only as many as needed. Raises Damaged."""
    operations, read = command.operations, partial(stored_row, engine, group)
    if operations and operations[0][0] == DELETE_RANGE:
        ((start, end),) = row_ranges([group], Bounds(*operations[0][1:]))
        first = engine.scan(start, end, limit=1) if start < end else []
        return Footprint(logged_bytes, 0, sum(len(key) + len(row) + RECORD_OVERHEAD_BYTES for key, row in first))
    if not is_transaction(operations):
        return Footprint(logged_bytes, 0, sum_up_to(logged_bytes, freed_sizes(operations, read)))

    when, then, otherwise = split_transaction(operations)
    kept_bytes = READ_ONLY_KEPT_BYTES_MAX
    if not may_drop_rows(command):
        kept_bytes = max(sum_up_to(READ_BYTES_MAX, read_sizes(branch, read)) for branch in (then, otherwise))
    values = kept_bytes + sum(len(rest) for _, _, rest in when)
    stored = kept_bytes + logged_bytes * (1 if command.step is None else 2)  # a prepared part is a row, too
    if is_read_only(operations):
        return Footprint(stored, values, 0)
    try:
        return Footprint(stored, values, sum_up_to(stored, freed_sizes(chosen_branch(operations, read), read)))
    except OtherBase:  # a field was compared with the result of a pending command
        return Footprint(stored, values, 0)


def chosen_branch(transaction: Sequence[Operation], read: Callable[[bytes], bytes]) -> Sequence[Operation]:
    """The operations that a transaction would apply; none if it would be refused. Raises OtherBase."""
    if sum_up_to(NAMED_BYTES_MAX + 1, (len(read(key)) for _, key, _ in transaction[1:])) > NAMED_BYTES_MAX:
        return ()
    when, then, otherwise = split_transaction(transaction)
    branch = then if all(is_accepted(each, read) for each in when) else otherwise
    return branch if all(is_accepted(each, read) for each in branch) else ()


def is_accepted(operation: Operation, read: Callable[[bytes], bytes]) -> bool:
    kind, key, arguments = operation
    try:
        to_plain_operation(kind, arguments, read(key))
    except Refused:
        return False
    return True


def freed_sizes(operations: Sequence[Operation], read: Callable[[bytes], bytes]) -> Iterator[int]:
    """The bytes that each deleted record frees. Stops after reading as much as a transaction may name (P12)."""
    deleted: set[bytes] = set()
    read_bytes = 0
    for kind, key, arguments in operations:
        if kind == REFUSE or key in deleted or not (row := read(key)):
            continue
        if (read_bytes := read_bytes + len(row)) > NAMED_BYTES_MAX:
            return
        try:
            plain = to_plain_operation(kind, arguments, row)
        except Refused, OtherBase:  # a filter may have been tested on the result of a pending command
            continue
        if plain is not None:
            deleted.add(key)
            yield len(key) + len(row) + RECORD_OVERHEAD_BYTES


def read_sizes(operations: Sequence[Operation], read: Callable[[bytes], bytes]) -> Iterator[int]:
    return (len(read(key)) for kind, key, _ in operations if kind == READ)


def sum_up_to(enough: int, sizes: Iterator[int]) -> int:
    """The sum of the first sizes that reach `enough`, or of all."""
    total = 0
    while total < enough and (size := next(sizes, None)) is not None:
        total += size
    return total


def stored_row(engine: Reader, group: int, key: bytes) -> bytes:
    """The payload of a row without its expiry; no bytes if there is none. Raises Damaged."""
    stored = engine.get(row_key(group, key))
    return b"" if stored is None else split_expiry(verify_checksum(stored))[0]


def disk_full_error(message: str, *, is_temporary: bool) -> Overloaded:
    """The error of a leader that can't store a command.

    `is_temporary` tells the gateway to retry: a node with free space is about to lead the group or to catch up, or the
    command must wait for its turn.
    """
    details = {"retry_after_ms": "1000", **({"moving": "true"} if is_temporary else {})}
    kind = DiskFullForNow if is_temporary else Overloaded
    return kind(Reason.DISK_FULL, message, details)
