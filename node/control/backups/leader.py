"""What the leader of a group does for backups: it holds the group, logs markers and other commands, and answers.

For a snapshot (an `instant`), `hold` logs an empty *barrier* command and queues all later writes. When every group is
held, `release` logs a *marker*, at which the group keeps the snapshot or ends a restore point, and then those writes.
The methods serve requests from any node, this one included, and raise the errors of router/failures.py.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from google.protobuf.message import DecodeError

from ringhold.api.errors import Overloaded, Reason, RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import BackupReply, HoldReply, ReleaseReply, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, CommittedPart, GroupMode
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.api.proto.ringhold.v1.backups_pb2 import BeginInstantResponse, PartitionAtInstant
from ringhold.core.wire.access import message_of
from ringhold.ring.access import ADMIN_ROLE, AccessOperation, AccessRules
from ringhold.ring.topology import SYSTEM_GROUP

from ...cluster.peers.exchange import RequestLost
from ...cluster.replication.pending import Applied, LeadershipLost
from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from ...state.statemachine.backup_commands import (
    BACKUP_COMMAND,
    SNAPSHOT_ID_BYTES,
    encode_backup_command,
    parse_backup_command,
)
from ...state.statemachine.catalog import READY, Outline, load_catalog
from ...state.statemachine.contract import UnknownCommand
from ...state.statemachine.encoding import decode_outcome
from ...state.statemachine.journals import lasting_keys, tag_of
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.topology import TopologyStateMachine
from ...state.storage.checksums import Damaged
from .last_backup import slots_in
from .pages import after_damage

HOLD_S_MAX = 0.2
"""The usual limit of a hold, before scaling by the timeouts. With a late timer, a write still waits at most 250 ms."""

STRETCH_MAX = 300
"""A hold must outlast a commit, so a gateway may ask for one that is up to this many times as long."""

UNRENEWED_STRETCH_MAX = 9
"""A hold that is stretched more needs renewals, which bounds the delay if a node dies."""

COMMITTED_PARTS_MAX = 32_768
"""The most transaction parts in the reply of one node, so that it fits into a frame."""

AWAITED_S_MAX = 120.0


class BackupLeader:
    def __init__(self, context: NodeContext, replication: Replication) -> None:
        self.hold_s_max = HOLD_S_MAX * context.settings.timeout_factor
        self._context = context
        self._groups = replication.groups
        self._proposals = replication.proposals
        self._holds = replication.proposals.holds
        self._replica_set = replication.replica_set
        self._restore_point_awaited_until = 0.0

    async def hold(self, sent: Request) -> Reply:
        """Hold groups, and return when they have applied every command that came before."""
        unrenewed_s_max = self.hold_s_max * UNRENEWED_STRETCH_MAX
        if sent.hold.attempt and not sent.hold.groups:  # a renewal
            self._holds.renew(sent.hold.attempt, unrenewed_s_max)
            return Reply(hold=HoldReply())
        groups, number = sent.hold.groups, self._context.rng.getrandbits(63)
        # It is unique, because a pending command that is proposed again does not follow those that came meanwhile.
        unique = self._context.rng.randbytes(SNAPSHOT_ID_BYTES)
        barrier = self._checked(encode_backup_command(BackupCommand(instant=unique, barrier=True)))
        barriers, holds = [], []
        stretched_s = self.hold_s_max * min(sent.hold.stretch, STRETCH_MAX)
        hold_s_max = max(self.hold_s_max, min(stretched_s, sent.timeout_ms / 1000))  # no longer than its gateway waits
        try:
            for group in groups:
                if group in self._holds.by_group:
                    raise Overloaded(Reason.OVERLOADED, "another snapshot is being taken", {"retry_after_ms": "250"})
                barriers.append(self._propose(group, barrier))
                holds.append(self._holds.begin(group, number, min(hold_s_max, unrenewed_s_max), sent.hold.attempt))
            async with answered_within(hold_s_max):
                for hold, applied in zip(holds, await asyncio.gather(*barriers), strict=True):
                    hold.log_time_ms = applied.log_time_ms
            committed = self._committed_parts(groups)
        except (*PEER_ERRORS, asyncio.CancelledError):
            self._release_all(groups, number)
            raise
        finally:
            abandon(barriers)
        return Reply(hold=HoldReply(number=number, committed=committed))

    async def release(self, sent: Request) -> Reply:
        """End holds. With a lease, each group first logs a marker, and this returns when all of them are applied."""
        request, part, markers = sent.release, BeginInstantResponse(), []
        rules = AccessRules()
        reply = ReleaseReply()
        marked = request.groups if request.lease_ms else ()
        kept_from = dict(zip(request.groups, request.kept_from, strict=False))  # empty unless for a restore point
        partitions: dict[int, PartitionAtInstant] = {}
        outlines: set[Outline] = set()  # the states of the indexes in each partition
        try:
            committed = committed_by_group(request.committed)
            for group in marked:
                hold = self._holds.find_unbroken(group, request.number)
                if hold is None or not hold.log_time_ms:
                    raise RequestLost("the hold has ended, or its leader has changed")
                if group == SYSTEM_GROUP:
                    rules = self._read_system_group(part, reply)
                marker = BackupCommand.Marker(
                    log_time_ms=hold.log_time_ms,
                    lease_ms=request.lease_ms,
                    begins_journal=request.begins_journal,
                    kept_from=kept_from.get(group),
                )
                machine = self._groups.state_machine(group)
                if isinstance(machine, RecordStateMachine):
                    if machine.consistent_snapshots.exceeds_share_of_exports(request.instant):
                        raise RequestLost("another export has taken a snapshot meanwhile")
                    marker.committed.extend(
                        each for each in committed.get(group, ()) if each.id in machine.parts.prepared
                    )
                    partitions[group] = partition_in_mode(machine.state.mode)
                    outlines.add(self._outline_of(group, machine))
                    if not kept_from:
                        marker.is_witnessed = True
                        partitions[group].tag = tag_of(request.instant)
                command = self._checked(encode_backup_command(BackupCommand(instant=request.instant, marker=marker)))
                held = len(hold.commands)
                markers.append(self._propose(group, command))
                if len(hold.commands) == held:  # the hold has not queued it
                    raise RequestLost("the marker of another hold is pending")
                self._holds.release(group, request.number, last_first=True)  # the marker overtakes the held writes
            async with answered_within(sent.timeout_ms / 1000):
                outcomes = dict(zip(marked, await asyncio.gather(*markers), strict=True))
        finally:
            self._release_all(request.groups, request.number)
            abandon(markers)
        for group, partition in partitions.items():
            partition.MergeFrom(
                restore_point_in(outcomes[group]) if kept_from else self._kept_snapshot(group, request.instant)
            )
            part.partitions.append(partition)
        if outlines:
            reply.ready_ids.extend(sorted(set.intersection(*(each.ids_in((READY,)) for each in outlines))))
        part.access = access_change(rules).SerializeToString()
        reply.part = part.SerializeToString()
        return Reply(release=reply)

    async def answer(self, sent: Request) -> Reply:
        """Log the command of a request if it has one, and say what the group keeps. The answer is linearizable."""
        request, groups = sent.backup, self._groups
        async with answered_within(sent.timeout_ms / 1000):
            if request.HasField("command"):
                command = self._checked(BACKUP_COMMAND + request.command)
                if parse_backup_command(command).HasField("marker"):
                    raise RingholdError("UNKNOWN_REQUEST", "only a hold ends with a marker")
                await self._propose(request.group, command)
            if not groups.has_read_lease(request.group):
                await groups.confirm_leadership(request.group)
        if not groups.is_leader(request.group):
            raise self._replica_set.not_leader(request.group)
        machine = groups.state_machine(request.group)
        reply = BackupReply(has_room=True, has_room_for_journal=True, mode=machine.state.mode.SerializeToString())
        if isinstance(machine, RecordStateMachine):
            reply.is_kept = machine.consistent_snapshots.find(request.instant) is not None
            is_beyond_share = machine.consistent_snapshots.exceeds_share_of_exports(request.instant)
            reply.has_room = machine.consistent_snapshots.has_room(request.instant) and not is_beyond_share
            reply.has_room_for_journal = machine.journals.has_room(request.instant)
            reply.lasting_keys = lasting_keys(machine.state)
            if (journal := machine.journals.find(request.instant)) is not None:
                reply.first_interval = journal.first
                reply.current_interval = journal.current
        else:
            now = self._context.clock.now()  # the system group notes that a reader wants the standby to pause
            if request.HasField("wants_whole_point_ms"):
                self._restore_point_awaited_until = now + min(request.wants_whole_point_ms / 1000, AWAITED_S_MAX)
            reply.is_whole_point_awaited = now < self._restore_point_awaited_until
            reply.journals_by_slot.update({each.name: each.journal for each in slots_in(machine.state)})
        return Reply(backup=reply)

    def _checked(self, command: bytes) -> bytes:
        """Check a command's form. One that a replica can't read would stop that replica (P11)."""
        try:
            parsed = parse_backup_command(command)
        except UnknownCommand as error:
            raise RingholdError("UNKNOWN_REQUEST", str(error)) from error
        return encode_backup_command(parsed)

    def _propose(self, group: int, command: bytes) -> "asyncio.Future[Applied]":
        if not self._groups.is_leader(group):
            raise self._replica_set.not_leader(group)
        return self._proposals.propose(group, command, self._groups.log_time_ms(group))

    def _committed_parts(self, groups: Sequence[int]) -> list[bytes]:
        """The transaction parts with records that the decisions of held groups commit. They belong to the snapshot."""
        committed = [
            CommittedPart(group=part.group, id=part.id, fate=decision.fate).SerializeToString()
            for group in groups
            if isinstance(machine := self._replica_set.state_machines.get(group), RecordStateMachine)
            for decision in machine.parts.decisions.values()
            for part in decision.parts
            if part.positions
        ]
        if len(committed) > COMMITTED_PARTS_MAX:
            raise Overloaded(Reason.OVERLOADED, "too many transactions are not finished", {"retry_after_ms": "250"})
        return committed

    def _release_all(self, groups: Sequence[int], number: int) -> None:
        for group in groups:
            self._holds.release(group, number)

    def _read_system_group(self, part: BeginInstantResponse, reply: ReleaseReply) -> AccessRules:
        """Add what the group knows of indexes, quotas and backups to `part` and `reply`, and return the rules."""
        machine = self._groups.state_machine(SYSTEM_GROUP)
        assert isinstance(machine, TopologyStateMachine)
        try:
            entries = load_catalog(self._context.engine, SYSTEM_GROUP).catalog.entries
        except Damaged as error:
            raise after_damage(self._replica_set, SYSTEM_GROUP, error) from error
        for entry in entries:
            if not entry.is_dropped and not entry.is_successor:
                definition = part.definitions.add(
                    name=entry.name, prefix=entry.prefix, unique=entry.is_unique, rules=entry.rules, filter=entry.filter
                )
                (definition.partial_fields if entry.filter else definition.fields).extend(entry.fields)
                reply.definition_ids.append(entry.id)
        part.was_never_backed_up = not machine.state.last_backup.index
        part.quotas.SetInParent()
        for quota in machine.topology.quotas:
            part.quotas.entries.add(prefix=quota.prefix, bytes_max=quota.bytes_max)
        return machine.topology.access

    def _outline_of(self, group: int, machine: RecordStateMachine) -> Outline:
        try:
            return machine.indexes.outline(self._context.engine)
        except Damaged as error:
            raise after_damage(self._replica_set, group, error) from error

    def _kept_snapshot(self, group: int, snapshot_id: bytes) -> PartitionAtInstant:
        machine = self._replica_set.state_machines.get(group)
        kept = machine.consistent_snapshots.find(snapshot_id) if isinstance(machine, RecordStateMachine) else None
        if machine is None or kept is None:
            raise RequestLost("a partition does not keep the backup snapshot")
        return PartitionAtInstant(
            marker=kept.marker,
            revision=kept.revision,
            log_time_ms=kept.log_time_ms,
            downtime_ms=machine.state.downtime_ms,
            keys=kept.keys,
            bytes=kept.bytes,
        )


def partition_in_mode(mode: GroupMode) -> PartitionAtInstant:
    frozen_step = mode.step if mode.kind == GroupMode.KIND_FROZEN else 0
    return PartitionAtInstant(frozen_step=frozen_step, is_standby=mode.kind == GroupMode.KIND_STANDBY)


def restore_point_in(marker: Applied) -> PartitionAtInstant:
    details = decode_outcome(marker.outcome).details
    if not details:
        raise RequestLost("a partition does not keep the journal")
    return PartitionAtInstant.FromString(details)


@asynccontextmanager
async def answered_within(seconds: float) -> AsyncIterator[None]:
    """Turn a timeout or a lost leadership into RequestLost, so that the sender tries again."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except (TimeoutError, LeadershipLost) as error:
        raise RequestLost("no majority has answered in time") from error


def committed_by_group(encoded: Sequence[bytes]) -> dict[int, list[CommittedPart]]:
    """Decode committed transaction parts, by their group. Raises RingholdError."""
    by_group: dict[int, list[CommittedPart]] = {}
    try:
        for part in map(CommittedPart.FromString, encoded):
            by_group.setdefault(part.group, []).append(part)
    except DecodeError as error:
        raise RingholdError("UNKNOWN_REQUEST", "a committed part can't be decoded") from error
    return by_group


def abandon(outcomes: Sequence["asyncio.Future[Applied]"]) -> None:
    """Stop waiting for commands. Their errors do not matter after the first one."""
    for outcome in outcomes:
        if not outcome.cancel() and not outcome.cancelled():
            outcome.exception()  # retrieves it, or asyncio would log it


def access_change(rules: AccessRules) -> ChangeAccessRequest:
    """The operations that create the rules, in an order in which they can be divided among several changes."""
    users = sorted(rules.users, key=lambda user: ADMIN_ROLE.name not in user.roles)
    operations: list[AccessOperation] = [*rules.roles, *users, *rules.tokens]
    return ChangeAccessRequest(operations=map(message_of, operations))
