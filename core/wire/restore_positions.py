"""The progress record that a cluster stores while a restore is unfinished. See docs/internals/backup.md.

The restore continues from it, nodes report it in their health, and a backup finds it in its consistent snapshot.
"""

import re
from hashlib import sha256
from typing import Annotated, Literal, Self, TypeAlias

import msgspec
from msgspec.structs import replace

from ...api.errors import format_key

POSITION_PREFIX = b"ringhold-restore/"
POSITION_KEY = re.compile(POSITION_PREFIX + rb"[0-9a-f]{16}")

TtlMode: TypeAlias = Literal["remaining", "elapsed"]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class RestorePosition(msgspec.Struct, frozen=True):
    """What a restore was asked to do, and how far it has come.

    The backup's segments below `next_segment` are written, but those in `last_keys` only up to that key.
    """

    backup_id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f-]{28}\Z")]
    new_indexes: list[str]
    """The indexes of the backup that the cluster did not have."""
    next_segment: Count = 0
    last_keys: dict[Count, bytes] = {}
    records: Count = 0
    renumbered: Count = 0
    # Version 0.2.0 has written none of the following fields.
    prefix: bytes = b""
    to_prefix: bytes = b""
    only_missing: bool = False
    with_users: bool = True
    ttl: TtlMode = "remaining"
    is_deleting: bool = False
    writer: bytes = b""
    """Random bytes of the process that has saved the position."""
    at_ms: int | None = None
    point: str = ""
    """The restore point that was chosen for `at_ms`. A later choice might be another one."""
    is_key: bool = False
    """Whether `prefix` is the only key that is restored."""

    def has_passed(self, segment: int, key: bytes) -> bool:
        return segment < self.next_segment and key <= self.last_keys.get(segment, key)

    def creating(self, indexes: list[str]) -> Self:
        return replace(self, new_indexes=indexes)

    def deleting(self) -> Self:
        """The position while the existing records are being deleted. A resumed restore begins with that again."""
        return replace(self, is_deleting=True)

    def after_deletion(self) -> Self:
        return replace(self, is_deleting=False)

    def beginning(self, segment: int) -> Self:
        return replace(self, next_segment=segment + 1, last_keys={**self.last_keys, segment: b""})

    def passing(self, segment: int, last_key: bytes, records: int) -> Self:
        """The position after writing this many more records of a segment, up to `last_key`."""
        return replace(self, last_keys={**self.last_keys, segment: last_key}, records=self.records + records)

    def finishing(self, segment: int) -> Self:
        return replace(self, last_keys={each: key for each, key in self.last_keys.items() if each != segment})

    def renumbering(self, records: int) -> Self:
        """The position after this many more records have got a new version."""
        return replace(self, renumbered=self.renumbered + records)

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)  # not JSON, from which an index might derive entries

    def describe(self) -> str:
        """
        >>> RestorePosition("1", [], prefix=b"a/", to_prefix=b"b/").describe()
        "backup 1 with --prefix 'a/' --to-prefix 'b/'"
        """
        flags = {"--key" if self.is_key else "--prefix": self.prefix, "--to-prefix": self.to_prefix}
        given = " ".join(f"{flag} {format_key(value)}" for flag, value in flags.items() if value)
        return f"backup {self.backup_id} with {given}" if given else f"backup {self.backup_id}"


def position_key(target: bytes) -> bytes:
    """The key of the position of a restore that writes under the prefix `target`."""
    return POSITION_PREFIX + sha256(target).hexdigest()[:16].encode()


def position_in(key: bytes, value: bytes) -> RestorePosition | None:
    """Decodes a record as a restore position. None if it is not one."""
    if not POSITION_KEY.fullmatch(key):
        return None
    try:
        return msgspec.msgpack.decode(value, type=RestorePosition)
    except ValueError, RecursionError:
        return None
