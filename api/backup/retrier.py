"""Retries the calls of backup commands while the cluster is overloaded or has a fault. All are safe to repeat."""

import time
from collections.abc import Callable
from threading import get_ident
from typing import ParamSpec, TypeVar

from ...core.wire.backoff import growing_pauses_s
from ..errors import TRANSIENT_ERRORS, InDoubt, Reason, RingholdError, number_in
from .workers import pause_work

PASSING_ERRORS = (*TRANSIENT_ERRORS, InDoubt)
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 5.0
NOTE_INTERVAL_S = 30.0

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


class Retrier:
    """Retries calls with exponential backoff. Threads can share it, but only its creator's thread calls `note`."""

    def __init__(self, retry_for_s: float, note: Callable[[str], object]) -> None:
        self._retry_for_s = retry_for_s
        self._note = note
        self._noting_thread = get_ident()
        self._note_at = 0.0
        self._unreported: RingholdError | None = None
        self._has_reached_cluster = False

    def call(
        self, function: Callable[Arguments, Result], *arguments: Arguments.args, **options: Arguments.kwargs
    ) -> Result:
        """Call a function until it succeeds. Raises the last error when it has kept failing for `retry_for_s`."""
        pauses = growing_pauses_s(PAUSE_S_MIN, PAUSE_S_MAX)
        give_up_at: float | None = None
        while True:
            try:
                result = function(*arguments, **options)
            except PASSING_ERRORS as error:
                has_advanced = bool(number_in(error.details, "deleted"))  # a range deletion that has made progress
                if give_up_at is None or has_advanced:
                    give_up_at = time.monotonic() + self._retry_for_s
                if time.monotonic() >= give_up_at or self._is_wrong_address(error):
                    raise
                self._unreported = error
                self.report()
                pause_work(next(pauses))
            else:
                self._has_reached_cluster = True
                return result

    def _is_wrong_address(self, error: RingholdError) -> bool:
        return error.reason in (Reason.NO_ENDPOINT, Reason.NOT_LOCAL) and not self._has_reached_cluster

    def report(self) -> None:
        """Say from time to time why a call is repeated."""
        if get_ident() != self._noting_thread or self._unreported is None:
            return
        if time.monotonic() >= self._note_at:
            self._note(f"waiting for the cluster: {self._unreported.message}")
            self._note_at = time.monotonic() + NOTE_INTERVAL_S
        self._unreported = None
