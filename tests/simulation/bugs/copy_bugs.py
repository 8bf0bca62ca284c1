"""Planted bugs in snapshot transfers that do no harm in a quiet cluster, but do while clients write."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ringhold.node.replication.write_loop import WriteLoop

from ..world import seams
from ..world.patches import patched
from ..world.transport import SimulatedTransport


@contextmanager
def copy_needs_one_view() -> Iterator[None]:
    """A copy is read from one view, which the engine closes under writes."""
    with patched(seams.method(SimulatedTransport.gets_live_copies_from), lambda _: lambda *_: False):
        yield


@contextmanager
def log_cut_under_a_copy() -> Iterator[None]:
    """A copy is the state at its beginning, and the leader compacts the log after that state meanwhile."""
    with (
        copy_needs_one_view(),
        patched(seams.REPLICA_RECORD_SNAPSHOT_PROGRESS, lambda _: lambda *_: None),
        patched(seams.MEMORY_ENGINE_CLOSE_OLD_VIEWS, lambda _: lambda *_: None),
    ):
        yield


@contextmanager
def writers_resumed_late() -> Iterator[None]:
    """A group that a repair has throttled stays suspended for longer than a request's timeout."""

    def make(original: Any) -> Any:
        def resume(self: WriteLoop, group: int) -> None:
            asyncio.get_running_loop().call_later(12.0, original, self, group)

        return resume

    with patched(seams.method(WriteLoop.resume), make):
        yield


COPY_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    copy_needs_one_view,
    log_cut_under_a_copy,
    writers_resumed_late,
)
