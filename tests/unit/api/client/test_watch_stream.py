"""The watches of a client on their stream, without I/O."""

from math import inf

import pytest

from ringhold import Compacted, InDoubt, InvalidRequest, TimedOut, Unavailable
from ringhold.api.client._core.watch_stream import UNREAD_BYTES_MAX, WatchMultiplexer, WatchState
from ringhold.api.proto.ringhold.v1.kv_pb2 import WatchRequest, WatchResponse
from ringhold.core.wire.status import to_operation_error
from ringhold.core.wire.watch_token import WatchToken


def token(revision: int) -> bytes:
    """That of a watch of partition 0."""
    return WatchToken(b"selected", {0: revision}).encode()


def progress(revision: int, *excluded: WatchState) -> WatchResponse:
    common = WatchToken(b"anything", {0: revision, 1: 99}).encode()
    return WatchResponse(progress={"token": common, "excluded_watch_ids": [each.watch_id for each in excluded]})


class Stream:
    """An open stream, and what was sent on it."""

    def __init__(self) -> None:
        self.watches = WatchMultiplexer()
        self.sent: list[WatchRequest] = []
        self.watches.connect(self.sent.append)

    def add(self) -> WatchState:
        watch = WatchState(WatchRequest(key=b"k"), lambda: None, token(1), token(1))
        assert self.watches.wait_s(watch, 0, 10, 0) == 10
        return watch

    def answered(self) -> WatchState:
        watch = self.add()
        self.watches.accept(WatchResponse(watch_id=watch.watch_id, token=token(1)))
        return watch


def test_progress_moves_only_watches_that_are_up_to_date() -> None:
    """Not those that it excludes, nor those that the node may not know yet. Unread changes stay after the token."""
    stream = Stream()
    idle, behind, unread, new = stream.answered(), stream.answered(), stream.answered(), stream.add()
    stream.watches.accept(WatchResponse(watch_id=unread.watch_id, changes=[{"version": 4}], token=token(5)))
    stream.watches.accept(progress(7, behind))
    tokens = [stream.watches.token_of(each) for each in (idle, behind, unread, new)]
    assert tokens == [token(7), token(1), token(3), token(1)]


def test_the_next_stream_continues_each_watch() -> None:
    """From its last token. Until it has an answer there, progress does not apply, and its timeout runs."""
    stream = Stream()
    watch = stream.answered()
    stream.watches.accept(progress(7))
    assert stream.watches.wait_s(watch, 100, 10, 100) == 0
    stream.watches.interrupt(InDoubt("CONNECTION_LOST", "lost"), 100)
    stream.watches.connect(stream.sent.append)
    stream.watches.accept(progress(9))
    assert stream.sent[1:] == [WatchRequest(key=b"k", watch_id=1, token=progress(7).progress.token)]
    assert stream.watches.token_of(watch) == token(7)
    assert stream.watches.wait_s(watch, 0, 10, 104) == 6
    with pytest.raises(Unavailable, match="lost"):
        stream.watches.wait_s(watch, inf, 10, 110)
    with pytest.raises(TimedOut):
        stream.watches.wait_s(stream.add(), inf, 10, 10)


def test_a_watch_that_is_not_read_leaves_the_stream() -> None:
    """It returns with its token when its changes are read. What was under way in the meantime is ignored."""
    stream = Stream()
    watch, _other = stream.answered(), stream.answered()
    for version in (2, 3):
        change = {"version": version, "record": {"value": bytes(UNREAD_BYTES_MAX)}}
        assert stream.watches.accept(WatchResponse(watch_id=1, changes=[change], token=token(version)))
    assert watch.unread.popleft().version == 2
    assert stream.watches.wait_s(watch, 0, 10, 0) == 10
    assert stream.sent[2:] == [
        WatchRequest(watch_id=1, cancel=True),
        WatchRequest(key=b"k", watch_id=3, token=token(2)),
    ]


def test_an_error_ends_one_watch_after_its_changes() -> None:
    """The stream ends with its last watch, and the next watch claims a new one."""
    stream = Stream()
    failing, other = stream.answered(), stream.answered()
    assert [stream.watches.claim_stream() for _ in range(2)] == [True, False]
    stream.watches.accept(WatchResponse(watch_id=1, changes=[{"version": 2}], token=token(2)))
    assert stream.watches.accept(WatchResponse(watch_id=1, error=to_operation_error(Compacted("COMPACTED", "gone"))))
    assert stream.watches.wait_s(failing, inf, 10, 0) == 0
    failing.unread.clear()
    with pytest.raises(Compacted):
        stream.watches.wait_s(failing, inf, 10, 0)
    other.is_closed = True
    assert not stream.watches.accept(progress(3))
    assert not stream.watches.is_needed()
    stream.add()
    assert stream.watches.claim_stream()


def test_a_message_that_is_too_large_ends_the_largest_new_watch() -> None:
    """If the error returns until no new watch is left, its cause is a response, and it ends all."""
    stream, error = Stream(), InvalidRequest("MESSAGE_TOO_LARGE", "too large")
    watches = [stream.answered(), stream.answered(), stream.add(), stream.add()]
    watches[0].request.key, watches[3].request.key = bytes(200), bytes(100)
    for ended in ([3], [2, 3], [0, 1, 2, 3]):
        stream.watches.end_all(error)
        assert [at for at, each in enumerate(watches) if each.error] == ended
