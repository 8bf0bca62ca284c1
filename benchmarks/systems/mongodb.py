"""Runs a replica set of MongoDB with three members."""

import shutil
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ..harness.errors import BenchmarkFailed
from .servers import HOST, NODES, READY_TIMEOUT_S, Servers

REPLICA_SET = "bench"
COMMON_FLAGS = (
    "--nounixsocket",
    "--quiet",
    f"--bind_ip={HOST}",
    "--setParameter=diagnosticDataCollectionEnabled=false",
)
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

    def wait_until_ready(self) -> None:
        """Form the replica set if it is new, and wait for a primary and two secondaries. Raises BenchmarkFailed."""
        super().wait_until_ready()
        wait_for_primary(self.addresses)

    def restart_all(self) -> None:
        shut_down(self.addresses)
        super().restart_all()


def wait_for_primary(addresses: Sequence[str]) -> None:
    """Make the first member of a replica set its primary, and wait for the secondaries. Raises BenchmarkFailed."""
    from pymongo.errors import OperationFailure

    first, *others = addresses
    if command_at(first, "buildInfo")["debug"]:
        raise BenchmarkFailed("this mongod is a debug build, which is slower than a user's: run make mongodb-tools")
    members = [{"_id": at, "host": host, "priority": int(host == first)} for at, host in enumerate(addresses)]
    settings = {"electionTimeoutMillis": ELECTION_TIMEOUT_MS}
    configuration = {"_id": REPLICA_SET, "members": members, "settings": settings}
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
    raise BenchmarkFailed(f"MongoDB has no primary with its secondaries after {READY_TIMEOUT_S:.0f} s: {refusal}")


def shut_down(addresses: Sequence[str]) -> None:
    """Without a primary's wait for a successor, which no member can be."""
    from pymongo.errors import AutoReconnect

    def end(address: str) -> None:
        with suppress(AutoReconnect):  # the member ends without an answer
            command_at(address, "shutdown", force=True, timeoutSecs=0)

    with ThreadPoolExecutor(len(addresses)) as threads:
        list(threads.map(end, addresses))


def member_command(folder: Path, number: int, port: int) -> tuple[str, list[str]]:
    path = folder / f"mongod-{number}"
    path.mkdir(parents=True, exist_ok=True)
    flags = {"replSet": REPLICA_SET, "port": port, "dbpath": path, "wiredTigerCacheSizeGB": CACHE_GB}
    return f"{HOST}:{port}", ["mongod", *COMMON_FLAGS, *(f"--{flag}={value}" for flag, value in flags.items())]


def command_at(address: str, *command: object, **options: object) -> Any:
    from pymongo import MongoClient

    with MongoClient(address, directConnection=True) as client:
        return client.admin.command(*command, **options)
