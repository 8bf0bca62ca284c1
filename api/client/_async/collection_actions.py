"""The actions of a collection's query, in the terms of its model (P21). See docs/internals/query-execution.md."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from ..._internal.arguments import to_ttl_ms
from ...errors import ConditionNotMet, InvalidRequest, Reason, error_for
from .._core.conflicts import conflict_pauses
from .._models.model_patches import ModelPatch
from .._models.model_selections import PlannedSelection
from .._models.models import ModelMismatch
from .._transport.channels import now_s
from ..results import Record
from .collection_matches import check_readings
from .query_actions import timeout_in
from .sender import sender_of

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import Measures
    from ..._internal.aggregates.results import Aggregate
    from .._core.tickets import TurnTicket
    from .queries import AsyncQuery


class AsyncModelActions:
    """`selection` and `options` are those of the query, whose `filter` is as the program has given it.

    `arguments` are its further ones. The `collection` has no type here, because its module imports this one.
    """

    def __init__(
        self,
        *,
        collection: Any,
        filter: Any,
        selection: PlannedSelection,
        options: Mapping[str, Any],
        arguments: Mapping[str, Any],
    ) -> None:
        self._collection = collection
        self._filter = filter
        self._selection = selection
        self._options = options
        self._arguments = arguments

    def anew(self, **changed: Any) -> "AsyncQuery[Any]":
        """The same query from its beginning."""
        query: AsyncQuery[Any] = self._collection.query(self._filter, **{**self._arguments, **self._options, **changed})
        return query

    @property
    def has_filter(self) -> bool:
        return self._filter is not None

    async def delete(self) -> int:
        deleted: int = await self._collection._delete_planned(self._selection, self._options)
        return deleted

    async def patch(self, changes: Any, options: Mapping[str, Any]) -> int:
        patched: int = await self._collection.patch_matches(self._filter, changes, **self._with_selection(options))
        return patched

    async def patch_first(
        self, _order_by: Sequence[str], changes: Any, options: Mapping[str, Any]
    ) -> Record[Any] | None:
        """The client must load the object before the write (P18), so it writes on condition of the version.

        It tries another record only after a write was certainly refused, so it changes at most one (P3).
        """
        collection = self._collection
        if given := options.keys() & {"request_id", "anchor"}:
            raise TypeError(f"a collection takes no {min(given)!r}: pass InDoubt to `resolve` of the client")
        patch = ModelPatch(writer=collection._writer, changes=changes, amounts=options.get("add"), edits=options)
        keep_ttl = options.get("keep_ttl", True)
        if not patch.paths and keep_ttl:
            raise InvalidRequest(Reason.PATCH_INVALID, "a patch needs fields to change, an edit or a new TTL")
        ttl_s = None if options.get("ttl") is None else to_ttl_ms(options["ttl"]) / 1_000
        timeout_s = sender_of(collection.client).core.call_timeout_s(timeout_in(options, self._options.get("timeout")))
        reading = {**self._options, "limit": None, "consistency": "linearizable", "timeout": timeout_s}
        deadline = now_s() + timeout_s
        await collection._before_write()
        await self._check_readings(reading)
        store = partial(collection._store_patched, patch=patch, ttl_s=ttl_s, keep_ttl=keep_ttl, timeout=timeout_s)
        ticket = sender_of(collection.client).core.ticket()
        store_one = self._store_unreserved if options.get("skip_locked") else self._store_first
        try:
            written = await store_one(store, ticket, reading, deadline)
        finally:
            if ticket.addresses:
                with suppress(ValueError, RuntimeError):  # of a closed client; it would hide the write
                    await sender_of(collection.client).run(ticket.end())
        return None if written is None else cast("Record[Any, Any]", collection.decoded(written))

    async def _store_unreserved(
        self, store: Callable[..., Awaitable[Record]], ticket: "TurnTicket", reading: Mapping[str, Any], deadline: float
    ) -> Record | None:
        """Writes the first match that no other worker has reserved. If there is none, it competes for the first."""
        sender = sender_of(self._collection.client)
        reservation = ticket.reservation(self._selection.prefix)
        while reservation.may_succeed and now_s() < deadline:
            results = self.anew(**reading)
            found = await leading_records(results, reservation.candidates)
            if not found:
                if results._query_pages.is_one_read:
                    return None
                break
            if (reserved := await sender.run(reservation.among(found))) is not None:
                with suppress(ConditionNotMet):  # a writer without a reservation was first
                    return await store(reserved.key, reserved)
        return await self._store_first(store, ticket, reading, deadline)

    async def _store_first(
        self, store: Callable[..., Awaitable[Record]], ticket: "TurnTicket", reading: Mapping[str, Any], deadline: float
    ) -> Record | None:
        """Workers all want the same record. After a conflict they take turns, until one has not had to wait."""
        key = self._selection.prefix or b"/"
        pauses = conflict_pauses()
        while True:
            if ticket.has_rivals([key]) and not ticket.addresses:
                sender = sender_of(self._collection.client)
                has_waited = await sender.run(ticket.take_last(key, (now_s() + deadline) / 2))
                ticket.note_rivals(key, are_there=has_waited)
            if (found := await self._first_stored(reading, deadline)) is None:
                return None
            try:
                return await store(found.key, found)
            except ConditionNotMet:
                if now_s() >= deadline:
                    raise
                ticket.note_rivals(key, are_there=True)
                await asyncio.sleep(next(pauses))

    async def _check_readings(self, reading: Mapping[str, Any]) -> None:
        """As before any patch by a filter. The selection is a new one, because the query may still be read."""
        if not self._selection.filter.unclear:
            return
        collection = self._collection
        selection = PlannedSelection(keys=collection._keys, given=self._filter)
        selection.filter.check_for_changes()

        async def check(chosen: PlannedSelection) -> None:
            await check_readings(selection.filter, partial(collection._unordered(chosen, reading), chosen.filter.sent))

        await collection._indexes.planned(selection, check, reading["timeout"])

    async def _first_stored(self, reading: Mapping[str, Any], deadline: float) -> Record | None:
        """The first result as it is stored. None only if no object has matched all the time."""
        while True:
            results = self.anew(**reading)
            if (found := await results._first_as_stored()) is not None:
                return found
            if results._query_pages.is_one_read or not await self._has_match(reading):
                return None
            if now_s() >= deadline:
                raise error_for(Reason.TIMED_OUT, "the matches keep moving in their index; nothing was changed")

    async def _has_match(self, reading: Mapping[str, Any]) -> bool:
        """By the walk, which no record can evade. The query has reported the records that do not fit."""
        collection = self._collection
        wanted = self._selection.filter
        reading = {**reading, "allow_scan": True}  # the index of an order may serve no walk

        async def walk(chosen: PlannedSelection) -> bool:
            async for page in collection._walked(chosen, reading, partial(collection._each_once, chosen, reading)):
                if any(wanted.may_match(it) and collection._fitting(it, lambda _: None, wanted) for it in page):
                    return True
            return False

        return bool(await collection._indexes.planned(self._selection, walk, reading["timeout"]))

    async def aggregate(self, measures: "Measures", options: Mapping[str, Any]) -> "Aggregate":
        result: Aggregate = await self._collection.aggregate(
            measures, filter=self._filter, **self._with_selection(options)
        )
        return result

    def _with_selection(self, options: Mapping[str, Any]) -> Any:
        timeout = timeout_in(options, self._options.get("timeout"))
        return {**options, "allow_scan": self._options.get("allow_scan", False), "timeout": timeout}


async def leading_records(results: "AsyncQuery[Any]", count: int) -> list[Record]:
    """The records of up to `count` results. One that does not fit the model raises only when it is the first."""
    found: list[Record] = []
    results._query_pages.begin_with(count)
    try:
        async for record in results._as_stored():
            found.append(record)
            if len(found) == count:
                break
    except ModelMismatch:
        if not found:
            raise
    return found


def snapshot_of(filter: Any) -> Any:
    """A copy of the containers. A program may change its dict for the next query before this one has acted."""
    if isinstance(filter, dict):
        return {name: snapshot_of(each) for name, each in filter.items()}
    return list(map(snapshot_of, filter)) if type(filter) is list else filter
