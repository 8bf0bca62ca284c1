"""Where each watcher stands in the changes of its groups, and the last changes of these groups: their tails.

A position only advances over changes that were returned or are not selected, and the changes of a group are read
without gaps. So a watch gets each change once and in order, and its token continues it at any gateway.

A watcher has a position of its own only in groups where it is not at the end of the tail. So a change costs nothing for
watchers that do not select it, like the synced watchers of etcd.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from ringhold.api.errors import Compacted, Reason
from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.watch_token import WatchToken
from ringhold.ring.topology import partition_of_group

from ...state.statemachine.history import StoredChange
from ..router.records import fill_record
from .selections import Watcher, WatcherIndex

UNANSWERED_S_MAX = 3.0
"""If the leader of a partition has not answered for longer, watchers get an error instead of silence (P5)."""

UNUSED_S_MAX = 5.0
"""How long a group is followed after its last watcher."""

CACHED_BYTES_MAX = 8 * MIB
"""The size of all tails together. A watcher that is further behind reads from the leaders itself."""

PAGE_BYTES_MAX = 512 * KIB
"""A response ends with the change that reaches this size. So it examines at most 512 of them (P8)."""

CAUSES: Mapping[int, str] = {
    GroupState.HISTORY_END_SIZE: (
        "Later changes, of any keys in the partition, have filled its history. To prevent this, save the token also "
        "while the watch is quiet (in Python, iterate over `watch.with_checkpoints()`), and keep more changes with "
        "`ringhold cluster set history_bytes=SIZE`"
    ),
    GroupState.HISTORY_END_TIME: (
        "Nobody has watched the partition for too long, so it has given up its history. To prevent this, keep changes "
        "for longer with `ringhold cluster set history_s=TIME`"
    ),
    GroupState.HISTORY_END_DROP: "A restore or a purge has dropped the history",
    GroupState.HISTORY_END_DAMAGE: "The only copy of that change is damaged",
}
"""What `Compacted` says about each way in which a history can end."""

UNKNOWN_CAUSE = (
    "Later changes, of any keys in the partition, have filled its history, or nobody has watched it for too long. Save "
    "the token also while the watch is quiet. After `ringhold cluster upgrade`, you can raise the cluster settings "
    "history_bytes and history_s"
)


class GroupChanges(NamedTuple):
    """A leader's answer: its latest `revision`, and changes. Its history lacks those up to `compacted`.

    `end` says why, as a `GroupState.HistoryEnd`. `log_time_ms` is the time of the answer, or 0 if the leader omits it.
    """

    revision: int
    compacted: int
    changes: Sequence[StoredChange]
    end: int = GroupState.HISTORY_END_UNSPECIFIED
    log_time_ms: int = 0


@dataclass(slots=True)
class Tail:
    """The last changes of a group, up to `revision`, without gaps. `answered_at` is the time of the last answer.

    `log_epoch` is the time at which the group's log time was 0, as that answer implies. It is None before the first.
    """

    revision: int
    answered_at: float
    used_at: float
    changes: list[StoredChange] = field(default_factory=list)
    size: int = 0
    is_requested: bool = False
    watchers: int = 0
    log_epoch: float | None = None

    @property
    def start(self) -> int:
        """The revision before the first change in memory."""
        return self.revision - len(self.changes)

    def log_time_ms(self, now: float) -> int:
        """The group's present log time, or 0 if it is unknown."""
        return 0 if self.log_epoch is None else round((now - self.log_epoch) * 1000)


class Positions:
    """The tails of the groups that one gateway follows, and the positions of its watchers, which only this changes."""

    def __init__(self) -> None:
        self.tails: dict[int, Tail] = {}
        self.watchers = WatcherIndex()
        self.purges = 0
        """An answer must not be accepted if this has changed since its request."""

    def forget_changes(self) -> None:
        """Empty the tails, for a purge. A watcher that is behind then gets only what its leader still has."""
        self.purges += 1
        for tail in self.tails.values():
            tail.changes, tail.size = [], 0

    def is_current(self, group: int, now: float) -> bool:
        """Whether a group is followed, and its leader answers."""
        return group in self.tails and now - self.tails[group].answered_at <= UNANSWERED_S_MAX

    def follow(self, revisions: Mapping[int, int], now: float) -> None:
        """Follow groups from the revisions of their leaders: never from a watcher's, which others must not rely on."""
        for group, revision in revisions.items():
            tail = self.tails.setdefault(group, Tail(revision, now, now))
            tail.answered_at = tail.used_at = now

    def take_idle(self, now: float) -> list[int]:
        """Drop unused tails, and return the groups that need a request. They count as requested until `release`."""
        idle = []
        for group, tail in list(self.tails.items()):
            if tail.watchers:
                tail.used_at = now
            if tail.is_requested:  # it stays, because an answer may still arrive for it
                continue
            if now - tail.used_at > UNUSED_S_MAX:
                del self.tails[group]
            else:
                tail.is_requested = True
                idle.append(group)
        return idle

    def release(self, groups: Iterable[int]) -> None:
        for group in groups:
            self.tails[group].is_requested = False

    def accept(self, group: int, answer: GroupChanges, now: float) -> list[Watcher]:
        """Extend a tail by a leader's answer. Returns the watchers that now have something to read.

        The tail moves in the same step in which watchers get their positions, so that none skips a change.
        """
        tail = self.tails[group]
        tail.answered_at, before = now, tail.revision
        if answer.log_time_ms:
            tail.log_epoch = now - answer.log_time_ms / 1000
        if answer.compacted > before:  # a gap: all watchers then ask the leader, and learn what they have missed
            tail.revision, tail.changes, tail.size = answer.revision, [], 0
            behind = [(watcher, before) for watcher in self.watchers]
        else:
            tail.changes += answer.changes
            tail.revision += len(answer.changes)
            tail.size += sum([change.size for change in answer.changes])
            dropped = 0
            while answer.changes and tail.size > CACHED_BYTES_MAX // len(self.tails):
                tail.size -= tail.changes[dropped].size
                dropped += 1
            del tail.changes[:dropped]
            behind = self.watchers.selecting(before, answer.changes)
        behind = [(watcher, revision) for watcher, revision in behind if group in watcher.groups]
        for watcher, revision in behind:
            watcher.positions.setdefault(group, revision)  # one that is behind already has not read up to here
        return [watcher for watcher, _ in behind]

    def place(self, watcher: Watcher, revisions: Mapping[int, int]) -> None:
        """Put a starting watcher at the revisions of the leaders, in groups where it has no position yet."""
        watcher.positions = {
            group: revisions[group] for group in watcher.groups if group in revisions
        } | watcher.positions

    def add(self, watcher: Watcher) -> None:
        """Pass changes to a watcher from now on. Its groups must be followed, and are until it is removed."""
        self.watchers.add(watcher)
        for group in watcher.groups:
            self.tails[group].watchers += 1

    def remove(self, watcher: Watcher) -> None:
        self.watchers.remove(watcher)
        for group in watcher.groups:
            self.tails[group].watchers -= 1

    def uncached(self, watcher: Watcher) -> list[int]:
        """The groups whose next change for a watcher is not in memory, so that their leaders must be asked."""
        return [group for group, position in watcher.positions.items() if position < self.tails[group].start]

    def advance(
        self, watcher: Watcher, answers: Mapping[int, GroupChanges], response: kv_pb2.WatchResponse, now: float
    ) -> bool:
        """Move a watcher over a page of changes, and add those that it selects. Returns whether more can be read now.

        `answers` are those of leaders for `uncached` groups. Raises Compacted, and then changes nothing.
        """
        tails, positions, room = self.tails, watcher.positions, PAGE_BYTES_MAX
        for group, answer in answers.items():
            if answer.compacted > positions[group]:
                raise compacted_error(partition_of_group(group), positions[group] + 1, answer)
        for group, position in list(positions.items()):
            tail, partition, version = tails[group], partition_of_group(group), position
            if room > 0:
                log_time_ms = answers[group].log_time_ms if group in answers else tail.log_time_ms(now)
                cached = tail.changes[position - tail.start :] if position >= tail.start else ()
                for change in answers[group].changes if group in answers else cached:
                    if room <= 0:
                        break
                    version, room = version + 1, room - change.size
                    if watcher.selection.includes(change):
                        add_change(
                            response, change, partition, version, log_time_ms, with_previous=watcher.with_previous
                        )
                del positions[group]  # if it stays behind, the other groups come first in the next page
            if version != tail.revision:
                positions[group] = version
        # Without any progress a leader has not answered, and is asked again with the next report, not in a loop.
        return room < PAGE_BYTES_MAX and any(position < tails[group].revision for group, position in positions.items())

    def token(self, checksum: bytes, groups: Iterable[int], positions: Mapping[int, int]) -> bytes:
        """The token of the `positions`, and of the ends of the tails in the other `groups`."""
        revisions = {partition_of_group(group): positions.get(group, self.tails[group].revision) for group in groups}
        return WatchToken(checksum, revisions).encode()


def compacted_error(partition: int, needed: int, answer: GroupChanges) -> Compacted:
    oldest = answer.compacted + 1
    return Compacted(
        Reason.COMPACTED,
        f"the watch needs version {needed} of partition {partition}, whose history begins at {oldest}: start a new "
        f"watch, then read the records again. {CAUSES.get(answer.end, UNKNOWN_CAUSE)}",
        {"partition": str(partition), "oldest_version": str(oldest)},
    )


def add_change(
    response: kv_pb2.WatchResponse,
    change: StoredChange,
    partition: int,
    version: int,
    log_time_ms: int,
    *,
    with_previous: bool,
) -> None:
    kind = cast("kv_pb2.ChangeKind", change.kind)
    added = response.changes.add(kind=kind, key=change.key, partition=partition, version=version)
    if change.record:
        fill_record(added.record, change.key, change.record)
    if change.previous and with_previous:
        fill_record(added.previous, change.key, change.previous)
    if change.log_time_ms and (
        (change.record and change.record.expiry_ms) or (with_previous and added.previous.ttl_ms)
    ):
        added.age_ms = max(0, log_time_ms - change.log_time_ms)
