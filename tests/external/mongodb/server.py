"""Runs a real MongoDB on loopback."""

import subprocess
from contextlib import contextmanager, suppress

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure
from support.nodes import wait_until
from support.ports import free_ports


@contextmanager
def running_mongodb(folder):
    """Yields an empty database."""

    (port,) = free_ports(1)
    command = ["mongod", "--nounixsocket", "--bind_ip=127.0.0.1", f"--port={port}", f"--dbpath={folder}"]
    options = {"uuidRepresentation": "standard", "tz_aware": True, "serverSelectionTimeoutMS": 2_000}

    def is_ready():
        assert server.poll() is None
        with suppress(ConnectionFailure):
            return client.admin.command("ping")
        return False

    with subprocess.Popen([*command, f"--logpath={folder / 'log'}"]) as server:
        try:
            with MongoClient("127.0.0.1", port, **options) as client:
                wait_until(is_ready, "MongoDB is ready")
                yield client.compared
        finally:
            server.kill()
