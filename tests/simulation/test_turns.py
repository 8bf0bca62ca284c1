"""Calls of `AsyncClient.transaction` from separate clients finish, however many want the same keys.

The real client runs on the simulator's network. A transfer takes about 20 ms, as it does with real processes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Any

import pytest
from simulation.world.fault_free import FaultFreeCluster, run_without_faults
from simulation.world.rpc import ClientNetwork, SimulatedProber
from support.rivals import as_rival
from support.virtual_time import end_tasks, eventually, pass_time

from ringhold import AsyncClient, RingholdError
from ringhold.api.client._core.calls import AttemptFailed, Call, Event, ResponseReceived, SendRequest
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1.kv_pb2 import TransactRequest
from ringhold.api.proto.ringhold.v1.turns_pb2 import EndTurnRequest, TakeTurnRequest
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.requests.transactions.turns import LEASE_S

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")

now = LoopClock().now


@pytest.fixture(autouse=True)
def virtual_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("transactions", "turns"):
        monkeypatch.setattr(f"ringhold.api.client._async.{module}.now_s", now)
    rng = Random(1)
    monkeypatch.setattr("ringhold.api.client._core.conflicts.random.SystemRandom", lambda: rng)


class SimulatedConnections:
    """Takes the place of `AsyncConnections`. `refusal` is the response to requests for turns, if it is set."""

    def __init__(self, network: ClientNetwork) -> None:
        self.refusal: RingholdError | None = None
        self.turn_requests = 0
        self.closes_after_commit = False
        self._is_closed = False
        self._network = network

    def check_usable(self) -> None:
        pass

    def start(self, call: Call[Any]) -> Any:
        return call.start(now())

    def handle(self, call: Call[Any], event: Event) -> Any:
        return call.handle(event, now())

    async def run_all(self, calls: Sequence[Call[Any]], run: Callable[[Call[Any]], Awaitable[Any]]) -> list[Any]:
        return await asyncio.gather(*map(run, calls))

    async def send(self, send: SendRequest) -> Event:
        if self._is_closed:
            raise ValueError("the client is closed")
        self._is_closed = self.closes_after_commit and isinstance(send.request, TransactRequest)
        if isinstance(send.request, TakeTurnRequest | EndTurnRequest):
            self.turn_requests += 1
            if self.refusal is not None:
                return AttemptFailed(self.refusal)
        try:
            return ResponseReceived(await self._network.call(send.address, send.request, send.timeout_s))
        except RingholdError as error:
            return AttemptFailed(error)


class Bank:
    """Accounts with the balance 0, and the clients that move amounts between them."""

    def __init__(self, cluster: FaultFreeCluster, accounts: int) -> None:
        self.keys = [f"account/{number}" for number in range(accounts)]
        self.balances = dict.fromkeys(self.keys, 0)
        self.latencies_s: list[float] = []
        self.runs = 0
        self._cluster = cluster
        self._rng = Random(2)

    def client(self) -> Any:
        simulator = self._cluster.simulator
        endpoints = simulator.clients[0].endpoints
        client: Any = AsyncClient(endpoints)
        network, rng = ClientNetwork(simulator._client_network), Random(self._rng.random())
        prober = SimulatedProber(network, now)
        client._sender.core = ClientCore(endpoints=endpoints, timeout=10, config=None, rng=rng, prober=prober)
        client._sender.connections = SimulatedConnections(network)
        return client

    async def open(self) -> None:
        await pass_time(3)  # the leaderships reach their nodes
        client = self.client()
        for key in self.keys:
            await client.set(key, "0")

    async def transfer(self, client: AsyncClient, think_s: float = 0.0) -> None:
        source, target = self._rng.sample(self.keys, 2)

        async def move(transaction: Any) -> None:
            self.runs += 1
            had, has = (int(record.value) for record in await transaction.get_many([source, target]))
            await pass_time(think_s)
            transaction.set(source, str(had - 1))
            transaction.set(target, str(has + 1))

        began_at = now()
        await client.transaction(move)
        self.latencies_s.append(now() - began_at)
        self.balances[source] -= 1
        self.balances[target] += 1

    async def transfer_until(self, client: AsyncClient, is_over: Callable[[], bool]) -> None:
        while not is_over():
            await self.transfer(client)

    async def check(self) -> None:
        records = await self.client().get_many(self.keys)
        assert [int(record.value) for record in records] == list(self.balances.values())

    def queued_keys(self) -> int:
        nodes = [machine.node for machine in self._cluster.machines if machine.node is not None]
        return sum(len(node.gateway.turns.queues) for node in nodes)


def with_bank(accounts: int, scenario: Callable[[Bank, FaultFreeCluster], Awaitable[None]]) -> None:
    async def run(cluster: FaultFreeCluster) -> None:
        await (bank := Bank(cluster, accounts)).open()
        await scenario(bank, cluster)
        await bank.check()

    run_without_faults(run)


@pytest.mark.ci_variants("12-2")
@pytest.mark.parametrize(("clients", "accounts"), [(64, 10), (12, 2)])
def test_rivals_are_served_in_order(clients: int, accounts: int) -> None:
    """No call takes much longer than the average one, and few runs are in vain."""

    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        calls = 2 * clients
        await asyncio.gather(
            *(bank.transfer_until(bank.client(), lambda: len(bank.latencies_s) >= calls) for _ in range(clients))
        )
        assert max(bank.latencies_s) < 2.5 * sum(bank.latencies_s) / len(bank.latencies_s)
        assert bank.runs < 2.5 * len(bank.latencies_s)
        assert bank.queued_keys() == 0

    with_bank(accounts, scenario)


def test_a_slow_function_gets_its_turn_from_a_fast_one_that_never_loses() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        slow = asyncio.ensure_future(bank.transfer(bank.client(), think_s=0.3))
        await bank.transfer_until(bank.client(), slow.done)
        await slow
        assert max(bank.latencies_s) < 1.5

    with_bank(2, scenario)


def test_a_transaction_without_rivals_asks_for_no_turn() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        await bank.transfer(client := bank.client())
        assert (bank.runs, client._sender.connections.turn_requests) == (1, 0)

    with_bank(2, scenario)


async def holder_of_the_turn(bank: Bank, client: Any) -> asyncio.Future[None]:
    """A transaction that has lost once, and does not return from its second run."""
    runs = 0

    async def function(transaction: Any) -> None:
        nonlocal runs
        runs += 1
        for record in await transaction.get_many(bank.keys):
            transaction.set(record.key, record.value)
        with as_rival():
            await (bank.transfer(bank.client()) if runs == 1 else asyncio.Event().wait())

    holder = asyncio.ensure_future(client.transaction(function))
    await eventually(lambda: runs == 2)
    assert bank.queued_keys() == 2
    return holder


def test_a_cancelled_transaction_ends_its_turn_at_once() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        await end_tasks([await holder_of_the_turn(bank, bank.client())])
        assert bank.queued_keys() == 0

    with_bank(2, scenario)


def test_a_client_that_hangs_holds_up_its_rivals_for_one_lease() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        holder = await holder_of_the_turn(bank, bank.client())
        await bank.transfer(bank.client())
        assert LEASE_S - 0.2 < bank.latencies_s[-1] < LEASE_S + 0.2
        await end_tasks([holder])

    with_bank(2, scenario)


def test_a_commit_is_reported_although_its_turn_cannot_be_ended() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        holder = await holder_of_the_turn(bank, bank.client())
        client = bank.client()
        client._sender.connections.closes_after_commit = True
        await bank.transfer(client)
        assert bank.queued_keys() == 2
        await end_tasks([holder])

    with_bank(2, scenario)


def test_a_transaction_that_loses_to_plain_writes_lets_others_pass() -> None:
    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        loser, writer = bank.client(), bank.client()

        async def always_lose(transaction: Any) -> None:
            for record in await transaction.get_many(bank.keys):
                transaction.set(record.key, record.value)
            await transaction.exists("busy")
            with as_rival():
                await writer.set("busy", "")

        losing = asyncio.ensure_future(loser.transaction(always_lose))
        await eventually(bank.queued_keys)
        await bank.transfer(bank.client())
        assert bank.latencies_s[-1] < 0.5
        await end_tasks([losing])

    with_bank(2, scenario)


@pytest.mark.exhaustive
def test_the_loss_of_a_node_with_its_queues_fails_no_call() -> None:
    async def scenario(bank: Bank, cluster: FaultFreeCluster) -> None:
        rivals = [bank.transfer_until(bank.client(), lambda: len(bank.latencies_s) >= 60) for _ in range(8)]
        running = asyncio.gather(*rivals)
        await eventually(lambda: len(bank.latencies_s) >= 20)
        keeper = max(NODES, key=lambda name: len(cluster.node(name).gateway.turns.queues))
        cluster.machine(keeper).crash(0.0, silently=True)
        await running

    with_bank(4, scenario)


@pytest.mark.exhaustive
def test_nodes_without_turns_are_asked_once() -> None:
    """Then the transactions compete, with pauses."""

    async def scenario(bank: Bank, _: FaultFreeCluster) -> None:
        clients = [bank.client() for _ in range(4)]
        for client in clients:
            client._sender.connections.refusal = error_for(Reason.UNIMPLEMENTED, "the endpoint does not know this call")
        await asyncio.gather(*(bank.transfer_until(each, lambda: len(bank.latencies_s) >= 20) for each in clients))
        assert 0 < max(client._sender.connections.turn_requests for client in clients) <= len(NODES)

    with_bank(2, scenario)
