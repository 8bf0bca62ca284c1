"""Parses grants as people type them, such as `read,write:orders/`. See docs/operate/security.md."""

import os
import re

from ...core.language.keys import WILDCARD_ENDS
from ...ring.access import Grant, InvalidAccessRules, Right
from .errors import UsageError

GRANTS_NOTATION = "separate grants only by spaces, each with one prefix, as in read,write:a/ read:b/"


def parse_grants(text: str) -> list[Grant]:
    """The grants of an argument. Raises UsageError.

    >>> [(grant.right.value, grant.prefix) for grant in parse_grants("read,write:orders/")]
    [('read', b'orders/'), ('write', b'orders/')]
    """
    names, colon, prefix = text.partition(":")
    if colon and not prefix:  # as after `read:$PREFIX` with an unset variable
        raise UsageError(f"{text!r} has an empty prefix; to grant all keys or indexes, write {names!r}")
    if mistake := why_no_prefix(prefix):
        literal = "If keys do begin like that, pass a `Role` with that `Grant` to `admin.change_access` in Python"
        raise UsageError(f"{text!r} would grant the prefix {prefix!r}: {mistake}. {literal}")
    if names.endswith(",") and not colon:
        raise UsageError(f"{text!r} ends with a comma: {GRANTS_NOTATION}")
    try:
        return [Grant(Right(name), os.fsencode(prefix)) for name in names.split(",")]
    except InvalidAccessRules as error:
        raise UsageError(f"{text!r}: {error}") from error
    except ValueError as error:
        raise UsageError(f"{text!r} has an unknown permission; choose from {', '.join(Right)}") from error


def why_no_prefix(prefix: str) -> str:
    """The advice for a prefix that is meant as a list or a pattern, and so would match none of its keys. Else empty."""
    permissions = "|".join(map(re.escape, Right))
    if re.search(rf"[,;]\s*$|[/:][,;]|[,;\s](?:{permissions})(?:[:,\s]|$)", prefix):
        return GRANTS_NOTATION
    return "a prefix is not a pattern, so omit the wildcard at its end" if prefix.endswith(WILDCARD_ENDS) else ""
