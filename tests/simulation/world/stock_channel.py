"""A stock gRPC client of api.DistributedStorageEngine, whose calls pass the node's real dispatcher.

It follows a service config as gRPC does: it picks the ready nodes in turn, and retries by the status code alone.
"""

import asyncio
import json
import random
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from google.rpc.status_pb2 import Status

from ringhold.api.errors import Code, InDoubt, RingholdError, error_for
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.core.wire.commands import REQUEST_ID_KEY
from ringhold.core.wire.status import from_status
from ringhold.node.server.methods import SIMPLE
from ringhold.node.server.repeated_calls import PREVIOUS_ATTEMPTS_KEY

from .machines import Machine
from .retry_window import RetryWindow
from .rpc import CallNetwork, ClientNetwork, ConnectionLost, ConnectionRefused

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"
CONFIG = json.loads((EXAMPLES / "service-config.json").read_text())
CONFIG_WITH_IDS = json.loads((EXAMPLES / "service-config-with-ids.json").read_text())

RECONNECT_S = 0.05
WRITES = ("Set", "Delete")


def retry_policy(config: Mapping[str, Any], method: str) -> Mapping[str, Any]:
    """The policy that names the method, or else its service."""
    for name in ({"service": SIMPLE, "method": method}, {"service": SIMPLE}):
        for each in config["methodConfig"]:
            if name in each["name"]:
                return each["retryPolicy"]
    return {"maxAttempts": 1, "retryableStatusCodes": []}


def backoff_s(policy: Mapping[str, Any], attempts: int) -> float:
    first_s, longest_s = (float(policy[name].removesuffix("s")) for name in ("initialBackoff", "maxBackoff"))
    return min(longest_s, first_s * policy["backoffMultiplier"] ** (attempts - 1))


class StockChannel:
    """With `adds_ids`, it has the guide's interceptor and the config that goes with it."""

    def __init__(
        self, network: CallNetwork, machines: Callable[[], Sequence[Machine]], rng: random.Random, *, adds_ids: bool
    ) -> None:
        self._network = network
        self._machines = machines
        self._rng = rng
        self._adds_ids = adds_ids
        self._config = CONFIG_WITH_IDS if adds_ids else CONFIG
        self._picks = 0

    async def call(self, request: Any, timeout_s: float, first: str | None = None) -> Any:
        """The response. Raises the last error, or InDoubt if any attempt may have been applied.

        `first` is the address for the first attempt, instead of the next node's.
        """
        now, method = asyncio.get_running_loop().time, type(request).__name__.removesuffix("Request")
        policy, deadline = retry_policy(self._config, method), now() + timeout_s
        headers = [(REQUEST_ID_KEY, self._rng.randbytes(16).hex())] if self._adds_ids else []
        attempts, doubt, window = 0, None, RetryWindow(self._network.network)
        has_write_id = self._adds_ids and method in WRITES
        while True:
            previous = [(PREVIOUS_ATTEMPTS_KEY, str(attempts))] if attempts else []
            if not (attempts and has_write_id):
                code, outcome = await self._attempt(first, method, request, [*headers, *previous], deadline)
                if has_write_id:  # without an ID, the node replaces an anchor that has expired
                    outcome = window.as_timeout_if_expired(outcome)
            elif window.is_open:
                with window.retrying():
                    code, outcome = await self._attempt(first, method, request, [*headers, *previous], deadline)
            else:
                code, outcome = Code.DEADLINE_EXCEEDED, error_for("TIMED_OUT", "the client was suspended")
            if not isinstance(outcome, RingholdError):
                return outcome
            attempts, first = attempts + 1, None
            doubt = outcome if isinstance(outcome, InDoubt) else doubt
            if code.name not in policy["retryableStatusCodes"] or attempts == policy["maxAttempts"]:
                raise doubt if doubt is not None and method in WRITES else outcome
            self._network.network.trace.count(f"stock client retries a {method}")
            await asyncio.sleep(min(backoff_s(policy, attempts) * self._rng.uniform(0.8, 1.2), deadline - now()))

    async def _attempt(
        self, address: str | None, method: str, request: Any, headers: list[tuple[str, str]], deadline: float
    ) -> tuple[Code | None, Any]:
        """The code of a failure, and the response or the error. A call that no node has received does not count."""
        now, body = asyncio.get_running_loop().time, msgspec.msgpack.encode([headers, request.SerializeToString()])
        while (left_s := deadline - now()) > 0:
            try:
                reply = await self._network.call(
                    ClientNetwork.MACHINE,
                    address or self._next_address(),
                    f"Stock{method} {left_s!r}",
                    body,
                    left_s,
                    loss=self._network.network.conditions.call_loss,
                )
            except ConnectionRefused:
                address = None
                await asyncio.sleep(RECONNECT_S)
                continue
            except ConnectionLost, TimeoutError:  # before the deadline, keepalive has ended the connection
                code = Code.UNAVAILABLE if now() < deadline else Code.DEADLINE_EXCEEDED
                return code, error_for("CONNECTION_LOST", "no answer came")
            if reply[:1] == b"\x00":
                return None, getattr(engine_pb2, f"{method}Response").FromString(reply[1:])
            status = Status.FromString(reply[1:])
            return Code(status.code), from_status(status)
        return Code.DEADLINE_EXCEEDED, error_for("TIMED_OUT", "no node has received the call")

    def _next_address(self) -> str:
        machines = self._machines()
        serving = [each for each in machines if each.is_up and each.health_reports[-1:] == [True]] or machines
        self._picks += 1
        return serving[self._picks % len(serving)].grpc_address
