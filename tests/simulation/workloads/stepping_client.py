"""A client of a scenario that checks its own results, instead of adding them to the history."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from google.protobuf.message import Message

from ringhold.api.client._core.calls import Call
from ringhold.api.errors import InDoubt, RingholdError

from ..world.rpc import ClientNetwork
from ..world.simulator import Simulator
from .workload import WorkloadClient


class SteppingClient(WorkloadClient):
    """Repeats its `step`, which may end with an error that `_call` has checked."""

    step: Callable[[], Awaitable[None]]
    """Raises RingholdError. A client that only scripts use has none."""

    def __init__(self, name: str, simulator: Simulator) -> None:
        first, network, rng = simulator.clients[0], ClientNetwork(simulator._client_network), simulator._derived_rng()
        super().__init__(name, first.endpoints, network, first._call_clock, rng, simulator.history, simulator.trace)
        self._kinds = {self._try_step: 1}

    async def _try_step(self) -> None:
        with suppress(RingholdError):
            await self.step()

    async def _call(self, call: Call[Any], *expected: str) -> Any:
        """Raises RingholdError. Only a fault explains a reason that is not `expected`."""
        self._record_start(type(call).__name__, b"")
        try:
            return await self._run_call(call)
        except RingholdError as error:
            if error.reason not in expected:
                self._check_failure(error, InDoubt)
            raise

    async def _ask(self, request: Message, *expected: str) -> Any:
        return await self._call(self._core.bulk_read(request, self._settings.timeout_s), *expected)

    async def _mutate_key(self, mutation: Any, *expected: str) -> int:
        return await self._call(self._core.mutate(mutation, self._settings.timeout_s), *expected)
