"""Gives all groups of a recovered cluster the last mode that any survivor knows, so that a standby stays one.

The *mode* says whether a cluster is writable, frozen or a standby, and its `step` orders the changes. A group may have
missed a change, or restart empty. A mode's `position` is kept by the system group, and its short form,
`brief_position`, by every partition. See docs/internals/backup.md.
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
"""Added to the step, so that no unapplied command has the next one, and no lost node gave it to a ticket or batch."""


def last_mode(engine: Engine, group: int, state: GroupState) -> ModeReport:
    """The mode that a replica would have at the end of its log."""
    replayed = GroupState(mode=state.mode)
    change = commit_mode if group == SYSTEM_GROUP else adopt_mode
    for logged in _logged_modes(engine, group, state.applied_index + 1):
        change(replayed, logged)
    # The node may not have run since another recovery.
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
    """The mode for all groups; None if it never changed. Any replica can tell, as it logs only committed modes."""

    def recency(mode: ModeReport) -> tuple[bool, int]:
        return bool(mode.step) and mode.cluster_id in ("", cluster_id), mode.step  # modes of this cluster rank higher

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
    """Change the state of a replica, so that all replicas of its group still apply each entry in the same way."""
    if plan.mode is None:
        return
    kind = GroupMode.Kind.Name(plan.mode.kind)
    mode = GroupMode(kind=kind, step=plan.mode.step, stops_expiry=plan.mode.stops_expiry)
    position, brief = bytes.fromhex(plan.mode.position), bytes.fromhex(plan.mode.brief_position)
    if group.group == SYSTEM_GROUP:
        # Without a `point_ms`, a standby is DEGRADED until it has compared its records.
        mode.position, mode.request_id = position or brief, bytes(REQUEST_BYTES)
        is_from_partition = bool(plan.mode.cluster_id)
        if mode.kind == GroupMode.KIND_STANDBY and is_from_partition:
            mode.brief_position = brief
        set_cluster_mode(state, mode)
        return
    mode.position, mode.cluster_id = brief, plan.cluster_id
    if group.verdict is GroupVerdict.RESTARTED:
        adopt_mode(state, mode)
    else:
        last_term, _ = group.best_position
        # The mode of an earlier recovery stays if another replica may have adopted it within the surviving log.
        del state.recovered_modes[sum(each.after_term < last_term for each in state.recovered_modes) :]
        state.recovered_modes.add(mode=mode, after_term=last_term)


def explain_mode(plan: RecoveryPlan) -> Iterator[str]:
    if plan.mode is None:
        return
    if plan.mode.kind == GroupMode.KIND_STANDBY:
        yield "The cluster stays a standby. `ringhold backup restore --follow` brings back what it has lost."
    elif plan.mode.kind == GroupMode.KIND_FROZEN:
        yield "The cluster stays frozen until `ringhold backup unfreeze`."
