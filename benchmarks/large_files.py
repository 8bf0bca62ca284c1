"""`python -m benchmarks.large_files resume|memory --rows N`: checks `import` and `export` with many rows, on rocksdb.

`resume` stops an import and then an export twice, by Ctrl-C and by SIGKILL, resumes them, and compares the result with
the rows. `memory` compares the peak memory of the commands for all rows with that for a tenth of them.
"""

import argparse
import json
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from .__main__ import RESULTS
from .bulk import (
    CITIES,
    EXPORT_FORMATS,
    IMPORT_OPTIONS,
    command_of,
    key_text,
    line_of,
    run_command,
    running_cluster,
    write_rows,
)
from .errors import BenchmarkFailed
from .servers import NODES, POLL_INTERVAL_S, Cluster

GROWTH_MAX = 1.25
"""Memory is flat if ten times the rows need no more than this times the memory."""


def check_resume(cluster: Cluster, folder: Path, rows: int) -> None:
    """Raises BenchmarkFailed unless the export has exactly the rows."""
    source, target = folder / "rows.jsonl", folder / "export.jsonl"
    write_rows(source, range(rows))
    for arguments, checkpoint, field in (
        (("import", str(source), *IMPORT_OPTIONS, "--resume"), f"{source}.import-state", "stored"),
        (("export", str(target), "--resume"), f"{target}.export-state", "records"),
    ):
        for stop, share in ((signal.SIGINT, 0.2), (signal.SIGKILL, 0.5)):
            with subprocess.Popen(command_of(cluster, *arguments)) as process:
                while (done := saved_count(Path(checkpoint), field)) < share * rows:
                    if process.poll() is not None:
                        raise BenchmarkFailed(f"the {arguments[0]} ended before it was stopped: use more rows")
                    time.sleep(POLL_INTERVAL_S)
                process.send_signal(stop)
            print(f"{arguments[0]}: {stop.name} after {done:,} records", flush=True)
        run_command(cluster, rows, *arguments)
    seen = bytearray(rows)
    with target.open() as lines:
        for record in map(json.loads, lines):
            number = int(record["key"].removeprefix("user-"))
            indexes = {"city": [f"city-{number % CITIES}"]}
            if seen[number] or record != {
                "key": key_text(number),
                "value": line_of(number).rstrip(),
                "indexes": indexes,
            }:
                raise BenchmarkFailed(f"a record is wrong, or was exported twice: {record}")
            seen[number] = True
    if not all(seen):
        raise BenchmarkFailed(f"{seen.count(0)} rows are missing")
    print(f"the cluster and the export have exactly the {rows:,} rows")


def saved_count(checkpoint: Path, field: str) -> int:
    try:
        return int(json.loads(checkpoint.read_bytes())["position"][field])
    except FileNotFoundError:
        return 0


def check_memory(cluster: Cluster, folder: Path, rows: int) -> None:
    """Raises BenchmarkFailed if the memory of a command grows with the rows."""
    peaks: dict[str, list[float]] = {}
    for first, last in ((0, rows // 10), (rows // 10, rows)):
        source = folder / "rows.jsonl"
        write_rows(source, range(first, last))
        commands = {"import": (last - first, ["import", str(source), *IMPORT_OPTIONS])}
        commands |= {f"export as {form}": (last, ["export", str(folder / f"export.{form}")]) for form in EXPORT_FORMATS}
        for name, (count, arguments) in commands.items():
            began = time.perf_counter()
            peaks.setdefault(name, []).append(peak_mb(command_of(cluster, *arguments), count))
            rate = count / (time.perf_counter() - began)
            print(f"{name}, {count:,} rows: at most {peaks[name][-1]:.0f} MB, {rate:,.0f} rows/s", flush=True)
            Path(arguments[1]).unlink()
    if growing := [name for name, (small, large) in peaks.items() if large > GROWTH_MAX * small]:
        raise BenchmarkFailed(f"the memory grows with the rows: {', '.join(growing)}")
    print("the memory is flat")


def peak_mb(command: Sequence[str], count: int) -> float:
    """The peak of the resident memory. `ru_maxrss` would include that of this process. Raises BenchmarkFailed."""
    peak_kb = 0
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        while process.poll() is None:
            with suppress(ProcessLookupError):
                if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                    peak_kb = int(found[1])
            time.sleep(POLL_INTERVAL_S)
        if process.communicate()[0] != f"{count}\n":
            raise BenchmarkFailed(f"{' '.join(command)} did not report {count} records")
    return peak_kb * 1024 / 1e6


def main(arguments: Sequence[str]) -> int:
    checks = {"resume": (check_resume, 1_000_000), "memory": (check_memory, 10_000_000)}
    parser = argparse.ArgumentParser(prog="python -m benchmarks.large_files", description=__doc__)
    parser.add_argument("check", choices=checks)
    parser.add_argument("--rows", type=int, help="default: a million for resume, ten million for memory")
    parser.add_argument("--nodes", type=int, default=NODES, help="default: %(default)s")
    found = parser.parse_args(arguments)
    check, rows = checks[found.check]
    RESULTS.mkdir(exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(prefix="run-", dir=RESULTS) as folder, ExitStack() as stack:
            check(
                running_cluster(stack, Path(folder, "nodes"), "rocksdb", found.nodes), Path(folder), found.rows or rows
            )
    except BenchmarkFailed as error:
        print(f"benchmark: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
