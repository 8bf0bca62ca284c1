# Written by `make client` from _async/probes.py: change that module instead.
"""The warnings of a collection that take a request. No call fails because that request does."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ...errors import RingholdError
from .._core.declared_indexes import DeclaredIndex, DeclaredIndexState
from .._core.hints import PROBE_TIMEOUT_S, warn_program
from .._core.model_indexes import ModelIndex

if TYPE_CHECKING:
    from .client import Client


def warn_of_missing_unique(client: "Client", model: type, wanted: Iterable[ModelIndex]) -> None:
    """Before a write through a model that has these unique indexes."""
    if not (new := [each for each in wanted if client._suspicions.take("unique index", each.definition)]):
        return
    try:
        existing = (client._index_listing(PROBE_TIMEOUT_S)).indexes
    except RingholdError:  # the write may need fewer partitions and rights than the list
        return
    for index in new:
        definition = index.definition
        if problem := why_not_unique(index, existing.get(definition.name)):
            warn_program(
                f"{model.__name__} declares the unique index {definition.name!r}, which {problem}, "
                "so duplicates are stored: call ensure_indexes() before the first write"
            )


def why_not_unique(wanted: ModelIndex, found: DeclaredIndex | None) -> str | None:
    if found is None or found.state is DeclaredIndexState.DROPPING:
        return "does not exist"
    if not wanted.is_served_by(found):
        return "has another definition"
    return "has failed" if found.state is DeclaredIndexState.FAILED else None
