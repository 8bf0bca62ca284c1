"""Local directories that earlier releases have written. `make release-fixtures` runs this module."""

import tempfile
from pathlib import Path

from releases.stopped_clusters import FIXTURE_NAMES, HERE, pack
from support.releases import (
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
)

RELEASES = (RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, RELEASE_0_8, RELEASE_0_9, RELEASE_0_10, RELEASE_0_11, RELEASE_0_12)
"""The releases that have local directories."""

TTL_S = 50 * 365 * 24 * 3600
"""From format 7 on, a TTL counts down while the directory is closed, so it must outlast the fixture."""

PROGRAM = """
import sys, time
from ringhold import Client

with Client.local(sys.argv[1], timeout=60) as client:
    notes = client.with_codec("json")
    notes.create_index("by_topic", fields=["topic"])
    for number in range(10):
        notes.set(f"note/{number}", {"topic": "opera" if number < 2 else "jazz"})
    client.set("session", "7", ttl=3600)
    client.set("written_at", str(time.time()), ttl=int(sys.argv[2]))
"""


def fixture_path(release):
    return HERE / "fixtures" / f"local-{FIXTURE_NAMES[release]}.tar.xz"


def write_fixture(release):
    with tempfile.TemporaryDirectory() as name:
        done = release.python("-c", PROGRAM, name, str(TTL_S))
        assert done.returncode == 0, done.stderr
        pack(Path(name), fixture_path(release), ("*.log", "ballast", "cluster-secret"))


if __name__ == "__main__":
    for each_release in RELEASES:
        if not fixture_path(each_release).exists():
            write_fixture(each_release)
