"""Follows the badges, whose codes get a unique index while they change, and checks the argument for its build (P16).

Beyond the checks of `TransactionLedger`, a ready index has all codes, a claim never forgets a record that has its
entry, and a build lists only records that have shared a code since it began. See docs/internals/indexes.md.
"""

import asyncio
from collections.abc import Mapping, Sequence
from itertools import combinations
from math import inf
from typing import Any

from ringhold.node.state.statemachine.catalog import BUILDING, READY
from ringhold.node.state.statemachine.encoding import decode_row

from .history import Entry
from .index_ledger import group_of
from .index_model import object_in
from .transaction_ledger import TransactionLedger

PREFIX = b"badge/"
SHARDS, BADGES_PER_SHARD = 4, 10
BADGES = tuple(b"%b{%d}%d" % (PREFIX, shard, number) for shard in range(SHARDS) for number in range(BADGES_PER_SHARD))


class BadgeLedger(TransactionLedger):
    """`codes` has those of each badge that is valid. The others are outside of a partial index."""

    def __init__(self) -> None:
        super().__init__(BADGES)
        self.codes: dict[bytes, Sequence[str]] = dict.fromkeys(BADGES, ())
        self._shared_until: dict[frozenset[bytes], float] = {}
        self._begun_at: dict[tuple[int, str], float] = {}
        self._named: set[tuple[bytes, Entry]] = set()
        """The entries that their claims were seen to name, and that their records have had ever since."""

    def duplicates(self) -> list[bytes]:
        return [key for pair in self._sharing_pairs() for key in pair]

    def _sharing_pairs(self) -> list[tuple[bytes, bytes]]:
        holders: dict[str, list[bytes]] = {}
        for key, codes in self.codes.items():
            for code in codes:
                holders.setdefault(code, []).append(key)
        return [pair for keys in holders.values() for pair in combinations(keys, 2)]

    def _user_changed(self, key: bytes, row: bytes | None) -> None:
        super()._user_changed(key, row)
        badge = (row and object_in(decode_row(row).value)) or {}
        self.codes[key] = sorted(set(badge["codes"])) if badge.get("valid") else ()
        self._named = {(holder, entry) for holder, entry in self._named if entry in self.entries[holder]}

    def _follow_users(self, group: int, locks: Any, changes: Mapping[bytes, bytes | None]) -> None:
        before, now = self.indexes[group], asyncio.get_running_loop().time()
        super()._follow_users(group, locks, changes)
        if not self._users[group]:
            return
        self._note_sharing(now)
        for name, index in self.indexes[group].items():
            if index.entry.prefix not in (b"", PREFIX):
                continue
            if index.state == BUILDING and (name not in before or before[name].state != BUILDING):
                self._begun_at[group, name] = now
            for failure in index.failures:
                if (
                    self._shared_until.get(frozenset((failure.key, failure.other_key)), -inf)
                    < self._begun_at[group, name]
                ):
                    self.report(f"the build lists {failure.key!r}, which has shared no code with {failure.other_key!r}")
            for key in self._users[group] if index.state == READY else ():
                if sum(each == name for each, _ in self.entries[key]) != len(self.codes[key]):
                    self.report(f"the ready index {name} does not have the codes of {key!r}")

    def _note_sharing(self, now: float) -> None:
        """Half of a swap is no duplicate."""
        self._shared_until = {pair: min(until, now) for pair, until in self._shared_until.items()}
        for pair in self._sharing_pairs():
            if self._write_locked.isdisjoint(pair):
                self._shared_until[frozenset(pair)] = inf

    def _check_claim(self, key: bytes, entry: Entry, named: Sequence[bytes]) -> None:
        super()._check_claim(key, entry, named)
        if key in named:
            self._named.add((key, entry))
        elif (key, entry) in self._named and entry[0] in self.indexes[group_of(key)]:
            self.report(f"the claim of {entry} has forgotten {key!r}, which still has the entry")
