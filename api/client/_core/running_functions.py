"""Knows whether the function of a transaction is running, to warn of the queries that its commit does not protect."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol

from .hints import warn_program

UNPROTECTED = (
    "this query is no part of the transaction whose function makes it, so the commit succeeds even if its result has "
    "changed: use txn.query(...), or make the query before the transaction and read its keys with txn.get"
)


class Run(Protocol):
    has_ended: bool


_RUNNING: ContextVar[Run | None] = ContextVar("ringhold_transaction", default=None)


@contextmanager
def running(run: Run | None) -> Iterator[None]:
    """With None, queries are those of the client itself."""
    token = _RUNNING.set(run)
    try:
        yield
    finally:
        _RUNNING.reset(token)


def warn_if_in_transaction() -> None:
    """A task that a function has created keeps its context after the run."""
    if (run := _RUNNING.get()) is not None and not run.has_ended:
        warn_program(UNPROTECTED)
