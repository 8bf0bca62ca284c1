"""After each snapshot, the target has exactly the rows that the source had when it read the snapshot's state.

The comparison of replicas at the end of a run misses a wrong row that a later write or snapshot has replaced.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from support.memory_engine import MemoryEngine

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import SnapshotChunk
from ringhold.node.cluster.snapshots.installation import Installation
from ringhold.node.cluster.snapshots.installer import SnapshotInstaller
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.cluster.snapshots.source import ServedTransfer, SnapshotSource
from ringhold.node.state.storage.keyspace import GROUP_KINDS, Kind, kind_range

from ..world import seams
from ..world.patches import patched

SHARED_KINDS = [kind for kind in GROUP_KINDS if kind not in (Kind.STATE, Kind.VOTE, Kind.LOG, Kind.REPLICA)]
"""Stated apart from the product's list."""


def shared_rows(engine: Any, group: int) -> dict[bytes, bytes]:
    """Reads below the engine's interface, so that a failure which the nemesis has prepared is left for the node."""
    rows = (engine if isinstance(engine, MemoryEngine) else engine._engine)._rows
    return {key: rows.get(key) for kind in SHARED_KINDS for key in rows.keys(*kind_range(kind, group))}


class CopyChecker:
    """Its public methods make the replacements of `checking_copies`."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._expected: dict[int, dict[bytes, bytes]] = {}
        """By the id of the copy."""
        self._damaged: dict[int, set[bytes]] = {}
        """The keys that the nemesis has changed since a copy began. Neither end can know of that."""

    def watch_source(self, original: Any) -> Any:
        def next_chunk(source: SnapshotSource, served: ServedTransfer) -> SnapshotChunk:
            chunk: SnapshotChunk = original(source, served)
            self._damaged.setdefault(served.id, set())
            if chunk.is_last if isinstance(served.transfer, LiveTransfer) else chunk.state:
                self._expected[served.id] = shared_rows(source._replica_set.engine, served.group)
            return chunk

        return next_chunk

    def watch_damage(self, original: Any) -> Any:
        def corrupt(engine: MemoryEngine, key: bytes, value: bytes | None) -> None:
            for keys in self._damaged.values():
                keys.add(key)
            original(engine, key, value)

        return corrupt

    def watch_target(self, original: Any) -> Any:
        def finish(installer: SnapshotInstaller, installation: Installation) -> None:
            installer._check_replica(installation)  # the rows of a destroyed one are being deleted
            expected, found = (
                self._expected.pop(installation.transfer_id),
                shared_rows(installer._engine, installation.group),
            )
            wrong = {key for key, _ in expected.items() ^ found.items()} - self._damaged.pop(installation.transfer_id)
            if wrong:
                kinds = ", ".join(sorted({Kind(key[0]).name for key in wrong}))
                self._report(f"a copy of group {installation.group} differs from its source in {kinds}: {min(wrong)!r}")
            original(installer, installation)

        return finish


@contextmanager
def checking_copies(report: Callable[[str], None]) -> Iterator[None]:
    """Check all snapshots that are installed during the block."""
    checker = CopyChecker(report)
    with (
        patched(seams.SNAPSHOT_SOURCE_NEXT_CHUNK, checker.watch_source),
        patched(seams.MEMORY_ENGINE_CORRUPT, checker.watch_damage),
        patched(seams.SNAPSHOT_INSTALLER_FINISH, checker.watch_target),
    ):
        yield
