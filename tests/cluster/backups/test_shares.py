"""Backups and exports on a file system that can sync files, but not directories."""

import errno
import os
import stat

import pytest

from ringhold.api import backup
from ringhold.api.bulk import export_file
from ringhold.core.host.durability import write_durably

pytestmark = pytest.mark.long


def refuse_directories(monkeypatch, number):
    def fsync(descriptor, real=os.fsync):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))
        real(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)


def test_only_a_missing_operation_is_tolerated(ringhold_client, tmp_path, monkeypatch):
    """A node's own files stay strict, and so does an I/O error."""
    ringhold_client.set("k", "v")
    destination = backup.BackupDestination(tmp_path / "share" / "backups")
    refuse_directories(monkeypatch, errno.EINVAL)
    assert backup.create_backup(ringhold_client, destination).records == 1
    export_file(ringhold_client, str(tmp_path / "all.jsonl"))
    assert '"k"' in (tmp_path / "all.jsonl").read_text()
    with pytest.raises(OSError, match="Invalid argument"):
        write_durably(tmp_path / "identity", b"")
    refuse_directories(monkeypatch, errno.EIO)
    with pytest.raises(backup.DestinationFailed, match="Input/output error"):
        backup.create_backup(ringhold_client, destination)
