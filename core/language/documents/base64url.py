"""Decodes the URL-safe Base64 of tokens, cookies, keys and time zones alike on every version of Python."""

from base64 import b64decode


def decode_base64url(text: str) -> bytes:
    """Padding is optional, and the standard alphabet is accepted too. Raises ValueError.

    `urlsafe_b64decode` does the same, but Python 3.15 warns that later versions will drop `+` and `/` from the text.
    """
    return b64decode(text.replace("-", "+").replace("_", "/") + "==")
