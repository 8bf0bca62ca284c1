"""What differs between Linux, macOS and Windows. The README says what runs where.

It also has `asks_for_traces`, which reads OpenTelemetry's environment variables without importing that library.

Each function asks for the feature that it needs, not for the name of the system, so that tests can imitate a system by
hiding features. Every command imports this module before it handles signals, so it imports very little.
"""

import errno
import os
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import IO, Any

try:
    import fcntl
except ImportError:
    IS_POSIX = False
else:
    IS_POSIX = True

NO_FOLLOW: int = getattr(os, "O_NOFOLLOW", 0)
"""The flag of `os.open` that refuses a symbolic link. On Windows only privileged users can create one."""

WAIT_S_MAX = 3_600.0 if IS_POSIX else 0.2
"""The longest single wait for a lock. On Windows Ctrl-C takes effect only after it."""

FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None) if IS_POSIX else None
"""The `fcntl` request that empties the drive's cache, in which `fsync` leaves the data on macOS."""

DESCRIPTORS_MAX = 10_240
"""OPEN_MAX of macOS. Its hard limit is "unlimited", but it may refuse a soft limit above this one."""

LOCKED_OFFSET = 2**31 - 2
"""The byte to lock on Windows, which locks bytes and not files. Any byte will do, even one after the end."""

ZEROS_BYTES = 1024 * 1024


def _clock() -> Callable[[], float]:
    """A clock that runs during a suspend. CLOCK_MONOTONIC does on macOS, and `time.monotonic` only on Windows."""
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic if clock is None else partial(time.clock_gettime, clock)


now_s = _clock()
"""The seconds since an arbitrary point in time, including those while the machine was suspended."""


def suspended_s() -> float:
    """The seconds for which the machine has been suspended since an arbitrary point in time. 0 on Windows."""
    awake_clock = getattr(time, "CLOCK_UPTIME_RAW", getattr(time, "CLOCK_MONOTONIC", None))
    return 0.0 if awake_clock is None else now_s() - time.clock_gettime(awake_clock)


def sync(descriptor: int) -> None:
    """Make a file durable. Raises OSError."""
    if not _full_sync(descriptor):
        os.fsync(descriptor)


def sync_content(descriptor: int) -> None:
    """Make the content and the size of a file durable, but not its times. Raises OSError."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        sync(descriptor)


def sync_path(path: os.PathLike[str]) -> None:
    """Make a file, or the names in a directory, durable. Windows can't open a directory. Raises OSError."""
    if not IS_POSIX and os.path.isdir(path):
        return
    descriptor = os.open(path, os.O_RDONLY if IS_POSIX else os.O_RDWR)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


def complete_syncs(directory: os.PathLike[str]) -> None:
    """Make durable what a library has synced with a plain `fsync` on the drive of this directory. Raises OSError."""
    if FULL_SYNC is not None:
        sync_path(directory)


def _full_sync(descriptor: int) -> bool:
    """Sync with FULL_SYNC. False if the system or the file system lacks it, as network shares do."""
    if FULL_SYNC is None:
        return False
    try:
        fcntl.fcntl(descriptor, FULL_SYNC)
    except OSError as error:
        if error.errno not in {errno.ENOTSUP, errno.ENOTTY, errno.EINVAL}:
            raise
        return False
    return True


def allocate(descriptor: int, size: int) -> None:
    """Make an empty file occupy `size` bytes of its device. Raises OSError."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(descriptor, 0, size)
        return
    while size:
        size -= os.write(descriptor, bytes(min(size, ZEROS_BYTES)))
    sync(descriptor)


def lock_file_shared(descriptor: int) -> None:
    """Take a shared lock, as `lock_file` takes an exclusive one. POSIX only."""
    fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)


def unlock_file(descriptor: int) -> None:
    """Release a lock, including that of any copy of the descriptor. POSIX only."""
    fcntl.flock(descriptor, fcntl.LOCK_UN)


def lock_file(descriptor: int) -> None:
    """Lock a file until it is closed. Raises BlockingIOError if it is locked already."""
    if IS_POSIX:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return
    import msvcrt

    windows: Any = msvcrt  # its types are declared only for Windows
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    os.lseek(descriptor, LOCKED_OFFSET, os.SEEK_SET)
    try:
        windows.locking(descriptor, windows.LK_NBLCK, 1)
    except PermissionError as error:
        raise BlockingIOError(errno.EAGAIN, "the file is locked") from error
    finally:
        os.lseek(descriptor, position, os.SEEK_SET)


def allow_rename(file: IO[bytes]) -> None:
    """Prepare an open file for being renamed or removed. Windows needs it closed; elsewhere it keeps its lock."""
    if not IS_POSIX:
        file.close()


def set_mode(descriptor: int, mode: int) -> None:
    """Set who may use a file. On Windows a file has the permissions of its directory. Raises OSError."""
    if IS_POSIX:
        os.fchmod(descriptor, mode)


def is_broken_pipe(error: OSError) -> bool:
    """Whether a write has failed because the reader of the pipe is gone."""
    return isinstance(error, BrokenPipeError) or (not IS_POSIX and error.errno == errno.EINVAL and not error.filename)


def undelivered_bytes(descriptor: int) -> int:
    """The bytes written to a TCP socket that the other machine has not acknowledged. 0 if the system does not tell."""
    if not IS_POSIX:
        return 0
    import termios

    try:
        count = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))
    except OSError:  # macOS answers only for terminals
        return 0
    return int.from_bytes(count, sys.byteorder)


def descriptors_max() -> int:
    """The number of files and connections that this process may be allowed to have open. Not on Windows."""
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        return hard
    return DESCRIPTORS_MAX if soft == resource.RLIM_INFINITY else max(soft, DESCRIPTORS_MAX)


def asks_for_traces() -> bool:
    """Whether OpenTelemetry's variables name a collector. Its default one must be asked for, as the exporter `otlp`."""
    exporters = os.environ.get("OTEL_TRACES_EXPORTER", "").lower().replace(",", " ").split()
    if os.environ.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return False
    if exporters:
        return "otlp" in exporters
    return bool(os.environ.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") or os.environ.get("OTEL_EXPORTER_OTLP_ENDPOINT"))


def unblock_signal(number: signal.Signals) -> None:
    """Receive a signal even if the parent process has blocked it."""
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])


def control_device(descriptor: int, request: int, argument: bytes) -> None:
    """Make an `ioctl` request. Only nodes call it, and they do not run on Windows. Raises OSError."""
    fcntl.ioctl(descriptor, request, argument)


def around_forks(*, before: Callable[[], None], in_parent: Callable[[], None], in_child: Callable[[], None]) -> None:
    """Call these functions at each fork of this process. Windows has no forks."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)
