# Written by `make client` from _async/patches.py: change that module instead.
"""The method of a client that changes some fields of a record."""

from typing import Literal, Unpack, overload

from ...arguments import Duration, Text
from ..operations import Fields, Patch, PatchOptions, Sums
from ..results import Record
from .base_client import BaseClient


class PatchMethods(BaseClient):
    """A part of `Client`."""

    @overload
    def patch(
        self,
        key: Text,
        merge: Fields | None = None,
        *,
        return_record: Literal[False] = False,
        **options: Unpack[PatchOptions],
    ) -> int: ...

    @overload
    def patch(
        self, key: Text, merge: Fields | None = None, *, return_record: Literal[True], **options: Unpack[PatchOptions]
    ) -> Record: ...

    def patch(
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
        added to the fields at their dotted paths. The record keeps its TTL and its explicit index entries.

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
        return self._run(self._core.patch(mutation, timeout, return_record))
