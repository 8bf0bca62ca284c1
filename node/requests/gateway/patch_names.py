"""Refuses the patches whose names look like MongoDB's notation, without ever refusing one that was applied (P3).

A gateway of release 0.11.0 accepts such a patch, and the retry may come here. So one with an id is resolved first.
That either finds the earlier attempt, whose outcome the request then gets, or makes sure that none is ever applied.
"""

from collections.abc import Iterable

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import Edits, PatchRequest
from ringhold.core.language.documents.patch_names import may_have_misread_names, misread_names

from ...base.runtime.slices import with_pauses
from ...state.statemachine.encoding import Verdict
from ...state.statemachine.operations import Command
from ..router.anchors import first_anchor_ms, lacks_anchor
from ..router.outcomes import check_answered, raise_verdict, read_outcome
from ..router.router import Router


async def names_refusal(patches: Iterable[PatchRequest | Edits]) -> InvalidRequest | None:
    """The error of the first patch that has an update operator or a dotted top-level name, and no `literal_names`."""
    for patch in patches:
        edits = patch.edits if isinstance(patch, PatchRequest) else patch
        merge = patch.merge or edits.merge
        if may_have_misread_names(merge) and not (patch.literal_names or edits.literal_names):
            for name in await with_pauses(misread_names(merge)):
                return name.refusal()
    return None


async def check_accepted_before(
    refusal: InvalidRequest, router: Router, group: int, request: Command, deadline: float
) -> None:
    """Raises `refusal` unless an earlier attempt may have been applied. Also raises Unavailable and Overloaded."""
    if not request.request_id:
        raise refusal
    anchor_ms = request.anchor_ms
    if lacks_anchor(anchor_ms):
        anchor_ms = await first_anchor_ms(router, group, request.request_id, anchor_ms, request.owner, deadline)
    resolve = Command(request.request_id, anchor_ms, is_resolve=True, owner=request.owner)
    check_answered(applied := await router.propose(group, resolve, deadline))
    outcome = read_outcome(applied)
    if outcome.verdict is Verdict.ABORTED:
        raise InvalidRequest(refusal.reason, f"{refusal.message}, with a new request ID")
    if outcome.verdict is not Verdict.APPLIED:
        raise_verdict(applied, outcome)
