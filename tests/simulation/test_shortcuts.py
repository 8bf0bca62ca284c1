"""A leader reads a plan through another index only if that has all matches, and the user may know of it (P19)."""

import asyncio
import json
import random
import re

import pytest
from simulation.bugs import shortcut_bugs
from simulation.bugs.shortcut_bugs import SHORTCUT_BUGS
from simulation.test_index_builds import settled, soon
from simulation.test_postponed_rows import SLICE_S, until_postponed
from simulation.test_query_rights import ANN, request
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.shortcut_scripts import draw_for_shortcuts
from simulation.world.loop import simulate
from simulation.world.workers import run_with_bug
from support.shortcuts import forced_ways
from support.simulated_cluster import cluster, value_of
from support.virtual_time import pass_time

from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.node.cluster.replication.applier import Applier
from ringhold.node.cluster.replication.write_loop import WriteLoop

pytestmark = pytest.mark.long

SCRIPTS = list(dict.fromkeys(script for script, _ in SHORTCUT_BUGS.values()))


@pytest.mark.ci_variants("rival_is_dropped", "entries_prove_the_filter")
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_no_rival_changes_an_answer(script):
    result = run_mixed(draw_for_shortcuts(0), script)
    assert not result.violations, result.describe()
    assert (
        result.counts["way of a page: listed"]
        or result.counts["way of a sort: in order"]
        or (result.counts["extremes sought in an index"])
    )


@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", SHORTCUT_BUGS, ids=lambda bug: bug.__name__)
def test_each_condition_is_needed(bug):
    """The first violation comes from a check that is meant to detect the bug."""
    result = run_with_bug(0, bug.__name__)
    assert result.violations, result.tail
    assert re.search(SHORTCUT_BUGS[bug][1], result.violations[0]), result.violations[0]


async def declare(node, name, prefix, field):
    definition = {"name": name, "prefix": prefix, "fields": [field]}
    await node.indexes.create(indexes_pb2.CreateIndexRequest(definition=definition), soon(node), None)
    await settled(node)


async def store(node, records):
    then = [{"set": {"key": key, "value": json.dumps(value).encode()}} for key, value in records.items()]
    await node.gateway.transact(kv_pb2.TransactRequest(then=then), soon(node))


async def query_in_all_ways(node, asked, user=None):
    """Leaders draw their ways at random."""
    with forced_ways(random.Random(0), 1):
        return await asyncio.gather(*(node.gateway.query(asked, soon(node), user) for _ in range(8)))


async def seen_by_ann(name, prefix):
    """What `examined` and `explain` say. The plan has twelve records, and a rival with this name and prefix three."""
    async with cluster(1) as made:
        await declare(node := made.node(0), "shared plan", b"ann/", "a")
        await declare(node, name, prefix, "b")
        owners = (b"ann", b"bob")
        await store(node, {b"%b/{t}%d" % (owner, at): {"a": 1, "b": at} for owner in owners for at in range(12)})
        pages = await query_in_all_ways(node, request({"a": 1, "b": {"$lt": 3}}, explain=True), ANN)
        assert {len(page.records) for page in pages} == {3}
        return {(page.examined, page.explanation.index) for page in pages}


@pytest.mark.parametrize(
    ("name", "prefix", "bug"),
    [
        ("private", b"ann/", shortcut_bugs.forbidden_rival_named),
        ("shared rival", b"", shortcut_bugs.rival_with_hidden_keys_named),
    ],
    ids=["forbidden", "hidden keys"],
)
def test_a_user_learns_nothing_of_an_index_that_is_not_open_to_her(name, prefix, bug):
    assert simulate(seen_by_ann(name, prefix)) == {(12, "shared plan")}
    with bug():
        assert (3, name) in simulate(seen_by_ann(name, prefix))


def test_a_user_gets_the_shortcuts_of_an_index_that_is_open_to_her():
    assert (3, "shared rival") in simulate(seen_by_ann("shared rival", b"ann/"))


async def found_while_rows_are_postponed(monkeypatch):
    """The smallest share of matches in an answer, after a get has seen a write that changes only a rival's entries."""
    new_batch, apply_backlog = Applier._staged, WriteLoop._apply_backlog

    def postponing_all(applier, batch):
        staged = new_batch(applier, batch)
        staged.postpone_at_work, staged.pause_at_work = 0, 1
        return staged

    async def slowly(write_loop):
        await pass_time(SLICE_S)
        await apply_backlog(write_loop)

    keys = [b"{a}%d" % number for number in range(8)]
    async with cluster(1) as made:
        await declare(node := made.node(0), "by_a", b"", "a")
        await declare(node, "by_b", b"", "b")
        await store(node, {key: {"a": 1, "b": 0} for key in keys})
        with monkeypatch.context() as patch:
            patch.setattr(Applier, "_staged", postponing_all)
            patch.setattr(WriteLoop, "_apply_backlog", slowly)
            writing = asyncio.ensure_future(store(node, {key: {"a": 1, "b": 1} for key in keys}))
            await until_postponed(made.machines[0])
            assert json.loads(await value_of(node, keys[-1]))["b"] == 1
            pages = await query_in_all_ways(node, request({"a": 1, "b": {"$gt": 0}}, b""))
            await writing
        return min(len(page.records) for page in pages) / len(keys)


def test_a_shortcut_waits_for_the_postponed_rows_of_its_rival(monkeypatch):
    assert simulate(found_while_rows_are_postponed(monkeypatch)) == 1
    with shortcut_bugs.postponed_rows_of_rival_not_awaited():
        assert simulate(found_while_rows_are_postponed(monkeypatch)) < 1
