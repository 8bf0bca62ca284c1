"""The options that several methods of a collection share, and their checks."""

from collections.abc import Callable, Iterable, Mapping
from typing import TypeAlias, TypedDict
from uuid import UUID

from ringhold.core.language.arguments import Duration, Text, wrong_type

from .._core.model_mismatch import ModelMismatch
from ..operations import Consistency, EditOptions, Filter, ScanPageOptions
from .indexes.definitions import ModelSelection
from .schema.models import suggestion

OnMismatch: TypeAlias = Callable[[ModelMismatch], object] | None
"""A function that gets the error of each record that does not fit the model. Such a record is then left out."""


class ModelRangeOptions(TypedDict, total=False):
    """The options of every method of a collection for a range of keys."""

    prefix: Text | None
    start: Text | UUID | None
    end: Text | UUID | None
    filter: Filter | None
    timeout: Duration | None


class ModelScanOptions(ModelRangeOptions, ScanPageOptions, total=False):
    """The options of `Collection.scan` that do not determine the type of its result."""

    after: Text | UUID | None


class ModelMatchOptions(TypedDict, total=False):
    """The options of `Collection.count_matches`."""

    where: Mapping[str, ModelSelection] | None
    filter: Filter | None
    hash_tag: Text | None
    timeout: Duration | None


class ModelQueryOptions(ModelMatchOptions, total=False):
    """The options of `Collection.find`."""

    on_mismatch: OnMismatch
    descending: bool
    allow_partial: bool
    page_size: int
    page_token: str | None
    consistency: Consistency


class ModelPatchOptions(EditOptions, total=False):
    """The options of `Collection.patch` that do not determine the type of its result."""

    upsert: bool
    keep_ttl: bool
    ttl: Duration | None
    if_version: int | None
    if_matches: Filter | None
    timeout: Duration | None


def check_options(given: Iterable[str], known: frozenset[str]) -> None:
    """Refuses unknown options. A misspelled `where` would select more, and the client's own would bypass the model."""
    if unknown := set(given) - known:
        name = min(unknown)
        meant = ["order_by"] if name in ("sort", "sort_by", "order") and "order_by" in known else []
        raise TypeError(f"a query has no option {name!r}{suggestion(name, sorted(known), meant)}")


def check_on_mismatch(on_mismatch: OnMismatch) -> OnMismatch:
    if on_mismatch is not None and not callable(on_mismatch):
        raise wrong_type("on_mismatch", "a function of the error", on_mismatch)
    return on_mismatch
