"""A proxy in front of each node's gRPC port, which loses the first response to every write that the node has applied.

The client gets UNAVAILABLE instead, as if its connection had broken. The Python client follows the topology, so the
proxies put their own addresses there. It must also run with RINGHOLD_DIRECT=false.
"""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from threading import Event, Lock

import grpc
from support.nodes import wait_until

from ringhold.api.errors import CLIENT_RELEASE_KEY
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.core.wire.commands import REQUEST_ID_KEY

STUBS = "stubs"
"""The name of the clients that report no release. A Python client is named by its release."""

WRITES = {f"/ringhold.v1.KV/{name}": name for name in ("Set", "Delete", "Increment", "Transact")}
CALLS_MAX = 32
CHANNEL_OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 200),
]


class LosingGateways:
    def __init__(self):
        self.addresses = {}
        """The address of each node's proxy, by the node's address."""
        self.repeats = Counter()
        """For each client, how many of its applied writes it has sent again and got a response for."""
        self.changed_outcomes = []
        """The repeats whose response differed from the lost one."""
        self._lost_outcomes = {}
        self._withheld = {}  # for each client, the ID of a write and the node that has applied it
        self._responds = Event()
        self._responds.set()
        self._lock = Lock()

    @property
    def endpoints(self):
        return ",".join(self.addresses.values())

    def wait_for_repeats(self, clients, count, check):
        """Wait for `count` more repeats of each client. `check` raises if a client has failed."""
        goals = {client: self.repeats[client] + count for client in clients}

        def have_repeated():
            check()
            return all(self.repeats[client] >= goal for client, goal in goals.items())

        wait_until(have_repeated, f"repeated writes of {clients}")

    @contextmanager
    def withholding(self, clients):
        """One write of each client is applied before the block, and gets no response until its end.

        Yields the node that has applied it, by client.
        """
        self._withheld = {}
        self._responds.clear()
        try:
            wait_until(lambda: self._withheld.keys() >= set(clients), f"writes of {clients}")
            yield {client: self._withheld[client][1] for client in clients}
        finally:
            self._responds.set()

    def forward(self, node, channel, method, request, context):
        headers = {name: value for name, value in context.invocation_metadata() if name.startswith("ringhold")}
        try:
            timeout_s = min(context.time_remaining(), 120)
            response = channel.unary_unary(method)(request, metadata=list(headers.items()), timeout=timeout_s)
        except grpc.RpcError as error:
            context.set_trailing_metadata(error.trailing_metadata())
            context.abort(error.code(), error.details())
        if method == "/ringhold.v1.Cluster/Topology":
            return self._with_own_addresses(response)
        if method in WRITES:
            request_id = getattr(kv_pb2, f"{WRITES[method]}Request").FromString(request).request_id
            outcome = getattr(kv_pb2, f"{WRITES[method]}Response").FromString(response)
            clear_headers(outcome)
            client = headers.get(CLIENT_RELEASE_KEY, STUBS)
            if self._loses(node, client, request_id or headers.get(REQUEST_ID_KEY), outcome):
                context.abort(grpc.StatusCode.UNAVAILABLE, "the connection to the node was lost")
        return response

    def _loses(self, node, client, request_id, outcome):
        with self._lock:
            is_first = request_id is None or request_id not in self._lost_outcomes
            if is_first:
                self._lost_outcomes[request_id] = outcome
            elif outcome != self._lost_outcomes[request_id]:
                self.changed_outcomes.append((client, self._lost_outcomes[request_id], outcome))
            withholds = not self._responds.is_set()
            if withholds and is_first:
                self._withheld.setdefault(client, (request_id, node))
            is_withheld = withholds and self._withheld.get(client, (b"",))[0] == request_id
            if not (is_first or is_withheld):
                self.repeats[client] += 1
                return False
        if is_withheld:
            self._responds.wait()
        return True

    def _with_own_addresses(self, response):
        topology = cluster_pb2.TopologyResponse.FromString(response)
        for node in topology.nodes:
            node.grpc_address = self.addresses[node.grpc_address]
        return topology.SerializeToString()


def clear_headers(response):
    """They describe the attempt, not the write."""
    response.ClearField("header")
    for result in getattr(response, "results", ()):
        clear_headers(getattr(result, result.WhichOneof("kind")))


class UnaryCalls(grpc.GenericRpcHandler):
    def __init__(self, forward):
        self._forward = forward

    def service(self, call):
        if call.method == "/grpc.health.v1.Health/Watch":
            return None  # a stream; clients take a server without it for healthy
        return grpc.unary_unary_rpc_method_handler(partial(self._forward, call.method))


@contextmanager
def losing_gateways(nodes):
    gateways = LosingGateways()
    with ExitStack() as stack:
        for node in nodes:
            pool = stack.enter_context(ThreadPoolExecutor(CALLS_MAX))
            channel = stack.enter_context(grpc.insecure_channel(node.grpc, CHANNEL_OPTIONS))
            server = grpc.server(pool, [UnaryCalls(partial(gateways.forward, node, channel))])
            gateways.addresses[node.grpc] = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
            server.start()
            stack.callback(lambda server=server: server.stop(0).wait())
        yield gateways
