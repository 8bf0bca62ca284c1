"""The key spaces that write an edited JSON value over its record, and keep the parts that have not changed.

A view with the codec "json" loads this module, so it imports the rest of the mapper only when a record needs it.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ringhold.core.language.documents.json_values import encode_json

from ..._async.key_spaces import AsyncKeySpace
from ..._core.model_mismatch import ModelMismatch
from ..._core.value_codecs import Decoded, decode_json, may_lose_digits
from ...results import Key

if TYPE_CHECKING:
    from ..unknown_fields import GivenObject
    from ..writes.moved_objects import MovedObjects


class AsyncJsonSpace(AsyncKeySpace[Decoded, Key]):
    """Plain JSON, whose unchanged numbers keep their digits. The spaces of types replace `encoded`."""

    def remembered(self, stored: bytes, value: Decoded, earlier: "Sequence[GivenObject]" = ()) -> "list[GivenObject]":
        if not (self.keeps_unknown_fields or earlier or may_lose_digits(stored)):
            return []
        from ..unknown_fields import remembered

        return remembered(stored, value, earlier)

    def object_tracker(self) -> "MovedObjects":
        from ..writes.moved_objects import MovedObjects

        return MovedObjects()

    def encoded(
        self, whole_key: bytes, value: Decoded, stored: bytes | None = None, given: "Sequence[GivenObject]" = ()
    ) -> bytes:
        encoded = super().encoded(whole_key, value)
        if stored is None:
            return encoded
        try:
            is_lossless = encode_json(decode_json(stored)) == stored
            if is_lossless and not any(each.may_exceed(stored) for each in given):  # the usual case
                return encoded
            from ..writes.codec_writes import with_stored_digits

            return with_stored_digits(whole_key, stored, value, given, decode_json)
        except ModelMismatch:
            raise
        except ValueError, RecursionError:
            return encoded  # a value that does not decode is replaced
