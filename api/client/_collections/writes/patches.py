"""Patches some fields of a model: loads the record, changes the object, validates it, and stores it (P18).

The cluster does the same in one step for *plain* fields, which plain_models.py defines. A *strict* edit is one that the
cluster refuses if the field is missing or null.
"""

import decimal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any, TypeAlias, get_origin

import msgspec

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.arguments import check_str, python_scalars, to_bytes, wrong_type
from ringhold.core.language.documents.edit_arguments import add_edit, fill_new_ttl, given_edits
from ringhold.core.language.documents.edits import EditKind, check_edits, edits_in
from ringhold.core.language.subclasses import base_value
from ringhold.core.language.values.paths import has_escaped_dot, member_named, next_member, written_names

from ..._core.model_mismatch import ModelMismatch
from ...operations import Patch, checked_ttl_ms
from ..schema.computed import stored_computed
from ..schema.loading import load_model
from ..schema.models import (
    ModelField,
    alternatives,
    annotation_parts,
    element_types,
    is_attrs,
    is_mapping,
    is_model,
    is_unset,
    parsed,
    path_choices,
    unchecked_json,
)
from ..schema.object_copies import detached
from ..schema.objects import Path, argument_name, assigned, changed, constructed, is_same, key_text, members
from ..schema.plain_models import is_plain_path, is_plain_sum, omitted_json, plain_json
from ..unknown_fields import History, LoadedRecord, set_field
from .edits import ModelEdit, amount_for_cluster, default_of, without_none
from .writer import ModelWriter, has_json_form, limited_value_depth

Amount: TypeAlias = int | float | Decimal

UNCHANGED = object()  # from `_new_value`, for an edit that changes nothing

SUM_DIGITS_MAX = 1_000
"""The precision of a sum. The exact sum of any two floats has fewer digits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedPatch(Patch):
    """A patch whose `edits` a collection has already encoded. They replace all other changes."""

    edits: kv_pb2.Edits

    def _fill(self, request: kv_pb2.PatchRequest) -> None:
        request.key = to_bytes("key", self.key)
        request.edits.CopyFrom(self.edits)
        request.upsert = self.upsert
        if self.ttl is not None:
            request.ttl_ms = checked_ttl_ms(self.ttl)


class Merge:
    """A new value that is merged into the present dictionary as in a JSON Merge Patch, where None removes a key."""

    def __init__(self, patch: Mapping[Any, Any]) -> None:
        self.patch = patch

    def applied(self, present: Any) -> Any:
        if is_model(type(present)):
            if self.patch:
                raise ModelMismatch("a patch can't both remove keys of a dictionary and merge into its objects")
            return present
        merged = dict(present) if isinstance(present, Mapping) else {}
        keys = {key_text(each): each for each in merged}
        for name, value in self.patch.items():
            key = keys.get(key_text(name), name)
            if value is None:
                merged.pop(key, None)
            else:
                merged[key] = Merge(value).applied(merged.get(key)) if isinstance(value, Mapping) else detached(value)
        return merged


def new_names(path: str) -> list[str]:
    """The member names that a path creates where they are missing."""
    return [member_named(each, ()) for each in written_names(path)]


class ModelPatch:
    """A model's patch: new values, amounts and other edits, by dotted paths. Raises ModelMismatch and TypeError.

    `for_cluster` and `edits_for_cluster` give forms that the cluster can apply, if any. Otherwise the client computes
    the new value: with `applied_to` for a record, and with `created` for an upsert. `_steps` has the fields of each
    path.
    """

    @limited_value_depth()
    def __init__(
        self,
        *,
        writer: ModelWriter,
        changes: Mapping[str, object] | None,
        amounts: Mapping[str, Any] | None,
        edits: Mapping[str, Any] | None = None,
    ) -> None:
        for name, given in (("changes", changes), ("add", amounts)):
            if not isinstance(given, Mapping | None):
                raise wrong_type(name, "a mapping from the names of fields", given)
        self._writer = writer
        self._model = writer.model
        self._changes: dict[str, object] = python_scalars(without_iterators(dict(changes or {})))
        self._amounts = {path: base_value(amount) for path, amount in (amounts or {}).items()}
        given_others = list(given_edits({**(edits or {}), "add": None}))
        edited = [path for _, path, _ in given_others]
        paths = [check_str("the name of a field", each) for each in (*self._changes, *self._amounts, *edited)]
        self.paths = paths
        self._unescaped = {path for path in paths if has_escaped_dot(path) and self._fits_only_unescaped(path)}
        all_names = [path.split(".") if path in self._unescaped else new_names(path) for path in paths]
        choices = {path: path_choices(self._model, path, names) for path, names in zip(paths, all_names, strict=True)}
        self._steps = {path: [each[-1] for each in steps] for path, steps in choices.items()}
        for path, steps in self._steps.items():
            if any(each.is_computed for each in steps):
                raise ModelMismatch(f"{self._label(path)} is computed: change the fields that it follows from", path)
        self._kinds = {
            path: [kind for field in choices[path][-1] for kind in element_types(field.annotation)]
            for path in self._amounts
        }
        for path, names in zip(paths, all_names, strict=True):
            if sum(other[: len(names)] == names for other in all_names) > 1:
                raise ModelMismatch(f"the patch changes {self._label(path)} twice", path)
        for path, amount in self._amounts.items():
            self._check_amount(path, amount)
        self._given_edits = given_others
        self._edits = {
            path: ModelEdit(model=self._model, path=path, field=self._steps[path][-1], kind=kind, operand=operand)
            for kind, path, operand in given_others
        }

    def _fits_only_unescaped(self, path: str) -> bool:
        """Whether the types of the model say that a key ends in a backslash, where a filter has an escaped dot."""
        try:
            path_choices(self._model, path, path.split("."))
        except ModelMismatch:
            return False
        try:
            fields = path_choices(self._model, path, new_names(path))[-1]
        except ModelMismatch:
            return True
        kinds = [kind for each in fields for kind in alternatives(each.annotation) if kind is not NoneType]
        given = type(self._changes.get(path, 0))
        may_be_object = given is NoneType or is_model(given) or is_mapping(given)
        return not may_be_object and all(is_model(each) or is_mapping(each) for each in kinds)

    def _check_amount(self, path: str, amount: Amount) -> None:
        is_number = type(amount) in (int, float, Decimal) and exact(amount).is_finite()
        takers = (int, float, Decimal, Any) if type(amount) is int else (float, Decimal, Any)
        if not is_number or not any(kind in takers for kind in self._kinds[path]):
            raise ModelMismatch(f"{amount!r} can't be added to {self._label(path)}", path)

    def _label(self, path: str) -> str:
        return f"{self._model.__name__}.{path}"

    def operation(self, whole_key: bytes, ttl_s: float | None, keep_ttl: bool, **fields: Any) -> Patch | None:
        """The operation by which the cluster patches an existing record, if any. `fields` are its further ones."""
        # A plain merge is cheaper than edits, but can't restore the model's stored `forms`.
        if keep_ttl and (parts := self.for_cluster()) is not None and not self.forms():
            merge, sums = parts
            return Patch(whole_key, merge, add=sums, literal_names=True, **fields)
        if (edits := self.edits_for_cluster()) is None:
            return None
        fill_new_ttl(edits, ttl_s, keep_ttl)
        return PreparedPatch(whole_key, edits=edits, **fields)

    def for_cluster(self) -> tuple[bytes, dict[str, Amount]] | None:
        """The `merge` and the `add` of `Client.patch`. None if they would not do the same as `applied_to`."""
        if self._edits or not all(is_plain_sum(self._steps[path][-1], by) for path, by in self._amounts.items()):
            return None
        if (merge := self._plain_merge()) is None:
            return None
        return merge, {self._stored_path(path): amount for path, amount in self._amounts.items()}

    def edits_for_cluster(self) -> kv_pb2.Edits | None:
        """The patch as strict edits, or None if it has no such form. A record that they refuse must be loaded."""
        if (merge := self._plain_merge()) is None:
            return None
        operands = [
            *(
                (EditKind.ADD, path, amount_for_cluster(self._steps[path][-1], by))
                for path, by in self._amounts.items()
            ),
            *((edit.kind, path, edit.for_cluster()) for path, edit in self._edits.items()),
        ]
        edits = kv_pb2.Edits(merge=merge, forms=self.forms(), literal_names=True)
        for kind, path, operand in operands:
            if operand is None:
                return None
            counts_from_zero = path in self._amounts and self._counts_from_zero(path)
            add_edit(edits, kind, self._stored_path(path), operand, is_strict=not counts_from_zero)
        try:
            check_edits(edits_in(edits))
        except InvalidRequest:  # beyond a limit of the cluster, which the model does not have
            return None
        return edits

    def _counts_from_zero(self, path: str) -> bool:
        """Whether a counter is omitted whenever it is 0. Loading it each time would make its writers conflict."""
        field = self._steps[path][-1]
        return is_plain_sum(field, self._amounts[path]) and omitted_json(field) == b"0"

    def forms(self) -> list[kv_pb2.FieldForm]:
        """What the cluster must do after a plain patch, so that it stores what `set` would."""
        forms = []
        for path, (*_, field) in self._steps.items():
            stored = self._stored_path(path)
            omitted = omitted_json(field)
            if path in self._amounts and without_none(field.annotation) is float:
                forms.append(kv_pb2.FieldForm(path=stored, round_to_double=True))
            elif omitted not in (None, b"null"):
                forms.append(kv_pb2.FieldForm(path=stored, omit_default=omitted))
            elif omitted is None and path in self._changes and self._changes[path] is None:
                forms.append(kv_pb2.FieldForm(path=stored, store_null=True))
        return forms

    def _stored_path(self, path: str) -> str:
        return ".".join(step.stored_name for step in self._steps[path])

    def _plain_merge(self) -> bytes | None:
        """The new values as a merge patch. None unless these and all paths are plain."""
        if not all(map(is_plain_path, self._steps.values())) or self._may_replace_objects():
            return None
        if any(each.may_depend_on(steps) for each in stored_computed(self._model) for steps in self._steps.values()):
            return None
        if any("." in step.stored_name for steps in self._steps.values() for step in steps):
            return None
        merge: dict[str, Any] = {}
        for path, value in self._changes.items():
            if isinstance(value, Merge) or (text := plain_json(self._steps[path][-1], value)) is None:
                return None
            merge = with_member(merge, self._steps[path], msgspec.Raw(text))
        return msgspec.json.encode(merge)

    def _may_replace_objects(self) -> bool:
        """Whether it both removes and adds objects. Only the record tells whether these have unknown fields."""
        replaced = [value for path, value in self._changes.items() if holds_objects(self._steps[path][-1])]
        edited = {edit.kind for path, edit in self._edits.items() if holds_objects(self._steps[path][-1])}
        adds = any(each not in (None, [], ()) for each in replaced) or EditKind.APPEND in edited
        return adds and bool(replaced or edited - {EditKind.APPEND})

    @limited_value_depth()
    def applied_to(self, key: bytes, stored: bytes, history: History | None = None) -> bytes:
        """The new value of a record. It keeps fields that the model does not know. Raises ModelMismatch."""
        record = self._loaded(key, stored, history)
        value = record.value
        given: dict[Path, object] = {}
        for path in self._steps:
            place, present = self._located(value, path)
            missing = self._steps[path][len(place) :]
            new = self._new_value(record.value, path, place, present)
            if new is UNCHANGED:
                continue
            if missing:
                given[place] = with_member(given.get(place, {}), missing, new)
            elif path in self._amounts and is_converted(record.value, place, present):
                value = assigned(value, {place: new})
            else:
                given[place] = new
        value = changed(value, given)
        for path, steps in self._steps.items():
            place, present = self._located(record.value, path)
            record.note_patched(owners_of(record.value, place))
            if path in self._edits or isinstance(self._changes.get(path), Merge):
                record.note_patched([present])
            elif not may_have_unknown(steps, present):
                record.forget(steps)
            if steps[-1].is_excluded and has_json_form(new := self._located(value, path)[1]):
                record.store_excluded(steps, unchecked_json(new))
        text = self._writer.checked(value, record.updated, validated=given.keys(), over=record)
        self._writer.check_unknown_fields(key, record)
        return text

    def _new_value(self, loaded: Any, path: str, place: Path, present: Any) -> Any:
        """What the patch gives a field, before validation. `place` and `present` are from `_located`."""
        field = self._steps[path][-1]
        lacks_parent = len(place) < len(self._steps[path])
        if path in self._changes:
            return changed_value(self._changes[path], default_of(field) if lacks_parent else present)
        if path in self._amounts:
            return self._sum(path, field.default if lacks_parent else present)
        old = default_of(field) if lacks_parent else present
        old = None if is_unset(old) else old
        new = self._edits[path].applied(old)
        if new is old:
            return UNCHANGED
        if not lacks_parent and old is not None and changes_again(loaded, place, old):
            message = f"a validator changes {self._label(path)} each time, so it can't be edited: use update"
            raise ModelMismatch(message, path)
        return new

    @limited_value_depth()
    def created(self, key: bytes) -> bytes:
        """The value of the record that an upsert creates. Raises ModelMismatch, also for a missing required field.

        The model's constructor gets what it can take. What needs a default first, such as a sum, is patched afterwards.
        """
        arguments: Any = {}
        first_sums: dict[str, Amount] = {}
        first_edits: set[str] = set()
        for path, steps in self._steps.items():
            *parents, field = steps
            if not all(each.is_required for each in parents):
                continue
            named = [replace(each, stored_name=argument_name(each)) for each in steps]
            if path in self._changes:
                arguments = with_member(arguments, named, changed_value(self._changes[path], default_of(field)))
            elif field.is_required and path in self._edits:
                first_edits.add(path)
                if (first := self._edits[path].applied(None)) is not None:
                    arguments = with_member(arguments, named, first)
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
        later_edits = self._edits_without(first_edits)
        rest = ModelPatch(writer=self._writer, changes=self._changes, amounts=later_sums, edits=later_edits)
        return rest.applied_to(key, self._writer.encode(value))

    def _edits_without(self, paths: set[str]) -> dict[str, dict[str, Any]]:
        edits: dict[str, dict[str, Any]] = {}
        for kind, path, operand in self._given_edits:
            if path not in paths:
                edits.setdefault(kind.name.lower(), {})[path] = operand
        return edits

    def _loaded(self, key: bytes, stored: bytes, history: History | None) -> LoadedRecord:
        """Loads a record. One that fits the model only with the new values also loads, so a patch can repair it."""
        load = partial(load_model, self._model, key=key)
        try:
            return LoadedRecord(stored=stored, load=load, history=history)
        except ModelMismatch:
            with suppress(TypeError, ValueError, RecursionError):  # the error about the record is the one to raise
                document = parsed(stored)
                for path, value in self._changes.items():
                    set_field(document, self._steps[path], parsed(unchecked_json(value)))
                return LoadedRecord(stored=msgspec.json.encode(document), load=load, history=history)
            raise

    def _located(self, value: Any, path: str) -> tuple[Path, Any]:
        """The place of a dotted path in an object, and what is there. It ends early at a parent that is None."""
        place: Path = ()
        rest = path
        while len(place) < len(self._steps[path]) or rest:
            if value is None or is_unset(value):
                break
            present = members(value) or {}
            name, rest = next_member(rest, path.split(".") if path in self._unescaped else present)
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


def changed_value(change: object, present: object) -> Any:
    return change.applied(present) if isinstance(change, Merge) else detached(change)


def holds_objects(field: ModelField) -> bool:
    return any(is_model(get_origin(each) or each) for each in annotation_parts(field.annotation))


def may_have_unknown(steps: Sequence[ModelField], present: object) -> bool:
    """Whether the record may have more in a field than its `present` value. If not, a patch simply replaces it."""
    is_container = members(present) is not None or isinstance(present, set | frozenset) or is_attrs(type(present))
    return is_container and (holds_objects(steps[-1]) or not is_plain_path(steps))


def owners_of(value: Any, place: Path) -> Iterator[Any]:
    """The object itself, and those within it that lead to a place."""
    for name in place:
        yield value
        value = (members(value) or {}).get(name)


def without_iterators(value: Any) -> Any:
    """Replaces iterators by lists. pydantic accepts them, but they would be empty when a retry reapplies the patch.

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
    """Converts a number to a Decimal. A float gives the digits that it is printed with."""
    return Decimal(float.__repr__(number)) if isinstance(number, float) else Decimal(number)


def is_converted(value: Any, place: Path, present: object) -> bool:
    """Whether the validator of a number takes another unit than it returns. Then a sum must not pass it again."""
    return isinstance(present, int | float | Decimal) and changes_again(value, place, present)


def changes_again(value: Any, place: Path, present: object) -> bool:
    """Whether validation makes something else of what is `present` at a place."""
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
