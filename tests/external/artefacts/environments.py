"""Virtual environments outside of the clone, as users make them."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path

from support.nodes import STOP_TIMEOUT_S
from support.ports import free_ports

DEVELOPER_SETTINGS = ("RINGHOLD_", "PYTHON", "PYTEST_")
"""Prefixes of variables. PYTEST_ADDOPTS may name plugins that a new environment lacks."""


class Environment:
    """Commands run in its folder, with its programs first on the PATH and without the developer's settings."""

    def __init__(self, folder: Path, python: str = sys.executable) -> None:
        self.folder = folder
        self._prefix = folder / "venv"
        subprocess.run([python, "-m", "venv", "--without-pip", self._prefix], check=True)
        kept = {name: value for name, value in os.environ.items() if not name.startswith(DEVELOPER_SETTINGS)}
        self._variables = kept | {
            "PATH": f"{self._prefix / 'bin'}{os.pathsep}{os.environ['PATH']}",
            "XDG_CONFIG_HOME": str(folder),
            "GRPC_VERBOSITY": "error",
        }

    def attempt(self, *command: str | Path, **variables: str) -> "subprocess.CompletedProcess[str]":
        environment = self._variables | variables
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def run(self, *command: str | Path, **variables: str) -> str:
        """The output of a command that must succeed."""
        done = self.attempt(*command, **variables)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def pip(self, *arguments: str | Path) -> None:
        self.run(sys.executable, "-m", "pip", "--python", self._prefix, *arguments)

    def install(self, *arguments: str | Path) -> None:
        self.pip("install", "--no-compile", *arguments)

    @property
    def site(self) -> Path:
        return next(self._prefix.glob("lib/*/site-packages"))

    def versions(self) -> dict[str, str]:
        return {each.name: each.version for each in distributions(path=[str(self.site)])}

    @contextmanager
    def three_nodes(self, **variables: str) -> Iterator[str]:
        """Runs its `ringhold dev` during the block, which gets the endpoints."""
        command = ["ringhold", "dev", "--base-port", str(free_ports(6)[0])]
        log, environment = self.folder / "nodes.log", self._variables | variables
        with (
            log.open("w") as errors,
            subprocess.Popen(
                command, cwd=self.folder, env=environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as process,
        ):
            try:
                word, _, endpoints = process.stdout.readline().strip().partition(" ")
                assert (word, endpoints.count(",")) == ("ready", 2), log.read_text()
                yield endpoints
            finally:
                process.terminate()
                code = process.wait(STOP_TIMEOUT_S)
        assert code == 0, log.read_text()
