"""Makes, verifies, restores and prunes backups. See docs/operate/backup.md.

    destination = BackupDestination("s3://backups/shop", BackupKey.from_file("backup.key"))
    create_backup(client, destination, BackupOptions(incremental=True))
    run_restore(other_client, plan_restore(other_client, destination))

Nothing is printed. Messages call the options what the commands of `ringhold backup` call them.

Start at creating.py for a backup, and at restore_plans.py and then restoring.py for a restore. contents.py defines the
files, and continuous/ has continuous backups and standbys.
"""

from .chains import verify_backup
from .contents import BackupManifest
from .continuous.following import FollowOptions, follow_cluster
from .continuous.freezing import FrozenPoint, freeze_cluster, unfreeze_cluster
from .continuous.keeping import keep_standby
from .continuous.promoting import Promotion, PromotionIncomplete, promote_standby
from .continuous.promotion_plans import PromotionPlan, plan_promotion
from .continuous.retention import ListedSeries, list_series, prunable_series, remove_series
from .continuous.slots import stop_following
from .continuous.states import VerifiedPoints, verify_points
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
    FollowerSuperseded,
    InvalidBackupOptions,
    RestoreRefused,
    RestoreSuperseded,
    RestoreUnfinished,
    WrongBackupKey,
    WrongMode,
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
    "FollowOptions",
    "FollowerSuperseded",
    "FrozenPoint",
    "InvalidBackupOptions",
    "ListedBackup",
    "ListedSeries",
    "Promotion",
    "PromotionIncomplete",
    "PromotionPlan",
    "RestoreCounts",
    "RestoreIncomplete",
    "RestoreOptions",
    "RestorePlan",
    "RestoreRefused",
    "RestoreSuperseded",
    "RestoreUnfinished",
    "VerifiedPoints",
    "WrongBackupKey",
    "WrongMode",
    "create_backup",
    "follow_cluster",
    "freeze_cluster",
    "keep_standby",
    "list_backups",
    "list_series",
    "plan_promotion",
    "plan_restore",
    "promote_standby",
    "prunable_backups",
    "prunable_series",
    "remove_backups",
    "remove_series",
    "run_restore",
    "stop_following",
    "unfreeze_cluster",
    "verify_backup",
    "verify_points",
]
