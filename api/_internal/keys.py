"""The order of keys, which is that of their bytes."""


def prefix_end(prefix: bytes) -> bytes:
    r"""The lowest key that is above all keys with a prefix. Empty if there is none.

    >>> prefix_end(b"user:"), prefix_end(b"a\xff"), prefix_end(b"\xff")
    (b'user;', b'b', b'')
    """
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else b""
