# Written by `make client` from _async/collection.py: change that module instead.
"""Records as objects of a model. See docs/guide/models.md."""

import time
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar, Unpack, overload

from ..._internal.arguments import (
    Duration,
    NoDefault,
    Text,
    check_bool,
    check_int,
    check_keys,
    check_seconds,
    check_str,
    to_bytes,
    wrong_type,
)
from ...errors import ConditionNotMet, Conflict, InvalidRequest, Reason, RingholdError, format_key
from .._core.conflicts import conflict_pauses
from .._core.declared_indexes import DeclaredIndex
from .._core.hints import warn_program
from .._core.model_checks import MissedRecords, RecordChecker, RecordProblem
from .._core.model_indexes import ModelIndex, ModelQueryOptions, ModelSelection, indexes_of_model
from .._core.model_migrations import Migration, MigrationFunction, MigrationProgress
from .._core.model_patches import Amount, ModelPatch
from .._core.model_writes import ModelWriter, OnLoss
from .._core.models import ModelMismatch, check_is_object, is_model, load_model, suggestion
from .._core.value_codecs import Codec, Model
from .._transport.channels import now_s
from ..operations import DeleteOptions, GetManyOptions, ReadOptions, SetOptions
from ..results import Record
from .deprecated import add_to_collection
from .iterators import Results
from .migrations import PageMigration
from .probes import warn_of_missing_unique
from .run import Result

if TYPE_CHECKING:
    from .client import Client
    from .transactions import TransactionScope

Fallback = TypeVar("Fallback")

SAMPLE_RECORDS = 200
"""So many are checked at each start of a program."""


class Collection(Generic[Model]):
    """The records under a `prefix` as objects of a `model`. Keys in arguments and results are without the prefix.

    A name or a value that does not fit the model raises ModelMismatch. With `codec`, a view has the same objects.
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
        self._writer = ModelWriter(model, on_loss)
        self.codec: Codec[Model] = Codec(self._writer.encode, partial(load_model, model))
        self._indexes = indexes_of_model(model, prefix, check_str("index_prefix", index_prefix))
        self._unique_indexes = [each for each in self._indexes.values() if each.definition.unique]
        self._checker = RecordChecker(model=model, prefix=prefix, indexes=self._indexes)
        self._known_to_exist: set[ModelIndex] = set()

    def __repr__(self) -> str:
        return f"<Collection of {self.model.__name__} at {format_key(self.prefix)} in {self.client!r}>"

    def ensure_indexes(
        self, *, wait: bool = True, check_records: bool = True, timeout: Duration | None = None
    ) -> list[DeclaredIndex]:
        """Creates the indexes of the model that do not exist yet. Several processes may call it at the same time.

        Raises ChangeRefused if a name has another definition. With `wait` it returns when all are ready, and raises
        Conflict if a record can't be indexed. It drops no index.

        With `wait` and `check_records` it warns if an index does not find records by the values that `get` shows. For
        that it reads all records after a build, and otherwise the first 200.
        """
        check_bool("check_records", check_records)
        existing = {each.name: each for each in self.client.list_indexes(timeout=timeout)}
        for index in self._indexes.values():
            if found := existing.get(index.definition.name):
                index.check_definition(found)
        ready = {name for name, each in existing.items() if each.state == "READY"}
        for waits in (False, True) if wait else (False,):  # so the builds run side by side
            for index in self._indexes.values():
                name = index.definition.name
                if name not in existing or existing[name].state != "READY":
                    existing[name] = self.client.create_index(
                        name,
                        prefix=self.prefix,
                        fields=index.stored_fields,
                        unique=index.definition.unique,
                        wait=waits,
                        timeout=timeout,
                    )
        self._known_to_exist.update(self._indexes.values())
        if wait and check_records and self._indexes:
            has_built = any(each.definition.name not in ready for each in self._indexes.values())
            self._warn_of_missed_records(None if has_built else SAMPLE_RECORDS, timeout)
        return [existing[index.definition.name] for index in self._indexes.values()]

    def _warn_of_missed_records(self, limit: int | None, timeout: Duration | None) -> None:
        missed = MissedRecords(self._checker)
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
        problems: list[RecordProblem] = []
        for record in self.client.scan(prefix=self.prefix, timeout=timeout):
            problems += self._checker.problems(record)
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

    def get_many(self, keys: Iterable[Text], **options: Unpack[GetManyOptions]) -> list[Record[Model] | None]:
        """Returns the record of each key, or None, in the order of the keys."""
        records = self.client.get_many(map(self.key, check_keys(keys)), **options)
        return [None if each is None else self.decoded(each) for each in records]

    def set(self, key: Text, value: Model, **options: Unpack[SetOptions]) -> int:
        """Stores an object under `key`, and returns the new version. See `Client.set` for conditions and TTLs.

        Raises ModelMismatch if `get` would return another object. It replaces the whole record.
        """
        whole_key, encoded = self.key(key), self._writer.encode(value)
        self._before_write()
        return self.client.set(whole_key, encoded, **options)

    def _before_write(self) -> None:
        """Warns, once for each client, if a unique index of the model is missing. Transactions use it."""
        if unsure := [it.definition for it in self._unique_indexes if it not in self._known_to_exist]:
            warn_of_missing_unique(self.client, self.model, unsure)

    def patch(
        self,
        key: Text,
        changes: Mapping[str, object] | None = None,
        *,
        add: Mapping[str, Amount] | None = None,
        if_version: int | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Replaces the fields in `changes` and adds to those in `add`, atomically. Returns the new version.

        Nested fields have dotted names. Raises KeyNotFound without a record, and ConditionNotMet if it does not have
        `if_version`. The record is loaded, changed, validated and written back like in `Client.update`, with the
        fields that the model does not know. For a plain model the cluster does that in one step.
        """
        whole_key = self.key(key)
        patch = ModelPatch(writer=self._writer, changes=changes, amounts=add)
        self._before_write()
        if (parts := patch.for_cluster()) is not None:
            merge, sums = parts
            try:
                return self.client.patch(whole_key, merge, add=sums, if_version=if_version, timeout=timeout)
            except Conflict as error:
                if error.reason != Reason.RECORD_NOT_PATCHABLE:  # the model may read a number that is stored as text
                    raise
        timeout_s = self.client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
        deadline, pauses = now_s() + timeout_s, conflict_pauses()
        while True:
            record = self.client.get(whole_key, timeout=timeout)
            if if_version is not None and check_int("if_version", if_version) != record.version:
                message = f"{format_key(whole_key)} has version {record.version}, not {if_version}"
                raise ConditionNotMet(Reason.CONDITION_NOT_MET, message, {"current_version": str(record.version)})
            value, version = patch.applied_to(whole_key, record.value), record.version
            try:
                return self.client.set(
                    whole_key, value, record.indexes, keep_ttl=True, if_version=version, timeout=timeout
                )
            except ConditionNotMet:
                if now_s() >= deadline:
                    raise
                time.sleep(next(pauses))

    def delete(self, key: Text, **options: Unpack[DeleteOptions]) -> int:
        """Removes `key`. Returns the version of the removal, or 0 if the key did not exist."""
        return self.client.delete(self.key(key), **options)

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
        if unknown := options.keys() - ModelQueryOptions.__optional_keys__:
            hint = suggestion(min(unknown), sorted({"limit", *ModelQueryOptions.__optional_keys__}))
            raise TypeError(f"a query has no option {min(unknown)!r}{hint}")
        query: dict[str, Any] = dict(options)
        index, token = self._index(name), query.pop("page_token", None)
        if (on_mismatch := query.pop("on_mismatch", None)) is not None and not callable(on_mismatch):
            raise wrong_type("on_mismatch", "a function of the error", on_mismatch)
        if not isinstance(where := query.pop("where", None) or {}, Mapping):
            raise wrong_type("where", "a mapping from the names of indexes", where)
        conditions = {self._index(other): wanted for other, wanted in where.items()}
        for other in conditions:  # `_check_existence` raises an error where the client would warn
            self.client._suspicions.take("condition", other.definition.name)
        matches = self.client.find(
            index.definition.name,
            value if isinstance(value, NoDefault) else index.selection(value),
            where={other.definition.name: other.selection(wanted) for other, wanted in conditions.items()},
            limit=limit,
            with_records=True,
            **query,
        )
        matches._within(self.prefix, token, lambda match: match)
        matches._after_empty_page(partial(self._check_existence, {index, *conditions}, options.get("timeout")))
        return matches._converted(lambda match: self._fitting(match.record, on_mismatch))

    def _fitting(self, record: Record, on_mismatch: Callable[[ModelMismatch], object] | None) -> Record[Model] | None:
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
        existing = {each.name: each for each in self.client.list_indexes(timeout=timeout)}
        for index in indexes:
            if (name := index.definition.name) not in existing:
                raise Conflict(Reason.INDEX_NOT_READY, f"index {name!r} does not exist: call ensure_indexes() first")
            index.check_definition(existing[name])
        self._known_to_exist |= indexes


add_to_collection(Collection)
