"""This version finishes the index builds and transactions amid which an earlier release was killed (P14, P16, P19)."""

import json

import pytest
from releases.stopped_clusters import FIXTURE_NAMES, recover_alone, run_command
from releases.unfinished_work import ACCOUNTS, ENGINE_OF, ITEMS, unpack_unfinished
from support.nodes import running_nodes, wait_until
from support.releases import RELEASE_0_11, RELEASE_0_12

from ringhold import DuplicateValue, Set
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.state.storage.checksums import decode_message
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.state.storage.old_engines import open_old_engine

pytestmark = pytest.mark.long

each_release = pytest.mark.parametrize("release", ENGINE_OF, ids=FIXTURE_NAMES.get)


def assert_is_unfinished(cluster):
    with open_old_engine(cluster.engine, cluster.directories[0] / "engine") as engine:
        _, *partitions = (decode_message(GroupState, stored) for _, stored in engine.rows(*Kind.STATE.bounds))
    assert all(each.has_unfinished_index for each in partitions)
    assert sum(each.prepared_parts for each in partitions) >= 4, "of both transactions"
    assert any(each.decisions for each in partitions)


def assert_transactions_are_whole(client):
    """The decided one is applied and the other is not. Each owner is claimed or free to match, and no key is locked."""
    for name, kept, freed in (("decided", "after", "before"), ("undecided", "before", "after")):
        for number in range(ACCOUNTS):
            key, owner = f"account/{name}/{number}", f"{name} {number} {kept}"
            assert json.loads(client.get(key).value) == {"owner": owner}
            assert [each.key.decode() for each in client.find("by_owner", owner)] == [key]
            with pytest.raises(DuplicateValue):
                client.set("account/other", json.dumps({"owner": owner}))
            client.set(key, json.dumps({"owner": f"{name} {number} {freed}"}))


def assert_indexes_are_complete(client):
    wait_until(lambda: all(each.state.value == "READY" for each in client.list_indexes()), "the builds have ended")
    keys = [b"item/%02d" % number for number in range(ITEMS)]
    assert [each.key for each in client.find("by_serial")] == keys
    assert [each.key for each in client.find("by_size")] == [key for size in range(5) for key in keys[size::5]]
    twins = [Set(f"item/twin/{number}", json.dumps({"serial": number})) for number in range(ITEMS)]
    assert [getattr(each, "other_key", each) for each in client.batch(twins, raise_on_error=False)] == keys


def assert_all_is_finished(cluster, nodes):
    with running_nodes(nodes), cluster.client(nodes) as client:
        assert_transactions_are_whole(client)
        assert_indexes_are_complete(client)
        run_command(cluster, nodes, "scrub", "--all")


@pytest.mark.ci_variants(FIXTURE_NAMES[RELEASE_0_11], FIXTURE_NAMES[RELEASE_0_12])
@each_release
def test_a_start_finishes_it(release, tmp_path):
    cluster = unpack_unfinished(tmp_path, release)
    assert_is_unfinished(cluster)
    assert_all_is_finished(cluster, cluster.nodes(3))


@pytest.mark.exhaustive
@each_release
def test_a_sole_survivor_finishes_it(release, tmp_path):
    cluster = unpack_unfinished(tmp_path, release)
    assert_all_is_finished(cluster, [recover_alone(cluster, cluster.nodes(3)[0])])
