"""Deletes the records of a collection whose objects the client must test (P21).

See docs/internals/query-execution.md.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, TypeAlias

from ..._internal.arguments import Duration
from ...errors import TRANSIENT_ERRORS, ConditionNotMet, Incomplete, InDoubt, Reason, RingholdError
from ..operations import Delete
from ..results import Record

if TYPE_CHECKING:
    from .client import AsyncClient

Reading: TypeAlias = Callable[[], AsyncIterator[list[Record]]]

DELETE_ROUNDS_MAX = 100
"""If other writers change a record between its read and its delete this many times, the call is incomplete."""

PASSES_MAX = 10
"""The limit on repeated reads of a whole selection, which a record can evade by moving in its index."""


class AsyncDeletion:
    """Deletes records whose objects the client must test, each on condition of the version that was tested.

    `is_meant` receives a record as it was found and as it is now, and returns whether to delete it.
    """

    def __init__(
        self, *, client: "AsyncClient", is_meant: Callable[[Record, Record], bool], timeout: Duration | None
    ) -> None:
        self._client = client
        self._is_meant = is_meant
        self._timeout = timeout
        self._deleted = 0
        self._has_begun = False
        self._has_met_writes = False
        self._has_left_some = False

    async def run(self, find: Reading, sweep: Reading | None = None, *, can_move: bool = False) -> int:
        """Deletes what `find` returns, and returns the count. For an index, `sweep` must include what `find` missed."""
        try:
            await self._delete_all(find)
            if sweep is not None and (can_move or self._has_met_writes):
                await self._delete_missed(find, sweep)
        except (*TRANSIENT_ERRORS, InDoubt) as error:
            if not self._has_begun:
                raise
            raise self._incomplete(error.reason, dict(error.details)) from error
        if self._has_left_some:
            raise self._incomplete("other writes keep changing them", {})
        return self._deleted

    def _incomplete(self, cause: str, details: dict[str, str]) -> Incomplete:
        message = f"at least {self._deleted} records were deleted, and others may be left ({cause})"
        return Incomplete(Reason.INCOMPLETE, message, {**details, "deleted": str(self._deleted)})

    async def _delete_missed(self, find: Reading, sweep: Reading) -> None:
        """Repeats `find` while a sweep shows that it may have missed records. Only `find` tells which to delete.

        A record that matches throughout is in each sweep, and evades `find` only by a change. So new records, which
        may come for ever, don't prolong the call.
        """
        suspects = await self._versions_in(sweep)
        for _ in range(PASSES_MAX):
            if not suspects:
                break
            await self._delete_all(find)
            left = await self._versions_in(sweep)
            suspects = {key: version for key, version in left.items() if suspects.get(key, version) != version}
        self._has_left_some = bool(suspects)

    async def _versions_in(self, sweep: Reading) -> dict[bytes, int]:
        return {each.key: each.version async for page in sweep() for each in page if self._is_meant(each, each)}

    async def _delete_all(self, find: Reading) -> None:
        async for page in find():
            await self._delete({each.key: each for each in page})

    async def _delete(self, found: dict[bytes, Record]) -> None:
        present: Sequence[Record | None] = list(found.values())
        for _ in range(DELETE_ROUNDS_MAX):
            if not (meant := [each for each in present if each is not None and self._is_meant(found[each.key], each)]):
                return
            self._has_begun = True
            deletes = [Delete(each.key, if_version=each.version) for each in meant]
            results = await self._client.batch(deletes, timeout=self._timeout)
            errors = {it.key: got for it, got in zip(meant, results, strict=True) if isinstance(got, RingholdError)}
            self._deleted += len(meant) - len(errors)
            if not errors:
                return
            if failure := next((each for each in errors.values() if not isinstance(each, ConditionNotMet)), None):
                raise failure
            self._has_met_writes = True
            present = await self._client.get_many(list(errors), timeout=self._timeout)
        self._has_left_some = True
