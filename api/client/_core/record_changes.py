"""Patches and increments of a value that a transaction has read, with the results that the cluster has for them."""

from ..._internal.documents.edits import check_edits, edits_in
from ..._internal.documents.merge_patch import NotPatchable, Patcher, TooMuchWork, check_patch
from ...errors import Conflict, InvalidRequest, Reason, format_key
from ...proto.ringhold.v1.kv_pb2 import PatchRequest
from ..operations import NUMBER_MAX, NUMBER_MIN, Patch

DIGITS_MAX = 20
"""Of a number of 64 bits, with its sign."""


def patched_value(stored: bytes, patch: Patch) -> bytes:
    """Raises InvalidRequest for a wrong patch, and Conflict if it does not fit the value."""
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
    """Raises Conflict unless the value and the sum are numbers of 64 bits."""
    number = int(stored) if len(stored) <= DIGITS_MAX and stored.removeprefix(b"-").isdigit() else 0
    if b"%d" % number != stored or not NUMBER_MIN <= number <= NUMBER_MAX:
        raise Conflict(Reason.NOT_A_NUMBER, f"the value is not a decimal number of 64 bits: {format_key(key)}")
    if not NUMBER_MIN <= number + by <= NUMBER_MAX:
        raise Conflict(Reason.NUMBER_OUT_OF_RANGE, f"the sum is not a number of 64 bits: {format_key(key)}")
    return number + by
