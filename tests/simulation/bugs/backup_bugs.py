"""Planted bugs in backups. The script of backup_scripts.py must expose every one."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.node.state.storage.keyspace import Kind

from ..world import seams
from ..world.patches import patched
from .storage_bugs import snapshots_without


@contextmanager
def marker_after_broken_hold() -> Iterator[None]:
    """A leader whose hold has ended holds its groups again, and logs the marker."""

    def make(original: Any) -> Any:
        async def release(leader: Any, sent: Request) -> Any:
            request = sent.release
            if request.lease_ms and leader._holds.find_unbroken(request.groups[0], request.number) is None:
                again = await leader.hold(Request(hold={"groups": request.groups}))
                request.number = again.hold.number
            return await original(leader, sent)

        return release

    with patched(seams.BACKUP_LEADER_RELEASE, make):
        yield


@contextmanager
def marker_after_held_commands() -> Iterator[None]:
    """The commands that were held are logged before the marker."""
    with patched(seams.HOLDS_RELEASE, lambda release: lambda holds, group, number, **_: release(holds, group, number)):
        yield


@contextmanager
def restored_record_joins_instant() -> Iterator[None]:
    """A record that is restored after an instant is taken for one of it, because its version is old."""
    with patched(seams.INSTANTS_PRESERVE, lambda keep: lambda instants, key, staged, **_: keep(instants, key, staged)):
        yield


@contextmanager
def snapshot_without_preserved_rows() -> Iterator[None]:
    """A replica that is made from a snapshot has the instants, but not their rows."""
    with snapshots_without(Kind.PRESERVED):
        yield


@contextmanager
def restored_over_later_version() -> Iterator[None]:
    """A restored record keeps its version although the one that it replaces has a higher one."""
    with patched(
        seams.RECORDS_MAY_KEEP_VERSION, lambda original: lambda state, version, _: original(state, version, 0)
    ):
        yield


@contextmanager
def deleted_version_forgotten() -> Iterator[None]:
    """A restored record keeps its version although its key has had a higher one that was deleted."""
    with patched(seams.RECORDS_NOTE_DELETED, lambda _: lambda state, row: None):
        yield


BACKUP_BUGS = (
    marker_after_broken_hold,
    marker_after_held_commands,
    restored_record_joins_instant,
    snapshot_without_preserved_rows,
    restored_over_later_version,
    deleted_version_forgotten,
)
