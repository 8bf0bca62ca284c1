"""Encrypts the page tokens of index queries, because they contain a key that the user may not be allowed to read.

The cipher is AES-SIV (RFC 5297), which needs no nonce. Its key is derived from the cluster secret, so every node
accepts the tokens of every other one, also while the secret is replaced. `cryptography` is imported at the first use,
which saves its memory on nodes without users.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING, Protocol

from google.protobuf.message import Message

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetByIndexRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.wire.page_token import check_intact, invalid_token
from ringhold.gossip.cluster_secrets import ClusterSecrets, prove
from ringhold.ring.access import Permissions, Right

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV

TOKEN_FIELDS = ("next_page_token", "previous_page_token", "first_page_token")


class PagedRequest(Protocol):
    """The request of any method that answers in pages."""

    page_token: bytes


def with_encrypted_tokens[Response: Message](
    handler: Callable[..., Awaitable[Response]], secrets: ClusterSecrets
) -> Callable[..., Awaitable[Response]]:
    """Wrap a handler, so that the page tokens that users send and receive are encrypted."""

    async def handle(
        request: PagedRequest, deadline: float, user: Permissions | None = None, *further: object
    ) -> Response:
        if user is not None and request.page_token and not is_made_by_client(request, user):
            request = copy(request)  # REST keeps its request, and shows the token in it
            request.page_token = decrypt_token(request.page_token, secrets)
        response = await handler(request, deadline, user, *further)
        for name in TOKEN_FIELDS if user is not None else ():
            if token := getattr(response, name, b""):
                setattr(response, name, encrypt_token(token, secrets))
        return response

    return handle


def is_made_by_client(request: PagedRequest, user: Permissions) -> bool:
    """Whether the token is a plain one from a client that merged a page itself. Its user may read all keys anyway."""
    if not isinstance(request, GetByIndexRequest | QueryRequest) or not user.allows(Right.READ):
        return False
    try:
        check_intact(request.page_token)
    except InvalidRequest:
        return False
    return True


def encrypt_token(token: bytes, secrets: ClusterSecrets) -> bytes:
    """The token for the user, 16 bytes longer."""
    return cipher_of(secrets.first).encrypt(token, None)


def decrypt_token(encrypted: bytes, secrets: ClusterSecrets) -> bytes:
    """The inverse of `encrypt_token`. Raises InvalidRequest (BAD_PAGE_TOKEN)."""
    from cryptography.exceptions import InvalidTag

    for secret in secrets.all:
        with suppress(InvalidTag):
            return cipher_of(secret).decrypt(encrypted, None)
    raise invalid_token("the page token is damaged, or older than the cluster secret")


def cipher_of(secret: bytes) -> "AESSIV":
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV

    return AESSIV(prove(secret, b"ringhold page token"))
