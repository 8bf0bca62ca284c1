"""Planted bugs in snapshot transfers that do no harm in a quiet cluster, but do while clients write."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ringhold.node.cluster.replication.write_loop import WriteLoop

from ..world import seams
from ..world.patches import patched


@contextmanager
def writers_resumed_late() -> Iterator[None]:
    """A group that a repair has throttled stays suspended for longer than a request's timeout."""

    def make(original: Any) -> Any:
        def resume(self: WriteLoop, group: int) -> None:
            asyncio.get_running_loop().call_later(12.0, original, self, group)

        return resume

    with patched(seams.method(WriteLoop.resume), make):
        yield


COPY_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (writers_resumed_late,)
