"""The decoders of what only storage format 1 has. Each raises Damaged, and nothing else, for bytes that it can't read.

Keys, checksums, positions, `LogEntry`, `GroupState` and `ReplicaRecord` are encoded as in format 2. Rows and commands
are protobuf messages, and the whole key is hashed.
"""

from dataclasses import dataclass
from struct import Struct
from typing import Any, NamedTuple

import msgspec
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass
from xxhash import xxh3_64_intdigest

from ...ring.changes import TopologyChange
from ...ring.hashing import HASH_BITS
from ...ring.topology import NodeRecord, Topology
from ..state.statemachine.encoding import IndexEntry, StoredRecord
from ..state.storage.checksums import Damaged, verify_checksum
from ..state.storage.synced_position import EnginePosition

_BYTES, _TEXT = FieldDescriptorProto.TYPE_BYTES, FieldDescriptorProto.TYPE_STRING
_NUMBER, _FLAG = FieldDescriptorProto.TYPE_UINT64, FieldDescriptorProto.TYPE_BOOL

MESSAGES: dict[str, dict[str, Any]] = {
    "IndexEntry": {"name": _TEXT, "value": _BYTES},
    "Row": {"value": _BYTES, "version": _NUMBER, "create_version": _NUMBER, "indexes": ["IndexEntry"]},
    "Set": {"key": _BYTES, "value": _BYTES, "indexes": ["IndexEntry"]},
    "Delete": {"key": _BYTES},
    "Mutation": {"set": "Set", "delete": "Delete"},
    "Command": {"request_id": _BYTES, "anchor_ms": _NUMBER, "mutations": ["Mutation"], "resolve": _FLAG},
}
"""The fields of each message, numbered from 1; a list is a repeated field. In api/proto, clients would get them too."""

_REPORTED_POSITIONS = Struct(">QQQQQQ")


def _message_classes() -> dict[str, Any]:
    file = FileDescriptorProto(name="format_1.proto", syntax="proto3")
    for name, fields in MESSAGES.items():
        message = file.message_type.add(name=name)
        for number, (field_name, kind) in enumerate(fields.items(), 1):
            field = message.field.add(name=field_name, number=number, label=FieldDescriptorProto.LABEL_OPTIONAL)
            if isinstance(kind, list):
                field.label, field.type_name = FieldDescriptorProto.LABEL_REPEATED, kind[0]
            elif isinstance(kind, str):
                field.type_name = kind
            else:
                field.type = kind
    described = DescriptorPool().AddSerializedFile(file.SerializeToString())
    return {name: GetMessageClass(described.message_types_by_name[name]) for name in MESSAGES}


MESSAGE_CLASSES = _message_classes()


class OldMutation(NamedTuple):
    """A Set, or a Delete if `value` is None."""

    key: bytes
    value: bytes | None
    indexes: tuple[IndexEntry, ...] = ()


class OldCommand(NamedTuple):
    """The mutations of one request. A command that resolves a request has none."""

    request_id: bytes
    anchor_ms: int
    mutations: list[OldMutation]


@dataclass(frozen=True, slots=True)
class OldTopology:
    """The JSON of a topology. Targets and voters are indexes into `nodes`."""

    cluster_name: str
    cluster_id: str
    epoch: int
    partitions: int
    replication_factor: int
    nodes: tuple[NodeRecord, ...]
    targets: list[list[int]]
    system_voters: list[int]
    moving: list[tuple[int, list[int]]]


def old_partition_of(key: bytes, partitions: int) -> int:
    """The partition of a key in format 1, which has no hash tags.

    >>> old_partition_of(b"Europe/Paris", 64), old_partition_of(b"{Europe/Paris}", 64) == 22
    (22, False)
    """
    return xxh3_64_intdigest(key) >> (HASH_BITS + 1 - partitions.bit_length())


def old_record_bytes(key: bytes, record: StoredRecord) -> int:
    """The size of a record in `GroupState.bytes`."""
    return len(key) + len(record.value) + sum(len(name.encode()) + len(value) for name, value in record.indexes)


def decode_old_row(stored: bytes) -> StoredRecord:
    row = _parse("Row", verify_checksum(stored))
    if not 0 < row.create_version <= row.version:
        raise Damaged("a row has invalid versions")
    return StoredRecord(row.value, row.version, row.create_version, _index_entries(row))


def decode_old_command(encoded: bytes) -> OldCommand:
    command = _parse("Command", encoded)
    mutations = []
    for mutation in command.mutations:
        if mutation.HasField("set") == mutation.HasField("delete") or command.resolve:
            raise Damaged("a command has an invalid mutation")
        if mutation.HasField("set"):
            mutations.append(OldMutation(mutation.set.key, mutation.set.value, _index_entries(mutation.set)))
        else:
            mutations.append(OldMutation(mutation.delete.key, None))
    return OldCommand(command.request_id, command.anchor_ms, mutations)


def decode_old_topology(document: bytes) -> Topology:
    try:
        old = msgspec.json.decode(document, type=OldTopology)
        ids = dict(enumerate(node.id for node in old.nodes))
        return Topology(
            cluster_name=old.cluster_name,
            cluster_id=old.cluster_id,
            epoch=old.epoch,
            feature_level=1,
            partitions=old.partitions,
            replication_factor=old.replication_factor,
            nodes=old.nodes,
            targets=tuple(tuple(ids[at] for at in replicas) for replicas in old.targets),
            system_voters=tuple(ids[at] for at in old.system_voters),
            moving=tuple((group, tuple(ids[at] for at in holders)) for group, holders in old.moving),
        )
    except (msgspec.DecodeError, ValueError, KeyError, RecursionError) as error:
        raise Damaged(f"the topology is not valid for this version: {error}") from error


def decode_old_change(encoded: bytes) -> TopologyChange:
    """A command of the system group. It has a part of the fields of format 2."""
    try:
        return msgspec.json.decode(encoded, type=TopologyChange)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Damaged(f"a change of the topology is not valid for this version: {error}") from error


def decode_reported_position(stored: bytes) -> EnginePosition:
    """The highest position that another node has reported of its engine."""
    payload = verify_checksum(stored)
    if len(payload) != _REPORTED_POSITIONS.size:
        raise Damaged(f"a reported position has {len(payload)} bytes")
    _generation, _nonce, *numbers = _REPORTED_POSITIONS.unpack(payload)
    return max(EnginePosition(*numbers[:2]), EnginePosition(*numbers[2:]))


def _parse(name: str, encoded: bytes) -> Any:
    try:
        return MESSAGE_CLASSES[name].FromString(encoded)
    except DecodeError as error:
        raise Damaged(f"a stored {name} can't be decoded") from error


def _index_entries(message: Any) -> tuple[IndexEntry, ...]:
    return tuple([(entry.name, entry.value) for entry in message.indexes])
