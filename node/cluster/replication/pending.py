"""What a caller waits for: the pending command or read, and the results and errors that it can end with."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Any, TypeAlias

import msgspec

from ringhold.api.errors import DataLoss, Overloaded, Reason
from ringhold.api.limits import KIB
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...base.runtime.backlog_limit import BacklogLimit
from ...base.runtime.histogram import Histogram
from ...state.datadir.disk_space import Reserve
from ...state.storage.checksums import Damaged
from .command_latency import CommandLatency
from .commit_stages import CommitStages, EntryTimes

COMMAND_OVERHEAD_BYTES = 256
"""Added to the size of each command in the backlog, because a command takes time whatever its size."""

BACKLOG_BYTES_MIN = 256 * KIB
"""The backlog that is accepted however slow commits are: a slow disk or link needs large group commits."""

ABANDONED_AFTER_S = 0.1
"""While no command has waited for this long, none is checked for whether its callers have gone."""

WAIT_SHARE = 0.8
"""A leader lets a request wait for locks for this share of its timeout, so that the sender learns why it has failed."""


class NotLeader(Exception):
    """This node does not lead the group. Nothing was appended.

    `leader_hint` is the leader that this node knows in `term`, or None. `is_replica_lost` means that this node has no
    healthy replica of the group, so it can't even answer stale reads.
    """

    def __init__(self, group: int, leader_hint: str | None, term: int, *, is_replica_lost: bool = False) -> None:
        super().__init__(f"this node does not lead group {group}")
        self.is_replica_lost = is_replica_lost
        self.group = group
        self.leader_hint = leader_hint
        self.term = term


class AnchorOutOfRange(Exception):
    """The anchor is outside the dedupe window, whose newest end is `log_time_ms`. Nothing was appended."""

    def __init__(self, log_time_ms: int) -> None:
        super().__init__("the anchor is outside the dedupe window")
        self.log_time_ms = log_time_ms


class LeadershipLost(Exception):
    """The command was appended, but this node can't tell its outcome: another leader may commit or remove it."""


class DiskFullForNow(Overloaded):
    """The leader has no space, but a node with space is about to lead the group or to catch up: gateways retry."""


class Mispredicted(Overloaded):
    """The leader has computed a patch from another value than the record had. Nothing was applied: gateways retry."""


class KeysLocked(Overloaded):
    """A transaction has locked a key. Nothing was applied: gateways retry, unless the command must not wait."""


class RecordLost(DataLoss):
    """The only copy of a record is damaged. Other records of its group can still be read."""


class Applied(msgspec.Struct, frozen=True):
    """The encoded outcome of an applied command, with the term of the leader and the log time of the entry."""

    outcome: bytes
    term: int
    log_time_ms: int
    proposed_at: float = 0.0
    entry_times: EntryTimes | None = None
    """Known only at the leader."""
    changed_bytes: int = 0
    """The `Cost.changed` of the command; 0 if it is small."""
    wanted_entries: Collection[bytes] = ()
    """The unique entries that the gateway has tried to claim for the command. An outcome does not contain values."""

    @property
    def stages(self) -> CommitStages:
        return CommitStages() if self.entry_times is None else self.entry_times.stages_since(self.proposed_at)


class ReadAnswer(msgspec.Struct, frozen=True):
    """The stored rows under the requested keys, in the order of the keys (None if absent).

    `behind_ms` is the staleness bound. 0 means that the rows are the newest, None that the bound is unknown.
    """

    rows: Sequence[bytes | None]
    term: int
    log_time_ms: int
    behind_ms: int | None = 0
    versions_may_return: bool = False


CommandId: TypeAlias = tuple[int, bytes]
"""The group of a command and the checksum of its bytes, which contain the request_id."""


class PendingCommand(msgspec.Struct, eq=False):
    """A command that waits for its outcome, or a read that waits for a confirmed leadership (with size 0).

    `repeats` are the futures of later proposals of the same command. `backlog` is that of the node when it arrived.
    `observer` learns the outcome at once, also if all callers have gone.
    """

    future: "asyncio.Future[Any]"
    size: int
    proposed_at: float
    command_id: CommandId | None = None
    repeats: "list[asyncio.Future[Applied]]" = msgspec.field(default_factory=list)
    backlog: int = 0
    observer: Callable[[CommandId, Applied | Exception], None] | None = None
    entry_times: EntryTimes | None = None
    """Set for the first command of an entry."""
    changed_bytes: int = 0
    """The `Cost.changed` of the command; 0 if it is small."""
    is_foreground: bool = False
    """Whether the pacer watches its latency."""

    def is_abandoned(self) -> bool:
        """Whether all callers have gone, or have reached their deadlines."""
        return self.future.done() and all(repeat.done() for repeat in self.repeats)


class CommandAdmission:
    """Counts the pending commands of this node, and refuses more than `commands_max` or `bytes_max`.

    It also refuses commands that would wait for too long, except in the system group. `latency` contains the
    foreground commands that were applied recently, and `commit_times` all commands.
    """

    def __init__(
        self, *, commands_max: int, bytes_max: int, latency: CommandLatency, reserve: Reserve | None = None
    ) -> None:
        self.reserve = reserve or Reserve(0)
        """The reserve of the node's disk, which must have room for the pending commands."""
        self.latency = latency
        self.commit_times = Histogram()
        self.pending_commands = 0
        self.pending_bytes = 0
        self.refused = 0
        self.dropped = 0
        self._backlog_limit = BacklogLimit(BACKLOG_BYTES_MIN)
        self.is_closed = False
        """Whether new commands are rejected, because the node stops."""
        self._idle = asyncio.Event()
        self._idle.set()
        self._commands_max = commands_max
        self._bytes_max = bytes_max
        self._pending: dict[CommandId, PendingCommand] = {}

    def repeat(self, command_id: CommandId) -> "asyncio.Future[Applied] | None":
        """Wait for the outcome of a command that is already pending. Returns None if it is not.

        A gateway repeats a command if the outcome is late. If a slow leader appended each repetition, the load would
        grow with every command that was late, and the cluster might never recover.
        """
        pending = self._pending.get(command_id)
        if pending is None:
            return None
        pending.repeats.append(asyncio.get_running_loop().create_future())
        return pending.repeats[-1]

    def admit(self, command_id: CommandId, size: int, now: float, is_urgent: bool = False) -> PendingCommand:
        """Count a command whose `Cost.stored` is `size`. Raises Overloaded, but for slow commits only if not urgent."""
        backlog = self.pending_bytes + self.pending_commands * COMMAND_OVERHEAD_BYTES
        is_full = self.pending_commands >= self._commands_max or self.pending_bytes >= self._bytes_max
        is_slow = now < self._backlog_limit.until and backlog >= self._backlog_limit.limit
        if (is_full or (is_slow and not is_urgent)) and command_id[0] != SYSTEM_GROUP:
            self.refused += 1
            raise Overloaded(Reason.OVERLOADED, "too many commands wait for their commit", {"retry_after_ms": "50"})
        self.pending_commands += 1
        self.pending_bytes += size
        self._idle.clear()
        pending = PendingCommand(asyncio.get_running_loop().create_future(), size, now, command_id)
        pending.backlog = backlog + size + COMMAND_OVERHEAD_BYTES
        self._pending[command_id] = pending
        return pending

    def observe(self, command_id: CommandId, observer: Callable[[CommandId, Applied | Exception], None]) -> None:
        self._pending[command_id].observer = observer

    async def drain(self) -> None:
        """Reject new commands, and return when all pending ones are answered or `abandon` is called."""
        self.is_closed = True
        await self._idle.wait()

    def abandon(self) -> None:
        """Reject new commands and end `drain`, because the write loop has ended and will answer none."""
        self.is_closed = True
        self._idle.set()

    def has_old_commands(self, now: float, age_s: float = ABANDONED_AFTER_S) -> bool:
        """Whether a command has waited this long. By default, whether it is worth looking for abandoned ones."""
        return self.longest_wait_s(now) > age_s

    def longest_wait_s(self, now: float) -> float:
        return now - next(iter(self._pending.values())).proposed_at if self._pending else 0.0

    def drop(self, pending: PendingCommand) -> None:
        """Stop counting an abandoned command that was not appended."""
        self.dropped += 1
        self.complete(pending, LeadershipLost("no caller waits for the command"))

    def record_applied(self, pending: PendingCommand, now: float) -> None:
        took_s = now - pending.proposed_at
        if pending.is_foreground:
            self.latency.observe(took_s, now)
        self.commit_times.observe(took_s)
        self._backlog_limit.record(pending.backlog, took_s, now)

    def complete(self, pending: PendingCommand, outcome: Applied | Exception) -> None:
        """Pass the outcome to the callers that still wait, and stop counting the command."""
        assert pending.command_id is not None, "reads are not counted"
        del self._pending[pending.command_id]
        self.pending_commands -= 1
        self.pending_bytes -= pending.size
        if pending.observer is not None:
            pending.observer(pending.command_id, outcome)
        for future in (pending.future, *pending.repeats):
            if future.done():
                continue
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)
        if self.pending_commands == 0:
            assert not self._pending, "a command waits, and is not counted"
            self._idle.set()


def only_copy_damaged(group: int, error: Damaged) -> RecordLost:
    """The error for a damaged row of which no other copy exists."""
    details = {"partition": str(partition_of_group(group)), "records": "some"}
    return RecordLost(Reason.NO_HEALTHY_REPLICA, f"the only copy of a record is damaged: {error}", details)


def keys_locked() -> KeysLocked:
    return KeysLocked(Reason.LOCKED, "a transaction has locked a key; nothing was applied", {"retry_after_ms": "50"})
