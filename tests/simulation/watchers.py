"""Watchers that run through all faults. What they have received is checked at the end.

One watches everything. Its changes must be those of the history, and are the model for the others.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from ringhold import Change, Compacted, RingholdError
from ringhold.api.client.wire import change_of
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetChangesRequest
from ringhold.api.watch_token import WatchToken, decode_watch_token
from ringhold.ring.hashing import partition_of

from .history import Completion, History
from .machines import PARTITIONS

HISTORY_CHANGES = 100
"""What a group keeps in the simulation, so that a slow watcher loses changes."""

Position: TypeAlias = tuple[int, int]
"""(partition, version)."""


@dataclass
class Watcher:
    """`lost` are the changes that the cluster has reported as compacted. The watcher continues after them."""

    request: GetChangesRequest
    selects: Callable[[Change], bool]
    pause_s: float
    changes: list[Change] = field(default_factory=list)
    lost: set[Position] = field(default_factory=set)
    start: Mapping[int, int] = field(default_factory=dict)
    started: tuple[float, float] = (0, 0)

    def accept(self, outcome: Any, invoked: float) -> None:
        """Take the response or the error of a call."""
        if isinstance(outcome, Compacted):
            selection, revisions = decode_watch_token(self.request.token)
            partition, oldest = int(outcome.details["partition"]), int(outcome.details["oldest_version"])
            self.lost |= {(partition, version) for version in range(revisions[partition] + 1, oldest)}
            self.request.token = WatchToken(selection, {**revisions, partition: oldest - 1}).encode()
        elif not isinstance(outcome, RingholdError):
            if not self.request.token:
                self.start = decode_watch_token(outcome.token).revisions
                self.started = invoked, asyncio.get_running_loop().time()
            self.request.token = outcome.token
            self.changes += map(change_of, outcome.changes)

    def covers(self, partition: int, version: int) -> bool:
        return version > self.start.get(partition, version) and (partition, version) not in self.lost

    def check_against(self, model: "Watcher", revisions: Mapping[int, int]) -> Iterator[str]:
        """It has the selected changes of the model, in their order, and has lost only old ones."""
        for partition, revision in revisions.items():
            both = {
                each for each in range(revision + 1) if self.covers(partition, each) and model.covers(partition, each)
            }
            own, all_ = (
                [c for c in each.changes if c.partition == partition and c.version in both] for each in (self, model)
            )
            if own != list(filter(self.selects, all_)):
                yield f"the watch by {self.request.WhichOneof('match')} has other changes of partition {partition}"
        if young := [each for each in sorted(self.lost) if revisions[each[0]] - each[1] < HISTORY_CHANGES]:
            yield f"{young[0]} was compacted too early"


def check_sequence(watcher: Watcher, revisions: Mapping[int, int]) -> Iterator[str]:
    """A watcher of everything has each revision once and in order, and each change follows the last one of its key."""
    for partition, revision in revisions.items():
        changes = [each for each in watcher.changes if each.partition == partition]
        versions = [each.version for each in changes]
        if versions != [each for each in range(revision + 1) if watcher.covers(partition, each)]:
            yield f"partition {partition} is at revision {revision}, but the watcher has {versions}"
        last: dict[bytes, int] = {}
        for change in changes:
            if (partition, change.version - 1) in watcher.lost:
                last.clear()
            before = change.previous.version if change.previous else 0
            if last.get(change.key, before) != before or not (before or change.record):
                yield f"{change} does not follow the last change of its key"
            last[change.key] = change.version if change.record else 0


def check_mutations(watcher: Watcher, history: History) -> Iterator[str]:
    """A watcher of everything has the acknowledged mutations after its start, and none that has failed."""
    seen = {(each.key, each.version): each.record.value if each.record else None for each in watcher.changes}
    values = set(seen.values()) - {None}
    for mutation in history.mutations:
        partition, version = partition_of(mutation.key, PARTITIONS), mutation.version
        if mutation.completion is Completion.FAIL and mutation.value in values:
            yield f"{mutation} has failed, but the watcher has it"
        if not version:
            continue
        is_after = version > watcher.start[partition]
        if mutation.returned < watcher.started[0] if is_after else mutation.invoked > watcher.started[1]:
            yield f"{mutation} is on the wrong side of the start of the watch"
        if watcher.covers(partition, version) and seen.get((mutation.key, version), b"") != mutation.value:
            yield f"the watcher has missed {mutation}"
