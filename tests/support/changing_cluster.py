"""A cluster of real nodes whose members change under load, and what must hold in the meantime (P1, P2, P4, P6)."""

import shutil
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from fractions import Fraction
from math import ceil, floor
from pathlib import Path
from typing import Self

from simulation.checkers.history import History

from ringhold import Client, RingholdError, Set
from ringhold.ring.balance import LOAD_SLACK

from .history_checks import check_final_state, key_history, log_tails
from .load import DEADLINE_S, PAUSE_S, Load, running_load
from .nodes import NodeProcess, node_processes, run_ringhold, running_nodes, wait_until
from .ports import free_ports
from .releases import Release

SETTLE_TIMEOUT_S = 150.0
OPERATIONS_BETWEEN = 20
PROGRESS_TIMEOUT_S = 120.0
FAILURES_SHOWN_MAX = 10

CONSTANT_INDEX = "still"
CONSTANT_RECORDS = 150
CONSTANT_VALUE = b"." * 2_000
CONSTANT_PAGE_SIZE = 10
BETWEEN_PAGES_S = 0.02
"""The time that a client spends on each page, so that reading the index takes as long as some moves."""


class IndexReader:
    """Reads an index that never changes again and again: every entry must be in the result exactly once (P4)."""

    def __init__(self, endpoints: Sequence[str], pause_s: float = BETWEEN_PAGES_S) -> None:
        self.complete_reads = 0
        self.errors: list[str] = []
        self._endpoints = endpoints
        self._pause_s = pause_s
        self._expected = [(b"%d" % (number % 7), b"still-%03d" % number) for number in range(CONSTANT_RECORDS)]
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="walker")

    def __enter__(self) -> Self:
        """Write the records and start reading."""
        with Client(self._endpoints, timeout=DEADLINE_S) as client:
            for outcome in client.batch(
                [Set(key, CONSTANT_VALUE, {CONSTANT_INDEX: value}) for value, key in self._expected],
                raise_on_error=False,
            ):
                assert isinstance(outcome, int), outcome
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        with Client(self._endpoints, timeout=DEADLINE_S) as client:
            while not self._stopped.is_set():
                try:
                    self._check(self._read_index(client))
                except RingholdError as error:
                    self.errors.append(f"reading the index failed at {time.monotonic():.4f}: {error.reason} {error}")
                self.complete_reads += 1

    def _read_index(self, client: Client) -> list[tuple[bytes, bytes]]:
        found: list[tuple[bytes, bytes]] = []
        for match in client.find(CONSTANT_INDEX, page_size=CONSTANT_PAGE_SIZE, with_records=False, missing_ok=True):
            found.append((match.index_value, match.key))
            if len(found) % CONSTANT_PAGE_SIZE == 0:
                self._stopped.wait(self._pause_s)
        return found

    def _check(self, found: Sequence[tuple[bytes, bytes]]) -> None:
        if found != sorted(self._expected):
            lacks, has = Counter(self._expected) - Counter(found), Counter(found) - Counter(self._expected)
            self.errors.append(f"of {len(found)} entries, missing: {sorted(lacks)}, unexpected: {sorted(has)}")


class ChangingCluster:
    """Nodes under load, and changes of their members. `nodes` are the current members."""

    def __init__(self, nodes: Sequence[NodeProcess], load: Load, walker: IndexReader, watcher: Client) -> None:
        self.nodes = list(nodes)
        self.all_nodes = list(nodes)
        """The members and all former members."""
        self._founders = list(nodes)
        self._load = load
        self._walker = walker
        self._watcher = watcher

    def add_node(self, release: Release | None = None) -> NodeProcess:
        """Start a node that joins the cluster."""
        first = self._founders[0]
        grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
        folder = first.data_dir.with_name(f"node-{len(self.all_nodes) + 1}")
        options = [*first.arguments, "--seeds", ",".join(node.http for node in self._founders)]
        node = NodeProcess(folder.name, grpc, http, folder, without_expect(options), first.environment)
        node.release = release
        self.all_nodes.append(node)
        self.nodes.append(node)
        node.start()
        return node

    def decommission(self, node: NodeProcess) -> None:
        """Decommission a node by the command. Does not wait until the node is removed."""
        others = [each.grpc for each in self.nodes if each is not node]
        ended = run_ringhold("node", "decommission", node.name, "--endpoints", ",".join(others))
        assert ended.returncode == 0, ended.stderr
        self.nodes.remove(node)

    def replace(self, node: NodeProcess) -> None:
        """Kill a node, delete its folder, and wait until a new node of the same name has replaced it."""
        former = self._state_of(node.name)[0]
        node.kill()
        shutil.rmtree(node.data_dir)
        node.start()
        wait_until(lambda: self._state_of(node.name)[0] != former, f"a new {node.name} has joined", SETTLE_TIMEOUT_S)

    def restart(self, node: NodeProcess) -> tuple[float, float]:
        """Stop a node by SIGTERM, continue the load without it, and start it again.

        Returns the Unix times at which the stop began and ended.
        """
        began = time.time()
        assert node.terminate() == 0
        ended = time.time()
        self.wait_for_load()
        node.start()
        self.wait_until_settled()
        return began, ended

    def crash(self, node: NodeProcess) -> None:
        """Kill a node while replicas move, continue the load without it, and start it again."""
        wait_until(self._is_moving, "replicas move", SETTLE_TIMEOUT_S)
        node.kill()
        self.wait_for_load()
        node.start()

    def wait_for_load(self) -> None:
        self._load.wait_for(OPERATIONS_BETWEEN, PROGRESS_TIMEOUT_S)

    def wait_until_settled(self) -> None:
        """Wait until all members are ready, no replica moves, and every partition is led by its preferred leader."""
        wait_until(self._is_settled, "the cluster is settled", SETTLE_TIMEOUT_S)
        self.wait_for_load()
        self.check_no_failures()

    def wait_for_index_reads(self, count: int) -> None:
        """Wait until the index was completely read `count` more times."""
        goal = self._walker.complete_reads + count + 1  # the current one may have started earlier
        wait_until(lambda: self._walker.complete_reads >= goal, f"{count} more reads of the index", PROGRESS_TIMEOUT_S)

    def check_no_failures(self) -> None:
        assert not self._load.failures, self.describe_failures()
        assert not self._walker.errors, "\n".join(self._walker.errors[:FAILURES_SHOWN_MAX])

    def check_balance(self) -> None:
        """Check the bounds of docs/internals/cluster.md. Within them, the numbers depend on the nodes' random IDs."""
        held = Counter(name for each in self._watcher.admin.topology().partitions for name in each.replicas)
        counts = [held[node.name] for node in self.nodes]
        assert held.total() == sum(counts), held
        share = Fraction(held.total(), len(counts))
        assert min(counts) >= floor(share / LOAD_SLACK), held
        assert max(counts) <= ceil(share * LOAD_SLACK), held

    def describe_failures(self) -> str:
        """The failed operations, with the history of the first one's key."""
        failures = self._load.failures
        lines = [f"{len(failures)} operations failed:", *map(str, failures[:FAILURES_SHOWN_MAX])]
        stories = [key_history(self._load.history, failure.subject) for failure in failures[:1]]
        return "\n".join([*lines, *stories])

    @contextmanager
    def timed(self, what: str) -> Iterator[None]:
        """Print the duration of the block, and the slowest operations in it."""
        began = time.monotonic()
        yield
        ended = time.monotonic()
        history = self._load.history
        spans = [(each.invoked, each.returned) for each in [*history.mutations]]
        spans += [(each.invoked, each.returned) for each in [*history.reads]]
        spent = sorted(end - start for start, end in spans if began <= end <= ended)
        if spent:
            p99 = spent[int(0.99 * len(spent))]
            print(f"{what}: {ended - began:.1f} s, {len(spent)} operations, p99 {p99:.3f} s, longest {spent[-1]:.3f} s")

    def _is_moving(self) -> bool:
        try:
            return bool(self._watcher.admin.status().moves)
        except RingholdError:
            return False

    def _is_settled(self) -> bool:
        self.check_no_failures()
        names = sorted(name for node in self.nodes for name in node.node_names)
        if not all(node.is_ready() for node in self.nodes):
            return False
        try:
            status, topology = self._watcher.admin.status(), self._watcher.admin.topology()
        except RingholdError:
            return False
        present = [each.node for each in status.nodes if each.node.state != "REMOVED"]
        return (
            status.is_settled
            and sorted(each.name for each in present) == names
            and all(each.reachable for each in status.nodes if each.node.state != "REMOVED")
            and not status.unavailable_partitions
            and all(each.leader == each.replicas[0] for each in topology.partitions)
        )

    def _state_of(self, name: str) -> tuple[str, str]:
        """The id and the state of the current node of this name; empty if there is none."""
        try:
            nodes = self._watcher.admin.topology().nodes
        except RingholdError:
            return "", ""
        bearers = [(each.id, each.state) for each in nodes if each.name == name and each.state != "REMOVED"]
        return bearers[0] if bearers else ("", "")


def without_expect(options: Sequence[str]) -> list[str]:
    """The options of a node that joins later: those of the initial nodes without --bootstrap-expect."""
    pairs = dict(zip(options[::2], options[1::2], strict=True))
    return [word for pair in pairs.items() if pair[0] != "--bootstrap-expect" for word in pair]


@contextmanager
def changing_cluster(
    folder: Path, count: int, *options: str, release: Release | None = None, pace: float = 1.0, **variables: str
) -> Iterator[ChangingCluster]:
    """Run `count` nodes under load during the block, and then check the history. Failures include the nodes' logs.

    `pace` scales the rate of the load. At 1, it keeps about one core busy.
    """
    nodes = node_processes(folder, count, options)
    for node in nodes:
        node.environment, node.release = variables, release
    history = History()
    found: ChangingCluster | None = None
    try:
        with running_nodes(nodes):
            endpoints = [node.grpc for node in nodes]
            try:
                with (
                    IndexReader(endpoints[:2], BETWEEN_PAGES_S / pace) as walker,
                    running_load(endpoints, history, seed=0, pause_s=PAUSE_S / pace) as load,
                    Client(endpoints, timeout=3.0) as watcher,
                ):
                    found = ChangingCluster(nodes, load, walker, watcher)
                    found.wait_until_settled()
                    yield found
                    found.wait_until_settled()
                    found.check_balance()
                    found.wait_for_index_reads(1)
                found.check_no_failures()
                history.end_pending(time.monotonic())
                check_final_state(found.nodes, history)
            finally:
                for node in found.all_nodes if found else ():
                    if node.is_running:
                        node.kill()
    except (AssertionError, subprocess.TimeoutExpired) as error:
        error.add_note(log_tails(found.all_nodes if found else nodes))
        raise
