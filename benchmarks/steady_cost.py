"""`python -m benchmarks.steady_cost --baseline CLONE`: the nodes' CPU time while idle, and for a single indexed Set.

Two clusters of three nodes run side by side, and gain features step by step. They are idle during the same seconds, and
take short turns with Sets. A ratio is the median over the rounds. It needs Linux.
"""

import argparse
import json
import random
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

from ringhold import Client, Set

from .continuous_backups import running_command
from .errors import BenchmarkFailed
from .servers import Cluster

DOCUMENTS = 1_000
SESSIONS = 200
SETS_PER_TURN = 80
WITHOUT_SCRUB = {"RINGHOLD_SCRUB_BYTES_PER_S": "0"}
IDLE_S = 0.6
SETTLE_S = 2.0
DEFERRED_S = 0.35
"""By then, followers have applied the last Set."""


class Side:
    """One cluster and its client."""

    def __init__(self, stack: ExitStack, cluster: Cluster) -> None:
        cluster.wait_until_ready()
        self.cluster = cluster
        self.client = stack.enter_context(Client(cluster.addresses, timeout=30))
        self._stack = stack
        self._rng = random.Random(1)
        for field in ("team", "score"):
            self.client.create_index(field, prefix="doc/", fields=[field])
        self._load([Set(f"doc/{number}", self._document(number)) for number in range(DOCUMENTS)])

    def _document(self, number: int) -> str:
        score, text = self._rng.randrange(10**6), self._rng.randbytes(160).hex()
        return json.dumps({"team": f"team-{number // 5}", "score": score, "text": text})

    def _load(self, sets: Sequence[Set]) -> None:
        for result in self.client.batch(sets):
            if isinstance(result, Exception):
                raise BenchmarkFailed(f"a Set has failed: {result}")

    def add_ttls(self) -> None:
        self._load([Set(f"session/{number}", "x", ttl=3600) for number in range(SESSIONS)])

    def add_user_and_backup(self) -> None:
        token = self.client.admin.create_user("root", roles=["admin"])
        token_file = self.cluster.folder / "token"
        token_file.touch(0o600)
        token_file.write_text(token)
        self.client = self._stack.enter_context(Client(self.cluster.addresses, token=token, timeout=30))
        follow = ("backup", "follow", str(self.cluster.folder / "backups"), "--token-file", str(token_file))
        archiver = running_command(self.cluster, *follow, is_ready=lambda: self.client.admin.status().continuous_backup)
        self._stack.enter_context(archiver)

    def cpu_s(self) -> float:
        """From the CPU clocks of the processes (`clock_getcpuclockid`), because /proc counts in steps of 10 ms."""
        return sum(time.clock_gettime(~server.process.pid << 3 | 2) for server in self.cluster.servers)

    def set_ms(self, idle_percent: float) -> float:
        """Includes the deferred work of followers, but not the idle cost of waiting for it."""
        before_s = self.cpu_s()
        for number in self._rng.choices(range(DOCUMENTS), k=SETS_PER_TURN):
            self.client.set(f"doc/{number}", self._document(number))
        time.sleep(DEFERRED_S)
        idle_s = DEFERRED_S * len(self.cluster.servers) * idle_percent / 100
        return 1000 * (self.cpu_s() - before_s - idle_s) / SETS_PER_TURN


def report(title: str, baseline: Sequence[float], current: Sequence[float]) -> None:
    low, middle, high = quantiles(new / old for old, new in zip(baseline, current, strict=True))
    print(
        f"{title:58}{median(baseline):9.2f}{median(current):9.2f}  {middle:.2f} ({low:.2f} to {high:.2f})", flush=True
    )


def measure_idle(title: str, sides: Sequence[Side], rounds: int) -> list[float]:
    """Returns the percentage of a core that one node of each side uses."""
    time.sleep(SETTLE_S)
    found: dict[Side, list[float]] = {side: [] for side in sides}
    for _ in range(rounds):
        began_at, before_s = time.monotonic(), {side: side.cpu_s() for side in sides}
        time.sleep(IDLE_S)
        for side in sides:
            share = (side.cpu_s() - before_s[side]) / (time.monotonic() - began_at)
            found[side].append(100 * share / len(side.cluster.servers))
    report(f"{title}: idle node, % of a core", *found.values())
    return [median(each) for each in found.values()]


def measure_sets(title: str, sides: Sequence[Side], rounds: int) -> None:
    turns = list(zip(sides, measure_idle(title, sides, rounds), strict=True))
    found: dict[Side, list[float]] = {side: [] for side in sides}
    for _ in range(rounds):
        for side, idle_percent in turns:
            found[side].append(side.set_ms(idle_percent))
        turns.reverse()
    report(f"{title}: Set, ms", *found.values())


def compare(engine: str, baseline: Path, rounds: int) -> None:
    """Raises BenchmarkFailed."""
    with tempfile.TemporaryDirectory(prefix="steady-cost-") as folder, ExitStack() as stack:
        clusters = [
            stack.enter_context(Cluster(Path(folder, name), engine, source, environment=WITHOUT_SCRUB))
            for name, source in (("baseline", baseline), ("current", None))
        ]
        sides = [Side(stack, cluster) for cluster in clusters]
        measure_sets(f"{engine}, plain", sides, rounds)
        for side in sides:
            side.add_ttls()
        measure_idle(f"{engine}, TTLs", sides, rounds)
        for side in sides:
            side.add_user_and_backup()
        measure_sets(f"{engine}, TTLs, user and backup", sides, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.steady_cost", description=__doc__)
    parser.add_argument("--baseline", type=Path, required=True, metavar="CLONE", help="the version to compare with")
    parser.add_argument("--engines", nargs="+", choices=("sqlite", "rocksdb"), default=("sqlite", "rocksdb"))
    parser.add_argument("--rounds", type=int, default=8, help="at least 2")
    options = parser.parse_args()
    print(f"{'':58}{'baseline':>9}{'current':>9}  ratio (quartiles)")
    for engine in options.engines:
        compare(engine, options.baseline, options.rounds)


if __name__ == "__main__":
    main()
