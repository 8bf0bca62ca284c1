"""Runs the calls and probes of a client's core in virtual time, against addresses whose behaviour a test defines."""

import heapq
import random

import grpc

from ringhold.api.client._core.calls import AttemptFailed, ResponseReceived, SendRequest, Sleep, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._transport.channels import METHODS
from ringhold.api.proto.ringhold.v1.cluster_pb2 import TopologyRequest
from ringhold.core.wire.status import from_rpc_error

from .client_core import error

ROUND_TRIP_S = 0.001
NO_CONNECTION = ("NO_ANSWER", "NO_ENDPOINT")


def bare_error(code):
    return from_rpc_error(grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), "no"))


class ScriptedNetwork:
    """The `Prober` of `core`. `failure_at(address)` is the reason for which a request fails at `now`, if any.

    NO_ANSWER stands for an address that drops packets, and NO_ENDPOINT for one that refuses connections. A
    `grpc.StatusCode` stands for another gRPC service, which answers every request with that code.
    """

    def __init__(self, *, endpoints, topology, failure_at, seed=0, config=None):
        self.now = 0.0
        self.topology = topology
        self.failure_at = failure_at
        self.sent_to = []
        self.probed = []
        self._reports = []
        self.core = ClientCore(endpoints=endpoints, timeout=10.0, config=config, rng=random.Random(seed), prober=self)

    def failure_of_probe(self, address):
        return self.failure_at(address)

    def start(self, address, report):
        failure = self.failure_of_probe(address)
        takes_s = ClientConfig().connect_timeout_s if failure == "NO_ANSWER" else 2 * ROUND_TRIP_S
        self.probed.append(address)
        heapq.heappush(self._reports, (self.now + takes_s, len(self.probed), report, address, failure))
        return True

    def pass_time(self, seconds):
        until = self.now + seconds
        while self._reports and self._reports[0][0] <= until:
            self.now, _, report, address, failure = heapq.heappop(self._reports)
            report(address, failure not in NO_CONNECTION, self.now)
        self.now = until

    def run(self, call):
        """Returns the last effect of the call, and how long the call has taken."""
        began_at, effect = self.now, call.start(self.now)
        while isinstance(effect, SendRequest | Sleep):
            if isinstance(effect, Sleep):
                self.pass_time(effect.seconds)
                event = SleepEnded()
            else:
                event = self._answer(effect)
            effect = call.handle(event, self.now)
        return effect, self.now - began_at

    def _answer(self, send):
        self.sent_to.append(send.address)
        failure = self.failure_at(send.address)
        self.pass_time(min(send.timeout_s, send.silence_s) if failure == "NO_ANSWER" else ROUND_TRIP_S)
        if isinstance(failure, grpc.StatusCode):
            return AttemptFailed(bare_error(failure))
        if isinstance(send.request, TopologyRequest) and failure not in (*NO_CONNECTION, "NOT_LOCAL"):
            return ResponseReceived(self.topology())
        return AttemptFailed(error(failure)) if failure else ResponseReceived(METHODS[type(send.request)].response())
