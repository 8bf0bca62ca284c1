"""Turns the names that a framework is given, of any length and with any characters, into parts of keys."""

from hashlib import sha256
from urllib.parse import quote, unquote

PART_BYTES_MAX = 200
"""A prefix and a few parts fit into a key, and into an index value of 1 KiB."""
DIGEST_MARK = "#"


def key_part(name: str) -> str:
    """Escapes a name so that it has no slash or brace, and stays unique. A long name is replaced by its digest.

    >>> key_part("user:ann@example.org"), key_part("a/{b}"), key_part("x" * 1000)[:9]
    ('user:ann@example.org', 'a%2F%7Bb%7D', '#44f83544')
    """
    encoded = name.encode(errors="surrogatepass")
    if len(encoded) <= PART_BYTES_MAX and len(escaped := quote(encoded, safe=":@|+=,")) <= PART_BYTES_MAX:
        return escaped
    return DIGEST_MARK + sha256(encoded).hexdigest()


def name_of_part(part: str) -> str | None:
    """The inverse of `key_part`. None for a digest."""
    return None if part.startswith(DIGEST_MARK) else unquote(part, errors="surrogatepass")


def check_prefix(prefix: str) -> str:
    """Returns a key prefix. Raises ValueError if it would cover all records, or override their hash tags."""
    if not isinstance(prefix, str):
        raise TypeError(f"prefix must be a str, not {type(prefix).__name__}")
    if not prefix.endswith("/") or "{" in prefix or "}" in prefix or len(prefix.encode()) > PART_BYTES_MAX:
        raise ValueError(
            f"a prefix ends with a slash, and has no braces and at most {PART_BYTES_MAX} bytes: {prefix!r}"
        )
    return prefix


def after_all(prefix: bytes) -> bytes:
    """The end of the range of UTF-8 strings with this prefix. UTF-8 never has the byte ff."""
    return prefix + b"\xff"
