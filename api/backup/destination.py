"""A directory or a bucket with backups, and the files of one backup in it."""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from ...core.host.installation import install_advice
from .contents import (
    BACKUP_ID,
    BEGUN,
    CHUNK_SUFFIX,
    INVENTORY,
    MANIFEST,
    OWN_FILE,
    PIN_PREFIX,
    PROGRESS,
    SERIES_HEAD,
    BackupInventory,
    BackupManifest,
    Document,
    decode_document,
)
from .encryption import BackupKey
from .envelope import FILE_BYTES_MAX, NOT_ENCRYPTED, unwrap, wrap
from .errors import (
    BackupDamaged,
    BackupNotFound,
    BackupTooNew,
    DestinationFailed,
    FileInArchive,
    InvalidBackupOptions,
    WrongBackupKey,
)
from .stores import BackupStore, DirectoryStore, StoredFile

URL = re.compile(r"([A-Za-z][A-Za-z0-9+.-]+)://([^/]*)(.*)", re.DOTALL)
MISTYPED_URL = re.compile(r"""[\s"']*((s3[an]?|gs|gcs|az|azure|b2|minio|https?|sftp|file):|s3;?//)""", re.IGNORECASE)
"""Other tools write `s3:bucket`, and `Path` turns `s3://` into `s3:/`. Such a directory is lost with its machine."""

NEVER_ENCRYPTED = (MANIFEST, BEGUN, SERIES_HEAD)
"""The files that `list` and `prune` read, which need no key."""


def open_store(place: str | os.PathLike[str], note: Callable[[str], object] = lambda _text: None) -> BackupStore:
    """The store for a path or `s3://BUCKET/PREFIX`. Raises InvalidBackupOptions and DestinationFailed."""
    text = os.fspath(place)
    if not text or text == "-":
        raise InvalidBackupOptions("the destination of backups is a directory or s3://BUCKET/PREFIX")
    if BACKUP_ID.fullmatch(last := Path(text).name):
        raise InvalidBackupOptions(
            f"{text} is a single backup: name its parent directory, and choose it by --id {last}"
        )
    url = URL.fullmatch(text)
    if url is None and MISTYPED_URL.match(text):
        raise InvalidBackupOptions(
            "a URL for backups is s3://BUCKET/PREFIX; for a directory of this name, begin with ./"
        )
    if url is None:
        return DirectoryStore(Path(text))
    if url[1].lower() != "s3" or not re.fullmatch(r"[\w.-]+", url[2], re.ASCII):
        # Not repeated here: it may have credentials.
        raise InvalidBackupOptions("a URL for backups is s3://BUCKET/PREFIX; AWS_ENDPOINT_URL names the server")
    try:
        from .s3 import S3Store
    except ImportError as error:
        raise DestinationFailed(f"S3 needs the extra `s3`: {install_advice('s3')}") from error
    return S3Store(bucket=url[2], prefix=url[3].strip("/"), note=note)


class BackupDestination:
    """A directory or `s3://BUCKET/PREFIX` that holds backups, with an optional encryption key.

    `note` is called, from any thread, when a request is waiting for a failing server.
    """

    def __init__(
        self,
        place: str | os.PathLike[str],
        key: BackupKey | None = None,
        *,
        note: Callable[[str], object] = lambda _text: None,
    ) -> None:
        self.store = open_store(place, note)
        self.key = key

    def __str__(self) -> str:
        return str(self.store)

    @property
    def key_id(self) -> bytes:
        """An identifier that shows which backups share a key, without revealing the key."""
        return self.key.cipher_for("key id").key_check if self.key else NOT_ENCRYPTED

    def backups(self) -> list["BackupFiles"]:
        """Return all backups, finished or not, oldest first. A versioned bucket also lists deleted, empty ones."""
        return [self.backup(name) for name in sorted(self.store.directories()) if BACKUP_ID.fullmatch(name)]

    def backup(self, backup_id: str) -> "BackupFiles":
        return BackupFiles(store=self.store, backup_id=backup_id, key=self.key)

    def finished(self, backup_id: str | None = None) -> "BackupFiles":
        """The backup with this id, or the newest finished one. Raises BackupNotFound and BackupDamaged."""
        found = [each for each in self.backups() if backup_id in (None, each.id)]
        for backup in reversed(found):
            if backup.manifest() is not None:
                return backup
            if backup.has_lost_manifest():  # an older backup must not silently stand in for it
                raise BackupDamaged(f"{backup.id}/{MANIFEST} is missing")
        unfinished = next((each for each in reversed(found) if each.exists()), None)
        if unfinished is None:
            raise BackupNotFound(f"{self} has no backup{'' if backup_id is None else f' {backup_id}'}")
        raise BackupNotFound(f"backup {unfinished.id} in {self} is unfinished: it has no manifest")

    def check_key_not_forgotten(self) -> None:
        """Raise WrongBackupKey if there is no key, and the newest finished backup or a later one is encrypted."""
        for backup in reversed(self.backups()) if self.key is None else ():
            try:
                if backup.read(INVENTORY) is not None:
                    return
                backup.read(PROGRESS)
            except BackupDamaged, BackupTooNew, FileInArchive:  # the backup before it decides
                continue
            except WrongBackupKey as error:
                raise WrongBackupKey(
                    f"backup {backup.id} in {self} is encrypted, and anybody could read the next one: give the key "
                    "with --key-file. To stop encrypting, run `ringhold backup create` once with --no-encryption"
                ) from error


class DirectoryFiles:
    """Reads and writes the files in one directory. The methods raise the errors of `unwrap`, and DestinationFailed."""

    def __init__(self, *, store: BackupStore, backup_id: str, key: BackupKey | None) -> None:
        self.id = backup_id
        self._store = store
        self._cipher = key.cipher_for(backup_id) if key else None

    def read(self, name: str) -> bytes | None:
        """The content of a file, None if it does not exist."""
        path = f"{self.id}/{name}"
        file = self._store.read(path, FILE_BYTES_MAX)
        if file is None:
            return None
        if name not in NEVER_ENCRYPTED:
            return unwrap(path, file, self._cipher)
        try:
            return unwrap(path, file, None)
        except WrongBackupKey as error:
            raise BackupDamaged(f"{path} is damaged: it claims to be encrypted") from error

    def write(self, name: str, content: bytes) -> int:
        """Write a file durably, and return its size."""
        path = f"{self.id}/{name}"
        file = wrap(path, content, None if name in NEVER_ENCRYPTED else self._cipher)
        self._store.write(path, file)
        return len(file)

    def read_document(self, name: str, kind: type[Document]) -> Document | None:
        content = self.read(name)
        return None if content is None else decode_document(f"{self.id}/{name}", content, kind)

    def write_document(self, name: str, document: msgspec.Struct) -> int:
        return self.write(name, msgspec.json.encode(document))


class BackupFiles(DirectoryFiles):
    """The files of one backup. BEGUN and PROGRESS exist while it runs, and MANIFEST once it is finished."""

    def manifest(self, name: str = MANIFEST) -> BackupManifest | None:
        """The manifest, or None if the backup is unfinished. The file BEGUN has the same form."""
        manifest = self.read_document(name, BackupManifest)
        if manifest is not None and manifest.id != self.id:
            raise BackupDamaged(f"{self.id}/{name} belongs to backup {manifest.id}")
        return manifest

    def has_lost_manifest(self) -> bool:
        """Whether the backup was finished once. While one is written or removed, it has the file BEGUN."""
        sizes = {file.name: file.size for file in self.stored()}
        is_being_removed = sizes.get(BEGUN) == 0
        is_marked_finished = INVENTORY in sizes and sizes.get(PROGRESS) == 0
        is_being_written = BEGUN in sizes and not is_marked_finished
        if MANIFEST in sizes or is_being_removed or is_being_written:
            return False
        has_content = any(name == INVENTORY or name.endswith(CHUNK_SUFFIX) for name in sizes)
        return has_content and self.manifest() is None  # it may have been finished during the listing

    def inventory(self, manifest: BackupManifest | None = None) -> BackupInventory:
        """The inventory of a finished backup. Passing a `manifest` that was just read saves a request."""
        manifest = manifest or self.manifest()
        inventory = None if manifest is None else self.read_document(INVENTORY, BackupInventory)
        if inventory is None:
            raise BackupDamaged(f"{self.id}/{INVENTORY if manifest else MANIFEST} is missing")
        if inventory.manifest != manifest:
            raise BackupDamaged(f"the manifest of backup {self.id} does not fit its inventory")
        return inventory

    def stored(self) -> Iterator[StoredFile]:
        return (each for each in self._store.files(self.id) if OWN_FILE.fullmatch(each.name))

    def exists(self) -> bool:
        return any(self.stored())

    def mark_finished(self) -> None:
        """Remove the files of a running backup. Without permission to delete, an empty PROGRESS says the same."""
        try:
            self.remove_files(PROGRESS, BEGUN)
        except DestinationFailed:
            self._store.write(f"{self.id}/{PROGRESS}", b"")

    def remove_files(self, *names: str) -> None:
        self._store.remove(self.id, names)

    def pin(self, owner: str) -> None:
        if not self._store.is_link(self.id):  # which is never pruned
            self._store.write(f"{self.id}/{PIN_PREFIX}{owner}", b"")

    def unpin(self, owner: str) -> None:
        if not self._store.is_link(self.id):
            self.remove_files(PIN_PREFIX + owner)

    def pins(self) -> list[StoredFile]:
        return list(self._store.files(self.id, PIN_PREFIX))

    def pinned_s(self) -> float:
        """When a restore has last pinned the backup, by the clock of the store; 0 if it has no pin."""
        return max((each.written_s for each in self.pins()), default=0.0)

    def remove(self, expired_s: float = 0.0) -> bool:
        """Remove the backup, unless it has a pin from after `expired_s`. Returns whether it is gone.

        If that is interrupted, the rest counts as unfinished, not as damaged.
        """
        names = {each.name for each in self.stored()}
        if self.pinned_s() > expired_s:
            return False
        if MANIFEST in names:
            is_marked = self._mark_as_being_removed()
            self.remove_files(MANIFEST)
            if not is_marked:  # there may be room now
                self._mark_as_being_removed()
        pins = self.pins()
        if any(each.written_s > expired_s for each in pins):  # that restore may still have seen the manifest
            return False
        self.remove_files(*sorted(names - {MANIFEST, BEGUN}), *(each.name for each in pins))
        self.remove_files(BEGUN)
        return True

    def _mark_as_being_removed(self) -> bool:
        try:
            # An empty file is not valid, so it names no parent that would have to be kept.
            self._store.write(f"{self.id}/{BEGUN}", b"")
        except DestinationFailed:  # it may be full; any other cause also fails the removal
            return False
        return True
