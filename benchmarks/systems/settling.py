"""Waits until a cluster is settled: all nodes answer, and every partition has its preferred leader."""

import time

import grpc

from ringhold.api.proto.ringhold.v1 import cluster_pb2, cluster_pb2_grpc
from ringhold.core.wire.channels import open_channel

from ..harness.bodies import (
    leaders_of,
)
from ..harness.errors import BenchmarkFailed

RPC_TIMEOUT_S = 30.0
SETTLE_TIMEOUT_S = 60.0
SETTLE_PAUSE_S = 0.05


class Gateway:
    """Calls one node by plain gRPC, for requests that are not measured."""

    def __init__(self, address: str) -> None:
        self._channel = open_channel(address)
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
