"""The route that patches the first record which matches a filter."""

from typing import Final

from msgspec import UNSET, UnsetType, field

from ....api.errors import InvalidRequest, Reason
from ....api.proto.ringhold.v1.queries_pb2 import PatchFirstRequest
from ..methods import QUERIES
from . import models
from .batches import json_body
from .call import RestCall, Route
from .criteria import ChangesWithCriteria, criteria_of_body
from .parameters import ANCHOR
from .patch_warnings import merge_warnings
from .records import TransactionParameters, edits_of


class PatchFirstJson(ChangesWithCriteria, kw_only=True):
    """The records under `prefix` that match `filter`, their order, and the changes to the first match."""

    order_by: list[str] = field(default_factory=list)
    skip_locked: bool = False


class PatchedFirstJson(models.AnswerModel, kw_only=True):
    """The record after the patch, or null if none matches. `warnings` concern the query or the patch."""

    record: models.RecordJson | None
    warnings: list[str] | UnsetType = UNSET


async def patch_first(call: RestCall, given: TransactionParameters) -> PatchedFirstJson:
    """Patch the first record that matches a filter, and return it.

    With a request id and an anchor, a repeated request returns the same record, and patches no other. Use the anchor
    from an earlier response for the same prefix and hash tag. With `skip_locked`, concurrent requests patch different
    matches instead of waiting for each other.
    """
    body = await json_body(call, PatchFirstJson)
    if body.keep_ttl and body.ttl_s is not None:
        raise InvalidRequest(Reason.PATCH_INVALID, 'a patch keeps the TTL: with ttl_s, add "keep_ttl": false')
    request = PatchFirstRequest(
        criteria=criteria_of_body(body),
        order_by=body.order_by,
        edits=edits_of(body),
        skip_locked=body.skip_locked,
        **given.identity_fields(),
    )
    response = await call.run(request)
    call.headers.append((ANCHOR, str(response.header.log_time_ms)))
    record = models.record_json(response.record) if response.HasField("record") else None
    warnings = [*response.warnings, *(merge_warnings(request.edits.merge) or ())]
    return PatchedFirstJson(record=record, warnings=warnings or UNSET)


ROUTES: Final = (
    Route(
        "POST", "/v1/patch-first", "PatchFirst", patch_first, service=QUERIES, body=PatchFirstJson, headers=(ANCHOR,)
    ),
)
