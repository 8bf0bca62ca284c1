"""Runs a replica set of MongoDB with three members."""

import shutil
import time
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from .errors import BenchmarkFailed
from .servers import HOST, NODES, READY_TIMEOUT_S, Servers, free_ports
from .versus.drivers import MONGODB_OPTIONS

CACHE_GB = 2
"""The default, half of the machine's memory for each member, does not fit three times."""
ELECTION_TIMEOUT_MS = 3_600_000
"""The primary stays while the benchmark has suspended the members."""


def is_installed() -> bool:
    return shutil.which("mongod") is not None and find_spec("pymongo") is not None


class MongoDbServers(Servers):
    """The first member is the primary."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        super().__init__(folder, [member_command(folder, number, port) for number, port in enumerate(ports[:NODES])])

    def join(self) -> None:
        """Start an empty member, and add it to the replica set. Raises BenchmarkFailed."""
        number = len(self.servers)
        self._commands.append(member_command(self.folder, number, *free_ports(1)))
        self.servers.append(self._start(number))
        super().wait_until_ready()
        configuration = command_at(self.addresses[0], "replSetGetConfig")["config"]
        configuration["version"] += 1
        configuration["members"].append({"_id": number, "host": self.addresses[number], "priority": 0})
        command_at(self.addresses[0], "replSetReconfig", configuration)

    def wait_until_ready(self) -> None:
        """Form the replica set if it is new, and wait for a primary and two secondaries. Raises BenchmarkFailed."""
        from pymongo.errors import OperationFailure

        super().wait_until_ready()
        first, *others = self.addresses
        if command_at(first, "buildInfo")["debug"]:
            raise BenchmarkFailed("this mongod is a debug build, which is slower than a user's: run make mongodb-tools")
        members = [{"_id": at, "host": host, "priority": int(host == first)} for at, host in enumerate(self.addresses)]
        settings = {"electionTimeoutMillis": ELECTION_TIMEOUT_MS}
        configuration = {"_id": MONGODB_OPTIONS["replicaSet"], "members": members, "settings": settings}
        deadline, refusal = time.monotonic() + READY_TIMEOUT_S, None
        while time.monotonic() < deadline:
            try:
                state = command_at(first, "hello")
                if "setName" not in state:
                    command_at(first, "replSetInitiate", configuration)
                elif not state["isWritablePrimary"]:
                    command_at(first, "replSetStepUp")
                elif all(command_at(each, "hello")["secondary"] for each in others):
                    return
            except OperationFailure as error:  # a member is still starting
                refusal = error
            time.sleep(0.1)
        raise BenchmarkFailed(f"MongoDB has no primary with two secondaries after {READY_TIMEOUT_S:.0f} s: {refusal}")

    def restart_all(self) -> None:
        self.shut_down()
        super().restart_all()

    def shut_down(self) -> None:
        """Without a primary's wait for a successor, which no member can be."""
        from pymongo.errors import AutoReconnect

        for address in self.addresses:
            try:
                command_at(address, "shutdown", force=True, timeoutSecs=0)
            except AutoReconnect:  # the member ends without an answer
                continue


def member_command(folder: Path, number: int, port: int) -> tuple[str, list[str]]:
    path = folder / f"mongod-{number}"
    path.mkdir(parents=True, exist_ok=True)
    flags = {"replSet": MONGODB_OPTIONS["replicaSet"], "bind_ip": HOST, "port": port, "dbpath": path}
    flags |= {"wiredTigerCacheSizeGB": CACHE_GB, "setParameter": "diagnosticDataCollectionEnabled=false"}
    command = ["mongod", "--nounixsocket", "--quiet", *(f"--{flag}={value}" for flag, value in flags.items())]
    return f"{HOST}:{port}", command


def command_at(address: str, *command: object, **options: object) -> Any:
    from pymongo import MongoClient

    with MongoClient(address, directConnection=True) as client:
        return client.admin.command(*command, **options)
