"""Makes each Python process that has this folder in PYTHONPATH behave like the system that IMITATED_SYSTEM names.

It removes what CPython's documentation says that the system lacks, and adds the rules that the product has to follow
there. Compiled libraries are still those for Linux.
"""

import asyncio
import errno
import fcntl
import os
import resource
import select
import selectors
import signal
import sys
import time
from contextlib import suppress
from types import SimpleNamespace

F_FULLFSYNC = 51
OPEN_MAX = 10_240


def hide(module, names):
    for name in names.split():
        delattr(module, name)


def refuse_files_of_linux(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"} and str(arguments[0]).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def imitate_macos():
    """Each sync adds a line to the file IMITATED_SYNCS: its kind, and the name of the file."""
    fsync, control, getrlimit, setrlimit = os.fsync, fcntl.fcntl, resource.getrlimit, resource.setrlimit
    limits = [(256, resource.RLIM_INFINITY)]

    def sync(kind, descriptor):
        with open(os.environ.get("IMITATED_SYNCS", os.devnull), "a") as syncs:
            syncs.write(f"{kind} {os.path.basename(os.readlink(f'/proc/self/fd/{descriptor}'))}\n")
        fsync(descriptor)

    def set_limits(kind, wanted):
        if not 0 <= wanted[0] <= OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted)
        setrlimit(kind, tuple(min(each, getrlimit(kind)[1]) for each in wanted))

    hide(time, "CLOCK_BOOTTIME")
    hide(os, "fdatasync posix_fallocate posix_fadvise sched_getaffinity pipe2")
    os.process_cpu_count = os.cpu_count  # on Linux, it calls sched_getaffinity
    hide(select, "epoll")
    selectors.DefaultSelector = selectors.PollSelector
    fcntl.F_FULLFSYNC = F_FULLFSYNC
    fcntl.fcntl = lambda file, *request: sync("full", file) if request == (F_FULLFSYNC,) else control(file, *request)
    os.fsync = lambda descriptor: sync("plain", descriptor)
    resource.getrlimit, resource.setrlimit = lambda _: limits[-1], set_limits


def is_open(path):
    for descriptor in range(256):
        with suppress(OSError):
            if os.path.samestat(os.fstat(descriptor), os.stat(path)):
                return True
    return False


def follow_rules_of_windows(event, arguments):
    """A folder can't be opened, and an open file can't be renamed or removed."""
    is_folder = event == "open" and not isinstance(arguments[0], int) and os.path.isdir(arguments[0])
    if is_folder or (event in {"os.rename", "os.remove"} and is_open(arguments[0])):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), arguments[0])


def imitate_windows():
    def locking(descriptor, _mode, _length):
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES)) from None

    # Libraries that look at the name of the system would take their paths for Linux, which need what is hidden next.
    import concurrent.futures.thread  # noqa: F401
    import getpass  # noqa: F401
    import random  # noqa: F401

    import prompt_toolkit  # noqa: F401
    import typer  # noqa: F401

    hide(time, "CLOCK_BOOTTIME CLOCK_MONOTONIC clock_gettime")
    hide(signal, "pthread_sigmask setitimer alarm SIGHUP SIGKILL SIGPIPE SIGALRM SIGUSR1 SIGQUIT")
    hide(os, "O_NOFOLLOW O_DIRECTORY fork register_at_fork fchmod fdatasync posix_fallocate pread pwrite statvfs")
    hide(os, "fstatvfs geteuid getuid killpg sysconf sched_getaffinity")
    hide(asyncio.SelectorEventLoop, "add_signal_handler remove_signal_handler")
    sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "pwd", "grp"]))
    sys.modules["msvcrt"] = SimpleNamespace(LK_NBLCK=2, locking=locking)
    sys.addaudithook(follow_rules_of_windows)


{"macOS": imitate_macos, "Windows": imitate_windows}[os.environ["IMITATED_SYSTEM"]]()
sys.addaudithook(refuse_files_of_linux)
