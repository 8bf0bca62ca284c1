"""The catalog of declared indexes as a group stores it, and what a partition does with it (P15).

The system group has the original. Each partition has a copy, and the state of each index in its own rows. See
docs/internals/indexes.md.

Looping over a large catalog in every partition would stall the node. An *outline* is a copy without the cursors and
counters of builds, so it is identical in all partitions whose indexes have the same states. A node checks each outline
once and derives its lookup tables from it. A write finds its indexes by a binary search among the prefixes.

An index goes from BUILDING to READY or FAILED, and when it is dropped through DROPPING to DROPPED. It begins as
NAME_TAKEN instead if explicit entries use its name. A *position* is a place in `GroupCatalog.indexes`.
"""

from collections.abc import Callable, Container, Mapping
from dataclasses import replace
from functools import cache, cached_property, lru_cache
from typing import NamedTuple

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    Catalog,
    CatalogEntry,
    FreeClaims,
    GroupCatalog,
    GroupCatalogOutline,
    IndexCommand,
    LocalIndex,
)
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX, FIRST_RULES, IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.indexes.prefix_table import PrefixTable

from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import END, catalog_key, escape
from .contract import UnknownCommand
from .encoding import is_valid_derived
from .index_gaps import GapSearch
from .scalar_fields import ScalarSearch
from .staged import StagedBatch
from .stored_names import stored_name

INDEX_COMMAND = b"\x06"
"""The first byte of a command that is an IndexCommand. operations.py has the other kinds.

The message follows it. Like a wrapped command, a leader makes it itself, and accepts it from no other node."""

VERSION_MAX = 2**62

REBUILDS_MAX = 8
"""The entries of a catalog beyond one for each name: successors, and earlier indexes that are still being removed."""

OUTLINES_CACHED_MAX = 16
"""An outline takes up to a few MiB. A state machine keeps its own outline even after the cache has dropped it."""

FREE_CLAIMS_MAX = 512
"""The claims in one command, which replicas apply without a pause (P8)."""

UNSETTLED = -1

BUILDING, READY, FAILED = LocalIndex.STATE_BUILDING, LocalIndex.STATE_READY, LocalIndex.STATE_FAILED
NAME_TAKEN, DROPPING, DROPPED = LocalIndex.STATE_NAME_TAKEN, LocalIndex.STATE_DROPPING, LocalIndex.STATE_DROPPED
MAINTAINED = (BUILDING, READY, FAILED)
"""The states in which a write replaces the entries of its record."""
DERIVING = (BUILDING, READY)
"""The states in which leaders derive entries, and refuse the records that do not fit. Nobody can query a failed index,
and its next build visits every record, so a write only takes the record out of it."""


@lru_cache(maxsize=2 * DEFINITIONS_MAX)
def _parse_definition(encoded_entry: bytes) -> IndexDefinition:
    """Parse a catalog entry. The result is cached, because a new catalog has nearly all entries of the last one."""
    entry = CatalogEntry.FromString(encoded_entry)
    parsed = IndexDefinition.parse(
        entry.name, entry.prefix, entry.fields, entry.is_unique, rules_of(entry), entry.filter
    )
    return replace(parsed, stored_suffix=stored_name(entry).removeprefix(entry.name))


def definition_of(entry: CatalogEntry) -> IndexDefinition:
    """The definition in a catalog entry. Raises InvalidRequest, unless the catalog has been checked."""
    return _parse_definition(entry.SerializeToString())


def rules_of(entry: CatalogEntry) -> int:
    return entry.rules or FIRST_RULES


def entry_of(definition: IndexDefinition, index_id: int) -> CatalogEntry:
    """The inverse of `definition_of`."""
    return CatalogEntry(
        id=index_id,
        name=definition.name,
        prefix=definition.prefix,
        fields=definition.field_texts,
        is_unique=definition.unique,
        rules=0 if definition.rules == FIRST_RULES else definition.rules,
        filter=definition.filter_text,
    )


def has_built_no_entry(index: LocalIndex) -> bool:
    """Whether the build is known to have given no record an entry so far."""
    return index.records_done == index.records_without_entries + index.records_filtered_out


def records_passed(index: LocalIndex) -> int:
    """The progress of a build or a drop. Each of two passes counts half, and an entry stands for a record."""
    if index.state == BUILDING and index.needs_second_pass:
        return (index.records_done + min(index.entries_done, index.records_done)) // 2
    return index.records_done


def has_failed(index: LocalIndex) -> bool:
    return index.state in (FAILED, NAME_TAKEN)


class Outline:
    """A group's catalog without the progress of builds, and all that follows from it. Raises ValueError.

    Groups in the same state share one, so a node loops over the indexes once for a change, not in each partition.
    Nothing in it may be changed.
    """

    def __init__(self, encoded: bytes) -> None:
        self.stored = GroupCatalog.FromString(encoded)
        check_catalog(self.stored.catalog)
        self.definitions: list[IndexDefinition] = []
        """The definition of each of `stored.indexes`. `states` and `ids` have the same order."""
        self.states: list[int] = []
        self.ids: list[int] = []
        for index in self.stored.indexes:
            entry = index.entry
            self.definitions.append(definition_of(entry))
            self.states.append(index.state)
            self.ids.append(entry.id)

    def positions_in(self, states: Container[int]) -> list[int]:
        return [position for position, state in enumerate(self.states) if state in states]

    def ids_in(self, states: Container[int]) -> set[int]:
        return {self.ids[position] for position in self.positions_in(states)}

    def definitions_in(self, states: Container[int]) -> list[IndexDefinition]:
        return [self.definitions[position] for position in self.positions_in(states)]

    @cached_property
    def unfinished(self) -> int | None:
        """The position of the index that a partition works on. Drops come first: a build may wait for their space."""
        return next((self.states.index(state) for state in (DROPPING, BUILDING) if state in self.states), None)

    @cached_property
    def failed_entries(self) -> list[CatalogEntry]:
        return [self.stored.indexes[position].entry for position in self.positions_in((FAILED, NAME_TAKEN))]

    @cached_property
    def positions_by_id(self) -> Mapping[int, list[int]]:
        """The positions for each id. After `ringhold recover`, a dropped index can share an id with a later one."""
        positions: dict[int, list[int]] = {}
        for position, index_id in enumerate(self.ids):
            positions.setdefault(index_id, []).append(position)
        return positions

    @cached_property
    def word_indexes(self) -> frozenset[str]:
        """The stored names of the indexes with `:words`."""
        return frozenset([each.stored_name for each in self.definitions if each.has_words])

    @cached_property
    def deriver(self) -> Deriver:
        return Deriver(self.definitions_in(DERIVING))

    @cached_property
    def deriving_by_prefix(self) -> PrefixTable[tuple[int, IndexDefinition]]:
        return PrefixTable((definition.prefix, (index_id, definition)) for index_id, definition in self._deriving())

    def _deriving(self) -> list[tuple[int, IndexDefinition]]:
        """The indexes for which leaders derive entries, with their ids."""
        return [(self.ids[position], self.definitions[position]) for position in self.positions_in(DERIVING)]

    @cached_property
    def gap_search_of_all(self) -> GapSearch:
        return GapSearch(self._deriving())

    @cached_property
    def gap_search(self) -> Callable[[bytes], GapSearch | None]:
        """Returns the search for a prefix in `deriving_by_prefix`. Creating all at once could stall the node (P8)."""
        table = self.deriving_by_prefix
        return cache(lambda prefix: GapSearch(indexes) if (indexes := table.on_key(prefix)) else None)

    @cached_property
    def scalar_search(self) -> Callable[[bytes], ScalarSearch | None]:
        """Like `gap_search`."""
        table = self.deriving_by_prefix
        return cache(lambda prefix: ScalarSearch(indexes) if (indexes := table.on_key(prefix)) else None)

    @cached_property
    def ready_definitions(self) -> Mapping[int, IndexDefinition]:
        return {self.ids[position]: self.definitions[position] for position in self.positions_in((READY,))}

    def ready_on(self, key: bytes) -> list[IndexDefinition]:
        """The ready indexes whose prefix covers a key, the oldest first."""
        ids = sorted(index_id for index_id, _ in self.deriving_by_prefix.on_key(key))
        return [self.ready_definitions[index_id] for index_id in ids if index_id in self.ready_definitions]

    @cached_property
    def reserved_names(self) -> frozenset[str]:
        """The names under which a record can have no explicit entries."""
        reserved = self.definitions_in((*MAINTAINED, DROPPING, DROPPED))
        return frozenset(name for each in reserved for name in (each.name, each.stored_name))

    @cached_property
    def dropped_names(self) -> frozenset[str]:
        """The reserved names that become free when the clean-up of dropped indexes ends."""
        kept = self.definitions_in(MAINTAINED)
        return self.reserved_names.difference(name for each in kept for name in (each.name, each.stored_name))

    @cached_property
    def ready_names(self) -> PrefixTable[str]:
        return PrefixTable((each.prefix, each.stored_name) for each in self.definitions_in((READY,)))

    @cached_property
    def unique_names(self) -> frozenset[bytes]:
        """The unique indexes that writes maintain, by their names as entries begin with them."""
        return frozenset(name for _, name in self._unique_indexes())

    @cached_property
    def unique_names_by_prefix(self) -> PrefixTable[bytes]:
        return PrefixTable(self._unique_indexes())

    def _unique_indexes(self) -> list[tuple[bytes, bytes]]:
        maintained = self.definitions_in(MAINTAINED)
        return [(each.prefix, escape(each.stored_name.encode())) for each in maintained if each.unique]

    @cached_property
    def declared(self) -> Mapping[str, int]:
        """Positions by stored name. In all other states the entries under a name are explicit ones."""
        return {self.definitions[each].stored_name: each for each in self.positions_in((*MAINTAINED, DROPPING))}

    @cached_property
    def declared_by_entry_name(self) -> Mapping[bytes, int]:
        """The positions in `declared`, by the escaped name with which index entries begin."""
        return {escape(name.encode()): position for name, position in self.declared.items()}

    @cached_property
    def successors(self) -> Container[int]:
        """The positions of the successors. The stored name of a successor always has a suffix."""
        indexes = self.stored.indexes
        rebuilt = [position for position, each in enumerate(self.definitions) if each.stored_suffix]
        return {position for position in rebuilt if indexes[position].entry.is_successor}

    @cached_property
    def serving(self) -> Mapping[str, int]:
        """The position of the index that a name in a query stands for: if possible no successor or replaced one."""
        serving: dict[str, int] = {}
        successors = self.successors
        for position in sorted(self.declared.values(), key=lambda it: (it in successors, self.states[it] == DROPPING)):
            serving.setdefault(self.definitions[position].name, position)
        return serving

    @cached_property
    def ready_ids(self) -> Mapping[str, int]:
        """The ids of the ready indexes, by stored name."""
        return {self.definitions[each].stored_name: self.ids[each] for each in self.positions_in((READY,))}

    @cached_property
    def rebuilt_names(self) -> frozenset[str]:
        """The public names of the declared indexes that are stored under their ids (stored_names.py)."""
        return frozenset(each.name for each in self.definitions_in((*MAINTAINED, DROPPING)) if each.stored_suffix)

    @cached_property
    def settled_ids(self) -> Mapping[str, int]:
        """The id of the index that each declared name stands for, or UNSETTLED. Lookups through claims use it.

        Once a successor is ready here, other partitions may have switched to it, and claim nothing for the old index.
        """
        ids = {name: self.ids[each] if self.states[each] == READY else UNSETTLED for name, each in self.serving.items()}
        for stored, position in self.declared.items():
            ids.setdefault(stored, UNSETTLED)  # a query that uses a stored name must fail, as in `check_assumed`
            if position in self.successors and self.states[position] == READY:
                ids[self.definitions[position].name] = UNSETTLED
        return ids


_shared_outline = lru_cache(maxsize=OUTLINES_CACHED_MAX)(Outline)


def outline_of(payload: bytes) -> Outline:
    """Checks an encoded GroupCatalog, without a loop in Python if its outline is known. Raises ValueError."""
    try:
        outline = GroupCatalogOutline.FromString(payload)
        outline.DiscardUnknownFields()
        return _shared_outline(outline.SerializeToString())
    except DecodeError as error:
        raise ValueError("it is not a catalog") from error


class CatalogCopy(NamedTuple):
    stored: GroupCatalog
    outline: Outline

    @property
    def unfinished(self) -> LocalIndex | None:
        position = self.outline.unfinished
        return None if position is None else self.stored.indexes[position]

    def with_id(self, index_id: int) -> list[LocalIndex]:
        indexes = self.stored.indexes
        return [indexes[position] for position in self.outline.positions_by_id.get(index_id, ())]


def decode_copy(payload: bytes) -> CatalogCopy:
    """Decode a group's catalog and find its outline. Raises ValueError."""
    try:
        return CatalogCopy(GroupCatalog.FromString(payload), outline_of(payload))
    except DecodeError as error:
        raise ValueError("it is not a catalog") from error


def load_copy(reader: Reader | StagedBatch, group: int) -> CatalogCopy:
    """The catalog of a group in an engine or a view, with one read. Empty if it has none. Raises Damaged."""
    stored = reader.get(catalog_key(group))
    try:
        return decode_copy(b"" if stored is None else verify_checksum(stored))
    except ValueError as error:
        raise Damaged(f"the catalog of indexes can't be read: {error}") from error


def load_catalog(reader: Reader | StagedBatch, group: int) -> GroupCatalog:
    return load_copy(reader, group).stored


def decode_catalog(payload: bytes) -> GroupCatalog:
    return decode_copy(payload).stored


def parse_catalog(encoded: bytes) -> Catalog:
    """Decode and check a catalog. Raises ValueError if no node makes such a catalog."""
    try:
        catalog = Catalog.FromString(encoded)
    except DecodeError as error:
        raise ValueError("it is not a catalog") from error
    catalog.DiscardUnknownFields()
    check_catalog(catalog)
    return catalog


def check_catalog(catalog: Catalog) -> None:
    """Raises ValueError if no node makes such a catalog."""
    _check_encoded(catalog.SerializeToString())


@lru_cache(maxsize=4)
def _check_encoded(encoded: bytes) -> None:
    """Check an encoded catalog. The result is cached, because all partitions get the same catalog."""
    catalog = Catalog.FromString(encoded)
    entries = catalog.entries[:]
    names = {each.name for each in entries}
    if len(names) > DEFINITIONS_MAX or len(entries) - len(names) > REBUILDS_MAX or catalog.version >= VERSION_MAX:
        raise ValueError("the catalog is too large")
    if not len(entries) == len(set(map(stored_name, entries))) == len({each.id for each in entries}):
        raise ValueError("the catalog has a name or an id twice")
    current = [each.name for each in entries if not each.is_dropped and not each.is_successor]
    rebuilt = [each.name for each in entries if not each.is_dropped and each.is_successor]
    if len(set(current)) < len(current) or len(set(rebuilt).intersection(current)) < len(rebuilt):
        raise ValueError("a name has two indexes, two successors, or only a successor")
    for entry in entries:
        definition_of(entry)
        if not 0 < entry.id <= catalog.version or entry.attempt > catalog.version:
            raise ValueError("an index has an invalid id")


def encode_index_command(command: IndexCommand) -> bytes:
    return INDEX_COMMAND + command.SerializeToString()


def parse_index_command(encoded: bytes) -> IndexCommand:
    """Decode and check an IndexCommand. Raises UnknownCommand."""
    try:
        command = IndexCommand.FromString(encoded[len(INDEX_COMMAND) :])
        check_catalog(command.catalog)
    except (DecodeError, ValueError) as error:
        raise UnknownCommand(f"invalid command for indexes: {error}") from error
    has_effect = command.WhichOneof("kind") or command.begins_survey
    if not has_effect or not all(is_valid_derived(each.entries) for each in command.step.records):
        raise UnknownCommand("invalid command for indexes")
    if command.HasField("free_claims") and not are_valid_free_claims(command.free_claims):
        raise UnknownCommand("invalid claims")
    return command


def are_valid_free_claims(claims: FreeClaims) -> bool:
    entries, keys = claims.entries[:], claims.keys[:]
    return 0 < len(entries) == len(keys) <= FREE_CLAIMS_MAX and all(keys) and all(END in each for each in entries)
