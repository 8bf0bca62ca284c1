"""Reads the pages of an instant from the replicas of this node, in short steps that yield to other requests."""

from google.protobuf.message import DecodeError

from ...api.errors import Overloaded, Reason, RingholdError
from ...api.limits import KIB
from ...api.proto.ringhold.internal.v1.peer_pb2 import InstantPageReply, Reply, Request
from ...api.proto.ringhold.v1.backups_pb2 import ReadInstantRequest, ReadInstantResponse
from ...ring.topology import group_of_partition
from ..context import NodeContext
from ..replication.command_latency import CommandLatency
from ..replication.pending import only_copy_damaged
from ..replication.replicas import ReplicaSet
from ..snapshots.throttle import SnapshotThrottle
from ..statemachine.records import RecordStateMachine
from ..storage.checksums import Damaged
from .pace import InstantPacer

PAGE_BYTES_MAX = 512 * KIB
PAGE_S_MAX = 0.25
"""A page ends with the step that reaches one of these, so that a throttled replica still answers in time."""

READERS_MAX = 16
"""Pages that a node reads at a time. They share one throttle, so more would only wait for longer."""


class InstantPages:
    """It has the limit on bytes that snapshots have, and slows down if commands suffer."""

    def __init__(self, *, context: NodeContext, replica_set: ReplicaSet, latency: CommandLatency) -> None:
        self._engine = context.engine
        self._clock = context.clock
        self._replica_set = replica_set
        rate = context.settings.snapshot_bytes_per_s_max
        self._throttle = SnapshotThrottle(clock=context.clock, bytes_per_s_max=rate, pacer=InstantPacer(latency))
        self._readers = 0

    async def serve(self, sent: Request) -> Reply:
        """`read` for another node."""
        try:
            request = ReadInstantRequest.FromString(sent.instant_page.request)
        except DecodeError as error:
            raise RingholdError("UNKNOWN_REQUEST", "the request for a page can't be decoded") from error
        return Reply(instant_page=InstantPageReply(page=(await self.read(request)).SerializeToString()))

    async def read(self, request: ReadInstantRequest) -> ReadInstantResponse:
        """Raises NotLeader if the replica does not have the instant: only a leader can tell that it is lost."""
        if self._readers >= READERS_MAX:
            raise Overloaded(Reason.OVERLOADED, "too many pages of instants are being read", {"retry_after_ms": "250"})
        page, size, ends_at = ReadInstantResponse(next_after=request.after), 0, self._clock.now() + PAGE_S_MAX
        self._readers += 1
        try:
            while True:
                began = self._clock.now()
                step_bytes = self._add_step(request, page)
                size += step_bytes
                await self._throttle.spend(step_bytes, self._clock.now() - began)
                if not page.next_after or size >= PAGE_BYTES_MAX or self._clock.now() >= ends_at:
                    return page
        finally:
            self._readers -= 1

    def _add_step(self, request: ReadInstantRequest, page: ReadInstantResponse) -> int:
        """Continue a page, and return the bytes read. Since the last step the replica may have been replaced."""
        group = group_of_partition(request.partition)
        machine = self._replica_set.state_machines.get(group)
        if not isinstance(machine, RecordStateMachine) or (instant := machine.instants.find(request.instant)) is None:
            raise self._replica_set.not_leader(group)
        try:
            step = machine.instants.read_step(self._engine, instant, request.prefix, page.next_after)
        except Damaged as error:
            raise after_damage(self._replica_set, group, error) from error
        page.keys.extend(step.keys)
        page.rows.extend(step.rows)
        page.next_after, page.log_time_ms = step.next_after, instant.log_time_ms
        return step.size


def after_damage(replica_set: ReplicaSet, group: int, error: Damaged) -> Exception:
    """Begin the repair of the replica if there is another copy. Returns the error for the request."""
    if replica_set.rebuild_from_peers(group, f"a row of an instant is damaged: {error}"):
        return replica_set.not_leader(group)
    return only_copy_damaged(group, error)
