"""Errors as HTTP statuses and problem details (RFC 9457). They follow from the table of api/errors.py."""

from collections.abc import Mapping
from http import HTTPStatus
from math import ceil
from typing import Final

import msgspec
from aiohttp import web

from ringhold.api.errors import Code, InvalidRequest, Reason, RingholdError, code_of, number_in
from ringhold.core.wire.status import BODY_MESSAGE_BYTES_MAX, shortened_text

from .models import ProblemJson
from .parameters import ANCHOR

PROBLEM_TYPE: Final = "application/problem+json"

STATUS_BY_CODE: Final[Mapping[Code, int]] = {
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.UNIMPLEMENTED: 404,
    Code.FAILED_PRECONDITION: 409,
    Code.OUT_OF_RANGE: 410,
    Code.INVALID_ARGUMENT: 422,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.UNKNOWN: 500,
    Code.DATA_LOSS: 500,
    Code.UNAVAILABLE: 503,
    Code.DEADLINE_EXCEEDED: 504,
}

STATUS_BY_REASON: Final[Mapping[str, int]] = {
    Reason.MESSAGE_MALFORMED: 400,
    Reason.NOT_LOCAL: 403,
    Reason.METHOD_NOT_ALLOWED: 405,
    Reason.BODY_TIMED_OUT: 408,
    Reason.CONDITION_NOT_MET: 412,
    Reason.BATCH_TOO_LARGE: 413,
    Reason.MESSAGE_TOO_LARGE: 413,
    Reason.VALUE_TOO_LARGE: 413,
    Reason.ENCODING_UNSUPPORTED: 415,
    Reason.CLUSTER_MISMATCH: 421,
    Reason.TIMED_OUT: 503,  # nothing was applied, unlike with 504
    Reason.IN_DOUBT: 504,  # also if its gRPC code is UNAVAILABLE
    Reason.DISK_FULL: 507,
    Reason.QUOTA_EXCEEDED: 507,
}
"""The reasons for which HTTP has a more precise status than that of their code."""


def malformed(message: str) -> InvalidRequest:
    """The error for a request that contradicts api/openapi.json."""
    return InvalidRequest(Reason.MESSAGE_MALFORMED, message)


def problem_json(error: RingholdError) -> ProblemJson:
    """An error as problem details. `reason` identifies it, so the type is `about:blank` and the title is generic."""
    status = STATUS_BY_REASON.get(error.reason) or STATUS_BY_CODE[code_of(error)]
    detail = error.message.encode(errors="backslashreplace").decode()  # it may quote bytes that are not UTF-8
    return ProblemJson(
        type="about:blank",
        title=HTTPStatus(status).phrase,
        status=status,
        detail=shortened_text(detail, BODY_MESSAGE_BYTES_MAX),
        reason=error.reason,
        metadata=error.details,
    )


def problem_response(error: RingholdError, headers: list[tuple[str, str]]) -> web.Response:
    """The answer to a request that has failed. It has `headers`, and those that follow from the error."""
    problem = problem_json(error)
    body = msgspec.json.encode(problem) + b"\n"
    response = web.Response(status=problem.status, body=body, headers=headers, content_type=PROBLEM_TYPE)
    if problem.status == HTTPStatus.UNAUTHORIZED:
        response.headers["WWW-Authenticate"] = "Bearer"
    if problem.status == HTTPStatus.UNSUPPORTED_MEDIA_TYPE:
        response.headers["Accept-Encoding"] = "identity"
    if "allow" in error.details:
        response.headers["Allow"] = error.details["allow"]
    if (retry_after_ms := number_in(error.details, "retry_after_ms")) is not None:
        response.headers["Retry-After"] = str(ceil(retry_after_ms / 1000))
    if log_time_ms := number_in(error.details, "log_time_ms"):
        response.headers[ANCHOR] = str(log_time_ms)
    return response
