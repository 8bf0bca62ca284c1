"""Finds MongoDB's notation in a merge patch, which would store `$set` or "a.b" as a field. See docs/guide/patches.md.

The gateway refuses such a patch unless its names are *literal*. So does the Python client, which also applies patches
itself. Other names with `$`, nested names with dots, and lists are data.
"""

import json
import re
from typing import NamedTuple

from msgspec import Raw

from ringhold.api.errors import InvalidRequest, Reason

from ...text.wording import worded
from ..slicing import Sliced, finished
from .merge_patch import Patcher, TooMuchWork, check_patch

MONGODB_UPDATES = {
    "$set": "give the fields themselves",
    "$unset": "give the fields with null",
    "$inc": "use the edit add",
    "$push": "use the edit append",
    "$addToSet": "use the edit add_missing",
    "$pull": "use the edit remove or remove_where",
    "$pullAll": "use the edit remove",
    "$min": "use the edit minimum",
    "$max": "use the edit maximum",
    **dict.fromkeys(("$mul", "$pop", "$rename", "$bit", "$currentDate", "$setOnInsert"), "a patch has no such edit"),
}
"""MongoDB's operators of an update, with what a patch has for each."""

_DOLLAR = re.compile(rb'"(?:\$|\\u0024)')


class MisreadName(NamedTuple):
    """A name that its author has probably not meant as a field. It is `removed` if its value is null."""

    name: str
    is_top_level: bool
    is_removed: bool

    def refusal(self) -> InvalidRequest:
        remedy = MONGODB_UPDATES.get(self.name) or _path_remedy(self.name[:40].split("."))
        option = worded(python="literal_names", command="--literal-names")
        message = f"a patch is a JSON Merge Patch, and would take {self.name[:40]!a} for the name of one field"
        return InvalidRequest(Reason.PATCH_INVALID, f"{message}: {remedy}. If that is its name, pass {option}")


def _path_remedy(names: list[str]) -> str:
    """How to write what a dotted path means. A nested patch would replace a list by an object.

    >>> _path_remedy(["a", "b"])
    'for a nested field, write {"a": {"b": ...}}'
    """
    if any(each.isdigit() for each in names[1:]):
        return "to change an element of a list, give the whole list"
    return (
        "for a nested field, write " + "".join(f"{{{json.dumps(each)}: " for each in names) + "..." + "}" * len(names)
    )


def may_have_misread_names(merge: bytes) -> bool:
    return b"." in merge or b"$" in merge or b"\\u002" in merge


def misread_names(merge: bytes) -> Sliced[list[MisreadName]]:
    """The operators and the dotted top-level names. An invalid patch has none, as it has an error of its own.

    >>> [each.name for each in finished(misread_names(b'{"a.b": 1, "n": {"$inc": 1, "c.d": 1}, "$set": null}'))]
    ['a.b', '$inc']
    """
    found: list[MisreadName] = []
    patcher, objects = Patcher(), [merge]
    try:
        check_patch(merge, {})
        for text in objects:  # it grows meanwhile
            for name, member in (yield from patcher.members(text)).items():
                assert isinstance(member, Raw)
                value = bytes(member)
                is_removed = value == b"null"
                if (name in MONGODB_UPDATES and not is_removed) or (text is merge and "." in name):
                    found.append(MisreadName(name, text is merge, is_removed))
                elif value.startswith(b"{") and _DOLLAR.search(value):
                    objects.append(value)
    except InvalidRequest, TooMuchWork:
        return []
    return found


def check_names(merge: bytes) -> None:
    """Raises InvalidRequest for the first of the `misread_names`."""
    if may_have_misread_names(merge) and (names := finished(misread_names(merge))):
        raise names[0].refusal()
