"""Takes a consistent snapshot (an `instant`) of the whole cluster (P17). Any gateway can do it.

An attempt *holds* all groups: each leader logs a *barrier* and delays later writes. When every leader has answered, all
are held at once, and that moment is the snapshot. Each leader then logs a *marker* if its hold is unbroken.
docs/internals/backup.md says why this needs no clock.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import ceil

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    BackupReply,
    HoldReply,
    HoldRequest,
    ReleaseRequest,
    Request,
)
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.api.proto.ringhold.v1.backups_pb2 import BeginInstantResponse, PartitionAtInstant
from ringhold.core.wire.export_snapshots import EXPORT_ID_PREFIX, EXPORT_SNAPSHOTS_MAX
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...cluster.peers.exchange import RequestLost
from ...context import NodeContext
from ...requests.router.failures import PEER_ERRORS
from ...state.statemachine.backup_commands import SNAPSHOT_ID_BYTES
from ...state.statemachine.consistent_snapshots import KEPT_SNAPSHOTS_MAX
from ...state.statemachine.journals import JOURNALS_MAX
from .calls import GROUPS_AT_ONCE, BackupPeers, decode_reply, for_groups
from .leader import STRETCH_MAX, UNRENEWED_STRETCH_MAX, committed_by_group

PAUSE_HOLDS_MAX = 4
"""After a failed attempt, writes run for at least as long as a hold, and at most this many times as long."""

CLEANUP_S_MAX = 5.0

COMMITS_PER_HOLD = 3
"""A barrier may wait for a sync that has just begun, and then for its own. The third is the margin."""


@dataclass(frozen=True, slots=True)
class WantedSnapshot:
    """A request for a snapshot, or for a restore point if `kept_from` has each group's first needed journal interval.

    For a restore point, `id` is the journal's. Otherwise it is the request's, to which each attempt adds random bytes.
    """

    id: bytes
    lease_ms: int
    begins_journal: bool = False
    kept_from: Mapping[int, int] | None = None

    def check_possible(self, group: int, reply: BackupReply) -> None:
        """Raises RingholdError if the group has lost the journal, or has no room for another snapshot or journal."""
        if self.kept_from is not None:
            if group != SYSTEM_GROUP and not keeps_interval(reply, self.kept_from[group]):
                raise journal_lost(group)
        elif not reply.has_room and self.id.startswith(EXPORT_ID_PREFIX):
            limits = f"at most {KEPT_SNAPSHOTS_MAX} snapshots, and at most {EXPORT_SNAPSHOTS_MAX} of them for exports"
            message = f"the cluster keeps {limits}: wait until another export or backup has ended"
            raise error_for(Reason.TOO_MANY_INSTANTS, message, {"limit": str(EXPORT_SNAPSHOTS_MAX)})
        elif not reply.has_room:
            message = (
                f"the cluster keeps at most {KEPT_SNAPSHOTS_MAX} backup snapshots: wait until another backup has ended"
            )
            raise error_for(Reason.TOO_MANY_INSTANTS, message, {"limit": str(KEPT_SNAPSHOTS_MAX)})
        elif self.begins_journal and not reply.has_room_for_journal:
            message = f"the cluster has at most {JOURNALS_MAX} continuous backups: end one with `backup follow --stop`"
            raise error_for(Reason.TOO_MANY_INSTANTS, message, {"limit": str(JOURNALS_MAX)})


def keeps_interval(reply: BackupReply, interval: int) -> bool:
    return reply.HasField("first_interval") and reply.first_interval <= interval <= reply.current_interval


def journal_lost(group: int) -> RingholdError:
    partition = partition_of_group(group)
    message = f"partition {partition} no longer keeps the changes since the last restore point"
    return error_for(Reason.JOURNAL_LOST, message, {"partition": str(partition)})


class SnapshotCoordinator:
    """Takes and ends snapshots, and logs commands in all partitions. Its methods raise RingholdError."""

    def __init__(self, *, context: NodeContext, peers: BackupPeers, hold_s_max: float) -> None:
        self._context = context
        self._peers = peers
        self._hold_s_max = hold_s_max
        self._commit_s = 0.0
        """How long the slowest leader took for the last barriers. The next snapshot starts from this estimate."""

    async def begin(self, wanted: WantedSnapshot, deadline: float) -> BeginInstantResponse:
        """Take a snapshot. The markers of an attempt replace those of earlier ones. If all fail, they are removed."""
        context, failures = self._context, 0
        attempted: list[bytes] = []
        try:
            while True:
                snapshot_id = wanted.id + context.rng.randbytes(SNAPSHOT_ID_BYTES - len(wanted.id))
                led = await self._find_leaders(snapshot_id, wanted, deadline)  # the groups that each node leads
                if failures or self._lacks_time(deadline):
                    await self._measure_commits(snapshot_id, led, deadline)
                if self._lacks_time(deadline):  # a hold would delay writes in vain
                    message = f"commits take {self._commit_s:.1f} s, so a consistent snapshot needs a longer timeout"
                    raise error_for(Reason.NO_QUORUM, message)
                stretch = self._stretch_after(failures, deadline)
                began = context.clock.now()
                try:
                    holds = await self._hold(led, stretch)
                    self._commit_s = context.clock.now() - began
                    attempted.append(snapshot_id)
                    return await self._mark(snapshot_id, led, holds, wanted, deadline)
                except PEER_ERRORS as error:
                    failures += 1
                    pause_s = self._hold_s_max * context.rng.uniform(1, min(1 + failures, PAUSE_HOLDS_MAX))
                    pause_s = max(pause_s, min(context.clock.now() - began, self._hold_s_max * stretch))
                    if context.clock.now() + pause_s + self._hold_s_max >= deadline:
                        message = f"the partitions could not be held all at once in {failures} attempts: {error}"
                        raise error_for(Reason.NO_QUORUM, message) from error
                    await context.clock.sleep(pause_s)
        except RingholdError, asyncio.CancelledError:
            if attempted and wanted.kept_from is None:  # a restore point that has failed only divides an interval
                context.supervisor.spawn_request("instant_cleanup", self._clean_up(attempted, wanted), lambda: None)
            raise

    async def end(self, snapshot_id: bytes, deadline: float) -> None:
        await self.log_everywhere(BackupCommand(instant=snapshot_id, end=True), deadline)

    async def log_everywhere(self, command: BackupCommand, deadline: float) -> list[BackupReply]:
        ask = self._peers.ask_leader
        answers = await for_groups(self.partitions, lambda group: ask(group, command.instant, deadline, command))
        return [reply for _, reply in answers.values()]

    @property
    def partitions(self) -> list[int]:
        """The groups of all partitions, in their order."""
        return [group for group in self._context.topology_store.topology.groups if group != SYSTEM_GROUP]

    async def _clean_up(self, snapshot_ids: Sequence[bytes], wanted: WantedSnapshot) -> None:
        deadline = self._context.clock.now() + CLEANUP_S_MAX + COMMITS_PER_HOLD * self._commit_s

        async def log(command: BackupCommand) -> None:
            with suppress(RingholdError):  # the lease ends what is left
                await self.log_everywhere(command, deadline)

        for snapshot_id in reversed(snapshot_ids):
            commands = [BackupCommand(instant=snapshot_id, end=True)]
            if wanted.begins_journal:  # nobody else knows its id, and it would keep an archiver out
                commands.append(BackupCommand(instant=snapshot_id, end_journal=True))
            await asyncio.gather(*map(log, commands))

    def _lacks_time(self, deadline: float) -> bool:
        """Whether the deadline is too near for two commits: a barrier and a marker."""
        return self._context.clock.now() + 2 * self._commit_s > deadline

    def _stretch_after(self, failures: int, deadline: float) -> int:
        """The factor by which holds are lengthened for slow commits. It doubles with each failure after the first."""
        measured = max(1, ceil(COMMITS_PER_HOLD * self._commit_s / self._hold_s_max))
        until_deadline = max(1, int((deadline - self._context.clock.now()) / self._hold_s_max))
        return min(STRETCH_MAX, until_deadline, measured << max(0, failures - 1))

    async def _measure_commits(self, snapshot_id: bytes, led: Mapping[str, Sequence[int]], deadline: float) -> None:
        """Log barriers without a hold, at every leader: the fast ones must wait for the slowest."""
        sample = [group for groups in led.values() for group in groups[: max(1, GROUPS_AT_ONCE // len(led))]]
        barrier = BackupCommand(instant=snapshot_id, barrier=True)
        began = self._context.clock.now()
        await for_groups(sample, lambda group: self._peers.ask_leader(group, snapshot_id, deadline, barrier))
        self._commit_s = self._context.clock.now() - began

    async def _find_leaders(self, snapshot_id: bytes, wanted: WantedSnapshot, deadline: float) -> dict[str, list[int]]:
        """The groups by their leaders. Nothing is held until all answer, so a node that is down delays no write."""
        groups = [SYSTEM_GROUP, *self.partitions]
        answers = await for_groups(groups, lambda group: self._peers.ask_leader(group, snapshot_id, deadline))
        led: dict[str, list[int]] = {}
        for group, (leader, reply) in answers.items():
            wanted.check_possible(group, reply)
            led.setdefault(leader, []).append(group)
        return led

    async def _hold(self, led: Mapping[str, Sequence[int]], stretch: int) -> dict[str, HoldReply]:
        """Hold all groups, and return each node's answer. If one fails, the others are released. Raises PEER_ERRORS."""
        holds: dict[str, HoldReply] = {}
        # Names the holds for their renewal; 0 if they are too short to need one.
        attempt = self._context.rng.getrandbits(63) if stretch > UNRENEWED_STRETCH_MAX else 0
        failed = asyncio.Event()

        async def hold(node: str) -> None:
            request = Request(hold=HoldRequest(groups=led[node], stretch=stretch, attempt=attempt))
            try:
                holds[node] = (await self._peers.call(node, led[node][0], request, self._hold_s_max * stretch)).hold
            except PEER_ERRORS:
                failed.set()
                raise

        async def release(node: str) -> None:
            request = Request(release=ReleaseRequest(groups=led[node], number=holds[node].number))
            with suppress(*PEER_ERRORS):  # the hold ends by itself
                await self._peers.call(node, led[node][0], request, self._hold_s_max)

        spawn = self._context.supervisor.spawn
        renewing = spawn("hold_renewal", self._renew(led, attempt, failed)) if attempt else None
        try:
            failures = await asyncio.gather(*map(hold, led), return_exceptions=True)
        finally:
            if renewing is not None:
                renewing.cancel()
        for failure in filter(None, failures):
            await asyncio.gather(*map(release, holds))
            raise failure
        return holds

    async def _renew(self, led: Mapping[str, Sequence[int]], attempt: int, failed: asyncio.Event) -> None:
        """Renew long holds. Each round waits for all leaders, so if one is silent, the holds of the others end too."""

        async def renew(node: str) -> None:
            request = Request(hold=HoldRequest(attempt=attempt))
            try:
                await self._peers.call(node, led[node][0], request, self._hold_s_max * UNRENEWED_STRETCH_MAX)
            except PEER_ERRORS:
                failed.set()

        while not failed.is_set():
            await self._context.clock.sleep(self._hold_s_max)
            await asyncio.gather(*map(renew, led))

    async def _mark(
        self,
        snapshot_id: bytes,
        led: Mapping[str, Sequence[int]],
        holds: Mapping[str, HoldReply],
        wanted: WantedSnapshot,
        deadline: float,
    ) -> BeginInstantResponse:
        """End the holds with markers. Raises PEER_ERRORS unless all of them are committed."""
        response = BeginInstantResponse(instant=snapshot_id)
        timeout_s = self._peers.router.retry_policy.timeout_s(deadline) + COMMITS_PER_HOLD * self._commit_s
        partitions: dict[int, PartitionAtInstant] = {}
        definition_ids: list[int] = []
        ready_on_nodes: list[set[int]] = []
        committed = committed_by_group([each for hold in holds.values() for each in hold.committed])

        async def mark(node: str) -> None:
            groups = led[node]
            request = ReleaseRequest(
                instant=snapshot_id,
                groups=groups,
                number=holds[node].number,
                lease_ms=wanted.lease_ms,
                begins_journal=wanted.begins_journal,
            )
            if wanted.kept_from is not None:
                request.kept_from.extend(wanted.kept_from.get(group, 0) for group in groups)
            request.committed.extend(each.SerializeToString() for group in groups for each in committed.get(group, ()))
            reply = await self._peers.call(node, groups[0], Request(release=request), timeout_s)
            part = decode_reply(BeginInstantResponse, reply.release.part)
            marked = [group for group in groups if group != SYSTEM_GROUP]
            if len(part.partitions) != len(marked):
                raise RequestLost("the reply lacks a partition")
            partitions.update(zip(marked, part.partitions, strict=True))
            if marked:
                ready_on_nodes.append(set(reply.release.ready_ids))
            if SYSTEM_GROUP in groups:
                definition_ids.extend(reply.release.definition_ids)
                response.definitions.extend(part.definitions)
                response.access = part.access
                response.was_never_backed_up = part.was_never_backed_up
                if part.HasField("quotas"):
                    response.quotas.CopyFrom(part.quotas)

        for failure in filter(None, await asyncio.gather(*map(mark, led), return_exceptions=True)):
            raise failure
        response.partitions.extend(partitions[group] for group in self.partitions)
        if ready_on_nodes:
            ready = set.intersection(*ready_on_nodes)
            for definition, index_id in zip(response.definitions, definition_ids, strict=False):
                definition.is_unready = index_id not in ready
        return response
