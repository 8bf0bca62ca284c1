"""Tokens that change while a client runs: those of a function, or of a file. See docs/reference/python.md."""

from collections.abc import Callable
from math import inf

from ringhold.core.language.arguments import wrong_type
from ringhold.core.wire.access_requests import check_token, credentials

from ...errors import AccessDenied, Reason
from .._core.calls import ATTEMPT_S_MIN, AttemptFailed, Event, SendRequest
from .._core.routing import Metadata
from .channels import now_s

TOKEN_AGE_S_MAX = 60.0
"""After this time the token is fetched again, so that the old one is out of use when it is revoked."""

NEW_TOKEN_S = 1.0
NEW_TOKENS_REFUSED_MAX = 3
"""After this many tokens in a row were refused while they were new, a call fails: the function may never run out."""


class TokenSupply:
    """Adds the present token to requests. Threads may share it; at worst they fetch the same token twice."""

    def __init__(self, fetch: Callable[[], str]) -> None:
        self._fetch = fetch
        self._credentials: Metadata = ()
        self._fetched_at = -inf
        self._new_tokens_refused = 0
        self._failure: Exception | None = None
        self._combined: tuple[Metadata, Metadata, Metadata] = ((), (), ())
        """The last request's metadata, the credentials, and both combined. grpc.aio converts one object only once."""

    def authorize(self, send: SendRequest) -> SendRequest | AttemptFailed:
        """The request with the token. If a token can't be fetched, the last one is used for as long as it is valid."""
        if not self._credentials or now_s() - self._fetched_at >= TOKEN_AGE_S_MAX:
            self._renew()
        if not (token := self._credentials):
            return self._denied("the client has no token")
        combined = self._combined
        if combined[0] is not send.metadata or combined[1] is not token:
            combined = self._combined = (send.metadata, token, (*token, *send.metadata))
        return SendRequest(send.address, send.request, send.timeout_s, combined[2], send.may_coalesce, send.silence_s)

    def after(self, sent: SendRequest, event: Event, sent_at: float) -> SendRequest | Event:
        """The event, or the request to send instead if the node has refused the token and there is a new one."""
        if not isinstance(event, AttemptFailed) or event.error.reason != Reason.UNAUTHENTICATED:
            self._new_tokens_refused = 0
            return event
        refused, *rest = sent.metadata  # `authorize` has put the token first
        if refused in self._credentials:
            self._new_tokens_refused = self._new_tokens_refused + 1 if now_s() - self._fetched_at < NEW_TOKEN_S else 0
            if self._new_tokens_refused >= NEW_TOKENS_REFUSED_MAX:
                self._new_tokens_refused = 0
                return event
            self._renew()
        if refused in self._credentials:  # renewing has brought no other token
            self._new_tokens_refused = 0
            return event if self._failure is None else self._denied(event.error.message)
        timeout_s = max(ATTEMPT_S_MIN, sent_at + sent.timeout_s - now_s())
        return SendRequest(sent.address, sent.request, timeout_s, (*self._credentials, *rest), silence_s=sent.silence_s)

    def _renew(self) -> None:
        self._fetched_at = now_s()
        try:
            if (token := check_token(self._fetch())) is None:
                raise wrong_type("token", "a str, or a plain function that returns one", token)
        except Exception as error:  # if raised from here, the function's error would hide an unknown outcome
            self._failure = error
        else:
            self._credentials, self._failure = credentials(token), None

    def _denied(self, reason: str) -> AttemptFailed:
        message = f"{reason}, and fetching one has failed: {type(self._failure).__name__}: {self._failure}"
        error = AccessDenied(Reason.UNAUTHENTICATED, message)
        error.__cause__ = self._failure
        return AttemptFailed(error)
