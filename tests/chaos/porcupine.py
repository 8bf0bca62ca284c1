"""Checks a history with Porcupine, the linearizability checker of etcd's tests, as a second opinion. Needs Go."""

import json
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path

from simulation.history import Completion, History, Mutation, Read

CHECKER = Path(__file__).with_name("checker")
NEVER_NS = 2**62
"""The end of a mutation with an unknown outcome. To take effect after all reads is the same as to have no effect."""


def is_available() -> bool:
    return shutil.which("go") is not None


def download() -> None:
    """Fetch Porcupine, unless Go has it already. Afterwards `violations` needs no network."""
    subprocess.run(["go", "mod", "download"], cwd=CHECKER, check=True)


def violations(history: History) -> list[str]:
    """One line for each key whose operations are not linearizable, or too many to decide."""
    operations: list[Mutation | Read] = [each for each in history.mutations if each.completion is not Completion.FAIL]
    keys = defaultdict(list)
    for each in (*operations, *history.reads):
        is_unknown = isinstance(each, Mutation) and each.completion is Completion.INFO
        keys[repr(each.key)].append(
            {
                "IsWrite": isinstance(each, Mutation),
                "Value": "" if each.value is None else repr(each.value),
                "Call": round(each.invoked * 1e9),
                "Return": NEVER_NS if is_unknown else round(each.returned * 1e9),
            }
        )
    return subprocess.check_output(["go", "run", "."], cwd=CHECKER, input=json.dumps(keys), text=True).splitlines()
