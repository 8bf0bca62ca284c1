"""What the drill does to its cluster. Each change returns when all replicas are in place and have caught up."""

import asyncio
import shutil

from ringhold import AsyncClient, RingholdError
from ringhold.ring.topology import HEAL_AFTER_S_DEFAULT

from ..systems.servers import NODES, POLL_S, Cluster, Server

LOST = 0
"""The node that was loaded. Without it, every record that is verified has been copied."""
STOPPED = 1
HEAL_AFTER_S = 5
"""The default would only add ten minutes of waiting."""


def name_of(number: int) -> str:
    return f"node-{number + 1}"


class Changes:
    """All methods raise BenchmarkFailed if a node ends unasked, and leave time limits to the caller."""

    def __init__(self, cluster: Cluster, client: AsyncClient, poll_s: float = POLL_S) -> None:
        self._poll_s = poll_s
        self._cluster = cluster
        self._admin = client.admin
        self._down: set[int] = set()
        self.waiting_for = ""

    @property
    def running(self) -> dict[str, Server]:
        servers = enumerate(self._cluster.servers)
        return {name_of(number): server for number, server in servers if number not in self._down}

    async def start_second_node(self) -> None:
        """Returns as soon as both nodes serve, which is before the replicas are copied."""
        self._cluster.join()
        await asyncio.to_thread(self._cluster.wait_until_ready)

    async def grow_to_three(self) -> None:
        while len(self._cluster.servers) < NODES:
            self._cluster.join()
        await self.settle()

    async def join(self) -> None:
        self._cluster.join()
        await self.settle()

    async def stop_for(self, seconds: float) -> None:
        await self._admin.set_maintenance(name_of(STOPPED), on=True)  # or a long absence would be healed
        self._cluster.servers[STOPPED].process.terminate()
        await self._wait_until_ended(STOPPED)
        await asyncio.sleep(seconds)

    async def bring_back(self) -> None:
        self._cluster.restart(STOPPED)
        self._down.remove(STOPPED)
        await self.settle()
        await self._admin.set_maintenance(name_of(STOPPED), on=False)

    async def lose_and_heal(self) -> None:
        await self._admin.set_heal_after(HEAL_AFTER_S)
        self._cluster.kill(LOST)
        await self._wait_until_ended(LOST)
        await asyncio.to_thread(shutil.rmtree, self._cluster.folder / name_of(LOST))
        await self.settle()
        await self._admin.set_heal_after(HEAL_AFTER_S_DEFAULT)
        await self._admin.remove_node(name_of(LOST))

    async def decommission_newest(self) -> None:
        newest = len(self._cluster.servers) - 1
        await self._admin.decommission(name_of(newest))
        self._down.add(newest)
        await self.settle()
        await self._wait_until_ended(newest)

    async def settle(self) -> None:
        while reason := await self.reason_not_settled():
            self.waiting_for = reason
            await asyncio.sleep(self._poll_s)
        self.waiting_for = ""

    async def reason_not_settled(self) -> str:
        for server in self.running.values():
            server.check_running()
        try:
            status = await self._admin.status(timeout=5.0)
        except RingholdError as error:
            return f"no status: {error}"
        if not status.is_settled:
            moves = [f"{move.partition} {move.step} {move.bytes_done / 1e6:.0f} MB" for move in status.moves]
            return f"moves: {', '.join(moves)}"
        holders = {each.node.name for each in status.nodes if each.node.state != "REMOVED" and not each.node.vacated}
        if holders != self.running.keys():
            return f"the cluster counts on {sorted(holders)}: {[each.message for each in status.problems]}"
        if status.effective_replication_factor < min(NODES, len(holders)):
            return f"replicas are missing: {[each.message for each in status.problems]}"
        for name, server in self.running.items():
            if not await asyncio.to_thread(self._cluster.passes, server, "caught-up"):
                return f"{name} has not caught up"
        return ""

    async def _wait_until_ended(self, number: int) -> None:
        self._down.add(number)
        self.waiting_for = f"{name_of(number)} has not ended"
        server = self._cluster.servers[number]
        while server.process.poll() is None:  # noqa: ASYNC110 - the state of another process
            await asyncio.sleep(POLL_S)
        self.waiting_for = ""
        if server.process.returncode > 0:
            server.check_running()
