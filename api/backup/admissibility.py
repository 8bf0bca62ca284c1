"""Finds out whether a cluster would take all records of a backup, before a restore changes anything."""

from .._internal.indexes.index_definitions import IndexDefinition
from .._internal.indexes.index_derivation import Deriver, NotIndexable
from ..client import Client
from ..errors import InvalidRequest, format_key
from ..proto.ringhold.v1.backups_pb2 import RestoreRecordsRequest
from .contents import ArchivedRecord
from .errors import RestoreRefused
from .seen_values import SeenValues


def add_record(request: RestoreRecordsRequest, record: ArchivedRecord, clock_ms: int) -> int:
    """Add a record of a segment whose clock showed `clock_ms`. Returns its size in the request."""
    added = request.records.add(
        key=record.key, value=record.value, version=record.version, create_version=record.create_version
    )
    if record.expires_ms:
        added.ttl_ms = max(1, record.expires_ms - clock_ms)
    for name, value in record.entries:
        added.indexes.add(name=name, value=value)
    return added.ByteSize()


class Admissibility:
    """`observe` gets every record, and then `check_limits` asks the cluster. Both raise RestoreRefused.

    The limits are settings of the nodes. So these judge the records that are the largest in some respect.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        declared = [each for each in client.list_indexes() if each.state != "DROPPING"]
        self._declared_names = {each.name for each in declared}
        self._unique_names = {each.name for each in declared if each.unique}
        self._seen = SeenValues()
        self._deriver = Deriver(
            IndexDefinition.parse(each.name, each.prefix, each.fields, rules=each.rules) for each in declared
        )
        self._key = self._value = self._entries = self._entry_name = self._entry_value = self._size = self._ttl = 0
        self._largest: dict[str, tuple[ArchivedRecord, int]] = {}

    def close(self) -> None:
        self._seen.close()

    def observe(self, record: ArchivedRecord, clock_ms: int) -> None:
        key, value, entries, largest = len(record.key), len(record.value), len(record.entries), self._largest
        size, found = key + value, (record, clock_ms)
        if key > self._key:
            self._key, largest["key"] = key, found
        if value > self._value:
            self._value, largest["value"] = value, found
        if entries > self._entries:
            self._entries, largest["entries"] = entries, found
        if record.expires_ms - clock_ms > self._ttl:
            self._ttl, largest["ttl"] = record.expires_ms - clock_ms, found
        for name, entry in record.entries:
            size += (name_size := len(name.encode())) + len(entry)
            if name_size > self._entry_name:
                self._entry_name, largest["entry name"] = name_size, found
            if len(entry) > self._entry_value:
                self._entry_value, largest["entry value"] = len(entry), found
        if size > self._size:
            self._size, largest["size"] = size, found
        if self._declared_names:
            self._check_indexes(record)

    def _check_indexes(self, record: ArchivedRecord) -> None:
        try:
            for name, _ in record.entries:
                if name in self._declared_names:
                    raise NotIndexable(f"index {name!r} is declared, so it takes no explicit entries")
            for name, value in self._deriver.entries(record.key, record.value):
                if name in self._unique_names and not self._seen.add(name, value):
                    raise NotIndexable(f"index {name!r} is unique, and another record of the backup has the same value")
        except NotIndexable as error:
            raise RestoreRefused(
                f"the cluster would reject {format_key(record.key)}: {error}. Remove the index with "
                "`ringhold index drop`"
            ) from error

    def check_limits(self) -> None:
        """Raises RingholdError too."""
        for record, clock_ms in dict.fromkeys(self._largest.values()):
            request = RestoreRecordsRequest()
            add_record(request, record, clock_ms)
            try:
                self._client.admin.backups.check(request.records)
            except InvalidRequest as error:
                raise RestoreRefused(
                    f"the cluster would reject {format_key(record.key)}: {error.message}. Raise the limit in the "
                    "settings of all nodes"
                ) from error
