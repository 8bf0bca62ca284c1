# Written by `make client` from _async/deprecated.py: change that module instead.
"""The methods that have moved to `client.admin`. See docs/reference/deprecated.md."""

from typing import Any

from ..._internal.deprecated import moved_to_admin
from .admin import Admin


class OldAdminMethods:
    """Each warns, and calls the method of `admin`."""

    def _old_admin(self: Any) -> Admin:
        """A subclass or a mock that replaces `change` or `change_access` also gets the calls of their short forms."""
        admin = Admin(self._core, self._run)
        for name in ("change", "change_access"):
            own = getattr(self, name)
            if getattr(own, "__func__", None) is not vars(OldAdminMethods)[name]:
                setattr(admin, name, own)
        return admin

    topology = moved_to_admin(Admin.topology, _old_admin)
    status = moved_to_admin(Admin.status, _old_admin)
    explain = moved_to_admin(Admin.explain, _old_admin)
    change = moved_to_admin(Admin.change, _old_admin)
    plan = moved_to_admin(Admin.plan, _old_admin)
    decommission = moved_to_admin(Admin.decommission, _old_admin)
    recommission = moved_to_admin(Admin.recommission, _old_admin)
    remove_node = moved_to_admin(Admin.remove_node, _old_admin)
    cordon = moved_to_admin(Admin.cordon, _old_admin)
    uncordon = moved_to_admin(Admin.uncordon, _old_admin)
    set_replication_factor = moved_to_admin(Admin.set_replication_factor, _old_admin)
    list_access = moved_to_admin(Admin.list_access, _old_admin)
    change_access = moved_to_admin(Admin.change_access, _old_admin)
    create_user = moved_to_admin(Admin.create_user, _old_admin)
    create_token = moved_to_admin(Admin.create_token, _old_admin)
    keep = moved_to_admin(Admin.recommission, _old_admin, old="keep")
