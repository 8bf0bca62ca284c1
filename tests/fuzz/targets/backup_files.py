"""The files of a backup, also with right checksums, as `backup list`, `prune` and `verify` read them."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from fuzz.choices import Choices

from ringhold.api.backup import (
    BackupDestination,
    BackupError,
    BackupKey,
    DestinationFailed,
    list_backups,
    prunable_backups,
    verify_backup,
)
from ringhold.api.backup.contents import ArchivedRecord
from ringhold.api.backup.envelope import checksum, wrap
from ringhold.api.backup.stores import StoredFile
from ringhold.api.views.backups import listed_row

ID = "20260131-120000-000-00000000"
KEY = BackupKey(bytes(32))
MANIFEST = {"id": ID, "parent": None, "created_ms": 1, "encrypted": False, "records": 1, "size": 1}
ACCESS = {
    "users": [{"name": "a", "roles": ["admin"]}],
    "roles": [{"name": "r", "grants": [{"right": "read", "prefix": "aw=="}], "requests_per_s_max": 1}],
    "tokens": [{"sha256": "A" * 43 + "=", "user": "a", "expires_at_ms": 1, "description": ""}],
}
INVENTORY = {
    "manifest": MANIFEST,
    "indexes": [{"name": "n", "prefix": "", "fields": ["a:date"]}],
    "access": ACCESS,
    "segments": [{"chunks": 1, "records": 1, "clock_ms": 1, "revision": 1}],
}
DOCUMENTS = {"manifest": MANIFEST, "inventory": INVENTORY}
CONTENTS = {
    **{name: msgspec.json.encode(document) for name, document in DOCUMENTS.items()},
    "00000-000000.chunk": msgspec.msgpack.encode([ArchivedRecord(b"k", b"v", 1, 1, 2, (("n", b"v"),))]),
}


class MemoryStore(dict[str, bytes]):
    """A destination that can only be read."""

    def directories(self) -> list[str]:
        return sorted({path.partition("/")[0] for path in self})

    def is_link(self, folder: str) -> bool:
        return False

    def write(self, name: str, content: bytes) -> None:
        raise DestinationFailed("it can only be read")

    def now_s(self) -> float:
        return 10**6

    def files(self, folder: str, prefix: str = "") -> Iterator[StoredFile]:
        paths = (path for path in self if path.startswith(f"{folder}/{prefix}"))
        return (StoredFile(path.removeprefix(f"{folder}/"), len(self[path]), 0.0) for path in paths)

    def read(self, name: str, bytes_max: int) -> bytes | None:
        return self[name][:bytes_max] if name in self else None


def check(data: bytes) -> None:
    """A backup with one changed file is valid, or raises BackupError. It can always be listed."""
    choices = Choices(data)
    key, changed, layer = choices.pick((None, KEY)), choices.pick(list(CONTENTS)), choices.byte() % 4
    store = MemoryStore()
    for name, content in CONTENTS.items():
        path, cipher = f"{ID}/{name}", key.cipher_for(ID) if key and name != "manifest" else None
        store[path] = wrap(path, content, cipher)
        if name == changed and layer < 2:
            other = choices.json_text(DOCUMENTS[name]) if name in DOCUMENTS else spliced(content, choices)
            store[path] = wrap(path, other, cipher)
        elif name == changed:
            checked = spliced(wrap(path, content, None)[:-32], choices)
            store[path] = checked + (checksum(path, checked) if layer == 2 else b"")
    destination = BackupDestination("unused", key)
    destination.store = store
    listed_row(*list_backups(destination))
    with suppress(BackupError):
        prunable_backups(destination)
    with suppress(BackupError):
        verify_backup(destination)


def spliced(content: bytes, choices: Choices) -> bytes:
    """The content with one part replaced by the rest of the choices."""
    start, size = choices.byte(), choices.byte()
    return content[:start] + choices.rest() + content[start + size :]
