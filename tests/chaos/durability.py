"""Kills real nodes under load in many rounds: `python -m chaos.durability --rounds 200`, from the folder tests/.

In each round some or all of the three nodes are killed and restarted, and then everything is read through every
gateway. No acknowledged write may be lost, no old value may return, and every index entry must have its record. Some
records are written only once, right before the nodes are killed, and are read again at the end. With a current Go,
other clients run transactions throughout, which Porcupine judges. Prints a report and returns 1 if there is a
violation.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from signal import SIGKILL

from simulation.checkers.history import Completion, History, Read
from support.gateways import GatewayClient, gateway_client
from support.history_checks import index_difference, log_tails, lost_writes, violations
from support.load import INDEX, INDEX_MATCHES_MAX, KEYS, running_load
from support.nodes import NodeProcess, node_processes, running_nodes, wait_until

from ringhold import Client, Incomplete, RingholdError, Set, Unavailable

from . import porcupine
from .transactions import CLIENTS, Transactions, running_transactions

NODES = 3
OPERATIONS_BEFORE_MAX = 40
TRANSACTION_STEPS_BEFORE = 10
ALL_CHANCE = 0.3
AGAIN_CHANCE = 0.2
ONCE_PER_ROUND = 20
ONCE_INDEX = "once"
PROGRESS_TIMEOUT_S = 60.0


@dataclass(slots=True)
class Tally:
    """The counters of the report."""

    rounds: int = 0
    kills: int = 0
    kills_of_all: int = 0
    acknowledged: int = 0
    refused: int = 0
    unknown: int = 0
    checked: int = 0
    seconds: float = 0.0
    transactions: str = "no transactions were checked"
    wrong: list[str] = field(default_factory=list)

    def lines(self) -> Iterator[str]:
        yield f"{self.rounds} rounds in {self.seconds:.0f} s; {self.kills} kills, {self.kills_of_all} times all at once"
        yield f"{self.acknowledged} writes acknowledged, {self.refused} refused, {self.unknown} of unknown outcome"
        yield self.transactions
        yield f"{self.checked} reads to check them; violations: {len(self.wrong)}"
        yield from self.wrong


class Rounds:
    """Runs the rounds on one cluster. Each round starts with the state that the last one has read."""

    def __init__(self, nodes: Sequence[NodeProcess], transactions: Transactions, tally: Tally, rng: Random) -> None:
        self.tally = tally
        self._nodes = nodes
        self._transactions = transactions
        self._endpoints = [node.grpc for node in nodes]
        self._rng = rng
        self._values = count()
        self._finals: list[Read] = []
        self._once: dict[bytes, bytes] = {}
        self._unknown: set[bytes] = set()

    def run(self, rounds: int) -> None:
        """Run up to `rounds` rounds, until a violation is found."""
        began = time.monotonic()
        while self.tally.rounds < rounds and not self.tally.wrong:
            self._round()
            self.tally.seconds = time.monotonic() - began
        self._check_once(self._once)

    def _round(self) -> None:
        self.tally.rounds += 1
        history = self._history_so_far()
        with running_load(self._endpoints, history, seed=self._rng.randrange(2**32)) as load:
            load.wait_for(self._rng.randint(5, OPERATIONS_BEFORE_MAX), PROGRESS_TIMEOUT_S)
            self._transactions.wait_for(TRANSACTION_STEPS_BEFORE, PROGRESS_TIMEOUT_S)
            fresh = self._write_once()
            self._kill_and_restart()
            load.wait_for(1, PROGRESS_TIMEOUT_S)
        history.end_pending(time.monotonic())
        self._count(history)
        self._check(history)
        self._check_once(fresh)

    def _history_so_far(self) -> History:
        """A history that starts with the records of the last round."""
        history = History(_values=self._values)
        for final in self._finals:
            if final.value is not None:
                mutation = history.invoke(final.key, final.value, final.entries, final.invoked)
                mutation.succeed(final.version, final.returned)
        return history

    def _write_once(self) -> dict[bytes, bytes]:
        """Write records that no later round changes. Returns the acknowledged ones."""
        number = self.tally.rounds
        rows = {b"once-%05d-%d" % (number, each): self._rng.randbytes(200) for each in range(ONCE_PER_ROUND)}
        with Client(self._endpoints) as client:
            outcomes = client.batch(
                [Set(key, value, {ONCE_INDEX: b"%d" % number}) for key, value in rows.items()], raise_on_error=False
            )
        done = {key: rows[key] for key, outcome in zip(rows, outcomes, strict=True) if isinstance(outcome, int)}
        self._unknown |= rows.keys() - done.keys()
        self._once |= done
        self.tally.acknowledged += len(done)
        self.tally.unknown += len(rows) - len(done)
        return done

    def _kill_and_restart(self) -> None:
        everybody = self._rng.random() < ALL_CHANCE
        victims = self._rng.sample(list(self._nodes), NODES if everybody else self._rng.randint(1, NODES - 1))
        for node in victims:
            node.signal(SIGKILL)
        for node in victims:
            node.kill()
            node.start()
        self.tally.kills += len(victims)
        self.tally.kills_of_all += everybody
        if self._rng.random() < AGAIN_CHANCE:
            self._kill_while_it_starts(self._rng.choice(victims))
        for node in self._nodes:
            node.wait_until_ready()
        for node in self._nodes:  # a node that stayed ready, or has just started, may not have found the others yet
            wait_until(partial(reaches_all_leaders, node), f"{node.name} reaches all leaders")

    def _kill_while_it_starts(self, node: NodeProcess) -> None:
        said = len(node.output)
        wait_until(lambda: len(node.output) > said, f"{node.name} has started")
        node.kill()
        node.start()
        self.tally.kills += 1

    def _count(self, history: History) -> None:
        fates = [
            mutation.completion
            for mutation in history.mutations[sum(read.value is not None for read in self._finals) :]
        ]
        self.tally.acknowledged += fates.count(Completion.OK)
        self.tally.refused += fates.count(Completion.FAIL)
        self.tally.unknown += fates.count(Completion.INFO)

    def _check(self, history: History) -> None:
        """Read all keys and the index through every gateway."""
        with ExitStack() as stack:
            for node in self._nodes:
                self._ask(stack.enter_context(gateway_client(node.grpc)), history)
        self.tally.wrong += violations(history)

    def _ask(self, asked: GatewayClient, history: History) -> None:
        self._finals = [asked.read(key) for key in KEYS]
        walk = asked.query_all(INDEX, INDEX_MATCHES_MAX)
        history.reads += self._finals
        history.pages.append(walk)
        self.tally.checked += len(self._finals) + len(walk.matches)
        self.tally.wrong += lost_writes(history, self._finals)
        if (difference := index_difference(self._finals, walk)) is not None:
            self.tally.wrong.append(difference)

    def _check_once(self, rows: dict[bytes, bytes]) -> None:
        """Read records by key, through the gateways in turn, and by index."""
        with ExitStack() as stack:
            gateways = [stack.enter_context(gateway_client(endpoint)) for endpoint in self._endpoints]
            for number, (key, value) in enumerate(rows.items()):
                read = gateways[number % NODES].read(key)
                if read.value != value:
                    self.tally.wrong.append(f"{key!r} is {read.value!r}, but {value!r} was acknowledged")
        found = self._found_by_index({key.split(b"-")[1] for key in rows}) - self._unknown
        if found != rows.keys():
            self.tally.wrong.append(f"the index lacks {sorted(rows.keys() - found)}, has {sorted(found - rows.keys())}")
        self.tally.checked += len(rows) + len(found)

    def _found_by_index(self, numbers: set[bytes]) -> set[bytes]:
        with Client(self._endpoints) as client:
            return {
                match.key
                for number in sorted(numbers)
                for match in client.find(ONCE_INDEX, b"%d" % int(number), with_records=False, missing_ok=True)
            }


def reaches_all_leaders(node: NodeProcess) -> bool:
    with gateway_client(node.grpc) as gateway:
        try:
            gateway.query_all("unused", 0)
        except Incomplete, Unavailable:
            return False
    return True


def durability(folder: Path, engine: str, rounds: int, seed: int, transactors: int = 0) -> Tally:
    """Run the rounds on a cluster of three nodes. `transactors` are clients that run transactions, and need Go."""
    nodes, tally = node_processes(folder, NODES, ["--engine", engine]), Tally()
    endpoints = [node.grpc for node in nodes]
    with running_nodes(nodes):
        try:
            with running_transactions(endpoints, transactors, seed) as transactions:
                Rounds(nodes, transactions, tally, Random(seed)).run(rounds)
            if transactors:
                transactions.read_all(endpoints)
                tally.transactions = porcupine.check_transactions(transactions.histories)
        except (AssertionError, RingholdError) as error:
            tally.wrong.append(f"in or after round {tally.rounds}: {type(error).__name__}: {error}")
        if tally.wrong:
            tally.wrong.append(log_tails(nodes))
    return tally


def main() -> int:
    parser = argparse.ArgumentParser(prog="chaos.durability", description=__doc__)
    parser.add_argument("--engine", choices=["rocksdb", "sqlite"], default="sqlite", help="(default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=200, help="how many (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="determines which nodes are killed (default: %(default)s)")
    arguments = parser.parse_args()
    transactors = 0 if porcupine.why_unavailable() else CLIENTS
    with tempfile.TemporaryDirectory() as folder:
        tally = durability(Path(folder), arguments.engine, arguments.rounds, arguments.seed, transactors)
    print(f"engine {arguments.engine}, seed {arguments.seed}:", *tally.lines(), sep="\n")
    return 1 if tally.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
