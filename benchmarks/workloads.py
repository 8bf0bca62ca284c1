"""Defines the workloads: the request bodies, and the nodes that receive them."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, cycle, islice
from typing import TypeVar

import grpc
from google.protobuf.message import Message

from ringhold.api._internal.wire.channels import open_channel
from ringhold.api.proto.ringhold.v1 import cluster_pb2, cluster_pb2_grpc, kv_pb2, kv_pb2_grpc

from .bodies import (
    VALUE,
    batch_request,
    framed,
    get_request,
    key_of,
    keys_by_leader,
    leader_of,
    leaders_of,
    set_request,
)
from .errors import BenchmarkFailed
from .load import Stream

Place = TypeVar("Place")

KEYS_PER_NODE = 7
BATCH_KEYS = 100
BATCHES_IN_FLIGHT = 6
"""With twice as many of 1,000 keys, a node rejects some as OVERLOADED, which makes the run invalid."""
IMPORT_BATCH = 500
IMPORTS_IN_FLIGHT = 4
IMPORT_ATTEMPTS_MAX = 5
RPC_TIMEOUT_S = 30.0
UNKNOWN_OUTCOME = (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.ABORTED)
"""Status codes after which a batch may or may not have been applied."""
SETTLE_TIMEOUT_S = 60.0
SETTLE_PAUSE_S = 0.05


@dataclass(frozen=True, slots=True)
class Workload:
    """Requests of one method, given by its full name, whose answers have `answer_bytes` bytes.

    `streams` returns the concurrent streams of a round. It is called before each run, because leaders move.
    """

    title: str
    method: str
    streams: Callable[[int], Sequence[Stream]]
    answer_bytes: int
    operations_per_request: int = 1


class Gateway:
    """Calls one node by plain gRPC, for requests that are not measured."""

    def __init__(self, address: str) -> None:
        self._channel = open_channel(address)
        self._kv = kv_pb2_grpc.KVStub(self._channel)
        self._cluster = cluster_pb2_grpc.ClusterStub(self._channel)

    def close(self) -> None:
        self._channel.close()

    def topology(self) -> cluster_pb2.TopologyResponse:
        answer: cluster_pb2.TopologyResponse = self._cluster.Topology(
            cluster_pb2.TopologyRequest(), timeout=RPC_TIMEOUT_S
        )
        return answer

    def is_settled(self) -> bool:
        """Whether all nodes are reachable and every partition is led by its preferred leader."""
        try:
            status = self._cluster.Status(cluster_pb2.StatusRequest(), timeout=RPC_TIMEOUT_S)
            topology = self.topology()
        except grpc.RpcError:  # the caller retries
            return False
        all_available = all(node.reachable for node in status.nodes) and not status.unavailable_partitions
        return all_available and all(
            leader == partition.replicas[0]
            for leader, partition in zip(leaders_of(topology), topology.partitions, strict=True)
        )

    def wait_until_settled(self) -> None:
        """Raises BenchmarkFailed after SETTLE_TIMEOUT_S."""
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while not self.is_settled():
            if time.monotonic() > deadline:
                raise BenchmarkFailed(
                    f"after {SETTLE_TIMEOUT_S:.0f} s not every partition is led by its preferred leader"
                )
            time.sleep(SETTLE_PAUSE_S)

    def call(self, method: str, request: Message) -> Message:
        answer: Message = getattr(self._kv, method)(request, timeout=RPC_TIMEOUT_S)
        return answer

    def import_records(
        self, count: int, batch_of: Callable[[Sequence[bytes]], kv_pb2.BatchRequest], first: int = 0
    ) -> None:
        """Write `count` records in batches, beginning with key number `first`.

        A batch whose outcome is unknown is sent again, since it has the same records. Raises RuntimeError if a record
        is rejected.
        """
        numbers = iter(range(first, first + count))
        waiting: list[tuple[kv_pb2.BatchRequest, grpc.Future[kv_pb2.BatchResponse]]] = []
        while keys := [key_of(number) for number in islice(numbers, IMPORT_BATCH)]:
            batch = batch_of(keys)
            waiting.append((batch, self._kv.Batch.future(batch, timeout=RPC_TIMEOUT_S)))
            if len(waiting) == IMPORTS_IN_FLIGHT:
                self._complete_import(*waiting.pop(0))
        for batch, answer in waiting:
            self._complete_import(batch, answer)

    def _complete_import(self, batch: kv_pb2.BatchRequest, answer: "grpc.Future[kv_pb2.BatchResponse]") -> None:
        for _ in range(IMPORT_ATTEMPTS_MAX - 1):
            try:
                check_no_failures(answer.result())
            except grpc.RpcError as error:
                if error.code() not in UNKNOWN_OUTCOME:
                    raise
            else:
                return
            answer = self._kv.Batch.future(batch, timeout=RPC_TIMEOUT_S)
        check_no_failures(answer.result())


def check_no_failures(response: kv_pb2.BatchResponse) -> None:
    for result in response.results:
        if result.HasField("error"):
            raise RuntimeError(f"a record could not be imported: {result.error.message}")


class Workloads:
    """Creates workloads for a running cluster. Nodes are in the topology's order."""

    def __init__(
        self, gateway: Gateway, keys_per_node: int = KEYS_PER_NODE, value: bytes = VALUE, first: int = 0
    ) -> None:
        """Each key is set to `value`. The search for keys starts at number `first`."""
        topology = gateway.topology()
        self._gateway = gateway
        self._value = value
        self._addresses = [node.grpc_address for node in topology.nodes]
        self._keys = list(chain.from_iterable(zip(*keys_by_leader(topology, keys_per_node, first), strict=True)))
        for key in self._keys:
            gateway.call("Set", self._set_request(key))

    def gets(self, in_flight: int) -> Workload:
        """Gets at the key's leader."""
        return self._of_keys("Get", get_request, in_flight)

    def sets(self, in_flight: int) -> Workload:
        return self._of_keys("Set", self._set_request, in_flight)

    def batches(self, keys: int = BATCH_KEYS) -> Workload:
        """Batches of keys of all partitions, to all nodes."""
        slots = zip(cycle(self._addresses), range(BATCHES_IN_FLIGHT), strict=False)
        requests = [
            (address, batch_request([key_of(keys * slot + number) for number in range(keys)]))
            for address, slot in slots
        ]
        streams = [stream("Batch", address, request) for address, request in requests]
        answer_bytes = self._gateway.call("Batch", requests[0][1]).ByteSize()
        return Workload("Batch", full_name("Batch"), lambda _: streams, answer_bytes, operations_per_request=keys)

    def _set_request(self, key: bytes) -> kv_pb2.SetRequest:
        return set_request(key, self._value)

    def _of_keys(self, method: str, request_of: Callable[[bytes], Message], in_flight: int) -> Workload:
        """One stream per key, with `in_flight` requests in all.

        If there are fewer requests than keys, the keys alternate.
        """
        answer_bytes = self._gateway.call(method, request_of(self._keys[0])).ByteSize()

        def streams(number: int) -> list[Stream]:
            shares = dict(spread(self._keys, in_flight, number))
            placed = self._with_addresses(list(shares))
            return [stream(method, address, request_of(key), shares[key]) for address, key in placed]

        return Workload(method, full_name(method), streams, answer_bytes)

    def _with_addresses(self, keys: Sequence[bytes]) -> Iterator[tuple[str, bytes]]:
        """Each key with the address of its current leader.

        Raises BenchmarkFailed.
        """
        topology = self._gateway.topology()
        for key in keys:
            leader = leader_of(topology, key)
            if leader is None:
                raise BenchmarkFailed(f"the leader of {key!r} is unknown")
            yield self._addresses[leader], key


def full_name(method: str) -> str:
    return f"ringhold.v1.KV/{method}"


def stream(method: str, address: str, request: Message, in_flight: int = 1) -> Stream:
    return Stream(address, f"/{full_name(method)}", framed(request.SerializeToString()), in_flight)


def spread(places: Sequence[Place], total: int, first: int) -> list[tuple[Place, int]]:
    """Distribute `total` over the places in shares that differ by at most one, beginning with number `first`.

    Places without a share are left out.


    >>> spread("abc", 4, 1)
    [('b', 2), ('c', 1), ('a', 1)]
    >>> spread("abc", 1, 5)
    [('c', 1)]
    """
    share, rest = divmod(total, len(places))
    start = first % len(places)
    rotated = [*places[start:], *places[:start]]
    return [(place, share + (number < rest)) for number, place in enumerate(rotated) if share or number < rest]
