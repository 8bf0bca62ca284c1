"""Real nodes and programs of version 0.2.0 together with this one (P14)."""

import json
from contextlib import ExitStack, closing
from dataclasses import make_dataclass
from decimal import Decimal

import pytest
from chaos import porcupine
from chaos.transactions import running_transactions
from simulation.checkers.stored_state import applied_indexes, compare_replicas
from support.nodes import node_processes, run_ringhold, running_nodes, wait_until
from support.releases import RELEASE_0_2

from ringhold import (
    Client,
    ClientConfig,
    Compare,
    CompareField,
    Delete,
    DuplicateValue,
    Increment,
    Patch,
    RingholdError,
    Set,
    Unsupported,
)
from ringhold.node.storage.opening import open_engine
from ringhold.ring.topology import FEATURE_LEVEL

PARTITIONS = 8
WAIT_S = 120

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def old_nodes(folder, count):
    nodes = node_processes(folder, count, ["--partitions", str(PARTITIONS), "--replication-factor", str(count)])
    for node in nodes:
        node.release = RELEASE_0_2
    return nodes


def ringhold(node, *arguments):
    return run_ringhold(*arguments, "--endpoints", node.grpc)


def upgrade(node):
    assert node.terminate() == 0
    node.release = None
    node.start()
    node.wait_until_ready()


def wait_until_healthy(node):
    wait_until(lambda: ringhold(node, "health").returncode == 0, "the cluster is healthy", WAIT_S)


def use_the_features_together(client, name):
    """Each record of `name` gets a unique value and entries of an array, by every kind of write."""
    keys = [f"{name}/{number}" for number in range(12)]
    tags = list(range(100))
    stored = client.batch([Set(key, json.dumps({"email": key, "tags": tags, "n": 0})) for key in keys])
    assert all(isinstance(each, int) for each in stored), stored
    client.create_index(f"{name}-email", prefix=f"{name}/", fields=["email"], unique=True)
    client.create_index(f"{name}-tags", prefix=f"{name}/", fields=["tags"])

    refused, *others = client.batch(
        [Set(keys[0], json.dumps({"email": keys[1]})), Patch(keys[2], {"n": 1})], raise_on_error=False
    )
    assert isinstance(refused, DuplicateValue)
    assert all(isinstance(each, int) for each in others), others
    swap = [Patch(keys[3], {"email": keys[4]}), Patch(keys[4], {"email": keys[3]}), Increment(f"{name}-swaps")]
    assert client.transact().when(CompareField(keys[2], "n", "==", 1)).then(*swap).commit().succeeded
    assert [match.key for match in client.find(f"{name}-email", keys[3])] == [keys[4].encode()]
    client.batch([Delete(keys[5]), Patch(keys[6], {"tags": [-1]})])
    client.touch(keys[7], ttl=0.1)
    wait_until(lambda: client.count_matches(f"{name}-tags", 7) == len(keys) - 3, "the record has expired")

    client.set(f"{name}/twin", json.dumps({"email": "twin", "n": 0}))
    with pytest.raises(RingholdError, match="same value"):
        client.create_index(f"{name}-failing", prefix=f"{name}/", fields=["n"], unique=True)
    client.drop_index(f"{name}-failing")
    client.delete_matches(f"{name}-tags", start=50)
    assert sorted(record.key.decode() for record in client.scan(prefix=f"{name}/")) == [keys[6], f"{name}/twin"]
    client.drop_index(f"{name}-tags")


def differences_between_replicas(nodes):
    """Of the killed nodes. Returns the differences, and the number of partitions that could be compared."""
    with ExitStack() as stack:
        engines = {n.name: stack.enter_context(closing(open_engine("sqlite", n.data_dir / "engine"))) for n in nodes}
        groups = [each for each in range(1, PARTITIONS + 1) if len({*applied_indexes(engines, each).values()}) == 1]
        return [line for group in groups for line in compare_replicas(engines, group)], len(groups)


@pytest.mark.exhaustive
def test_a_mixed_cluster_serves_all_features_and_its_replicas_agree(tmp_path):
    """No transaction fails while nodes are upgraded, and both releases store the same bytes for the same commands."""
    nodes = old_nodes(tmp_path, 3)
    endpoints = [node.grpc for node in nodes]
    with running_nodes(nodes):
        with running_transactions(endpoints, 2, seed=0) as transactions:
            transactions.wait_for(10, WAIT_S)
            for node in nodes[:2]:
                upgrade(node)
                wait_until_healthy(node)
                transactions.wait_for(10, WAIT_S)
        assert not transactions.failures
        if porcupine.is_available():
            transactions.read_all(endpoints)
            porcupine.check_transactions(transactions.histories)
        for node in nodes[1:]:  # a gateway of each release
            with Client([node.grpc], timeout=60, config=ClientConfig(direct=False)) as client:
                use_the_features_together(client, node.name)
        assert "restart all nodes with the new release first" in ringhold(nodes[0], "cluster", "upgrade").stderr

        def agree_after_a_kill():
            for node in nodes:
                node.kill()
            differences, compared = differences_between_replicas(nodes)
            assert differences == []
            for node in nodes:
                node.start()
            wait_until_healthy(nodes[0])
            return compared > PARTITIONS // 2  # the others were killed between two replicas

        wait_until(agree_after_a_kill, "most partitions were compared", 3 * WAIT_S)
        upgrade(nodes[2])
        wait_until_healthy(nodes[2])
        raised = json.loads(ringhold(nodes[0], "cluster", "upgrade", "-o", "json").stdout)
        assert raised["feature_level"] == FEATURE_LEVEL
        with Client(endpoints, timeout=60) as client:
            use_the_features_together(client, "raised")
        assert ringhold(nodes[0], "scrub", "--all").returncode == 0


OLD_PROGRAM = """
import json, sys
from ringhold import Client
with Client([sys.argv[1]], timeout=60) as client:
    watch = client.watch(prefix="user/")
    client.set("user/later", '{"email": "later"}')
    page = client.scan(prefix="doc/", limit=1)
    next(page)
    print(json.dumps({"watch": watch.token.hex(), "page": page.next_page_token}))
"""


def commit_a_duplicate(client):
    """Version 0.2.0 takes no claim for a branch that the first partition has refused when it was prepared."""
    documents = [f"doc/{{a}}/{number}" for number in range(4)]
    for key in documents:
        client.set(key, json.dumps({"text": "x" * 900_000}))
    home = client.admin.explain(documents[0]).partition
    twin = next(key for key in (f"user/{n}" for n in range(99)) if client.admin.explain(key).partition != home)
    transaction = client.transact().when(Compare(documents[0], exists=True), Compare(twin, exists=True))
    transaction = transaction.then(*(Patch(key, {"seen": True}) for key in documents[:3]))
    transaction.otherwise(Patch(documents[3], {"seen": True}), Set(twin, '{"email": "ann"}')).commit()
    return twin


@pytest.mark.exhaustive
def test_what_the_earlier_release_has_left_is_usable_and_its_duplicate_is_reported(tmp_path):
    """Its tokens continue, its backup is restored, and `health` names the index until the duplicate is corrected."""
    (node,) = nodes = old_nodes(tmp_path, 1)
    backups = str(tmp_path / "backups")
    with running_nodes(nodes), Client([node.grpc], timeout=60) as client:
        client.create_index("by_email", prefix="user/", fields=["email"], unique=True)
        client.set("user/ann", '{"email": "ann"}')
        made = RELEASE_0_2.python("-P", "-m", "ringhold", "backup", "create", backups, "--endpoints", node.grpc)
        assert made.returncode == 0, made.stderr
        twin = commit_a_duplicate(client)
        assert client.count_matches("by_email", "ann") == 2
        done = RELEASE_0_2.python("-P", "-c", OLD_PROGRAM, node.grpc)
        assert done.returncode == 0, done.stderr
        tokens = json.loads(done.stdout)

        upgrade(node)
        assert ringhold(node, "cluster", "upgrade").returncode == 0
        assert next(client.watch(prefix="user/", token=bytes.fromhex(tokens["watch"]), timeout=60)).key == b"user/later"
        assert [each.key for each in client.scan(prefix="doc/", page_token=tokens["page"])] == [
            b"doc/{a}/%d" % n for n in (1, 2, 3)
        ]
        assert client.count_matches("by_email", "ann") == 2  # although the claim names only one of them (P19)

        scrubbed = ringhold(node, "scrub", "-o", "json")
        (report,) = json.loads(scrubbed.stdout)["nodes"]
        assert scrubbed.returncode == 1
        assert f"the record of b'{twin}' has the same value in unique index by_email as b'user/ann'" in [
            each["what"] for each in report["damage"]
        ]
        health = ringhold(node, "health")
        assert health.returncode != 0
        assert "1 unique index has a value in more than one record: by_email" in health.stdout
        client.delete(twin)
        wait_until_healthy(node)

        restored = ringhold(node, "backup", "restore", backups, "--overwrite", "--yes")
        assert restored.returncode == 0, restored.stderr
        assert [match.key for match in client.find("by_email")] == [b"user/ann"]
        with pytest.raises(DuplicateValue):
            client.set("user/other", '{"email": "ann"}')


@pytest.mark.exhaustive
def test_an_old_node_refuses_edits_and_changes_nothing(tmp_path):
    """In every place of a patch. A collection edits the loaded record instead."""
    wallet = make_dataclass("Wallet", [("balance", Decimal), ("tags", list[str])])
    edits = {"add": {"balance": 1}, "append": {"tags": ["a"]}}
    with running_nodes(old_nodes(tmp_path, 1)) as (node,), Client([node.grpc]) as client:
        wallets = client.collection(wallet, prefix="w/")
        version = wallets.set("1", wallet(Decimal("0.10"), []))
        for call in (
            lambda: client.patch("w/1", {"other": 1}, **edits),
            lambda: client.patch("w/1", {"other": 1}, ttl=5, keep_ttl=False),
            lambda: client.transact().then(Patch("w/1", {"other": 1}, **edits)).commit(),
            lambda: client.patch_matches({}, {"other": 1}, allow_scan=True),
        ):
            with pytest.raises(Unsupported, match="upgrade"):
                call()
        assert isinstance(client.batch([Patch("w/1", {"other": 1}, **edits)], raise_on_error=False)[0], Unsupported)
        assert client.get("w/1").version == version
        wallets.patch("1", **edits)
        assert wallets.get("1").value == wallet(Decimal("1.10"), ["a"])
