"""Lets the query of a shard use an index that has the shard key, although its filter does not repeat that key.

The nodes choose such an index only for a filter with a condition on the shard key, so the collection adds one. The
query is then that of the whole collection with the shard key in its filter: it misses only a record whose value the
model's code alone produces, which `check` lists (P21).

Without an index a shard is scanned, and misses nothing. So the condition is added only while the index is ready, and
has refused the values in an unusual form, such as a date that is stored as a number. Another client may drop the
index, so the query *assumes* it (`Criteria.assumed_indexes`).

A transaction's commit checks only the index that its query has read, and that is enough. The operand for a converted
field has that conversion, so it bounds only an index that converts the field too, and so refuses unusual forms itself.
In any other index the range has all values of the field, and the commit notices a new one.
"""

from collections.abc import Collection, Iterator, Sequence

from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.indexes.time_zones import by_name
from ringhold.core.wire.declared_indexes import DeclaredIndex, DeclaredIndexState, definition_of

from ..schema.descriptors import FieldDescriptor, descriptor_of
from ..schema.shards import ShardedKeys
from .definitions import CASELESS, WORDS, ModelIndexField
from .indexed_parts import is_searched


def declared_for_shard(keys: ShardedKeys, used: Collection[str]) -> Iterator[Sequence[str]]:
    """The fields of each index of the model that can serve a shard's query, given the shard key.

    `used` has the paths that the filter narrows, and the first of the order.
    """
    shard_key = keys.shard_key.path
    for index in getattr(keys.model, "__indexes__", ()):
        others = [each.removesuffix(CASELESS) for each in index._unsigned_fields if each != shard_key]
        if shard_key in index._unsigned_fields and others and others[0] in used and is_searched(others, used):
            yield index._unsigned_fields


def ready_for_shard(keys: ShardedKeys, listed: Sequence[DeclaredIndex]) -> list[DeclaredIndex]:
    return [each for each in listed if each.state is DeclaredIndexState.READY and keys.prefix.startswith(each.prefix)]


def certain_paths(keys: ShardedKeys, paths: Collection[str], listed: Sequence[DeclaredIndex]) -> dict[str, int]:
    """Those of the paths that the nodes certainly read as the model does. Empty unless the shard key is one of them.

    Each has the id of the index that has refused its unusual values, or 0 if it has none. The queries of 0.12.0 were
    narrowed only by these paths, and their page tokens are bound to that filter.
    """
    indexed = [(field, index) for index in ready_for_shard(keys, listed) for field in definition_of(index).fields]
    shard_key = _as_indexed(keys.model, descriptor_of(keys.model, keys.shard_key.path))
    if all(field.path != shard_key.path for field, _ in indexed):
        return {}
    converted = {by_name(str(field)): index.id for field, index in indexed if field.is_typed and not index.filter}
    certain = {}
    for field in [descriptor_of(keys.model, each) for each in paths if not each.endswith((CASELESS, WORDS))]:
        if field.usual_values is None or field.with_unknown_default():
            continue
        if field.doubts() == []:
            certain[field.path] = 0
        elif index_id := converted.get(by_name(str(_as_indexed(keys.model, field)))):
            certain[field.path] = index_id
    return certain if keys.shard_key.path in certain else {}


def _as_indexed(model: type, field: FieldDescriptor) -> IndexField:
    return ModelIndexField(model=model, path=field.path, zone=field.zone).stored
