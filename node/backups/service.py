"""The service Backups: takes, reads and ends instants, and restores records. Any gateway serves it."""

from contextlib import suppress

from ...api._internal.access_rules import Permissions
from ...api.errors import DataLoss, InvalidRequest, Overloaded, Reason, RingholdError, Unavailable, error_for
from ...api.proto.ringhold.internal.v1.peer_pb2 import Author, InstantPageRequest, Request
from ...api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, LastBackup
from ...api.proto.ringhold.v1 import backups_pb2 as pb2
from ...ring.topology import SYSTEM_GROUP, Topology, group_of_partition, partition_of_group
from ..context import NodeContext
from ..gateway.peer_service import PeerHandler, in_task
from ..gateway.routing.failures import UNANSWERED
from ..gateway.submitter import Submitter
from ..replication.replication import Replication
from ..statemachine.backup_commands import (
    INSTANT_BYTES,
    LEASE_MS_MAX,
    NAME_CHARACTERS_MAX,
    NUMBER_MAX,
    REQUEST_BYTES,
    RESTORE_ID_BYTES,
    is_valid_backup,
)
from ..statemachine.levels import BACKUPS_LEVEL, not_enabled
from .calls import BackupPeers, decode_reply, for_groups
from .coordinator import InstantCoordinator
from .leader import BackupLeader
from .pages import InstantPages
from .restoring import Restoring

LEASE_MS_MIN = 1_000
LEASE_MS_DEFAULT = 300_000


class BackupService:
    """Builds the parts of this package, and has the handlers. They raise RingholdError."""

    def __init__(self, *, context: NodeContext, replication: Replication, submitter: Submitter) -> None:
        self._context = context
        self._router = router = submitter.router
        leader = BackupLeader(context, replication)
        pages = InstantPages(context=context, replica_set=replication.replica_set, latency=replication.command_latency)
        self._pages = pages
        self._peers = BackupPeers(
            router,
            {"hold": leader.hold, "release": leader.release, "backup": leader.answer, "instant_page": pages.serve},
        )
        self._coordinator = InstantCoordinator(context=context, peers=self._peers, hold_s_max=leader.hold_s_max)
        self._restoring = Restoring(submitter=submitter, limits=context.settings.limits, rng=context.rng)

    def peer_handlers(self) -> dict[str, PeerHandler]:
        """For the table of `PeerService`."""
        return {kind: in_task(handler) for kind, handler in self._peers.handlers.items()}

    async def begin(
        self, request: pb2.BeginInstantRequest, deadline: float, _author: Author | None = None
    ) -> pb2.BeginInstantResponse:
        lease_ms = checked_lease(request.lease_ms)
        if len(request.request_id) != REQUEST_BYTES:
            raise invalid(f"the request_id of an instant has {REQUEST_BYTES} bytes, not {len(request.request_id)}")
        self._enabled_topology()
        return await self._coordinator.begin(request.request_id, lease_ms, deadline)

    async def read(self, request: pb2.ReadInstantRequest, deadline: float) -> pb2.ReadInstantResponse:
        """Any replica that keeps the instant has the same records, so it needs no leader while one of them answers."""
        check_instant(request.instant)
        for key in filter(None, (request.after, request.prefix)):
            self._context.settings.limits.check_key(key)
        if request.partition >= (partitions := self._enabled_topology().partitions):
            raise invalid(f"the cluster has the partitions 0 to {partitions - 1}, not {request.partition}")
        router, group = self._router, group_of_partition(request.partition)

        async def read_from(node: str, _: float = 0.0) -> pb2.ReadInstantResponse:
            if node == router.node_id:
                return await self._pages.read(request)
            sent = Request(instant_page=InstantPageRequest(request=request.SerializeToString()))
            reply = await self._peers.call(node, group, sent, router.retry_policy.timeout_s(deadline, unanswered=1))
            return decode_reply(pb2.ReadInstantResponse, reply.instant_page.page)

        for node in self._replicas_to_read(group):
            with suppress(*UNANSWERED, Unavailable, Overloaded, DataLoss):
                return await read_from(node)
        if not (await self._peers.ask_leader(group, request.instant, deadline))[1].is_kept:
            raise instant_lost(group)
        return await router.call_leader(group, deadline, lambda: read_from(router.node_id), read_from)

    def _replicas_to_read(self, group: int) -> list[str]:
        """Those that can be reached: this node's, then the followers, in an order that spreads groups among them."""
        leader, replicas = self._router.pick_target(group), self._router.leader_cache.replicas(group)
        followers = [node for node in replicas if node != leader]
        first = group % len(followers) if followers else 0
        nodes = filter(self._router.is_reachable, (*followers[first:], *followers[:first], leader))
        return sorted(nodes, key=lambda node: node != self._router.node_id)

    async def keep(self, request: pb2.KeepInstantRequest, deadline: float) -> pb2.KeepInstantResponse:
        instant = check_instant(request.instant)
        command = BackupCommand(instant=instant, keep_ms=checked_lease(request.lease_ms))
        self._enabled_topology()

        async def keep_in(group: int) -> None:
            if not (await self._peers.ask_leader(group, instant, deadline, command))[1].is_kept:
                raise instant_lost(group)

        await for_groups(self._coordinator.partitions, keep_in)
        return pb2.KeepInstantResponse()

    async def end(
        self, request: pb2.EndInstantRequest, deadline: float, _author: Author | None = None
    ) -> pb2.EndInstantResponse:
        check_instant(request.instant)
        self._enabled_topology()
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
        self._enabled_topology()
        await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, BackupCommand(last_backup=backup))
        return pb2.RecordBackupResponse()

    async def prepare_restore(
        self, request: pb2.PrepareRestoreRequest, deadline: float, _author: Author | None = None
    ) -> pb2.PrepareRestoreResponse:
        """With as many partitions as the backup, keys stay in theirs. So a cluster skips nothing for its own."""
        revisions = request.revisions
        if not revisions or (highest := max(revisions)) > NUMBER_MAX:
            raise invalid(f"a backup has a revision of at most {NUMBER_MAX} for each of its partitions")
        if len(request.restore_id) != RESTORE_ID_BYTES:
            raise invalid(f"the id of a restore has {RESTORE_ID_BYTES} bytes, not {len(request.restore_id)}")
        has_same_partitions = len(revisions) == self._enabled_topology().partitions

        async def prepare(group: int) -> None:
            floor = revisions[partition_of_group(group)] if has_same_partitions else highest
            command = BackupCommand(revision_floor=floor, restore_id=request.restore_id)
            await self._peers.ask_leader(group, b"", deadline, command)

        await for_groups(self._coordinator.partitions, prepare)
        return pb2.PrepareRestoreResponse()

    async def restore(
        self, request: pb2.RestoreRecordsRequest, deadline: float, user: Permissions | None = None
    ) -> pb2.RestoreRecordsResponse:
        return await self._restoring.restore(request, self._enabled_topology(), user, deadline)

    def _enabled_topology(self) -> Topology:
        """Raises Unsupported below the feature level of backups."""
        topology = self._context.topology_store.topology
        if topology.feature_level < BACKUPS_LEVEL:
            raise not_enabled(BACKUPS_LEVEL, topology.feature_level)
        return topology


def checked_lease(lease_ms: int) -> int:
    if lease_ms and not LEASE_MS_MIN <= lease_ms <= LEASE_MS_MAX:
        raise invalid(f"the lease of an instant is from {LEASE_MS_MIN} to {LEASE_MS_MAX} ms, not {lease_ms}")
    return lease_ms or LEASE_MS_DEFAULT


def check_instant(instant: bytes) -> bytes:
    if len(instant) != INSTANT_BYTES:
        raise invalid(f"the id of an instant has {INSTANT_BYTES} bytes, not {len(instant)}")
    return instant


def invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)


def instant_lost(group: int) -> RingholdError:
    partition = partition_of_group(group)
    message = f"partition {partition} does not keep the instant: it was ended, its lease is over, or a disk was full"
    return error_for(Reason.INSTANT_LOST, message, {"partition": str(partition)})
