"""Divides a collection's filter between the nodes and the client (P21). See docs/internals/query-execution.md.

The nodes see stored JSON, and the client sees objects. A *doubt* is a filter for the records whose stored form does not
settle whether their object matches. To *widen* a condition is to make it select those too, for the client to test.

Functions raise ModelMismatch, and InvalidRequest for a filter that is none.
"""

import json
import re
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice, starmap
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from ringhold.api.errors import InvalidRequest, format_key
from ringhold.api.proto.ringhold.v1.queries_pb2 import Criteria, OwnWrite
from ringhold.core.language.filters.conditions import operands_in
from ringhold.core.language.filters.parsing import ConditionParser, parse_filter
from ringhold.core.language.filters.python_patterns import without_dialects
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, unused_name, without_sign
from ringhold.core.language.indexes.sort_orders import MAY_QUERY_NO_INDEX, SCANS_AFTER_INDEX
from ringhold.core.language.indexes.time_zones import abbreviated
from ringhold.core.language.subclasses import Exact, is_day
from ringhold.core.language.values.paths import names_of
from ringhold.core.wire.declared_indexes import DeclaredIndex, definition_of, is_understood

from ..._core.model_mismatch import ModelMismatch
from ..._core.wire import CheckedFilter
from ...operations import AnyOf, Filter, OrderBy
from ...results import Record
from ..indexes.definitions import CASELESS, WORDS
from ..indexes.indexed_parts import (
    IndexedPaths,
    is_searched,
    narrowed_paths,
    operators_of,
    paths_with_none,
    paths_without_none,
    suggested_fields,
)
from ..indexes.partial_indexes import IndexScope, PartialFilters, stored_conditions, with_filters
from ..indexes.shard_indexes import certain_paths, declared_for_shard, ready_for_shard
from ..schema.clock_gaps import NEAR_GAP
from ..schema.descriptors import Default, FieldDescriptor, NotStored, Written, descriptor_of, descriptor_of_stored
from ..schema.loading import check_computed, load_model, written_json
from ..schema.shards import CollectionKeys, ShardedKeys, tagged
from .conditions import (
    ORDERS,
    ObjectTests,
    OperandPlaceholders,
    Test,
    all_hold,
    any_holds,
    decoded_filter,
    has_operators,
    limited_depth,
)
from .filters import Translation, all_of, stored_filter, text_of
from .lookups import ModelLookup, lookup_in
from .operands import (
    Serialized,
    ambiguity,
    check_forms,
    covering_operators,
    is_form_unknown,
    misjudged_times,
    on_the_clock,
)
from .orders import ModelOrder, condition_for_not_none, condition_for_value

COMPARISONS = frozenset({"$eq", "$in", "$all", "$prefix", *ORDERS})

LOAD_ERRORS = (ModelMismatch, LookupError, TypeError, AttributeError)
"""The errors of loading an object. pydantic passes the last three on from a validator."""


@dataclass(frozen=True, slots=True)
class MissingIndexMessage:
    """A node's error, warning or advice about a missing index, without the parts that don't apply to a collection.

    Nodes send these only in English, and released clients match the same phrases, so a contract test pins them.
    """

    reason: str
    has_command: bool
    """Whether the node has proposed a command that creates an index."""
    is_about_filter: bool
    """Whether the filter lacks an index, as opposed to the order."""
    before_missing_values: str | None
    """The `reason` up to its sentence that an index omits records without a value, or None if it has none."""

    @classmethod
    def parse(cls, message: str, *, filter_has_or: bool) -> "MissingIndexMessage | None":
        """Returns None if no index is missing. Keeps the sentence on `$or` only if the application wrote one."""
        if message.startswith(SCANS_AFTER_INDEX) or MAY_QUERY_NO_INDEX in message:
            return None
        reason, command, _ = message.partition(". To create an index: ")
        reason = re.sub("run `ringhold [^`]*index rebuild`", "call rebuild_indexes()", reason)
        if not filter_has_or:  # the collection has added it, for the stored forms of a value
            reason = re.sub(r"\. Each branch of \$or needs an index, and .*? has none", "", reason)
        before, missing_values, _ = reason.partition(". An index has no entry for a record whose ")
        is_about_filter = reason.startswith("no index serves the filter")
        return cls(reason, bool(command), is_about_filter, before if missing_values else None)


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a filter. `sent` selects the records to test, and `as_written` is right for those that the model wrote.

    A record that matches `sent` and none of the `doubts` passes the `test`. `doubts` is None if any record may fail.
    """

    test: Test
    sent: Written
    as_written: Written
    doubts: list[Written] | None
    indexed: Written | None = None
    """What `sent` would be without any widening. Only the part of a single condition has it."""
    counts_exactly: bool = False
    """Whether each record that matches `sent` passes the `test` or does not load, so that a count needs no recheck."""


def joined(doubts: Sequence[list[Written] | None]) -> list[Written] | None:
    if None in doubts:
        return None
    return list({repr(each): each for of_part in doubts for each in of_part or ()}.values())


class ModelFilter:
    """A filter on the objects of a `model`. The nodes get `sent`, and unless it `is_plain` the client tests the rest.

    Each condition becomes a `Part`: a test of objects, and a translation for stored records that is widened by its
    doubts. What an index in the `scope` may serve is not widened, but sent as the model writes its field. Likewise
    `sent` has the filters of partial indexes that follow from it. It leaves room for the stored condition `further`
    within the limits of a filter. A `lookup` (queries/lookups.py) stands for a whole filter that an index serves.
    No record has an unusual value in the `certain` paths (indexes/shard_indexes.py), so they are not widened for one.
    """

    def __init__(
        self,
        *,
        model: type,
        given: Filter | None,
        scope: IndexScope | None = None,
        further: Written | None = None,
        lookup: ModelLookup | None = None,
        certain: Collection[str] = (),
    ) -> None:
        self._certain = certain
        self._model = model
        self._given = given
        self._further = further or {}
        self.unsent: list[NotStored] = []
        """Why the nodes get nothing for some conditions."""
        self.may_refuse = False
        """Whether a record can show that the call has no certain answer, so a change first tests all candidates."""
        self._reads_computed = False  # whether the call relies on the stored values of computed fields
        self._unfit_for_changes: ModelMismatch | None = None
        scope = scope or IndexScope(PartialFilters(model))
        self._partial_filters = scope.filters
        whole = self._of_filter(checked_filter(given), scope) if lookup is None else _part_of(lookup)
        self._test = whole.test
        self._as_written = parse_filter(text_of(whole.as_written))
        self.written = whole.sent  # `sent` as decoded JSON
        self.doubts = whole.doubts
        self._counts_exactly = whole.counts_exactly
        self.is_lookup = lookup is not None
        is_exact = whole.counts_exactly and whole.doubts is not None
        self._is_exact_lookup = lookup is not None and is_exact and not lookup.may_be_rounded
        if lookup is not None:
            self.is_widened = False
            self.sent: CheckedFilter | None = CheckedFilter(self._as_written.text)
            return
        if not self._is_within_limits(whole.sent):
            self.written = self._of_indexed(checked_filter(given), scope)
            self.doubts = None
        self.is_widened = self.written != whole.as_written
        self.sent = None if given is None else text_of(self.written)

    def _of_filter(self, given: Mapping[str, Any], scope: IndexScope) -> Part:
        met, inner = scope.entered(given)
        parts = [self._of_member(name, condition, inner) for name, condition in given.items()]
        tests = [each.test for each in parts]
        return Part(
            partial(all_hold, tests),
            with_filters(all_of([each.sent for each in parts]), met),
            all_of([each.as_written for each in parts]),
            joined([each.doubts for each in parts]),
            counts_exactly=all(each.counts_exactly for each in parts),
        )

    def _of_member(self, name: str, condition: Any, scope: IndexScope) -> Part:
        if name not in ("$and", "$or"):
            return self._of_condition(name, condition, scope)
        parts = [self._of_filter(each, scope) for each in condition]
        tests = [each.test for each in parts]
        combine = all_hold if name == "$and" else any_holds
        return Part(
            partial(combine, tests),
            {name: [each.sent for each in parts]},
            {name: [each.as_written for each in parts]},
            joined([each.doubts for each in parts]),
            counts_exactly=all(each.counts_exactly for each in parts),
        )

    def _of_condition(self, name: str, condition: Any, scope: IndexScope) -> Part:
        """Translates the condition on one field. It contains any negation, so widening it widens the whole filter."""
        tests = ObjectTests(self._model)
        test = tests.of_filter({name: condition})
        for field, _ in tests.uses:
            field.check_has_name()
        check_forms(tests.uses)
        check_case(self._model, name, condition)
        self._unfit_for_changes = self._unfit_for_changes or existence_error(tests.tested_for_none, condition)
        try:
            written = Translation(self._model).of_filter({name: condition})
        except NotStored as reason:
            self.unsent.append(reason)
            return Part(test, {}, {}, None)
        operands = [(field, meant) for field, meant in tests.uses if meant is not None]
        if operands and all(isinstance(meant, Serialized) for _, meant in operands):
            test = _test_as_written(written)
        elif unknown := next((each for each in operands if is_form_unknown(*each)), None):
            self.may_refuse = True
            self.unsent.append(unknown[0].not_stored("has a serializer that needs the whole object"))
            return Part(partial(_holds_in_both_forms, *unknown, test, _test_as_written(written)), {}, {}, None)
        doubts = joined(tests.doubts())
        served = {} if tests.has_python_pattern else scope.indexed_part(name, condition)
        is_by_index = served or self._partial_filters.share_a_field_with(written)
        if is_by_index and any(field.is_computed for field, _ in tests.uses):
            self._reads_computed = self.may_refuse = True
        if served and any(starmap(misjudged_times, operands)):
            served = self._covering(name, served)
        is_certain = name in self._certain and doubts == descriptor_of(self._model, name).doubts()
        if doubts == [] or served == operators_of(condition) or (is_certain and _has_only_bounds(condition)):
            counts_exactly = doubts == [] or _equals_usual_values(condition, operands)
            return Part(test, written, written, doubts, written, counts_exactly)
        indexed = Translation(self._model).of_filter({name: served}) if served else {}
        widened = {} if doubts is None else {"$or": [written, *doubts]}
        return Part(test, all_of([indexed, widened]), written, doubts, indexed)

    def _covering(self, name: str, served: Written) -> Written:
        """Makes the operators for an index cover the times that it may misplace. Raises if that is not possible."""
        field = descriptor_of(self._model, name)
        covering = covering_operators(field, served)
        for operator, given in covering.items():
            if operator in ORDERS or (operator == "$elemMatch" and given.keys() <= ORDERS.keys()):
                continue
            tests = ObjectTests(self._model)
            tests.of_filter({name: {operator: given}})
            for inner, meant in tests.uses:
                is_one_moment = operator in ("$eq", "$in") and not is_day(on_the_clock(inner, meant)[1])
                if misjudged_times(inner, meant) and not is_one_moment:
                    raise inner.error(NEAR_GAP)
        return covering

    def _of_indexed(self, given: Mapping[str, Any], scope: IndexScope) -> Written:
        """Translates only the conditions that need no widening."""
        met, inner = scope.entered(given)
        parts: list[Written] = []
        for name, condition in given.items():
            if name in ("$and", "$or"):
                parts.append({name: [self._of_indexed(each, inner) for each in condition]})
            elif indexed := self._of_condition(name, condition, inner).indexed:
                parts.append(indexed)
        return with_filters(all_of(parts), met)

    @property
    def is_plain(self) -> bool:
        """Whether the nodes judge each record that loads as the client would."""
        return self.doubts == []

    @property
    def checks_objects(self) -> bool:
        """Whether `holds_for` can reject an object or raise."""
        return not self.is_plain or self._reads_computed

    def may_keep(self, record: Record) -> bool:
        """Applies `may_match` to a record that the nodes have selected by `sent`. An exact lookup need not load it."""
        return self._is_exact_lookup or self.may_match(record)

    def divided(self) -> tuple[str, str | None] | None:
        """Filters for the certain matches, and for the doubtful ones if any. None if all records are in doubt."""
        if (doubts := self.doubts) is None:
            return None
        if not doubts or self._counts_exactly:
            return text_of(self.written), None
        certain, doubtful = (all_of([self.written, {name: doubts}]) for name in ("$nor", "$or"))
        fits = all(map(self._is_within_limits, (certain, doubtful)))
        return (text_of(certain), text_of(doubtful)) if fits else None

    def among(self, filters: Sequence[Written]) -> str | None:
        """Returns `sent` restricted to the records that match one of `filters`, or None if that exceeds the limits."""
        written = all_of([self.written, {"$or": list(filters)}])
        return text_of(written) if self._is_within_limits(written) else None

    def narrow(self, condition: Written) -> None:
        """Adds a stored condition that the filter implies for each record that the model wrote, if there is room."""
        written = all_of([self.written, condition])
        if condition and self._is_within_limits(written):
            self.written = written
            self.sent = text_of(written)

    def require(self, test: Test) -> None:
        """Adds a test of the objects that the nodes know nothing of."""
        self._test = partial(all_hold, [self._test, test])
        self.doubts = None

    def require_current_computed(self) -> None:
        """Makes a record raise if its stored computed fields are outdated, for a call that relies on them."""
        self._reads_computed = self.may_refuse = True
        self._is_exact_lookup = False
        self.doubts = None

    def _is_within_limits(self, written: Written) -> bool:
        """Whether the nodes accept a filter."""
        try:
            parse_filter(text_of(all_of([written, self._further])))
        except InvalidRequest:
            return False
        return True

    def holds_for(self, value: Any, record: Record) -> bool:
        """Whether the object of a record that the nodes have selected passes the client's tests."""
        try:
            if self._reads_computed:
                check_computed(self._model, record.value)
            return self.is_plain or self._test(value)
        except ModelMismatch as error:
            raise ModelMismatch(f"in the record {format_key(record.key)}, {error}", error.field, record.key) from None

    def matches(self, record: Record) -> bool:
        """Whether a record matches. If it does not load, it is judged by its stored form where that is possible."""
        if self.is_plain:
            return self._as_written.matches(record.value)
        try:
            value = load_model(self._model, record.value, record.key)
        except LOAD_ERRORS:
            if not self._as_written.matches(record.value):
                return False
            if self.unsent:
                raise
            return True
        return self.holds_for(value, record)

    def may_match(self, record: Record) -> bool:
        """Whether a record matches or its test raises, so that an iterator raises only when it reaches that record."""
        try:
            return self.matches(record)
        except LOAD_ERRORS:
            return True

    def check_for_changes(self) -> None:
        """Refuses a condition that is too easily misunderstood to select the records of a delete or a patch."""
        if self._unfit_for_changes is not None:
            raise self._unfit_for_changes


def _part_of(lookup: ModelLookup) -> Part:
    written = lookup.written()
    counts_exactly = lookup.doubts == [] or _equals_usual_values(lookup.value, [(lookup.field, lookup.value)])
    return Part(lookup.test, written, written, lookup.doubts, written, counts_exactly)


def _equals_usual_values(condition: Any, operands: Sequence[tuple[FieldDescriptor, Any]]) -> bool:
    """Whether it is an equality with integers, booleans or UUIDs. A stored value that equals one loads as no other."""
    operators = operators_of(condition)
    if not operands or not operators.keys() <= {"$eq", "$in"} or None in operators.get("$in", ()):
        return False
    for field, meant in operands:
        if type(meant) not in (int, bool, UUID) or field.kinds != [type(meant)]:
            return False
        if any(not step.is_default_certain and not isinstance(step.default, Default) for step in field.steps):
            return False  # the filter may select a missing field by a default that the model then changes
    return True


def _has_only_bounds(condition: Any) -> bool:
    """Whether it is an equality or a range. Other conditions can match NaN, which an index does not refuse."""
    operators = operators_of(condition)
    return operators.keys() <= {"$eq", *ORDERS} and None not in operators.values()


def _test_as_written(written: Written) -> Test:
    """Returns a test of the serialized object: a serializer may need other fields, or turn a list into a string."""
    stored = parse_filter(text_of(written))
    return lambda value: stored.matches(written_json(value))


def _holds_in_both_forms(field: FieldDescriptor, meant: Any, as_shown: Test, as_written: Test, value: Any) -> bool:
    if (holds := as_shown(value)) != as_written(value):
        raise ambiguity(field, getattr(meant, "written", meant))
    return holds


def checked_filter(given: Filter | None) -> Mapping[str, Any]:
    written = {} if given is None else decoded_filter(given)
    with limited_depth():
        ConditionParser().of_filter(OperandPlaceholders().of_filter(written))  # raises for an invalid filter
    return written


def is_in_doubt(doubts: list[Written] | None, stored: bytes) -> bool:
    return doubts is None or any(parse_filter(without_dialects(text_of(each))).matches(stored) for each in doubts)


def existence_error(fields: Sequence[FieldDescriptor], condition: Any) -> ModelMismatch | None:
    """`$exists` treats None as missing, although a backfill or a cleanup may mean only records without the field."""
    if not fields:
        return None
    operators = condition if has_operators(condition) else {}
    if operators.get("$ne", True) is None or any(operators.get(each) is not None for each in ("$eq", *ORDERS)):
        return None
    return fields[0].error(
        "is None whether it is missing or stored as null, so $exists can't select the records of a change: compare "
        "it with None, or select by what is stored with the client's own method"
    )


def check_case(model: type, path: str, condition: Any) -> None:
    """Refuses a plain string for a field whose indexes ignore case, as `find` and uniqueness then do."""
    indexed = {without_sign(field) for each in getattr(model, "__indexes__", ()) for field in each.fields}
    if path + CASELESS not in indexed or path in indexed:
        return
    operands = [*condition.get("$in", ()), condition.get("$prefix")] if has_operators(condition) else [condition]
    if any(isinstance(each, str) and each.lower() != each.upper() for each in operands):
        raise ModelMismatch(
            f"{model.__name__}.{path} has a case-insensitive index, but the filter would match only this spelling. "
            'Write {"$caseless": text} for all spellings. If one is meant, use "$eq", or "$regex" for a prefix',
            path,
        )


def indexed_fields(model: type, index: DeclaredIndex) -> list[FieldDescriptor | None]:
    paths = [[step.member_names[0] for step in each.steps] for each in definition_of(index).fields]
    return [descriptor_of_stored(model, each) for each in paths]


def _paths_of(model: type, index: DeclaredIndex) -> list[str]:
    """The `IndexedPaths.fields` of an existing index. A field that the model lacks has an empty path."""
    pairs = zip(indexed_fields(model, index), definition_of(index).fields, strict=True)
    return [(own.path if own else "") + (WORDS if its.is_words else "") for own, its in pairs]


def _indexed_paths(model: type, undeclared: Sequence[DeclaredIndex], narrowed: set[str]) -> Iterator[IndexedPaths]:
    """Yields the fields and filters of each declared index whose first field is `narrowed`, and of the `undeclared`."""
    for declared in getattr(model, "__indexes__", ()):
        fields = [each.removesuffix(CASELESS) for each in declared._unsigned_fields]
        if _may_serve(fields, narrowed):
            yield IndexedPaths(fields, [stored_filter(model, declared.filter)] if declared.filter else [])
    for index in undeclared:
        yield IndexedPaths(_paths_of(model, index), [index.filter] if index.filter else [])


def _may_serve(fields: Sequence[str], narrowed: Collection[str]) -> bool:
    return fields[0] in narrowed and is_searched(fields, narrowed)


class IndexUse(msgspec.Struct, array_like=True, frozen=True):
    """All that the translation of a filter takes from indexes. With it, any version of a model translates alike."""

    indexes: Sequence[IndexedPaths] = ()
    """The indexes that may serve. What they can serve is not widened."""
    assumed_ids: Sequence[int] = ()
    """The indexes without which the filter could miss a record."""
    adds_shard_key: bool = False
    adds_order_condition: bool = False
    not_none: str = ""
    """The field whose `$ne: None` an index serves."""
    certain: Sequence[str] = ()
    """See `certain_paths`."""
    as_written: Sequence[str] = ()
    """The fields that a view's indexes have without their conversions, and so only as the model spells them."""
    by_stored_name: Sequence[str] = ()
    """Those that they have without the model's defaults or earlier names."""
    scans: bool = False
    """Whether the call reads all records, because such an index would miss one."""


class Probe(NamedTuple):
    """A filter for the records that an index misreads because of what it lacks (plain_indexes.py)."""

    known: DeclaredIndex
    filter: Written | None
    lack: str
    text_path: str
    """The field that the index compares as text, if any. The model itself may write such a record."""

    def may_find_change_of(self, paths: Sequence[str]) -> bool:
        own = f"{self.text_path}."
        return any(own.startswith(f"{each}.") or each.startswith(own) for each in paths)


class PlannedSelection:
    """The `filter`, the `order` and the `prefix` of a call whose index the cluster chooses.

    With one value for the shard key, the prefix is that of its shard. Unless the call `may_scan`, an index also serves
    `$ne: None`. The filter is translated for the indexes of the model, as `index_use` describes. `served_by` and
    `translated_for` return the same selection with another translation.
    """

    probes: Sequence[Probe] = ()
    """The probes of a view that must find no record for this translation."""

    def __init__(
        self, *, keys: CollectionKeys, given: Filter | None, order_by: OrderBy | None = None, may_scan: bool = True
    ) -> None:
        self._may_scan = may_scan
        self._keys = keys
        self._order_by = order_by
        self._model = model = keys.model
        self._lookup = lookup = None if order_by else lookup_in(model, given)
        self.given = written = checked_filter(given) if lookup is None else lookup.given
        narrowed = set(narrowed_paths(written)) if order_by else ()
        self.order = ModelOrder(model=model, order_by=order_by, narrowed=narrowed)
        self.prefix = keys.indexed_prefix
        if isinstance(keys, ShardedKeys):
            ObjectTests(model).of_filter(written)  # raises for an invalid operand, before the shard key uses it
            if isinstance(tag := keys.hash_tag(None, selected_values(written)), bytes):
                self.prefix = keys.root + tagged(tag, b"")
        self._narrowed = {*narrowed_paths(written), *self.order.paths[:1]} if lookup is None else set(written)
        self._shard_indexes = self._declared_for_shard()
        self._translate(self._use_of(()))

    def _use_of(self, undeclared: Sequence[DeclaredIndex]) -> IndexUse:
        """The use of the model's indexes, and of those that the cluster has on the records beside them."""
        model, narrowed = self._model, self._narrowed
        covering = [each for each in undeclared if self.prefix.startswith(each.prefix)]
        serving = [each for each in covering if _may_serve(_paths_of(model, each), narrowed)]
        indexes = list(_indexed_paths(model, serving, narrowed))
        needs_index = not (self._may_scan or self.order.condition) and self.prefix == self._keys.indexed_prefix
        return IndexUse(
            indexes=indexes,
            assumed_ids=[each.id for each in serving],
            adds_order_condition=bool(self.order.condition),
            not_none=self._path_for_not_none(indexes) if needs_index else "",
        )

    def _translate(self, use: IndexUse) -> None:
        model, written, lookup = self._model, self.given, self._lookup
        self.index_use = use
        self.assumed_indexes = tuple(sorted(set(use.assumed_ids)))
        texts = [text for each in use.indexes for text in each.filters]
        is_plainer = use.as_written or use.by_stored_name
        if lookup is not None and use.indexes and not texts and not use.adds_shard_key and not is_plainer:
            check_case(model, lookup.field.path, lookup.value)
            self.filter = ModelFilter(model=model, given=written, lookup=lookup)
            return
        further = self.order.condition
        filters = PartialFilters(model, texts, frozenset(stored_conditions(further) if texts else ()))
        met = set(filters.met_by(written))
        filters = replace(filters, texts=[each for each in texts if each in met])
        selected = {each for each in self.order.paths[:1] if descriptor_of(model, each).all_values()}  # never None
        shard = self._shard_condition() if use.adds_shard_key else {}
        scope = IndexScope(filters, use.indexes, frozenset({*selected, *shard}))
        self.filter = ModelFilter(model=model, given=written, scope=scope, further=further, certain=use.certain)
        if shard:
            self.filter.narrow(Translation(model).of_filter(shard))
        if self._keys.is_of_view and (is_plainer or any(paths_without_none(written))):
            indexed = {*use.by_stored_name, *(path for each in use.indexes for path in each.fields)}
            self.filter.narrow(for_indexes(model, written, indexed, use.as_written, use.by_stored_name))
        if any(descriptor_of(model, each).is_computed for each in self.order.paths):
            self.filter.require_current_computed()
        if use.not_none and use.not_none in paths_without_none(written):  # a page token can name any field
            self.filter.narrow(condition_for_not_none(model, use.not_none))

    def _shard_condition(self) -> dict[str, Any]:
        """The shard key with its value, if the call is made on a shard and its filter does not give that key."""
        keys = self._keys
        if not isinstance(keys, ShardedKeys) or keys.value is None:
            return {}
        return {} if keys.shard_key.path in narrowed_paths(self.given) else {keys.shard_key.path: keys.value}

    def _declared_for_shard(self) -> list[list[str]]:
        """The paths of each index of the model that would serve the call if its filter had the omitted shard key."""
        if not (shard := self._shard_condition()):
            return []
        assert isinstance(self._keys, ShardedKeys)
        declared = declared_for_shard(self._keys, {*self._narrowed, *paths_with_none(self.given)})
        paths = [[each.removesuffix(CASELESS) for each in fields] for fields in declared]
        return [each for each in paths if each[0] in shard or each[0] in self._narrowed]

    def _with_shard_key(self, use: IndexUse, listed: Sequence[DeclaredIndex]) -> IndexUse:
        """Adds the shard key if one of the `_shard_indexes` is ready, and has all matches."""
        assert isinstance(self._keys, ShardedKeys)
        indexes, assumed = [], []
        for index in filter(is_understood, ready_for_shard(self._keys, listed)):
            fields = [each for each in indexed_fields(self._model, index) if each is not None]
            if (paths := list(filter(None, _paths_of(self._model, index)))) not in self._shard_indexes:
                continue
            filters = [index.filter] if index.filter else []
            if not filters or PartialFilters(self._model, filters).required_by(self.given):
                indexes.append(IndexedPaths(paths, filters))
                assumed += [index.id] if filters or any(each.doubts() != [] for each in fields) else []
        if not indexes:
            return use
        return msgspec.structs.replace(
            use, indexes=[*use.indexes, *indexes], assumed_ids=[*use.assumed_ids, *assumed], adds_shard_key=True
        )

    def _path_for_not_none(self, indexes: Sequence[IndexedPaths]) -> str:
        """The field whose index serves `$ne: None`. That reads the whole index, so it is empty if another serves."""
        paths = set(paths_without_none(self.given))
        if not paths or {each.fields[0] for each in indexes}.intersection(narrowed_paths(self.given)):
            return ""
        usable = [each.fields[0] for each in _indexed_paths(self._model, (), paths) if not each.filters]
        return next((each for each in (*self.order.paths[:1], *usable) if each in usable), "")

    @property
    def depends_on_indexes(self) -> bool:
        """Whether the indexes that the cluster has can allow a narrower filter."""
        return self.filter.is_widened or bool(self._shard_indexes) or (self._keys.is_of_view and bool(self.given))

    def served_by(self, undeclared: Sequence[DeclaredIndex], listed: Sequence[DeclaredIndex]) -> "PlannedSelection":
        """The translation for the indexes that the cluster has `listed`, of which the model lacks the `undeclared`."""
        if not undeclared and not self._shard_indexes:
            return self
        use = self._use_of(undeclared)
        return self.translated_for(self._with_shard_key(use, listed) if self._shard_indexes else use)

    def narrowed_only_where_certain(
        self, undeclared: Sequence[DeclaredIndex], listed: Sequence[DeclaredIndex]
    ) -> "PlannedSelection":
        """Like `served_by`, for a page token of 0.12.0, which does not describe its translation."""
        use, keys = self._use_of(undeclared), self._keys
        if isinstance(keys, ShardedKeys) and (shard := self._shard_condition()):
            paths = {path for fields in declared_for_shard(keys, self._narrowed) for path in fields}
            certain = certain_paths(keys, paths & {*shard, *narrowed_paths(self.given)}, listed)
            assumed = [*use.assumed_ids, *filter(None, certain.values())]
            use = msgspec.structs.replace(use, assumed_ids=assumed, adds_shard_key=bool(certain), certain=[*certain])
        return self.translated_for(use)

    def translated_for(self, use: IndexUse) -> "PlannedSelection":
        if use == self.index_use:
            return self
        other = copy(self)
        if self.order.paths and use.adds_order_condition != bool(self.order.condition):
            other.order = copy(self.order)
            first = descriptor_of(self._model, self.order.paths[0])
            other.order.condition = condition_for_value(self._model, first) if use.adds_order_condition else {}
        other._translate(use)
        return other

    def with_own_writes(self, writes: Sequence[OwnWrite]) -> "PlannedSelection":
        """The translation for a transaction. No probe sees its writes, so it scans if an index would misread one."""
        filters = (parse_filter(without_dialects(text_of(each.filter))) for each in self.probes if each.filter)
        if writes and any(each.matches(write.value) for each in filters for write in writes):
            use = msgspec.structs.replace(self.index_use, as_written=(), by_stored_name=(), scans=True)
            return self.translated_for(use)
        return self

    @property
    def may_use_index(self) -> bool:
        return bool(self.index_use.indexes) or self.index_use.adds_shard_key

    @property
    def request_key(self) -> Hashable:
        """Equal for the translations that give the nodes the same request."""
        return self.filter.sent, self.assumed_indexes, self.index_use.scans

    def fill(self, criteria: Criteria) -> None:
        """Tells the nodes what this translation assumes of their indexes."""
        criteria.assumed_indexes[:] = self.assumed_indexes
        if self.index_use.scans:
            criteria.allow_scan = True

    def criteria(self) -> dict[str, Any]:
        """The arguments of `Client.query`."""
        wanted = self.filter
        text = wanted.sent if wanted.is_lookup else text_of(all_of([wanted.written, self.order.condition]))
        return {"filter": text, "prefix": self.prefix, "order_by": self.order.stored}

    def with_order(self, text: str) -> str:
        """Adds to a stored filter the condition that lets the index of the order serve it."""
        return text_of(all_of([dict(decoded_filter(text)), self.order.condition])) if self.order.condition else text

    def criteria_with_scan(self) -> dict[str, Any]:
        """Returns the `criteria` for a page token from a call with `allow_scan`."""
        return PlannedSelection(keys=self._keys, given=self.given, order_by=self._order_by).criteria()

    def in_own_terms(self, message: str) -> str:
        """Rewrites a node's message about a missing index, with advice for the model in place of commands."""
        message = self.order.without_own_names(message)
        if (parsed := MissingIndexMessage.parse(message, filter_has_or="$or" in str(self.given))) is None:
            return message
        if parsed.is_about_filter:  # as for a count, which an index of only the order would not serve
            return f"{parsed.reason}. {self.advice(needs_order=False)}"
        if not self.order.paths or (reason := parsed.before_missing_values) is None:
            return f"{parsed.reason}. {self.advice()}"
        path = self.order.paths[0]
        if descriptor_of(self._model, path).all_values():  # the collection adds the condition for an index of its model
            return f"{reason}. {self.advice()}"
        reason += f". An index has no entry for a record without a value for {path}, so {self._advice_for_none(path)}"
        is_declared = any(path == each.fields[0] for each in _indexed_paths(self._model, (), {path}))
        has_index = is_declared and not parsed.has_command
        return f"{reason}." if has_index else f"{reason}. {self.advice()}"

    def _advice_for_none(self, path: str) -> str:
        """Says how to exclude records without a value. `$ne: None` helps only where `_narrow_by_not_none` applies."""
        is_narrowed = self.prefix != self._keys.indexed_prefix or any(narrowed_paths(self.given))
        if self._may_scan or is_narrowed or not condition_for_not_none(self._model, path):
            return f"give {path} a value or a range in the filter"
        return f'the filter needs {{{json.dumps(path)}: {{"$ne": None}}}}'

    def advice(self, *, needs_order: bool = True) -> str:
        """Returns what to do, in the terms of the model, if no index serves."""
        model = self._model
        if self.filter.unsent:
            return f"No index serves a condition that only the client can test: {self.filter.unsent[0]}."
        ranges = list(suggested_fields(self.given, (*ORDERS, "$prefix")))
        equal = [*suggested_fields(self.given, ("$eq", "$in")), *islice(suggested_fields(self.given, ["$words"]), 1)]
        last = self.order.named if self.order.named and (needs_order or equal) else ranges[:1]
        equal = [*self._shard_condition(), *equal] if equal or last else equal
        equal = [path for path in dict.fromkeys(equal) if path not in map(without_sign, last)]
        fields = (*equal[: FIELDS_MAX - len(last)], *last)
        if not fields and not self._may_scan:
            fields = tuple(path for path in paths_without_none(self.given) if condition_for_not_none(model, path))[:1]
        if not fields and any(value is None for _, value in selected_values(self.given)):
            return "To find None through an index, also filter on the value of another indexed field."
        if not fields and self._keys.is_of_view:
            return "To use an index, also filter on the value of an indexed field."
        is_declared = any(each.fields == fields for each in getattr(model, "__indexes__", ()))
        if not fields or (is_declared and not self._keys.is_of_view):
            return f"If {model.__name__} declares an index for this query, call ensure_indexes() first."
        name = "_".join(["by", *(re.sub(r"\W+", "_", without_sign(each)) for each in fields)])
        name = unused_name(name, {each.name for each in getattr(model, "__indexes__", ())})
        if self._keys.is_of_view:
            arguments = (
                f"{json.dumps(name)}, fields={json.dumps([_with_conversion(model, it, self.filter) for it in fields])}"
            )
            return f"On the view, call create_index({arguments}), or rebuild_index() with these fields if one exists."
        declared = f"Index({', '.join(map(json.dumps, (name, *fields)))})"
        return f"For a collection, add {declared} to {model.__name__}.__indexes__, and call ensure_indexes()."


def _with_conversion(model: type, text: str, wanted: ModelFilter) -> str:
    """A field of a view's index, with what `create_index` does not add: the filter's zone, `:date` or `:uuid`."""
    if ":" in text:
        return text
    field = descriptor_of(model, without_sign(text))
    for path, each in operands_in(parse_filter(wanted.sent or "{}").root):
        if each.zone is not None and field.kinds == [Exact.datetime] and path == names_of(field.stored):
            return f"{text}:datetime:zone={abbreviated(each.zone.text)}"
    kinds = field.kinds
    return f"{text}:uuid" if kinds == [UUID] else f"{text}:date" if kinds == [Exact.date] else text


def for_indexes(
    model: type,
    given: Mapping[str, Any],
    indexed: Collection[str],
    as_written: Collection[str] = (),
    by_stored_name: Collection[str] = (),
) -> Written:
    """The conditions of a filter that an index of the `indexed` paths can serve, without any widening."""
    parts: list[Written] = []
    for name, condition in given.items():
        if name in ("$and", "$or"):
            parts.append({name: [for_indexes(model, each, indexed, as_written, by_stored_name) for each in condition]})
        elif name in indexed:
            operators = operators_of(condition).items()
            served = {it: each for it, each in operators if it in COMPARISONS or (it == "$ne" and each is None)}
            with suppress(NotStored):
                translation = Translation(
                    model, is_as_written=name in as_written, is_by_stored_name=name in by_stored_name
                )
                parts.append(translation.of_filter({name: served}) if served else {})
    return all_of(parts)


def selected_values(given: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yields each path that a filter restricts to certain values, with those values, for `CollectionKeys.hash_tag`."""
    for name, condition in given.items():
        if name == "$and":
            for part in condition:
                yield from selected_values(part)
        elif not has_operators(condition):
            yield name, condition
        elif "$eq" in condition:
            yield name, condition["$eq"]
        elif "$in" in condition and not any(map(has_operators, condition["$in"])):
            yield name, AnyOf(*condition["$in"])
