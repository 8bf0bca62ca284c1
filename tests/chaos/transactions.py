"""Clients that run transactions over the partitions of a real cluster, and record them for porcupine.py (P16).

All work on the same few keys, and move on to new ones together. Each set of keys has a history of its own, because
Porcupine needs memory by the square of its length, and time exponential in its unknown outcomes.
"""

import random
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from math import inf
from typing import Any

from support.load import DEADLINE_S, Failure
from support.nodes import wait_until

from ringhold import (
    Client,
    Compare,
    CompareNumber,
    Delete,
    Get,
    Increment,
    InDoubt,
    Operation,
    Record,
    RequestOutcome,
    RingholdError,
    Set,
    Tls,
    TransactionScope,
)

CLIENTS = 4
KEYS = 6
HASH_TAGS = 4
"""Fewer than keys, so that some parts have two keys, and some transactions only one partition."""

STEPS_PER_HISTORY = 200
PAUSE_S = 0.03
NUMBER_MAX = 1_000_000

IMPATIENT_CHANCE, IMPATIENT_S = 0.03, (0.002, 0.03)
"""Some calls have a timeout that ends in the middle of the protocol. Faults alone leave few outcomes unknown."""

RESOLVE_CHANCE = 0.5


@dataclass
class Transaction:
    """A call that has run or may have run. A single Get or mutation is a transaction with one operation.

    `results` has the number of each Get and Increment. It has None for other operations, and for a missing record.
    While the outcome is unknown, the last three fields keep their defaults. A Resolve supplies no `results`.
    """

    then: Sequence[Operation]
    when: Sequence[Compare | CompareNumber] = ()
    otherwise: Sequence[Operation] = ()
    invoked: float = field(default_factory=time.monotonic)
    returned: float = inf
    succeeded: bool | None = None
    results: Sequence[int | None] | None = None

    def complete(self, succeeded: bool, results: Sequence[Any]) -> None:
        """Takes the results as the client returns them."""
        self.succeeded, self.returned = succeeded, time.monotonic()
        self.results = [
            number_in(result) if isinstance(operation, Get) else result if isinstance(operation, Increment) else None
            for operation, result in zip(self.then if succeeded else self.otherwise, results, strict=True)
        ]


def number_in(record: Record | None) -> int | None:
    return None if record is None else int(record.value)


def keys_of(history: str) -> list[str]:
    return [f"{{{history}/{number % HASH_TAGS}}}/{number}" for number in range(KEYS)]


def unchanged(key: str, number: int | None) -> Compare:
    return Compare(key, exists=False) if number is None else Compare(key, value=str(number))


class Transactions:
    """What all clients share. `histories` lack the calls that had no effect, and `failures` the impatient ones."""

    def __init__(self) -> None:
        self.stopped = threading.Event()
        self.histories: dict[str, list[Transaction]] = defaultdict(list)
        self.failures: list[Failure] = []
        self.clients: dict[TransactionClient, Future[None]] = {}
        self._steps = count()

    def next_history(self) -> str:
        return f"numbers-{next(self._steps) // STEPS_PER_HISTORY}"

    def successes(self) -> list[tuple[float, float]]:
        """Begin and end of all calls that have got their results."""
        histories = list(self.histories.values())
        return [(each.invoked, each.returned) for history in histories for each in history if each.results is not None]

    def wait_for(self, steps: int, timeout_s: float) -> None:
        """Return when every client has completed this many more steps, or has ended with an exception."""
        goals = [(client, running, client.steps + steps) for client, running in self.clients.items()]
        wait_until(
            lambda: all(client.steps >= goal or running.done() for client, running, goal in goals),
            f"{steps} more steps of each client of transactions",
            timeout_s,
        )

    def read_all(self, endpoints: Sequence[str], tls: Tls | bool = False) -> None:
        """End each history with a read of all its keys, which shows lost writes and locks that were left behind."""
        with Client(endpoints, tls=tls, timeout=6 * DEADLINE_S) as client:
            for name, history in self.histories.items():
                history.append(reading := Transaction([*map(Get, keys_of(name))]))
                reading.complete(True, client.get_many(keys_of(name), atomic=True))


class TransactionClient:
    """Runs one step after the other. A step is one call, or a read and a transaction that depends on it."""

    def __init__(self, name: str, client: Client, shared: Transactions, seed: int) -> None:
        self.steps = 0
        self._name = name
        self._client = client
        self._shared = shared
        self._rng = random.Random(f"{name} {seed}")
        self._history = ""

    def run(self) -> None:
        rng = self._rng
        kinds = {
            self._transfer: 20,
            self._mix: 15,
            self._write_if_unchanged: 12,
            self._run_function: 8,
            self._read_together: 15,
            self._get_each: 15,
            self._mutate_alone: 15,
        }
        while not self._shared.stopped.wait(rng.expovariate(1 / PAUSE_S)):
            self._history = self._shared.next_history()
            (kind,) = rng.choices(list(kinds), weights=list(kinds.values()))
            kind(rng.sample(keys_of(self._history), rng.choice([2, 2, 3, KEYS])))
            self.steps += 1

    def _transfer(self, keys: Sequence[str]) -> None:
        source, target, amount = *keys[:2], self._rng.randrange(NUMBER_MAX // 2)
        then = [Increment(source, -amount), Increment(target, amount)]
        self._commit(Transaction(then, [CompareNumber(source, ">=", amount)], [Get(source), self._new_set(target)]))

    def _mix(self, keys: Sequence[str]) -> None:
        """Without comparisons. A key may occur twice, and its second operation then observes the first."""
        kinds = (Get, Get, self._new_set, self._new_set, self._new_increment, Delete)
        self._commit(Transaction([self._rng.choice(kinds)(key) for key in (*keys, self._rng.choice(keys))]))

    def _write_if_unchanged(self, keys: Sequence[str]) -> None:
        """It writes only one of the keys that it has read, which invites write skew."""
        if (numbers := self._read_together(keys)) is not None:
            when = [*map(unchanged, keys, numbers)]
            self._commit(Transaction([self._new_set(self._rng.choice(keys))], when, [*map(Get, keys)]))

    def _run_function(self, keys: Sequence[str]) -> None:
        """The same by `Client.transaction`, of which only the last run counts."""
        transaction = Transaction([self._new_set(key) for key in keys[1:3]])

        def function(scope: TransactionScope[bytes]) -> None:
            transaction.when = [unchanged(key, number_in(scope.get(key, default=None))) for key in keys[:2]]
            for each in transaction.then:
                scope.set(each.key, each.value)

        def call(timeout_s: float) -> None:
            self._client.transaction(function, timeout=timeout_s)
            transaction.complete(True, [None] * len(transaction.then))

        # It compares versions, so the model could not explain a Resolve that reports a failed comparison.
        self._record(transaction, call, resolve_chance=0)

    def _read_together(self, keys: Sequence[str]) -> Sequence[int | None] | None:
        reading = Transaction([*map(Get, keys)])
        self._record(reading, lambda s: reading.complete(True, self._client.get_many(keys, atomic=True, timeout=s)))
        return reading.results

    def _get_each(self, keys: Sequence[str]) -> None:
        """If one shows the write of a transaction, all later ones must."""
        for key in keys:
            self._alone(Get(key), lambda s, key=key: self._client.get(key, default=None, timeout=s))

    def _mutate_alone(self, keys: Sequence[str]) -> None:
        client, put, add = self._client, self._new_set(keys[0]), self._new_increment(keys[0])
        if self._rng.random() < 0.5:
            self._alone(put, lambda s: client.set(put.key, put.value, timeout=s))
        else:
            self._alone(add, lambda s: client.increment(add.key, add.by, timeout=s))

    def _new_set(self, key: str) -> Set:
        return Set(key, str(self._rng.randrange(NUMBER_MAX)))

    def _new_increment(self, key: str) -> Increment:
        return Increment(key, self._rng.randrange(1, NUMBER_MAX))

    def _alone(self, operation: Operation, call: Callable[[float], object]) -> None:
        transaction = Transaction([operation])
        self._record(transaction, lambda timeout_s: transaction.complete(True, [call(timeout_s)]))

    def _commit(self, transaction: Transaction) -> None:
        def call(timeout_s: float) -> None:
            request = self._client.transact().when(*transaction.when).then(*transaction.then)
            done = request.otherwise(*transaction.otherwise).commit(timeout=timeout_s)
            transaction.complete(done.succeeded, done.results)

        self._record(transaction, call)

    def _record(
        self, transaction: Transaction, call: Callable[[float], None], resolve_chance: float = RESOLVE_CHANCE
    ) -> None:
        """`call` takes a timeout, and completes the transaction. Any error but InDoubt promises no effect."""
        is_impatient = self._rng.random() < IMPATIENT_CHANCE
        try:
            call(self._rng.uniform(*IMPATIENT_S) if is_impatient else DEADLINE_S)
        except RingholdError as error:
            if not is_impatient:
                self._fail(error)
            if not isinstance(error, InDoubt):
                return
            if self._rng.random() < resolve_chance and self._resolve(transaction, error) is RequestOutcome.ABORTED:
                return
        self._shared.histories[self._history].append(transaction)

    def _resolve(self, transaction: Transaction, doubt: InDoubt) -> RequestOutcome:
        try:
            resolution = self._client.resolve(doubt)
        except RingholdError as error:
            self._fail(error)
            return RequestOutcome.UNKNOWN
        if resolution.outcome is RequestOutcome.APPLIED:
            transaction.succeeded, transaction.returned = resolution.succeeded is not False, time.monotonic()
        return resolution.outcome

    def _fail(self, error: RingholdError) -> None:
        self._shared.failures.append(Failure(time.monotonic(), self._name, self._history.encode(), error))


@contextmanager
def running_transactions(
    endpoints: Sequence[str], clients: int, seed: int, tls: Tls | bool = False
) -> Iterator[Transactions]:
    """Run clients with two endpoints each during the block. At its end, raises the exception that has ended one."""
    shared, circle = Transactions(), [*endpoints, *endpoints]
    with ExitStack() as stack:
        connections = [
            stack.enter_context(Client(circle[number % len(endpoints) :][:2], tls=tls, timeout=DEADLINE_S))
            for number in range(clients)
        ]
        threads = stack.enter_context(ThreadPoolExecutor(max(1, clients)))
        stack.callback(shared.stopped.set)
        for number, connection in enumerate(connections):
            client = TransactionClient(f"transactor-{number}", connection, shared, seed)
            shared.clients[client] = threads.submit(client.run)
        yield shared
    for running in shared.clients.values():
        running.result()
