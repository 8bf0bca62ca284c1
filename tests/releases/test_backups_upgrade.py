"""Backups and restore points cross an upgrade, and a rollback to the releases that roll (P14)."""

import pytest
from releases import stored_backups
from releases.stopped_clusters import unpack
from support.backups import assert_same_records, index_contents
from support.nodes import node_processes, run_ringhold, running_nodes
from support.releases import (
    RELEASE_0_4,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
)
from support.standby_pair import KEY, moment, one_node

from ringhold import Client, DuplicateValue, Grant, Right, Role
from ringhold.api import backup
from ringhold.api.backup.continuous.following import Archiver
from ringhold.api.backup.continuous.series import newest_points

pytestmark = pytest.mark.long

CONNECT = """
import sys
from ringhold import Client, DuplicateValue, Grant, Right, Role
from ringhold.api import backup
from ringhold.api.backup.continuous.following import Archiver

client = Client(sys.argv[1], timeout=60)
destination = backup.BackupDestination(sys.argv[2], backup.BackupKey(bytes(32)))
"""
ARCHIVE = """
client.create_index("by_age", prefix="user/", fields=["age"])
client.create_index("by_email", prefix="user/", fields=["email"], unique=True)
for number in range(12):
    client.set(f"user/{number:06}", '{"age": %d, "email": "%d"}' % (number % 5, number), {"tag": str(number % 2)})
client.set("session", b"\\xff", ttl=3_600)
events = backup.BackupEvents()
archiver = Archiver(client=client, destination=destination, options=backup.FollowOptions(), events=events)
archiver.store_point()
client.delete("user/000001")
assert backup.create_backup(client, destination, backup.BackupOptions(incremental=True)).parent
client.set("user/only in a point", '{"age": 70}')
archiver.store_point()
"""
RESTORE = """
options = backup.RestoreOptions(backup_id={0!r})
assert backup.run_restore(client, backup.plan_restore(client, destination, options)).is_complete
"""


def old_node(release, folder):
    (node,) = node_processes(folder, 1, ["--partitions", "2"])
    node.release = release
    return node


def run_old(release, program, node, destination):
    ended = release.python("-P", "-c", CONNECT + program, node.grpc, str(destination))
    assert ended.returncode == 0, ended.stderr


def contents_of(client):
    return list(client.scan()), index_contents(client)


def assert_has(client, contents, *, with_versions):
    records, entries = contents
    assert_same_records(records, client, with_versions=with_versions)
    assert index_contents(client) == entries


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(RELEASE_0_4, marks=pytest.mark.exhaustive, id="0.4.0"),
        pytest.param(RELEASE_0_7, marks=pytest.mark.exhaustive, id="0.7.0"),
        pytest.param(RELEASE_0_8, marks=pytest.mark.exhaustive, id="0.8.0"),
        pytest.param(RELEASE_0_9, marks=pytest.mark.exhaustive, id="0.9.0"),
        pytest.param(RELEASE_0_10, marks=pytest.mark.exhaustive, id="0.10.0"),
        pytest.param(RELEASE_0_11, marks=pytest.mark.exhaustive, id="0.11.0"),
        pytest.param(RELEASE_0_12, id="0.12.0"),
    ],
)
def test_the_chain_and_the_points_of_a_release_are_continued_and_restored(release, tmp_path):
    """A new cluster of 0.12.0 restores the increment that this version adds before `cluster upgrade`."""
    destination = backup.BackupDestination(tmp_path / "backups", KEY)
    with running_nodes([old_node(release, tmp_path / "upgraded")]) as (node,), Client(node.grpc, timeout=60) as client:
        run_old(release, ARCHIVE, node, destination)

        assert node.terminate() == 0
        node.release = None
        node.start()
        node.wait_until_ready()
        old_point, at_old_point = next(iter(newest_points(destination))), contents_of(client)
        client.set("user/at the old level", '{"age": 71}')
        increment = backup.create_backup(client, destination, backup.BackupOptions(incremental=True))
        at_old_level = contents_of(client)

        assert run_ringhold("cluster", "upgrade", "--endpoints", node.grpc).returncode == 0
        client.set("user/at the new level", '{"age": 72}')
        archiver = Archiver(
            client=client, destination=destination, options=backup.FollowOptions(), events=backup.BackupEvents()
        )
        new_point, at_new_point = archiver.store_point(), contents_of(client)
        # The backups form one chain, and the archiver has needed no further one.
        assert len(backup.verify_backup(destination)) == len(backup.list_backups(destination)) == 3

        for point, contents in ((old_point, at_old_point), (new_point, at_new_point)):
            options = backup.RestoreOptions(at=moment(point), overwrite=True)
            assert backup.run_restore(client, backup.plan_restore(client, destination, options)).is_complete
            assert_has(client, contents, with_versions=False)

    with running_nodes([old_node(RELEASE_0_12, tmp_path / "back")]) as (node,), Client(node.grpc, timeout=60) as client:
        run_old(RELEASE_0_12, RESTORE.format(increment.id), node, destination)
        assert_has(client, at_old_level, with_versions=True)


@pytest.mark.ci_variants(RELEASE_0_12.commit)
@pytest.mark.parametrize("release", stored_backups.RELEASES, ids=lambda release: release.commit)
def test_the_stored_backups_of_a_release_are_restored(release, tmp_path):
    """Unlike the test above, this one needs neither the git history nor a release that still runs."""
    unpack(stored_backups.fixture_path(release), tmp_path)
    destination = backup.BackupDestination(tmp_path / "backups", KEY)
    increment, _full = (each.manifest for each in backup.verify_backup(destination))
    with one_node(tmp_path / "new", 4, "sqlite") as node, Client(node.grpc, timeout=60) as client:
        users = client.namespace("user/").with_codec("json")
        for choice, active in (({"backup_id": increment.id}, [b"4", b"2"]), ({"at": "latest"}, [b"2", b"4"])):
            options = backup.RestoreOptions(**choice, ttl="remaining", overwrite=True)
            assert backup.run_restore(client, backup.plan_restore(client, destination, options)).is_complete
            assert [each.key for each in users.scan()] == [b"1", b"2", b"3", b"4", b"5"]
            oldest_first = users.query({"active": True, "age": {"$gte": 0}}, order_by="-age")
            assert [each.key for each in oldest_first] == active
        with pytest.raises(DuplicateValue):
            users.set("6", {"email": "u1@example.com"})
        assert [each.key for each in client.find("tag", "new")] == [b"session"]
        assert 3000 < client.get("session").ttl_s <= 3600
        assert client.admin.list_access().roles == (Role("readers", (Grant(Right.READ, b"user/"),)),)
