"""A fake cluster for tests of the client: real gRPC servers, one dict of records, and injected faults.

It follows the contract (versions, dedupe by request_id and anchor, log time, pages) and records every call. There is no
replication and no forwarding: every node serves all keys.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NoReturn

import grpc

from ringhold.api.errors import CLUSTER_ID_KEY, RingholdError, cluster_mismatch, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, cluster_pb2_grpc, kv_pb2, kv_pb2_grpc
from ringhold.core.wire.changes import check_change
from ringhold.core.wire.status import to_grpc_status, to_operation_error
from ringhold.ring.hashing import key_hash, partition_of
from ringhold.ring.topology import FEATURE_LEVEL

from .fake_store import FakeStore, as_result, request_of

ERRORS_WITHOUT_PEERS: Mapping[str, str] = {
    "Get": "NO_QUORUM",
    "Set": "IN_DOUBT",
    "Delete": "IN_DOUBT",
    "Increment": "IN_DOUBT",
    "Batch": "IN_DOUBT",
    "GetByIndex": "INCOMPLETE",
    "Scan": "INCOMPLETE",
}
"""The reasons of the errors of a node that reaches no other node. A real node returns them after a second."""


@dataclass
class Fault:
    """The next `times` calls of `method` (at `address`, or at any) fail. `applied`: the mutation is applied first.

    Without an error the connection is lost. With `hangs` there is no response until the client gives up.
    """

    method: str
    address: str | None = None
    times: int = 1
    error: RingholdError | None = None
    applied: bool = False
    hangs: bool = False


@dataclass(frozen=True)
class RecordedCall:
    """A call that a node has received."""

    address: str
    method: str
    request: Any


@dataclass(frozen=True)
class ChangeProgress:
    """The progress of a change: the groups that still move, and the states of nodes that are not NORMAL."""

    moves: Sequence[cluster_pb2.Move] = ()
    states: Mapping[str, cluster_pb2.NodeState] = field(default_factory=dict)


class FakeNode(kv_pb2_grpc.KVServicer, cluster_pb2_grpc.ClusterServicer):
    """One endpoint of a `FakeCluster`."""

    def __init__(self, cluster: "FakeCluster") -> None:
        self.cluster = cluster
        self.port = 0
        self.last_topology: cluster_pb2.TopologyResponse | None = None
        self._server: grpc.Server | None = None
        self._pool: ThreadPoolExecutor | None = None
        self.start()

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start serving. After `stop`, the port is the same as before."""
        self._pool = ThreadPoolExecutor(max_workers=8)
        self._server = grpc.server(self._pool, options=[("grpc.so_reuseport", 0)])
        kv_pb2_grpc.add_KVServicer_to_server(self, self._server)
        cluster_pb2_grpc.add_ClusterServicer_to_server(self, self._server)
        self.port = self._server.add_insecure_port(f"127.0.0.1:{self.port}")
        self._server.start()

    def stop(self) -> None:
        """Close the port and all connections."""
        if self._server is not None and self._pool is not None:
            self._server.stop(grace=None).wait()
            self._pool.shutdown()
        self._server = self._pool = None

    def Get(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Get", request, context, self.cluster.store.get)

    def Set(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Set", request, context, self.cluster.store.mutate)

    def Delete(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Delete", request, context, self.cluster.store.mutate)

    def Increment(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Increment", request, context, self.cluster.store.mutate)

    def GetByIndex(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("GetByIndex", request, context, self.cluster.store.query)

    def Scan(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Scan", request, context, self.cluster.store.scan)

    def Batch(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Batch", request, context, self.cluster.batch)

    def Resolve(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Resolve", request, context, self.cluster.store.resolve)

    def Topology(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Topology", request, context, lambda _: self.last_topology or self.cluster.topology())

    def Status(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Status", request, context, lambda _: self.cluster.status())

    def Change(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Change", request, context, self.cluster.change)

    def Explain(self, request: Any, context: grpc.ServicerContext) -> Any:
        return self._serve("Explain", request, context, self.cluster.explain)

    def _serve(self, method: str, request: Any, context: grpc.ServicerContext, answer: Callable[[Any], Any]) -> Any:
        claimed = dict(context.invocation_metadata()).get(CLUSTER_ID_KEY)
        if claimed not in {None, self.cluster.id}:
            context.abort_with_status(to_grpc_status(cluster_mismatch(self.cluster.id, str(claimed))))
        noted = type(request).FromString(request.SerializeToString())
        with self.cluster.lock:
            self.cluster.calls.append(RecordedCall(self.address, method, noted))
            fault = self.cluster.take_fault(method, self.address) or self._fault_without_peers(method)
            try:
                response = answer(request) if fault is None or fault.applied else None
            except RingholdError as error:
                fault = fault or Fault(method, error=error)
        if fault is not None:
            fail(fault, context)
        return response

    def _fault_without_peers(self, method: str) -> Fault | None:
        if self.last_topology is None or method not in ERRORS_WITHOUT_PEERS:
            return None
        return Fault(method, error=error_for(ERRORS_WITHOUT_PEERS[method], "no quorum answered in time"))


def fail(fault: Fault, context: grpc.ServicerContext) -> NoReturn:
    if fault.hangs:
        gone = threading.Event()
        if context.add_callback(gone.set):
            gone.wait(timeout=30)
        context.abort(grpc.StatusCode.CANCELLED, "the client gave up")
    if fault.error is None:
        context.abort(grpc.StatusCode.UNAVAILABLE, "Socket closed")
    context.abort_with_status(to_grpc_status(fault.error))
    raise AssertionError("abort raises")


class FakeCluster:
    """`nodes` servers over one store. Partition p is led by node p modulo `nodes` unless `leaders` differs.

    A change is applied to `states`, `cordoned` and the replication factor, and its response is `planned`. Every Status
    uses the next item of `progress`; the last one stays. Only nodes in `dead` can be removed. `health`, `problems` and
    `replicas_working` are reported as they are.
    """

    def __init__(self, nodes: int = 3, cluster_id: str = "f-1") -> None:
        self.id = cluster_id
        self.lock = threading.Lock()
        self.store = FakeStore()
        self.calls: list[RecordedCall] = []
        self.faults: list[Fault] = []
        self.partition_errors: dict[int, RingholdError] = {}
        self.nodes = [FakeNode(self) for _ in range(nodes)]
        self.leaders: dict[int, int] = {p: p % nodes for p in range(self.store.partitions)}
        self.terms = dict.fromkeys(self.leaders, 1)
        self.states: dict[str, cluster_pb2.NodeState] = {}
        self.cordoned: set[str] = set()
        self.dead: set[str] = set()
        self.replication_factor = 1
        self.planned = cluster_pb2.ChangeResponse()
        self.progress = deque([ChangeProgress()])
        self.health = cluster_pb2.CLUSTER_HEALTH_HEALTHY
        self.problems: list[cluster_pb2.HealthProblem] = []
        self.replicas_working: int | None = None

    @property
    def endpoints(self) -> list[str]:
        return [node.address for node in self.nodes]

    def leader_of(self, key: bytes) -> FakeNode:
        return self.nodes[self.leaders[partition_of(key, self.store.partitions)]]

    def calls_of(self, method: str) -> list[RecordedCall]:
        """All calls of a method so far."""
        with self.lock:
            return [call for call in self.calls if call.method == method]

    def cut_off(self, node: FakeNode) -> None:
        """Cut the node's connections to the other nodes, but not those to clients.

        The others elect new leaders, in a newer term. The node does not learn of them.
        """
        with self.lock:
            node.last_topology = self.topology()
            others = [number for number, other in enumerate(self.nodes) if other is not node]
            for partition, leader in self.leaders.items():
                if self.nodes[leader] is node:
                    self.leaders[partition] = others[partition % len(others)]
                    self.terms[partition] += 1

    def take_fault(self, method: str, address: str) -> Fault | None:
        for fault in self.faults:
            if fault.method == method and fault.times and fault.address in {None, address}:
                fault.times -= 1
                return fault
        return None

    def batch(self, request: kv_pb2.BatchRequest) -> kv_pb2.BatchResponse:
        """Run a batch. The operations of a partition in `partition_errors` fail with that error, once."""
        ill, self.partition_errors = self.partition_errors, {}
        wrong = [ill.get(self.store.partition_of(request_of(operation).key)) for operation in request.operations]
        sound = kv_pb2.BatchRequest(request_id=request.request_id)
        sound.operations.extend(op for op, error in zip(request.operations, wrong, strict=True) if error is None)
        results = iter(self.store.batch(sound).results)
        return kv_pb2.BatchResponse(
            results=[next(results) if error is None else as_result(to_operation_error(error)) for error in wrong]
        )

    def topology(self) -> cluster_pb2.TopologyResponse:
        log_time_ms = self.store.log_time_ms if self.store.knows_log_times else 0
        return cluster_pb2.TopologyResponse(
            cluster_name="fake",
            cluster_id=self.id,
            feature_level=FEATURE_LEVEL,
            epoch=self.store.epoch,
            replication_factor=self.replication_factor,
            nodes=[self._node(number) for number in range(len(self.nodes))],
            partitions=[
                cluster_pb2.Partition(
                    replicas=[self.leaders[p]],
                    leader=self.leaders[p],
                    log_time_ms=log_time_ms,
                    term=self.terms[p],
                    leader_age_ms=7,
                )
                for p in range(self.store.partitions)
            ],
        )

    def change(self, request: cluster_pb2.ChangeRequest) -> cluster_pb2.ChangeResponse:
        """Apply all operations or none. The epoch grows if they change anything."""
        check_change(request)
        before = (dict(self.states), set(self.cordoned), self.replication_factor)
        try:
            for change in request.operations:
                self._apply_operation(change, request.dry_run)
        except RingholdError:
            self.states, self.cordoned, self.replication_factor = before
            raise
        if request.dry_run:
            self.states, self.cordoned, self.replication_factor = before
        elif before != (self.states, self.cordoned, self.replication_factor):
            self.store.epoch += 1
        answer = cluster_pb2.ChangeResponse()
        answer.CopyFrom(self.planned)
        answer.epoch = self.store.epoch
        return answer

    def _apply_operation(self, change: cluster_pb2.ClusterOperation, dry_run: bool) -> None:
        kind = str(change.WhichOneof("kind"))
        if kind == "replication_factor":
            self.replication_factor = change.replication_factor
        elif kind not in {"add_nodes", "heal_after_s", "history_s", "history_bytes", "maintenance"}:
            self._apply_node_operation(kind, getattr(change, kind), dry_run)

    def _apply_node_operation(self, kind: str, name: str, dry_run: bool) -> None:
        names = {f"node-{number + 1}" for number in range(len(self.nodes))}
        if name not in names or self.states.get(name) == cluster_pb2.NODE_STATE_REMOVED:
            raise error_for("NODE_UNKNOWN", f"no node is named {name}", {"node": name})
        match kind:
            case "decommission":
                self.states[name] = cluster_pb2.NODE_STATE_LEAVING
            case "recommission":
                self.states.pop(name, None)
            case "remove" if dry_run or name in self.dead:
                self.states[name] = cluster_pb2.NODE_STATE_REMOVED
            case "remove":
                raise error_for("CHANGE_REFUSED", f"{name} is alive: decommission it", {"node": name})
            case "cordon":
                self.cordoned.add(name)
            case "uncordon":
                self.cordoned.discard(name)
        if {self.states.get(each) for each in names} == {cluster_pb2.NODE_STATE_LEAVING}:
            raise error_for("CHANGE_REFUSED", "no node would be left to hold replicas")

    def status(self) -> cluster_pb2.StatusResponse:
        stage = self.progress.popleft() if len(self.progress) > 1 else self.progress[0]
        self.states.update(stage.states)
        nodes = [
            cluster_pb2.NodeStatus(
                node=self._node(number),
                reachable=True,
                partitions_led=sum(leader == number for leader in self.leaders.values()),
                engine="dict",
                entries_behind=0,
            )
            for number in range(len(self.nodes))
        ]
        at_rest = {cluster_pb2.NODE_STATE_NORMAL, cluster_pb2.NODE_STATE_REMOVED}
        return cluster_pb2.StatusResponse(
            cluster_name="fake",
            cluster_id=self.id,
            epoch=self.store.epoch,
            nodes=nodes,
            feature_level=FEATURE_LEVEL,
            replication_factor=self.replication_factor,
            is_settled=not stage.moves and at_rest.issuperset(self.states.values()),
            moves=stage.moves,
            health=self.health,
            problems=self.problems,
            effective_replication_factor=(
                self.replication_factor if self.replicas_working is None else self.replicas_working
            ),
        )

    def explain(self, request: cluster_pb2.ExplainRequest) -> cluster_pb2.ExplainResponse:
        partition = partition_of(request.key, self.store.partitions)
        row = self.store.rows.get(request.key, kv_pb2.Record())
        return cluster_pb2.ExplainResponse(
            hash=key_hash(request.key),
            partition=partition,
            replicas=[f"node-{self.leaders[partition] + 1}"],
            leader=f"node-{self.leaders[partition] + 1}",
            exists=request.key in self.store.rows,
            version=row.version,
            create_version=row.create_version,
            value_bytes=len(row.value),
            indexes=[cluster_pb2.ExplainedEntry(name=entry.name, value=entry.value) for entry in row.indexes],
            topology_epoch=self.store.epoch,
        )

    def _node(self, number: int) -> cluster_pb2.Node:
        return cluster_pb2.Node(
            id=f"n-{number + 1}",
            name=f"node-{number + 1}",
            grpc_address=self.nodes[number].address,
            weight=1,
            state=self.states.get(f"node-{number + 1}", cluster_pb2.NODE_STATE_NORMAL),
            liveness=cluster_pb2.LIVENESS_ALIVE,
            cordoned=f"node-{number + 1}" in self.cordoned,
        )


@contextmanager
def fake_cluster(nodes: int = 3, cluster_id: str = "f-1") -> Iterator[FakeCluster]:
    """Run a fake cluster during the block."""
    cluster = FakeCluster(nodes, cluster_id)
    try:
        yield cluster
    finally:
        for node in cluster.nodes:
            node.stop()
