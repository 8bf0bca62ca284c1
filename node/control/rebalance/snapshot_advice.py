"""Lets a replica that is far behind take a snapshot, if that is quicker than replaying the log.

The leader only advises, and keeps sending the log. So a replica that declines loses nothing.
See docs/internals/consensus.md#log-or-snapshot.
"""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from typing import NamedTuple

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request, SnapshotAdvice

from ...cluster.peers.bandwidth import can_send
from ...cluster.peers.exchange import Exchange, RequestLost, RequestNotSent
from ...cluster.replication.pacer import FACTOR_MIN
from ...cluster.replication.replication import Replication
from ...cluster.snapshots import table_walk
from ...cluster.snapshots.installer import INSTALLS_MAX, SnapshotInstaller
from ...cluster.snapshots.source import may_begin_export
from ...context import NodeContext
from ...state.raft.standing import Standing

INTERVAL_S = 4.0
"""The speed of a replay is measured over this time."""

REPLAY_S_MIN = 10.0
"""A peer that will have caught up within this time gets no advice, because a snapshot discards its usable rows."""

MISSED_SHARE_MIN = 1 / 16
"""The log that a replica lacks must exceed this share of its uncompressed size: about one write per ten records.
Replaying a shorter log costs less CPU than a snapshot, however slow the replay is at the moment.
"""

SNAPSHOT_BYTES_PER_S = 4 * MIB
"""The expected rate of a snapshot of table files on a busy node, in uncompressed bytes. A snapshot that is sent row by
row is no faster than a replay, and is never advised."""

WRITTEN_SHARE_MAX = 0.25
"""A group's write rate may be at most this share of the snapshot's rate, because writers that outrun a snapshot are
throttled. The share is low because rows are larger than their log entries."""

LINK_HEADROOM = 1.25
"""The link to the peer is tested at this multiple of the rate that the snapshot needs."""
LINK_TEST_VALID_S = 12.0
"""A test delays the peer's requests on a slow link, so its result is reused this long, for all groups."""

REQUEST_S_MAX = 1.0


class Lag(NamedTuple):
    """The log that a replica lacks, and the size of its snapshot. Despite its name, `disk_bytes` is uncompressed."""

    log_bytes: int
    disk_bytes: int


def quicker_by_snapshot(
    before: Mapping[int, Lag], after: Mapping[int, Lag], elapsed_s: float, snapshot_bytes_per_s: float
) -> dict[int, float]:
    """The groups of one peer for which a snapshot saves time, each with the rate that it must exceed, lowest first.

    Its groups share its CPU, so a replay costs the time that it would take at their combined speed. A peer that gains
    no ground would be outrun in a snapshot too.
    """
    lags = {group: lag for group, lag in after.items() if group in before}
    gained_bytes = sum(before[group].log_bytes - lag.log_bytes for group, lag in lags.items())
    if gained_bytes <= 0:
        return {}
    replay_s = {group: lag.log_bytes * elapsed_s / gained_bytes for group, lag in lags.items()}
    if sum(replay_s.values()) < REPLAY_S_MIN:
        return {}
    break_even = sorted(
        (lag.disk_bytes / replay_s[group], group)
        for group, lag in lags.items()
        if lag.log_bytes > MISSED_SHARE_MIN * lag.disk_bytes
    )
    return {group: rate for rate, group in break_even if rate < snapshot_bytes_per_s}


class SnapshotAdvisor:
    """`run` advises the members of the groups that this node leads, and `serve` takes the advice of other leaders."""

    def __init__(
        self, *, context: NodeContext, replication: Replication, exchange: Exchange, installer: SnapshotInstaller
    ) -> None:
        self._settings = context.settings
        self._clock = context.clock
        self._replication = replication
        self._replica_set = replication.replica_set
        self._traffic = replication.transfers.traffic
        self._reserve = replication.admission.reserve
        self._exchange = exchange
        self._installer = installer
        # Under load, the pacer may slow a snapshot down to FACTOR_MIN times the configured limit.
        self._bytes_per_s = min(SNAPSHOT_BYTES_PER_S, FACTOR_MIN * (self._settings.snapshot_bytes_per_s_max or inf))
        self._link_tests: dict[str, tuple[float, float]] = {}
        """The time of the last test and the rate that it has proven, by peer."""

    async def run(self) -> None:
        before: Mapping[str, Mapping[int, Lag]] = {}
        began_at = self._clock.now()
        while True:
            await self._clock.sleep(INTERVAL_S)
            after, now = self._lags(), self._clock.now()
            for peer, lags in after.items():
                quicker = quicker_by_snapshot(before.get(peer, {}), lags, now - began_at, self._bytes_per_s)
                for group, bytes_per_s in quicker.items():
                    if self._sends_tables(group, lags[group]):
                        await self._advise(group, peer, bytes_per_s)
            before, began_at = after, now

    def _lags(self) -> dict[str, dict[int, Lag]]:
        """The lag of each member that is replaying a long log, by peer and group."""
        lags: dict[str, dict[int, Lag]] = defaultdict(dict)
        for group, replica in self._replica_set.replicas.items():
            log = replica.log
            if replica.leader_state is None or not replica.config.log_bounds.are_exceeded_by(log):
                continue
            for peer, progress in replica.leader_state.progress.items():
                is_replaying = not progress.is_probing and not progress.is_beyond_log(log.first_index)
                if is_replaying and replica.standing_of(peer, self._clock.now()) is Standing.BEHIND:
                    missed_bytes = log.size_bytes - log.sizes.before(progress.match + 1)
                    lags[peer][group] = Lag(missed_bytes, self._replica_set.disk_bytes(group))
        return lags

    def _sends_tables(self, group: int, lag: Lag) -> bool:
        if self._replica_set.engine.tables is None or lag.disk_bytes < table_walk.REPLICA_BYTES_MIN:
            return False
        return may_begin_export(self._replication, group)

    def _is_safe(self, group: int, peer: str) -> bool:
        """Whether the group can do without the peer's rows, and writes will not outrun the snapshot."""
        replica_set, now = self._replica_set, self._clock.now()
        replica = replica_set.replicas.get(group)
        if replica is None or not replica.is_supported_leader(now) or not replica_set.sizes.is_known(group):
            return False
        if replica_set.state_machines[group].state.has_unfinished_index:  # its small entries rewrite every row
            return False
        others = [node for node in replica.configuration.voting_nodes if node != peer]
        return (
            all(replica.is_in_step(node, now) for node in others)
            and replica.configuration.has_quorum(lambda node: node != peer)
            and self._traffic.write_rate(replica) <= WRITTEN_SHARE_MAX * self._bytes_per_s
        )

    async def _link_carries(self, peer: str, bytes_per_s: float) -> bool:
        """Whether the link carries this rate. If it is what slows the replay, a snapshot would take even longer."""
        tested_at, proven = self._link_tests.get(peer, (-inf, 0.0))
        if self._clock.now() - tested_at >= LINK_TEST_VALID_S:
            tested = LINK_HEADROOM * bytes_per_s
            proven = tested if await can_send(self._exchange, [peer], tested, self._settings.timeout_factor) else 0.0
            self._link_tests[peer] = (self._clock.now(), proven)
        return bytes_per_s <= proven

    async def _advise(self, group: int, peer: str, break_even_bytes_per_s: float) -> None:
        if not self._is_safe(group, peer):
            return
        write_rate = self._traffic.write_rate(self._replica_set.replicas[group])
        if not await self._link_carries(peer, max(break_even_bytes_per_s, write_rate / WRITTEN_SHARE_MAX)):
            return
        if not self._is_safe(group, peer):  # a voter may have failed during the test
            return
        disk_bytes = self._replica_set.disk_bytes(group)
        advice = SnapshotAdvice(
            group=group,
            leader=self._settings.node.id,
            disk_bytes=disk_bytes,
            table_engine=self._replica_set.engine.name,
        )
        with suppress(RequestNotSent, RequestLost):  # the next round repeats it
            await self._exchange.request(peer, Request(snapshot_advice=advice), REQUEST_S_MAX)

    def serve(self, request: Request) -> Reply:
        """Take the advice if the snapshot can begin at once, while it is still safe, and fits beside the old rows."""
        advice, installer = request.snapshot_advice, self._installer
        replica = self._replica_set.replicas.get(advice.group)
        if replica is None or replica.is_leader or replica.leader != advice.leader:
            return Reply()
        if advice.table_engine != self._replica_set.engine.name or not installer.accepts_tables(advice.group):
            return Reply()
        is_behind = replica.standing_of(replica.node_id, self._clock.now()) is Standing.BEHIND
        has_slot = len(installer.counts.running) + installer.queued < INSTALLS_MAX
        # The snapshots in the other slots may not have reserved their space yet.
        has_room = INSTALLS_MAX * advice.disk_bytes <= self._reserve.room_for_moves - self._reserve.reserved_bytes
        if is_behind and has_slot and has_room:
            installer.handle_offer(advice.group, advice.leader)
        return Reply()
