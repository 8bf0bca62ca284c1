"""Enforces the rule of all writes through a model (P18): what is stored loads as the object that the caller meant.

A loss is found by loading the JSON and comparing the result with the object, whichever feature of a library causes it.
Only then are known features, such as excluded fields, serializers and secrets, used to judge whether it is intended.
"""

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, get_args, get_origin

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.core.language.arguments import DICT_TYPES, check_str
from ringhold.core.language.documents.json_values import INFINITY, missing_values_in

from ..._core.model_mismatch import ModelMismatch
from ...operations import OnLoss
from ..schema.loading import load_model, with_computed
from ..schema.models import (
    ModelField,
    annotation_parts,
    has_serializer,
    is_model,
    is_pydantic,
    is_unset,
    mismatch,
    model_fields,
    namesake_problem,
    unchecked_json,
    unfit,
)
from ..schema.object_copies import detached
from ..schema.objects import (
    SEQUENCES,
    ObjectDifference,
    Path,
    changed,
    differences,
    dotted,
    fields_of,
    is_same,
    members,
)
from ..unknown_fields import LOADING_ERRORS, GivenObject, LoadedRecord

UNTYPED = (Any, object, *DICT_TYPES, list, tuple, set, frozenset)


@contextmanager
def limited_value_depth() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise ModelMismatch("a value contains itself, or is nested too deeply") from None


class ModelWriter:
    """Encodes the objects of a `model` as the values of records. Its methods raise ModelMismatch."""

    def __init__(self, model: Any, on_loss: OnLoss) -> None:
        if check_str("on_loss", on_loss) not in get_args(OnLoss):
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"on_loss is 'refuse' or 'allow', not {on_loss!r}")
        self.model = model
        self.allows_loss = on_loss == "allow"

    def load(self, text: bytes) -> Any:
        return load_model(self.model, text)

    def dump(self, value: Any) -> bytes:
        """The JSON of an object, which may load as something else."""
        return unchecked_json(value)

    def encode(self, value: Any) -> bytes:
        """The JSON of an object. Raises TypeError for one of another class."""
        return self.checked(value, self.dump)

    @limited_value_depth()
    def encode_over(
        self,
        key: bytes,
        stored: bytes,
        value: Any,
        given: Sequence[GivenObject] = (),
        index_entries: Callable[[bytes], object] = lambda text: None,
    ) -> bytes:
        """Like `encode`, but keeps a record's unknown and unchanged fields. One that does not load is replaced.

        `given` are the objects that the application has received for the record `key`.
        """
        try:
            record = LoadedRecord(stored=stored, load=self.load, dump=self.dump, given=given)
        except LOADING_ERRORS:
            return self.encode(value)
        text = self.checked(value, partial(record.updated, index_entries=index_entries), over=record)
        self.check_unknown_fields(key, record)
        return text

    def check_unknown_fields(self, key: bytes, record: LoadedRecord) -> None:
        """Raises if the writes over a record may have lost unknown fields, unless that is allowed."""
        if record.doubt is not None and not self.allows_loss:
            raise unfit(self.model, record.doubt.field, record.doubt.text(key))

    def checked(
        self,
        value: Any,
        write: Callable[[Any], bytes],
        validated: Collection[Path] = (),
        over: LoadedRecord | None = None,
    ) -> bytes:
        """What `write` makes of an object, if that loads as the object. `over` is the record that it was edited from.

        Dataclasses and structs check no types when they are created, and no model does when a field is assigned. So
        the object that is meant is the one that the model makes of these fields in Python. The values at the
        paths that are `validated` have passed that already, and are meant as they are.
        """
        if not isinstance(value, self.model):
            problem = namesake_problem([value], self.model)
            raise TypeError(problem or f"the value must be of type {self.model.__name__}, not {type(value).__name__}")
        try:
            as_given = self._written(value, write)
            loaded = self.load(as_given)
            as_stored = self._written(loaded, write)  # as the model has converted it, so that indexes have its types
            as_stored = with_computed(self.model, as_stored)
            differing = list(differences(value, loaded))
            if as_stored != as_given or differing:
                self._check_losses(loaded, as_given, as_stored, differing, validated, over)
        except ModelMismatch as error:
            missing = next((each for each in missing_values_in(value) if each.field == error.field), None)
            if missing is None or missing.name == INFINITY:  # an infinity is no missing value
                raise
            raise unfit(self.model, error.field, f"{missing.problem}, in a field that allows None") from error
        return as_stored

    def _check_losses(
        self,
        loaded: Any,
        as_given: bytes,
        rewritten: bytes,
        differing: list[ObjectDifference],
        validated: Collection[Path],
        over: LoadedRecord | None,
    ) -> list[Path]:
        """A difference is harmless if validation in Python makes it too. Any other is a loss.

        Only a loss that the model explains can be allowed. The JSON `as_given` was `loaded`, and then `rewritten`.
        Returns the fields that the model sets anew at each load.
        """
        unstable = self._unstable_fields(loaded, rewritten)
        by_path = {each.path: each for each in differing}
        losses = {
            path: "the model gives it a new value at each read"
            for path in unstable
            if over is None or (path in by_path and is_assigned(loaded, by_path[path], validated, over))
        }
        unexplained = self._unexplained(loaded, [each for each in differing if each.path not in unstable], validated)
        if unexplained:
            # A validator that fills in a time or an ID gives Python another one, but keeps the one that is stored.
            generated = {each.path for each in differences(loaded, self.load(as_given))}
            # A value that Python has left as it was given is the application's own, so replacing it is a loss.
            own = {it.path for it in unexplained if it.path in by_path and is_same(by_path[it.path].meant, it.meant)}
            unexplained = [each for each in unexplained if each.path in own or each.path not in generated]
        for each in unexplained:
            losses[each.path] = self._reason_or_error(loaded, each)
        if losses and not self.allows_loss:
            path, reason = next(iter(losses.items()))
            advice = 'If that is intended, pass on_loss="allow"'
            raise unfit(self.model, dotted(path), f"it would not be read back as it is, because {reason}. {advice}")
        return unstable

    def _written(self, value: Any, write: Callable[[Any], bytes]) -> bytes:
        try:
            return write(value)
        except (TypeError, ValueError, RecursionError) as error:
            wrong = [name for name, each in fields_of(value).items() if not has_json_form(each)]
            raise mismatch(self.model, error, "".join(wrong[:1])) from error

    def _unstable_fields(self, loaded: Any, text: bytes) -> list[Path]:
        """The fields that the model sets anew at each load. It is an error if a load changes any other field."""
        again = self.load(text)
        if not (drift := list(differences(loaded, again))):
            return []
        unstable = dict.fromkeys(each.path for each in differences(again, self.load(text)))
        for each in drift:
            if each.path not in unstable:
                problem = "it changes whenever it is written and read; a validator must leave its own result as it is"
                raise unfit(self.model, dotted(each.path), problem)
        return list(unstable)

    def _unexplained(
        self, loaded: Any, found: list[ObjectDifference], validated: Collection[Path]
    ) -> list[ObjectDifference]:
        """The differences that remain if the model converts and validates the application's values in Python."""
        remaining, to_validate = [], {}
        for each in found:
            is_validated = any(each.path[: len(path)] == path for path in validated)
            if is_validated or not each.path or each.is_only_the_class:
                remaining.append(each)
            else:
                to_validate[each.path] = each.meant
        return [*remaining, *differences(changed(loaded, detached(to_validate)), loaded)]

    def _reason_or_error(self, loaded: Any, difference: ObjectDifference) -> str:
        """Returns why the loss may be intended. Otherwise raises an error, whose message has none of the values."""
        meant_type, found_type = type(difference.meant).__name__, type(difference.found).__name__
        reason = declared_loss(self.model, loaded, difference)
        if reason is not EXCLUDED and (problem := never_meant(difference.meant)):  # an excluded secret may be lost
            raise unfit(self.model, dotted(difference.path), problem)
        if reason is None:
            problem = "another value" if meant_type == found_type else f"{found_type}, not as {meant_type}"
            raise unfit(self.model, dotted(difference.path), f"it would be read back as {problem}")
        return reason


EXCLUDED = "it is excluded"


def is_assigned(loaded: Any, difference: ObjectDifference, validated: Collection[Path], over: LoadedRecord) -> bool:
    """Whether an edit has a value of its own for a field that each load generates. Otherwise it loses nothing.

    A field that the model writes is set by a validator, which would replace that value in Python too.
    """
    if difference.path in validated:
        return True
    is_excluded = any(each is not None and each.is_excluded for each in fields_on(loaded, difference.path))
    return is_excluded and not over.has_shown(difference.path[-1], difference.meant)


def fields_on(loaded: Any, path: Path) -> list[ModelField | None]:
    """The fields that a path leads through, with None for an extra field."""
    within = type(loaded) if is_pydantic(type(loaded)) else None
    return [model_fields(type(owner), within).get(name) for owner, name in owners(loaded, path)]


def declared_loss(model: Any, loaded: Any, difference: ObjectDifference) -> str | None:
    """The reason in the model's declaration why a value is not kept, if there is one."""
    reason = None
    fields = fields_on(loaded, difference.path)
    annotation = model if not fields else Any if fields[-1] is None else fields[-1].annotation
    if difference.is_only_the_class:
        reason = f"the class {type(difference.meant).__name__} is not stored"
    elif is_only_the_kind_of_array(difference):
        reason = f"the model reads every array in it as a {type(difference.found).__name__}"
    elif any(map(is_untyped, annotation_parts(annotation))):
        reason = "the model has no type for it, so it comes back as plain JSON"
    if any(each is not None and has_serializer(each) for each in fields):
        reason = "its serializer drops a part of it"
    return EXCLUDED if any(each is not None and each.is_excluded for each in fields) else reason


def is_only_the_kind_of_array(difference: ObjectDifference) -> bool:
    """Whether only the sequence type differs, as for a tuple in a field of type `Sequence`."""
    meant, found = difference.meant, difference.found
    return isinstance(meant, SEQUENCES) and isinstance(found, SEQUENCES) and is_same(list(meant), list(found))


def is_untyped(part: Any) -> bool:
    return any(part is each for each in UNTYPED) or (get_origin(part) in UNTYPED and not get_args(part))


def owners(value: Any, path: Path) -> list[tuple[Any, str]]:
    """The objects of models that a path leads through, each with the name of its field on the path."""
    found = []
    for name in path:
        if is_model(type(value)):
            found.append((value, name))
        value = (members(value) or {}).get(name)
    return found


def never_meant(value: Any) -> str | None:
    """Describes a secret or a non-finite float in a value, whose loss is never intended. None if there is none."""
    if hasattr(value, "get_secret_value"):
        return "a secret is written as asterisks: add a field_serializer that writes its value"
    if isinstance(value, float) and not math.isfinite(value):
        return f"JSON has no number {value}"
    inner = value if isinstance(value, set | frozenset) else (members(value) or {}).values()
    return next(filter(None, map(never_meant, inner)), None)


def has_json_form(value: object) -> bool:
    try:
        unchecked_json(None if is_unset(value) else value)
    except TypeError, ValueError, RecursionError:
        return False
    return True
