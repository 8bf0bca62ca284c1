"""After any loss of disks, the runbook and the messages lead back to a healthy cluster with working backups.

CI runs a few combinations, and `make lost-disks-test` all.
"""

import re
import resource
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, partial
from itertools import combinations_with_replacement
from pathlib import Path

import pytest
from support.lost_disks import (
    RUNBOOK,
    STAGES,
    STAGES_ON,
    Disk,
    History,
    Operator,
    Shape,
    endpoints,
    moved,
    printed,
    records_in,
    records_of,
    stop,
)
from support.nodes import NodeProcess, run_ringhold, running_nodes, wait_until
from support.releases import RELEASE_0_12, Release

from ringhold import Client

pytestmark = pytest.mark.long

INTACT, SHORT, OLD, EMPTY, GONE = Disk
USUAL = Shape()
FURTHER_DISASTERS = {
    "rocksdb": (Shape(engine="rocksdb"), [(SHORT, SHORT, SHORT), (INTACT, OLD, EMPTY)]),
    "grown": (
        Shape(is_grown=True),
        [(disk, INTACT, INTACT) for disk in (SHORT, OLD, EMPTY, GONE)]
        + [(OLD, GONE, INTACT), (EMPTY, EMPTY, INTACT), (GONE, GONE, SHORT), (SHORT, SHORT, SHORT)],
    ),
    "two_processes": (Shape(processes=2), [(OLD, INTACT, INTACT), (EMPTY, OLD, INTACT), (SHORT, SHORT, GONE)]),
    "two_replicas": (
        Shape(replicas=2),
        [(OLD, INTACT, INTACT), (INTACT, EMPTY, INTACT), (INTACT, INTACT, GONE), (SHORT, OLD, INTACT)],
    ),
    "one_replica": (Shape(replicas=1), [(OLD, INTACT, INTACT), (INTACT, SHORT, INTACT), (INTACT, INTACT, GONE)]),
}
DISASTERS = [
    *(pytest.param(USUAL, disks, id="-".join(disks)) for disks in combinations_with_replacement(Disk, 3)),
    *(
        pytest.param(shape, disks, id="-".join([name, *disks]))
        for name, (shape, combinations) in FURTHER_DISASTERS.items()
        for disks in combinations
    ),
]

Histories = Callable[[Shape], History]


@pytest.fixture(scope="module")
def history_of(tmp_path_factory: pytest.TempPathFactory) -> Histories:
    return cache(lambda shape: History(tmp_path_factory.mktemp("history"), shape))


@contextmanager
def operating(nodes: Sequence[NodeProcess], shape: Shape) -> Iterator[Operator]:
    try:
        yield Operator(nodes, shape.replicas)
    finally:
        stop(nodes)


def stages_allowed(shape: Shape, disks: Sequence[Disk]) -> int:
    """How many stages must survive: those on the best copy of the unluckiest partition, or else the backup."""
    return max(1, sorted(STAGES_ON[disk] for disk in disks)[shape.replicas - 1])


def start_and_look(nodes: Sequence[NodeProcess]) -> None:
    """Start the nodes, as a service manager would, and wait until each has joined a cluster, waits or has stopped."""

    def has_come_to_rest(node: NodeProcess) -> bool:
        return not node.is_running or bool(re.search("bootstrap_waiting|cluster_joined|node_ready", node.output))

    for node in nodes:
        node.start()
    for node in nodes:
        wait_until(partial(has_come_to_rest, node), f"{node.name} has started")
        if not node.is_running:
            assert node.wait() == 1
            assert "DATA_LOSS" in node.output.splitlines()[-1], node.output


def check_outcome(operator: Operator, shape: Shape, stages: int) -> None:
    nodes = operator.nodes
    with Client([node.grpc for node in nodes], timeout=30) as client:

        def has_all_nodes() -> bool:
            status = client.admin.status()
            members = [each for each in status.nodes if each.node.state != "REMOVED"]
            is_healthy = status.health == "HEALTHY" and status.effective_replication_factor == shape.replicas
            return is_healthy and [each.reachable for each in members] == [True] * 3 * shape.processes

        wait_until(has_all_nodes, "all nodes are members of a healthy cluster")
        assert records_of(stages).items() <= records_in(nodes).items() <= records_of(len(STAGES)).items()
        client.set("after", "v")
    operator.must_run(["ringhold", "backup", "create", str(nodes[0].data_dir.with_name("backup"))], *endpoints(nodes))
    assert not re.search(r"delete the (data )?director", operator.heard)


@pytest.mark.ci_variants("intact-old-empty")
@pytest.mark.parametrize(("shape", "disks"), DISASTERS)
def test_the_runbook_leads_back(history_of: Histories, tmp_path: Path, shape: Shape, disks: Sequence[Disk]) -> None:
    """The nodes have started once before the operator decides, and no more is lost than the runbook's table says."""
    nodes = history_of(shape).after_disaster(tmp_path, disks)
    disk_of = dict(zip("abc", disks, strict=True))
    with operating(nodes, shape) as operator:
        for node in nodes:
            if disk_of[node.name] is OLD:
                operator.mark_restored(node)
        start_and_look([node for node in nodes if disk_of[node.name] is not GONE])
        if shape == USUAL and disks.count(INTACT) == 1:
            check_diagnosis(nodes, [name for name, disk in disk_of.items() if disk not in (INTACT, GONE)])
        operator.follow_runbook([node for node in nodes if disk_of[node.name] is not INTACT])
        check_outcome(operator, shape, stages_allowed(shape, disks))


def words_of(*arguments: str) -> str:
    """The output of a command, without its line breaks."""
    return " ".join(run_ringhold(*arguments).stdout.split())


def check_diagnosis(nodes: Sequence[NodeProcess], without_data: Sequence[str]) -> None:
    """With one intact node, `status` names the two that run without their data, and `doctor` the way out."""
    if len(without_data) < 2:
        return
    named = f"can't elect a leader: {', '.join(without_data)}; follow docs/operate/lost-disks.md"
    wait_until(lambda: named in words_of("status", *endpoints(nodes)), named)
    advice = words_of("doctor", "cluster", *endpoints(nodes))
    assert "run `ringhold recover`" in advice
    assert "start any nodes" not in advice


@pytest.mark.exhaustive
@pytest.mark.parametrize("shape", [USUAL, Shape(is_grown=True), Shape(replicas=2)], ids=str)
def test_the_advice_for_an_unmarked_image_leads_back(history_of: Histories, tmp_path: Path, shape: Shape) -> None:
    """The operator has started a restored directory as it was, and learns of the runbook from the node's last line."""
    nodes = history_of(shape).after_disaster(tmp_path, (OLD, INTACT, INTACT))
    with operating(nodes, shape) as operator:
        for node in nodes:
            node.start()
        assert nodes[0].wait() == 1
        (mark,) = re.findall(r"run: (ringhold recover mark .*?)\. .*lost-disks.md", nodes[0].output.splitlines()[-1])
        operator.must_run(mark.replace("DIR", str(nodes[0].data_dir)).split())
        if shape.replicas == 3:
            nodes[0].start()  # with its previous settings, as the message says
        operator.follow_runbook(nodes[:1])
        check_outcome(operator, shape, len(STAGES))


@pytest.mark.exhaustive
@pytest.mark.parametrize("disks", [(INTACT, OLD, GONE), (OLD, SHORT, EMPTY)], ids="-".join)
def test_the_runbook_needs_no_start(history_of: Histories, tmp_path: Path, disks: Sequence[Disk]) -> None:
    """The image joins the new cluster, although the others remember a much later generation of its node."""
    nodes = history_of(USUAL).after_disaster(tmp_path, disks)
    with operating(nodes, USUAL) as operator:
        operator.mark_restored(nodes[disks.index(OLD)])
        operator.follow_runbook([node for node, disk in zip(nodes, disks, strict=True) if disk is not INTACT])
        check_outcome(operator, USUAL, stages_allowed(USUAL, disks))


@pytest.mark.exhaustive
def test_an_image_of_the_first_node_alone_leads_back(history_of: Histories, tmp_path: Path) -> None:
    """It believes that it has the only replicas, so its error gives the condition under which it may rebuild them."""
    history = history_of(Shape(is_grown=True))
    nodes = history.after_disaster(tmp_path, (GONE, INTACT, INTACT))
    first = nodes[0]
    shutil.copytree(history.folder / "alone", first.data_dir)
    with operating(nodes, history.shape) as operator:
        operator.mark_restored(first)
        start_and_look(nodes)
        assert "move the engine out of the directory, and start this node with --seeds" in first.output
        (first.data_dir / "engine").rename(tmp_path / "engine")
        operator.follow_runbook([first])
        check_outcome(operator, history.shape, len(STAGES))


@pytest.mark.exhaustive
@pytest.mark.parametrize("disks", [(INTACT, GONE, GONE), (INTACT, EMPTY, GONE), (SHORT, GONE, GONE)], ids="-".join)
def test_the_runbook_allows_for_starts_on_new_disks(
    history_of: Histories, tmp_path: Path, disks: Sequence[Disk]
) -> None:
    """As on Kubernetes, where a pod that has lost its volume starts with an empty one."""
    nodes = history_of(USUAL).after_disaster(tmp_path, disks)
    with operating(nodes, USUAL) as operator:
        start_and_look(nodes)
        if INTACT in disks:
            check_diagnosis(nodes, ["b", "c"])
        operator.follow_runbook([node for node, disk in zip(nodes, disks, strict=True) if disk is not INTACT])
        check_outcome(operator, USUAL, stages_allowed(USUAL, disks))


@pytest.mark.ci_variants("present")
@pytest.mark.parametrize("release", [None, RELEASE_0_12], ids=["present", "0.12.0"])
def test_a_copy_without_its_engine_stops_unless_its_original_has(
    history_of: Histories, tmp_path: Path, release: Release | None
) -> None:
    """Each start beside the running original fails. Afterwards it is a node at a new address, and rebuilds itself."""
    nodes = history_of(Shape(founder=release)).after_disaster(tmp_path, (INTACT,) * 3)
    original, copy = nodes[2], moved(nodes[2], tmp_path / "copy")
    for node in nodes:
        node.release = release
    shutil.copytree(original.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("engine"))
    with running_nodes(nodes), operating([*nodes[:2], copy], USUAL) as operator:
        for _ in range(2):
            copy.start()
            assert copy.wait() == 1
            assert f"this node's identity is running at {original.http}" in copy.output.splitlines()[-1]
        assert records_in([original]) == records_of(len(STAGES))
        original.kill()
        operator.follow_runbook([copy])
        check_outcome(operator, USUAL, len(STAGES))


@pytest.mark.exhaustive
def test_a_staging_copy_is_a_cluster_of_its_own(history_of: Histories, tmp_path: Path) -> None:
    """Made from a snapshot as the manual says, it has the snapshot's records, and production notices nothing."""
    history = history_of(USUAL)
    nodes = history.after_disaster(tmp_path, (INTACT,) * 3)
    staging = moved(nodes[2], tmp_path / "staging" / "c")
    staging.arguments = []
    shutil.copytree(history.folder / "image" / "c", staging.data_dir)
    paths, page = {"/mnt/staging": str(staging.data_dir)}, RUNBOOK.with_name("backup.md")
    with running_nodes(nodes), operating([staging], USUAL) as operator:
        operator.must_run(printed("ringhold recover mark", paths, page))
        subprocess.run(printed("rm ", paths, page), check=True)
        operator.must_run(printed("ringhold recover --unsafe", paths, page), "--yes")
        staging.start()
        staging.wait_until_ready()
        operator.wait_until_healthy()
        assert records_in([staging]) == records_of(STAGES_ON[OLD])
        assert records_in(nodes) == records_of(len(STAGES))


@pytest.mark.exhaustive
def test_a_node_that_has_failed_is_not_shown_as_stopped_cleanly(history_of: Histories, tmp_path: Path) -> None:
    """A limit on the size of its files makes its next write fail, as on a full disk."""
    nodes = history_of(USUAL).after_disaster(tmp_path, (INTACT,) * 3)
    stopped, failing, other = nodes
    with running_nodes(nodes), Client([other.grpc], timeout=30) as client:

        def liveness_of(node: NodeProcess) -> str:
            return next(each.liveness for each in client.admin.topology().nodes if each.name == node.name)

        log_bytes = failing.log.stat().st_size
        resource.prlimit(failing.process.pid, resource.RLIMIT_FSIZE, (log_bytes + 30_000,) * 2)
        client.set("large", bytes(100_000))
        assert failing.wait() == 1
        stopped.terminate()
        wait_until(lambda: {liveness_of(failing), liveness_of(stopped)} <= {"DEAD", "LEFT"}, "both have ended")
        assert (liveness_of(failing), liveness_of(stopped)) == ("DEAD", "LEFT")
