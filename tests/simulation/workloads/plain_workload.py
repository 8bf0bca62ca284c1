"""Concurrent callers of api.DistributedStorageEngine at one gateway, which packs and coalesces their reads.

The service returns no versions, so the ledger supplies them. The checkers of the registers then judge the history.
"""

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Any

from ringhold.api.errors import Incomplete, InDoubt, KeyNotFound, RingholdError
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2

from ..checkers.checker import RunChecker
from ..checkers.history import History, Mutation, Page, PageMatch, Query, Read
from ..checkers.index_ledger import Ledger
from ..world.machines import Machine
from ..world.rpc import ClientNetwork
from ..world.simulator import Simulator
from ..world.stock_channel import StockChannel
from .workload import WorkloadClient

KEYS = tuple(b"plain/%d" % number for number in range(8))
INDEX = "original"
INDEX_VALUES = (b"", b"5", b"5.0", b"a", b"a\x00")

WAVES = 4
WAVE_CALLS_MAX = 5
WAVE_GAP_S_MAX = 0.015
"""Later waves arrive while the queries of earlier ones are in flight."""
PAUSE_S_MAX = 0.4


class PlainClient(WorkloadClient):
    """Sends waves of calls without retries. The calls of a wave arrive together, as if in one TCP segment."""

    def __init__(self, simulator: Simulator, ledger: Ledger) -> None:
        first, network = simulator.clients[0], ClientNetwork(simulator._client_network)
        history = History(throttled=simulator.history.throttled, on_violation=simulator.history.add_violation)
        rng = simulator._derived_rng()
        super().__init__("plain", first.endpoints, network, first._call_clock, rng, history, simulator.trace)
        simulator.history.other_keys.update(KEYS)
        self._simulator = simulator
        self._ledger = ledger
        self._kinds = {self._send_waves: 1}
        self._deletable = list(KEYS)
        """The keys without a Delete that may still be applied. So the next deletion in the ledger has one cause."""

    async def read_all(self) -> None:
        gateway = self._rng.choice(self.endpoints)
        await asyncio.gather(*(self._get_value(gateway, 0.0, key) for key in KEYS))
        await asyncio.gather(*(self._get_keys(gateway, 0.0, value) for value in INDEX_VALUES))

    def check(self) -> None:
        """Report to the simulator's history what is not linearizable, and each lookup with wrong keys."""
        RunChecker(self._history, {}, self._now).check_history()

    async def _send_waves(self) -> None:
        gateway, rng = self._rng.choice(self.endpoints), self._rng
        async with asyncio.TaskGroup() as calls:
            for _ in range(WAVES):
                delay_s = self._simulator._client_network.network.delay_s()
                for _ in range(rng.randint(1, WAVE_CALLS_MAX)):
                    calls.create_task(self._random_call(gateway, delay_s))
                await asyncio.sleep(rng.uniform(0, WAVE_GAP_S_MAX))
        await asyncio.sleep(rng.uniform(0, PAUSE_S_MAX))

    async def _random_call(self, gateway: str, delay_s: float) -> None:
        chance, key, value = self._rng.random(), self._rng.choice(KEYS), self._rng.choice(INDEX_VALUES)
        if chance < 0.4:
            await self._get_keys(gateway, delay_s, value)
        elif chance < 0.75:
            await self._get_value(gateway, delay_s, key)
        elif chance < 0.8 and key in self._deletable:
            await self._delete(gateway, delay_s, key)
        else:
            await self._set(gateway, delay_s, key, value)

    async def _set(self, gateway: str, delay_s: float, key: bytes, index_value: bytes) -> None:
        value = self._history.new_value(0)
        mutation = self._history.invoke(key, value, frozenset([(INDEX, index_value)]), self._now)
        request = engine_pb2.SetRequest(key=key, value=value, index=INDEX, index_value=index_value)
        await self._change(gateway, delay_s, mutation, request)
        if mutation.version:  # a query that is in flight may lack this write, so the lookup must not join it
            await self._get_keys(gateway, 0.0, index_value)

    async def _delete(self, gateway: str, delay_s: float, key: bytes) -> None:
        self._deletable.remove(key)
        mutation = self._history.invoke(key, None, frozenset(), self._now)
        await self._change(gateway, delay_s, mutation, engine_pb2.DeleteRequest(key=key))
        if mutation.returned <= self._now:
            self._deletable.append(key)

    async def _change(self, gateway: str, delay_s: float, mutation: Mutation, request: Any) -> None:
        earlier_changes = len(self._ledger.values)
        outcome = await self._call(gateway, delay_s, request)
        if not isinstance(outcome, RingholdError):
            versions = list(self._versions(mutation.key, mutation.value, len(self._ledger.values) - earlier_changes))
            if len(versions) > 1 or (mutation.value is not None and not versions):
                self._history.add_violation(f"{mutation} was acknowledged, and applied at the versions {versions}")
            outcome = max(versions, default=0)
        self._record_mutation(mutation, outcome)

    async def _get_value(self, gateway: str, delay_s: float, key: bytes) -> None:
        invoked = self._now
        outcome = await self._call(gateway, delay_s, engine_pb2.GetRequest(key=key))
        if isinstance(outcome, KeyNotFound):
            self._history.reads.append(Read(key, None, 0, frozenset(), invoked, self._now))
        elif isinstance(outcome, RingholdError):
            self._check_failure(outcome, InDoubt)
        else:
            version = next(self._versions(key, outcome.value, len(self._ledger.values)), 0)
            writes = (each for each in reversed(self._history.mutations) if each.value == outcome.value)
            entries = next((each.entries for each in writes), frozenset())
            self._history.reads.append(Read(key, outcome.value, version, entries, invoked, self._now))

    async def _get_keys(self, gateway: str, delay_s: float, value: bytes) -> None:
        invoked = self._now
        outcome = await self._call(gateway, delay_s, engine_pb2.GetByIndexRequest(index=INDEX, value=value))
        if isinstance(outcome, RingholdError):
            self._check_failure(outcome, Incomplete, InDoubt)
            return
        query = Query(INDEX, value, value + b"\x00", False, len(KEYS), False)
        matches = tuple(PageMatch((value, key)) for key in outcome.keys)
        self._history.pages.append(Page(query, None, matches, False, (), invoked, self._now, invoked))

    def _versions(self, key: bytes, value: bytes | None, changes: int) -> Iterator[int]:
        """The versions at which the key got this value, among the last `changes` of the cluster."""
        newest = islice(reversed(self._ledger.values.items()), changes)
        return (version for (_, version), change in newest if change == (key, value))

    async def _call(self, gateway: str, delay_s: float, request: Any) -> Any:
        """The response, or the error."""
        self._simulator.history.operation_count += 1
        self._trace.record(self.name, f"{type(request).__name__} {request.SerializeToString()!r}")
        try:
            return await self._send_plain(gateway, delay_s, request)
        except RingholdError as error:
            return error

    async def _send_plain(self, gateway: str, delay_s: float, request: Any) -> Any:
        return await self._network.call_plain(gateway, request, self._settings.timeout_s, delay_s)


class RetryingClient(PlainClient):
    """Makes the same calls through a channel that is set up as the guide says."""

    def __init__(self, simulator: Simulator, ledger: Ledger, *, adds_ids: bool) -> None:
        super().__init__(simulator, ledger)
        self._channel = StockChannel(simulator._client_network, self._gateways, self._rng, adds_ids=adds_ids)

    def _gateways(self) -> list[Machine]:
        """The machines that a lookup of the cluster's name would list."""
        listed = [each for each in self._simulator.machines if each.grpc_address in self.endpoints]
        return listed or self._simulator.machines

    async def _send_plain(self, gateway: str, delay_s: float, request: Any) -> Any:
        return await self._channel.call(request, self._settings.timeout_s, first=gateway)
