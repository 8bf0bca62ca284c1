"""The methods of a client for declared indexes."""

import asyncio
from collections.abc import Iterable, Iterator

from ..._internal.arguments import Duration, Text, check_bool
from ...proto.ringhold.v1.indexes_pb2 import DropIndexRequest, ListDefinitionsRequest
from .._core.declared_indexes import (
    MAY_BE_BUILDING,
    DeclaredIndex,
    DeclaredIndexState,
    checked_name,
    create_request,
    declared_index_of,
    not_built,
)
from .patches import AsyncPatchMethods

PAUSES_S = (0.05, 0.1, 0.1, 0.2, 0.2, 0.5)
PAUSE_S_MAX = 1.0
"""Between the lists with which a call waits. Each of them asks all partitions."""


class AsyncIndexMethods(AsyncPatchMethods):
    """A part of `AsyncClient`. `timeout` is that of each call to the cluster; waiting for a build has no limit."""

    async def create_index(
        self,
        name: str,
        *,
        fields: Iterable[str],
        prefix: Text = b"",
        unique: bool = False,
        rules: int | None = None,
        wait: bool = True,
        timeout: Duration | None = None,
    ) -> DeclaredIndex:
        """Declares an index on 1 to 4 `fields` of the JSON records under `prefix`, such as "created:datetime".

        If it is `unique`, a write that would give two records the same entry raises DuplicateValue.
        With `wait` it returns when existing records are indexed, and raises Conflict if some can't be. The same
        definition can be created again, which repeats a failed build. Raises ChangeRefused if the name is in use.
        `rules` is the version of the rules of derivation: by default that of the existing index, or else the latest.
        """
        check_bool("wait", wait)
        request = create_request(name, prefix, fields, unique, rules)
        response = await self._run(self._core.repeatable_change(request, timeout))
        index: DeclaredIndex | None = declared_index_of(response.index)
        pauses = iter(PAUSES_S)
        while wait and index is not None and index.state in MAY_BE_BUILDING:
            index = await self._index_after_pause(name, pauses, timeout)
        if index is None or (wait and index.state is not DeclaredIndexState.READY):
            raise not_built(name, index)
        return index

    async def drop_index(self, name: str, *, wait: bool = True, timeout: Duration | None = None) -> bool:
        """Drops a declared index, and returns whether it existed. With `wait` it returns when the name is free."""
        check_bool("wait", wait)
        response = await self._run(self._core.repeatable_change(DropIndexRequest(name=checked_name(name)), timeout))
        pauses = iter(PAUSES_S)
        while wait and response.existed:
            index = await self._index_after_pause(name, pauses, timeout)
            if index is None or index.state is not DeclaredIndexState.DROPPING:
                break
        return bool(response.existed)

    async def index_definitions(self, *, timeout: Duration | None = None) -> list[DeclaredIndex]:
        """Returns the declared indexes that the user may query or manage, and those on keys that it may write."""
        response = await self._run(self._core.bulk_read(ListDefinitionsRequest(), timeout))
        return [declared_index_of(each) for each in response.indexes]

    async def _index_after_pause(
        self, name: str, pauses: Iterator[float], timeout: Duration | None
    ) -> DeclaredIndex | None:
        await asyncio.sleep(next(pauses, PAUSE_S_MAX))
        indexes = await self.index_definitions(timeout=timeout)
        return next((each for each in indexes if each.name == name), None)
