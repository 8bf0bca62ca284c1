"""Deletes and patches by query take few partitions at a time, and still reach every match."""

from itertools import count, islice

import pytest
from simulation.test_index_builds import soon
from simulation.test_unique_builds import built, store
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import DeleteByCriteriaRequest, PatchMatchesRequest
from ringhold.node.requests.gateway.bulk import bulk_change, key_pages
from ringhold.node.requests.query.execution import key_walk
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

PAGE_KEYS = 8
FILTERS = {"equality": '{"a": 1}', "range": '{"a": {"$gte": 1}}', "scan": '{"b": true}'}


@pytest.fixture
def commands(monkeypatch):
    """The commands of each page that has some."""
    monkeypatch.setattr(key_pages, "KEYS_PER_PAGE_MAX", PAGE_KEYS)
    for module in (key_walk, bulk_change):
        monkeypatch.setattr(module, "PARTITIONS_PER_READ", 1)
    pages, commands_of = [], key_pages.commands_of

    def noted(position, topology):
        found = commands_of(position, topology)
        pages.extend([found] if found else [])
        return found

    monkeypatch.setattr(key_pages, "commands_of", noted)
    return pages


def keys_in(partition, partitions, number):
    keys = (b"k%d" % each for each in count())
    return [*islice((key for key in keys if partition_of(key, partitions) == partition), number)]


@pytest.mark.parametrize("wanted", FILTERS)
@pytest.mark.parametrize("change", ["delete", "patch"])
@virtual_time
async def test_many_matches_make_few_commands_and_few_matches_few_pages(commands, change, wanted):
    async with cluster(1) as made:
        await built(node := made.node(0), unique=False)
        partitions = node.topology_store.topology.partitions
        await store(node, {b"other": 0})
        for sizes in ([13] * partitions, [20, *[1] * (partitions - 1)], [*[0] * (partitions - 1), 20]):
            keys = [key for partition, size in enumerate(sizes) for key in keys_in(partition, partitions, size)]
            await store(node, dict.fromkeys(keys, 1), b=True)
            criteria = {"filter": FILTERS[wanted], "allow_scan": True}
            if change == "delete":
                request, call = DeleteByCriteriaRequest(criteria=criteria), node.gateway.delete_by_criteria
            else:
                edits = {"merge": b'{"a": 0, "b": false}'}
                request, call = PatchMatchesRequest(criteria=criteria, edits=edits), node.gateway.patch_matches
            commands.clear()
            counts = []
            while not counts or request.page_token:
                page = await call(request, soon(node))
                counts.append(page.count)
                request.page_token = page.next_page_token
            assert sum(counts) == len(keys)
            assert sorted(key for page in commands for command in page for key in command.keys) == sorted(keys)
            assert len(commands) <= len(keys) // PAGE_KEYS + partitions // 2 + 2
            if sizes[1] > PAGE_KEYS:  # only a delete in index order keeps its first page, from all partitions
                assert max(map(len, commands[1:])) <= 2


@pytest.mark.usefixtures("commands")
@virtual_time
async def test_a_filtered_range_delete_reaches_every_partition():
    """Its token has only a key, so its pages take all partitions at once."""
    async with cluster(1) as made:
        partitions = (node := made.node(0)).topology_store.topology.partitions
        keys = [key for partition in range(partitions) for key in keys_in(partition, partitions, 13)]
        await store(node, dict.fromkeys(keys, 1))
        request, counts = DeleteRangeRequest(prefix=b"k", filter='{"a": 1}'), []
        while not counts or request.page_token:
            page = await node.gateway.delete_range(request, soon(node))
            counts.append(page.count)
            request.page_token = page.next_page_token
        assert sum(counts) == len(keys)
