"""Computes the cost of one page of GetByIndex, which queries every node that leads a partition.

The gateway's and the nodes' CPU time are measured with Ringhold's code but without a network. The cost of a frame is
from docs/performance.md. How many matches are fetched in excess, and how many pages are short, is simulated with random
keys.
"""

import asyncio
import random
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from math import ceil
from pathlib import Path
from statistics import mean, median
from typing import cast

from rich.box import SIMPLE_HEAD
from rich.table import Table

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryReply, Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.gateway.leader.local_query import LocalQueries, NodeAnswer
from ringhold.node.gateway.queries.index_query import IndexQueries, node_limit
from ringhold.node.gateway.routing.leader_cache import LeaderCache
from ringhold.node.gateway.routing.retries import RetryConfig, RetryPolicy
from ringhold.node.gateway.routing.router import Router
from ringhold.node.peers.exchange import Exchange
from ringhold.node.replication.groups import Groups
from ringhold.node.runtime.clock import BootClock
from ringhold.node.statemachine.merge import NodeMatches
from ringhold.node.statemachine.queries import QuerySpec, query_in_slices
from ringhold.node.storage.engine import EngineView, WriteBatch
from ringhold.node.storage.keyspace import equals_bounds, index_key, index_prefix
from ringhold.node.storage.opening import open_engine
from ringhold.ring.topology import Topology, group_of_partition

from ..plan import Progress
from .heartbeats import MESSAGE_CPU_S, cpu_s
from .placement import SizePairs
from .tables import topology_of

ENGINE = "rocksdb"
INDEX = "i"
VALUE = b"x"
LIMIT = 100
MATCHES = 100_000
"""Matching records in all partitions together."""

MATCHES_PER_GROUP_MAX = 200
"""Limit of the records stored per group, which is more than a page reads."""

PAGES = 7
DRAWS = 500
DEADLINE_S = 60.0
SLOW_ONE_IN = 100
"""One in this many answers of a node is assumed to be slow."""


@dataclass(frozen=True, slots=True)
class QueryFigures:
    """The cost of one page of LIMIT matches, with keys only."""

    nodes: int
    partitions: int
    asked: int
    """Nodes that lead a partition, including the gateway."""

    fetched: int
    """Matches that the gateway receives."""

    short_share: float
    """Share of pages with fewer than LIMIT matches.

    A page ends early if a node has more of the first matches than it was asked for."""

    matches_mean: float
    gateway_s: float
    node_s: float

    @property
    def frames(self) -> int:
        return 2 * (self.asked - 1)

    @property
    def cpu_s(self) -> float:
        """CPU time of all nodes, without the client's call."""
        return self.gateway_s + self.asked * self.node_s + self.frames * MESSAGE_CPU_S

    @property
    def slow_share(self) -> float:
        """Share of pages that wait for at least one slow answer."""
        return 1 - (1 - 1 / SLOW_ONE_IN) ** self.asked


def query_figures(values: SizePairs, progress: Progress) -> Iterator[QueryFigures]:
    for nodes, partitions in values:
        progress(f"queries: {nodes:,} nodes, {partitions:,} partitions")
        topology = topology_of(nodes, partitions)
        led = groups_led(topology)
        lengths = page_lengths([len(groups) for groups in led.values()], random.Random(1))
        yield QueryFigures(
            nodes=nodes,
            partitions=partitions,
            asked=len(led),
            fetched=sum(node_limit(LIMIT, len(groups), partitions, len(led)) for groups in led.values()),
            short_share=sum(length < LIMIT for length in lengths) / len(lengths),
            matches_mean=mean(lengths),
            gateway_s=asyncio.run(gateway_s(topology, led)),
            node_s=node_s(max(led.values(), key=len), partitions, len(led)),
        )


def groups_led(topology: Topology) -> Mapping[str, Sequence[int]]:
    led: dict[str, list[int]] = {}
    for partition, (leader, *_) in enumerate(topology.targets):
        led.setdefault(leader, []).append(group_of_partition(partition))
    return led


def page_lengths(groups_of_nodes: Sequence[int], rng: random.Random) -> Sequence[int]:
    """The lengths of simulated pages. Each match is on a random node, weighted by the node's number of groups."""
    nodes = range(len(groups_of_nodes))
    partitions = sum(groups_of_nodes)
    shares = [node_limit(LIMIT, groups, partitions, len(nodes)) for groups in groups_of_nodes]
    return [page_length(rng.choices(nodes, groups_of_nodes, k=LIMIT), shares) for _ in range(DRAWS)]


def page_length(nodes: Sequence[int], shares: Sequence[int]) -> int:
    """The length of a page, given the node of each match. It ends when a node has returned as many as it was asked for.

    >>> page_length([0, 1, 0, 0, 1], shares=[2, 2])
    3
    """
    come: Counter[int] = Counter()
    for length, node in enumerate(nodes, 1):
        come[node] += 1
        if come[node] == shares[node]:
            return length
    return len(nodes)


class OtherNodes:
    """Answers immediately for all other nodes. Requests and replies are encoded as on the network."""

    def __init__(self, matches: Mapping[str, Sequence[bytes]]) -> None:
        self._matches = matches

    def is_connected(self, peer_id: str) -> bool:
        return True

    def request(self, peer_id: str, request: Request, timeout_s: float) -> asyncio.Future[Reply]:
        limit = Request.FromString(request.SerializeToString()).query.limit
        matches = self._matches[peer_id]
        reply = QueryReply(pairs=matches[:limit], has_more=len(matches) > limit)
        answered: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        answered.set_result(Reply.FromString(Reply(query=reply).SerializeToString()))
        return answered


class OwnGroups:
    """The replicas of the gateway's own node, as far as the router uses them."""

    is_isolated = False

    def __init__(self, led: Sequence[int]) -> None:
        self._led = frozenset(led)

    def is_leader(self, group: int) -> bool:
        return group in self._led

    def term(self, group: int) -> int:
        return 1

    def is_peer_alive(self, peer_id: str) -> bool:
        return True


class OwnShards:
    """Answers for the gateway's own groups without any work, because that part is counted as a node's."""

    def __init__(self, matches: Sequence[bytes]) -> None:
        self._matches = matches

    async def query(self, groups: Sequence[int], spec: QuerySpec) -> NodeAnswer:
        found = [(pair, b"") for pair in self._matches[: spec.limit]]
        return NodeAnswer(NodeMatches(found, has_more=len(self._matches) > spec.limit), [])


async def gateway_s(topology: Topology, led: Mapping[str, Sequence[int]]) -> float:
    """CPU time of a page in the gateway: planning, requests, answers, the merge and the response."""
    own = next(iter(led))
    matches = matches_of(led)
    routes = LeaderCache()
    routes.update_topology(topology)
    clock, rng = BootClock(), random.Random(1)
    groups, others = cast("Groups", OwnGroups(led[own])), cast("Exchange", OtherNodes(matches))
    retry_policy = RetryPolicy(config=RetryConfig(), clock=clock, rng=rng)
    router = Router(
        node_id=own,
        groups=groups,
        exchange=others,
        leader_cache=routes,
        retry_policy=retry_policy,
        clock=clock,
        rng=rng,
    )
    scatter = IndexQueries(
        node_id=own,
        local_queries=cast("LocalQueries", OwnShards(matches[own])),
        router=router,
        leader_cache=routes,
        retry_policy=retry_policy,
        clock=clock,
        limits=Limits(),
    )
    request = kv_pb2.GetByIndexRequest(index=INDEX, equals=VALUE, limit=LIMIT)
    spent = []
    for _ in range(PAGES):
        began = time.process_time()
        await scatter.get_page(request, topology, clock.now() + DEADLINE_S)
        spent.append(time.process_time() - began)
    return median(spent)


def matches_of(led: Mapping[str, Sequence[int]]) -> Mapping[str, Sequence[bytes]]:
    """For each node its index entries in order, enough for its share of a page."""
    rng = random.Random(1)
    weights = [len(groups) for groups in led.values()]
    of_nodes: dict[str, list[bytes]] = {node: [] for node in led}
    skip = len(index_prefix(0, INDEX))
    for number, node in enumerate(rng.choices(list(led), weights, k=max(10 * LIMIT, 10 * len(led)))):
        of_nodes[node].append(index_key(0, INDEX, VALUE, key_of(number))[skip:])
    return of_nodes


def key_of(number: int) -> bytes:
    return b"key:%012d" % number


def node_s(groups: Sequence[int], partitions: int, nodes: int) -> float:
    """CPU time of a page on one node: opening a view and reading the first matches of all groups that it leads."""
    per_group = min(MATCHES_PER_GROUP_MAX, ceil(MATCHES / partitions))
    limit = node_limit(LIMIT, len(groups), partitions, nodes)
    spec = QuerySpec(INDEX, equals_bounds(VALUE), descending=False, limit=limit, bytes_max=2**20, with_records=False)
    with tempfile.TemporaryDirectory() as folder:
        open_engine(ENGINE, Path(folder) / "engine").close()  # most nodes run on a store that they have reopened
        engine = open_engine(ENGINE, Path(folder) / "engine")
        try:
            batch = WriteBatch()
            for place, group in enumerate(groups):
                for number in range(per_group):
                    batch.put(index_key(group, INDEX, VALUE, key_of(number * len(groups) + place)), b"")
            engine.write(batch)
            return median(cpu_s(lambda: part_of(engine.snapshot(), groups, spec)) for _ in range(PAGES))
        finally:
            engine.close()


def part_of(view: EngineView, groups: Sequence[int], spec: QuerySpec) -> NodeMatches:
    slices = query_in_slices(view, groups, spec)
    with closing(view):
        while True:
            try:
                next(slices)
            except StopIteration as end:
                found: NodeMatches = end.value
                return found


def query_table(all_figures: Sequence[QueryFigures]) -> Table:
    table = Table(title=f"GetByIndex: one page of {LIMIT}; CPU of all nodes without the client's call", box=SIMPLE_HEAD)
    for column in ("nodes", "partitions", "queried", "frames", "fetched", "short pages", "matches"):
        table.add_column(column, justify="right")
    for column in ("gateway, ms", "a node, ms", "frames, ms", "CPU, ms", f"slow, if 1 in {SLOW_ONE_IN} is"):
        table.add_column(column, justify="right")
    for each in all_figures:
        spans = (each.gateway_s, each.node_s, each.frames * MESSAGE_CPU_S, each.cpu_s)
        table.add_row(
            f"{each.nodes:,}",
            f"{each.partitions:,}",
            f"{each.asked:,}",
            f"{each.frames:,}",
            f"{each.fetched:,}",
            f"{100 * each.short_share:.1f} %",
            f"{each.matches_mean:.1f}",
            *(f"{1000 * span:,.2f}" for span in spans),
            f"{100 * each.slow_share:.0f} %",
        )
    return table
