"""Checks that the given wheels install without a compiler on every supported platform. It asks the package index.

python scripts/wheels.py dist/*.whl
"""

import argparse
import os
import subprocess
import sys
from itertools import product
from pathlib import Path

PLATFORMS = (
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "x86_64-unknown-linux-musl",
    "aarch64-unknown-linux-musl",
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "x86_64-pc-windows-msvc",
)
"""See "Supported platforms" in docs/reference/python.md. On musl, protobuf's pure-Python wheel is sufficient."""
MACOS_VERSION = "14.0"
PYTHON_VERSIONS = ("3.14", "3.15")
"""The oldest and the newest."""
PURE_SOURCE = "sqlitedict"
"""It has no wheel at all, but is plain Python."""


def resolve(wheels: list[Path], platform: str, python: str) -> subprocess.CompletedProcess[str]:
    """Unlike pip, uv also evaluates environment markers for the other platform."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--quiet"]
    command += ["--python-platform", platform, "--python-version", python]
    command += ["--only-binary", ":all:", "--no-binary", PURE_SOURCE]
    environment = os.environ | {"MACOSX_DEPLOYMENT_TARGET": MACOS_VERSION}
    listed = "\n".join(wheel.resolve().as_uri() for wheel in wheels)
    return subprocess.run(command, input=listed, env=environment, capture_output=True, text=True, check=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wheels", nargs="+", type=Path)
    wheels = parser.parse_args().wheels
    targets = list(product(PLATFORMS, PYTHON_VERSIONS))
    failures = 0
    for platform, python in targets:
        resolved = resolve(wheels, platform, python)
        if resolved.returncode:
            failures += 1
            print(f"{platform} with Python {python}:\n{resolved.stderr}")
    print(f"{len(targets) - failures} of {len(targets)} combinations install without a compiler")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
