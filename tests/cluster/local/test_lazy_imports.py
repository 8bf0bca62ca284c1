"""Python 3.15 can make all imports of a program lazy. Earlier versions ignore the variable."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import sys
from dataclasses import dataclass
from datetime import date
from ringhold import Client, Index

@dataclass
class Show:
    __indexes__ = (Index("by_day", "day"),)
    day: "date"

with Client.local(sys.argv[1], timeout=60) as client:
    shows = client.collection(Show, prefix="show/")
    shows.ensure_indexes()
    client.set("show/a", '{"day": "2027-01-09"}')
    print(shows.get("a").value.day.year, shows.query({"day": date(2027, 1, 9)}).count(), flush=True)
"""


@pytest.mark.long
def test_a_client_and_its_node_work_with_lazy_imports(tmp_path: Path) -> None:
    environment = os.environ | {"PYTHON_LAZY_IMPORTS": "all"}
    command = [sys.executable, "-c", PROGRAM, tmp_path]
    assert subprocess.check_output(command, env=environment, cwd=tmp_path, text=True) == "2027 1\n"
