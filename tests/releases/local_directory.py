"""A local directory that 0.5.0 has written. `make release-fixtures` runs this module."""

import tempfile
from pathlib import Path

from releases.stopped_clusters import HERE, pack
from support.releases import FORMAT_6

FIXTURE = HERE / "fixtures" / "local-format-6.tar.xz"

PROGRAM = """
import sys
from ringhold import Client

with Client.local(sys.argv[1], timeout=60) as client:
    notes = client.with_codec("json")
    notes.create_index("by_topic", fields=["topic"])
    for number in range(10):
        notes.set(f"note/{number}", {"topic": "opera" if number < 2 else "jazz"})
    client.set("session", "7", ttl=3600)
"""

if __name__ == "__main__" and not FIXTURE.exists():
    with tempfile.TemporaryDirectory() as name:
        FORMAT_6.python("-c", PROGRAM, name).check_returncode()
        pack(Path(name), FIXTURE, ("*.log", "ballast", "cluster-secret"))
