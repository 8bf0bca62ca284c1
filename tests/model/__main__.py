"""Runs seeds of the model test: `python -m model --seeds 100` in tests/. Without `--first` they are fresh ones."""

import argparse
import random
import sys
import time

from .runs import run_seed, shrunk


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m model", description=__doc__)
    parser.add_argument("--first", type=int, default=random.randrange(10**9), help="the first seed")
    parser.add_argument("--seeds", type=int, default=100, help="how many seeds to run")
    parser.add_argument("--all", action="store_true", help="list all seeds that fail, without shrinking them")
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.seeds)
    calls = failed = 0
    for seed in seeds:
        run = run_seed(seed)
        calls += sum(map(len, run.steps))
        if run.problem and not arguments.all:
            print(shrunk(run).describe())
            return 1
        if run.problem:
            print(f"seed {seed}: {run.problem}", flush=True)
            failed += 1
    print(f"seeds {seeds[0]} to {seeds[-1]}: {calls} calls, {failed} seeds failed, {time.process_time():.0f} s of CPU")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
