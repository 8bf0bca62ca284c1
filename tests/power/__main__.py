"""Cuts the power repeatedly on each engine: `python -m power --cuts 2000`, from the folder tests/.

Prints the number of power cuts by model, and those after which an engine broke its contract. The exit code is 1 if
there were any.
"""

import argparse
import sys
import tempfile
import time
from pathlib import Path
from random import Random

from .power_cuts import UNORDERED, ExpectedRows, PowerCuts, Report
from .recording import CompilerMissing, build_recorder
from .writer import KINDS

CUTS_PER_RECORDING = 250
RECOVERIES = 3


class UnorderedPowerCuts(PowerCuts):
    models = UNORDERED


def main() -> int:
    parser = argparse.ArgumentParser(prog="power", description=__doc__)
    parser.add_argument("--engine", choices=KINDS, help="test only this engine (default: all)")
    parser.add_argument("--cuts", type=int, default=2_000, help="power cuts per engine (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="seed of all random choices (default: %(default)s)")
    parser.add_argument("--unordered-names", action="store_true", help="lose any changes of folders, not only the last")
    arguments = parser.parse_args()
    power_cuts = UnorderedPowerCuts if arguments.unordered_names else PowerCuts
    failures = 0
    with tempfile.TemporaryDirectory() as folder:
        try:
            library = build_recorder(Path(folder))
        except CompilerMissing as error:
            parser.error(str(error))
        for kind in [arguments.engine] if arguments.engine else KINDS:
            failures += len(run(power_cuts, kind, library, Path(folder), arguments.cuts, arguments.seed).failures)
    return 1 if failures else 0


def run(power_cuts: type[PowerCuts], kind: str, library: Path, folder: Path, cuts: int, seed: int) -> Report:
    """Make recordings until the number of power cuts is reached."""
    report, states, began = Report(), ExpectedRows(), time.monotonic()
    while report.total < cuts:
        rng = Random(f"{seed} {report.total}")
        power_cuts(kind, library, folder, rng, report, states).run(CUTS_PER_RECORDING, RECOVERIES)
    print(f"{kind}, {time.monotonic() - began:.0f} s", *report.lines(), sep="\n", flush=True)
    return report


if __name__ == "__main__":
    sys.exit(main())
