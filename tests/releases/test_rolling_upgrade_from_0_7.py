"""The rolling upgrade from 0.7.0 in the order of upgrade.md, while clients repeat writes that were applied (P3, P14).

Every writer increments a counter of its own and checks each number, which shows a lost write and a double one alike.
"""

import runpy
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from threading import Event

import grpc
import pytest
from releases.losing_gateways import STUBS, losing_gateways
from releases.rolling_upgrades import load_program, replace_nodes, run_command
from support.changing_cluster import changing_cluster
from support.nodes import node_processes, running_nodes, wait_until
from support.releases import RELEASE_0_7
from support.stock_clients import GUIDE_CONFIG, ROOT, ClientProcess, StockClient

from ringhold import Client, __version__
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub
from ringhold.ring.feature_levels import FINDS_ANCHOR_LEVEL

pytestmark = pytest.mark.long

PYTHON_CLIENTS = {"0.7.0": RELEASE_0_7, __version__: None}
PAUSE_MS = 500
STUB_PAUSE_S = 0.1
WRITES_BETWEEN = 5
KEYS = [b"counter %d" % number for number in range(4)]

channel_with_ids = runpy.run_path(str(ROOT / "examples" / "python" / "channel.py"))["open_channel"]


def channel_without_ids(target):
    return grpc.insecure_channel(target, [("grpc.service_config", GUIDE_CONFIG), ("grpc.enable_http_proxy", 0)])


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
def python_clients(gateways, folder):
    """Runs load_program.py with each release. Yields a function that raises if one has failed."""
    with ExitStack() as stack:
        processes = []
        for name, release in PYTHON_CLIENTS.items():
            command = ["env", "RINGHOLD_DIRECT=false", *load_program(release)]
            client = StockClient(name, command, [gateways.endpoints], "")
            processes.append(ClientProcess(client, "patient", PAUSE_MS, folder))
            stack.callback(processes[-1].kill)
        yield lambda: [each.calls() for each in processes]
        assert all(each.finish() for each in processes)


def check_that_the_order_matters(gateways):
    """Nodes of 0.7.0 ignore the header. So the config with retries applies a write twice, and the safe one does not."""
    with channel_without_ids(f"ipv4:{gateways.endpoints}") as channel, pytest.raises(grpc.RpcError, match="was lost"):
        increment(channel, b"too early")
    with channel_with_ids(f"ipv4:{gateways.endpoints}") as channel:
        assert increment(channel, b"too early") == 3
    assert [(lost.number, repeated.number) for _, lost, repeated in gateways.changed_outcomes] == [(2, 3)]
    gateways.changed_outcomes.clear()


def upgrade_each_node(cluster):
    for node in cluster.nodes:
        node.release = None
        yield cluster.restart(node)


def upgrade_with_a_rollback(cluster):
    return replace_nodes(cluster, RELEASE_0_7)


def roll_out(restarts, cluster, gateways, check_python_clients):
    """Steps 2 to 4 of "Rolling upgrade". No write of the stub fails, although none is retried."""
    assert increment_each(cluster.nodes[0], b"at an old node") == {1}
    with (
        channel_without_ids("ipv4:" + ",".join(node.grpc for node in cluster.nodes)) as channel,
        StubWriter(channel, b"without IDs") as stub,
    ):
        gateways.wait_for_repeats(PYTHON_CLIENTS, WRITES_BETWEEN, check_python_clients)
        stored = 1
        for _ in restarts(cluster):
            stub.wait_for_writes()
            gateways.wait_for_repeats(PYTHON_CLIENTS, WRITES_BETWEEN, check_python_clients)
            assert counters(cluster.nodes[0]) == {stored}
            check_early_ids(cluster.nodes)
            stored = 2


def check_early_ids(nodes):
    """The first call of this function, after the first node's upgrade, makes the second write. All others repeat."""
    for node in nodes:
        assert [increment_each(node, b"at an old node"), increment_each(node, b"at a new node")] == [{1}, {2}]


def raise_the_level(cluster, gateways, check_python_clients):
    """Step 3, and then the level. One write of each client is applied before that, and repeated after a crash."""
    clients = [STUBS, *PYTHON_CLIENTS]
    # grpcio makes five attempts. On a shared channel, most of them could go to the proxy of the dead node.
    with (
        channel_with_ids(f"ipv4:{gateways.endpoints}") as first_channel,
        channel_with_ids(f"ipv4:{gateways.endpoints}") as second_channel,
        StubWriter(first_channel, b"with IDs 1") as first,
        StubWriter(second_channel, b"with IDs 2") as second,
    ):

        def wait_for_repeats():
            gateways.wait_for_repeats(
                clients, WRITES_BETWEEN, lambda: (first.check(), second.check(), check_python_clients())
            )

        wait_for_repeats()
        with gateways.withholding(clients) as applied_at:
            assert feature_level(cluster) == FINDS_ANCHOR_LEVEL - 1
            run_command(cluster, "cluster", "upgrade")
            assert feature_level(cluster) >= FINDS_ANCHOR_LEVEL
            applied_at[STUBS].kill()
        wait_for_repeats()
        applied_at[STUBS].start()
        cluster.wait_until_settled()
        wait_for_repeats()


def feature_level(cluster):
    with Client(cluster.nodes[1].grpc, timeout=60) as client:
        return client.admin.status().feature_level


@pytest.mark.timeout(290)
@pytest.mark.parametrize(
    "restarts", [upgrade_each_node, pytest.param(upgrade_with_a_rollback, marks=pytest.mark.exhaustive)]
)
def test_no_write_is_lost_or_applied_twice(restarts, tmp_path):
    """No call fails either. The timeout keeps all attempts within the five minutes of the guarantee."""
    with (
        changing_cluster(tmp_path, 3, "--partitions", "4", release=RELEASE_0_7, pace=0.33) as cluster,
        losing_gateways(cluster.nodes) as gateways,
    ):
        check_that_the_order_matters(gateways)
        with python_clients(gateways, tmp_path) as check_python_clients:
            roll_out(restarts, cluster, gateways, check_python_clients)
            raise_the_level(cluster, gateways, check_python_clients)
        print("repeated writes:", dict(gateways.repeats))
        assert gateways.changed_outcomes == []
        assert counters(cluster.nodes[0]) == {2}
        check_early_ids(cluster.nodes)
        for node in cluster.nodes:
            assert increment_each(node, b"at the new level") == {3}
        run_command(cluster, "scrub", "--all")


def test_a_node_can_go_back(tmp_path):
    """0.7.0 has the writes of this release, and recognizes their IDs."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "2"])
    node.release = RELEASE_0_7
    with running_nodes([node]):
        assert increment_each(node, b"at an old node") == {1}
        for release, stored in ((None, 1), (RELEASE_0_7, 2)):
            assert node.terminate() == 0
            node.release = release
            node.start()
            node.wait_until_ready()
            assert counters(node) == {stored}
            check_early_ids([node])
