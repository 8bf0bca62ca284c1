r"""The names under which the entries and the claims of declared indexes are stored.

Two indexes have one name during a rebuild, and if one is declared while the entries of a dropped one are still being
removed. In both cases the later index adds its id to the name:

>>> join_stored_name("by_city", 7)
'by_city\x1f#7'
>>> split_stored_name("by_city\x1f#7"), split_stored_name("by_city")
(('by_city', 7), ('by_city', 0))
"""

import re
from collections.abc import Sequence

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry

from ..storage.keyspace import END, escape, split_component

SEPARATOR = "\x1f#"
"""The separator is stored in rows and keys, so it must never change."""

_WITH_ID = re.compile(rf"(.+){SEPARATOR}([1-9][0-9]{{0,18}})", re.DOTALL)


def stored_name(entry: CatalogEntry) -> str:
    return join_stored_name(entry.name, entry.id) if entry.token_id else entry.name  # only those have a `token_id`


def join_stored_name(name: str, rebuilt_id: int) -> str:
    return f"{name}{SEPARATOR}{rebuilt_id}" if rebuilt_id else name


def split_stored_name(stored: str) -> tuple[str, int]:
    found = _WITH_ID.fullmatch(stored)
    return (found[1], int(found[2])) if found else (stored, 0)


def public_name(stored: str) -> str:
    """The name by which users know the index."""
    return split_stored_name(stored)[0]


def rebuilt_id_in(edges: Sequence[bytes]) -> int:
    """The id in the stored name of ranges of entries (`keyspace.entry_range`), which all belong to one index."""
    return split_stored_name(split_component(edges[0])[0].decode())[1]


def with_rebuilt_id(edges: Sequence[bytes], rebuilt_id: int) -> tuple[bytes, ...]:
    """Move ranges of entries to another index of the same public name."""
    name = public_name(split_component(edges[0])[0].decode())
    escaped = escape(join_stored_name(name, rebuilt_id).encode()).removesuffix(END)
    name_end = edges[0].index(END)
    return tuple(escaped + edge[name_end:] for edge in edges)
