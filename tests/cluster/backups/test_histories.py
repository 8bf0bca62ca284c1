"""Copied disks and a concurrent `prune`, with a real node (P23). tests/unit/api/backup/test_timeline.py draws more."""

import shutil

import pytest
from support.backups import assert_same_records, fill

from ringhold.api import backup
from ringhold.api.backup.continuous.following import Archiver
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def cluster(tmp_path):
    with LocalCluster(parent_dir=tmp_path, settings={"partitions": 2}) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=60) as client:
        yield client


@pytest.fixture
def destination(tmp_path):
    return backup.BackupDestination(tmp_path / "backups")


def plan(client, destination, events=None, **options):
    return backup.plan_restore(client, destination, backup.RestoreOptions(overwrite=True, **options), events)


def test_points_continue_only_the_backups_of_their_history(tmp_path, cluster, client, destination):
    """The journal survives the return to a copy, and markers, revisions and counts fit the abandoned backup."""
    notes = []
    events = backup.BackupEvents(note=notes.append)
    archiver = Archiver(client=client, destination=destination, options=backup.FollowOptions(), events=events)
    client.set("{a}price", "4")
    archiver.store_point()
    before = backup.create_backup(client, destination)
    (disk,) = tmp_path.glob("ringhold-*/node-1")
    cluster.kill("node-1")
    shutil.copytree(disk, tmp_path / "copy")
    cluster.restart()
    client.set("{a}price", "400")
    backup.create_backup(client, destination)
    cluster.kill("node-1")
    shutil.rmtree(disk)
    shutil.move(tmp_path / "copy", disk)
    cluster.restart()
    for _ in range(10):
        client.increment("{a}visits")
        archiver.store_point()
    backup.remove_backups(destination, backup.prunable_backups(destination))
    assert backup.verify_points(destination).points == 10
    assert backup.run_restore(client, plan(client, destination, events, at="latest")).manifest.id == before.id
    assert client.get("{a}price").value == b"4"
    assert [each for each in notes if "warning" in each] == []


def test_a_backup_stays_until_its_restore_has_ended(client, destination):
    """From the plan on, and while the restore is interrupted."""

    def interrupt(step, *_):
        if step == "restoring":
            raise KeyboardInterrupt

    fill(client, 20)
    records = list(client.scan())
    old, _ = (backup.create_backup(client, destination) for _ in range(2))
    chosen_earlier = backup.prunable_backups(destination)
    planned = plan(client, destination, backup_id=old.id)
    with pytest.raises(backup.BackupError, match="a restore has begun"):
        backup.remove_backups(destination, chosen_earlier)
    with pytest.raises(backup.BackupInterrupted):
        backup.run_restore(client, planned, backup.BackupEvents(progress=interrupt))
    del planned
    assert backup.prunable_backups(destination) == []
    backup.run_restore(client, plan(client, destination, resume=True))
    assert_same_records(records, client, with_versions=False)
    assert [each.id for each in backup.prunable_backups(destination)] == [old.id]


def test_a_restore_notices_a_prune_that_ignores_pins(client, destination):
    """Before it deletes, it changes nothing. Afterwards it does not advise to resume."""

    def prune(*_):
        destination.backups()[-1].remove(expired_s=float("inf"))

    client.set("kept", "")
    for _ in range(2):
        backup.create_backup(client, destination)
    planned = plan(client, destination)
    prune()
    with pytest.raises(backup.RestoreRefused, match="was pruned after it was chosen, and nothing was changed"):
        backup.run_restore(client, planned)
    assert client.exists("kept")
    events = backup.BackupEvents(progress=lambda step, *_: step == "deleting" and prune())
    with pytest.raises(backup.BackupDamaged, match="the restore is unfinished: restore another state"):
        backup.run_restore(client, plan(client, destination), events)
