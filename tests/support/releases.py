"""The earlier releases of Ringhold, taken from the git history and run with the dependencies of the tests."""

import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]
UNPACKED = REPOSITORY / "build" / "releases"
PRODUCT = ["__init__.py", "__main__.py", "api", "core", "gossip", "integrations", "node", "ring", "testing", "py.typed"]


@dataclass(frozen=True)
class Release:
    commit: str

    def unpack(self) -> Path:
        """The folder that contains the release's package `ringhold`. Skips the test if the clone lacks the commit."""
        folder = UNPACKED / self.commit
        if folder.exists():
            return folder
        has_commit = ["git", "-C", str(REPOSITORY), "cat-file", "-e", f"{self.commit}^{{commit}}"]
        if shutil.which("git") is None or subprocess.run(has_commit, capture_output=True, check=False).returncode:
            pytest.skip(f"the git history with the release {self.commit} is absent")
        git = ["git", "-C", str(REPOSITORY)]
        present = subprocess.check_output([*git, "ls-tree", "--name-only", self.commit, *PRODUCT], text=True).split()
        archive = subprocess.check_output([*git, "archive", self.commit, *present])
        UNPACKED.mkdir(parents=True, exist_ok=True)
        # Tests run side by side, and none may see half of a release.
        with tempfile.TemporaryDirectory(dir=UNPACKED) as scratch, tarfile.open(fileobj=BytesIO(archive)) as files:
            unpacked = Path(scratch, self.commit)
            files.extractall(unpacked / "ringhold")
            try:
                unpacked.rename(folder)
            except OSError:
                if not folder.exists():
                    raise
        return folder

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which `import ringhold` finds the release instead of the installed package."""
        return {"PYTHONPATH": str(self.unpack())}

    def python(self, *arguments: str, timeout_s: float = 120) -> "subprocess.CompletedProcess[str]":
        """Run Python with the release: `python("-m", "ringhold", "status")`, or `python("-c", program)`."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
        return subprocess.run(
            [sys.executable, *arguments],
            env=inherited | self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )


RELEASE_0_1_FORMAT_1 = Release("21e0793")
"""It has the version 0.1.0 too, but the first storage format."""
RELEASE_0_1 = Release("8549a2d")
RELEASE_0_2 = Release("305be814")
RELEASE_0_3 = Release("28b76f57")
RELEASE_0_4 = Release("92a996a7")
RELEASE_0_5 = Release("c85c308d")
RELEASE_0_6 = Release("08f4f229")
RELEASE_0_7 = Release("154a3ddc")
"""It has the same storage format and feature level as 0.6.0."""
RELEASE_0_8 = Release("03f8cd77")
RELEASE_0_9 = Release("e35b0e5e")
RELEASE_0_10 = Release("6099e3da")
RELEASE_0_11 = Release("08d75e8d")
"""It has the same storage format and feature level as 0.9.0 and 0.10.0."""
RELEASE_0_12 = Release("482028e9")

ROLLING_RELEASES = {"0.12.0": RELEASE_0_12}
"""The releases whose nodes and clients work beside this one, by version. Of the others, only the data opens."""

NAMING_ITS_RELEASE = """
from ringhold.__main__ import run
from ringhold.api.client._core.routing import Routing

def initialize(self, *arguments, original=Routing.__init__, **options):
    original(self, *arguments, **options)
    self.metadata = (*self.metadata, ("ringhold-client-release", "0.2.0"))

Routing.__init__ = initialize
run()
"""


def backup_command_of_0_2(*arguments: str) -> "subprocess.CompletedProcess[str]":
    """Make backups as 0.2.0 has stored them. Today's nodes refuse its command, unless it names its release."""
    return RELEASE_0_2.python("-P", "-c", NAMING_ITS_RELEASE, "backup", *arguments)
