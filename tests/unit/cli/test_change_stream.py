"""`watch` while the cluster fails, and when it is interrupted."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ringhold.api.client import Watch
from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.watch_token import WatchToken
from ringhold.node.cli.change_stream import print_changes, stored_token
from ringhold.node.cli.output import OutputFormat


def token_at(revision: int) -> bytes:
    return WatchToken(b"checksum", {0: revision}).encode()


def watch_of(answers: Iterator[kv_pb2.GetChangesResponse | BaseException]) -> Watch:
    def fetch(_request: kv_pb2.GetChangesRequest) -> kv_pb2.GetChangesResponse:
        answer = next(answers)
        if isinstance(answer, BaseException):
            raise answer
        return answer

    request = kv_pb2.GetChangesRequest(token=token_at(0))
    return Watch(request=request, fetch=fetch, interval_s=1.0, outlasts_failures=True)


def test_a_watch_outlasts_failures_and_saves_its_position(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """An outage is reported once. After Ctrl-C the file has the position of the last change that was printed."""
    change = kv_pb2.Change(kind=kv_pb2.CHANGE_KIND_DELETE, key=b"k", partition=0, version=7)
    outage = Unavailable("NO_QUORUM", "no leader")
    answer = kv_pb2.GetChangesResponse(changes=[change], token=token_at(7))
    watch = watch_of(iter([outage, outage, answer, KeyboardInterrupt()]))
    with pytest.raises(KeyboardInterrupt):
        print_changes(watch, OutputFormat.TABLE, None, tmp_path / "position")
    printed = capsys.readouterr()
    assert printed.out == "delete k (version 7)\n"
    assert printed.err.splitlines()[1:] == ["waiting for the cluster: no leader", "watching again"]
    assert stored_token(tmp_path / "position") == token_at(7)
