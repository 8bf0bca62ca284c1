"""The catalog of declared indexes as a group stores it, and what a partition does with it (P15).

The system group has the original. Each partition has a copy, and the state of each index in its own rows. See
docs/internals/declared-indexes.md.
"""

from collections.abc import Container
from dataclasses import replace
from functools import lru_cache

from google.protobuf.message import DecodeError

from ...api._internal.indexes.index_definitions import DEFINITIONS_MAX, FIRST_RULES, IndexDefinition
from ...api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry, GroupCatalog, IndexCommand, LocalIndex
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader
from ..storage.keyspace import catalog_key
from .contract import UnknownCommand
from .encoding import is_valid_derived
from .staged import StagedBatch
from .stored_names import stored_name

INDEX_COMMAND = b"\x06"
"""The first byte of a command that is an IndexCommand. operations.py has the other kinds.

The message follows it. Like a wrapped command, a leader makes it itself, and accepts it from no other node."""

VERSION_MAX = 2**62

REBUILDS_MAX = 8
"""The entries of a catalog beyond one for each name: successors, and replaced indexes that are still being removed."""

BUILDING, READY, FAILED = LocalIndex.STATE_BUILDING, LocalIndex.STATE_READY, LocalIndex.STATE_FAILED
NAME_TAKEN, DROPPING, DROPPED = LocalIndex.STATE_NAME_TAKEN, LocalIndex.STATE_DROPPING, LocalIndex.STATE_DROPPED
MAINTAINED = (BUILDING, READY, FAILED)
"""The states in which a write replaces the entries of its record."""
DERIVING = (BUILDING, READY)
"""The states in which leaders derive entries, and refuse the records that do not fit. Nobody can query a failed index,
and its next build visits every record, so a write only takes the record out of it."""


@lru_cache(maxsize=4 * DEFINITIONS_MAX)
def _parse_definition(
    name: str, prefix: bytes, fields: tuple[str, ...], unique: bool, rules: int, stored: str
) -> IndexDefinition:
    """It is cached, because each step of a build reads the whole catalog, on every replica."""
    return replace(IndexDefinition.parse(name, prefix, fields, unique, rules), stored_suffix=stored.removeprefix(name))


def definition_of(entry: CatalogEntry) -> IndexDefinition:
    """Raises InvalidRequest, but not for an entry of a catalog that was checked."""
    fields = tuple(entry.fields)
    return _parse_definition(entry.name, entry.prefix, fields, entry.is_unique, rules_of(entry), stored_name(entry))


def rules_of(entry: CatalogEntry) -> int:
    return entry.rules or FIRST_RULES


def entry_of(definition: IndexDefinition, index_id: int) -> CatalogEntry:
    """The inverse of `definition_of`."""
    return CatalogEntry(
        id=index_id,
        name=definition.name,
        prefix=definition.prefix,
        fields=map(str, definition.fields),
        is_unique=definition.unique,
        rules=0 if definition.rules == FIRST_RULES else definition.rules,
    )


def definitions_in(catalog: GroupCatalog, states: Container[int]) -> list[IndexDefinition]:
    return [definition_of(index.entry) for index in catalog.indexes if index.state in states]


def has_unique_index(catalog: GroupCatalog) -> bool:
    return any(each.entry.is_unique and each.state in MAINTAINED for each in catalog.indexes)


def has_failed(index: LocalIndex) -> bool:
    return index.state in (FAILED, NAME_TAKEN)


def next_unfinished(catalog: GroupCatalog) -> LocalIndex | None:
    """The index that a partition works on. Drops come first, because they free the space that a build may wait for."""
    return next((index for state in (DROPPING, BUILDING) for index in catalog.indexes if index.state == state), None)


def load_catalog(reader: Reader | StagedBatch, group: int) -> GroupCatalog:
    """The catalog of a group in an engine or a view, with one read. Empty if it has none. Raises Damaged."""
    stored = reader.get(catalog_key(group))
    try:
        return GroupCatalog() if stored is None else decode_catalog(verify_checksum(stored))
    except ValueError as error:
        raise Damaged(f"the catalog of indexes can't be read: {error}") from error


def decode_catalog(payload: bytes) -> GroupCatalog:
    """Raises ValueError if it can't be read."""
    try:
        stored = GroupCatalog.FromString(payload)
    except DecodeError as error:
        raise ValueError("it is not a catalog") from error
    check_catalog(stored.catalog)
    for index in stored.indexes:
        definition_of(index.entry)
    return stored


def parse_catalog(encoded: bytes) -> Catalog:
    """Raises ValueError if no node makes such a catalog."""
    try:
        catalog = Catalog.FromString(encoded)
    except DecodeError as error:
        raise ValueError("it is not a catalog") from error
    catalog.DiscardUnknownFields()
    check_catalog(catalog)
    return catalog


def check_catalog(catalog: Catalog) -> None:
    """Raises ValueError if no node makes such a catalog."""
    entries = catalog.entries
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
    """Raises UnknownCommand."""
    try:
        command = IndexCommand.FromString(encoded[len(INDEX_COMMAND) :])
        check_catalog(command.catalog)
    except (DecodeError, ValueError) as error:
        raise UnknownCommand(f"invalid command for indexes: {error}") from error
    if not command.WhichOneof("kind") or not all(is_valid_derived(each.entries) for each in command.step.records):
        raise UnknownCommand("invalid command for indexes")
    return command
