"""Refuses a key or a value that no request can hold, and names the limit and the key. See docs/reference/limits.md.

The limits for keys and values are settings of the nodes, so the nodes check them. The client refuses only what exceeds
its own limit for a message, and does so before it copies anything.
"""

from typing import Any

from ringhold.core.language.arguments import to_bytes

from ...errors import KEY_SHOWN_BYTES_MAX, InvalidRequest, Reason, RingholdError, format_key, number_in
from ...limits import Limits

DEFAULT_LIMITS = Limits()
WHOLE_REQUEST_REASONS = (Reason.MESSAGE_TOO_LARGE, Reason.BATCH_TOO_LARGE)


def size_of(text: object) -> int:
    """The least size of a key or a value in bytes. Other types count as 0, because they have an error of their own."""
    return len(text) if isinstance(text, (bytes, str)) else 0


def content_of(operation: object) -> object:
    """The value of a Set or a Compare, or the merge of a Patch, also in their requests."""
    return getattr(operation, "value" if hasattr(operation, "value") else "merge", None)


def check_sendable(key: Any, value: object, bytes_max: int) -> None:
    """Raises InvalidRequest if the key or the value alone exceeds the limit of a message."""
    if isinstance(key, (bytes, str)) and len(key) > bytes_max:
        shown = format_key(to_bytes("key", key[:KEY_SHOWN_BYTES_MAX]))
        raise _beyond_limit(Reason.KEY_TOO_LARGE, f"the key {shown}…", key, "key_bytes_max", bytes_max)
    if isinstance(value, (bytes, str)) and len(value) > bytes_max:
        what = f"the value of {format_key(to_bytes('key', key))}"
        raise _beyond_limit(Reason.VALUE_TOO_LARGE, what, value, "value_bytes_max", bytes_max)


def _beyond_limit(reason: Reason, what: str, given: object, setting: str, bytes_max: int) -> InvalidRequest:
    size, limit = size_of(given), getattr(DEFAULT_LIMITS, setting)
    unit = "characters" if isinstance(given, str) else "bytes"
    if limit > bytes_max:  # the application has lowered the client's limit
        message = f"{what} has {size} {unit}, at most {bytes_max} bytes are allowed (ClientConfig.message_bytes_max)"
        return InvalidRequest(Reason.MESSAGE_TOO_LARGE, message, {"size": str(size), "limit": str(bytes_max)})
    message = (
        f"{what} has {size} {unit}, at most {limit} bytes are allowed by default ({setting}), "
        f"and at most {bytes_max} in a message (message_bytes_max)"
    )
    return InvalidRequest(reason, message, {"size": str(size), "limit": str(limit)})


def with_cause(error: RingholdError, operation: Any) -> RingholdError:
    """Adds what is too large to the refusal of a whole request that has only this operation. Other errors stay."""
    if error.reason not in WHOLE_REQUEST_REASONS or not hasattr(operation, "key") or "key" in error.details:
        return error
    key, value = to_bytes("key", operation.key), content_of(operation)
    if error.reason == Reason.MESSAGE_TOO_LARGE and (bytes_max := number_in(error.details, "limit")):
        try:
            check_sendable(key, value, bytes_max)  # no node's limit for either exceeds that for a message
        except InvalidRequest as refusal:
            return refusal
    message = f"{error.message}, for the key {format_key(key)}"
    if size_of(value) > (limit := DEFAULT_LIMITS.value_bytes_max):
        message += f". By default, a value has at most {limit} bytes (value_bytes_max)"
    return InvalidRequest(error.reason, message, error.details)
