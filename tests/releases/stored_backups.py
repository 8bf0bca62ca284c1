"""An encrypted backup chain with a restore point after it, as a release has written them.

`make release-fixtures` runs this module, which writes the fixtures that are missing. The backups of the first formats
are in `fixtures/backup-format-1` and `fixtures/points-format-1`.
"""

import tempfile
from pathlib import Path

from releases.stopped_clusters import FIXTURE_NAMES, HERE, pack
from support.nodes import node_processes, running_nodes
from support.releases import RELEASE_0_11, RELEASE_0_12, Release

RELEASES = (RELEASE_0_11, RELEASE_0_12)

PROGRAM = """
import sys
from pathlib import Path
from ringhold import Client, Grant, Right, Role
from ringhold.api import backup
from ringhold.api.backup.continuous.following import Archiver

with Client(sys.argv[1], timeout=60) as client:
    destination = backup.BackupDestination(Path(sys.argv[2], "backups"), backup.BackupKey(bytes(32)))
    users = client.namespace("user/").with_codec("json")
    users.create_index("by_email", fields=["email:caseless"], unique=True)
    users.create_index("by_age", fields=["-age"], filter={"active": True})
    users.set_many({str(n): {"email": f"U{n}@example.com", "age": n, "active": n % 2 == 0} for n in range(6)})
    client.set("session", b"\\xff", {"tag": "new"}, ttl=3600)
    client.admin.change_access(Role("readers", (Grant(Right.READ, b"user/"),)))
    events = backup.BackupEvents()
    archiver = Archiver(client=client, destination=destination, options=backup.FollowOptions(), events=events)
    archiver.store_point()
    users.delete("0")
    assert backup.create_backup(client, destination, backup.BackupOptions(incremental=True)).parent
    users.patch("2", {"age": 70})
    archiver.store_point()
"""


def fixture_path(release: Release) -> Path:
    return HERE / "fixtures" / f"backups-{FIXTURE_NAMES[release]}.tar.xz"


def write_fixture(release: Release) -> None:
    with tempfile.TemporaryDirectory() as name:
        (node,) = node_processes(Path(name), 1, ["--partitions", "2"])
        node.release, written = release, Path(name, "written")
        with running_nodes([node]):
            done = release.python("-P", "-c", PROGRAM, node.grpc, str(written))
        assert done.returncode == 0, done.stderr
        pack(written, fixture_path(release), ())


if __name__ == "__main__":
    for each_release in RELEASES:
        if not fixture_path(each_release).exists():
            write_fixture(each_release)
