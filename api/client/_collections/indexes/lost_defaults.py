"""Describes the defaults that no index can have. See docs/guide/records.md#views-of-a-model.

An index has no entry for a record that relies on such a *lost* default, even if a view has created it. A constant
default is lost if it is a time without a zone, has a serializer or is too long. A *generated* one, which comes from a
factory or a validator, is always lost. A collection finds these records in `ensure_indexes`, which a view lacks. So a
view loads the records that lack the field, and tests whether its call would select one.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.subclasses import Exact
from ringhold.core.language.values.paths import MISSING, unescaped

from ..._core.model_mismatch import ModelMismatch
from ..queries.conditions import ORDERS, ObjectTests
from ..queries.filters import text_of
from ..queries.selections import for_indexes
from ..schema.descriptors import PATHS_CACHED_MAX, Default, FieldDescriptor, Written
from ..schema.models import path_choices
from ..schema.objects import values_at
from ..schema.paths import constant_default, may_replace_default
from ..view_notation import IndexFieldForm, completed, field_at
from .indexed_parts import conditions_in


class LostDefault(NamedTuple):
    """The default of a `field`, or of its parent at a `depth`.

    `shown` stands for an object whose record lacks that name. It is None for a generated default.
    """

    model: type
    field: FieldDescriptor
    depth: int
    shown: Mapping[str, Any] | None

    @property
    def probe(self) -> Written:
        return {"$or": self.field.without(self.depth, self.field.steps[self.depth].names)}

    def may_select(self, given: Mapping[str, Any], value: Any) -> bool:
        """False only if the field of an object can be compared with each condition on it, and meets none."""
        with suppress(ModelMismatch, InvalidRequest, TypeError, ValueError):
            if self.field.is_written_by_code:  # an operand may then be the value or what is stored
                return self._may_select_as_stored(given, value)
            conditions = [each for name, each in conditions_in(given) if name == self.field.path]
            if self.field.kinds == [Exact.datetime]:
                conditions = _with_times(conditions)
            return any(ObjectTests(self.model).of_filter({self.field.path: each})(value) for each in conditions)
        return True

    def _may_select_as_stored(self, given: Mapping[str, Any], value: Any) -> bool:
        field = self.field
        stored = [field.written(each) for each in values_at(value, field.names)]
        if not stored or MISSING in stored or len(field.steps) > 1:
            return bool(stored)
        record = msgspec.json.encode({unescaped(field.stored): stored if field.steps[0].is_array else stored[0]})
        return parse_filter(text_of(for_indexes(self.model, given, [field.path]))).matches(record)


@lru_cache(PATHS_CACHED_MAX)
def lost_defaults(model: type, fields: tuple[IndexField, ...]) -> Sequence[LostDefault]:
    found = []
    for read in fields:
        if (field := field_at(model, own_path(read))) is None or read.has_positions:
            continue
        with suppress(ModelMismatch):  # no definition could read more of such a field
            whole = completed(model, field, read, IndexFieldForm.COMPLETE)
            path = [each[-1] for each in path_choices(model, field.path, field.names)]
            named = [each for each in path if each.stored_name]
            for depth, (own, step, indexed) in enumerate(zip(named, field.steps, whole.steps, strict=False)):
                if indexed.default not in (None, "null") or step.default in (Default.NONE, Default.OF_FIELDS):
                    continue
                shown: Any = constant_default(own)
                if step.is_computed and (shown is None or may_replace_default(path)):
                    found.append(LostDefault(model, field, depth, None))
                    continue
                for name in reversed(field.names[: depth + 1]):
                    shown = {name: shown}
                if list(values_at(shown, field.names)):
                    found.append(LostDefault(model, field, depth, shown))
    return found


def _with_times(operands: Any) -> Any:
    """A lookup spells a time without a zone as text, which a filter takes only as a datetime."""
    if isinstance(operands, list):
        return list(map(_with_times, operands))
    if isinstance(operands, dict):
        return {name: _with_times(each) if name in (*ORDERS, "$eq", "$in") else each for name, each in operands.items()}
    with suppress(TypeError, ValueError):
        if (time := Exact.datetime.fromisoformat(operands)).isoformat() == operands:
            return time
    return operands
