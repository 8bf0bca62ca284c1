# Written by `make client` from _async/field_warnings.py: change that module instead.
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
    from .client import Client


def check_prefix(prefix: Text | None) -> None:
    from .._core.hints import warn_of_odd_prefix  # like the imports below, so that a program starts faster

    warn_of_odd_prefix(prefix)


def check_watch(client: "Client", request: "WatchRequest") -> None:
    """A mistaken watch would just stay silent."""
    from .._core.hints import warn_program

    check_prefix(request.key or request.prefix)
    if request.key.endswith(b"/"):
        warn_program(f"the watch is for the single key {format_key(request.key)}: for the keys under it, use prefix=")
    if request.HasField("index"):
        explain_index_name(client, request.index.name)


def explain_no_records(client: "Client", filter: Filter | None, prefix: Text | None) -> None:
    """Looks for a mistake in a selection that has matched nothing."""
    check_prefix(prefix)
    check_filter(client, filter, prefix, found_nothing=True)


def check_filter(client: "Client", filter: Filter | None, prefix: Text | None, *, found_nothing: bool = False) -> None:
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
    values = sample_values(client, prefix)
    warn_of_compared_texts(numeric, values)
    for message in RecordSample(values).filter_mistakes(paths, operands) if paths else ():
        warn_program(message)


def check_fields(client: "Client", fields: Iterable[str], prefix: bytes) -> None:
    from .._core.hints import warn_program
    from .._core.record_samples import RecordSample

    named = [names_of(each) for each in fields]
    if paths := [each for each in named if sender_of(client).suspicions.take("field", (prefix, each))]:
        for message in RecordSample(sample_values(client, prefix)).field_mistakes(paths, named):
            warn_program(message)


def check_index_fields(client: "Client", index: DeclaredIndex) -> None:
    """An index gets entries even if no record has its later fields."""
    paths = [each.path for each in definition_of(index).fields if not each.has_substitutes]
    check_fields(client, paths, index.prefix)


def check_page(client: "Client", criteria: "Criteria", fields: Sequence[str], page: list[Any]) -> None:
    """A mistake can also give results: records without a selected field, or all records for a negation."""
    if page and any(names_of(each)[-1].encode() + b'"' not in page[0].record.value for each in fields):
        check_fields(client, fields, criteria.prefix)
    if has_negation(criteria.filter):
        check_filter(client, criteria.filter, criteria.prefix)


def has_negation(filter_text: str) -> bool:
    """Looks for `$ne`, `$nin`, `$not` and `$nor`. A false hit costs only a check."""
    return '"$n' in filter_text


def check_order_names(order_by: object, page: list[Any]) -> None:
    """Warns if "item desc" or "last, first" was read as a sort order, although a result has a field of that name."""
    from ..._internal.indexes.sort_orders import reinterpreted_names
    from .._core.hints import warn_program
    from .._core.record_samples import RecordSample

    for name in reinterpreted_names(order_by):
        if RecordSample(each.record.value for each in (*page[:1], *page[-1:])).has(names_of(name)):
            warn_program(f"the query is not sorted by the field {name!r}: for that, pass order_by=[({name!r}, 1)]")


def check_aggregate(client: "Client", named: "NamedAggregation", result: "Aggregate", prefix: bytes) -> None:
    """Examines the fields for which no record had a value."""
    aggregation = named.aggregation
    unused = [each.place for each in named.outputs if not result.total.counts.get(each.name)]
    fields = [aggregation.measures[place].field for place in unused if place is not None]
    keys = [each.key if len(named.group_by) > 1 else (each.key,) for each in result.groups]
    fields += [field for place, field in enumerate(aggregation.group_by) if all(key[place] is None for key in keys)]
    check_fields(client, [each.stored.path for each in fields], prefix)


def _new_dotted_names(client: "Client", merge: object) -> list[tuple[str, ...]]:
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


def check_patch_of_key(client: "Client", key: Text, merge: object) -> None:
    """In a merge patch a dot is a part of the name, unlike in `add` and in indexes."""
    if paths := _new_dotted_names(client, merge):
        from .._core.hints import PROBE_TIMEOUT_S

        with suppress(RingholdError):  # the patch itself reports what concerns it
            _warn_of_hidden_fields(paths, [(client.get(key, timeout=PROBE_TIMEOUT_S)).value])


def check_patches(client: "Client", operations: Iterable[object]) -> None:
    """Examines only the first merge patch, so that a long batch is not held up."""
    for each in operations:
        if isinstance(each, Patch) and each.merge:
            check_patch_of_key(client, each.key, each.merge)
            return


def check_patch_of_value(client: "Client", value: bytes, merge: object) -> None:
    if paths := _new_dotted_names(client, merge):
        _warn_of_hidden_fields(paths, [value])


def check_removals(client: "Client", prefix: bytes, merge: object) -> None:
    """For `patch_first`, whose other dotted names and operators the nodes refuse."""
    removals = {name: None for name, value in _members(merge).items() if value is None}
    if paths := _new_dotted_names(client, removals):
        _warn_of_hidden_fields(paths, sample_values(client, prefix))


def refuse_dotted_removals(client: "Client", criteria: "Criteria", merge: object) -> None:
    """Raises InvalidRequest if `{"a.b": None}` would remove nothing, while a match has the nested field.

    The nodes refuse other dotted names in a bulk patch, but accept None so that such a member can be removed.
    """
    for name, value in _members(merge).items():
        if value is None and "." in str(name) and _is_only_nested(client, criteria, str(name)):
            raise InvalidRequest(Reason.PATCH_INVALID, f"nothing was patched: {_literal_name_text(name)}")


def _is_only_nested(client: "Client", criteria: "Criteria", name: str) -> bool:
    def has_match_with(path: str) -> bool:
        wanted = f'{{"$and": [{criteria.filter}, {json.dumps({path: {"$exists": True}})}]}}'
        tag = criteria.hash_tag or None
        matches = client.query(wanted, prefix=criteria.prefix, hash_tag=tag, allow_scan=criteria.allow_scan)
        matches._explain_none = None
        return matches.exists()

    with suppress(RingholdError), running(None):  # the patch itself reports what concerns it
        return has_match_with(name) and not has_match_with(escaped_name(name))
    return False
