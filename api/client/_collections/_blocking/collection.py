# Written by `make client` from _async/collection.py: change that module instead.
"""Records as objects of a model. See docs/guide/models.md.

A *whole key* includes the collection's prefix. `wanted` is a call's `ModelFilter`. If it `is_plain`, the nodes evaluate
it alone. Otherwise they select candidates, and the client tests their objects (collection_matches.py).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from copy import copy, deepcopy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, Unpack, cast, overload

from ringhold.api.errors import (
    ConditionNotMet,
    InvalidRequest,
    KeyNotFound,
    Reason,
    RingholdError,
    format_key,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest
from ringhold.core.language.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_int,
    check_keys,
    check_seconds,
    check_updated,
    wrong_type,
)
from ringhold.core.language.documents.edit_arguments import fill_new_ttl
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.core.language.indexes.selections import check_whole_index
from ringhold.core.wire.hash_tags import tag_of

from ..._blocking.diagnostics import Diagnostics
from ..._blocking.iterators import Results
from ..._blocking.match_patches import MatchPatches
from ..._blocking.paging import in_order_of_values
from ..._blocking.queries import Query
from ..._blocking.run import Result, read_and_write
from ..._blocking.sampler import Scope
from ..._blocking.sender import sender_of
from ..._blocking.transaction_queries import TransactionSelection
from ..._blocking.versioned_sets import encoded_for_version, whole_versioned_sets
from ..._blocking.watch import Watch
from ..._core import wire
from ..._core.call_rules import check_no_wildcard, values_in
from ..._core.declared_indexes import DeclaredIndex
from ..._core.match_patches import PatchRun, check_filter, request_without_edits
from ..._core.model_mismatch import ModelMismatch
from ..._core.pages import DEFAULT_PAGE_SIZE
from ..._core.query_pages import criteria_of, query_request
from ..._core.set_many import CollectionKey, SetMany
from ..._core.value_codecs import Codec, Model, decoded_record, decoded_results, encoded_for, without_errors
from ..._core.zone_advice import with_model_remedy
from ..._transport.channels import now_s
from ...operations import (
    AnyKey,
    Bounds,
    Delete,
    DeleteOptions,
    EditOptions,
    ElementFilters,
    Elements,
    Filter,
    Get,
    GetManyOptions,
    Increment,
    Indexes,
    MutationOptions,
    Operation,
    OrderBy,
    Patch,
    PatchMatchesOptions,
    PlannedOptions,
    ReadOptions,
    ResumableOptions,
    Set,
    SetOptions,
    StartsWith,
    StreamOptions,
    Sums,
    Touch,
    UpdateOptions,
    check_operations,
    check_patch_ttl,
    checked_ttl_ms,
    literal_ttl,
)
from ...results import Change, Key, QueryExplanation, Record, ValueCount, WithPrevious
from ..checks import RecordProblem, SelectedEntries, has_several_entries
from ..indexes.definitions import ModelIndex, ModelSelection
from ..indexes.times import covering_selection, ordering_times, selection_test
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
from ..queries.operands import is_indexed_as_shown
from ..queries.orders import ModelOrder
from ..queries.selections import ModelFilter, PlannedSelection
from ..schema.clock_gaps import NEAR_GAP, SKIPPED
from ..schema.computed import indexes_with_computed
from ..schema.descriptors import descriptor_at
from ..schema.keys import bound_text, text_order_error
from ..schema.loading import load_model
from ..schema.models import check_is_object, is_model, not_a_model
from ..schema.pydantic_versions import check_pydantic_version
from ..schema.shards import ShardedKeys, ShardValue, keys_of
from ..unknown_fields import GivenObject, remembered
from ..writes.patches import ModelPatch, PreparedPatch
from ..writes.writer import ModelWriter, OnLoss
from .collection_indexes import CollectionIndexes
from .collection_matches import (
    Counts,
    Deletion,
    aggregate_in_nodes,
    check_readings,
    count_tested,
    count_values,
    counted_by_nodes,
    open_filtered,
    pages_of,
    records_of,
    request_of,
    selected_entries,
    walk_records,
)
from .collection_queries import ModelSource, PlannedCalls, PlannedPages, run_planned
from .migrations import PageMigration

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._blocking.client import Client
    from ..._blocking.transactions import TransactionScope

Fallback = TypeVar("Fallback")
KeyInShard = TypeVar("KeyInShard", default=Key, covariant=True)  # noqa: PLC0105 (the name is public)
"""The type of the keys within a shard, which is the `key_type` of a collection with a shard key."""

BOUNDS = ("start", "end", "after")


class Collection(Generic[Model, Key, KeyInShard]):
    """Stores instances of a `model` under a key `prefix`. Keys in arguments and results omit the prefix.

    The methods mirror `Client`, and raise ModelMismatch for a name or value that does not fit the model.

    Integer and UUID keys are stored as strings, and results have keys of the `key_type`. Each key has one spelling:
    with `key_type=int`, passing the key "007" or reading such a record raises ModelMismatch. So do counts and writes
    by filter, if such a record is among the first or last 50 keys. `check` lists them all. Errors, `check` and
    `on_refused` always report keys as bytes.

    With a `shard_key`, each key starts with the value of that field, as in "{ann}/1". See `shard` and `key_for`.
    """

    def __init__(
        self,
        *,
        client: "Client",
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
        self.client = client
        self.model = model
        self.prefix = prefix
        self._namespace = client.namespace(prefix, require_separator=False)
        self._writer = ModelWriter(model, on_loss)
        self.codec: Codec[Model] = Codec(self._writer.encode, partial(load_model, model))
        self._keys = keys_of(model, prefix, shard_key, key_type)
        self._indexes = CollectionIndexes(client=client, keys=self._keys, index_prefix=index_prefix)
        sender_of(client).has_collections = True

    def __repr__(self) -> str:
        return f"<Collection of {self.model.__name__} at {format_key(self.prefix)} in {self.client!r}>"

    def shard(self, value: ShardValue) -> "Collection[Model, KeyInShard, KeyInShard]":
        """Returns a collection of the records whose shard key equals `value`. Its keys omit that value.

        Its queries go to one partition, and its transactions take one command unless they change a unique value. This
        method sends no request, so there is no need to keep its result.
        """
        shard: Collection[Model, Any, Any] = copy(self)
        shard._keys = self._sharded_keys().of_shard(value)
        shard.prefix = shard._keys.prefix
        shard._namespace = self.client.namespace(shard.prefix, require_separator=False)
        return shard

    def key_for(self, value: ShardValue, key: AnyKey) -> bytes:
        """Returns the key in the whole collection for `key` in `shard(value)`, as for a batch over several shards."""
        return self._sharded_keys().of_shard(value).whole(key).removeprefix(self.prefix)

    def _sharded_keys(self) -> ShardedKeys:
        if not isinstance(self._keys, ShardedKeys):
            raise ModelMismatch(f"the collection of {self.model.__name__} has no shards: create it with a shard_key")
        return self._keys

    def ensure_indexes(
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
        return self._indexes.ensure(wait=wait, check_records=check_records, timeout=timeout)

    def rebuild_indexes(self, *, wait: bool = True, timeout: Duration | None = None) -> list[DeclaredIndex]:
        """Rebuilds the model's existing indexes that have a different definition or older rules, and returns them.

        Each stays in use until its successor is ready; see `Client.rebuild_index`. Raises ChangeRefused before
        changing anything if a name belongs to an index on another prefix.
        """
        return self._indexes.rebuild(wait=wait, timeout=timeout)

    def check(self, *, limit: int | None = None, timeout: Duration | None = None) -> list[RecordProblem]:
        """Reads all records, and lists those that don't fit the model or their shard, or that an index would miss.

        It changes nothing, and stops after `limit` problems. `timeout` applies to each page.
        """
        if limit is not None and check_int("limit", limit) < 1:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"limit is {limit}, it must be at least 1")
        checker = self._indexes.checker(self._keys, timeout)
        problems: list[RecordProblem] = []
        for record in self.client.scan(prefix=self.prefix, timeout=timeout):
            problems += checker.problems(record)
            if limit is not None and len(problems) >= limit:
                break
        return problems[:limit]

    def migrate(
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
        migration = Migration(writer=self._writer, function=function, keys=self._keys, moves=moves)
        token = None if resume_token == "" else resume_token
        records = self.client.scan(prefix=self.prefix, page_size=page_size, page_token=token, timeout=timeout)
        progress = MigrationProgress(resume_token=token)
        while (page := records._next_page()) is not None:
            step = PageMigration(client=self.client, prefix=self.prefix, migration=migration, timeout=timeout)
            if dry_run:
                step.rehearse(page)
            else:
                step.run(page)
            progress = progress._after(len(page), step.rewritten, step.problems, records.next_page_token)
            if on_progress is not None:
                on_progress(progress)
        if progress.failed and not dry_run:
            raise migration_failed(progress)
        return progress

    def key(self, key: AnyKey) -> bytes:
        """Returns `key` with the prefix of the collection, for methods that only the client has."""
        return self._keys.whole(key)

    def key_of(self, whole_key: bytes) -> Key:
        """The inverse of `key`, for the keys in errors, such as `DuplicateValue.other_key`."""
        if not whole_key.startswith(self.prefix):
            raise ModelMismatch(f"{format_key(whole_key)} is not a key under {format_key(self.prefix)}")
        return cast("Key", self._keys.own(whole_key))

    def decoded(self, record: Record[Any]) -> Record[Model, Key]:
        """Returns a record that the client has read under `key(…)` as the collection would."""
        value = self._keys.loaded(record.key, record.value)
        return decoded_record(record, self._keys.own(record.key), value)

    def _remembered(self, stored: bytes, value: Model, earlier: Sequence[GivenObject] = ()) -> list[GivenObject]:
        """Returns what `_encoded` needs to recognize the parts of an object after the application has edited it."""
        return remembered(stored, value, earlier)

    def _encoded(
        self, whole_key: bytes, value: Model, stored: bytes | None, given: Sequence[GivenObject] = ()
    ) -> bytes:
        """Returns what a transaction writes for an object: its JSON, with the unknown fields of a `stored` value."""
        if stored is None:
            return self._keys.checked(whole_key, encoded_for(self._writer.encode, whole_key, value))
        text = self._writer.encode_over(whole_key, stored, value, given, self._indexes.entries)
        return self._keys.checked(whole_key, text)

    def _patched(
        self, record: Record, changes: Mapping[str, object] | None, edits: EditOptions, given: Sequence[GivenObject]
    ) -> bytes:
        """Returns the value that `patch` makes of a record that the client has read. Transactions use it."""
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=edits.get("add"), edits=edits)
        history = given[0].history if given else None
        return self._keys.checked(record.key, patch.applied_to(record.key, record.value, history))

    def _upserted(self, whole_key: bytes, changes: Mapping[str, object] | None, edits: EditOptions) -> bytes:
        """Returns the value that `patch` with `upsert` gives a missing record. Transactions use it."""
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=edits.get("add"), edits=edits)
        return self._keys.checked(whole_key, patch.created(whole_key))

    def _transaction_selection(
        self,
        filter: Filter | None,
        order_by: OrderBy | None,
        prefix: Text,
        hash_tag: Text | None,
        allow_scan: bool,
        timeout: Duration | None,
    ) -> TransactionSelection:
        """Returns a query of a transaction in the terms of the nodes."""
        if prefix not in ("", b""):
            raise InvalidRequest(Reason.QUERY_INVALID, "the query of a collection takes no prefix: use shard(value)")
        if hash_tag is not None:
            self._keys.hash_tag(hash_tag, ())  # refuses one beside a shard key
        may_scan = allow_scan or tag_of(criteria_of(None, self._keys.indexed_prefix, hash_tag)) is not None
        selection = PlannedSelection(keys=self._keys, given=filter, order_by=order_by, may_scan=may_scan)
        stored, wanted = selection.criteria(), selection.filter
        criteria = criteria_of(stored["filter"], stored["prefix"], hash_tag, may_scan)
        request = query_request(criteria, stored["order_by"], None)

        def in_order(order: ModelOrder, record: Record) -> Record[Model, Key]:
            found = self.decoded(record)
            wanted.holds_for(found.value, record)  # `may_match` has kept a record for which this raises
            order.check_next(found.value, record.key)
            return found

        return TransactionSelection(
            diagnostics=Diagnostics(self.client).selecting(Scope(), wire.CheckedFilter()),
            request=request,
            converter=lambda: partial(in_order, copy(selection.order)),
            may_match=None if wanted.is_plain else wanted.may_match,
            through=PlannedPages(indexes=self._indexes, selection=selection, timeout=timeout).answer,
        )

    @overload
    def get(self, key: AnyKey, **options: Unpack[ReadOptions]) -> Record[Model, Key]: ...

    @overload
    def get(
        self, key: AnyKey, *, default: Fallback, **options: Unpack[ReadOptions]
    ) -> Record[Model, Key] | Fallback: ...

    def get(self, key: AnyKey, *, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[ReadOptions]) -> Any:
        """Returns the record of `key` with its object. Without one, returns `default` or raises KeyNotFound."""
        found = self.client.get(self.key(key), default=default, **options)
        return default if found is default else self.decoded(found)

    def exists(self, key: AnyKey, **options: Unpack[ReadOptions]) -> bool:
        """Returns whether `key` has a record, also one that does not fit the model."""
        return self.client.exists(self.key(key), **options)

    def get_many(self, keys: Iterable[AnyKey], **options: Unpack[GetManyOptions]) -> list[Record[Model, Key] | None]:
        """Returns the record of each key, or None, in the order of the keys."""
        records = self.client.get_many(map(self.key, check_keys(keys)), **options)
        return [None if each is None else self.decoded(each) for each in records]

    @overload
    def set(
        self,
        key: AnyKey,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[False] = False,
        **options: Unpack[SetOptions],
    ) -> int: ...

    @overload
    def set(
        self,
        key: AnyKey,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[True],
        **options: Unpack[SetOptions],
    ) -> WithPrevious: ...

    def set(self, key: AnyKey, value: Model, indexes: Indexes | None = None, **options: Any) -> Any:
        """Stores an object under `key`, and returns the new version. See `Client.set` for conditions and TTLs.

        Raises ModelMismatch if `get` would return another object. It replaces the whole record, but with `if_version`
        it reads the record first, and keeps the fields that the model does not know.
        With `return_previous` the previous record is returned as stored, since it may not fit: `decoded` loads it.
        """
        whole_key = self.key(key)
        if if_version := options.get("if_version"):
            encoded = encoded_for_version(self, whole_key, value, if_version, options.get("timeout"))
        else:
            encoded = self._encoded(whole_key, value, None)
        self._before_write(whole_key)
        return self.client.set(whole_key, encoded, indexes, **options)

    def set_many(
        self,
        values: Mapping[CollectionKey, Model] | Iterable[tuple[AnyKey, Model]],
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> list[int]:
        """Stores objects like `Client.set_many`. Raises BatchFailed if any write fails.

        If an object does not fit, it raises ModelMismatch and sends nothing.
        """
        call = SetMany(values=values, ttl=ttl, whole_key=self.key, encode=partial(self._encoded, stored=None))
        if call.operations:
            self._indexes.before_write(cast("bytes", each.key) for each in call.operations)
        sender_of(self.client).sort_if_long(call, timeout)
        return call.versions(self._send_batch(call.operations, None, timeout))

    def batch(
        self,
        operations: Iterable[Get[AnyKey] | Set[Model, AnyKey] | Delete[AnyKey] | Touch[AnyKey]],
        *,
        raise_on_error: bool = True,
        request_id: bytes | None = None,
        timeout: Duration | None = None,
    ) -> list[Record[Model, Key] | int | RingholdError]:
        """Executes operations like `Client.batch`. Raises BatchFailed if any of them fails.

        If the object of a Set does not fit, it raises ModelMismatch and sends nothing. A Get whose record
        does not fit fails with InvalidRequest, so that the other results are not lost.
        """
        check_bool("raise_on_error", raise_on_error)
        whole = check_operations(cast("Iterable[Any]", operations))
        if any(isinstance(each, Patch | Increment) for each in whole):
            raise TypeError("in a batch, Patch and Increment would bypass the model: use patch, or a transaction")
        versioned = whole_versioned_sets(self, whole, timeout)
        for position, operation in enumerate(whole):  # in place, so that a long batch is not in memory twice
            whole[position] = versioned.get(position) or self._whole_operation(operation)
        if any(isinstance(each, Set) for each in whole):
            self._indexes.before_write(cast("bytes", each.key) for each in whole if isinstance(each, Set))
        results = self._send_batch(whole, request_id, timeout)
        return without_errors(whole, results) if raise_on_error else results

    def _send_batch(
        self, whole: Iterable[Operation], request_id: bytes | None, timeout: Duration | None
    ) -> list[Record[Model, Key] | int | RingholdError]:
        results = decoded_results(
            self.client.batch(whole, request_id=request_id, timeout=timeout, raise_on_error=False), self.decoded
        )
        for result in results:
            if isinstance(result, InvalidRequest):
                result.message = with_model_remedy(result.message)
        return results

    def _whole_operation(self, operation: Any) -> Any:
        """Returns the operation with its full key and encoded value. The client refuses any other object."""
        if isinstance(operation, Set):
            whole_key = self.key(operation.key)
            return replace(operation, key=whole_key, value=self._encoded(whole_key, operation.value, None))
        if isinstance(operation, Get | Delete | Touch):
            return replace(operation, key=self.key(operation.key))
        return operation

    @overload
    def update(self, key: AnyKey, function: Callable[[Model], Model], **options: Unpack[UpdateOptions]) -> Model: ...

    @overload
    def update(
        self,
        key: AnyKey,
        function: Callable[[Model | Fallback], Model],
        *,
        default: Fallback,
        **options: Unpack[UpdateOptions],
    ) -> Model: ...

    def update(
        self,
        key: AnyKey,
        function: Callable[[Any], Model],
        *,
        default: Any = NoDefault.NO_DEFAULT,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Model:
        """Replaces the object of `key` by `function(object)` like `Client.update`. Returns it as `get` would.

        `function` may change its argument, and return it: each call gets an object of its own. The record keeps the
        fields that the model does not know.
        """
        if not callable(function):
            raise wrong_type("function", "a function of the present object", function)
        whole_key = self.key(key)

        def changed(stored: bytes | None) -> bytes:
            present = deepcopy(default) if stored is None else self._keys.loaded(whole_key, stored)
            given = [] if stored is None else self._remembered(stored, present)
            return self._encoded(whole_key, check_updated(function(present)), stored, given)

        self._before_write(whole_key)
        missing: Any = default if default is NoDefault.NO_DEFAULT else None
        written = self.client.update(whole_key, changed, default=missing, ttl=ttl, timeout=timeout)
        return self.codec.decode(written)

    def _before_write(self, whole_key: bytes) -> None:
        """Raises if a unique index of the model is missing, or the key bypasses a shard key. Transactions use it."""
        self._indexes.before_write((whole_key,))

    @overload
    def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[False] = False,
        **options: Unpack[ModelPatchOptions],
    ) -> int: ...

    @overload
    def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[True],
        **options: Unpack[ModelPatchOptions],
    ) -> Record[Model, Key]: ...

    def patch(
        self,
        key: AnyKey,
        changes: Mapping[str, object] | None = None,
        *,
        upsert: bool = False,
        ttl: Duration | None = None,
        keep_ttl: bool = True,
        if_version: int | None = None,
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

        The edits and `keep_ttl` work as in `Client.patch`, with at most one edit per field. An edit starts from
        the field's default and treats None as no value. Operands are converted to the type of the field or its
        elements, and `remove_where` takes a filter as in `query`. Changed fields are stored as `set` would store them.

        Returns the new version, or the new record with `return_record`. Raises ConditionNotMet if the version differs
        from `if_version`. Raises KeyNotFound for a missing record, unless `upsert` creates one from the patch and the
        model's defaults, which expires after `ttl`.

        In general, the client loads, changes, validates and writes back the record as in `update`, preserving unknown
        fields. For simple models, the cluster applies the patch in one step. See docs/guide/models.md.
        """
        whole_key = self.key(key)
        lists = {"append": append, "add_missing": add_missing, "remove": remove, "remove_where": remove_where}
        edits = {**lists, "minimum": minimum, "maximum": maximum}
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=add, edits=edits)
        check_bool("return_record", return_record)
        check_patch_ttl(ttl, keep_ttl, upsert=check_bool("upsert", upsert))
        ttl_s = None if ttl is None else checked_ttl_ms(ttl) / 1_000
        self._before_write(whole_key)
        # The cluster does not check the other fields. A record that it returned might fail to load after the write.
        # It would not check the shard key either.
        if not return_record and not self._keys.depend_on(patch.paths):
            try:
                if version := self._patch_in_cluster(whole_key, patch, ttl_s, keep_ttl, if_version, timeout):
                    return version
            except KeyNotFound:
                if not upsert:  # the cluster's own upsert knows neither defaults nor required fields
                    raise
        timeout_s = self.client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
        missing: Any = None if upsert else NoDefault.NO_DEFAULT

        def read() -> Record | None:
            present: Record | None = self.client.get(whole_key, default=missing, timeout=timeout)
            check_version(whole_key, present, if_version)
            return present

        def write(present: Record | None) -> Record:
            return self._store_patched(whole_key, present, patch, ttl_s, keep_ttl, timeout)

        written = read_and_write(read, write, now_s() + timeout_s)
        return self.decoded(written) if return_record else written.version

    def _patch_in_cluster(
        self,
        whole_key: bytes,
        patch: ModelPatch,
        ttl_s: float | None,
        keep_ttl: bool,
        if_version: int | None,
        timeout: Duration | None,
    ) -> int | None:
        """Returns the new version, or None if nothing has changed and the record must be loaded."""
        try:
            # A plain merge is cheaper than edits, but can't restore the model's stored `forms`.
            if keep_ttl and (parts := patch.for_cluster()) is not None and not patch.forms():
                merge, sums = parts
                prepared = Patch(whole_key, merge, add=sums, if_version=if_version, literal_names=True)
            elif (edits := patch.edits_for_cluster()) is not None:
                fill_new_ttl(edits, ttl_s, keep_ttl)
                prepared = PreparedPatch(whole_key, edits=edits, if_version=if_version)
            else:
                return None
            sender = sender_of(self.client)
            return cast("int", sender.run(sender.core.patch(prepared, timeout, return_record=False)))
        except RingholdError as error:
            # The model may have a default for a missing field.
            if error.reason not in (Reason.RECORD_NOT_PATCHABLE, Reason.PATCHES_TOO_LARGE):
                raise
            return None

    def _store_patched(
        self,
        whole_key: bytes,
        present: Record | None,
        patch: ModelPatch,
        ttl_s: float | None,
        keep_ttl: bool,
        timeout: Duration | None,
    ) -> Record:
        """Returns the new record. Raises ConditionNotMet if somebody else has written since `present` was read."""
        if present is None:
            value = self._keys.checked(whole_key, patch.created(whole_key))
            version = self.client.set(whole_key, value, ttl=literal_ttl(ttl_s), if_absent=True, timeout=timeout)
            return Record(whole_key, value, version, create_version=version, indexes={}, ttl_s=ttl_s)
        value = self._keys.checked(whole_key, patch.applied_to(whole_key, present.value))
        version = self.client.set(
            whole_key,
            value,
            present.indexes,
            ttl=None if keep_ttl else literal_ttl(ttl_s),
            keep_ttl=keep_ttl,
            if_version=present.version,
            timeout=timeout,
        )
        return replace(present, value=value, version=version, ttl_s=present.ttl_s if keep_ttl else ttl_s)

    def touch(self, key: AnyKey, ttl: Duration | None, **options: Unpack[MutationOptions]) -> int:
        """Lets the record of `key` expire after `ttl` from now, or never if it is None. Returns its version."""
        return self.client.touch(self.key(key), ttl, **options)

    @overload
    def delete(
        self, key: AnyKey, *, return_previous: Literal[False] = False, **options: Unpack[DeleteOptions]
    ) -> int: ...

    @overload
    def delete(
        self, key: AnyKey, *, return_previous: Literal[True], **options: Unpack[DeleteOptions]
    ) -> WithPrevious: ...

    def delete(self, key: AnyKey, **options: Any) -> Any:
        """Removes `key`. Returns the version of the removal, or 0 if the key did not exist. See `set` for options."""
        return self.client.delete(self.key(key), **options)

    @overload
    def scan(
        self, *, keys_only: Literal[False] = False, on_mismatch: OnMismatch = None, **options: Unpack[ModelScanOptions]
    ) -> Results[Record[Model, Key]]: ...

    @overload
    def scan(
        self, *, keys_only: Literal[True], on_mismatch: OnMismatch = None, **options: Unpack[ModelScanOptions]
    ) -> Results[Key]: ...

    def scan(
        self, *, keys_only: bool = False, on_mismatch: OnMismatch = None, **given: Unpack[ModelScanOptions]
    ) -> Results[Any]:
        """Returns records in key order, like `Client.scan`. See `find` for `on_mismatch`.

        Keys sort as strings, so a bound cannot be an int. With integer keys, `limit` and `descending` raise
        ModelMismatch without a prefix or bound; pass `prefix=""` if the order of the strings will do.
        """
        check_on_mismatch(on_mismatch)
        options, wanted = self._range(given)
        needs_order = options.get("descending") or options.get("limit") is not None
        is_unbounded = all(options.get(each) is None for each in ("prefix", *BOUNDS))
        if self._keys.key_type.kind is int and needs_order and is_unbounded:
            raise text_order_error()
        self._namespace._select(options)
        needs_records = not check_bool("keys_only", keys_only) or not wanted.is_plain
        scan: Callable[..., Results[Any]] = partial(self.client.scan, keys_only=not needs_records, **options)
        records = open_filtered(wanted, lambda: scan(filter=wanted.sent))
        if not needs_records:
            return records._converted(lambda key: self._fitting_key(key, on_mismatch))
        if keys_only:
            return records._converted(lambda it: self._fitting_key(it.key, on_mismatch) if wanted.matches(it) else None)
        return records._converted(self._converter(on_mismatch, wanted))

    def count(self, **given: Unpack[ModelRangeOptions]) -> int:
        """Returns the number of records in the collection, or in a `prefix` or a range of its keys."""
        check_options(given, ModelRangeOptions.__optional_keys__)
        options, wanted = self._range(given)
        self._namespace._select(options)
        self._indexes.check_key_type(self._keys, options.get("timeout"))
        count = partial(self.client.count, **options)
        if wanted.sent is None:
            return count()
        scan = partial(self.client.scan, **options)
        return count_tested(wanted, lambda text: count(filter=text), lambda: pages_of(scan(filter=wanted.sent)))

    def delete_range(self, *, dry_run: bool = False, **given: Unpack[ModelRangeOptions]) -> int:
        """Deletes the records in a `prefix` or key range, and returns their number. `prefix=""` deletes them all.

        If the nodes cannot evaluate `filter` alone, the client loads and tests each record. A record that cannot be
        loaded raises ModelMismatch if it matches by a stored value that the model might read differently.
        """
        check_options(given, ModelRangeOptions.__optional_keys__)
        check_no_wildcard(given.get("prefix"))
        options, wanted = self._range(given)
        wanted.check_for_changes()
        self._indexes.check_key_type(self._keys, options.get("timeout"), writes=True)
        if wanted.sent is not None:
            options["filter"] = wanted.sent
        if wanted.is_plain:
            return self._namespace.delete_range(dry_run=dry_run, **options)
        wire.delete_range_request(options.get("prefix"), options.get("start"), options.get("end"), dry_run)  # checks
        self._namespace._select(options)
        records = self.client.scan(**options)
        is_meant = partial(SelectedEntries(self.model, ()).is_to_be_deleted, wanted)
        if not dry_run:
            check_readings(wanted, partial(self.client.scan, **options))
            deletion = Deletion(client=self.client, is_meant=is_meant, timeout=options.get("timeout"))
            return deletion.run(lambda: pages_of(records))
        count = 0
        for record in records:
            count += is_meant(record, record)
        return count

    def _range(self, given: Mapping[str, Any]) -> tuple[Any, ModelFilter]:
        """Returns the options with validated string bounds, and separately their filter."""
        bounds = {name: bound_text(name, given[name]) for name in BOUNDS if given.get(name) is not None}
        self._keys.check_bounds(given.get("prefix"), *bounds.values())
        options = {**given, **bounds}
        return options, ModelFilter(model=self.model, given=options.pop("filter", None))

    def watch(
        self,
        key: AnyKey | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        index: tuple[str, ModelSelection] | None = None,
        on_mismatch: OnMismatch = None,
        **options: Unpack[StreamOptions],
    ) -> Watch[Model, Key]:
        """Watches a `key`, a `prefix`, a value of an `index` of the model, or all records. See `Client.watch`.

        A change whose record or previous record does not fit raises ModelMismatch, and the watch can continue after it.
        With `on_mismatch` it is left out, and this function gets the error.
        """
        check_on_mismatch(on_mismatch)
        self._keys.check_bounds(prefix)
        if isinstance(key, AnyKey):
            key = self.key(key).removeprefix(self.prefix)
        entry: Any = None
        if index is not None:
            if not isinstance(index, tuple) or len(index) != 2:
                raise wrong_type("index", 'a pair like ("by_city", "Paris")', index)
            query, wanted = self._checked_query(*index, {"timeout": options.get("timeout")})
            if not wanted.is_plain:
                raise ModelMismatch(f"a field of {self.model.__name__} {NEAR_GAP}")
            entry = (query["name"], query["value"])
        watch = self._namespace.watch(key, prefix=prefix, index=entry, **options)
        return watch._converted(lambda change: self._fitting_change(change, on_mismatch))

    def _fitting_change(self, change: Change[Any], on_mismatch: OnMismatch) -> Change[Model, Key] | None:
        if not change.key.startswith(self.prefix):
            return None
        loaded: dict[str, Any] = {}
        for name, record in (("record", change.record), ("previous", change.previous)):
            if record is not None:
                loaded[name] = self._fitting(record, on_mismatch)
                if loaded[name] is None:
                    return None
        key: Any = self._fitting_key(change.key, on_mismatch)
        return None if key is None else cast("Change[Model, Key]", replace(change, key=key, **loaded))

    def transaction(
        self,
        function: Callable[["TransactionScope[Model, Key]"], Result],
        *,
        timeout: Duration | None = None,
    ) -> Result:
        """Runs `function` like `Client.transaction`, with the keys and objects of the collection."""
        from ..._blocking.transactions import run_transaction

        return run_transaction(self, function, timeout)

    def find(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int | None = None,
        **options: Unpack[ModelQueryOptions],
    ) -> Results[Record[Model, Key]]:
        """Returns the records that the model's index `name` has for `value`, or all, in the order of the index.

        `value` is a value, `AnyOf`, `Between` or `StartsWith`; a tuple of these for leading fields; or a mapping from
        the names of these fields. `where` has the same for further indexes. `filter` has the names and the types of
        the model, as in `query`. See `Client.find` for the rest.

        A record that does not fit raises ModelMismatch. With `on_mismatch` it is left out, and this function gets the
        error. It still counts for `limit`.

        A query asks one partition if it is made in a `shard`, or has one value for the shard key in any of its indexes.
        """
        check_options(options, ModelQueryOptions.__optional_keys__ | {"limit"})
        on_mismatch = check_on_mismatch(options.pop("on_mismatch", None))
        token = options.pop("page_token", None)
        wanted = ModelFilter(model=self.model, given=options.pop("filter", None))
        query, indexes = self._query(name, value, options, wanted)
        self._require_current_computed(name, options, wanted)

        found = self.client.find(limit=limit, with_records=True, **query, filter=wanted.sent)
        matches = open_filtered(wanted, lambda: found._within(self._keys.indexed_prefix, token, lambda match: match))
        matches._before_each_page(partial(self._indexes.before_query, options.get("timeout")))
        matches._after_empty_page(partial(self._indexes.check_existence, indexes, options.get("timeout")))

        def check_order(page: list[Any]) -> None:
            may_ascend = bool(self._indexes.named(name).definition.descending) or not options.get("descending")
            has_later = may_ascend and bool(matches.next_page_token)
            self._indexes.check_order(times, page, self.prefix, has_later=has_later, timeout=options.get("timeout"))

        if times := ordering_times(self.model, self._indexes.named(name), query["value"]):
            matches._after_each_page(check_order)
        return matches._converted(lambda match: self._fitting(match.record, on_mismatch, wanted))

    def query(
        self,
        filter: Filter | None = None,
        *,
        order_by: OrderBy | None = None,
        on_mismatch: OnMismatch = None,
        **options: Unpack[PlannedOptions],
    ) -> Query[Record[Model, Key]]:
        """Returns the records whose objects match `filter`, like `Client.query`. See `find` for `on_mismatch`.

        `filter` and `order_by` use the model's field names and types, and a missing field counts as its default. The
        query goes to one partition if it is made on a `shard` or specifies one value for the shard key.
        """
        check_options(options, PlannedOptions.__optional_keys__)
        check_on_mismatch(on_mismatch)
        source = ModelSource(
            collection=self,
            keys=self._keys,
            indexes=self._indexes,
            filter=filter,
            order_by=order_by,
            on_mismatch=on_mismatch,
            options=options,
        )
        return Query(source)

    def aggregate(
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
        """Works like `Client.aggregate`, but uses the model's field names, conversions, defaults and types.

        Raises ModelMismatch for an unknown field, a field inside a list, or the sum of a string. The average of an int
        or float is a float, and datetimes are returned in UTC. `$min` and `$max` of naive datetimes need a zone, as in
        "created:zone=UTC", or the type `NaiveDatetime`.

        A period in `group_by`, such as "created:month", defaults to the `zone` of an index on the field, or else UTC.
        """
        from ..._blocking.aggregates import aggregate_in_client, fetch_aggregate
        from ..queries.aggregates import ModelAggregation, has_equal_groups

        asked = ModelAggregation(model=self.model, measures=measures, group_by=group_by, skip_invalid=skip_invalid)
        selection = PlannedSelection(keys=self._keys, given=filter, may_scan=allow_scan)
        options = {"allow_scan": allow_scan, "timeout": timeout}
        calls = PlannedCalls(client=self.client, indexes=self._indexes, options=options)

        def compute(chosen: PlannedSelection) -> "Aggregate":
            wanted = chosen.filter
            criteria = criteria_of(wanted.sent, selection.prefix, allow_scan=allow_scan)
            criteria.assumed_indexes[:] = chosen.assumed_indexes
            fetch = partial(fetch_aggregate, sender_of(self.client), criteria, groups_max=groups_max, timeout=timeout)
            result = aggregate_in_nodes(wanted, asked, fetch)
            if result is None or has_equal_groups(result):
                records = calls.walk(chosen)
                result = aggregate_in_client(records, wanted.matches, asked.document, asked.loaded, groups_max)
            for field, filters in asked.skipped_times(result):
                if (text := wanted.among(filters)) is None or calls.query(chosen, text).count():
                    raise field.error(SKIPPED)
            return result

        self._indexes.check_key_type(self._keys, timeout)
        return run_planned(self._indexes, selection, compute, timeout)

    def count_matches(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> int:
        """Returns the number of results of `find`. The nodes count them if they can evaluate the filter."""
        query, wanted = self._checked_query(name, value, options)
        self._indexes.check_key_type(self._keys, options.get("timeout"))
        self._require_current_computed(name, options, wanted)
        count = partial(self._namespace.count_matches, **query)
        if wanted.is_plain:
            return count()
        entries = partial(selected_entries, self.client, self._indexes.named(name), query)
        return count_tested(wanted, lambda text: count(filter=text), lambda: records_of(entries()))

    def count_by_value(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> list[ValueCount]:
        """Works like `Client.count_by_value`. It returns index values, so an enum appears as its value."""
        query, wanted = self._checked_query(name, value, options)
        self._indexes.check_key_type(self._keys, options.get("timeout"))
        self._require_current_computed(name, options, wanted)
        if wanted.is_plain:
            return self._namespace.count_by_value(**query)

        def count(text: str) -> Counts:
            filtered: dict[str, Any] = query | {"filter": text}
            found = self._namespace.count_by_value(**filtered)
            return Counter({None if it is None else encode_index_value(it): number for it, number in found})

        if (counts := counted_by_nodes(wanted, count)) is None:
            return count_values(self.client, self._indexes.named(name), query, wanted)
        return in_order_of_values(counts)

    def delete_matches(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        whole_index: bool = False,
        dry_run: bool = False,
        **options: Unpack[ModelMatchOptions],
    ) -> int:
        """Deletes the records that `find` returns, like `Client.delete_matches`, and returns their number.

        Raises ChangeRefused if an index has another model's defaults or former field names. See `delete_range` for
        records that cannot be loaded.
        """
        if isinstance(cast("object", name), Mapping):
            raise TypeError('name must be an index name: to delete by a filter, use delete_range(prefix="", filter=…)')
        query, wanted = self._checked_query(name, value, options)
        wanted.check_for_changes()
        self._indexes.before_query(options.get("timeout"), writes=True)
        self._indexes.check_for_deleting((name, *(options.get("where") or ())), options.get("timeout"))
        entries = self._selected_entries(name, options, query)
        if wanted.is_plain and entries.is_plain:
            return self._namespace.delete_matches(whole_index=whole_index, dry_run=dry_run, **query)
        request = DeleteMatchesRequest(
            query=request_of(query),
            key_prefix=self.prefix,
            whole_index=check_bool("whole_index", whole_index),
            dry_run=True,
        )
        check_whole_index(request.query, whole_index)
        is_meant = partial(entries.is_to_be_deleted, wanted)

        def find() -> Results[Any]:
            return self.client.find(**query)._within(self.prefix, None, lambda it: it)

        index = self._indexes.named(name)
        can_move = not index.is_one_value(query["value"])
        if not check_bool("dry_run", dry_run):
            check_readings(wanted, find)
            sweep = partial(walk_records, self.client, request, options.get("timeout"))
            deletion = Deletion(client=self.client, is_meant=is_meant, timeout=options.get("timeout"))
            return deletion.run(lambda: pages_of(find()), sweep, can_move=can_move)
        count = 0
        repeated = set()  # the keys that may be found more than once
        for page in records_of(selected_entries(self.client, index, query)):
            for record in (each for each in page if each.key.startswith(self.prefix) and is_meant(each, each)):
                if can_move and has_several_entries(index.definition, record.value):
                    repeated.add(record.key)
                else:
                    count += 1
        return count + len(repeated)

    def patch_matches(
        self, filter: Filter, changes: Mapping[str, object] | None = None, **options: Unpack[ResumableOptions]
    ) -> int:
        """Patches each record that `query` would find, once, like `Client.patch_matches`. Returns their number.

        Each is changed as by `patch`: in the cluster if that is safe for the model, and otherwise by a read and a
        write. A record that does not fit the model afterwards refuses the patch with ModelMismatch.
        """
        check_options(options, ResumableOptions.__optional_keys__)
        selection = PlannedSelection(
            keys=self._keys, given=check_filter(filter), may_scan=options.get("allow_scan", False)
        )
        wanted = selection.filter
        wanted.check_for_changes()
        given = cast("PatchMatchesOptions", options)
        request = request_without_edits(selection.criteria()["filter"], given, selection.prefix)
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=options.get("add"), edits=options)
        keep_ttl = options.get("keep_ttl", True)
        if not patch.paths and keep_ttl:
            raise InvalidRequest(Reason.PATCH_INVALID, "a patch needs fields to change, an edit or a new TTL")
        calls = PlannedCalls(client=self.client, indexes=self._indexes, options=options)
        if request.dry_run and not wanted.is_plain:
            run = PatchRun(given, self.prefix)
            run.add_page(calls.count(selection), [], b"")
            return run.result()
        if not wanted.is_plain or self._keys.depend_on(patch.paths) or (edits := patch.edits_for_cluster()) is None:
            request.only_keys = True
        else:
            request.edits.CopyFrom(edits)
            fill_new_ttl(request.edits, options.get("ttl"), keep_ttl)

        def by_model(record: Record) -> bytes | None:
            if not wanted.matches(record):
                return None
            return self._keys.checked(record.key, patch.applied_to(record.key, record.value))

        def run_pages(chosen: PlannedSelection) -> int:
            check_readings(wanted, partial(calls.candidates, chosen))
            request.criteria.filter = chosen.criteria()["filter"]
            request.criteria.assumed_indexes[:] = chosen.assumed_indexes
            return MatchPatches(
                client=self.client, request=request, options=given, key_prefix=self.prefix, by_model=by_model
            ).run()

        self._indexes.before_write()
        return run_planned(self._indexes, selection, run_pages, options.get("timeout"), writes=True)

    def explain_query(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int = 100,
        descending: bool = False,
        **options: Unpack[ModelMatchOptions],
    ) -> QueryExplanation:
        """Fetches the first page of `find`, with at most `limit` results, and returns how it was found."""
        query, _ = self._checked_query(name, value, options)
        return self.client.explain_query(limit=limit, descending=descending, **query)

    def _query(
        self, name: str, value: ModelSelection | NoDefault, options: ModelMatchOptions, tests: ModelFilter
    ) -> tuple[dict[str, Any], AbstractSet[ModelIndex]]:
        """Returns the client's arguments for a lookup, and its indexes. Adds to `tests` what these can't decide."""
        index = self._indexes.named(name)
        if not isinstance(where := options.get("where") or {}, Mapping):
            raise wrong_type("where", "a mapping from the names of indexes", where)
        conditions = {self._indexes.named(other): wanted for other, wanted in where.items()}
        own = value if isinstance(value, NoDefault) else index.selection(value)
        others = {other: other.selection(wanted) for other, wanted in conditions.items()}
        query = {
            **options,
            "name": index.definition.name,
            "value": covering_selection(index, own),
            "where": {
                other.definition.name: covering_selection(other, selection) for other, selection in others.items()
            },
        }
        selected = [
            (path, field, wanted)
            for each, selection in [(index, own), *others.items()]
            if isinstance(selection, tuple)
            for (path, field), wanted in zip(each.fields.items(), selection, strict=False)
        ]
        for _, field, wanted in selected:
            described = descriptor_at(self._keys.model, field.names)
            values = [wanted.prefix] if isinstance(wanted, StartsWith) else values_in([wanted])
            if not is_indexed_as_shown(described, values):
                raise described.error(
                    "is indexed as its serializer writes it, so the value of an object may not find it: use query(), "
                    "or give the stored value to the client's own method"
                )
            if field.written.conversion is Conversion.DATETIME and (test := selection_test(self.model, field, wanted)):
                tests.require(test)
        # A caseless field finds the values of several shards.
        by_path = [(path, wanted) for path, field, wanted in selected if not field.written.is_caseless]
        if (hash_tag := self._keys.hash_tag(options.get("hash_tag"), by_path)) is not None:
            query["hash_tag"] = hash_tag
        return query, {index, *conditions}

    def _selected_entries(self, name: str, options: ModelMatchOptions, query: Mapping[str, Any]) -> SelectedEntries:
        others = map(self._indexes.named, options.get("where") or ())
        selections = [(self._indexes.named(name), query["value"]), *zip(others, query["where"].values(), strict=True)]
        return SelectedEntries(self.model, selections)

    def _require_current_computed(self, name: str, options: ModelMatchOptions, wanted: ModelFilter) -> None:
        """Makes `wanted` check computed fields against the objects, because an index has their stored values (P21)."""
        model: type = self.model
        if not indexes_with_computed(model).isdisjoint((name, *(options.get("where") or ()))):
            wanted.require_current_computed()

    def _checked_query(
        self, name: str, value: ModelSelection | NoDefault, options: ModelMatchOptions
    ) -> tuple[dict[str, Any], ModelFilter]:
        """Translates a lookup and checks its indexes: another index of the same name would select other records."""
        check_options(options, ModelMatchOptions.__optional_keys__)
        wanted = ModelFilter(model=self.model, given=options.get("filter"))
        query, indexes = self._query(name, value, options, wanted)
        self._indexes.before_query(options.get("timeout"))
        self._indexes.check_existence(indexes, options.get("timeout"))
        return query | {"filter": wanted.sent}, wanted

    def _fitting_key(self, whole_key: bytes, on_mismatch: OnMismatch) -> Key | None:
        try:
            return self.key_of(whole_key)
        except ModelMismatch as error:
            if on_mismatch is None:
                raise
            on_mismatch(error)
            return None

    def _converter(self, on_mismatch: OnMismatch, wanted: ModelFilter) -> Callable[[Record], Record[Model, Key] | None]:
        """Returns `_fitting` for one query, without the steps that have nothing to do in it."""
        if on_mismatch is None and not wanted.checks_objects:
            return self.decoded
        return lambda record: self._fitting(record, on_mismatch, wanted)

    def _fitting(
        self, record: Record, on_mismatch: OnMismatch, wanted: ModelFilter | None = None
    ) -> Record[Model, Key] | None:
        """Loads a record. Returns None if it fails `wanted`, or if it does not fit and `on_mismatch` is given."""
        try:
            found = self.decoded(record)
            return found if wanted is None or wanted.holds_for(found.value, record) else None
        except ModelMismatch as error:
            if on_mismatch is None:
                raise
            on_mismatch(error)
            return None


def check_version(key: bytes, record: Record | None, if_version: int | None) -> None:
    if if_version is None:
        return
    check_int("if_version", if_version)
    if record is None or record.version != if_version:
        version = 0 if record is None else record.version
        message = f"{format_key(key)} has version {version}, not {if_version}"
        raise ConditionNotMet(Reason.CONDITION_NOT_MET, message, {"current_version": str(version)})
