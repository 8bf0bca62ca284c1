"""The entries that one name has in the catalog, and how a rebuild changes them.

A name has one current entry, at most one successor, and dropped entries until the partitions have removed them. See
docs/internals/indexes.md.
"""

from collections import defaultdict
from collections.abc import Collection

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.indexes.index_definitions import IndexDefinition

from ...state.statemachine.catalog import READY, Outline, definition_of, entry_of


def entries_by_name(catalog: Catalog) -> dict[str, Catalog]:
    """A catalog with copies of the entries of each name, so that looking at all names takes linear time."""
    by_name: defaultdict[str, Catalog] = defaultdict(Catalog)
    for entry in catalog.entries:
        by_name[entry.name].entries.append(entry)
    return dict(by_name)


def current_entry(catalog: Catalog, name: str) -> CatalogEntry | None:
    """The index that queries of the name use. If it is dropped, one of the entries that still occupy the name."""
    entries = [each for each in catalog.entries if each.name == name]
    return min(entries, key=lambda each: (each.is_successor and not each.is_dropped, each.is_dropped), default=None)


def successor_entry(catalog: Catalog, name: str) -> CatalogEntry | None:
    successors = (each for each in catalog.entries if each.is_successor and not each.is_dropped)
    return next((each for each in successors if each.name == name), None)


def drop_entries(catalog: Catalog, name: str) -> None:
    for entry in catalog.entries:
        if entry.name == name:
            entry.is_dropped = True


def changed_definition(current: CatalogEntry, request: indexes_pb2.RebuildIndexRequest) -> indexes_pb2.IndexDefinition:
    """The definition after a rebuild. What the request omits stays, so that no constraint ends by accident."""
    return indexes_pb2.IndexDefinition(
        name=current.name,
        prefix=request.prefix if request.HasField("prefix") else current.prefix,
        fields=request.fields or current.fields,
        unique=request.unique if request.HasField("unique") else current.is_unique,
        filter=request.filter if request.HasField("filter") else current.filter,
    )


def new_successor(current: CatalogEntry, wanted: IndexDefinition, index_id: int) -> CatalogEntry:
    successor = entry_of(wanted, index_id)
    successor.is_successor = True
    keeps_tokens = keeps_positions(definition_of(current), wanted)
    # Page tokens are bound to `token_id`, so those of the old index stay valid if it is inherited.
    successor.token_id = (current.token_id or current.id) if keeps_tokens else index_id
    return successor


def keeps_positions(old: IndexDefinition, new: IndexDefinition) -> bool:
    """Whether pages that begin in the old index and end in the new one find each record that both have."""
    if old.rules != new.rules and (old.may_share_arrays or old.has_positions):  # they read arrays differently
        return False
    return (old.prefix, old.fields, old.descending, old.filter) == (new.prefix, new.fields, new.descending, new.filter)


def complete_successors(catalog: Catalog, outlines: Collection[Outline]) -> list[CatalogEntry]:
    """The successors that are ready in the `outlines` of all partitions."""
    successors = [each for each in catalog.entries if each.is_successor and not each.is_dropped]
    ready = [outline.ids_in((READY,)) for outline in outlines] if successors else []
    return [each for each in successors if all(each.id in ids for ids in ready)]


def switch_to(successor: CatalogEntry, catalog: Catalog) -> None:
    """Make an entry of `catalog` the current one of its name, and drop the old one in the same version."""
    drop_entries(catalog, successor.name)
    successor.is_dropped = False
    successor.is_successor = False
