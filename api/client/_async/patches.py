"""The method of a client that changes some fields of a record."""

import json
from contextlib import suppress
from typing import Any, Literal, Unpack, overload

from ..._internal.arguments import Duration, Text
from ...errors import RingholdError
from ..operations import Fields, Patch, PatchOptions, Sums
from ..results import Record
from .base_client import AsyncBaseClient


class AsyncPatchMethods(AsyncBaseClient):
    """A part of `AsyncClient`."""

    @overload
    async def patch(
        self,
        key: Text,
        merge: Fields | None = None,
        *,
        return_record: Literal[False] = False,
        **options: Unpack[PatchOptions],
    ) -> int: ...

    @overload
    async def patch(
        self, key: Text, merge: Fields | None = None, *, return_record: Literal[True], **options: Unpack[PatchOptions]
    ) -> Record: ...

    async def patch(
        self,
        key: Text,
        merge: Fields | None = None,
        *,
        add: Sums | None = None,
        upsert: bool = False,
        ttl: Duration | None = None,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int | None = None,
        return_record: bool = False,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
    ) -> int | Record:
        """Changes some fields of the JSON object under `key`. Returns the new version, or with `return_record` all.

        `merge` is a JSON Merge Patch, as a mapping or as JSON: None removes a field. Then the numbers in `add` are
        added to the fields at their dotted paths. The record keeps its TTL and its explicit index entries. In
        `merge` a dot is a part of the name, and the first such name that hides a nested field gets a warning.

        Raises KeyNotFound if there is no record, unless `upsert` creates one, which expires after `ttl`. Raises
        Conflict if the patch does not fit the value. See `set` for the conditions and InDoubt.
        """
        mutation = Patch(
            key,
            merge,
            request_id,
            anchor,
            add=add,
            upsert=upsert,
            ttl=ttl,
            if_absent=if_absent,
            if_present=if_present,
            if_version=if_version,
        )
        if isinstance(merge, dict):
            for name, member in merge.items():
                if isinstance(member, dict) or "." in str(name):
                    await self._warn_of_dotted_names(key, merge)
                    break
        return await self._run(self._core.patch(mutation, timeout, return_record))

    async def _warn_of_dotted_names(self, key: Text, merge: dict[str, Any]) -> None:
        """In a merge patch a dot is a part of the name, unlike in `add` and in indexes."""
        from .._core import hints

        if not (paths := [each for each in hints.dotted_names(merge) if self.suspicions.take("dotted name", each)]):
            return
        document = None
        with suppress(RingholdError, ValueError, RecursionError):  # the patch itself reports what concerns it
            document = json.loads((await self.get(key, timeout=hints.PROBE_TIMEOUT_S)).value)
        for path in paths:
            if hints.hides_nested_field(document, path):
                parent, _, rest = path[-1].partition(".")
                hints.warn_program(
                    f"the patch takes {path[-1]!r} for one name with a dot, and does not change the object {parent!r}. "
                    f"To change a nested field, write {{{parent!r}: {{{rest!r}: …}}}}"
                )
