"""The clients of each release with today's nodes, and the reverse: an operation works, or says what to upgrade."""

import json
import shlex
import subprocess
import sys
from contextlib import contextmanager

import pytest
from releases import every_operation
from releases.every_operation import LEVELS, WORKS
from support.backups import assert_same_records, fill, index_contents
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes
from support.releases import (
    RELEASE_0_1,
    RELEASE_0_1_FORMAT_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
)
from surface import facts, outputs
from surface.__main__ import described_by

from ringhold import Client, Grant, Right, Role
from ringhold.api.backup import BackupDestination, create_backup

pytestmark = pytest.mark.long

LEVEL_OF = {
    RELEASE_0_1_FORMAT_1: 0,
    RELEASE_0_1: 1,
    RELEASE_0_2: 2,
    RELEASE_0_3: 3,
    RELEASE_0_4: 4,
    RELEASE_0_5: 5,
    RELEASE_0_6: 6,
    RELEASE_0_7: 6,
    RELEASE_0_8: 7,
    RELEASE_0_9: 8,
    RELEASE_0_10: 8,
}
LATER_COMMANDS = (
    "set document '{\"n\": 1}'",
    "patch document '{\"n\": 2}'",
    "index create by_n --prefix document --field n --wait",
    "index list",
    "export instant.jsonl --consistent",
    "backup create backups",
    "backup restore backups --prefix document --overwrite --yes",
    "delete-matches city Paris --yes",
    "index drop by_n --yes",
    "cluster upgrade --dry-run",
)
"""The commands of feature level 2, which `outputs.COMMANDS` lacks."""

IN_CI = {RELEASE_0_1_FORMAT_1, RELEASE_0_10}
"""CI has time for the oldest release and the previous one. `make release` tests all of them."""

each_release = pytest.mark.parametrize(
    "release",
    [pytest.param(each, id=each.commit, marks=() if each in IN_CI else pytest.mark.exhaustive) for each in LEVEL_OF],
)


@contextmanager
def node_of(release, folder):
    (node,) = node_processes(folder / "cluster", 1, ["--partitions", "4"])
    node.release = release
    with running_nodes([node]):
        yield node


def failures(done):
    assert done.returncode == 0, done.stderr
    outcomes = json.loads(done.stdout)
    assert outcomes.keys() >= LEVELS[0].keys()
    return {name: outcome for name, outcome in outcomes.items() if outcome != WORKS}


def failures_of_this_client(node):
    command = [sys.executable, "-P", every_operation.__file__, node.grpc, str(len(LEVELS))]
    return failures(subprocess.run(command, capture_output=True, text=True, check=False))


def recorded_outputs(release):
    return facts.of_kinds(facts.parse(facts.RECORDING.read_text()), "json", "plain")


@each_release
def test_a_released_client_with_these_nodes(release, tmp_path):
    """All of its operations work."""
    with node_of(None, tmp_path) as node:
        assert failures(release.python("-P", every_operation.__file__, node.grpc, str(LEVEL_OF[release]))) == {}


@each_release
def test_this_client_with_released_nodes(release, tmp_path):
    """What the release has works. Anything else works too, or changes nothing and says to upgrade."""
    with node_of(release, tmp_path) as node:
        failed = failures_of_this_client(node)
    later = {name for level in LEVELS[LEVEL_OF[release] + 1 :] for name in level}
    # Programs of release 0.1.0 catch the InvalidRequest of a transaction over partitions.
    kinds = dict.fromkeys(("over_partitions", "consistent"), "InvalidRequest") if release == RELEASE_0_1 else {}
    assert {
        name: outcome
        for name, outcome in failed.items()
        if not (name in later and outcome.startswith(kinds.get(name, "Unsupported")) and "upgrade" in outcome)
    } == {}


@pytest.mark.exhaustive
def test_this_client_with_these_nodes(tmp_path):
    """Nothing is refused here."""
    with node_of(None, tmp_path) as node:
        assert failures_of_this_client(node) == {}


@pytest.mark.exhaustive
@each_release
def test_released_commands_with_these_nodes(release, tmp_path, monkeypatch):
    """They end and print as with their own nodes."""
    monkeypatch.chdir(tmp_path)
    with node_of(None, tmp_path) as node:
        printed = described_by(release, f"outputs.output_surface({node.grpc!r}, {str(tmp_path)!r})")
        for line in LATER_COMMANDS if LEVEL_OF[release] >= 2 else ():
            done = release.python("-P", "-m", "ringhold", *shlex.split(line), "--endpoints", node.grpc)
            assert done.returncode == 0, (line, done.stderr)
    assert facts.breaks(recorded_outputs(release), printed) <= {"json recover inspect", "json config show"}


@pytest.mark.exhaustive
@each_release
def test_these_commands_with_released_nodes(release, tmp_path, monkeypatch, capsysbinary):
    """A command that the release lacks may say to upgrade instead."""
    monkeypatch.chdir(tmp_path)
    for name, text in outputs.FILES.items():
        (tmp_path / name).write_text(text)
    usual = recorded_outputs(RELEASE_0_2)
    own = recorded_outputs(release)
    wrong = {}
    with node_of(release, tmp_path) as node:
        run = runner_for([node.grpc], monkeypatch, capsysbinary)
        for line in (*LATER_COMMANDS, *(each for each in outputs.COMMANDS if "{" not in each)):
            ended = run(*shlex.split(line), "-o", "json")
            is_usual = f"exit={int(ended.code)}" in usual.get(f"json {line}", {"exit=0"})
            is_lacking = f"json {line}" not in own and LEVEL_OF[release] < 2
            names_the_level = line.startswith("cluster upgrade") and "without feature level" in ended.err
            advice = "restart all nodes with the new release" if names_the_level else "upgrade"
            if not is_usual and not (is_lacking and advice in ended.err):
                wrong[line] = ended
            if line.startswith("user create") and not ended.code:
                (tmp_path / "token").write_text(json.loads(ended.out)["token"])
                monkeypatch.setenv("RINGHOLD_TOKEN_FILE", "token")
    assert wrong == {}


@pytest.mark.exhaustive
def test_a_later_right_is_hidden_from_no_client(tmp_path):
    """Both releases send the same request. Version 0.2.0 needs the right, so 0.1.0 fails as the manual says."""
    with node_of(None, tmp_path) as node, Client(node.grpc, timeout=60) as client:
        client.admin.change_access(Role("nightly", (Grant(Right.BACKUP),)))
        command = ("-P", "-m", "ringhold", "role", "list", "--endpoints", node.grpc)
        assert "backup" in RELEASE_0_2.python(*command).stdout
        assert "this version does not know the right 10" in RELEASE_0_1.python(*command).stderr


@pytest.mark.exhaustive
def test_version_0_2_restores_the_copy_from_before_an_upgrade(tmp_path):
    """This version has made it, with upgraded nodes that are still at feature level 2."""
    place = str(tmp_path / "backups")
    with node_of(RELEASE_0_2, tmp_path / "upgraded") as node:
        node.terminate()
        node.release = None
        node.start()
        node.wait_until_ready()
        with Client(node.grpc, timeout=60) as client:
            fill(client, 60)
            create_backup(client, BackupDestination(place))
            records = list(client.scan())
            entries = index_contents(client)
    with node_of(RELEASE_0_2, tmp_path / "back") as node, Client(node.grpc, timeout=60) as client:
        done = RELEASE_0_2.python("-P", "-m", "ringhold", "backup", "restore", place, "--endpoints", node.grpc)
        assert done.returncode == 0, done.stderr
        assert_same_records(records, client)
        assert index_contents(client) == entries
