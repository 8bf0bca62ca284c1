"""Stores a partition's prepared transaction parts and commit decisions, and the locks that follow from them.

The state in memory is derived from the rows, so a restart or a snapshot transfer computes it again.
"""

from collections.abc import Iterable, Iterator

import msgspec

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Decision, GroupState, PreparedPart

from ..storage.checksums import Damaged, add_checksum, decode_message
from ..storage.engine import Reader, Row
from ..storage.keyspace import PREFIX_BYTES, Kind, kind_range, prefix
from .contract import UnknownCommand
from .encoding import NO_INDEXES, decode_indexes
from .locks import Locks, Wanted, wanted_locks
from .operations import Operation, ParsedCommand, parse_command, record_content
from .staged import StagedBatch
from .steps import ATTEMPT_BYTES, is_valid_decision

PREPARED_PARTS_MAX = 1_024
PREPARED_BYTES_MAX = 16 * MIB
DECISIONS_MAX = 4_096
"""A replica reads all of these at once when it starts."""

KEPT_ROW_BYTES_MAX = 512
"""A part with a row of at most this size stays parsed in memory. A larger one is read again by its finish (P12)."""


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """A prepared part. `term` and `log_time_ms` are those of its entry. Only a small one has its `command`.

    `explicit_names` are the indexes in which it would add explicit entries, each with one of the keys.
    """

    id: bytes
    anchor_ms: int
    owner: bytes | None
    home: int
    is_ordered_early: bool
    attempt_anchor_ms: int
    gateway: str
    catalog_stamp: int
    explicit_names: dict[str, bytes]
    term: int
    log_time_ms: int
    size: int
    command: ParsedCommand | None

    @property
    def attempt(self) -> bytes:
        return self.id[:ATTEMPT_BYTES]

    def may_precede(self, group: int) -> bool:
        """Whether its transaction may already have a place in the serial order. `group` holds the part.

        A part in its own home is undecided, which rules that out unless the transaction queries across shards.
        """
        return self.home != group or self.is_ordered_early


class Parts:
    """The `prepared` parts by part id, and the `decisions` by attempt id. The methods raise Damaged."""

    def __init__(self, *, group: int, state: GroupState, reader: Reader | None) -> None:
        self.prepared: dict[bytes, Part] = {}
        self.decisions: dict[bytes, Decision] = {}
        self.locks = Locks()
        self._state = state
        self._part_prefix = prefix(Kind.PREPARED, group)
        self._decision_prefix = prefix(Kind.DECISION, group)
        for key, stored in _rows(reader, Kind.PREPARED, group, state.prepared_parts, PREPARED_PARTS_MAX):
            row, command = decode_part(key[PREFIX_BYTES:], stored)
            self._remember(row, command, wanted_locks(command), len(stored))
        for key, stored in _rows(reader, Kind.DECISION, group, state.decisions, DECISIONS_MAX):
            self.decisions[key[PREFIX_BYTES:]] = decode_decision(key[PREFIX_BYTES:], stored)
        if state.prepared_bytes != sum(part.size for part in self.prepared.values()):
            raise Damaged("the prepared parts have another size than the state of the group says")

    @property
    def has_room_for_part(self) -> bool:
        return len(self.prepared) < PREPARED_PARTS_MAX and self._state.prepared_bytes < PREPARED_BYTES_MAX

    @property
    def has_room_for_decision(self) -> bool:
        return len(self.decisions) < DECISIONS_MAX

    def predate(self, catalog_stamp: int) -> bool:
        """Whether a part may still write a record with the entries of an earlier catalog."""
        return any(part.catalog_stamp != catalog_stamp for part in self.prepared.values())

    def key_with_explicit_entry(self, index: str) -> bytes | None:
        """The lowest key to which a part may give an explicit entry in this index."""
        keys = (part.explicit_names[index] for part in self.prepared.values() if index in part.explicit_names)
        return min(keys, default=None)

    def add(self, row: PreparedPart, command: ParsedCommand, wanted: Wanted, staged: StagedBatch) -> None:
        """Store a prepared part and take its locks, which are the `wanted_locks` of the command."""
        staged.changes[self._part_prefix + command.request_id] = stored = add_checksum(row.SerializeToString())
        self._state.prepared_parts += 1
        self._state.prepared_bytes += len(stored)
        self._remember(row, command, wanted, len(stored))

    def read(self, part_id: bytes, staged: StagedBatch) -> tuple[PreparedPart, ParsedCommand]:
        if (stored := staged.get(self._part_prefix + part_id)) is None:
            raise Damaged("a prepared part is missing")
        return decode_part(part_id, stored)

    def command_of(self, part: Part, staged: StagedBatch) -> ParsedCommand:
        return self.read(part.id, staged)[1] if part.command is None else part.command

    def remove(self, part_id: bytes, staged: StagedBatch) -> None:
        staged.changes[self._part_prefix + part_id] = None
        self._state.prepared_parts -= 1
        self._state.prepared_bytes -= self.prepared.pop(part_id).size
        self.locks.release(part_id)

    def add_decision(self, decision: Decision, staged: StagedBatch) -> None:
        staged.changes[self._decision_prefix + decision.attempt] = add_checksum(decision.SerializeToString())
        self.decisions[decision.attempt] = decision
        self._state.decisions = len(self.decisions)

    def remove_decision(self, attempt: bytes, staged: StagedBatch) -> None:
        if self.decisions.pop(attempt, None) is not None:
            staged.changes[self._decision_prefix + attempt] = None
            self._state.decisions = len(self.decisions)

    def _remember(self, row: PreparedPart, command: ParsedCommand, wanted: Wanted, size: int) -> None:
        assert command.step is not None
        prepare = command.step.prepare
        self.prepared[command.request_id] = Part(
            id=command.request_id,
            anchor_ms=command.anchor_ms,
            owner=command.owner,
            home=prepare.home,
            is_ordered_early=prepare.is_ordered_early,
            attempt_anchor_ms=prepare.attempt_anchor_ms,
            gateway=prepare.gateway,
            catalog_stamp=command.catalog_stamp,
            explicit_names=explicit_names_in(command.operations),
            term=row.term,
            log_time_ms=row.log_time_ms,
            size=size,
            command=command if size <= KEPT_ROW_BYTES_MAX else None,
        )
        self.locks.acquire(command.request_id, wanted)


def explicit_names_in(operations: Iterable[Operation]) -> dict[str, bytes]:
    """The indexes in which operations would add explicit entries, each with one of the keys."""
    names: dict[str, bytes] = {}
    for kind, key, rest in operations:
        content = record_content(kind, rest)
        if content and not content.startswith(NO_INDEXES):
            names.update((name, key) for name, _ in decode_indexes(content))
    return names


def decode_part(part_id: bytes, stored: bytes) -> tuple[PreparedPart, ParsedCommand]:
    """The row of a part, with its checksum, and its command. Raises Damaged."""
    row = decode_message(PreparedPart, stored)
    try:
        command = parse_command(row.command)
    except UnknownCommand as error:
        raise Damaged(f"the command of a prepared part can't be read: {error}") from error
    if command.step_kind != "prepare" or command.request_id != part_id:
        raise Damaged("a prepared part has another command")
    return row, command


def decode_decision(attempt: bytes, stored: bytes) -> Decision:
    """The row of a decision, with its checksum. Raises Damaged."""
    decision = decode_message(Decision, stored)
    if decision.attempt != attempt or not is_valid_decision(decision):
        raise Damaged("a decision is not that of its attempt")
    return decision


def _rows(reader: Reader | None, kind: Kind, group: int, count: int, count_max: int) -> Iterator[Row]:
    if not count:
        return
    assert reader is not None, "the locks of a group can't be known without its rows"
    rows = reader.scan(*kind_range(kind, group), limit=min(count, count_max) + 1)
    if len(rows) != count or count > count_max:
        raise Damaged(f"the group has another number of {kind.name} rows than its state says")
    yield from rows
