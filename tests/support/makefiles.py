"""The Makefile and the files that it includes."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAKEFILES = ["Makefile", *re.findall(r"^include (\S+)$", (ROOT / "Makefile").read_text(), re.MULTILINE)]


def all_rules() -> str:
    return "\n".join((ROOT / name).read_text() for name in MAKEFILES)
