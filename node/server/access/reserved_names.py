"""Keeps a user from taking an index name that is reserved for another. See docs/operate/security.md.

One explicit entry keeps an index of its name from being declared. Only the first such entry is refused: release 0.2.0
reserved no names, and an application whose records have entries under one must go on working.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TypeAlias

from ringhold.api.errors import Conflict, InvalidRequest, Reason, RingholdError, error_for, format_key
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.ring.access import Permissions, Right

from ...base.runtime.clock import Clock

Find: TypeAlias = Callable[[str, float, Permissions], Awaitable[bool]]
"""Whether a record that the user may read has an entry in an index, or may have one. Raises RingholdError."""

KEPT_S = 10.0
KEPT_MAX = 4_096
"""The lifetime and the size of the cache of whether a user's records use a name. Each miss costs a query."""

UNUSED_PER_REQUEST_MAX = 8
"""When this many queries for one request have found no entry, its other unknown names are refused without a query."""


def explicit_entries(request: object) -> Iterator[tuple[int, str, bytes]]:
    """(number of the operation, index name, key) for each explicit entry that a request may write."""
    if isinstance(request, engine_pb2.SetRequest):
        yield 0, request.index, request.key
    elif isinstance(request, kv_pb2.SetRequest):
        yield from ((0, entry.name, request.key) for entry in request.indexes)
    elif isinstance(request, kv_pb2.BatchRequest):
        yield from _entries_of(request.operations)
    elif isinstance(request, kv_pb2.TransactRequest):
        yield from _entries_of([*request.then, *request.otherwise])


def _entries_of(operations: Iterable[kv_pb2.Operation]) -> Iterator[tuple[int, str, bytes]]:
    for number, operation in enumerate(operations):
        if operation.HasField("set"):
            yield from ((number, entry.name, operation.set.key) for entry in operation.set.indexes)


class ReservedNames:
    """Refuses the first use of a reserved name, and caches which names a user's records already use."""

    def __init__(self, *, find: Find, clock: Clock) -> None:
        self._find = find
        self._clock = clock
        self._known: dict[tuple[str, str], tuple[bool, float]] = {}
        """By user and name: whether it is in use, and until when that counts. The oldest is first."""

    async def refusals(self, user: Permissions, request: object, deadline: float) -> dict[int, RingholdError]:
        """The errors of those operations that would take a name, by number. Raises RingholdError if a query fails.

        A failed query fails the whole request: its retry must have the same commands as an attempt that was applied.
        """
        wanted: dict[str, list[int]] = {}
        for number, name, key in explicit_entries(request):
            if user.would_take_name(name.encode(), key):
                wanted.setdefault(name, []).append(number)
        refusals: dict[int, RingholdError] = {}
        unused = 0
        for name, numbers in wanted.items():
            is_used = self._remembered(user, name)
            if is_used is None and unused < UNUSED_PER_REQUEST_MAX:
                try:
                    is_used = await self._is_used(user, name, deadline)
                except InvalidRequest, Conflict:  # the name is invalid or declared, which the write is told itself
                    unused += 1
                    continue
                self._remember(user, name, is_used)
                unused += not is_used
            if not is_used:
                refusals |= dict.fromkeys(numbers, name_is_reserved(user, name))
        return refusals

    async def _is_used(self, user: Permissions, name: str, deadline: float) -> bool:
        """Whether a record that the user may write has an entry, or may have one. Raises RingholdError."""
        writer = Permissions(user.user, {Right.READ: user.prefixes[Right.WRITE]})
        return await self._find(name, (self._clock.now() + deadline) / 2, writer)

    def _remembered(self, user: Permissions, name: str) -> bool | None:
        is_used, until = self._known.get((user.user, name), (False, 0.0))
        return is_used if self._clock.now() < until else None

    def _remember(self, user: Permissions, name: str, is_used: bool) -> None:
        self._known.pop((user.user, name), None)
        self._known[user.user, name] = is_used, self._clock.now() + KEPT_S
        if len(self._known) > KEPT_MAX:
            del self._known[next(iter(self._known))]


def name_is_reserved(user: Permissions, name: str) -> RingholdError:
    message = (
        f"the index name {format_key(name.encode())} belongs to another user: choose another one, "
        f"or grant user {user.user} the permission {Right.QUERY} for a prefix of this one"
    )
    return error_for(Reason.PERMISSION_DENIED, message, {"right": Right.QUERY})
