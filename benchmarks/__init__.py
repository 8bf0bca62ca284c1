"""What Ringhold costs: run `make bench`. benchmarks/README.md has the method."""

import sys
from pathlib import Path

# in_process.py builds its nodes from the fakes in tests/support, which it imports by the same names as the tests do.
sys.path.append(str(Path(__file__).resolve().parent.parent / "tests"))
