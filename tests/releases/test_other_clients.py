"""The clients and commands of each release that rolls with today's nodes, and the reverse."""

import json
import shlex
import subprocess
import sys
from contextlib import contextmanager

import pytest
from releases import every_operation
from releases.every_operation import OPERATIONS, WORKS
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes
from support.releases import ROLLING_RELEASES
from surface import facts, outputs
from surface.__main__ import described_by

pytestmark = pytest.mark.long

LATER_COMMANDS = (
    "set document '{\"n\": 1}'",
    "patch document '{\"n\": 2}'",
    "index create by_n --prefix document --field n --wait",
    "index list",
    "export instant.jsonl --consistent",
    "backup create backups",
    "backup restore backups --prefix document --overwrite --yes",
    "set resident 1 --index city=Paris",
    "delete-matches city Paris --yes",
    "index drop by_n --yes",
    "cluster upgrade --dry-run",
)
"""Commands that `outputs.COMMANDS` lacks."""

each_release = pytest.mark.parametrize("release", ROLLING_RELEASES.values(), ids=ROLLING_RELEASES)


@contextmanager
def node_of(release, folder):
    (node,) = node_processes(folder / "cluster", 1, ["--partitions", "4"])
    node.release = release
    with running_nodes([node]):
        yield node


def failures(done):
    assert done.returncode == 0, done.stderr
    outcomes = json.loads(done.stdout)
    assert outcomes.keys() == OPERATIONS.keys()
    return {name: outcome for name, outcome in outcomes.items() if outcome != WORKS}


def failures_of_this_client(node):
    command = [sys.executable, "-P", every_operation.__file__, node.grpc]
    return failures(subprocess.run(command, capture_output=True, text=True, check=False))


def recorded_outputs():
    return facts.of_kinds(facts.parse(facts.RECORDING.read_text()), "json", "plain")


@each_release
def test_a_released_client_with_these_nodes(release, tmp_path):
    with node_of(None, tmp_path) as node:
        assert failures(release.python("-P", every_operation.__file__, node.grpc)) == {}


@each_release
def test_this_client_with_released_nodes(release, tmp_path):
    with node_of(release, tmp_path) as node:
        assert failures_of_this_client(node) == {}


@pytest.mark.exhaustive
def test_this_client_with_these_nodes(tmp_path):
    with node_of(None, tmp_path) as node:
        assert failures_of_this_client(node) == {}


@pytest.mark.exhaustive
@each_release
def test_released_commands_with_these_nodes(release, tmp_path, monkeypatch):
    """They end and print as with their own nodes."""
    monkeypatch.chdir(tmp_path)
    with node_of(None, tmp_path) as node:
        printed = described_by(release, f"outputs.output_surface({node.grpc!r}, {str(tmp_path)!r})")
    (without_users := tmp_path / "without-users").mkdir()  # the commands above have left some
    with node_of(None, without_users) as node:
        for line in LATER_COMMANDS:
            done = release.python("-P", "-m", "ringhold", *shlex.split(line), "--endpoints", node.grpc)
            assert done.returncode == 0, (line, done.stderr)
    changed = facts.unannounced(facts.breaks(recorded_outputs(), printed))
    of_problems = {  # the recorded single server was degraded, and this one is healthy
        f"json {line}: {word}"
        for line in ("health", "status", "status --watch")
        for word in ("exit=1", ".problems[].message", ".problems[].reason")
    }
    assert changed <= {"json recover inspect", "json config show", *of_problems}


@pytest.mark.exhaustive
@each_release
def test_these_commands_with_released_nodes(release, tmp_path, monkeypatch, capsysbinary):
    monkeypatch.chdir(tmp_path)
    for name, text in outputs.FILES.items():
        (tmp_path / name).write_text(text)
    usual = recorded_outputs()
    wrong = {}
    with node_of(release, tmp_path) as node:
        run = runner_for([node.grpc], monkeypatch, capsysbinary)
        for line in (*LATER_COMMANDS, *(each for each in outputs.COMMANDS if "{" not in each)):
            ended = run(*shlex.split(line), "-o", "json")
            if f"exit={int(ended.code)}" not in usual.get(f"json {line}", {"exit=0"}):
                wrong[line] = ended
            if line.startswith("user create") and not ended.code:
                (tmp_path / "token").write_text(json.loads(ended.out)["token"])
                monkeypatch.setenv("RINGHOLD_TOKEN_FILE", "token")
    assert wrong == {}
