"""Checks that a group has the indexes of a query as the gateway has assumed them, and that they are complete (P5)."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import TypeAlias

from xxhash import xxh3_128_digest

from ...api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import EngineView
from ..storage.keyspace import END, catalog_key, escape
from .catalog import DROPPED, DROPPING, NAME_TAKEN, READY, decode_catalog
from .queries import GroupCount, QuerySpec, RowsDamaged
from .stored_names import stored_name

CATALOGS_CACHED_MAX = 512

Assumptions: TypeAlias = tuple[object, ...]
"""All that `check_assumed` reads of a query: the names of its indexes, and the ids of the declared ones."""


class CatalogDiffers(Exception):
    """A group can't answer the query as it was put. Its catalog says why."""

    def __init__(self, catalog: GroupCatalog) -> None:
        super().__init__("a declared index is not as assumed, or not ready")
        self.catalog = catalog


def declared_in(catalog: GroupCatalog) -> dict[str, LocalIndex]:
    """By stored name. In all other states the entries under a name are explicit ones."""
    return {stored_name(each.entry): each for each in catalog.indexes if each.state not in (NAME_TAKEN, DROPPED)}


def serving_in(catalog: GroupCatalog) -> dict[str, LocalIndex]:
    """The index that each name in a query stands for: neither a successor nor a replaced one, if there is a choice."""
    serving: dict[str, LocalIndex] = {}
    for index in sorted(
        declared_in(catalog).values(), key=lambda each: (each.entry.is_successor, each.state == DROPPING)
    ):
        serving.setdefault(index.entry.name, index)
    return serving


def check_assumed(view: EngineView, group: int, spec: QuerySpec) -> None:
    """Raises CatalogDiffers and RowsDamaged. The catalog is read in the same view as the entries.

    A ready successor passes: a gateway asks for it only after another partition has shown that it serves now.
    """
    catalog, declared = _read_catalog(view, group)
    if not spec.declared.keys() <= declared.keys():
        raise CatalogDiffers(catalog)
    for stored, index in declared.items():
        if _uses(spec, stored) and (index.state != READY or index.entry.id != spec.declared.get(stored)):
            raise CatalogDiffers(catalog)
        # Once the replaced index is gone, a gateway that takes the name for an explicit one would find nothing.
        if index.entry.token_id and index.entry.name not in spec.declared and _uses(spec, index.entry.name):
            raise CatalogDiffers(catalog)


def assumptions_of(spec: QuerySpec) -> Assumptions:
    if not spec.where:
        return spec.index, *spec.declared.items()
    return spec.index, *spec.declared.items(), *[edges[0].partition(END)[:2] for edges in spec.where]


def catalog_digests(view: EngineView, groups: Sequence[int]) -> list[bytes | None]:
    """What tells the stored catalogs of the groups from all others, also from damaged ones."""
    stored = view.get_many([catalog_key(group) for group in groups])
    return [None if each is None else xxh3_128_digest(each) for each in stored]


def with_public_names(view: EngineView, count: GroupCount) -> GroupCount:
    """A count of all indexes, with only those entries that queries can find. Raises RowsDamaged."""
    catalog, declared = _read_catalog(view, count.group)
    names = {stored_name(index.entry): name for name, index in serving_in(catalog).items()}
    found = [each for each in count.indexes if each.name in names or each.name not in declared]
    return count._replace(indexes=[each._replace(name=names.get(each.name, each.name)) for each in found])


def _uses(spec: QuerySpec, stored: str) -> bool:
    return stored == spec.index or any(edges[0].startswith(escape(stored.encode())) for edges in spec.where)


def _read_catalog(view: EngineView, group: int) -> tuple[GroupCatalog, Mapping[str, LocalIndex]]:
    try:
        return _decoded(view.get(catalog_key(group)))
    except (Damaged, ValueError) as error:
        raise RowsDamaged(group, f"the catalog of indexes can't be read: {error}") from error


@lru_cache(maxsize=CATALOGS_CACHED_MAX)
def _decoded(stored: bytes | None) -> tuple[GroupCatalog, Mapping[str, LocalIndex]]:
    catalog = GroupCatalog() if stored is None else decode_catalog(verify_checksum(stored))
    return catalog, declared_in(catalog)


def check_not_outdated(view: EngineView, group: int, spec: QuerySpec) -> None:
    """Raises CatalogDiffers if the gateway has chosen among other indexes than there are now, and RowsDamaged.

    One group can tell for all: an index that was ready before the query is in every catalog.
    """
    catalog, _ = _read_catalog(view, group)
    if catalog.catalog.version >= spec.outdated_from:
        raise CatalogDiffers(catalog)
