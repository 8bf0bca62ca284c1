"""Warns of mistakes that the arguments of a call show by themselves. No I/O."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any

from ..._internal.application_warnings import warn_application
from ..._internal.arguments import NoDefault, Text, check_bool, to_bytes
from ..._internal.indexes.index_fields import IndexField
from ..._internal.wording import worded
from ...errors import InvalidRequest, Reason, format_key
from ..operations import AnyOf, Between, Patch

DEPTH_MAX = 8
"""How deep a patch is examined. It may even contain itself."""

_WILDCARD = re.compile(rb"[/:][*%]\Z")
_REPEATED_PREFIX = re.compile(rb"([A-Za-z_]{3,}[/:])\1")
_REPEATED_PREFIX_TEXT = "the prefix is {}: a view or a collection adds its own prefix, so omit it"
_UPDATE_OPERATORS = ("$set", "$unset", "$inc", "$push", "$pull", "$addToSet", "$setOnInsert", "$rename", "$mul")


def values_in(selections: Sequence[object]) -> Iterator[object]:
    """The values and the bounds in the arguments of a `find`."""
    for each in selections:
        if isinstance(each, AnyOf | Between):
            yield from values_in(each.values if isinstance(each, AnyOf) else (each.start, each.end))
        elif not isinstance(each, NoDefault | None):
            yield each


def sort_field(text: str) -> IndexField:
    return IndexField.parse(text[1:] if text.startswith(("-", "+")) else text)


def merged_names(patch: Patch) -> Mapping[Any, object]:
    """Returns the members of the merge patch, which may be given as JSON text."""
    merge: object = patch.merge
    if isinstance(merge, str | bytes):
        with suppress(ValueError, RecursionError):  # the patch itself reports that
            merge = json.loads(merge)
    return merge if isinstance(merge, Mapping) else {}


def is_number(value: object) -> bool:
    return type(value) in (int, float, Decimal)


def dotted_names(merge: Mapping[Any, object], parents: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The paths of the names with a dot in a merge patch.

    >>> list(dotted_names({"a.b": 1, "c": {"d.e": 2, "f": 3}}))
    [('a.b',), ('c', 'd.e')]
    """
    for name, member in merge.items():
        if isinstance(name, str) and "." in name:
            yield (*parents, name)
        elif isinstance(member, dict) and len(parents) < DEPTH_MAX:
            yield from dotted_names(member, (*parents, str(name)))


def view_prefix(prefix: Text, require_separator: bool) -> bytes:
    """Returns the prefix of a view or a collection, which owns every key that starts with it."""
    text = to_bytes("prefix", prefix)
    if check_bool("require_separator", require_separator) and ends_in_word(text):
        raise InvalidRequest(
            Reason.ARGUMENT_INVALID,
            f"the prefix {format_key(text)} would also cover the records of {format_key(text + b'2')}: end it with a "
            f"separator, as in {format_key(text + b'/')}. If records are already stored without one, pass "
            "require_separator=False",
        )
    return text


def ends_in_word(prefix: bytes) -> bool:
    """Whether the last character is a letter, a digit, or a mark such as an accent that belongs to a letter."""
    last = prefix[-4:].decode(errors="replace")[-1:]
    if last.isascii():
        return last.isalnum()
    from unicodedata import category  # most applications start faster without it

    return category(last)[0] in "LNM"


def check_prefix(prefix: Text | None) -> None:
    """Warns of a prefix that ends in a wildcard or is doubled. Called if it selects no record, or none yet."""
    text = to_bytes("prefix", prefix or b"")
    if _WILDCARD.search(text):
        remedy = f"use {prefix_argument()} without the wildcard"
        warn_application(f"{format_key(text)} is taken literally, not as a pattern: {remedy}")
    elif _REPEATED_PREFIX.fullmatch(text):
        template = worded(python=_REPEATED_PREFIX_TEXT, command="the prefix is {}, which has the same part twice")
        warn_application(template.format(format_key(text)))


def prefix_argument() -> str:
    return worded(python="prefix=", command="--prefix")


def check_watch(key: bytes, prefix: bytes) -> None:
    """Warns of a likely mistake in the key or prefix of a watch, which would otherwise just stay silent."""
    check_prefix(key or prefix)
    if key.endswith(b"/"):
        remedy = f"for the keys under it, use {prefix_argument()}"
        warn_application(f"the watch is for the single key {format_key(key)}: {remedy}")


def warn_of_doubled_view_prefix(doubled: bytes) -> None:
    """Warns of a doubled prefix such as "de/de/", which `check_prefix` accepts because it doesn't know the view."""
    if doubled.endswith((b"/", b":")) and not _REPEATED_PREFIX.fullmatch(doubled):
        warn_application(_REPEATED_PREFIX_TEXT.format(format_key(doubled)))


def check_update_operators(merge: Mapping[Any, object]) -> None:
    """Warns of MongoDB's update operators in a merge patch. Deeper in the patch, such a name may be data."""
    names = [name for name in _UPDATE_OPERATORS if isinstance(merge.get(name), dict)]
    names += ["$inc" for each in merge.values() if isinstance(each, dict) and is_number(each.get("$inc"))]
    if names:
        remedy = worded(
            python="pass the new fields themselves, None to remove one, or add=, append= and remove=",
            command="give the new fields themselves, null to remove one, or use --add, --append and --remove",
        )
        warn_application(f"the patch stores {names[0]!r} as a field, because a merge patch has no operators: {remedy}")


def warn_of_index_fields(fields: Iterable[str], texts: Sequence[str]) -> None:
    """Warns of index fields in a dict or a set. It can't refuse them: applications redeclare indexes at each start."""
    if isinstance(fields, Mapping) and -1 in fields.values():
        warn_application('the directions in a dict of index fields are ignored: pass a list like ["team", "-points"]')
    if isinstance(fields, set | frozenset) and len(texts) > 1:
        warn_application("a set of index fields has a different order in each process: pass a list")
