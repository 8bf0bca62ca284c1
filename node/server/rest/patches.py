"""The routes that patch records selected by a filter: all matches, page by page, or only the first match."""

from typing import Final

from msgspec import UNSET, UnsetType, field

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1.queries_pb2 import PatchFirstRequest, PatchMatchesRequest
from ringhold.core.language.documents.json_forms import json_bytes, resumed_token, token_text

from ..methods import QUERIES
from . import models
from .batches import json_body
from .call import RestCall, Route
from .criteria import ChangesWithCriteria, criteria_of_body
from .parameters import ANCHOR, Parameters
from .records import TransactionParameters, edits_of


class PatchMatchesJson(ChangesWithCriteria, kw_only=True):
    """The records under `prefix` that match `filter`, and their changes. `ttl_s` needs `"keep_ttl": false`."""

    dry_run: bool = False
    page_token: str | None = None


class RefusedJson(models.AnswerModel, kw_only=True):
    """A matching record that could not be patched."""

    key: models.Written
    reason: str
    message: str


class PatchedPageJson(models.AnswerModel, kw_only=True):
    """`count` is the number of records that this page patched. Continue until there is no `next_page_token`."""

    count: int
    refused: list[RefusedJson]
    next_page_token: str | UnsetType = UNSET


async def patch_matches(call: RestCall, _given: Parameters) -> PatchedPageJson:
    """Patch one page of the records that match a filter.

    The first call changes nothing. Repeat it with each `next_page_token` as the `page_token` of the body. A call
    with the same token patches nothing twice, so one without a response can be repeated.
    """
    body = await json_body(call, PatchMatchesJson)
    if body.keep_ttl and body.ttl_s is not None:
        raise InvalidRequest(Reason.PATCH_INVALID, 'a patch keeps the TTL: with ttl_s, add "keep_ttl": false')
    request = PatchMatchesRequest(criteria=criteria_of_body(body), edits=edits_of(body), dry_run=body.dry_run)
    if body.page_token is not None:
        request.page_token = resumed_token(body.page_token)
    page = await call.run(request)
    return PatchedPageJson(
        count=page.count,
        refused=[
            RefusedJson(key=json_bytes(each.key), reason=each.error.reason, message=each.error.message)
            for each in page.left
        ],
        next_page_token=token_text(page.next_page_token) or UNSET,
    )


class PatchFirstJson(ChangesWithCriteria, kw_only=True):
    """The records under `prefix` that match `filter`, their order, and the changes to the first match."""

    order_by: list[str] = field(default_factory=list)
    skip_locked: bool = False


class PatchedFirstJson(models.AnswerModel, kw_only=True):
    """The record after the patch, or null if none matches. `warnings` say that the query is slow."""

    record: models.RecordJson | None
    warnings: list[str] | UnsetType = UNSET


async def patch_first(call: RestCall, given: TransactionParameters) -> PatchedFirstJson:
    """Patch the first record that matches a filter, and return it.

    With a request ID and an anchor, a repeated request returns the same record, and patches no other. Use the anchor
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
    return PatchedFirstJson(record=record, warnings=response.warnings[:] or UNSET)


ROUTES: Final = (
    Route("POST", "/v1/patch-matches", "PatchMatches", patch_matches, service=QUERIES, body=PatchMatchesJson),
    Route(
        "POST", "/v1/patch-first", "PatchFirst", patch_first, service=QUERIES, body=PatchFirstJson, headers=(ANCHOR,)
    ),
)
