"""Computes the result of one patch from the row of its record, for a rehearsal on the leader (rehearsal.py).

A *patch* is any operation that parses a record's JSON. PATCH and EDIT change the value, while COMPARE_FIELD and
DELETE_FILTERED only test it. The *result* is what the replicas use instead of parsing: a hash of the old value, and
either a *content* (index entries and a value) or the reason for a refusal. patches.py describes the encodings.
"""

from collections.abc import Callable, Iterable

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import MIB
from ringhold.core.language.documents.edits import work_to_check
from ringhold.core.language.documents.merge_patch import WORK_BYTES_MAX, NotPatchable, Patcher, TooMuchWork
from ringhold.core.language.documents.relations import field_relates
from ringhold.core.language.filters.missing_offsets import OffsetNeeded
from ringhold.core.language.filters.parsing import Filter, parse_call_filter, parse_filter
from ringhold.core.language.filters.patterns import RECORD_WORK_MAX, PatternBudget, PatternTooCostly
from ringhold.core.language.filters.readings import read_as, readings_from
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.slicing import Sliced

from .cost import ENTRY_WORK, Cost
from .encoding import (
    CONDITION_NOT_MET,
    NO_INDEXES,
    NOT_INDEXABLE,
    NOT_PATCHABLE,
    OVER_QUOTA,
    ROW_HEAD_BYTES,
    encode_derived,
    value_of,
    with_derived,
)
from .operations import (
    COMPARE_FIELD,
    CONDITIONAL,
    DELETE_FILTERED,
    EDIT,
    PATCH_RESULT,
    Operation,
    split_operation,
    with_addition,
)
from .patches import (
    FAILS,
    HOLDS,
    IF_MATCHES,
    VALUE,
    check_edited,
    decode_edited,
    decode_filtered,
    decode_relation,
    decode_requested,
    encode_result,
)
from .quotas import FullQuotas

LOGGED_BYTES_MAX = 3 * MIB
"""The size of a command with the results of its patches, so that it fits into a frame like the largest batch."""

FILTER_WORK_MAX = 8 * MIB
"""A command tests no further record with a filter after this work, because the patches of its group wait for it."""

type ReadyIndexes = Callable[[bytes], Iterable[IndexDefinition]]


class NoMatch(Exception):
    """The record does not match the filter of an EDIT."""


class PatchEvaluator:
    """Evaluates the patches of one command, which share its limits on work and size.

    `logged_bytes` is the command's size without results. `deriver` gives a new value its entries in declared indexes.
    `ready_indexes` returns those on a key that can lend a reading to the condition of its patch.
    """

    def __init__(
        self,
        *,
        deriver: Deriver | None,
        ready_indexes: ReadyIndexes,
        value_bytes_max: int,
        logged_bytes: int,
        full_quotas: FullQuotas | None,
    ) -> None:
        self._deriver = deriver
        self._ready_indexes = ready_indexes
        self._full_quotas = full_quotas
        self._value_bytes_max = value_bytes_max
        self.result_bytes_left = max(LOGGED_BYTES_MAX, 3 * value_bytes_max) - logged_bytes
        self._patcher = Patcher(max(WORK_BYTES_MAX, 8 * value_bytes_max))
        self._filter_cost = Cost()
        self._pattern_budget = PatternBudget(RECORD_WORK_MAX)

    def result(self, operation: Operation, row: bytes) -> Sliced[bytes]:
        """The result of a patch: the guard, and the new content or the reason for a refusal.

        Raises TooMuchWork if it exceeds the work or the size that the command has left.
        """
        kind, _, rest = operation
        _, _, requested = split_operation(kind, rest)
        value = value_of(row[ROW_HEAD_BYTES:]) if row else b"{}"
        try:
            if kind & ~CONDITIONAL == COMPARE_FIELD:
                content = yield from self._compare_field(requested, value)
            elif kind & ~CONDITIONAL == DELETE_FILTERED:
                content = yield from self._test_filter(requested, value)
            else:
                content = yield from self._patched(operation, value)
            result = encode_result(row, VALUE, content)
        except NoMatch:
            result = encode_result(row, CONDITION_NOT_MET, b"")
        except NotPatchable as error:
            result = encode_result(row, NOT_PATCHABLE, str(error).encode())
        except NotIndexable as error:
            result = encode_result(row, NOT_INDEXABLE, str(error).encode())
        self.result_bytes_left -= len(result)
        if self.result_bytes_left < 0:
            raise TooMuchWork
        return self._within_quotas(operation, row, result)

    def _patched(self, operation: Operation, old_value: bytes) -> Sliced[bytes]:
        """The new content after a PATCH or an EDIT. Raises NoMatch, NotPatchable, NotIndexable and TooMuchWork."""
        kind, key, rest = operation
        _, _, requested = split_operation(kind, rest)
        if kind & ~CONDITIONAL == EDIT:
            value = yield from self._edited(key, requested, old_value)
        else:
            value = yield from self._patcher.patched_sliced(old_value, *decode_requested(requested))
        if len(value) > self._value_bytes_max:
            raise NotPatchable(f"the new value has {len(value)} bytes, at most {self._value_bytes_max} are allowed")
        entries = (yield from self._deriver.entries_sliced(key, value)) if self._deriver else []
        yield len(entries) * ENTRY_WORK
        return with_derived(NO_INDEXES, encode_derived(entries)) + value

    def _edited(self, key: bytes, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The value after an EDIT. Raises NoMatch, NotPatchable and TooMuchWork."""
        merge, edited = decode_edited(requested)
        try:
            check_edited(merge, edited)
        except InvalidRequest as error:  # only a faulty node sends that (P11)
            raise NotPatchable(error.message) from error
        yield len(requested) + work_to_check(edited.edits)
        if requested[0] & IF_MATCHES:
            yield work_to_check((), condition=edited.filter)
            yield from self._check_condition(key, edited.filter, value)
        elif edited.filter and not (yield from self._still_matches(parse_call_filter(edited.filter), value)):
            raise NoMatch
        return (yield from self._patcher.patched_sliced(value, merge, {}, edited.edits))

    def _check_condition(self, key: bytes, text: str, value: bytes) -> Sliced[None]:
        """Raises NoMatch, TooMuchWork, and NotPatchable if the filter has no certain answer for the value."""
        try:
            wanted = parse_filter(text)
            if wanted.open_paths and (readings := readings_from(self._ready_indexes(key), wanted)):
                wanted = read_as(wanted, readings)
            if not (yield from self._matches(wanted.of_call, value)):
                raise NoMatch
        except InvalidRequest as error:  # such as OffsetNeeded
            raise NotPatchable(error.message) from error

    def _compare_field(self, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The content that says whether a COMPARE_FIELD holds. Raises TooMuchWork."""
        path, operator, operand = decode_relation(requested)
        field = yield from self._patcher.field_sliced(value, path)
        return NO_INDEXES + (HOLDS if field_relates(field, operator, operand) else FAILS)

    def _test_filter(self, requested: bytes, value: bytes) -> Sliced[bytes]:
        """The content that says whether the filter of a DELETE_FILTERED matches. Raises TooMuchWork."""
        wanted, conditions = decode_filtered(requested)
        yield len(requested)
        return NO_INDEXES + (HOLDS + conditions if (yield from self._still_matches(wanted, value)) else FAILS)

    def _still_matches(self, wanted: Filter, value: bytes) -> Sliced[bool]:
        """Whether a record that a gateway has found by this filter matches it now. Raises TooMuchWork."""
        try:
            return (yield from self._matches(wanted, value))
        except OffsetNeeded:  # it has changed, and is no longer a certain match
            return False

    def _matches(self, wanted: Filter, value: bytes) -> Sliced[bool]:
        """Whether a value matches a filter. Raises TooMuchWork; for the first record, only if a pattern is too slow."""
        if self._filter_cost.work > FILTER_WORK_MAX:
            raise TooMuchWork
        steps = wanted.matches_sliced(value)
        if wanted.has_pattern:
            steps = self._pattern_budget.limited(steps)
        try:
            return (yield from self._filter_cost.counting(steps))
        except PatternTooCostly as error:
            raise TooMuchWork from error

    def _within_quotas(self, operation: Operation, row: bytes, result: bytes) -> bytes:
        """The result, or a refusal in its place if a quota is full. The refusal has a guard, like any result."""
        if self._full_quotas is None:
            return result
        refusal = self._full_quotas.refusal(with_addition(operation, PATCH_RESULT, result), row)
        return encode_result(row, OVER_QUOTA, refusal) if refusal else result
