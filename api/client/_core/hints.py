"""Warnings about calls that succeed, but probably do not do what the program means."""

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import chain, islice
from typing import Any, Literal, TypeAlias

from ..._internal.arguments import NoDefault, to_bytes
from ..._internal.program_warnings import warn_program
from ..._internal.values.paths import Path, names_of
from ...errors import format_key
from ..operations import AnyOf, Between

MOVING_RECORDS = (
    "below feature level 4, this call can miss or repeat a record that moves in the index meanwhile: "
    "run `ringhold cluster upgrade`"
)

Suspicion: TypeAlias = Literal[
    "condition",
    "dotted name",
    "field",
    "index list",
    "index name",
    "index value",
    "key type",
    "numeric text",
    "ordered text",
    "patch order",
    "patched field",
    "text order",
    "unique index",
]

SUBJECTS_MAX = 256
"""Of one kind of suspicion. A program may have any number of names, and must not pay a request for each."""

PATCHED_NAMES_MAX = 32
"""That a client examines for typos. Each may cost a read, and names can be data, as in a word count."""

PREFIXES_MAX = 4
"""Under which one field is examined. A program with a prefix for each user would otherwise use up SUBJECTS_MAX."""

DEPTH_MAX = 8
"""Of the names that are examined in a patch, which may even contain itself."""

PROBE_TIMEOUT_S = 2.0
"""Of a request that only serves a warning."""

SAMPLE_ENTRIES = 100
"""Of an index, to learn the type of a later field."""

SIMILARITY_MIN = 0.8
"""Of a mistyped name: one letter in five may be wrong."""

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?")
_WORDS = re.compile(r"(?:[^\W\d]|[- ]){4,}")
"""Short names differ by one letter on purpose, and names with digits or dots are usually data."""
_WILDCARD = re.compile(rb"[/:][*%]\Z")
_REPEATED_PREFIX = re.compile(rb"([A-Za-z_]{3,}[/:])\1")
_REPEATED_PREFIX_TEXT = "the prefix is {}: a view or a collection adds its own prefix, so omit it"
_UPDATE_OPERATORS = ("$set", "$unset", "$inc", "$push", "$pull", "$addToSet", "$setOnInsert", "$rename", "$mul")


class TypedSelection(tuple[Any, ...]):
    """One whose types a model has checked, so that an empty result is no reason to doubt them."""

    __slots__ = ()


class Suspicions:
    """What a client has looked into. That takes a request, so it is done once for each subject."""

    def __init__(self) -> None:
        self._subjects: defaultdict[Suspicion, set[Hashable]] = defaultdict(set)
        self._prefixes: Counter[Hashable] = Counter()
        self._declared: dict[str, str] = {}
        """The indexes that the client has declared or listed, by their names and by their first fields."""

    def note_index(self, name: str, fields: Sequence[str]) -> None:
        if fields and len(self._declared) < SUBJECTS_MAX:
            self._declared[name] = name
            self._declared.setdefault(fields[0].partition(":")[0].removeprefix("-"), name)

    def knows_index(self, name: str) -> bool:
        return self._declared.get(name) == name

    def meant_index(self, name: str, value: object) -> str | None:
        """Another declared index that the name resembles, or that the value names if the two are swapped."""
        if not self._declared or self.knows_index(name):
            return None
        if isinstance(value, str) and self.knows_index(value):
            return value
        from difflib import get_close_matches

        similar = get_close_matches(name, list(self._declared), n=1, cutoff=SIMILARITY_MIN)
        return self._declared[similar[0]] if similar else None

    def take(self, kind: Suspicion, subject: Hashable) -> bool:
        """Whether the caller is the first to ask about the subject."""
        subjects = self._subjects[kind]
        if subject in subjects or len(subjects) >= SUBJECTS_MAX:
            return False
        subjects.add(subject)
        return True

    def forget(self, kind: Suspicion, subject: Hashable) -> None:
        """Makes the next caller look into the subject again."""
        self._subjects[kind].discard(subject)

    def take_patch(self, merge: Mapping[Any, object], edited: Iterable[object]) -> list[Path]:
        """All paths of a patch if it is the first to use a name that could be misspelled, and otherwise none."""
        seen = self._subjects["patched field"]
        if len(seen) >= PATCHED_NAMES_MAX:
            return []
        edited_paths = (names_of(each) for each in edited if isinstance(each, str))
        paths = list(islice(chain(merged_paths(merge), edited_paths), PATCHED_NAMES_MAX))
        if len(paths) == PATCHED_NAMES_MAX:  # nobody has typed so many
            return []
        unseen = [name for name in chain(*paths) if name not in seen and _WORDS.fullmatch(name)]
        seen.update(unseen)
        return paths if unseen else []

    def take_field(self, kind: Suspicion, prefix: bytes, field: Hashable) -> bool:
        """Like `take`, for a field of the records under a prefix."""
        if self._prefixes[kind, field] >= PREFIXES_MAX or not self.take(kind, (prefix, field)):
            return False
        self._prefixes[kind, field] += 1
        return True


def is_numeric_text(value: object) -> bool:
    return type(value) is str and _NUMBER.fullmatch(value) is not None


def values_in(selections: Sequence[object]) -> Iterator[object]:
    """The values and the bounds in the arguments of a `find`."""
    for each in selections:
        if isinstance(each, AnyOf | Between):
            yield from values_in(each.values if isinstance(each, AnyOf) else (each.start, each.end))
        elif not isinstance(each, NoDefault | None):
            yield each


def values_by_field(value: object, start: object, end: object) -> list[list[object]]:
    """Those that a `find` has for each leading field of its index.

    >>> values_by_field(("Ulm", AnyOf(1, 2)), "a", None)
    [['Ulm'], [1, 2], ['a']]
    """
    leading = value if isinstance(value, tuple) else () if isinstance(value, NoDefault | None) else (value,)
    return [*(list(values_in([each])) for each in leading), list(values_in([start, end]))]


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


def merged_paths(merge: Mapping[Any, object], parents: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The paths of the fields that a merge patch sets or removes.

    >>> list(merged_paths({"a": None, "b": {"c": 1}}))
    [('a',), ('b', 'c')]
    """
    for name, member in merge.items():
        if isinstance(member, dict) and member and len(parents) < DEPTH_MAX:
            yield from merged_paths(member, (*parents, str(name)))
        else:
            yield (*parents, str(name))


def hides_nested_field(document: object, path: tuple[str, ...]) -> bool:
    """Whether a record lacks the dotted name, but has an object or a list under its first part.

    >>> hides_nested_field({"a": {}}, ("a.b",)), hides_nested_field({"a": {}, "a.b": 1}, ("a.b",))
    (True, False)
    """
    *parents, name = path
    for parent in parents:
        document = document.get(parent) if isinstance(document, dict) else None
    return (
        isinstance(document, dict)
        and name not in document
        and isinstance(document.get(name.split(".")[0]), dict | list)
    )


def warn_of_odd_prefix(prefix: str | bytes | None) -> None:
    """For a prefix that selects no record, or none yet."""
    text = to_bytes("prefix", prefix or b"")
    if _WILDCARD.search(text):
        warn_program(f"{format_key(text)} is taken literally, not as a pattern: use prefix= without the wildcard")
    elif _REPEATED_PREFIX.fullmatch(text):
        warn_program(_REPEATED_PREFIX_TEXT.format(format_key(text)))


def warn_of_doubled_view_prefix(doubled: bytes) -> None:
    """Covers what `warn_of_odd_prefix` must accept because it does not know the view, such as "de/de/"."""
    if doubled.endswith((b"/", b":")) and not _REPEATED_PREFIX.fullmatch(doubled):
        warn_program(_REPEATED_PREFIX_TEXT.format(format_key(doubled)))


def warn_of_update_operators(merge: Mapping[Any, object]) -> None:
    """Deeper in a patch such a name may be data, as in a log of MongoDB's commands."""
    names = [name for name in _UPDATE_OPERATORS if merge.get(name) is not None]
    names += ["$inc" for each in merge.values() if isinstance(each, dict) and is_number(each.get("$inc"))]
    if names:
        warn_program(
            f"the patch stores {names[0]!r} as a field, because a merge patch has no operators: "
            "pass the new fields themselves, None to remove one, or add=, append= and remove="
        )


def warn_of_index_fields(fields: Iterable[str], texts: Sequence[str]) -> None:
    """They are not refused, because an application declares its existing indexes again at each start."""
    if isinstance(fields, Mapping) and -1 in fields.values():
        warn_program('the directions in a dict of index fields are ignored: pass a list like ["team", "-points"]')
    if isinstance(fields, set | frozenset) and len(texts) > 1:
        warn_program("a set of index fields has a different order in each process: pass a list")
