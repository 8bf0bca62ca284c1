"""How `status` and the console show copies."""

import io

import pytest
from rich.console import Console

from ringhold.api.client import ClusterStatus
from ringhold.api.client.results import result_of
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ReplicaCopy, StatusResponse
from ringhold.api.views.cluster import status_view
from ringhold.api.views.moves import events_between
from ringhold.node.server.console.pages.cluster import shown_cluster
from ringhold.node.server.console.rendering import Templates

FIGURES = {"bytes_done": MIB, "bytes_total": 601 * MIB, "bytes_per_s": 2 * MIB, "remaining_s": 300}
ANSWER = StatusResponse(
    copies=[
        ReplicaCopy(target="c", source="a", is_stalled=True, reason="NO_ROOM", message="<no> [room]"),
        ReplicaCopy(partition=0, target="d", source="b", is_running=True, **FIGURES),
        *(ReplicaCopy(partition=number, target="d", source="b") for number in range(1, 31)),
    ]
)
STATUS = result_of(ClusterStatus, ANSWER)


def test_the_table_only_counts_copies_that_wait_for_their_turn() -> None:
    """JSON has all."""
    written = io.StringIO()
    Console(file=written, width=80).print(status_view(STATUS).table())
    lines = [" ".join(line.split()) for line in written.getvalue().splitlines()]
    assert lines[2] == "copies: 1 stalled, 1 running, 30 waiting, 2.0 MiB/s"
    assert lines[5:8] == [
        "system c a stalled - - -",
        "0 d b running 1.0 MiB of 601.0 MiB 2.0 MiB/s 5 min",
        "the system group to c: <no> [room]",
    ]
    copies = status_view(STATUS).json()["copies"]
    assert (len(copies), copies[0]["partition"], copies[0]["remaining_s"]) == (32, None, None)
    assert FIGURES.items() <= copies[1].items()


def test_a_stall_is_one_event() -> None:
    """The health may stay as it is, so a watch would otherwise wait without a word."""
    assert [event.fields for event in events_between(None, STATUS)] == [["stalled", "system", "c", "NO_ROOM"]]
    assert list(events_between(STATUS, STATUS)) == []


@pytest.mark.long
def test_the_console_shows_the_first_copies() -> None:
    """With the same figures."""
    html = Templates()._environment.get_template("copies.html").render(cluster=shown_cluster(ANSWER))
    for text in ("8 of 32", "stalled", "&lt;no&gt; [room]", "1.0 MiB of 601.0 MiB", "2.0 MiB/s", "5 min"):
        assert text in html
