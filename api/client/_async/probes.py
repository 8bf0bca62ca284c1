"""The warnings of a collection that take a request. No call fails because that request does."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ..._internal.program_warnings import warn_program
from ...errors import RingholdError, format_key
from .._core.declared_indexes import DeclaredIndex, DeclaredIndexState
from .._core.hints import PROBE_TIMEOUT_S
from .._core.outside_calls import running
from .._models.model_indexes import ModelIndex
from .._models.model_shards import CollectionKeys
from .._models.models import ModelMismatch
from .paging import index_listing
from .sender import sender_of

if TYPE_CHECKING:
    from .client import AsyncClient

SAMPLE_KEYS = 50
"""At each end of a collection."""


async def warn_of_missing_unique(client: "AsyncClient", model: type, wanted: Iterable[ModelIndex]) -> None:
    """Before a write through a model that has these unique indexes."""
    if not (new := [each for each in wanted if sender_of(client).suspicions.take("unique index", each.definition)]):
        return
    try:
        existing = (await index_listing(sender_of(client), PROBE_TIMEOUT_S)).indexes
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


async def warn_of_other_keys(client: "AsyncClient", keys: CollectionKeys) -> None:
    """Before the nodes count or change records whose keys the client does not see.

    Words sort after all numbers, and keys such as 7/settings lie among their owners, so both show at the ends.
    """
    kind = keys.key_type.kind
    if kind in (bytes, str) or not sender_of(client).suspicions.take("key type", (keys.indexed_prefix, kind)):
        return
    key = b""
    try:
        with running(None):
            for descending in (False, True):
                async for key in client.scan(
                    prefix=keys.prefix,
                    descending=descending,
                    limit=SAMPLE_KEYS,
                    keys_only=True,
                    timeout=PROBE_TIMEOUT_S,
                ):
                    keys.own(key)
    except ModelMismatch:
        warn_program(
            f"{format_key(key)} lies in the collection of {keys.model.__name__}, but its key is not a valid "
            f"{kind.__name__}. Counts, deletes and patches by a filter include such records: check() lists them"
        )
    except RingholdError:  # the call may need fewer partitions and rights than the scan
        return
