"""The topology: look-ups, changes, validation and encoding."""

import json
from dataclasses import replace
from typing import Any

import pytest
from support.ring_nodes import node_record, node_records, with_node, with_targets

from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import (
    EPOCH_MAX,
    TOPOLOGY_BYTES_MAX,
    InvalidTopology,
    NodeState,
    Topology,
    group_of_partition,
    partition_of_group,
)

FOUNDED = initial_topology("demo", "c1", 4, 2, node_records(3))

CANONICAL = (
    b'{"access":{"roles":[],"tokens":[],"users":[]},"cluster_id":"c1","cluster_name":"demo","epoch":1,"feature_level":1,"moving":[],"nodes":['
    b'{"cordoned":false,"grpc_address":"a:50051","host":"a","http_address":"a:50052","id":"a","name":"name-a",'
    b'"state":"NORMAL","weight":1,"zone":""}],"partitions":2,"replication_factor":3,"system_voters":[0],"targets":[[0],[0]]}'
)


def test_a_node_is_found_by_id_and_by_name() -> None:
    """The result is None if there is no such node."""
    assert FOUNDED.node("n0001") is FOUNDED.nodes[1]
    assert FOUNDED.node_by_name("name-n0001") is FOUNDED.nodes[1]
    assert FOUNDED.node("n9") is FOUNDED.node("") is FOUNDED.node_by_name("n0001") is None


def test_with_node_adds_or_replaces_a_node() -> None:
    """The epoch is incremented."""
    added = with_node(FOUNDED, node_record("a", state=NodeState.JOINING))
    assert (added.epoch, [node.id for node in added.nodes]) == (2, ["a", "n0000", "n0001", "n0002"])
    replaced = with_node(added, node_record("a", weight=3))
    assert (replaced.epoch, len(replaced.nodes)) == (3, 4)
    assert replaced.nodes[0].weight == 3


def test_the_name_of_a_removed_node_can_be_reused() -> None:
    """The new node is found by it."""
    removed = with_node(FOUNDED, node_record("old", state=NodeState.REMOVED))
    renamed = with_node(removed, replace(node_record("new"), name="name-old"))
    assert renamed.node_by_name("name-old") == renamed.node("new")


def test_with_targets_is_the_next_epoch() -> None:
    """Only the targets and the epoch change."""
    targets = (("n0000",), ("n0001",), ("n0002",), ("n0000", "n0001"))
    assert with_targets(FOUNDED, targets) == replace(FOUNDED, epoch=2, targets=targets)


def test_the_groups_of_partitions() -> None:
    """Group 0 is the system group, and partition p is group p + 1."""
    assert [group_of_partition(partition) for partition in (0, 63)] == [1, 64]
    assert [partition_of_group(group) for group in (1, 64)] == [0, 63]


def test_the_encoding_never_changes() -> None:
    """The fixed document holds for all releases."""
    topology = initial_topology("demo", "c1", 2, 3, [node_record("a")], feature_level=1)
    assert topology.to_json() == CANONICAL
    assert Topology.from_json(CANONICAL) == topology


def test_an_invalid_topology_cant_be_created() -> None:
    """Each change makes it invalid."""
    changes: list[dict[str, Any]] = [
        {"cluster_name": ""},
        {"cluster_name": "a\nb"},
        {"cluster_id": "x" * 257},
        {"epoch": 0},
        {"epoch": EPOCH_MAX + 1},
        {"feature_level": 0},
        {"partitions": 3},
        {"partitions": 8},
        {"replication_factor": 0},
        {"replication_factor": 1},
        {"nodes": ()},
        {"nodes": FOUNDED.nodes[::-1]},
        {"nodes": FOUNDED.nodes + FOUNDED.nodes[-1:]},
        {"nodes": FOUNDED.nodes[:1]},
        {"nodes": (*FOUNDED.nodes, replace(FOUNDED.nodes[0], id="z"))},
        {"targets": FOUNDED.targets[:3]},
        {"targets": ((), *FOUNDED.targets[1:])},
        {"targets": (("n0000", "n0000"), *FOUNDED.targets[1:])},
        {"targets": (("stranger",), *FOUNDED.targets[1:])},
        {"system_voters": ()},
        {"system_voters": ("n0000", "n0001")},
        {"system_voters": ("n0000", "n0000", "n0001")},
        {"system_voters": ("stranger",)},
    ]
    for change in changes:
        with pytest.raises(InvalidTopology):
            replace(FOUNDED, **change)


def test_an_invalid_document_is_refused() -> None:
    """The error is InvalidTopology."""
    for document in [
        b"",
        b"null",
        b"[]",
        b"{}",
        b"\xff\xfe",
        b"[" * 100_000,
        b'{"epoch":' + b"9" * 5_000 + b"}",
        b" " * (TOPOLOGY_BYTES_MAX + 1),
        CANONICAL[:-1],
        CANONICAL + b" ",
        CANONICAL.replace(b'"zone":""', b'"zone":"","more":1'),
        CANONICAL.replace(b'"id":"a"', b'"id":""'),
        CANONICAL.replace(b'"a:50051"', b'"a"'),
        CANONICAL.replace(b'"zone":""', b'"zone":"\\u0000"'),
        CANONICAL.replace(b'"weight":1', b'"weight":0'),
        CANONICAL.replace(b'"weight":1', b'"weight":257'),
        CANONICAL.replace(b'"epoch":1', b'"epoch":true'),
        CANONICAL.replace(b'"epoch":1', b'"epoch":1.0'),
        CANONICAL.replace(b'"epoch":1', b'"epoch":NaN'),
        CANONICAL.replace(b"NORMAL", b"normal"),
        CANONICAL.replace(b"[[0],[0]]", b"[[0],[1]]"),
        CANONICAL.replace(b"[[0],[0]]", b"[[0],[-1]]"),
        CANONICAL.replace(b"[[0],[0]]", b"[0,0]"),
        CANONICAL.replace(b'"cordoned":false', b'"cordoned":0'),
        CANONICAL.replace(b'"moving":[]', b'"moving":[[1]]'),
        CANONICAL.replace(b'"moving":[]', b'"moving":[[1,[0,0]]]'),
        CANONICAL.replace(b'"moving":[]', b'"moving":[[3,[0]]]'),
        CANONICAL.replace(b'"moving":[]', b'"moving":[[1,[0]],[0,[0]]]'),
    ]:
        with pytest.raises(InvalidTopology):
            Topology.from_json(document)


@pytest.mark.exhaustive
def test_a_large_topology_fits_in_the_limit() -> None:
    """It has 1,000 nodes and 4,096 partitions."""
    topology = initial_topology("large", "c1", 4_096, 3, node_records(1_000))
    document = topology.to_json()
    assert len(document) < TOPOLOGY_BYTES_MAX
    assert Topology.from_json(document) == topology


def test_a_topology_that_is_too_large_to_decode_cant_be_created() -> None:
    """Because of the sizes of the names."""
    nodes = tuple(replace(node, zone="z" * 1_500) for node in node_records(3_000))
    with pytest.raises(InvalidTopology, match="bytes"):
        replace(FOUNDED, nodes=nodes)


def sorted_names(value: Any) -> bool:
    match value:
        case dict():
            return list(value) == sorted(value) and all(map(sorted_names, value.values()))
        case list():
            return all(map(sorted_names, value))
    return True


def test_the_keys_of_the_encoding_are_sorted() -> None:
    """At every level, so that equal topologies have equal encodings."""
    assert sorted_names(json.loads(FOUNDED.to_json()))


def test_only_changes_lead_to_a_successor() -> None:
    """The cluster, its partitions and its nodes stay, a removal is final, and the epoch leaves room for later ones."""
    removed = replace(node_record("x"), state=NodeState.REMOVED)
    current = replace(FOUNDED, nodes=(*FOUNDED.nodes, removed), feature_level=2)
    later = replace(current, epoch=9)
    current.check_successor(later)
    for wrong in (
        current,
        replace(later, epoch=EPOCH_MAX),
        replace(later, cluster_name="other"),
        replace(later, cluster_id="c2"),
        replace(later, feature_level=1),
        replace(later, partitions=2, targets=later.targets[:2]),
        replace(later, nodes=FOUNDED.nodes),
        replace(later, nodes=(*FOUNDED.nodes, replace(removed, state=NodeState.NORMAL))),
    ):
        with pytest.raises(InvalidTopology):
            current.check_successor(wrong)
