"""The state machine of the system group: the topology, which only committed commands change.

The topology is the only record of group 0. Each command contains the epoch that it applies to and has no effect at
another epoch. If two proposers see the same epoch, only one succeeds, and a retry has no effect. The catalog of
declared indexes has a row beside it, and is replaced in the same way by its version.
"""

from collections.abc import Callable
from dataclasses import dataclass, fields
from enum import StrEnum

import msgspec
from msgspec import UNSET

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    BackupCommand,
    GroupCatalog,
    GroupState,
    IndexCommand,
    LogEntry,
)
from ringhold.ring.changes import TopologyChange
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology, Topology

from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader, WriteBatch
from ..storage.keyspace import catalog_key, row_key
from ..storage.replica_records import put_initial_replica
from .backup_commands import BACKUP_COMMAND, parse_backup_command
from .catalog import INDEX_COMMAND, load_catalog, parse_index_command
from .contract import UnknownCommand, advance, initial_state, stage_state
from .encoding import StoredRecord, decode_row, encode_content
from .modes import commit_mode, commit_slot
from .records import record_bytes
from .staged import StagedBatch

TOPOLOGY_KEY = b"topology"

_ROW_KEY = row_key(SYSTEM_GROUP, TOPOLOGY_KEY)


class TopologyVerdict(StrEnum):
    """The result of a command. `REFUSED`: the new topology would be invalid."""

    APPLIED = "applied"
    OTHER_EPOCH = "other_epoch"
    REFUSED = "refused"


def encode_change(change: TopologyChange) -> bytes:
    """Encode a command for the log: JSON {field of TopologyChange: value, ...}, with sorted keys."""
    document = {field.name: value for field in fields(change) if (value := getattr(change, field.name)) is not UNSET}
    return msgspec.json.encode({**document, "access": change.access and change.access.document()}, order="sorted")


def decode_change(encoded: bytes) -> TopologyChange:
    """The inverse of `encode_change`. Raises UnknownCommand. Leaders call it before they append a command."""
    try:
        change = msgspec.json.decode(encoded, type=TopologyChange)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UnknownCommand(f"invalid topology command: {error}") from error
    if encode_change(change) != encoded:
        raise UnknownCommand("unknown fields of a topology command")
    return change


@dataclass(frozen=True, slots=True)
class TopologyOutcome:
    """The result of a command, the epoch after it, and the reason if it was refused."""

    verdict: TopologyVerdict
    epoch: int
    message: str = ""

    def encode(self) -> bytes:
        return msgspec.json.encode(self, order="sorted")

    @staticmethod
    def decode(encoded: bytes) -> "TopologyOutcome":
        """The inverse of `encode`. Raises msgspec.DecodeError."""
        return msgspec.json.decode(encoded, type=TopologyOutcome)


@dataclass(frozen=True, slots=True)
class TopologyWritten:
    """The system group's replica on this node has written applied commands, so its topology may have changed."""


class TopologyStateMachine:
    """Applies changes to the topology. Takes over `state` and changes it in place."""

    def __init__(self, *, state: GroupState, topology: Topology, publish: Callable[[TopologyWritten], None]) -> None:
        self.state = state
        self.topology = topology
        self._publish = publish

    def parse(self, index: int, entry: LogEntry) -> None:
        for encoded in entry.commands:
            _parse(encoded)

    def keys_to_prefetch(self, index: int, entry: LogEntry) -> list[bytes]:
        """No keys, because the topology is in memory. See `StateMachine`."""
        return []

    def apply(self, index: int, entry: LogEntry, staged: StagedBatch) -> list[bytes]:
        """Return an encoded TopologyOutcome for each command. See `StateMachine`."""
        commands = [_parse(encoded) for encoded in entry.commands]
        before = self.topology
        advance(self.state, index, entry)
        outcomes = [self._run(each, staged).encode() for each in commands]
        if self.topology is not before:
            _set_counters(self.state, self.topology)
            staged.changes[_ROW_KEY] = _stored_row(self.topology, self.state)
        stage_state(self.state, SYSTEM_GROUP, staged)
        return outcomes

    def after_write(self) -> None:
        self._publish(TopologyWritten())

    def _run(self, command: TopologyChange | IndexCommand | BackupCommand, staged: StagedBatch) -> TopologyOutcome:
        if isinstance(command, TopologyChange):
            return self._change(command)
        if isinstance(command, IndexCommand):
            return self._replace_catalog(command, staged)
        if command.HasField("last_backup"):  # it keeps no consistent snapshots: its leader hands out all that they need
            self.state.last_backup.CopyFrom(command.last_backup)
            self.state.last_backup.index = self.state.applied_index
        elif command.HasField("last_point_ms"):
            self.state.last_point_ms = command.last_point_ms
        elif command.HasField("mode"):
            commit_mode(self.state, command.mode)
        elif command.HasField("slot"):
            commit_slot(self.state, command.slot)
        return TopologyOutcome(TopologyVerdict.APPLIED, self.topology.epoch)

    def _replace_catalog(self, command: IndexCommand, staged: StagedBatch) -> TopologyOutcome:
        version = load_catalog(staged, SYSTEM_GROUP).catalog.version
        if not command.expected_version == version < command.catalog.version:
            return TopologyOutcome(TopologyVerdict.REFUSED, self.topology.epoch, "the catalog has another version")
        stored = GroupCatalog(catalog=command.catalog)
        staged.changes[catalog_key(SYSTEM_GROUP)] = add_checksum(stored.SerializeToString())
        self.state.catalogs_adopted += 1
        return TopologyOutcome(TopologyVerdict.APPLIED, self.topology.epoch)

    def _change(self, change: TopologyChange) -> TopologyOutcome:
        epoch = self.topology.epoch
        if change.epoch != epoch:
            return TopologyOutcome(TopologyVerdict.OTHER_EPOCH, epoch)
        try:
            self.topology = change.applied_to(self.topology)
        except InvalidTopology as error:
            return TopologyOutcome(TopologyVerdict.REFUSED, epoch, str(error))
        assert self.topology.epoch == epoch + 1, "each change makes exactly one epoch"
        self.state.revision += 1
        return TopologyOutcome(TopologyVerdict.APPLIED, self.topology.epoch)


def _parse(encoded: bytes) -> TopologyChange | IndexCommand | BackupCommand:
    if encoded.startswith(BACKUP_COMMAND):
        return parse_backup_command(encoded)
    return parse_index_command(encoded) if encoded.startswith(INDEX_COMMAND) else decode_change(encoded)


def stage_initial_system_group(topology: Topology, batch: WriteBatch) -> None:
    """Stage the system group before its first entry: its voters and the topology of epoch 1."""
    state = initial_state(topology.system_voters)
    state.revision = 1
    _set_counters(state, topology)
    batch.put(_ROW_KEY, _stored_row(topology, state))
    put_initial_replica(batch, SYSTEM_GROUP, state)


def load_topology(reader: Reader) -> Topology | None:
    """Return the stored topology, None if the system group has no replica here. Raises Damaged, InvalidTopology."""
    stored = reader.get(_ROW_KEY)
    if stored is None:
        return None
    try:
        row = decode_row(verify_checksum(stored))
    except ValueError as error:
        raise Damaged(f"the row of the topology can't be read: {error}") from error
    return Topology.from_json(row.value)


def _stored_row(topology: Topology, state: GroupState) -> bytes:
    return add_checksum(StoredRecord(topology.to_json(), state.revision, create_version=1).encode())


def _set_counters(state: GroupState, topology: Topology) -> None:
    state.keys = 1
    state.bytes = record_bytes(TOPOLOGY_KEY, encode_content(topology.to_json()))
