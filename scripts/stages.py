"""Runs targets of the Makefile one after the other, also after one has failed, and prints how each has ended.

    python scripts/stages.py [--remember NAME] TARGET...

The output of each target is shown, and kept in build/stages/TARGET.log. The exit code is 1 unless all have passed.
With `--remember`, a target is left out if it has passed under the same name, and no other name was used since.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

LOGS = Path("build/stages")
PASSED = LOGS / "passed.json"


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


def remembered(name: str | None) -> dict[str, float]:
    """The seconds of the targets that have passed under this name."""
    if name is None or not PASSED.exists():
        return {}
    passed: dict[str, float] = json.loads(PASSED.read_text()).get(name, {})
    return passed


def remember(name: str, passed: dict[str, float]) -> None:
    unfinished = PASSED.with_suffix(".new")
    unfinished.write_text(json.dumps({name: passed}))
    unfinished.replace(PASSED)


def summary_line(target: str, seconds: float, verdict: str) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{target:20} {minutes:4}:{rest:02}  {verdict}"


def run_stages(targets: Sequence[str], name: str | None) -> bool:
    """Whether all have passed."""
    LOGS.mkdir(parents=True, exist_ok=True)
    passed = remembered(name)
    results: list[tuple[str, float, str]] = []
    try:
        for target in targets:
            began = time.monotonic()
            if target in passed:
                results.append((target, passed[target], "passed before"))
            elif run_stage(target):
                passed[target] = time.monotonic() - began
                results.append((target, passed[target], "passed"))
            else:
                results.append((target, time.monotonic() - began, f"FAILED, see {LOGS / target}.log"))
            if name is not None:
                remember(name, passed)
    except KeyboardInterrupt:
        results += [(target, 0, "NOT FINISHED") for target in targets[len(results) :]]
    count = sum(target in passed for target in targets)
    results.append(("all", sum(seconds for _, seconds, _ in results), f"{count} of {len(targets)} passed"))
    print("\n=== summary (minutes:seconds)", *(summary_line(*each) for each in results), sep="\n")
    return count == len(targets)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--remember", metavar="NAME")
    parser.add_argument("targets", nargs="+", metavar="TARGET")
    arguments = parser.parse_args()
    return 0 if run_stages(arguments.targets, arguments.remember) else 1


if __name__ == "__main__":
    sys.exit(main())
