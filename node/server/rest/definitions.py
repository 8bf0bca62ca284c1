"""The routes that create, list, rebuild and drop declared indexes.

They share no path with the queries of an index, or with the deletion of its matches.
"""

import asyncio
from collections.abc import Callable
from typing import Annotated, Final, TypeAlias

from msgspec import Meta, Raw, field

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.documents.json_forms import json_bytes
from ringhold.core.language.filters.parsing import invalid_filter
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, FIRST_RULES, SIGNED_RULES
from ringhold.core.wire.declared_indexes import (
    MAY_BE_BUILDING,
    DeclaredIndex,
    declared_index_of,
    empty_build_text,
    is_declared_as,
    not_built,
    outdated_text,
    rebuilt_index,
    running_successor,
)

from ..methods import INDEXES
from . import models
from .call import RestCall, Route
from .parameters import Parameters
from .queries import IndexName
from .values import decode_json, index_name, literal_prefix

POLL_S = 0.1
POLL_S_MAX = 1.0
"""The pauses of a request that waits for a build. They grow, because each listing asks all partitions."""

STATE_NAMES: Final = {
    number: name.removeprefix("INDEX_STATE_") for name, number in indexes_pb2.IndexState.items() if number
}

FilterJson: TypeAlias = Annotated[Raw, Meta(extra_json_schema={"type": "object"})]
"""Raw, so that no number passes a float."""
Rules: TypeAlias = (
    Annotated[int, Meta(ge=FIRST_RULES, le=SIGNED_RULES)]
    | Annotated[float, Meta(ge=FIRST_RULES, le=SIGNED_RULES, multiple_of=1)]
)
"""In JSON Schema 1.0 is an integer, too."""


class DefinitionParameters(Parameters, kw_only=True):
    name: IndexName


class BuildParameters(DefinitionParameters, kw_only=True):
    wait: (
        Annotated[bool, Meta(description="Answer when the build has ended. Default: if the index is unique.")] | None
    ) = None


class DefinitionJson(models.RequestModel, kw_only=True):
    """An index on `fields` of the JSON records whose keys start with `prefix`.

    A field is a dotted path, which may end with `:datetime`, `:date`, `:uuid`, `:number`, `:caseless` or `:words`, and
    with the options `:default=JSON`, `:was=EARLIER_NAME` and `:zone=UTC`. With a `filter`, the index has only the
    records that match it.
    If the index is `unique`, a write that would give two records the same entry fails with `DUPLICATE_VALUE`.
    A leading `-`, as in `-priority`, makes a field descending.
    `rules` is the version of the indexing rules, which defaults to the existing index's version or the latest.
    """

    fields: Annotated[list[str], Meta(min_length=1, max_length=FIELDS_MAX)]
    prefix: models.Bytes = ""
    unique: bool = False
    filter: FilterJson = field(default_factory=Raw)
    rules: Rules | None = None


class RebuildJson(models.RequestModel, kw_only=True):
    """Changes to a definition. Omitted fields keep their values, and the filter `{}` removes the filter."""

    fields: Annotated[list[str], Meta(min_length=1, max_length=FIELDS_MAX)] | None = None
    prefix: models.Bytes | None = None
    unique: bool | None = None
    filter: FilterJson = field(default_factory=Raw)


class IndexFailureJson(models.AnswerModel, kw_only=True):
    """A record that a build could not index. `other_key` has the same value, if the user may read it."""

    key: models.Written
    reason: str
    other_key: models.Written | None


class DeclaredIndexJson(models.AnswerModel, kw_only=True):
    """A definition with its state. `failures` has the first of the `records_failed` that the user may read.

    The index has a `successor` while it is rebuilt, and after that has failed. The successor keeps its `id` when it
    replaces the index. `outdated` says how its answers can differ from those under the latest rules. `filter` is
    the JSON text of the filter of a partial index. `warning` is set if the build found records but indexed none.
    """

    id: int
    name: str
    prefix: models.Written
    fields: list[str]
    unique: bool
    filter: str | None
    rules: int
    state: Annotated[str, Meta(extra_json_schema={"enum": list(STATE_NAMES.values())})]
    records_done: int
    records_total: int
    records_failed: int
    failures: list[IndexFailureJson]
    outdated: str | None
    warning: str | None
    successor: "DeclaredIndexJson | None"


class DeclaredIndexesJson(models.AnswerModel, kw_only=True):
    """The declared indexes that the user may query or manage, by name."""

    indexes: list[DeclaredIndexJson]


class DroppedIndexJson(models.AnswerModel, kw_only=True):
    """Whether an index of this name was declared."""

    name: str
    existed: bool


class CancelledRebuildJson(models.AnswerModel, kw_only=True):
    """Whether the index had a successor."""

    name: str
    existed: bool


def filter_in(sent: Raw) -> str:
    try:
        return bytes(sent).decode()
    except UnicodeDecodeError:
        raise invalid_filter("the filter is not UTF-8") from None


def declared_index_json(index: indexes_pb2.DeclaredIndex) -> DeclaredIndexJson:
    declared = declared_index_of(index)
    return DeclaredIndexJson(
        id=index.id,
        name=index.definition.name,
        prefix=json_bytes(index.definition.prefix),
        fields=list(index.definition.fields),
        unique=index.definition.unique,
        filter=index.definition.filter or None,
        rules=index.definition.rules,
        state=STATE_NAMES[index.state],
        records_done=index.records_done,
        records_total=index.records_total,
        records_failed=index.records_failed,
        failures=[
            IndexFailureJson(
                key=json_bytes(each.key),
                reason=each.reason,
                other_key=json_bytes(each.other_key) if each.other_key else None,
            )
            for each in index.failures
        ],
        outdated=outdated_text(declared) or None,
        warning=empty_build_text(declared) or None,
        successor=declared_index_json(index.successor) if index.HasField("successor") else None,
    )


async def after_build(
    call: RestCall, index: indexes_pb2.DeclaredIndex, is_running: Callable[[DeclaredIndex], object], deadline: float
) -> indexes_pb2.DeclaredIndex:
    """The index once its build has ended, well or not. Raises Conflict if it is gone, or shortly before `deadline`."""
    name, now, pause_s = index.definition.name, asyncio.get_running_loop().time, POLL_S
    while is_running(declared_index_of(index)):
        if now() + pause_s + POLL_S_MAX > deadline:
            advice = "repeat the request to wait longer, or add wait=false and poll GET /v1/definitions"
            raise error_for(Reason.INDEX_NOT_READY, f"the build of index {name!r} continues: {advice}", {"index": name})
        await asyncio.sleep(pause_s)
        pause_s, call.timeout_s = min(1.5 * pause_s, POLL_S_MAX), deadline - now()
        listing = await call.run_other(indexes_pb2.ListDefinitionsRequest(name=name))
        if not (found := [each for each in listing.indexes if each.definition.name == name]):
            raise not_built(name, None)
        index = found[0]
    return index


async def create_index(call: RestCall, given: BuildParameters) -> DeclaredIndexJson:
    """Declare an index.

    A request that waits fails with `INDEX_NOT_READY` if the build fails or outlasts the timeout. Otherwise, poll
    `GET /v1/definitions` until the `state` is `READY` or `FAILED`. Repeating the request changes nothing, except that a
    failed build starts again.
    """
    deadline = asyncio.get_running_loop().time() + call.timeout_s
    body = decode_json(call.body, DefinitionJson, "the body")
    wanted = indexes_pb2.IndexDefinition(
        name=index_name(given.name),
        prefix=literal_prefix(body.prefix),
        fields=body.fields,
        unique=body.unique,
        rules=None if body.rules is None else int(body.rules),
    )
    request = indexes_pb2.CreateIndexRequest(definition=wanted)
    if body.filter:
        wanted.filter = filter_in(body.filter)
        request = indexes_pb2.CreateIndexRequest(partial_definition=wanted)
    index = (await call.run(request)).index
    if body.unique if given.wait is None else given.wait:
        created = declared_index_of(index)
        index = await after_build(call, index, lambda it: it.state in MAY_BE_BUILDING, deadline)
        if not is_declared_as(declared_index_of(index), created):
            raise not_built(wanted.name, None)
        if index.state != indexes_pb2.INDEX_STATE_READY:
            raise not_built(wanted.name, declared_index_of(index))
    return declared_index_json(index)


async def list_definitions(call: RestCall, _given: Parameters) -> DeclaredIndexesJson:
    """List the declared indexes with their state."""
    response = await call.run(indexes_pb2.ListDefinitionsRequest())
    return DeclaredIndexesJson(indexes=list(map(declared_index_json, response.indexes)))


async def drop_index(call: RestCall, given: DefinitionParameters) -> DroppedIndexJson:
    """Drop a declared index, and keep the records.

    Its entries are removed in the background. Until then it is listed as DROPPING, and explicit entries under its name
    fail with `OVERLOADED`.
    """
    name = index_name(given.name)
    return DroppedIndexJson(name=name, existed=(await call.run(indexes_pb2.DropIndexRequest(name=name))).existed)


async def rebuild_index(call: RestCall, given: BuildParameters) -> DeclaredIndexJson:
    """Rebuild a declared index, optionally with a new definition.

    A successor is built in the background with the latest rules. Queries use the old index until it is complete.
    A request that waits fails with `INDEX_NOT_READY` if the build fails or outlasts the timeout.
    """
    deadline = asyncio.get_running_loop().time() + call.timeout_s
    body = decode_json(call.body or b"{}", RebuildJson, "the body")
    request = indexes_pb2.RebuildIndexRequest(
        name=index_name(given.name),
        prefix=None if body.prefix is None else literal_prefix(body.prefix),
        fields=body.fields,
    )
    if body.unique is not None:
        request.unique = body.unique
    if body.filter:
        request.filter = filter_in(body.filter)
    index = (await call.run(request)).index
    wanted = declared_index_of(index.successor if index.HasField("successor") else index)
    if wanted.unique if given.wait is None else given.wait:
        index = await after_build(call, index, lambda it: running_successor(it, wanted.id), deadline)
        rebuilt_index(wanted, declared_index_of(index))  # raises unless the successor has replaced the index
    return declared_index_json(index)


async def cancel_rebuild(call: RestCall, given: DefinitionParameters) -> CancelledRebuildJson:
    """Drop the successor of a declared index, and keep the index."""
    name = index_name(given.name)
    response = await call.run(indexes_pb2.CancelRebuildRequest(name=name))
    return CancelledRebuildJson(name=name, existed=response.existed)


ROUTES: Final = (
    Route("GET", "/v1/definitions", "ListDefinitions", list_definitions, service=INDEXES),
    Route("PUT", "/v1/definitions/{name}", "CreateIndex", create_index, service=INDEXES, body=DefinitionJson),
    Route("DELETE", "/v1/definitions/{name}", "DropIndex", drop_index, service=INDEXES),
    Route(
        "POST",
        "/v1/rebuilds/{name}",
        "RebuildIndex",
        rebuild_index,
        service=INDEXES,
        body=RebuildJson,
        is_body_optional=True,
    ),
    Route("DELETE", "/v1/rebuilds/{name}", "CancelRebuild", cancel_rebuild, service=INDEXES),
)
