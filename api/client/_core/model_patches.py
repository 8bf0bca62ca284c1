"""Changes to some fields of a model: load the record, change the object, validate it, and store it (P18).

The cluster does the same in one step for the shapes that plain_models.py lists.
"""

import decimal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from typing import Any, TypeAlias

import msgspec

from ..._internal.arguments import check_str, wrong_type
from .model_objects import Path, argument_name, assigned, changed, constructed, is_same, key_text, members
from .model_records import LoadedRecord, parsed, set_field
from .model_writes import ModelWriter, has_json_form
from .models import (
    ModelField,
    ModelMismatch,
    element_types,
    is_model,
    path_choices,
    unchecked_json,
)
from .plain_models import is_plain_path, is_plain_sum, plain_json

Amount: TypeAlias = int | float | Decimal

SUM_DIGITS_MAX = 1_000
"""The exact sum of any two floats has fewer."""


class ModelPatch:
    """New values and amounts to add, by dotted paths. Raises ModelMismatch and TypeError."""

    def __init__(
        self, *, writer: ModelWriter, changes: Mapping[str, object] | None, amounts: Mapping[str, Amount] | None
    ) -> None:
        for name, given in (("changes", changes), ("add", amounts)):
            if not isinstance(given, Mapping | None):
                raise wrong_type(name, "a mapping from the names of fields", given)
        self._writer = writer
        self._model = writer.model
        try:
            self._changes: dict[str, object] = without_iterators(dict(changes or {}))
        except RecursionError:
            raise ModelMismatch("a value of the patch contains itself, or is nested too deeply") from None
        self._amounts = dict(amounts or {})
        paths = [check_str("the name of a field", each) for each in (*self._changes, *self._amounts)]
        self.paths = paths
        choices = {path: path_choices(self._model, path) for path in paths}
        self._steps = {path: [each[-1] for each in steps] for path, steps in choices.items()}
        self._kinds = {
            path: [kind for field in choices[path][-1] for kind in element_types(field.annotation)]
            for path in self._amounts
        }
        for path in paths:
            if sum(f"{other}.".startswith(f"{path}.") for other in paths) > 1:
                raise ModelMismatch(f"the patch changes {self._label(path)} twice", path)
        for path, amount in self._amounts.items():
            self._check_amount(path, amount)

    def _check_amount(self, path: str, amount: Amount) -> None:
        is_number = type(amount) in (int, float, Decimal) and exact(amount).is_finite()
        takers = (int, float, Decimal, Any) if type(amount) is int else (float, Decimal, Any)
        if not is_number or not any(kind in takers for kind in self._kinds[path]):
            raise ModelMismatch(f"{amount!r} can't be added to {self._label(path)}", path)

    def _label(self, path: str) -> str:
        return f"{self._model.__name__}.{path}"

    def for_cluster(self) -> tuple[bytes, dict[str, Amount]] | None:
        """The `merge` and the `add` of `Client.patch`. None if the patch must be applied to the loaded record."""
        if not all(map(is_plain_path, self._steps.values())):
            return None
        if any("." in step.stored_name for steps in self._steps.values() for step in steps):
            return None
        if not all(is_plain_sum(self._steps[path][-1], amount) for path, amount in self._amounts.items()):
            return None
        merge: dict[str, Any] = {}
        for path, value in self._changes.items():
            if (text := plain_json(self._steps[path][-1], value)) is None:
                return None
            merge = with_member(merge, self._steps[path], msgspec.Raw(text))
        sums = {".".join(it.stored_name for it in self._steps[path]): by for path, by in self._amounts.items()}
        return msgspec.json.encode(merge), sums

    def applied_to(self, key: bytes, stored: bytes) -> bytes:
        """The new value of a record. It keeps fields that the model does not know. Raises ModelMismatch."""
        record = self._loaded(key, stored)
        value = record.value
        given: dict[Path, object] = {}
        for path in self._steps:
            place, present = self._located(value, path)
            missing = self._steps[path][len(place) :]
            if path in self._changes:
                new = self._changes[path]
            else:
                new = self._sum(path, missing[-1].default if missing else present)
            if missing:
                given[place] = with_member(given.get(place, {}), missing, new)
            elif path in self._amounts and is_converted(record.value, place, present):
                value = assigned(value, {place: new})
            else:
                given[place] = new
        value = changed(value, given)
        for path, steps in self._steps.items():
            record.forget(steps)
            if steps[-1].is_excluded and has_json_form(new := self._located(value, path)[1]):
                record.store_excluded(steps, unchecked_json(new))
        return self._writer.checked(value, record.updated, validated=given.keys())

    def created(self, key: bytes) -> bytes:
        """The value of the record that an upsert creates. Raises ModelMismatch, also for a missing required field.

        The model's constructor gets what it can take. What needs a default first, such as a sum, is patched afterwards.
        """
        arguments: Any = {}
        first_sums: dict[str, Amount] = {}
        for path, steps in self._steps.items():
            *parents, field = steps
            if not all(each.is_required for each in parents):
                continue
            named = [replace(each, stored_name=argument_name(each)) for each in steps]
            if path in self._changes:
                arguments = with_member(arguments, named, self._changes[path])
            elif field.is_required:
                first_sums[path] = self._sum(path, None)
                arguments = with_member(arguments, named, first_sums[path])
            elif parents:
                arguments = with_parents(arguments, named[:-1])
        value = constructed(self._model, arguments)
        for path, total in first_sums.items():
            place, present = self._located(value, path)
            if is_converted(value, place, present):
                value = assigned(value, {place: total})
        # All changes are applied once more, so that a constructor which ignores an argument does not lose it.
        later_sums = {path: amount for path, amount in self._amounts.items() if path not in first_sums}
        rest = ModelPatch(writer=self._writer, changes=self._changes, amounts=later_sums)
        return rest.applied_to(key, self._writer.encode(value))

    def _loaded(self, key: bytes, stored: bytes) -> LoadedRecord:
        """A record that does not fit counts as loaded if it fits with the new values, so that a patch can repair it."""
        try:
            return LoadedRecord(model=self._model, stored=stored, key=key)
        except ModelMismatch:
            with suppress(TypeError, ValueError, RecursionError):  # the error about the record is the one to raise
                document = parsed(stored)
                for path, value in self._changes.items():
                    set_field(document, self._steps[path], parsed(unchecked_json(value)))
                return LoadedRecord(model=self._model, stored=msgspec.json.encode(document), key=key)
            raise

    def _located(self, value: Any, path: str) -> tuple[Path, Any]:
        """The place of a dotted path in an object, and what is there. It ends early at a parent that is None."""
        place: Path = ()
        for name in path.split("."):
            if value is None or value is msgspec.UNSET:
                break
            present = members(value) or {}
            key = name
            if isinstance(value, Mapping):
                key = next((each for each in present if key_text(each) == name), name)
            elif not is_model(type(value)) or name not in present:
                parent = ".".join(map(str, place))
                message = f"{parent!r} is a {type(value).__name__}, so {self._label(path)} can't be patched"
                raise ModelMismatch(f"{message}: replace all of it", path)
            place += (key,)
            value = present.get(key)
        return place, value

    def _sum(self, path: str, present: Any) -> Amount:
        """The exact sum of the digits, as in the cluster. A field that has no value counts from 0."""
        amount, kinds = self._amounts[path], self._kinds[path]
        if isinstance(present, bool | str | bytes) or members(present) is not None:
            raise ModelMismatch(f"{self._label(path)} has no number to add to", path)
        start = present if isinstance(present, int | float | Decimal) else 0
        if isinstance(start, int) and isinstance(amount, int):
            return start + amount
        context = decimal.Context(prec=SUM_DIGITS_MAX, traps=[decimal.Inexact, decimal.InvalidOperation])
        try:
            total = context.add(exact(start), exact(amount))
        except decimal.DecimalException:
            raise ModelMismatch(f"the sum in {self._label(path)} has no exact value", path) from None
        return total if Decimal in kinds and not isinstance(start, float) else float(total)


def without_iterators(value: Any) -> Any:
    """pydantic takes an iterator for an array. It would be empty when an upsert or a retry applies the patch again.

    >>> without_iterators({"a": map(int, "12")})
    {'a': [1, 2]}
    """
    if isinstance(value, Iterator):
        value = list(value)
    if type(value) is dict:
        return {name: without_iterators(each) for name, each in value.items()}
    if type(value) in (list, tuple):
        return type(value)(without_iterators(each) for each in value)
    return value


def exact(number: Amount) -> Decimal:
    """A float stands for the digits that it is written with."""
    return Decimal(float.__repr__(number)) if isinstance(number, float) else Decimal(number)


def is_converted(value: Any, place: Path, present: object) -> bool:
    """Whether the validator of a number takes another unit than it returns. Then a sum must not pass it again."""
    if not isinstance(present, int | float | Decimal):
        return False
    try:
        return not is_same(changed(value, {place: present}), value)
    except ModelMismatch:
        return False


def with_member(target: Any, steps: Sequence[ModelField], member: object) -> Any:
    """Nested dictionaries with a further member, under the stored names of the steps."""
    if not steps:
        return member
    name = steps[0].stored_name
    if not name:
        return with_member(target, steps[1:], member)
    return target | {name: with_member(target.get(name, {}), steps[1:], member)}


def with_parents(target: Any, steps: Sequence[ModelField]) -> Any:
    """Nested dictionaries that have a dictionary at the end of the steps: the one that they had, or an empty one."""
    present = target
    for step in steps:
        if step.stored_name:
            present = present.get(step.stored_name, {})
    return with_member(target, steps, present)
