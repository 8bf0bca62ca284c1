"""Clients that repeat applied writes during a rolling upgrade (P3, P14).

Every writer increments a counter of its own and checks each number, which shows a lost write and a double one alike.
"""

import runpy
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from threading import Event

import grpc
from releases.losing_gateways import STUBS
from releases.rolling_upgrades import load_program, run_command
from support.nodes import node_processes, running_nodes, wait_until
from support.stock_clients import ROOT, ClientProcess, StockClient

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub
from ringhold.ring.topology import FEATURE_LEVEL

PAUSE_MS = 500
STUB_PAUSE_S = 0.1
WRITES_BETWEEN = 5
KEYS = [b"counter %d" % number for number in range(4)]

channel_with_ids = runpy.run_path(str(ROOT / "examples" / "python" / "channel.py"))["open_channel"]


def increment(channel, key, request_id=b""):
    request = kv_pb2.IncrementRequest(key=key, delta=1, request_id=request_id)
    return KVStub(channel).Increment(request, timeout=60).number


def increment_each(node, request_id):
    """The numbers that one increment of each key returns, with an ID in the message."""
    with grpc.insecure_channel(node.grpc, [("grpc.enable_http_proxy", 0)]) as channel:
        return {increment(channel, key, request_id + key) for key in KEYS}


def counters(node):
    """The stored numbers. A repeated write would hide its own loss, if its ID was lost with it."""
    with grpc.insecure_channel(node.grpc, [("grpc.enable_http_proxy", 0)]) as channel:
        return {int(KVStub(channel).Get(kv_pb2.GetRequest(key=key), timeout=60).value) for key in KEYS}


class StubWriter:
    """Increments a counter in a thread, while it is entered."""

    def __init__(self, channel, key):
        self._channel = channel
        self._key = key
        self._writes = 0
        self._ended = Event()
        self._pool = ThreadPoolExecutor(1)

    def __enter__(self):
        self._running = self._pool.submit(self._write)
        return self

    def __exit__(self, *_):
        self._ended.set()
        with self._pool:
            self._running.result()

    def check(self):
        if self._running.done():
            self._running.result()

    def wait_for_writes(self):
        goal = self._writes + WRITES_BETWEEN
        wait_until(lambda: self._running.done() or self._writes >= goal, "the stub writes")
        self.check()

    def _write(self):
        while not self._ended.wait(STUB_PAUSE_S):
            assert increment(self._channel, self._key) == self._writes + 1
            self._writes += 1
        assert int(KVStub(self._channel).Get(kv_pb2.GetRequest(key=self._key), timeout=60).value) == self._writes


@contextmanager
def python_clients(releases, gateways, folder):
    """Runs load_program.py with each release. Yields a function that raises if one has failed."""
    with ExitStack() as stack:
        processes = []
        for name, release in releases.items():
            command = ["env", "RINGHOLD_DIRECT=false", *load_program(release)]
            client = StockClient(name, command, [gateways.endpoints], "")
            processes.append(ClientProcess(client, "patient", PAUSE_MS, folder))
            stack.callback(processes[-1].kill)
        yield lambda: [each.calls() for each in processes]
        assert all(each.finish() for each in processes)


def upgrade_each_node(cluster):
    for node in cluster.nodes:
        node.release = None
        yield cluster.restart(node)


def check_early_ids(nodes):
    """The first call of this function, after the first node's upgrade, makes the second write. All others repeat."""
    for node in nodes:
        assert [increment_each(node, b"at an old node"), increment_each(node, b"at a new node")] == [{1}, {2}]


@contextmanager
def retrying_clients(gateways, python_client_names, check_python_clients):
    """Two stubs with IDs write beside the Python clients. Yields a function that waits for more repeats of each."""
    # grpcio makes five attempts. On a shared channel, most of them could go to the proxy of the dead node.
    with (
        channel_with_ids(f"ipv4:{gateways.endpoints}") as first_channel,
        channel_with_ids(f"ipv4:{gateways.endpoints}") as second_channel,
        StubWriter(first_channel, b"with IDs 1") as first,
        StubWriter(second_channel, b"with IDs 2") as second,
    ):

        def check():
            first.check()
            second.check()
            check_python_clients()

        yield lambda: gateways.wait_for_repeats([STUBS, *python_client_names], WRITES_BETWEEN, check)


def finish_the_upgrade(cluster, gateways, python_client_names, wait_for_repeats):
    """Runs `cluster upgrade` between a write of each client and its repeat, and then kills a node."""
    wait_for_repeats()
    assert feature_level(cluster) < FEATURE_LEVEL
    with gateways.withholding([STUBS, *python_client_names]) as applied_at:
        run_command(cluster, "cluster", "upgrade")
        assert feature_level(cluster) == FEATURE_LEVEL
        applied_at[STUBS].kill()
    wait_for_repeats()
    applied_at[STUBS].start()
    cluster.wait_until_settled()
    wait_for_repeats()


def check_after_the_upgrade(cluster, gateways):
    print("repeated writes:", dict(gateways.repeats))
    assert gateways.changed_outcomes == []
    assert counters(cluster.nodes[0]) == {2}
    check_early_ids(cluster.nodes)
    for node in cluster.nodes:
        assert increment_each(node, b"at the new level") == {3}
    run_command(cluster, "scrub", "--all")


def check_that_a_node_can_go_back(previous, folder):
    """The release has the writes of this one, and recognizes their IDs."""
    (node,) = node_processes(folder, 1, ["--partitions", "2"])
    node.release = previous
    with running_nodes([node]):
        assert increment_each(node, b"at an old node") == {1}
        for release, stored in ((None, 1), (previous, 2)):
            assert node.terminate() == 0
            node.release = release
            node.start()
            node.wait_until_ready()
            assert counters(node) == {stored}
            check_early_ids([node])


def feature_level(cluster):
    with Client(cluster.nodes[1].grpc, timeout=60) as client:
        return client.admin.status().feature_level
