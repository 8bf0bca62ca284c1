"""Reads the changes of the groups that this node leads, and lets these groups record them (statemachine/history.py)."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from ringhold.api.errors import Overloaded, Unavailable
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import HistoryReply, HistoryRequest
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.ring.topology import SYSTEM_GROUP, Topology

from ...base.runtime.clock import Clock
from ...cluster.replication.groups import Groups
from ...cluster.replication.pending import AnchorOutOfRange, LeadershipLost, NotLeader
from ...cluster.replication.proposals import Proposals
from ...cluster.replication.replicas import ReplicaSet
from ...state.statemachine.history import RENEW_AFTER_MS, size_of, terms_in
from ...state.statemachine.operations import Command
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.checksums import Damaged
from ...state.storage.engine import Engine
from ...state.storage.keyspace import END
from ..query.leader.local_query import LocalQueries

WAIT_S = 1.0
"""How long a request waits for a change. Raising it: idle watches cost less, and a leader that hangs is left later."""

KEEP_TIMEOUT_S = 0.5
"""How long a request waits for the command that keeps the history."""

CHECK_INTERVAL_S = 0.025
"""The pause of a waiting request after entries that do not concern it, so that not every group commit wakes it."""

REPLY_BYTES_MAX = 256 * KIB
"""A reply ends with the change that reaches this size. So it has at most 256 of them (P8)."""

ENTRY_BYTES_MIN = 64
"""Each index entry of a change counts as at least this size, because the gateway decodes a reply without a pause."""


class LocalHistory:
    """Answers the requests of gateways for changes."""

    def __init__(
        self,
        *,
        groups: Groups,
        proposals: Proposals,
        replica_set: ReplicaSet,
        local_queries: LocalQueries,
        engine: Engine,
        clock: Clock,
        topology: Callable[[], Topology],
    ) -> None:
        self._topology = topology
        self._groups = groups
        self._proposals = proposals
        self._replica_set = replica_set
        self._local_queries = local_queries
        self._engine = engine
        self._clock = clock

    async def read(self, request: HistoryRequest) -> HistoryReply:
        """Read the changes of groups. A revision in the reply includes every write acknowledged before the call.

        Its group records all later changes. Groups for which this node can't promise both are left out.
        """
        asked = list(dict.fromkeys(request.groups))
        led = [group for group in asked if group != SYSTEM_GROUP and self._groups.is_leader(group)]
        after = dict(zip(request.groups, request.after, strict=False))
        await asyncio.gather(*(self._keep_history(group) for group in led if self._needs_renewal(group)))
        if request.wait and led == asked:  # else the gateway must learn at once that a leader has moved
            with suppress(TimeoutError):
                # All waits end at the same moments, so that a gateway joins its next requests.
                async with asyncio.timeout(WAIT_S - self._clock.now() % WAIT_S):
                    while self._is_unchanged(after):
                        await self._groups.next_applied()
                        if self._is_unchanged(after):
                            await self._clock.sleep(CHECK_INTERVAL_S)
        reply = self._read(await self._local_queries.readable(led), after)
        for group in set(asked).difference(each.group for each in reply.groups):
            if leader := self._groups.leader_hint(group)[0]:
                reply.leader_hints[group] = leader
        return reply

    def _kept_ms(self, group: int) -> int:
        """How much longer a led group records its changes."""
        return self._groups.state_machine(group).state.history_until_ms - self._groups.log_time_ms(group)

    def _needs_renewal(self, group: int) -> bool:
        """Whether to log a command: the history ends soon, can become elastic, or must shrink, which takes an entry."""
        if not self._groups.is_leader(group):
            return False
        machine = self._groups.state_machine(group)
        assert isinstance(machine, RecordStateMachine)
        return (
            self._kept_ms(group) < machine.history.kept_ms - RENEW_AFTER_MS
            or not machine.state.history_excess_until_ms
            or machine.history.must_shrink(self._groups.log_time_ms(group))
        )

    async def _keep_history(self, group: int) -> None:
        """Log the command that keeps a group's history. If this fails, the next request tries again."""
        if not self._needs_renewal(group):
            return
        log_time_ms = self._groups.log_time_ms(group)
        operation = terms_in(self._topology()).operation(is_watched=True)
        command = Command(b"history/%d" % log_time_ms, log_time_ms, operation)
        with suppress(NotLeader, LeadershipLost, AnchorOutOfRange, Overloaded, Unavailable, TimeoutError):
            async with asyncio.timeout(KEEP_TIMEOUT_S):
                await self._proposals.propose(group, command.encode(), log_time_ms)

    def _is_unchanged(self, after: Mapping[int, int]) -> bool:
        groups = self._groups
        return all(
            groups.is_leader(group) and groups.state_machine(group).state.revision <= revision
            for group, revision in after.items()
        )

    def _read(self, groups: Sequence[int], after: Mapping[int, int]) -> HistoryReply:
        reply, size = HistoryReply(), 0
        for group in groups:
            if self._kept_ms(group) <= 0:  # its renewal has failed, so later changes would not be recorded
                continue
            machine = self._groups.state_machine(group)
            assert isinstance(machine, RecordStateMachine)
            read = reply.groups.add(group=group, revision=machine.state.revision, compacted=machine.history.compacted)
            read.catalogs_adopted, read.end = machine.state.catalogs_adopted, machine.state.history_end
            read.log_time_ms = self._groups.log_time_ms(group)
            changes = machine.history.changes_after(after.get(group, read.revision), self._engine)
            try:
                while size < REPLY_BYTES_MAX and (change := next(changes, None)) is not None:
                    read.changes.append(change)
                    size += max(size_of(change), change.count(END) // 2 * ENTRY_BYTES_MIN)
            except Damaged as error:
                if self._replica_set.rebuild_from_peers(group, f"a change that was read is damaged: {error}"):
                    del reply.groups[-1]
                elif not read.changes:  # this was the only copy
                    read.compacted, read.end = after[group] + 1, GroupState.HISTORY_END_DAMAGE
        return reply
