"""Planted bugs with which copies end in a quiet cluster, but not while clients write."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager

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


COPY_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (
    copy_needs_one_view,
    log_cut_under_a_copy,
)
