"""Which backups `prune` removes, and what `list` says of them."""

import os
from contextlib import nullcontext
from datetime import timedelta
from pathlib import Path

import pytest
from support.backups import flip_bit, handmade_backup

from ringhold.api.backup import (
    BackupDestination,
    BackupEvents,
    BackupKey,
    DestinationFailed,
    InvalidBackupOptions,
    WrongBackupKey,
    list_backups,
    prunable_backups,
    remove_backups,
    verify_backup,
)
from ringhold.api.backup.contents import BEGUN, MANIFEST, BackupOrigin
from ringhold.api.backup.stores import DirectoryStore

DAY_S = 86_400


@pytest.fixture
def destination(tmp_path):
    return BackupDestination(tmp_path)


def two_chains(destination):
    """A full backup and an increment, twice; one a day."""
    ids = []
    for number in range(4):
        ids.append(
            handmade_backup(
                destination,
                parent=ids[-1] if number % 2 else None,
                age_s=(4 - number) * DAY_S,
                log_time_s=9 * DAY_S - (4 - number) * DAY_S,
            )
        )
    return ids


def prunable(destination, **options):
    return sorted(each.id for each in prunable_backups(destination, **options))


def make_unfinished(destination, backup_id):
    files = destination.backup(backup_id)
    files.write_document(BEGUN, files.manifest())
    files.remove_files(MANIFEST)


def test_a_kept_increment_keeps_its_parents(tmp_path, destination):
    """By number, also without the key, and by the age before the newest one."""
    ids = two_chains(writer := BackupDestination(tmp_path, BackupKey(bytes(32))))
    assert [prunable(destination, keep=keep) for keep in (1, 2, 3)] == [ids[:2], ids[:2], []]
    assert prunable(writer, keep_within=timedelta(days=1.5)) == ids[:2]
    assert prunable(writer, keep_within=timedelta(days=2.5)) == []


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


@pytest.mark.parametrize("key", [None, BackupKey(bytes(32))], ids=["plain", "encrypted"])
@pytest.mark.parametrize(("rotten", "removed"), [([4], 2), ([5], 4), ([2, 4], 0), ([0, 2, 4], 0)])
def test_the_last_backup_that_verifies_stays(tmp_path, destination, key, rotten, removed):
    """A flipped bit changes no size, so only reading finds it. That needs no key."""
    writer = BackupDestination(tmp_path, key)
    ids = [*two_chains(writer), handmade_backup(writer)]
    ids.append(handmade_backup(writer, parent=ids[-1]))
    for number in rotten:
        flip_bit(tmp_path / ids[number] / "00000-000001.chunk")
    notes = []
    assert prunable(destination, events=BackupEvents(note=notes.append)) == ids[:removed]
    assert f"{ids[rotten[-1]]}/00000-000001.chunk is damaged" in notes[0]


def test_a_backup_that_lacks_records_displaces_none(destination):
    """Although all its checksums are right."""
    handmade_backup(destination)
    handmade_backup(destination, records=3)
    assert prunable(destination) == []


@pytest.mark.parametrize("earlier", [None, BackupOrigin("old")], ids=["0.2.0", "named"])
def test_the_backups_of_another_cluster_stay_unless_told(destination, earlier):
    """Also when the backup with which the new cluster began is gone."""
    old = [handmade_backup(destination, origin=earlier) for _ in range(2)]
    new = [handmade_backup(destination, origin=BackupOrigin("new", took_over=True)) for _ in range(2)]
    assert prunable(destination) == new[:1]
    remove_backups(destination, prunable_backups(destination))
    assert prunable(destination) == []
    assert prunable(destination, keep=2, all_clusters=True) == old[:1]


@pytest.mark.parametrize("origin", [None, BackupOrigin("c")], ids=["0.2.0", "0.3.0"])
@pytest.mark.parametrize("key", [None, BackupKey(bytes(32))], ids=["plain", "encrypted"])
def test_a_clock_that_has_jumped_shortens_nothing_for_earlier_versions(tmp_path, destination, key, origin):
    """Their log time is in the inventory. Without the key that can't be known, so `prune` is refused."""
    writer = BackupDestination(tmp_path, key)
    ages = [403, 402, 401, 0]
    ids = [
        handmade_backup(writer, age_s=age * DAY_S, log_time_s=day * DAY_S, origin=origin)
        for day, age in enumerate(ages, 1)
    ]
    assert prunable(writer, keep_within=timedelta(days=2.5)) == ids[:1]
    with pytest.raises(WrongBackupKey, match="--key-file") if key else nullcontext():
        assert prunable(destination, keep_within=timedelta(days=2.5)) == ids[:1]


def test_a_new_cluster_whose_clock_is_ahead_shortens_nothing(destination):
    """The backups of the old one go as the new one runs."""
    old = [
        handmade_backup(destination, age_s=(403 - day) * DAY_S, log_time_s=day * DAY_S, origin=BackupOrigin("old"))
        for day in (1, 2, 3)
    ]
    options = {"keep_within": timedelta(days=1.5), "all_clusters": True}
    for day in (1, 2, 3):
        handmade_backup(destination, age_s=(3 - day) * DAY_S, log_time_s=day * DAY_S, origin=BackupOrigin("new", True))
        assert [each for each in prunable(destination, **options) if each in old] == old[:day]


def test_a_link_is_read_but_never_changed(tmp_path):
    """It keeps its parent, and does not count as one of those to keep."""
    destination = BackupDestination(tmp_path / "backups")
    ids = [*two_chains(destination), handmade_backup(destination)]
    for linked in (ids[1], ids[4]):
        link = tmp_path / "backups" / linked
        link.symlink_to(link.rename(tmp_path / linked))
    files = sorted(tmp_path.rglob("*"))
    assert prunable(destination) == []
    with pytest.raises(DestinationFailed, match="is a link"):
        remove_backups(destination, list_backups(destination))
    assert sorted(tmp_path.rglob("*")) == files
    assert len(verify_backup(destination, ids[1])) == 2


@pytest.mark.parametrize("place", ["s3:b/x", "s3:/b/x", "S3:b", "s3//b", " s3://b", '"s3://b"', "gs:b", Path("s3://b")])
def test_a_mistyped_bucket_is_no_folder(place):
    """A folder that 0.2.0 has made of it can still be named."""
    with pytest.raises(InvalidBackupOptions, match="s3://BUCKET"):
        BackupDestination(place)
    assert isinstance(BackupDestination(f"./{place}").store, DirectoryStore)


class FailingStore(DirectoryStore):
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
