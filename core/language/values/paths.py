"""The one grammar of paths, and what a path leads to in a decoded record.

A feature may refuse a path, but no two features may read one as different fields. So only this module takes them apart.
"""

import re
from collections.abc import Container, Iterable, Iterator
from enum import Enum
from typing import Any, TypeAlias

Path: TypeAlias = tuple[str, ...]
"""Names without escapes. The empty path is the value itself."""

PATH_BYTES_MAX = 256
PATH_NAMES_MAX = 16


_ESCAPED = r"[.:\[$*]"
_ESCAPE = re.compile(rf"\\({_ESCAPED})")
_SEPARATOR = re.compile(r"(?<!\\)\.")
NAME = re.compile(rf'(?:[^\x00-\x1f"\\:.\ud800-\udfff]|\\{_ESCAPED})+')
PATH = re.compile(rf"{NAME.pattern}(?:\.{NAME.pattern})*")
_OTHER_NOTATION = re.compile(r"^[$*]$|(?<!\\)\[(?:-?[0-9]+|\*|'.*'|)\]$")
"""What JSONPath and jq write for the root, for all members, and for elements."""


class NoValue(Enum):
    MISSING = "the path leads to no value"
    SKIPPED = "an element of an array into which the path can't lead; unlike a missing field it is not equal to null"
    DEAD_END = "an empty array on the way, which gives nothing to compare"


MISSING = NoValue.MISSING
SKIPPED = NoValue.SKIPPED
DEAD_END = NoValue.DEAD_END


def names_of(path: str) -> Path:
    r"""The names of any path. A backslash that escapes nothing is a part of its name.

    >>> names_of(r"hits.example\.org"), names_of(r"feed\:rss") == names_of("feed:rss")
    (('hits', 'example.org'), True)
    """
    return tuple(map(unescaped, written_names(path)) if "\\" in path else path.split("."))


def path_text(names: Iterable[str]) -> str:
    """The inverse of `names_of`, for names without a backslash."""
    return ".".join(map(escaped_name, names))


def written_names(path: str) -> list[str]:
    """The names with their escapes."""
    return _SEPARATOR.split(path) if "\\" in path else path.split(".")


def unescaped(name: str) -> str:
    return _ESCAPE.sub(r"\1", name) if "\\" in name else name


def member_named(written: str, present: Container[str]) -> str:
    r"""The member of an object that a patch means by one of the `written_names`.

    Unlike a filter it also reaches names with a backslash, which have no escapes. The object decides between the two
    readings. If it has both or neither, a backslash escapes only where a filter needs it.

    >>> [member_named(each, ()) for each in (r"feed\:rss", r"\$id", r"CORP\$backup", r"C:\*")]
    ['feed:rss', '$id', 'CORP\\$backup', 'C:\\*']
    """
    name = unescaped(written)
    if name == written or has_escaped_dot(written):
        return name
    if not NAME.fullmatch(written):
        return written
    is_needed = written == escaped_name(name) or (name[0] == "$" and written[1:] == escaped_name(name))
    usual, other = (name, written) if is_needed else (written, name)
    return other if other in present and usual not in present else usual


def next_member(path: str, present: Container[str]) -> tuple[str, str]:
    r"""Splits a patch's path into the member that it names first (see `member_named`), and the rest.

    A name can also end in a backslash, so the object decides about that before a dot too.

    >>> next_member(r"a\.b.c", ()), next_member(r"a\.b.c", ["a\\"]), next_member(r"C:\logs\.size", ())
    (('a.b', 'c'), ('a\\', 'b.c'), ('C:\\logs\\', 'size'))
    """
    first, _, rest = path.partition(".")
    if "\\" not in first:
        return first, rest
    written = written_names(path)[0]
    name = member_named(written, present)
    if written != first and name not in present and all(path.split(".")):
        has_plain_backslash = "\\" in unescaped(first[:-1])
        if first in present or has_plain_backslash:
            return first, rest
    return name, path[len(written) + 1 :]


def has_escaped_dot(path: str) -> bool:
    """Whether a path has an escaped dot, which is part of a name."""
    return "\\." in path


def escaped_name(name: str) -> str:
    r"""The name of a member as a path has it.

    >>> escaped_name("example.com"), escaped_name("row[0]"), escaped_name("$id")
    ('example\\.com', 'row\\[0]', '$id')
    """
    if name.isidentifier():
        return name
    return re.sub(_ESCAPED if _OTHER_NOTATION.search(name) else r"[.:]", r"\\\g<0>", name)


def why_no_path(path: str) -> str:
    """Why queries and indexes can't read a path, or empty. Decoders refuse some names, and a colon begins an option."""
    too_long = f"a path has at most {PATH_NAMES_MAX} names and {PATH_BYTES_MAX} bytes"
    if len(path.encode(errors="replace")) > PATH_BYTES_MAX:
        return too_long
    if not PATH.fullmatch(path):
        rule = (
            'names joined by dots, without control characters and without ". In a name, write \\. and \\: for . and :'
        )
        return f"the path {path!a} is invalid: it consists of {rule}"
    return too_long if len(written_names(path)) > PATH_NAMES_MAX else ""


def why_other_notation(path: str) -> str:
    """The error message for a path that looks like JSONPath or jq. Otherwise empty."""
    if not any(map(_OTHER_NOTATION.search, written_names(path))):
        return ""
    return (
        f"the path {path!a} would find nothing: write names joined by dots, such as items.price, which "
        "covers all elements of an array. If a name does contain $, * or [, put a backslash before that"
    )


def why_excluding(path: str) -> str:
    """The error message for a path of a projection that is meant to leave a field out. Otherwise empty."""
    if not path.startswith("-"):
        return ""
    return f"fields cannot exclude a field, as {path[:100]!a} would: list the ones you need, or read whole records"


def values_at(value: Any, path: Path, *, with_elements: bool = True) -> Iterator[Any]:
    """What MongoDB compares for a path: the values at its end, or MISSING, and the elements of those that are arrays.

    On the way, an array stands for each of its objects, and a name that is a number also for that position. Each other
    element gives SKIPPED, and an empty array DEAD_END, so the caller can pause in a long array.

    >>> list(values_at({"a": [{"b": [1, 2]}, {}, 3]}, ("a", "b")))  # doctest: +ELLIPSIS
    [1, 2, [1, 2], <NoValue.MISSING...>, <NoValue.SKIPPED...>]
    """
    for depth, name in enumerate(path):
        if type(value) is list:
            yield from _values_in_array(value, path[depth:], with_elements)
            return
        value = value.get(name, MISSING) if type(value) is dict else MISSING
    if with_elements and path and type(value) is list:
        yield from value
    yield value


def _values_in_array(array: list[Any], path: Path, with_elements: bool) -> Iterator[Any]:
    if not array:
        yield DEAD_END
    for element in array:
        if type(element) is dict:
            yield from values_at(element, path, with_elements=with_elements)
        else:
            yield SKIPPED
    position = position_of(path[0])
    if position is not None and position < len(array):
        element = array[position]
        if len(path) == 1 or type(element) in (dict, list):
            yield from values_at(element, path[1:], with_elements=with_elements)


def position_of(name: str) -> int | None:
    """The position in an array that a name of a path also stands for."""
    is_number = name.isascii() and name.isdigit() and (name == "0" or name[0] != "0")
    return int(name) if is_number else None
