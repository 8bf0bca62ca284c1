"""Runs commands with a hosts file of their own, in a mount namespace. This needs root."""

import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

import pytest

from .skips import skip_without

WITH_HOSTS_FILE = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"')
"""The path of the hosts file and the command follow."""


def write_hosts(file: Path, hosts: Iterable[tuple[str, str]]) -> None:
    """Write (address, name) of each host, and localhost. A mounted file is changed, not replaced."""
    file.write_text("".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *hosts]))


def skip_without_mounts(command_prefix: Sequence[str]) -> None:
    """Skip the test if this user may not mount a file."""
    skip_without("mount", "unshare")
    tried = subprocess.run([*command_prefix, "true"], capture_output=True, check=False)
    if tried.returncode != 0:
        pytest.skip(f"this user may not mount a file: {tried.stderr.decode().strip()}")
