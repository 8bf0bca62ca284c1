"""Finds mistakes that the arguments of a call show by themselves. No I/O."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any

from ringhold.core.language.arguments import NoDefault, Text, check_bool, to_bytes
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.language.keys import AS_BYTES, WILDCARD_ENDS, check_no_wildcard, ends_in_word
from ringhold.core.text.wording import worded

from ...errors import InvalidRequest, Reason, format_key
from ..operations import AnyOf, Between, Patch

_REPEATED_PREFIX = re.compile(r"([A-Za-z_]{3,}[/:])\1")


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


def check_index_prefix(prefix: object, view: bytes = b"") -> None:
    """Refuses a str that ends in a wildcard, or repeats the prefix of its `view`: the index would miss all records."""
    check_no_wildcard(prefix)
    if isinstance(prefix, str) and view.endswith((b"/", b":")) and to_bytes("prefix", prefix) == view:
        message = f"a view or a collection adds its own prefix {prefix!r}, so omit it. {AS_BYTES}"
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)


def prefix_hints(prefix: Text | None) -> Iterator[str]:
    """Why a prefix may select nothing. It can come from data, so these are no errors."""
    text = (whole := to_bytes("prefix", prefix or b"")).decode(errors="replace")
    if text.endswith(WILDCARD_ENDS):
        yield f"{format_key(whole)} is taken literally, not as a pattern: use {_prefix_option()} without the wildcard"
    elif _REPEATED_PREFIX.fullmatch(text):
        advice = worded(python=": a view or a collection adds its own prefix", command="")
        yield f"the prefix is {format_key(whole)}, which has the same part twice{advice}"


def watch_hints(key: bytes, prefix: bytes) -> Iterator[str]:
    """Why a watch may stay silent."""
    yield from prefix_hints(key or prefix)
    if key.endswith(b"/"):
        yield f"the watch is for the single key {format_key(key)}: for the keys under it, use {_prefix_option()}"


def _prefix_option() -> str:
    return worded(python="prefix=", command="--prefix")
