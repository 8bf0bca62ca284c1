"""Answers PatchMatches with the loop of bulk_change.py, and patches no record twice, however often a call is repeated.

A walk puts each key into only one token of a run, and a repeated call finds the outcomes of that token's commands (P3).
But the repeated call also returns a second token for the next page, perhaps with other keys. If both were used, a key
could be patched twice. So a call first *reserves* its page, which only one token can do.

The response lists the records that the call has left unpatched: those that have refused the patch, or all if the
request asks for `only_keys`. A collection then writes them itself, under request ids that it derives from the
`page_id`, so those writes are not repeated either. See docs/internals/query-execution.md.
"""

from typing import Annotated

import msgspec
from xxhash import xxh3_128_digest

from ringhold.api.errors import InvalidRequest, Reason, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.queries_pb2 import LeftRecord, PatchMatchesRequest, PatchMatchesResponse
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.wire import page_token
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.positions import position_in
from ringhold.core.wire.status import to_operation_error
from ringhold.node.state.statemachine.encoding import CONDITION_NOT_MET, NOT_FOUND, NUMBER_BYTES, Verdict
from ringhold.node.state.statemachine.operations import CHECK, EDIT, Command, encode_operation
from ringhold.ring.access import owner_of

from ...query.execution.key_walk import KeyWalk, WalkPosition
from ...query.execution.pipeline_types import QueryContext, by_criteria, is_selected_key
from ...query.planning.criteria_planning import QueryPlan, asked_groups, check_criteria
from ...router.outcomes import applied_outcome, read_outcome
from ..mutations import checked_ttl, refusal_of, requested_edits
from ..patch_names import check_patch_names
from .bulk_change import BulkChange, Position
from .key_pages import KeyPages, PendingKeys, Recheck

NO_LONGER_MATCHING = (CONDITION_NOT_MET, NOT_FOUND)


async def patch_matches(pages: KeyPages, request: PatchMatchesRequest, context: QueryContext) -> PatchMatchesResponse:
    """Patch one page of matches. A dry run counts them."""
    check_criteria(request.criteria, pages.limits)
    patch = CriteriaPatch(pages=pages, request=request, context=context)
    # Only the first call checks the names. It changes nothing, so no run is refused halfway.
    if not request.page_token:
        await check_patch_names([request.edits])
    count, patch.response.next_page_token = await patch.run(request.page_token)
    patch.response.count += count
    return patch.response


class Reservation(msgspec.Struct, array_like=True, frozen=True):
    """The request id and anchor of the command that reserves a page. All tokens for that page have the same."""

    request_id: Annotated[bytes, msgspec.Meta(min_length=REQUEST_ID_BYTES, max_length=REQUEST_ID_BYTES)]
    anchor_ms: Annotated[int, msgspec.Meta(ge=1, le=2**62)]


class PatchPage(msgspec.Struct, array_like=True, frozen=True):
    """The content of a token. A dry run changes nothing, so its tokens have neither keys nor a reservation.

    A reservation stores a digest of this struct, which gateways of all releases must agree on. So it can't gain fields.
    """

    pending: PendingKeys
    walk: WalkPosition | None
    reservation: Reservation | None


class CriteriaPatch(BulkChange):
    """Collects in `response` the records that are left to the client, and the count of a dry run."""

    def __init__(self, *, pages: KeyPages, request: PatchMatchesRequest, context: QueryContext) -> None:
        criteria, partitions = request.criteria, b"%d" % context.topology.partitions
        wanted = parse_filter(criteria.filter or "{}")
        recheck = recheck_of(request, wanted.text, pages.limits)
        operand = recheck_of(request, wanted.identity, pages.limits).operand if wanted.has_pattern else recheck.operand
        # Outcomes belong to their user. Another user would not find them, and so would patch a token's keys again.
        owner = owner_of(context.user)
        identity = [wanted.identity.encode(), criteria.prefix, criteria.hash_tag, operand, partitions, owner]
        checksum = page_token.query_checksum("", "count" if request.dry_run else "patch", identity, descending=False)
        super().__init__(pages=pages, context=context, recheck=recheck, checksum=checksum)
        self.response = PatchMatchesResponse()
        self._request = request
        self._page: PatchPage | None = None
        self._next_reservation: Reservation | None = None

    @property
    def _reserving_group(self) -> int:
        return asked_groups(self._request.criteria, self._context.topology)[0]

    def _decode(self, token: bytes) -> tuple[PendingKeys, Position]:
        try:
            page = self._page = position_in(token, self._checksum, PatchPage)
        except InvalidRequest as error:
            message = "the page token is damaged, or belongs to other criteria, other edits or another user"
            raise type(error)(error.reason, message) from error  # after TokenOfOtherQuery, callers try another filter
        last_key, prefix = page.walk.last_key if page.walk else b"", self._request.criteria.prefix
        is_within = last_key.startswith(prefix) and len(last_key) <= self._pages.limits.key_bytes_max
        if (last_key and not is_within) or (page.reservation is None) != self._request.dry_run:
            raise page_token.damaged_token()
        return page.pending, Position(page.walk)

    def _may_change(self, key: bytes) -> bool:
        return is_selected_key(self._request.criteria, key)

    async def _change(self, pending: PendingKeys) -> int:
        if self._page is None or self._page.reservation is None:  # a dry run
            return 0
        self._next_reservation = await self._reserve(self._page, self._page.reservation)
        self.response.page_id = pending.request_id
        anchors = {key: anchor_ms for anchor_ms, key in pending.keys}
        if self._request.only_keys:
            self.response.left.extend(LeftRecord(key=key, anchor=anchor) for key, anchor in anchors.items())
            return 0
        results = await self._pages.results(pending, self._recheck, self._context)
        for key, result in results:
            if result.refusal and result.refusal not in NO_LONGER_MATCHING:
                error = to_operation_error(refusal_of(result, anchors[key], self._context.user))
                self.response.left.add(key=key, anchor=anchors[key], error=error)
        return sum(not result.refusal for _, result in results)

    async def _reserve(self, page: PatchPage, reservation: Reservation) -> Reservation:
        """Make this token the only one for its page, and return the reservation of the next. Raises InvalidRequest.

        The command changes no record, but contains a digest of the token. Another token for the page sends another
        digest under the same request id, and the partition refuses that as a reused id.
        """
        operation = encode_operation(CHECK, xxh3_128_digest(msgspec.msgpack.encode(page)))
        owner = owner_of(self._context.user)
        command = Command(reservation.request_id, reservation.anchor_ms, operation, 1, owner=owner)
        try:
            (applied,) = await self._pages.submit([(self._reserving_group, command)], self._context.deadline)
        except InvalidRequest as error:
            if error.reason != Reason.REQUEST_EXPIRED:
                raise
            message = "the page token is older than five minutes, so it is unknown which of its records are patched"
            raise error_for(error.reason, message) from error
        if read_outcome(applied).verdict is Verdict.REUSED:
            raise page_token.invalid_token("a later token of this run has been used: continue with the last one")
        # The stored outcome has the log time of the first attempt, so all attempts return the same reservation.
        return Reservation(xxh3_128_digest(reservation.request_id), applied_outcome(applied, changes=None).log_time_ms)

    async def _find(self, position: Position | None) -> tuple[list[bytes], Position]:
        criteria, context, start = self._request.criteria, self._context, position.walk if position else None

        async def find(planned: QueryPlan) -> tuple[list[bytes], WalkPosition | None]:
            selection, scatter_gather = by_criteria(criteria, planned), self._pages.pipeline.scatter_gather
            if not self._request.dry_run:
                return await self._walk_of(selection).next_keys_to_change(start)
            # The keys need not fit into a token, so a page can have many more.
            walk = KeyWalk(scatter_gather=scatter_gather, selection=selection, deadline=context.deadline)
            keys, following = await walk.next_keys(start)
            self.response.count = len(keys)
            return [], following

        planner = self._pages.planner
        keys, following = await planner.run_criteria(criteria, context.topology, context.deadline, context.user, find)
        return keys, Position(following)

    async def _next_page(self, pending: PendingKeys, position: Position) -> PatchPage:
        if self._next_reservation is None and not self._request.dry_run:  # the first call of a run
            anchor_ms = await self._pages.anchor_of(self._reserving_group, self._context.deadline)
            self._next_reservation = Reservation(self._pages.new_request_id(), anchor_ms)
        return PatchPage(pending, position.walk, self._next_reservation)


def recheck_of(request: PatchMatchesRequest, filter_text: str, limits: Limits) -> Recheck:
    """The operation for each key. With `only_keys` it is never run, but identifies the run. Raises InvalidRequest."""
    if request.only_keys:
        if request.HasField("edits"):
            raise InvalidRequest(Reason.PATCH_INVALID, "only_keys takes no edits")
        return Recheck(CHECK, b"only keys")
    requested = requested_edits(request.edits, limits, filter_text=filter_text)
    return Recheck(EDIT, checked_ttl(request.edits.new_ttl_ms).to_bytes(NUMBER_BYTES, "big") + requested)
