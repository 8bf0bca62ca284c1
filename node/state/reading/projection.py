"""Cuts JSON records to chosen fields. The values that are kept are not parsed, so they keep their bytes."""

from collections.abc import Iterable
from typing import TypeAlias

import msgspec
from msgspec import Raw

from ringhold.core.language.documents.json_texts import (
    BrokenJson,
    begins_like_object,
    is_too_deep,
    masked,
    members_of,
    unmasked,
)
from ringhold.core.language.documents.merge_patch import MEMBER_WORK_BYTES
from ringhold.core.language.slicing import Sliced
from ringhold.core.language.values.paths import Path, names_of

from ..statemachine.encoding import ROW_HEAD_BYTES, split_expiry, value_of, with_expiry

PATHS_MAX = 32

Chosen: TypeAlias = dict[str, "Chosen | None"]
"""The chosen names of an object, each with what is chosen within it, or None for all."""


def chosen_by(paths: Iterable[str]) -> Chosen:
    """The tree of names that the paths choose. A path includes all longer ones.

    >>> chosen_by(["a.b", "c.d", "a"])
    {'a': None, 'c': {'d': None}}
    """
    return _chosen(map(names_of, paths))


def _chosen(paths: Iterable[Path]) -> Chosen:
    rests: dict[str, list[Path]] = {}
    for path in paths:
        rests.setdefault(path[0], []).append(path[1:])
    return {name: _chosen(inner) if all(inner) else None for name, inner in rests.items()}


def project_row(row: bytes, chosen: Chosen) -> Sliced[bytes]:
    """The row with its value cut. A value that is no JSON object, or is nested too deeply for an index, becomes {}."""
    plain, expiry_ms = split_expiry(row)
    value = value_of(plain[ROW_HEAD_BYTES:])
    is_cut_away = not begins_like_object(value) or is_too_deep(value)
    yield len(row)
    try:
        cut = b"{}" if is_cut_away else (yield from _project(value, chosen))
    except msgspec.DecodeError, UnicodeDecodeError:
        cut = yield from _project_lax_json(value, chosen)
    return with_expiry(plain[: len(plain) - len(value)] + cut, expiry_ms)


def _project_lax_json(value: bytes, chosen: Chosen) -> Sliced[bytes]:
    try:
        strict = yield from masked(value)
    except BrokenJson:
        return b"{}"
    return unmasked((yield from _project(strict, chosen)))


def _project(text: bytes, chosen: Chosen) -> Sliced[bytes]:
    """Cut a JSON object. An array on a path is kept whole, because the paths would not bound that work (P8)."""
    members = yield from members_of(text)
    yield len(text) + len(members) * MEMBER_WORK_BYTES
    kept: dict[str, Raw] = {}
    for name, inner in chosen.items():
        if name in members:
            member = bytes(members[name])
            if inner is None or member.startswith(b"["):
                kept[name] = members[name]
            elif member.startswith(b"{"):
                kept[name] = Raw((yield from _project(member, inner)))
    return msgspec.json.encode(kept)
