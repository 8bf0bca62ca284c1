"""Follows the records and the catalog of each partition through its log, and checks each change when it first applies.

Every change must be what one request has asked for, and have the entries that the model derives (P15). The ledger then
tells the checkers of answers and of replicas which states were possible during a call, or at an applied index.

Together with the clients and index_checker.py, the ledger verifies that:

* each change applies once, and a retry receives the first outcome;
* a batch's writes to one key keep their order, and a transaction applies one whole branch or nothing;
* the records and index definitions that existed during a call explain its result or rejection;
* index builds and drops change no version, notify no watcher, and advance to their end after the faults.
"""

import asyncio
import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import lru_cache
from math import inf
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

from model import filters

from ringhold import encode_index_value
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex
from ringhold.node.state.statemachine.catalog import (
    DERIVING,
    DROPPED,
    DROPPING,
    FAILED,
    MAINTAINED,
    NAME_TAKEN,
    READY,
    load_catalog,
)
from ringhold.node.state.statemachine.encoding import DERIVED, UNCHANGED, decode_indexes, decode_row, value_of
from ringhold.node.state.statemachine.operations import RESTORE
from ringhold.node.state.statemachine.stored_names import public_name, stored_name
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from ..world import seams
from ..world.machines import PARTITIONS
from ..world.patches import patched
from ..world.simulator import Simulator
from .history import Entry
from .index_model import Definition, Fields, entries_under, merged, object_in

GROUPS = tuple(map(group_of_partition, range(PARTITIONS)))
TAGS = range(8)
KEYS = tuple(b"%b/{%d}%d" % (kind, tag, number) for kind in (b"order", b"user") for number in range(3) for tag in TAGS)
"""Those of the documents. Of any other key, the ledger has only the `values`."""

WRITE_NUMBER = re.compile(rb"#(\d+)")
"""Each value names the write that has made it."""


class Meaning(NamedTuple):
    """What the name of an index stands for in a partition. Without a definition, for explicit entries.

    A rebuild with the same definition keeps the `id`, because no query may notice it.
    """

    id: int = 0
    definition: Definition | None = None
    state: int = 0
    is_successor: bool = False


EXPLICIT = Meaning()
Meanings: TypeAlias = Mapping[str, Meaning]


@dataclass
class RecordState:
    """A key after a change. `value` is None if it has no record. `may_expire`: it has or had a TTL."""

    value: bytes | None = None
    version: int = 0
    explicit: frozenset[Entry] = frozenset()
    may_expire: bool = False


@dataclass(eq=False)
class Write:
    """A Set of `value`, a Delete, or a patch that merges `changes`, adds 1 to "n", and moves a `tag` to the end.

    `version` is 0 until it is applied; that of a Delete, until it is answered. `later` has the writes of its key that
    follow it in its batch.
    """

    key: bytes
    invoked: float
    value: bytes | None = None
    explicit: frozenset[Entry] = frozenset()
    changes: dict[str, Any] = field(default_factory=dict)
    upsert: bool = False
    tag: str | None = None
    deletes: bool = False
    if_matches: dict[str, Any] | None = None
    matches: "Callable[[bytes, RecordState], bool] | None" = field(default=None, repr=False)
    """If set, it is a patch of all records that match, and `key` is their prefix. It has patched `patched_keys`."""
    patched_keys: set[bytes] = field(default_factory=set, repr=False)
    version: int = 0
    has_failed: bool = False
    later: "Sequence[Write]" = field(default=(), repr=False)

    def patched(self, value: bytes | None) -> dict[str, Any] | None:
        """None if there is nothing to patch."""
        document = {} if value is None and self.upsert else object_in(value)
        if document is None:
            return None
        document = merged(document, {**self.changes, "n": document.get("n", 0) + 1})
        if self.tag is None:
            return document
        return document | {
            "tags": [*(each for each in document.get("tags", ()) if str(each).lower() != self.tag), self.tag]
        }


class Change(NamedTuple):
    """`content` is empty for a removal. `part_id` is that of the prepared part which has made it, if any."""

    version: int
    key: bytes
    content: bytes
    part_id: bytes | None


Deletion: TypeAlias = Callable[[bytes, RecordState], bool]
"""Whether a request may delete a record."""


class Ledger:
    """The clients fill `writes`, `transactions`, `restored` and `deletions`. A deletion stays until its outcome."""

    def __init__(self) -> None:
        self.writes: list[Write] = []
        self.transactions: list[tuple[Sequence[Write], Sequence[Write]]] = []
        """The writes of both branches."""
        self.restored: set[tuple[bytes, bytes, frozenset[Entry]]] = set()
        """The key, the value and the explicit entries of each record that a restore has sent."""
        self.deletions: list[Deletion] = []
        self.values: dict[tuple[int, int], tuple[bytes, bytes | None]] = {}
        """The key and the value of each change, by group and version."""
        self._log_time_offsets_s = dict.fromkeys(GROUPS, 0.0)
        self._records: dict[bytes, list[tuple[int, RecordState]]] = defaultdict(lambda: [(0, RecordState())])
        self._catalogs: dict[int, list[tuple[int, Meanings]]] = {group: [(0, {})] for group in GROUPS}
        """Each state follows the index of the log entry that has made it."""
        self._switched_to: set[str] = set()
        """The stored names of the successors that have replaced their index in some partition."""
        self._last_indexes = dict.fromkeys(GROUPS, 0)
        self._last_index_command = dict.fromkeys(GROUPS, (0, 0))
        self._changes: list[Change] = []
        self._prepared_under: dict[bytes, Meanings] = {}
        """The catalog when each part was prepared. Its records keep the entries that were derived then."""
        self._locks: dict[int, Any] = {}
        """Those of the replica of each group that has applied most."""
        self._committing: bytes | None = None
        self._expiring: list[tuple[bytes, int]] = []

    def attach(self, simulator: Simulator) -> None:
        self.report = simulator.wiring.violated
        self._count = simulator.trace.count
        self._visible_history = simulator._invariants._visible_history

    def log_times_s(self) -> dict[int, float]:
        """About the log time of each group. Faults of clocks let it run ahead of the simulator's time."""
        now = asyncio.get_running_loop().time()
        return {group: now + offset_s for group, offset_s in self._log_time_offsets_s.items()}

    def record_at(self, key: bytes, index: float) -> RecordState:
        return since_index(self._records[key], index)[0]

    def catalog_at(self, group: int, index: float) -> Meanings:
        return since_index(self._catalogs[group], index)[0]

    def records_since(self, key: bytes, moment: float) -> list[RecordState]:
        """The states that a key has had from a moment until now."""
        return since_index(self._records[key], self._visible_index(group_of(key), moment))

    def is_write_locked(self, key: bytes) -> bool:
        locks = self._locks.get(group_of(key))
        return locks is not None and bool(locks.writers([key]))

    def catalogs_since(self, group: int, moment: float) -> list[Meanings]:
        return since_index(self._catalogs[group], self._visible_index(group, moment))

    def meanings_since(self, group: int, name: str, moment: float) -> set[Meaning]:
        """As queries see them: the entries under a name that was taken or is dropped are explicit ones."""
        found = set()
        for catalog in self.catalogs_since(group, moment):
            named = {
                stored: each
                for stored, each in catalog.items()
                if public_name(stored) == name and each.state not in (NAME_TAKEN, DROPPED)
            }
            current = [each for each in named.values() if not each.is_successor and each.state != DROPPING]
            found.update(current or named.values() or [EXPLICIT])
            switched = [each for stored, each in named.items() if stored in self._switched_to and each.state == READY]
            found.update(each._replace(is_successor=False) for each in switched)
        return found

    def partial_transactions(self) -> Iterator[str]:
        """When no part is left, each has applied one whole branch or nothing, whatever its caller has learnt."""
        for branches in self.transactions:
            then, otherwise = ([write for write in branch if not write.deletes] for branch in branches)
            if (applied := [write for write in (*then, *otherwise) if write.version]) not in ([], then, otherwise):
                yield f"of a transaction with the branches {branches}, {applied} is applied"

    def _visible_index(self, group: int, moment: float) -> int:
        """The highest index that a leader had applied before a moment."""
        history = self._visible_history.get(group, [])
        known = bisect_left(history, (moment, 0))
        return history[known - 1][1] if known else 0

    @contextmanager
    def following(self) -> Iterator[None]:
        """Follow all replicas during the block."""

        def follow_changes(original: Any) -> Any:
            def change_records(machine: Any, operations: Any, *arguments: Any) -> bytes:
                version, effects = machine.state.revision, original(machine, operations, *arguments)
                # What was only tried, or was refused after all, has given its versions back.
                self._changes = [change for change in self._changes if change.version <= version]
                for (_, key, content), effect in zip(operations, effects, strict=False):
                    if effect != UNCHANGED:
                        self._changes.append(Change(version := version + 1, key, content, self._committing))
                return effects

            return change_records

        def follow_expiries(original: Any) -> Any:
            def attach(index: Any, key: bytes, *arguments: Any) -> None:
                original(index, key, *arguments)
                self._expiring.append((key, decode_row(arguments[0]).version))

            return attach

        def follow_commands(original: Any) -> Any:
            def run(machine: Any, command: Any, staged: Any) -> Any:
                self._changes, self._expiring, revision = [], [], machine.state.revision
                outcome = original(machine, command, staged)
                self._command_applied(machine, command, staged, revision)
                return outcome

            return run

        with (
            patched(seams.RECORD_STATE_MACHINE_CHANGE_RECORDS, follow_changes),
            patched(seams.EXPIRY_INDEX_ATTACH, follow_expiries),
            patched(seams.TRANSACTIONS_COMMIT, self._follow_parts),
            patched(seams.RECORD_STATE_MACHINE_RUN, follow_commands),
        ):
            yield

    def _follow_parts(self, original: Any) -> Any:
        def commit(transactions: Any, prepare: Any, *arguments: Any) -> bytes:
            self._committing = prepare.request_id
            try:
                return original(transactions, prepare, *arguments)
            finally:
                self._committing = None

        return commit

    def _follow_log(self, machine: Any, command: Any) -> None:
        """Note the log time of a new entry, and the catalog of a new part."""
        group, index = machine._group, machine.state.applied_index
        if index > self._last_indexes[group]:
            self._last_indexes[group] = index
            self._locks[group] = machine.parts.locks
            self._log_time_offsets_s[group] = machine.state.log_time_ms / 1000 - asyncio.get_running_loop().time()
        if command.request_id in machine.parts.prepared:
            self._prepared_under.setdefault(command.request_id, self.catalog_at(group, index))

    def _command_applied(self, machine: Any, command: Any, staged: Any, revision: int) -> None:
        """`revision` is that before the command."""
        group, index = machine._group, machine.state.applied_index
        self._follow_log(machine, command)
        if command.index_command is not None:
            if machine.state.revision != revision:
                self.report(f"group {group}: a command for indexes has changed the revision")
            if (position := (index, len(machine._progress.outcomes))) > self._last_index_command[group]:
                self._last_index_command[group] = position
                self._catalog_changed(group, index, meanings_in(load_catalog(staged, group)))
        for change in self._changes:
            version, key, content, _ = change
            # A transaction that is refused takes its versions back.
            if version <= machine.state.revision and (group, version) not in self.values:
                self.values[group, version] = key, value_of(content) if content else None
                if key in KEYS:
                    self._record_changed(index, change, is_restore=is_restore(command))
        for key, version in self._expiring:
            for _, state in self._records.get(key, ()):
                state.may_expire |= state.version == version

    def _catalog_changed(self, group: int, index: int, after: Meanings) -> None:
        before = self.catalog_at(group, index)
        if after != before:
            self._catalogs[group].append((index, after))
        for name, meaning in after.items():
            if meaning != before.get(name):
                self._count(f"index in a partition: {state_name(meaning.state)}")
            if before.get(name, EXPLICIT).is_successor and not meaning.is_successor and name not in self._switched_to:
                self._switched_to.add(name)
                self._count("index replaced by its successor")
                if any(self.catalog_at(each, inf).get(name, EXPLICIT).state != READY for each in GROUPS):
                    self.report(f"{name!r} serves before it is ready in all partitions")

    def _record_changed(self, index: int, change: Change, *, is_restore: bool) -> None:
        version, key, content, part_id = change
        before, after = self.record_at(key, index), RecordState(version=version)
        if content:
            after.value, after.explicit = value_of(content), frozenset(decode_indexes(content))
            derived = frozenset(decode_indexes(content, DERIVED))
            wrong = self._check_restored(key, after) if is_restore else self._check_write(key, before, after)
            catalog = self.catalog_at(group_of(key), index) if part_id is None else self._prepared_under[part_id]
            problems = [*wrong, *self._check_entries(key, after, derived, catalog)]
        elif before.may_expire or any(may_delete(key, before) for may_delete in self.deletions):
            problems = []
        else:
            problems = [f"nobody has asked to delete {before}"]
        for problem in problems:
            self.report(f"version {version} of {key!r} at {asyncio.get_running_loop().time():.3f}: {problem}")
        self._records[key].append((index, after))

    def _check_restored(self, key: bytes, after: RecordState) -> Iterator[str]:
        if (key, after.value, after.explicit) not in self.restored:
            yield f"no restore has sent {after}"

    def _check_write(self, key: bytes, before: RecordState, after: RecordState) -> Iterator[str]:
        write = self.writes[int(WRITE_NUMBER.search(after.value)[1])]
        if write.matches is not None:
            if not write.matches(key, before):
                yield f"{write} is applied to {before}, which does not match"
            is_repeated = key in write.patched_keys
            write.patched_keys.add(key)
            write = replace(write, key=key, version=int(is_repeated))
        if write.if_matches and not filters.matches(write.if_matches, before.value):
            yield f"{write} is applied to {before}, which does not meet its condition"
        if write.version or write.has_failed:
            yield f"{write} is applied {'twice' if write.version else 'although it has failed'}"
        if overtaking := [each for each in write.later if each.version]:
            yield f"{write} is applied after {overtaking[0]}, which follows it in its batch"
        write.version = after.version
        if write.value is None:
            is_right = (object_in(after.value), after.explicit) == (write.patched(before.value), before.explicit)
        else:
            is_right = (after.value, after.explicit) == (write.value, write.explicit)
        if not is_right or key != write.key:
            yield f"{write} has made {after} of {before}"

    def _check_entries(
        self, key: bytes, state: RecordState, derived: frozenset[Entry], catalog: Meanings
    ) -> Iterator[str]:
        # A name that was taken still has explicit entries when its index is dropped, and a patch keeps them.
        if must_be_refused({name: each for name, each in catalog.items() if each.state != DROPPED}, key, state):
            yield f"{state} is accepted under {catalog}"
            return
        maintained = {name: meaning for name, meaning in catalog.items() if meaning.state in MAINTAINED}
        expected = {(name, value) for name, each in maintained.items() for value in entries_in(name, each, key, state)}
        # A failed index gets entries only from a write that was derived before the last step of its build.
        failed = {name for name, each in maintained.items() if each.state == FAILED} - {name for name, _ in derived}
        expected = {(name, value) for name, value in expected if name not in failed}
        if derived != expected:
            yield f"{state} is written with the entries {sorted(derived)}, not {sorted(expected)}"


def since_index[State](states: Sequence[tuple[int, State]], index: float) -> list[State]:
    """The state after the entry with this index, and all later ones."""
    return [state for _, state in states[bisect_right(states, index, key=itemgetter(0)) - 1 :]]


def is_restore(command: Any) -> bool:
    return any(kind == RESTORE for kind, _, _ in command.operations)


@lru_cache(maxsize=4096)
def group_of(key: bytes) -> int:
    return group_of_partition(partition_of(key, PARTITIONS))


def meanings_in(catalog: GroupCatalog) -> Meanings:
    return {
        stored_name(each.entry): Meaning(
            each.entry.token_id or each.entry.id,
            Definition(each.entry.prefix, tuple(each.entry.fields), each.entry.is_unique, each.entry.filter or None),
            each.state,
            each.entry.is_successor,
        )
        for each in catalog.indexes
    }


def state_name(state: int) -> str:
    return LocalIndex.State.Name(state).removeprefix("STATE_")


def entries_in(name: str, meaning: Meaning, key: bytes, state: RecordState) -> dict[bytes, Fields]:
    """The entries of a record in an index, by their index values."""
    if meaning.definition is None:
        return {value: (value.decode(),) for index, value in state.explicit if index == name}
    entries = entries_under(meaning.definition, key, state.value) or ()
    return {encode_index_value(fields if len(fields) > 1 else fields[0]): fields for fields in entries}


def must_be_refused(catalog: Meanings, key: bytes, state: RecordState) -> bool:
    """Whether a record has an explicit entry under a declared name, or does not fit a definition."""
    declared = {public_name(stored) for stored, each in catalog.items() if each.state != NAME_TAKEN}
    return any(name in declared for name, _ in state.explicit) or any(
        each.state in DERIVING and entries_under(each.definition, key, state.value) is None for each in catalog.values()
    )
