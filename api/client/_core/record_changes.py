"""Applies a patch or an increment to a value inside a transaction, with the same result as on a node."""

from ringhold.core.language.documents.edits import check_edits, edits_in
from ringhold.core.language.documents.merge_patch import NotPatchable, Patcher, TooMuchWork, check_patch

from ...errors import Conflict, InvalidRequest, Reason, format_key
from ...proto.ringhold.v1.kv_pb2 import PatchRequest
from ..operations import NUMBER_MAX, NUMBER_MIN, Patch

DIGITS_MAX = 20
"""The length of the longest 64-bit number, with its sign."""


def patched_value(stored: bytes, patch: Patch) -> bytes:
    """Applies a patch to a value. Raises InvalidRequest for an invalid patch, and Conflict if it does not fit."""
    patch._fill(request := PatchRequest())
    merge = request.merge or request.edits.merge
    check_edits(edits := edits_in(request.edits))
    if merge or not edits:
        check_patch(merge, request.add)
    try:
        return Patcher().patched(stored, merge, request.add, edits)
    except NotPatchable as error:
        raise Conflict(Reason.RECORD_NOT_PATCHABLE, f"{error}: {format_key(request.key)}") from None
    except TooMuchWork:
        raise InvalidRequest(Reason.PATCHES_TOO_LARGE, f"the patch of {format_key(request.key)} is too large") from None


def incremented_number(key: bytes, stored: bytes, by: int) -> int:
    """Adds to a stored number. Raises Conflict unless the value and the sum are 64-bit numbers."""
    number = int(stored) if len(stored) <= DIGITS_MAX and stored.removeprefix(b"-").isdigit() else 0
    if b"%d" % number != stored or not NUMBER_MIN <= number <= NUMBER_MAX:
        raise Conflict(Reason.NOT_A_NUMBER, f"the value is not a decimal number of 64 bits: {format_key(key)}")
    if not NUMBER_MIN <= number + by <= NUMBER_MAX:
        raise Conflict(Reason.NUMBER_OUT_OF_RANGE, f"the sum is not a number of 64 bits: {format_key(key)}")
    return number + by
