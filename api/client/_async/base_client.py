"""Reads, mutations, queries and watches of records. See docs/reference/python.md."""

import asyncio
import random
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Protocol, Self, TypeVar, Unpack, cast, overload

from ..._internal.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_int,
    check_keys,
    check_updated,
    selector,
    to_bytes,
    wrong_type,
)
from ..._internal.indexes.index_values import CompoundValue, IndexValue, UntypedText, decode_index_value
from ...errors import (
    TRANSIENT_ERRORS,
    ConditionNotMet,
    Incomplete,
    InDoubt,
    KeyNotFound,
    Reason,
    RingholdError,
)
from ...proto.ringhold.v1.auth_pb2 import WhoAmIRequest
from ...proto.ringhold.v1.indexes_pb2 import ListDefinitionsRequest
from ...proto.ringhold.v1.kv_pb2 import (
    DeleteMatchesRequest,
    ListIndexesRequest,
    SetRequest,
    TransactRequest,
    WatchRequest,
)
from .._core import wire
from .._core.access import AuthenticatedUser, authenticated_user_of
from .._core.calls import AllEnded, Call, Fail, Finish, RunAll, SendRequest, SleepEnded
from .._core.client_core import ClientCore, find_tracer
from .._core.config import ClientConfig
from .._core.conflicts import conflict_pauses
from .._core.pages import Pages
from .._core.retry_groups import OperationResult
from .._transport.channels import now_s
from .._transport.contexts import URL_SCHEME, environment_settings, url_settings
from .._transport.tls import ClientTls, Tls
from .._transport.tokens import TokenSupply
from ..operations import (
    Comparison,
    Consistency,
    Delete,
    DeleteOptions,
    FindOptions,
    Get,
    Increment,
    IncrementOptions,
    Indexes,
    IndexSelection,
    MatchOptions,
    Operation,
    ScanOptions,
    SetOptions,
    Touch,
    UpdateOptions,
    Where,
    branch_of,
    comparison_of,
    fill_condition,
    fill_set,
)
from ..results import (
    Found,
    IndexSize,
    Match,
    QueryExplanation,
    Record,
    Resolution,
    TransactionResult,
    ValueCount,
    WithPrevious,
)
from .connections import AsyncConnections
from .watch import AsyncWatch, PresentPage

if TYPE_CHECKING:
    from .._core.hints import Suspicions
    from .turns import AsyncTurn, AsyncTurns

Result = TypeVar("Result")
Default = TypeVar("Default")
Item = TypeVar("Item", covariant=True)  # noqa: PLC0105 (programs see the name)

GETS_IN_BATCH_MAX = 500
"""Nodes accept batches of 1,000 operations and 3 MiB. 500 keys of 4 KiB, which is the limit of a key, take 2 MiB."""


class AsyncRun(Protocol):
    """Carries out a call with the connections of a client."""

    async def __call__(self, call: Call[Result]) -> Result: ...


class AsyncBaseClient:
    """The methods of `AsyncClient` that work with records. Views and recipes are built on them."""

    def __init__(
        self,
        endpoints: Sequence[str] | str | None = None,
        *,
        tls: Tls | bool = False,
        token: str | Callable[[], str] | None = None,
        timeout: Duration = 10.0,
        config: ClientConfig | None = None,
    ) -> None:
        if endpoints is None or (isinstance(endpoints, str) and endpoints.startswith(URL_SCHEME)):
            settings = environment_settings() if endpoints is None else url_settings(endpoints)
            endpoints, tls, token = settings.endpoints, tls or settings.tls or False, token or settings.token_source()
        token, tokens = (None, TokenSupply(token)) if callable(token) else (token, None)
        self._core = ClientCore(
            endpoints=endpoints, token=token, timeout=timeout, config=config, rng=random.SystemRandom()
        )
        self._connections = AsyncConnections(
            config=self._core.config, routing=self._core.routing, tls=ClientTls.load(tls), tokens=tokens
        )
        self._tracer = find_tracer()
        self._turn_queue: dict[AsyncTurn, None] = {}

    def __repr__(self) -> str:
        return f"<AsyncClient of {', '.join(self._core.endpoints)}: {self._connections}>"

    @property
    def default_timeout_s(self) -> float:
        """The deadline of a call without a `timeout` of its own."""
        return self._core.call_timeout_s(None)

    @property
    def transaction_turns(self) -> "AsyncTurns":
        """Not for programs: the turns of transactions, which the views of a client share."""
        from .turns import AsyncTurns

        # Not stored: a reference cycle would keep the connections of a dropped client until a garbage collection.
        return AsyncTurns(queue=self._turn_queue, core=self._core, run=self._run)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes all connections. Later calls raise ValueError. A forked process closes only its own."""
        await self._connections.close()

    @overload
    async def get(
        self, key: Text, *, consistency: Consistency = "linearizable", timeout: Duration | None = None
    ) -> Record: ...

    @overload
    async def get(
        self,
        key: Text,
        *,
        default: Default,
        consistency: Consistency = "linearizable",
        timeout: Duration | None = None,
    ) -> Record | Default: ...

    async def get(
        self,
        key: Text,
        *,
        default: Any = NoDefault.NO_DEFAULT,
        consistency: Consistency = "linearizable",
        timeout: Duration | None = None,
    ) -> Any:
        """Returns the record of `key`. If there is none, returns `default`, or raises KeyNotFound if it is not given.

        The read includes every write that was acknowledged before the call. With consistency="stale" any replica may
        answer, even if there is no leader. Then `stale` is true, and the answer includes every write that was
        acknowledged at least `behind_ms` before the call; this holds for the record and for KeyNotFound.
        """
        try:
            return await self._run(self._core.get(key, timeout, consistency))
        except KeyNotFound:
            if default is NoDefault.NO_DEFAULT:
                raise
            return default

    async def exists(
        self, key: Text, *, consistency: Consistency = "linearizable", timeout: Duration | None = None
    ) -> bool:
        """Returns whether `key` has a record. The node sends the whole record, so this costs as much as `get`."""
        return await self.get(key, default=None, consistency=consistency, timeout=timeout) is not None

    async def get_many(
        self,
        keys: Iterable[Text],
        *,
        consistent: bool = False,
        consistency: Consistency = "linearizable",
        timeout: Duration | None = None,
    ) -> list[Record | None]:
        """Returns the record of each key, in the order of the keys. It is None if the key does not exist.

        The keys are read in batches, each within `timeout`. Raises an error if one of the keys can't be read.
        With `consistent` all records are of one instant, so they show all of a transaction or nothing of it. That is a
        transaction itself: it reads at most 96 keys and 2 MiB.
        """
        whole_keys = [to_bytes("a key", key) for key in check_keys(keys)]
        if check_bool("consistent", consistent) and (distinct := list(dict.fromkeys(whole_keys))):
            done = await self._run(self._core.get_together(distinct, consistency, timeout))
            found = {each.key: each for each in done.results if isinstance(each, Record)}
            return [found.get(key) for key in whole_keys]
        all_gets = [Get(key, consistency) for key in whole_keys]
        records: list[Record | None] = []
        for first in range(0, len(all_gets), GETS_IN_BATCH_MAX):
            gets = all_gets[first : first + GETS_IN_BATCH_MAX]
            for get, result in zip(gets, await self.batch(gets, timeout=timeout), strict=True):
                match result:
                    case KeyNotFound():
                        records.append(None)
                    case RingholdError(reason=Reason.ANSWER_TOO_LARGE):  # the response had no room for this record
                        records.append(await self.get(get.key, default=None, consistency=consistency, timeout=timeout))
                    case RingholdError():
                        raise result
                    case Record():
                        records.append(result)
        return records

    @overload
    async def set(
        self,
        key: Text,
        value: Text,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[False] = False,
        **options: Unpack[SetOptions],
    ) -> int: ...

    @overload
    async def set(
        self,
        key: Text,
        value: Text,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[True],
        **options: Unpack[SetOptions],
    ) -> WithPrevious: ...

    async def set(
        self,
        key: Text,
        value: Text,
        indexes: Indexes | None = None,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int | None = None,
        return_previous: bool = False,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
    ) -> int | WithPrevious:
        """Creates the record of `key`, or replaces its value and all index entries. Returns the new version.

        `indexes` maps the name of an index to one value or to several. With `if_absent`, `if_present` or `if_version`
        nothing changes unless there is no record, there is one, or it has this version; then ConditionNotMet is raised,
        which has the `current_version`.

        The record expires after `ttl`, in seconds or as a timedelta. Without it, it does not, even if it had a TTL.
        With `keep_ttl` a record that exists expires when it would have, and `ttl` is only for a new one.

        With `return_previous` the result is a pair of the version and the record before, None if there was none.

        Raises InDoubt if the outcome is unknown. Then either call `set` again with the `request_id` and `anchor` of the
        error, which takes effect at most once, or call `resolve`.
        """
        request = SetRequest()  # without a `Set`: creating a frozen dataclass would add an eighth to the whole call
        fill_set(request, key, value, indexes, ttl, keep_ttl)
        fill_condition(request, if_absent, if_present, if_version)
        return await self._run(self._core.mutation_call(request, request_id, anchor, timeout, return_previous))

    @overload
    async def delete(
        self, key: Text, *, return_previous: Literal[False] = False, **options: Unpack[DeleteOptions]
    ) -> int: ...

    @overload
    async def delete(
        self, key: Text, *, return_previous: Literal[True], **options: Unpack[DeleteOptions]
    ) -> WithPrevious: ...

    async def delete(
        self,
        key: Text,
        *,
        if_present: bool = False,
        if_version: int | None = None,
        return_previous: bool = False,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
    ) -> int | WithPrevious:
        """Removes `key`. Returns the version of the removal, or 0 if the key did not exist.

        See `set` for the conditions, `return_previous` and InDoubt.
        """
        mutation = Delete(key, request_id, anchor, if_present=if_present, if_version=if_version)
        return await self._run(self._core.mutate(mutation, timeout, return_previous))

    @overload
    async def increment(
        self, key: Text, by: int = 1, *, return_previous: Literal[False] = False, **options: Unpack[IncrementOptions]
    ) -> int: ...

    @overload
    async def increment(
        self, key: Text, by: int = 1, *, return_previous: Literal[True], **options: Unpack[IncrementOptions]
    ) -> WithPrevious: ...

    async def increment(
        self,
        key: Text,
        by: int = 1,
        *,
        ttl: Duration | None = None,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: int | None = None,
        return_previous: bool = False,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
    ) -> int | WithPrevious:
        """Adds `by`, which may be negative, to the number in the record of `key`. Returns the new number.

        The value is the number in decimal digits. A key without a record counts from 0, and expires after `ttl`. A
        record that exists keeps its index entries and its TTL. Raises Conflict if the value is not a number, or if the
        sum does not fit into 64 bits. See `set` for the conditions, `return_previous` and InDoubt.
        """
        mutation = Increment(
            key, by, request_id, anchor, ttl=ttl, if_absent=if_absent, if_present=if_present, if_version=if_version
        )
        return await self._run(self._core.mutate(mutation, timeout, return_previous))

    @overload
    async def update(
        self,
        key: Text,
        function: Callable[[bytes], Text],
        *,
        indexes: Indexes | Callable[[bytes], Indexes] | None = None,
        **options: Unpack[UpdateOptions],
    ) -> bytes: ...

    @overload
    async def update(
        self,
        key: Text,
        function: Callable[[bytes | Default], Text],
        *,
        default: Default,
        indexes: Indexes | Callable[[bytes], Indexes] | None = None,
        **options: Unpack[UpdateOptions],
    ) -> bytes: ...

    async def update(
        self,
        key: Text,
        function: Callable[[Any], Text],
        *,
        default: Any = NoDefault.NO_DEFAULT,
        indexes: Indexes | Callable[[bytes], Indexes] | None = None,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> bytes:
        """Replaces the value of `key` by `function(value)`, without losing a change of others. Returns the new value.

        The record keeps its TTL. It keeps its index entries, unless `indexes` has others, or is a function that makes
        them of the new value. If there is no record, `function` gets `default`, and the new one expires after `ttl`.
        Without `default` that raises KeyNotFound.

        If somebody else changes the record first, `function` is called again. ConditionNotMet is raised if that still
        happens after `timeout`. After InDoubt, use `resolve`: another `update` might apply the function twice.
        """
        if not callable(function):
            raise wrong_type("function", "a function of the present value", function)
        checked = SetRequest()  # before the function runs; it also keeps values that can be iterated only once
        fill_set(checked, key, b"", None if callable(indexes) else indexes, ttl, keep_ttl=False)
        deadline, pauses = now_s() + self._core.call_timeout_s(timeout), conflict_pauses()
        while True:
            found = await self.get(key, default=default if default is NoDefault.NO_DEFAULT else None, timeout=timeout)
            record = found if isinstance(found, Record) else None
            value = to_bytes("the new value", check_updated(function(record.value if record else default)))
            kept = record.indexes if record and indexes is None else wire.indexes_of(checked.indexes)
            entries = indexes(value) if callable(indexes) else kept
            options: SetOptions = {"if_version": record.version} if record else {"if_absent": True, "ttl": ttl}
            options |= {"keep_ttl": True, "timeout": timeout}
            try:
                await self.set(key, value, entries, **options)
            except ConditionNotMet:
                if now_s() >= deadline:
                    raise
                await asyncio.sleep(next(pauses))
            else:
                return value

    async def touch(
        self,
        key: Text,
        ttl: Duration | None,
        *,
        if_version: int | None = None,
        request_id: bytes | None = None,
        anchor: int | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Lets the record of `key` expire after `ttl` from now, or never if it is None. Returns its unchanged version.

        Raises KeyNotFound if there is no record. See `set` for the condition and for InDoubt.
        """
        mutation = Touch(key, ttl, request_id, anchor, if_version=if_version)
        return cast("int", await self._run(self._core.mutate(mutation, timeout)))

    def transact(self) -> "AsyncTransaction":
        """Begins a transaction of comparisons and operations on any keys. Nothing is sent before its `commit`."""
        self._connections.check_usable()
        return AsyncTransaction(self._core, self._run)

    async def resolve(
        self,
        error: InDoubt | None = None,
        *,
        request_id: bytes | None = None,
        anchor: int | None = None,
        key: Text | None = None,
        timeout: Duration | None = None,
    ) -> Resolution:
        """Determines the outcome of a mutation that raised `error`. If it has not been applied yet, it never will be.

        Instead of the error, its `request_id`, `anchor` and `key` can be passed, for example by another process. Raises
        InvalidRequest if one of them is missing. Raises Unavailable or Overloaded if there was no answer in time: the
        outcome is still unknown, and the call can be repeated.
        """
        return await self._run(self._core.resolve(wire.resolve_request(error, request_id, anchor, key), timeout))

    async def batch(
        self, operations: Iterable[Operation], *, request_id: bytes | None = None, timeout: Duration | None = None
    ) -> list[OperationResult]:
        """Executes operations and returns one result for each, in their order.

        That of a Get is a Record, that of an Increment the new number, that of other mutations a version. An operation
        that failed has an error as its result.

        Mutations of the same key take effect in their order, unless they have a request_id of their own. A Get may or
        may not observe the other operations. Raises an error only if no operation was applied.
        """
        batch = self._core.batch(operations, request_id, timeout)
        return batch.results(await self._connections.run_all(batch.calls, self._outcome_of))

    @overload
    def find(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        with_records: Literal[True] = True,
        **query: Unpack[FindOptions],
    ) -> "AsyncMatches[Record]": ...

    @overload
    def find(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        with_records: Literal[False],
        **query: Unpack[FindOptions],
    ) -> "AsyncMatches[None]": ...

    @overload
    def find(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        with_records: bool,
        **query: Unpack[FindOptions],
    ) -> "AsyncMatches[Record | None]": ...

    def find(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        start: IndexValue | None = None,
        end: IndexValue | None = None,
        where: Where | None = None,
        hash_tag: Text | None = None,
        fields: Iterable[str] | None = None,
        limit: int | None = None,
        descending: bool = False,
        with_records: bool = True,
        allow_partial: bool = False,
        page_size: int = 200,
        page_token: str | None = None,
        consistency: Consistency = "linearizable",
        timeout: Duration | None = None,
    ) -> "AsyncMatches[Any]":
        """Finds keys in index `name` by `value`, by `prefix`, or by start <= value < end. Without these, finds all.

        `value` can also be `AnyOf`, `Between`, `StartsWith`, or a tuple for the leading fields of a compound index; the
        prefix or the range then applies to the next field. With `hash_tag` only keys with this tag are found, in one
        partition. None raises TypeError, so that a missing value does not find all.
        A range only finds values of the type of its bounds, where int, float and Decimal are one type.

        `where` maps the names of further indexes to a value, `Between` or `StartsWith`. All of them must match. Each
        entry of `name` is examined, so it should be the index with the fewest matches.

        The matches are ordered by index value, then by key. The iterator fetches pages on demand, each within
        `timeout`. It raises Incomplete if a partition does not answer. With `allow_partial` it continues without the
        partition and adds it to `missing_partitions`. With consistency="stale" any replica of a partition may answer;
        see `behind_ms` of the iterator.

        With `fields`, such as ["name", "address.city"], the value of each record is a JSON object with only these.

        `page_token` continues the same query after the `next_page_token` of an iterator, also in another process.
        """
        self._connections.check_usable()
        page_timeout_s = self._core.call_timeout_s(timeout)
        pages = Pages(
            query=wire.with_fields(
                wire.query_request(
                    name, selector("value", value, prefix, start, end), prefix, start, end, where, hash_tag
                ),
                fields,
            ),
            page_size=page_size,
            limit=limit,
            consistency=consistency,
            descending=descending,
            with_records=with_records,
            allow_partial=allow_partial,
        )
        pages.begin(page_token)
        matches: AsyncMatches[Any] = AsyncMatches(pages, lambda: self._page(pages, page_timeout_s))
        if where:
            matches.after_empty_page(lambda: self._explain_no_matches(where))
        return matches

    @cached_property
    def suspicions(self) -> "Suspicions":
        """Not for programs: what the client has looked into for a warning. Its module is loaded on first use."""
        from .._core.hints import Suspicions

        return Suspicions()

    async def _explain_no_matches(self, where: Where | None) -> None:
        """Warns of a condition on a name that is no index. To the cluster, that is an index without entries."""
        from .._core.hints import PROBE_TIMEOUT_S, warn_program

        for name in where or ():
            if self.suspicions.take("condition", name) and await self._is_no_index(name, PROBE_TIMEOUT_S):
                warn_program(
                    f"the query finds nothing, because {name!r} in its conditions is no declared index and has no "
                    "entries. A condition names an index, not a field: declare an index on the field"
                )

    async def _is_no_index(self, name: str, timeout_s: float) -> bool:
        """False if that is not known: the query has succeeded, and must not fail for a warning."""
        with suppress(RingholdError):
            matches = self.find(name, limit=1, with_records=False, timeout=timeout_s)
            if not await matches.next_page() and matches.next_page_token is None:
                declared = await self._run(self._core.bulk_read(ListDefinitionsRequest(), timeout_s))
                return all(each.definition.name != name for each in declared.indexes)
        return False

    @overload
    def scan(self, *, keys_only: Literal[False] = False, **scan: Unpack[ScanOptions]) -> "AsyncResults[Record]": ...

    @overload
    def scan(self, *, keys_only: Literal[True], **scan: Unpack[ScanOptions]) -> "AsyncResults[bytes]": ...

    @overload
    def scan(self, *, keys_only: bool, **scan: Unpack[ScanOptions]) -> "AsyncResults[Record | bytes]": ...

    def scan(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        keys_only: bool = False,
        descending: bool = False,
        limit: int | None = None,
        allow_partial: bool = False,
        page_size: int = 200,
        page_token: str | None = None,
        consistency: Consistency = "linearizable",
        segment: tuple[int, int] | None = None,
        timeout: Duration | None = None,
    ) -> "AsyncResults[Any]":
        """Returns the records whose keys have a `prefix`, or start <= key < end. Without these, returns all.

        They are ordered by key. With `keys_only` the iterator has only the keys. It fetches pages like that of `find`,
        with the same options.

        With `segment=(number, total)` it returns only one of `total` disjoint parts of these records, so that several
        scans can run in parallel. `total` is a power of two, at most the number of partitions, which is fastest.
        """
        self._connections.check_usable()
        page_timeout_s = self._core.call_timeout_s(timeout)
        pages = Pages(
            query=wire.scan_request(prefix, start, end, segment),
            page_size=page_size,
            limit=limit,
            consistency=consistency,
            keys_only=keys_only,
            descending=descending,
            allow_partial=allow_partial,
        )
        pages.begin(page_token)
        return AsyncResults(pages, lambda: self._page(pages, page_timeout_s))

    async def count(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Returns the number of records whose keys have a `prefix`, or start <= key < end. Without these, counts all.

        The cluster counts page by page, each within `timeout`. A record that is created or deleted in the meantime
        may be counted or not. Raises Incomplete if a partition does not answer.
        """
        request = wire.scan_request(prefix, start, end)
        request.count_only = True
        return sum([page.count async for page in self._all_pages(request, timeout)])

    async def count_matches(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        start: IndexValue | None = None,
        end: IndexValue | None = None,
        where: Where | None = None,
        hash_tag: Text | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Returns the number of matches that `find` has. They are counted like the records of `count`."""
        request = wire.query_request(
            name, selector("value", value, prefix, start, end), prefix, start, end, where, hash_tag
        )
        request.count_only = True
        count: int = sum([page.count async for page in self._all_pages(request, timeout)])
        if where and not count:
            await self._explain_no_matches(where)
        return count

    async def count_by_value(
        self, name: str, value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[MatchOptions]
    ) -> list[ValueCount]:
        """Returns the number of matches for each value of the field after those in `value`, ordered by value.

        They are counted like those of `count_matches`. A record with several entries counts once for each.
        """
        request = wire.options_request(name, value, options)
        request.count_by_value = True
        sums: dict[tuple[bool, bytes], int] = {}
        async for page in self._all_pages(request, options.get("timeout")):
            for each in page.value_counts:
                found = each.HasField("value"), each.value
                sums[found] = sums.get(found, 0) + each.count
        if not sums:
            await self._explain_no_matches(options.get("where"))
        return [
            ValueCount(decode_index_value(encoded) if is_set else None, count)
            for (is_set, encoded), count in sorted(sums.items())
        ]

    async def explain_query(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int = 100,
        descending: bool = False,
        **options: Unpack[MatchOptions],
    ) -> QueryExplanation:
        """Fetches the first page of `find`, with at most `limit` matches, and returns how it was found."""
        pages = Pages(
            query=wire.options_request(name, value, options),
            page_size=check_int("limit", limit),
            descending=descending,
            with_records=True,
            explain=True,
        )
        request = pages.next_request()
        assert request is not None, "there is always a first page"
        page = await self._run(self._core.bulk_read(request, options.get("timeout")))
        return wire.result_of(QueryExplanation, page.explanation, matches=len(page.matches), examined=page.examined)

    async def delete_matches(
        self,
        name: str,
        value: IndexSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        key_prefix: Text = b"",
        whole_index: bool = False,
        dry_run: bool = False,
        **options: Unpack[MatchOptions],
    ) -> int:
        """Removes the records that `find` has, if their keys start with `key_prefix`. Returns their number.

        Each is removed only if it still matches then. It needs either a selection that is not empty, or
        `whole_index`. See `delete_range` for `dry_run` and Incomplete.
        """
        request = DeleteMatchesRequest(
            query=wire.options_request(name, value, options),
            key_prefix=to_bytes("key_prefix", key_prefix),
            whole_index=check_bool("whole_index", whole_index),
            dry_run=check_bool("dry_run", dry_run),
        )
        if not (count := await self._delete_pages(request, self._core.call_timeout_s(options.get("timeout")))):
            await self._explain_no_matches(options.get("where"))
        return count

    async def indexes(self, *, timeout: Duration | None = None) -> dict[str, IndexSize]:
        """Returns the indexes that have entries, by name. All entries are counted, like the records of `count`."""
        sizes: dict[str, IndexSize] = {}
        async for page in self._all_pages(ListIndexesRequest(), timeout):
            for index in page.indexes:
                before = sizes.get(index.name, IndexSize(0, 0))
                sizes[index.name] = IndexSize(before.entries + index.entries, before.size_bytes + index.bytes)
        return dict(sorted(sizes.items()))

    async def delete_range(
        self,
        *,
        prefix: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        dry_run: bool = False,
        timeout: Duration | None = None,
    ) -> int:
        """Removes the records whose keys have a `prefix`, or start <= key < end. Returns their number.

        With `dry_run` they are only counted. They are removed page by page, each within `timeout`. A record that is
        written in the meantime may be removed or not. Raises Incomplete if only some may be removed: call it again.
        """
        timeout_s = self._core.call_timeout_s(timeout)
        return await self._delete_pages(wire.delete_range_request(prefix, start, end, dry_run), timeout_s)

    async def _delete_pages(self, request: Any, timeout_s: float) -> int:
        count = 0
        try:
            async for page in self._all_pages(request, timeout_s):
                count += page.count
        except TRANSIENT_ERRORS as error:
            if request.dry_run or not request.page_token:
                raise
            message = f"at least {count} records were deleted, and others may be left ({error.reason})"
            raise Incomplete(Reason.INCOMPLETE, message, {**error.details, "deleted": str(count)}) from error
        return count

    async def watch(
        self,
        key: Text | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        index: tuple[str, IndexValue | CompoundValue] | None = None,
        token: bytes | None = None,
        with_previous: bool = False,
        with_present: bool = False,
        timeout: Duration | None = None,
    ) -> AsyncWatch:
        """Watches a `key`, the keys with a `prefix`, or the records with an `index` entry. Without these, watches all.

        The iterator has every change after this call, or after the `token` of an earlier watch with the same selection.
        It continues by itself when nodes fail. With `timeout` it raises an error after that time without an answer.
        All watches of a client share one stream.

        For a declared index the value may be a tuple of leading fields. The watch raises Conflict (INDEX_NOT_READY) if
        the index is not ready, and when it is dropped.

        With `with_present` and without a token, it begins with the records that exist, each as a change of kind SET.
        """
        self._connections.check_usable()
        if not isinstance(token, bytes | None):
            raise wrong_type("token", "bytes", token)
        request = wire.watch_request(selector("key", key, prefix, index), prefix, index, with_previous)
        has_present = check_bool("with_present", with_present) and not token
        watch = await AsyncWatch[bytes](
            request=request,
            token=token or b"",
            connections=self._connections,
            run_stream=lambda: self._run(self._core.watch_stream(self._connections.watches)),
            timeout_s=self._core.call_timeout_s(timeout),
            outlasts_failures=timeout is None,
        ).started()
        if has_present:
            watch.begin_with(self._present_pages(request, timeout))
        return watch

    async def whoami(self, *, timeout: Duration | None = None) -> AuthenticatedUser:
        """Returns the user of this client, and what it may do."""
        return authenticated_user_of(await self._run(self._core.bulk_read(WhoAmIRequest(), timeout)))

    def _present_pages(self, watched: WatchRequest, timeout: Duration | None) -> Callable[[], Awaitable[PresentPage]]:
        """The function that reads the next page of the records that a watch selects, also after an error."""
        if watched.HasField("prefix"):
            return self.scan(prefix=watched.prefix, timeout=timeout).next_page
        if watched.HasField("index"):
            value = UntypedText(watched.index.value) if watched.infer_types else watched.index.value
            matches = self.find(watched.index.name, value, timeout=timeout)
            return matches.converted(lambda match: match.record).next_page
        is_read = False

        async def only_page() -> PresentPage:
            nonlocal is_read
            record = None if is_read else await self.get(watched.key, default=None, timeout=timeout)
            is_read = True
            return None if record is None else [record]

        return only_page

    async def _page(self, pages: Pages, timeout_s: float) -> list[Any] | None:
        call = self._core.page(pages, timeout_s)
        if call is None:
            return None
        return await self._run(call)

    async def _all_pages(self, request: Any, timeout: Duration | None) -> AsyncIterator[Any]:
        call_of = self._core.count if getattr(request, "count_only", False) else self._core.bulk_read
        while True:
            page = await self._run(call_of(request, timeout))
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def _outcome_of(self, call: Call[Result]) -> Result | RingholdError:
        try:
            return await self._run(call)
        except RingholdError as error:
            return error

    async def _run(self, call: Call[Result]) -> Result:
        if self._tracer is not None and self._tracer.needs_span(call):
            with self._tracer.span_of(call) as traced:
                return await self._run(traced)
        connections = self._connections
        effect = connections.start(call)
        while True:
            if isinstance(effect, SendRequest):  # `match` takes three times as long
                event = await connections.send(effect)
            elif isinstance(effect, Finish):
                return effect.result
            elif isinstance(effect, Fail):
                raise effect.error
            elif isinstance(effect, RunAll):
                event = AllEnded(await connections.run_all(effect.calls, self._outcome_of))
            else:
                await asyncio.sleep(effect.seconds)
                event = SleepEnded()
            effect = connections.handle(call, event)


class AsyncTransaction:
    """Comparisons, and the operations to execute if all of them hold and if not, in one atomic step."""

    def __init__(self, core: ClientCore, run: AsyncRun) -> None:
        self._core = core
        self._run = run
        self._parts = TransactRequest()

    def when(self, *comparisons: Comparison) -> Self:
        """Adds comparisons, all of which must hold for the operations of `then`."""
        self._parts.when.extend([comparison_of(each) for each in comparisons])
        return self

    def then(self, *operations: Operation) -> Self:
        """Adds operations for the case that all comparisons hold. Each observes those before it."""
        self._parts.then.extend(branch_of(operations))
        return self

    def otherwise(self, *operations: Operation) -> Self:
        """Adds operations for the case that a comparison does not hold."""
        self._parts.otherwise.extend(branch_of(operations))
        return self

    async def commit(
        self, *, request_id: bytes | None = None, anchor: int | None = None, timeout: Duration | None = None
    ) -> TransactionResult:
        """Executes the transaction. If an operation is refused, raises its error, and nothing changes.

        Keys of several partitions need feature level 2. See `AsyncClient.set` for InDoubt.
        """
        return await self._run(self._core.transact(self._parts, request_id, anchor, timeout))


class AsyncResults(AsyncIterator[Item]):
    """An iterator over the results of a query or a scan. It fetches them in pages."""

    def __init__(self, pages: Pages, next_page: Callable[[], Awaitable[list[Any] | None]]) -> None:
        self._pages = pages
        self._next_page = next_page
        self._fetched: deque[Any] = deque()
        self._convert: Callable[[Any], Item] | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._pages}>"

    @property
    def missing_partitions(self) -> tuple[int, ...]:
        """The partitions that did not answer. Always empty unless `allow_partial` was set."""
        return self._pages.missing_partitions

    @property
    def stale(self) -> bool:
        """Whether the query was made with consistency="stale"."""
        return self._pages.stale

    @property
    def behind_ms(self) -> int | None:
        """The maximum of `Record.behind_ms` over the pages so far. None if it is unknown for one of them."""
        return self._pages.behind_ms

    @property
    def next_page_token(self) -> str | None:
        """The `page_token` that continues after the last result that was returned. None if no result can follow.

        It is text that needs no escapes in a URL. It is not secret: it may reveal the key of a neighbouring record.
        """
        return self._pages.token_at(self._fetched[0]) if self._fetched else self._pages.token_after_page()

    def converted(self, convert: Callable[[Any], Any]) -> "AsyncResults[Any]":
        """From now on returns what `convert` makes of each result. Views use it.

        A result of which it makes None is left out.
        """
        self._convert = convert
        return self

    def after_empty_page(self, check: Callable[[], Awaitable[None]]) -> None:
        """From now on calls `check` after each page without results. The client uses it."""
        fetch = self._next_page

        async def checked_page() -> list[Any] | None:
            if (page := await fetch()) == []:
                await check()
            return page

        self._next_page = checked_page

    async def next_page(self) -> list[Item] | None:
        """Returns the next results, with one call at most. The list may be empty. Returns None after the last one."""
        if not self._fetched:
            if (page := await self._next_page()) is None:
                return None
            self._fetched.extend(page)
        rest = list(self._fetched)
        if self._convert is not None:
            rest = [each for each in map(self._convert, rest) if each is not None]
        self._fetched.clear()
        return rest

    async def __anext__(self) -> Item:
        while True:
            while not self._fetched:
                page = await self._next_page()
                if page is None:
                    raise StopAsyncIteration
                self._fetched.extend(page)
            result: Item = self._fetched.popleft()
            if self._convert is None or (result := self._convert(result)) is not None:
                return result


class AsyncMatches(AsyncResults[Match[Found]]):
    """An iterator over the matches of a query."""

    @property
    def examined(self) -> int:
        """The number of index entries that the nodes have read so far."""
        return self._pages.examined

    @property
    def is_compound(self) -> bool:
        """Whether the index is declared with several fields. False before the first page."""
        return self._pages.is_compound

    def within(self, prefix: bytes, page_token: str | None, convert: Callable[[Any], Any]) -> "AsyncMatches[Any]":
        """Restricts a new query to the keys of a view, which also its tokens then belong to."""
        self._pages.begin(page_token, prefix)
        self._convert = convert
        return self
