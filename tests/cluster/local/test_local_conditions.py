"""`Client.local` with other users, other machines, full disks, dropped clients and a laptop that sleeps."""

import asyncio
import json
import os
import shutil
import signal
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.devices import leave_free, small_disk
from support.local_directories import nodes_of, wait_until_stopped
from support.nodes import wait_until

from ringhold import AsyncClient, Client, InDoubt
from ringhold.api.connecting import directories
from ringhold.api.connecting.directories import DATABASE_FILES, check_owners
from ringhold.core.local.locks import LockFile

OTHER_USER = 65534

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root may change owners and mount devices")

HIDDEN_CREATOR_LOCKS = """
import fcntl, os

creators = {}
real_open, real_close, real_flock = os.open, os.close, fcntl.flock

def open_file(path, flags, *rest, **options):
    is_new = not os.path.lexists(path)
    descriptor = real_open(path, flags, *rest, **options)
    creators[descriptor] = is_new and flags & os.O_CREAT
    return descriptor

os.open = open_file
os.close = lambda descriptor: (creators.pop(descriptor, None), real_close(descriptor))[1]
fcntl.flock = lambda descriptor, operation: None if creators.get(descriptor) else real_flock(descriptor, operation)
"""

SUSPENDABLE_CLOCK = """
import mmap, pathlib, time

with pathlib.Path(__file__).with_name("slept").open("r+b") as file:
    slept_s = memoryview(mmap.mmap(file.fileno(), 8)).cast("d")
real = time.clock_gettime
time.clock_gettime = lambda clock: real(clock) + slept_s[0] * (clock == time.CLOCK_BOOTTIME)
"""

SLEEPING = """
import asyncio, json, os, pathlib, signal, sys, threading
from sitecustomize import slept_s
from ringhold import AsyncClient, Client

def sleep_during_next_call():
    def wake():
        slept_s[0] += 8 * 3600
        threading.Timer(0.7, os.kill, [node, signal.SIGCONT]).start()  # the client notices the time first
    os.kill(node, signal.SIGSTOP)
    threading.Timer(0.2, wake).start()

async def count():
    async with AsyncClient.local(sys.argv[1], timeout=60) as client:
        for _ in range(20):  # until it has a direct connection
            await client.increment("async")
        sleep_during_next_call()
        print(await client.increment("async"))

def lose_once(txn):
    runs.append(txn.get("n"))
    txn.set("n", "0")
    if len(runs) == 1:
        other = threading.Thread(target=client.increment, args=["n"])
        other.start()
        other.join()
        slept_s[0] += 8 * 3600

with Client.local(sys.argv[1], timeout=60) as client:
    node = json.loads(pathlib.Path(sys.argv[1], "local.node").read_text())["pid"]
    for _ in range(20):
        client.increment("n")
    sleep_during_next_call()
    print(client.increment("n"))
    asyncio.run(count())
    runs = []
    client.transaction(lose_once)
    print(len(runs))
"""


def customize_python(folder: Path, code: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """New processes run the code first."""
    (folder / "sitecustomize.py").write_text(code)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
    monkeypatch.syspath_prepend(folder)  # a node gets the path of its client


def output_of(program: str, path: Path) -> str:
    return subprocess.check_output([sys.executable, "-P", "-c", program, str(path)], text=True, timeout=120)


def state_of(path: Path) -> dict[Path, tuple[int, int]]:
    return {each: (each.stat().st_uid, each.stat().st_mtime_ns) for each in (path, *path.rglob("*"))}


@contextmanager
def as_other_user() -> Iterator[None]:
    os.seteuid(OTHER_USER)
    try:
        yield
    finally:
        os.seteuid(0)


@needs_root
@pytest.mark.parametrize("name", [".", *DATABASE_FILES, "local.token.new"])
def test_what_belongs_to_another_user_is_refused_unchanged(tmp_path: Path, name: str) -> None:
    """Root is no exception, because its files would lock the owner out."""
    (tmp_path / name).touch()
    os.chown(tmp_path / name, OTHER_USER, OTHER_USER)
    before = state_of(tmp_path)
    with pytest.raises(RuntimeError, match=f"belongs to another user .uid {OTHER_USER}"):
        Client.local(tmp_path)
    assert state_of(tmp_path) == before


@needs_root
def test_an_address_file_that_appears_after_the_check_is_not_read(tmp_path: Path) -> None:
    """The open descriptor decides."""
    (tmp_path / "local.node").touch()
    os.chown(tmp_path / "local.node", OTHER_USER, OTHER_USER)
    with pytest.raises(PermissionError, match="another user"):
        directories.NodeHandle(tmp_path)


@needs_root
def test_a_user_may_use_what_root_has_made_writable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A volume belongs to root, and so does /tmp. Root's private database is refused."""
    tmp_path.chmod(0o1777)
    monkeypatch.chdir(tmp_path)  # the user can't pass its parents
    Path("local.lock").touch(0o600)
    with as_other_user(), pytest.raises(PermissionError, match=r"local\.lock belongs to another user .uid 0"):
        check_owners(Path())
    Path("local.lock").chmod(0o666)
    with as_other_user():
        Path("own").mkdir()
        for path in (Path(), Path("own")):
            check_owners(path)
            LockFile(path / "local.lock", os.O_CREAT).close()


@needs_root
@pytest.mark.long
def test_a_mount_of_another_user_opens_and_stays_readable_when_it_is_full(tmp_path: Path) -> None:
    """A container's root uses a directory of the host's user. Without a ballast the error names the full disk."""
    with small_disk(tmp_path / "disk", "100m") as disk:
        os.chown(disk, OTHER_USER, OTHER_USER)
        with Client.local(disk, timeout=60) as client:
            client.set("note", "kept", {"kind": "text"})
        leave_free(disk, 0)
        with Client.local(disk, timeout=60) as client:
            assert client.get("note").value == b"kept"
            assert [each.key for each in client.find("kind", "text")] == [b"note"]
        leave_free(disk, 0)
        with pytest.raises(RuntimeError, match=r"(?i)no space"):
            Client.local(disk)


@needs_root
def test_a_subdirectory_of_a_mount_may_belong_to_the_owner_of_the_mount(tmp_path: Path) -> None:
    """A project with an empty `data` directory is mounted into a container that runs as root."""
    with small_disk(tmp_path / "project", "1m") as project:
        data = project / "data"
        data.mkdir()
        for path in (project, data):
            os.chown(path, OTHER_USER, OTHER_USER)
        check_owners(data)
        (data / "local.lock").touch()
        os.chown(data / "local.lock", OTHER_USER, OTHER_USER)
        with pytest.raises(PermissionError, match=r"local\.lock belongs to another user"):
            check_owners(data)
        os.chown(data, OTHER_USER - 1, OTHER_USER)
        with pytest.raises(PermissionError, match="it belongs to another user"):
            check_owners(data)


@needs_root
def test_an_own_database_in_a_directory_of_another_user_is_accepted(tmp_path: Path) -> None:
    """Earlier releases have created such directories. Unrelated files may have any owner."""
    (tmp_path / "engine").mkdir()
    (tmp_path / "notes.txt").touch()
    for path in (tmp_path, tmp_path / "notes.txt"):
        os.chown(path, OTHER_USER, OTHER_USER)
    check_owners(tmp_path)


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "reason"), [("os.kill(os.getpid(), 9)", "status -9.*killed"), ("sys.exit('broken')", "(?s)says:.*broken")]
)
def test_a_failed_start_gives_a_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: str, reason: str) -> None:
    """The log is quoted only if it has something."""
    customize_python(tmp_path, f"import os, sys; {code}", monkeypatch)
    with pytest.raises(RuntimeError, match=reason):
        Client.local(tmp_path / "data")


@pytest.mark.long
def test_no_lock_is_taken_through_the_descriptor_that_has_created_its_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Docker Desktop's bind mounts are reported to hide such locks."""
    customize_python(tmp_path, HIDDEN_CREATOR_LOCKS, monkeypatch)
    program = """
import pathlib, sys
from ringhold import Client
from ringhold.core.local.locks import LockFile

with Client.local(sys.argv[1], timeout=60) as client:
    names = ["local.lock", "local.node", "node.lock", "engine/engine.lock"]
    print(client.increment("n"), [name for name in names if LockFile(pathlib.Path(sys.argv[1], name)).try_exclusive()])
"""
    assert output_of(program, tmp_path / "data") == "1 []\n"


@pytest.mark.long
def test_a_second_export_is_refused_if_such_locks_are_hidden(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both would append to one file."""
    customize_python(tmp_path, HIDDEN_CREATOR_LOCKS, monkeypatch)
    program = """
import pathlib, sys
from ringhold.api.bulk.exporting import BulkError, ExportFile

try:
    exports = [ExportFile(path=pathlib.Path(sys.argv[1]), encoding=None, checkpoint=None) for _ in range(2)]
except BulkError as error:
    print(error)
"""
    assert "another export is writing" in output_of(program, tmp_path / "all.csv")


@pytest.mark.long
@pytest.mark.skipif(not directories.boot_id(), reason="this system has no boot ID")
def test_a_second_machine_is_refused_only_while_the_node_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file system may show the first machine's locks or not. What a crash has left opens anywhere."""
    path = tmp_path / "data"
    with Client.local(path, timeout=60) as client:
        client.increment("n")
        monkeypatch.setattr(directories, "boot_id", lambda: "another machine")
        with pytest.raises(RuntimeError, match="open on another machine"):
            Client.local(path)
        with monkeypatch.context() as unshared_locks:
            unshared_locks.setattr(LockFile, "_try", lambda *_: True)
            unshared_locks.setattr(directories, "REMOTE_NODE_WAIT_S", 60)
            with pytest.raises(RuntimeError, match="open on another machine"):
                Client.local(path)
        assert client.increment("n") == 2
        (node,) = nodes_of(path)
        node.kill()
        wait_until_stopped(path)
    monkeypatch.undo()
    monkeypatch.setattr(directories, "REMOTE_NODE_WAIT_S", 0.1)
    copy = shutil.copytree(path, tmp_path / "copy")
    report = json.loads((copy / "local.node").read_text()) | {"boot": "an earlier boot", "network": "a container"}
    (copy / "local.node").write_text(json.dumps(report) + "\n")
    with Client.local(copy, timeout=60) as client:
        assert client.increment("n") == 3


@pytest.mark.long
def test_the_node_of_dropped_clients_stops_after_a_grace_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that is still in use keeps it. test_local_directory.py reopens it within the period."""
    monkeypatch.setattr(directories, "GRACE_PERIOD_S", 0.05)
    kept = Client.local(tmp_path, timeout=60).with_codec("json")
    nodes = nodes_of(tmp_path)
    Client.local(tmp_path, timeout=60).increment("n")
    directory = directories.directory_at(tmp_path)
    wait_until(lambda: directory._dropped_at and not directory._has_timer, "the grace period has ended")
    assert directory.is_attached
    assert (kept.increment("n"), nodes_of(tmp_path)) == (2, nodes)
    del kept
    wait_until_stopped(tmp_path)


def test_the_grace_period_calls_no_mock_of_sleep(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An application's test may patch `time.sleep`, drop a client, and then count the calls."""
    monkeypatch.setattr(directories, "GRACE_PERIOD_S", 0.05)
    directory = directories.OpenDirectory(tmp_path)
    directory.note_dropped_lease()
    sleepers = set()
    monkeypatch.setattr(time, "sleep", lambda _: sleepers.add(threading.get_ident()))
    directory._close_after_grace_period()
    assert threading.get_ident() not in sleepers


@pytest.mark.long
@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="the imitation needs the clocks of Linux")
def test_running_calls_survive_a_night_of_sleep(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each write is applied once, although the sleep outlasts the deduplication window."""
    (tmp_path / "slept").write_bytes(struct.pack("d", 0))
    customize_python(tmp_path, SUSPENDABLE_CLOCK, monkeypatch)
    assert output_of(SLEEPING, tmp_path / "data").split() == ["21", "21", "2"]


@pytest.mark.long
def test_a_call_to_a_node_that_hangs_still_times_out(tmp_path: Path) -> None:
    """Only time in which the client has stood still too is excused."""

    async def write() -> None:
        async with AsyncClient.local(tmp_path, timeout=60) as other:
            await other.set("k", "1")
            client.set("k", "1")
            (node,) = nodes_of(tmp_path)
            node.send_signal(signal.SIGSTOP)
            try:
                with pytest.raises(InDoubt):
                    await other.set("k", "2", timeout=0.2)
                with pytest.raises(InDoubt):
                    client.set("k", "2", timeout=0.2)
            finally:
                node.send_signal(signal.SIGCONT)

    with closing(Client.local(tmp_path, timeout=60)) as client:
        asyncio.run(write())
