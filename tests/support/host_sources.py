"""The tests of the frameworks that Ringhold integrates with, from the source distribution of the installed version."""

import subprocess
import sys
import tarfile
from importlib.metadata import version
from pathlib import Path

DOWNLOADS = Path(__file__).resolve().parents[2] / "build" / "hosts"


def host_source(distribution: str, parts: tuple[str, ...], folder: Path) -> Path:
    """Extracts the paths that begin with one of `parts` below `folder`. Returns their root. The download is kept."""
    downloads = DOWNLOADS / f"{distribution}-{version(distribution)}"
    if not any(downloads.glob("*.tar.gz")):
        options = ["--quiet", "--no-deps", "--no-build-isolation", f"--no-binary={distribution}", f"--dest={downloads}"]
        wanted = f"{distribution}=={version(distribution)}"
        subprocess.run([sys.executable, "-m", "pip", "download", *options, wanted], check=True)
    (archive,) = downloads.glob("*.tar.gz")
    with tarfile.open(archive) as source:
        members = [member for member in source if member.name.partition("/")[2].startswith(parts)]
        source.extractall(folder, members, filter="data")
    return folder / members[0].name.partition("/")[0]
