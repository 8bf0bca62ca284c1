"""Clusters that an earlier release has written and that were then killed: made now, or unpacked from `fixtures/`.

`make release-fixtures` runs this module, which writes the fixtures that are missing.
"""

import asyncio
import json
import os
import shutil
import tarfile
import tempfile
from collections import defaultdict
from contextlib import closing
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path

from support.nodes import NodeProcess, run_ringhold, running_nodes
from support.ports import free_ports
from support.releases import (
    RELEASE_0_1,
    RELEASE_0_1_FORMAT_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
)

from ringhold import Client
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry
from ringhold.gossip.authentication import RequestSender
from ringhold.gossip.http import ClusterGuard, HttpGossipTransport
from ringhold.node.cluster.membership.formation import REQUEST_NEWEST, TOPOLOGY_ROUTE
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import decode_message
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.state.storage.old_engines import open_old_engine

HERE = Path(__file__).parent
FIXTURE_NAMES = {
    RELEASE_0_1_FORMAT_1: "format-1",
    RELEASE_0_1: "format-2",
    RELEASE_0_2: "format-3",
    RELEASE_0_3: "format-4",
    RELEASE_0_4: "format-5",
    RELEASE_0_5: "format-6",
    RELEASE_0_6: "format-7",
    RELEASE_0_7: "release-0.7",
    RELEASE_0_8: "format-8",
    RELEASE_0_9: "format-9",
    RELEASE_0_10: "release-0.10",
    RELEASE_0_11: "release-0.11",
    RELEASE_0_12: "format-10",
}
"""Only the first release with a storage format is named after it."""

ENGINES = ("sqlite", "rocksdb")
PARTITIONS = 4
ATTEMPTS_MAX = 4
"""On a busy machine, the kill can come too late to leave unapplied entries."""

FIXTURE_HOST = "127.0.30.1"
"""Nodes remember these addresses, and try them when they start. No other test listens there."""
os.environ["no_proxy"] = ",".join(filter(None, [os.environ.get("no_proxy"), FIXTURE_HOST]))

NOT_IN_FIXTURES = ("*.log", "cluster-secret", "*/node.lock", "*/engine/rows.rocksdb/LOG*")
"""They contain paths of this machine, or are created again."""


@dataclass
class StoppedCluster:
    """`folder` is laid out like that of `ringhold dev`."""

    folder: Path
    engine: str

    @property
    def directories(self):
        return sorted(self.folder.glob("node-?"))

    @property
    def notes(self):
        """What old_program.py has noted."""
        return json.loads((self.folder / "notes.json").read_text())

    def nodes(self, count, *, host="127.0.0.1", release=None):
        """Nodes on the folders, with new ports. They are not started."""
        addresses = [f"{host}:{port}" for port in free_ports(2 * count)]
        expect = "--expect" if release == RELEASE_0_1_FORMAT_1 else "--bootstrap-expect"
        arguments = ["--engine", self.engine, "--partitions", str(PARTITIONS), "--host", "machine"]
        arguments += ["--disk-reserve-bytes", "0", "--seeds", ",".join(addresses[count:]), expect, str(count)]
        environment = (
            {"no_proxy": host} if release == RELEASE_0_1_FORMAT_1 else {}
        )  # it would use the tests' dead proxy
        names = [f"node-{number + 1}" for number in range(count)]
        return [
            NodeProcess(name, grpc, http, self.folder / name, arguments, environment, release=release)
            for name, grpc, http in zip(names, addresses, addresses[count:], strict=False)
        ]

    def run_old_program(self, stage, nodes, signalled=()):
        arguments = [stage, ",".join(node.grpc for node in nodes), str(self.folder / "notes.json")]
        pids = [str(node.process.pid) for node in signalled]
        done = nodes[0].release.python("-P", str(HERE / "old_program.py"), *arguments, *pids)
        assert done.returncode == 0, done.stderr

    def unapplied_commands(self, directory):
        """The commands in the logs of a node that it has not applied. All formats store logs in the same way."""
        commands = []
        with open_old_engine(self.engine, directory / "engine") as engine:
            for key, stored in list(engine.rows(*Kind.STATE.bounds)):
                first = decode_message(GroupState, stored).applied_index + 1
                for _, entry in engine.rows(*keyspace.log_range(keyspace.group_of(key), first, 2**62)):
                    commands += decode_message(LogEntry, entry).commands
        return commands

    def has_log_tails(self):
        """Whether node-1 has writes of a deposed leader, and another node acknowledged ones that are not applied."""
        deposed, *others = (b"".join(self.unapplied_commands(directory)) for directory in self.directories)
        return b"deposed" in deposed and any(b"tail" in commands for commands in others)

    def assert_is_served(self, nodes):
        """The running nodes have exactly the records and index entries of the notes."""
        notes = self.notes
        entries = defaultdict(list)
        for key, record in notes["records"].items():
            for name, values in record["indexes"].items():
                entries[name] += [(bytes.fromhex(value), bytes.fromhex(key)) for value in values]
        with closing(self.client(nodes)) as client:
            assert {record.key.hex(): noted(record) for record in client.scan()} == notes["records"]
            by_key = {key: noted(client.get(bytes.fromhex(key))) for key in notes["records"]}
            assert by_key == notes["records"]
            assert client.count() == len(notes["records"])
            assert client.index_sizes().keys() == {*entries, *notes.get("declared", ())}
            for name, expected in entries.items():
                found = client.find(name, prefix=b"", with_records=False)
                assert [(match.index_value, match.key) for match in found] == sorted(expected)

    def client(self, nodes, user="root"):
        return Client([node.grpc for node in nodes], token=self.token(user), timeout=60)

    def token(self, user):
        return self.notes.get("tokens", {}).get(user) if (self.folder / "notes.json").exists() else None


def run_command(cluster, nodes, *words):
    """Runs a command that must succeed, as the administrator if there is one. Returns its output."""
    if token := cluster.token("root"):
        (cluster.folder / "token").write_text(token)
        words = (*words, "--token-file", str(cluster.folder / "token"))
    done = run_ringhold(*words, "--endpoints", nodes[0].grpc, "--timeout", "60")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def recover_alone(cluster, node):
    """Makes a stopped node the only member of its cluster. Returns it without seeds."""
    done = run_ringhold("recover", "--unsafe", "--yes", "--data-dir", str(node.data_dir))
    assert done.returncode == 0, done.stdout + done.stderr
    return replace(node, arguments=["--engine", cluster.engine, "--host", "machine", "--disk-reserve-bytes", "0"])


def stored_level(node):
    """The feature level in the topology of a running node. Clients are told at least the minimum."""

    async def fetch():
        transport = HttpGossipTransport(guard=ClusterGuard("ringhold"), sender=RequestSender(node.cluster_secrets()))
        try:
            return await transport.request(node.http, TOPOLOGY_ROUTE, REQUEST_NEWEST, 60)
        finally:
            await transport.close()

    return json.loads(asyncio.run(fetch()))["feature_level"]


def noted(record):
    """A record as old_program.py notes it."""
    return {
        "value": sha256(record.value).hexdigest(),
        "version": record.version,
        "create_version": record.create_version,
        "indexes": {name: [value.hex() for value in values] for name, values in record.indexes.items()},
        "has_ttl": record.ttl_s is not None,
    }


def write_cluster(folder, release, engine):
    """Three nodes. node-1 is killed with entries that it could not commit, the others in the middle of their work."""
    cluster = StoppedCluster(folder, engine)
    for _ in range(ATTEMPTS_MAX):
        shutil.rmtree(folder)
        folder.mkdir()
        nodes = cluster.nodes(3, host=FIXTURE_HOST, release=release)
        with running_nodes(nodes):
            cluster.run_old_program("fill", nodes)
            cluster.run_old_program("depose", nodes, signalled=nodes[1:])
        with running_nodes(nodes[1:]) as others:
            cluster.run_old_program("finish", others, signalled=others)
        if cluster.has_log_tails():
            return cluster
    raise AssertionError("the nodes were never killed with entries that they had not applied")


def fixture_path(release, engine):
    return HERE / "fixtures" / f"{FIXTURE_NAMES[release]}-{engine}.tar.xz"


def unpack_cluster(folder, release, engine):
    unpack(fixture_path(release, engine), folder)
    return StoppedCluster(folder, engine)


def unpack(fixture, folder):
    with tarfile.open(fixture) as archive:
        for member in archive:
            path = folder / member.name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(archive.extractfile(member).read())


def write_fixture(release, engine):
    with tempfile.TemporaryDirectory() as name:
        pack(write_cluster(Path(name), release, engine).folder, fixture_path(release, engine), NOT_IN_FIXTURES)


def pack(folder, fixture, excluded):
    with tarfile.open(fixture, "w:xz") as archive:
        left_out = {path for pattern in excluded for path in folder.glob(pattern)}
        for path in sorted(path for path in folder.rglob("*") if path.is_file() and path not in left_out):
            assert bytes(folder) not in path.read_bytes(), f"{path} contains a path of this machine"
            member = tarfile.TarInfo(str(path.relative_to(folder)))
            member.size = path.stat().st_size
            with path.open("rb") as content:
                archive.addfile(member, content)


if __name__ == "__main__":
    for each_release in FIXTURE_NAMES:
        for each_engine in ENGINES:
            if not fixture_path(each_release, each_engine).exists():
                write_fixture(each_release, each_engine)
