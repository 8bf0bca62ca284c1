"""Makes, verifies, restores and prunes backups. See docs/operate/backup.md.

    destination = BackupDestination("s3://backups/shop", BackupKey.from_file("backup.key"))
    create_backup(client, destination, BackupOptions(incremental=True))
    run_restore(other_client, plan_restore(other_client, destination))

Nothing is printed. Messages call the options what the commands of `ringhold backup` call them.
"""

from .chains import verify_backup
from .contents import BackupManifest
from .creating import BackupOptions, create_backup
from .destination import BackupDestination
from .encryption import BackupKey
from .errors import (
    BackupDamaged,
    BackupError,
    BackupInterrupted,
    BackupNotFound,
    BackupStopped,
    BackupTooNew,
    DestinationFailed,
    DestinationTaken,
    InvalidBackupOptions,
    RestoreRefused,
    RestoreSuperseded,
    RestoreUnfinished,
    WrongBackupKey,
)
from .restore_counts import RestoreCounts, RestoreIncomplete
from .restore_options import RestoreOptions
from .restore_plans import RestorePlan, plan_restore
from .restoring import run_restore
from .retention import BackupState, ListedBackup, list_backups, prunable_backups, remove_backups
from .workers import BackupEvents

__all__ = [
    "BackupDamaged",
    "BackupDestination",
    "BackupError",
    "BackupEvents",
    "BackupInterrupted",
    "BackupKey",
    "BackupManifest",
    "BackupNotFound",
    "BackupOptions",
    "BackupState",
    "BackupStopped",
    "BackupTooNew",
    "DestinationFailed",
    "DestinationTaken",
    "InvalidBackupOptions",
    "ListedBackup",
    "RestoreCounts",
    "RestoreIncomplete",
    "RestoreOptions",
    "RestorePlan",
    "RestoreRefused",
    "RestoreSuperseded",
    "RestoreUnfinished",
    "WrongBackupKey",
    "create_backup",
    "list_backups",
    "plan_restore",
    "prunable_backups",
    "remove_backups",
    "run_restore",
    "verify_backup",
]
