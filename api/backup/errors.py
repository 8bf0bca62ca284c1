"""Why a backup could not be made, read, restored or pruned."""

from ..errors import RingholdError


class BackupError(Exception):
    """The base of all errors of this package. Errors of the client are raised as they are, or as `BackupStopped`."""


class InvalidBackupOptions(BackupError, ValueError):
    """The options don't fit each other or the backup. Nothing was changed."""


class BackupNotFound(BackupError):
    """The destination has no such backup, or no finished one."""


class BackupDamaged(BackupError):
    """A file of a backup is missing, cut, changed, or belongs elsewhere."""


class BackupTooNew(BackupError):
    """A later release has written the backup in a format that this one can't read."""


class WrongBackupKey(BackupError):
    """The key is not that of the backup, is missing, or was given for a backup that is not encrypted."""


class DestinationFailed(BackupError):
    """The folder or the bucket could not be read or written."""


class DestinationTaken(BackupError):
    """The newest backup in the destination is of another cluster. Nothing was written."""


class RestoreRefused(BackupError):
    """The cluster has something that the restore would replace, or lacks something that it needs. It is unchanged."""


class RestoreSuperseded(BackupError):
    """A restore has stopped, because another one has taken over its position, or somebody has deleted it."""


class FollowerSuperseded(BackupError):
    """A continuous backup has stopped, because another process writes to its destination now."""


class WrongMode(BackupError):
    """The cluster is a standby and must not be one, or the reverse."""


class RestoreUnfinished(BackupError):
    """No backup was made, because the cluster has only a part of the records of a restore."""


class BackupStopped(BackupError):
    """A backup or a restore has ended early by the client's `error`. `advice` says how to continue."""

    def __init__(self, error: RingholdError, advice: str) -> None:
        super().__init__(error, advice)
        self.error = error
        self.advice = advice

    def __str__(self) -> str:
        return f"{self.error}; {self.advice}"


class BackupInterrupted(KeyboardInterrupt):
    """Ctrl-C has ended a backup or a restore. The message says how to continue."""
