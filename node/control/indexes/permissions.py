"""Who may create, see, rebuild and drop a declared index. See docs/operate/security.md.

These checks need the catalog, so the table of methods can't make them. Every index can refuse writes under its prefix:
a unique one a duplicate, and any one a record that exceeds its limits or has an object in one of its fields.
"""

from collections.abc import Iterable

from ringhold.api.errors import Reason, error_for, format_key
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry
from ringhold.core.language.indexes.index_definitions import (
    DEFINITION_BYTES,
    DEFINITIONS_MAX,
    DEFINITIONS_PER_KEY_MAX,
    IndexDefinition,
    crowded_prefix,
)
from ringhold.ring.access import Permissions, Right

from ...state.statemachine.catalog import REBUILDS_MAX, definition_of
from ...state.statemachine.dedupe import SHARE_FACTOR
from .successors import current_entry, entries_by_name


def manages(user: Permissions, entry: CatalogEntry) -> bool:
    """Whether the user may drop the index and build it again."""
    return user.allows(Right.INDEX, entry.name.encode()) and user.allows(Right.READ, entry.prefix)


def may_see(user: Permissions, entry: CatalogEntry) -> bool:
    """Whether the user has a permission for the name of the index, or may write any key that it covers."""
    if any(user.allows(right, entry.name.encode()) for right in (Right.QUERY, Right.INDEX)):
        return True
    return any(each.startswith(entry.prefix) or entry.prefix.startswith(each) for each in user.prefixes[Right.WRITE])


def check_room_for_index(user: Permissions | None, wanted: IndexDefinition, catalog: Catalog) -> None:
    """Check that the catalog has room for a new index, or for a successor's extra size. Raises ChangeRefused."""
    limit = DEFINITIONS_MAX
    entries = catalog.entries[:]
    # A definition takes one or more *places* of the limit. An index and its successor count as the larger of the two.
    places: dict[str, int] = {}
    for entry in entries:
        places[entry.name] = max(places.get(entry.name, 0), definition_of(entry).places)
    needed = wanted.places - places.get(wanted.name, 0)
    free = limit - sum(places.values())
    if needed > max(free, 0):
        counting = f"; a definition counts once for each {DEFINITION_BYTES} bytes" if len(places) < limit else ""
        raise error_for(Reason.CHANGE_REFUSED, f"a cluster has at most {limit} declared indexes{counting}")
    prefixes = [(entry.prefix, entry.name) for entry in entries if not entry.is_dropped]
    if (crowded := crowded_prefix([*prefixes, (wanted.prefix, wanted.name)], wanted.prefix)) is not None:
        message = f"a key has at most {DEFINITIONS_PER_KEY_MAX} declared indexes, and those under {format_key(crowded)}"
        raise error_for(Reason.CHANGE_REFUSED, f"{message} have so many: drop one, or choose a longer prefix")
    if needed <= 0 or user is None or user.allows(Right.ADMIN):
        return
    own = sum(places[name] for name in {entry.name for entry in entries if manages(user, entry)})
    # Before taking its last place, the user must hold less than SHARE_FACTOR times what is still free.
    if own + needed - 1 >= SHARE_FACTOR * (free - needed + 1):
        raise error_for(
            Reason.CHANGE_REFUSED,
            f"user {user.user} has {own} declared indexes, which is its share of the {limit} of a cluster: "
            "drop one, or let an administrator create this one",
        )


def check_may_constrain(user: Permissions | None, prefix: bytes) -> None:
    """Check that the user may write the prefix, since an index can refuse writes there. Raises AccessDenied."""
    if user is not None and not user.allows(Right.WRITE, prefix):
        message = (
            f"an index can refuse writes, so user {user.user} needs the permission {Right.WRITE} {format_key(prefix)}"
        )
        raise error_for(Reason.PERMISSION_DENIED, message, {"right": Right.WRITE})


def check_reads_all(user: Permissions | None, prefix: bytes) -> None:
    """Check that the user may read the prefix. Raises AccessDenied, whose message does not reveal the prefix."""
    if user is not None and not user.allows(Right.READ, prefix):
        message = f"user {user.user} does not have the permission {Right.READ} for all keys of the index"
        raise error_for(Reason.PERMISSION_DENIED, message, {"right": Right.READ})


def check_room_for_successor(user: Permissions | None, catalog: Catalog) -> None:
    """Check the limit of rebuilds. It is separate, so a full catalog can still rebuild. Raises ChangeRefused."""
    rebuilt = {name: its for name, its in entries_by_name(catalog).items() if len(its.entries) > 1}
    others = [entry for name, its in rebuilt.items() for entry in its.entries if entry != current_entry(its, name)]
    free = REBUILDS_MAX - len(others)
    advice = "wait until one has ended and its old entries are removed, or cancel one that has failed"
    if free <= 0:
        raise error_for(Reason.CHANGE_REFUSED, f"a cluster has at most {REBUILDS_MAX} rebuilds at a time: {advice}")
    if user is None or user.allows(Right.ADMIN):
        return
    if (own := sum(manages(user, entry) for entry in others)) >= SHARE_FACTOR * free:
        raise error_for(Reason.CHANGE_REFUSED, f"user {user.user} has {own} rebuilds, and may have no more: {advice}")


def has_room_for_namesake(catalog: Catalog) -> bool:
    """Whether the catalog can take another entry for a name that it has already."""
    return len(catalog.entries) - len({each.name for each in catalog.entries}) < REBUILDS_MAX


def is_short_of_room(catalog: Catalog) -> bool:
    """Whether the dropped entries of the catalog could get the next index or rebuild refused.

    What comes next is unknown, and a user gets only a share of each limit. So half of a limit counts as short.
    """
    entries = catalog.entries[:]
    passing = sum(each.is_dropped or each.is_successor for each in entries)
    return passing > REBUILDS_MAX // 2 or sum(definition_of(each).places for each in entries) > DEFINITIONS_MAX // 2


def check_drop(user: Permissions, name: str, entry: CatalogEntry | None, everybody: Iterable[Permissions]) -> None:
    """Check that the user may drop an index. `entry` is None if no index has the name. Raises AccessDenied."""
    if entry is not None and _is_imposed_on(user, entry, everybody):
        return
    if not user.allows(Right.INDEX, name.encode()):
        message = f"user {user.user} does not have the permission {Right.INDEX} {format_key(name.encode())}"
        raise error_for(Reason.PERMISSION_DENIED, message, {"right": Right.INDEX})
    if entry is not None and not entry.is_dropped:
        check_reads_all(user, entry.prefix)


def _is_imposed_on(user: Permissions, entry: CatalogEntry, everybody: Iterable[Permissions]) -> bool:
    """Whether the user owns all keys of an index that a mere reader manages.

    The owner may drop no other index of a foreign name: an administrator may have declared it to constrain the owner.
    """
    if manages(user, entry) or not all(user.allows(right, entry.prefix) for right in (Right.READ, Right.WRITE)):
        return False
    return any(manages(other, entry) and not other.allows(Right.WRITE, entry.prefix) for other in everybody)
