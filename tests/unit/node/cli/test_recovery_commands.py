"""`ringhold recover` on the data of stopped nodes: output, confirmation, errors and exit codes."""

import asyncio
import io
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.stopped_nodes import change, known_topology, make_node, write_to

from ringhold.node.cli.app import main
from ringhold.node.control.quorum_recovery.application import apply_plan, store_plan
from ringhold.node.control.quorum_recovery.inspection import inspect_node, open_stopped_node
from ringhold.node.control.quorum_recovery.planning import plan_recovery
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.own_records.topology_store import TOPOLOGY_KEY
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.keyspace import row_key, vote_key


@dataclass(frozen=True)
class Ended:
    """Exit code and output of a command."""

    code: int
    out: str
    err: str


Ringhold = Callable[..., Ended]


@pytest.fixture
def ringhold(monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]) -> Ringhold:
    """Runs `ringhold recover` in this process."""

    def run(*arguments: str, stdin: str = "") -> Ended:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        code = main(["recover", *arguments])
        captured = capsysbinary.readouterr()
        return Ended(code, captured.out.decode(), captured.err.decode())

    return run


@pytest.fixture
def survivor(tmp_path: Path) -> Path:
    """The data directory of the only survivor of three nodes."""
    return make_node(tmp_path / "a", "sqlite")


def cluster_id_of(path: Path) -> str:
    folder = DataDirectory(path)
    identity = folder.identity()
    folder.close()
    assert identity is not None
    return identity.cluster_id


@pytest.mark.long
def test_without_unsafe_nothing_is_changed(ringhold: Ringhold, survivor: Path) -> None:
    """Without --unsafe the command only shows what may be lost, and the exit code is 2."""
    ended = ringhold("--data-dir", str(survivor))
    assert ended.code == 2
    assert "acknowledged writes after entry 5 of term 1 may be lost" in ended.out
    assert (
        "nothing was changed. To recover, add --unsafe; this is unsafe: data that only the lost nodes have" in ended.err
    )
    assert cluster_id_of(survivor) == "old-id"
    assert not (survivor / "recovery-plan.json").exists()


@pytest.mark.long
def test_confirmation(ringhold: Ringhold, survivor: Path) -> None:
    """The recovery starts only after the operator types the name of the cluster."""
    refused = ringhold("--unsafe", "--data-dir", str(survivor), stdin="yes\n")
    assert (refused.code, cluster_id_of(survivor)) == (1, "old-id")
    assert "that is not the name of the cluster" in refused.err
    assert ringhold("--unsafe", "--data-dir", str(survivor)).code == 130
    ended = ringhold("--unsafe", "--data-dir", str(survivor), stdin="c\n")
    assert ended.code == 0
    assert "Never start these nodes again with their old data" in ended.out
    assert cluster_id_of(survivor) not in ("", "old-id")
    assert not (survivor / "recovery-plan.json").exists()


def test_a_second_recovery_is_rejected(ringhold: Ringhold, survivor: Path) -> None:
    """A recovered cluster has all its quorums, so there is nothing to recover."""
    assert ringhold("--unsafe", "--yes", "--data-dir", str(survivor)).code == 0
    again = ringhold("--unsafe", "--yes", "--data-dir", str(survivor))
    assert again.code == 1
    assert "a majority of every group survives. Start the nodes" in again.err


@pytest.mark.long
def test_the_three_steps(ringhold: Ringhold, survivor: Path, tmp_path: Path) -> None:
    """`inspect` and `plan` print JSON documents. `apply` can be repeated."""
    report, plan = tmp_path / "a.json", tmp_path / "plan.json"
    inspected = ringhold("inspect", "--data-dir", str(survivor))
    report.write_text(inspected.out)
    safe = ringhold("plan", str(report))
    assert (safe.code, safe.out) == (2, "")
    assert "may be lost" in safe.err
    planned = ringhold("plan", "--unsafe", str(report))
    assert planned.code == 0
    assert "may be lost" in planned.err
    content = json.loads(planned.out)["content"]
    assert content["removed_nodes"] != []
    plan.write_text(planned.out)
    for _ in range(2):
        applied = ringhold("apply", str(plan), "--yes", "--data-dir", str(survivor))
        assert applied.code == 0
        assert "Apply it to all other surviving nodes" in applied.out


@pytest.mark.long
def test_an_interrupted_recovery_is_finished(ringhold: Ringhold, tmp_path: Path) -> None:
    """If a recovery was interrupted after the first of two nodes, the same command finishes it."""
    paths = [make_node(tmp_path / node_id, "sqlite", node_id) for node_id in "ab"]
    folders = [word for path in paths for word in ("--data-dir", str(path))]
    for path in paths:
        change(path, "sqlite", vote_key(2), b"damaged")
    with ExitStack() as stack:
        nodes = [stack.enter_context(open_stopped_node(path)) for path in paths]
        plan = plan_recovery([inspect_node(node) for node in nodes], "new-id", restart_empty=False)
        store_plan(nodes, plan)
        asyncio.run(apply_plan(nodes[0], plan))
    assert [cluster_id_of(path) for path in paths] == ["new-id", "old-id"]
    safe = ringhold(*folders)
    assert (safe.code, cluster_id_of(paths[1])) == (2, "old-id")
    ended = ringhold("--unsafe", "--yes", *folders)
    assert ended.code == 0
    assert "An earlier recovery was interrupted. This is its plan:" in ended.err
    assert [cluster_id_of(path) for path in paths] == ["new-id", "new-id"]


@pytest.mark.long
def test_wrong_input(ringhold: Ringhold, survivor: Path, tmp_path: Path) -> None:
    """Wrong input gives one line on stderr, and nothing is changed."""
    cut = tmp_path / "cut.json"
    cut.write_text(ringhold("inspect", "--data-dir", str(survivor)).out[:100])
    stray = tmp_path / "stray"
    stray.mkdir()
    folder, other = ["--data-dir", str(survivor)], ["--data-dir", str(stray)]
    wrong: list[tuple[list[str], int, str]] = [
        ([], 2, "give --data-dir for each surviving node"),
        ([*folder, *folder], 2, "a data directory is given twice"),
        (["--unsafe", "inspect", *folder], 2, "write the options after the subcommand"),
        (["--unsafe", *other], 1, "is not the data directory of a node"),
        (["inspect", *other], 1, "is not the data directory of a node"),
        (["plan", "--unsafe", str(cut)], 2, "cut.json is not a valid recovery report: it is not JSON, or is truncated"),
        (["plan", "--unsafe", str(tmp_path / "absent")], 1, f"can't read {tmp_path / 'absent'}"),
        (["apply", str(cut), *folder], 2, "cut.json is not a valid recovery plan: it is not JSON, or is truncated"),
        (["apply", str(cut)], 2, "--data-dir"),
    ]
    for arguments, code, sentence in wrong:
        ended = ringhold(*arguments)
        assert (ended.code, ended.out) == (code, ""), arguments
        assert sentence in ended.err
        assert ended.err.count("\n") == 1
    assert list(stray.iterdir()) == []
    assert cluster_id_of(survivor) == "old-id"


@pytest.mark.long
def test_trust_needs_a_confirmation_and_a_complete_engine(ringhold: Ringhold, survivor: Path) -> None:
    """Only then it raises the generation, and never beyond its limit."""

    def generation() -> int:
        with open_stopped_node(survivor) as node:
            return node.identity.generation

    before, command = generation(), ("trust", "--data-dir", str(survivor), "--generation")
    assert ringhold(*command, "40").code == 2
    assert "the highest one is" in ringhold(*command, str(2**63), "--unsafe").err
    assert generation() == before
    assert ringhold(*command, "40", "--unsafe").code == 0
    assert generation() == 41
    assert ringhold("mark", "--data-dir", str(survivor)).code == 0
    assert "has lost data" in ringhold(*command, "50", "--unsafe").err
    assert generation() == 41


def test_mark_names_every_process_that_it_marks(ringhold: Ringhold, survivor: Path) -> None:
    """Also one with a damaged engine, and one that had joined no cluster when the snapshot was taken."""
    second = make_node(survivor / "process-2", "sqlite", "b")
    shutil.rmtree(second / "engine")
    with closing(DataDirectory(survivor / "process-3")) as third:
        third.open_identity(name="name-c", cluster="c", engine="sqlite")
    shutil.copy(second / "synced-position", third.path)
    nodes = {"a": survivor, "b": second, "c": third.path}
    for state in ("is now marked", "was already marked"):
        lines = [f"{path} (node name-{node}, cluster c) {state} as restored\n" for node, path in nodes.items()]
        assert ringhold("mark", "--data-dir", str(survivor)) == Ended(0, "".join(lines), "")
        assert not list(survivor.rglob("synced-position"))
    (survivor / "identity.json").unlink()
    assert ringhold("mark", "--data-dir", str(survivor)) == Ended(0, "".join(lines[1:]), "")


@pytest.mark.parametrize("place", ["missing", ".", "a/engine", "a/identity.json"])
def test_mark_fails_in_a_wrong_place(ringhold: Ringhold, survivor: Path, place: str) -> None:
    before = sorted(survivor.parent.rglob("*"))
    ended = ringhold("mark", "--data-dir", str(survivor.parent / place))
    assert (ended.code, ended.out, sorted(survivor.parent.rglob("*"))) == (1, "", before)
    assert "is not the data directory of a node" in ended.err


def test_mark_changes_nothing_while_one_process_runs(ringhold: Ringhold, survivor: Path) -> None:
    with closing(DataDirectory(make_node(survivor / "process-2", "sqlite", "b"))):
        ended = ringhold("mark", "--data-dir", str(survivor))
    assert (ended.code, len(list(survivor.rglob("synced-position")))) == (1, 2)
    assert "is in use" in ended.err
    assert "stop this node first" in ended.err


@pytest.mark.long
def test_salvage_looks_in_all_processes_of_a_directory(ringhold: Ringhold, survivor: Path) -> None:
    for number, node_id in ((2, "b"), (3, "c")):
        folder = make_node(survivor / f"process-{number}", "sqlite", node_id)
        row = StoredRecord(b"v", 1, create_version=1).encode()
        change(folder, "sqlite", row_key(1, node_id.encode()), add_checksum(row))
    ended = ringhold("salvage", "--data-dir", str(survivor), "--partition", "0")
    assert (ended.code, json.loads(ended.out)["key"]) == (0, "b")
    assert f"--data-dir {survivor / 'process-3'}" in ended.err
    assert ringhold("salvage", "--data-dir", str(survivor), "--partition", "1").code == 1


@pytest.mark.long
@pytest.mark.parametrize("new_engine", ["missing", "empty", "without replicas"])
def test_the_advice_for_a_kept_engine_recovers_it(ringhold: Ringhold, tmp_path: Path, new_engine: str) -> None:
    """A start has renamed the only copy. The command says how to put it back, and to delete nothing."""
    path = make_node(tmp_path / "a b", "sqlite")
    (path / "engine").rename(path / "engine.lost-1")
    (path / "synced-position").unlink()
    if new_engine != "missing":
        with write_to(path / "engine", "sqlite") as (_, batch):
            if new_engine == "without replicas":
                batch.put(TOPOLOGY_KEY, add_checksum(known_topology().to_json()))
    inspected = ringhold("inspect", "--data-dir", str(path))
    assert inspected.code == (0 if new_engine == "without replicas" else 1)
    assert "delete" not in inspected.err
    subprocess.run(["sh", "-c", inspected.err.partition("repeat this command: ")[2]], check=True)
    ended = ringhold("--data-dir", str(path))
    assert "acknowledged writes after entry 5 of term 1 may be lost" in ended.out
    assert "warning" not in ended.err


@pytest.mark.long
def test_a_kept_engine_beside_a_complete_one_is_not_mentioned(ringhold: Ringhold, survivor: Path) -> None:
    """The node has rebuilt all its replicas since, so putting it back would lose writes."""
    shutil.copytree(survivor / "engine", survivor / "engine.lost-1")
    assert ringhold("inspect", "--data-dir", str(survivor)).err == ""
