"""The cookie of a browser that has signed in, and the checks that keep other sites from using it.

The cookie is the user's token, encrypted under a key that is derived from the cluster secret. So every node accepts it,
it ends when the token does, and it is of no use at the API. Only sessions that were signed out of are stored, in the
access rules.
"""

import hmac
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from ringhold.api.errors import Reason, error_for
from ringhold.core.language.documents.base64url import decode_base64url
from ringhold.core.language.documents.json_forms import token_text
from ringhold.gossip.cluster_secrets import ClusterSecrets, prove
from ringhold.ring.access import SESSION_ID_BYTES

SESSION_MS_MAX = 12 * 3_600 * 1_000
TIME_BYTES = 8
NONCE_BYTES = 16
"""The cipher is deterministic. With these, no two sessions have the same cookie and the same proof in their forms."""


class ConsoleSession(NamedTuple):
    """A signed-in browser. `id` is the start of the cookie's content: its expiry, and a part of its nonce."""

    token: str
    id: bytes


def session_cookie(token: str, secrets: ClusterSecrets, now_ms: int) -> str:
    """Encrypt the expiry in Unix milliseconds (TIME_BYTES), a nonce (NONCE_BYTES) and the token, in this order."""
    content = (now_ms + SESSION_MS_MAX).to_bytes(TIME_BYTES) + os.urandom(NONCE_BYTES) + token.encode()
    return token_text(session_cipher(secrets.first).encrypt(content, None))


def session_in(cookie: str, secrets: ClusterSecrets, now_ms: int) -> ConsoleSession | None:
    """The inverse of `session_cookie`. None if the cookie is too old, damaged, or made with another secret."""
    for secret in secrets.all if cookie else ():
        with suppress(InvalidTag, ValueError):
            content = session_cipher(secret).decrypt(decode_base64url(cookie), None)
            is_valid = now_ms < int.from_bytes(content[:TIME_BYTES])
            token = content[TIME_BYTES + NONCE_BYTES :].decode()
            return ConsoleSession(token, content[:SESSION_ID_BYTES]) if is_valid else None
    return None


def sealed_token(token: str, cookie: str, secrets: ClusterSecrets) -> str:
    """A new token, encrypted for its way to the page that shows it. Only the session of `cookie` can open it."""
    return token_text(session_cipher(secrets.first).encrypt(token.encode(), seal_of(cookie)))


def unsealed_token(sealed: str, cookie: str, secrets: ClusterSecrets) -> str:
    """The inverse of `sealed_token`. Empty if it is damaged, or was made for another session."""
    for secret in secrets.all if sealed else ():
        with suppress(InvalidTag, ValueError):
            return session_cipher(secret).decrypt(decode_base64url(sealed), seal_of(cookie)).decode()
    return ""


def seal_of(cookie: str) -> list[bytes]:
    return [b"new token " + cookie.encode(errors="replace")]


def session_cipher(secret: bytes) -> AESSIV:
    return AESSIV(prove(secret, b"ringhold console session"))


def form_proof(cookie: str, secret: bytes) -> str:
    """The CSRF token in each form of a session. Pages of other sites can't read it."""
    return token_text(prove(secret, b"ringhold console form", cookie.encode(errors="replace")))


def check_form_proof(proof: str, cookie: str, secrets: ClusterSecrets) -> None:
    """Raises AccessDenied unless the form was made for this session."""
    if not any(hmac.compare_digest(proof.encode(), form_proof(cookie, each).encode()) for each in secrets.all):
        raise error_for(Reason.PERMISSION_DENIED, "the form belongs to another session: load its page again")


def check_same_origin(method: str, headers: Mapping[str, str]) -> None:
    """Raises AccessDenied if a page of another origin has made the request, unless it only follows a link.

    Browsers send Sec-Fetch-Site only to secure origins and to localhost. It comes first, because it also holds behind a
    proxy that replaces the Host.
    """
    if site := headers.get("Sec-Fetch-Site"):
        is_allowed = site in ("same-origin", "none") or (method, headers.get("Sec-Fetch-Dest")) == ("GET", "document")
    else:
        is_allowed = "Origin" not in headers or headers["Origin"].partition("://")[2] == headers.get("Host")
    if not is_allowed:
        raise error_for(Reason.PERMISSION_DENIED, "pages of other sites may not use the console")
