"""The table of mutations: how the request of each becomes an operation of the log, and its result a response.

Single calls, batches and transactions all use it, so a new mutation needs nothing else in the gateway.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from ringhold.api.errors import InvalidRequest, Reason, RingholdError, error_for, format_key
from ringhold.api.limits import MIB, TTL_MS_MAX, Limits, name_key
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edits import edits_in, parse_condition
from ringhold.core.language.documents.merge_patch import check_patch
from ringhold.core.wire.transactions import READ_LESS
from ringhold.ring.access import Permissions, Right

from ...state.statemachine.branches import READ_BYTES_MAX
from ...state.statemachine.encoding import (
    ABOVE_REVISION,
    CONDITION_NOT_MET,
    DUPLICATE,
    GUARD_FAILED,
    NO_MATCH,
    NOT_A_NUMBER,
    NOT_FOUND,
    NOT_INDEXABLE,
    NOT_PATCHABLE,
    NUMBER_OUT_OF_RANGE,
    OVER_QUOTA,
    PATCHES_TOO_LARGE,
    READS_TOO_LARGE,
    OperationResult,
)
from ...state.statemachine.operations import (
    Condition,
    ConditionKind,
    encode_delete,
    encode_edit,
    encode_increment,
    encode_patch,
    encode_set,
    encode_set_keeping_ttl,
    encode_touch,
)
from ...state.statemachine.patches import Edited, check_edited, encode_edited, encode_requested
from ...state.statemachine.quotas import quota_error
from ...state.statemachine.stored_names import public_name
from ...state.statemachine.unique_entries import NULL_COUNTS

MutationRequest: TypeAlias = (
    kv_pb2.SetRequest | kv_pb2.DeleteRequest | kv_pb2.IncrementRequest | kv_pb2.TouchRequest | kv_pb2.PatchRequest
)
MutationResponse: TypeAlias = (
    kv_pb2.SetResponse | kv_pb2.DeleteResponse | kv_pb2.IncrementResponse | kv_pb2.TouchResponse | kv_pb2.PatchResponse
)

REFUSALS: Mapping[int, tuple[str, str]] = {
    CONDITION_NOT_MET: (Reason.CONDITION_NOT_MET, "the condition is not met"),
    NO_MATCH: (Reason.CONDITION_NOT_MET, "the record does not match the filter of the condition"),
    NOT_A_NUMBER: (Reason.NOT_A_NUMBER, "the value is not a decimal number of 64 bits"),
    NUMBER_OUT_OF_RANGE: (Reason.NUMBER_OUT_OF_RANGE, "the sum is not a number of 64 bits"),
    NOT_FOUND: (Reason.KEY_NOT_FOUND, "nothing was changed"),
}
"""The reason and the message of the error for each refusal."""

EXPLAINED_REFUSALS: Mapping[int, str] = {
    NOT_INDEXABLE: Reason.RECORD_NOT_INDEXABLE,
    NOT_PATCHABLE: Reason.RECORD_NOT_PATCHABLE,
    PATCHES_TOO_LARGE: Reason.PATCHES_TOO_LARGE,
}
"""The reasons for the refusals whose message is in the log."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """One kind of mutation.

    field: its name in `Operation` and `OperationResult` of kv.proto.
    encode: checks the fields that are its own, and returns the operation. Raises InvalidRequest.
    results: what its response takes from the `OperationResult` of the log, besides the version.
    """

    field: str
    response: Callable[..., MutationResponse]
    encode: Callable[[Any, Condition | None, Limits], bytes]
    results: tuple[str, ...] = ()


def set_operation(request: kv_pb2.SetRequest, condition: Condition | None, limits: Limits) -> bytes:
    value, indexes, ttl_ms = request.value, request.indexes, request.ttl_ms
    limits.check_value(value)
    entries: Sequence[tuple[str, bytes]] = ()
    if indexes:  # one more than the limit is enough to be refused
        entries = [(entry.name, entry.value) for entry in indexes[: limits.index_entries_max + 1]]
        limits.check_indexes(entries)
    if request.keep_ttl:
        return encode_set_keeping_ttl(request.key, value, entries, condition, checked_ttl(ttl_ms))
    return encode_set(request.key, value, entries, condition, ttl_ms and checked_ttl(ttl_ms))


def delete_operation(request: kv_pb2.DeleteRequest, condition: Condition | None, _: Limits) -> bytes:
    return encode_delete(request.key, condition)


def increment_operation(request: kv_pb2.IncrementRequest, condition: Condition | None, _: Limits) -> bytes:
    return encode_increment(request.key, request.delta, condition, checked_ttl(request.ttl_ms))


def touch_operation(request: kv_pb2.TouchRequest, condition: Condition | None, _: Limits) -> bytes:
    return encode_touch(request.key, checked_ttl(request.ttl_ms), condition)


def patch_operation(request: kv_pb2.PatchRequest, condition: Condition | None, limits: Limits) -> bytes:
    if request.ttl_ms and not request.upsert:
        message = "a patch keeps the TTL, and takes one only for an upsert: see keep_ttl, --set-ttl or new_ttl_ms"
        raise InvalidRequest(Reason.PATCH_INVALID, message)
    if request.HasField("edits"):
        if request.merge or request.add:
            message = "with `edits`, `merge` and `add` must be empty"
            raise InvalidRequest(Reason.PATCH_INVALID, message)
        if request.ttl_ms and request.edits.HasField("new_ttl_ms"):
            raise InvalidRequest(Reason.PATCH_INVALID, "a patch that replaces the TTL takes none for a new record")
        return edit_operation(request, request.edits, condition, limits)
    limits.check_value(request.merge)
    check_patch(request.merge, request.add)
    if request.condition.HasField("matches"):  # only an EDIT has a filter
        edits = kv_pb2.Edits(merge=request.merge)
        for path, number in sorted(request.add.items()):
            edits.fields.add(kind=kv_pb2.EDIT_KIND_ADD, path=path, operand=number.encode())
        return edit_operation(request, edits, condition, limits)
    requested = encode_requested(request.merge, request.add, upsert=request.upsert)
    return encode_patch(request.key, requested, condition, checked_ttl(request.ttl_ms))


def edit_operation(
    request: kv_pb2.PatchRequest, edits: kv_pb2.Edits, condition: Condition | None, limits: Limits
) -> bytes:
    if request.condition.HasField("matches"):
        wanted = parse_condition(request.condition.matches, upsert=request.upsert)
        requested = requested_edits(edits, limits, filter_text=wanted.text, if_matches=True)
    else:
        requested = requested_edits(edits, limits, upsert=request.upsert)
    return encode_edit(request.key, requested, condition, checked_ttl(request.ttl_ms or edits.new_ttl_ms))


def requested_edits(
    edits: kv_pb2.Edits, limits: Limits, *, upsert: bool = False, filter_text: str = "", if_matches: bool = False
) -> bytes:
    """The operand of an EDIT. Raises InvalidRequest."""
    replaces_ttl = edits.HasField("new_ttl_ms")
    if not (edits.merge or edits.fields or replaces_ttl):
        raise InvalidRequest(Reason.PATCH_INVALID, "a patch needs fields to merge, an edit or a new TTL")
    edited = Edited(edits_in(edits), filter_text)
    operands = [max(each.operand, each.converting_operand, key=len) for each in edits.fields]
    limits.check_value(b"".join([edits.merge, *operands, *(each.omit_default for each in edits.forms)]))
    check_edited(edits.merge, edited)
    return encode_edited(edits.merge, edited, upsert=upsert, replaces_ttl=replaces_ttl, if_matches=if_matches)


MUTATIONS: Mapping[type[MutationRequest], Mutation] = {
    kv_pb2.SetRequest: Mutation("set", kv_pb2.SetResponse, set_operation),
    kv_pb2.DeleteRequest: Mutation("delete", kv_pb2.DeleteResponse, delete_operation, ("existed",)),
    kv_pb2.IncrementRequest: Mutation("increment", kv_pb2.IncrementResponse, increment_operation, ("number",)),
    kv_pb2.TouchRequest: Mutation("touch", kv_pb2.TouchResponse, touch_operation),
    kv_pb2.PatchRequest: Mutation("patch", kv_pb2.PatchResponse, patch_operation),
}


ABSENT = Condition(ConditionKind.ABSENT)


def operation_of(request: MutationRequest, limits: Limits) -> bytes:
    """The operation of a mutation, as the log stores it. Raises InvalidRequest."""
    limits.check_key(request.key)
    limits.check_request_id(request.request_id)
    condition = None
    if request.HasField("condition"):
        if request.condition.absent:  # as below, but faster: an import sends it with every row
            condition = ABSENT
        elif request.condition.HasField("matches") and isinstance(request, kv_pb2.PatchRequest):
            condition = None  # the filter is a part of the operand, because only the leader tests it
        elif not request.condition.HasField("wrapped"):
            condition = condition_of(request.condition)
        elif request.condition.wrapped.ByteSize():  # an empty one requires nothing
            condition = condition_of(request.condition.wrapped)
    try:
        return MUTATIONS[type(request)].encode(request, condition, limits)
    except InvalidRequest as error:
        name_key(error, request.key)
        raise


def previous_not_allowed() -> InvalidRequest:
    """The error for `return_previous` in a batch, whose records may not fit the response once it is applied."""
    message = "return_previous is only for single mutations; in a transaction, add a Get before the mutation"
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)


def record_not_allowed() -> InvalidRequest:
    """The error for `return_record` in a batch or a transaction. See `previous_not_allowed`."""
    message = "return_record is only for single patches; in a transaction, add a Get after the patch"
    return InvalidRequest(Reason.ARGUMENT_INVALID, message)


def checked_ttl(ttl_ms: int) -> int:
    if ttl_ms > TTL_MS_MAX:
        message = f"the TTL is {ttl_ms} ms, at most 100 years are allowed"
        raise InvalidRequest(Reason.TTL_INVALID, message, {"limit": str(TTL_MS_MAX)})
    return ttl_ms


def condition_of(condition: kv_pb2.Condition) -> Condition:
    """Convert the condition of a request. Raises InvalidRequest if it requires nothing."""
    kind = condition.WhichOneof("kind")
    if kind == "matches":
        raise InvalidRequest(Reason.CONDITION_INVALID, "only a patch takes a filter as its condition")
    if kind is None or kind == "wrapped" or not getattr(condition, kind):
        raise InvalidRequest(
            Reason.CONDITION_INVALID, "a condition is `absent: true`, `present: true`, or a `version` above 0"
        )
    return Condition(ConditionKind[kind.upper()], condition.version)


def refusal_of(result: OperationResult, log_time_ms: int, user: Permissions | None, key: bytes = b"") -> RingholdError:
    """The error of an operation that changed nothing. It names another key only if the user may read that.

    A message from the log lacks the operation's `key`, so pass it unless the response shows it elsewhere.
    """
    if result.refusal == DUPLICATE:
        index = public_name(result.message)
        details = {"index": index, "log_time_ms": str(log_time_ms)}
        other = "another record"
        if user is None or user.allows(Right.READ, result.other_key):
            details["other_key"], other = result.other_key.hex(), f"the record {format_key(result.other_key)}"
        message = f"{other} has this value in the unique index {format_key(index.encode())}"
        return error_for(Reason.DUPLICATE_VALUE, f"{message}. {NULL_COUNTS}" if result.has_null else message, details)
    if result.refusal == OVER_QUOTA:
        return quota_error(result.message, log_time_ms)
    if result.refusal in EXPLAINED_REFUSALS:
        message = f"{result.message} (for the key {format_key(key)})" if key else result.message
        return error_for(EXPLAINED_REFUSALS[result.refusal], message, {"log_time_ms": str(log_time_ms)})
    if result.refusal == READS_TOO_LARGE and result.version:
        message = f"the parts of a transaction name stored records of at most {result.version // MIB} MiB together"
        message += ". Split the work into several transactions"
        return error_for(Reason.TRANSACTION_INVALID, message, {"limit": str(result.version)})
    if result.refusal == READS_TOO_LARGE:
        message = f"a transaction reads at most {READ_BYTES_MAX // MIB} MiB. {READ_LESS}"
        return error_for(Reason.ANSWER_TOO_LARGE, message, {"limit": str(READ_BYTES_MAX)})
    if result.refusal == ABOVE_REVISION:
        message = f"a version is above the revision {result.version} of its partition: call PrepareRestore first"
        return error_for(Reason.ARGUMENT_INVALID, message)
    if result.refusal == GUARD_FAILED:
        message = "a record has changed since the client judged it, so neither branch has run"
        return error_for(Reason.CONDITION_NOT_MET, message, {"outdated": "true", "log_time_ms": str(log_time_ms)})
    reason, message = REFUSALS[result.refusal]
    present = f"the key has version {result.version}" if result.version else "there is no record under this key"
    details = {"current_version": str(result.version), "log_time_ms": str(log_time_ms)}
    return error_for(reason, message if result.refusal == NO_MATCH else f"{message}: {present}", details)


def fill_result(
    target: kv_pb2.OperationResult, mutation: Mutation, result: OperationResult, header: kv_pb2.Header
) -> None:
    """Fill the result of an applied mutation of a batch or a transaction in place."""
    response: MutationResponse = getattr(target, mutation.field)
    response.version = result.version
    response.header.CopyFrom(header)
    for name in mutation.results:
        setattr(response, name, getattr(result, name))
