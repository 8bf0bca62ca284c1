"""Runs PostgreSQL with two standbys. A commit returns when the primary and one of them have synced it."""

import os
import pwd
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ..harness.errors import BenchmarkFailed
from ..versus.postgresql_drivers import USER, connection_options
from .servers import HOST, NODES, READY_TIMEOUT_S, Server, Servers

SETTINGS = {
    "listen_addresses": HOST,
    "unix_socket_directories": "",
    "synchronous_standby_names": "ANY 1 (*)",
    "shared_buffers": "512MB",
    "random_page_cost": 1.1,  # the default is for rotating disks
    "wal_keep_size": "2GB",  # the standby for which no commit waits may fall behind in a load
    "wal_sender_timeout": 0,  # the standbys stay connected while the benchmark has suspended them
    "wal_receiver_timeout": 0,
    "wal_retrieve_retry_interval": "100ms",
}


def is_installed() -> bool:
    return shutil.which("postgres") is not None and find_spec("psycopg") is not None


class Postmaster(Server):
    """It has a child process for each connection and each background job."""

    def cpu_s(self) -> float:
        """With the children that have ended. Their time moves to the parent, which must not happen in between."""
        import psutil

        while True:
            self.check_running()
            parent, *children = self._of_each("cpu_times")
            if psutil.Process(self.process.pid).cpu_times()[2:4] == parent[2:4]:
                return sum(sum(times[:4]) for times in (parent, *children))

    def send_signal(self, number: int) -> None:
        if number != signal.SIGKILL:
            self._of_each("send_signal", number)
            return
        self._of_each("send_signal", signal.SIGCONT)
        self.process.send_signal(signal.SIGQUIT)  # as abrupt, but it ends the children and frees the shared memory

    def _of_each(self, method: str, *arguments: int) -> list[Any]:
        import psutil

        if self.process.poll() is not None:
            return []
        parent = psutil.Process(self.process.pid)
        results = [getattr(parent, method)(*arguments)]
        for child in parent.children():
            with suppress(psutil.NoSuchProcess):  # its connection has just ended
                results.append(getattr(child, method)(*arguments))
        return results


class PostgreSqlServers(Servers):
    """The first server is the primary. Raises BenchmarkFailed if their folders can't be made."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        folders = [folder.resolve() / f"postgres-{number}" for number in range(NODES)]
        if not folders[0].exists():
            create_folders(folders, ports[0])
        self.password = (folder / "password").read_text()
        flags = [f"--{name}={value}" for name, value in SETTINGS.items()]
        commands = [
            (f"{HOST}:{port}", [*without_root(), "postgres", "-D", str(own), "-p", str(port), *flags])
            for own, port in zip(folders, ports, strict=False)
        ]
        super().__init__(folder, commands)

    def _start(self, number: int) -> Server:
        server = super()._start(number)
        return Postmaster(server.address, server.log, server.process)

    def wait_until_ready(self) -> None:
        """Wait until commits count on all standbys. Raises BenchmarkFailed."""
        from psycopg import OperationalError

        super().wait_until_ready()
        deadline, refusal = time.monotonic() + READY_TIMEOUT_S, None
        while time.monotonic() < deadline:
            for server in self.servers:
                server.check_running()
            try:
                standbys = self._execute("SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'")
                if standbys == len(self.servers) - 1:
                    return
            except OperationalError as error:  # the primary is still starting
                refusal = error
            time.sleep(0.1)
        raise BenchmarkFailed(f"PostgreSQL has no primary with its standbys after {READY_TIMEOUT_S:.0f} s: {refusal}")

    def restart_all(self) -> None:
        """Its planner gets the statistics that it would have a minute after a load."""
        self._execute("VACUUM ANALYZE")
        super().restart_all()

    def _execute(self, statement: str) -> int:
        """Returns the number of rows."""
        from psycopg import connect

        with connect(**connection_options(self.addresses[0], self.password)) as connection:
            return connection.execute(statement).rowcount


def without_root() -> list[str]:
    """The beginning of a command. PostgreSQL does not run as root."""
    if os.geteuid():
        return []
    nobody = pwd.getpwnam("nobody")
    return ["setpriv", f"--reuid={nobody.pw_uid}", f"--regid={nobody.pw_gid}", "--clear-groups"]


def create_folders(folders: Sequence[Path], primary_port: int) -> None:
    """The standbys begin as copies of the empty primary. Raises BenchmarkFailed."""
    primary, *standbys = folders
    password_file, password = primary.with_name("password"), secrets.token_hex(16)
    password_file.touch(0o600)
    password_file.write_text(password)
    if without_root():
        for path in (primary.parent, password_file):
            shutil.chown(path, "nobody")
    options = ["-U", USER, "-A", "scram-sha-256", f"--pwfile={password_file}", "--locale=C", "-E", "UTF8", "--no-sync"]
    made = subprocess.run([*without_root(), "initdb", *options, primary], capture_output=True, text=True, check=False)
    if made.returncode:
        hint = " (under root, the user nobody must be able to enter this folder)" if without_root() else ""
        raise BenchmarkFailed(f"initdb has failed in {primary.parent}{hint}: {made.stderr.strip()}")
    source = f"host={HOST} port={primary_port} user={USER} password={password}"
    for standby in standbys:
        subprocess.run(["cp", "-a", primary, standby], check=True)
        subprocess.run([*without_root(), "touch", standby / "standby.signal"], check=True)
        (standby / "postgresql.auto.conf").write_text(f"primary_conninfo = '{source}'\n")
