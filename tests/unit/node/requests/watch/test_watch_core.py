"""The core of watches, without a cluster or a clock: positions, tails, and the turns of a stream."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.ring_nodes import node_record

from ringhold.api.errors import Compacted, Incomplete, InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest, WatchResponse
from ringhold.core.wire.watch_token import decode_watch_token
from ringhold.node.requests.watch.positions import (
    CACHED_BYTES_MAX,
    PAGE_BYTES_MAX,
    UNANSWERED_S_MAX,
    UNUSED_S_MAX,
    GroupChanges,
    Positions,
)
from ringhold.node.requests.watch.selections import Watcher, new_watcher
from ringhold.node.requests.watch.watcher_turns import (
    PROGRESS_INTERVAL_S,
    AwaitChanges,
    ReportProgress,
    ServeWatcher,
    StartWatchers,
    WatcherTurns,
)
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.history import StoredChange, StoredChangeKind
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import group_of_partition

TOPOLOGY = initial_topology("c", "c1", 2, 1, [node_record("a")])
FIRST, SECOND = GROUPS = [group_of_partition(0), group_of_partition(1)]


class Stream:
    """A shell that never waits. `logs` has all changes of each group, as its leader has them."""

    def __init__(self) -> None:
        self.positions = Positions()
        self.turns = WatcherTurns(self.positions, 0)
        self.logs: dict[int, list[StoredChange]] = {group: [] for group in GROUPS}

    def add(self, watch_id: int, **fields: Any) -> Watcher:
        watcher = new_watcher(WatchRequest(watch_id=watch_id, **fields), Limits(), TOPOLOGY, self.turns.wake)
        self.turns.add(watcher, 0)
        return watcher

    def write(self, group: int, key: bytes, size: int = 100, indexes: Any = ()) -> None:
        """Log a change, and pass it to the tail if the group is followed."""
        change = StoredChange(StoredChangeKind.SET, key, StoredRecord(b"", 1, 1, indexes), None, size)
        self.logs[group].append(change)
        if group in self.positions.tails:
            for watcher in self.positions.accept(group, GroupChanges(len(self.logs[group]), 0, [change]), 0):
                watcher.enqueue(watcher)

    def next_response(self) -> WatchResponse | None:
        """None if the stream would wait."""
        while not isinstance(step := self.turns.next_step(0), AwaitChanges):
            if isinstance(step, StartWatchers):
                revisions = {group: len(self.logs[group]) for group in self.turns.unknown_groups(step.watchers, 0)}
                self.positions.follow(revisions, 0)
                self.turns.start(step.watchers, revisions, 0)
                continue
            answers = {
                group: GroupChanges(len(self.logs[group]), 0, self.logs[group][step.watcher.positions[group] :])
                for group in self.positions.uncached(step.watcher)
            }
            if response := self.turns.page(step.watcher, answers, TOPOLOGY.cluster_id, None, 0):
                return response
        return None

    def read(self) -> list[WatchResponse]:
        return list(iter(self.next_response, None))


def keys_in(responses: list[WatchResponse]) -> list[list[bytes]]:
    return [[change.key for change in response.changes] for response in responses]


def test_a_watch_begins_at_the_revisions_of_the_leaders() -> None:
    """Its first response has no changes, and a token that leaves out those before it."""
    stream = Stream()
    stream.write(FIRST, b"old")
    stream.add(1, prefix=b"")
    (begun,) = stream.read()
    assert (begun.changes, decode_watch_token(begun.token).revisions) == ([], {0: 1, 1: 0})
    assert stream.turns.next_step(0) == AwaitChanges(PROGRESS_INTERVAL_S)


def test_a_change_costs_nothing_for_watchers_that_do_not_select_it() -> None:
    """They get neither a position nor a turn."""
    stream = Stream()
    watcher = stream.add(1, prefix=b"a/")
    stream.read()
    stream.write(FIRST, b"b/1")
    assert not watcher.positions
    assert isinstance(stream.turns.next_step(0), AwaitChanges)


WRITES = st.tuples(
    st.sampled_from(GROUPS), st.sampled_from([b"a", b"b"]), st.sampled_from([1, PAGE_BYTES_MAX, CACHED_BYTES_MAX])
)


@pytest.mark.long
@given(st.lists(WRITES | st.sampled_from(["read", "resume"]), max_size=40))
def test_a_watch_gets_each_change_once_and_in_order(events: list[Any]) -> None:
    """Whenever it is read, whatever the tails have dropped, and also if it continues from its token elsewhere."""
    stream = Stream()
    stream.add(1, prefix=b"a")
    responses = stream.read()
    for event in events:
        if event == "read":
            responses += filter(None, [stream.next_response()])
        elif event == "resume":
            logs, stream = stream.logs, Stream()
            stream.logs = logs
            stream.add(1, prefix=b"a", token=responses[-1].token)
        else:
            stream.write(*event)
    changes = [change for response in responses + stream.read() for change in response.changes]
    for partition, group in enumerate(GROUPS):
        selected = [version for version, change in enumerate(stream.logs[group], 1) if change.key == b"a"]
        assert [change.version for change in changes if change.partition == partition] == selected


def test_groups_and_watchers_take_turns() -> None:
    """A busy group starves no other group of its watcher, and a busy watcher no other watcher."""
    stream = Stream()
    stream.add(1, prefix=b"a")
    stream.add(2, prefix=b"b")
    stream.read()
    for group, key in ((FIRST, b"a1"), (FIRST, b"a2"), (SECOND, b"a3"), (SECOND, b"b1")):
        stream.write(group, key, PAGE_BYTES_MAX)
    assert keys_in(stream.read()) == [[b"a1"], [b"b1"], [b"a3"], [b"a2"]]


def test_the_token_of_a_stream_excludes_watchers_that_are_behind() -> None:
    """It is at the ends of the tails, so it would pass changes that they have not received."""
    stream = Stream()
    stream.add(1, prefix=b"a")
    stream.add(2, prefix=b"b")
    stream.read()
    stream.write(FIRST, b"a")
    assert isinstance(stream.turns.next_step(PROGRESS_INTERVAL_S), ReportProgress)
    progress = stream.turns.progress(PROGRESS_INTERVAL_S, TOPOLOGY.cluster_id, None).progress
    assert (progress.excluded_watch_ids, decode_watch_token(progress.token).revisions) == ([1], {0: 1, 1: 0})


@pytest.mark.parametrize("has_hidden_change", [False, True])
def test_progress_does_not_show_that_a_hidden_record_has_an_entry(has_hidden_change: bool) -> None:
    """If changes may be hidden, a watch of an index entry is excluded whether it is behind or not."""
    stream = Stream()
    stream.add(1, index={"name": "i", "value": b"v"})
    stream.add(2, prefix=b"b")
    stream.read()
    if has_hidden_change:
        stream.write(FIRST, b"hidden", indexes=[("i", b"v")])
    response = stream.turns.progress(0, TOPOLOGY.cluster_id, lambda each: each.ClearField("changes"))
    assert response.progress.excluded_watch_ids == [1]


def test_a_silent_leader_is_an_error() -> None:
    """For a watch that runs, and for one that waits to begin (P5)."""
    stream, late = Stream(), UNANSWERED_S_MAX + 0.1
    watcher = stream.add(1, prefix=b"")
    stream.turns.start([watcher], {}, UNANSWERED_S_MAX)
    with pytest.raises(Incomplete):
        stream.turns.start([watcher], {}, late)
    stream.read()
    stream.positions.accept(FIRST, GroupChanges(0, 0, []), late)
    with pytest.raises(Incomplete) as caught:
        stream.turns.progress(late, TOPOLOGY.cluster_id, None)
    assert caught.value.details["missing"] == "1"


def test_a_gap_in_the_tail_is_not_skipped() -> None:
    """The watcher stays before it. It is not served in a loop while its leader is silent, and ends if it answers."""
    stream, gap = Stream(), GroupChanges(revision=9, compacted=5, changes=[])
    watcher = stream.add(1, prefix=b"a")
    stream.read()
    assert stream.positions.accept(FIRST, gap, 0) == [watcher]
    assert stream.positions.uncached(watcher) == [FIRST]
    assert not stream.positions.advance(watcher, {}, WatchResponse(), 0)
    with pytest.raises(Compacted) as caught:
        stream.positions.advance(watcher, {FIRST: gap}, WatchResponse(), 0)
    assert (caught.value.details["oldest_version"], watcher.positions) == ("6", {FIRST: 0})


def test_a_watcher_that_is_replaced_during_its_turn_gets_nothing() -> None:
    """The shell waits between `next_step` and `page`."""
    stream = Stream()
    watcher = stream.add(1, prefix=b"a")
    stream.read()
    stream.write(FIRST, b"a")
    assert stream.turns.next_step(0) == ServeWatcher(watcher)
    stream.turns.remove(watcher)
    stream.add(1, prefix=b"b")
    assert stream.turns.page(watcher, {}, TOPOLOGY.cluster_id, None, 0) is None


def test_a_tail_is_dropped_when_it_is_neither_watched_nor_requested() -> None:
    """A group has one request at a time."""
    stream, late = Stream(), UNUSED_S_MAX + 0.1
    watcher = stream.add(1, prefix=b"")
    stream.read()
    assert (stream.positions.take_idle(0), stream.positions.take_idle(0)) == (GROUPS, [])
    stream.turns.remove(watcher)
    stream.positions.release([FIRST])
    assert (stream.positions.take_idle(late), list(stream.positions.tails)) == ([], [SECOND])


def test_the_token_of_another_selection_is_rejected() -> None:
    """Its revisions have passed changes that this one selects."""
    stream = Stream()
    stream.add(1, prefix=b"a")
    with pytest.raises(InvalidRequest, match="belongs to another"):
        stream.add(2, prefix=b"b", token=stream.read()[0].token)
