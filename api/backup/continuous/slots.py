"""Manages *slots*, the names by which a cluster knows its continuous backups, and runs `backup follow --stop`."""

from contextlib import suppress
from itertools import islice
from pathlib import Path

from ringhold.core.wire.slots import SLOT_CHARACTERS_MAX, SLOT_RULE, UNNAMED_SLOT, is_slot_name

from ...client import Client
from ..destination import BackupDestination
from ..errors import BackupDamaged, BackupNotFound, DestinationFailed, InvalidBackupOptions
from ..origins import readable_manifests
from ..stores import DirectoryStore
from ..workers import BackupEvents
from .series import series_ids, series_named

ENDED_JOURNALS_MAX = 4
"""The most journals that a cluster keeps, and so the most that need to be ended."""


def default_slot(destination: BackupDestination) -> str:
    """The default slot name of a destination. It is derived without reading the destination, which may be lost."""
    place = str(destination)
    if isinstance(destination.store, DirectoryStore):
        place = str(Path(place).absolute())
    return "".join(each if each.isprintable() else "?" for each in place[-SLOT_CHARACTERS_MAX:])


def check_slot_name(name: str) -> str:
    if not is_slot_name(name):
        raise InvalidBackupOptions(SLOT_RULE)
    return name


def lacks_slot(client: Client, journal: bytes) -> bool:
    """Whether surely no slot has this journal. The unnamed slot has no journal."""
    slots = client.admin.backups.state().journals_by_slot
    return UNNAMED_SLOT not in slots and journal not in slots.values()


def is_slot_of_another(client: Client, destination: BackupDestination, slot: str, journal: bytes) -> bool:
    """Whether the slot has neither the present `journal` of the destination, nor an earlier one."""
    held = client.admin.backups.state().journals_by_slot.get(slot)
    return bool(held) and held != journal and all(each.journal != held for each in readable_manifests(destination))


def stop_following(
    client: Client,
    destination: BackupDestination | None = None,
    *,
    slot: str | None = None,
    events: BackupEvents | None = None,
) -> None:
    """Release a continuous backup's slot, given its destination or name. Raises BackupError and RingholdError."""
    calls = client.admin.backups
    slots = dict(calls.state().journals_by_slot)
    if slot is not None:
        names = [slot] if check_slot_name(slot) in (*slots, UNNAMED_SLOT) else []
        problem = f"this cluster has no slot {slot}"
    elif destination is not None:
        names = end_journals_and_find_slots(client, destination, slots)
        problem = f"{destination} has no continuous backup of this cluster"
    else:
        raise InvalidBackupOptions("name the destination, or its slot with --slot")
    if not names:
        raise BackupNotFound(f"{problem}; --slot takes {', '.join(sorted(slots)) or UNNAMED_SLOT}")
    for name in names:
        if journal := slots.get(name):
            calls.end_journal(journal)
        calls.record_point(0, slot=name)  # the time 0 removes the slot
    # The cluster can't tell an archiver that has just ended from one that waits for its next restore point.
    (events or BackupEvents()).note("warning: a `follow` that still runs gets its slot back: end it, and repeat this")


def end_journals_and_find_slots(client: Client, destination: BackupDestination, slots: dict[str, bytes]) -> list[str]:
    """End the journals that a destination names, and return its slots."""
    default = default_slot(destination)
    try:
        journals = end_journals(client, destination)
    except BackupNotFound, DestinationFailed:
        if default not in slots:
            raise
        return [default]
    names = [name for name, journal in slots.items() if name == default or journal in journals]
    return [UNNAMED_SLOT] if journals and not names else names


def end_journals(client: Client, destination: BackupDestination) -> set[bytes]:
    """End the journals that the cluster may keep for a destination, and return them. This needs no key."""
    cluster_id = client.admin.topology().cluster_id
    own = (each for each in readable_manifests(destination) if each.origin and each.origin.cluster_id == cluster_id)
    journals = set(islice((each.journal for each in own if each.journal), ENDED_JOURNALS_MAX))
    for series_id in series_ids(destination)[-1:]:  # its base may be pruned
        with suppress(BackupDamaged):  # then its lease ends it
            if (head := series_named(destination, series_id).head()).cluster_id == cluster_id:
                journals.add(head.journal)
    for journal in journals:
        client.admin.backups.end_journal(journal)
    return journals
