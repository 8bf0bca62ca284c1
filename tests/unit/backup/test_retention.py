"""Which backups `prune` removes, and what `list` says of them."""

import os
from datetime import timedelta

import pytest
from support.backups import handmade_backup

from ringhold.api.backup import (
    BackupDestination,
    BackupKey,
    DestinationFailed,
    list_backups,
    prunable_backups,
    remove_backups,
    verify_backup,
)
from ringhold.api.backup.contents import BEGUN, MANIFEST
from ringhold.api.backup.stores import FolderStore

DAY_S = 86_400


@pytest.fixture
def destination(tmp_path):
    return BackupDestination(tmp_path)


def two_chains(destination):
    """A full backup and an increment, twice; one a day."""
    ids = []
    for number in range(4):
        ids.append(handmade_backup(destination, parent=ids[-1] if number % 2 else None, age_s=(4 - number) * DAY_S))
    return ids


def prunable(destination, **options):
    return sorted(each.id for each in prunable_backups(destination, **options))


def make_unfinished(destination, backup_id):
    files = destination.backup(backup_id)
    files.write_document(BEGUN, files.manifest())
    files.remove_files(MANIFEST)


def test_a_kept_increment_keeps_its_parents(tmp_path, destination):
    """By number and by age, and without the key."""
    ids = two_chains(BackupDestination(tmp_path, BackupKey(bytes(32))))
    assert [prunable(destination, keep=keep) for keep in (1, 2, 3)] == [ids[:2], ids[:2], []]
    assert prunable(destination, keep_within=timedelta(days=2.5)) == ids[:2]
    assert prunable(destination, keep_within=timedelta(days=3.5)) == []


def test_a_running_backup_stays_with_its_parents(tmp_path, destination):
    """Until nothing has been written to it for long. It never counts as one of those to keep."""
    ids = two_chains(destination)
    make_unfinished(destination, ids[1])
    make_unfinished(destination, ids[3])
    assert prunable(destination) == []
    for path in tmp_path.rglob("*"):
        os.utime(path, (0, 0))
    assert prunable(destination) == [ids[0], ids[1], ids[3]]


@pytest.mark.parametrize("name", ["manifest", "inventory", "00000-000001.chunk"])
@pytest.mark.parametrize("damaged", [2, 3])
def test_a_damaged_backup_does_not_displace_a_good_one(tmp_path, destination, name, damaged):
    """Nor is it removed before good ones are newer."""
    ids = two_chains(destination)
    (tmp_path / ids[damaged] / name).unlink()
    assert [each.state for each in list_backups(destination)] == ["complete"] * damaged + ["damaged"] * (4 - damaged)
    assert set(prunable(destination)) <= (set() if damaged == 2 else set(ids[:2]))
    handmade_backup(destination)
    assert prunable(destination) == ids


def test_a_cut_inventory_is_noticed_without_the_key(tmp_path, destination):
    """So such a backup does not count as one of those to keep."""
    (tmp_path / handmade_backup(BackupDestination(tmp_path, BackupKey(bytes(32)))) / "inventory").write_bytes(b"RH")
    assert [each.state for each in list_backups(destination)] == ["damaged"]


class FailingStore(FolderStore):
    """Fails after a number of removed files."""

    files_left = 0

    def remove(self, folder, names):
        for name in names:
            if not self.files_left:
                raise DestinationFailed("interrupted")
            self.files_left -= 1
            super().remove(folder, [name])


@pytest.mark.parametrize("files", range(10))
def test_an_interrupted_prune_leaves_nothing_damaged(tmp_path, destination, files):
    """Each backup is whole or unfinished, and the next prune removes the rest, but no file of somebody else."""
    ids = two_chains(destination)
    (tmp_path / ids[0] / "notes.txt").touch()
    failing = BackupDestination(tmp_path)
    failing.store = FailingStore(tmp_path)
    failing.store.files_left = files
    with pytest.raises(DestinationFailed):
        remove_backups(failing, prunable_backups(failing))
    for each in list_backups(destination):
        assert each.state == "unfinished" or verify_backup(destination, each.id)
    remove_backups(destination, prunable_backups(destination, abandoned_after=timedelta(days=-1)))
    assert sorted(path.name for path in tmp_path.iterdir()) == [ids[0], *ids[2:]]
    assert [path.name for path in (tmp_path / ids[0]).iterdir()] == ["notes.txt"]
