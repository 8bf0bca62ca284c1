"""Checks that a group has the indexes of a query as the gateway has assumed them, and that they are complete (P5)."""

from collections.abc import Mapping
from functools import lru_cache

from ...api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import EngineView
from ..storage.keyspace import catalog_key, escape
from .catalog import DROPPED, NAME_TAKEN, READY, decode_catalog
from .queries import QuerySpec, RowsDamaged

CATALOGS_CACHED_MAX = 512


class CatalogDiffers(Exception):
    """A group can't answer the query as it was put. Its catalog says why."""

    def __init__(self, catalog: GroupCatalog) -> None:
        super().__init__("a declared index is not as assumed, or not ready")
        self.catalog = catalog


def declared_in(catalog: GroupCatalog) -> dict[str, LocalIndex]:
    """By name. In all other states the entries under a name are explicit ones."""
    return {each.entry.name: each for each in catalog.indexes if each.state not in (NAME_TAKEN, DROPPED)}


def check_assumed(view: EngineView, group: int, spec: QuerySpec) -> None:
    """Raises CatalogDiffers and RowsDamaged. The catalog is read in the same view as the entries."""
    try:
        catalog, declared = _decoded(view.get(catalog_key(group)))
    except (Damaged, ValueError) as error:
        raise RowsDamaged(group, f"the catalog of indexes can't be read: {error}") from error
    if not spec.declared.keys() <= declared.keys():
        raise CatalogDiffers(catalog)
    for name, index in declared.items():
        is_used = name == spec.index or any(edges[0].startswith(escape(name.encode())) for edges in spec.where)
        if is_used and (index.state != READY or index.entry.id != spec.declared.get(name)):
            raise CatalogDiffers(catalog)


@lru_cache(maxsize=CATALOGS_CACHED_MAX)
def _decoded(stored: bytes | None) -> tuple[GroupCatalog, Mapping[str, LocalIndex]]:
    catalog = GroupCatalog() if stored is None else decode_catalog(verify_checksum(stored))
    return catalog, declared_in(catalog)
