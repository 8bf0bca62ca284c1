"""Reads the pages of backup snapshots and journals from this node's replicas, in short steps that yield to others."""

from functools import partial

from google.protobuf.message import DecodeError

from ringhold.api.errors import Overloaded, Reason, RingholdError
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import InstantPageReply, Reply, Request
from ringhold.api.proto.ringhold.v1.backups_pb2 import ReadInstantRequest, ReadInstantResponse
from ringhold.ring.topology import group_of_partition

from ...cluster.replication.pacer import Job, Pacer
from ...cluster.replication.pending import only_copy_damaged
from ...cluster.replication.replicas import ReplicaSet
from ...cluster.replication.throttle import Throttle
from ...context import NodeContext
from ...state.statemachine.consistent_snapshots import ReadStep
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.checksums import Damaged

PAGE_BYTES_MAX = 512 * KIB
PAGE_S_MAX = 0.25
"""A page ends with the step that reaches one of these, so that a throttled replica still answers in time."""

LOOP_SHARE = 1 / 3
"""The fraction of the event loop's time for reading. Higher: faster backups, and more delayed commands."""

READERS_MAX = 16
"""Pages that a node reads at a time. They share one throttle, so more would only wait for longer."""


class BackupPageReader:
    """Reads pages within the rate limit of snapshot transfers, and slows down if commands suffer."""

    def __init__(self, *, context: NodeContext, replica_set: ReplicaSet, pacer: Pacer) -> None:
        self._engine = context.engine
        self._clock = context.clock
        self._replica_set = replica_set
        rate = context.settings.snapshot_bytes_per_s_max
        throttle = partial(Throttle, clock=context.clock, loop_share=LOOP_SHARE)
        self._throttle = throttle(bytes_per_s_max=rate, pace=partial(pacer.observe_work, Job.BACKUP))
        # A journal has only what was just written, at a far higher cost. Reading it more slowly would only add lag.
        self._journal_throttle = throttle()
        self._readers = 0

    async def serve(self, sent: Request) -> Reply:
        """Read a page for a gateway."""
        try:
            request = ReadInstantRequest.FromString(sent.instant_page.request)
        except DecodeError as error:
            raise RingholdError("UNKNOWN_REQUEST", "the request for a page can't be decoded") from error
        interval = sent.instant_page.interval if sent.instant_page.HasField("interval") else None
        return Reply(instant_page=InstantPageReply(page=(await self.read(request, interval)).SerializeToString()))

    async def read(self, request: ReadInstantRequest, interval: int | None = None) -> ReadInstantResponse:
        """A page of a snapshot or journal interval. Raises NotLeader without it: only a leader knows it is lost."""
        throttle = self._throttle if interval is None else self._journal_throttle
        if self._readers >= READERS_MAX:
            raise Overloaded(Reason.OVERLOADED, "too many backup pages are being read", {"retry_after_ms": "250"})
        page, size, ends_at = ReadInstantResponse(next_after=request.after), 0, self._clock.now() + PAGE_S_MAX
        self._readers += 1
        try:
            while True:
                began = self._clock.now()
                step_bytes = self._add_step(request, interval, page)
                size += step_bytes
                await throttle.spend(step_bytes, self._clock.now() - began)
                if not page.next_after or size >= PAGE_BYTES_MAX or self._clock.now() >= ends_at:
                    return page
        finally:
            self._readers -= 1

    def _add_step(self, request: ReadInstantRequest, interval: int | None, page: ReadInstantResponse) -> int:
        """Continue a page, and return the bytes read. Since the last step the replica may have been replaced."""
        group = group_of_partition(request.partition)
        machine = self._replica_set.state_machines.get(group)
        if not isinstance(machine, RecordStateMachine):
            raise self._replica_set.not_leader(group)
        step: ReadStep | None = None
        try:
            if interval is not None:
                journal = machine.journals.find(request.instant)
                if journal is not None and journal.first <= interval < journal.current:
                    step = machine.journals.read_step(self._engine, journal, interval, page.next_after)
            elif (snapshot := machine.consistent_snapshots.find(request.instant)) is not None:
                step = machine.consistent_snapshots.read_step(self._engine, snapshot, request.prefix, page.next_after)
                page.log_time_ms = snapshot.log_time_ms
        except Damaged as error:
            raise after_damage(self._replica_set, group, error) from error
        if step is None:
            raise self._replica_set.not_leader(group)
        page.keys.extend(step.keys)
        page.rows.extend(step.rows)
        page.next_after = step.next_after
        return step.size


def after_damage(replica_set: ReplicaSet, group: int, error: Damaged) -> Exception:
    """Begin the repair of the replica if there is another copy. Returns the error for the request."""
    if replica_set.rebuild_from_peers(group, f"a row of a backup snapshot is damaged: {error}"):
        return replica_set.not_leader(group)
    return only_copy_damaged(group, error)
