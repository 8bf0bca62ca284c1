"""The Backups service, which any gateway serves: consistent snapshots (`instants`), journals, modes and restores."""

from contextlib import suppress

from google.protobuf.message import DecodeError

from ringhold.api.errors import DataLoss, InvalidRequest, Overloaded, Reason, RingholdError, Unavailable, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author, BackupRequest, InstantPageRequest, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode, LastBackup, Slot
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ringhold.core.wire.slots import SLOT_RULE, UNNAMED_SLOT
from ringhold.ring.access import Permissions
from ringhold.ring.topology import SYSTEM_GROUP, Topology, group_of_partition, partition_of_group

from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.gateway.submitter import Submitter
from ...requests.router.failures import UNANSWERED
from ...requests.router.peer_service import PeerHandler, in_task
from ...requests.router.records import unreadable
from ...requests.router.router import Router
from ...state.statemachine.backup_commands import (
    BRIEF_POSITION_BYTES_MAX,
    LEASE_MS_MAX,
    NAME_CHARACTERS_MAX,
    NUMBER_MAX,
    POSITION_BYTES_MAX,
    REQUEST_BYTES,
    RESTORE_ID_BYTES,
    SNAPSHOT_ID_BYTES,
    is_valid_backup,
    is_valid_mode,
    is_valid_slot,
)
from ...state.statemachine.levels import check_text_enabled
from .calls import BackupPeers, decode_reply, for_groups, mode_in
from .coordinator import SnapshotCoordinator, WantedSnapshot, journal_lost, keeps_interval
from .leader import BackupLeader
from .pages import BackupPageReader
from .restoring import Restoring

LEASE_MS_MIN = 1_000
LEASE_MS_DEFAULT = 300_000


class BackupService:
    """Builds the parts of this package, and has the handlers. They raise RingholdError."""

    def __init__(self, *, context: NodeContext, replication: Replication, router: Router, submitter: Submitter) -> None:
        self._context = context
        self._router = router
        self._leader = leader = BackupLeader(context, replication)
        self._pages = BackupPageReader(context=context, replica_set=replication.replica_set, pacer=replication.pacer)
        self._peers = BackupPeers(router)
        self._coordinator = SnapshotCoordinator(context=context, peers=self._peers, hold_s_max=leader.hold_s_max)
        self.modes = ClusterModes(peers=self._peers, coordinator=self._coordinator)
        self._restoring = Restoring(submitter=submitter, limits=context.settings.limits, rng=context.rng)

    def peer_handlers(self) -> dict[str, PeerHandler]:
        """The handlers of this package, which the node adds to the table of its `PeerService`."""
        return {
            "hold": in_task(self._leader.hold),
            "release": in_task(self._leader.release),
            "backup": in_task(self._leader.answer),
            "instant_page": in_task(self._pages.serve),
        }

    async def begin(
        self,
        request: pb2.BeginInstantRequest,
        deadline: float,
        _author: Author | None = None,
    ) -> pb2.BeginInstantResponse:
        lease_ms = checked_lease(request.lease_ms)
        if len(request.request_id) != REQUEST_BYTES:
            raise invalid(
                f"the request_id of a snapshot must have {REQUEST_BYTES} bytes, not {len(request.request_id)}"
            )
        wanted = WantedSnapshot(request.request_id, lease_ms, request.begins_journal)
        return await self._coordinator.begin(wanted, deadline)

    async def take_point(self, request: pb2.TakePointRequest, deadline: float) -> pb2.TakePointResponse:
        lease_ms = checked_lease(request.lease_ms)
        partitions = self._context.topology_store.topology.partitions
        if len(request.kept_from) != partitions:
            raise invalid(
                f"kept_from has an interval for each of {partitions} partitions, not {len(request.kept_from)}"
            )
        kept_from = dict(zip(self._coordinator.partitions, request.kept_from, strict=True))
        wanted = WantedSnapshot(check_snapshot_id(request.journal), lease_ms, kept_from=kept_from)
        return pb2.TakePointResponse(point=await self._coordinator.begin(wanted, deadline))

    async def read(self, request: pb2.ReadInstantRequest, deadline: float) -> pb2.ReadInstantResponse:
        check_snapshot_id(request.instant)
        return await self._read_page(request, None, deadline)

    async def read_journal(self, request: pb2.ReadJournalRequest, deadline: float) -> pb2.ReadJournalResponse:
        journal = check_snapshot_id(request.journal)
        wanted = pb2.ReadInstantRequest(instant=journal, partition=request.partition, after=request.after)
        return pb2.ReadJournalResponse(page=await self._read_page(wanted, request.interval, deadline))

    async def _read_page(
        self, request: pb2.ReadInstantRequest, interval: int | None, deadline: float
    ) -> pb2.ReadInstantResponse:
        """Read a page from any replica that keeps it. All have the same records, so the leader is only a fallback."""
        for key in filter(None, (request.after, request.prefix)):
            self._context.settings.limits.check_key(key)
        if request.partition >= (partitions := self._context.topology_store.topology.partitions):
            raise invalid(f"the cluster has the partitions 0 to {partitions - 1}, not {request.partition}")
        router, group = self._router, group_of_partition(request.partition)
        page = InstantPageRequest(request=request.SerializeToString(), interval=interval)
        for node in self._replicas_to_read(group):
            with suppress(*UNANSWERED, Unavailable, Overloaded, DataLoss):
                timeout_s = router.retry_policy.timeout_s(deadline, unanswered=1)
                reply = await self._peers.call(node, group, Request(instant_page=page), timeout_s)
                return decode_reply(pb2.ReadInstantResponse, reply.instant_page.page)
        _, kept = await self._peers.ask_leader(group, request.instant, deadline)
        if interval is None and not kept.is_kept:
            raise snapshot_lost(group)
        if interval is not None and not keeps_interval(kept, interval):
            raise journal_lost(group)
        if interval == kept.current_interval:
            raise invalid(f"interval {interval} has not ended: take a restore point first")
        _, reply = await router.call_leader(group, Request(instant_page=page), deadline)
        try:
            return pb2.ReadInstantResponse.FromString(reply.instant_page.page)
        except DecodeError as error:
            raise unreadable("the page", ValueError(str(error))) from error

    def _replicas_to_read(self, group: int) -> list[str]:
        """The reachable replicas: this node's, the followers in an order that spreads the load, and the leader."""
        leader, replicas = self._router.pick_target(group), self._router.leader_cache.replicas(group)
        followers = [node for node in replicas if node != leader]
        first = group % len(followers) if followers else 0
        nodes = filter(self._router.is_reachable, (*followers[first:], *followers[:first], leader))
        return sorted(nodes, key=lambda node: node != self._router.node_id)

    async def keep(self, request: pb2.KeepInstantRequest, deadline: float) -> pb2.KeepInstantResponse:
        snapshot_id = check_snapshot_id(request.instant)
        command = BackupCommand(instant=snapshot_id, keep_ms=checked_lease(request.lease_ms))

        async def keep_in(group: int) -> None:
            if not (await self._peers.ask_leader(group, snapshot_id, deadline, command))[1].is_kept:
                raise snapshot_lost(group)

        await for_groups(self._coordinator.partitions, keep_in)
        return pb2.KeepInstantResponse()

    async def end(
        self, request: pb2.EndInstantRequest, deadline: float, _author: Author | None = None
    ) -> pb2.EndInstantResponse:
        check_snapshot_id(request.instant)
        await self._coordinator.end(request.instant, deadline)
        return pb2.EndInstantResponse()

    async def record(
        self, request: pb2.RecordBackupRequest, deadline: float, _author: Author | None = None
    ) -> pb2.RecordBackupResponse:
        backup = LastBackup(
            name=request.name, completed_at_ms=request.completed_at_ms, records=request.records, bytes=request.bytes
        )
        if not backup.completed_at_ms or not is_valid_backup(backup):
            raise invalid(
                f"a backup has a time, a name of at most {NAME_CHARACTERS_MAX} printable characters, and numbers up to "
                f"{NUMBER_MAX}"
            )
        check_text_enabled(backup.name, self._context.topology_store.topology)
        await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, BackupCommand(last_backup=backup))
        return pb2.RecordBackupResponse()

    async def end_journal(
        self, request: pb2.EndJournalRequest, deadline: float, _author: Author | None = None
    ) -> pb2.EndJournalResponse:
        command = BackupCommand(instant=check_snapshot_id(request.journal), end_journal=True)
        await self._coordinator.log_everywhere(command, deadline)
        return pb2.EndJournalResponse()

    async def record_point(self, request: pb2.RecordPointRequest, deadline: float) -> pb2.RecordPointResponse:
        if request.created_ms > NUMBER_MAX:
            raise invalid(f"the time of a restore point must be at most {NUMBER_MAX}")
        slot = Slot(name=request.slot, journal=request.journal, last_point_ms=request.created_ms)
        is_named = slot.name not in ("", UNNAMED_SLOT)
        if is_named and not is_valid_slot(slot):
            raise invalid(f"{SLOT_RULE}, and it has a journal of {SNAPSHOT_ID_BYTES} bytes unless it is removed")
        check_text_enabled(slot.name, self._context.topology_store.topology)
        command = BackupCommand(slot=slot) if is_named else BackupCommand(last_point_ms=request.created_ms)
        await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, command)
        return pb2.RecordPointResponse()

    async def get_mode(self, request: pb2.GetModeRequest, deadline: float) -> pb2.GetModeResponse:
        asked = BackupRequest(group=SYSTEM_GROUP)
        if request.HasField("wants_whole_point_ms"):
            asked.wants_whole_point_ms = request.wants_whole_point_ms
        _, reply = await self._peers.send_to_leader(asked, deadline)
        return pb2.GetModeResponse(
            mode=mode_in(reply),
            is_whole_point_awaited=reply.is_whole_point_awaited,
            journals_by_slot=reply.journals_by_slot,
        )

    async def change_mode(
        self, request: pb2.ChangeModeRequest, deadline: float, _author: Author | None = None
    ) -> pb2.ChangeModeResponse:
        await self.modes.change(request.mode, self._context.topology_store.topology, deadline)
        return pb2.ChangeModeResponse()

    async def advance_standby(self, request: pb2.AdvanceStandbyRequest, deadline: float) -> pb2.AdvanceStandbyResponse:
        topology = self._context.topology_store.topology
        return pb2.AdvanceStandbyResponse(lasting_keys=await self.modes.advance(request.mode, topology, deadline))

    async def prepare_restore(
        self,
        request: pb2.PrepareRestoreRequest,
        deadline: float,
        _author: Author | None = None,
    ) -> pb2.PrepareRestoreResponse:
        """Make each partition skip the versions that the records of a backup may have.

        With as many partitions as the backup, keys stay in theirs, so a cluster skips nothing for its own backup.
        """
        revisions = request.revisions
        if not revisions or (highest := max(revisions)) > NUMBER_MAX:
            raise invalid(f"a backup has a revision of at most {NUMBER_MAX} for each of its partitions")
        if len(request.restore_id) != RESTORE_ID_BYTES:
            raise invalid(f"the id of a restore has {RESTORE_ID_BYTES} bytes, not {len(request.restore_id)}")
        has_same_partitions = len(revisions) == self._context.topology_store.topology.partitions

        async def prepare(group: int) -> None:
            floor = revisions[partition_of_group(group)] if has_same_partitions else highest
            command = BackupCommand(revision_floor=floor, restore_id=request.restore_id)
            await self._peers.ask_leader(group, b"", deadline, command)

        await for_groups(self._coordinator.partitions, prepare)
        return pb2.PrepareRestoreResponse()

    async def restore(
        self,
        request: pb2.RestoreRecordsRequest,
        deadline: float,
        user: Permissions | None = None,
    ) -> pb2.RestoreRecordsResponse:
        """Write a batch of records."""
        topology = self._context.topology_store.topology
        return await self._restoring.restore(request, topology, user, deadline)


class ClusterModes:
    """Reads and changes the cluster mode: normal, frozen or standby. Its methods raise RingholdError.

    A change is committed first in the system group, which decides between rival changes, and then in all partitions. An
    interrupted change is completed by its repetition, or by the next change.
    """

    def __init__(self, *, peers: BackupPeers, coordinator: SnapshotCoordinator) -> None:
        self._peers = peers
        self._coordinator = coordinator

    async def read(self, deadline: float) -> ClusterMode:
        _, reply = await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline)
        return mode_in(reply)

    async def change(self, wanted: ClusterMode, topology: Topology, deadline: float) -> int:
        """Change the mode everywhere, and return the number of records without a TTL."""
        wanted.DiscardUnknownFields()
        mode = GroupMode.FromString(wanted.SerializeToString())
        # The system group stores a standby's whole position, and each partition only the brief one.
        brief, mode.brief_position = mode.brief_position, b""
        mode.stops_expiry &= mode.kind == GroupMode.KIND_STANDBY
        if not is_valid_mode(mode) or len(mode.request_id) != REQUEST_BYTES or len(brief) > BRIEF_POSITION_BYTES_MAX:
            raise InvalidRequest(
                Reason.ARGUMENT_INVALID,
                f"a mode has a kind, a request_id of {REQUEST_BYTES} bytes, a position of at most {POSITION_BYTES_MAX} "
                f"bytes, a brief one of at most {BRIEF_POSITION_BYTES_MAX}, and numbers up to {NUMBER_MAX}",
            )
        _, committed = await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, BackupCommand(mode=mode))
        # The repeated change may have been stored before feature level 4, without this flag.
        mode.stops_expiry = mode_in(committed).stops_expiry
        if mode_in(committed) != ClusterMode.FromString(mode.SerializeToString()):
            raise mode_changed()
        of_partitions = GroupMode(
            kind=mode.kind,
            step=mode.step,
            position=brief,
            cluster_id=topology.cluster_id,
            stops_expiry=mode.stops_expiry,
        )
        replies = await self._coordinator.log_everywhere(BackupCommand(mode=of_partitions), deadline)
        if any(mode_in(each).step != mode.step for each in replies):
            raise mode_changed()
        return min(NUMBER_MAX, sum(each.lasting_keys for each in replies))

    async def advance(self, wanted: ClusterMode, topology: Topology, deadline: float) -> int:
        """Change a standby's mode like `change`. This is not audited, so it must neither make a standby nor end one."""
        if wanted.kind != ClusterMode.KIND_STANDBY:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, "only ChangeMode can end a standby")
        present = await self.read(deadline)
        if present.kind != ClusterMode.KIND_STANDBY or wanted.step > present.step + 1:
            raise mode_changed()
        return await self.change(wanted, topology, deadline)


def mode_changed() -> RingholdError:
    return error_for(Reason.MODE_CHANGED, "another command has changed the mode of the cluster meanwhile")


def checked_lease(lease_ms: int) -> int:
    if lease_ms and not LEASE_MS_MIN <= lease_ms <= LEASE_MS_MAX:
        raise invalid(f"the lease of a snapshot must be from {LEASE_MS_MIN} to {LEASE_MS_MAX} ms, not {lease_ms}")
    return lease_ms or LEASE_MS_DEFAULT


def check_snapshot_id(snapshot_id: bytes) -> bytes:
    if len(snapshot_id) != SNAPSHOT_ID_BYTES:
        raise invalid(f"the id of a snapshot must have {SNAPSHOT_ID_BYTES} bytes, not {len(snapshot_id)}")
    return snapshot_id


def invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)


def snapshot_lost(group: int) -> RingholdError:
    partition = partition_of_group(group)
    message = f"partition {partition} does not keep the snapshot: it was ended, its lease expired, or a disk was full"
    return error_for(Reason.INSTANT_LOST, message, {"partition": str(partition)})
