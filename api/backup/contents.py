"""The names and the contents of the files of a backup. docs/internals/formats.md specifies them.

A backup is a directory with a *manifest*, an *inventory* of everything but the records, and *chunks* of records. The
chunks of one partition form a *segment*. Every later release must read what this one writes (P14), so nothing here
refers to the messages between clients and nodes, or to what an engine stores.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, TypeVar

import msgspec

from ...core.language.indexes.index_definitions import FIRST_RULES, IndexDefinition
from ...ring.access import AccessRules
from ...ring.hashing import check_partition_count
from ...ring.topology import Quota
from .errors import BackupDamaged

BACKUP_ID = re.compile(r"[0-9]{8}-[0-9]{6}-[0-9]{3}-[0-9a-f]{8}")
"""The day, the time and the millisecond in UTC, and a random part. Later backups have higher ids."""

SERIES_PREFIX = "points-"
SERIES_ID = re.compile(SERIES_PREFIX + BACKUP_ID.pattern)

RESTORE_POINT_FILE = re.compile(r"([0-9]{6})-([0-9]{13})-([0-9]{1,9})\.point")
"""A restore point's number in its series, its time, and its number of change files. So a listing needs no key."""

RESTORE_POINT_NAME = re.compile(f"({SERIES_ID.pattern})/{RESTORE_POINT_FILE.pattern}")

PIN_PREFIX = "pin-"
MANIFEST = "manifest"
INVENTORY = "inventory"
BEGUN = "begun"
PROGRESS = "progress"
SERIES_HEAD = "series"
CHUNK_SUFFIX = ".chunk"
OWN_FILE = re.compile(rf"({MANIFEST}|{INVENTORY}|{BEGUN}|{PROGRESS}|[0-9]{{5}}-[0-9]{{6,}}\.chunk)(\.new)?")
"""The names of all files that a backup writes to its directory. Nothing else is removed there."""

TIME_MS_MAX = 253_402_214_400_000
"""The last day of the year 9999, after which Python has no dates."""

Amount = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
BackupId = Annotated[str, msgspec.Meta(pattern=rf"\A{BACKUP_ID.pattern}\Z")]
RestorePointName = Annotated[str, msgspec.Meta(pattern=rf"\A{RESTORE_POINT_NAME.pattern}\Z")]


class BackupOrigin(msgspec.Struct, frozen=True):
    """The cluster of a backup. If it `took_over` the destination, the backups without an origin are not its own."""

    cluster_id: str
    took_over: bool = False


class BackupManifest(msgspec.Struct, frozen=True):
    """The metadata of a backup, readable without its key. A backup is finished once this file exists.

    `records` counts the records in the snapshot, and `size` is the size of this backup's own chunks in bytes. `marker`
    orders one cluster's backups and restore points, and is 0 if unknown. `journal` identifies the journal that began
    with the snapshot, if any. Version 0.2.0 neither writes nor reads `origin` and the later fields.
    """

    id: BackupId
    parent: BackupId | None
    created_ms: Annotated[int, msgspec.Meta(ge=0, le=TIME_MS_MAX)]
    encrypted: bool
    records: Amount = 0
    size: Amount = 0
    origin: BackupOrigin | None = None
    marker: Amount = 0
    journal: bytes = b""
    instant: bytes = b""
    """The snapshot's random tag, which series heads list; empty below level 4. 0.3.0 omits the fields from here on."""
    after: RestorePointName | None = None
    """The newest restore point in the destination when the backup began."""
    key_id: bytes = b""
    unready: tuple[Amount, ...] = ()
    """The positions in the inventory of the indexes that were being built or had failed."""
    log_time_ms: Amount = 0
    """The highest log time of any partition, or 0 if unknown."""
    delay_ms: Amount = 0
    """How long the request for the snapshot took, and so how much later than the snapshot `created_ms` may be."""
    downtime_ms: Amount = 0
    """The part of the log time that a sole node has added for its stops. A wrong clock can have made it up."""

    def __post_init__(self) -> None:
        if self.parent is not None and self.parent >= self.id:  # so a chain has no circle
            raise ValueError("the parent is not older than the backup")


class ArchivedRecord(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A record with its explicit entries. In an increment, the version 0 says that the key was deleted.

    `expires_ms` is a time on the clock of its segment, 0 without a TTL. Unlike the remaining time it does not change
    from one backup to the next.
    """

    key: Annotated[bytes, msgspec.Meta(min_length=1)]
    value: bytes = b""
    version: Amount = 0
    create_version: Amount = 0
    expires_ms: Amount = 0
    entries: tuple[tuple[str, bytes], ...] = ()


class BackupSegment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The metadata of one range of key hashes, which had `records` when its log time was `clock_ms`.

    No key in it has had a version above `revision`, not even a deleted one.
    """

    chunks: Amount = 0
    records: Amount = 0
    clock_ms: Amount = 0
    revision: Amount = 0


class ArchivedIndex(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The definition of a declared index. A release that lacks one of its fields refuses the backup."""

    name: str
    prefix: bytes
    fields: tuple[str, ...]
    unique: bool = False
    rules: int = FIRST_RULES  # the version of the rules by which entries are derived from records
    filter: str | None = None

    def __post_init__(self) -> None:
        if self.rules <= FIRST_RULES:  # parsing only validates
            IndexDefinition.parse(self.name, self.prefix, self.fields, self.unique, self.rules, self.filter or "")
        else:  # the rules, fields and filter may be those of a later release, which only a restore must understand
            IndexDefinition.parse(self.name, self.prefix, map(str, range(len(self.fields))))


@dataclass(frozen=True, slots=True)
class ArchivedAccess(AccessRules):
    """The access rules with the `quotas`, which are None if unknown."""

    quotas: tuple[Quota, ...] | None = None
    has_moved_quotas: bool = False
    """Whether the move in a restore point's `moved_from` has copied the quotas of the old cluster."""


class BackupInventory(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """All that a backup has besides its records. It repeats the manifest, which the key thereby protects too."""

    manifest: BackupManifest
    indexes: tuple[ArchivedIndex, ...]
    access: ArchivedAccess
    segments: tuple[BackupSegment, ...]

    def __post_init__(self) -> None:
        check_partition_count(len(self.segments))


Document = TypeVar("Document", bound=msgspec.Struct)

RECORD_ENCODER = msgspec.msgpack.Encoder()
CHUNK_DECODER = msgspec.msgpack.Decoder(list[ArchivedRecord])


def chunk_name(segment: int, number: int) -> str:
    return f"{segment:05}-{number:06}{CHUNK_SUFFIX}"


def encode_chunk(records: Sequence[bytes]) -> bytes:
    """The content of a chunk, from records that RECORD_ENCODER has encoded."""
    return msgspec.msgpack.encode(list(map(msgspec.Raw, records)))


def decode_chunk(name: str, content: bytes, after: bytes) -> list[ArchivedRecord]:
    """At least one record, with ascending keys above `after`. Raises BackupDamaged."""
    try:
        records = CHUNK_DECODER.decode(content)
    except (ValueError, RecursionError) as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
    if not records or records[0].key <= after or any(a.key >= b.key for a, b in pairwise(records)):
        raise BackupDamaged(f"{name} is damaged: its keys are missing or not in order")
    return records


def decode_document(name: str, content: bytes, kind: type[Document]) -> Document:
    """Decode a JSON file. Raises BackupDamaged."""
    try:
        return msgspec.json.decode(content, type=kind)
    except (ValueError, RecursionError) as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
