"""Checks that transactions on lists are strictly serializable (P16), as Elle does (Kingsbury and Alvaro, 2020).

Each element is appended once, so a read shows the order of all writes before it. That gives the dependencies between
transactions, which must have no cycle. The anomalies have the names of Adya (1999).
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from math import inf
from typing import NamedTuple, TypeAlias

from .history import Completion

CYCLES = {
    "write cycle (G0)": ("ww",),
    "circular information flow (G1c)": ("ww", "wr"),
    "anti-dependency cycle (G2)": ("ww", "wr", "rw"),
    "cycle with real time": ("ww", "wr", "rw", "rt"),
}
"""The kinds of edges of each anomaly. The first one that has a cycle is reported."""


class Append(NamedTuple):
    key: bytes
    element: str


class ListRead(NamedTuple):
    key: bytes
    elements: tuple[str, ...]


@dataclass(eq=False)
class Transaction:
    """One whose outcome is unknown counts as committed if another has read one of its elements."""

    name: str
    steps: Sequence[Append | ListRead]
    invoked: float
    returned: float = inf
    completion: Completion = Completion.INFO

    def appended(self, key: bytes) -> list[str]:
        return [step.element for step in self.steps if isinstance(step, Append) and step.key == key]


Vertex: TypeAlias = Transaction | int
"""A number is the moment at which that many transactions had returned. So real time needs only 3 edges for each."""

Edge: TypeAlias = tuple[Vertex, str, Vertex]


def anomalies(transactions: Sequence[Transaction]) -> list[str]:
    """Empty if one serial order explains all reads, and has each transaction before those that began after its end."""
    writers = {step: each for each in transactions for step in each.steps if isinstance(step, Append)}
    acknowledged = [each for each in transactions if each.completion is Completion.OK]
    orders: dict[bytes, tuple[str, ...]] = defaultdict(tuple)
    for step in (step for each in acknowledged for step in each.steps if isinstance(step, ListRead)):
        orders[step.key] = max(orders[step.key], step.elements, key=len)
    observed = {Append(key, element) for key, order in orders.items() for element in order}
    committed = [
        each
        for each in transactions
        if each.completion is Completion.OK or (each.completion is Completion.INFO and observed & {*each.steps})
    ]
    wrong = [*_wrong_orders(orders, writers), *(what for each in committed for what in _wrong(each, orders, writers))]
    return wrong or _cycles([*_dependencies(committed, orders, writers), *_real_time(committed)])


def _wrong_orders(orders: dict[bytes, tuple[str, ...]], writers: dict[Append, Transaction]) -> Iterator[str]:
    for key, order in orders.items():
        if len(set(order)) < len(order):
            yield f"duplicate element: {key!r} was read as {order}"
        for element in order:
            if (writer := writers.get(Append(key, element))) is None:
                yield f"garbage read: nobody has appended {element} to {key!r}"
            elif writer.completion is Completion.FAIL:
                yield f"aborted read (G1a): {element} in {key!r} is from {writer}"
            elif (seen := [each for each in dict.fromkeys(order) if each in writer.appended(key)]) != (
                writer.appended(key)[: len(seen)]
            ):
                yield f"reordered appends: {key!r} was read as {order} after {writer}"


def _wrong(
    reader: Transaction, orders: dict[bytes, tuple[str, ...]], writers: dict[Append, Transaction]
) -> Iterator[str]:
    """The anomalies that the reads of one transaction show without a cycle."""
    own: dict[bytes, tuple[str, ...]] = defaultdict(tuple)
    views = _views(reader)
    for step in reader.steps:
        if isinstance(step, Append):
            own[step.key] += (step.element,)
        elif step.elements != views[step.key] + own[step.key]:
            yield f"internal inconsistency: {reader} contradicts itself"
        elif step.elements != orders[step.key][: len(step.elements)]:
            yield f"incompatible orders: {step.key!r} was read as {step.elements} and as {orders[step.key]}"
    for key, view in views.items():
        writer = writers.get(Append(key, view[-1])) if view else None
        if writer is reader:
            yield f"internal inconsistency: {reader} reads what it appends later"
        elif writer is not None and writer.appended(key)[-1] != view[-1]:
            yield f"intermediate read (G1b): {reader} has seen a part of {writer}"


def _views(reader: Transaction) -> dict[bytes, tuple[str, ...]]:
    """The lists as they were before a transaction, according to its first read of each."""
    views: dict[bytes, tuple[str, ...]] = {}
    own: dict[bytes, int] = defaultdict(int)
    for step in reader.steps:
        if isinstance(step, Append):
            own[step.key] += 1
        else:
            views.setdefault(step.key, step.elements[: max(0, len(step.elements) - own[step.key])])
    return views


def _dependencies(
    committed: Sequence[Transaction], orders: dict[bytes, tuple[str, ...]], writers: dict[Append, Transaction]
) -> Iterator[Edge]:
    """Elements that nobody has read come after all others of their list, in an unknown order."""
    unread: dict[bytes, list[Transaction]] = defaultdict(list)
    for each in committed:
        for step in each.steps:
            if isinstance(step, Append) and step.element not in orders[step.key]:
                unread[step.key].append(each)

    def next_writers(key: bytes, length: int) -> list[Transaction]:
        return [writers[Append(key, orders[key][length])]] if length < len(orders[key]) else unread[key]

    for key, order in orders.items():
        for length, element in enumerate(order, 1):
            yield from ((writers[Append(key, element)], "ww", later) for later in next_writers(key, length))
    for reader in committed:
        for key, view in _views(reader).items():
            if view:
                yield writers[Append(key, view[-1])], "wr", reader
            yield from ((reader, "rw", later) for later in next_writers(key, len(view)))


def _real_time(committed: Sequence[Transaction]) -> Iterator[Edge]:
    """A request takes time to arrive, so it follows those that return at the moment of its start."""
    by_end = sorted(committed, key=lambda each: each.returned)
    ends = [each.returned for each in by_end]
    for count, each in enumerate(by_end, 1):
        yield from ((each, "rt", count), (count - 1, "rt", count), (bisect_right(ends, each.invoked), "rt", each))


def _cycles(edges: Sequence[Edge]) -> list[str]:
    for anomaly, kinds in CYCLES.items():
        labels = {(source, target): kind for source, kind, target in edges if kind in kinds and source is not target}
        graph: TopologicalSorter[Vertex] = TopologicalSorter()
        for source, target in labels:
            graph.add(target, source)
        try:
            graph.prepare()
        except CycleError as error:
            links = [(source, labels[source, target]) for source, target in pairwise(error.args[1])]
            shown = (f"\n  {source} -{kind}->" for source, kind in links if isinstance(source, Transaction))
            return [f"{anomaly}:{''.join(shown)}"]
    return []
