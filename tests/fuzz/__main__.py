"""Fuzzes the decoders with atheris: `python -m fuzz --seconds 600 --target topologies`, from the folder tests/.

Each target runs in a process of its own, beginning with its corpus. What it finds is added to the corpus, so that
test_corpus.py repeats it: first inputs that reach new lines, and then one that causes an error. The exit code is 1 if
there was any. See tests/README.md.
"""

import argparse
import multiprocessing
import re
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .all_targets import TARGETS
from .corpus import INPUT_BYTES_MAX, add_findings, corpus_of, keep_useful
from .process import run_target

SECONDS_MAX_PER_INPUT = 5
MEMORY_MAX_MB = 1_024


@dataclass(frozen=True)
class Outcome:
    """What the fuzzer has reported about one target. `coverage` counts branches of the project's code."""

    executions: int
    coverage: int
    findings: Sequence[str]


def fuzz(target: str, seconds: int, work: Path) -> Outcome:
    """Run one target, and keep its findings in the corpus. Its other new inputs are left in `work`."""
    inputs, findings, corpus = work / "inputs", work / "findings", work / "corpus"
    for folder in (inputs, findings, corpus):
        folder.mkdir(parents=True, exist_ok=True)
    for name, data in corpus_of(target).items():
        (corpus / name).write_bytes(data)
    arguments = [
        *(str(inputs), str(corpus), "-print_final_stats=1"),
        *(f"-max_total_time={seconds}", f"-max_len={INPUT_BYTES_MAX}", f"-timeout={SECONDS_MAX_PER_INPUT}"),
        f"-rss_limit_mb={MEMORY_MAX_MB}",
    ]
    log = work / "log"
    forks = multiprocessing.get_context("forkserver")
    forks.set_forkserver_preload([run_target.__module__])
    process = forks.Process(target=run_target, args=(target, arguments, findings, log))
    process.start()
    process.join()
    output = log.read_text(errors="replace")
    found = add_findings(target, findings)
    if process.exitcode and not found:
        raise SystemExit(f"the target {target} did not run:\n{output}")
    executions = re.findall(r"^(?:stat::number_of_executed_units: |#)(\d+)", output, re.MULTILINE)
    coverage = re.findall(r"\bcov: (\d+)", output)
    return Outcome(int(executions[-1]), int(coverage[-1]) if coverage else 0, found)


def main() -> int:
    parser = argparse.ArgumentParser(prog="fuzz", description=__doc__)
    parser.add_argument("--seconds", type=int, default=60, help="time for each target (default: %(default)s)")
    parser.add_argument("--target", action="append", choices=TARGETS, help="only this one; repeatable")
    parser.add_argument("--only-findings", action="store_true", help="add no other input to the corpus")
    arguments = parser.parse_args()
    row = "{:<20} {:>12} {:>9} {:>7} {:>9}".format
    print(row("target", "executions", "branches", "corpus", "findings"), flush=True)
    reports: list[str] = []
    for target in arguments.target or TARGETS:
        with tempfile.TemporaryDirectory() as work:
            outcome = fuzz(target, arguments.seconds, Path(work))
            if not arguments.only_findings:
                keep_useful(target, Path(work, "inputs"))
        size = len(corpus_of(target))
        print(row(target, outcome.executions, outcome.coverage, size, len(outcome.findings)), flush=True)
        reports += [f"\n{target}: {description}" for description in outcome.findings]
    print(*reports, sep="\n")
    return 1 if reports else 0


if __name__ == "__main__":
    raise SystemExit(main())
