"""Warns of fields in filters, aggregates and patches that do not fit the stored records.

A client examines each field once, with extra requests. Unless a mistake is already likely, they need no other
partitions than the call itself. No call fails because they do.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._internal.arguments import Duration, Text, to_bytes
from ..._internal.keys import prefix_end
from ..._internal.values.paths import Path, names_of, path_text
from ...errors import RingholdError
from .._core.declared_indexes import DeclaredIndex, definition_of, is_understood
from .._core.outside_calls import running
from .._core.wire import CheckedFilter
from .._transport.channels import now_s
from ..operations import EDIT_NAMES, Filter, Patch
from ..results import Record
from .sender import sender_of

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import NamedAggregation
    from ..._internal.aggregates.results import Aggregate
    from ...proto.ringhold.v1.queries_pb2 import Criteria
    from .._core.record_samples import RecordSample
    from .client import AsyncClient

PATCHED_KEYS_MAX = 10
"""Of the records that are read to examine the patches of one batch."""

KINDS_MAX = 8
"""Of the key prefixes that are sampled for a call without a prefix."""

_edits_of = attrgetter(*EDIT_NAMES)


class Selection(NamedTuple):
    """The records that a call selects by `prefix`, `key_range` or `index_name`, and its timeout."""

    client: "AsyncClient"
    filter: Filter | None
    prefix: Text | None
    hash_tag: Text | None = None
    timeout: Duration | None = None
    key_range: tuple[Text | None, Text | None] = (None, None)
    index_name: str | None = None

    @property
    def key_prefix(self) -> bytes:
        return to_bytes("prefix", self.prefix or b"")

    @property
    def scope(self) -> bytes:
        """Names the records, so that a field is examined once for them."""
        return self.key_prefix or to_bytes("start", self.index_name or self.key_range[0] or b"")


def selection_of(client: "AsyncClient", criteria: "Criteria", timeout: Duration | None) -> Selection:
    return Selection(client, criteria.filter, criteria.prefix, criteria.hash_tag or None, timeout)


def index_selection(client: "AsyncClient", name: str, options: Mapping[str, Any], prefix: bytes = b"") -> Selection:
    """For the `options` of an index lookup. `prefix` is the key prefix of a view."""
    filter, hash_tag, timeout = map(options.get, ("filter", "hash_tag", "timeout"))
    return Selection(client, filter, prefix, hash_tag, timeout, index_name=name)


def probe_timeout_s(client: "AsyncClient", call_timeout: Duration | None) -> float:
    from .._core.hints import PROBE_TIMEOUT_S

    return min(PROBE_TIMEOUT_S, sender_of(client).core.call_timeout_s(call_timeout) / 4)


async def _first_records(selection: Selection, wanted: Filter | None) -> list[Record]:
    """It reads one page, however rare the matches are."""
    from .._core.numeric_texts import SAMPLE_RECORDS

    client, prefix, hash_tag = selection.client, selection.key_prefix, selection.hash_tag
    options: Any = {"filter": wanted, "limit": SAMPLE_RECORDS, "timeout": probe_timeout_s(client, selection.timeout)}
    with suppress(RingholdError), running(None):  # no call fails for a warning
        if selection.index_name is not None and not prefix:
            matches = client.find(selection.index_name, hash_tag=hash_tag, **options)
            return [each.record for each in await matches._next_page() or ()]
        if hash_tag:
            return await client.query(prefix=prefix, hash_tag=hash_tag, allow_scan=True, **options)._next_page() or []
        bounds = zip(("prefix", "start", "end"), (prefix, *selection.key_range), strict=True)
        options |= {name: bound for name, bound in bounds if bound}
        records: list[Record] | None = await client.scan(**options)._next_page()
        return records or []
    return []


async def sample_values(selection: Selection, wanted: Filter | None = None) -> list[bytes]:
    """The values of the first records that match `wanted`, which replaces the filter of the selection."""
    return [each.value for each in await _first_records(selection, wanted)]


async def sample_of_all_kinds(selection: Selection) -> list[bytes]:
    """The first keys of the cluster say nothing about those with other prefixes, so it skips from prefix to prefix."""
    from .._core.numeric_texts import SAMPLE_RECORDS

    if selection.scope or selection.hash_tag or any(selection.key_range):
        return await sample_values(selection)
    values: list[bytes] = []
    for _ in range(KINDS_MAX):
        records = await _first_records(selection, None)
        values += [each.value for each in records]
        if len(records) < SAMPLE_RECORDS or not (kind := re.match(rb"[^/:]*[/:]", records[-1].key)):
            break
        selection = selection._replace(key_range=(prefix_end(kind[0]), None))
    return values


async def _warn_if_confirmed(
    selection: Selection, values: list[bytes], paths: list[Path], mistakes: "Callable[[RecordSample], Iterable[str]]"
) -> None:
    """A field may be rare, or belong to another kind of record, so it is searched for before a warning."""
    from ..._internal.program_warnings import warn_program
    from .._core.record_samples import RecordSample

    sample = RecordSample(values)
    if not any(mistakes(sample)):
        return
    if absent := [{path_text(each): {"$exists": True}} for each in paths if not sample.has(each)]:
        sample = RecordSample(values + await sample_values(selection, {"$or": absent}))
    for message in mistakes(sample):
        warn_program(message)


def check_prefix(prefix: Text | None) -> None:
    from .._core.hints import warn_of_odd_prefix  # like the imports below, so that a program starts faster

    warn_of_odd_prefix(prefix)


async def explain_no_records(selection: Selection) -> None:
    """Looks for a mistake in a selection that has matched nothing."""
    check_prefix(selection.prefix)
    await check_filter(selection, found_nothing=True)


async def check_filter(selection: Selection, *, found_nothing: bool = False) -> None:
    """Bulk writes call it first, because `$ne` on a misspelled field selects every record."""
    if not selection.filter or isinstance(selection.filter, CheckedFilter):
        return
    from ..._internal.filters.parsing import filter_text, parse_filter
    from .._core.numeric_texts import compared_with_numbers, warn_of_compared_texts
    from .._core.record_samples import operands_by_path

    root = parse_filter(filter_text(selection.filter)).root
    suspicions = sender_of(selection.client).suspicions
    operands = operands_by_path(root)
    # An earlier, correct use of a field must not hide a comparison with the wrong type.
    types = {path: frozenset(type(it.value) for it in used if it is not None) for path, used in operands.items()}
    paths = [each for each in operands if suspicions.take_field("field", selection.scope, (each, types[each]))]
    compared = sorted(compared_with_numbers(root)) if found_nothing else []
    numeric = [each for each in compared if suspicions.take_field("numeric text", selection.scope, each)]
    if not paths and not numeric:
        return
    values = await sample_of_all_kinds(selection)
    warn_of_compared_texts(numeric, values)
    if paths:
        await _warn_if_confirmed(selection, values, paths, lambda sample: sample.filter_mistakes(paths, operands))


async def check_fields(selection: Selection, fields: Iterable[str]) -> None:
    suspicions = sender_of(selection.client).suspicions
    named = [names_of(each) for each in fields]
    if paths := [each for each in named if suspicions.take_field("field", selection.scope, each)]:
        values = await sample_of_all_kinds(selection)
        await _warn_if_confirmed(selection, values, paths, lambda sample: sample.field_mistakes(paths, named))


async def check_index_fields(client: "AsyncClient", index: DeclaredIndex) -> None:
    """For a new index. It gets entries even if no record has its later fields."""
    from ..._internal.indexes.sort_orders import notation_advice
    from ..._internal.program_warnings import warn_program

    if not is_understood(index):  # it has the rules of a later release
        return
    selection = Selection(client, None, index.prefix)
    fields = definition_of(index).fields
    paths = [each.path for each in fields if not each.has_substitutes]
    for path in paths:
        if (advice := notation_advice(path)) and not await sample_values(selection, {path: {"$exists": True}}):
            warn_program(f"the index reads one field named {path!r}: {advice}")
    if len(fields) > 1 and not index.built_empty:
        await check_fields(selection, paths)


async def check_page(selection: Selection, fields: Sequence[str], page: list[Any]) -> None:
    """A mistake can also give results: records without a selected field, or all records for a negation."""
    if page and any(names_of(each)[-1].encode() + b'"' not in page[0].record.value for each in fields):
        await check_fields(selection, fields)
    if has_negation(selection.filter):
        await check_filter(selection)


def has_negation(filter: Filter | None) -> bool:
    """Looks for `$ne`, `$nin`, `$not` and `$nor`. A false hit costs only a check."""
    return "$n" in str(filter)


async def check_aggregate(selection: Selection, named: "NamedAggregation", result: "Aggregate") -> None:
    """Examines the fields for which no record had a value, and a filter that may have matched too many."""
    await check_page(selection, (), [])
    aggregation = named.aggregation
    unused = [each.place for each in named.outputs if not result.total.counts.get(each.name)]
    fields = [aggregation.measures[place].field for place in unused if place is not None]
    keys = [each.key if len(named.group_by) > 1 else (each.key,) for each in result.groups]
    fields += [field for place, field in enumerate(aggregation.group_by) if all(key[place] is None for key in keys)]
    await check_fields(selection, [each.stored.path for each in fields])


def _new_dotted_names(client: "AsyncClient", members: Mapping[Any, object]) -> list[Path]:
    """Also warns of MongoDB's operators, for which no record is needed."""
    if not any(isinstance(members[it], dict) or "." in str(it) for it in members):  # most patches
        return []
    from .._core.hints import dotted_names, warn_of_update_operators

    warn_of_update_operators(members)
    return [each for each in dotted_names(members) if sender_of(client).suspicions.take("dotted name", each)]


def _new_patched_paths(client: "AsyncClient", patch: Patch, members: Mapping[Any, object]) -> list[Path]:
    """All paths of the patch, if the client has not yet examined one of them."""
    edited = [path for each in _edits_of(patch) if each and isinstance(each, Mapping) for path in each]
    return sender_of(client).suspicions.take_patch(members, edited)


def _members(merge: object) -> Mapping[Any, object]:
    if isinstance(merge, str | bytes):
        with suppress(ValueError, RecursionError):  # the patch itself reports that
            merge = json.loads(merge)
    return merge if isinstance(merge, Mapping) else {}


def _warn_of_hidden_fields(paths: Sequence[tuple[str, ...]], values: Iterable[bytes]) -> None:
    from ..._internal.program_warnings import warn_program
    from .._core.hints import hides_nested_field
    from .._core.record_samples import RecordSample

    documents = RecordSample(values).documents
    for path in paths:
        if any(hides_nested_field(each, path) for each in documents):
            warn_program(_literal_name_text(path[-1]))


def _literal_name_text(name: str) -> str:
    parent, _, rest = name.partition(".")
    remedy = f"To change a nested field, write {{{parent!r}: {{{rest!r}: …}}}}"
    if rest.partition(".")[0].isdigit():
        remedy += ". To change an element of a list, use update()"
    return f"the patch treats {name!r} as a literal name, and does not change {parent!r}. {remedy}"


async def check_patches(client: "AsyncClient", operations: Iterable[object], timeout: Duration | None) -> float:
    """Looks for misspelled fields, and for dots in a merge patch. Returns the seconds that its requests took."""
    suspects = []
    patches = [each for each in operations if isinstance(each, Patch)]
    for place, patch in enumerate(patches):
        members = _members(patch.merge)
        dotted = _new_dotted_names(client, members)
        paths = _new_patched_paths(client, patch, members) if place < PATCHED_KEYS_MAX else []
        if dotted or paths:
            suspects.append((to_bytes("key", patch.key), dotted, paths))
            if len(suspects) == PATCHED_KEYS_MAX:
                break
    if not suspects:
        return 0.0
    started_at = now_s()
    timeout_s = probe_timeout_s(client, timeout)
    with suppress(RingholdError), running(None):  # the patch itself reports what concerns it
        records = await client.get_many([key for key, _, _ in suspects], timeout=timeout_s)
        for (_, dotted, paths), record in zip(suspects, records, strict=True):
            if record is None:
                continue
            _warn_of_hidden_fields(dotted, [record.value])
            if now_s() - started_at < timeout_s:  # the write must keep some of its time
                await _check_patched_record(client, record, paths, timeout)
    return now_s() - started_at


async def _check_patched_record(
    client: "AsyncClient", record: Record, paths: list[Path], timeout: Duration | None
) -> None:
    """Only a likely typo costs more requests, which compare the record with its neighbours."""
    from .._core.record_samples import RecordSample

    if any(RecordSample([record.value]).patch_mistakes(paths)):
        prefix = record.key[: max(record.key.rfind(b"/"), record.key.rfind(b":")) + 1]
        await _check_patched_paths(Selection(client, None, prefix, timeout=timeout), paths, [record.value])


async def _check_patched_paths(selection: Selection, paths: list[Path], known: list[bytes]) -> None:
    values = known + await sample_values(selection)
    await _warn_if_confirmed(selection, values, paths, lambda sample: sample.patch_mistakes(paths))


def check_patch_of_value(client: "AsyncClient", value: bytes, patch: Patch) -> None:
    """For a transaction, which has read the record, and holds its lock."""
    members = _members(patch.merge)
    if dotted := _new_dotted_names(client, members):
        _warn_of_hidden_fields(dotted, [value])
    if paths := _new_patched_paths(client, patch, members):
        from ..._internal.program_warnings import warn_program
        from .._core.record_samples import RecordSample

        for message in RecordSample([value]).patch_mistakes(paths):
            warn_program(message)


async def check_patch_by_filter(selection: Selection, patch: Patch) -> None:
    await check_filter(selection)
    members = _members(patch.merge)
    if paths := _new_patched_paths(selection.client, patch, members):
        await _check_patched_paths(selection, paths, [])
    await _check_dotted_nulls(selection, members)


async def _check_dotted_nulls(selection: Selection, members: Mapping[Any, object]) -> None:
    """Warns if `{"a.b": None}` would remove nothing, while a match has the nested field.

    The nodes refuse other dotted names here, but accept None so that such a member can be removed. This check must not
    refuse it either, because a repeated cleanup looks the same.
    """
    names = [name for name, value in members.items() if value is None and isinstance(name, str) and "." in name]
    if not names:
        return
    from ..._internal.filters.parsing import filter_text
    from ..._internal.program_warnings import warn_program
    from .._core.record_samples import RecordSample

    either = [{path_text(path): {"$exists": True}} for name in names for path in ([name], name.split("."))]
    wanted = f'{{"$and": [{filter_text(selection.filter or {})}, {json.dumps({"$or": either})}]}}'
    sample = RecordSample(await sample_values(selection, wanted))
    for name in names:
        if sample.has(tuple(name.split("."))) and not sample.has((name,)):
            warn_program(_literal_name_text(name))
