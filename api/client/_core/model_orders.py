"""The order of a collection's query. An index gives it, so it is refused unless that has the order of the values."""

import re
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any

from ...errors import format_key
from ..operations import OrderBy
from .hints import warn_program
from .model_conditions import comparable, is_nan, shown_at
from .model_descriptors import FieldDescriptor, Written, descriptor_of
from .model_filters import Translation
from .models import ModelMismatch
from .query_pages import order_fields

_ORDER_FIELD = re.compile(r"([-+]?)((?:[^:\\]|\\.)*)(.*)", re.DOTALL)


class ModelOrder:
    """`stored` is the order for the nodes, and `condition` what its index needs in the filter. Raises ModelMismatch."""

    def __init__(self, model: type, order_by: OrderBy | None) -> None:
        texts = order_fields(order_by)
        self.named = [each.lstrip("+-") for each in texts]
        self.paths: list[str] = []
        self.stored: list[str] = []
        self.unconverted: list[str] = []
        self._is_ordered_as_stored = True
        self._texts: list[FieldDescriptor] = []
        self.condition: Written = {}
        self.is_descending = any(each.startswith("-") for each in texts)
        self.times: list[FieldDescriptor] = []
        self._checked: list[FieldDescriptor] = []
        self._last: list[tuple[bool, Any]] | None = None
        for place, text in enumerate(texts):
            found = _ORDER_FIELD.fullmatch(text)
            assert found is not None, "the pattern matches any text"
            sign, path, options = found.groups()
            field = descriptor_of(model, path)
            field.check_is_stored()
            if not options and not field.keeps_order:
                raise field.error("is not stored in the order of its values, so no index gives it: sort the objects")
            if not options and field.has_unknown_order:
                warn_program(f"{field.label} is ordered as its serializer writes it, which may not be its own order")
            conversion = f":{field.order_conversion}" if field.order_conversion and not options else ""
            self.paths.append(path)
            self.times += [field] if datetime in field.kinds else []
            self.unconverted.append(f"{sign or '+'}{field.stored}{options}")
            self.stored.append(self.unconverted[-1] + conversion)
            if conversion:
                is_text = any(isinstance(field.written(each), str) for each in field.samples[:1])
                may_have_one_width = is_text and Decimal in field.kinds
                self._is_ordered_as_stored &= field.is_ordered_as_stored or may_have_one_width
                if is_text:
                    self._texts.append(field)
            has_own_order = not (options or field.is_untyped or any(each.is_array for each in field.steps))
            if has_own_order and len(self._checked) == place:
                self._checked.append(field)
            is_first = any(each.fields[0].partition(":")[0] == path for each in getattr(model, "__indexes__", ()))
            # Such an index lacks the records without a value, and the model has none of those.
            if not place and is_first and (operators := field.all_values()):
                self.condition = Translation(model).of_steps((), field.steps, operators)

    @property
    def may_be_unconverted(self) -> bool:
        """Whether an index without the conversions of `stored` can serve in place of one with them."""
        return self._is_ordered_as_stored and self.unconverted != self.stored

    def warn_of_texts(self) -> None:
        """For such an index. `check_next` notices a wrong order only among the results that are read."""
        for field in self._texts:
            warn_program(
                f"{field.label} is ordered by an index of its texts, which is wrong for different lengths, signs "
                f"or offsets: index it as {field.stored}:{field.order_conversion}"
            )

    def check_next(self, value: Any, key: bytes) -> None:
        """Raises ModelMismatch if the object of a result belongs before that of the last one."""
        shown = [comparable(next(shown_at(value, each.names))) for each in self._checked]
        place = [(False, None) if each is None or is_nan(each) else (True, each) for each in shown]
        last = self._last
        self._last = place
        with suppress(TypeError):  # the members of a union are in the order that an index has for types
            if last is not None and (last < place if self.is_descending else place < last):
                problem = f"the index has {format_key(key)} or the record before it under another value"
                message = f"{problem} than the model shows, so it lacks the order by {', '.join(self.paths)}"
                raise ModelMismatch(f"{message}: check() lists such records", self.paths[0], key)
