"""`python -m benchmarks.jobs.wide`: times many features beside other systems at two sizes, and ranks the gaps."""

import argparse
import signal
import sys

from ...__main__ import RESULTS
from ...harness.errors import BenchmarkFailed
from .jobs import JOBS, RECORDS_PER_WRITE
from .stage import GROWTH, SIZE, SYSTEMS, gap_table, measure

SIZE_MIN = GROWTH * RECORDS_PER_WRITE


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.jobs.wide", description=__doc__)
    parser.add_argument("--jobs", nargs="+", choices=list(JOBS), default=list(JOBS))
    parser.add_argument("--systems", nargs="+", choices=list(SYSTEMS), default=list(SYSTEMS))
    parser.add_argument("--records", type=int, default=SIZE, help="the larger size (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.records < SIZE_MIN:
        parser.error(f"--records must be at least {SIZE_MIN}")
    RESULTS.mkdir(exist_ok=True)
    print(gap_table(measure(arguments.jobs, arguments.systems, arguments.records, RESULTS), arguments.records))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    try:
        main()
    except BenchmarkFailed as error:
        sys.exit(str(error))
