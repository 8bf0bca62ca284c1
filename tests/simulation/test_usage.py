"""`du` gives exact totals in bounded memory, for the keys that its user may read, or it fails."""

import asyncio
from collections import Counter
from random import Random

import pytest
from simulation.test_index_builds import soon
from simulation.test_index_rights import with_users
from simulation.world.machines import PARTITIONS
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.client._core.usage import PrefixUsage, prefix_usage_of
from ringhold.api.errors import AccessDenied, Incomplete, InvalidRequest, Overloaded
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.usage_pb2 import CountUsageRequest
from ringhold.node.requests.usage import counting, pages, service, tree
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long


async def store(node, records, **options):
    sets = [{"set": {"key": key, "value": value, **options}} for key, value in records.items()]
    for start in range(0, len(sets), 500):
        response = await node.gateway.batch(kv_pb2.BatchRequest(operations=sets[start : start + 500]), soon(node))
        assert not any(each.HasField("error") for each in response.results)


async def counted(node, user=None, wait_s=10.0, **fields):
    permissions = user and node.access_rules.permissions()[user]
    return await node.gateway.usage.count(CountUsageRequest(**fields), node._clock.now() + wait_s, permissions)


async def du(node, user=None, **fields):
    return prefix_usage_of((await counted(node, user, **fields)).root)


def expected_tree(records, prefix, separators, depth, limit):
    under = {key: value for key, value in records.items() if key.startswith(prefix)}
    names = set()
    for key in under if depth else ():
        ends = [at + 1 for at in range(len(prefix), min(len(key), tree.PREFIX_BYTES_MAX)) if key[at] in separators]
        names.update(key[:end] for end in ends[:1])
    children = [expected_tree(under, name, separators, depth - 1, limit) for name in sorted(names)]
    children.sort(key=lambda child: -child.bytes)
    size = sum(len(key) + len(value) for key, value in under.items())
    return PrefixUsage(prefix, len(under), size, 0, tuple(children[:limit]), len(children[limit:]))


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ROWS_MAX", 7)
    monkeypatch.setattr(counting, "PAGES_BYTES_MAX", PARTITIONS * 3 * tree.PREFIX_OVERHEAD_BYTES)
    monkeypatch.setattr(counting, "OPEN_BYTES_MAX", 20 * tree.PREFIX_OVERHEAD_BYTES)


@pytest.mark.usefixtures("small_pages")
@virtual_time
async def test_the_tree_is_that_of_a_plain_count_whatever_the_keys_are():
    """Also for binary keys, separators that mean something in a pattern, and prefixes without an end."""
    rng = Random(1)
    records = {bytes(rng.choices(b"ab/:\x00\xff]", k=rng.randint(1, 7))): bytes(rng.randrange(40)) for _ in range(250)}
    records |= {b"x" * 600 + b"/long/1": b"v", b"x" * 511 + b"/": b"v"}
    async with cluster() as made:
        await store(made.node(0), records)
        for prefix, separators, depth, limit in (
            (b"", b"/:", 2, 20),
            (b"", b"\xff", 3, 2),
            (b"a", b"\x00]^", 8, 2),
            (b"\xff", b"\xff/", 2, 3),
            (b"", b"/", 0, 1),
            (b"x" * 550, b"/", 2, 5),
            (b"none", b"/", 2, 5),
        ):
            found = await du(made.node(1), prefix=prefix, separators=separators, depth=depth, limit=limit)
            assert found == expected_tree(records, prefix, separators, depth, limit)
        own = {key: value for key, value in records.items() if partition_of(key, PARTITIONS) == 1}
        assert await du(made.node(2), partition=1) == expected_tree(own, b"", b"/:", 2, 20)


@pytest.mark.usefixtures("small_pages")
@virtual_time
async def test_many_children_take_no_more_memory_than_a_few_pages(monkeypatch):
    """One partition is slow, because it has a large tag among the first keys. The last child is the largest."""
    peak = Counter()
    close = tree.PrefixTree.close

    def measured(self, *arguments):
        peak["open"] = max(peak["open"], len(self._open))
        return close(self, *arguments)

    monkeypatch.setattr(tree.PrefixTree, "close", measured)
    records = {b"%04d/name" % number: b"v" for number in range(600)}
    records |= {b"!{tag}%d" % number: b"" for number in range(500)} | {b"zz/large": bytes(100)}
    async with cluster() as made:
        await store(made.node(0), records)
        found = await du(made.node(0), limit=1)
        assert (found.records, found.children[0].prefix, found.children_omitted) == (len(records), b"zz/", 600)
        assert peak["open"] <= 20 + 2 * 3 * PARTITIONS


@virtual_time
async def test_index_entries_count_with_their_keys_and_expired_records_not_at_all():
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"user:1": b"Ann"}, indexes=[{"name": "city", "value": b"Paris"}], ttl_ms=60_000)
        await store(node, {b"user:2": b"Bob"}, ttl_ms=1_000)
        assert await du(node, depth=0) == PrefixUsage(b"", 2, 18, len("city" + "Paris" + "user:1") + 4)
        await pass_time(2)
        assert (await du(node)).records == 1


@virtual_time
async def test_a_user_learns_nothing_of_other_keys_not_even_from_an_earlier_count():
    async with cluster() as made:
        node = await with_users(made)
        await store(node, {b"b/1": b"v", b"b/x/2": b"v", b"c/1": b"secret", b"top": b"v"})
        assert (await du(node, "analyst")).records == 4
        seen = await counted(node, "owner", max_age_ms=60_000)
        assert seen.is_restricted
        assert prefix_usage_of(seen.root) == expected_tree({b"b/1": b"v", b"b/x/2": b"v"}, b"", b"/", 2, 20)
        assert not (await counted(node, "owner", prefix=b"b/x")).is_restricted
        with pytest.raises(AccessDenied):
            await counted(node, "owner", prefix=b"c/")


@pytest.mark.usefixtures("small_pages")
@virtual_time
async def test_a_count_outlives_its_request_and_says_how_old_it_is():
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"k/%d" % number: b"v" for number in range(200)})
        with pytest.raises(Incomplete) as caught:
            await counted(node, wait_s=0.0001, count_id=b"one")
        assert "counted" in caught.value.details
        await pass_time(5)
        await put(node, b"k/later")
        for fields in ({"count_id": b"one"}, {"max_age_ms": 60_000}):
            earlier = await counted(node, wait_s=0.0001, **fields)
            assert (earlier.root.records, earlier.age_ms > 4_000) == (200, True)
        assert (await du(node, max_age_ms=1_000)).records == 201


@pytest.mark.exhaustive
@virtual_time
async def test_a_count_survives_a_node_and_is_an_error_without_a_partition():
    """Counts that wait take the room of others only while somebody wants them."""
    async with cluster() as made:
        node = made.node(0)
        await store(node, {b"k/%d" % number: b"v" for number in range(50)})
        made.machines[1].crash(0.0, silently=True)
        assert (await du(node)).records == 50
        made.machines[2].crash(0.0, silently=True)
        await pass_time(3)
        calls = [counted(node, wait_s=4) for _ in range(service.RUNNING_MAX + 1)]
        *waited, refused = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(each, Incomplete) and each.details["missing"] for each in waited)
        assert isinstance(refused, Overloaded)
        await pass_time(2 * service.UNAWAITED_S_MAX)
        assert not node.gateway.usage._running


@virtual_time
async def test_invalid_trees_give_clear_errors():
    async with cluster() as made:
        for fields in (
            {"depth": 9},
            {"limit": 100},
            {"limit": 2**32 - 1, "depth": 2**32 - 1},
            {"separators": bytes(range(17))},
            {"partition": PARTITIONS},
            {"prefix": bytes(5_000)},
            {"count_id": bytes(100)},
        ):
            with pytest.raises(InvalidRequest):
                await counted(made.node(0), **fields)
