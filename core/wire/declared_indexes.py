"""The requests and results of declared indexes. An index's *rules* are the version of how it derives entries."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache
from typing import Any, Protocol, TypeAlias

from ...api.errors import ChangeRefused, Conflict, InvalidRequest, Reason, Unsupported, format_key
from ...api.proto.ringhold.v1 import indexes_pb2
from ..language.arguments import Text, check_bool, to_bytes, wrong_type
from ..language.indexes.index_definitions import (
    DEFINITIONS_MAX,
    FIRST_RULES,
    POSITION_RULES,
    SIGNED_RULES,
    IndexDefinition,
    notation_of,
    why_outdated,
    with_resolved_zone,
)
from ..language.indexes.time_zones import abbreviated, changed_zones, have_other_transitions


class DeclaredIndexState(StrEnum):
    """The state of a declared index. Only one that is `READY` can be queried.

    `UNKNOWN`: some partitions did not answer, and the index is complete in all others.
    """

    BUILDING = "BUILDING"
    READY = "READY"
    FAILED = "FAILED"
    DROPPING = "DROPPING"
    UNKNOWN = "UNKNOWN"


STATES = {indexes_pb2.IndexState.Value(f"INDEX_STATE_{each}"): each for each in DeclaredIndexState}
MAY_BE_READY = ("READY", "UNKNOWN")
MAY_BE_BUILDING = (DeclaredIndexState.BUILDING, DeclaredIndexState.UNKNOWN)


@dataclass(frozen=True, slots=True)
class DeclaredIndex:
    """A declared index with its state.

    A build or a drop has passed `records_done` of at most about `records_total` records. `failures` has the keys of the
    first records that the build could not index, with the reasons, as far as the user may read them. For the
    duplicates among them, `other_keys` has the record with the same value, if the user may read that too.
    The numbers leave out what the user may not read, so during a build `records_total` is 0 unless it may read
    all keys. `rules` is the version of the rules by which its entries are derived.

    The index has a `successor` while it is rebuilt, and after that has failed. `id` tells an index from earlier and
    later ones of its name. Numbers and failures leave out the `silent_partitions`, which did not answer.

    `filter` is the canonical JSON text of the filter of a partial index.

    `built_empty` means that the build found records that the index covers, but none had a value in the first field.
    It is cleared once the index has entries.
    """

    name: str
    prefix: bytes
    fields: tuple[str, ...]
    state: DeclaredIndexState
    records_done: int
    records_total: int
    records_failed: int
    failures: Mapping[bytes, str]
    unique: bool = False
    other_keys: Mapping[bytes, bytes] = field(default_factory=dict)
    rules: int = FIRST_RULES
    id: int = field(default=0, compare=False)
    successor: "DeclaredIndex | None" = None
    silent_partitions: int = field(default=0, compare=False)
    filter: str | None = None
    built_empty: bool = field(default=False, compare=False)


IndexListing: TypeAlias = dict[str, DeclaredIndex]
"""The declared indexes by name."""


def listing_of(response: indexes_pb2.ListDefinitionsResponse) -> IndexListing:
    return {each.definition.name: declared_index_of(each) for each in response.indexes}


def declared_index_of(message: indexes_pb2.DeclaredIndex) -> DeclaredIndex:
    definition = message.definition
    state = STATES.get(message.state, DeclaredIndexState.UNKNOWN)  # a newer node may send others
    counts = message.records_done, message.records_total, message.records_failed
    failures = {each.key: each.reason for each in message.failures}
    other_keys = {each.key: each.other_key for each in message.failures if each.other_key}
    fields = tuple(definition.fields)
    rules = definition.rules or FIRST_RULES
    return DeclaredIndex(
        definition.name,
        definition.prefix,
        fields,
        state,
        *counts,
        failures,
        definition.unique,
        other_keys,
        rules,
        id=message.id,
        successor=declared_index_of(message.successor) if message.HasField("successor") else None,
        silent_partitions=message.silent_partitions,
        filter=definition.filter or None,
        built_empty=message.built_empty,
    )


class WrittenIndex(Protocol):
    """An index definition as a cluster or a backup reports it, possibly in the notation of a later release."""

    @property
    def name(self) -> str: ...
    @property
    def prefix(self) -> bytes: ...
    @property
    def fields(self) -> tuple[str, ...]: ...
    @property
    def unique(self) -> bool: ...
    @property
    def rules(self) -> int: ...
    @property
    def filter(self) -> str | None: ...


def definition_of(index: WrittenIndex) -> IndexDefinition:
    """Parses a definition. Raises Unsupported for rules, conversions, options and operators of a later release."""
    try:
        return IndexDefinition.parse(
            index.name, index.prefix, index.fields, index.unique, index.rules, index.filter or ""
        )
    except InvalidRequest as error:
        message = f"this client can't read the definition of index {index.name!r} ({error.message}): upgrade it"
        raise Unsupported(Reason.UNIMPLEMENTED, message) from error


def is_understood(index: DeclaredIndex) -> bool:
    """Whether `definition_of` succeeds. An index of a later release must not disturb applications that ignore it."""
    return _can_parse(index.fields, index.rules, index.filter or "")


@lru_cache(DEFINITIONS_MAX)  # a collection asks for each query
def _can_parse(fields: tuple[str, ...], rules: int, filter_text: str) -> bool:
    try:
        IndexDefinition.parse("any", b"", fields, rules=rules, filter_text=filter_text)
    except InvalidRequest:
        return False
    return True


def checked_name(name: str) -> str:
    if not isinstance(name, str):
        raise wrong_type("name", "a str", name)
    return IndexDefinition.parse(name, b"", ["any"]).name  # a dummy definition, to validate the name


def create_request(
    name: str,
    prefix: Text,
    fields: Iterable[str],
    unique: bool = False,
    rules: int | None = None,
    filter: Mapping[str, Any] | str | None = None,
) -> indexes_pb2.CreateIndexRequest:
    unique = check_bool("unique", unique)
    if rules is not None and type(rules) is not int:
        raise wrong_type("rules", "an int", rules)
    texts = field_texts(fields)
    checked = IndexDefinition.parse(
        checked_name(name),
        to_bytes("prefix", prefix),
        texts,
        unique,
        notation_of(texts) if rules is None else rules,
        canonical_filter(filter) or "",
    )
    definition = indexes_pb2.IndexDefinition(name=name, prefix=checked.prefix, fields=texts, unique=unique, rules=rules)
    if checked.filter is None:
        return indexes_pb2.CreateIndexRequest(definition=definition, rules_max=SIGNED_RULES)
    definition.filter = checked.filter_text
    return indexes_pb2.CreateIndexRequest(partial_definition=definition, rules_max=SIGNED_RULES)


def canonical_filter(given: Mapping[str, Any] | str | None) -> str | None:
    """The canonical JSON of a filter, or None if it selects all. Raises TypeError and InvalidRequest, also for ""."""
    if given is None:
        return None
    from ..language.filters.parsing import filter_text, parse_filter

    parsed = parse_filter(filter_text(given))
    return None if parsed.is_empty else parsed.text


def field_texts(fields: Iterable[str]) -> list[str]:
    if not isinstance(fields, Iterable):
        raise wrong_type("fields", "a list of str", fields)
    texts = [fields] if isinstance(fields, str) else list(fields)
    for text in texts:
        if not isinstance(text, str):
            raise wrong_type("a field", 'a str like "points", or "-points" for descending order', text)
    check_index_fields(fields, texts)
    return list(map(with_resolved_zone, texts))


def rebuild_request(
    name: str,
    prefix: Text | None,
    fields: Iterable[str] | None,
    unique: bool | None,
    filter: Mapping[str, Any] | str | None = None,
) -> indexes_pb2.RebuildIndexRequest:
    """Builds the request of a rebuild. None keeps that part of the definition. Raises InvalidRequest and TypeError."""
    request = indexes_pb2.RebuildIndexRequest(name=checked_name(name))
    if prefix is not None:
        request.prefix = to_bytes("prefix", prefix)
    if fields is not None:
        texts = field_texts(fields)
        # On the wire, an empty list would keep the fields.
        IndexDefinition.parse(name, request.prefix, texts, rules=notation_of(texts))  # raises if they are invalid
        request.fields.extend(texts)
        request.rules_max = SIGNED_RULES
    if unique is not None:
        unique = check_bool("unique", unique)
        request.unique = unique
    if filter is not None:
        request.filter = canonical_filter(filter) or "{}"
    return request


def running_successor(index: DeclaredIndex | None, successor_id: int) -> DeclaredIndex | None:
    """The successor with this id, unless it has replaced the index in all partitions, has failed or is gone."""
    if index is not None and index.id >= successor_id and index.state in MAY_BE_BUILDING:
        return index  # a partition that has not confirmed the switch may still refuse writes by the old definition
    successor = index.successor if index else None
    if successor is None or successor.id != successor_id or successor.state is DeclaredIndexState.FAILED:
        return None
    return successor


def rebuilt_index(wanted: DeclaredIndex, index: DeclaredIndex | None) -> DeclaredIndex:
    """Returns `index` if the rebuild with the successor `wanted` has succeeded. Otherwise raises Conflict."""
    if index is None or index.state is DeclaredIndexState.DROPPING:
        raise not_built(wanted.name, None)
    is_alike = (index.prefix, index.fields, index.unique) == (wanted.prefix, wanted.fields, wanted.unique)
    if index.id >= wanted.id and is_alike and index.filter == wanted.filter and index.state is DeclaredIndexState.READY:
        return index
    if index.successor is not None and index.successor.id == wanted.id:
        failure = not_built(wanted.name, index.successor).message
        raise Conflict(Reason.INDEX_NOT_READY, f"the old index stays, because the successor of {failure}")
    raise Conflict(Reason.INDEX_NOT_READY, f"the rebuild of index {wanted.name!r} was cancelled or replaced")


def outdated_text(index: DeclaredIndex) -> str:
    """How the answers of an index can differ from those under the latest rules and zones. Empty if they can't."""
    if index.state is DeclaredIndexState.DROPPING or not is_understood(index):
        return ""
    if zones := changed_zones((index.filter or "", *index.fields)):
        remedy = "give its fields and its filter again when you rebuild it"
        return f"has other transitions of {', '.join(zones)} than this machine's database: {remedy}"
    if index.rules >= POSITION_RULES:
        return ""
    reasons = why_outdated(definition_of(index))
    return f"has the rules of an earlier release: it {', and '.join(reasons)}" if reasons else ""


def empty_build_text(index: DeclaredIndex) -> str:
    """The warning for an index that is `built_empty`, and an empty string for any other."""
    if not index.built_empty:
        return ""
    return (
        f"index {index.name!r} got no entries when it was built: no record that it covers had a value in "
        f"{abbreviated(index.fields[0])!r}. Unless the field is new, check its spelling, and that the records are "
        "JSON objects"
    )


def definition_text(fields: Iterable[str], prefix: bytes, *, unique: bool, filter: str | None) -> str:
    matching = f" where {filter}" if filter else ""
    return abbreviated(f"{'unique ' if unique else ''}{list(fields)} under {format_key(prefix)}{matching}")


def has_other_zones(index: DeclaredIndex, wanted: Iterable[str]) -> bool:
    """Whether the index has other time zone transitions than the filter and fields in `wanted`."""
    return have_other_transitions((index.filter or "", *index.fields), wanted)


def check_zones(index: DeclaredIndex, wanted: Iterable[str], remedy: str) -> None:
    if has_other_zones(index, wanted):
        raise ChangeRefused(
            Reason.CHANGE_REFUSED,
            f"index {index.name!r} has other transitions of its zone than this machine's database, so it is wrong for "
            f"times at which they differ. Give all machines the newer database, and then {remedy}",
        )


def is_declared_as(index: DeclaredIndex, other: DeclaredIndex) -> bool:
    """Whether two indexes were declared alike. Their ids and rules may differ, as after a plain rebuild."""
    return all(getattr(index, part) == getattr(other, part) for part in ("prefix", "fields", "unique", "filter"))


def not_built(name: str, index: DeclaredIndex | None) -> Conflict:
    """The error for a build that has ended without a ready index."""
    if index is None or index.state is DeclaredIndexState.DROPPING:
        return Conflict(Reason.INDEX_NOT_READY, f"index {name!r} was dropped during its build")
    first = "".join(f"; {format_key(key)}: {reason}" for key, reason in list(index.failures.items())[:3])
    count = index.records_failed or "some"  # the user may read none of them
    return Conflict(
        Reason.INDEX_NOT_READY, f"index {name!r} can't take {count} of the records{uncounted(index)}{first}"
    )


def uncounted(index: DeclaredIndex) -> str:
    """The note for a count of failed records that leaves out silent partitions. Empty if all have answered."""
    if not index.silent_partitions:
        return ""
    return f" (not counting {index.silent_partitions} of the partitions, which did not answer)"


def check_index_fields(fields: Iterable[str], texts: Sequence[str]) -> None:
    """Refuses index fields whose directions or order would be lost."""
    if isinstance(fields, Mapping) and any(direction != 1 for direction in fields.values()):
        raise TypeError('index fields take no directions in a dict: pass a list like ["team", "-points"]')
    if isinstance(fields, set | frozenset) and len(texts) > 1:
        raise TypeError("a set of index fields has a different order in each process: pass a list")


def missing_index(name: str, declared: Iterable[str], remedy: str) -> InvalidRequest:
    """The error for a name that is not declared and has no entries.

    >>> missing_index("by_mial", ["by_mail"], "Pass missing_ok=True").message
    "index 'by_mial' is not declared and has no entries; did you mean 'by_mail'? Pass missing_ok=True"
    """
    from difflib import get_close_matches  # imported late, for a faster start

    hint = "".join(f"; did you mean {each!r}?" for each in get_close_matches(name, list(declared), n=1)) or "."
    message = f"index {name!r} is not declared and has no entries{hint} {remedy}"
    return InvalidRequest(Reason.INDEX_NOT_FOUND, message, {"index": name})
