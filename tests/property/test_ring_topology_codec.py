"""Properties of the JSON encoding of topologies."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.ring.topology import (
    HEAL_AFTER_S_MAX,
    HealingRules,
    InvalidTopology,
    NodeRecord,
    NodeState,
    Targets,
    Topology,
)

pytestmark = pytest.mark.long

TEXTS = st.text(st.characters(min_codepoint=32, max_codepoint=126), min_size=1, max_size=20)
ADDRESSES = st.builds("{}:{}".format, st.text("az09.-", min_size=1, max_size=20), st.integers(1, 65_535))
JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda values: st.lists(values, max_size=3) | st.dictionaries(st.text(max_size=5), values, max_size=3),
    max_leaves=8,
)


@st.composite
def topologies(draw: st.DrawFn) -> Topology:
    ids = sorted(draw(st.sets(TEXTS, min_size=1, max_size=6)))
    partitions = 2 ** draw(st.integers(0, 4))
    replication_factor = draw(st.integers(1, 9))
    replicas = st.lists(st.sampled_from(ids), min_size=1, max_size=min(replication_factor, len(ids)), unique=True)
    targets: Targets = tuple(tuple(draw(replicas)) for _ in range(partitions))
    level = draw(st.integers(1, 9))
    some_ids = st.sets(st.sampled_from(ids)).map(sorted).map(tuple)
    times = some_ids.map(lambda chosen: tuple((node_id, len(node_id)) for node_id in chosen))
    healing = st.builds(HealingRules, st.integers(0, HEAL_AFTER_S_MAX), some_ids, times)
    states = list(NodeState)
    return Topology(
        cluster_name=draw(TEXTS),
        cluster_id=draw(TEXTS),
        epoch=draw(st.integers(1, 2**63 - 1)),
        feature_level=level,
        healing=draw(healing),
        partitions=partitions,
        replication_factor=replication_factor,
        nodes=tuple(draw(nodes(node_id, states)) for node_id in ids),
        targets=targets,
        system_voters=tuple(ids[: draw(st.sampled_from([n for n in (1, 3, 5) if n <= len(ids)]))]),
    )


def nodes(node_id: str, states: list[NodeState]) -> st.SearchStrategy[NodeRecord]:
    return st.builds(
        NodeRecord,
        id=st.just(node_id),
        name=st.just(f"name {node_id}"),
        grpc_address=ADDRESSES,
        http_address=ADDRESSES,
        host=TEXTS | st.just(""),
        zone=TEXTS | st.just(""),
        weight=st.integers(1, 256),
        state=st.sampled_from(states),
    )


def places_in(value: Any) -> list[tuple[Any, Any]]:
    """Returns every (container, key or index) in a JSON value."""
    match value:
        case dict():
            entries = list(value.items())
        case list():
            entries = list(enumerate(value))
        case _:
            return []
    return [place for name, inner in entries for place in ((value, name), *places_in(inner))]


@given(topologies())
def test_a_topology_can_be_encoded_and_decoded(topology: Topology) -> None:
    """The second encoding has the same bytes."""
    document = topology.to_json()
    assert Topology.from_json(document) == topology
    assert Topology.from_json(document).to_json() == document


@given(st.binary(max_size=200) | JSON_VALUES.map(lambda value: json.dumps(value).encode()))
def test_any_other_document_is_invalid(document: bytes) -> None:
    """The error is always InvalidTopology."""
    try:
        Topology.from_json(document)
    except InvalidTopology:
        return
    raise AssertionError("taken for a topology")


@given(topologies(), JSON_VALUES, st.data())
def test_a_document_with_one_changed_value(topology: Topology, value: Any, data: st.DataObject) -> None:
    """It is a valid topology or raises InvalidTopology."""
    document = json.loads(topology.to_json())
    container, name = data.draw(st.sampled_from(range(len(places_in(document)))).map(places_in(document).__getitem__))
    container[name] = value
    read_or_refused(json.dumps(document, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode())


@given(topologies(), st.data())
def test_a_document_with_one_changed_byte(topology: Topology, data: st.DataObject) -> None:
    """It is a valid topology or raises InvalidTopology. The same holds for a truncated document."""
    document = bytearray(topology.to_json())
    at = data.draw(st.integers(0, len(document) - 1))
    document[at] = data.draw(st.integers(0, 255))
    read_or_refused(bytes(document))
    read_or_refused(bytes(document[:at]))


def read_or_refused(document: bytes) -> None:
    try:
        topology = Topology.from_json(document)
    except InvalidTopology:
        return
    assert Topology.from_json(topology.to_json()) == topology
