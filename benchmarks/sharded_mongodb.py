"""Runs MongoDB with three shards of three members each, behind one mongos.

Like Ringhold, it has three leaders and three copies. The config server has one member: no measured call reaches it.
"""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .mongodb import COMMON_FLAGS, command_at, member_command, shut_down, wait_for_primary
from .servers import HOST, NODES, Servers
from .versus import sales

PROCESSES = NODES * NODES + 2
CONFIG = "config"
SHARD_KEYS = {"tickets": "buyer", **dict.fromkeys(("people", "accounts", "orders", *sales.INDEXES), "_id")}
"""What Ringhold hashes to place the same records."""


class ShardedMongoDbServers(Servers):
    """The first is mongos, and the second the config server."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        names = [CONFIG, *(f"shard-{number // NODES}" for number in range(NODES * NODES))]
        mongos = ["mongos", *COMMON_FLAGS, f"--port={ports[0]}", f"--configdb={CONFIG}/{HOST}:{ports[1]}"]
        commands = [(f"{HOST}:{ports[0]}", mongos)]
        self._members: dict[str, list[str]] = {}
        for number, (name, port) in enumerate(zip(names, ports[1:], strict=True)):
            address, command = member_command(folder, number, port, name, sets=NODES)
            commands.append((address, [*command, "--configsvr" if name == CONFIG else "--shardsvr"]))
            self._members.setdefault(name, []).append(address)
        super().__init__(folder, commands)

    def wait_until_ready(self) -> None:
        """Form the replica sets if they are new, and wait for their primaries. Raises BenchmarkFailed."""
        self.wait_for(self.servers[1:2])
        wait_for_primary(CONFIG, self.addresses[1:2])  # the others may not listen before that
        self.wait_for(self.servers[2:])
        with ThreadPoolExecutor() as threads:
            list(threads.map(wait_for_primary, self._members, self._members.values()))
        super().wait_until_ready()

    def shard(self) -> None:
        """Give each shard a third of each collection. This can be repeated."""
        mongos = self.addresses[0]
        for name, members in self._members.items():
            if name != CONFIG:
                command_at(mongos, "addShard", f"{name}/{','.join(members)}")
        for collection, field in SHARD_KEYS.items():
            command_at(mongos, "shardCollection", f"bench.{collection}", key={field: "hashed"})

    def restart_all(self) -> None:
        mongos, config, *members = self.addresses
        for addresses in ([mongos], members, [config]):
            shut_down(addresses)
        super().restart_all()
