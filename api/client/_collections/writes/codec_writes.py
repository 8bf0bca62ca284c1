"""Writes the values of JSON views: those of `Codec.json(kind)` by the rules of a collection (P18), and plain JSON.

A codec's type need not be a model. A value is stored as it is given, with the spelling of the codec "json".
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from ringhold.core.language.documents.json_values import encode_json, to_json_types, validated_model

from ..._core.model_mismatch import ModelMismatch
from ...operations import OnLoss
from ..schema.annotations import explained
from ..schema.exact_decimals import reading_exact_decimals
from ..schema.loading import load_model
from ..schema.models import annotation_parts, is_model, mismatch
from ..schema.objects import Path, converted_by_msgspec, differences
from ..schema.pydantic_versions import check_pydantic_version
from ..unknown_fields import LOADING_ERRORS, GivenObject, LoadedRecord
from .writer import ModelWriter, limited_value_depth


def decoder_of(kind: Any) -> Callable[[bytes], Any]:
    """A model is loaded as in a collection, because filters and patches judge a record by the object that it gives."""
    with suppress(ImportError):  # a view can store the models of any pydantic 2, although it can't query them
        if is_model(kind):
            check_pydantic_version(kind)
            return partial(load_model, kind)
    try:
        return reading_exact_decimals(kind, msgspec.json.Decoder(kind, dec_hook=validated_model).decode)
    except NameError as error:
        errors = (explained(error, each) for each in annotation_parts(kind) if is_model(each))
        raise next((each for each in errors if each is not error), error) from None


class CodecWriter(ModelWriter):
    """Encodes the values that `decode` reads as a `kind`. Raises ModelMismatch, and what `encode_json` raises."""

    def __init__(self, kind: Any, on_loss: OnLoss) -> None:
        super().__init__(kind, on_loss)
        self.decode = decoder_of(kind)

    def load(self, text: bytes) -> Any:
        try:
            return self.decode(text)
        except ModelMismatch:
            raise
        except ValueError as error:
            raise mismatch(self.model, error) from error

    def dump(self, value: Any) -> bytes:
        return encode_json(value, to_json_types)

    @limited_value_depth()
    def encode_over(
        self,
        key: bytes,
        stored: bytes,
        value: Any,
        given: Sequence[GivenObject] = (),
        index_entries: Callable[[bytes], object] = lambda text: None,
    ) -> bytes:
        with suppress(*LOADING_ERRORS):  # the full write has the same error, unless the record explains it
            if not any(each.may_exceed(stored) for each in given) and self.dump(self.load(stored)) == stored:
                return self.encode(value)  # the usual case
        return super().encode_over(key, stored, value, given, index_entries)

    def checked(
        self,
        value: Any,
        write: Callable[[Any], bytes],
        validated: Collection[Path] = (),
        over: LoadedRecord | None = None,
    ) -> bytes:
        text = write(value)
        loaded = self.load(text)
        if differing := list(differences(value, loaded)):
            if not is_model(type(value)):  # no model converts it, as it would a dictionary that stands for an object
                with suppress(TypeError, ValueError):  # the differences remain, and say more
                    differing = list(differences(converted_by_msgspec(value, self.model), loaded))
            unstable = self._check_losses(loaded, text, rewritten := write(loaded), differing, validated, over)
            # A validator may fill in a value once. Two loads do not show that if it is the current day or second.
            filled = [*(each for each in differing if each.meant is None), *differences(loaded, self.load(text))]
            if any(each.path not in unstable for each in filled):
                return rewritten
        return text


def with_stored_digits(
    key: bytes, stored: bytes, value: Any, given: Sequence[GivenObject], decode: Callable[[bytes], Any]
) -> bytes:
    """The plain JSON of a value, in which unchanged numbers have the digits of the record. Raises ValueError."""
    record = LoadedRecord(stored=stored, load=decode, dump=encode_json, given=given)
    text = record.updated(value)
    if record.doubt is not None:
        raise ModelMismatch(record.doubt.text(key))
    return text
