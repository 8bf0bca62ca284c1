"""Batches of new records from a plain gRPC client, with or without a request ID in the header."""

import time
from itertools import count, islice
from uuid import uuid4

import grpc

from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc

from ..harness.errors import InvalidRun
from ..harness.figures import Run, percentiles
from ..harness.ghz import ID_HEADER
from .contestants import Contestant
from .drivers import TIMEOUT_S
from .plain_calls import channel_to

BATCH_RECORDS = 1_000
UNIQUE_PREFIX = "user/"


def declare_unique_index(contestant: Contestant) -> None:
    """Needs a turn."""
    with contestant.client() as client:
        client.create_index("by_email", prefix=UNIQUE_PREFIX, fields=["email"], unique=True)


class BatchCase:
    """One caller writes batches whose keys begin with `prefix`. No other case may have that prefix."""

    def __init__(self, contestant: Contestant, system: str, prefix: str, *, sends_ids: bool) -> None:
        self.system = system
        self._contestant = contestant
        self._keys = (f"{prefix}{number}" for number in count())
        self._sends_ids = sends_ids

    def run(self, number: int, seconds: float) -> Run:
        """Needs a turn. Raises InvalidRun if any write fails."""
        access, servers = self._contestant.access, self._contestant.servers
        latencies_s: list[float] = []
        with channel_to(access.addresses[0], access.ca_file) as channel:
            stub = kv_pb2_grpc.KVStub(channel)
            if number == 0:  # to warm up
                self._send(stub)
            before_s = servers.cpu_s()
            while sum(latencies_s) < seconds:
                latencies_s.append(self._send(stub))
            used_s = servers.cpu_s() - before_s
        latency = percentiles([1e6 * each for each in latencies_s])
        return Run(BATCH_RECORDS * len(latencies_s), sum(latencies_s), used_s, latency)

    def _send(self, stub: kv_pb2_grpc.KVStub) -> float:
        """Write one batch, and return how long that took."""
        request = kv_pb2.BatchRequest()
        for key in islice(self._keys, BATCH_RECORDS):
            request.operations.add(set=kv_pb2.SetRequest(key=key.encode(), value=b'{"email":"%b"}' % key.encode()))
        metadata = [(ID_HEADER, uuid4().hex)] if self._sends_ids else []
        began = time.monotonic()
        try:
            response = stub.Batch(request, metadata=metadata, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            raise InvalidRun(f"a batch has failed: {error.details()}") from error
        took_s = time.monotonic() - began
        if errors := [each.error.message for each in response.results if each.HasField("error")]:
            raise InvalidRun(f"{len(errors)} writes of a batch have failed, such as: {errors[0]}")
        return took_s
