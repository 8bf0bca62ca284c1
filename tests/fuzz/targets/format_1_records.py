"""What `ringhold upgrade` reads from the folders of storage format 1."""

import json
from contextlib import suppress

from fuzz.choices import Choices
from xxhash import xxh3_64_hexdigest

from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.upgrade import format_1
from ringhold.node.upgrade.directories import decode_identity_file
from ringhold.node.upgrade.planning import new_rows
from ringhold.ring.topology import InvalidTopology, Topology

NODE = {"id": "a", "name": "a", "grpc_address": "a:1", "http_address": "a:2", "host": "", "zone": "", "weight": 1}
NODE |= {"state": "NORMAL", "cordoned": False}
COMMON = {"epoch": 1, "replication_factor": 1, "nodes": [NODE]}
TOPOLOGY = COMMON | {"cluster_name": "c", "cluster_id": "c1", "feature_level": 1, "partitions": 2}
TOPOLOGY |= {"targets": [[0], [0]], "system_voters": [0], "moving": [[1, [0]]]}
CHANGE = COMMON | {"version": 1, "targets": [[1, ["a"]]], "system_voters": ["a"], "moving": [[1, ["a"]]]}
IDENTITY = {"node_id": "a", "name": "a", "cluster": "c", "engine": "sqlite", "generation": 1, "left": False}
JOURNAL = {"step": "locked", "identity": IDENTITY, "cluster_id": "c1", "nodes": {"a": "a"}}


def check(data: bytes) -> None:
    """Bytes are decoded or refused with the documented error, and this version can read what is converted."""
    choices = Choices(data)
    with suppress(Damaged):
        choices.pick([check_row, check_command, check_topology, check_change, check_position, check_identity])(choices)


def message(choices, name):
    if choices.byte() % 4 == 3:
        return choices.rest()
    return choices.message(format_1.MESSAGE_CLASSES[name]).SerializeToString()


def check_row(choices):
    key = choices.octets()
    record = format_1.decode_old_row(add_checksum(message(choices, "Row")))
    _, _, [(_, stored), *_] = new_rows(key, record, 4)
    converted = decode_row(verify_checksum(stored))
    assert converted._replace(indexes=tuple(converted.indexes)) == record


def check_command(choices):
    format_1.decode_old_command(message(choices, "Command"))


def check_topology(choices):
    topology = format_1.decode_old_topology(choices.json_text(TOPOLOGY))
    assert Topology.from_json(topology.to_json()) == topology


def check_change(choices):
    topology = format_1.decode_old_topology(json.dumps(TOPOLOGY).encode())
    change = format_1.decode_old_change(choices.json_text(CHANGE))
    if change.epoch == topology.epoch:
        with suppress(InvalidTopology):
            change.applied_to(topology)


def check_position(choices):
    format_1.decode_reported_position(add_checksum(choices.rest()))


def check_identity(choices):
    version, sample = choices.pick([(1, IDENTITY), (0, JOURNAL), (2, IDENTITY), ("1", IDENTITY)])
    with suppress(ValueError):
        if choices.byte() % 4 == 3:
            decode_identity_file(choices.rest())
        content = choices.altered(sample)
        checksum = xxh3_64_hexdigest(json.dumps(content, sort_keys=True).encode())
        decode_identity_file(json.dumps({"format": version, "identity": content, "checksum": checksum}).encode())
