"""A *key space* is what a view or a collection knows about its records: their keys, their values and their fields.

The public classes are facades that leave every such decision to their key space. The one in this module leaves filters
and patches to the nodes, and replaces values as a whole. The object mapper has those for JSON and for models.

A *whole key* includes the prefix of the space. Ranges of keys are given as whole keys too.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Generic, cast

from ringhold.core.language.arguments import Duration, NoDefault, Text, check_bool, selector, to_bytes
from ringhold.core.language.keys import check_no_wildcard, prefix_end

from ...errors import InvalidRequest, Reason, format_key
from .._core import wire
from .._core.model_mismatch import ModelMismatch
from .._core.value_codecs import (
    CODECS,
    Codec,
    Decoded,
    Given,
    ObjectTracker,
    decoded_record,
    decoded_results,
    encoded_for,
    writer_of,
)
from ..operations import (
    OPERATIONS,
    Compare,
    CompareField,
    CompareNumber,
    Filter,
    Increment,
    Patch,
    Set,
)
from ..results import Change, Key, Match, QueryExplanation, Record, TransactionResult, ValueCount
from .diagnostics import AsyncDiagnostics, diagnostics_of, lookup_diagnostics
from .iterators import AsyncMatches, AsyncResults
from .paging import all_pages, value_counts
from .queries import AsyncQuery, stored_source_of
from .sender import sender_of
from .transact import AsyncTransaction
from .watch import AsyncWatch

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from .client import AsyncClient
    from .transaction_queries import TransactionSelection

Options = Mapping[str, Any]
"""The keyword arguments of a public method, which the client checks."""

IndexForm = tuple[Iterable[str] | None, Filter | None]
"""The fields and the filter of an index."""

STORED_AS_GIVEN = (CODECS["bytes"], CODECS["text"], CODECS["json"])
"""The codecs whose values show what the nodes read in them."""


class AsyncKeySpace(Generic[Decoded, Key]):
    """The records under a `prefix`. Methods with the name of a public one work like it, and report own keys."""

    keeps_unknown_fields = False
    """Whether `encoded` needs the stored value, so that a `set` with `if_version` must read it."""

    def __init__(self, *, client: "AsyncClient", prefix: bytes, codec: Codec[Decoded]) -> None:
        self.client = client
        self.prefix = prefix
        self.codec = codec

    # Keys and values

    def key(self, key: Any) -> bytes:
        return self.prefix + to_bytes("key", key)

    def own_key(self, whole_key: bytes) -> Key:
        return cast("Key", whole_key.removeprefix(self.prefix))

    def whole_prefix(self, prefix: Text) -> bytes:
        return self.prefix + to_bytes("prefix", prefix)

    def whole_range(self, given: Options) -> dict[str, Any]:
        """Returns the options with their prefix or bounds as whole keys."""
        options = dict(given)
        if (after := options.pop("after", None)) is not None:
            options["start"] = wire.start_of(options.get("start"), after)
        prefix, start, end = options.get("prefix"), options.get("start"), options.get("end")
        if prefix is not None or (start is None and end is None):
            options["prefix"] = self.whole_prefix(b"" if prefix is None else prefix)
        else:
            options["start"] = self.prefix + to_bytes("key", b"" if start is None else start)
            options["end"] = prefix_end(self.prefix) or None if end is None else self.prefix + to_bytes("key", end)
        return options

    def loaded(self, whole_key: bytes, stored: bytes) -> Decoded:
        try:
            return self.codec.decode(stored)
        except ValueError as error:
            error.add_note(f"in the value of {format_key(whole_key)}")
            raise
        except RecursionError:
            raise ValueError(f"the value of {format_key(whole_key)} is nested too deeply to be decoded") from None

    def decoded(self, record: Record[Any]) -> Record[Decoded, Key]:
        return decoded_record(record, self.own_key(record.key), self.loaded(record.key, record.value))

    def decoded_after_patch(self, record: Record) -> Record[Decoded, Key]:
        try:
            return self.decoded(record)
        except ValueError as error:
            error.add_note(f"the patch has been applied, with version {record.version}")
            raise

    def remembered(self, stored: bytes, value: Decoded, earlier: Sequence[Given] = ()) -> list[Given]:
        """Returns what `encoded` needs to recognize the parts of a value after the application has edited it."""
        return []

    def object_tracker(self) -> ObjectTracker | None:
        """Creates the tracker of a transaction, if this space remembers its objects."""
        return None

    def encoded(
        self, whole_key: bytes, value: Decoded, stored: bytes | None = None, given: Sequence[Given] = ()
    ) -> bytes:
        """Returns the bytes of a value. JSON keeps the parts of a `stored` value that have not changed."""
        if type(value) is Record:
            raise TypeError("the value is a whole Record, with its key and version: pass its `value`")
        return encoded_for(self.codec.encode, whole_key, value)

    async def before_write(self, *whole_keys: bytes) -> None:
        """Raises if these records must not be stored yet. Only a collection has something to check."""

    def whole_operation(self, operation: Any) -> Any:
        """Returns an operation or a comparison with its whole key and stored form. The client refuses other objects."""
        if isinstance(operation, Set) or (isinstance(operation, Compare) and operation.value is not None):
            whole_key = self.key(operation.key)
            return replace(operation, key=whole_key, value=self.encoded(whole_key, cast("Decoded", operation.value)))
        if isinstance(operation, Patch):
            self.check_patches()
        elif isinstance(operation, CompareField):
            self.check_fields("CompareField", Reason.CONDITION_INVALID)
        elif isinstance(operation, Increment | CompareNumber):
            self.check_numbers()
        if isinstance(operation, (*OPERATIONS, Compare, CompareNumber, CompareField)):
            return replace(operation, key=self.key(operation.key))
        return operation

    def conditional_operation(self, operation: Any) -> Any:
        """Like `whole_operation`, for a part of `transact`."""
        return self.whole_operation(operation)

    async def commit(
        self, whole: AsyncTransaction, comparisons: Sequence[Any], operations: Sequence[Any], options: Options
    ) -> TransactionResult:
        """Executes a conditional transaction, whose `comparisons` and `operations` are as the application gave them."""
        return await whole.commit(**options)

    async def batch(self, whole: Sequence[Any], request_id: bytes | None, timeout: Duration | None) -> list[Any]:
        """Executes the results of `whole_operation`, and returns errors in place of results."""
        if stored_keys := [each.key for each in whole if isinstance(each, Set)]:
            await self.before_write(*stored_keys)
        results = await self.client.batch(whole, request_id=request_id, timeout=timeout, raise_on_error=False)
        return decoded_results(results, self.decoded)

    # What the nodes may read in a value

    def check_fields(self, use: str, reason: Reason = Reason.QUERY_INVALID) -> None:
        """Refuses a `use` of JSON fields, unless they are those of the decoded values."""
        if self.codec not in STORED_AS_GIVEN:
            raise self._unreadable(f"{use} reads the fields of JSON", reason, "json")

    def check_patches(self) -> None:
        self.check_fields("a patch", Reason.PATCH_INVALID)

    def check_numbers(self) -> None:
        if self.codec not in STORED_AS_GIVEN and writer_of(self.codec) is None:
            raise self._unreadable("the nodes store and read a number as its digits", Reason.ARGUMENT_INVALID, "text")

    def _unreadable(self, problem: str, reason: Reason, way_out: str) -> InvalidRequest:
        name = '"msgpack"' if self.codec is CODECS["msgpack"] else "a custom one"
        remedy = f'If the records are stored so, make this call on with_codec("{way_out}")'
        return InvalidRequest(reason, f"{problem}, and the codec of this view is {name}. {remedy}")

    def checked(self, options: Options) -> Any:
        """Returns the options of a read, after refusing those that use fields which the nodes can't read."""
        if options.get("filter") not in (None, {}, "{}"):
            self.check_fields("a filter", Reason.FILTER_INVALID)
        if options.get("order_by"):
            self.check_fields("order_by")
        if options.get("fields") is not None:
            self.check_fields("a projection")
        return options

    def index_forms(
        self, fields: Iterable[str] | None, filter: Filter | None, rules: int | None = None
    ) -> list[IndexForm]:
        """Returns the definition of a new index, followed by those that an existing index may keep."""
        if fields is not None or filter:
            self.check_fields("an index", Reason.ARGUMENT_INVALID)
        return [(fields, filter)]

    # Patches

    def patched(self, record: Record, changes: Any, edits: Options, given: Sequence[Given] = ()) -> bytes:
        """Returns the value that `patch` makes of a record that the client has read."""
        from .._core.record_changes import patched_value

        self.check_patches()
        return patched_value(record.value, Patch(record.key, changes, **edits))

    def upserted(self, whole_key: bytes, changes: Any, edits: Options) -> bytes:
        """Returns the value that `patch` with `upsert` gives a missing record."""
        return self.patched(Record(whole_key, b"{}", 0, 0, {}), changes, edits)

    async def patch(self, key: Any, changes: Any, return_record: bool, options: Options) -> int | Record[Decoded, Key]:
        self.check_patches()
        if not check_bool("return_record", return_record):
            return await self.client.patch(self.key(key), changes, **options)
        return self.decoded_after_patch(await self.client.patch(self.key(key), changes, return_record=True, **options))

    async def patch_matches(self, filter: Filter, changes: Any, options: Any) -> int:
        from .match_patches import patch_matches

        self.check_patches()
        return await patch_matches(self.client, filter, changes, options, self.prefix)

    # Ranges of keys

    def scan(self, options: Options, *, keys_only: bool) -> AsyncResults[Any]:
        results = self.client.scan(keys_only=keys_only, **self.whole_range(self.checked(options)))
        return results._converted(self.own_key if keys_only else self.decoded)

    async def count(self, options: Options) -> int:
        return await self.client.count(**self.whole_range(self.checked(options)))

    async def delete_range(self, options: Options, *, dry_run: bool) -> int:
        return await self.client.delete_range(dry_run=dry_run, **self.range_to_delete(self.checked(options), dry_run))

    def range_to_delete(self, options: Options, dry_run: bool) -> dict[str, Any]:
        """Like `whole_range`. The range is checked first, because the prefix would fill in a missing one."""
        check_no_wildcard(options.get("prefix"))
        wire.delete_range_request(options.get("prefix"), options.get("start"), options.get("end"), dry_run)
        return self.whole_range(options)

    # Queries

    def query(self, filter: Filter | None, options: Options) -> AsyncQuery[Record[Decoded, Key]]:
        whole = self.checked({**options, "filter": filter, "prefix": self.whole_prefix(options.get("prefix", b""))})
        return AsyncQuery(stored_source_of(self.client.query(**whole)).for_view(self))

    def transaction_selection(self, filter: Filter | None, options: Options) -> "TransactionSelection":
        """Returns a query of a transaction in the terms of the nodes."""
        from .._core.query_pages import criteria_of, query_request
        from .transaction_queries import TransactionSelection

        self.checked({**options, "filter": filter})
        criteria = criteria_of(filter, self.whole_prefix(options["prefix"]), options["hash_tag"], options["allow_scan"])
        request = query_request(criteria, options["order_by"], None)
        diagnostics = diagnostics_of(self.client, request.criteria, options["timeout"])
        return TransactionSelection(request=request, converter=lambda: self.decoded, diagnostics=diagnostics)

    async def aggregate(self, measures: "Measures", options: Options) -> "Aggregate":
        self.check_aggregate(measures, options.get("group_by", ()))
        whole = self.checked({**options, "prefix": self.whole_prefix(options.get("prefix", b""))})
        return await self.client.aggregate(measures, **whole)

    def check_aggregate(self, measures: "Measures", group_by: str | Sequence[str]) -> None:
        from ringhold.core.language.aggregates.notation import NamedAggregation

        asked = NamedAggregation.parse(measures, group_by, skip_invalid=False).aggregation
        if asked.group_by or asked.measures:
            self.check_fields("an aggregate")

    # Lookups in an index of the cluster, which may also have the records of other prefixes

    def find(self, name: str, value: Any, given: Options) -> AsyncMatches[Any]:
        options = dict(self.checked(given))
        token = options.pop("page_token", None)
        matches = self.client.find(name, value, with_records=True, **options)
        if matches._diagnostics is not None:
            matches._diagnostics.scope = matches._diagnostics.scope._replace(prefix=self.prefix)
        return matches._within(self.prefix, token, self.decoded_match)

    def decoded_match(self, match: Match) -> Match[Any]:
        record: Any = self.decoded(match.record)
        return Match(record.key, match.index_value, record, match.stale, match.behind_ms)

    async def count_matches(self, name: str, value: Any, given: Options) -> int:
        options = self.checked(given)
        if not self.prefix:
            return await self.client.count_matches(name, value, **options)
        request = wire.options_request(name, value, options)
        request.count_only = True
        request.counted_prefix = self.prefix
        count = 0
        async for page in all_pages(sender_of(self.client), request, options.get("timeout")):
            count += page.count
        await lookup_diagnostics(self.client, name, value, self.prefix, **options).after_count(count, page)
        return count

    async def count_by_value(self, name: str, value: Any, given: Options) -> list[ValueCount]:
        options = self.checked(given)
        if not self.prefix:
            return await self.client.count_by_value(name, value, **options)
        request = wire.options_request(name, value, options)
        request.count_by_value = True
        request.counted_prefix = self.prefix
        first = await sender_of(self.client).bulk_read(request, options.get("timeout"))
        counted = await value_counts(self._counted_pages(first, request, options))
        await lookup_diagnostics(self.client, name, value, self.prefix, **options).after_count(counted, first)
        return counted

    async def _counted_pages(self, page: Any, request: Any, options: Options) -> AsyncIterator[Any]:
        yield page
        while page.next_page_token:
            request.page_token = page.next_page_token
            page = await sender_of(self.client).bulk_read(request, options.get("timeout"))
            yield page

    async def delete_matches(self, name: str, value: Any, options: Options) -> int:
        return await self.client.delete_matches(name, value, key_prefix=self.prefix, **self.checked(options))

    async def explain_query(self, name: str, value: Any, options: Options, **page: Any) -> QueryExplanation:
        return await self.client.explain_query(name, value, **page, **self.checked(options))

    # Watches

    async def watch(
        self, key: Any, prefix: Text | None, options: Options, on_mismatch: Callable[[ModelMismatch], object] | None
    ) -> AsyncWatch[Decoded, Key]:
        only, index = selector("key", key, prefix, options.get("index")), options.get("index")
        if prefix is not None or (only is None and index is None):
            prefix = self.whole_prefix(b"" if prefix is None else prefix)
        whole_key = None if only is None else self.key(only)
        if self.prefix and index is not None:
            name = wire.watch_request(whole_key, prefix, index, False).index.name
            await AsyncDiagnostics(self.client, options.get("timeout")).before_watch_in_view(name, self.prefix)

        def decoded(change: Change[Any]) -> Change[Any, Any] | None:
            if not change.key.startswith(self.prefix):
                return None
            try:
                record, previous = (each and self.decoded(each) for each in (change.record, change.previous))
                own: Any = {"key": self.own_key(change.key), "record": record, "previous": previous}
            except ModelMismatch as error:
                if on_mismatch is None:
                    raise
                on_mismatch(error)
                return None
            return replace(change, **own)

        watch = await self.client.watch(
            NoDefault.NO_DEFAULT if whole_key is None else whole_key, prefix=prefix, **options
        )
        return watch._converted(decoded)
