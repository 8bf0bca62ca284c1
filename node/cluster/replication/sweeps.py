"""The chores that delete old rows (chores.py). A *sweep* is one command that deletes a bounded number of them.

Sweeps need neither a reader nor a write, so a partition without clients frees its space too.
"""

from collections.abc import Callable, Container, Sequence
from typing import override

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import AbandonedInstant
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.ring.topology import Topology

from ...state.raft.support import Support
from ...state.statemachine.backup_commands import encode_backup_command
from ...state.statemachine.consistent_snapshots import SWEPT_ROWS_MAX
from ...state.statemachine.dedupe import EVICTIONS_PER_SWEEP, NEARLY_FULL_RATIO, first_kept_minute
from ...state.statemachine.history import Terms, terms_in
from ...state.statemachine.operations import OUTCOME_SWEEP, Command
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.engine import Engine
from .chores import Chore, LedGroup
from .events import OutcomeTableNearlyFull
from .replicas import ReplicaSet

ENLARGE_FROM_RATIO = 1 / 16
"""A table of outcomes gets its larger limits when it is this full. Most never are, and need no log entry for it."""

RECOVERED_RATIO = 0.4
"""A table that was nearly full is reported again only after it has been emptier than this."""

LEASE_CHECK_INTERVAL_S = 0.5
"""How often the leases of backups are looked at while no group needs a sweep."""

ABANDONED_AFTER_S = 90.0
"""A lease that is not renewed for this long counts as abandoned. Ringhold's clients renew it every 30 s."""


def needs_larger_limits(machine: RecordStateMachine) -> bool:
    """Whether the table of outcomes has grown enough for its first sweep, which raises its limits."""
    return not machine.state.has_large_dedupe_table and machine.dedupe.used_ratio >= ENLARGE_FROM_RATIO


class OutcomeSweeps(Chore):
    """Sweeps a table of outcomes (statemachine/dedupe.py) that is growing, or that has many expired records.

    It also reports a table that is nearly full.
    """

    def __init__(self, *, engine: Engine, publish: Callable[[OutcomeTableNearlyFull], None]) -> None:
        self._engine = engine
        self._publish = publish
        self._clean_before: dict[int, int] = {}
        """By group, a minute before which it had no backlog. No new record is that old, so it needs no second scan."""
        self._reported: set[int] = set()

    @override
    def begin_round(self, groups: Sequence[LedGroup], _now: float, /, **_load: bool) -> None:
        used = {led.replica.group: led.machine.dedupe.used_ratio for led in groups if led.machine.state.dedupe_records}
        self._reported = {group for group in self._reported if used.get(group, 0.0) >= RECOVERED_RATIO}
        for group, ratio in used.items():
            if ratio >= NEARLY_FULL_RATIO and group not in self._reported:
                self._reported.add(group)
                self._publish(OutcomeTableNearlyFull(group, ratio))

    def has_work(self, led: LedGroup) -> bool:
        if not led.machine.state.dedupe_records:
            return False
        if needs_larger_limits(led.machine):
            return True
        end_minute = first_kept_minute(led.log_time_ms)
        if self._clean_before.get(led.replica.group, 0) == end_minute:
            return False
        if led.machine.dedupe.has_backlog(self._engine, led.log_time_ms):
            return True
        self._clean_before[led.replica.group] = end_minute
        return False

    def commands(self, _led: LedGroup, /) -> list[tuple[bytes, int]]:
        return [(OUTCOME_SWEEP, EVICTIONS_PER_SWEEP)]


class HistorySweeps(Chore):
    """Sweeps a history (statemachine/history.py) whose terms are outdated, that is too large, or that was dropped."""

    def __init__(self) -> None:
        self._terms: Terms | None = None

    def adopt(self, topology: Topology) -> None:
        self._terms = terms_in(topology)

    def has_work(self, led: LedGroup) -> bool:
        state = led.machine.state
        if self._terms is None or not (state.history_until_ms or state.history_dropped_changes):
            return False
        return led.machine.history.needs_sweep(self._terms, led.log_time_ms)

    def is_urgent(self, led: LedGroup, /) -> bool:
        """More time or room must reach all partitions at once, before they evict what it is meant to keep."""
        return self._terms is not None and led.machine.history.is_raised_by(self._terms)

    def commands(self, led: LedGroup) -> list[tuple[bytes, int]]:
        assert self._terms is not None, "there is no work without terms"
        operation = self._terms.operation(is_watched=False)
        return [(Command(b"history/step/%d" % led.log_time_ms, led.log_time_ms, operation).encode(), 1)]


class BackupSweeps(Chore):
    """Ends the consistent snapshots and journals whose lease is over, and deletes their rows.

    It also notices consistent snapshots whose readers seem to be gone.
    """

    groups_max = 2

    def __init__(self, *, replica_set: ReplicaSet, support: Support) -> None:
        self._replica_set = replica_set
        self._support = support
        self._lease_seen_at: dict[tuple[int, bytes, int], float] = {}
        """When this node first saw each (group, snapshot id, end of its lease). The state has no time of renewal."""
        self._abandoned: list[tuple[int, bytes, int]] = []
        """(group, snapshot id, milliseconds left of its lease), as of the last round."""

    def abandoned(self, groups: Container[int]) -> list[AbandonedInstant]:
        """The consistent snapshots of these groups whose readers seem to be gone."""
        left_ms = {snapshot: left for group, snapshot, left in self._abandoned if group in groups}
        return [AbandonedInstant(id=snapshot, lease_left_ms=left) for snapshot, left in left_ms.items()]

    @override
    def begin_round(self, _groups: Sequence[LedGroup], now: float, /, **_load: bool) -> None:
        """Follow the leases in all replicas, so that a new leader knows how old they are."""
        seen_before, self._lease_seen_at, self._abandoned = self._lease_seen_at, {}, []
        for group, machine in self._replica_set.state_machines.items():
            for snapshot in machine.state.instants or ():
                lease = (group, snapshot.id, snapshot.until_ms)
                self._lease_seen_at[lease] = seen_before.get(lease, now)
                if not snapshot.has_ended and now - self._lease_seen_at[lease] >= ABANDONED_AFTER_S:
                    left_ms = snapshot.until_ms - self._replica_set.replicas[group].log_time_ms(now)
                    self._abandoned.append((group, snapshot.id, max(0, left_ms)))

    @property
    def _is_disk_full(self) -> bool:
        return self._support.is_disk_full or bool(self._support.full_disks)

    def has_work(self, led: LedGroup) -> bool:
        if not (led.machine.state.instants or led.machine.state.journals):
            return False
        kept = (led.machine.consistent_snapshots, led.machine.journals)
        return any(each.needs_sweep(led.log_time_ms, is_disk_full=self._is_disk_full) for each in kept)

    def commands(self, _led: LedGroup, /) -> list[tuple[bytes, int]]:
        sweep = BackupCommand.Sweep(is_disk_full=self._is_disk_full)
        return [(encode_backup_command(BackupCommand(sweep=sweep)), SWEPT_ROWS_MAX)]

    @override
    def pause_s(self, *, had_work: bool, is_busy: bool) -> float:
        """These sweeps do not wait for a busy node, whose writes may be what fills the disk with such rows."""
        return 0.0 if had_work else LEASE_CHECK_INTERVAL_S
