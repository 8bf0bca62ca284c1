"""Clients in four languages share the demo's records while nodes are killed, cut off and restarted (P2, P4, P6).

`make languages-test` runs this. Each client opens its channel with the function of the guide, and calls only
api.DistributedStorageEngine. The test chooses the calls and times them, so that all histories have one clock.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from itertools import count, cycle
from pathlib import Path
from random import Random
from threading import Event
from typing import Any

from chaos import porcupine
from external.languages.remote import OK, Answer, RemoteClient, remote_client
from google.protobuf.message import Message
from simulation.checkers.history import Entry, History, Page, PageMatch, Query, Read
from simulation.checkers.queries import check_page, timelines_of
from support.nodes import NodeProcess, wait_until
from support.stock_clients import Situations, StockClient, situations

from ringhold import Client
from ringhold.api.errors import Code
from ringhold.api.proto.api import distributed_storage_engine_pb2 as store_pb2
from scripts import demo

ZONES = list(demo.zones())
CONTENDED = [zone for zone in ZONES if zone["region"] == demo.REGION]
"""Most calls go to these few zones. A write that takes effect twice shows only if another one comes between."""
CONTENDED_CHANCE = 0.9
WORKERS_PER_CLIENT = 3
PAUSE_S = 0.02
CALLS_BETWEEN = 50
"""The calls of each client between two steps of a fault."""


def entries_of(zone: dict[str, Any]) -> list[Entry]:
    return [("region", zone["region"].encode()), *(("country", code.encode()) for code in zone["country_codes"])]


class SharedZones:
    """Makes calls on the demo's records, and records them in one history."""

    def __init__(self, clients: Sequence[RemoteClient]) -> None:
        self.history = History()
        self.calls: dict[str, list[str]] = {client.name: [] for client in clients}
        self.failures: list[str] = []
        self._clients = clients
        self._edits = count()

    def set(self, client: RemoteClient, zone: dict[str, Any]) -> None:
        value = json.dumps(zone | {"edit": next(self._edits)}, ensure_ascii=False).encode()
        self._write(client, store_pb2.SetRequest(key=zone["zone"].encode(), value=value), value, entries_of(zone))

    def delete(self, client: RemoteClient, zone: dict[str, Any]) -> None:
        self._write(client, store_pb2.DeleteRequest(key=zone["zone"].encode()), None, [])

    def get(self, client: RemoteClient, zone: dict[str, Any]) -> None:
        key, invoked = zone["zone"].encode(), time.monotonic()
        answer = self._call(client, store_pb2.GetRequest(key=key), expected=(OK, Code.NOT_FOUND))
        if answer is not None:
            value = answer.response.value if answer.code == OK else None
            self.history.reads.append(Read(key, value, 0, frozenset(), invoked, time.monotonic()))

    def find(self, client: RemoteClient, index: str, value: bytes) -> None:
        invoked = time.monotonic()
        answer = self._call(client, store_pb2.GetByIndexRequest(index=index, value=value))
        if answer is not None:
            query = Query(index, value, value + b"\0", descending=False, limit=len(ZONES), with_records=False)
            matches = tuple(PageMatch((value, key)) for key in answer.response.keys)
            self.history.pages.append(Page(query, None, matches, False, (), invoked, time.monotonic(), invoked))

    def _write(self, client: RemoteClient, request: Message, value: bytes | None, entries: Sequence[Entry]) -> None:
        mutation = self.history.invoke(request.key, value, frozenset(entries), time.monotonic())
        if self._call(client, request) is not None:
            mutation.succeed(None, time.monotonic())  # the simple interface has no versions

    def _call(self, client: RemoteClient, request: Message, expected: Sequence[int] = (OK,)) -> Answer | None:
        """Returns None if the call has failed."""
        answer, method = client.call(request), request.DESCRIPTOR.name.removesuffix("Request")
        self.calls[client.name].append(method)
        if answer.code in expected:
            return answer
        self.failures.append(f"{client.name}: {method} {answer.code} {answer.message}")
        return None

    def for_all_zones(self, call: Callable[[RemoteClient, dict[str, Any]], None]) -> None:
        """The clients take turns."""
        with ThreadPoolExecutor(len(self._clients) * WORKERS_PER_CLIENT) as pool:
            list(pool.map(call, cycle(self._clients), ZONES))

    @contextmanager
    def under_load(self) -> Iterator[None]:
        ended, clients = Event(), [*self._clients] * WORKERS_PER_CLIENT
        with ThreadPoolExecutor(len(clients)) as pool:
            workers = [pool.submit(self._work, each, Random(seed), ended) for seed, each in enumerate(clients)]
            try:
                self.wait_for_calls()
                yield
            finally:
                ended.set()
                for worker in workers:
                    worker.result()

    def _work(self, client: RemoteClient, rng: Random, ended: Event) -> None:
        while not ended.wait(PAUSE_S):
            zone = rng.choice(CONTENDED if rng.random() < CONTENDED_CHANCE else ZONES)
            (call,) = rng.choices([self.set, self.get, self.delete, self.find], weights=[4, 4, 1, 1])
            if call == self.find:
                self.find(client, *rng.choice(entries_of(zone)))
            else:
                call(client, zone)

    def wait_for_calls(self) -> None:
        goals = {name: len(made) + CALLS_BETWEEN for name, made in self.calls.items()}
        wait_until(lambda: all(len(self.calls[name]) >= goals[name] for name in goals), "every client makes calls")


def kill(node: NodeProcess, cluster: Situations, shared: SharedZones) -> None:
    node.kill()
    shared.wait_for_calls()
    node.start()


def cut_off(node: NodeProcess, cluster: Situations, shared: SharedZones) -> None:
    with cluster.links.isolated(node):
        wait_until(lambda: not node.is_ready(), f"{node.name} reports that it is not ready")
        shared.wait_for_calls()


def restart(node: NodeProcess, cluster: Situations, shared: SharedZones) -> None:
    assert node.terminate() == 0
    node.start()


def wrong_matches(history: History) -> list[str]:
    """Without versions, a timeline starts at the first completed write in its list, so the latest must come first."""
    timelines = timelines_of(sorted(history.mutations, key=lambda mutation: -mutation.invoked), [])
    return [f"{page.query}: {wrong}" for page in history.pages for wrong in check_page(page, timelines, frozenset())]


def test_no_call_fails_and_the_histories_are_linearizable(clients: dict[str, StockClient], tmp_path: Path) -> None:
    """Each node meets each fault. GetByIndex returns complete and fresh results throughout."""
    with situations(tmp_path, pause_ms=0) as cluster, ExitStack() as stack:
        endpoints = [node.grpc for node in cluster.nodes]
        cluster.wait_until_healthy(cluster.nodes)
        with Client(endpoints, timeout=60) as admin:
            for name, field in demo.INDEXES.items():
                admin.create_index(name, fields=[field])
        remotes = [stack.enter_context(remote_client(replace(each, endpoints=endpoints))) for each in clients.values()]
        shared = SharedZones(remotes)
        shared.for_all_zones(shared.set)

        faults = [(fault, node) for node in cluster.nodes for fault in (kill, cut_off, restart)]
        with shared.under_load():
            for fault, node in faults:
                fault(node, cluster, shared)
                cluster.wait_until_healthy(cluster.nodes)
                shared.wait_for_calls()
        shared.for_all_zones(shared.get)

    print(f"{sum(map(len, shared.calls.values()))} calls on {len(ZONES)} keys during {len(faults)} faults")
    for name, made in shared.calls.items():
        print(f"{name}: {dict(Counter(made))}")
    wrong = {"keys": porcupine.violations(shared.history), "matches": wrong_matches(shared.history)}
    assert {"failures": shared.failures, **wrong} == {"failures": [], "keys": [], "matches": []}
