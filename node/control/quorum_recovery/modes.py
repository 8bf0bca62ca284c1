"""Gives all groups of a recovered cluster the last mode that any survivor knows, so that a standby stays one.

The *mode* says whether a cluster is writable, frozen or a standby. Each change has the next serial number, its `step`.
The system group commits a change first, and then each partition logs it. So when a quorum is lost, some groups may not
have the last change yet, and those that restart empty have none. Recovery has three stages:

1. Each surviving replica reports the mode at the end of its log (`last_mode`).
2. The plan takes the newest of them, and gives it a step that was never used (`plan_mode`).
3. Each replica stores that mode (`set_mode`).

A standby's mode also has its *position*: the source that it follows, and how far it has come. The system group keeps
the whole position. Each partition keeps a brief one, which remains if the system group is lost. See
docs/internals/backup.md.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupMode, GroupState
from ringhold.ring.topology import SYSTEM_GROUP

from ...cluster.replication.raft_storage import scan_entries
from ...state.statemachine.backup_commands import BACKUP_COMMAND, REQUEST_BYTES, parse_backup_command
from ...state.statemachine.contract import UnknownCommand
from ...state.statemachine.modes import adopt_mode, commit_mode, set_cluster_mode
from ...state.storage.engine import Engine
from .plans import GroupPlan, GroupVerdict, RecoveryPlan
from .reports import ModeReport

STEP_INCREASE = 2**32
"""Lost nodes may have reached later steps than any survivor knows, and those steps are still named in freeze tickets
and in a standby's batches of writes. A log may also hold an unapplied command for the next step. None of these may
count for the recovered mode, so its step jumps far beyond all that can have been used."""


def last_mode(engine: Engine, group: int, state: GroupState) -> ModeReport:
    """The mode that a replica would have at the end of its log."""
    replayed = GroupState(mode=state.mode)
    change = commit_mode if group == SYSTEM_GROUP else adopt_mode
    for logged in _logged_modes(engine, group, state.applied_index + 1):
        change(replayed, logged)
    # If the node has not run since an earlier recovery, the mode of that one is still waiting to be adopted.
    mode = max([replayed.mode, *(each.mode for each in state.recovered_modes)], key=lambda each: each.step)
    report = ModeReport(mode.kind, mode.step, mode.cluster_id, mode.stops_expiry)
    if group == SYSTEM_GROUP:
        return replace(report, position=mode.position.hex(), brief_position=mode.brief_position.hex())
    return replace(report, brief_position=mode.position.hex())


def _logged_modes(engine: Engine, group: int, first: int) -> Iterator[GroupMode]:
    for _, entry in scan_entries(engine, group, first):
        for encoded in entry.content.commands if entry else ():
            if not encoded.startswith(BACKUP_COMMAND):
                continue
            try:
                command = parse_backup_command(encoded)
            except UnknownCommand:
                return  # the replica stops there too
            if command.HasField("mode"):
                yield command.mode


def plan_mode(groups: Sequence[GroupPlan], cluster_id: str) -> ModeReport | None:
    """The mode that all groups get. None if the cluster has never changed its mode.

    A partition logs a mode only after the system group has committed it. So the newest mode of any replica has really
    been the cluster's, even if that replica is behind or its entry was never committed in its own group.
    """

    def recency(mode: ModeReport) -> tuple[bool, int]:
        # An earlier recovery has changed the cluster's ID, and a partition may still have a mode of the former one.
        # Its step can't be compared with this cluster's, so it ranks lower. The system group's modes have no ID.
        return bool(mode.step) and mode.cluster_id in ("", cluster_id), mode.step

    def newest_in(some: Sequence[GroupPlan]) -> ModeReport:
        return max((each.mode for group in some for each in group.replicas.values()), key=recency, default=ModeReport())

    of_system, of_partitions = newest_in(groups[:1]), newest_in(groups[1:])  # the system group is first
    newest = max(of_system, of_partitions, key=recency)
    if not newest.step:
        return None
    return replace(
        newest,
        step=newest.step + STEP_INCREASE,
        position=of_system.position,
        brief_position=newest.brief_position or of_partitions.brief_position,
    )


def set_mode(state: GroupState, group: GroupPlan, plan: RecoveryPlan) -> None:
    """Store the planned mode in the state of a replica.

    The mode decides whether a partition applies a write or refuses it, and its replicas have applied different parts of
    their log. If each adopted the mode at once, they would treat the remaining entries differently. So they only note
    it, and adopt it before the first entry of a later term. A group that restarts empty has no such entries. In the
    system group, the new step makes the changes of the mode that are still in the log fail.
    """
    if plan.mode is None:
        return
    kind = GroupMode.Kind.Name(plan.mode.kind)
    mode = GroupMode(kind=kind, step=plan.mode.step, stops_expiry=plan.mode.stops_expiry)
    position, brief = bytes.fromhex(plan.mode.position), bytes.fromhex(plan.mode.brief_position)
    if group.group == SYSTEM_GROUP:
        # A standby may have lost records. `point_ms` stays 0, so it is DEGRADED until it has compared them all.
        mode.position, mode.request_id = position or brief, bytes(REQUEST_BYTES)
        is_from_partition = bool(plan.mode.cluster_id)  # then the system group's own position may be outdated
        if mode.kind == GroupMode.KIND_STANDBY and is_from_partition:
            mode.brief_position = brief
        set_cluster_mode(state, mode)
        return
    mode.position, mode.cluster_id = brief, plan.cluster_id
    if group.verdict is GroupVerdict.RESTARTED:
        adopt_mode(state, mode)
    else:
        last_term, _ = group.best_position
        # An earlier recovery may have noted a mode too. If the surviving log goes on into a later term than that one's,
        # another replica may have adopted it there, so this one must as well. Otherwise the new mode replaces it.
        del state.recovered_modes[sum(each.after_term < last_term for each in state.recovered_modes) :]
        state.recovered_modes.add(mode=mode, after_term=last_term)


def explain_mode(plan: RecoveryPlan) -> Iterator[str]:
    if plan.mode is None:
        return
    if plan.mode.kind == GroupMode.KIND_STANDBY:
        yield "The cluster stays a standby. `ringhold backup restore --follow` brings back what it has lost."
    elif plan.mode.kind == GroupMode.KIND_FROZEN:
        yield "The cluster stays frozen until `ringhold backup unfreeze`."
