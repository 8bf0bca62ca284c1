"""Runs seeds and prints a report: `python -m simulation --seeds 300 --first 0`, from the folder tests/.

With `--minutes`, it runs new seeds until the time is over. A seed that fails or raises does not end the run, and the
report ends with a line and a replay command for each.

`python -m simulation bugs [NAME...]` plants known bugs and prints the first seed that detects each. `python -m
simulation crashes` crashes a machine at every step of a join and a decommission. `python -m simulation links` prints
the slowest calls under each fault of one node's links. `python -m simulation transaction-crashes` crashes each party of
a transaction at every step. `python -m simulation large` forms a cluster of 100 nodes, kills a host and adds one.
"""

import argparse
import random
import sys
import time
from collections.abc import Iterator
from functools import partial
from typing import Any

from .bugs.bug_search import BUG_SEEDS_MAX, search_bugs
from .bugs.planted_bugs import ALL_BUGS
from .bugs.planted_bugs import BUGS as PLANTED
from .checkers.probes import FAULTS, RARE_PATHS
from .checkers.report import SEEDS_TO_MEET_ALL, Report
from .workloads.large_cluster import HOSTS, NODES_PER_HOST, run_large_cluster
from .workloads.move_crashes import crashes, run_crash, variants, violations_of
from .workloads.swarm import FEATURES, LIMITS, Draw
from .workloads.transaction_crashes import SHAPES, all_crashes, outcome_of, run_transaction_crash
from .world.link_faults import HEADER, LINK_FAULTS, run_link_fault, table_row
from .world.workers import WorkerPool, processes_for, run_seed

LINK_SEEDS = 10
NEW_SEEDS = range(10**6, 10**12)
"""So many that a run which begins at a random one repeats no earlier run."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="simulation", description=__doc__)
    parser.add_argument("what", nargs="?", choices=list(RUNS), default="seeds")
    parser.add_argument("names", nargs="*", metavar="bug", help="planted bugs (default: all that are usually detected)")
    parser.add_argument("--seeds", type=int, help=f"how many (default: {SEEDS_TO_MEET_ALL}; bugs: {BUG_SEEDS_MAX})")
    parser.add_argument("--minutes", type=float, help="seeds: start no further seed after this time")
    parser.add_argument("--first", type=int, help="the first seed (default: 0; with --minutes, a random one)")
    parser.add_argument("--features", type=names_in, help=f"instead of those drawn; some of {','.join(FEATURES)}")
    parser.add_argument("--limits", type=names_in, help=f"those that shrink, likewise; some of {','.join(LIMITS)}")
    parser.add_argument("--faults-s", type=float, help="how long the faults last, likewise; 0 for none")
    parser.add_argument("--hosts", type=int, default=HOSTS, help=f"large: of {NODES_PER_HOST} nodes (default: {HOSTS})")
    parser.add_argument("--every", type=int, default=1, metavar="N", help="crashes: only every N-th (default: all)")
    parser.add_argument("--trace", action="store_true", help="print every event of every run")
    parser.add_argument("--processes", type=int, help="parallel processes (default: one per processor)")
    arguments = parser.parse_args()
    if arguments.minutes is not None and (arguments.what != "seeds" or not arguments.minutes > 0):
        parser.error("--minutes must be positive, and applies only to seeds")
    if arguments.first is None:
        arguments.first = random.choice(NEW_SEEDS) if arguments.minutes else 0
    if unknown := set(arguments.names) - set(ALL_BUGS):
        parser.error(f"unknown planted bug: {', '.join(sorted(unknown))}; known are {', '.join(ALL_BUGS)}")
    try:
        Draw.of(arguments.first, **choices_in(arguments))
    except ValueError as error:
        parser.error(str(error))
    return RUNS[arguments.what](arguments)


def names_in(text: str) -> frozenset[str]:
    return frozenset(filter(None, text.split(",")))


def choices_in(arguments: argparse.Namespace) -> dict[str, Any]:
    """The fields of the draw that flags have set."""
    fields = {name: getattr(arguments, name) for name in ("features", "limits", "faults_s")}
    return {name: value for name, value in fields.items() if value is not None}


def run_bugs(arguments: argparse.Namespace) -> int:
    """Print the first seed that detects each planted bug. Returns 1 if one is not detected."""
    seeds = range(arguments.first, arguments.first + (arguments.seeds or BUG_SEEDS_MAX))
    missed: list[str] = []
    began = time.monotonic()
    print(f"{'planted bug':40} {'seed':>5}  violation")
    with WorkerPool(arguments.processes or processes_for(len(seeds))) as pool:
        for catch in search_bugs(pool, arguments.names or list(PLANTED), seeds):
            print(catch.line(), flush=True)
            missed += [catch.bug] if catch.result is None else []
    print(f"{len(missed)} not detected within {len(seeds)} seeds; {time.monotonic() - began:.0f} s")
    return 1 if missed else 0


def run_seeds(arguments: argparse.Namespace) -> int:
    """Print a line for each seed, and the report. Returns 1 if there is a violation or a rare path was never met."""
    report = Report()
    count = arguments.seeds or (len(NEW_SEEDS) if arguments.minutes else SEEDS_TO_MEET_ALL)
    seeds = range(arguments.first, arguments.first + count)
    run = partial(run_seed, keep_trace=arguments.trace, drawing=partial(Draw.of, **choices_in(arguments)))
    with WorkerPool(arguments.processes or processes_for(count)) as pool:
        for result in pool.map(run, within(arguments.minutes, seeds) if arguments.minutes else seeds):
            report.add(result)
            if arguments.trace:
                print(*result.trace, sep="\n")
            print(result.headline(), flush=True)
    # New seeds can miss a path by chance, and their failure must mean a bug.
    must_meet_all = count >= SEEDS_TO_MEET_ALL and not arguments.minutes and not choices_in(arguments)
    missed = report.never_met() if must_meet_all else []
    if missed:
        print(f"never met: {', '.join(missed)} (of {len(RARE_PATHS)} rare paths and {len(FAULTS)} faults)")
    print(*report.lines(), sep="\n")
    return 1 if missed or report.failed else 0


def within(minutes: float, seeds: range) -> Iterator[int]:
    """The first of the seeds, and further ones until the time is over."""
    deadline = time.monotonic() + 60 * minutes
    for seed in seeds:
        yield seed
        if time.monotonic() >= deadline:
            return


def run_crashes(arguments: argparse.Namespace) -> int:
    """Print the violations of each crash. Returns 1 if there are any."""
    result, steps = run_crash()
    print(*result.violations, sep="\n", end="")
    todo = [fate for crash in crashes(steps) for fate in variants(crash)][:: arguments.every]
    began, failed = time.monotonic(), len(result.violations)
    with WorkerPool(arguments.processes or processes_for(len(todo))) as pool:
        for crash, violations in pool.map(violations_of, todo):
            if violations:
                failed += 1
                print(crash, steps[crash.at], violations[0], flush=True)
    print(f"{len(steps)} steps, {len(todo)} crashes: {failed} failed; {time.monotonic() - began:.0f} s")
    return 1 if failed else 0


def run_transaction_crashes(arguments: argparse.Namespace) -> int:
    """Print the violations of each crash, and the longest lock for each shape. Returns 1 if there is a violation."""
    failed = 0
    for shape in SHAPES:
        plain = run_transaction_crash(shape)
        print(*(f"{shape}: {each}\n" for each in plain.run.violations), sep="", end="")
        todo = list(all_crashes(shape, plain))[:: arguments.every]
        locks_s = []
        failed += len(plain.run.violations)
        with WorkerPool(arguments.processes or processes_for(len(todo))) as pool:
            for crash, violations, lock_s in pool.map(outcome_of, todo):
                locks_s.append(lock_s)
                if violations:
                    failed += 1
                    print(crash, plain.steps[crash.at], violations[0], flush=True)
        print(f"{shape}: {len(plain.steps)} steps, {len(todo)} crashes, longest lock {max(locks_s):.2f} s", flush=True)
    print(f"{failed} failed")
    return 1 if failed else 0


def run_links(arguments: argparse.Namespace) -> int:
    """Print the slowest call of each kind under each fault. Returns 1 if one fails or is too slow."""
    seeds = range(arguments.first, arguments.first + (arguments.seeds or LINK_SEEDS))
    failed = 0
    print(HEADER)
    with WorkerPool(arguments.processes or processes_for(len(seeds))) as pool:
        for fault in LINK_FAULTS:
            runs = list(pool.map(run_link_fault, [(fault, seed) for seed in seeds]))
            print(table_row(fault, runs), flush=True)
            for run in runs:
                failed += bool(run.violations)
                print(*(f"  seed {run.seed}: {each}\n" for each in run.violations[:3]), sep="", end="")
    print(f"{len(LINK_FAULTS)} faults, {len(seeds)} seeds each: {failed} runs failed")
    return 1 if failed else 0


def run_large(arguments: argparse.Namespace) -> int:
    """Print each phase of one run when it ends. Returns 1 if there is a violation."""
    result = run_large_cluster(arguments.first, arguments.hosts, partial(print, flush=True))
    if arguments.trace:
        print(*result.trace, sep="\n")
    print(result.describe() if result.violations else f"{result.operations} operations, no violation")
    return 1 if result.violations else 0


RUNS = {
    "seeds": run_seeds,
    "bugs": run_bugs,
    "crashes": run_crashes,
    "transaction-crashes": run_transaction_crashes,
    "links": run_links,
    "large": run_large,
}


if __name__ == "__main__":
    sys.exit(main())
