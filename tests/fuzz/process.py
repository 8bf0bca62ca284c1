"""The process in which libFuzzer runs one target.

Only the project's own modules are instrumented. libFuzzer therefore doesn't see the branches of protobuf and msgspec.
That takes half a minute, so a fork server imports this module once, and forks the process of each target.
"""

import os
from collections.abc import Sequence
from contextlib import redirect_stderr
from hashlib import sha1
from io import StringIO
from pathlib import Path

import atheris

with redirect_stderr(StringIO()), atheris.instrument_imports(include=["ringhold"]):  # it names each module
    from .all_targets import TARGETS


def run_target(name: str, arguments: Sequence[str], findings: Path, log: Path) -> None:
    """`arguments` are those of libFuzzer, which ends the process."""
    with log.open("wb") as output:
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)

    def check(data: bytes) -> None:
        try:
            TARGETS[name](data)
        except BaseException:  # atheris may end without letting libFuzzer write the input, under this name
            (findings / f"crash-{sha1(data, usedforsecurity=False).hexdigest()}").write_bytes(data)
            raise

    atheris.Setup([name, *arguments, f"-artifact_prefix={findings}/"], check)
    atheris.Fuzz()
