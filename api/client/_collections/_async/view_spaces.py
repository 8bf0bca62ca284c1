"""The key spaces of views with `Codec.json(kind)`. See docs/guide/records.md.

If the kind is a model, the view runs the code of collections, after view_notation.py has rewritten its arguments.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from dataclasses import fields as dataclass_fields
from functools import cached_property
from hashlib import blake2b
from itertools import groupby
from types import NoneType
from typing import TYPE_CHECKING, Any, Literal, Self, get_origin

import msgspec
from typing_extensions import is_typeddict

from ringhold.api.errors import AccessDenied, Conflict, InvalidRequest, Reason, RingholdError, error_for, format_key
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.arguments import Duration
from ringhold.core.language.documents.relations import field_relates
from ringhold.core.language.values.paths import names_of
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.declared_indexes import field_texts
from ringhold.core.wire.transactions import Operator
from ringhold.ring.feature_levels import JUDGMENTS_LEVEL

from ..._async import timers
from ..._async.iterators import AsyncMatches
from ..._async.key_spaces import AsyncKeySpace, IndexForm, Options
from ..._async.queries import AsyncQuery
from ..._async.sender import sender_of
from ..._async.transact import AsyncTransaction
from ..._async.transaction_queries import TransactionSelection
from ..._core.conflicts import conflict_pauses
from ..._core.model_mismatch import ModelMismatch
from ..._core.record_changes import patched_value
from ..._core.value_codecs import CODECS, Codec, Model, writer_of
from ..._core.wire import cluster_delete_request
from ..._transport.channels import now_s
from ...operations import (
    EDIT_NAMES,
    AggregateOptions,
    Compare,
    CompareField,
    Filter,
    Get,
    JsonOperand,
    Patch,
    QueryOptions,
    branch_of,
    comparison_of,
    relation_of,
)
from ...results import Match, Record, TransactionResult
from ..options import check_options
from ..queries.filters import stored_filter
from ..queries.operands import Notation, doubts_about, meant_by, stored_operand, sure_relations
from ..queries.selections import LOAD_ERRORS, ModelFilter
from ..schema.descriptors import FieldDescriptor, descriptor_at, descriptor_of
from ..schema.keys import KeyType
from ..schema.loading import load_model
from ..schema.models import alternatives, annotation_parts, check_is_object, is_model, model_fields, parsed
from ..schema.objects import is_same
from ..schema.pydantic_versions import check_pydantic_version
from ..schema.shards import CollectionKeys
from ..unknown_fields import GivenObject
from ..view_notation import (
    IndexFieldForm,
    ViewAggregation,
    check_exists,
    field_at,
    index_field,
    merge_members,
    own_filter,
    own_order,
    view_patch,
)
from ..writes.patches import ModelPatch
from ..writes.writer import ModelWriter
from .index_lookups import AsyncLookup
from .json_spaces import AsyncJsonSpace
from .model_spaces import CONDITIONS, AsyncModelSpace, ttl_options
from .view_indexes import AsyncViewIndexes, AsyncViewLookup

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import Measures
    from ringhold.core.language.aggregates.results import Aggregate

    from ..._async.client import AsyncClient

JSON_TYPES = (Any, object, dict, list, str, int, float, bool, NoneType, Literal)
RELATIONS = {"<": "$lt", "<=": "$lte", ">": "$gt", ">=": "$gte", "==": "$eq", "!=": "$ne"}
AS_STORED = 'To work with what is stored, make this call on with_codec("json")'
OPPOSITES: Mapping[str, Operator] = {"<": ">=", "<=": ">", ">": "<=", ">=": "<", "==": "!=", "!=": "=="}
NEEDS_JUDGMENTS = (
    "the client must compare this field, because of a default, a validator or another spelling. With a request_id or "
    "an `otherwise` that writes, that needs a cluster of this release: run `ringhold cluster upgrade`, or use "
    f"transaction(). {AS_STORED}"
)
KEEPS_CHANGING = "other writes keep changing a compared record; nothing was changed"
NO_VERSION = 2**63 - 1
"""No record has it, so a comparison with it fails until the client has seen the record."""


def typed_space_of(client: "AsyncClient", prefix: bytes, codec: Codec[Model]) -> AsyncKeySpace[Model]:
    writer = writer_of(codec)
    assert writer is not None
    kinds = [each for each in alternatives(writer.model) if each is not NoneType]
    if len(kinds) == 1 and is_model(kinds[0]):
        return AsyncModelViewSpace(client=client, prefix=prefix, codec=codec, model=kinds[0])
    return AsyncTypedSpace(client=client, prefix=prefix, codec=codec)


class AsyncTypedSpace(AsyncJsonSpace[Model]):
    """The values of any type. The nodes may read their fields only if loading converts none of them."""

    keeps_unknown_fields = True

    @property
    def _codec_writer(self) -> ModelWriter:
        writer = writer_of(self.codec)
        assert writer is not None
        return writer

    def encoded(
        self, whole_key: bytes, value: Model, stored: bytes | None = None, given: Sequence[GivenObject] = ()
    ) -> bytes:
        if stored is None:
            return super().encoded(whole_key, value)
        return self._codec_writer.encode_over(whole_key, stored, value, given)

    def check_fields(self, use: str, reason: Reason = Reason.QUERY_INVALID) -> None:
        if not is_plain_json(kind := self._codec_writer.model):
            raise ModelMismatch(f"{use} needs the codec of one model, or of plain JSON, and not {kind}. {AS_STORED}")

    def check_patches(self) -> None:
        if (kind := self._codec_writer.model) not in (Any, object, dict, dict[str, Any], dict[str, object]):
            raise ModelMismatch(f"a patch could leave a value that is no {kind}: use update(). {AS_STORED}")


@dataclass(frozen=True, slots=True)
class LoadedPatch:
    """A patch in a batch for which the client must load the record."""

    given: Patch


@dataclass(frozen=True, slots=True)
class DoubtfulComparison:
    """A comparison of a `field` that a record may lack or spell otherwise. `wanted` is its meaning for the objects.

    A *proof* holds on the nodes only if the loaded field has a certain relation to the operand. `proofs` has them by
    operator, and lacks those that only the client can test.
    """

    sent: CompareField
    field: FieldDescriptor
    wanted: ModelFilter
    proofs: Mapping[str, Sequence[CompareField]]

    @property
    def has_proof(self) -> bool:
        return self.sent.operator in self.proofs

    @property
    def for_nodes(self) -> CompareField:
        """The proof to try before the client has seen the record."""
        return self.proofs[self.sent.operator][0]

    def holds_for(self, record: Record) -> bool:
        holds = self.wanted.matches(record)
        has_one_type = not self.field.may_be_array and len(self.field.classes) == 1
        if not has_one_type and holds != holds_on_nodes(self.sent, record.value):  # a filter takes any type or element
            raise self.field.error(f"has several types, and {format_key(record.key)} is in doubt: use transaction()")
        return holds

    def judgment(self, record: Record | None) -> kv_pb2.Comparison:
        """The model's verdict on a record, together with what the nodes must find for it to be still right.

        If the nodes can read the field, the verdict outlasts the writes that leave it true. Otherwise it is only
        good for this version.
        """
        holds = record is not None and self.holds_for(record)
        judgment = kv_pb2.Judgment(relation=relation_of(self.sent), holds=holds)
        proofs = self.proofs.get(self.sent.operator if holds else OPPOSITES[self.sent.operator], ())
        if record is None:
            judgment.if_condition.absent = True
        elif proof := next((each for each in proofs if holds_on_nodes(each, record.value)), None):
            judgment.if_relation.CopyFrom(relation_of(proof))
        else:
            judgment.if_condition.version = record.version
        return kv_pb2.Comparison(key=comparison_of(self.sent).key, judgment=judgment)


class ViewKeys(CollectionKeys):
    is_of_view = True


class AsyncModelViewSpace(AsyncTypedSpace[Model], AsyncModelSpace[Model, bytes]):
    """The objects of one `model`. It stores them as its codec does, and enforces none of the model's indexes."""

    def __init__(self, *, client: "AsyncClient", prefix: bytes, codec: Codec[Model], model: type) -> None:
        super().__init__(client=client, prefix=prefix, codec=codec)
        self.keys = ViewKeys(model=model, prefix=prefix, key_type=KeyType(bytes))

    @cached_property
    def indexes(self) -> AsyncViewIndexes:  # type: ignore[override]
        return AsyncViewIndexes(client=self.client, keys=self.keys, index_prefix="")

    @cached_property
    def model(self) -> type:
        """The model, for a call that uses its fields. Other calls also take a model that no collection does."""
        check_pydantic_version(self.keys.model)
        check_is_object(self.keys.model)
        return self.keys.model

    def _within(self, options: Options) -> Self:
        """The same space for one call, whose queries select only the keys under its further `prefix`."""
        whole = self.whole_prefix(options.get("prefix", b""))
        routing = {name: options[name] for name in ("hash_tag", "consistency") if options.get(name) is not None}
        if whole == self.prefix and not routing:
            return self
        space = copy(self)
        vars(space).pop("indexes", None)
        space.keys = copy(self.keys)
        space.keys.indexed_prefix = whole
        space.indexes.routing = routing
        return space

    def _own(self, filter: Filter | None) -> Any:
        if filter is not None:
            check_exists(self.model, filter := own_filter(self.model, filter))
        return filter

    def filter_of(self, given: Filter | None) -> ModelFilter:
        return super().filter_of(self._own(given))

    def patch_of(self, changes: Any, edits: Options) -> ModelPatch:
        return view_patch(
            ModelWriter(self.model, "allow" if self._codec_writer.allows_loss else "refuse"), changes, edits
        )

    def aggregation_of(self, **arguments: Any) -> ViewAggregation:
        return ViewAggregation(model=self.model, **arguments)

    def index_forms(
        self, fields: Iterable[str] | None, filter: Filter | None, rules: int | None = None
    ) -> list[IndexForm]:
        """An index of an earlier release lacks the model's defaults, and has the filter as it was given."""
        texts = None if fields is None else field_texts(fields)
        stored = stored_filter(self.model, own_filter(self.model, filter)) if filter else filter
        kinds = list(IndexFieldForm) if rules is None else [IndexFieldForm.ORDERED]  # earlier rules know no defaults
        forms = [(texts and [index_field(self.model, each, form) for each in texts], stored) for form in kinds]
        forms += [(texts, stored), (forms[-1][0], filter), (texts, filter)]
        return [each for at, each in enumerate(forms) if each not in forms[:at]]

    def range_to_delete(self, options: Options, dry_run: bool) -> dict[str, Any]:
        """Refuses all keys of the cluster, as the client would if the nodes could evaluate the filter."""
        whole = super().range_to_delete(options, dry_run)
        cluster_delete_request(*map(whole.get, ("prefix", "start", "end")), whole_cluster=False, dry_run=dry_run)
        return whole

    # Queries

    def query(self, filter: Filter | None, options: Options) -> AsyncQuery[Record[Model]]:
        space, given = self._within(options), {name: each for name, each in options.items() if name != "prefix"}
        check_options(given, QueryOptions.__optional_keys__)
        refuse_projection(self.keys.model, given)
        return AsyncModelSpace.query(space, self._own(filter), self._with_own_order(given))

    def _with_own_order(self, options: Options) -> Options:
        return (
            {**options, "order_by": own_order(self.model, options["order_by"])} if options.get("order_by") else options
        )

    def transaction_selection(self, filter: Filter | None, options: Options) -> TransactionSelection:
        space, rest = self._within(options), {**self._with_own_order(options), "prefix": b""}
        return AsyncModelSpace.transaction_selection(space, self._own(filter), rest)

    async def aggregate(self, measures: "Measures", options: Options) -> "Aggregate":
        check_options(options, AggregateOptions.__optional_keys__)
        space = self._within(options)
        return await space.aggregate_objects(measures, self._own(options.get("filter")), options)

    async def patch_matches(self, filter: Filter, changes: Any, options: Any) -> int:
        space = self._within(options)
        return await space.patch_objects(self._own(filter), changes, {**options, "prefix": b""})

    # Lookups

    def lookup(self, name: str, value: Any, options: Options) -> AsyncLookup:
        refuse_projection(self.keys.model, options)
        # A lookup's prefix is that of a value.
        space: AsyncModelSpace[Model, bytes] = self._within({**options, "prefix": b""})
        return AsyncViewLookup(space=space, name=name, value=value, options=options)

    def find(self, name: str, value: Any, given: Options) -> AsyncMatches[Any]:
        matches, wanted = self.candidates(name, value, given)

        def tested(match: Match) -> Match[Any] | None:
            found = self.decoded_match(match)
            return found if wanted.holds_for(found.record.value, match.record) else None

        matches._converted(tested)
        return matches

    # Operations that the cluster executes without the model

    async def patch(self, key: Any, changes: Any, return_record: bool, options: Options) -> int | Record[Model]:
        given = dict(options)
        timeout = given.pop("timeout", None)
        operation = Patch(key, changes, **given)  # refuses an unknown option
        if operation.request_id is None and operation.anchor is None:
            return await super().patch(key, changes, return_record, options)
        sender = sender_of(self.client)
        done = await sender.run(sender.core.patch(self._for_cluster(operation), timeout, return_record))
        return self.decoded_after_patch(done) if isinstance(done, Record) else done

    def whole_operation(self, operation: Any) -> Any:
        if isinstance(operation, Patch):
            has_id = operation.request_id is not None or operation.anchor is not None
            return self._for_cluster(operation) if has_id else self._whole_patch(operation) or LoadedPatch(operation)
        if isinstance(operation, CompareField):
            return self._whole_comparison(operation)
        return super().whole_operation(operation)

    def conditional_operation(self, operation: Any) -> Any:
        """A conditional transaction has one codec for all its keys, so it may name the fields of other records."""
        if isinstance(operation, Patch | CompareField) and self._is_foreign(operation):
            return AsyncKeySpace(client=self.client, prefix=self.prefix, codec=CODECS["json"]).whole_operation(
                operation
            )
        return self._for_cluster(operation) if isinstance(operation, Patch) else self.whole_operation(operation)

    async def batch(self, whole: Sequence[Any], request_id: bytes | None, timeout: Duration | None) -> list[Any]:
        """Sends the other operations in the parts between the patches that need their records."""
        if request_id is not None:
            whole = [self._for_cluster(each.given) if isinstance(each, LoadedPatch) else each for each in whole]
        if not any(isinstance(each, LoadedPatch) for each in whole):
            return await super().batch(whole, request_id, timeout)
        branch_of(each for each in whole if not isinstance(each, LoadedPatch))  # checks them before any is applied
        results: list[Any] = []
        for is_loaded, group in groupby(whole, lambda each: isinstance(each, LoadedPatch)):
            if is_loaded:
                results += [await self._patch_result(each.given, timeout) for each in group]
                continue
            part = list(group)
            try:
                results += await super().batch(part, None, timeout)
            except RingholdError as error:  # none of this part was applied, but earlier ones may be
                results += [error] * len(part)
        return results

    async def _patch_result(self, given: Patch, timeout: Duration | None) -> Any:
        try:
            return await super().patch(given.key, given.merge, False, {**options_of(given), "timeout": timeout})
        except RingholdError as error:
            return error
        except ModelMismatch as error:
            return InvalidRequest(Reason.PATCH_INVALID, str(error))

    def _is_foreign(self, operation: Patch | CompareField) -> bool:
        """Whether an operation names only fields that the model ignores, so that it can't change an object."""
        if isinstance(operation, Patch) and operation.if_matches is not None:  # a view's filter is about its objects
            return False
        names = first_names(operation)
        if not names or any(map(self._has_field, names)):
            return False
        return isinstance(operation, CompareField) or ignores_unknown_fields(self.model)

    def _has_field(self, name: str) -> bool:
        return field_at(self.model, (name,)) is not None

    def _for_cluster(self, given: Patch) -> Patch:
        if (operation := self._whole_patch(given)) is None:
            raise ModelMismatch(
                f"only the client can check this patch of {self.model.__name__}, so it can't be part of transact() or "
                f"have a request_id: use transaction(), or patch() and resolve(). {AS_STORED}"
            )
        return operation

    def _whole_patch(self, given: Patch) -> Patch | None:
        """The operation that the cluster can execute without the model, if there is one."""
        patch = self.patch_of(given.merge, options := options_of(given))
        if self.condition_of(options) is not None:
            return None
        ttl_s, keep_ttl, upsert = ttl_options(options)
        kept = {name: options[name] for name in (*CONDITIONS, "request_id", "anchor", "upsert")}
        operation = patch.operation(self.key(given.key), ttl_s, keep_ttl, ttl=given.ttl if keep_ttl else None, **kept)
        return None if operation is None or (upsert and not self._creates_alike(operation, patch)) else operation

    def _creates_alike(self, operation: Patch, patch: ModelPatch) -> bool:
        """Whether the cluster's upsert, which starts from an empty object, creates what the model's would."""
        meant = load_model(self.model, patch.created(self.prefix))
        try:
            return is_same(meant, load_model(self.model, patched_value(b"{}", operation)))
        except Conflict, ModelMismatch:
            return False

    def _whole_comparison(self, given: CompareField) -> CompareField:
        field = self._compared_field(given)
        operand = stored_operand(field, meant_by(field, given.operand), is_bound=given.operator not in ("==", "!="))
        text = msgspec.json.Encoder(decimal_format="number").encode(operand).decode()
        return CompareField(self.key(given.key), field.stored, given.operator, JsonOperand(text))

    def _compared_field(self, given: CompareField) -> FieldDescriptor:
        field = field_at(self.model, names_of(given.field)) or descriptor_of(self.model, given.field)
        field.check_is_stored()
        return field

    async def commit(
        self, whole: AsyncTransaction, comparisons: Sequence[Any], operations: Sequence[Any], options: Options
    ) -> TransactionResult:
        parts = [each for each in (*comparisons, *operations) if isinstance(each, Patch | CompareField)]
        if foreign := list(filter(self._is_foreign, parts)):
            await self._check_are_foreign(foreign, options.get("timeout"))
        if not (doubtful := dict(self._doubtful(comparisons))):
            return await whole.commit(**options)
        is_always_in_doubt = not all(each.has_proof for each in doubtful.values())
        if whole._writes_otherwise or (is_always_in_doubt and options.get("request_id") is not None):
            return await self._commit_judged(whole, doubtful, options)
        try:
            return await self._commit_in_doubt(whole, doubtful, options)
        except RingholdError as error:
            if error.reason != Reason.REQUEST_ID_REUSED or not self._has_judgments:
                raise
        # The ID may be that of a later attempt, which has ended with InDoubt.
        return await self._commit_judged(whole, doubtful, options)

    @property
    def _has_judgments(self) -> bool:
        return sender_of(self.client).feature_level() >= JUDGMENTS_LEVEL

    async def _commit_judged(
        self, whole: AsyncTransaction, doubtful: Mapping[int, DoubtfulComparison], options: Options
    ) -> TransactionResult:
        """Reads the compared records, and commits with the client's verdicts until none of them is outdated.

        An outdated verdict refuses the whole transaction. The comparisons of `_commit_in_doubt` would instead run
        `otherwise`, and their versions would make the repetition of a request_id another request.
        """
        timeout = options.get("timeout")
        deadline, pauses = now_s() + sender_of(self.client).core.call_timeout_s(timeout), conflict_pauses()
        while True:
            records = await self.client.get_many([each.sent.key for each in doubtful.values()], timeout=timeout)
            judgments = {at: each.judgment(it) for (at, each), it in zip(doubtful.items(), records, strict=True)}
            try:
                return await whole._variant(judgments).commit(**options)
            except RingholdError as error:
                # A node of 0.12.0 takes a judgment for an empty condition.
                is_unknown = error.reason in (Reason.FEATURE_NOT_ENABLED, Reason.CONDITION_INVALID)
                if is_unknown and not self._has_judgments:
                    path = next(iter(doubtful.values())).field.path
                    raise error_for(Reason.FEATURE_NOT_ENABLED, f"{path}: {NEEDS_JUDGMENTS}", error.details) from error
                if "outdated" not in error.details:
                    raise
            if now_s() >= deadline:
                raise error_for(Reason.TIMED_OUT, KEEPS_CHANGING)
            await timers.sleep(next(pauses))
            options = with_next_id(options)

    async def _commit_in_doubt(
        self, whole: AsyncTransaction, doubtful: Mapping[int, DoubtfulComparison], options: Options
    ) -> TransactionResult:
        """Leaves the comparisons to the nodes, and lets the client judge only if they misread a record.

        A proof that fails may have missed a default or another spelling, so the other branch also reads its record, at
        the same moment. A cluster without judgments then gets a condition on that record's version, which no request_id
        can repeat.
        """
        # The client's verdicts: the version of a record for which the comparison holds.
        versions = {at: NO_VERSION for at, each in doubtful.items() if not each.has_proof}
        proofs = {at: comparison_of(each.for_nodes) for at, each in doubtful.items() if each.has_proof}
        deadline = now_s() + sender_of(self.client).core.call_timeout_s(options.get("timeout"))
        reads = [Get(each.sent.key) for each in doubtful.values()]
        while True:
            verdicts = {at: comparison_of(Compare(doubtful[at].sent.key, version=it)) for at, it in versions.items()}
            if (done := await whole._variant(proofs | verdicts, reads).commit(**options)).succeeded:
                return done
            records, results = done.results[: len(reads)], done.results[len(reads) :]
            misread = {}
            for (at, each), record in zip(doubtful.items(), records, strict=True):
                if not isinstance(record, Record) or not each.holds_for(record):
                    return TransactionResult(False, results)
                if at in versions:
                    is_proved = versions[at] == record.version
                else:
                    is_proved = holds_on_nodes(each.for_nodes, record.value)
                if not is_proved:
                    misread[at] = record.version
            if not misread:  # another comparison has failed
                return TransactionResult(False, results)
            if self._has_judgments or options.get("request_id") is not None:
                return await self._commit_judged(whole, doubtful, with_next_id(options))
            if now_s() >= deadline:
                raise error_for(Reason.TIMED_OUT, KEEPS_CHANGING)
            versions |= misread

    def _doubtful(self, comparisons: Sequence[Any]) -> Iterator[tuple[int, DoubtfulComparison]]:
        for position, each in enumerate(comparisons):
            if isinstance(each, CompareField) and not self._is_foreign(each):
                field, operand = self._compared_field(each), each.operand
                condition = {"$nin": [operand, None]} if each.operator == "!=" else {RELATIONS[each.operator]: operand}
                wanted = ModelFilter(model=self.model, given={field.path: condition})
                if not wanted.is_plain or operand is None or has_substitutes(field):
                    proofs = {} if wanted.doubts is None else self._proofs(each, field)
                    yield position, DoubtfulComparison(self._whole_comparison(each), field, wanted, proofs)

    def _proofs(self, given: CompareField, field: FieldDescriptor) -> dict[str, list[CompareField]]:
        meant = meant_by(field, given.operand)
        if doubts_about(field, meant) == []:
            return {sign: [replace(self._whole_comparison(given), operator=sign)] for sign in OPPOSITES.values()}
        relations = sure_relations(field, given.operand if isinstance(meant, Notation) else meant)
        return {
            sign: [self._whole_comparison(CompareField(given.key, given.field, *each)) for each in sure]
            for sign, sure in relations.items()
        }

    async def _check_are_foreign(self, parts: Sequence[Patch | CompareField], timeout: Duration | None) -> None:
        """Refuses an unknown field for a record that loads, and has only the fields of the model."""
        records = []
        with suppress(AccessDenied):  # a patch needs no permission to read
            records = await self.client.get_many([self.key(each.key) for each in parts], timeout=timeout)
        for part, record in zip(parts, records, strict=False):
            if record is not None and self._is_own(record.value):
                descriptor_at(self.model, (first_names(part)[0],))  # raises, with the nearest name

    def _is_own(self, stored: bytes) -> bool:
        try:
            load_model(self.model, stored)
        except LOAD_ERRORS:
            return False
        return isinstance(members := parsed(stored), dict) and bool(members) and all(map(self._has_field, members))


def with_next_id(options: Options) -> Options:
    """The options for the attempt after one that has changed nothing.

    The cluster remembers that outcome under its request_id, so the next attempt needs another. It derives from the
    last, so that a repeated call follows the same chain of outcomes up to the attempt that was executed.
    """
    if (request_id := options.get("request_id")) is None:
        return options
    return {**options, "request_id": blake2b(request_id, digest_size=REQUEST_ID_BYTES, person=b"next attempt").digest()}


def first_names(operation: Patch | CompareField) -> list[str]:
    """The top-level fields that an operation names."""
    if isinstance(operation, CompareField):
        return [names_of(relation_of(operation).field)[0]]
    edited = [names_of(path)[0] for name in EDIT_NAMES for path in getattr(operation, name) or ()]
    return [*merge_members(operation.merge), *edited]


def options_of(patch: Patch) -> dict[str, Any]:
    return {each.name: getattr(patch, each.name) for each in dataclass_fields(patch)}


def refuse_projection(model: type, options: Options) -> None:
    if options.get("fields") is not None:
        problem = f"{model.__name__} would show defaults in place of the fields that were left out"
        raise InvalidRequest(Reason.QUERY_INVALID, f'{problem}: omit `fields`, or use with_codec("json")')


def has_substitutes(field: FieldDescriptor) -> bool:
    return any(len(each.names) > 1 or each.has_default for each in field.steps)


def holds_on_nodes(comparison: CompareField, stored: bytes) -> bool:
    relation = relation_of(comparison)
    try:
        found = parsed(stored)
        for name in names_of(comparison.field):
            found = found[int(name)] if isinstance(found, list) else found[name]
    except LookupError, TypeError, ValueError:
        return False
    return field_relates(msgspec.json.encode(found), relation.operator, relation.operand.encode())


def ignores_unknown_fields(model: Any) -> bool:
    if issubclass(model, msgspec.Struct):
        return not model.__struct_config__.forbid_unknown_fields
    return getattr(model, "model_config", {}).get("extra") != "forbid"


def is_plain_json(kind: Any) -> bool:
    """Whether values of a type load as the JSON that is stored.

    >>> is_plain_json(dict[str, list[int] | None]), is_plain_json(dict[str, bytes])
    (True, False)
    """
    parts = annotation_parts(kind)
    for part in parts:  # it grows meanwhile
        if is_typeddict(part):
            inner = [it for each in model_fields(part).values() for it in annotation_parts(each.annotation)]
            parts += [each for each in inner if each not in parts]
        elif (get_origin(part) or part) not in JSON_TYPES:
            return False
    return True
