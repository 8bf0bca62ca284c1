"""The methods that have moved to `client.admin`. See docs/reference/deprecated.md."""

from ...deprecated import moved_to_admin
from .admin import AsyncAdmin


class AsyncOldAdminMethods:
    """Each warns, and calls the method of `admin`."""

    topology = moved_to_admin(AsyncAdmin.topology)
    status = moved_to_admin(AsyncAdmin.status)
    explain = moved_to_admin(AsyncAdmin.explain)
    change = moved_to_admin(AsyncAdmin.change)
    plan = moved_to_admin(AsyncAdmin.plan)
    decommission = moved_to_admin(AsyncAdmin.decommission)
    recommission = moved_to_admin(AsyncAdmin.recommission)
    remove_node = moved_to_admin(AsyncAdmin.remove_node)
    cordon = moved_to_admin(AsyncAdmin.cordon)
    uncordon = moved_to_admin(AsyncAdmin.uncordon)
    set_replication_factor = moved_to_admin(AsyncAdmin.set_replication_factor)
    list_access = moved_to_admin(AsyncAdmin.list_access)
    change_access = moved_to_admin(AsyncAdmin.change_access)
    create_user = moved_to_admin(AsyncAdmin.create_user)
    create_token = moved_to_admin(AsyncAdmin.create_token)
    keep = moved_to_admin(AsyncAdmin.recommission, old="keep")
