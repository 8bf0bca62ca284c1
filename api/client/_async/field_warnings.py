"""Warns of fields in filters, aggregates and patches that do not fit the stored records.

A client examines each field once, with one extra request. No call fails because that request does.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ..._internal.arguments import Text
from ..._internal.values.paths import escaped_name, names_of
from ...errors import InvalidRequest, Reason, RingholdError, format_key
from .._core.declared_indexes import DeclaredIndex, definition_of
from .._core.outside_calls import running
from ..operations import Filter, Patch
from .query_warnings import explain_index_name, sample_values
from .sender import sender_of

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import NamedAggregation
    from ..._internal.aggregates.results import Aggregate
    from ...proto.ringhold.v1.kv_pb2 import WatchRequest
    from ...proto.ringhold.v1.queries_pb2 import Criteria
    from .client import AsyncClient


def check_prefix(prefix: Text | None) -> None:
    from .._core.hints import warn_of_odd_prefix  # like the imports below, so that a program starts faster

    warn_of_odd_prefix(prefix)


async def check_watch(client: "AsyncClient", request: "WatchRequest") -> None:
    """A mistaken watch would just stay silent."""
    from .._core.hints import warn_program

    check_prefix(request.key or request.prefix)
    if request.key.endswith(b"/"):
        warn_program(f"the watch is for the single key {format_key(request.key)}: for the keys under it, use prefix=")
    if request.HasField("index"):
        await explain_index_name(client, request.index.name)


async def explain_no_records(client: "AsyncClient", filter: Filter | None, prefix: Text | None) -> None:
    """Looks for a mistake in a selection that has matched nothing."""
    check_prefix(prefix)
    await check_filter(client, filter, prefix, found_nothing=True)


async def check_filter(
    client: "AsyncClient", filter: Filter | None, prefix: Text | None, *, found_nothing: bool = False
) -> None:
    """Bulk writes call it first, because `$ne` on a misspelled field selects every record."""
    if not filter or prefix is None:
        return
    from ..._internal.filters.parsing import filter_text, parse_filter
    from .._core.hints import warn_program
    from .._core.numeric_texts import compared_with_numbers, warn_of_compared_texts
    from .._core.record_samples import RecordSample, operands_by_path

    root = parse_filter(filter_text(filter)).root
    suspicions = sender_of(client).suspicions
    operands = operands_by_path(root)
    paths = [each for each in operands if suspicions.take("field", (prefix, each))]
    compared = sorted(compared_with_numbers(root)) if found_nothing else []
    numeric = [each for each in compared if suspicions.take("numeric text", (prefix, each))]
    if not paths and not numeric:
        return
    values = await sample_values(client, prefix)
    warn_of_compared_texts(numeric, values)
    for message in RecordSample(values).filter_mistakes(paths, operands) if paths else ():
        warn_program(message)


async def check_fields(client: "AsyncClient", fields: Iterable[str], prefix: bytes) -> None:
    from .._core.hints import warn_program
    from .._core.record_samples import RecordSample

    named = [names_of(each) for each in fields]
    if paths := [each for each in named if sender_of(client).suspicions.take("field", (prefix, each))]:
        for message in RecordSample(await sample_values(client, prefix)).field_mistakes(paths, named):
            warn_program(message)


async def check_index_fields(client: "AsyncClient", index: DeclaredIndex) -> None:
    """An index gets entries even if no record has its later fields."""
    paths = [each.path for each in definition_of(index).fields if not each.has_substitutes]
    await check_fields(client, paths, index.prefix)


async def check_page(client: "AsyncClient", criteria: "Criteria", fields: Sequence[str], page: list[Any]) -> None:
    """A mistake can also give results: records without a selected field, or all records for a negation."""
    if page and any(names_of(each)[-1].encode() + b'"' not in page[0].record.value for each in fields):
        await check_fields(client, fields, criteria.prefix)
    if has_negation(criteria.filter):
        await check_filter(client, criteria.filter, criteria.prefix)


def has_negation(filter_text: str) -> bool:
    """Looks for `$ne`, `$nin`, `$not` and `$nor`. A false hit costs only a check."""
    return '"$n' in filter_text


async def check_order_names(order_by: object, page: list[Any]) -> None:
    """Warns if "item desc" or "last, first" was read as a sort order, although a result has a field of that name."""
    from ..._internal.indexes.sort_orders import reinterpreted_names
    from .._core.hints import warn_program
    from .._core.record_samples import RecordSample

    for name in reinterpreted_names(order_by):
        if RecordSample(each.record.value for each in (*page[:1], *page[-1:])).has(names_of(name)):
            warn_program(f"the query is not sorted by the field {name!r}: for that, pass order_by=[({name!r}, 1)]")


async def check_aggregate(client: "AsyncClient", named: "NamedAggregation", result: "Aggregate", prefix: bytes) -> None:
    """Examines the fields for which no record had a value."""
    aggregation = named.aggregation
    unused = [each.place for each in named.outputs if not result.total.counts.get(each.name)]
    fields = [aggregation.measures[place].field for place in unused if place is not None]
    keys = [each.key if len(named.group_by) > 1 else (each.key,) for each in result.groups]
    fields += [field for place, field in enumerate(aggregation.group_by) if all(key[place] is None for key in keys)]
    await check_fields(client, [each.stored.path for each in fields], prefix)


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
    from .._core.hints import hides_nested_field, warn_program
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


async def check_patch_of_key(client: "AsyncClient", key: Text, merge: object) -> None:
    """In a merge patch a dot is a part of the name, unlike in `add` and in indexes."""
    if paths := _new_dotted_names(client, merge):
        from .._core.hints import PROBE_TIMEOUT_S

        with suppress(RingholdError):  # the patch itself reports what concerns it
            _warn_of_hidden_fields(paths, [(await client.get(key, timeout=PROBE_TIMEOUT_S)).value])


async def check_patches(client: "AsyncClient", operations: Iterable[object]) -> None:
    """Examines only the first merge patch, so that a long batch is not held up."""
    for each in operations:
        if isinstance(each, Patch) and each.merge:
            await check_patch_of_key(client, each.key, each.merge)
            return


def check_patch_of_value(client: "AsyncClient", value: bytes, merge: object) -> None:
    if paths := _new_dotted_names(client, merge):
        _warn_of_hidden_fields(paths, [value])


async def check_removals(client: "AsyncClient", prefix: bytes, merge: object) -> None:
    """For `patch_first`, whose other dotted names and operators the nodes refuse."""
    removals = {name: None for name, value in _members(merge).items() if value is None}
    if paths := _new_dotted_names(client, removals):
        _warn_of_hidden_fields(paths, await sample_values(client, prefix))


async def refuse_dotted_removals(client: "AsyncClient", criteria: "Criteria", merge: object) -> None:
    """Raises InvalidRequest if `{"a.b": None}` would remove nothing, while a match has the nested field.

    The nodes refuse other dotted names in a bulk patch, but accept None so that such a member can be removed.
    """
    for name, value in _members(merge).items():
        if value is None and "." in str(name) and await _is_only_nested(client, criteria, str(name)):
            raise InvalidRequest(Reason.PATCH_INVALID, f"nothing was patched: {_literal_name_text(name)}")


async def _is_only_nested(client: "AsyncClient", criteria: "Criteria", name: str) -> bool:
    async def has_match_with(path: str) -> bool:
        wanted = f'{{"$and": [{criteria.filter}, {json.dumps({path: {"$exists": True}})}]}}'
        tag = criteria.hash_tag or None
        matches = client.query(wanted, prefix=criteria.prefix, hash_tag=tag, allow_scan=criteria.allow_scan)
        matches._explain_none = None
        return await matches.exists()

    with suppress(RingholdError), running(None):  # the patch itself reports what concerns it
        return await has_match_with(name) and not await has_match_with(escaped_name(name))
    return False
