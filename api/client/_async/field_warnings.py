"""Warns of fields in filters, aggregates and patches that do not fit the stored records.

A client examines each field once, with an extra request that needs no other partitions than the call itself.
No call fails because that request does.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._internal.arguments import Duration, Text, to_bytes
from ..._internal.values.paths import Path, names_of, path_text
from ...errors import RingholdError, format_key
from .._core.declared_indexes import DeclaredIndex, definition_of, is_understood
from .._core.outside_calls import running
from ..operations import Filter, Patch
from .query_warnings import explain_index_name
from .sender import sender_of

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import NamedAggregation
    from ..._internal.aggregates.results import Aggregate
    from ...proto.ringhold.v1.kv_pb2 import WatchRequest
    from ...proto.ringhold.v1.queries_pb2 import Criteria
    from .._core.record_samples import RecordSample
    from .client import AsyncClient

PATCHED_KEYS_MAX = 10
"""Of the records that are read to examine the patches of one batch."""


class Selection(NamedTuple):
    """The records that a call selects, and its timeout. Without a prefix, a sample would have unrelated records."""

    client: "AsyncClient"
    filter: Filter | None
    prefix: Text | None
    hash_tag: Text | None = None
    timeout: Duration | None = None

    @property
    def key_prefix(self) -> bytes:
        return to_bytes("prefix", self.prefix or b"")


def selection_of(client: "AsyncClient", criteria: "Criteria", timeout: Duration | None) -> Selection:
    return Selection(client, criteria.filter, criteria.prefix, criteria.hash_tag or None, timeout)


def _probe_timeout_s(client: "AsyncClient", call_timeout: Duration | None) -> float:
    from .._core.hints import PROBE_TIMEOUT_S

    return min(PROBE_TIMEOUT_S, sender_of(client).core.call_timeout_s(call_timeout) / 4)


async def _sample(selection: Selection, wanted: Filter | None = None) -> list[bytes]:
    """The values of the first records that match `wanted`. It reads one page, however rare they are."""
    from .._core.numeric_texts import SAMPLE_RECORDS

    client = selection.client
    with suppress(RingholdError), running(None):  # no call fails for a warning
        records = client.query(
            wanted,
            prefix=selection.key_prefix,
            hash_tag=selection.hash_tag,
            allow_scan=True,
            limit=SAMPLE_RECORDS,
            timeout=_probe_timeout_s(client, selection.timeout),
        )
        return [each.value for each in await records._next_page() or ()]
    return []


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
        sample = RecordSample(values + await _sample(selection, {"$or": absent}))
    for message in mistakes(sample):
        warn_program(message)


def check_prefix(prefix: Text | None) -> None:
    from .._core.hints import warn_of_odd_prefix  # like the imports below, so that a program starts faster

    warn_of_odd_prefix(prefix)


async def check_watch(client: "AsyncClient", request: "WatchRequest") -> None:
    """A mistaken watch would just stay silent."""
    from ..._internal.program_warnings import warn_program

    check_prefix(request.key or request.prefix)
    if request.key.endswith(b"/"):
        warn_program(f"the watch is for the single key {format_key(request.key)}: for the keys under it, use prefix=")
    if request.HasField("index"):
        await explain_index_name(client, request.index.name)


async def explain_no_records(selection: Selection) -> None:
    """Looks for a mistake in a selection that has matched nothing."""
    check_prefix(selection.prefix)
    await check_filter(selection, found_nothing=True)


async def check_filter(selection: Selection, *, found_nothing: bool = False) -> None:
    """Bulk writes call it first, because `$ne` on a misspelled field selects every record."""
    if not selection.filter or selection.prefix is None:
        return
    from ..._internal.filters.parsing import filter_text, parse_filter
    from .._core.numeric_texts import compared_with_numbers, warn_of_compared_texts
    from .._core.record_samples import operands_by_path

    root = parse_filter(filter_text(selection.filter)).root
    suspicions = sender_of(selection.client).suspicions
    operands = operands_by_path(root)
    paths = [each for each in operands if suspicions.take_field("field", selection.key_prefix, each)]
    compared = sorted(compared_with_numbers(root)) if found_nothing else []
    numeric = [each for each in compared if suspicions.take_field("numeric text", selection.key_prefix, each)]
    if not paths and not numeric:
        return
    values = await _sample(selection)
    warn_of_compared_texts(numeric, values)
    if paths:
        await _warn_if_confirmed(selection, values, paths, lambda sample: sample.filter_mistakes(paths, operands))


async def check_fields(selection: Selection, fields: Iterable[str]) -> None:
    suspicions = sender_of(selection.client).suspicions
    named = [names_of(each) for each in fields]
    if paths := [each for each in named if suspicions.take_field("field", selection.key_prefix, each)]:
        values = await _sample(selection)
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
        if (advice := notation_advice(path)) and not await _sample(selection, {path: {"$exists": True}}):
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


def _new_dotted_names(client: "AsyncClient", merge: object) -> list[tuple[str, ...]]:
    """Also warns of MongoDB's operators, for which no record is needed."""
    is_flat = isinstance(merge, dict) and not any(isinstance(merge[it], dict) or "." in str(it) for it in merge)
    if not merge or is_flat:  # most patches
        return []
    from .._core.hints import dotted_names, warn_of_update_operators

    members = _members(merge)
    warn_of_update_operators(members)
    return [each for each in dotted_names(members) if sender_of(client).suspicions.take("dotted name", each)]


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


async def check_patches(client: "AsyncClient", operations: Iterable[object], timeout: Duration | None) -> None:
    """In a merge patch a dot is a part of the name, unlike in `add` and in indexes."""
    suspects = []
    for each in operations:
        if isinstance(each, Patch) and (paths := _new_dotted_names(client, each.merge)):
            suspects.append((each.key, paths))
            if len(suspects) == PATCHED_KEYS_MAX:
                break
    if not suspects:
        return
    with suppress(RingholdError):  # the patch itself reports what concerns it
        records = await client.get_many([key for key, _ in suspects], timeout=_probe_timeout_s(client, timeout))
        for (_, paths), record in zip(suspects, records, strict=True):
            if record is not None:
                _warn_of_hidden_fields(paths, [record.value])


def check_patch_of_value(client: "AsyncClient", value: bytes, merge: object) -> None:
    if paths := _new_dotted_names(client, merge):
        _warn_of_hidden_fields(paths, [value])


async def check_patch_by_filter(selection: Selection, merge: object) -> None:
    """Warns if `{"a.b": None}` would remove nothing, while a match has the nested field.

    The nodes refuse other dotted names here, but accept None so that such a member can be removed. This check must not
    refuse it either, because a repeated cleanup looks the same.
    """
    await check_filter(selection)
    names = [name for name, value in _members(merge).items() if value is None and isinstance(name, str) and "." in name]
    if not names:
        return
    from ..._internal.filters.parsing import filter_text
    from ..._internal.program_warnings import warn_program
    from .._core.record_samples import RecordSample

    either = [{path_text(path): {"$exists": True}} for name in names for path in ([name], name.split("."))]
    wanted = f'{{"$and": [{filter_text(selection.filter or {})}, {json.dumps({"$or": either})}]}}'
    sample = RecordSample(await _sample(selection, wanted))
    for name in names:
        if sample.has(tuple(name.split("."))) and not sample.has((name,)):
            warn_program(_literal_name_text(name))
