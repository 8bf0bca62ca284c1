"""A write with an ID takes effect once if its attempts pass nodes of 0.7.0, upgraded nodes and a new level (P3)."""

import grpc
import pytest
from support.nodes import FEW_PARTITIONS, node_processes, run_ringhold, running_nodes
from support.releases import RELEASE_0_7

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub
from ringhold.ring.feature_levels import FINDS_ANCHOR_LEVEL

pytestmark = pytest.mark.long

KEYS = [b"counter %d" % number for number in range(6)]


def increment(node, request_id):
    """The numbers that one increment of each key returns."""
    with grpc.insecure_channel(node.grpc, [("grpc.enable_http_proxy", 0)]) as channel:
        requests = (kv_pb2.IncrementRequest(key=key, delta=1, request_id=request_id + key) for key in KEYS)
        return {KVStub(channel).Increment(each, timeout=60).number for each in requests}


def command(node, *arguments):
    ended = run_ringhold(*arguments, "--endpoints", node.grpc)
    assert ended.returncode == 0, ended.stdout + ended.stderr


@pytest.mark.timeout(290)
def test_an_id_in_the_message_counts_once_throughout_the_upgrade(tmp_path):
    """The timeout keeps all attempts within the five minutes of the guarantee."""
    nodes = node_processes(tmp_path, 3, FEW_PARTITIONS)
    old, *new = nodes
    old.release = RELEASE_0_7
    with running_nodes(nodes):
        assert increment(old, b"at an old node") == {1}
        assert increment(new[0], b"at a new node") == {2}
        for node in nodes:
            assert [increment(node, b"at an old node"), increment(node, b"at a new node")] == [{1}, {2}]

        assert old.terminate() == 0
        old.release = None
        old.start()
        command(new[0], "health", "--wait", "120")
        command(new[0], "cluster", "upgrade")
        with Client(new[0].grpc, timeout=60) as client:
            assert client.admin.status().feature_level >= FINDS_ANCHOR_LEVEL

        for node in nodes:
            assert [increment(node, b"at an old node"), increment(node, b"at a new node")] == [{1}, {2}]
            assert increment(node, b"at the new level") == {3}
        command(new[0], "scrub", "--all")
