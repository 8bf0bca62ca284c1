"""Counts rare paths of snapshots, damaged and destroyed replicas, and log truncation."""

from collections.abc import Sequence
from typing import Any

from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.cluster.snapshots.brake import Brake
from ringhold.node.cluster.snapshots.changed_keys import ChangedKeys
from ringhold.node.cluster.snapshots.installer import SnapshotInstaller
from ringhold.node.cluster.snapshots.live_transfer import LiveTransfer
from ringhold.node.cluster.snapshots.source import ServedTransfer, SnapshotSource
from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.replica import Replica

from ..world import seams
from ..world.patches import CountPath, Probe, Replace

ROWS_DAMAGED_BY = {
    "a row that was read": "damaged row found by a read",
    "a row that a query": "damaged row found by a query",
    "a row that a command": "damaged row found by applying",
    "a row of a snapshot": "damaged row found by a snapshot",
    "a scrub has found": "damaged row found by a scrub",
}
"""The rare path by the beginning of the logged reason for damaged rows."""

DESTROYED_BY = {
    "its vote": "replica destroyed: damaged vote",
    "entry": "replica destroyed: damaged log",
    "its record": "replica destroyed: damaged record",
}

EVENTS = {
    "replica_needs_snapshot": "replica opened without rows",
    "snapshot_started": "snapshot begun",
    "snapshot_completed": "snapshot installed",
    "snapshot_aborted": "snapshot given up",
}


def paths_of(event: str, reason: str, action: str) -> Sequence[str]:
    """The rare paths that a log event of a node proves."""
    if event == "replica_damaged":
        return [path for start, path in ROWS_DAMAGED_BY.items() if reason.startswith(start)]
    if event == "replica_destroyed":
        return [path for start, path in DESTROYED_BY.items() if reason.startswith(start)]
    if event == "damage_found" and action == "rewritten from memory":
        return ["damage repaired from memory"]
    return [EVENTS[event]] if event in EVENTS else []


def count_snapshot_offers(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def offer(self: Replica[Any], node: str, progress: Any, now: float) -> None:
            before = progress.snapshot_offered_at
            original(self, node, progress, now)
            if progress.snapshot_offered_at > before:
                note("snapshot offered")
                if not progress.needs_snapshot and progress.next <= self.log.first_index:
                    note("log compacted past a member")

        return offer

    return make


def count_resumed_snapshots(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        async def stream(self: SnapshotInstaller, installation: Any) -> None:
            if installation.transfer_id:
                note("snapshot resumed")
            await original(self, installation)

        return stream

    return make


def count_kinds_of_copies(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def next_chunk(self: SnapshotSource, served: ServedTransfer) -> Any:
            chunk = original(self, served)
            if chunk.table_part:
                note("part of a table sent")
            if served.brake.has_priority:
                note("writers waited for a copy")
            if chunk.is_last and not isinstance(served.transfer, LiveTransfer):
                note("copy of a view sent")
            if chunk.is_last and self._replica_set.replicas[served.group].leader_state is None:
                note("copy ended by a follower")
            if chunk.is_last and served.state_machine.state.HasField("unfinished"):
                note("copy ended within an entry")
            return chunk

        return next_chunk

    return make


def count_changed_rows(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def take(self: ChangedKeys) -> Any:
            note("changed keys compressed" if self.packed_bytes else "changed row sent again")
            return original(self)

        return take

    return make


def count_lost_chunks(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def rewind(self: LiveTransfer, request: Any) -> Any:
            is_kept = original(self, request)
            if is_kept and self._lost:
                note("lost chunks sent again")
            return is_kept

        return rewind

    return make


def count_long_waits(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def time_out(self: Brake) -> None:
            note("writers waited for the longest time")
            original(self)

        return time_out

    return make


def count_restarted_installs(note: CountPath) -> Replace:
    """An installation is started again for the same replica."""
    begun: set[tuple[str, int, int]] = set()

    def make(original: Any) -> Any:
        def begin_install(self: ReplicaSet, group: int) -> None:
            replica = self.replicas[group]
            one = (replica.node_id, group, replica.replica_id)
            if one in begun and not replica.is_healthy:
                note("snapshot restarted")
            begun.add(one)
            original(self, group)

        return begin_install

    return make


def count_tombstones(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def send_gone(self: ReplicaSet, *arguments: Any) -> None:
            note("tombstone reported")
            original(self, *arguments)

        return send_gone

    return make


def count_configuration_changes(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def propose(self: Replica[Any], configuration: Configuration, *arguments: Any) -> bool:
            before = self.configuration
            is_proposed: bool = original(self, configuration, *arguments)
            if is_proposed:
                is_more = len(configuration.voters) > len(before.voters)
                note("learner promoted" if is_more else "member replaced")
            return is_proposed

        return propose

    return make


STORAGE_PROBES: Sequence[Probe] = (
    (seams.REPLICA_OFFER_SNAPSHOT, count_snapshot_offers),
    (seams.SNAPSHOT_INSTALLER_RECEIVE_STREAM, count_resumed_snapshots),
    (seams.SNAPSHOT_SOURCE_NEXT_CHUNK, count_kinds_of_copies),
    (seams.CHANGED_KEYS_TAKE, count_changed_rows),
    (seams.LIVE_COPY_REWIND, count_lost_chunks),
    (seams.BRAKE_TIME_OUT, count_long_waits),
    (seams.REPLICA_SET_BEGIN_INSTALL, count_restarted_installs),
    (seams.REPLICA_SET_SEND_GONE, count_tombstones),
    (seams.REPLICA_APPEND_CONFIGURATION, count_configuration_changes),
)
