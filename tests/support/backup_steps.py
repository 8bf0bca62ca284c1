"""The steps of `backup create` and `backup restore`, and a command that kills itself after one of them.

`python -m support.backup_steps STEP ARGUMENT…` runs `ringhold ARGUMENT…`.
"""

import os
import signal
import sys
from collections.abc import Callable
from itertools import count
from typing import Any, NamedTuple

import pytest

from ringhold import Admin, Client
from ringhold.api.backup import creating, restoring, selection, workers
from ringhold.api.backup.destination import BackupFiles
from ringhold.api.client._blocking.backups import BackupCalls
from ringhold.node.cli.app import main


class Step(NamedTuple):
    """The call with this number, among those of a method whose first argument ends with `suffix`."""

    owner: type
    method: str
    number: int = 1
    suffix: str = ""


CREATE_STEPS = {
    "instant": Step(BackupCalls, "begin"),
    "begun": Step(BackupFiles, "write", suffix="begun"),
    "progress": Step(BackupFiles, "write", suffix="progress"),
    "page": Step(BackupCalls, "read", 9),  # the first page of each of the 8 partitions looks for unfinished restores
    "chunk": Step(BackupFiles, "write", 15, ".chunk"),
    "inventory": Step(BackupFiles, "write", suffix="inventory"),
    "manifest": Step(BackupFiles, "write", suffix="manifest"),
    "end": Step(BackupCalls, "end"),
}
RESTORE_STEPS = {
    "deletion": Step(Client, "delete_range"),
    "revisions": Step(BackupCalls, "prepare_restore"),
    "position": Step(Client, "set"),
    "index": Step(Client, "create_index"),
    "batch": Step(BackupCalls, "restore", 9),
    "last batch": Step(Client, "create_index", 2),
    "users": Step(Admin, "change_access"),
}


def after_step(patch: pytest.MonkeyPatch, name: str, action: Callable[[], object]) -> None:
    """Run `action` once, right after the step. Chunks and batches are small, and positions are saved often."""
    patch.setattr(creating, "CHUNK_BYTES", 4_000)
    patch.setattr(creating, "SAVE_INTERVAL_S", 0)
    patch.setattr(selection, "BATCH_RECORDS", 100)
    patch.setattr(restoring, "SAVE_POSITION_S", 0)
    patch.setattr(workers, "TICK_S", 0.002)
    step, calls = (CREATE_STEPS | RESTORE_STEPS)[name], count(1)
    original = getattr(step.owner, step.method)

    def with_action(self: object, *arguments: Any, **options: Any) -> Any:
        result = original(self, *arguments, **options)
        if (not step.suffix or arguments[0].endswith(step.suffix)) and next(calls) == step.number:
            action()
        return result

    patch.setattr(step.owner, step.method, with_action)


if __name__ == "__main__":
    after_step(pytest.MonkeyPatch(), sys.argv[1], lambda: os.kill(os.getpid(), signal.SIGKILL))
    sys.exit(main(sys.argv[2:]))
