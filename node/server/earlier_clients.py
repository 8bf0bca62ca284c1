"""Serves Ringhold's earlier clients in their own terms. One that names no release is treated as 0.3.0.

Such a client fails at what it does not know, or misreads it. See docs/reference/grpc.md, "Releases of clients".
"""

from typing import Any

from ...api._internal.indexes.index_definitions import LATEST_RULES, POSITION_RULES, IndexDefinition
from ...api.errors import Reason, RingholdError, error_for
from ...api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ...api.proto.ringhold.v1 import backups_pb2, indexes_pb2, queries_pb2
from .access.access_control import Handler

RULES_MAX = LATEST_RULES
"""The last rules of indexes that 0.3.0 knows."""

SIGNS_OF_LATER_NOTATION = ("~", "$size", "$type")
"""A definition without any of these needs no parsing, which each point would repeat for up to a thousand indexes."""


async def query(handler: Handler, request: queries_pb2.QueryRequest, *arguments: object) -> Any:
    """A collection of 0.3.0 does not say how to read the fields of an order, so a sort would misplace its defaults.

    Only Ringhold's own clients send a `stored_format`. They get INDEX_NEEDED, as from their own nodes.
    """
    if request.stored_format and request.order_by:
        request.never_sort = True
    return await handler(request, *arguments)


async def declare(handler: Handler, *arguments: object) -> Any:
    """CreateIndex and RebuildIndex. The client gets no index that its own backup commands would refuse."""
    response = await handler(*arguments, rules_max=RULES_MAX)
    _show_known_rules(response.index)
    return response


async def declare_without_signs(handler: Handler, *arguments: object) -> Any:
    """To a client of 0.4.0, "-x" is the name of a field."""
    return await handler(*arguments, rules_max=POSITION_RULES)


async def list_definitions(handler: Handler, *arguments: object) -> Any:
    response = await handler(*arguments)
    for index in response.indexes:
        _show_known_rules(index)
    return response


def _show_known_rules(index: indexes_pb2.DeclaredIndex) -> None:
    """The later rules only concern positions in arrays and descending fields. A model of 0.3.0 has neither."""
    index.definition.rules = min(index.definition.rules, RULES_MAX)
    if index.HasField("successor"):
        _show_known_rules(index.successor)


async def begin_instant(handler: Handler, *arguments: object) -> Any:
    return await handler(*arguments, refusal_of=_refusal_of)


async def take_point(handler: Handler, *arguments: object) -> Any:
    response = await handler(*arguments)
    if refusal := _refusal_of(response.point):
        raise refusal
    return response


def _refusal_of(instant: backups_pb2.BeginInstantResponse) -> RingholdError | None:
    """A backup without an index, or with other rules, would succeed, and lose a constraint when it is restored.

    No encoding helps. Version 0.3.0 stores only definitions that it can parse, and its restore declares each of them
    as it stands, also in nodes of 0.3.0, which would take the encoding for the index.
    """
    for index in instant.definitions:
        if _is_later(index):
            message = f"index {index.name!r} has a definition that version 0.3.0 can't back up: upgrade this client"
            return error_for(Reason.UNIMPLEMENTED, message)
    return None


def _is_later(index: backups_pb2.BackupDefinition) -> bool:
    if index.rules > RULES_MAX:
        return True
    fields = index.fields or index.partial_fields
    if not any(sign in text for text in (index.filter, *fields) for sign in SIGNS_OF_LATER_NOTATION):
        return False
    parsed = IndexDefinition.parse(index.name, index.prefix, fields, filter_text=index.filter)
    return parsed.has_named_zone or parsed.has_later_operators


async def restore_records(handler: Handler, *arguments: object) -> Any:
    return await handler(*arguments, check_indexes=_check_rules_are_known)


async def prepare_restore(handler: Handler, request: backups_pb2.PrepareRestoreRequest, *arguments: object) -> Any:
    """A rebuild since the plan changes nothing that the client is shown, so the nodes check again before it deletes.

    It then sends the revision 0. It sends those of its backup after the deletion, when a refusal would leave nothing.
    """
    return await handler(request, *arguments, check_indexes=None if any(request.revisions) else _check_rules_are_known)


def _check_rules_are_known(catalog: Catalog) -> None:
    """A restore derives the entries of its records beforehand, but by the rules that it was shown.

    So it would miss that an index rejects a record, and `--overwrite` would have deleted the present ones by then.
    """
    for entry in catalog.entries:
        if entry.rules > RULES_MAX and not (entry.is_dropped or entry.has_failed):
            problem = f"index {entry.name!r} has a definition that version 0.3.0 can't check records against"
            raise error_for(Reason.UNIMPLEMENTED, f"{problem}: upgrade this client")
