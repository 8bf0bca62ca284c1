# Written by `make client` from _async/deprecated.py: change that module instead.
"""The methods that have moved to `client.admin`. See docs/reference/deprecated.md."""

from ...deprecated import moved_to_admin
from .admin import Admin


class OldAdminMethods:
    """Each warns, and calls the method of `admin`."""

    topology = moved_to_admin(Admin.topology)
    status = moved_to_admin(Admin.status)
    explain = moved_to_admin(Admin.explain)
    change = moved_to_admin(Admin.change)
    plan = moved_to_admin(Admin.plan)
    decommission = moved_to_admin(Admin.decommission)
    recommission = moved_to_admin(Admin.recommission)
    remove_node = moved_to_admin(Admin.remove_node)
    cordon = moved_to_admin(Admin.cordon)
    uncordon = moved_to_admin(Admin.uncordon)
    set_replication_factor = moved_to_admin(Admin.set_replication_factor)
    list_access = moved_to_admin(Admin.list_access)
    change_access = moved_to_admin(Admin.change_access)
    create_user = moved_to_admin(Admin.create_user)
    create_token = moved_to_admin(Admin.create_token)
    keep = moved_to_admin(Admin.recommission, old="keep")
