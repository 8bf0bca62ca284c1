"""The files of a continuous backup with right checksums, as `backup list`, `prune`, `verify` and `follow` read them."""

import msgspec
from fuzz.choices import Choices
from fuzz.targets import backup_files
from fuzz.targets.backup_files import ACCESS, ID, INVENTORY, MemoryStore, spliced

from ringhold.api.backup import (
    BackupDestination,
    BackupError,
    BackupEvents,
    list_series,
    prunable_backups,
    prunable_series,
    verify_points,
)
from ringhold.api.backup.contents import SERIES_HEAD, ArchivedRecord
from ringhold.api.backup.continuous.following import last_stored
from ringhold.api.backup.continuous.moments import LATEST_MS
from ringhold.api.backup.continuous.states import chain_at
from ringhold.api.backup.envelope import wrap
from ringhold.api.views.restore_points import series_json, series_lines

SERIES = f"points-{ID}", f"points-{ID[:-1]}1"
FIRST = f"{SERIES[0]}/000000-{10:013}-1.point"
SECOND = f"{SERIES[1]}/000000-{20:013}-1.point"
MANIFEST = backup_files.MANIFEST | {"origin": {"cluster_id": "c"}, "marker": 1, "journal": "ag==", "after": None}
HEAD = {"cluster_id": "c", "base": ID, "journal": "ag==", "previous": None, "since": 1}
POINT = HEAD | {
    "name": FIRST,
    "base_marker": 1,
    "marker": 2,
    "every_ms": 1,
    "frozen_step": 0,
    "moved_from": ["b", 1, True],
    "indexes": INVENTORY["indexes"],
    "unready": ["n"],
    "access": ACCESS,
    "segments": [{"clock_ms": 1, "revision": 3, "lasting": 1, "interval": 1}],
}
DOCUMENTS = {
    f"{ID}/manifest": MANIFEST,
    f"{ID}/inventory": INVENTORY | {"manifest": MANIFEST},
    f"{SERIES[0]}/{SERIES_HEAD}": HEAD,
    FIRST: POINT,
    f"{SERIES[1]}/{SERIES_HEAD}": HEAD | {"previous": FIRST, "since": 2, "witnessed": ["dA=="], "before": [10, 1]},
    SECOND: POINT | {"name": SECOND, "previous": FIRST, "since": 2, "marker": 3},
}
CONTENTS = {
    **{path: msgspec.json.encode(document) for path, document in DOCUMENTS.items()},
    f"{ID}/00000-000000.chunk": backup_files.CONTENTS["00000-000000.chunk"],
    f"{SERIES[0]}/000000-000000.changes": msgspec.msgpack.encode([ArchivedRecord(b"l", b"v", 2, 2, 0, (("n", b"v"),))]),
    f"{SERIES[1]}/000000-000000.changes": msgspec.msgpack.encode([ArchivedRecord(b"k")]),
}


def changed_contents(choices: Choices) -> dict[str, bytes]:
    """One file has another content or another name, or is missing."""
    contents = dict(CONTENTS)
    path = choices.pick(list(contents))
    content = contents.pop(path)
    match choices.byte() % 4:
        case 0 | 1:
            contents[path] = choices.json_text(DOCUMENTS[path]) if path in DOCUMENTS else spliced(content, choices)
        case 2:
            name = f"{choices.byte():06}-{choices.number(64):013}-{choices.number(32)}.point"
            contents[f"{choices.pick(SERIES)}/{name}"] = content
    return contents


def check(data: bytes) -> None:
    """A state can be read, or raises BackupError. The series can always be listed."""
    choices = Choices(data)
    at_ms = choices.pick((20, 15, 5, LATEST_MS))
    contents = changed_contents(choices)
    destination = BackupDestination("unused")
    destination.store = MemoryStore({path: wrap(path, content, None) for path, content in contents.items()})
    listed = list_series(destination)
    msgspec.json.encode([*map(series_json, listed), *series_lines(listed)])

    def read_state(destination: BackupDestination) -> None:
        chain_at(destination, at_ms, None, lambda _: None).verify(b"", BackupEvents())

    for read in (prunable_backups, prunable_series, last_stored, verify_points, read_state):
        try:
            read(destination)
        except BackupError:
            assert contents != CONTENTS, "the sample is outdated"
