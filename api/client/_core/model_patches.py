"""Changes to some fields of a model, which leave a record that loads again.

The cluster knows nothing of models, and in its merge patch null removes a field and an object is merged. So it gets
only changes whose result is valid whatever the record has. The client applies the others to a record that it has read.
"""

from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, TypeAlias

import msgspec

from ...arguments import check_str, wrong_type
from .models import (
    ModelField,
    ModelMismatch,
    alternatives,
    element_types,
    field_json,
    is_model,
    is_pydantic,
    load_model,
    resolve_path,
    unchecked_json,
)

Amount: TypeAlias = int | float | Decimal

_decode = msgspec.json.Decoder(float_hook=Decimal).decode
_encode = msgspec.json.Encoder(decimal_format="number").encode
"""Numbers that a patch does not name keep their digits."""


class ModelPatch:
    """New values and amounts to add, by dotted paths. Raises ModelMismatch and TypeError."""

    def __init__(self, *, model: type, changes: Mapping[str, object], amounts: Mapping[str, Amount]) -> None:
        for name, given in (("changes", changes), ("add", amounts)):
            if not isinstance(given, Mapping):
                raise wrong_type(name, "a mapping from the names of fields", given)
        self._model = model
        paths = [check_str("the name of a field", each) for each in (*changes, *amounts)]
        self._steps = {path: resolve_path(model, path) for path in paths}
        for path in paths:
            if sum(f"{other}.".startswith(f"{path}.") for other in paths) > 1:
                raise ModelMismatch(f"the patch changes {model.__name__}.{path} twice", path)
        self._texts = {path: field_json(model, path, self._steps[path][-1], value) for path, value in changes.items()}
        self._amounts = {path: self._checked_amount(path, amount) for path, amount in amounts.items()}

    def _checked_amount(self, path: str, amount: Amount) -> Amount:
        kinds = element_types(self._steps[path][-1].annotation)
        is_number = type(amount) in (int, float, Decimal) and Decimal(amount).is_finite()
        if not is_number or not {int, float, Decimal, Any} & ({*kinds} - (set() if type(amount) is int else {int})):
            raise ModelMismatch(f"{amount!r} can't be added to {self._model.__name__}.{path}", path)
        return amount

    def for_cluster(self) -> tuple[dict[str, Any], dict[str, Amount]] | None:
        """The `merge` and the `add` of `Client.patch`. None if the result must be checked against the record."""
        if not all(map(is_independent, self._steps.values())):
            return None
        merge: dict[str, Any] = {}
        for path, text in self._texts.items():
            *parents, field = self._steps[path]
            if text.startswith(b"{") or (text == b"null" and field.default is not None):
                return None
            target = merge
            for parent in parents:
                target = target.setdefault(parent.stored_name, {})
            target[field.stored_name] = msgspec.json.decode(text)
        if not all(is_plain_number(self._steps[path][-1]) for path in self._amounts):
            return None
        return merge, {".".join(it.stored_name for it in self._steps[path]): by for path, by in self._amounts.items()}

    def applied_to(self, key: bytes, stored: bytes) -> bytes:
        """The new value of a record. It keeps fields that the model does not know. Raises ModelMismatch."""
        try:
            document = _decode(stored)
        except (ValueError, RecursionError):
            document = None
        if not isinstance(document, dict):
            load_model(self._model, stored, key)  # raises the error that `get` has
        for path, text in self._texts.items():
            self._parent(document, path, key)[self._steps[path][-1].stored_name] = _decode(text)
        for path, amount in self._amounts.items():
            parent, field = self._parent(document, path, key), self._steps[path][-1]
            parent[field.stored_name] = self._sum(path, parent.get(field.stored_name, field.default), amount)
        try:
            loaded = load_model(self._model, _encode(document))
        except ModelMismatch:
            load_model(self._model, stored, key)  # if the record was wrong before, the error has its key
            raise
        validated = _decode(unchecked_json(loaded))  # validators may have changed the new values
        for path, (*_, field) in self._steps.items():
            if field.stored_name in (source := self._parent(validated, path, key)):
                self._parent(document, path, key)[field.stored_name] = source[field.stored_name]
        return _encode(document)

    def _parent(self, document: Any, path: str, key: bytes) -> dict[str, Any]:
        """The object that has the last field of a path. It is created if it is null or missing."""
        for step in self._steps[path][:-1]:
            if document.get(step.stored_name) is None:
                document[step.stored_name] = {}
            document = document[step.stored_name]
            if not isinstance(document, dict):
                message = f"{step.stored_name!r} is no object, so {self._model.__name__}.{path} can't be patched"
                raise ModelMismatch(f"{message}: replace all of it", path)
        parent: dict[str, Any] = document
        return parent

    def _sum(self, path: str, present: object, amount: Amount) -> object:
        """The JSON form of the sum. What is no number yet counts from 0 if it is null or has no default."""
        field = self._steps[path][-1]
        if isinstance(present, list | dict | bool):
            raise ModelMismatch(f"{self._model.__name__}.{path} has no number to add to", path)
        if isinstance(present, str):  # a Decimal is stored as text
            field_json(self._model, path, field, present)
        start = Decimal(str(present)) if isinstance(present, str | int | float | Decimal) else Decimal(0)
        if type(amount) is int and start == start.to_integral_value() and not isinstance(present, str):
            return int(start) + amount
        total = start + Decimal(str(amount))
        return str(total) if Decimal in alternatives(field.annotation) else total


def is_independent(steps: Sequence[ModelField]) -> bool:
    """Whether every valid record has the parents of a field, and no code of a model has a say about its value."""
    *parents, _ = steps
    return not any(has_hooks(each.owner) for each in steps) and all(
        is_model(each.annotation) and each.is_required for each in parents
    )


def has_hooks(model: Any) -> bool:
    if not is_pydantic(model):
        return hasattr(model, "__post_init__")
    hooks = model.__pydantic_decorators__
    validators = hooks.validators or hooks.root_validators or hooks.field_validators or hooks.model_validators
    return bool(validators or hooks.field_serializers or hooks.model_serializers or model.__pydantic_post_init__)


def is_plain_number(field: ModelField) -> bool:
    """It has no constraints, and if a record lacks it, it is 0 for the model as for the cluster."""
    return field.annotation in (int, float) and (field.is_required or field.default == 0)
