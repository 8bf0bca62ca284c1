"""A device whose free space follows from what the engines of simulated machines store."""

from collections.abc import Sequence

from support.fake_device import FakeDevice

from ringhold.node.state.datadir.disk_space import DiskSpace

from .machines import DISK_RESERVE_BYTES, Machine


class SharedDevice(FakeDevice):
    """The device of these machines. It has `room_bytes` for moves, until their engines grow."""

    def __init__(self, machines: Sequence[Machine], room_bytes: int) -> None:
        self._machines = machines
        self.free_bytes_min = 2 * DISK_RESERVE_BYTES + room_bytes
        super().__init__(self.free_bytes_min, self._used_bytes() + self.free_bytes_min)
        for machine in machines:
            machine.device.disk_space = self.disk_space  # a running node keeps its device

    def _used_bytes(self) -> int:
        return sum(machine.engine.stats().disk_bytes for machine in self._machines)

    async def disk_space(self) -> DiskSpace:
        self.free_bytes = max(0, self.total_bytes - self._used_bytes())
        self.free_bytes_min = min(self.free_bytes_min, self.free_bytes)
        return DiskSpace(self.free_bytes, self.total_bytes)
