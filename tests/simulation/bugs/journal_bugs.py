"""Planted bugs in journals and modes. The mixed workload must expose each, or else the script of standby_scripts.py."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ringhold.node.state.statemachine.operations import STANDBY_STEP, TOUCH

from ..workloads.journal_workload import STANDBY
from ..world import seams
from ..world.patches import patched


@contextmanager
def touch_not_journaled() -> Iterator[None]:
    """A new TTL takes no revision, and so does not get into the journal."""

    def make(original: Any) -> Any:
        def evaluate(machine: Any, operation: Any, staged: Any) -> bytes:
            if operation[0] != TOUCH:
                return original(machine, operation, staged)
            with patched(seams.JOURNALS_NOTE, lambda _: lambda *_: None):
                return original(machine, operation, staged)

        return evaluate

    with patched(seams.RECORD_STATE_MACHINE_EVALUATE, make):
        yield


@contextmanager
def frozen_home_commits() -> Iterator[None]:
    """The step that decides a transaction is allowed in any mode, like those of its other parts."""

    def make(original: Any) -> Any:
        return lambda mode, command: command.step is None and original(mode, command)

    with patched(seams.RECORDS_IS_REFUSED, make):
        yield


@contextmanager
def standby_step_ignored() -> Iterator[None]:
    """A standby takes the batches of any step."""

    def make(original: Any) -> Any:
        def is_refused(mode: Any, command: Any) -> bool:
            has_step = any(kind == STANDBY_STEP for kind, _, _ in command.operations)
            return mode.kind != STANDBY if has_step else original(mode, command)

        return is_refused

    with patched(seams.RECORDS_IS_REFUSED, make):
        yield


JOURNAL_BUGS = (touch_not_journaled, frozen_home_commits)
STANDBY_BUGS = (standby_step_ignored,)
