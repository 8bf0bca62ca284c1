"""Decides when the client looks for a likely mistake. See docs/reference/query-language.md#warnings.

A mistake that would lose data, or a name that can't be right, is refused. A filter that just finds nothing has its
correct result, so the optional `diagnostics` only give a hint. The rules are in _core/call_rules.py and
_core/sample_rules.py. Most checks look at a *sample* of the stored records in the call's *scope*, such as its prefix.
That costs requests, so they usually run only once per client for each *subject*, such as a field.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Self

from ringhold.core.language.arguments import Duration, Text, check_bool, to_bytes
from ringhold.core.language.indexes.index_definitions import SIGNED_RULES
from ringhold.core.language.indexes.sort_orders import notation_advice
from ringhold.core.language.values.paths import Path, names_of, path_text
from ringhold.core.text.wording import worded
from ringhold.core.wire.declared_indexes import (
    DeclaredIndex,
    definition_of,
    empty_build_text,
    is_understood,
    missing_index,
)
from ringhold.ring.feature_levels import BORROWED_READINGS_LEVEL

from ...errors import InvalidRequest, Reason, RingholdWarning
from .._core import call_rules
from .._core.application_warnings import warn_application
from .._core.index_names import DECLARED_FOR_S, EXPLICIT_FOR_S, UNKNOWN_FOR_S, check_index_covers
from .._core.wire import CheckedFilter, CheckedTuple
from .._transport.channels import now_s
from ..operations import Filter, Patch
from .sampler import SAMPLE_RECORDS, AsyncSampler, Scope, sample_of
from .sender import AsyncSender, HasSender, sender_of

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import NamedAggregation
    from ringhold.core.language.aggregates.results import Aggregate

    from ...proto.ringhold.v1.indexes_pb2 import IndexDefinition as Definition
    from ...proto.ringhold.v1.kv_pb2 import WatchRequest
    from ...proto.ringhold.v1.queries_pb2 import Criteria, QueryRequest
    from .._core.pages import Pages
    from .._core.sample_rules import FieldUse

SAMPLE_TIMEOUT_S = 2.0
"""Timeout for diagnostic requests. They also get at most a quarter of the call's timeout."""

NEGATION_PROBLEM = "nothing was changed, because a negated condition would hold for records that are not meant"
NEGATION_REMEDY = (
    '(If the filter is right, also test the field with $exists, as in {"$or": [{"a": {"$exists": false}}, '
    '{"a": {"$ne": 1}}]}.)'
)


class AsyncDiagnostics:
    """The checks of one call. Those that depend on `is_enabled` send no request with the default settings."""

    may_sample = True
    """Whether checks may read samples: not for a read that avoids the leaders, or whose empty result means nothing."""

    has_model = False
    """Whether a model has checked the fields, so that none of them can be a typo."""

    scope = Scope()
    _filter: Filter | None = None

    def __init__(self, owner: HasSender, timeout: Duration | None = None) -> None:
        self._owner = owner
        self._timeout = timeout
        self._claimed: list[tuple[str, Hashable]] = []

    def selecting(self, scope: Scope, filter: Filter | None) -> Self:
        self.scope = scope
        self.has_model = isinstance(filter, CheckedFilter)
        self._filter = filter
        return self

    @property
    def sender(self) -> AsyncSender:
        """The client's sender. It is looked up each time, because a test may redirect the client."""
        return sender_of(self._owner)

    @property
    def is_enabled(self) -> bool:
        return bool(self.sender.core.config.diagnostics) and self.may_sample and not self.has_model

    @property
    def _sampler(self) -> AsyncSampler:
        timeout_s = min(SAMPLE_TIMEOUT_S, self.sender.core.call_timeout_s(self._timeout) / 4)
        return AsyncSampler(sender=self.sender, timeout_s=timeout_s)

    def _is_new(self, check: str, subject: Hashable, key: Text | None = None) -> bool:
        """Claims a check of the call's scope or of one `key`, so that other calls of this client skip it."""
        is_new = self.sender.check_history.claim(check, subject, repr(key or self.scope))
        if is_new:
            self._claimed.append((check, subject))
        return is_new

    def _warn(self, messages: Iterable[str]) -> None:
        """Issues warnings. If one is raised as an error, releases the checks, so that the next such call fails too."""
        try:
            for message in messages:
                warn_application(message)
        except RingholdWarning:
            for check, subject in self._claimed:
                self.sender.check_history.release(check, subject)
            raise

    def _filter_fields(self) -> "dict[Path, FieldUse]":
        from .._core.sample_rules import field_uses  # loaded on demand, for a fast start

        return field_uses(self._filter) if self._filter and not self.has_model else {}

    async def _field_mistakes(self, sampler: AsyncSampler, fields: "Sequence[FieldUse]") -> list[str] | None:
        """Returns the warnings for `fields`, or None if the sample proves nothing. Searches for rare fields first."""
        is_filter = any(each.operands for each in fields)
        named = list(self._filter_fields()) if is_filter else [each.path for each in fields]
        sample = await sampler.records(self.scope)
        absent = [{path_text(each.path): {"$exists": True}} for each in fields if not sample.has(each.path)]
        if absent and any(sample.field_mistakes(fields, named)):
            sample.documents += (await sampler.records(self.scope, {"$or": absent})).documents
        mistakes = list(sample.field_mistakes(fields, named))
        if mistakes and any(sample.numeric_strings(path_text(each.path)) for each in fields):
            numbers = await self._number_paths(sampler)
            fields = [each.as_number() if each.path in numbers else each for each in fields]
            mistakes = list(sample.field_mistakes(fields, named))
        return mistakes if mistakes or not absent else None

    async def _number_paths(self, sampler: AsyncSampler) -> set[Path]:
        """The paths for which the call's filter borrows `:number` from the indexes."""
        from .._core.sample_rules import number_paths

        indexes, prefix = await sampler.indexes() or {}, to_bytes("prefix", self.scope.prefix or b"")
        if (name := self.scope.index_name) is not None:
            prefix = indexes[name].prefix if name in indexes else b""
        is_enabled = self.sender.core.routing.feature_level >= BORROWED_READINGS_LEVEL
        return number_paths(indexes.values(), prefix) if is_enabled else set()

    async def _check_fields(self, fields: "Iterable[FieldUse]") -> None:
        if new := [each for each in fields if self._is_new("field", each.shape)]:
            self._warn(await self._field_mistakes(self._sampler, new) or ())

    async def _check_names(self, fields: Iterable[str]) -> None:
        from .._core.sample_rules import FieldUse

        await self._check_fields(FieldUse(names_of(each)) for each in fields)

    def _negated_fields(self, patch: Patch | None) -> "list[FieldUse]":
        negated = [each for each in self._filter_fields().values() if each.is_negated]
        written = call_rules.merged_names(patch) if patch else {}
        for use in negated:
            use.is_optional |= path_text(use.path) in written  # a backfill selects the records that lack its field
        return [each for each in negated if not each.selects_others_than(written.get(path_text(each.path)))]

    async def before_bulk_write(self, patch: Patch | None = None) -> None:
        """Refuses a misspelled or mistyped field that is negated, because its condition would select every record."""
        negated = [each for each in self._negated_fields(patch) if not each.is_tested]
        history = self.sender.check_history
        subject = (repr(self.scope), *(each.shape for each in negated))
        if negated and subject not in history.passed:
            timeout_s = self.sender.core.call_timeout_s(self._timeout)
            sampler = AsyncSampler(sender=self.sender, timeout_s=timeout_s, is_required=True)
            if mistakes := await self._field_mistakes(sampler, negated):
                raise InvalidRequest(Reason.FILTER_INVALID, f"{NEGATION_PROBLEM}: {mistakes[0]} {NEGATION_REMEDY}")
            if mistakes == []:
                history.note_passed(subject)

    async def before_patch_first(self, patch: Patch) -> None:
        """Gives only hints: the call returns the one record that it changes, and it may be a retry."""
        if self.is_enabled:
            await self._check_fields(self._negated_fields(patch))

    async def before_watch(self, request: "WatchRequest") -> None:
        """Gives only hints, because a watch often begins before the first record or explicit entry exists."""
        if not self.is_enabled:
            return
        from .._core.sample_rules import is_misspelling

        self._warn(call_rules.watch_hints(request.key, request.prefix))
        if (name := request.index.name) and self._is_new("watched index", name):
            declared = await self._sampler.indexes() or {}
            meant = [each for each in declared if name not in declared and is_misspelling(name, each)]
            if meant and await self._sampler.has_entries(name) is False:
                self._warn([missing_index(name, meant, "The watch waits for explicit entries").message])

    async def before_watch_in_view(self, name: str, view_prefix: bytes) -> None:
        """Refuses a declared index that covers no key of the view, because the watch would stay silent."""
        check_index_covers(name, prefixes_of(await self._sampler.indexes()).get(name, b""), view_prefix)

    async def after_result(self, result: object) -> None:
        """Checks the filter: all of its fields after an empty result, and otherwise only the negated ones."""
        if self.is_enabled:
            self._warn(() if result else call_rules.prefix_hints(self.scope.prefix))
            await self._check_fields(each for each in self._filter_fields().values() if each.is_negated or not result)

    async def corrected(self, error: InvalidRequest) -> InvalidRequest:
        """Returns the error of a query. If it suggests an index on a dotted path, a sample may correct that path."""
        if error.reason != Reason.INDEX_NEEDED or "." not in error.details.get("fields", ""):
            return error
        fields = error.details["fields"]
        if self.has_model or not self.may_sample or not self._is_new("advice", fields):
            return error
        sample = await self._sampler.records(self.scope)
        is_refuted = sample.refutes_advice(error)
        if is_refuted or not sample.documents:  # only advice that has proved right needs no further sample
            self.sender.check_history.release("advice", fields)
        if not is_refuted:
            return error
        indexes = await self._sampler.indexes() or {}
        return sample.corrected_advice(error, to_bytes("prefix", self.scope.prefix or b""), indexes.values())

    async def after_page(self, request: "QueryRequest", matches: Sequence[Any]) -> None:
        """Checks the filter, the projection and the order of a query that has results."""
        if not matches or not self.is_enabled:
            return
        await self.after_result(matches)
        # A cheap test whether the first result lacks a field: its name is not in the JSON.
        order = list(map(call_rules.sort_field, request.order_by))
        paths = request.fields or [each.path for each in order if not each.has_substitutes]
        if any(names_of(each)[-1].encode() + b'"' not in matches[0].record.value for each in paths):
            await self._check_names(paths)
        for field in order:
            if field.conversion is None and self._is_new("text order", field.path):
                # Records without the field are at one end.
                sample = sample_of([each.record for each in (*matches[:SAMPLE_RECORDS], matches[-1])])
                if (texts := sample.numeric_strings(field.path)) and not await self._may_be_converted(field.path):
                    sample = await self._sampler.records(self.scope)
                    self._warn(sample.order_mistakes(field.path, texts, "in an order"))

    async def _may_be_converted(self, path: str) -> bool:
        """Whether an index may convert the field to a number, in which case an order does so too."""
        if (indexes := await self._sampler.indexes()) is None:
            return True
        prefix = to_bytes("prefix", self.scope.prefix or b"")
        fields = [field for each in indexes.values() if prefix.startswith(each.prefix) for field in each.fields]
        return any(each.removeprefix("-").startswith(f"{path}:number") for each in fields)

    def relay(self, warnings: Iterable[str], warn: Callable[[str], None] = warn_application) -> None:
        """Issues a node's warnings of slow queries."""
        for message in warnings:
            warn(self.sender.runnable(message))

    async def after_aggregate(self, named: "NamedAggregation", result: "Aggregate") -> None:
        await self.after_result(result.total.count)
        if not result.total.count or not self.is_enabled:
            return
        from .._core.sample_rules import fields_without_values, ordered_strings

        for path, text in ordered_strings(named, result):
            if self._is_new("text extreme", path):
                self._warn((await self._sampler.records(self.scope)).order_mistakes(path, [text], "for $min and $max"))
        await self._check_names(fields_without_values(named, result))

    async def before_declaring(self, wanted: "Definition", given_fields: object) -> None:
        """Refuses a new index on a field such as "points desc" or "team,points" that no record has.

        An empty prefix proves nothing, so there it refuses only a unique index, which would let duplicates in.
        """
        for field in () if isinstance(given_fields, CheckedTuple) else map(call_rules.sort_field, wanted.fields):
            if field.has_substitutes or not (advice := notation_advice(field.path)):
                continue
            existing = await self._sampler.indexes()
            is_new = existing is not None and wanted.name not in existing  # applications declare at each start
            if is_new and await self._sampler.lacks(wanted.prefix, names_of(field.path)):
                message = f"the index would read one field named {field.path!r}, which no record has: {advice}"
                remedy = f"If that is its name, write {field.path}:default=null"
                if wanted.unique or (await self._sampler.records(Scope(wanted.prefix))).documents:
                    raise InvalidRequest(Reason.INDEX_DEFINITION_INVALID, f"{message} {remedy}")
                self._warn([message] if self.is_enabled else ())

    async def after_declaring(self, index: DeclaredIndex, given_fields: object, *, is_new: bool) -> None:
        """Checks the fields of an index, unless they come from a model or follow the rules of a later release."""
        if isinstance(given_fields, CheckedTuple) or not is_understood(index):
            return
        self.scope = Scope(index.prefix)
        paths = [each.path for each in definition_of(index).fields if not each.has_substitutes]
        if index.rules < SIGNED_RULES and any(each.startswith("-") for each in paths):
            self._warn((await self._sampler.records(self.scope)).sign_mistakes(index.name, paths))
        if not is_new:
            return
        if index.built_empty:
            self._warn([empty_build_text(index)])
        elif self.is_enabled and len(index.fields) > 1:  # it gets entries even if no record has its later fields
            await self._check_names(paths)


class AsyncLookupDiagnostics(AsyncDiagnostics):
    """The checks of a call that names an index. To the cluster, an unknown name is an index without entries."""

    pages: "Pages | None" = None
    """The pages of a `find`, which learn from the nodes whether its index is declared."""

    def __init__(
        self, *, owner: HasSender, name: str, value: object, options: Mapping[str, Any], prefix: bytes
    ) -> None:
        super().__init__(owner, options.get("timeout"))
        self.selecting(Scope(prefix, options.get("hash_tag"), index_name=name), options.get("filter"))
        self.has_model |= isinstance(value, CheckedTuple)
        self._name = name
        self._value = value
        self._options = options
        self._is_missing_ok = check_bool("missing_ok", options.get("missing_ok", False))

    async def after_result(self, result: object) -> None:
        await self.after_count(result, self.pages)

    async def after_count(self, result: object, page: Any) -> None:
        if not result:
            await self.check_names(page)
        if self.is_enabled:
            await super().after_result(result)
            if not result and not self.scope.hash_tag:  # it needs all leaders
                await self._check_values()

    async def check_names(self, page: Any = None) -> None:
        """Raises InvalidRequest if the index, or one in `where`, is missing or covers no key of the view.

        A `page` of the call saves a listing: it says whether the index `is_declared`, and has its `index_prefix`.
        """
        if self._is_missing_ok:
            return
        view_prefix = to_bytes("prefix", self.scope.prefix or b"")
        if is_declared := page is not None and page.is_declared:
            check_index_covers(self._name, page.index_prefix, view_prefix)
        accepted = self.sender.check_history.index_names
        names = [*(() if is_declared else (self._name,)), *(self._options.get("where") or ())]
        if not (names := [each for each in names if not accepted.has(each, now_s(), view_prefix)]):
            return
        sampler = self._sampler
        indexes = await sampler.indexes()
        declared = prefixes_of(indexes)
        for name in names:
            if name in declared:
                check_index_covers(name, declared[name], view_prefix)
                accepted.add(name, now_s() + DECLARED_FOR_S, declared[name])
            elif indexes is None or (has_entries := await sampler.has_entries(name)) is None:
                accepted.add(name, now_s() + UNKNOWN_FOR_S)  # the call has an answer, and may not need all partitions
            elif has_entries:
                accepted.add(name, now_s() + (DECLARED_FOR_S if name in indexes else EXPLICIT_FOR_S))
            else:
                raise missing_index(name, declared, self._remedy(name))

    async def before_deleting_entries(self) -> None:
        """Checks new names beforehand. If a response is lost, its retry finds nothing, and no entry may be left."""
        accepted = self.sender.check_history.index_names
        if not all(map(accepted.has_seen, (self._name, *(self._options.get("where") or ())))):
            await self.check_names()

    def _remedy(self, name: str) -> str:
        if self.has_model:
            return "Call ensure_indexes() first"
        option = worded(python="missing_ok=True", command="--missing-ok")
        rule = "A lookup" if name == self._name else "A condition"
        return f"{rule} names an index, not a field. For explicit entries that may not exist yet, pass {option}"

    async def _check_values(self) -> None:
        from .._core.sample_rules import index_value_mistakes, numeric_kinds

        kinds = numeric_kinds(self._value, self._options.get("start"), self._options.get("end"))
        sampler = self._sampler
        if not any(kinds) or not self._is_new("lookup", (self._name, kinds)):
            return
        if (indexes := await sampler.indexes()) is not None and (entries := await sampler.entries(self._name)):
            self._warn(index_value_mistakes(self._name, indexes.get(self._name), kinds, entries))


def prefixes_of(indexes: Mapping[str, DeclaredIndex] | None) -> dict[str, bytes]:
    """The key prefix of each listed index."""
    return {name: it.prefix for name, it in (indexes or {}).items()}


def diagnostics_of(owner: HasSender, criteria: "Criteria", timeout: Duration | None) -> AsyncDiagnostics:
    scope = Scope(criteria.prefix, criteria.hash_tag or None)
    return AsyncDiagnostics(owner, timeout).selecting(scope, criteria.filter)


def lookup_diagnostics(
    owner: HasSender, name: str, value: object, prefix: bytes = b"", /, **options: Any
) -> AsyncLookupDiagnostics:
    """Returns the checks for an index lookup with these `options`. `prefix` is the key prefix of a view."""
    return AsyncLookupDiagnostics(owner=owner, name=name, value=value, options=options, prefix=prefix)
