"""Clients that put load on a real cluster, each in its own thread, and the history of their operations.

The history has the simulator's format, so that its checkers can be used.
"""

import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from simulation.checkers.history import History, Mutation, Page, PageMatch, Query, Read

from ringhold import Client, Delete, Get, InDoubt, KeyNotFound, Operation, Record, RingholdError, Set, Tls
from ringhold.api.client import OperationResult

from .nodes import wait_until

Result = TypeVar("Result")

KEYS = tuple(b"key-%d" % number for number in range(48))
"""Enough keys to reach most partitions, and few enough for concurrent access."""

INDEX = "colour"
COLOURS = (b"blue", b"green", b"red")
CLIENTS = 6
PAUSE_S = 0.015
DEADLINE_S = 10.0
PAGE_SIZE = 20
INDEX_MATCHES_MAX = len(KEYS) * len(COLOURS)
"""A query may return a key once for each index value that it had during the query."""


@dataclass(frozen=True, slots=True)
class Failure:
    """An operation on a key, a batch or a query that failed."""

    at: float
    worker: str
    subject: bytes
    error: RingholdError

    def __str__(self) -> str:
        return (
            f"{self.worker} at {self.at:.4f}, {self.subject!r}: {self.error.reason} {self.error} {self.error.details}"
        )


class LoadClient:
    """A client that runs one operation after the other in its own thread."""

    def __init__(
        self, name: str, endpoints: Sequence[str], history: History, seed: int, tls: Tls | bool, pause_s: float
    ) -> None:
        self.finished = 0
        self.failures: list[Failure] = []
        self._name = name
        self._thread = threading.Thread(target=self._run, name=name)
        self._endpoints = endpoints
        self._tls = tls
        self._pause_s = pause_s
        self._history = history
        self._rng = random.Random(seed)
        self._stopped = threading.Event()
        self._kinds = {self._set: 40, self._get: 40, self._delete: 8, self._batch: 8, self._query: 4}

    def start(self) -> None:
        self._thread.start()

    @property
    def has_failed(self) -> bool:
        return not self._thread.is_alive() and not self._stopped.is_set()

    def stop(self) -> None:
        self._stopped.set()

    def join(self) -> None:
        self._thread.join()

    def _run(self) -> None:
        with Client(self._endpoints, tls=self._tls, timeout=DEADLINE_S) as client:
            while not self._stopped.wait(self._rng.expovariate(1 / self._pause_s)):
                (kind,) = self._rng.choices(list(self._kinds), weights=list(self._kinds.values()))
                kind(client)
                self.finished += 1

    def _set(self, client: Client) -> None:
        mutation = self._new_set()
        indexes = indexes_of(mutation)
        outcome = self._outcome(mutation.key, partial(client.set, mutation.key, mutation.value or b"", indexes))
        self._record_mutation(mutation, outcome)

    def _delete(self, client: Client) -> None:
        mutation = self._history.invoke(self._rng.choice(KEYS), None, frozenset(), time.monotonic())
        self._record_mutation(mutation, self._outcome(mutation.key, partial(client.delete, mutation.key)))

    def _get(self, client: Client) -> None:
        key, invoked = self._rng.choice(KEYS), time.monotonic()
        self._record_read(key, self._outcome(key, partial(client.get, key)), invoked)

    def _batch(self, client: Client) -> None:
        """Sets, a Delete and a Get."""
        invoked = time.monotonic()
        mutations = [self._new_set() for _ in range(3)]
        mutations.append(self._history.invoke(self._rng.choice(KEYS), None, frozenset(), invoked))
        read = self._rng.choice(KEYS)
        operations: list[Operation] = [*map(operation_of, mutations), Get(read)]
        outcomes = self._outcome(b"batch", partial(client.batch, operations, raise_on_error=False))
        if isinstance(outcomes, RingholdError):
            outcomes = [outcomes] * len(operations)
        else:
            self._record_failures([*(mutation.key for mutation in mutations), read], outcomes)
        for mutation, outcome in zip(mutations, outcomes, strict=False):
            self._record_mutation(mutation, outcome)
        self._record_read(read, outcomes[-1], invoked)

    def _query(self, client: Client) -> None:
        """Read the whole index in pages. For the checker it is a single page, because P4 holds across pages too."""
        query = Query(INDEX, None, None, self._rng.random() < 0.5, INDEX_MATCHES_MAX, with_records=True)
        invoked = time.monotonic()
        found = self._outcome(b"walk", lambda: self._matches(client, query))
        if not isinstance(found, RingholdError):
            self._history.pages.append(Page(query, None, found, False, (), invoked, time.monotonic(), invoked))

    def _matches(self, client: Client, query: Query) -> tuple[PageMatch, ...]:
        matches = client.find(query.index, descending=query.descending, page_size=PAGE_SIZE, missing_ok=True)
        return tuple(
            PageMatch((match.index_value, match.key), match.record.value, match.record.version)
            for match in matches
            if match.record is not None
        )

    def _outcome(self, subject: bytes, call: Callable[[], Result]) -> "Result | RingholdError":
        try:
            return call()
        except KeyNotFound as error:
            return error
        except RingholdError as error:
            self.failures.append(self._failure(subject, error))
            return error

    def _record_failures(self, keys: Sequence[bytes], outcomes: Sequence[OperationResult]) -> None:
        for key, outcome in zip(keys, outcomes, strict=True):
            if isinstance(outcome, RingholdError) and not isinstance(outcome, KeyNotFound):
                self.failures.append(self._failure(key, outcome))

    def _failure(self, subject: bytes, error: RingholdError) -> Failure:
        return Failure(time.monotonic(), self._name, subject, error)

    def _new_set(self) -> Mutation:
        entries = frozenset((INDEX, colour) for colour in self._rng.sample(COLOURS, self._rng.randint(0, 2)))
        return self._history.invoke(self._rng.choice(KEYS), self._history.new_value(0), entries, time.monotonic())

    def _record_mutation(self, mutation: Mutation, outcome: object) -> None:
        if isinstance(outcome, int):
            mutation.succeed(outcome, time.monotonic())
        elif not isinstance(outcome, InDoubt):
            mutation.fail(time.monotonic())

    def _record_read(self, key: bytes, outcome: object, invoked: float) -> None:
        if isinstance(outcome, Record):
            entries = frozenset((name, value) for name, values in outcome.indexes.items() for value in values)
            read = Read(key, outcome.value, outcome.version, entries, invoked, time.monotonic())
            self._history.reads.append(read)
        elif isinstance(outcome, KeyNotFound):
            self._history.reads.append(Read(key, None, 0, frozenset(), invoked, time.monotonic()))


def indexes_of(mutation: Mutation) -> dict[str, list[bytes]]:
    return {INDEX: sorted(value for _, value in mutation.entries)} if mutation.entries else {}


def operation_of(mutation: Mutation) -> Set | Delete:
    if mutation.value is None:
        return Delete(mutation.key)
    return Set(mutation.key, mutation.value, indexes_of(mutation))


class Load:
    """All clients. Each knows two endpoints, and all pairs of neighbours are used."""

    def __init__(self, endpoints: Sequence[str], history: History, seed: int, tls: Tls | bool, pause_s: float) -> None:
        circle = [*endpoints, *endpoints]
        self.history = history
        self.clients = [
            LoadClient(f"worker-{number}", circle[number % len(endpoints) :][:2], history, seed + number, tls, pause_s)
            for number in range(CLIENTS)
        ]

    @property
    def failures(self) -> list[Failure]:
        return [failure for worker in self.clients for failure in worker.failures]

    def wait_for(self, operations: int, timeout_s: float) -> None:
        """Return when every client has completed this many more operations."""
        goals = [(worker, worker.finished + operations) for worker in self.clients]

        def reached() -> bool:
            return all(worker.finished >= goal for worker, goal in goals)

        wait_until(reached, f"{operations} more operations of each client", timeout_s)

    def stop(self) -> None:
        """Stop all clients. A mutation of unknown outcome was applied by now or never will be."""
        for worker in self.clients:
            worker.stop()
        for worker in self.clients:
            worker.join()


@contextmanager
def running_load(
    endpoints: Sequence[str], history: History, seed: int, tls: Tls | bool = False, pause_s: float = PAUSE_S
) -> Iterator[Load]:
    """Run the load during the block. `pause_s` is the mean time between two operations of a client."""
    load = Load(endpoints, history, seed, tls, pause_s)
    for worker in load.clients:
        worker.start()
    try:
        yield load
        assert not any(worker.has_failed for worker in load.clients), "a client has raised an exception; see stderr"
    finally:
        load.stop()
