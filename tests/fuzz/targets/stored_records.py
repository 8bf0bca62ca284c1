"""The records that a node reads from its engine and its data folder. Their checksums are right."""

import json
from collections.abc import Callable
from typing import Any

from fuzz.choices import Choices, encode_json
from support.memory_engine import MemoryEngine
from xxhash import xxh3_64_hexdigest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, HardState, LogEntry, ReplicaRecord
from ringhold.node.cluster.replication.raft_storage import RaftStateLost, load_hard_state, load_log
from ringhold.node.state.datadir.directory import Identity, format_identity, parse_identity
from ringhold.node.state.own_records.rebuilt_engine import RebuiltEngine
from ringhold.node.state.own_records.reported_positions import ReportedPosition
from ringhold.node.state.own_records.starts import decode_start
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import decode_outcome, decode_row
from ringhold.node.state.statemachine.topology import TOPOLOGY_KEY, load_topology
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import log_key, replica_key, row_key, split_index_key, state_key, vote_key
from ringhold.node.state.storage.replica_records import load_replica_record
from ringhold.node.state.storage.synced_position import EnginePosition, PositionLost, read_slots
from ringhold.ring.topology import SYSTEM_GROUP, InvalidTopology

IDENTITY = json.loads(format_identity(Identity("n1", "a", "c", "sqlite", 3)))
REBUILT = {"cluster_id": "c1", "generation": 3, "reason": "it was lost", "batches_lost": None}


def engine_with(key: bytes, payload: bytes) -> MemoryEngine:
    engine, batch = MemoryEngine(), WriteBatch()
    batch.put(key, add_checksum(payload))
    engine.write(batch)
    return engine


def read_log(choices: Choices) -> None:
    entry = choices.rest() if choices.byte() % 4 == 3 else choices.message(LogEntry).SerializeToString()
    engine = engine_with(log_key(1, 1), entry)
    load_log(engine, 1, GroupState())


def stored_message(choices: Choices, kind: type[Any]) -> bytes:
    """The encoding of a message, or other bytes."""
    return choices.rest() if choices.byte() % 4 == 3 else choices.message(kind).SerializeToString()


def identity_file(choices: Choices) -> bytes:
    """The file, sometimes with the right checksum for other values."""
    document = choices.altered(IDENTITY)
    if isinstance(document, dict) and isinstance(document.get("identity"), dict) and choices.byte() % 2 == 0:
        document["checksum"] = xxh3_64_hexdigest(json.dumps(document["identity"], sort_keys=True).encode())
    return encode_json(document)


DECODERS: tuple[tuple[Callable[[Choices], object], type[Exception] | tuple[type[Exception], ...]], ...] = (
    (read_log, RaftStateLost),
    (lambda choices: load_hard_state(engine_with(vote_key(1), stored_message(choices, HardState)), 1), RaftStateLost),
    (lambda choices: load_state(engine_with(state_key(1), stored_message(choices, GroupState)), 1), Damaged),
    (
        lambda choices: load_replica_record(engine_with(replica_key(1), stored_message(choices, ReplicaRecord)), 1),
        Damaged,
    ),
    (lambda choices: decode_row(choices.rest()), ValueError),
    (lambda choices: decode_outcome(choices.rest()), ValueError),
    (lambda choices: split_index_key(choices.rest()), ValueError),
    (lambda choices: EnginePosition.decode(add_checksum(choices.rest())), Damaged),
    (lambda choices: ReportedPosition.decode(add_checksum(choices.rest())), Damaged),
    (lambda choices: RebuiltEngine.decode(add_checksum(choices.json_text(REBUILT))), Damaged),
    (lambda choices: parse_identity(identity_file(choices)), (ValueError, RecursionError)),
    (
        lambda choices: load_topology(engine_with(row_key(SYSTEM_GROUP, TOPOLOGY_KEY), choices.rest())),
        (Damaged, InvalidTopology),
    ),
    (lambda choices: read_slots((choices.octets(), choices.octets())), PositionLost),
    (lambda choices: decode_start(add_checksum(choices.rest())), Damaged),
)


def check(data: bytes) -> None:
    """Each record is decoded, or refused with the error that its reader handles."""
    choices = Choices(data)
    decode, error = choices.pick(DECODERS)
    try:
        decode(choices)
    except error:
        return
