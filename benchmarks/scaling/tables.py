"""Measures the size of the cluster-wide state that each node keeps: topology, leader cache and gossip members."""

import gc
import time
import tracemalloc
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeVar

from rich.box import SIMPLE_HEAD
from rich.table import Table

from ringhold.gossip.core.member import Member, MemberUpdate
from ringhold.gossip.core.table import MemberTable
from ringhold.gossip.core.wire import decode, encode
from ringhold.node.gateway.routing.leader_cache import LeaderCache
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import TOPOLOGY_BYTES_MAX, Topology, group_of_partition

from ..plan import Progress
from .members import NODE_ID_BYTES, REPLICATION_FACTOR, create_members, descriptors
from .placement import SizePairs

Created = TypeVar("Created")

KIB = 1024


@dataclass(frozen=True, slots=True)
class TableFigures:
    nodes: int
    partitions: int
    json_bytes: int
    topology_bytes: int
    routes_bytes: int
    """In addition to the topology, with the leader of every group."""

    members_bytes: int
    encode_s: float
    decode_s: float
    adopt_s: float


def table_figures(values: SizePairs, progress: Progress) -> Iterator[TableFigures]:
    for nodes, partitions in values:
        progress(f"tables: {nodes:,} nodes, {partitions:,} partitions")
        yield measure_topology(topology_of(nodes, partitions))


def topology_of(nodes: int, partitions: int) -> Topology:
    cluster_id = "0" * 2 * NODE_ID_BYTES
    return initial_topology("ringhold", cluster_id, partitions, REPLICATION_FACTOR, descriptors(nodes))


def measure_topology(topology: Topology) -> TableFigures:
    """Measure the memory of objects that are decoded from bytes, as on a node that has fetched them."""
    document, encode_s = with_cpu_s(topology.to_json)
    adopted, decode_s = with_cpu_s(lambda: Topology.from_json(document))
    _, adopt_s = with_cpu_s(lambda: routes_to_leaders(adopted))
    stored = [encode(member) for member in create_members(len(topology.nodes), seed=1)]
    return TableFigures(
        nodes=len(topology.nodes),
        partitions=topology.partitions,
        json_bytes=len(document),
        topology_bytes=bytes_of(lambda: Topology.from_json(document)),
        routes_bytes=bytes_of(lambda: routes_to_leaders(adopted)),
        members_bytes=bytes_of(lambda: member_table(stored)),
        encode_s=encode_s,
        decode_s=decode_s,
        adopt_s=adopt_s,
    )


def routes_to_leaders(topology: Topology) -> LeaderCache:
    routes = LeaderCache()
    routes.update_topology(topology)
    for partition, replicas in enumerate(topology.targets):
        routes.record_reply(group_of_partition(partition), replicas[0], 1, 1_000 + partition, 1.0 + partition)
    return routes


def member_table(stored: Sequence[bytes]) -> MemberTable:
    table = MemberTable()
    for each in stored:
        table.put(MemberUpdate(decode(each, Member)))
    return table


def with_cpu_s(make: Callable[[], Created]) -> tuple[Created, float]:
    """The created object, and the CPU time in seconds."""
    began = time.process_time()
    created = make()
    return created, time.process_time() - began


def bytes_of(make: Callable[[], object]) -> int:
    """The memory of the created object, by tracemalloc."""
    make()  # fills caches, which are not part of the object
    gc.collect()
    tracemalloc.start()
    try:
        created = make()
        gc.collect()
        size, _ = tracemalloc.get_traced_memory()
        del created
    finally:
        tracemalloc.stop()
    return size


def tables_table(all_figures: Sequence[TableFigures]) -> Table:
    table = Table(
        title=f"state on every node, in KiB; the limit for a topology is {TOPOLOGY_BYTES_MAX // KIB:,} KiB of JSON",
        box=SIMPLE_HEAD,
    )
    for column in ("nodes", "partitions", "topology: JSON", "memory", "routes", "gossip's members"):
        table.add_column(column, justify="right")
    for column in ("encode, ms", "decode", "adopt"):
        table.add_column(column, justify="right")
    for each in all_figures:
        sizes = (each.json_bytes, each.topology_bytes, each.routes_bytes, each.members_bytes)
        table.add_row(
            f"{each.nodes:,}",
            f"{each.partitions:,}",
            *(f"{size / KIB:,.1f}" for size in sizes),
            *(f"{1000 * seconds:,.1f}" for seconds in (each.encode_s, each.decode_s, each.adopt_s)),
        )
    return table
