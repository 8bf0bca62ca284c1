"""`node`, `cluster`, `plan` and `status --watch`: what they send, what they print and their exit codes."""

import io
import json
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from rich.console import Console
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import ChangeProgress, FakeCluster, Fault, fake_cluster
from support.nodes import wait_until

from ringhold import Client
from ringhold.api.cli import progress
from ringhold.api.cli import status_polling as watching
from ringhold.api.client import HealthProblem
from ringhold.api.client.results import ClusterStatus, Move, Node, NodeStatus
from ringhold.api.errors import Unavailable, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.api.views import changes as change_views
from ringhold.api.views import moves as move_views
from ringhold.api.views.output import OutputFormat

LEAVING = {"node-3": cluster_pb2.NODE_STATE_LEAVING}
REMOVED = {"node-3": cluster_pb2.NODE_STATE_REMOVED}
MIB = 1024 * 1024


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    monkeypatch.setattr(watching, "POLL_INTERVAL_S", 0.0)
    return command_runner(cluster, monkeypatch, capsysbinary)


def planned(partitions: int = 2, seconds: float = 125.0) -> cluster_pb2.ChangeResponse:
    moves = [
        cluster_pb2.PlannedMove(partition=number, adding=["node-2"], removing=["node-3"], bytes=MIB)
        for number in range(partitions)
    ]
    loads = [
        cluster_pb2.NodeLoad(name=f"node-{number}", host="h", replicas_before=9, replicas_after=number)
        for number in (10, 9, 8)
    ]
    warnings = ["two replicas [share] a host"]
    system = cluster_pb2.PlannedMove(adding=["node-1"])
    return cluster_pb2.ChangeResponse(
        moves=[system, *moves], loads=loads, bytes=partitions * MIB, seconds=seconds, warnings=warnings
    )


def moving(partition: int, step: str, done: int = 0, total: int = 0) -> cluster_pb2.Move:
    return cluster_pb2.Move(
        partition=partition,
        adding=["node-2"],
        removing=["node-3"],
        step=f"MOVE_STEP_{step}",
        bytes_done=done,
        bytes_total=total,
    )


def changes_made(cluster: FakeCluster) -> list[tuple[str, object]]:
    """The changes that were sent to a node, without dry runs."""
    return [
        (kind := str(each.WhichOneof("kind")), getattr(each, kind))
        for call in cluster.calls_of("Change")
        for each in call.request.operations
        if not call.request.dry_run
    ]


@pytest.mark.parametrize(
    ("arguments", "change", "text"),
    [
        (["node", "decommission", "node-3"], ("decommission", "node-3"), "node-3 is being decommissioned: no moves\n"),
        (["node", "recommission", "node-3"], ("recommission", "node-3"), "node-3 recommissioned: no moves\n"),
        (["node", "remove", "node-3", "--force"], ("remove", "node-3"), "node-3 removed: no moves\n"),
        (["node", "cordon", "node-3"], ("cordon", "node-3"), "node-3 cordoned: no moves\n"),
        (["node", "uncordon", "node-3"], ("uncordon", "node-3"), "node-3 uncordoned: no moves\n"),
        (["cluster", "set", "rf=5"], ("replication_factor", 5), "set rf=5: no moves\n"),
        (["cluster", "set", "heal_after_s=90"], ("heal_after_s", 90), "set heal_after_s=90: no moves\n"),
        (["cluster", "set", "history_s=7d"], ("history_s", 604_800), "set history_s=7d\n"),
        (["cluster", "set", "history_bytes=8GiB"], ("history_bytes", 2**33), "set history_bytes=8GiB\n"),
        (["cluster", "set", "heal_after_s=1h"], ("heal_after_s", 3_600), "set heal_after_s=1h: no moves\n"),
        (["cluster", "set", "heal_after_s=off"], ("heal_after_s", 0), "set heal_after_s=off: no moves\n"),
        (
            ["node", "maintenance", "node-3"],
            ("maintenance", cluster_pb2.Maintenance(node="node-3", on=True)),
            "node-3 is in maintenance: no moves\n",
        ),
        (
            ["node", "maintenance", "--host", "h", "--end"],
            ("maintenance", cluster_pb2.Maintenance(host="h")),
            "the host h is no longer in maintenance: no moves\n",
        ),
    ],
)
def test_each_command_sends_its_change(
    ringhold: RunCommand, cluster: FakeCluster, arguments: list[str], change: tuple[str, object], text: str
) -> None:
    """A command sends one change and prints one line about it."""
    cluster.dead.add("node-3")
    assert ringhold(*arguments) == CommandResult(0, text.encode(), "")
    assert changes_made(cluster) == [change]


def test_a_change_prints_its_moves(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The table format has a summary and the warnings, plain the epoch only, and JSON every field."""
    cluster.planned = planned()
    assert ringhold("node", "decommission", "node-3").out.decode().splitlines() == [
        "node-3 is being decommissioned: 3 moves, 2.0 MiB to copy, about 2 min",
        "warning: two replicas [share] a host",
        "To watch the progress, run: ringhold status --watch",
    ]
    assert ringhold("node", "cordon", "node-3", "-o", "plain") == CommandResult(0, b"3\n", "")
    answer = json.loads(ringhold("cluster", "set", "rf=2", "-o", "json").out)
    assert (answer["epoch"], answer["bytes"], answer["seconds"]) == (4, 2 * MIB, 125.0)
    assert answer["moves"][0] == {"partition": None, "adding": ["node-1"], "removing": [], "bytes": 0}
    assert answer["loads"][0]["replicas_before"] == 9
    assert answer["warnings"] == ["two replicas [share] a host"]
    assert ringhold("cluster", "set", "history_s=1h").out == b"set history_s=1h\n"
    assert b"3 moves" in ringhold("cluster", "set", "history_s=1h", "rf=2").out


def test_a_change_without_an_estimate_prints_no_time(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The time can't be estimated if snapshots have no rate limit."""
    cluster.planned = planned(partitions=1, seconds=0.0)
    assert ringhold("cluster", "set", "rf=2").out.startswith(b"set rf=2: 2 moves, 1.0 MiB to copy\n")


def test_plan(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`plan` shows the load of each node before and after, the moves and the warnings, and changes nothing."""
    cluster.planned = planned()
    asked = ["plan", "--add", "2", "--remove", "node-3", "--decommission", "node-1", "--decommission", "node-2"]
    lines = ringhold(*asked, "--rf", "5").out.decode().splitlines()
    assert lines[0] == "planned: 3 moves, 2.0 MiB to copy, about 2 min"
    assert lines[-2:] == ["warning: two replicas [share] a host", "Nothing was changed."]
    rows = [line.split() for line in lines]
    assert [row[:6] for row in rows if row[:1] and row[0].startswith("node-")] == [
        ["node-8", "h", "-", "9", "→", "8"],
        ["node-9", "h", "-", "9", "0", "0"],
        ["node-10", "h", "-", "9", "→", "10"],
    ]
    assert ["partition", "1", "node-2", "node-3", "1.0", "MiB"] in rows
    plain = ringhold(*asked, "-o", "plain").out.decode()
    assert plain == f"system\tnode-1\t-\t0\n0\tnode-2\tnode-3\t{MIB}\n1\tnode-2\tnode-3\t{MIB}\n"
    assert json.loads(ringhold(*asked, "-o", "json").out)["loads"][0]["name"] == "node-10"
    assert [each.WhichOneof("kind") for each in cluster.calls_of("Change")[0].request.operations] == [
        "add_nodes",
        "remove",
        "decommission",
        "decommission",
        "replication_factor",
    ]
    assert (changes_made(cluster), cluster.states, cluster.store.epoch) == ([], {}, 1)


def test_a_plan_without_moves(ringhold: RunCommand) -> None:
    """A plan without moves says so."""
    assert ringhold("plan", "--add", "1").out.startswith(b"planned: no moves\n")


def test_a_long_plan_is_cut(ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The table shows a limited number of moves and says so. JSON has all of them."""
    monkeypatch.setattr(change_views, "MOVES_SHOWN_MAX", 2)
    cluster.planned = planned(partitions=4)
    assert "and 3 more (-o json shows all)" in ringhold("plan", "--add", "1").out.decode()
    assert len(json.loads(ringhold("plan", "--add", "1", "-o", "json").out)["moves"]) == 5


@pytest.mark.long
def test_wrong_input(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Wrong input gives one line on stderr and exit code 2, and changes nothing."""
    wrong = [
        (["node", "decommission"], "Missing argument 'NAME'"),
        (["node", "decommission", ""], "the name of a node is missing"),
        (["node", "recommission", ""], "the name of a node is missing"),
        (["node", "remove", ""], "the name of a node is missing"),
        (["node", "remove", "", "--force"], "the name of a node is missing"),
        (["node", "cordon", "x" * 300], "is not a valid node name"),
        (["node", "uncordon", "\udcff"], "'\\udcff' is not a valid node name"),
        (["node", "recommission", "a\nb"], "'a\\nb' is not a valid node name"),
        (["node", "recommission", "nobody"], "no node is named nobody"),
        (["node", "decommission", "nobody", "--wait"], "no node is named nobody"),
        (["node", "remove", "nobody", "--force"], "no node is named nobody"),
        (["node", "frobnicate"], "No such command 'frobnicate'"),
        (["cluster", "set"], "Missing argument 'NAME=VALUE'"),
        (["cluster", "set", "rf"], "'rf' is not of the form NAME=VALUE, such as rf=5"),
        (["cluster", "set", ""], "NAME=VALUE"),
        (["cluster", "set", "rf="], "rf=: the replication factor must be a whole number"),
        (["cluster", "set", "rf=abc"], "must be a whole number"),
        (["cluster", "set", "rf=-1"], "must be a whole number"),
        (["cluster", "set", "rf=3.0"], "must be a whole number"),
        (["cluster", "set", "rf=٣"], "must be a whole number"),
        (["cluster", "set", "rf=" + "9" * 5_000], "must be a whole number"),
        (["cluster", "set", "rf=0"], "the replication factor must be from 1 to 9, not 0"),
        (["cluster", "set", "rf=10"], "the replication factor must be from 1 to 9, not 10"),
        (["cluster", "set", "rf=5", "rf=3"], "conflicting replication factors: 3 and 5"),
        (["cluster", "set", "speed=5"], "unknown setting 'speed'; known settings: rf"),
        (["cluster", "set", "heal_after_s=soon"], "give seconds, a time such as 30m, or off"),
        (["cluster", "set", "heal_after_s=500ms"], "whole seconds from 1 to 2592000"),
        (["cluster", "set", "history_s=off"], "give seconds, or a time such as 24h"),
        (["cluster", "set", "history_s=59"], "whole seconds from 60 to 2592000"),
        (["cluster", "set", "history_s=31d"], "whole seconds from 60 to 2592000"),
        (["cluster", "set", "history_bytes=much"], "is not a size"),
        (["cluster", "set", "history_bytes=0"], "must be from 1048576 (1 MiB)"),
        (["cluster", "set", "history_bytes=2TiB"], "to 1099511627776 (1 TiB)"),
        (["cluster", "set", "history_s=60", "history_s=2m"], "conflicting values of history_s: 60 and 120"),
        (["cluster", "set", "heal_after_s=31d"], "whole seconds from 1 to 2592000"),
        (["cluster", "set", "heal_after_s=5", "heal_after_s=off"], "conflicting values of heal_after_s: 0 and 5"),
        (["cluster", "get", "speed"], "unknown setting 'speed'"),
        (["node", "maintenance"], "give either the name of a node or --host"),
        (["node", "maintenance", "node-1", "--host", "h"], "give either the name of a node or --host"),
        (["node", "maintenance", "--host", ""], "is not a valid host"),
        (["cluster", "set", "=5"], "unknown setting ''"),
        (["plan"], "--add, --remove, --decommission and --rf"),
        (["plan", "--rf", "0"], "the replication factor must be from 1 to 9, not 0"),
        (["plan", "--rf", "abc"], "--rf"),
        (["plan", "--add", "0"], "from 1 to 4096 nodes can be added, not 0"),
        (["plan", "--add", "many"], "--add"),
        (["plan", "--remove", ""], "the name of a node is missing"),
        (["plan", "--remove", "nobody"], "no node is named nobody"),
        (
            ["plan", "--remove", "node-1", "--decommission", "node-1"],
            "conflicting operations for node-1: decommission and remove",
        ),
    ]
    for arguments, words in wrong:
        ended = ringhold(*arguments)
        assert (ended.code, ended.out, ended.err.count("\n")) == (2, b"", 1), arguments
        assert ended.err.startswith("ringhold: ")
        assert words in ended.err
    assert (cluster.states, cluster.cordoned, cluster.replication_factor) == ({}, set(), 1)


def test_node_remove_needs_force(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Without --force nothing is sent, and the message explains the consequences. A node that is alive is kept."""
    without = ringhold("node", "remove", "node-3")
    assert (without.code, without.out, cluster.calls) == (2, b"", [])
    assert "removes node-3 permanently" in without.err
    assert "ringhold node decommission node-3" in without.err
    assert ringhold("node", "remove", "node-3", "--force") == CommandResult(
        1, b"", "ringhold: node-3 is alive: decommission it\n"
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "code", "words"),
    [
        (error_for("NO_QUORUM", "the system group has no leader"), 4, "the system group has no leader"),
        (None, 5, "the change may or may not have been applied, and can be repeated safely"),
    ],
)
@pytest.mark.usefixtures("_virtual_deadlines")
def test_a_change_that_fails(ringhold: RunCommand, cluster: FakeCluster, fault: Any, code: int, words: str) -> None:
    """The exit code tells whether nothing was changed or the outcome is unknown."""
    cluster.faults.append(Fault("Change", times=1_000, error=fault))
    ended = ringhold("node", "decommission", "node-3", "--timeout", "1.5")
    assert (ended.code, ended.out, ended.err.count("\n")) == (code, b"", 1)
    assert words in ended.err


@pytest.mark.long
def test_status_only_counts_removed_nodes(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The table omits removed nodes, because the topology lists them permanently. JSON contains them."""
    assert "removed" not in ringhold("status").out.decode()
    cluster.states.update(REMOVED)
    text = ringhold("status").out.decode()
    assert "node-3" not in text
    assert "1 removed node not shown" in text
    cluster.states.update({"node-2": cluster_pb2.NODE_STATE_REMOVED})
    assert "2 removed nodes not shown" in ringhold("status").out.decode()
    assert [node["name"] for node in json.loads(ringhold("status", "-o", "json").out)["nodes"]] == [
        "node-1",
        "node-2",
        "node-3",
    ]


def test_status_shows_what_moves(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`status` shows whether the cluster is settled, the moves (running ones first), and cordoned nodes."""
    assert "settled: no replicas are moving" in ringhold("status").out.decode()
    cluster.cordoned.add("node-1")
    waiting = cluster_pb2.Move(adding=["node-2"], step=cluster_pb2.MOVE_STEP_WAITING)
    cluster.progress = deque(
        [ChangeProgress([moving(4, "REMOVING"), waiting, moving(5, "COPYING", MIB, 2 * MIB)], LEAVING)]
    )
    text = ringhold("status").out.decode()
    assert "replication factor 1" in text
    assert "NORMAL,cordoned" in text
    assert "not settled: 3 moves, 1.0 MiB of 2.0 MiB copied; node-3 LEAVING" in text
    rows = [line.split() for line in text.splitlines()]
    assert [row[:2] for row in rows if row[:1] == ["partition"] or row[:2] == ["the", "system"]] == [
        ["partition", "5"],
        ["partition", "4"],
        ["the", "system"],
    ]
    assert ["partition", "5", "node-2", "node-3", "copying", "50%", "of", "2.0", "MiB"] in rows
    status = json.loads(ringhold("status", "-o", "json").out)
    assert (status["is_settled"], status["replication_factor"]) == (False, 1)
    assert [node["cordoned"] for node in status["nodes"]] == [True, False, False]
    assert status["moves"][2] == {
        "partition": 5,
        "adding": ["node-2"],
        "removing": ["node-3"],
        "step": "COPYING",
        "bytes_done": MIB,
        "bytes_total": 2 * MIB,
    }


def test_many_moves_are_cut(ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The table shows a limited number of moves and says so."""
    monkeypatch.setattr(move_views, "MOVES_SHOWN_MAX", 2)
    cluster.progress = deque([ChangeProgress([moving(number, "WAITING") for number in range(5)])])
    text = ringhold("status").out.decode()
    assert "5 moves" in text
    assert "and 3 more" in text
    assert "partition 2" not in text


def decommission_stages() -> deque[ChangeProgress]:
    """Five consecutive statuses during a decommission."""
    first = [moving(1, "COPYING", 0, 9), moving(2, "WAITING")]
    return deque(
        [
            ChangeProgress(first, LEAVING),
            ChangeProgress(first, LEAVING),
            ChangeProgress([moving(1, "REMOVING", 9, 9), moving(2, "COPYING")], LEAVING),
            ChangeProgress([moving(2, "COPYING", 3, 4)], LEAVING),
            ChangeProgress([], REMOVED),
        ]
    )


def test_watch_prints_events(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """On a pipe there is one line per event until the cluster is settled. Copied bytes alone are no event."""
    cluster.progress = decommission_stages()
    assert ringhold("status", "--watch").out.decode().splitlines() == [
        "node-3 is LEAVING",
        "partition 1 from node-3 to node-2: copying",
        "partition 2 from node-3 to node-2: waiting",
        "partition 2 from node-3 to node-2: copying",
        "partition 1 from node-3 to node-2: removing",
        "partition 1: moved",
        "node-3 is REMOVED",
        "partition 2: moved",
        "settled at epoch 1",
    ]
    cluster.progress = decommission_stages()
    assert ringhold("status", "--watch", "-o", "plain").out.decode().splitlines() == [
        "node\tnode-3\tLEAVING",
        "move\t1\tcopying\tnode-2\tnode-3",
        "move\t2\twaiting\tnode-2\tnode-3",
        "move\t2\tcopying\tnode-2\tnode-3",
        "move\t1\tremoving\tnode-2\tnode-3",
        "moved\t1",
        "node\tnode-3\tREMOVED",
        "moved\t2",
        "settled\t1",
    ]
    cluster.progress = decommission_stages()
    statuses = [json.loads(line) for line in ringhold("status", "--watch", "-o", "json").out.splitlines()]
    assert [len(status["moves"]) for status in statuses] == [2, 2, 1, 0]
    assert [status["is_settled"] for status in statuses] == [False, False, False, True]


def test_watch_of_a_settled_cluster_ends_at_once(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """One status request is enough."""
    assert ringhold("status", "--watch") == CommandResult(0, b"settled at epoch 1\n", "")
    assert len(cluster.calls_of("Status")) == 1


@pytest.mark.long
@pytest.mark.usefixtures("_virtual_deadlines")
def test_watch_ends_when_no_node_answers(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`status --watch` respects the time limit, like every command."""
    cluster.faults.append(Fault("Status", times=1_000, error=error_for("NOT_READY", "not yet")))
    assert ringhold("status", "--watch", "--timeout", "1.5") == CommandResult(4, b"", "ringhold: not yet\n")


def terminal() -> tuple[Console, io.StringIO]:
    written = io.StringIO()
    return Console(file=written, force_terminal=True, width=160, height=50), written


def test_watch_on_a_terminal(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A terminal shows a live table with the moves at the top. The last table stays."""
    screen, written = terminal()
    monkeypatch.setattr(watching, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(watching, "console", lambda: screen)
    cluster.progress = decommission_stages()
    with watching_client(cluster) as client:
        watching.watch(client, OutputFormat.TABLE)
    text = written.getvalue()
    assert "not settled: 1 move, 3 B of 4 B copied; node-3 LEAVING" in text
    last = text[text.rindex("cluster fake") :]
    assert "settled: no replicas are moving" in last
    assert last.index("settled:") < last.index("node-1")


@contextmanager
def watching_client(cluster: FakeCluster) -> Iterator[Any]:
    with Client(cluster.endpoints, timeout=5) as client:
        yield client


def events(before: ClusterStatus | None, after: ClusterStatus) -> list[str]:
    return [each.sentence for each in move_views.events_between(before, after)]


def test_events_of_nodes(cluster: FakeCluster) -> None:
    """There is an event for each changed state. The first status gives events only for unstable states."""
    with watching_client(cluster) as client:
        three = client.admin.status()
        cluster.states["node-1"] = cluster_pb2.NODE_STATE_JOINING
        joining = client.admin.status()
    two = ClusterStatus("c", "id", 1, three.nodes[1:], (), is_settled=False)
    assert events(None, three) == ["settled at epoch 1"]
    assert events(None, joining) == ["node-1 is JOINING"]
    assert events(two, joining) == ["node-1 is JOINING"]
    assert events(three, two) == ["node-1 is REMOVED"]
    assert events(two, three) == ["node-1 is NORMAL", "settled at epoch 1"]
    assert events(three, three) == []


def test_wait(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """With --wait the command returns when the node is removed."""
    cluster.progress = decommission_stages()
    assert ringhold("node", "decommission", "node-3", "--wait") == CommandResult(
        0, b"node-3 is being decommissioned: no moves\nnode-3 is decommissioned\n", ""
    )
    assert len(cluster.calls_of("Status")) == 5
    cluster.progress = deque([ChangeProgress([], REMOVED)])
    cluster.states.clear()
    assert ringhold("node", "decommission", "node-3", "--wait", "-o", "plain") == CommandResult(0, b"3\n", "")


def test_wait_fails_if_the_decommission_is_cancelled(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The command fails, because the node stays in the cluster."""
    cluster.progress = deque(
        [ChangeProgress([], LEAVING), ChangeProgress([], {"node-3": cluster_pb2.NODE_STATE_JOINING})]
    )
    ended = ringhold("node", "decommission", "node-3", "--wait")
    assert (ended.code, ended.err) == (1, "ringhold: the decommission of node-3 was cancelled\n")


def node_in(state: str, node_id: str = "id-3", epoch: int = 1) -> ClusterStatus:
    node = Node(node_id, "node-3", "a:1", "a:2", "", "", 1, state, "ALIVE")
    return ClusterStatus("c", "id", epoch, (NodeStatus(node, True, 0, 0, 0, 0, "", "", 0.0),), ())


def test_wait_ignores_older_epochs() -> None:
    """A status from before the change is ignored."""
    reported: list[ClusterStatus] = []
    statuses = iter([node_in("NORMAL"), node_in("LEAVING", epoch=2), node_in("NORMAL"), node_in("REMOVED", epoch=3)])
    watching.follow_removal(statuses, "node-3", 2, reported.append)
    assert reported == [node_in("LEAVING", epoch=2)]
    assert list(statuses) == []


def test_wait_follows_the_id_of_the_node() -> None:
    """Another node may get the name as soon as the first one is removed."""
    statuses = iter([node_in("LEAVING"), node_in("JOINING", "other"), node_in("NORMAL", "other")])
    watching.follow_removal(statuses, "node-3", 1, lambda _status: None)
    assert list(statuses) == [node_in("NORMAL", "other")]


def test_wait_says_once_why_moves_are_blocked(capsys: pytest.CaptureFixture[str]) -> None:
    statuses = [replace(node_in("LEAVING"), problems=(HealthProblem("MOVE_BLOCKED", f"{n} MiB"),)) for n in (1, 2)]
    watching.follow_removal(statuses, "node-3", 1, lambda _status: None)
    assert capsys.readouterr().err == "1 MiB\n"


def test_a_long_wait_outlasts_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    """After an hour it bears five minutes without an answer, and no more."""
    pauses, passed = iter([3_600, 200, 1, 200, 200]), []
    clock = SimpleNamespace(monotonic=lambda: sum(passed), sleep=lambda _: passed.append(next(pauses)))
    monkeypatch.setattr(watching, "time", clock)
    answers = iter([True, True, False, True, False, False])

    def status() -> ClusterStatus:
        if not next(answers):
            raise error_for("NOT_READY", "not yet")
        return node_in("LEAVING")

    statuses = watching.poll_status(SimpleNamespace(admin=SimpleNamespace(status=status)))
    assert [next(statuses) for _ in range(3)] == [node_in("LEAVING")] * 3
    with pytest.raises(Unavailable):
        next(statuses)


@pytest.mark.long
@pytest.mark.usefixtures("_virtual_deadlines")
def test_wait_that_fails(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """If no status can be obtained, the message says that the decommission continues."""
    cluster.faults.append(Fault("Status", times=1_000, error=error_for("NOT_READY", "not yet")))
    ended = ringhold("node", "decommission", "node-3", "--wait", "--timeout", "2")
    assert (ended.code, ended.out) == (4, b"node-3 is being decommissioned: no moves\n")
    assert ended.err == (
        "ringhold: stopped waiting: not yet; the decommission of node-3 continues (see `ringhold status`)\n"
    )


@pytest.mark.long
def test_ctrl_c_only_stops_waiting(cluster: FakeCluster) -> None:
    """The decommission continues, and the message says how to cancel it."""
    cluster.progress = deque([ChangeProgress([moving(1, "COPYING")], LEAVING)])
    arguments = ["node", "decommission", "node-3", "--wait", "--endpoints", cluster.endpoints[0]]
    waiting = subprocess.Popen(
        [sys.executable, "-m", "ringhold", *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    try:
        wait_until(lambda: cluster.calls_of("Status"), "the status is requested")
        waiting.send_signal(signal.SIGINT)
        out, complaint = waiting.communicate(timeout=60)
    finally:
        waiting.kill()
    assert (waiting.returncode, out) == (-signal.SIGINT, b"node-3 is being decommissioned: no moves\n")
    assert complaint == (
        b"ringhold: stopped waiting; the decommission of node-3 continues (see `ringhold status`). "
        b"To cancel it, run `ringhold node recommission node-3`\n"
    )
    assert cluster.states == LEAVING


def test_progress_bar_of_a_decommission(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bar counts the groups that move away from the node, and running moves by their bytes."""
    screen, written = terminal()
    monkeypatch.setattr(progress, "Console", lambda **_options: screen)
    away = [Move(number, ("b",), ("a",), "COPYING", 3, 4) for number in (1, 2)]
    other = Move(3, ("b",), ("c",), "COPYING", 0, 99)
    with progress.decommission_progress("a") as update:
        for moves in ([*away, other], [other, away[0]], [other]):
            update(ClusterStatus("c", "id", 1, (), (), moves=tuple(moves)))
            screen.file.flush()
    assert "decommissioning a" in written.getvalue()
    assert "2 of 2 groups moved" in written.getvalue()


def test_remaining_fraction_of_a_move() -> None:
    """It falls from 1 to 0 with the copied bytes. It is 1 while the size is unknown."""
    for done, total, remaining in ((0, 4, 1.0), (1, 4, 0.75), (4, 4, 0.0), (9, 4, 0.0), (5, 0, 1.0)):
        assert progress.remaining_fraction(Move(1, (), (), "COPYING", done, total)) == remaining


def test_without_a_terminal_there_is_no_progress_bar(capsys: pytest.CaptureFixture[str]) -> None:
    """A progress bar would be noise in a log."""
    with progress.decommission_progress("a") as update:
        update(ClusterStatus("c", "id", 1, (), ()))
    assert capsys.readouterr().err == ""


@pytest.mark.long
def test_groups_show_their_help(ringhold: RunCommand) -> None:
    """`node` or `cluster` without a subcommand lists the subcommands, like `ringhold` alone."""
    node = ["decommission", "recommission", "remove", "cordon", "uncordon"]
    for group, commands in (("node", node), ("cluster", ["set"])):
        ended = ringhold(group)
        assert ended.code == 2
        assert all(f"ringhold {group}" in ringhold(group, each, "--help").out.decode() for each in commands)
        assert all(each in (ended.out.decode() + ended.err) for each in commands)
