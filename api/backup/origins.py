"""Tells the backups of one cluster from those of another in the same destination.

Otherwise a cluster that was installed again, empty, would add its backups until the real ones are pruned. Version 0.2.0
recorded no cluster. See docs/operate/backup.md.
"""

from collections.abc import Iterator
from contextlib import suppress

from ..proto.ringhold.v1.backups_pb2 import BeginInstantResponse
from .contents import BEGUN, BackupManifest, BackupOrigin
from .destination import BackupDestination, BackupFiles
from .errors import BackupDamaged, BackupTooNew, FileInArchive, WrongBackupKey


def readable_manifests(destination: BackupDestination) -> Iterator[BackupManifest]:
    """The manifests of the finished backups, the newest first. Skips archived ones, which must not stop new backups."""
    for backup in reversed(destination.backups()):
        try:
            manifest = readable_manifest(backup)
        except FileInArchive:
            continue
        if manifest is not None:
            yield manifest


def readable_manifest(backup: BackupFiles) -> BackupManifest | None:
    """None if the backup can't be restored. An archived one can, so it raises FileInArchive."""
    try:
        return backup.manifest()
    except BackupDamaged, BackupTooNew:  # `list` reports it
        return None


def continued_origin(
    destination: BackupDestination, cluster_id: str, begun: BeginInstantResponse
) -> BackupOrigin | None:
    """The origin of the next backup of a cluster. None if the destination has last served another cluster."""
    if is_being_taken_over(destination, cluster_id):
        return None
    for position, manifest in enumerate(readable_manifests(destination)):
        if manifest.origin is not None:
            return manifest.origin if manifest.origin.cluster_id == cluster_id else None
        if position == 0 and not may_have_made(destination, manifest, begun):  # only the newest backup is compared
            return None
    return BackupOrigin(cluster_id)


def is_being_taken_over(destination: BackupDestination, cluster_id: str) -> bool:
    """Whether another cluster has begun its first backup. One of the old cluster would get a later id, and hide it."""
    for backup in reversed(destination.backups()):
        with suppress(BackupDamaged, BackupTooNew, FileInArchive):  # as in `readable_manifests`
            if backup.manifest() is not None:
                break
            begun = backup.manifest(BEGUN)
            if begun is not None and begun.origin is not None:
                return begun.origin.took_over and begun.origin.cluster_id != cluster_id
    return False


def may_have_made(destination: BackupDestination, manifest: BackupManifest, begun: BeginInstantResponse) -> bool:
    """Whether a backup without an origin fits a cluster, which keeps its partitions and never lowers a revision."""
    if begun.was_never_backed_up:  # the writes of applications soon give a new cluster revisions that fit
        return False
    partitions = begun.partitions
    try:
        segments = destination.backup(manifest.id).inventory().segments
    except BackupDamaged, FileInArchive, WrongBackupKey:  # only the manifest is known
        return not manifest.records or any(each.keys for each in partitions)
    if len(segments) != len(partitions):
        return False
    return all(now.revision >= then.revision for now, then in zip(partitions, segments, strict=True))


def has_replaced(manifest: BackupManifest, cluster_id: str, base: str) -> bool:
    """Whether this is a backup of another cluster, made after `base`. Restore points stored after it are useless."""
    return manifest.origin is not None and manifest.origin.cluster_id != cluster_id and manifest.id > base


def is_of_other_cluster(manifest: BackupManifest | None, newest: BackupOrigin) -> bool:
    """Whether a backup is not of the cluster that has made the newest one. `manifest` is None if it is lost."""
    if manifest is None or manifest.origin is None:
        return newest.took_over
    return manifest.origin.cluster_id != newest.cluster_id
