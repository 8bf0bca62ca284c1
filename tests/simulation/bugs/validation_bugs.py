"""Planted bugs that each omit one rule from the validation of queries across shards (P16)."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    CONFIRMATION_CHANGED,
    CONFIRMATION_LOST,
    CONFIRMATION_UNCHANGED,
)
from ringhold.node.requests.transactions.attempts import prepare_attempt
from ringhold.node.requests.transactions.parts import given_up

from ..world import seams
from ..world.patches import patched


def accepting(ignored: int) -> AbstractContextManager[None]:
    """Leaders confirm the reads instead of giving this answer."""

    def lenient(original: Any) -> Any:
        async def confirm(observers: Any, request: Any) -> int:
            answer = await original(observers, request)
            return CONFIRMATION_UNCHANGED if answer == ignored else answer

        return confirm

    return patched(seams.OBSERVERS_CONFIRM, lenient)


@contextmanager
def digests_only_compared_twice() -> Iterator[None]:
    """The second round reads the ranges again, instead of asking what has happened in between."""

    def reading_again(original: Any) -> Any:
        async def confirm(validation: Any, attempt: bytes) -> bool:
            return await original(validation, attempt) and await validation.observe()

        return confirm

    with accepting(CONFIRMATION_CHANGED), patched(seams.VALIDATION_CONFIRM, reading_again):
        yield


@contextmanager
def lost_observer_accepted() -> Iterator[None]:
    """An observer that is gone counts as one that has seen no change."""
    with accepting(CONFIRMATION_LOST):
        yield


@contextmanager
def prepared_writes_not_observed() -> Iterator[None]:
    """The second round looks only at applied writes."""
    with patched(seams.OBSERVERS_PREPARED_KEYS, lambda _: lambda *_: ()):
        yield


@contextmanager
def home_not_prepared() -> Iterator[None]:
    """The home takes no locks, as in a transaction without queries across shards."""

    def without_home(original: Any) -> Any:
        return lambda plan, partitions: original(replace(plan, is_ordered_early=False), partitions)

    with patched(seams.ATTEMPTS_RECORD_PREPARATIONS, without_home):
        yield


@contextmanager
def confirmed_before_the_locks() -> Iterator[None]:
    """The second round overtakes the prepares."""

    async def confirm_and_prepare(validation: Any, plan: Any, parts: Any, topology: Any) -> Any:
        if not await validation.confirm(parts.attempt):
            raise given_up()
        return await prepare_attempt(plan, parts, topology)

    with patched(seams.ATTEMPTS_PREPARE_AND_CONFIRM, lambda _: confirm_and_prepare):
        yield


@contextmanager
def undecided_part_always_comes_later() -> Iterator[None]:
    """A query ignores every part in its own home, although its transaction may have been validated already."""
    with patched(seams.PART_MAY_PRECEDE, lambda _: lambda part, group: part.home != group):
        yield


VALIDATION_BUGS = (
    digests_only_compared_twice,
    lost_observer_accepted,
    prepared_writes_not_observed,
    home_not_prepared,
    confirmed_before_the_locks,
    undecided_part_always_comes_later,
)
