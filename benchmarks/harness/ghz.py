"""Generates load with ghz, which calls through grpc-go as an application would, and reports the status of each call.

h2load is cheaper, but repeats one request, which flatters caches and coalesced lookups.
"""

import json
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from ..systems.etcd import varint
from ..systems.servers import Server
from .errors import BenchmarkFailed, InvalidRun
from .figures import Run, percentiles

CALLS_PER_CONNECTION = 32
SAMPLE_INTERVAL_S = 0.02
ID_HEADER = "ringhold-request-id"
NEW_ID = "{{slice .UUID 0 8}}{{slice .UUID 9 13}}{{slice .UUID 14 18}}{{slice .UUID 19 23}}{{slice .UUID 24}}"
"""A template for the 32 hex digits of each call's UUID. It avoids ghz's functions, which cost much CPU time."""


class CpuSample(NamedTuple):
    """The CPU time of each server at a time of the wall clock, which ghz's reports use."""

    time_s: float
    cpu_s: Sequence[float]


@dataclass(frozen=True, slots=True)
class Caller:
    """The work of one ghz process, which repeats the requests in order with `in_flight` calls at one server."""

    address: str
    proto: Path
    method: str
    requests: Sequence[bytes]
    in_flight: int
    ca_file: str | None = None
    token: str | None = None
    sends_ids: bool = False
    """Whether each call has a new request ID."""


def require_ghz() -> None:
    """Raises BenchmarkFailed if ghz is not installed."""
    if shutil.which("ghz") is None:
        raise BenchmarkFailed("this table needs ghz on the PATH: run make bench-tools")


def send(callers: Sequence[Caller], seconds: float, servers: Sequence[Server]) -> Run:
    """Run all callers at the same time. Raises InvalidRun unless every call succeeds.

    ghz takes a while to start and to report, so the servers' CPU time counts only from the first call to the last.
    """
    with tempfile.TemporaryDirectory(prefix="ghz-") as parent, Path(parent, "errors").open("wb") as errors:
        folders = [Path(parent, str(number)) for number in range(len(callers))]
        commands = [prepare(caller, seconds, folder) for caller, folder in zip(callers, folders, strict=True)]
        samples = [cpu_sample(servers)]
        processes = [subprocess.Popen(command, stderr=errors) for command in commands]
        while None in [process.poll() for process in processes]:
            time.sleep(SAMPLE_INTERVAL_S)
            samples.append(cpu_sample(servers))
        samples.append(cpu_sample(servers))
        if any(process.returncode for process in processes):
            raise InvalidRun(f"ghz has failed: {Path(errors.name).read_text()}")
        return run_of([json.loads((folder / "report").read_text()) for folder in folders], samples)


def cpu_sample(servers: Sequence[Server]) -> CpuSample:
    return CpuSample(time.time(), [server.cpu_s() for server in servers])


def prepare(caller: Caller, seconds: float, folder: Path) -> list[str]:
    """Write the input of one process to a new folder, and return its command."""
    folder.mkdir()
    (folder / "requests").write_bytes(b"".join(varint(len(request)) + request for request in caller.requests))
    command = ["ghz", f"--proto={caller.proto}", f"--call={caller.method}", f"--binary-file={folder / 'requests'}"]
    command += [f"--concurrency={caller.in_flight}"]
    command += [f"--connections={max(1, caller.in_flight // CALLS_PER_CONNECTION)}"]
    command += [f"--duration={seconds}s", "--duration-stop=wait"]  # otherwise it cancels the last calls
    command += ["--cpus=1", "--disable-template-functions"]
    command += ["--format=json", f"--output={folder / 'report'}"]
    command += [f"--cacert={caller.ca_file}" if caller.ca_file else "--insecure"]
    metadata = {"authorization": f"Bearer {caller.token}"} if caller.token else {}
    if caller.sends_ids:
        metadata[ID_HEADER] = NEW_ID
    else:
        command += ["--disable-template-data"]
    if metadata:
        (folder / "metadata").write_text(json.dumps(metadata))
        command += [f"--metadata-file={folder / 'metadata'}"]
    return [*command, caller.address]


def run_of(reports: Sequence[Mapping[str, Any]], samples: Sequence[CpuSample]) -> Run:
    """Combine the JSON reports of the processes. Raises InvalidRun if a call has failed, or a process has made none."""
    errors: Counter[str] = Counter()
    for report in reports:
        errors.update(report["errorDistribution"])
    calls = sum(report["count"] for report in reports)
    succeeded = sum(report["statusCodeDistribution"].get("OK", 0) for report in reports)
    if succeeded != calls:
        raise InvalidRun(f"{calls - succeeded} of {calls} calls have failed, such as: {max(errors, key=errors.get)}")
    if not all(report["count"] for report in reports):
        raise InvalidRun("a process of ghz has made no call")
    details = [detail for report in reports for detail in report["details"]]
    latencies_s = [detail["latency"] / 1e9 for detail in details]
    ends_s = [datetime.fromisoformat(detail["timestamp"]).timestamp() for detail in details]
    began_s = min(end_s - latency_s for end_s, latency_s in zip(ends_s, latencies_s, strict=True))
    ended_s = max(ends_s)
    before = max(sample for sample in samples if sample.time_s <= began_s)
    after = min(sample for sample in samples if sample.time_s >= ended_s)
    used_s = [last - first for first, last in zip(before.cpu_s, after.cpu_s, strict=True)]
    latency = percentiles([1e6 * each for each in latencies_s])
    return Run(calls, ended_s - began_s, sum(used_s), latency, busiest_cpu_s=max(used_s))
