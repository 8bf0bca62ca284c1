"""The chore (chores.py) that removes expired records. statemachine/expiry.py says when a record has expired.

Its command only names keys that are due. Its entry advances the log time, and each replica removes those of the
records that have expired by then. So a record that a client has renewed in the meantime stays.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import batched
from math import inf
from typing import override

from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX

from ...state.statemachine.contract import StateMachine
from ...state.statemachine.operations import CHECK, Command, encode_operation
from ...state.statemachine.records import RecordStateMachine
from .chores import ROUND_INTERVAL_S, Chore, LedGroup
from .client_activity import ClientActivity, Load
from .replicas import ReplicaSet

KEYS_PER_ROUND_MAX = 768
"""The most keys that this node's groups remove at once. Raising it delays the commands of clients for longer."""

KEYS_PER_S = 1_920
KEYS_PER_S_BUSY = 160
"""The pace of removals, and that while the node is busy (chores.py). Each write of a TTL adds a key, so removals keep
up with any steady load. Raising them frees space faster after many records have expired at once, and takes more time
from clients. While the cluster is idle, a full round begins in the first tick after the last one has ended."""

KEYS_PER_EXTRA_ROUND_MIN = 64
"""While more records are due, rounds follow without a pause if they may remove this many."""

TIME_INTERVAL_S = 0.5
IDLE_MS_MIN = 100
"""The log time of groups with TTLs is made durable in the first tick after this interval, usually by log_clocks.py.

A group logs it instead, unless it has done so just now, if due records can't be removed yet: the entry hides them.
"""


class RecordExpiry(Chore):
    """Removes the expired records of all groups that this node leads, at a limited rate while there are clients."""

    groups_max = inf

    def __init__(self, *, replica_set: ReplicaSet, client_activity: ClientActivity) -> None:
        self._client_activity = client_activity
        self._engine = replica_set.engine
        self._replica_set = replica_set
        self._began_at = self._time_entries_at = -inf
        self._credit: float = KEYS_PER_ROUND_MAX
        """The number of keys that may be removed now (a token bucket)."""
        self._logs_time = self._has_pending = self._may_hurry = False
        self._commands = 0

    def begin_round(self, groups: Sequence[LedGroup], now: float, /, *, is_busy: bool, has_pending: bool) -> None:
        self._logs_time = now >= self._time_entries_at
        if self._logs_time:
            self._time_entries_at = now + TIME_INTERVAL_S
            self._advance_followers()
        indexes = [led.machine.expiry_index for led in groups if led.machine.state.expiring_keys]
        self._credit += sum(each.take_attached() for each in indexes)  # each TTL that was set pays for one removal
        self._credit += (KEYS_PER_S_BUSY if is_busy else KEYS_PER_S) * (now - self._began_at)
        is_idle = bool(indexes) and not is_busy and self._client_activity.load(now) is Load.IDLE
        if is_idle and not has_pending:  # one round at a time, so that a new client waits for no more than that
            self._credit = KEYS_PER_ROUND_MAX
        self._credit = min(self._credit, KEYS_PER_ROUND_MAX)
        self._began_at, self._has_pending = now, has_pending
        self._may_hurry = is_idle or self._credit >= KEYS_PER_EXTRA_ROUND_MIN

    def _advance_followers(self) -> None:
        """Move the followers' expiry scans past the removed entries, so that their first scan as leader is short."""
        followed = [group for group, replica in self._replica_set.replicas.items() if not replica.is_leader]
        for _, machine in expiring(self._replica_set.state_machines, followed):
            machine.expiry_index.take_attached()
            machine.expiry_index.due_keys(self._engine, machine.state.log_time_ms, 1)

    def has_work(self, led: LedGroup) -> bool:
        is_due = led.machine.state.expiring_keys and led.machine.expiry_index.due_keys(self._engine, led.log_time_ms, 1)
        return bool(is_due) and led.replica.has_applied_current_term

    def commands(self, led: LedGroup) -> list[tuple[bytes, int]]:
        machine, limit = led.machine, int(self._credit)
        keys = machine.expiry_index.due_keys(self._engine, led.log_time_ms, limit) if limit else []
        if machine.parts.prepared:  # one locked key would keep the whole command from being applied
            keys = [key for key in keys if key not in machine.parts.locks.holders]
        self._credit -= len(keys)
        if not keys and self._logs_time and led.log_time_ms - machine.state.log_time_ms >= IDLE_MS_MIN:
            return [self._removal(led, ())]
        return [self._removal(led, some) for some in batched(keys, MUTATIONS_PER_COMMAND_MAX, strict=False)]

    def _removal(self, led: LedGroup, keys: Sequence[bytes]) -> tuple[bytes, int]:
        """The command that removes these keys. Without keys, it only advances the log time."""
        self._commands += 1
        request_id = b"expiry/%d/%d" % (led.replica.term, self._commands)
        checks = b"".join([encode_operation(CHECK, key) for key in keys])
        return Command(request_id, led.log_time_ms, checks).encode(), len(keys)

    @override
    def pause_s(self, *, had_work: bool, is_busy: bool) -> float:
        """While nothing is due, each tick has a round, so that the first record expires in time."""
        is_unfinished = self._has_pending or self._credit < 1
        return 0.0 if not had_work or (is_unfinished and self._may_hurry) else ROUND_INTERVAL_S


def expiring(machines: Mapping[int, StateMachine], groups: Iterable[int]) -> list[tuple[int, RecordStateMachine]]:
    """The subset of `groups` that have records with a TTL, each with its state machine."""
    return [
        (group, machine)
        for group in groups
        if isinstance(machine := machines.get(group), RecordStateMachine) and machine.state.expiring_keys
    ]
