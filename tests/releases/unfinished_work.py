"""Clusters of earlier releases that were killed amid index builds and transactions. See halting_node.py.

`make release-fixtures` runs this module, which writes the fixtures that are missing.
"""

import sys
import tempfile
from pathlib import Path

from releases.stopped_clusters import (
    FIXTURE_HOST,
    FIXTURE_NAMES,
    HERE,
    NOT_IN_FIXTURES,
    PARTITIONS,
    StoppedCluster,
    pack,
    unpack,
)
from support.nodes import running_nodes
from support.releases import (
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_8,
    RELEASE_0_11,
    RELEASE_0_12,
)

ENGINE_OF = {
    RELEASE_0_2: "sqlite",
    RELEASE_0_3: "rocksdb",
    RELEASE_0_4: "rocksdb",
    RELEASE_0_5: "sqlite",
    RELEASE_0_6: "rocksdb",
    RELEASE_0_8: "rocksdb",
    RELEASE_0_11: "sqlite",
    RELEASE_0_12: "rocksdb",
}
"""A release of each feature level that has both."""

ITEMS = 80
ACCOUNTS = 8

PROGRAM = f"""
import json, pathlib, sys, time
from ringhold import Client, Patch, RingholdError, Set

folder = pathlib.Path(sys.argv[1])

def wait_until_halted(prefix, count):
    deadline, file = time.monotonic() + 20, folder / "halted"
    file.touch()
    while len({{each for each in file.read_text().splitlines() if each.startswith(prefix)}}) < count:
        assert time.monotonic() < deadline, set(file.read_text().splitlines())
        time.sleep(0.1)

with Client(sys.argv[2:], timeout=60) as client:
    while any(each.leader != each.replicas[0] for each in client.admin.topology().partitions):
        time.sleep(0.1)
    client.create_index("by_owner", prefix="account/", fields=["owner"], unique=True)
    for name in ("decided", "undecided"):
        for n in range({ACCOUNTS}):
            client.set(f"account/{{name}}/{{n}}", json.dumps(dict(owner=f"{{name}} {{n}} before")))
    client.batch([Set(f"item/{{n:02}}", json.dumps(dict(size=n % 5, serial=n))) for n in range({ITEMS})])
    client.create_index("by_size", prefix="item/", fields=["size"], wait=False)
    client.create_index("by_serial", prefix="item/", fields=["serial"], unique=True, wait=False)
    wait_until_halted("step", {PARTITIONS})
    (folder / "halt").touch()
    for name, step in (("undecided", "decide"), ("decided", "finish")):
        patches = [Patch(f"account/{{name}}/{{n}}", dict(owner=f"{{name}} {{n}} after")) for n in range({ACCOUNTS})]
        try:
            client.transact().then(*patches).commit(timeout=3)
        except RingholdError:
            pass
        wait_until_halted(step, 1)
"""


def fixture_path(release):
    return HERE / "fixtures" / f"unfinished-{FIXTURE_NAMES[release]}.tar.xz"


def unpack_unfinished(folder, release):
    unpack(fixture_path(release), folder)
    return StoppedCluster(folder, ENGINE_OF[release])


def write_fixture(release):
    with tempfile.TemporaryDirectory() as name:
        nodes = StoppedCluster(Path(name), ENGINE_OF[release]).nodes(3, host=FIXTURE_HOST, release=release)
        for node in nodes:
            node.command_prefix = [sys.executable, "-P", str(HERE / "halting_node.py"), name]
        with running_nodes(nodes):
            done = release.python("-P", "-c", PROGRAM, name, *(node.grpc for node in nodes))
            assert done.returncode == 0, done.stderr + "".join(node.output for node in nodes)
        pack(Path(name), fixture_path(release), (*NOT_IN_FIXTURES, "halt", "halted"))


if __name__ == "__main__":
    for each_release in ENGINE_OF:
        if not fixture_path(each_release).exists():
            write_fixture(each_release)
