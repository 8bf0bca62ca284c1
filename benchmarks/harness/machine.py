"""Describes the machine on which the figures were taken."""

import os
import platform
import shutil
import sqlite3
import subprocess
import tempfile
import time
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from statistics import median

import ringhold

SYNCS = 100
TOOLS = ("ghz", "etcd", "mongod", "postgres")
PACKAGES = ("grpcio", "protobuf", "aiohttp", "sqlitedict", "rocksdict", "aetcd", "pymongo", "psycopg")


def describe_machine(folder: Path) -> dict[str, str]:
    """Hardware and versions. `folder` must be on the disk that the nodes write to."""
    return {
        "processor": f"{processor()}, {os.cpu_count()} cores",
        "memory": f"{os.sysconf('SC_PAGE_SIZE') * os.sysconf('SC_PHYS_PAGES') / 2**30:.0f} GiB",
        "disk": f"one fdatasync takes {sync_ms(folder):.2f} ms",
        "system": f"{platform.system()} {platform.release()}",
        "python": f"{platform.python_implementation()} {platform.python_version()}",
        "ringhold": ringhold.__version__,
        "sqlite": sqlite3.sqlite_version,
        **{tool: first_line([tool, "--version"]) for tool in TOOLS if shutil.which(tool)},
        **{package: version(package) for package in PACKAGES if is_installed(package)},
    }


def is_installed(package: str) -> bool:
    """Whether a package is installed. Some are needed only by one table or one engine."""
    try:
        version(package)
    except PackageNotFoundError:
        return False
    return True


def processor() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), "unknown")


def first_line(command: list[str]) -> str:
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    return (done.stdout or done.stderr).splitlines()[0]


def sync_ms(folder: Path) -> float:
    """Median milliseconds of a 4 KiB write with fdatasync."""
    spent = []
    with tempfile.TemporaryFile(dir=folder) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(bytes(4096))
            file.flush()
            os.fdatasync(file.fileno())
            spent.append(time.perf_counter() - began)
    return 1000 * median(spent)
