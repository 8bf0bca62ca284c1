"""Changes the mode of the cluster: first in the system group, which decides between rivals, then in all partitions."""

from ...api.errors import InvalidRequest, Reason, RingholdError, error_for
from ...api.proto.ringhold.storage.v1.records_pb2 import BackupCommand, GroupMode
from ...api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ...ring.feature_levels import SLOTS_LEVEL
from ...ring.topology import SYSTEM_GROUP, Topology
from ..statemachine.backup_commands import (
    BRIEF_POSITION_BYTES_MAX,
    NUMBER_MAX,
    POSITION_BYTES_MAX,
    REQUEST_BYTES,
    is_valid_mode,
)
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

    async def change(self, wanted: ClusterMode, topology: Topology, deadline: float) -> int:
        """Returns the number of records without a TTL."""
        wanted.DiscardUnknownFields()
        mode = GroupMode.FromString(wanted.SerializeToString())
        brief, mode.brief_position = mode.brief_position, b""
        mode.stops_expiry &= mode.kind == GroupMode.KIND_STANDBY and topology.feature_level >= SLOTS_LEVEL
        if not is_valid_mode(mode) or len(mode.request_id) != REQUEST_BYTES or len(brief) > BRIEF_POSITION_BYTES_MAX:
            raise InvalidRequest(
                Reason.ARGUMENT_INVALID,
                f"a mode has a kind, a request_id of {REQUEST_BYTES} bytes, a position of at most {POSITION_BYTES_MAX} "
                f"bytes, a brief one of at most {BRIEF_POSITION_BYTES_MAX}, and numbers up to {NUMBER_MAX}",
            )
        _, committed = await self._peers.ask_leader(SYSTEM_GROUP, b"", deadline, BackupCommand(mode=mode))
        # A repetition may meet another feature level than the attempt that was committed.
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
        """As `change`. It is not audited, so it must neither make a standby nor end one."""
        if wanted.kind != ClusterMode.KIND_STANDBY:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, "only ChangeMode can end a standby")
        present = await self.read(deadline)
        if present.kind != ClusterMode.KIND_STANDBY or wanted.step > present.step + 1:
            raise mode_changed()
        return await self.change(wanted, topology, deadline)


def mode_changed() -> RingholdError:
    return error_for(Reason.MODE_CHANGED, "another command has changed the mode of the cluster meanwhile")
