"""Generates load with h2load, at a fraction of a Python client's CPU time: several processes, one request body each.

h2load knows HTTP/2 but not gRPC, so the servers' own counters show whether the calls succeeded.
"""

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .errors import BenchmarkFailed, InvalidRun

GENERATOR_SHARE_MAX = 0.9
SILENCE_S_MAX = 10
START_S = 0.02  # start of the process: in its CPU time, but not in the time that h2load reports


@dataclass(frozen=True, slots=True)
class Stream:
    """The work of one h2load process: one body to one server over one connection, `in_flight` requests at a time."""

    address: str
    path: str
    body: bytes
    in_flight: int


@dataclass(frozen=True, slots=True)
class LoadResult:
    """The result of all processes together, from the first request to the last answer.

    `latencies_us` has only the requests that were sent after all processes had started.
    """

    requests: int
    seconds: float
    answer_bytes: int
    latencies_us: Sequence[float]


@dataclass(frozen=True, slots=True)
class GeneratorTask:
    """The requests of one process, which sends them as fast as answers arrive."""

    stream: Stream
    requests: int


@dataclass(slots=True)
class Generator:
    """A running h2load."""

    process: subprocess.Popen[bytes]
    task: GeneratorTask
    folder: Path


@dataclass(frozen=True, slots=True)
class Timing:
    """When a request was sent, in microseconds since 1970, and its latency."""

    sent_at_us: float
    latency_us: float

    @property
    def ended_at_us(self) -> float:
        return self.sent_at_us + self.latency_us


def require_h2load() -> None:
    """Raises BenchmarkFailed if h2load is not installed."""
    if shutil.which("h2load") is None:
        raise BenchmarkFailed("the benchmarks need h2load: run make system-tools")


def send(streams: Sequence[Stream], requests_per_slot: int) -> LoadResult:
    """Send `requests_per_slot` requests for each request in flight of a stream. Raises InvalidRun."""
    tasks = [GeneratorTask(stream, requests_per_slot * stream.in_flight) for stream in streams]
    with tempfile.TemporaryDirectory(prefix="h2load-") as folder:
        generators = [start(task, Path(folder, str(number))) for number, task in enumerate(tasks)]
        answer_bytes = sum([finish(generator) for generator in generators])
        logs = [timings_of(generator.folder / "log") for generator in generators]
    timings = [timing for log in logs for timing in log]
    micros = max(timing.ended_at_us for timing in timings) - min(timing.sent_at_us for timing in timings)
    latencies_us = steady_latencies_us(logs)
    return LoadResult(sum(task.requests for task in tasks), micros / 1e6, answer_bytes, latencies_us)


def start(task: GeneratorTask, folder: Path) -> Generator:
    folder.mkdir()
    command = ["h2load", f"--requests={task.requests}", "--threads=1", f"--log-file={folder / 'log'}"]
    command += [f"--connection-inactivity-timeout={SILENCE_S_MAX}"]
    (folder / "body").write_bytes(task.stream.body)
    command += ["--clients=1", f"--max-concurrent-streams={task.stream.in_flight}", f"--data={folder / 'body'}"]
    command += ["--header=te: trailers", "--header=content-type: application/grpc"]
    url = f"http://{task.stream.address}{task.stream.path}"
    with (folder / "output").open("wb") as output:
        process = subprocess.Popen([*command, url], stdout=output, stderr=output)
    return Generator(process, task, folder)


def finish(generator: Generator) -> int:
    """Wait for the end of the process. Returns the bytes of all answers. Raises InvalidRun."""
    _, status, usage = os.wait4(generator.process.pid, 0)
    generator.process.returncode = os.waitstatus_to_exitcode(status)
    output = (generator.folder / "output").read_text()
    seconds, succeeded, answer_bytes = parse_report(output)
    if succeeded != generator.task.requests:
        raise InvalidRun(f"{generator.task.requests} requests were sent and {succeeded} answered:\n{output}")
    share = (usage.ru_utime + usage.ru_stime) / (START_S + seconds)
    if share > GENERATOR_SHARE_MAX:
        raise InvalidRun(f"the load generator used {share:.0%} of a core, so it was the bottleneck")
    return answer_bytes


def parse_report(output: str) -> tuple[float, int, int]:
    """Seconds, answers with status 200, and bytes of data in a report of h2load. Raises InvalidRun.

    >>> parse_report("finished in 2.50s, 6\\nstatus codes: 20 2xx\\ntraffic: 1B (1) headers, 42.9KB (44000) data")
    (2.5, 20, 44000)
    """
    time_spent = re.search(r"finished in ([\d.]+)(us|ms|s|m)\b", output)
    succeeded = re.search(r"status codes: (\d+) 2xx", output)
    answer_bytes = re.search(r"\((\d+)\) data", output)
    if time_spent is None or succeeded is None or answer_bytes is None:
        raise InvalidRun(f"the output of h2load has no result: {output}")
    unit_s = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0}[time_spent[2]]
    return float(time_spent[1]) * unit_s, int(succeeded[1]), int(answer_bytes[1])


def timings_of(log: Path) -> list[Timing]:
    """The first and the third column of h2load's log. The second is the HTTP status."""
    columns = [line.split("\t") for line in log.read_text().splitlines()]
    return [Timing(float(sent_at), float(took)) for sent_at, _, took, *_ in columns]


def steady_latencies_us(logs: Sequence[Sequence[Timing]]) -> list[float]:
    """Latencies of the requests that were sent after all processes had started, since starting processes uses CPU time.

    >>> steady_latencies_us([[Timing(0, 1), Timing(10, 2)], [Timing(5, 3)]])
    [2, 3]
    """
    all_began_at_us = max(min(timing.sent_at_us for timing in log) for log in logs)
    return [timing.latency_us for log in logs for timing in log if timing.sent_at_us >= all_began_at_us]
