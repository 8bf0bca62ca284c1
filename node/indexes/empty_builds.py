"""Withdraws the warning about a build without entries once later writes have given the index some."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from math import inf

from ...api.errors import RingholdError
from ...api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ...api.proto.ringhold.v1.indexes_pb2 import DeclaredIndex
from ..context import NodeContext
from ..statemachine.stored_names import stored_name
from .catalogs import Catalogs

PROBES_MAX = 2
"""Per request, because a probe asks every partition. Further indexes take their turn in later requests."""

PROBE_S_MAX = 1.0


class EmptyBuilds:
    """What one gateway knows about the indexes that were built empty."""

    def __init__(self, *, context: NodeContext, catalogs: Catalogs) -> None:
        self._context = context
        self._catalogs = catalogs
        self._probed_at: dict[int, float] = {}
        self._filled: set[int] = set()

    async def update(
        self, indexes: Iterable[DeclaredIndex], catalog: Catalog, partitions: Sequence[int], deadline: float
    ) -> None:
        """Clears `built_empty` in those of the indexes that have had an entry since."""
        flagged = {each.id: each for each in indexes if each.built_empty}
        if not flagged:
            return
        names = {entry.id: stored_name(entry) for entry in catalog.entries}
        self._filled.intersection_update(names)
        self._probed_at = {each: self._probed_at.get(each, -inf) for each in names}
        due = sorted(flagged.keys() - self._filled, key=self._probed_at.__getitem__)[:PROBES_MAX]
        await asyncio.gather(*(self._probe(each, names[each], partitions, deadline) for each in due))
        for index_id in self._filled.intersection(flagged):
            flagged[index_id].built_empty = False

    async def _probe(self, index_id: int, name: str, partitions: Sequence[int], deadline: float) -> None:
        now = self._probed_at[index_id] = self._context.clock.now()
        wait_s = min(PROBE_S_MAX, (deadline - now) / 2)
        with suppress(RingholdError):  # the warning stays, and must not make the request fail
            if await self._catalogs.keys_with_entries(partitions, name, now + wait_s):
                self._filled.add(index_id)
