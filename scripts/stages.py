"""Runs targets of the Makefile one after the other, also after one has failed, and prints how each has ended.

    python scripts/stages.py TARGET...

The output of each target is shown, and kept in build/stages/TARGET.log. The exit code is 1 unless all have passed.
"""

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

LOGS = Path("build/stages")


def run_stage(target: str) -> bool:
    """Whether the target has passed."""
    print(f"\n=== make {target}", flush=True)
    command = [os.environ.get("MAKE", "make"), "--no-print-directory", target]
    with (
        (LOGS / f"{target}.log").open("wb", buffering=0) as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as make,
    ):
        assert make.stdout is not None
        while output := os.read(make.stdout.fileno(), 65536):
            log.write(output)
            sys.stdout.buffer.write(output)
            sys.stdout.buffer.flush()
    return make.returncode == 0


def summary_line(target: str, seconds: float, verdict: str) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{target:20} {minutes:4}:{rest:02}  {verdict}"


def main(targets: Sequence[str]) -> int:
    if not targets:
        sys.exit(__doc__)
    LOGS.mkdir(parents=True, exist_ok=True)
    lines, passed, began = [], 0, time.monotonic()
    try:
        for target in targets:
            stage_began = time.monotonic()
            has_passed = run_stage(target)
            passed += has_passed
            verdict = "passed" if has_passed else f"FAILED, see {LOGS / target}.log"
            lines.append(summary_line(target, time.monotonic() - stage_began, verdict))
    except KeyboardInterrupt:
        lines += [summary_line(target, 0, "NOT FINISHED") for target in targets[len(lines) :]]
    lines.append(summary_line("all", time.monotonic() - began, f"{passed} of {len(targets)} passed"))
    print("\n=== summary (minutes:seconds)", *lines, sep="\n")
    return 0 if passed == len(targets) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
