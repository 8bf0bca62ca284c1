"""`python -m benchmarks.local_start [PYTHON]`: what a short script costs on a local directory, and on a server.

The script imports Ringhold, connects and increments a counter. The cases take turns, and each figure is a median. CPU
time is that of the script and its node until the write returns; elapsed time includes the exit. PYTHON is the
interpreter of another installation to compare with. See docs/internals/benchmarks.md.
"""

import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import psutil

from ringhold import Client
from ringhold.testing import LocalCluster

ROUNDS = 9
SCRIPT = """
import sys, time
from ringhold import Client
with {} as client:
    client.increment("n", timeout=60)
    print(time.process_time(), flush=True)
    sys.stdin.read()
"""


def node_cpu_s(argument: str) -> float:
    """The CPU time of the node that has this directory or address on its command line, or 0 if none runs."""
    for process in psutil.process_iter(["cmdline"]):
        if argument in (process.info["cmdline"] or ()):
            with suppress(psutil.NoSuchProcess):
                return sum(process.cpu_times()[:2])
    return 0.0


def run_script(python: str, opening: str, target: str) -> tuple[float, float]:
    """Returns the CPU time and the elapsed time."""
    command = [python, "-P", "-c", SCRIPT.format(opening.format(target))]
    before_s = node_cpu_s(target)
    began = time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as script:
        cpu_s = float(script.stdout.readline())
        paused_at = time.monotonic()
        cpu_s += psutil.Process(script.pid).cpu_times().children_user  # the process that forks the node
        cpu_s += node_cpu_s(target) - before_s
        began += time.monotonic() - paused_at
    return cpu_s, time.monotonic() - began


def main() -> None:
    with TemporaryDirectory() as name, LocalCluster(nodes=1) as server:
        folder = Path(name).resolve()
        cases = {
            "running server": (sys.executable, "Client({!r})", server.endpoints[0]),
            "keep_alive": (sys.executable, "Client.local({!r}, keep_alive=120)", str(folder / "kept")),
            "closed directory": (sys.executable, "Client.local({!r})", str(folder / "closed")),
        }
        if sys.argv[1:]:
            cases["closed, other installation"] = (sys.argv[1], "Client.local({!r})", str(folder / "other"))
        runs = defaultdict(list)
        for _ in range(1 + ROUNDS):  # the first round creates the directories
            for case, arguments in cases.items():
                runs[case].append(run_script(*arguments))
        Client.local(folder / "kept", keep_alive=0).close()
    for case, (_, *measured) in runs.items():
        cpu_s, elapsed_s = map(median, zip(*measured, strict=True))
        print(f"{case:<28}{cpu_s:.2f} s CPU, {elapsed_s:.2f} s elapsed")


if __name__ == "__main__":
    main()
