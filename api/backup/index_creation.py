"""Declares an index of a backup in a cluster, for a restore or a standby."""

from ..client import Client
from ..errors import Reason, RingholdError
from .contents import ArchivedIndex

PROBLEMS_OF_ONE_INDEX = (Reason.INDEX_NOT_READY, Reason.CHANGE_REFUSED, Reason.INDEX_NAME_INVALID)


def create_archived_index(client: Client, index: ArchivedIndex, *, rules: int, wait: bool) -> RingholdError | None:
    """Declare an index. A problem of this index alone is returned, so that it keeps no records out."""
    try:
        client.create_index(
            index.name,
            prefix=index.prefix,
            fields=index.fields,
            unique=index.unique,
            filter=index.filter,
            rules=rules,
            wait=wait,
        )
    except RingholdError as error:
        if error.reason not in PROBLEMS_OF_ONE_INDEX:
            raise
        return error
    return None
