"""`python -m benchmarks.queries`: times generated queries beside other systems, and finds those that read too much."""

import argparse
import signal
import sys

from ..__main__ import RESULTS, positive
from ..harness.errors import BenchmarkFailed
from ..systems.names import ENGINES
from .stage import OTHERS, PARTS, Options, tables

RECORDS_MIN = 1_000


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.queries", description=__doc__)
    add = parser.add_argument
    add("--parts", nargs="+", choices=PARTS)
    add("--nodes", type=positive(int), help="of Ringhold (default: %(default)s)")
    add("--engine", choices=list(ENGINES))
    add("--records", type=int, help="the larger size, and that of the ratios and words (default: %(default)s)")
    add("--others", nargs="*", choices=list(OTHERS), help="the other systems; without a value, none")
    add("--families", nargs="+", metavar="TEXT", help="only the families whose title contains one of these")
    add("--baseline", help="a commit, a clone, or the folder of an installed package (default: %(default)s)")
    add("--rounds", type=positive(int), help="of each ratio (default: %(default)s)")
    parser.set_defaults(**vars(Options()))
    options = Options(**vars(parser.parse_args()))
    if options.records < RECORDS_MIN:
        parser.error(f"--records must be at least {RECORDS_MIN}")
    RESULTS.mkdir(exist_ok=True)
    for each in tables(options, RESULTS):
        print(each, end="\n\n", flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    try:
        main()
    except BenchmarkFailed as error:
        sys.exit(str(error))
