"""The methods that have moved to `client.admin`. See docs/reference/deprecated.md."""

from typing import Any

from ..._internal.deprecated import moved_to_admin
from .admin import AsyncAdmin


class AsyncOldAdminMethods:
    """Each warns, and calls the method of `admin`."""

    def _old_admin(self: Any) -> AsyncAdmin:
        """A subclass or a mock that replaces `change` or `change_access` also gets the calls of their short forms."""
        admin = AsyncAdmin(self._core, self._run)
        for name in ("change", "change_access"):
            own = getattr(self, name)
            if getattr(own, "__func__", None) is not vars(AsyncOldAdminMethods)[name]:
                setattr(admin, name, own)
        return admin

    topology = moved_to_admin(AsyncAdmin.topology, _old_admin)
    status = moved_to_admin(AsyncAdmin.status, _old_admin)
    explain = moved_to_admin(AsyncAdmin.explain, _old_admin)
    change = moved_to_admin(AsyncAdmin.change, _old_admin)
    plan = moved_to_admin(AsyncAdmin.plan, _old_admin)
    decommission = moved_to_admin(AsyncAdmin.decommission, _old_admin)
    recommission = moved_to_admin(AsyncAdmin.recommission, _old_admin)
    remove_node = moved_to_admin(AsyncAdmin.remove_node, _old_admin)
    cordon = moved_to_admin(AsyncAdmin.cordon, _old_admin)
    uncordon = moved_to_admin(AsyncAdmin.uncordon, _old_admin)
    set_replication_factor = moved_to_admin(AsyncAdmin.set_replication_factor, _old_admin)
    list_access = moved_to_admin(AsyncAdmin.list_access, _old_admin)
    change_access = moved_to_admin(AsyncAdmin.change_access, _old_admin)
    create_user = moved_to_admin(AsyncAdmin.create_user, _old_admin)
    create_token = moved_to_admin(AsyncAdmin.create_token, _old_admin)
    keep = moved_to_admin(AsyncAdmin.recommission, _old_admin, old="keep")
