# Written by `make client` from _async/model_spaces.py: change that module instead.
"""The key spaces of typed records. Collections and the views of `Codec.json(Model)` share all that looks into fields.

`wanted` is a call's `ModelFilter`. If it `is_plain`, the nodes evaluate it alone. Otherwise they select candidates, and
the client tests their objects (collection_matches.py).
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from ringhold.api.errors import ConditionNotMet, InvalidRequest, KeyNotFound, Reason, RingholdError, format_key
from ringhold.core.language.arguments import Duration, NoDefault, Text, check_bool, check_int, check_seconds, wrong_type
from ringhold.core.language.documents.edit_arguments import fill_new_ttl
from ringhold.core.wire.hash_tags import tag_of

from ..._blocking.diagnostics import Diagnostics
from ..._blocking.iterators import Matches, Results
from ..._blocking.key_spaces import Options
from ..._blocking.match_patches import MatchPatches
from ..._blocking.queries import Query
from ..._blocking.run import read_and_write
from ..._blocking.sampler import Scope
from ..._blocking.sender import sender_of
from ..._blocking.transaction_queries import TransactionSelection
from ..._blocking.watch import Watch
from ..._core.match_patches import PatchRun, check_filter, request_without_edits
from ..._core.model_mismatch import ModelMismatch
from ..._core.query_pages import criteria_of, query_request
from ..._core.value_codecs import Codec, Model, decoded_record, encoded_for
from ..._core.wire import CheckedFilter
from ..._core.zone_advice import with_model_remedy
from ..._transport.channels import now_s
from ...operations import Filter, Increment, Patch, check_patch_ttl, checked_ttl_ms, literal_ttl
from ...results import Key, QueryExplanation, Record, ValueCount
from ..checks import SelectedEntries
from ..options import OnMismatch
from ..queries.continued_filters import ContinuedFilter
from ..queries.orders import ModelOrder
from ..queries.selections import ModelFilter, PlannedSelection
from ..schema.clock_gaps import NEAR_GAP, SKIPPED
from ..schema.loading import load_model
from ..schema.shards import CollectionKeys
from ..unknown_fields import GivenObject
from ..writes.patches import ModelPatch
from ..writes.writer import ModelWriter
from .collection_indexes import CollectionIndexes
from .collection_matches import (
    Deletion,
    aggregate_in_nodes,
    check_readings,
    count_tested,
    keep_matches,
    pages_of,
)
from .collection_queries import ModelSource, PlannedCalls, PlannedPages, run_planned
from .index_lookups import CollectionLookup, Lookup
from .json_spaces import JsonSpace

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._blocking.client import Client
    from ..queries.aggregates import ModelAggregation

CONDITIONS = ("if_absent", "if_present", "if_version")


class ModelSpace(JsonSpace[Model, Key], ABC):
    """Filters, sorts, aggregates and patches records by their objects (P18, P21), with the names of Python."""

    keeps_unknown_fields = True

    keys: CollectionKeys
    indexes: CollectionIndexes

    def filter_of(self, given: Filter | None) -> ModelFilter:
        return ModelFilter(model=self.keys.model, given=given)

    @abstractmethod
    def patch_of(self, changes: Any, edits: Options) -> ModelPatch: ...

    def aggregation_of(self, **arguments: Any) -> "ModelAggregation":
        from ..queries.aggregates import ModelAggregation

        return ModelAggregation(model=self.keys.model, **arguments)

    # Results

    def fitting(
        self, record: Record, on_mismatch: OnMismatch, wanted: ModelFilter | None = None
    ) -> Record[Model, Key] | None:
        """Loads a record for a result. Returns None to leave it out, because its object does not match `wanted`.

        A record that does not fit the model raises ModelMismatch. `on_mismatch` gets that error instead, and the record
        is left out too.
        """
        try:
            found = self.decoded(record)
            return found if wanted is None or wanted.holds_for(found.value, record) else None
        except ModelMismatch as error:
            if on_mismatch is None:
                raise
            on_mismatch(error)
            return None

    def fitting_key(self, whole_key: bytes, on_mismatch: OnMismatch) -> Key | None:
        try:
            return self.own_key(whole_key)
        except ModelMismatch as error:
            if on_mismatch is None:
                raise
            on_mismatch(error)
            return None

    def converter(self, on_mismatch: OnMismatch, wanted: ModelFilter) -> Callable[[Record], Record[Model, Key] | None]:
        """Returns the function that turns each record of a query into its result, as `fitting` does.

        Usually the nodes have evaluated the whole filter and no `on_mismatch` is given. Then loading is all there is to
        do, and leaving out the test and the handler saves time for every record.
        """
        if on_mismatch is None and not wanted.checks_objects:
            return self.decoded
        return lambda record: self.fitting(record, on_mismatch, wanted)

    # Patches

    def patched(self, record: Record, changes: Any, edits: Options, given: Sequence[GivenObject] = ()) -> bytes:
        history = given[0].history if given else None
        return self.keys.checked(
            record.key, self.patch_of(changes, edits).applied_to(record.key, record.value, history)
        )

    def upserted(self, whole_key: bytes, changes: Any, edits: Options) -> bytes:
        return self.keys.checked(whole_key, self.patch_of(changes, edits).created(whole_key))

    def patch(self, key: Any, changes: Any, return_record: bool, options: Options) -> int | Record[Model, Key]:
        whole_key, patch = self.key(key), self.patch_of(changes, options)
        ttl_s, keep_ttl, upsert = ttl_options(options)
        conditions = {name: options[name] for name in CONDITIONS if name in options}
        timeout = options.get("timeout")
        wanted = self.condition_of(options)
        self.before_write(whole_key)
        # The cluster can apply a simple patch without a read, but knows nothing of the model. So the client reads first
        # if it must return the object, which might not load, or if the patch could move the record to another shard.
        may_skip_read = not check_bool("return_record", return_record) and not self.keys.depend_on(patch.paths)
        if (
            may_skip_read
            and wanted is None
            and (operation := patch.operation(whole_key, ttl_s, keep_ttl, **conditions))
        ):
            sender = sender_of(self.client)
            try:
                return cast("int", sender.run(sender.core.patch(operation, timeout, return_record=False)))
            except KeyNotFound:
                if not upsert:  # the cluster's own upsert knows neither defaults nor required fields
                    raise
            except RingholdError as error:
                # The cluster can't edit a field that the record lacks, but the client can start from its default.
                if error.reason not in (Reason.RECORD_NOT_PATCHABLE, Reason.PATCHES_TOO_LARGE):
                    raise
        timeout_s = self.client.default_timeout_s if timeout is None else check_seconds("timeout", timeout)
        missing: Any = None if upsert or conditions.get("if_present") else NoDefault.NO_DEFAULT

        def read() -> Record | None:
            present: Record | None = self.client.get(whole_key, default=missing, timeout=timeout)
            check_condition(whole_key, present, **conditions)
            if wanted is not None and present is not None and not wanted.matches(present):
                problem, details = "does not match the filter", {"current_version": str(present.version)}
                raise ConditionNotMet(Reason.CONDITION_NOT_MET, f"{format_key(whole_key)} {problem}", details)
            return present

        def write(present: Record | None) -> Record:
            return self.store_patched(whole_key, present, patch, ttl_s, keep_ttl, timeout)

        written = read_and_write(read, write, now_s() + timeout_s)
        return self.decoded(written) if return_record else written.version

    def condition_of(self, options: Options) -> ModelFilter | None:
        """The `if_matches` of a patch. The client tests the object, and writes only to the version it has tested."""
        if (given := options.get("if_matches")) is None:
            return None
        if any(options.get(name) for name in ("upsert", *CONDITIONS)):
            raise InvalidRequest(Reason.CONDITION_INVALID, "if_matches can't go with upsert or another condition")
        wanted = self.filter_of(given)
        wanted.check_for_changes()
        return wanted

    def store_patched(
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
            value = self.keys.checked(whole_key, patch.created(whole_key))
            version = self.client.set(whole_key, value, ttl=literal_ttl(ttl_s), if_absent=True, timeout=timeout)
            return Record(whole_key, value, version, create_version=version, indexes={}, ttl_s=ttl_s)
        value = self.keys.checked(whole_key, patch.applied_to(whole_key, present.value))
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

    def patch_matches(self, filter: Filter, changes: Any, options: Any) -> int:
        return self.patch_objects(filter, changes, options)

    def patch_objects(self, filter: Filter | None, changes: Any, options: Any) -> int:
        """Works like `patch_matches`. A query calls it with the filter that it has already been given."""
        selection = PlannedSelection(
            keys=self.keys, given=check_filter(filter), may_scan=options.get("allow_scan", False)
        )
        wanted = selection.filter
        wanted.check_for_changes()
        request = request_without_edits(selection.criteria()["filter"], options, selection.prefix)
        patch = self.patch_of(changes, options)
        keep_ttl = options.get("keep_ttl", True)
        if not patch.paths and keep_ttl:
            raise InvalidRequest(Reason.PATCH_INVALID, "a patch needs fields to change, an edit or a new TTL")
        calls = PlannedCalls(client=self.client, indexes=self.indexes, options=options)
        if request.dry_run and not wanted.is_plain:
            run = PatchRun(options, self.prefix)
            run.add_page(calls.count(selection), [], b"")
            return run.result()
        if not wanted.is_plain or self.keys.depend_on(patch.paths) or (edits := patch.edits_for_cluster()) is None:
            request.only_keys = True
        else:
            request.edits.CopyFrom(edits)
            fill_new_ttl(request.edits, options.get("ttl"), keep_ttl)

        def by_model(record: Record) -> bytes | None:
            if not wanted.matches(record):
                return None
            return self.keys.checked(record.key, patch.applied_to(record.key, record.value))

        finished: list[MatchPatches] = []

        def run_pages(chosen: PlannedSelection) -> int:
            check_readings(wanted, partial(calls.candidates, chosen))
            request.criteria.filter = chosen.criteria()["filter"]
            chosen.fill(request.criteria)
            patches = MatchPatches(
                client=self.client, request=request, options=options, key_prefix=self.prefix, by_model=by_model
            )
            patched = patches.run()
            if chosen.probes and not request.dry_run:  # `run_planned` repeats them
                chosen.probes = [each for each in chosen.probes if not each.may_find_change_of(patch.paths)]
                finished.append(patches)
            return patched

        self.before_write()
        try:
            return run_planned(self.indexes, selection, run_pages, options.get("timeout"), writes=True)
        except RingholdError as error:
            if not finished:
                raise
            raise finished[0].interruption(error) from error  # a retry would patch the records again

    # Ranges of keys

    def scan(self, options: Options, *, keys_only: bool) -> Results[Any]:
        whole = self.whole_range(options)
        token = whole.pop("page_token", None)
        continued = ContinuedFilter(model=self.keys.model, given=whole.pop("filter", None), token=token)
        wanted, on_mismatch = self.filter_of(continued.given), whole.pop("on_mismatch", None)
        needs_records = not keys_only or not wanted.is_plain
        records: Results[Any] = self.client.scan(keys_only=not needs_records, filter=wanted.sent, **whole)
        records._pages.origin = None if continued.given is None else continued
        records._pages.begin(token)
        keep_matches(wanted, records._pages)
        if not needs_records:
            return records._converted(lambda key: self.fitting_key(key, on_mismatch))
        if keys_only:
            return records._converted(lambda it: self.fitting_key(it.key, on_mismatch) if wanted.matches(it) else None)
        return records._converted(self.converter(on_mismatch, wanted))

    def count(self, options: Options) -> int:
        whole = self.whole_range(options)
        wanted = self.filter_of(whole.pop("filter", None))
        self.indexes.check_key_type(self.keys, whole.get("timeout"))
        count = partial(self.client.count, **whole)
        if wanted.sent is None:
            return count()
        scan = partial(self.client.scan, **whole)
        return count_tested(wanted, lambda text: count(filter=text), lambda: pages_of(scan(filter=wanted.sent)))

    def delete_range(self, options: Options, *, dry_run: bool) -> int:
        wanted = self.filter_of(options.get("filter"))
        wanted.check_for_changes()
        whole = self.range_to_delete({**options, "filter": wanted.sent}, dry_run)
        self.indexes.check_key_type(self.keys, whole.get("timeout"), writes=True)
        if wanted.is_plain:
            return self.client.delete_range(dry_run=dry_run, **whole)
        records = self.client.scan(**whole)
        is_meant = partial(SelectedEntries(self.keys.model, ()).is_to_be_deleted, wanted)
        if not dry_run:
            check_readings(wanted, partial(self.client.scan, **whole))
            deletion = Deletion(client=self.client, is_meant=is_meant, timeout=whole.get("timeout"))
            return deletion.run(lambda: pages_of(records))
        count = 0
        for record in records:
            count += is_meant(record, record)
        return count

    # Queries

    def query(self, filter: Filter | None, options: Options) -> Query[Record[Model, Key]]:
        return Query(ModelSource(space=self, filter=filter, given=options))

    def transaction_selection(self, filter: Filter | None, options: Options) -> TransactionSelection:
        if options["prefix"] not in ("", b""):
            raise InvalidRequest(Reason.QUERY_INVALID, "the query of a collection takes no prefix: use shard(value)")
        if (hash_tag := options["hash_tag"]) is not None:
            self.keys.hash_tag(hash_tag, ())  # refuses one beside a shard key
        may_scan = options["allow_scan"] or tag_of(criteria_of(None, self.keys.indexed_prefix, hash_tag)) is not None
        selection = PlannedSelection(keys=self.keys, given=filter, order_by=options["order_by"], may_scan=may_scan)
        stored, wanted = selection.criteria(), selection.filter
        criteria = criteria_of(stored["filter"], stored["prefix"], hash_tag, may_scan)
        request = query_request(criteria, stored["order_by"], None)

        def in_order(order: ModelOrder, record: Record) -> Record[Model, Key]:
            found = self.decoded(record)
            wanted.holds_for(found.value, record)  # raises for a doubtful record, which `may_match` has let through
            order.check_next(found.value, record.key)
            return found

        return TransactionSelection(
            diagnostics=Diagnostics(self.client).selecting(Scope(), CheckedFilter()),
            request=request,
            converter=lambda: partial(in_order, copy(selection.order)),
            may_match=None if wanted.is_plain else wanted.may_match,
            through=PlannedPages(indexes=self.indexes, selection=selection, timeout=options["timeout"]).answer,
        )

    def aggregate(self, measures: "Measures", options: Options) -> "Aggregate":
        return self.aggregate_objects(measures, options.get("filter"), options)

    def aggregate_objects(self, measures: "Measures", filter: Filter | None, options: Options) -> "Aggregate":
        """Works like `aggregate`. A query calls it with the filter that it has already been given."""
        from ..._blocking.aggregates import aggregate_in_client, fetch_aggregate
        from ..queries.aggregates import has_equal_groups

        allow_scan, groups_max = options.get("allow_scan", False), options.get("groups_max")
        timeout = options.get("timeout")
        asked = self.aggregation_of(
            measures=measures, group_by=options.get("group_by", ()), skip_invalid=options.get("skip_invalid", False)
        )
        selection = PlannedSelection(keys=self.keys, given=filter, may_scan=allow_scan)
        calls = PlannedCalls(client=self.client, indexes=self.indexes, options=options)

        def compute(chosen: PlannedSelection) -> "Aggregate":
            wanted = chosen.filter
            criteria = criteria_of(
                wanted.sent or CheckedFilter("{}"), selection.prefix, options.get("hash_tag"), allow_scan
            )
            chosen.fill(criteria)
            fetch = partial(fetch_aggregate, sender_of(self.client), criteria, groups_max=groups_max, timeout=timeout)
            result = aggregate_in_nodes(wanted, asked, fetch)
            if result is None or has_equal_groups(result):
                records = calls.walk(chosen)
                result = aggregate_in_client(records, wanted.matches, asked.document, asked.loaded, groups_max)
            for field, filters in asked.skipped_times(result):
                if (text := wanted.among(filters)) is None or calls.query(chosen, text).count():
                    raise field.error(SKIPPED)
            return result

        self.indexes.check_key_type(self.keys, timeout)
        return run_planned(self.indexes, selection, compute, timeout)

    # Lookups

    @abstractmethod
    def lookup(self, name: str, value: Any, options: Options) -> Lookup: ...

    def candidates(self, name: str, value: Any, given: Options) -> tuple[Matches[Any], ModelFilter]:
        """Returns the stored matches of a `find`, and the filter that their objects must pass."""
        options = dict(given)
        token = options.pop("page_token", None)
        continued = ContinuedFilter(model=self.keys.model, given=options.get("filter"), token=token)
        lookup = self.lookup(name, value, {**options, "filter": continued.given})
        lookup.require_current_computed()
        matches = lookup.found(self.keys.indexed_prefix)
        matches._pages.origin = None if continued.given is None else continued
        matches._pages.begin(token, self.keys.indexed_prefix)
        keep_matches(lookup.wanted, matches._pages)
        lookup.check_pages(matches)
        return matches, lookup.wanted

    def count_matches(self, name: str, value: Any, given: Options) -> int:
        return self.lookup(name, value, given).count()

    def count_by_value(self, name: str, value: Any, given: Options) -> list[ValueCount]:
        return self.lookup(name, value, given).count_by_value()

    def delete_matches(self, name: str, value: Any, options: Options) -> int:
        selecting = dict(options)
        whole_index, dry_run = (check_bool(each, selecting.pop(each)) for each in ("whole_index", "dry_run"))
        return self.lookup(name, value, selecting).delete(whole_index=whole_index, dry_run=dry_run)

    def explain_query(self, name: str, value: Any, options: Options, **page: Any) -> QueryExplanation:
        (lookup := self.lookup(name, value, options)).check()
        return self.client.explain_query(lookup.name, lookup.value, **page, **lookup.options)

    def watch(self, key: Any, prefix: Text | None, options: Options, on_mismatch: OnMismatch) -> Watch[Model, Key]:
        if (index := options.get("index")) is not None:
            if not isinstance(index, tuple) or len(index) != 2:
                raise wrong_type("index", 'a pair like ("by_city", "Paris")', index)
            (lookup := self.lookup(index[0], index[1], {"timeout": options.get("timeout")})).check()
            if not lookup.wanted.is_plain:
                raise ModelMismatch(f"a field of {self.keys.model.__name__} {NEAR_GAP}")
            options = {**options, "index": (lookup.name, lookup.value)}
        return super().watch(key, prefix, options, on_mismatch)


class CollectionSpace(ModelSpace[Model, Key]):
    """The records of a collection or of one of its shards, with their key type, shard key and unique indexes."""

    def __init__(
        self, *, client: "Client", keys: CollectionKeys, indexes: CollectionIndexes, writer: ModelWriter
    ) -> None:
        super().__init__(client=client, prefix=keys.prefix, codec=Codec(writer.encode, partial(load_model, keys.model)))
        self.keys = keys
        self.indexes = indexes
        self.writer = writer

    def key(self, key: Any) -> bytes:
        return self.keys.whole(key)

    def own_key(self, whole_key: bytes) -> Key:
        return cast("Key", self.keys.own(whole_key))

    def loaded(self, whole_key: bytes, stored: bytes) -> Model:
        return cast("Model", self.keys.loaded(whole_key, stored))

    def decoded(self, record: Record[Any]) -> Record[Model, Key]:
        value = self.keys.loaded(record.key, record.value)
        return decoded_record(record, self.keys.own(record.key), value)

    def encoded(
        self, whole_key: bytes, value: Model, stored: bytes | None = None, given: Sequence[GivenObject] = ()
    ) -> bytes:
        if stored is None:
            return self.keys.checked(whole_key, encoded_for(self.writer.encode, whole_key, value))
        text = self.writer.encode_over(whole_key, stored, value, given, self.indexes.entries)
        return self.keys.checked(whole_key, text)

    def patch_of(self, changes: Any, edits: Options) -> ModelPatch:
        return ModelPatch(writer=self.writer, changes=changes, amounts=edits.get("add"), edits=edits)

    def lookup(self, name: str, value: Any, options: Options) -> Lookup:
        return CollectionLookup(space=self, name=name, value=value, options=options)

    def before_write(self, *whole_keys: bytes) -> None:
        self.indexes.before_write(whole_keys)

    def whole_operation(self, operation: Any) -> Any:
        if isinstance(operation, Patch | Increment):
            raise TypeError("in a batch, Patch and Increment would bypass the model: use patch, or a transaction")
        return super().whole_operation(operation)

    def check_numbers(self) -> None:
        """Refuses nothing: the records are JSON, which spells a number as the nodes do."""

    def batch(self, whole: Sequence[Any], request_id: bytes | None, timeout: Duration | None) -> list[Any]:
        results = super().batch(whole, request_id, timeout)
        for result in results:
            if isinstance(result, InvalidRequest):
                result.message = with_model_remedy(result.message)
        return results


def ttl_options(options: Options) -> tuple[float | None, bool, bool]:
    """Checks the options of a patch, and returns its TTL in seconds, `keep_ttl` and `upsert`."""
    ttl, keep_ttl, upsert = options.get("ttl"), options.get("keep_ttl", True), options.get("upsert", False)
    check_patch_ttl(ttl, keep_ttl, upsert=check_bool("upsert", upsert))
    return None if ttl is None else checked_ttl_ms(ttl) / 1_000, keep_ttl, upsert


def check_condition(
    key: bytes, record: Record | None, if_absent: bool = False, if_present: bool = False, if_version: int | None = None
) -> None:
    version = 0 if record is None else record.version
    if if_version is not None and (check_int("if_version", if_version) != version or record is None):
        problem = f"has version {version}, not {if_version}"
    elif check_bool("if_present", if_present) and record is None:
        problem = "does not exist"
    elif check_bool("if_absent", if_absent) and record is not None:
        problem = "exists"
    else:
        return
    raise ConditionNotMet(Reason.CONDITION_NOT_MET, f"{format_key(key)} {problem}", {"current_version": str(version)})
