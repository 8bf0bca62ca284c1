"""Nodes create exactly one cluster, and serve only when a majority has adopted it, whatever fails on the way."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from support.bootstrapping import BootstrapNetwork, BootstrappingNode
from support.cluster_secrets import gossip_routes, gossip_transport
from support.events import ignore, ignore_log
from support.gate import Gate
from support.memory_engine import MemoryEngine
from support.network_peers import serve_http
from support.node_settings import node_settings
from support.ring_nodes import node_record, with_node, with_targets
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.gossip.config import BODY_BYTES_MAX
from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.core.wire import encode
from ringhold.gossip.http import ClusterGuard
from ringhold.gossip.ports import OtherCluster
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.membership.bootstrap import Bootstrap
from ringhold.node.cluster.membership.contact_failures import ContactFailures
from ringhold.node.cluster.membership.formation import FORMATION_ROUTE, REQUEST_FIRST, TOPOLOGY_ROUTE
from ringhold.node.state.own_records.rebuilt_engine import REBUILT_ENGINE_KEY, RebuiltEngine
from ringhold.node.state.own_records.topology_store import ForeignTopology, TopologyStore
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.replica_records import hosted_groups
from ringhold.ring.changes import admit
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import TOPOLOGY_BYTES_MAX, NodeRecord, NodeState


@virtual_time
async def test_a_single_node_creates_its_cluster_at_once() -> None:
    """After a restart it finds the cluster on its disk."""
    network = BootstrapNetwork()
    alone = BootstrappingNode(network, "a", expect=1, seeds=())
    await alone.start()
    cluster_id = alone.store.cluster_id
    assert cluster_id
    assert asyncio.get_running_loop().time() == 0
    await alone.crash()
    await alone.start()
    assert (alone.store.cluster_id, alone.store.is_formed) == (cluster_id, True)
    await network.stop(alone)


@pytest.mark.parametrize("seed", range(20))
@virtual_time
async def test_three_nodes_form_one_cluster_despite_crashes(seed: int) -> None:
    """They start in any order, and crash and restart at any time."""
    rng = Random(seed)
    network = BootstrapNetwork()
    nodes = [BootstrappingNode(network, name) for name in "abc"]
    for node in rng.sample(nodes, 3):
        node.engine = MemoryEngine(before_sync=lambda: pass_time(rng.uniform(0, 0.05)))
        node.start()
        await pass_time(rng.uniform(0, 1))
    for _ in range(rng.randint(0, 6)):
        victim = rng.choice(nodes)
        await victim.crash()
        await pass_time(rng.uniform(0, 0.3))
        victim.start()
        await pass_time(rng.uniform(0, 0.3))
    await eventually(lambda: all(node.is_formed for node in nodes))
    assert len({node.store.cluster_id for node in nodes}) == 1
    assert [node.name for node in nodes[0].store.topology.nodes] == ["a", "b", "c"]
    assert {node.state for node in nodes[0].store.topology.nodes} == {NodeState.NORMAL}
    assert {node.store.first_topology for node in nodes} == {nodes[0].store.topology}
    for node in nodes:
        assert hosted_groups(node.engine) == list(range(9))
    await network.stop(*nodes)


@virtual_time
async def test_waiting_nodes_report_the_missing_ones() -> None:
    """Two of three nodes create no cluster. When the third starts, all three do."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b):
        node.start()
    await pass_time(60)
    assert "may have a cluster: c:2;" in a.bootstrap.waiting_for
    assert a.store.current is b.store.current is None
    c.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    assert a.bootstrap.waiting_for == ""
    assert all(figures["reason"] for event, figures in a.logged if event == "bootstrap_waiting")
    await network.stop(a, b, c)


def many_founders(network: BootstrapNetwork, count: int) -> list[BootstrappingNode]:
    names = [f"n{number:02}" for number in range(count)]
    seeds = tuple(f"{name}:2" for name in names)
    return [BootstrappingNode(network, name, expect=count, seeds=seeds) for name in names]


@pytest.mark.long
@virtual_time
async def test_many_waiting_founders_ask_only_a_few_others() -> None:
    """Each still reports which one is missing, and all form one cluster when it has started."""
    network = BootstrapNetwork()
    *early, late = nodes = many_founders(network, 30)
    for node in early:
        node.start()
    await pass_time(8)
    network.requests.clear()
    await pass_time(4)
    assert network.requests[FORMATION_ROUTE] < 4 * len(early) ** 2 * 0.7
    assert all("may have a cluster: n29:2;" in node.bootstrap.waiting_for for node in early)
    late.start()
    await eventually(lambda: all(node.is_formed for node in nodes))
    assert len({node.store.cluster_id for node in nodes}) == 1
    assert len(late.store.topology.nodes) == 30
    await network.stop(*nodes)


@pytest.mark.long
@virtual_time
async def test_many_founders_create_no_cluster_while_one_node_has_one() -> None:
    """Most samples of the first seed miss that node."""
    network = BootstrapNetwork()
    *emptied, survivor = nodes = many_founders(network, 20)
    await asyncio.gather(*(node.start() for node in nodes))
    for node in emptied:
        await node.crash()
        node.engine = MemoryEngine()
    await asyncio.gather(*(node.start() for node in emptied))
    assert {node.store.cluster_id for node in nodes} == {survivor.store.cluster_id}
    await network.stop(*nodes)


@virtual_time
async def test_a_new_cluster_is_durable_before_other_nodes_see_it() -> None:
    """If the creating node crashes before its sync, no cluster exists, and it creates one after its restart."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    gate = Gate()
    gate.close()
    a.engine = MemoryEngine(before_sync=gate.wait)
    for node in (a, b, c):
        node.start()
    await eventually(lambda: gate.waiting)
    await pass_time(5)
    assert [node.store.cluster_id for node in (a, b, c)] == ["", "", ""]
    await a.crash()
    gate.open()
    a.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    assert len({node.store.cluster_id for node in (a, b, c)}) == 1
    await network.stop(a, b, c)


@virtual_time
async def test_a_node_waits_until_a_majority_has_adopted_the_cluster() -> None:
    """It reports the missing nodes."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (b, c):
        node.start()
    a.start()
    network.cut = lambda source, target: bool(a.store.cluster_id) and "a:2" in (source, target)
    await pass_time(60)
    assert a.store.cluster_id
    assert not a.is_formed
    assert "missing: b, c" in a.bootstrap.waiting_for
    network.cut = lambda source, target: "c:2" in (source, target)
    await eventually(lambda: a.is_formed and b.is_formed)
    await network.stop(a, b, c)


@virtual_time
async def test_a_node_that_has_lost_its_disk_creates_no_second_cluster() -> None:
    """The node at the first seed starts with an empty disk and a new id. It waits until the cluster admits it."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    cluster_id = a.store.cluster_id
    await a.crash()
    a.engine, a.settings = MemoryEngine(), replace(a.settings, node=replace(a.settings.node, id="id-new"))
    network.cut = lambda source, target: "c:2" in (source, target)
    a.start()
    await pass_time(60)
    assert a.store.current is None
    assert "another node, id-a, has the name a" in a.bootstrap.waiting_for
    assert "If most nodes have lost their data, neither works" in a.bootstrap.waiting_for
    assert b.store.cluster_id == cluster_id
    await network.stop(a, b, c)


@virtual_time
async def test_a_new_node_joins_when_the_topology_contains_it() -> None:
    """Any member can send that topology."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    late = BootstrappingNode(network, "late", expect=0, seeds=("b:2",))
    late.start()
    await pass_time(3)
    assert "has not admitted this node yet" in late.bootstrap.waiting_for
    listed = with_node(b.store.topology, record_of(late))
    await b.store.adopt(listed)
    await eventually(lambda: late.is_formed)
    assert late.store.topology == listed
    assert (late.store.first_topology, late.store.groups_created_here) == (b.store.first_topology, frozenset())
    await network.stop(a, b, c, late)


@virtual_time
async def test_a_founding_node_that_adopts_late_creates_its_initial_replicas() -> None:
    """They come from epoch 1, although the topology has changed. After a restart none is created again."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    network.cut = lambda source, target: bool(a.store.cluster_id) and "c:2" in (source, target)
    await eventually(lambda: a.is_formed and b.is_formed)
    assert c.store.current is None
    newcomer = replace(record_of(c), id="id-late", name="late")
    newest = with_targets(with_node(b.store.topology, newcomer), tuple(("id-a",) for _ in range(8)))
    await b.store.adopt(newest)
    network.cut = lambda source, target: False
    await eventually(lambda: c.is_formed)
    assert (c.store.topology, c.store.first_topology) == (newest, a.store.first_topology)
    assert c.store.groups_created_here == set(hosted_groups(c.engine)) == set(range(9))
    await c.crash()
    c.start()
    await eventually(lambda: c.is_formed)
    assert (c.store.topology, c.store.groups_created_here) == (newest, frozenset())
    await network.stop(a, b, c)


def rebuilt_engine(cluster_id: str) -> MemoryEngine:
    """The engine of a node of that cluster after the previous one was lost."""
    engine = MemoryEngine()
    engine.write(WriteBatch({REBUILT_ENGINE_KEY: RebuiltEngine(cluster_id, 2, "it is empty", None).encode()}))
    engine.close()
    return engine.crash(Random(0))


@pytest.mark.parametrize("has_changed", [False, True])
@virtual_time
async def test_a_node_with_a_rebuilt_engine_rejoins_without_replicas(has_changed: bool) -> None:
    """Its initial replicas are not created again, because their votes were lost with the old engine."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    await c.crash()
    if has_changed:
        await b.store.adopt(with_node(b.store.topology, replace(record_of(a), zone="z")))
    c.engine = rebuilt_engine(a.store.cluster_id)
    c.start()
    await eventually(lambda: c.is_formed)
    assert (c.store.topology.epoch, c.store.first_topology) == (2 if has_changed else 1, a.store.first_topology)
    assert (c.store.groups_created_here, hosted_groups(c.engine)) == (frozenset(), [])
    await c.crash()
    c.start()
    await eventually(lambda: c.is_formed)
    assert (hosted_groups(c.engine), c.store.rebuilt_engine is not None) == ([], True)
    await network.stop(a, b, c)


@virtual_time
async def test_a_node_with_a_rebuilt_engine_creates_no_cluster() -> None:
    """Neither alone nor at the first seed: it waits for its own cluster."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    alone = BootstrappingNode(network, "x", expect=1, seeds=())
    for node in (a, alone):
        node.engine = rebuilt_engine("c-1")
    for node in (a, b, c, alone):
        node.start()
    await pass_time(30)
    for node in (a, alone):
        assert node.store.current is None
        assert "must be copied from the cluster with id c-1" in node.bootstrap.waiting_for
    assert "have lost their engines: a" in b.bootstrap.waiting_for
    await network.stop(a, b, c, alone)


@virtual_time
async def test_a_node_with_a_rebuilt_engine_joins_only_its_own_cluster() -> None:
    """Even if the topology of another cluster contains it (P10)."""
    network = BootstrapNetwork()
    other = BootstrappingNode(network, "a", expect=1, seeds=())
    await other.start()
    own = BootstrappingNode(network, "b", expect=1, seeds=())
    await own.start()
    lost = BootstrappingNode(network, "c", seeds=("a:2", "b:2"))
    for node in (other, own):
        await node.store.adopt(with_node(node.store.topology, record_of_unstarted(lost)))
    lost.engine = rebuilt_engine(own.store.cluster_id)
    network.cut = lambda source, target: "b:2" in (source, target)
    lost.start()
    await pass_time(10)
    assert lost.store.current is None
    assert "(these nodes belong to another cluster: a)" in lost.bootstrap.waiting_for
    with pytest.raises(ForeignTopology, match="the topology has cluster id"):
        await lost.store.adopt(other.store.first_topology or other.store.topology)
    network.cut = lambda source, target: False
    await eventually(lambda: lost.is_formed)
    assert lost.store.cluster_id == own.store.cluster_id
    await network.stop(other, own, lost)


@virtual_time
async def test_a_topology_must_match_the_reported_cluster_id() -> None:
    """A node reports the right cluster id but sends the topology of another cluster."""
    network = BootstrapNetwork()
    other = BootstrappingNode(network, "a", expect=1, seeds=())
    await other.start()
    lost = BootstrappingNode(network, "c", seeds=("a:2",))
    await other.store.adopt(with_node(other.store.topology, record_of_unstarted(lost)))
    lost.engine = rebuilt_engine("c-1")
    answer = network.handlers["a:2"]

    async def wrong_answer(route: str, body: bytes) -> bytes:
        state = replace(other.state(), cluster_id="c-1")
        return encode(state) if route == FORMATION_ROUTE else await answer(route, body)

    network.handlers["a:2"] = wrong_answer
    lost.start()
    await pass_time(5)
    assert lost.store.current is None
    assert "this node belongs to the cluster with id c-1, not to" in lost.bootstrap.waiting_for
    await network.stop(other, lost)


@virtual_time
async def test_a_node_can_join_while_the_founding_nodes_are_down() -> None:
    """A later epoch than 1 proves that a majority had adopted the cluster."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    late = BootstrappingNode(network, "late", expect=0, seeds=("b:2",))
    late.start()
    await b.store.adopt(with_node(b.store.topology, record_of(late)))
    for node in (a, c):
        await node.crash()
    await eventually(lambda: late.is_formed)
    await network.stop(a, b, c, late)


@virtual_time
async def test_a_founding_node_that_was_removed_before_it_adopted_does_not_join() -> None:
    """Its replicas were replaced, so it must not create them."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    network.cut = lambda source, target: bool(a.store.cluster_id) and "c:2" in (source, target)
    await eventually(lambda: a.is_formed and b.is_formed)
    removed = replace(record_of(c), state=NodeState.REMOVED)
    for node in (a, b):
        await node.store.adopt(with_node(node.store.topology, removed))
    network.cut = lambda source, target: False
    await pass_time(10)
    assert (c.store.current, hosted_groups(c.engine)) == (None, [])
    assert "has removed this node" in c.bootstrap.waiting_for
    await network.stop(a, b, c)


@virtual_time
async def test_a_node_joins_only_with_a_valid_epoch_1() -> None:
    """Otherwise its initial replicas would be unknown. Invalid answers are a later epoch, or another cluster's."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    network.cut = lambda source, target: bool(a.store.cluster_id) and "c:2" in (source, target)
    await eventually(lambda: a.is_formed and b.is_formed)
    other = BootstrappingNode(network, "x", expect=1, seeds=())
    await other.start()
    later = with_node(a.store.topology, replace(record_of(c), zone="z"))
    wrong = [b"{}", b"nonsense", other.store.topology.to_json(), later.to_json()]

    async def wrong_answer(route: str, body: bytes) -> bytes:
        if route == TOPOLOGY_ROUTE and body == REQUEST_FIRST and wrong:
            assert c.store.current is None
            return wrong.pop()
        return await a._answer(route, body)

    network.handlers["a:2"] = wrong_answer
    network.cut = lambda source, target: {"b:2", "c:2"} == {source, target}
    await eventually(lambda: c.is_formed)
    assert wrong == []
    assert c.store.first_topology == a.store.first_topology
    await network.stop(a, b, c, other)


@virtual_time
async def test_founding_nodes_with_different_settings_wait() -> None:
    """Each node reports the others whose settings differ."""
    network = BootstrapNetwork()
    a, b = BootstrappingNode(network, "a"), BootstrappingNode(network, "b")
    c = BootstrappingNode(network, "c", replication_factor=1)
    for node in (a, b, c):
        node.start()
    await pass_time(5)
    assert a.store.current is None
    assert "(c: --replication-factor)" in a.bootstrap.waiting_for
    assert "(a: --replication-factor; b: --replication-factor)" in c.bootstrap.waiting_for
    await c.crash()
    c.settings = replace(c.settings, replication_factor=3)
    c.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    assert a.store.topology.replication_factor == 3
    await network.stop(a, b, c)


@virtual_time
async def test_an_invalid_founding_node_is_ignored() -> None:
    """No topology can contain its weight. The other nodes wait for it, and continue when it is corrected (P9)."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    answer = network.handlers["c:2"]

    async def heavy(route: str, body: bytes) -> bytes:
        state = replace(c.state(), node=replace(c.state().node, weight=10**9))
        return encode(state) if route == FORMATION_ROUTE else await answer(route, body)

    network.handlers["c:2"] = heavy
    await pass_time(5)
    assert "may have a cluster: c:2; " in a.bootstrap.waiting_for
    network.handlers["c:2"] = answer
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    await network.stop(a, b, c)


def record_of(node: BootstrappingNode) -> NodeRecord:
    return NodeRecord.of(node.state().node, NodeState.NORMAL)


def record_of_unstarted(node: BootstrappingNode) -> NodeRecord:
    node.store = TopologyStore(node_id=node.node_id, engine=MemoryEngine(), publish=ignore)
    return record_of(node)


@virtual_time
async def test_a_seed_in_another_cluster_is_logged_once() -> None:
    """The node never joins it (P10)."""
    network = BootstrapNetwork()
    a = BootstrappingNode(network, "a")

    async def foreign(route: str, body: bytes) -> bytes:
        raise OtherCluster("b:2 answers for another cluster")

    network.handlers["b:2"] = foreign
    a.start()
    await pass_time(30)
    assert [event for event, _ in a.logged].count("other_cluster_found") == 1
    assert a.store.current is None
    await network.stop(a)


@virtual_time
async def test_malformed_answers_are_ignored() -> None:
    """On all routes: the node waits as if the seed had not answered (P9)."""
    network = BootstrapNetwork()
    a = BootstrappingNode(network, "a")

    async def malformed(route: str, body: bytes) -> bytes:
        return b"\xff{nonsense"

    network.handlers["b:2"] = network.handlers["c:2"] = malformed
    a.start()
    await pass_time(10)
    assert "may have a cluster: b:2, c:2;" in a.bootstrap.waiting_for
    assert await a.bootstrap.fetch_topology("b:2") is None
    await network.stop(a)


@virtual_time
async def test_a_member_never_adopts_another_cluster() -> None:
    """A data directory belongs to one cluster permanently."""
    network = BootstrapNetwork()
    alone = BootstrappingNode(network, "x", expect=1, seeds=())
    await alone.start()
    other = BootstrappingNode(network, "y", expect=1, seeds=())
    await other.start()
    with pytest.raises(ForeignTopology):
        await alone.store.adopt(with_node(other.store.topology, record_of(alone)))
    await network.stop(alone, other)


@pytest.mark.long
@virtual_time
async def test_seeds_are_contacted_until_each_has_answered() -> None:
    """The intervals between attempts grow."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")
    for node in (a, b, c):
        node.start()
    await eventually(lambda: all(node.is_formed for node in (a, b, c)))
    network.handlers.pop("c:2")
    checking = asyncio.ensure_future(a.bootstrap.check_seeds())
    await pass_time(100)
    assert not checking.done()
    network.handlers["c:2"] = c._answer
    await eventually(checking.done, 70)
    await network.stop(a, b, c)


async def test_a_topology_of_a_large_cluster_can_be_fetched() -> None:
    """Its JSON is larger than any message of gossip."""
    nodes = [node_record(f"n{number:04}", zone="z" * 128) for number in range(1_000)]
    topology = replace(initial_topology("demo", "c1", 8, 3, nodes[:3]), nodes=tuple(nodes))
    assert BODY_BYTES_MAX < len(topology.to_json()) < TOPOLOGY_BYTES_MAX

    async def answer(route: str, body: bytes) -> bytes:
        return topology.to_json()

    guard = ClusterGuard("demo")
    transport = gossip_transport(guard)
    runner, address = await serve_http(gossip_routes(answer, [TOPOLOGY_ROUTE], guard))
    settings = node_settings("a", expect=3, seeds=(address,), replication_factor=3)
    bootstrap = Bootstrap(
        settings=settings,
        topology_store=TopologyStore(node_id=settings.node.id, engine=MemoryEngine(), publish=ignore),
        members=tuple,
        transport=transport,
        clock=LoopClock(),
        rng=Random(1),
        log=ignore_log,
        failures=ContactFailures(own=settings.node, timeout_factor=1, clock=LoopClock(), log=ignore_log),
    )
    try:
        assert await bootstrap.fetch_topology(address) == topology
    finally:
        await transport.close()
        await runner.cleanup()


@virtual_time
async def test_a_topology_that_cannot_follow_the_present_one_is_not_adopted() -> None:
    """A member with a bug supplies it. A correct one is adopted afterwards."""
    network = BootstrapNetwork()
    a, b = (BootstrappingNode(network, name, expect=2, seeds=("a:2", "b:2")) for name in "ab")
    await asyncio.gather(a.start(), b.start())
    first = a.store.topology
    await b.store.adopt(replace(first, epoch=2, partitions=1, targets=first.targets[:1]))
    assert not await a.bootstrap.adopt_newer_topology("b:2")
    assert a.store.topology == first
    await b.store.adopt(replace(first, epoch=3))
    assert await a.bootstrap.adopt_newer_topology("b:2")
    assert a.store.topology.epoch == 3
    await network.stop(a, b)


@pytest.mark.parametrize("has_survivor", [True, False])
@virtual_time
async def test_empty_seeds_create_a_cluster_only_if_no_possible_member_has_one(has_survivor: bool) -> None:
    """The survivor is no seed, and gossip does not know it."""
    network = BootstrapNetwork()
    survivor = BootstrappingNode(network, "d", expect=1 if has_survivor else 0, seeds=())
    survivor.start()
    seeds = [BootstrappingNode(network, name) for name in "abc"]
    for node in seeds:
        node.settings = replace(node.settings, possible_members=("d:2", "e:2"))
        node.start()
    await pass_time(60)
    assert [node.is_formed for node in seeds] == [not has_survivor] * 3
    assert ("has not admitted this node yet" in seeds[0].bootstrap.waiting_for) == has_survivor
    await network.stop(survivor, *seeds)


@pytest.mark.parametrize("seeds", ["a", "ab", "abc"])
@virtual_time
async def test_new_nodes_do_not_stand_in_for_members(seeds: str) -> None:
    """The first seed has lost its disk, and its peers are cut off while two new nodes start with the same settings."""
    network = BootstrapNetwork()
    founders = [BootstrappingNode(network, name) for name in "abc"]
    await asyncio.gather(*(node.start() for node in founders))
    await founders[0].crash()
    network.cut = lambda source, target: target in ("b:2", "c:2")
    first, *new = nodes = [BootstrappingNode(network, name, seeds=addresses(seeds)) for name in "ade"]
    first.settings = replace(first.settings, node=replace(first.settings.node, id="id-new"))
    first.members = [Member(node.settings.node, 1, 1, 1, MemberState.ALIVE, 0) for node in new]
    for node in nodes:
        node.start()
    await pass_time(20)
    assert [node.store.current for node in nodes] == [None] * 3
    assert ("add its members to --seeds" if seeds == "a" else "may have a cluster: b:2") in first.bootstrap.waiting_for
    network.cut = lambda source, target: False
    first.members.append(Member(founders[1].settings.node, 1, 1, 1, MemberState.ALIVE, 1))
    await eventually(lambda: "another node, id-a, has the name a" in first.bootstrap.waiting_for)
    await network.stop(*nodes, *founders[1:])


def addresses(names: str) -> tuple[str, ...]:
    return tuple(f"{name}:2" for name in names)


async def restarted_with_seeds(network: BootstrapNetwork, *joining: str) -> BootstrappingNode:
    """A node that has founded a cluster alone, has admitted the `joining` nodes, and now has the seeds a, b and c."""
    node = BootstrappingNode(network, "a", expect=1, seeds=())
    await node.start()
    for name in joining:
        await node.store.adopt(admit(node.store.topology, [BootstrappingNode(network, name).settings.node]))
    await node.crash()
    node.settings = replace(node.settings, seeds=("a:2", "b:2", "c:2"), bootstrap_expect=0)
    node.start()
    await pass_time(60)
    assert not node.is_formed
    return node


@pytest.mark.parametrize(("joining", "answering"), [("", "b"), ("d", "b"), ("d", "d")])
@virtual_time
async def test_a_node_that_could_serve_alone_waits_for_another(joining: str, answering: str) -> None:
    """An empty seed is enough, and so is a node that was joining."""
    network = BootstrapNetwork()
    node = await restarted_with_seeds(network, *joining)
    assert ("Start d" if joining else "without --seeds") in node.bootstrap.waiting_for
    other = BootstrappingNode(network, answering, expect=0)
    other.start()
    await eventually(lambda: node.is_formed)
    await network.stop(node, other)


@virtual_time
async def test_a_sole_member_neither_serves_nor_follows_a_cluster_that_has_outgrown_it() -> None:
    """An empty seed does not outweigh one with a later topology."""
    network = BootstrapNetwork()
    node = await restarted_with_seeds(network)
    member, empty = (BootstrappingNode(network, name, expect=0) for name in "bc")
    first = node.store.topology
    member.start()
    await member.store.join(first, admit(first, [member.settings.node]))
    empty.start()
    await pass_time(60)
    assert "is from before its cluster grew: b knows" in node.bootstrap.waiting_for
    assert not await node.bootstrap.adopt_newer_topology("b:2")
    assert (node.is_formed, node.store.topology) == (False, first)
    await network.stop(node, member, empty)


@pytest.mark.parametrize(("seeds", "is_enough"), [(("a:2",), True), (("a:2", "b:2"), False)])
@virtual_time
async def test_a_new_node_ends_the_wait_only_if_no_seed_is_silent(seeds: tuple[str, ...], is_enough: bool) -> None:
    """Founders may all have had the first as their only seed, which is then the survivor of a recovery."""
    network = BootstrapNetwork()
    node = await restarted_with_seeds(network)
    await node.crash()
    node.settings = replace(node.settings, seeds=seeds, bootstrap_expect=3)
    node.start()
    await pass_time(60)
    assert not node.is_formed
    new = BootstrappingNode(network, "d", expect=0, seeds=("a:2",))
    new.start()
    node.members = [Member(new.settings.node, 1, 1, 1, MemberState.ALIVE, 0)]
    await pass_time(60)
    assert node.is_formed == is_enough
    await network.stop(node, new)


@virtual_time
async def test_a_member_that_is_no_seed_can_show_that_a_directory_is_old() -> None:
    """The only seed that answers has lost its disk."""
    network = BootstrapNetwork()
    node = await restarted_with_seeds(network)
    member, empty = (BootstrappingNode(network, name, expect=0) for name in "db")
    first = node.store.topology
    member.start()
    await member.store.join(first, admit(first, [member.settings.node]))
    node.members = [Member(member.settings.node, 1, 1, 1, MemberState.ALIVE, 2)]
    empty.start()
    await pass_time(60)
    assert "is from before its cluster grew: d knows" in node.bootstrap.waiting_for
    await network.stop(node, member, empty)


@virtual_time
async def test_a_standalone_node_joins_no_other_machine() -> None:
    """The cluster has found and admitted it through gossip. Its next start would be refused."""
    network = BootstrapNetwork()
    member, node = BootstrappingNode(network, "a", expect=1, seeds=()), BootstrappingNode(network, "b", 0, ())
    await member.start()
    await member.store.adopt(admit(member.store.topology, [node.settings.node]))
    node.settings = replace(node.settings, is_standalone=True)
    node.members = [Member(member.settings.node, 1, 1, 1, MemberState.ALIVE, 2)]
    node.start()
    await pass_time(60)
    assert node.store.current is None
    assert "Start it with --seeds a:2" in node.bootstrap.waiting_for
    await network.stop(member, node)
