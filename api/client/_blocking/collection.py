# Written by `make client` from _async/collection.py: change that module instead.
"""Records as objects of a model. See docs/guide/models.md."""

import time
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, Unpack, cast, overload

from ..._internal.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_int,
    check_keys,
    check_seconds,
    check_str,
    check_updated,
    to_bytes,
    to_ttl_ms,
    wrong_type,
)
from ..._internal.indexes.index_definitions import LATEST_RULES
from ...errors import (
    ChangeRefused,
    ConditionNotMet,
    Conflict,
    InvalidRequest,
    KeyNotFound,
    Reason,
    RingholdError,
    format_key,
)
from .._core.conflicts import conflict_pauses
from .._core.declared_indexes import DeclaredIndex, IndexListing
from .._core.hints import warn_program
from .._core.model_checks import MissedRecords, RecordChecker, RecordProblem
from .._core.model_indexes import ModelIndex, ModelSelection, indexes_of_model
from .._core.model_migrations import Migration, MigrationFunction, MigrationProgress
from .._core.model_options import (
    ModelMatchOptions,
    ModelPatchOptions,
    ModelQueryOptions,
    OnMismatch,
    check_on_mismatch,
    check_options,
)
from .._core.model_patches import Amount, ModelPatch
from .._core.model_writes import ModelWriter, OnLoss
from .._core.models import ModelMismatch, check_is_object, is_model, load_model, suggestion
from .._core.value_codecs import Codec, Model
from .._transport.channels import now_s
from ..operations import (
    Delete,
    DeleteOptions,
    Get,
    GetManyOptions,
    Increment,
    Indexes,
    MutationOptions,
    Patch,
    RangeOptions,
    ReadOptions,
    ScanOptions,
    Set,
    SetOptions,
    StreamOptions,
    Touch,
    UpdateOptions,
    check_operations,
)
from ..results import Change, QueryExplanation, Record, ValueCount, WithPrevious
from .deprecated import add_to_collection
from .iterators import Results
from .migrations import PageMigration
from .probes import warn_of_missing_unique
from .run import Result
from .watch import Watch

if TYPE_CHECKING:
    from .client import Client
    from .transactions import TransactionScope

Fallback = TypeVar("Fallback")

SAMPLE_RECORDS = 200
"""So many are checked at each start of a program."""


class Collection(Generic[Model]):
    """The records under a `prefix` as objects of a `model`. Keys in arguments and results are without the prefix.

    The methods are those of `Client`. A name or a value that does not fit the model raises ModelMismatch.
    """

    def __init__(
        self,
        *,
        client: "Client",
        model: type[Model],
        prefix: bytes,
        index_prefix: str,
        on_loss: OnLoss = "warn",
    ) -> None:
        if not is_model(model):
            raise wrong_type("model", "a pydantic model, a dataclass or a msgspec struct", model)
        check_is_object(model)
        self.client = client
        self.model = model
        self.prefix = prefix
        self._namespace = client.namespace(prefix)
        self._writer = ModelWriter(model, on_loss)
        self.codec: Codec[Model] = Codec(self._writer.encode, partial(load_model, model))
        self._indexes = indexes_of_model(model, prefix, check_str("index_prefix", index_prefix))
        self._unique_indexes = [each for each in self._indexes.values() if each.definition.unique]
        self._known_to_exist: set[ModelIndex] = set()

    def __repr__(self) -> str:
        return f"<Collection of {self.model.__name__} at {format_key(self.prefix)} in {self.client!r}>"

    def ensure_indexes(
        self, *, wait: bool = True, check_records: bool = True, timeout: Duration | None = None
    ) -> list[DeclaredIndex]:
        """Creates the indexes of the model that do not exist yet. Several processes may call it at the same time.

        Raises ChangeRefused if a name has another definition, and only warns if that differs in defaults, earlier names
        or the conversion of numbers. With `wait` it returns when all are ready, and raises Conflict if a record can't
        be indexed. It drops and rebuilds no index.

        With `wait` and `check_records` it warns if an index does not find records by the values that `get` shows. For
        that it reads all records after a build, and otherwise the first 200.
        """
        check_bool("check_records", check_records)
        listing = self.client._index_listing(timeout)
        existing = listing.indexes
        for index in self._indexes.values():
            if found := existing.get(index.definition.name):
                index.check_definition(found, listing.latest_rules)
        ready = {name for name, each in existing.items() if each.state == "READY"}
        for waits in (False, True) if wait else (False,):  # so the builds run side by side
            for index in self._indexes.values():
                name = index.definition.name
                if name not in existing or existing[name].state != "READY":
                    existing[name] = self._create_index(index, listing, wait=waits, timeout=timeout)
        self._known_to_exist.update(self._indexes.values())
        if wait and check_records and self._indexes:
            has_built = any(each.definition.name not in ready for each in self._indexes.values())
            self._warn_of_missed_records(self._checker(existing), None if has_built else SAMPLE_RECORDS, timeout)
        return [existing[index.definition.name] for index in self._indexes.values()]

    def _create_index(
        self, index: ModelIndex, listing: IndexListing, *, wait: bool, timeout: Duration | None
    ) -> DeclaredIndex:
        """An index that is listed keeps its definition, which `check_definition` has accepted."""
        name = index.definition.name
        found = listing.indexes.get(name)
        fields = found.fields if found and found.state != "DROPPING" else index.fields_under(listing.latest_rules)
        try:
            return self.client.create_index(
                name, prefix=self.prefix, fields=fields, unique=index.definition.unique, wait=wait, timeout=timeout
            )
        except ChangeRefused:
            # A process with another version of the model may have been first.
            if found is not None or name not in (listing := self.client._index_listing(timeout)).indexes:
                raise
        except Conflict as error:
            if error.reason == Reason.INDEX_NOT_READY:
                error.add_note(
                    "Rewrite such records with migrate() of the collection, and call ensure_indexes() again."
                )
            raise
        index.check_definition(listing.indexes[name], listing.latest_rules)
        return listing.indexes[name]

    def rebuild_indexes(self, *, wait: bool = True, timeout: Duration | None = None) -> list[DeclaredIndex]:
        """Rebuilds the existing indexes of the model that have another definition or earlier rules, and returns them.

        Each serves until its successor is complete; see `Client.rebuild_index`. Raises ChangeRefused, before it
        changes anything, if a name belongs to an index on another prefix.
        """
        check_bool("wait", wait)
        existing = (self.client._index_listing(timeout)).indexes
        outdated = []
        for index in self._indexes.values():
            found = existing.get(index.definition.name)
            if found is None or index.is_current(found):
                continue
            if found.prefix != self.prefix:
                message = f"index {found.name!r} is on {format_key(found.prefix)}: give the collection an index_prefix"
                raise ChangeRefused(Reason.CHANGE_REFUSED, message)
            outdated.append(index)
        return [
            self.client.rebuild_index(
                each.definition.name,
                fields=each.fields_under(LATEST_RULES),
                unique=each.definition.unique,
                wait=wait,
                timeout=timeout,
            )
            for each in outdated
        ]

    def _checker(self, existing: Mapping[str, DeclaredIndex]) -> RecordChecker:
        return RecordChecker(model=self.model, prefix=self.prefix, indexes=self._indexes, existing=existing)

    def _warn_of_missed_records(self, checker: RecordChecker, limit: int | None, timeout: Duration | None) -> None:
        missed = MissedRecords(checker)
        records = self.client.scan(prefix=self.prefix, limit=limit, timeout=timeout)
        with suppress(RingholdError):  # the indexes are ready, also for a user who may not scan
            while (page := records._next_page()) is not None:
                missed.add(page)
        missed.warn()

    def check(self, *, limit: int | None = None, timeout: Duration | None = None) -> list[RecordProblem]:
        """Reads all records, and lists those that don't fit the model or that one of its indexes would miss.

        It stops after `limit` problems. `timeout` is that of each page.
        """
        if limit is not None and check_int("limit", limit) < 1:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"limit is {limit}, it must be at least 1")
        checker = self._checker((self.client._index_listing(timeout)).indexes if self._indexes else {})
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
        page_size: int = 100,
        timeout: Duration | None = None,
    ) -> MigrationProgress:
        """Rewrites all records as the model writes them, and keeps unknown fields, TTLs and explicit index entries.

        `function` first gets the JSON object of each record as a dict. It changes that, or returns another dict, or an
        object of the model, which replaces the whole record. It must leave a migrated record as it is: it runs again if
        somebody else changes the record meanwhile, and for a part of a page after `resume_token`.

        A record that still does not fit, or that an index refuses, stays as it is. It is in the `problems` of the
        result, and the call warns of them. `on_progress` is called after each page. `dry_run` only counts.
        """
        check_bool("dry_run", dry_run)
        if on_progress is not None and not callable(on_progress):
            raise wrong_type("on_progress", "a function of the progress", on_progress)
        migration = Migration(writer=self._writer, function=function)
        records = self.client.scan(prefix=self.prefix, page_size=page_size, page_token=resume_token, timeout=timeout)
        progress = MigrationProgress()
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
            warn_program(f"{progress.failed} of the records were not migrated: {progress.problems[0].message}")
        return progress

    def key(self, key: Text) -> bytes:
        """Returns `key` with the prefix of the collection, for methods that only the client has."""
        return self.prefix + to_bytes("key", key)

    def decoded(self, record: Record[Any]) -> Record[Model]:
        """Returns a record that the client has read under `key(…)` as the collection would."""
        value = load_model(self.model, record.value, record.key)
        return replace(record, key=record.key.removeprefix(self.prefix), value=value)

    def _encoded(self, value: Model, stored: bytes | None) -> bytes:
        """Returns what a transaction writes for an object: its JSON, with the unknown fields of a `stored` value."""
        return self._writer.encode(value) if stored is None else self._writer.encode_over(stored, value)

    def _patched(self, record: Record, changes: Mapping[str, object] | None, add: Mapping[str, Amount] | None) -> bytes:
        """Returns the value that `patch` makes of a record that the client has read. Transactions use it."""
        return ModelPatch(writer=self._writer, changes=changes, amounts=add).applied_to(record.key, record.value)

    @overload
    def get(self, key: Text, **options: Unpack[ReadOptions]) -> Record[Model]: ...

    @overload
    def get(self, key: Text, *, default: Fallback, **options: Unpack[ReadOptions]) -> Record[Model] | Fallback: ...

    def get(self, key: Text, *, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[ReadOptions]) -> Any:
        """Returns the record of `key` with its object. Without one, returns `default` or raises KeyNotFound."""
        found = self.client.get(self.key(key), default=default, **options)
        return default if found is default else self.decoded(found)

    def exists(self, key: Text, **options: Unpack[ReadOptions]) -> bool:
        """Returns whether `key` has a record, also one that does not fit the model."""
        return self.client.exists(self.key(key), **options)

    def get_many(self, keys: Iterable[Text], **options: Unpack[GetManyOptions]) -> list[Record[Model] | None]:
        """Returns the record of each key, or None, in the order of the keys."""
        records = self.client.get_many(map(self.key, check_keys(keys)), **options)
        return [None if each is None else self.decoded(each) for each in records]

    @overload
    def set(
        self,
        key: Text,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[False] = False,
        **options: Unpack[SetOptions],
    ) -> int: ...

    @overload
    def set(
        self,
        key: Text,
        value: Model,
        indexes: Indexes | None = None,
        *,
        return_previous: Literal[True],
        **options: Unpack[SetOptions],
    ) -> WithPrevious: ...

    def set(self, key: Text, value: Model, indexes: Indexes | None = None, **options: Any) -> Any:
        """Stores an object under `key`, and returns the new version. See `Client.set` for conditions and TTLs.

        Raises ModelMismatch if `get` would return another object. It replaces the whole record.
        With `return_previous` the previous record is returned as stored, since it may not fit: `decoded` loads it.
        """
        whole_key = self.key(key)
        encoded = self._writer.encode(value)
        self._before_write()
        return self.client.set(whole_key, encoded, indexes, **options)

    def batch(
        self,
        operations: Iterable[Get | Set[Model] | Delete | Touch],
        *,
        request_id: bytes | None = None,
        timeout: Duration | None = None,
    ) -> list[Record[Model] | int | RingholdError]:
        """Executes operations like `Client.batch`, and returns a result or an error for each.

        If the object of a Set does not fit, it raises ModelMismatch and sends nothing. The result of a Get whose record
        does not fit is InvalidRequest, so that the other results are not lost.
        """
        listed = check_operations(cast("Iterable[Any]", operations))
        if any(isinstance(each, Patch | Increment) for each in listed):
            raise TypeError("in a batch, Patch and Increment would bypass the model: use patch, or a transaction")
        if any(isinstance(each, Set) for each in listed):
            self._before_write()
        objects = self._namespace.with_codec(self.codec)
        return objects.batch(cast("list[Any]", listed), request_id=request_id, timeout=timeout)

    @overload
    def update(self, key: Text, function: Callable[[Model], Model], **options: Unpack[UpdateOptions]) -> Model: ...

    @overload
    def update(
        self,
        key: Text,
        function: Callable[[Model | Fallback], Model],
        *,
        default: Fallback,
        **options: Unpack[UpdateOptions],
    ) -> Model: ...

    def update(
        self,
        key: Text,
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
            present = deepcopy(default) if stored is None else load_model(self.model, stored, whole_key)
            return self._encoded(check_updated(function(present)), stored)

        self._before_write()
        missing: Any = default if default is NoDefault.NO_DEFAULT else None
        written = self.client.update(whole_key, changed, default=missing, ttl=ttl, timeout=timeout)
        return self.codec.decode(written)

    def _before_write(self) -> None:
        """Warns, once for each client, if a unique index of the model is missing. Transactions use it."""
        if unsure := [it for it in self._unique_indexes if it not in self._known_to_exist]:
            warn_of_missing_unique(self.client, self.model, unsure)

    @overload
    def patch(
        self,
        key: Text,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[False] = False,
        **options: Unpack[ModelPatchOptions],
    ) -> int: ...

    @overload
    def patch(
        self,
        key: Text,
        changes: Mapping[str, object] | None = None,
        *,
        return_record: Literal[True],
        **options: Unpack[ModelPatchOptions],
    ) -> Record[Model]: ...

    def patch(
        self,
        key: Text,
        changes: Mapping[str, object] | None = None,
        *,
        add: Mapping[str, Amount] | None = None,
        upsert: bool = False,
        ttl: Duration | None = None,
        if_version: int | None = None,
        return_record: bool = False,
        timeout: Duration | None = None,
    ) -> int | Record[Model]:
        """Replaces the fields in `changes` and adds to those in `add`, atomically. Nested fields have dotted names.

        Returns the new version, or with `return_record` the new record. Raises ConditionNotMet if the record does not
        have `if_version`. Raises KeyNotFound without a record, unless `upsert` creates one from the patch and the
        defaults of the model, which expires after `ttl`.

        The record is loaded, changed, validated and written back like in `update`, with the fields that the model does
        not know. For a plain model the cluster does that in one step, unless the call has `return_record`.
        """
        whole_key = self.key(key)
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=add)
        check_bool("return_record", return_record)
        ttl_s = upsert_ttl_s(upsert, ttl)
        self._before_write()
        # The cluster does not check the other fields. A record that it returned might fail to load after the write.
        if not return_record and (parts := patch.for_cluster()) is not None:
            merge, sums = parts
            try:
                return self.client.patch(whole_key, merge, add=sums, if_version=if_version, timeout=timeout)
            except KeyNotFound:
                if not upsert:  # the cluster's own upsert knows neither defaults nor required fields
                    raise
            except Conflict as error:
                if error.reason != Reason.RECORD_NOT_PATCHABLE:  # the model may read a number that is stored as text
                    raise
        timeout_s = self.client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
        deadline = now_s() + timeout_s
        pauses = conflict_pauses()
        missing: Any = None if upsert else NoDefault.NO_DEFAULT
        while True:
            present: Record | None = self.client.get(whole_key, default=missing, timeout=timeout)
            check_version(whole_key, present, if_version)
            try:
                written = self._store_patched(whole_key, present, patch, ttl_s, timeout)
            except ConditionNotMet:
                if now_s() >= deadline:
                    raise
                time.sleep(next(pauses))
            else:
                return self.decoded(written) if return_record else written.version

    def _store_patched(
        self, whole_key: bytes, present: Record | None, patch: ModelPatch, ttl_s: float | None, timeout: Duration | None
    ) -> Record:
        """Returns the new record. Raises ConditionNotMet if somebody else has written since `present` was read."""
        if present is None:
            value = patch.created(whole_key)
            version = self.client.set(whole_key, value, ttl=ttl_s, if_absent=True, timeout=timeout)
            return Record(whole_key, value, version, create_version=version, indexes={}, ttl_s=ttl_s)
        value = patch.applied_to(whole_key, present.value)
        version = self.client.set(
            whole_key, value, present.indexes, keep_ttl=True, if_version=present.version, timeout=timeout
        )
        return replace(present, value=value, version=version)

    def touch(self, key: Text, ttl: Duration | None, **options: Unpack[MutationOptions]) -> int:
        """Lets the record of `key` expire after `ttl` from now, or never if it is None. Returns its version."""
        return self.client.touch(self.key(key), ttl, **options)

    @overload
    def delete(
        self, key: Text, *, return_previous: Literal[False] = False, **options: Unpack[DeleteOptions]
    ) -> int: ...

    @overload
    def delete(
        self, key: Text, *, return_previous: Literal[True], **options: Unpack[DeleteOptions]
    ) -> WithPrevious: ...

    def delete(self, key: Text, **options: Any) -> Any:
        """Removes `key`. Returns the version of the removal, or 0 if the key did not exist. See `set` for options."""
        return self.client.delete(self.key(key), **options)

    @overload
    def scan(
        self, *, keys_only: Literal[False] = False, on_mismatch: OnMismatch = None, **options: Unpack[ScanOptions]
    ) -> Results[Record[Model]]: ...

    @overload
    def scan(self, *, keys_only: Literal[True], **options: Unpack[ScanOptions]) -> Results[bytes]: ...

    def scan(
        self, *, keys_only: bool = False, on_mismatch: OnMismatch = None, **options: Unpack[ScanOptions]
    ) -> Results[Any]:
        """Returns the records in the order of their keys, like `Client.scan`. See `find` for `on_mismatch`."""
        check_on_mismatch(on_mismatch)
        if check_bool("keys_only", keys_only):
            return self._namespace.keys(**options)
        self._namespace._select(options)
        return self.client.scan(**options)._converted(lambda record: self._fitting(record, on_mismatch))

    def count(self, **options: Unpack[RangeOptions]) -> int:
        """Returns the number of records in the collection, or in a `prefix` or a range of its keys."""
        return self._namespace.count(**options)

    def delete_range(self, *, dry_run: bool = False, **options: Unpack[RangeOptions]) -> int:
        """Removes the records in a `prefix` or a range of keys, and returns their number. prefix="" is all."""
        return self._namespace.delete_range(dry_run=dry_run, **options)

    def watch(
        self,
        key: Text | NoDefault = NoDefault.NO_DEFAULT,
        *,
        prefix: Text | None = None,
        index: tuple[str, ModelSelection] | None = None,
        on_mismatch: OnMismatch = None,
        **options: Unpack[StreamOptions],
    ) -> Watch[Model]:
        """Watches a `key`, a `prefix`, a value of an `index` of the model, or all records. See `Client.watch`.

        A change whose record or previous record does not fit raises ModelMismatch, and the watch can continue after it.
        With `on_mismatch` it is left out, and this function gets the error.
        """
        check_on_mismatch(on_mismatch)
        entry: Any = None
        if index is not None:
            if not isinstance(index, tuple) or len(index) != 2:
                raise wrong_type("index", 'a pair like ("by_city", "Paris")', index)
            query = self._checked_query(*index, {"timeout": options.get("timeout")})
            entry = (query["name"], query["value"])
        watch = self._namespace.watch(key, prefix=prefix, index=entry, **options)
        return watch._converted(lambda change: self._fitting_change(change, on_mismatch))

    def _fitting_change(self, change: Change[Any], on_mismatch: OnMismatch) -> Change[Model] | None:
        if not change.key.startswith(self.prefix):
            return None
        loaded: dict[str, Any] = {}
        for name, record in (("record", change.record), ("previous", change.previous)):
            if record is not None:
                loaded[name] = self._fitting(record, on_mismatch)
                if loaded[name] is None:
                    return None
        return replace(change, key=change.key.removeprefix(self.prefix), **loaded)

    def transaction(
        self,
        function: Callable[["TransactionScope[Model]"], Result],
        *,
        timeout: Duration | None = None,
    ) -> Result:
        """Runs `function` like `Client.transaction`, with the keys and objects of the collection."""
        from .transactions import run_transaction

        return run_transaction(self, function, timeout)

    def find(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        limit: int | None = None,
        **options: Unpack[ModelQueryOptions],
    ) -> Results[Record[Model]]:
        """Returns the records that the model's index `name` has for `value`, or all, in the order of the index.

        `value` is a value, `AnyOf`, `Between` or `StartsWith`; a tuple of these for leading fields; or a mapping from
        the names of these fields. `where` has the same for further indexes. See `Client.find` for the rest.

        A record that does not fit raises ModelMismatch. With `on_mismatch` it is left out, and this function gets the
        error. It still counts for `limit`.
        """
        check_options(options, ModelQueryOptions.__optional_keys__ | {"limit"})
        on_mismatch = check_on_mismatch(options.pop("on_mismatch", None))
        token = options.pop("page_token", None)
        query, indexes = self._query(name, value, options)
        matches = self.client.find(limit=limit, with_records=True, **query)
        matches._within(self.prefix, token, lambda match: match)
        matches._after_empty_page(partial(self._check_existence, indexes, options.get("timeout")))
        return matches._converted(lambda match: self._fitting(match.record, on_mismatch))

    def count_matches(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> int:
        """Returns the number of results that `find` has. The nodes count them, and send no records."""
        return self.client.count_matches(**self._checked_query(name, value, options))

    def count_by_value(
        self, name: str, value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT, **options: Unpack[ModelMatchOptions]
    ) -> list[ValueCount]:
        """Like `Client.count_by_value`. The values are those of the index, so an enum appears as its value."""
        return self.client.count_by_value(**self._checked_query(name, value, options))

    def delete_matches(
        self,
        name: str,
        value: ModelSelection | NoDefault = NoDefault.NO_DEFAULT,
        *,
        whole_index: bool = False,
        dry_run: bool = False,
        **options: Unpack[ModelMatchOptions],
    ) -> int:
        """Removes the records that `find` has, like `Client.delete_matches`, and returns their number.

        Raises ChangeRefused if an index has the defaults or earlier names of another model.
        """
        query = self._checked_query(name, value, options)
        # Another program may have rebuilt an index since it was checked.
        existing = (self.client._index_listing(options.get("timeout"))).indexes
        for index in map(self._index, (name, *(options.get("where") or ()))):
            if found := existing.get(index.definition.name):
                index.check_for_deleting(found)
        return self._namespace.delete_matches(whole_index=whole_index, dry_run=dry_run, **query)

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
        query = self._checked_query(name, value, options)
        return self.client.explain_query(limit=limit, descending=descending, **query)

    def _query(
        self, name: str, value: ModelSelection | NoDefault, options: ModelMatchOptions
    ) -> tuple[dict[str, Any], AbstractSet[ModelIndex]]:
        """The arguments of the client for a query in the terms of the model, and the indexes that it uses."""
        index = self._index(name)
        if not isinstance(where := options.get("where") or {}, Mapping):
            raise wrong_type("where", "a mapping from the names of indexes", where)
        conditions = {self._index(other): wanted for other, wanted in where.items()}
        for other in conditions:  # `_check_existence` raises an error where the client would warn
            self.client._suspicions.take("condition", other.definition.name)
        query = {
            **options,
            "name": index.definition.name,
            "value": value if isinstance(value, NoDefault) else index.selection(value),
            "where": {other.definition.name: other.selection(wanted) for other, wanted in conditions.items()},
        }
        return query, {index, *conditions}

    def _checked_query(
        self, name: str, value: ModelSelection | NoDefault, options: ModelMatchOptions
    ) -> dict[str, Any]:
        """Checks the definitions first: another index of the same name would count or delete other records."""
        check_options(options, ModelMatchOptions.__optional_keys__)
        query, indexes = self._query(name, value, options)
        self._check_existence(indexes, options.get("timeout"))
        return query

    def _fitting(self, record: Record, on_mismatch: OnMismatch) -> Record[Model] | None:
        try:
            return self.decoded(record)
        except ModelMismatch as error:
            if on_mismatch is None:
                raise
            on_mismatch(error)
            return None

    def _index(self, name: str) -> ModelIndex:
        if check_str("name", name) not in self._indexes:
            raise ModelMismatch(f"{self.model.__name__} has no index {name!r}{suggestion(name, self._indexes)}")
        return self._indexes[name]

    def _check_existence(self, indexes: AbstractSet[ModelIndex], timeout: Duration | None) -> None:
        """To the cluster an undeclared name is an index without entries, so a query of it would find nothing."""
        if indexes <= self._known_to_exist:
            return
        listing = self.client._index_listing(timeout)
        for index in indexes:
            if (name := index.definition.name) not in listing.indexes:
                raise Conflict(Reason.INDEX_NOT_READY, f"index {name!r} does not exist: call ensure_indexes() first")
        for index in indexes:
            index.check_definition(listing.indexes[index.definition.name], listing.latest_rules)
        self._known_to_exist |= indexes


def upsert_ttl_s(upsert: bool, ttl: Duration | None) -> float | None:
    if not check_bool("upsert", upsert) and ttl is not None:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "the ttl of a patch is for the record that upsert creates")
    return None if ttl is None else to_ttl_ms(ttl) / 1_000


def check_version(key: bytes, record: Record | None, if_version: int | None) -> None:
    if if_version is None:
        return
    check_int("if_version", if_version)
    if record is None or record.version != if_version:
        version = 0 if record is None else record.version
        message = f"{format_key(key)} has version {version}, not {if_version}"
        raise ConditionNotMet(Reason.CONDITION_NOT_MET, message, {"current_version": str(version)})


add_to_collection(Collection)
