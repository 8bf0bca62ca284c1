"""`make demo-scale`: a cluster grows from one node to three and seven, and shrinks to three, under load.

The nodes are processes of `ringhold serve`, and leave by `ringhold node decommission`. At the end the demo plots the
latency
of each operation over time, with joins, decommissions and moves. See docs/operate/scale.md.
"""

import argparse
import asyncio
import os
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Coroutine, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.table import Table
from rich.text import Text

from benchmarks.availability.plots import can_plot, plot_timeline
from benchmarks.availability.timeline import ClusterSample, Mark, Phase, Sample, Timeline
from benchmarks.harness.figures import percentiles
from benchmarks.systems.servers import free_ports
from ringhold import AsyncClient, RingholdError, Set
from ringhold.api.views.errors import CommandFailed
from ringhold.node.base.runtime.signals import stop_signals
from ringhold.node.cli.commands.dev import raise_if_failed
from ringhold.node.cli.processes import NodeProcesses, finishes_before
from ringhold.node.local.children import LocalNode, local_nodes

from .demo import WIDTH, PipeSafeConsole

NODES = 7
SOME, ALL = 3, NODES
"""The sizes of the cluster. At the end the most recent SOME nodes remain."""

RECORDS = 4_000
VALUE_BYTES = 4_096
BATCH = 100
SEED = 0
LOOK_S = 0.25
SETTLE_S_MAX = 120.0
DEADLINE_S = 10.0
FAILED = 1


@dataclass(frozen=True, slots=True)
class Plan:
    """The options: seconds between the steps, concurrent operations, and seconds between the operations of a worker."""

    pause_between_steps_s: float
    workers: int
    pause_s: float
    engine: str
    output: Path


class Clock:
    """Seconds since the start of the load."""

    def __init__(self) -> None:
        self._began = time.perf_counter()

    def now(self) -> float:
        return time.perf_counter() - self._began


class Load:
    """Workers that read and write records with a pause after each operation. Each operation becomes a sample."""

    def __init__(self, client: AsyncClient, timeline: Timeline, clock: Clock, plan: Plan) -> None:
        self._client = client
        self._timeline = timeline
        self._clock = clock
        self._plan = plan

    async def work(self, worker: int) -> None:
        """Run one worker until cancelled."""
        rng = random.Random(SEED + worker)
        while True:
            await asyncio.sleep(rng.expovariate(1 / self._plan.pause_s))
            key = key_of(rng.randrange(RECORDS))
            began, failed = time.perf_counter(), False
            try:
                if rng.random() < 0.5:
                    await self._client.get(key)
                else:
                    await self._client.set(key, rng.randbytes(VALUE_BYTES))
            except RingholdError:
                failed = True
            latency_us = (time.perf_counter() - began) * 1e6
            self._timeline.samples.append(Sample(self._clock.now(), latency_us, failed))


class ClusterObserver:
    """Samples the state of the cluster."""

    def __init__(self, client: AsyncClient, timeline: Timeline, clock: Clock) -> None:
        self._client = client
        self._timeline = timeline
        self._clock = clock

    async def run(self) -> None:
        """Sample until cancelled."""
        while True:
            await self._sample()
            await asyncio.sleep(LOOK_S)

    async def wait_until_settled(self, nodes: int) -> None:
        """Return when the cluster has this many nodes and no replica moves. Raises CommandFailed."""
        try:
            async with asyncio.timeout(SETTLE_S_MAX):
                while not await self._sample(nodes):  # noqa: ASYNC110 - the state of other processes
                    await asyncio.sleep(LOOK_S)
        except TimeoutError:
            raise CommandFailed(f"the cluster has not settled with {nodes} nodes after {SETTLE_S_MAX:.0f} s") from None

    async def _sample(self, wanted: int = 0) -> bool:
        """Take a sample. Returns whether the cluster is settled with `wanted` nodes."""
        try:
            status = await self._client.admin.status(timeout=3.0)
        except RingholdError:
            return False
        nodes = sum(each.node.state != "REMOVED" for each in status.nodes)
        self._timeline.cluster_samples.append(ClusterSample(self._clock.now(), nodes, len(status.moves)))
        return status.is_settled and nodes == wanted


class Nodes:
    """The processes of the nodes, which start and stop separately."""

    def __init__(self, folder: Path, plan: Plan, console: Console, stack: AsyncExitStack) -> None:
        self.all = local_nodes(folder, free_ports(2 * NODES))
        self._plan = plan
        self._console = console
        self._stack = stack
        self._left: set[str] = set()
        self._running: dict[str, NodeProcesses] = {}

    @property
    def present(self) -> list[LocalNode]:
        return [node for node in self.all if node.name in self._running and node.name not in self._left]

    async def start(self, nodes: Sequence[LocalNode]) -> None:
        """Start nodes and wait until they are ready. The first node forms the cluster, the others join it."""
        members = self.present
        for node in nodes:
            await self._launch(node, seeds=members)
        if len(members) == 1:
            self._console.print(Text(f"   {members[0].name} restarts with seeds, so that it admits them", style="dim"))
            raise_if_failed(await self._running[members[0].name].stop())
            await self._launch(members[0], seeds=nodes)
        await asyncio.gather(*(self._running[node.name].wait_until_ready() for node in self.present))

    async def _launch(self, node: LocalNode, *, seeds: Sequence[LocalNode]) -> None:
        arguments = ["--log-level", "warning", "--engine", self._plan.engine]
        if seeds:
            arguments += ["--seeds", ",".join(each.http for each in seeds)]
        process = NodeProcesses(nodes=[node], report=self._tell, arguments=arguments)
        self._running[node.name] = await self._stack.enter_async_context(process)

    async def decommission(self, node: LocalNode) -> None:
        """Decommission a node by the command, and wait until its process has ended. Raises CommandFailed."""
        others = [each.grpc for each in self.present if each is not node]
        words = ["node", "decommission", node.name, "--wait"]
        self._console.print(Text(f"   ringhold {' '.join(words)}", style="cyan"))
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "ringhold", *words, "--endpoints", ",".join(others)),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            process_group=0,
        )
        try:
            _, said = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
        if process.returncode:
            raise CommandFailed(said.decode().strip())
        self._left.add(node.name)
        await self._running[node.name].wait_until_exited()

    async def stop(self) -> None:
        """Stop all nodes at once. Raises CommandFailed if one fails."""
        ended = await asyncio.gather(*(cluster.stop() for cluster in self._running.values()))
        raise_if_failed([*chain.from_iterable(ended)])

    def _tell(self, name: str, line: str) -> None:
        self._console.print(Text(f"   {name}: {line}", style="dim"))


class Demo:
    """The steps of the demo, with their output and the timeline."""

    def __init__(self, nodes: Nodes, plan: Plan, console: Console) -> None:
        self.timeline = Timeline()
        self._nodes = nodes
        self._plan = plan
        self._console = console
        self._clock = Clock()

    async def run(self) -> None:
        """Run all steps. Raises CommandFailed, RingholdError."""
        first, some, rest = self._nodes.all[:1], self._nodes.all[1:SOME], self._nodes.all[SOME:ALL]
        await self._nodes.start(first)
        async with AsyncClient(first[0].grpc, timeout=DEADLINE_S) as client:
            await self._import(client)
            self._clock = Clock()
            load = Load(client, self.timeline, self._clock, self._plan)
            watch = ClusterObserver(client, self.timeline, self._clock)
            async with running([watch.run(), *map(load.work, range(self._plan.workers))]):
                await self._wait("1 node")
                await self._grow(watch, some)
                await self._wait(f"{SOME} nodes")
                await self._grow(watch, rest)
                await self._wait(f"{ALL} nodes")
                await self._shrink(watch, self._nodes.all[: ALL - SOME])
                await self._wait(f"{SOME} nodes again")

    async def _import(self, client: AsyncClient) -> None:
        for start in range(0, RECORDS, BATCH):
            keys = map(key_of, range(start, start + BATCH))
            await client.batch([Set(key, bytes(VALUE_BYTES)) for key in keys])
        self._print(f"node-1 is ready; {RECORDS:,} records of {VALUE_BYTES:,} bytes are imported")

    async def _wait(self, title: str) -> None:
        start = self._clock.now()
        await asyncio.sleep(self._plan.pause_between_steps_s)
        self._end_phase(title, start)

    async def _grow(self, watch: ClusterObserver, nodes: Sequence[LocalNode]) -> None:
        start = self._clock.now()
        self._mark(f"+{len(nodes)} nodes")
        self._print(f"{names_of(nodes)} start and join the cluster")
        await self._nodes.start(nodes)
        await watch.wait_until_settled(len(self._nodes.present))
        self._end_phase(f"grows to {len(self._nodes.present)}", start)

    async def _shrink(self, watch: ClusterObserver, nodes: Sequence[LocalNode]) -> None:
        start = self._clock.now()
        self._print(f"{names_of(nodes)} are decommissioned, one after the other")
        for node in nodes:
            self._mark(f"-{node.name}")
            await self._nodes.decommission(node)
        await watch.wait_until_settled(len(self._nodes.present))
        self._end_phase(f"shrinks to {len(self._nodes.present)}", start)

    def _mark(self, text: str) -> None:
        self.timeline.marks.append(Mark(self._clock.now(), text))

    def _end_phase(self, title: str, start: float) -> None:
        phase = Phase(title, start, self._clock.now())
        self.timeline.phases.append(phase)
        self._print(summary(phase, self.timeline.samples_of(phase)))

    def _print(self, text: str) -> None:
        self._console.print(Text.assemble((f"{self._clock.now():5.1f} s ", "dim"), text))


def key_of(number: int) -> bytes:
    return b"record-%05d" % number


def names_of(nodes: Sequence[LocalNode]) -> str:
    """
    >>> names_of(local_nodes(Path("d"), range(6)))
    'node-1, node-2, node-3'
    """
    return ", ".join(node.name for node in nodes)


def summary(phase: Phase, samples: Sequence[Sample]) -> str:
    """Summarise a phase in one line.

    >>> summary(Phase("3 nodes", 2.0, 4.0), [Sample(2.5, 1_000), Sample(3.0, 9_000, failed=True)])
    '3 nodes: 2 operations in 2.0 s, 1 failed'
    """
    failed = sum(each.failed for each in samples)
    return f"{phase.title}: {len(samples):,} operations in {phase.end - phase.start:.1f} s, {failed or 'none'} failed"


def phase_rows(timeline: Timeline) -> Iterable[tuple[str, ...]]:
    """For each phase its title, seconds, operations, failures, and p50, p99 and maximum latency in milliseconds."""
    for phase in timeline.phases:
        samples = timeline.samples_of(phase)
        well = [each.latency_us for each in samples if not each.failed]
        figures = ["-", "-", "-"]
        if well:
            found = percentiles(well)
            figures = [f"{each:.1f}" for each in (found.p50_ms, found.p99_ms, max(well) / 1000)]
        yield (
            phase.title,
            f"{phase.end - phase.start:.1f}",
            f"{len(samples):,}",
            str(len(samples) - len(well)),
            *figures,
        )


def phase_table(timeline: Timeline) -> Table:
    table = Table("phase", box=SIMPLE_HEAD)
    for column in ("seconds", "operations", "failed", "p50 ms", "p99 ms", "longest ms"):
        table.add_column(column, justify="right")
    for row in phase_rows(timeline):
        table.add_row(*row)
    return table


@asynccontextmanager
async def running(loops: Iterable[Coroutine[object, object, None]]) -> AsyncIterator[None]:
    """Run the loops during the block. An exception of a loop ends the block."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(loop) for loop in loops]
        yield
        for task in tasks:
            task.cancel()


async def run(plan: Plan, folder: Path, console: Console) -> int:
    """Run the demo to its end or until a signal. Returns the exit code."""
    async with AsyncExitStack() as stack:
        nodes = Nodes(folder, plan, console, stack)
        demo = Demo(nodes, plan, console)
        try:
            if not await finishes_before(demo.run(), stop_on_signals()):
                return FAILED
        finally:
            await nodes.stop()
    console.print(phase_table(demo.timeline))
    plot_timeline(plan.output, "From 1 node to 3, to 7, and back to 3, under load", demo.timeline)
    console.print(f"   written to {plan.output}", highlight=False)
    return FAILED if any(each.failed for each in demo.timeline.samples) else 0


def stop_on_signals() -> asyncio.Event:
    """An event that is set by SIGINT and SIGTERM."""
    stop = asyncio.Event()
    for number in stop_signals():
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    return stop


def parse_arguments(arguments: Sequence[str]) -> Plan:
    parser = argparse.ArgumentParser(prog="demo_scale", description=__doc__)
    parser.add_argument(
        "--step-pause", type=float, default=5.0, help="seconds between two steps (default: %(default)s)"
    )
    parser.add_argument("--workers", type=int, default=6, help="concurrent operations (default: %(default)s)")
    parser.add_argument("--pause-ms", type=float, default=40.0, help="mean pause after each (default: %(default)s)")
    parser.add_argument("--engine", choices=["rocksdb", "sqlite"], default="sqlite", help="(default: %(default)s)")
    parser.add_argument(
        "--output", type=Path, default=Path("demo-scale.png"), metavar="FILE", help="(default: %(default)s)"
    )
    found = parser.parse_args(arguments)
    if found.step_pause <= 0 or found.workers < 1 or found.pause_ms <= 0:
        parser.error("--step-pause, --workers and --pause-ms are above 0")
    return Plan(found.step_pause, found.workers, found.pause_ms / 1000, found.engine, found.output)


def main(arguments: Sequence[str]) -> int:
    os.environ.setdefault("GRPC_VERBOSITY", "error")  # no message for each node that stops
    plan = parse_arguments(arguments)
    console = PipeSafeConsole(width=None if sys.stdout.isatty() else WIDTH, highlight=False)
    if not can_plot():
        print("demo_scale: matplotlib is not installed (dependency group `plots`)", file=sys.stderr)
        return FAILED
    try:
        with tempfile.TemporaryDirectory(prefix="ringhold-demo-") as folder:
            return asyncio.run(run(plan, Path(folder), console))
    except (CommandFailed, RingholdError) as error:
        print(f"demo_scale: {error}", file=sys.stderr)
        return FAILED
    except BrokenPipeError:
        return FAILED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
