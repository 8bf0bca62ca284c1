"""The order of keys, which is that of their bytes, and the prefixes that are probably mistakes."""

from collections.abc import Sequence

from ...api.errors import InvalidRequest, Reason
from ...api.limits import Limits
from ..text.wording import worded

KEY_BYTES_MAX = Limits().key_bytes_max

WILDCARD_ENDS = ("/*", ":*", "/%", ":%")
"""The ends of a prefix that is meant as a pattern, as in Redis or SQL."""

AS_BYTES = "If you mean it literally, pass it as bytes"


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


def ends_in_word(prefix: bytes) -> bool:
    """Whether the last character is a letter, a digit, or a mark such as an accent that belongs to a letter."""
    last = prefix[-4:].decode(errors="replace")[-1:]
    if last.isascii():
        return last.isalnum()
    from unicodedata import category  # most applications start faster without it

    return category(last)[0] in "LNM"


def check_no_wildcard(prefix: object, literally: str = "") -> None:
    """Refuses a str that ends in a wildcard. An index would miss all records, and a deletion would leave them.

    `literally` says how to mean such a prefix in an interface other than Python and the commands.
    """
    if isinstance(prefix, str) and prefix.endswith(WILDCARD_ENDS):
        message = f"the prefix {prefix!r} is not a pattern: omit the wildcard"
        advice = f"If you mean it literally, {literally}" if literally else AS_BYTES
        raise InvalidRequest(Reason.ARGUMENT_INVALID, worded(python=f"{message}. {advice}", command=message))
