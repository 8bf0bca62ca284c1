"""Encrypts the page tokens of index queries, because they contain a key that the user may not be allowed to read.

The cipher is AES-SIV (RFC 5297), which needs no nonce. Its key is derived from the cluster secret, so every node
accepts the tokens of every other one, also while the secret is replaced. `cryptography` is imported at the first use,
which saves its memory on nodes without users.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from ....gossip.cluster_secrets import ClusterSecrets, prove
from ...gateway.queries.page_token import invalid_token

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV


def encrypt_token(token: bytes, secrets: ClusterSecrets) -> bytes:
    """The token for the user, 16 bytes longer."""
    return cipher_of(secrets.first).encrypt(token, None)


def decrypt_token(encrypted: bytes, secrets: ClusterSecrets) -> bytes:
    """The inverse of `encrypt_token`. Raises InvalidRequest (BAD_PAGE_TOKEN)."""
    from cryptography.exceptions import InvalidTag

    for secret in secrets.accepted:
        with suppress(InvalidTag):
            return cipher_of(secret).decrypt(encrypted, None)
    raise invalid_token("the page token is damaged, or older than the cluster secret")


def cipher_of(secret: bytes) -> "AESSIV":
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV

    return AESSIV(prove(secret, b"ringhold page token"))
