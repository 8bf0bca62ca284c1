"""Checks that a group has the indexes of a query as the gateway has assumed them, and that they are complete (P5)."""

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex

from ..statemachine.catalog import CatalogCopy, Outline, load_copy, outline_of
from ..statemachine.query_spec import Edges, QuerySpec
from ..storage.checksums import Damaged
from ..storage.engine import EngineView
from ..storage.keyspace import split_component
from .pair_counts import GroupCount
from .queries import RowsDamaged


class CatalogDiffers(Exception):
    """A group's indexes are not those that the query assumes. Its `catalog` shows how they differ."""

    def __init__(self, catalog: GroupCatalog) -> None:
        super().__init__("a declared index is not as assumed, or not ready")
        self.catalog = catalog


def serving_in(catalog: GroupCatalog) -> dict[str, LocalIndex]:
    """The index that each name in a query stands for (`Outline.serving`), with the progress of its build."""
    positions = outline_of(catalog.SerializeToString()).serving
    indexes = catalog.indexes
    return {name: indexes[position] for name, position in positions.items()}


def check_assumed(view: EngineView, group: int, spec: QuerySpec) -> None:
    """Check the query against the catalog, in the same view as the entries. Raises CatalogDiffers and RowsDamaged."""
    copy = _read_catalog(view, group)
    if not is_as_assumed(copy.outline, spec):
        raise CatalogDiffers(copy.stored)


def is_as_assumed(outline: Outline, spec: QuerySpec) -> bool:
    """Whether the indexes of a query are ready, and are those that the gateway has assumed.

    A ready successor passes: a gateway asks for it only after another partition has shown that it serves now.
    """
    if 0 < spec.source.outdated_from <= outline.stored.catalog.version:  # the gateway has chosen among other indexes
        return False
    declared = outline.declared
    if not spec.source.declared.keys() <= declared.keys():
        return False
    read = [each.index for each in spec.source.united] or [spec.source.index]
    for name in (*read, *map(_index_of, spec.test.where)):
        if name in declared and outline.ready_ids.get(name, -1) != spec.source.declared.get(name):  # -1 equals no id
            return False
        # Once the replaced index is gone, a gateway that takes the name for an explicit one would find nothing.
        if name in outline.rebuilt_names and name not in spec.source.declared:
            return False
    return True


def _index_of(edges: Edges) -> str:
    """The name of a condition's index. Empty if a faulty node has named none."""
    try:
        return split_component(edges[0])[0].decode()
    except ValueError:
        return ""


def with_public_names(view: EngineView, count: GroupCount) -> GroupCount:
    """A count of all indexes, with only those entries that queries can find. Raises RowsDamaged."""
    outline = _read_catalog(view, count.group).outline
    found = []
    for each in count.indexes:
        position = outline.declared.get(each.name)
        if position is None:
            found.append(each)
        elif outline.serving[name := outline.definitions[position].name] == position:
            found.append(each._replace(name=name))
    return count._replace(indexes=found)


def _read_catalog(view: EngineView, group: int) -> CatalogCopy:
    try:
        return load_copy(view, group)
    except Damaged as error:
        raise RowsDamaged(group, str(error)) from error
