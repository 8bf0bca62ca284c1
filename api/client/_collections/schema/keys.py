"""Converts the keys of a collection, which may be numbers or UUIDs. See docs/guide/models.md.

They are stored as `str` prints them, so that other applications and the command line name the same records. Only that
spelling is accepted: otherwise "007" and "7" would be two records with one key.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any
from uuid import UUID

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.core.language.arguments import Text, python_scalar, to_bytes, wrong_type

from ..._core.model_mismatch import ModelMismatch
from ...operations import AnyKey

READERS: Mapping[type, Callable[[bytes], Any]] = {
    bytes: bytes,
    str: bytes.decode,
    int: int,
    UUID: lambda text: UUID(text.decode()),
}

TEXT_ORDER = "keys are sorted as strings, so 10 comes before 9"
BY_FIELD = "For the order of the numbers, keep the number in a field too, and use query()"


def key_bytes(key: AnyKey, name: str = "key") -> bytes:
    """The stored form of a key. A subclass may print something else than it holds.

    >>> key_bytes(-7), key_bytes(UUID(int=10))
    (b'-7', b'00000000-0000-0000-0000-00000000000a')
    """
    if isinstance(key, str | bytes):
        return to_bytes(name, key)
    if isinstance(key, UUID):
        return UUID.__str__(key).encode()
    key = python_scalar(key)
    if not isinstance(key, int) or isinstance(key, bool):
        raise wrong_type(name, "bytes, str, int or UUID", key)
    try:
        return int.__repr__(key).encode()
    except ValueError:
        raise InvalidRequest(Reason.KEY_TOO_LARGE, f"{name} has thousands of digits") from None


def bound_text(name: str, bound: AnyKey) -> Text:
    """Converts a bound of a key range. It refuses an int: numbers, unlike UUIDs, sort differently as strings."""
    if isinstance(python_scalar(bound), int) and not isinstance(bound, bool):
        remedy = f"{BY_FIELD}. To continue a scan, give its page_token. For a range of strings, give a str"
        raise TypeError(f"{name} can't be an int: {TEXT_ORDER}. {remedy}")
    return key_bytes(bound, name)


def text_order_error() -> ModelMismatch:
    """The error for a scan that asks for the first or last of its integer keys."""
    return ModelMismatch(f'int {TEXT_ORDER}. {BY_FIELD}. If the order of the strings will do, pass prefix=""')


class KeyType:
    """The type in which a collection returns its keys."""

    def __init__(self, kind: type) -> None:
        if not isinstance(kind, type) or kind not in READERS:
            raise wrong_type("key_type", "one of the classes int, UUID, str and bytes", kind)
        self.kind = kind
        self._read = READERS[kind]

    def stored(self, given: AnyKey) -> bytes:
        """Converts a key, or its string as from a URL, to bytes. Raises ModelMismatch if it could not be read back."""
        text = key_bytes(given)
        self.loaded(text, None)  # raises if it can't be read back
        return text

    def loaded(self, text: bytes, whole_key: bytes | None) -> Any:
        """The key with this `text`, which is the end of `whole_key` if a record has it. Raises ModelMismatch."""
        if self.kind is bytes:
            return text
        with suppress(ValueError):
            if key_bytes(key := self._read(text)) == text:
                return key
        problem = f"the key {format_key(text)} is not a valid {self.kind.__name__} as str() writes it"
        if whole_key is None:
            raise ModelMismatch(f"{problem}, which the key_type of the collection demands")
        remedy = "move or delete it with a collection that has no key_type"
        raise ModelMismatch(f"in the record {format_key(whole_key)}, {problem}: {remedy}", key=whole_key)
