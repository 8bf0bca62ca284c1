"""Lets the query of a shard use an index that has the shard key, although its filter does not repeat that key.

The nodes choose such an index only for a filter with a condition on the shard key. The application has not written
one, so the added condition must lose no record that the shard would otherwise return. It is added only if the nodes are
*certain* to read the field as the model does. A field is certain in two cases:

* It has no doubts (queries/selections.py), as a plain string has none.
* Its only doubt is a value in an unusual form, such as a date that is stored as a number, and a ready index converts
  the field. That index has refused every such record. Another client may drop it, so the query *assumes* it
  (`Criteria.assumed_indexes`).

The same rule decides which conditions of the application can bound the range that is read from the index.

A transaction's commit checks only the index that its query has read, and that is enough. The operand for a converted
field has that conversion, so it bounds only an index that converts the field too, and so refuses unusual forms itself.
In any other index the range has all values of the field, and the commit notices a new one.
"""

from collections.abc import Collection, Iterator, Sequence

from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.time_zones import by_name

from ..._core.declared_indexes import DeclaredIndex, DeclaredIndexState, definition_of
from ..schema.descriptors import FieldDescriptor, descriptor_of
from ..schema.shards import ShardedKeys
from .definitions import CASELESS, ModelIndexField


def declared_for_shard(keys: ShardedKeys, used: Collection[str]) -> Iterator[Sequence[str]]:
    """The fields of each index of the model that can serve a shard's query, given the shard key.

    `used` has the paths that the filter narrows, and the first of the order.
    """
    shard_key = keys.shard_key.path
    for index in getattr(keys.model, "__indexes__", ()):
        others = [each.removesuffix(CASELESS) for each in index._unsigned_fields if each != shard_key]
        if shard_key in index._unsigned_fields and others and others[0] in used:
            yield index._unsigned_fields


def may_be_certain(field: FieldDescriptor) -> bool:
    """Whether the field is certain once the model's indexes are ready. The nodes never know what its code does."""
    return field.usual_values is not None and not field.with_unknown_default()


def certain_paths(keys: ShardedKeys, paths: Collection[str], listed: Sequence[DeclaredIndex]) -> dict[str, int]:
    """Those of the paths that are certain, given the indexes of the cluster. Empty unless one has the shard key.

    Each has the id of the index that makes it certain, or 0 if it needs none.
    """
    ready = [it for it in listed if it.state is DeclaredIndexState.READY and keys.prefix.startswith(it.prefix)]
    indexed = [(field, index) for index in ready for field in definition_of(index).fields]
    shard_key = _as_indexed(keys.model, descriptor_of(keys.model, keys.shard_key.path))
    if all(field.path != shard_key.path for field, _ in indexed):
        return {}
    converted = {by_name(str(field)): index.id for field, index in indexed if field.is_typed and not index.filter}
    fields = [descriptor_of(keys.model, each) for each in paths if not each.endswith(CASELESS)]
    certain = {}
    for field in filter(may_be_certain, fields):
        if field.doubts() == []:
            certain[field.path] = 0
        elif index_id := converted.get(by_name(str(_as_indexed(keys.model, field)))):
            certain[field.path] = index_id
    return certain


def _as_indexed(model: type, field: FieldDescriptor) -> IndexField:
    return ModelIndexField(model=model, path=field.path, zone=field.zone).stored
