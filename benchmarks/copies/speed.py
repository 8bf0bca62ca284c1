"""`python -m benchmarks.copies.speed`: how fast replicas are copied as table files, as rows, and by MongoDB.

Two servers have the drill's records, and a third one joins, so a write needs two servers before and after. A copy lasts
from the first beginning to the last completion in the new server's log. In `idle` there are no clients, in `bystander`
one sends 100 writes and 100 Gets a second, and in `writers` it writes at half of the rate that it has reached before.
"""

import argparse
import asyncio
import json
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, nullcontext
from dataclasses import asdict, dataclass, field
from itertools import product
from pathlib import Path
from statistics import median

from ringhold.api.limits import MIB

from .. import mongodb
from ..__main__ import positive
from ..errors import BenchmarkFailed
from ..figures import Figure
from ..machine import describe_machine
from ..plan import Progress
from ..report import Report, progress_printer, wide_console
from ..servers import TICKS_PER_S, Servers
from ..steady_load import Latencies, frequent_failures
from .changes import name_of
from .folders import MEMORY_BYTES, add_folder_option, copy_folder, delete_data, loaded_folder, new_run_folder
from .joins import Joinable, loaded_mongodb_folder, mongodb_in, ringhold_in
from .logs import Copies
from .records import SMALL_BYTES, Dataset

SLOWDOWN_TARGET = 3.0
JOIN_SPEEDUP_TARGET = 2.0
LOOP_SAVING_TARGET = 5.0
SYSTEMS = ("rocksdb", "rocksdb-rows", "sqlite", "mongodb")
ROWS_MEMORY_BYTES = 383 * MIB
"""For `rocksdb-rows`: the largest memory budget that has no room for a child process to write table files."""
VARIANTS = ("idle", "bystander", "writers")
BYSTANDER_PER_S = 200.0
WARM_UP_S = 2.0
SATURATION_S = 4.0
BEFORE_S = 6.0
IDLE_S = 6.0
POLL_S = 0.1


@dataclass(slots=True)
class Run:
    """`join_s` counts from the start of the new process until it has caught up. The times are None if it has not."""

    system: str
    variant: str
    records: int
    copy_s: float | None = None
    join_s: float | None = None
    copies: Copies = field(default_factory=Copies)
    cpu_s: list[float] = field(default_factory=list)
    """Of each server from the beginning of the copy. The new one is the last."""

    loop_cpu_s: float = 0.0
    """Of the main threads of all servers, from the beginning of the copy to its end."""

    idle_loop_cpu_s: float = 0.0
    """What they use in the same time without a copy, measured after the join. Only in the variant `idle`."""

    calls_per_s: float = 0.0
    failed: int = 0
    failures: dict[str, int] = field(default_factory=dict)
    p99_before_ms: float | None = None
    p99_during_ms: float | None = None

    @property
    def copying_loop_cpu_s(self) -> float:
        """At least one tick, which is the resolution of the measurement."""
        return max(1 / TICKS_PER_S, self.loop_cpu_s - self.idle_loop_cpu_s)

    def __str__(self) -> str:
        text = "did not catch up in time"
        if self.copy_s is not None:
            rate = self.records * SMALL_BYTES / self.copy_s / 1e6
            text = f"copy {self.copy_s:.1f} s, {rate:.1f} MB/s of values, join {self.join_s:.1f} s"
        text += f"; {self.copies}; CPU {self.cpu_s} s, {self.loop_cpu_s:.2f} s in the main threads"
        if self.idle_loop_cpu_s:
            text += f", of which {self.idle_loop_cpu_s:.2f} s are idle work"
        if self.p99_during_ms is not None:
            text += f"; {self.calls_per_s:.0f} calls/s, {self.failed} failed"
            text += f", p99 {self.p99_before_ms:.1f} ms before and {self.p99_during_ms:.1f} during"
        return text


async def measure(system: Joinable, run: Run, options: argparse.Namespace) -> None:
    load = system.load
    before, during, otherwise = Latencies(), Latencies(), load.latencies
    if run.variant == "writers":
        load.sets_share = 1.0
        run.calls_per_s = await load.saturation_rate_per_s(SATURATION_S, otherwise) / 2
    elif run.variant == "bystander":
        run.calls_per_s = BYSTANDER_PER_S
    async with AsyncExitStack() as stack:
        if run.calls_per_s:
            await stack.enter_async_context(load.running(run.calls_per_s))
            await asyncio.sleep(WARM_UP_S)
            load.latencies = before
            await asyncio.sleep(BEFORE_S)
            load.latencies = otherwise
        await join(system, run, during, options)
    if run.variant == "idle" and run.copy_s is not None:
        run.idle_loop_cpu_s = run.copy_s * await idle_loop_cores(system.servers)
    failures = before.failures + during.failures + otherwise.failures
    run.failed = len(failures)
    run.failures = frequent_failures(failures)
    if during.seconds:
        run.p99_before_ms = before.percentiles.p99_ms
        run.p99_during_ms = during.percentiles.p99_ms


async def join(system: Joinable, run: Run, during: Latencies, options: argparse.Namespace) -> None:
    """The calls that are due while a copy runs are added to `during`. Raises BenchmarkFailed."""
    servers = system.servers.servers
    otherwise = system.load.latencies
    began = time.monotonic()

    async def poll() -> bool:
        await asyncio.sleep(POLL_S)
        for server in servers:
            server.check_running()
        run.copies = system.copies()
        return time.monotonic() - began < options.join_s_max

    await asyncio.to_thread(system.servers.join)
    while not run.copies.begun:
        if not await poll():
            raise BenchmarkFailed(f"no copy has begun; see {servers[-1].log}")
    cpu_before_s = [server.cpu_s() for server in servers]
    loops_before_s = loop_cpu_s(system.servers)
    is_copying = True
    system.load.latencies = during
    with profiled(system.servers) if options.profile else nullcontext():
        while run.join_s is None and await poll():
            copies = run.copies
            if is_copying:
                run.loop_cpu_s = loop_cpu_s(system.servers) - loops_before_s
            is_copying = copies.completed < max(system.copies_needed, copies.begun - copies.aborted)
            system.load.latencies = during if is_copying else otherwise
            if not is_copying and await system.has_caught_up():
                run.join_s = time.monotonic() - began
                run.copy_s = copies.last_completed_at - copies.first_begun_at
    run.cpu_s = [round(server.cpu_s() - before, 1) for server, before in zip(servers, cpu_before_s, strict=True)]


async def idle_loop_cores(servers: Servers) -> float:
    """The CPU time per second that the event loops spend on heartbeats and other periodic work."""
    await asyncio.sleep(WARM_UP_S)
    before_s = loop_cpu_s(servers)
    await asyncio.sleep(IDLE_S)
    return (loop_cpu_s(servers) - before_s) / IDLE_S


def loop_cpu_s(servers: Servers) -> float:
    """The CPU time of the main threads, which run the event loops."""
    ticks = 0
    for server in servers.servers:
        pid = server.process.pid
        fields = Path(f"/proc/{pid}/task/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / TICKS_PER_S


@contextmanager
def profiled(servers: Servers) -> Iterator[None]:
    """Write the sampled stacks of each node beside its log, in the folded format that speedscope reads."""
    command = ["py-spy", "record", "--format=raw", "--threads", "--nonblocking", "--rate=50"]
    profilers = [
        subprocess.Popen([*command, f"--pid={server.process.pid}", f"--output={servers.folder / name_of(at)}.stacks"])
        for at, server in enumerate(servers.servers)
    ]
    try:
        yield
    finally:
        for profiler in profilers:
            profiler.send_signal(signal.SIGINT)
            profiler.wait()


def run_once(name: str, variant: str, folder: Path, options: argparse.Namespace, progress: Progress) -> Run:
    engine = name.removesuffix("-rows")
    dataset = Dataset(engine, options.records, options.partitions, nodes=2)
    if engine == "mongodb":
        loaded = loaded_mongodb_folder(options.folder, dataset)
        started = mongodb_in(folder, dataset)
    else:
        loaded = loaded_folder(options.folder, dataset, progress)
        started = ringhold_in(folder, dataset, MEMORY_BYTES if name == engine else ROWS_MEMORY_BYTES)
    run = Run(name, variant, options.records)

    async def start_and_measure() -> None:
        async with started as system:
            await measure(system, run, options)

    copy_folder(loaded, folder)
    try:
        asyncio.run(start_and_measure())
    finally:
        delete_data(folder)
    return run


def figures_of(runs: Sequence[Run]) -> Iterator[Figure]:
    """Medians of the ratios within each round. There is none for a system that did not catch up in some round."""
    for engine, variant in product(("rocksdb", "sqlite"), VARIANTS):
        own = [run for run in runs if (run.system, run.variant) == (engine, variant)]
        by_rows = [run for run in runs if (run.system, run.variant) == (f"{engine}-rows", variant)]
        if own and by_rows and all(run.copy_s for run in own + by_rows):
            yield gain_of(variant, list(zip(by_rows, own, strict=False)))
        if variant == "bystander" and own and all(run.p99_during_ms for run in own):
            ratio = median(run.p99_during_ms / run.p99_before_ms for run in own)
            title = f"p99 of a bystander during a copy ÷ before, {engine}"
            yield Figure(f"slowdown_{engine}", title, ratio, "", SLOWDOWN_TARGET)


def gain_of(variant: str, pairs: Sequence[tuple[Run, Run]]) -> Figure:
    """What table files gain on rocksdb. Only without clients is the CPU time of the event loops spent on the copy."""
    if variant == "idle":
        ratio = median(rows.copying_loop_cpu_s / tables.copying_loop_cpu_s for rows, tables in pairs)
        title = "CPU time of the event loops without idle work, rows ÷ table files, rocksdb"
        return Figure("loop_saving", title, ratio, "", LOOP_SAVING_TARGET, is_at_least=True)
    ratio = median(rows.join_s / tables.join_s for rows, tables in pairs)
    title = f"Duration of a join, rows ÷ table files, rocksdb, {variant}"
    return Figure(f"speedup_{variant}", title, ratio, "", JOIN_SPEEDUP_TARGET, is_at_least=True)


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.copies.speed", description=__doc__)
    add = parser.add_argument
    add("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS, help="default: all")
    add("--variants", nargs="+", choices=VARIANTS, default=VARIANTS, help="default: all")
    add("--records", type=positive(int), default=300_000, help="default: %(default)s")
    add("--partitions", type=positive(int), default=2, help="default: %(default)s")
    add("--rounds", type=positive(int), default=1, help="default: %(default)s")
    add("--join-s-max", type=positive(float), default=240.0, help="a longer join is given up (default: %(default)s)")
    add("--profile", action="store_true", help="sample the nodes with py-spy during the copy; node-3 is the target")
    add_folder_option(parser)
    options = parser.parse_args(arguments)
    if "mongodb" in options.systems and not mongodb.is_installed():
        parser.error("mongodb needs pymongo, and mongod on the PATH; or leave it out with --systems")
    if options.profile and ("mongodb" in options.systems or shutil.which("py-spy") is None):
        parser.error("--profile needs py-spy on the PATH, and --systems without mongodb")
    return options


def main(arguments: Sequence[str]) -> int:
    """The exit code: 0 if everything was measured, even if a target was missed."""
    options = parse_arguments(arguments)
    console = wide_console()
    progress = progress_printer(console)
    folder = new_run_folder(options.folder, "speed")
    command = shlex.join(["python", "-m", "benchmarks.copies.speed", *arguments])
    report = Report("copies", command, describe_machine(folder))
    runs: list[Run] = []
    try:
        for number, variant in product(range(1, options.rounds + 1), options.variants):
            for system in options.systems if number % 2 else reversed(options.systems):
                name = f"{variant}-{system}-{number}"
                runs.append(run_once(system, variant, folder / name, options, progress))
                progress(f"{name}: {runs[-1]}")
                report.facts[name] = str(runs[-1])
                (folder / "runs.json").write_text(json.dumps([asdict(run) for run in runs], indent=2) + "\n")
    except BenchmarkFailed as error:
        print(f"benchmark copies: {error}", file=sys.stderr)
        return 1
    finally:
        report.figures += figures_of(runs)
        report.publish(console, folder)
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped too
    sys.exit(main(sys.argv[1:]))
