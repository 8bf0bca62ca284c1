"""The public class of a collection, which stores records as objects of a model. See docs/guide/models.md.

Most methods only check their arguments and delegate. `_space` translates filters, orders and patches, and loads and
writes objects (model_spaces.py). `_keys` converts keys, and `_indexes` manages the indexes that the model declares.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, Unpack, cast, overload

from ringhold.api.errors import (
    InvalidRequest,
    Reason,
    RingholdError,
    format_key,
)
from ringhold.core.language.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_int,
    wrong_type,
)
from ringhold.core.wire.declared_indexes import DeclaredIndex

from ..._async.iterators import AsyncResults
from ..._async.queries import AsyncQuery
from ..._async.records import AsyncRecordStore
from ..._async.sender import sender_of
from ..._async.watch import AsyncWatch
from ..._core.model_mismatch import ModelMismatch
from ..._core.pages import DEFAULT_PAGE_SIZE
from ..._core.value_codecs import Model
from ...operations import (
    AnyKey,
    Bounds,
    Delete,
    DeleteOptions,
    ElementFilters,
    Elements,
    Filter,
    Get,
    Indexes,
    OnLoss,
    OrderBy,
    PlannedOptions,
    ResumableOptions,
    Set,
    SetOptions,
    StreamOptions,
    Sums,
    Touch,
    UpdateOptions,
)
from ...results import Key, QueryExplanation, Record, ValueCount, WithPrevious
from ..checks import RecordProblem
from ..indexes.definitions import ModelSelection
from ..migrations import Migration, MigrationFunction, MigrationProgress, migration_failed
from ..options import (
    ModelMatchOptions,
    ModelPatchOptions,
    ModelQueryOptions,
    ModelRangeOptions,
    ModelScanOptions,
    OnMismatch,
    check_on_mismatch,
    check_options,
)
from ..schema.keys import bound_text, text_order_error
from ..schema.models import check_is_object, is_model, not_a_model
from ..schema.pydantic_versions import check_pydantic_version
from ..schema.shards import ShardedKeys, ShardValue, keys_of
from ..writes.writer import ModelWriter
from .collection_indexes import AsyncCollectionIndexes
from .migrations import AsyncPageMigration
from .model_spaces import AsyncCollectionSpace

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._async.client import AsyncClient

Fallback = TypeVar("Fallback")
KeyInShard = TypeVar("KeyInShard", default=Key, covariant=True)  # noqa: PLC0105 (the name is public)
"""The type of the keys within a shard, which is the `key_type` of a collection with a shard key."""

BOUNDS = ("start", "end", "after")


class AsyncCollection(AsyncRecordStore[Model, Key, AnyKey], Generic[Model, Key, KeyInShard]):
    """Stores instances of a `model` under a key `prefix`. Keys in arguments and results omit the prefix.

    The methods mirror `AsyncClient`, and raise ModelMismatch for a name or value that does not fit the model. A
    `GivenKey` is a str, bytes, an int or a UUID.

    Integer and UUID keys are stored as strings, and results have keys of the `key_type`. Each key has one spelling:
    with `key_type=int`, passing the key "007" or reading such a record raises ModelMismatch. So do counts and writes
    by filter, if such a record is among the first or last 50 keys. `check` lists them all. Errors, `check` and
    `on_refused` always report keys as bytes.

    With a `shard_key`, each key starts with the value of that field, as in "{ann}/1". See `shard` and `key_for`.
    """

    _space: AsyncCollectionSpace[Model, Key]

    def __init__(
        self,
        *,
        client: "AsyncClient",
        model: type[Model],
        prefix: bytes,
        index_prefix: str,
        on_loss: OnLoss = "refuse",
        shard_key: str | None = None,
        key_type: type = bytes,
    ) -> None:
        check_pydantic_version(model)
        if not is_model(model):
            raise not_a_model(model)
        check_is_object(model)
        self.model = model
        writer = ModelWriter(model, on_loss)
        self._keys = keys_of(model, prefix, shard_key, key_type)
        self._indexes = AsyncCollectionIndexes(client=client, keys=self._keys, index_prefix=index_prefix)
        super().__init__(AsyncCollectionSpace(client=client, keys=self._keys, indexes=self._indexes, writer=writer))
        sender_of(client).has_collections = True  # its errors about indexes then have advice for models

    def __repr__(self) -> str:
        return f"<AsyncCollection of {self.model.__name__} at {format_key(self.prefix)} in {self.client!r}>"

    def shard(self, value: ShardValue) -> "AsyncCollection[Model, KeyInShard, KeyInShard]":
        """Returns a collection of the records whose shard key equals `value`. Its keys omit that value.

        Its queries go to one partition, and its transactions take one command unless they change a unique value. This
        method sends no request, so there is no need to keep its result.
        """
        # The copies share the writer and what is known of the indexes. Only the keys and their prefix differ.
        shard: AsyncCollection[Model, Any, Any] = copy(self)
        shard._keys = self._sharded_keys().of_shard(value)
        shard.prefix = shard._keys.prefix
        shard._space = copy(self._space)
        shard._space.keys, shard._space.prefix = shard._keys, shard.prefix
        return shard

    def key_for(self, value: ShardValue, key: AnyKey) -> bytes:
        """Returns the key in the whole collection for `key` in `shard(value)`, as for a batch over several shards."""
        return self._sharded_keys().of_shard(value).whole(key).removeprefix(self.prefix)

    def _sharded_keys(self) -> ShardedKeys:
        if not isinstance(self._keys, ShardedKeys):
            raise ModelMismatch(f"the collection of {self.model.__name__} has no shards: create it with a shard_key")
        return self._keys

    async def ensure_indexes(
        self, *, wait: bool = True, check_records: bool = True, timeout: Duration | None = None
    ) -> list[DeclaredIndex]:
        """Creates the model's missing indexes, and never drops or rebuilds one. Processes may call it concurrently.

        Raises ChangeRefused if an existing index has a different definition, apart from defaults, former names, number
        conversions and an added zone. With `wait`, it returns once all indexes are ready, and raises Conflict if a
        record cannot be indexed.

        With `check_records`, it raises Conflict and creates nothing if an index would miss a value that `get` returns.
        It checks all records before a build that it waits for, or if an index differs, and otherwise the first 200.

        With a shard key and `check_records`, it first raises Conflict if the first or last record is outside its shard.
        This detects any key without a tag, and usually a changed shard key. Both checks are skipped if the user may not
        read the whole prefix.

        Writes raise Conflict until the unique indexes of the model are ready, also after a call with `wait=False`.
        """
        return await self._indexes.ensure(wait=wait, check_records=check_records, timeout=timeout)

    async def rebuild_indexes(self, *, wait: bool = True, timeout: Duration | None = None) -> list[DeclaredIndex]:
        """Rebuilds the model's existing indexes that have a different definition or older rules, and returns them.

        Each stays in use until its successor is ready; see `AsyncClient.rebuild_index`. Raises ChangeRefused before
        changing anything if a name belongs to an index on another prefix.
        """
        return await self._indexes.rebuild(wait=wait, timeout=timeout)

    async def check(self, *, limit: int | None = None, timeout: Duration | None = None) -> list[RecordProblem]:
        """Reads all records, and lists those that don't fit the model or their shard, or that an index would miss.

        It changes nothing, and stops after `limit` problems. `timeout` applies to each page.
        """
        if limit is not None and check_int("limit", limit) < 1:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"limit is {limit}, it must be at least 1")
        checker = await self._indexes.checker(self._keys, timeout)
        problems: list[RecordProblem] = []
        async for record in self.client.scan(prefix=self.prefix, timeout=timeout):
            problems += checker.problems(record)
            if limit is not None and len(problems) >= limit:
                break
        return problems[:limit]

    async def migrate(
        self,
        function: MigrationFunction | None = None,
        *,
        resume_token: str | None = None,
        on_progress: Callable[[MigrationProgress], object] | None = None,
        dry_run: bool = False,
        move_to_shards: bool = False,
        page_size: int = DEFAULT_PAGE_SIZE,
        timeout: Duration | None = None,
    ) -> MigrationProgress:
        """Rewrites all records in the model's format, preserving unknown fields, TTLs and explicit index entries.

        `function` receives each record's JSON as a dict. It can modify the dict, return another one, or return an
        instance of the model, which is written over the dict. It must be idempotent, because it runs again after a
        concurrent write, and for some records after `resume_token`. An exception from it stops the migration, with
        the key in a note. Unchanged records are not written.

        A record that still fails validation or indexing stays unchanged. After the last record, the call then raises
        MigrationFailed, whose `progress` lists them. `on_progress` is called after each page, and pages grow as
        in `scan`. `dry_run` only counts, and returns the `problems` instead of raising.

        With `move_to_shards`, each misplaced record is moved to its shard in a transaction, unless its key is taken
        there. A moved record may be examined twice. The function cannot change the shard key of a correctly placed
        record.
        """
        check_bool("dry_run", dry_run)
        if on_progress is not None and not callable(on_progress):
            raise wrong_type("on_progress", "a function of the progress", on_progress)
        moves = self._sharded_keys() if check_bool("move_to_shards", move_to_shards) else None
        migration = Migration(writer=self._space.writer, function=function, keys=self._keys, moves=moves)
        token = None if resume_token == "" else resume_token
        records = self.client.scan(prefix=self.prefix, page_size=page_size, page_token=token, timeout=timeout)
        progress = MigrationProgress(resume_token=token)
        while (page := await records._next_page()) is not None:
            step = AsyncPageMigration(client=self.client, prefix=self.prefix, migration=migration, timeout=timeout)
            if dry_run:
                await step.rehearse(page)
            else:
                await step.run(page)
            progress = progress._after(len(page), step.rewritten, step.problems, records.next_page_token)
            if on_progress is not None:
                on_progress(progress)
        if progress.failed and not dry_run:
            raise migration_failed(progress)
        return progress

    def key_of(self, whole_key: bytes) -> Key:
        """The inverse of `key`, for the keys in errors, such as `DuplicateValue.other_key`."""
        if not whole_key.startswith(self.prefix):
            raise ModelMismatch(f"{format_key(whole_key)} is not a key under {format_key(self.prefix)}")
        return cast("Key", self._keys.own(whole_key))

    @overload
    async def set(
        self,
        key: AnyKey,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[False] = False,
        **options: Unpack[SetOptions],
    ) -> int: ...

    @overload
    async def set(
        self,
        key: AnyKey,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[True],
        **options: Unpack[SetOptions],
    ) -> WithPrevious: ...

    async def set(self, key: AnyKey, value: Model, indexes: Indexes | None = None, **options: Any) -> Any:
        """Stores an object under `key`, and returns the new version. See `AsyncClient.set` for conditions and TTLs.

        Raises ModelMismatch if `get` would return another object. It replaces the whole record, but with `if_version`
        it reads the record first, and keeps the fields that the model does not know.
        With `return_previous` the previous record is returned as stored, since it may not fit: `decoded` loads it.
        """
        return await super().set(key, value, indexes, **options)

    async def batch(
        self,
        operations: Iterable[Get[AnyKey] | Set[Model, AnyKey] | Delete[AnyKey] | Touch[AnyKey]],
        *,
        raise_on_error: bool = True,
        request_id: bytes | None = None,
        timeout: Duration | None = None,
    ) -> list[Record[Model, Key] | int | RingholdError]:
        """Executes operations like `AsyncClient.batch`. Raises BatchFailed if any of them fails.

        If the object of a Set does not fit, it raises ModelMismatch and sends nothing. A Get whose record
        does not fit fails with InvalidRequest, so that the other results are not lost.
        """
        return await self._batch(operations, raise_on_error, request_id, timeout)

    @overload
    async def update(
        self, key: AnyKey, function: Callable[[Model], Model], **options: Unpack[UpdateOptions]
    ) -> Model: ...

    @overload
    async def update(
        self,
        key: AnyKey,
        function: Callable[[Model | Fallback], Model],
        *,
        default: Fallback,
        **options: Unpack[UpdateOptions],
    ) -> Model: ...

    async def update(
        self,
        key: AnyKey,
        function: Callable[[Any], Model],
        *,
        default: Any = NoDefault.NO_DEFAULT,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Model:
        """Replaces the object of `key` by `function(object)` like `AsyncClient.update`. Returns it as `get` would.

        `function` may change its argument, and return it: each call gets an object of its own. The record keeps the
        fields that the model does not know.
        """
        return await self._update(key, function, default, None, {"ttl": ttl, "timeout": timeout})

    @overload
    async def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[False] = False,
        **options: Unpack[ModelPatchOptions],
    ) -> int: ...

    @overload
    async def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[True],
        **options: Unpack[ModelPatchOptions],
    ) -> Record[Model, Key]: ...

    async def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        upsert: bool = False,
        ttl: Duration | None = None,
        keep_ttl: bool = True,
        if_version: int | None = None,
        if_matches: Filter | None = None,
        return_record: bool = False,
        timeout: Duration | None = None,
        add: Sums | None = None,
        append: Elements | None = None,
        add_missing: Elements | None = None,
        remove: Elements | None = None,
        remove_where: ElementFilters | None = None,
        minimum: Bounds | None = None,
        maximum: Bounds | None = None,
    ) -> int | Record[Model, Key]:
        """Atomically replaces the fields in `changes` and applies the edits. Nested fields have dotted names.

        The edits and `keep_ttl` work as in `AsyncClient.patch`, with at most one edit per field. An edit starts from
        the field's default and treats None as no value. Operands are converted to the type of the field or its
        elements, and `remove_where` takes a filter as in `query`. Changed fields are stored as `set` would store them.

        Returns the new version, or the new record with `return_record`. Raises ConditionNotMet if the version differs
        from `if_version`, or the object does not match the filter `if_matches`. Raises KeyNotFound for a missing
        record, unless `upsert` creates one from the patch and the model's defaults, which expires after `ttl`.

        In general, the client loads, changes, validates and writes back the record as in `update`, preserving unknown
        fields. For simple models, the cluster applies the patch in one step. See docs/guide/models.md.
        """
        lists = {"append": append, "add_missing": add_missing, "remove": remove, "remove_where": remove_where}
        edits = {**lists, "add": add, "minimum": minimum, "maximum": maximum}
        options = {"upsert": upsert, "ttl": ttl, "keep_ttl": keep_ttl, "if_version": if_version, "timeout": timeout}
        return await self._space.patch(key, changes, return_record, {**edits, **options, "if_matches": if_matches})

    @overload
    async def delete(
        self, key: AnyKey, *, return_previous: Literal[False] = False, **options: Unpack[DeleteOptions]
    ) -> int: ...

    @overload
    async def delete(
        self, key: AnyKey, *, return_previous: Literal[True], **options: Unpack[DeleteOptions]
    ) -> WithPrevious: ...

    async def delete(self, key: AnyKey, **options: Any) -> Any:
        """Removes `key`. Returns the version of the removal, or 0 if the key did not exist. See `set` for options."""
        return await super().delete(key, **options)

    @overload
    def scan(
        self, *, keys_only: Literal[False] = False, on_mismatch: OnMismatch = None, **options: Unpack[ModelScanOptions]
    ) -> AsyncResults[Record[Model, Key]]: ...

    @overload
    def scan(
        self, *, keys_only: Literal[True], on_mismatch: OnMismatch = None, **options: Unpack[ModelScanOptions]
    ) -> AsyncResults[Key]: ...

    def scan(
        self, *, keys_only: bool = False, on_mismatch: OnMismatch = None, **given: Unpack[ModelScanOptions]
    ) -> AsyncResults[Any]:
        """Returns records in key order, like `AsyncClient.scan`. See `find` for `on_mismatch`.

        Keys sort as strings, so a bound cannot be an int. With integer keys, `limit` and `descending` raise
        ModelMismatch without a prefix or bound; pass `prefix=""` if the order of the strings will do.
        """
        options = self._range(given)
        needs_order = options.get("descending") or options.get("limit") is not None
        is_unbounded = all(options.get(each) is None for each in ("prefix", *BOUNDS))
        if self._keys.key_type.kind is int and needs_order and is_unbounded:
            raise text_order_error()
        options["on_mismatch"] = check_on_mismatch(on_mismatch)
        return self._space.scan(options, keys_only=check_bool("keys_only", keys_only))

    async def count(self, **given: Unpack[ModelRangeOptions]) -> int:
        """Returns the number of records in the collection, or in a `prefix` or a range of its keys."""
        check_options(given, ModelRangeOptions.__optional_keys__)
        return await self._space.count(self._range(given))

    async def delete_range(self, *, dry_run: bool = False, **given: Unpack[ModelRangeOptions]) -> int:
        """Deletes the records in a `prefix` or key range, and returns their number. `prefix=""` deletes them all.

        If the nodes cannot evaluate `filter` alone, the client loads and tests each record. A record that cannot be
        loaded raises ModelMismatch if it matches by a stored value that the model might read differently.
        """
        check_options(given, ModelRangeOptions.__optional_keys__)
        return await self._space.delete_range(self._range(given), dry_run=dry_run)

    def _range(self, given: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the options with their bounds as text. Raises if a bound or the prefix does not suit the keys."""
        bounds = {name: bound_text(name, given[name]) for name in BOUNDS if given.get(name) is not None}
        self._keys.check_bounds(given.get("prefix"), *bounds.values())
        return {**given, **bounds}

    async def watch(
        self,
        key: AnyKey | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        index: tuple[str, ModelSelection] | None = None,
        on_mismatch: OnMismatch = None,
        **options: Unpack[StreamOptions],
    ) -> AsyncWatch[Model, Key]:
        """Watches a `key`, a `prefix`, a value of an `index` of the model, or all records. See `AsyncClient.watch`.

        A change whose record or previous record does not fit raises ModelMismatch, and the watch can continue after it.
        With `on_mismatch` it is left out, and this function gets the error.
        """
        self._keys.check_bounds(prefix)
        return await self._space.watch(key, prefix, {**options, "index": index}, check_on_mismatch(on_mismatch))

    def find(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int | None = None,
        **options: Unpack[ModelQueryOptions],
    ) -> AsyncResults[Record[Model, Key]]:
        """Returns the records that the model's index `name` has for `value`, or all, in the order of the index.

        `value` is a value, `AnyOf`, `Between` or `StartsWith`; a tuple of these for leading fields; or a mapping from
        the names of these fields. `where` has the same for further indexes. `filter` has the names and the types of
        the model, as in `query`. See `AsyncClient.find` for the rest.

        A record that does not fit raises ModelMismatch. With `on_mismatch` it is left out, and this function gets the
        error. It still counts for `limit`.

        A query asks one partition if it is made in a `shard`, or has one value for the shard key in any of its indexes.
        """
        check_options(options, ModelQueryOptions.__optional_keys__ | {"limit"})
        on_mismatch = check_on_mismatch(options.pop("on_mismatch", None))
        matches, wanted = self._space.candidates(name, value, {**options, "limit": limit})
        return matches._converted(lambda match: self._space.fitting(match.record, on_mismatch, wanted))

    def query(
        self,
        filter: Filter | None = None,
        *,
        order_by: OrderBy | None = None,
        on_mismatch: OnMismatch = None,
        **options: Unpack[PlannedOptions],
    ) -> AsyncQuery[Record[Model, Key]]:
        """Returns the records whose objects match `filter`, like `AsyncClient.query`. See `find` for `on_mismatch`.

        `filter` and `order_by` use the model's field names and types, and a missing field counts as its default. The
        query goes to one partition if it is made on a `shard` or specifies one value for the shard key.
        """
        check_options(options, PlannedOptions.__optional_keys__ | {"order_by", "on_mismatch"})
        return self._space.query(
            filter, {**options, "order_by": order_by, "on_mismatch": check_on_mismatch(on_mismatch)}
        )

    async def aggregate(
        self,
        measures: "Measures",
        *,
        filter: Filter | None = None,
        group_by: str | Sequence[str] = (),
        allow_scan: bool = False,
        skip_invalid: bool = False,
        groups_max: int | None = None,
        timeout: Duration | None = None,
    ) -> "Aggregate":
        """Works like `AsyncClient.aggregate`, but uses the model's field names, conversions, defaults and types.

        Raises ModelMismatch for an unknown field, a field inside a list, or the sum of a string. The average of an int
        or float is a float, and datetimes are returned in UTC. `$min` and `$max` of naive datetimes need a zone, as in
        "created:zone=UTC", or the type `NaiveDatetime`.

        A period in `group_by`, such as "created:month", defaults to the `zone` of an index on the field, or else UTC.
        """
        options = {"group_by": group_by, "skip_invalid": skip_invalid, "groups_max": groups_max, "timeout": timeout}
        return await self._space.aggregate(measures, {**options, "filter": filter, "allow_scan": allow_scan})

    async def count_matches(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> int:
        """Returns the number of results of `find`. The nodes count them if they can evaluate the filter."""
        check_options(options, ModelMatchOptions.__optional_keys__)
        return await self._space.count_matches(name, value, options)

    async def count_by_value(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> list[ValueCount]:
        """Works like `AsyncClient.count_by_value`. It returns index values, so an enum appears as its value."""
        check_options(options, ModelMatchOptions.__optional_keys__)
        return await self._space.count_by_value(name, value, options)

    async def delete_matches(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        whole_index: bool = False,
        dry_run: bool = False,
        **options: Unpack[ModelMatchOptions],
    ) -> int:
        """Deletes the records that `find` returns, like `AsyncClient.delete_matches`, and returns their number.

        Raises ChangeRefused if an index has another model's defaults or former field names. See `delete_range` for
        records that cannot be loaded.
        """
        if isinstance(cast("object", name), Mapping):
            raise TypeError('name must be an index name: to delete by a filter, use delete_range(prefix="", filter=…)')
        check_options(options, ModelMatchOptions.__optional_keys__)
        return await self._space.delete_matches(
            name, value, {**options, "whole_index": whole_index, "dry_run": dry_run}
        )

    async def patch_matches(
        self, filter: Filter, changes: Mapping[str, object] | None = None, **options: Unpack[ResumableOptions]
    ) -> int:
        """Patches each record that `query` would find, once, like `AsyncClient.patch_matches`. Returns their number.

        Each is changed as by `patch`: in the cluster if that is safe for the model, and otherwise by a read and a
        write. A record that does not fit the model afterwards refuses the patch with ModelMismatch.
        """
        check_options(options, ResumableOptions.__optional_keys__)
        return await self._space.patch_matches(filter, changes, options)

    async def explain_query(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int = 100,
        descending: bool = False,
        **options: Unpack[ModelMatchOptions],
    ) -> QueryExplanation:
        """Fetches the first page of `find`, with at most `limit` results, and returns how it was found."""
        check_options(options, ModelMatchOptions.__optional_keys__)
        return await self._space.explain_query(name, value, options, limit=limit, descending=descending)
