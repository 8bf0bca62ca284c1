"""A schedule of `backup create` and `backup prune` whose cluster, key or release changes."""

import json

import pytest
from support.backup_steps import after_step
from support.backups import handmade_backup
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes
from support.releases import backup_command_of_0_2

from ringhold import Client, Set
from ringhold.api.backup import BackupDestination, list_backups

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def reinstalled(shared_one, tmp_path_factory):
    """An empty cluster with as many partitions as the shared one, which has records."""
    with Client(shared_one.grpc, timeout=60) as client:
        client.batch([Set(f"scheduled/{number}", "") for number in range(50)])
        options = ["--partitions", str(len(client.admin.topology().partitions))]
    with running_nodes(node_processes(tmp_path_factory.mktemp("reinstalled"), 1, options)) as (node,):
        yield node


@pytest.fixture
def run(shared_one, tmp_path, monkeypatch, capsysbinary):
    """Runs a command as a schedule does, on the destination `tmp_path`."""
    ringhold = runner_for([shared_one.grpc], monkeypatch, capsysbinary)
    usual = {"create": ("--incremental", "--resume", "--timeout", "60"), "prune": ("--keep", "1", "--yes")}
    return lambda verb, *options: ringhold("backup", verb, str(tmp_path), *usual.get(verb, ()), "-o", "json", *options)


def output(ended):
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


def by_release(*arguments):
    done = backup_command_of_0_2(*map(str, arguments), "-o", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def key_option(folder, digit):
    (folder / digit).write_text(digit * 64)
    return "--key-file", str(folder / digit)


@pytest.mark.ci_variants("this version")
@pytest.mark.parametrize("writer", ["this version", "0.2.0"])
def test_an_empty_cluster_displaces_no_backup(shared_one, reinstalled, run, tmp_path, writer):
    """Each command must be told, and `create` only once."""
    if writer == "0.2.0":
        real = by_release("create", tmp_path, "--endpoints", shared_one.grpc)
    else:
        real = output(run("create"))
    empty = ("--endpoints", reinstalled.grpc)
    for options in [(), ("--chain-max", "1"), key_option(tmp_path, "a")] * 2:  # more than a cluster has instants
        refused = run("create", *empty, *options)
        assert (refused.code, "--new-cluster" in refused.err) == (1, True), refused.err
    assert [each.id for each in list_backups(BackupDestination(tmp_path))] == [real["id"]]

    first = output(run("create", *empty, "--new-cluster"))
    assert first["parent"] is None
    assert f"from {first['id']} on" in run("list", "-o", "table").out.decode()
    output(run("create", *empty, "--chain-max", "1"))
    pruned = run("prune")
    assert (output(pruned)["removed"], "--all-clusters" in pruned.err) == ([first["id"]], True)
    assert output(run("prune", "--all-clusters"))["removed"] == [real["id"]]


def test_writes_do_not_make_a_new_cluster_the_owner_of_backups_without_an_id(run, tmp_path):
    """Applications soon reach the versions of a small backup, and a new key hides those of any backup."""
    handmade_backup(BackupDestination(tmp_path), revision=2)
    with running_nodes(node_processes(tmp_path / "cluster", 1, ["--partitions", "1"])) as (node,):
        with Client(node.grpc, timeout=60) as client:
            client.batch([Set(f"session/{number}", "") for number in range(3)])
        for options in [(), key_option(tmp_path, "a")]:
            refused = run("create", "--endpoints", node.grpc, *options)
            assert (refused.code, "--new-cluster" in refused.err) == (1, True), refused.err


@pytest.mark.exhaustive
def test_a_chain_of_version_0_2_goes_on(shared_one, run, tmp_path):
    """That release reads the new increment, and its backups are pruned as the cluster's own."""
    old = by_release("create", tmp_path, "--endpoints", shared_one.grpc)
    new = output(run("create"))
    with Client(shared_one.grpc, timeout=60) as client:
        assert [each["cluster_id"] for each in output(run("list"))["backups"]] == [
            None,
            client.admin.status().cluster_id,
        ]
    assert by_release("verify", tmp_path)["chain"] == [new["id"], old["id"]]
    output(run("create", "--chain-max", "1"))
    assert output(run("prune"))["removed"] == [new["id"], old["id"]]


def test_a_new_key_begins_a_chain_and_a_missing_one_does_not(run, tmp_path, monkeypatch):
    """Also if a backup with the old key is unfinished."""

    def interrupt():
        raise KeyboardInterrupt

    output(run("create"))
    assert output(run("create", *key_option(tmp_path, "a")))["parent"] is None
    assert "is encrypted" in run("create").err
    with monkeypatch.context() as patch:
        after_step(patch, "progress", interrupt)
        assert run("create", *key_option(tmp_path, "a")).code == 130
    assert run("create").code == 1
    changed = run("create", *key_option(tmp_path, "b"))
    assert (output(changed)["parent"], "with the new key" in changed.err) == (None, True)
    assert output(run("create", *key_option(tmp_path, "b")))["parent"] == output(changed)["id"]
