"""The fake of `Device`, whose free space a test sets."""

from ringhold.node.state.datadir.disk_space import DiskSpace


class FakeDevice:
    """A device for tests. By default it is large and empty."""

    def __init__(self, free_bytes: int = 1024**4, total_bytes: int = 1024**4) -> None:
        self.free_bytes = free_bytes
        self.total_bytes = total_bytes

    async def disk_space(self) -> DiskSpace:
        return DiskSpace(self.free_bytes, self.total_bytes)
