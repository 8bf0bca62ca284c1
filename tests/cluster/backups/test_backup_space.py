"""A restore deletes nothing in a cluster that has no room for it, and an instant that wastes space is shown."""

import sys
from urllib.request import Request, urlopen

import pytest
from support.backups import handmade_backup
from support.command_line import runner_for
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client
from ringhold.api import backup
from ringhold.ring.access import Grant, Right, Role

pytestmark = pytest.mark.long

IMPATIENT_NODE = """
import runpy, sys
from ringhold.node.cluster.replication import sweeps
sweeps.ABANDONED_AFTER_S = 0.5
del sys.argv[:3]  # up to `python -m`
runpy.run_module("ringhold", run_name="__main__")
"""


@pytest.fixture
def node(tmp_path):
    flags = ["--partitions", "2", "--replication-factor", "1"]
    with running_nodes(node_processes(tmp_path / "cluster", 1, flags)) as (node,):
        yield node


@pytest.fixture
def client(node):
    with Client(node.grpc, timeout=60) as client:
        client.set("present", "stays")
        yield client


@pytest.fixture
def run(node, monkeypatch, capsysbinary):
    return runner_for([node.grpc], monkeypatch, capsysbinary)


def reasons(client):
    return {each.reason for each in client.admin.status().problems}


def test_nothing_is_deleted_on_a_full_disk(node, client, run, tmp_path):
    destination = backup.BackupDestination(tmp_path / "backups")
    handmade_backup(destination)
    node.terminate()
    node.arguments = [*node.arguments, "--disk-reserve-bytes", str(2**50)]
    node.start()
    wait_until(lambda: client.exists("present") and "DISK_FULL" in reasons(client), "the disk counts as full")
    ended = run("backup", "restore", str(destination), "--overwrite", "--yes", "--timeout", "60")
    assert (ended.code, "Add space" in ended.err) == (1, True), ended.err
    assert [each.key for each in client.scan()] == [b"present"]


def test_nothing_is_deleted_if_the_access_rules_are_too_large_together(client, run, tmp_path):
    destination = backup.BackupDestination(tmp_path / "backups")
    grants = tuple(Grant(Right.READ, b"%01000d" % number) for number in range(550))
    client.admin.change_access(Role("present", grants), require_separator=False)
    handmade_backup(destination, roles=[Role("archived", grants)])
    command = ("backup", "restore", str(destination), "--overwrite", "--yes", "--timeout", "60")
    ended = run(*command)
    assert (ended.code, "delete some, or add --no-users" in ended.err) == (1, True), ended.err
    assert [each.key for each in client.scan()] == [b"present"]
    assert run(*command, "--no-users").code == 0


@pytest.mark.exhaustive
def test_an_abandoned_instant_is_shown_until_it_ends(node, client, run):
    def page(path):
        with urlopen(Request(f"http://{node.http}{path}", headers={"Accept": "text/html"})) as answer:
            return answer.read().decode()

    node.terminate()
    node.command_prefix = [sys.executable, "-c", IMPATIENT_NODE]
    node.start()
    node.wait_until_ready()
    begun = client.admin.backups.begin(300)
    wait_until(lambda: "INSTANT_ABANDONED" in reasons(client), "the instant counts as abandoned")
    assert "\nringhold_abandoned_instants 1" in page("/metrics")
    for shown in (" ".join(run("doctor", "cluster").out.decode().split()), page("/")):
        assert "1 backup or export has abandoned a snapshot" in shown
        assert "wait until its snapshot expires" in shown
    assert run("health").code == 0
    client.admin.backups.end(begun.instant)
    wait_until(lambda: "\nringhold_abandoned_instants 0" in page("/metrics"), "the instant has ended")
