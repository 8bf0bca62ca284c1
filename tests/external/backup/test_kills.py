"""`kill -9` of the command, of its gateway or of a replica, after each step. `make backup-test` runs this file."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.backup_steps import CREATE_STEPS, RESTORE_STEPS, after_step
from support.backups import (
    ORDERED,
    assert_no_hole,
    assert_same_records,
    fill,
    index_contents,
    ordered_writer,
    records_in,
)
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client, DeleteRole, DeleteUser, Grant, Right, Role
from ringhold.api import backup
from ringhold.api.backup import creating

RECORDS = 2_000
VICTIMS = {"gateway": 0, "replica": 2}
"""Clients know the first two nodes as endpoints, and begin with the first."""


def run_until_killed(step, *arguments):
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(Path(__file__).parents[2]), *sys.path])}
    command = [sys.executable, "-m", "support.backup_steps", step, "backup", *map(str, arguments)]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == -signal.SIGKILL, ended.stderr


def secured(nodes, user, folder):
    """The cluster with an administrator, and the options of a command for it."""
    endpoints = [node.grpc for node in nodes[:2]]
    with Client(endpoints, timeout=60) as anybody:
        token = anybody.admin.create_user(user, roles=["admin"])
    (folder / "token").write_text(token)
    options = "--endpoints", ",".join(endpoints), "--token-file", folder / "token"
    return SimpleNamespace(nodes=nodes, endpoints=endpoints, token=token, options=options)


def connect(cluster):
    return Client(cluster.endpoints, token=cluster.token, timeout=60)


def revive(cluster, node):
    assert not node.is_running, "the step was reached"
    node.start()
    node.wait_until_ready()
    with connect(cluster) as client:
        wait_until(lambda: client.admin.status().health == "HEALTHY", "the cluster is healthy")


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """Three nodes, with what they have before any test writes to them, and a backup of that."""
    folder = tmp_path_factory.mktemp("source")
    with running_nodes(node_processes(folder, 3, ["--partitions", "8", "--engine", "sqlite"])) as nodes:
        cluster = secured(nodes, "root", folder)
        with connect(cluster) as client:
            fill(client, RECORDS)
            client.admin.change_access(Role("users", (Grant(Right.READ, b"user/"),)))
            client.admin.create_user("shop", roles=["users"])
            cluster.records, cluster.indexes = list(client.scan()), index_contents(client)
            cluster.access, cluster.backups = client.admin.list_access(), backup.BackupDestination(folder / "backups")
            backup.create_backup(client, cluster.backups)
        yield cluster


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    folder = tmp_path_factory.mktemp("target")
    with running_nodes(node_processes(folder, 3, ["--partitions", "4", "--engine", "rocksdb"])) as nodes:
        yield secured(nodes, "rescue", folder)


@pytest.mark.parametrize("victim", ["command", *VICTIMS])
@pytest.mark.parametrize("step", CREATE_STEPS)
def test_a_backup_survives_a_kill(source, tmp_path, monkeypatch, step, victim):
    """A killed command is resumed, and a killed node goes unnoticed. The backup has every record, and no hole."""
    destination = backup.BackupDestination(tmp_path)
    with connect(source) as client:
        client.delete_range(prefix=ORDERED)
        with ordered_writer(source.endpoints, source.token) as written:
            at_least = len(written)
            if victim == "command":
                run_until_killed(step, "create", tmp_path, *source.options)
                monkeypatch.setattr(creating, "CHUNK_BYTES", 4_000)
            else:
                after_step(monkeypatch, step, source.nodes[VICTIMS[victim]].kill)
            before = backup.list_backups(destination)
            made = backup.create_backup(client, destination, backup.BackupOptions(resume=True))
    if victim != "command":
        revive(source, source.nodes[VICTIMS[victim]])
    elif step in ("progress", "page", "chunk", "inventory"):
        assert [(each.id, each.state) for each in before] == [(made.id, "unfinished")]
    assert all(each.state != "damaged" for each in backup.list_backups(destination))
    backup.verify_backup(destination)
    found = records_in(destination)
    assert_no_hole([each.key for each in found], at_least)
    assert [each for each in found if not each.key.startswith(ORDERED)] == records_in(source.backups)


def assert_restored(source, client, *, with_versions):
    assert_same_records(source.records, client, with_versions=with_versions)
    assert index_contents(client) == source.indexes
    access = client.admin.list_access()
    assert access.roles == source.access.roles
    assert tuple(each for each in access.users if each.name != "rescue") == source.access.users
    assert tuple(each for each in access.tokens if each.user != "rescue") == source.access.tokens


@pytest.mark.parametrize("step", RESTORE_STEPS)
def test_a_killed_restore_is_resumed(source, tmp_path, step):
    """The result is that of one that was not killed, with all versions."""
    with running_nodes(node_processes(tmp_path, 1, ["--partitions", "16", "--engine", "rocksdb"])) as nodes:
        cluster = secured(nodes, "rescue", tmp_path)
        run_until_killed(step, "restore", source.backups, "--overwrite", *cluster.options)
        with connect(cluster) as client:
            plan = backup.plan_restore(client, source.backups, backup.RestoreOptions(resume=True))
            assert backup.run_restore(client, plan).records == len(source.records)
            assert_restored(source, client, with_versions=True)


@pytest.mark.parametrize("victim", VICTIMS)
@pytest.mark.parametrize("step", RESTORE_STEPS)
def test_a_restore_survives_a_killed_node(source, target, monkeypatch, step, victim):
    """The cluster has been used before, so versions may be higher."""
    node = target.nodes[VICTIMS[victim]]
    with connect(target) as client:
        client.drop_index("by_age", wait=True)
        client.admin.change_access(DeleteUser("root"), DeleteUser("shop"), DeleteRole("users"))
        plan = backup.plan_restore(client, source.backups, backup.RestoreOptions(overwrite=True))
        after_step(monkeypatch, step, node.kill)
        counts = backup.run_restore(client, plan)
        assert (counts.records, counts.kept) == (len(source.records), 0)
        assert_restored(source, client, with_versions=False)
    revive(target, node)
