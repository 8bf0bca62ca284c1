"""The function of a blocking transaction may hand its scope to threads."""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

import pytest
from support.nodes import node_processes, running_nodes

from ringhold import Client

CALLS = 400


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    nodes = node_processes(tmp_path_factory.mktemp("nodes"), 1, ["--partitions", "8"])
    with running_nodes(nodes) as (node,), Client([node.grpc], timeout=60) as client:
        yield client


@pytest.fixture
def pool():
    """Its threads are interrupted at almost any line."""
    usual = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    with ThreadPoolExecutor(4) as threads:
        yield threads
    sys.setswitchinterval(usual)


def test_each_increment_counts(client, pool):
    sums = client.transaction(lambda txn: list(pool.map(txn.increment, ["counter"] * CALLS)))
    assert sorted(sums) == list(range(1, CALLS + 1))
    assert int(client.get("counter").value) == CALLS


def test_each_patch_counts(client, pool):
    documents = client.with_codec("json")
    documents.set("document", {})
    fields = {f"field{number}": number for number in range(CALLS)}
    changes = [{name: value} for name, value in fields.items()]
    documents.transaction(lambda txn: list(pool.map(txn.patch, ["document"] * CALLS, changes)))
    assert documents.get("document").value == fields


def test_a_write_beside_the_commit_takes_effect_or_raises(client, pool):
    def write_until_refused(txn, has_written):
        with suppress(ValueError):
            for number in count():
                txn.set("late", str(number), {"tag": [str(each) for each in range(30)]})
                has_written.set()
        return number - 1

    def function(txn):
        last = pool.submit(write_until_refused, txn, has_written := Event())
        assert has_written.wait(30)
        return last

    for _ in range(50):
        assert client.transaction(function).result() == int(client.get("late").value)
