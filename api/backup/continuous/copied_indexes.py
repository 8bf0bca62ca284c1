"""Gives a standby the declared indexes of its source.

The standby gets an index once it is ready in the source. All records of that restore point fit the index (P15), but
those of an earlier one need not. So indexes are dropped before the records are written, and created afterwards.
"""

from collections.abc import Callable, Iterable
from functools import partial
from hashlib import sha256
from typing import Any

import msgspec

from ringhold.core.wire.declared_indexes import definition_of

from ...client import Client, DeclaredIndex
from ...errors import format_key
from ..contents import ArchivedIndex
from ..index_creation import create_archived_index
from ..retrier import Retrier
from .restore_points import RestorePoint


def ready_indexes(point: RestorePoint) -> list[ArchivedIndex]:
    return [each for each in point.indexes if each.name not in point.unready]


def digest_of(indexes: Iterable[ArchivedIndex | DeclaredIndex]) -> bytes:
    described = {each.name: (each.prefix, each.fields, each.unique, each.rules, each.filter) for each in indexes}
    return sha256(msgspec.json.encode(described, order="sorted")).digest()


class CopiedIndexes:
    """Creates and drops the indexes of a standby. Its methods raise RingholdError."""

    def __init__(
        self,
        *,
        client: Client,
        retrier: Retrier,
        note: Callable[[str], object],
        while_in_charge: Callable[[Callable[[], Any]], Any],
    ) -> None:
        self._client = client
        self._call = retrier.call
        self._note = note
        self._while_in_charge = while_in_charge  # runs a change, or raises if another process has taken over
        self._failed: dict[ArchivedIndex, str] = {}
        """Why each failed index has failed. A process builds it only once, or the standby would do little else."""

    def drop_others(self, point: RestorePoint) -> None:
        wanted = set(map(definition_of, ready_indexes(point)))
        for index in self._call(self._client.list_indexes, include_dropped=True):
            if definition_of(index) not in wanted or index.state == "DROPPING":
                self._note(f"dropping index {index.name!r}, which is not ready in the source with this definition")
                # The source may have given records explicit entries under the name since.
                self._while_in_charge(partial(self._client.drop_index, index.name, wait=True))

    def drop_unique_on(self, key: bytes) -> None:
        """Drop the unique indexes on a key. Built again one by one, they accept more values than one write can."""
        for index in self._call(self._client.list_indexes):
            if index.unique and key.startswith(index.prefix):
                self._note(f"building index {index.name!r} again, because it rejects {format_key(key)}")
                self._while_in_charge(partial(self._client.drop_index, index.name))

    def create_missing(self, wanted: Iterable[ArchivedIndex]) -> list[str]:
        """Create missing indexes, and return the problems. Unique ones are awaited: half a restore point fails them."""
        states = {each.name: each.state for each in self._call(self._client.list_indexes)}
        problems = []
        for index in wanted:
            state = states.get(index.name)
            if state == "READY" or (state == "BUILDING" and not index.unique):
                continue
            if problem := self._failed.get(index) or self.create(index, wait=index.unique or state == "FAILED"):
                self._failed[index] = problem
                problems.append(problem)
        return problems

    def create(self, index: ArchivedIndex, *, wait: bool) -> str:
        """Returns why the index can't be declared or built; empty if it can."""
        error = self._while_in_charge(partial(create_archived_index, self._client, index, rules=index.rules, wait=wait))
        return "" if error is None else f"index {index.name!r} differs from the source: {error.message}"
