"""Keeps `prune` away from the backups that a restore reads (P23). See docs/internals/backup.md.

A pin is an empty file in the directory of a backup. Its age is judged by what the destination has stored since.
"""

import time
from collections.abc import Sequence
from contextlib import suppress

from .destination import BackupFiles
from .errors import BackupDamaged, DestinationFailed

PIN_LEASE_S = 86_400.0
"""How long the backups of an interrupted restore are kept, whatever `prune` is told, so that it can be resumed."""

RENEWAL_S = 600.0


class Pin:
    """The pins of one `owner` on a chain of backups. `failure` says why they could not be written, or is empty."""

    def __init__(self, backups: Sequence[BackupFiles], owner: str) -> None:
        self.failure = ""
        self._backups = backups
        self._owner = owner
        self._renew_at = 0.0
        self._is_held = False

    def keep(self) -> None:
        """Write the pins at the first call, and then if it is due."""
        if time.monotonic() < self._renew_at:
            return
        self._renew_at = time.monotonic() + RENEWAL_S
        try:
            for backup in self._backups:
                backup.pin(self._owner)
                self._is_held = True
        except DestinationFailed as error:  # a restore needs neither room nor the permission to write
            self.failure = str(error)

    def release(self) -> None:
        if not self._is_held:
            return
        self._is_held = False
        with suppress(DestinationFailed):  # then the lease ends them
            for backup in self._backups:
                backup.unpin(self._owner)


def check_not_pruned(backups: Sequence[BackupFiles], outcome: str) -> None:
    """Check backups after pinning. `prune` removes a manifest and then looks for pins, so one side sees the other."""
    for backup in backups:
        if backup.manifest() is None:
            raise BackupDamaged(
                f"backup {backup.id} was pruned after it was chosen, and {outcome}: restore another state, and stop "
                "any `prune` of an earlier version, which ignores pins"
            )
