"""The order of keys, which is that of their bytes."""

from collections.abc import Sequence

from ...api.limits import Limits

KEY_BYTES_MAX = Limits().key_bytes_max

WILDCARD_ENDS = ("/*", ":*", "/%", ":%")
"""The ends of a prefix that is meant as a pattern, as in Redis or SQL."""


def prefix_end(prefix: bytes) -> bytes:
    r"""The lowest key that is above all keys with a prefix. Empty if there is none.

    >>> prefix_end(b"user:"), prefix_end(b"a\xff"), prefix_end(b"\xff")
    (b'user;', b'b', b'')
    """
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else b""


def key_after(key: bytes) -> bytes:
    r"""The lowest bound that is above a key, and no longer than a key may be.

    >>> key_after(b"user:1")
    b'user:1\x00'
    """
    return key + b"\x00" if len(key) < KEY_BYTES_MAX else prefix_end(key) or key + b"\x00"


def common_prefixes(prefixes: Sequence[bytes], other: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys that have `other` and one of `prefixes`.

    >>> common_prefixes([b"a/", b"b/1", b"b"], b"b/")
    (b'b/1', b'b/')
    """
    return tuple(max(each, other) for each in prefixes if each.startswith(other) or other.startswith(each))
