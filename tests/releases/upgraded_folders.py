"""Runs `ringhold upgrade`, kills it at chosen steps, and reads the folders that it leaves."""

import json
import os
import signal
import sys
from contextlib import closing
from hashlib import sha256

from support.forked_processes import fork_server

from ringhold import Record
from ringhold.node.cli.app import main
from ringhold.node.state.own_records.topology_store import TOPOLOGY_KEY, stored_topology
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.keyspace import Kind
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.scanning import scan_all
from ringhold.ring.hashing import partition_of

from .stopped_clusters import noted

CHANGES = {"os.rename", "os.remove", "os.mkdir", "os.rmdir", "open", "sqlite3.connect"}
"""The audit events before which a process can be killed."""


def upgrade(*arguments):
    """The exit code of the command, which runs in this process."""
    return main(["upgrade", *map(str, arguments)])


def is_killed_at(step, *arguments):
    """Run the command, and kill it before its change of a file with this number. False if it has fewer changes."""
    process = fork_server().Process(target=upgrade_until, args=(step, arguments))
    process.start()
    process.join()
    assert process.exitcode in (0, -signal.SIGKILL)
    return process.exitcode != 0


def upgrade_until(step, arguments):
    steps = iter(range(step))

    def count(event, details):
        is_change = event in CHANGES and (event != "open" or details[2] & (os.O_WRONLY | os.O_RDWR))
        if is_change and not any(part in str(details[0]) for part in ("pycache", ".lock")) and next(steps, -1) < 0:
            os.kill(os.getpid(), signal.SIGKILL)

    os.environ["TMPDIR"] = str(arguments[-1])  # what a killed process leaves there is deleted with the test's folder
    sys.stdout = open(os.devnull, "w")  # noqa: SIM115 - until the process ends
    sys.addaudithook(count)
    sys.exit(upgrade(*arguments))


def format_of(directory):
    return json.loads((directory / "identity.json").read_text())["format"]


def files_of(directory):
    """The checksum of each file, and None for each folder."""
    paths = (path for path in directory.rglob("*") if path.name != "node.lock")
    return {
        path.relative_to(directory): sha256(path.read_bytes()).digest() if path.is_file() else None for path in paths
    }


def topology_of(directory, engine_name):
    with closing(open_engine(engine_name, directory / "engine")) as engine:
        return stored_topology(engine, TOPOLOGY_KEY)


def stored_records(directories, engine_name):
    """The records of upgraded folders, as old_program.py notes them. Each is equal on all targets of its partition."""
    records, copies = {}, {}
    topology = topology_of(directories[0], engine_name)
    for directory in directories:
        assert topology_of(directory, engine_name) == topology
        with closing(open_engine(engine_name, directory / "engine")) as engine:
            for stored_key, stored in scan_all(engine, keyspace.prefix(Kind.ROW, 1), Kind.ROW.bounds.end):
                group, key = keyspace.split_row_key(stored_key)
                assert group == partition_of(key, topology.partitions) + 1
                row, indexes = decode_row(verify_checksum(stored)), {}
                for name, value in row.indexes:
                    indexes.setdefault(name, []).append(value)
                record = noted(Record(key, row.value, row.version, row.create_version, indexes))
                assert records.setdefault(key.hex(), record) == record
                copies.setdefault((group, key), set()).add(directory.name)
    for (group, _), names in copies.items():
        assert names == {topology.node(node_id).name for node_id in topology.targets_of(group)}
    return records
