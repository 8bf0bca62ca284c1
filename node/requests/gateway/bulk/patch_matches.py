"""Answers PatchMatches: each call patches the keys in its token if they still match, and finds those of the next one.

The token determines the commands, so a repeated page finds their outcomes (P3). No key is in two tokens of a run
(key_walk.py), and of two tokens for the same page only one can be used. See docs/internals/query-execution.md.

A collection gets back the keys that the cluster has refused, or all keys if its model requires that. It writes them
conditionally, under request ids derived from the page, the key and the attempt, so a repeated page finds those too.
"""

from functools import partial
from typing import Annotated

import msgspec
from xxhash import xxh3_128_digest

from ringhold.api.errors import InvalidRequest, Reason, error_for
from ringhold.api.proto.ringhold.v1 import queries_pb2
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.wire import page_token
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.positions import position_in, token_of
from ringhold.core.wire.status import to_operation_error
from ringhold.node.state.statemachine.encoding import CONDITION_NOT_MET, NOT_FOUND, NUMBER_BYTES, Verdict
from ringhold.node.state.statemachine.operations import CHECK, EDIT, Command, encode_operation
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.topology import Topology

from ...query.execution.key_walk import WalkPosition, walk_criteria
from ...query.execution.pipeline_types import is_selected_key
from ...query.execution.scatter_gather import ScatterGather
from ...query.planning.criteria_planning import asked_groups, check_criteria
from ...query.planning.planner import Planner
from ...router.outcomes import applied_outcome, read_outcome
from ..mutations import checked_ttl, refusal_of, requested_edits
from ..patch_names import check_patch_names
from .key_pages import KeyPages, PendingKeys, Recheck

NO_LONGER_MATCHING = (CONDITION_NOT_MET, NOT_FOUND)


class PageClaim(msgspec.Struct, array_like=True, frozen=True):
    """The request id and anchor under which a page is claimed. All tokens for one page of a run share them."""

    request_id: Annotated[bytes, msgspec.Meta(min_length=REQUEST_ID_BYTES, max_length=REQUEST_ID_BYTES)]
    anchor_ms: Annotated[int, msgspec.Meta(ge=1, le=2**62)]


class PatchPage(msgspec.Struct, array_like=True, frozen=True):
    """A page token. `following` is None after the last keys. A dry run has no keys, and no claim as its `turn`."""

    pending: PendingKeys
    following: WalkPosition | None
    turn: PageClaim | None


class MatchPatches:
    def __init__(self, *, scatter_gather: ScatterGather, planner: Planner, pages: KeyPages) -> None:
        self._scatter_gather = scatter_gather
        self._planner = planner
        self._pages = pages

    async def patch_page(
        self, request: queries_pb2.PatchMatchesRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> queries_pb2.PatchMatchesResponse:
        """Patch one page of matches. Raises as `Planner.run_criteria`, and Incomplete if it should be repeated."""
        criteria, limits = request.criteria, self._scatter_gather.limits
        check_criteria(criteria, limits)
        recheck, checksum = self._identified(request, topology, user)
        # The first page changes nothing, and a run that any gateway has accepted must be able to end.
        if not request.page_token:
            await check_patch_names([request.edits])
        response = queries_pb2.PatchMatchesResponse()
        position = turn = None
        if request.page_token:
            page = self._decode(request, checksum)
            if page.turn is not None:
                turn = await self._claim(page, asked_groups(criteria, topology)[0], deadline, user)
                await self._patch(request, page.pending, recheck, response, topology, deadline, user)
            if (position := page.following) is None:
                return response
        page_limits = None if request.dry_run else recheck.page_limits(limits)
        find = partial(walk_criteria, self._scatter_gather, criteria, page_limits, position, deadline)
        keys, following = await self._planner.run_criteria(criteria, topology, deadline, user, find)
        if request.dry_run:
            response.count, keys = len(keys), []
        if not keys and following is None:
            return response
        if turn is None and not request.dry_run:
            read = await self._scatter_gather.router.read(asked_groups(criteria, topology)[0], (), deadline)
            turn = PageClaim(self._pages.new_request_id(), max(1, read.log_time_ms))
        pending = PendingKeys(self._pages.new_request_id(), await self._pages.anchored(keys, topology, deadline), b"")
        response.next_page_token = token_of(PatchPage(pending, following, turn), checksum)
        return response

    def _identified(
        self, request: queries_pb2.PatchMatchesRequest, topology: Topology, user: Permissions | None
    ) -> tuple[Recheck, bytes]:
        """The operation for each key, and the checksum of the run's tokens. Raises InvalidRequest."""
        criteria = request.criteria
        wanted = parse_filter(criteria.filter or "{}")
        recheck = self._recheck(request, wanted.text)
        operand = self._recheck(request, wanted.identity).operand if wanted.has_pattern else recheck.operand
        identity = [wanted.identity.encode(), criteria.prefix, criteria.hash_tag, operand, b"%d" % topology.partitions]
        # Outcomes belong to their user. Another one would not find them, and patch the keys of a token again.
        identity.append(owner_of(user))
        kind = "count" if request.dry_run else "patch"
        return recheck, page_token.query_checksum("", kind, identity, descending=False)

    def _recheck(self, request: queries_pb2.PatchMatchesRequest, filter_text: str) -> Recheck:
        """The operation for each key; with `only_keys` one that is never run. Raises InvalidRequest."""
        if request.only_keys:
            if request.HasField("edits"):
                raise InvalidRequest(Reason.PATCH_INVALID, "only_keys takes no edits")
            return Recheck(CHECK, b"only keys")
        requested = requested_edits(request.edits, self._scatter_gather.limits, filter_text=filter_text)
        return Recheck(EDIT, checked_ttl(request.edits.new_ttl_ms).to_bytes(NUMBER_BYTES, "big") + requested)

    def _decode(self, request: queries_pb2.PatchMatchesRequest, checksum: bytes) -> PatchPage:
        """Decode the page token. Raises InvalidRequest unless it fits the criteria: anybody can forge one (P11)."""
        prefix = request.criteria.prefix
        try:
            page = position_in(request.page_token, checksum, PatchPage)
        except InvalidRequest as error:
            message = "the page token is damaged, or belongs to other criteria, other edits or another user"
            raise type(error)(error.reason, message) from error  # after TokenOfOtherQuery, callers try another filter
        self._pages.check_keys(page.pending, partial(is_selected_key, request.criteria))
        last_key = page.following.last_key if page.following else b""
        is_within = last_key.startswith(prefix) and len(last_key) <= self._scatter_gather.limits.key_bytes_max
        if (last_key and not is_within) or (page.turn is None) != request.dry_run:
            raise page_token.damaged_token()
        return page

    async def _claim(self, page: PatchPage, group: int, deadline: float, user: Permissions | None) -> PageClaim:
        """Make this token the only one for its page, and return the turn of the next. Raises InvalidRequest.

        Each repetition of a page makes another token for the next. If two of these were used, both could have a key.
        The command changes no record: only its outcome matters, whose fingerprint stands for the token.
        """
        assert page.turn is not None
        operation = encode_operation(CHECK, xxh3_128_digest(msgspec.msgpack.encode(page)))
        owner = owner_of(user)
        command = Command(page.turn.request_id, page.turn.anchor_ms, operation, 1, owner=owner)
        try:
            (applied,) = await self._pages.submit([(group, command)], deadline)
        except InvalidRequest as error:
            if error.reason != Reason.REQUEST_EXPIRED:
                raise
            message = "the page token is older than five minutes, so it is unknown which of its records are patched"
            raise error_for(error.reason, message) from error
        if read_outcome(applied).verdict is Verdict.REUSED:
            raise page_token.invalid_token("a later token of this run has been used: continue with the last one")
        # The stored outcome has the log time of the first attempt.
        return PageClaim(xxh3_128_digest(page.turn.request_id), applied_outcome(applied, changes=None).log_time_ms)

    async def _patch(
        self,
        request: queries_pb2.PatchMatchesRequest,
        pending: PendingKeys,
        recheck: Recheck,
        response: queries_pb2.PatchMatchesResponse,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
    ) -> None:
        """Patch the keys of a token, and put the results into the response."""
        response.page_id = pending.request_id
        anchors = {key: anchor_ms for anchor_ms, key in pending.keys}
        if request.only_keys:
            response.left.extend(queries_pb2.LeftRecord(key=key, anchor=anchor) for key, anchor in anchors.items())
            return
        for key, result in await self._pages.results(pending, recheck, topology, deadline, user):
            if not result.refusal:
                response.count += 1
            elif result.refusal not in NO_LONGER_MATCHING:
                error = to_operation_error(refusal_of(result, anchors[key], user))
                response.left.add(key=key, anchor=anchors[key], error=error)
