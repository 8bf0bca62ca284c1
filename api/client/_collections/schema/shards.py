"""The keys of a collection, with and without a shard key. See docs/guide/shard-keys.md.

With a shard key a record is stored under `PREFIX{TAG}/KEY`, where the tag follows from the field alone. A query may
then ask only the partition of the tag (P19), because of three rules:

* Values that are equal to an index have one tag, and others do not. So only types with one string for a value are
  taken.
* No write of the collection stores a record under another tag than its own. A read of such a record is an error.
* Indexes cover only the keys that begin with `PREFIX{`, so no route finds a record without a tag.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import date, datetime
from enum import Enum
from typing import Any, Literal, TypeAlias, get_args, get_origin
from uuid import UUID

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.core.language.arguments import Text, check_str, python_scalar, to_bytes
from ringhold.core.language.indexes.conversions import Conversion, convert_text
from ringhold.core.language.values.paths import names_of

from ..._core.model_mismatch import ModelMismatch
from ...operations import AnyKey, AnyOf
from .keys import KeyType, key_bytes
from .loading import load_model
from .models import alternatives, has_serializer, is_model, model_fields, path_choices
from .objects import values_at

ShardValue: TypeAlias = str | int | UUID | date | Enum

TAG_BYTES_MAX = 256
"""The longest hash tag. It leaves most of the longest key to the prefix and the application."""

TAGGED = re.compile(rb"\{[^{}]+\}/")
ESCAPES = str.maketrans({"%": "%25", "{": "%7B", "}": "%7D"})
"""The escapes in a tag. Stored keys contain them, so they must never change."""

KINDS = (str, int, UUID, date)
TEXT_FORMS: Mapping[type, Conversion] = {UUID: Conversion.UUID, date: Conversion.DATE}
PYDANTIC_KINDS: Mapping[str, type] = {"EmailStr": str, "PastDate": date, "FutureDate": date}
"""These classes of pydantic are no subclasses of what they stand for."""

MOVE = "migrate(move_to_shards=True)"


class ShardKey:
    """The field of a model that gives each record its hash tag. Raises ModelMismatch."""

    def __init__(self, model: type, path: str) -> None:
        self.path = check_str("shard_key", path)
        self.label = f"the shard key {model.__name__}.{path}"
        steps = path_choices(model, path)
        for field, *_ in steps:
            if field.is_computed:
                raise self._error("is computed, so a change of any field could move the record")
            if field.is_excluded or has_serializer(field):
                raise self._error("is excluded or has a serializer, so an index may have another value than the model")
        for field, *_ in steps[:-1]:
            if len(kinds := alternatives(field.annotation)) != 1 or not is_model(kinds[0]):
                raise self._error(f"needs one value in each record, so {field.name!r} must be of one model, never None")
        allowed = [each for kind in alternatives(steps[-1][0].annotation) for each in choices_of(kind)]
        kinds = list({plain_kind(each if isinstance(each, type) else type(each)) for each in allowed})
        if len(kinds) != 1 or kinds[0] is None:
            raise self._error("must have one of the types str, int, UUID and date, or be an enum of one, never None")
        self._kind: type = kinds[0]
        self._choices = None if any(isinstance(each, type) for each in allowed) else allowed

    def tag(self, given: object) -> bytes:
        """The hash tag for a value of the field. Like a query, it takes the text of a UUID or a date."""
        value = given.value if isinstance(given, Enum) else python_scalar(given)
        if isinstance(value, str) and self._kind in TEXT_FORMS:
            with suppress(InvalidRequest):
                value = convert_text(value, TEXT_FORMS[self._kind])
        if plain_kind(type(value)) is not self._kind:
            raise self._error(f"has the type {self._kind.__name__}, so it can't be {given!r}")
        if self._choices is not None and value not in self._choices:
            raise self._error(f"is one of {', '.join(map(repr, self._choices))}, so it can't be {given!r}")
        try:
            tag = text_of(value).translate(ESCAPES).encode()
        except ValueError as error:  # a lone surrogate, or thousands of digits
            raise self._error(f"has a value that no key can hold: {error}") from None
        if not 1 <= len(tag) <= TAG_BYTES_MAX:
            raise self._error(f"must have 1 to {TAG_BYTES_MAX} bytes, not {len(tag)}")
        return tag

    def tag_of(self, loaded: object) -> bytes:
        """The hash tag of an object that the model has loaded. A default or a validator may have ignored the type."""
        values = list(values_at(loaded, names_of(self.path)))
        return self.tag(values[0] if len(values) == 1 else values or None)

    def tag_selected_by(self, selection: object) -> bytes | None:
        """The tag of all records that a selection of the field finds. None if they may have several."""
        try:
            tags = set(map(self.tag, selection.values if isinstance(selection, AnyOf) else [selection]))
        except ModelMismatch:  # a range, or 1.0 for an int: all partitions give the same answer as the right one
            return None
        return tags.pop() if len(tags) == 1 else None

    def _error(self, problem: str) -> ModelMismatch:
        return ModelMismatch(f"{self.label} {problem}", self.path)


def choices_of(kind: Any) -> list[Any]:
    """The values of an enum or a literal. Anything else stands for itself."""
    if get_origin(kind) is Literal:
        return [each.value if isinstance(each, Enum) else each for each in get_args(kind)]
    if isinstance(kind, type) and issubclass(kind, Enum):
        return [each.value for each in kind]
    return [kind]


def plain_kind(kind: type) -> type | None:
    """The type in KINDS that a class belongs to. None for bool (True equals 1) and datetime (it has many spellings).

    >>> plain_kind(int), plain_kind(bool), plain_kind(datetime)
    (<class 'int'>, None, None)
    """
    if issubclass(kind, bool | datetime):
        return None
    if kind.__module__.startswith("pydantic.") and kind.__name__ in PYDANTIC_KINDS:
        return PYDANTIC_KINDS[kind.__name__]
    return next((each for each in KINDS if issubclass(kind, each)), None)


def text_of(value: Any) -> str:
    """The string of a value, bypassing the methods of a subclass, which may print something else."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int.__repr__(value)
    return UUID.__str__(value) if isinstance(value, UUID) else date.isoformat(value)


class CollectionKeys:
    """The keys of a collection without a shard key: any under its `prefix`. The methods raise ModelMismatch."""

    is_of_view = False
    """Whether they are those of a view, whose application creates the indexes itself."""

    def __init__(self, *, model: type, prefix: bytes, key_type: KeyType) -> None:
        self.model = model
        self.key_type = key_type
        self.prefix = prefix
        self.indexed_prefix = prefix
        """The prefix of the model's indexes."""

    def whole(self, key: AnyKey) -> bytes:
        """Converts a key of the application to the whole key in the cluster."""
        return self.prefix + self.key_type.stored(key)

    def own(self, whole_key: bytes) -> Any:
        """Converts a whole key in the cluster to the key that the application gets."""
        text = whole_key.removeprefix(self.prefix)
        return text if self.key_type.kind is bytes else self.key_type.loaded(text, whole_key)

    def check_bounds(self, *bounds: Text | None) -> None:
        """Refuses a prefix, a start or an end that can't be meant for these keys."""

    def loaded(self, whole_key: bytes, stored: bytes) -> Any:
        """The object of a record, which must be under a key that it may have."""
        return load_model(self.model, stored, whole_key)

    def checked(self, whole_key: bytes, value: bytes) -> bytes:
        """Returns the JSON that is about to be written, if it may have this key."""
        return value

    def depend_on(self, paths: Iterable[str]) -> bool:
        """Whether a change of these fields can give a record another key."""
        return False

    def hash_tag(self, given: Text | None, selections: Iterable[tuple[str, object]]) -> Text | None:
        """The hash tag of a query, from its option `given` and its `selections` as pairs of a path and a selection."""
        return given


class ShardedKeys(CollectionKeys):
    """The keys under the prefix `root` with a shard key: those of the shard `value`, or else all, each with its tag."""

    def __init__(
        self, *, model: type, root: bytes, key_type: KeyType, shard_key: ShardKey, value: ShardValue | None = None
    ) -> None:
        tag = None if value is None else shard_key.tag(value)
        if b"{" in root:
            message = f"the prefix {format_key(root)} has a brace, which would decide the partition, not the shard key"
            raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
        super().__init__(model=model, prefix=root if tag is None else root + tagged(tag, b""), key_type=key_type)
        self.indexed_prefix = root + b"{"
        self.root = root
        self.shard_key = shard_key
        self.value = value
        self._tag = tag

    def of_shard(self, value: ShardValue) -> "ShardedKeys":
        if self._tag is not None:
            raise self._error(f"{format_key(self.prefix)} is one shard already: call this on the whole collection")
        if value is None:  # it would stand for all shards
            raise self._error(f"{self.shard_key.label} can't be None")
        return ShardedKeys(
            model=self.model, root=self.root, key_type=self.key_type, shard_key=self.shard_key, value=value
        )

    def whole(self, key: AnyKey) -> bytes:
        own = key_bytes(key)
        within_shard = own
        if self._tag is None:
            if (start := TAGGED.match(own)) is None:
                raise self._lacks_shard(own)
            within_shard = own[start.end() :]
        self._check_is_untagged(within_shard)
        self.key_type.stored(within_shard)  # raises for a key of another type
        return self.prefix + own

    def own(self, whole_key: bytes) -> Any:
        """The application's key. In the whole collection it is bytes with the tag, since two shards may share a key."""
        if self._tag is not None:
            return super().own(whole_key)
        if start := TAGGED.match(whole_key, len(self.root)):
            self.key_type.loaded(whole_key[start.end() :], whole_key)  # raises for a key of another type
        return whole_key.removeprefix(self.prefix)

    def check_bounds(self, *bounds: Text | None) -> None:
        for bound in [to_bytes("a prefix or a bound", each) for each in bounds if each is not None]:
            if self._tag is not None:
                self._check_is_untagged(bound)
            elif bound and not bound.startswith(b"{"):
                raise self._lacks_shard(bound)

    def _lacks_shard(self, key: bytes) -> ModelMismatch:
        return self._error(
            f"{format_key(key)} lacks the value of {self.shard_key.label}: "
            "call the method on shard(value), or give it key_for(value, key)"
        )

    def _check_is_untagged(self, key: bytes) -> None:
        """Refuses a key that has a tag. Within a shard it would name another record, and a read would find none."""
        if TAGGED.match(key):
            raise self._error(f"{format_key(key)} begins with a shard, but the keys within a shard are without it")

    def loaded(self, whole_key: bytes, stored: bytes) -> Any:
        value = load_model(self.model, stored, whole_key)
        if (place := self._place(whole_key, value)) != whole_key:
            problem = f"the record {format_key(whole_key)} belongs at {format_key(place)} by {self.shard_key.label}"
            raise ModelMismatch(f"{problem}: {MOVE} moves it", self.shard_key.path, whole_key)
        return value

    def checked(self, whole_key: bytes, value: bytes) -> bytes:
        # What a read will show decides, because a validator may have changed the application's object.
        tag = self.shard_key.tag_of(load_model(self.model, value))
        if (place := self._with_tag(whole_key, tag)) != whole_key:
            raise self._error(
                f"by {self.shard_key.label} the value belongs at {format_key(place)}, not at {format_key(whole_key)}. "
                "A record's shard key can't change: to move the record, delete it and set it under "
                "key_for(new_value, key) in one transaction()"
            )
        return value

    def place_of(self, whole_key: bytes, stored: bytes) -> bytes:
        """The key that a record should have."""
        return self._place(whole_key, load_model(self.model, stored, whole_key))

    def has_shard(self, whole_key: bytes) -> bool:
        return TAGGED.match(whole_key, len(self.root)) is not None

    def _place(self, whole_key: bytes, loaded: object) -> bytes:
        try:
            return self._with_tag(whole_key, self.shard_key.tag_of(loaded))
        except ModelMismatch as error:
            raise ModelMismatch(f"in the record {format_key(whole_key)}, {error}", error.field, whole_key) from None

    def _with_tag(self, whole_key: bytes, tag: bytes) -> bytes:
        start = len(self.root)
        while present := TAGGED.match(whole_key, start):
            start = present.end()
        return self.root + tagged(tag, whole_key[start:])

    def depend_on(self, paths: Iterable[str]) -> bool:
        return any(f"{self.shard_key.path}.".startswith(f"{each}.") for each in paths)

    def hash_tag(self, given: Text | None, selections: Iterable[tuple[str, object]]) -> Text | None:
        if given is not None:
            raise self._error(f"the hash tags follow from {self.shard_key.label}: use shard(value), not hash_tag")
        if self._tag is not None:
            return self._tag
        # A record must match all selections, so any one of them may choose the partition.
        tags = [self.shard_key.tag_selected_by(each) for path, each in selections if path == self.shard_key.path]
        return next(filter(None, tags), None)

    def _error(self, message: str) -> ModelMismatch:
        return ModelMismatch(message, self.shard_key.path)


def tagged(tag: bytes, key: bytes) -> bytes:
    return b"{%b}/%b" % (tag, key)


def apparent_shard_key(keys: CollectionKeys, whole_key: bytes, stored: bytes) -> str | None:
    """A top-level field by which a record is in its shard, although `keys` have no shard key. None if there is none."""
    if not TAGGED.match(whole_key, len(keys.prefix)):
        return None
    for name in model_fields(keys.model):
        # A field may be unfit for a shard key, and pydantic passes the other errors on from a validator.
        with suppress(ModelMismatch, InvalidRequest, LookupError, TypeError, AttributeError):
            tag = ShardKey(keys.model, name).tag_of(load_model(keys.model, stored))
            if whole_key.startswith(keys.prefix + tagged(tag, b"")):
                return name
    return None


def keys_of(model: type, prefix: bytes, shard_key: str | None, key_type: type = bytes) -> CollectionKeys:
    if shard_key is None:
        return CollectionKeys(model=model, prefix=prefix, key_type=KeyType(key_type))
    return ShardedKeys(model=model, root=prefix, key_type=KeyType(key_type), shard_key=ShardKey(model, shard_key))
