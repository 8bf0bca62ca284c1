"""Follows the users, the unique indexes and the locks of each partition through its log (P16).

No two records may share a unique value, and each entry must have its claim, except in a partition whose build has not
ended its second pass. No prepared part, decision or void claim may remain at the end of a run.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from math import inf
from typing import Any

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim, GroupCatalog, LocalIndex
from ringhold.node.requests.transactions.claims import group_of_claim
from ringhold.node.state.statemachine.catalog import MAINTAINED, READY
from ringhold.node.state.statemachine.encoding import DERIVED, ROW_HEAD_BYTES, decode_indexes, decode_row
from ringhold.node.state.statemachine.stored_names import stored_name
from ringhold.node.state.storage.checksums import decode_message, verify_checksum
from ringhold.node.state.storage.keyspace import Kind, catalog_key, escape, prefix, row_key

from ..world import seams
from ..world.machines import PARTITIONS
from ..world.patches import patched
from .history import Entry
from .index_ledger import GROUPS, KEYS, group_of
from .index_model import object_in

USER_PREFIX = b"user/"
USERS = tuple(key for key in KEYS if key.startswith(USER_PREFIX))
"""Each field of their records may have a unique index of the same name."""


class TransactionLedger:
    """It learns of each command when the first replica has applied it. `report` takes a violation.

    `prepared_at` has the parts that hold locks, by group and id. `longest_lock_s` is of those that are finished.
    """

    report: Callable[[str], None]

    def __init__(self, users: Sequence[bytes] = USERS) -> None:
        self.prepared_at: dict[int, dict[bytes, float]] = {group: {} for group in GROUPS}
        self.longest_lock_s = 0.0
        self.indexes: dict[int, dict[str, LocalIndex]] = {group: {} for group in GROUPS}
        self.entries: dict[bytes, list[Entry]] = {key: [] for key in users}
        self._fields: dict[bytes, dict[str, str]] = {key: {} for key in users}
        self._held_until: dict[tuple[bytes, str], dict[str, float]] = defaultdict(dict)
        self._claims: dict[bytes, Sequence[bytes]] = {}
        """The keys that each claim names, by the key of its row."""
        self._unchecked: dict[bytes, None] = {}
        """The users whose claims may have changed since they were checked."""
        self._write_locked: set[bytes] = set()
        self._positions = dict.fromkeys(GROUPS, (0, 0))
        self._revisions = dict.fromkeys(GROUPS, 0)
        self._users = {group: [key for key in users if group_of(key) == group] for group in GROUPS}

    def values_since(self, key: bytes, field: str, moment: float) -> set[str]:
        """The values that a field of a user has had from a moment until now."""
        return {value for value, until in self._held_until[key, field].items() if until >= moment}

    @contextmanager
    def following(self) -> Iterator[None]:
        """Follow all replicas during the block."""

        def follow(original: Any) -> Any:
            def run(machine: Any, command: Any, staged: Any) -> Any:
                group, position = machine._group, (machine.state.applied_index, len(machine._progress.outcomes))
                outcome = original(machine, command, staged)
                # A command that pauses may have changed rows, and a replica that is behind repeats that.
                if position > self._positions[group] and machine.state.revision >= self._revisions[group]:
                    self._positions[group] = self._positions[group] if outcome is None else position
                    self._revisions[group] = machine.state.revision
                    self._follow_locks(group, machine.parts)
                    self._follow_users(group, machine.parts.locks, staged.changes)
                    self._follow_claims(group, staged.changes)
                return outcome

            return run

        with patched(seams.RECORD_STATE_MACHINE_RUN, follow):
            yield

    def _follow_locks(self, group: int, parts: Any) -> None:
        now, before = asyncio.get_running_loop().time(), self.prepared_at[group]
        self.longest_lock_s = max(self.longest_lock_s, now - min(before.values(), default=now))
        self.prepared_at[group] = {part_id: before.get(part_id, now) for part_id in parts.prepared}

    def _follow_users(self, group: int, locks: Any, changes: Mapping[bytes, bytes | None]) -> None:
        if stored := changes.get(catalog_key(group)):
            indexes = decode_message(GroupCatalog, stored).indexes
            self.indexes[group] = {
                stored_name(each.entry): each for each in indexes if each.entry.is_unique and each.state in MAINTAINED
            }
            self._unchecked |= dict.fromkeys(self._users[group])
        for key in self._users[group]:
            (self._write_locked.add if locks.writers([key]) else self._write_locked.discard)(key)
            if row_key(group, key) in changes:
                self._user_changed(key, (stored := changes[row_key(group, key)]) and verify_checksum(stored))
            for name, index in self.indexes[group].items():
                if (
                    index.state == READY
                    and index.entry.name in self._fields[key]
                    and name not in dict(self.entries[key])
                ):
                    self.report(f"{key!r} has no entry in the index {name}, which is ready")
        if self._users[group]:
            self._check_unique()

    def _user_changed(self, key: bytes, row: bytes | None) -> None:
        for field, value in self._fields[key].items():
            self._held_until[key, field][value] = asyncio.get_running_loop().time()
        self._fields[key] = texts_in(decode_row(row).value) if row else {}
        self.entries[key] = decode_indexes(row[ROW_HEAD_BYTES:], DERIVED) if row else []
        self._unchecked[key] = None
        for field, value in self._fields[key].items():
            self._held_until[key, field][value] = inf

    def _follow_claims(self, group: int, changes: Mapping[bytes, bytes | None]) -> None:
        """A record has an entry only if the claim names its key. Until all parts are finished, it may lag behind."""
        start = prefix(Kind.CLAIM, group)
        for place in [each for each in changes if each.startswith(start)]:
            before = self._claims.get(place, ())
            self._claims[place] = list(decode_message(Claim, stored).keys) if (stored := changes[place]) else ()
            self._unchecked |= dict.fromkeys(key for key in (*before, *self._claims[place]) if key in self.entries)
        if any(self.prepared_at.values()):
            return
        for key in self._unchecked:
            for name, value in (each for each in self.entries[key] if each[0] in self.indexes[group_of(key)]):
                entry = escape(name.encode()) + escape(value)
                place = prefix(Kind.CLAIM, group_of_claim(entry, PARTITIONS)) + entry
                self._check_claim(key, (name, value), self._claims.get(place, ()))
        self._unchecked.clear()

    def _check_claim(self, key: bytes, entry: Entry, named: Sequence[bytes]) -> None:
        if key not in named and self._is_claimed(entry[0], key):
            self.report(f"{key!r} has the {entry[0]} {entry[1]!r} without its claim")

    def _is_claimed(self, name: str, key: bytes) -> bool:
        """Whether all entries of an index in the partition of a key must have their claims."""
        index = self.indexes[group_of(key)].get(name)
        return index is not None and (index.state == READY or not index.needs_second_pass)

    def _check_unique(self) -> None:
        """A locked record may be about to lose its entry, in a transaction that is committed already."""
        holders: dict[tuple[int, bytes], bytes] = {}
        for key in (each for each in self.entries if each not in self._write_locked):
            indexes = self.indexes[group_of(key)]
            for name, value in self.entries[key]:
                if (
                    self._is_claimed(name, key)
                    and (other := holders.setdefault((indexes[name].entry.id, value), key)) != key
                ):
                    self.report(f"{other!r} and {key!r} both have the {name} {value!r}")


def texts_in(value: bytes) -> dict[str, str]:
    """The fields of a record that are strings, in lower case, because their index may be caseless."""
    return {name: each.lower() for name, each in (object_in(value) or {}).items() if isinstance(each, str)}
