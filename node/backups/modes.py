"""Changes the mode of the cluster: first in the system group, which decides between rivals, then in all partitions."""

from ...api.errors import InvalidRequest, Reason, RingholdError, error_for
from ...api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode
from ...api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ...ring.topology import SYSTEM_GROUP
from ..statemachine.backup_commands import NUMBER_MAX, POSITION_BYTES_MAX, REQUEST_BYTES, is_valid_mode
from .calls import BackupPeers, mode_in
from .coordinator import InstantCoordinator


class ClusterModes:
    """Its methods raise RingholdError. A change that was interrupted is completed by its repetition, or by the next."""

    def __init__(self, *, peers: BackupPeers, coordinator: InstantCoordinator) -> None:
        self._peers = peers
        self._coordinator = coordinator

    async def read(self, deadline: float) -> ClusterMode:
        _, reply = await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline)
        return mode_in(reply)

    async def change(self, wanted: ClusterMode, cluster_id: str, deadline: float) -> int:
        """Returns the number of records without a TTL."""
        wanted.DiscardUnknownFields()
        mode = GroupMode.FromString(wanted.SerializeToString())
        if not is_valid_mode(mode) or len(mode.request_id) != REQUEST_BYTES:
            raise InvalidRequest(
                Reason.ARGUMENT_INVALID,
                f"a mode has a kind, a request_id of {REQUEST_BYTES} bytes, a position of at most {POSITION_BYTES_MAX} "
                f"bytes, and numbers up to {NUMBER_MAX}",
            )
        _, committed = await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, BackupCommand(mode=mode))
        if mode_in(committed) != wanted:
            raise mode_changed()
        command = BackupCommand(mode=GroupMode(kind=mode.kind, step=mode.step, cluster_id=cluster_id))
        replies = await self._coordinator.log_everywhere(command, deadline)
        if any(mode_in(each).step != mode.step for each in replies):
            raise mode_changed()
        return min(NUMBER_MAX, sum(each.lasting_keys for each in replies))

    async def advance(self, wanted: ClusterMode, cluster_id: str, deadline: float) -> int:
        """As `change`. It is not audited, so it must neither make a standby nor end one."""
        if wanted.kind != ClusterMode.KIND_STANDBY:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, "only ChangeMode can end a standby")
        present = await self.read(deadline)
        if present.kind != ClusterMode.KIND_STANDBY or wanted.step > present.step + 1:
            raise mode_changed()
        return await self.change(wanted, cluster_id, deadline)


def mode_changed() -> RingholdError:
    return error_for(Reason.MODE_CHANGED, "another command has changed the mode of the cluster meanwhile")
