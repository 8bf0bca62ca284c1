"""With default options, a restore brings back no deleted user or token, and leaves out no restore point."""

import pytest
from support import standby_pair
from support.standby_pair import Pair

from ringhold import DeleteUser
from ringhold.api import backup

pytestmark = pytest.mark.long

pair, admins = standby_pair.pair, standby_pair.admins


def test_deleted_users_and_later_restore_points_need_a_choice(pair, admins):
    """Users are new to another cluster once. After that, a missing one was deleted there, as in the original."""
    old, new = admins

    def restore(client, **options):
        plan = backup.plan_restore(client, pair.destination, backup.RestoreOptions(**options), pair.events)
        backup.run_restore(client, plan)
        return "former" in [each.name for each in client.admin.list_access().users]

    old.admin.create_user("former", roles=["admin"])
    backup.create_backup(old, pair.destination)
    old.admin.change_access(DeleteUser("former"))
    assert not restore(old, only_missing=True)
    assert not restore(old, overwrite=True)
    assert "--with-users" in pair.notes[-1]
    assert restore(old, only_missing=True, with_users=True)

    new.set("written by an early application", "")
    assert restore(new, only_missing=True)
    assert restore(new, overwrite=True)
    new.admin.change_access(DeleteUser("former"))
    with pytest.raises(backup.RestoreRefused, match="--no-users"):
        restore(new, only_missing=True)
    assert not restore(new, only_missing=True, with_users=False)
    assert restore(new, only_missing=True, with_users=True)

    archive = Pair(pair.folder, pair.nodes, old, new)
    base = archive.point().base
    old.set("later", "")
    archive.point()
    with pytest.raises(backup.RestoreRefused, match=f"--at latest restores them, and --id {base}"):
        restore(new, overwrite=True)
    restore(new, overwrite=True, backup_id=base)
    assert not new.exists("later")
    restore(new, overwrite=True, at="latest")
    assert new.exists("later")
