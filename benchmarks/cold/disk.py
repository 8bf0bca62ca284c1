"""Builds slow_disk.c, and controls it while nodes run. Needs Linux and `cc`."""

import struct
import subprocess
from pathlib import Path

PAGE_BYTES = 4096
CONTROL = struct.Struct("qqq")


class SlowDisk:
    """Processes that start with `environment` use it. It is off until `set_cache` is called."""

    def __init__(self, folder: Path) -> None:
        library, self._control = folder / "slow_disk.so", folder / "slow_disk.control"
        subprocess.run(
            ["cc", "-O2", "-shared", "-fPIC", Path(__file__).with_name("slow_disk.c"), "-o", library], check=True
        )
        self._control.write_bytes(bytes(CONTROL.size))
        self.environment = {"LD_PRELOAD": str(library), "SLOW_DISK_CONTROL": str(self._control)}

    def set_cache(self, size: int) -> None:
        """The bytes of each node's page cache. With 0, no read is slow."""
        with self._control.open("r+b") as file:  # it is mapped, so it must not be truncated
            file.write(CONTROL.pack(size // PAGE_BYTES, 0, 0))

    def reads(self) -> tuple[int, int]:
        """The slow reads of all nodes so far, and those among them that an event loop has made."""
        _, reads, on_loops = CONTROL.unpack(self._control.read_bytes())
        return reads, on_loops
