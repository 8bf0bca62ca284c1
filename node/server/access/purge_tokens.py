"""Signs the tokens of purges. With a token of their own making, callers could skip the audit log, or a stage."""

import hmac
from collections.abc import Awaitable, Callable
from typing import Any

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ContinuePurgeRequest
from ringhold.gossip.cluster_secrets import ClusterSecrets, prove

from ...control.purge.position import foreign_token

SIGNATURE_BYTES = 32


def with_signed_token(handler: Callable[..., Awaitable[Any]], secrets: ClusterSecrets) -> Callable[..., Awaitable[Any]]:
    """Wrap a handler, so that the `token` of its response is signed, and that of its request verified."""

    async def handle(request: Any, *further: object) -> Any:
        if isinstance(request, ContinuePurgeRequest):
            signature, token = request.token[:SIGNATURE_BYTES], request.token[SIGNATURE_BYTES:]
            if not any(hmac.compare_digest(signature, signature_of(token, each)) for each in secrets.all):
                raise foreign_token()
            request = ContinuePurgeRequest(token=token)
        response = await handler(request, *further)
        if response.token:
            response.token = signature_of(response.token, secrets.first) + response.token
        return response

    return handle


def signature_of(token: bytes, secret: bytes) -> bytes:
    return prove(secret, b"ringhold purge token", token)
