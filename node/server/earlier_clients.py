"""Wraps handlers for the clients of earlier releases. A client that names no release is treated as 0.3.0.

Such a client fails at features that it does not know, or misreads them. Each wrapper gets the normal handler and its
arguments. See docs/reference/grpc.md, "Releases of clients".
"""

from typing import Any

from ...api._internal.documents.patch_names import may_have_misread_names, misread_names
from ...api._internal.filters.parsing import OPERATOR_LEVELS
from ...api._internal.indexes.index_definitions import LATEST_RULES, POSITION_RULES, IndexDefinition
from ...api.errors import Reason, RingholdError, error_for
from ...api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ...api.proto.ringhold.v1 import backups_pb2, indexes_pb2, kv_pb2, queries_pb2
from ...ring.feature_levels import FILTERS_LEVEL
from ..runtime.slices import with_pauses
from .access.access_control import Handler

RULES_MAX = LATEST_RULES
"""The last *rules* that 0.3.0 knows: the version of how an index derives its entries from records."""

SIGNS_OF_LATER_NOTATION = ("~", *(name for name, level in OPERATOR_LEVELS.items() if level > FILTERS_LEVEL))
"""A definition without any of these needs no parsing, which each restore point would repeat for every index."""


async def patch(handler: Handler, request: Any, *arguments: object) -> Any:
    """Take the names in a patch, a batch or a transaction literally, as up to 0.11.0. The client can't say so."""
    if isinstance(request, kv_pb2.PatchRequest):
        request.literal_names = True
    else:
        is_batch = isinstance(request, kv_pb2.BatchRequest)
        for operation in request.operations if is_batch else (*request.then, *request.otherwise):
            if operation.HasField("patch"):
                operation.patch.literal_names = True
    return await handler(request, *arguments)


async def patch_by_query(handler: Handler, request: Any, *arguments: object) -> Any:
    """Like `patch`, but the top-level names that 0.11.0 has refused to store by a query stay refused."""
    if may_have_misread_names(merge := request.edits.merge) and not request.edits.literal_names:
        names = await with_pauses(misread_names(merge))
        request.edits.literal_names = not any(each.is_top_level and not each.is_removed for each in names)
    return await handler(request, *arguments)


async def query(handler: Handler, request: queries_pb2.QueryRequest, *arguments: object) -> Any:
    """Forbid sorting for a collection of 0.3.0. It does not say how to read the fields, so defaults would be misplaced.

    Only Ringhold's own clients send a `stored_format`. They get INDEX_NEEDED, as from their own nodes.
    """
    if request.stored_format and request.order_by:
        request.never_sort = True
    return await handler(request, *arguments)


async def declare(handler: Handler, *arguments: object) -> Any:
    """Create or rebuild an index only with rules that the client's own backup commands accept."""
    response = await handler(*arguments, rules_max=RULES_MAX)
    _show_known_rules(response.index)
    return response


async def declare_without_signs(handler: Handler, *arguments: object) -> Any:
    """Declare an index without descending fields: to a client of 0.4.0, "-x" is the name of a field."""
    return await handler(*arguments, rules_max=POSITION_RULES)


async def list_definitions(handler: Handler, *arguments: object) -> Any:
    response = await handler(*arguments)
    for index in response.indexes:
        _show_known_rules(index)
    return response


def _show_known_rules(index: indexes_pb2.DeclaredIndex) -> None:
    """Report at most RULES_MAX. Later rules only add array positions and descending fields, which 0.3.0 lacks."""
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
    """The error for a backup with an index that 0.3.0 can't represent, whose restore would lose a constraint.

    No encoding helps. Version 0.3.0 stores only definitions that it can parse, and its restore declares each of them as
    it stands, also in nodes of 0.3.0, which would take the encoding for the index.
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
    return parsed.has_named_zone or parsed.operators_level > FILTERS_LEVEL


async def restore_records(handler: Handler, *arguments: object) -> Any:
    return await handler(*arguments, check_indexes=_check_rules_are_known)


async def prepare_restore(handler: Handler, request: backups_pb2.PrepareRestoreRequest, *arguments: object) -> Any:
    """Check the index rules again before a restore deletes records, because the client can't see a recent rebuild.

    That request has only revision 0. The backup's revisions come after the deletion, when it is too late to refuse.
    """
    return await handler(request, *arguments, check_indexes=None if any(request.revisions) else _check_rules_are_known)


def _check_rules_are_known(catalog: Catalog) -> None:
    """Refuse a restore if an index has later rules, because the client checks records by the rules that it was shown.

    It would miss that an index rejects a record, and `--overwrite` would have deleted the present ones by then.
    """
    for entry in catalog.entries:
        if entry.rules > RULES_MAX and not (entry.is_dropped or entry.has_failed):
            problem = f"index {entry.name!r} has a definition that version 0.3.0 can't check records against"
            raise error_for(Reason.UNIMPLEMENTED, f"{problem}: upgrade this client")
